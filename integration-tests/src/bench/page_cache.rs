//! Writes out and empties the page cache.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use rustix::fs::{Advice, fadvise};

/// Writes out the file system that has this directory.
pub fn sync(directory: &Path) {
    let status = Command::new("sync").arg("-f").arg(directory).status();
    assert!(status.expect("sync is installed").success(), "the disk syncs");
}

/// Drops a topic of a log directory from the page cache. That works only for pages that are on disk.
pub fn evict(directory: &Path, topic: &str) {
    let entries = |path: &Path| fs::read_dir(path).expect("a directory").map(|it| it.expect("an entry"));
    let partitions =
        entries(directory).filter(|entry| entry.file_name().to_string_lossy().starts_with(topic));
    for entry in partitions.flat_map(|partition| entries(&partition.path())) {
        let file = File::open(entry.path()).expect("a file of a partition");
        fadvise(file, 0, None, Advice::DontNeed).expect("a file on a disk");
    }
}
