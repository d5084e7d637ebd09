//! Consumers that read from a follower (KIP-392): where the leader sends them, when a follower serves them, and how it learns in time
//! what is committed.
//!
//! Whatever a follower cannot serve is refused with an error that sends clients to the leader. It says that an offset is out of range
//! only below the start that its leader has reported: its own log may begin later and end earlier, and a client that has given up its
//! preferred replica while the request was under way would reset its position. Below that start it has to, since kafkajs never
//! recovers from another error.
//!
//! * Without `replica.selector.class`, an in-sync follower still answers a consumer that comes to it with
//!   Fetch version 11 or newer. It then learns of committed records up to `replica.fetch.wait.max.ms` late.
//! * With the selector, a consumer that has a rack and a newer leader epoch than the follower gets
//!   NOT_LEADER_OR_FOLLOWER instead of UNKNOWN_LEADER_EPOCH, so that it returns to the leader.
//! * A follower that leaves the ISR or loses its connection to the leader sends its consumers back. It
//!   notices a silent leader after `replica.socket.timeout.ms`.
//! * Above its high watermark, a follower answers OFFSET_NOT_AVAILABLE. For records that only it has deleted,
//!   it answers NOT_LEADER_OR_FOLLOWER.

use std::sync::Arc;

use ottla_protocol::ids::Offset;

use crate::error::PartitionError;
use crate::partition::{Partition, SyncUrgency};
use crate::read::Read;
use crate::wait::ReadyList;

impl Partition {
    /// Puts `number` into `ready_list` when this leader's high watermark passes `beyond`. The follower waits on behalf of its consumers,
    /// so what is not synced yet is synced now.
    pub(crate) fn watch_high_watermark(
        self: &Arc<Self>,
        beyond: Offset,
        ready_list: &Arc<ReadyList>,
        number: u32,
    ) {
        let mut inner = self.lock_syncing();
        if inner.core.replica.high_watermark() > beyond {
            return ready_list.put(number);
        }
        inner.core.waiters.high_watermarks.add(beyond, ready_list, number);
        if inner.core.hides_unsynced() {
            inner.want_sync(SyncUrgency::Now);
        }
    }

    /// What this follower answers if `read` is the result of reading its log at `from`.
    pub(crate) fn answer_as_follower(
        &self,
        from: Offset,
        read: Result<Read, PartitionError>,
    ) -> Result<Read, PartitionError> {
        match read {
            Ok(read) if from <= read.high_watermark => Ok(read),
            Err(error @ PartitionError::OffsetOutOfRange { start, .. }) if from < start => {
                Err(if from < self.lock().leaders_start { error } else { PartitionError::NotLeader })
            }
            Ok(_) | Err(PartitionError::OffsetOutOfRange { .. }) => {
                Err(PartitionError::OffsetNotAvailable { asked: from })
            }
            // The leader may have what this replica has deleted before it was uploaded.
            Err(PartitionError::Tiered { .. })
                if self.tier().and_then(|tier| tier.uploaded).is_none_or(|uploaded| uploaded.end <= from) =>
            {
                Err(PartitionError::NotLeader)
            }
            Err(error) => Err(error),
        }
    }
}
