//! The end of a move between log directories: the only part of it for which the partition's users wait.

use std::sync::Arc;

use ottla_storage::directory::{LogDirectory, WritePace};
use ottla_storage::log::{LogCopy, MoveError};

use crate::partition::Partition;

impl Partition {
    /// Completes `copy`, and continues with it in `target`. Calls `moved` before anybody else uses the log there. False if too much is left
    /// to copy: nothing was done then.
    ///
    /// # Errors
    /// The log stays where it is, and goes offline only if its own directory fails.
    pub fn move_log(
        self: &Arc<Self>,
        copy: &mut LogCopy,
        target: &Arc<LogDirectory>,
        moved: impl FnOnce(),
    ) -> Result<bool, MoveError> {
        let _flushing = self.flushing().lock();
        let mut inner = self.lock();
        let (high_watermark, source) =
            (inner.core.replica.high_watermark(), inner.core.slot.directory().cloned());
        let source = source.filter(|source| source.fenced().is_none());
        let (Some(source), Some(log)) = (source, inner.core.slot.log()) else {
            return Err(MoveError::Unavailable);
        };
        copy.plan(log).map_err(MoveError::Copy)?;
        if !copy.is_nearly_done() {
            return Ok(false);
        }
        // So that those who wait for the lock hold up no other partition.
        self.context().writes.replace_pace(Arc::new(WritePace::slow()));
        let outcome =
            self.context().writing(|| log.move_to(copy, target, &self.context().name(), high_watermark));
        self.context().writes.replace_pace(Arc::clone(if outcome.is_ok() { target } else { &source }.pace()));
        match &outcome {
            Ok(()) => {
                inner.core.slot.note_moved(Arc::clone(target));
                moved();
            }
            Err(MoveError::Source(error) | MoveError::Undecided(error)) => {
                self.context().write_error(&mut inner.core, error.clone());
            }
            Err(MoveError::Unavailable | MoveError::Copy(_) | MoveError::Target(_)) => {}
        }
        self.after_sync(&mut inner.core);
        outcome.map(|()| true)
    }
}
