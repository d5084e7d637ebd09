//! Removes the directories of deleted partitions, with one thread per log directory. Large files take the file system a while, and applying
//! the metadata must not wait for that, nor for a thread that another disk blocks.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ottla_storage::directory::LogDirectory;

use crate::disks::lock;

/// Removals in one log directory.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Directories that the thread has yet to remove; `None` while there is no thread. Guards nothing else.
    waiting: Mutex<Option<Vec<PathBuf>>>,
}

impl Removals {
    /// Removes these directories in the background, after those that already wait.
    pub(super) fn add(self: &Arc<Self>, directory: &Arc<LogDirectory>, paths: Vec<PathBuf>) {
        if paths.is_empty() {
            return;
        }
        let mut waiting = lock(&self.waiting);
        if let Some(waiting) = &mut *waiting {
            return waiting.extend(paths);
        }
        let (removals, there) = (self.clone(), directory.clone());
        match std::thread::Builder::new().name("remove".to_owned()).spawn(move || removals.run(&there)) {
            Ok(_) => *waiting = Some(paths),
            // The next start finds and removes them.
            Err(error) => {
                tracing::error!(%error, "cannot remove deleted partitions: the next start will remove them")
            }
        }
    }

    fn run(&self, directory: &LogDirectory) {
        while let Some(paths) = self.next() {
            for path in paths {
                if let Err(error) = directory.remove_deleted(&path) {
                    tracing::error!(path = %path.display(), %error, "could not remove a deleted partition");
                }
            }
            if directory.fenced().is_none() {
                // On a full disk, writing them had to wait for this space. The next checkpoints report errors.
                drop(directory.write_checkpoints([]));
            }
        }
    }

    /// Directories that were added since the last call; after `None` the thread ends.
    fn next(&self) -> Option<Vec<PathBuf>> {
        let mut waiting = lock(&self.waiting);
        let paths = waiting.take().filter(|paths| !paths.is_empty())?;
        *waiting = Some(Vec::new());
        Some(paths)
    }
}
