//! `sync_file_range(2)`.

use std::ffi::{c_int, c_uint};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd as _, BorrowedFd};

/// What to do with the dirty pages of a range. The numbers are the flags of the call.
#[derive(Clone, Copy, Debug)]
pub enum RangeSync {
    /// Nothing, which shows whether the call is available.
    Nothing = 0,
    /// Begin to write them.
    Start = 2,
    /// Wait for the writes that have begun.
    Wait = 4,
}

/// Writes a part of a file to its device, without its metadata and without flushing the device's cache.
///
/// # Errors
/// The system's error. A failed write is reported only once for each open file, by this call or by a sync.
pub fn sync_file_range(file: BorrowedFd<'_>, range: Range<u64>, step: RangeSync) -> io::Result<()> {
    unsafe extern "C" {
        /// Declared in `<fcntl.h>`.
        fn sync_file_range(fd: c_int, offset: i64, bytes: i64, flags: c_uint) -> c_int;
    }

    // A length of 0 would mean the rest of the file.
    if range.is_empty() {
        return Ok(());
    }
    let (offset, bytes) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
    // SAFETY: the call takes no pointers, and the descriptor is open while it is borrowed.
    let status = unsafe { sync_file_range(file.as_raw_fd(), offset, bytes, step as c_uint) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
