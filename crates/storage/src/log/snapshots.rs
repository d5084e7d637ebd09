//! When a log's producer state is written to a snapshot.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use ottla_protocol::ids::Offset;

use crate::checkpoint;
use crate::files::{Files, Open, is_passing};
use crate::producers::{ACTIVE_MS, ProducerStates, snapshot_file_name};

#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The log's end when the last one was made, so that none is written twice.
    last_at: Option<Offset>,
    /// Bytes of the segments that were closed since.
    unnoted_bytes: u64,
    wait: Option<WaitForRoom>,
}

/// Segments are due for removal, but the disk has no room for the snapshot of their producers.
#[derive(Clone, Copy, Debug)]
struct WaitForRoom {
    /// The log's end. A new batch may be sent again, so the wait begins anew if the log grows.
    end: Offset,
    tried_at_ms: i64,
    waited_ms: i64,
}

impl Snapshots {
    pub(super) fn has_one_at(&self, end: Offset) -> bool {
        self.last_at == Some(end)
    }

    pub(super) fn assert_not_above(&self, end: Offset) {
        assert!(self.last_at <= Some(end), "no snapshot is of records that were cut off");
    }

    pub(crate) fn set_last(&mut self, at: Option<Offset>) {
        self.last_at = at;
    }

    /// Notes that a removal has found no room for its snapshot. True if the segments are to be removed nevertheless: the log has not
    /// grown for longer than clients repeat a batch, and these segments may be all that can free the disk.
    pub(super) fn note_no_room(&mut self, end: Offset, now_ms: i64) -> bool {
        let waited_ms = self.wait.filter(|wait| wait.end == end).map_or(0, |wait| {
            // One jump of the clock must not end the wait.
            wait.waited_ms + now_ms.saturating_sub(wait.tried_at_ms).clamp(0, ACTIVE_MS / 2)
        });
        self.wait = Some(WaitForRoom { end, tried_at_ms: now_ms, waited_ms });
        waited_ms >= ACTIVE_MS
    }

    pub(super) fn found_no_room_at(&self, now_ms: i64) -> bool {
        self.wait.is_some_and(|wait| wait.tried_at_ms == now_ms)
    }

    /// A segment of `closed_bytes` was closed at `end`. True if a snapshot is to be made there.
    ///
    /// A producer whose records are far apart in time causes thousands of segments with one batch each. So no snapshot is written
    /// that would be larger than the batches since the last one, which hold the same information.
    pub(super) fn note_rolled(&mut self, closed_bytes: u64, end: Offset, producers: &ProducerStates) -> bool {
        self.unnoted_bytes += closed_bytes;
        let is_wanted = self.unnoted_bytes >= producers.encoded_bytes_min() && !self.has_one_at(end);
        if is_wanted {
            (self.last_at, self.unnoted_bytes) = (Some(end), 0);
        }
        is_wanted
    }
}

/// The producer state at the end of a segment.
#[derive(Debug)]
pub(super) struct Snapshot {
    path: PathBuf,
    bytes: Vec<u8>,
    /// Without producers it only saves the next opening a walk over the batches, which is not worth a sync.
    is_empty: bool,
}

impl Snapshot {
    pub(super) fn of(producers: &ProducerStates, dir: &Path, offset: Offset) -> Self {
        let path = dir.join(snapshot_file_name(offset));
        Self { path, bytes: producers.encode(), is_empty: producers.is_empty() }
    }

    /// Writes the snapshot, durably unless it is empty. False if the disk is full or no file descriptor is left: this is no error,
    /// since the log holds the same information.
    pub(super) fn write(&self, files: &dyn Files) -> io::Result<bool> {
        let written = if self.is_empty {
            files.open(&self.path, Open::Create).and_then(|file| {
                file.set_len(0)?;
                file.write_all_at(&mut [IoSlice::new(&self.bytes)], 0)
            })
        } else {
            checkpoint::write_atomically(files, &self.path, &self.bytes)
        };
        match written {
            Err(error) if is_passing(&error) => Ok(false),
            other => other.map(|()| true),
        }
    }
}
