//! Finds partitions that were moved to another log directory by hand while the journal had their last records. A replay would drop these
//! records, or put them into a second copy of the log.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::text::counted_as;

use super::contents::{JournalContents, Run};
use crate::checkpoint::{OffsetCheckpoint, RECOVERY_POINT_FILE};
use crate::files::Files;
use crate::meta::PartitionMetadata;
use crate::names::TopicPartition;

/// A journal has records of partitions whose directories are in another log directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "the journal of {} has acknowledged records of {} moved to another log directory, such as {}. Move their \
     directories back, start the broker and stop it cleanly, and then move them again",
    dir.display(), counted_as(.count, "partition that was", "partitions that were"), example.display()
)]
pub struct MovedPartitions {
    dir: PathBuf,
    example: PathBuf,
    count: usize,
}

/// Checks that no log with entries in the journal of `dir` has left it for one of the other `log_dirs`. A log that is found nowhere was
/// removed, which is how an operator has a damaged replica fetched again.
pub(super) fn check(
    files: &dyn Files,
    dir: &Path,
    log_dirs: &[PathBuf],
    contents: &JournalContents,
) -> io::Result<()> {
    let mut moved = Vec::new();
    for other in log_dirs.iter().filter(|other| *other != dir) {
        let mut points = None;
        for (log, runs) in &contents.logs {
            let Some(&Run { topic_id, is_new, .. }) = runs.first() else { continue };
            // Errors in the other directory are reported when that is opened.
            let is_there = || PartitionMetadata::read(files, &other.join(&**log)).ok().flatten();
            if files.exists(&dir.join(&**log))? || is_there().is_none_or(|found| found.topic_id != topic_id) {
                continue;
            }
            // A new log may have no directory yet. If the other log directory knows the partition, it has an earlier replica of it, from
            // before it went offline.
            let read = || OffsetCheckpoint::read(files, &other.join(RECOVERY_POINT_FILE)).unwrap_or_default();
            let is_known = |partition| points.get_or_insert_with(read).get(&partition).is_some();
            if !(is_new && TopicPartition::parse_dir_name(log).is_some_and(is_known)) {
                moved.push(other.join(&**log));
            }
        }
    }
    let count = moved.len();
    let Some(example) = moved.into_iter().next() else { return Ok(()) };
    Err(io::Error::other(MovedPartitions { dir: dir.to_owned(), example, count }))
}
