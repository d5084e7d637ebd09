//! The marker file, which says that the log directory has a journal and how much of it was synced.
//!
//! The journal's names begin with a dot, so `cp -r data/* copy` leaves them out. If the broker was killed before, that copy lacks
//! acknowledged records, and only the marker shows it. No crash leaves the marker without a journal: it is created when the name of a
//! journal file is on disk, and its removal is synced before the last of these files is removed. A journal
//! of version 0 has no marker.
//!
//! A journal file that was cut short, or whose last frame is damaged, looks like one whose last write was torn. So after each sync of the
//! journal the marker is overwritten with a [`SyncedFrames`]. No write waits for the marker to be synced. After a kill it is exact. After
//! a power loss it may be older, torn, empty or absent, so that it claims less than was synced, but never more.
//!
//! ```text
//! version (1), oldest generation (8), newest generation (8), end of the frames in the newest (8), CRC-32C of all that (4)
//! ```

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use crate::checkpoint::read_whole;
use crate::files::{File, Files, Open, remove_if_there};

pub(super) const FILE_NAME: &str = "journal-in-use";
const VERSION: u8 = 0;

/// The frames that a replay must find: the files from `oldest` to `newest`, and the latter up to `end`. None if `oldest > newest`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncedFrames {
    pub(super) oldest: u64,
    pub(super) newest: u64,
    pub(super) end: u64,
}

impl SyncedFrames {
    fn encode(self) -> Vec<u8> {
        let numbers = [self.oldest, self.newest, self.end].map(u64::to_be_bytes);
        let checked = [&[VERSION], numbers.as_flattened()].concat();
        [&checked[..], &crc_fast::crc32_iscsi(&checked).to_be_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[oldest, newest, end], _checksum) = bytes.get(1..)?.as_chunks() else { return None };
        let [oldest, newest, end] = [oldest, newest, end].map(u64::from_be_bytes);
        Some(Self { oldest, newest, end }).filter(|found| found.encode() == bytes)
    }
}

/// The open marker of a journal that is in use.
#[derive(Debug)]
pub(super) struct Marker {
    file: Arc<dyn File>,
    /// What was last written by this process.
    synced: Option<SyncedFrames>,
    has_claimed: bool,
}

impl Marker {
    pub(super) fn open(files: &dyn Files, dir: &Path, open: Open) -> io::Result<Self> {
        let file = files.open(&dir.join(FILE_NAME), open)?;
        Ok(Self { has_claimed: file.size_bytes()? > 0, file, synced: None })
    }

    /// Whether this process or an earlier one has recorded frames in it.
    pub(super) fn has_claimed(&self) -> bool {
        self.has_claimed
    }

    /// Records frames that are on disk, without a sync.
    pub(super) fn record(&mut self, synced: SyncedFrames) -> io::Result<()> {
        self.synced = Some(synced);
        self.has_claimed = true;
        self.file.write_all_at(&mut [IoSlice::new(&synced.encode())], 0)
    }

    /// Stops claiming the file of this generation, even on a full disk. Returns the marker's file, which the caller has to sync before it
    /// removes or renames the journal file.
    pub(super) fn release(&mut self, generation: u64) -> io::Result<Arc<dyn File>> {
        let rest = self.synced.map(|synced| SyncedFrames { oldest: generation + 1, ..synced });
        if rest.is_none_or(|rest| self.record(rest).is_err()) && self.file.size_bytes()? > 0 {
            self.file.set_len(0)?;
        }
        Ok(Arc::clone(&self.file))
    }
}

/// What the marker claims; `None` if it is absent, empty or torn.
pub(super) fn read(files: &dyn Files, dir: &Path) -> io::Result<Option<SyncedFrames>> {
    Ok(read_whole(files, &dir.join(FILE_NAME))?.and_then(|bytes| SyncedFrames::decode(&bytes)))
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
