//! All files that storage uses are accessed through [`Files`] and [`File`]. There is a real implementation, and one in memory that
//! tears writes, loses data, flips bits and returns errors, to test recovery.

mod cached;
#[cfg(feature = "testing")]
mod contents;
#[cfg(feature = "testing")]
mod crash;
#[cfg(feature = "testing")]
pub mod faulty;
mod locks;
pub mod real;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use rustix::io::Errno;

use crate::pacing::Pacer;

pub use cached::{CacheMiss, ReadMode};

/// Size of the pieces in which a file is copied.
const COPY_BYTES: u64 = 1 << 20;

/// The alignment of direct writes.
pub const DIRECT_BLOCK_BYTES: usize = 4096;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// For reading; an absent file is `NotFound`.
    Read,
    /// For reading and writing; an absent file is `NotFound`.
    ReadWrite,
    /// For reading and writing; an absent file is made empty.
    Create,
    /// Like `Create`, but a group that may only read the directory cannot read a new file.
    CreatePrivate,
    /// Like `Create`, but only for writes, which bypass the page cache where the file system allows that. Their positions, lengths and
    /// addresses should be multiples of [`DIRECT_BLOCK_BYTES`]. They still need a sync.
    Direct,
}

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The name without its directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Length in bytes; 0 for a directory.
    pub size_bytes: u64,
}

/// An open file. All positions are bytes from the start; there is no cursor.
pub trait File: Send + Sync + Debug {
    /// Reads up to `buf.len()` bytes at `position`; 0 at the end of the file. May be short.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Like [`File::read_at`], but reads only what needs no disk access: `WouldBlock` if nothing of it is cached.
    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all of `parts`, one after the other, at `position`. After an error any prefix may have been written.
    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()>;
    /// Has the system allocate disk space for `range` before it is written, which makes writes there cheaper. The file's length
    /// does not change, even if the range ends behind it. This is a hint: if it cannot be followed, nothing happens.
    fn reserve(&self, _range: Range<u64>) {}
    /// Begins to write the dirty pages of `range` to the device. See [`File::finish_write_back`].
    fn start_write_back(&self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Waits for the writes that have begun in `range`. This makes nothing durable, and does nothing where the
    /// system lacks the call. An error is a failed sync: a later [`File::sync_data`] may not report it again.
    fn finish_write_back(&self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Has reads through this descriptor load only what they ask for. This is a hint.
    fn disable_read_ahead(&self) {}
    /// Undoes [`File::disable_read_ahead`].
    fn enable_read_ahead(&self) {}
    /// Begins to load `range` into the page cache. This is a hint, and the system may cut it to 128 KiB.
    fn prefetch(&self, _range: Range<u64>) {}
    /// The pacer of the file's device, if it has one.
    fn pacer(&self) -> Option<Arc<Pacer>> {
        None
    }
    /// Whether writes bypass the page cache. Then each of them reports its own errors, instead of leaving them to a sync.
    fn is_direct(&self) -> bool {
        false
    }
    /// fdatasync: returns when the contents and the length are on disk.
    fn sync_data(&self) -> io::Result<()>;
    /// Cuts or extends (with zeros) to `size_bytes`.
    fn set_len(&self, size_bytes: u64) -> io::Result<()>;
    /// Length in bytes.
    fn size_bytes(&self) -> io::Result<u64>;
    /// When the contents were last changed, in ms since 1970.
    fn modified_ms(&self) -> io::Result<i64>;
    /// The operating system's file, for callers that have the system itself read it; `None` if there is none.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// A file system.
pub trait Files: Send + Sync + Debug {
    /// Opens a file.
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>>;
    /// What is in a directory, sorted by name. A link counts as what it leads to.
    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>>;
    /// Makes a directory and its parents; no error when it exists.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Renames a file or directory, replacing a file of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name, which must be new and on the same file system.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and all that is in it.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// syncfs: makes all contents and names in and below `dir` durable, except in directories for which
    /// [`Files::is_on_other_file_system`] holds. It also waits for what others have written to that file
    /// system, so it pays only for many files. The caller holds a [`Files::lock`] on a file in `dir`; any write that has failed
    /// since that was taken fails this call and all later ones. `Unsupported` if the system would not report that: then nothing
    /// was done, and the files have to be synced one by one.
    fn sync_file_system(&self, dir: &Path) -> io::Result<()>;
    /// Whether `dir` is a mount point or a link that leads to another file system than its parent's. True if that cannot be told: the
    /// caller then syncs its files one by one, which reports the error.
    fn is_on_other_file_system(&self, _dir: &Path) -> bool {
        false
    }
    /// The pacer of the device that holds `dir`.
    fn pacer(&self, _dir: &Path) -> Arc<Pacer> {
        Pacer::unpaced()
    }
    /// Whether a file or directory of that name exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Bytes that can still be written to the file system that holds `dir`.
    fn available_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// Takes an exclusive lock on the file `path` (made when absent), held until the returned guard is dropped or the
    /// process ends; `WouldBlock` when another holder has it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync + Debug>>;
}

/// Removes a file that may be gone already. False if it was.
pub fn remove_if_there(files: &dyn Files, path: &Path) -> io::Result<bool> {
    match files.remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes a part of `source` into `target`, at position `end`.
pub(crate) fn copy_part(
    source: &dyn File,
    part: Range<u64>,
    target: &dyn File,
    mut end: u64,
) -> io::Result<()> {
    let mut buf = Vec::new();
    let mut position = part.start;
    while position < part.end {
        let len = COPY_BYTES.min(part.end - position);
        read_into(source, &mut buf, usize::try_from(len).unwrap_or(usize::MAX), position)?;
        target.write_all_at(&mut [IoSlice::new(&buf)], end)?;
        position += len;
        end += len;
    }
    Ok(())
}

/// Reads `len` bytes, which replace the contents of `buf`; `UnexpectedEof` if the file ends before.
pub(crate) fn read_into(file: &dyn File, buf: &mut Vec<u8>, len: usize, position: u64) -> io::Result<()> {
    if buf.len() < len {
        // New memory is zeroed by the system. `resize` writes each zero, which is slow in a test build.
        *buf = vec![0; len];
    }
    buf.truncate(len);
    read_exact_at(file, buf, position)
}

/// Fills `buf`; `UnexpectedEof` if the file ends before.
pub(crate) fn read_exact_at(file: &dyn File, mut buf: &mut [u8], mut position: u64) -> io::Result<()> {
    while !buf.is_empty() {
        match file.read_at(buf, position) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                buf = &mut buf[count..];
                position += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether an error means that the device, or the user's quota, is full.
#[must_use]
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an error means that the process or the system has run out of file descriptors: nothing is wrong with the file.
#[must_use]
pub fn is_out_of_files(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// Whether the error of a read means that the device, or the file system's own checksum, has failed for these bytes.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    [Errno::IO, Errno::BADMSG].iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// Whether the cause is temporary: a lack of disk space or of file descriptors.
#[must_use]
pub fn is_passing(error: &io::Error) -> bool {
    is_no_space(error) || is_out_of_files(error)
}
