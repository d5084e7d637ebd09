//! Space that is reserved on disk, so that brokers can still start and a deletion can still be committed when the disk is full. A start
//! changes the leader of every partition, so the reserve grows with their number. It is released in small steps, since other writes and
//! other programs take whatever is free.
//!
//! The reserve is 256 KiB, plus 1 KiB per partition up to 32 MiB. That lets a cluster whose disks are all
//! full restart several times and delete topics.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_storage::files::{Files, Open};

use crate::limits::{RESERVE_BYTES, RESERVE_BYTES_MAX, RESERVE_BYTES_PER_PARTITION};

/// This is not the reserve of the log directory, which may be another directory, and whose reserve is released for other writes.
const FILE_NAME: &str = ".ottla-metadata-reserve";
/// The reserve grows and shrinks by this much.
const STEP_BYTES: u64 = RESERVE_BYTES as u64;
/// It grows only as long as this much stays free.
const PLENTY_BYTES: u64 = 63 * STEP_BYTES;

/// The reserve of one directory.
pub(crate) struct Reserve {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The space that is known to be reserved.
    held_bytes: u64,
}

impl Reserve {
    pub(crate) fn new(files: Arc<dyn Files>, dir: &Path) -> Self {
        Self { files, dir: dir.to_owned(), held_bytes: 0 }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(FILE_NAME)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        match self.files.open(&self.path(), Open::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            opened => opened?.size_bytes(),
        }
    }

    /// Reserves the space for a cluster with so many partitions, as far as much more is free. No sync is needed, since the file has no
    /// contents to keep.
    pub(crate) fn hold(&mut self, partitions: usize) -> io::Result<()> {
        let steps = 1 + partitions as u64 * RESERVE_BYTES_PER_PARTITION / STEP_BYTES;
        let wanted_bytes = (steps * STEP_BYTES).min(RESERVE_BYTES_MAX);
        if self.held_bytes >= wanted_bytes {
            return Ok(());
        }
        self.held_bytes = self.size_bytes()?;
        let spare_bytes = self.files.available_bytes(&self.dir)?.saturating_sub(PLENTY_BYTES);
        let end = wanted_bytes.min(self.held_bytes.saturating_add(spare_bytes) / STEP_BYTES * STEP_BYTES);
        if self.held_bytes >= end {
            return Ok(());
        }
        let (file, zeros) = (self.files.open(&self.path(), Open::Create)?, vec![0; RESERVE_BYTES]);
        while self.held_bytes < end {
            let len = STEP_BYTES.min(end - self.held_bytes);
            file.write_all_at(&mut [IoSlice::new(&zeros[..len as usize])], self.held_bytes)?;
            self.held_bytes += len;
        }
        Ok(())
    }

    /// The reserved space that can be released.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    /// Releases a part of the space; false when none was reserved.
    pub(crate) fn release(&mut self) -> bool {
        self.held_bytes = self.held_bytes.saturating_sub(STEP_BYTES);
        let shorten = || self.files.open(&self.path(), Open::ReadWrite)?.set_len(self.held_bytes);
        if self.held_bytes > 0 && shorten().is_ok() {
            return true;
        }
        // A file system that copies on write may lack the room to shorten a file.
        self.held_bytes = 0;
        self.files.remove_file(&self.path()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;

    #[test]
    fn the_reserve_grows_with_the_partitions_and_is_released_in_steps() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/data"));
        files.create_dir_all(dir).unwrap();
        let mut reserve = Reserve::new(files.shared(), dir);
        files.set_available_bytes(PLENTY_BYTES + 2 * STEP_BYTES);
        reserve.hold(1000).unwrap();
        assert_eq!(reserve.size_bytes().unwrap(), 2 * STEP_BYTES, "it leaves room for others");
        reserve.hold(1000).unwrap();
        assert_eq!(reserve.size_bytes().unwrap(), 4 * STEP_BYTES);

        files.set_available_bytes(0);
        let mut restarted = Reserve::new(files.shared(), dir);
        restarted.hold(1000).unwrap();
        let steps = [(); 5].map(|()| (restarted.release(), restarted.size_bytes().unwrap() / STEP_BYTES));
        assert_eq!(steps, [(true, 3), (true, 2), (true, 1), (true, 0), (false, 0)]);
    }
}
