//! Linux and macOS.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, Result};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use tokio::signal::unix::{SignalKind, signal};

/// The variable that names the user's home directory.
pub const HOME_VARIABLE: &str = "HOME";

/// Other users of this machine cannot read the file.
const OWNER_ALONE: u32 = 0o600;

/// Standard input as a file that shares its position.
pub fn stdin_file() -> io::Result<File> {
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

/// Completes on SIGTERM or SIGINT. Registers the handlers when called, not when first polled.
pub fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        // Both are cancel-safe: a signal stays pending until it is received.
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Whether standard output is known to have lost its reader.
pub fn is_stdout_closed() -> bool {
    let stdout = io::stdout();
    let mut asked = [PollFd::new(&stdout, PollFlags::empty())];
    let is_known = poll(&mut asked, Some(&Timespec::default())).is_ok();
    is_known && asked[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// The number of bytes that wait for their reader if standard output is a pipe, and otherwise 0. Only Linux tells the writer.
pub fn unread_stdout_bytes() -> io::Result<u64> {
    let stdout = io::stdout();
    let is_pipe = FileType::from_raw_mode(fstat(&stdout)?.st_mode) == FileType::Fifo;
    Ok(if is_pipe && cfg!(target_os = "linux") { ioctl_fionread(&stdout)? } else { 0 })
}

/// Lets a write to standard output continue that a full pipe blocks. This has no effect on other output, and only Linux
/// can do it.
pub fn enlarge_stdout_pipe() {
    #[cfg(target_os = "linux")]
    {
        /// A pipe of this size needs no privileges. It holds everything that a command has buffered, unless a single
        /// record is as large.
        const PIPE_BYTES: usize = 1 << 20;
        // Some kernels wake the writer before there is more room, so a second call is needed.
        let _sizes = [(); 2].map(|()| rustix::pipe::fcntl_setpipe_size(io::stdout(), PIPE_BYTES));
    }
}

/// Creates a file that only its owner can read, even if it already exists.
pub fn create_private(path: &Path) -> Result<File> {
    let create = || {
        let file = File::options().write(true).create(true).truncate(true).mode(OWNER_ALONE).open(path)?;
        if file.metadata()?.is_file() {
            file.set_permissions(Permissions::from_mode(OWNER_ALONE))?;
        }
        io::Result::Ok(file)
    };
    create().context("specify a writable file")
}
