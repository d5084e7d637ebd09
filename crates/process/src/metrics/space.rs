//! Space on the disks of log directories.

use std::fmt::Error;
use std::path::Path;

use prometheus_client::encoding::DescriptorEncoder;

use super::gauges;

/// Space on the disk of a log directory, in bytes; -1 if unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectorySpace {
    /// The directory.
    pub path: String,
    /// Size of its file system.
    pub total_bytes: i64,
    /// Free space for this process.
    pub usable_bytes: i64,
}

impl DirectorySpace {
    /// The current values of the system. Blocks while the disk hangs.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        let space = rustix::fs::statvfs(path).ok();
        let bytes = |blocks: u64, size: u64| i64::try_from(blocks.saturating_mul(size)).unwrap_or(i64::MAX);
        Self {
            path: path.display().to_string(),
            total_bytes: space.as_ref().map_or(-1, |s| bytes(s.f_blocks, s.f_frsize)),
            usable_bytes: space.as_ref().map_or(-1, |s| bytes(s.f_bavail, s.f_frsize)),
        }
    }
}

/// The gauges of all log directories.
///
/// # Errors
/// Those of the encoder.
pub fn log_dirs(e: &mut DescriptorEncoder, directories: &[DirectorySpace]) -> Result<(), Error> {
    let sizes = directories.iter().map(|dir| (&dir.path, dir.total_bytes));
    gauges(e, "log_dir_size_bytes", "Size of the file system of the log directory `path`", "path", sizes)?;
    let usable = directories.iter().map(|dir| (&dir.path, dir.usable_bytes));
    gauges(
        e,
        "log_dir_usable_bytes",
        "Free space in the file system of the log directory `path`",
        "path",
        usable,
    )
}
