//! Windows.

use std::fs::File;
use std::io;
use std::os::windows::io::AsHandle as _;
use std::path::Path;

use anyhow::{Result, bail};
use tokio::signal::windows::{ctrl_break, ctrl_c};

/// The variable that names the user's home directory.
pub const HOME_VARIABLE: &str = "USERPROFILE";

/// Standard input as a file that shares its position.
pub fn stdin_file() -> io::Result<File> {
    io::stdin().as_handle().try_clone_to_owned().map(File::from)
}

/// Completes on Ctrl-C or Ctrl-Break. Registers the handlers when called, not when first polled.
pub fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (ctrl_c()?, ctrl_break()?);
    Ok(async move {
        // Both are cancel-safe: an event stays pending until it is received.
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// Never known in advance: only the next write tells that the reader has gone.
pub fn is_stdout_closed() -> bool {
    false
}

/// The writer of a pipe cannot tell, so all output counts as read.
pub fn unread_stdout_bytes() -> io::Result<u64> {
    Ok(0)
}

/// A pipe keeps the size that it was created with: a blocked write waits for its reader, or for a second Ctrl-C.
pub fn enlarge_stdout_pipe() {}

/// Refuses: a new file inherits who may read it from its directory, and the standard library cannot set another list.
pub fn create_private(_path: &Path) -> Result<File> {
    bail!(
        "the file would contain passwords, and on Windows ottla cannot keep other users from reading it; record in WSL or a container"
    )
}
