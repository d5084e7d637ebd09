//! What shortens the next recovery of a partition's log: resume points, and closing it cleanly.

use std::sync::{Mutex, PoisonError};

use ottla_storage::log::{Log, LogError, ResumeThreshold, ResumeWrite, StagedFiles};

use crate::partition::Partition;

impl Partition {
    /// Takes a resume point, if the log is open and one is due.
    pub fn take_resume_point(&self, threshold: ResumeThreshold) -> Option<ResumeWrite> {
        self.state().change_open_log(|log| log.take_resume_point(threshold)).flatten()
    }

    /// Closes the log if it is open. With `staging`, the syncs are left to [`StagedFiles::publish`]. No flush may be running.
    ///
    /// # Errors
    /// As [`Log::close`].
    pub fn close_log(&self, staging: Option<&Mutex<StagedFiles>>) -> Result<(), LogError> {
        let close = |log: &mut Log| match staging {
            Some(staging) => log
                .close_staged()
                .map(|staged| staging.lock().unwrap_or_else(PoisonError::into_inner).add(staged)),
            None => log.close(),
        };
        self.state().change_open_log(close).unwrap_or(Ok(()))
    }
}
