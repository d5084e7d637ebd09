//! Keeps committed records that a follower has to truncate, as after an unclean election: they are set aside in the log directory first.

use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::directory::LogDirectory;
use ottla_storage::log::LogError;

use crate::context::PartitionContext;
use crate::damage::Damage;
use crate::error::PartitionError;
use crate::partition::{Inner, Partition};
use crate::replica_core::ReplicaCore;

impl Partition {
    /// To be called before the log is truncated to `to`. If that removes committed records, they are set aside, together with all that
    /// follow them. Returns the offset to truncate to now. It is above `to` if there is too much to copy at once: the leader's next
    /// response then asks for the rest of the truncation.
    ///
    /// # Errors
    /// The records could not be saved, so the log must not be truncated. On a full disk the follower waits until there is room.
    pub(crate) fn set_aside_committed(
        &self,
        inner: &mut Inner,
        to: Offset,
        now_ms: i64,
    ) -> Result<Offset, PartitionError> {
        let log = self.log(inner, now_ms)?;
        let (first, end) = (to.max(log.start_offset()), log.end_offset());
        let loses_committed = first < inner.core.replica.high_watermark().min(end);
        let Some(directory) = inner.core.slot.directory().filter(|_| loses_committed).cloned() else {
            return Ok(to);
        };
        inner.core.slot.check_online()?;
        let epoch = inner.core.replica.leader().map_or(LeaderEpoch::NONE, |leader| leader.epoch);
        let log = self.log(inner, now_ms)?;
        match directory.set_aside_records(log, (&self.context().name(), self.key().topic_id), epoch, to) {
            Ok(aside) => {
                self.context().observers.health().set_aside(
                    self.key(),
                    aside.from.max(first)..end,
                    &aside.dir,
                );
                Ok(aside.from)
            }
            Err(error) => {
                Err(self.context().aside_error(&mut inner.core, &mut inner.damage, &directory, error))
            }
        }
    }
}

impl PartitionContext {
    /// The error for a follower that could not set records aside in `directory`.
    pub(crate) fn aside_error(
        &self,
        core: &mut ReplicaCore,
        damage: &mut Damage,
        directory: &Arc<LogDirectory>,
        error: LogError,
    ) -> PartitionError {
        match error {
            error if error.is_no_space() => {
                // The owner releases the directory's reserve, which is enough for a step.
                self.observers.health().no_room(directory, 0);
                PartitionError::NoSpace
            }
            // A sector that cannot be read is no reason to take the log directory offline.
            error @ LogError::Io { .. } => PartitionError::Storage(error.to_string()),
            error => self.cut_error(core, damage, error),
        }
    }
}
