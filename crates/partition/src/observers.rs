//! The partition's callbacks to its owner, by job. They may be called with the partition's lock held, and must be short.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::replica::{Following, Proposal};
use ottla_protocol::ids::Offset;
use ottla_storage::directory::LogDirectory;
use ottla_storage::journal::Journal;
use ottla_storage::log::RecoveryReport;

use crate::backlog::DeviceBacklog;
use crate::error::Fault;
use crate::partition::{Partition, PartitionKey, SyncUrgency};
use crate::wait::FollowerWakeUps;

/// Schedules syncs. Operations that are done on many partitions in a row take one as an argument, so that the caller can gather
/// their requests in a batch.
pub trait SyncObserver {
    /// Have `partition` flushed: bytes in memory must not become visible before they are synced.
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency);
    /// Wake these followers. A batch does that at its end, so that they fetch and sync its partitions together.
    fn wake_followers(&self, followers: FollowerWakeUps) {
        followers.wake();
    }
}

/// Deals with disks that are slow or hang.
pub trait DiskObserver {
    /// A flush of the partition begins. It waits for the partition's lock first, and so for a write that hangs.
    /// A flush ends before it waits for the pacer, and begins again afterwards. Returns the flush's id, since a partition may have several.
    fn flush_begins(&self, _key: &PartitionKey) -> u64 {
        0
    }
    /// The flush is about to sync this many bytes.
    fn sync_begins(&self, _flush: u64, _size_bytes: u64) {}
    /// A sync was done. If its time shows what syncs cost, it comes with its journal and its bytes.
    /// The time does not include waiting for the pacer.
    fn synced(&self, _took: Duration, _sample: Option<(&Journal, u64)>) {}
    /// The flush has ended, successfully or not.
    fn flush_ends(&self, _flush: u64) {}
    /// A write to the log begins. Check [`Partition::write_under_way`] regularly until [`Partition::forget_writes`] returns true. Not
    /// called again before that.
    fn watch_writes(&self, _partition: &Arc<Partition>) {}
    /// Call `work` once, which waits for a slow disk: it writes, or takes the lock of a partition there. Whatever else this thread is
    /// responsible for should continue meanwhile.
    fn wait_for_disk(&self, work: &mut dyn FnMut()) {
        work();
    }
    /// The backlog that all log directories on the device of `directory` share. Without one, followers never pause for their syncs.
    fn backlog(&self, _directory: &LogDirectory) -> Option<&Arc<DeviceBacklog>> {
        None
    }
}

/// Learns whether logs are whole and can be written.
pub trait HealthObserver {
    /// The log was opened.
    fn opened(&self, _key: &PartitionKey, _report: &RecoveryReport) {}
    /// A batch of the log is damaged, and perhaps more. Another replica should lead, if one is in sync; until then the partition continues.
    fn damaged(&self, _key: &PartitionKey, _why: &str) {}
    /// Nothing in the log is known to be damaged any more.
    fn repaired(&self, _key: &PartitionKey) {}
    /// A damaged log could not be repaired in place, and is fetched again from the leader. What it had is kept in the directory `kept`.
    fn discarded(&self, _key: &PartitionKey, _kept: Option<&Path>) {}
    /// The records at `offsets` were saved in `dir`, because committed records are about to be truncated.
    fn set_aside(&self, _key: &PartitionKey, _offsets: Range<Offset>, _dir: &Path) {}
    /// The log, which ended at `end`, is too old for the leader's compaction and is fetched again. `dir` has the old one until then.
    fn refetching(&self, _key: &PartitionKey, _end: Offset, _dir: &Path) {}
    /// The partition is offline here.
    fn failed(&self, key: &PartitionKey, fault: Fault, reason: &str);
    /// An append of `size_bytes` found no room in `directory`, which accepts no more appends until there is some.
    fn no_room(&self, directory: &Arc<LogDirectory>, size_bytes: usize);
}

/// Carries a replica's messages to the controller and to its leader, and gives it the time.
pub trait ReplicationObserver {
    /// Send `proposal` to the controller (AlterPartition), and pass the result to [`LeaderSide::handle_proposal_answer`]. A repeated
    /// proposal has to be sent after a pause.
    fn propose(&self, partition: &Arc<Partition>, proposal: Proposal);
    /// Call [`LeaderSide::tick`] some times a second until it returns false. This is not called again before that.
    fn wants_ticks(&self, partition: &Arc<Partition>);
    /// Report to the leader that everything below `durable` is on disk here (ReportDurable).
    fn report_due(&self, key: &PartitionKey, following: Following, durable: Offset);
    /// A round of the tiered partition's upkeep is urgent: a follower waits for [`TieredReplica::confirm_uploaded`], and says so again with
    /// each fetch, or a leader waits for [`TieredReplica::restart_behind_upload`].
    fn wants_tiering(&self, _partition: &Arc<Partition>) {}
}

/// An owner's observer for each job. One type may do all four.
pub trait Observers: Send + Sync {
    /// For syncs that are requested outside of a batch.
    fn syncs(&self) -> &dyn SyncObserver;
    /// For the time that writes and syncs take.
    fn disk(&self) -> &dyn DiskObserver;
    /// For damage, failures and full disks.
    fn health(&self) -> &dyn HealthObserver;
    /// For proposals, ticks and reports.
    fn replication(&self) -> &dyn ReplicationObserver;
}

impl<T: SyncObserver + DiskObserver + HealthObserver + ReplicationObserver + Send + Sync> Observers for T {
    fn syncs(&self) -> &dyn SyncObserver {
        self
    }

    fn disk(&self) -> &dyn DiskObserver {
        self
    }

    fn health(&self) -> &dyn HealthObserver {
        self
    }

    fn replication(&self) -> &dyn ReplicationObserver {
        self
    }
}
