//! Keeps committed records that a follower has to truncate, as after an unclean election: they are set aside in the log directory first.

use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::directory::LogDirectory;
use ottla_storage::log::LogError;

use crate::error::PartitionError;
use crate::fetched::FetchHandler;

impl FetchHandler<'_> {
    /// To be called before the log is truncated to `to`. If that removes committed records, they are set aside, together with all that
    /// follow them. Returns the offset to truncate to now. It is above `to` if there is too much to copy at once: the leader's next
    /// response then asks for the rest of the truncation.
    ///
    /// # Errors
    /// The records could not be saved, so the log must not be truncated. On a full disk the follower waits until there is room.
    pub(crate) fn set_aside_committed(&mut self, to: Offset) -> Result<Offset, PartitionError> {
        let log = self.core.slot.usable_log()?;
        let (first, end) = (to.max(log.start_offset()), log.end_offset());
        let loses_committed = first < self.core.replica.high_watermark().min(end);
        let Some(directory) = self.core.slot.directory().filter(|_| loses_committed).cloned() else {
            return Ok(to);
        };
        self.core.slot.check_online()?;
        let epoch = self.core.replica.leader().map_or(LeaderEpoch::NONE, |leader| leader.epoch);
        let log = self.core.slot.usable_log()?;
        match directory.set_aside_records(log, (&self.context.name(), self.context.key().topic_id), epoch, to)
        {
            Ok(aside) => {
                self.context.observers.health().set_aside(
                    self.context.key(),
                    aside.from.max(first)..end,
                    &aside.dir,
                );
                Ok(aside.from)
            }
            Err(error) => Err(self.aside_error(&directory, error)),
        }
    }

    /// The error for a follower that could not set records aside in `directory`.
    pub(crate) fn aside_error(&mut self, directory: &Arc<LogDirectory>, error: LogError) -> PartitionError {
        match error {
            error if error.is_no_space() => {
                // The owner releases the directory's reserve, which is enough for a step.
                self.context.observers.health().no_room(directory, 0);
                PartitionError::NoSpace
            }
            // A sector that cannot be read is no reason to take the log directory offline.
            error @ LogError::Io { .. } => PartitionError::Storage(error.to_string()),
            error => self.context.cut_error(self.core, self.damage, error),
        }
    }
}
