//! The marker of a clean shutdown, which lets the next start skip recovery.

use std::io;
use std::path::Path;

use super::{CLEAN_SHUTDOWN_FILE, DirContents, DirectoryError, failed};
use crate::checkpoint::CheckpointError;
use crate::checksums::{CheckedFile, IN_USE_FILE, write_checked};
use crate::files::{Entry, Files};

/// `None` if there is no marker, otherwise the broker epoch in it (Kafka's older markers have none). A marker that cannot be believed
/// is removed. Where checksums are in use, that includes one without a checksum: it may be that of an earlier shutdown.
pub(super) fn read(
    files: &dyn Files,
    dir: &Path,
    entries: &[Entry],
    found: &mut DirContents,
) -> Result<Option<Option<i64>>, DirectoryError> {
    let file = CheckedFile::among(entries, dir, CLEAN_SHUTDOWN_FILE);
    let needs_checksum = entries.iter().any(|entry| entry.name == IN_USE_FILE);
    match file.read(files) {
        Ok(None) => return Ok(None),
        Ok(Some(_)) if needs_checksum && !file.has_checksum() => {}
        Ok(Some(contents)) => return Ok(Some(broker_epoch_in(&String::from_utf8_lossy(&contents)))),
        Err(CheckpointError::Io { path, source }) => return Err(failed("read", &path, source)),
        Err(error @ CheckpointError::Damaged { .. }) => {
            found.warnings.push(format!("{error}; the logs are recovered as after a crash"));
        }
    }
    remove(files, dir).map(|()| None).map_err(|source| failed("unmark", dir, source))
}

/// Writes the marker, durably.
pub(super) fn write(files: &dyn Files, dir: &Path, broker_epoch: i64) -> io::Result<()> {
    let mark = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
    write_checked(files, dir, CLEAN_SHUTDOWN_FILE, mark.as_bytes())
}

/// Removes the marker, durably.
pub(super) fn remove(files: &dyn Files, dir: &Path) -> io::Result<()> {
    CheckedFile::find(files, dir, CLEAN_SHUTDOWN_FILE)?.remove(files)?;
    files.sync_dir(dir)
}

fn broker_epoch_in(mark: &str) -> Option<i64> {
    let (_, rest) = mark.split_once("\"brokerEpoch\":")?;
    rest.trim_end_matches('}').trim().parse().ok()
}
