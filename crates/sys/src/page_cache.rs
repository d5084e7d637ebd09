//! `mincore(2)`, for file systems that cannot read without waiting.

use std::ffi::{c_int, c_void};
use std::io;
use std::os::fd::BorrowedFd;

use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

/// How many of the `len` bytes from `position` on are in the page cache, up to the first page that is not. Reads nothing.
///
/// # Errors
/// The file cannot be mapped.
pub fn cached_bytes(file: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
    unsafe extern "C" {
        /// Declared in `<sys/mman.h>`.
        fn mincore(address: *mut c_void, length: usize, states: *mut u8) -> c_int;
    }

    if len == 0 {
        return Ok(0);
    }
    let page_bytes = rustix::param::page_size();
    let skipped = (position % page_bytes as u64) as usize;
    let (start, length) = (position - skipped as u64, skipped + len);
    let mut states = vec![0_u8; length.div_ceil(page_bytes)];
    // SAFETY: the system chooses the address, the mapping is never accessed, and `states` has a byte for each of its pages.
    let checked = unsafe {
        let address = mmap(std::ptr::null_mut(), length, ProtFlags::READ, MapFlags::SHARED, file, start)?;
        let status = mincore(address, length, states.as_mut_ptr());
        let checked = if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
        munmap(address, length)?;
        checked
    };
    checked?;
    let pages = states.iter().take_while(|state| *state & 1 == 1).count();
    Ok((pages * page_bytes).saturating_sub(skipped).min(len))
}
