//! Lock files, and syncs of the whole file system through them. Linux reports a failed write to a `syncfs` for certain only if its
//! descriptor was open before the failure, and only once. A directory's lock file is open before anything is written there.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use ottla_sys::private_files::{self, Sharing};
use rustix::fs::{FlockOperation, flock, fstatfs, syncfs};

/// The first Linux whose `syncfs` reports failed writes.
const REPORTING_LINUX: (u32, u32) = (5, 8);
/// ext4, XFS, Btrfs and tmpfs. Others, such as FUSE, may return from `syncfs` before the data is on disk.
const SYNCING_FILE_SYSTEMS: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0x0102_1994];

/// The locks of this process, with their directories.
static HELD: Mutex<Vec<(PathBuf, Weak<FileLock>)>> = Mutex::new(Vec::new());

/// An exclusive lock on a file, held until it is dropped.
#[derive(Debug)]
pub(super) struct FileLock {
    file: fs::File,
    /// Why a sync has failed. Held during a sync, so that no other one succeeds because this one was given the error.
    failure: Mutex<Option<String>>,
}

impl FileLock {
    pub(super) fn take(path: &Path) -> io::Result<Arc<Self>> {
        let mut options = fs::OpenOptions::new();
        let file =
            private_files::open(options.read(true).write(true).create(true), path, Sharing::WithGroup)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let lock = Arc::new(Self { file, failure: Mutex::default() });
        let mut held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|(_, lock)| lock.strong_count() > 0);
        held.extend(path.parent().map(|dir| (dir.to_owned(), Arc::downgrade(&lock))));
        Ok(lock)
    }

    pub(super) fn held_in(dir: &Path) -> Option<Arc<Self>> {
        let held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
        held.iter().filter(|(locked, _)| locked == dir).find_map(|(_, lock)| lock.upgrade())
    }

    pub(super) fn sync_file_system(&self) -> io::Result<()> {
        let is_reported = reports_failures(&rustix::system::uname().release().to_string_lossy());
        if !is_reported || !SYNCING_FILE_SYSTEMS.contains(&(fstatfs(&self.file)?.f_type as u32)) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(why) = &*failure {
            return Err(io::Error::other(format!("an earlier sync of the file system failed: {why}")));
        }
        // Before Linux 5.17 only the second call reports that the file system's own journal could not be written.
        let synced = syncfs(&self.file).map_err(io::Error::from).and_then(|()| self.file.sync_all());
        synced.inspect_err(|error| *failure = Some(error.to_string()))
    }
}

impl Drop for FileLock {
    /// Closing is not enough: a child that another thread is starting has a copy of the descriptor until it runs its program.
    fn drop(&mut self) {
        flock(&self.file, FlockOperation::Unlock).ok();
    }
}

fn reports_failures(linux_release: &str) -> bool {
    let mut numbers = linux_release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|version| version >= REPORTING_LINUX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_newer_kernels_are_trusted() {
        assert!(["5.8.0", "5.15.0-91-generic", "6.1-rc1", "10.0"].into_iter().all(reports_failures));
        assert!(!["5.7.19", "4.18.0-553.el8", "6", ""].into_iter().any(reports_failures));
    }

    #[test]
    fn a_lock_is_found_while_it_is_held() {
        let dir = tempfile::tempdir().unwrap();
        let lock = FileLock::take(&dir.path().join(".lock")).unwrap();
        assert!(FileLock::held_in(dir.path()).is_some_and(|held| Arc::ptr_eq(&held, &lock)));
        assert!(FileLock::held_in(&dir.path().join("other")).is_none());
        drop(lock);
        assert!(FileLock::held_in(dir.path()).is_none());
    }
}
