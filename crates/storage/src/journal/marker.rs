//! An empty file that says that the log directory has a journal. The journal's names begin with a dot, so `cp -r data/* copy` leaves
//! them out. If the broker was killed before, that copy lacks acknowledged records, and only the marker shows it.
//!
//! No crash leaves the marker without a journal: it is created when the name of a journal's file is on disk, and its removal is synced
//! before the last of these files is removed. Only [recycled](super::JournalFormat::Recycled) files get it, since releases that know
//! the other format would remove the journal and keep the marker. No write waits for the marker to be synced, so a power loss right after
//! its creation may leave a journal without it.

use std::io;
use std::path::Path;

use crate::files::{Files, Open, remove_if_there};

pub(super) const FILE_NAME: &str = "journal-in-use";

pub(super) fn create(files: &dyn Files, dir: &Path) -> io::Result<()> {
    files.open(&dir.join(FILE_NAME), Open::Create).map(drop)
}

pub(super) fn remove(files: &dyn Files, dir: &Path) -> io::Result<()> {
    remove_if_there(files, &dir.join(FILE_NAME)).map(drop)
}

/// Checks a log directory in which no file of a journal was found.
pub(super) fn check_absent(files: &dyn Files, dir: &Path) -> io::Result<()> {
    let path = dir.join(FILE_NAME);
    if !files.exists(&path)? {
        return Ok(());
    }
    let message = format!(
        "its files .ottla-journal-* are missing, and may hold acknowledged records that the logs lack. If this directory is a copy, add \
         all hidden files. If they are lost and other replicas have the records, empty the log directory; otherwise accept the loss by \
         removing {}",
        path.display()
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}
