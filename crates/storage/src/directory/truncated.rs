//! Committed records that a replica had to truncate. They are kept in a stray directory, `*-truncated-stray`, until an operator
//! removes it.

use std::path::{Path, PathBuf};

use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};

use super::{LogDirectory, lock};
use crate::log::{Log, LogError};
use crate::names::{TopicPartition, is_truncated_dir};

/// How many directories a warning names.
const NAMED_MAX: usize = 3;

/// The result of [`LogDirectory::set_aside_records`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsAside {
    /// The directory that has the records, as segment files.
    pub dir: PathBuf,
    /// All records of the log from this offset on are there, so the log may be truncated to it.
    pub from: Offset,
}

impl LogDirectory {
    /// Saves the records of `log` from `from` on, durably, before the caller truncates them. One call copies a bounded amount: if
    /// [`RecordsAside::from`] is above `from`, the caller truncates only that far, and calls again. All calls for one partition and
    /// leader epoch use the same directory.
    ///
    /// # Errors
    /// No space, `Io`, `Damaged`: the log is unchanged, and must not be truncated. `Failed`.
    pub fn set_aside_records(
        &self,
        log: &mut Log,
        (partition, topic_id): (&TopicPartition, Uuid),
        epoch: LeaderEpoch,
        from: Offset,
    ) -> Result<RecordsAside, LogError> {
        let unique = u128::from_be_bytes(topic_id.0) >> 32 << 32 | u128::from(epoch.0.cast_unsigned());
        let dir = self.path.join(partition.truncated_dir_name(unique));
        self.save_in(dir, |dir| log.save_end(from, false, dir))
    }

    /// Makes the stray directory `dir`, and has `save` fill it.
    pub(super) fn save_in(
        &self,
        dir: PathBuf,
        save: impl FnOnce(&Path) -> Result<Offset, LogError>,
    ) -> Result<RecordsAside, LogError> {
        let made = self.files.create_dir_all(&dir).and_then(|()| self.files.sync_dir(&self.path));
        let saved = made
            .map_err(|error| LogError::io(format!("cannot create {}", dir.display()), error))
            .and_then(|()| save(&dir));
        if saved.is_err() && self.files.list(&dir).is_ok_and(|entries| entries.is_empty()) {
            // An empty directory that stays is used by the next attempt.
            drop(self.files.remove_dir_all(&dir));
        } else if saved.is_ok() || self.files.exists(&dir).unwrap_or(false) {
            self.note_if_stray(&dir);
        }
        saved.map(|from| RecordsAside { dir, from })
    }

    /// A warning for operators if committed records are set aside here. Accesses no file.
    #[must_use]
    pub fn truncation_warning(&self) -> Option<String> {
        let strays = lock(&self.strays);
        let names: Vec<&str> = strays.keys().map(String::as_str).filter(|it| is_truncated_dir(it)).collect();
        let more = match names.len() {
            0 => return None,
            1..=NAMED_MAX => String::new(),
            count => format!(" and {} more", count - NAMED_MAX),
        };
        Some(format!(
            "committed records that the leader did not have were set aside in {}: {}{more}. Read them with `ottla dump file`, and \
             remove these directories to free the space",
            self.path.display(),
            names[..names.len().min(NAMED_MAX)].join(", ")
        ))
    }
}
