//! Logs that a replica fetches again because compaction has overtaken them. The old log is kept in a stray directory,
//! `*-outdated-stray`, until the replica has caught up.

use std::io;
use std::path::PathBuf;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::{LogDirectory, RecordsAside, lock};
use crate::log::{Log, LogError};
use crate::names::{TopicPartition, is_outdated_dir};

impl LogDirectory {
    /// Like [`LogDirectory::set_aside_records`], for a whole log that the caller then empties, so that all segments can be linked. The
    /// leader's epoch and removal offset identify the attempt. If an earlier attempt has set a log aside, that one is kept instead,
    /// since the present log is only an unfinished copy.
    ///
    /// # Errors
    /// As [`LogDirectory::set_aside_records`].
    pub fn set_aside_outdated(
        &self,
        log: &mut Log,
        partition: &TopicPartition,
        (epoch, removal_offset): (LeaderEpoch, Offset),
    ) -> Result<RecordsAside, LogError> {
        let unique = u128::from(epoch.0.cast_unsigned()) << 64 | u128::from(removal_offset.0.cast_unsigned());
        let (dir, from) = (self.path.join(partition.outdated_dir_name(unique)), log.start_offset());
        match self.outdated_logs(partition).into_iter().find(|earlier| *earlier != dir) {
            Some(earlier) => Ok(RecordsAside { dir: earlier, from }),
            None => self.save_in(dir, |dir| log.save_end(from, true, dir)),
        }
    }

    /// The directories with old logs of a partition. Accesses no file.
    #[must_use]
    pub fn outdated_logs(&self, partition: &TopicPartition) -> Vec<PathBuf> {
        let strays = lock(&self.strays);
        if strays.is_empty() {
            return Vec::new();
        }
        let names = strays.range(partition.outdated_dir_name(0)..=partition.outdated_dir_name(u128::MAX));
        let names = names.map(|(name, _)| name).filter(|name| is_outdated_dir(name));
        names.map(|name| self.path.join(name)).collect()
    }

    /// Removes the old logs of a partition. This may take long, so the caller holds no lock.
    pub fn remove_outdated(&self, partition: &TopicPartition) -> io::Result<()> {
        self.outdated_logs(partition).iter().try_for_each(|dir| self.remove_deleted(dir))
    }
}
