//! The log, the replica machine and the waiters of a partition, which every role has to keep in step.

use std::sync::Arc;

use ottla_cluster::replica::{Durability, Progress, Replica};
use ottla_protocol::ids::LeaderEpoch;
use ottla_storage::log::{Acknowledged, Log};

use crate::append::Acks;
use crate::error::PartitionError;
use crate::partition::TopicSettings;
use crate::read::ReadFrom;
use crate::slot::Slot;
use crate::unsynced::Unsynced;
use crate::wait::PartitionWaiters;

pub(crate) struct ReplicaCore {
    pub(crate) slot: Slot,
    pub(crate) replica: Replica,
    pub(crate) waiters: PartitionWaiters,
    pub(crate) settings: Arc<TopicSettings>,
    pub(crate) unsynced: Unsynced,
}

impl ReplicaCore {
    /// See [`crate::Partition::outruns_disk`].
    pub(crate) fn outruns_disk(&self) -> bool {
        self.unsynced.is_much()
            && self.replica.durability() == Durability::Durable
            && self
                .slot
                .directory()
                .is_some_and(|directory| directory.journal().pacer().device().avoids_bursts())
    }

    /// Passes the log's end and durable offset to the replica machine, and releases waiters by the new high watermark. Returns the number
    /// of records that wait for a sync; `None` if the log is not open.
    pub(crate) fn progressed(&mut self) -> Option<i64> {
        let log = self.slot.log()?;
        log.note_committed(self.replica.high_watermark());
        self.replica.handle_transactional_end(log.transactional_end());
        self.replica.handle_unseen_transactional_end(log.unseen_transactional_end());
        let progress = Progress { end: log.end_offset(), durable: log.durable_offset() };
        if progress.end == progress.durable {
            self.unsynced.take_bytes();
        }
        if self.replica.handle_local_progress(progress) {
            self.release();
        }
        Some(progress.end.0 - progress.durable.0)
    }

    /// Whether the log has records that stay invisible until they are synced here.
    pub(crate) fn hides_unsynced(&self) -> bool {
        let Progress { end, durable } = self.replica.local();
        durable < end && self.replica.needs_disk()
    }

    /// Gives the replica the topic's durability. Batches count without a sync only once none is merely in this process's memory: if the
    /// buffer cannot be written, that is left to the sync which was requested for it.
    pub(crate) fn apply_durability(&mut self) {
        let wanted = self.settings.durability;
        let is_safe = |log: &mut Log| log.durable_offset() == log.end_offset() || log.write_buffer().is_ok();
        if wanted != self.replica.durability()
            && (wanted == Durability::Durable || self.slot.log().is_none_or(is_safe))
        {
            self.replica.handle_durability(wanted);
            self.release();
        }
    }

    /// When an append counts as stored. `awaits_commit`: nobody is told of it before it is committed.
    pub(crate) fn acknowledged(&self, awaits_commit: bool) -> Acknowledged {
        let is_synced_first = awaits_commit && self.settings.durability == Durability::Durable;
        if is_synced_first { Acknowledged::AfterSync } else { Acknowledged::BeforeSync }
    }

    /// See [`Partition::commits_alone`].
    pub(crate) fn commits_alone(&self) -> bool {
        self.replica.leadership().is_some_and(|led| led.isr.len() <= 1 && led.has_enough_replicas())
    }

    /// See [`Partition::hides_acknowledged`].
    pub(crate) fn hides_acknowledged(&self) -> bool {
        self.replica.high_watermark() < self.unsynced.acknowledged_end()
            && self.hides_unsynced()
            && self.commits_alone()
    }

    /// Releases the waiters whose offset the high watermark has passed.
    pub(crate) fn release(&mut self) {
        let high_watermark = self.replica.high_watermark();
        self.waiters.release_committed(high_watermark);
    }

    /// Checks the leader epoch of a request, and returns the current one. -1 from a client matches any.
    pub(crate) fn check_leader(&self, asked: LeaderEpoch) -> Result<LeaderEpoch, PartitionError> {
        let current = self.replica.leadership().ok_or(PartitionError::NotLeader)?.epoch;
        check_leader_epoch(asked, current)
    }

    /// Like [`ReplicaCore::check_leader`], for clients' requests: a leader does not count if it is stale, or
    /// while it may be about to yield.
    pub(crate) fn check_serving(&self, asked: LeaderEpoch) -> Result<LeaderEpoch, PartitionError> {
        if self.replica.is_stale_leader() || self.replica.is_comparing() {
            return Err(PartitionError::NotLeader);
        }
        self.check_leader(asked)
    }

    /// Like [`ReplicaCore::check_serving`], for writes and their preparation, which an isolated leader refuses.
    pub(crate) fn check_writable(&self) -> Result<LeaderEpoch, PartitionError> {
        if self.replica.is_isolated() {
            return Err(PartitionError::NotLeader);
        }
        self.check_serving(LeaderEpoch::NONE)
    }

    /// Checks that this replica may append, and returns its leader epoch.
    pub(crate) fn check_appending(&self, acks: Acks) -> Result<LeaderEpoch, PartitionError> {
        let epoch = self.check_writable()?;
        let leadership = self.replica.leadership().ok_or(PartitionError::NotLeader)?;
        let needs_replicas = acks == Acks::All || (acks == Acks::Leader && leadership.guards_acks_one);
        if needs_replicas && !leadership.has_enough_replicas() {
            let needed = leadership.min_insync_replicas;
            return Err(PartitionError::NotEnoughReplicas { isr: leadership.isr.len(), needed });
        }
        if acks == Acks::Leader && self.replica.is_handing_over() {
            return Err(PartitionError::NotLeader);
        }
        Ok(epoch)
    }

    /// Checks that this follower may serve a consumer that knows the leader epoch `asked`, and returns the current one.
    pub(crate) fn check_following(&self, asked: LeaderEpoch) -> Result<LeaderEpoch, PartitionError> {
        let following = self.replica.following().filter(|_| self.replica.has_all_committed());
        check_leader_epoch(asked, following.ok_or(PartitionError::NotLeader)?.epoch)
    }

    /// Checks that this replica may answer, and returns the current leader epoch.
    pub(crate) fn check_source(&self, source: ReadFrom) -> Result<LeaderEpoch, PartitionError> {
        match source {
            ReadFrom::Leader(asked) => self.check_serving(asked).or_else(|refusal| {
                // As in Kafka, a follower objects to the epoch first: that tells the client whose metadata is old (KIP-320).
                if let Some(following) = self.replica.following() {
                    check_leader_epoch(asked, following.epoch)?;
                }
                Err(refusal)
            }),
            ReadFrom::Follower(asked) => self.check_following(asked),
            ReadFrom::AnyReplica => {
                let led = self.replica.leadership().map(|leadership| leadership.epoch);
                let followed = || self.replica.following().map(|following| following.epoch);
                Ok(led.or_else(followed).unwrap_or(LeaderEpoch::NONE))
            }
        }
    }

    /// Releases those that wait for a commit if the ISR is too small for one now, or if the smaller ISR has committed their records.
    pub(crate) fn after_isr_change(&mut self) {
        if self.replica.leadership().is_some_and(|leadership| !leadership.has_enough_replicas()) {
            self.waiters.release_commits();
        } else {
            self.release();
        }
    }
}

pub(crate) fn check_leader_epoch(
    asked: LeaderEpoch,
    current: LeaderEpoch,
) -> Result<LeaderEpoch, PartitionError> {
    if asked == LeaderEpoch::NONE || asked == current {
        Ok(current)
    } else if asked < current {
        Err(PartitionError::FencedEpoch { asked, current })
    } else {
        Err(PartitionError::UnknownEpoch { asked, current })
    }
}
