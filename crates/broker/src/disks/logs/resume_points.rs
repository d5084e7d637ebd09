//! Writes the points from which recovery continues after a crash.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_storage::log::{ResumeThreshold, ResumeWrite};

use super::Logs;

impl Logs {
    /// Writes the resume points that are due, one at a time. True if there was any: they count after the next checkpoint.
    pub(crate) fn write_resume_points(
        &self,
        partitions: &[Arc<Partition>],
        threshold: ResumeThreshold,
    ) -> bool {
        let mut has_written = false;
        for partition in partitions {
            let Some(directory) = self.directory(partition.key()).filter(|it| it.fenced().is_none()) else {
                continue;
            };
            let written = if partition.is_damaged() {
                // The next start has to find the damage again.
                partition.with_open_log(|log| log.forget_resume_points().map(|()| false))
            } else if directory.is_full() {
                None
            } else {
                partition
                    .with_open_log(|log| log.take_resume_point(threshold))
                    .flatten()
                    .map(ResumeWrite::run)
            };
            match written.unwrap_or(Ok(false)) {
                Ok(is_written) => has_written |= is_written,
                Err(error) => {
                    tracing::warn!(partition = %partition.key(), %error, "cannot update a resume point: a start after a crash may take longer");
                }
            }
        }
        has_written
    }
}
