//! The epoch of the last broker registration that has used a log directory. The controller remembers it, too, and so detects a directory
//! that was restored from an old copy. The file has three lines: its version, the epoch, and a CRC-32C of the first two.

use std::io;

use super::LogDirectory;
use crate::checkpoint;

/// The file with the epoch.
pub const BROKER_EPOCH_FILE: &str = ".ottla-broker-epoch";

impl LogDirectory {
    /// The stored epoch; `None` if there is none.
    ///
    /// # Errors
    /// When the file is damaged or cannot be read.
    pub fn stored_broker_epoch(&self) -> io::Result<Option<i64>> {
        let Some(bytes) = checkpoint::read_whole(&*self.files, &self.path.join(BROKER_EPOCH_FILE))? else {
            return Ok(None);
        };
        let text = String::from_utf8_lossy(&bytes);
        match text.lines().nth(1).and_then(|line| line.parse().ok()) {
            Some(epoch) if text == contents(epoch) => Ok(Some(epoch)),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, format!("{BROKER_EPOCH_FILE} is damaged"))),
        }
    }

    /// Stores an epoch, durably.
    ///
    /// # Errors
    /// Those of the file system. The file then has the previous epoch or the new one.
    pub fn store_broker_epoch(&self, epoch: i64) -> io::Result<()> {
        checkpoint::write_atomically(
            &*self.files,
            &self.path.join(BROKER_EPOCH_FILE),
            contents(epoch).as_bytes(),
        )
    }
}

fn contents(epoch: i64) -> String {
    let lines = format!("0\n{epoch}\n");
    format!("{lines}{:08x}\n", crc_fast::crc32_iscsi(lines.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_protocol::ids::{BrokerId, Uuid};

    use super::*;
    use crate::directory::Identity;
    use crate::files::faulty::{DeviceFault, FaultyFiles, Survival};

    fn open(files: &FaultyFiles) -> LogDirectory {
        let identity =
            Identity { cluster_id: "c".to_owned(), node_id: BrokerId(1), new_directory_id: Uuid([7; 16]) };
        LogDirectory::open(files.shared(), "/data".into(), &identity).unwrap().0
    }

    #[test]
    fn the_broker_epoch_survives_a_power_cut_and_a_full_disk() {
        let files = FaultyFiles::new();
        let directory = open(&files);
        assert_eq!(directory.stored_broker_epoch().unwrap(), None);
        directory.store_broker_epoch(41).unwrap();
        let after_power_cut = files.crash_image(usize::MAX, Survival::SyncedOnly, 0);
        assert_eq!(open(&after_power_cut).stored_broker_epoch().unwrap(), Some(41));
        files.set_device_fault(Path::new("/data"), Some(DeviceFault::Full));
        assert!(directory.store_broker_epoch(42).is_err());
        assert_eq!(directory.stored_broker_epoch().unwrap(), Some(41));
    }

    #[test]
    fn a_flipped_bit_never_yields_another_broker_epoch() {
        let files = FaultyFiles::new();
        let (directory, path) = (open(&files), Path::new("/data").join(BROKER_EPOCH_FILE));
        for bit in 0..8 * contents(41).len() as u64 {
            directory.store_broker_epoch(41).unwrap();
            files.flip(&path, bit / 8, 1 << (bit % 8)).unwrap();
            assert!(directory.stored_broker_epoch().is_err(), "bit {bit}");
        }
    }
}
