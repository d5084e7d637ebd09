//! A segment that was closed while it had unsynced data, and its side files. The append that closes it only records this; the next
//! ticket does the work.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_protocol::ids::Offset;

use super::snapshots::Snapshot;
use crate::aborts::SealedIndex;
use crate::files::{Files, remove_if_there};
use crate::index::Indexes;
use crate::segment::SegmentFile;

/// Extension of a marker file: the segment began before everything before it was on disk. The marker is made before the segment,
/// and removed durably before anything of the segment counts as durable. So if it is there after a crash, a hole before the segment
/// is no data loss.
pub(crate) const UNSYNCED_MARK: &str = "unsynced";

/// A file with unsynced data, pinned until it is synced.
pub(super) type Pinned = Arc<SegmentFile>;

/// A closed segment that waits for a ticket.
#[derive(Debug)]
pub(super) struct Rolled {
    /// Where the next segment begins.
    pub(super) end: Offset,
    /// Its `.log`; `None` if an earlier ticket has all of its data.
    pub(super) data: Option<Pinned>,
    indexes: Indexes,
    /// The marker of the segment that follows.
    pub(super) mark: Option<PathBuf>,
    /// Locked while they are written, so that no file appears after it was cancelled.
    unwritten: Mutex<(Option<SealedIndex>, Option<Snapshot>)>,
}

impl Rolled {
    pub(super) fn new(
        end: Offset,
        data: Option<Pinned>,
        indexes: Indexes,
        mark: Option<PathBuf>,
        aborts: Option<SealedIndex>,
        snapshot: Option<Snapshot>,
    ) -> Self {
        Self { end, data, indexes, mark, unwritten: Mutex::new((aborts, snapshot)) }
    }

    /// Whether some data of this segment, or of one before it, was not on disk when it was closed.
    pub(super) fn is_unsynced(&self) -> bool {
        self.data.is_some() || self.mark.is_some()
    }

    pub(super) fn sync_data(&self) -> io::Result<()> {
        self.data.as_ref().map_or(Ok(()), |file| file.sync_data())
    }

    /// Writes indexes and snapshot. Below the recovery point, recovery checks only the size and the last entries of an index.
    pub(super) fn write_side_files(&self, files: &dyn Files) -> io::Result<()> {
        self.indexes.flush_and_sync()?;
        let mut unwritten = self.unwritten.lock().unwrap_or_else(PoisonError::into_inner);
        let (aborts, snapshot) = std::mem::take(&mut *unwritten);
        // Without transactions a seal only saves readers a look at the headers, which is not worth a sync.
        aborts.map_or(Ok(()), |aborts| aborts.write(files, aborts.has_transactions()))?;
        snapshot.map_or(Ok(()), |snapshot| snapshot.write(files).map(drop))
    }

    /// Removes the marker, once all data before its segment is on disk. It may already be gone with the segment.
    pub(super) fn remove_mark(&self, files: &dyn Files) -> io::Result<()> {
        self.mark.as_ref().map_or(Ok(()), |mark| remove_if_there(files, mark).map(drop))
    }

    /// Cancels the snapshot and the index of aborted transactions: the log is being cut, and their content may no longer be true.
    pub(super) fn cancel_snapshot(&self) {
        *self.unwritten.lock().unwrap_or_else(PoisonError::into_inner) = (None, None);
    }

    /// Releases the file after the sync.
    pub(super) fn unpin(&self) {
        if let Some(file) = &self.data {
            file.unpin();
        }
    }
}
