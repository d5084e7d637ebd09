//! Disk space: how much there is, whether it ran out, and a small reserve that is released so that deletions can be recorded on a
//! full disk.

use std::io::{self, IoSlice};
use std::sync::atomic::Ordering;

use super::LogDirectory;
use crate::files::{Open, remove_if_there};

/// The file that occupies the reserve.
pub const RESERVE_FILE: &str = ".ottla-reserve";
/// Size of the reserve.
pub const RESERVE_BYTES: u64 = 1 << 20;

const CHUNK_BYTES: usize = 64 << 10;

impl LogDirectory {
    /// Bytes that can still be written to this directory's file system.
    pub fn available_bytes(&self) -> io::Result<u64> {
        self.files.available_bytes(&self.path)
    }

    /// Records that a write found no room: produce requests are refused here until [`LogDirectory::has_room_again`]. True if it was
    /// not full before.
    pub fn mark_full(&self) -> bool {
        self.journal.buffers().sample();
        !self.is_full.swap(true, Ordering::Relaxed)
    }

    /// Whether a write found no room, and none has been found since.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Checks whether there is room for `bytes_min`, the write buffers and the reserve. If so, the reserve is taken again, and the directory no longer
    /// counts as full. True if it is not full.
    pub fn has_room_again(&self, bytes_min: u64) -> io::Result<bool> {
        if !self.is_full() {
            return Ok(true);
        }
        if self.available_bytes()?
            < bytes_min.saturating_add(RESERVE_BYTES + self.journal.buffers().disk_bytes())
            || self.restore_reserve().is_err()
        {
            return Ok(false);
        }
        self.is_full.store(false, Ordering::Relaxed);
        Ok(true)
    }

    /// Releases the reserve, for what must be written although the disk is full. False if there was none.
    pub fn release_reserve(&self) -> io::Result<bool> {
        remove_if_there(&*self.files, &self.path.join(RESERVE_FILE))
    }

    /// Takes the reserve if it is missing, unless that would leave too little room for the writes that it is meant for.
    pub fn keep_reserve(&self) -> io::Result<()> {
        let is_there = self.files.exists(&self.path.join(RESERVE_FILE))?;
        if !is_there && self.available_bytes()? < 2 * RESERVE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.restore_reserve()
    }

    /// Takes the reserve, unless it is there. If there is no room, nothing is left of the attempt.
    pub fn restore_reserve(&self) -> io::Result<()> {
        let path = self.path.join(RESERVE_FILE);
        let file = self.files.open(&path, Open::Create)?;
        let mut position = file.size_bytes()?;
        // Bytes are written, because a file that is merely extended takes no disk space.
        let chunk = [0; CHUNK_BYTES];
        while position < RESERVE_BYTES {
            let len = CHUNK_BYTES.min(usize::try_from(RESERVE_BYTES - position).unwrap_or(CHUNK_BYTES));
            if let Err(error) = file.write_all_at(&mut [IoSlice::new(&chunk[..len])], position) {
                drop(file);
                self.release_reserve()?;
                return Err(error);
            }
            position += len as u64;
        }
        Ok(())
    }
}
