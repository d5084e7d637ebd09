//! The broker's part in detecting stale log directories (`controller::stale_directories`): it reads the epochs that earlier
//! processes have stored, and stores its own before it is unfenced. No error here stops a start.

use std::io;

use ottla_protocol::generated::broker_registration::DirectoryEpoch;
use ottla_protocol::ids::Uuid;
use ottla_storage::directory::LogDirectory;

/// The stored epochs, for the registration. Directories whose epoch cannot be read are passed to `failed`, and omitted. Blocks.
pub fn read<'a>(
    directories: impl IntoIterator<Item = &'a LogDirectory>,
    mut failed: impl FnMut(&LogDirectory, io::Error),
) -> Vec<DirectoryEpoch> {
    let stored = |directory: &LogDirectory| {
        let broker_epoch =
            directory.stored_broker_epoch().map_err(|error| failed(directory, error)).ok()??;
        Some(DirectoryEpoch {
            directory_id: directory.meta().directory_id,
            broker_epoch,
            ..Default::default()
        })
    };
    directories.into_iter().filter_map(stored).collect()
}

/// Stores the epoch of a registration that the broker's metadata contains. Returns the directories in which it is
/// stored, for the heartbeats; the others are passed to `failed`. Blocks.
pub fn store<'a>(
    directories: impl IntoIterator<Item = &'a LogDirectory>,
    epoch: i64,
    mut failed: impl FnMut(&LogDirectory, io::Error),
) -> Vec<Uuid> {
    let stored = |directory: &LogDirectory| {
        directory.store_broker_epoch(epoch).map_err(|error| failed(directory, error)).ok()?;
        Some(directory.meta().directory_id)
    };
    directories.into_iter().filter(|directory| directory.fenced().is_none()).filter_map(stored).collect()
}
