//! What a move between log directories leaves in them: the copy that is being filled, with Kafka's name, and the marks that tell which of
//! two logs counts.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::Uuid;

use super::LogDirectory;
use crate::files::Entry;
use crate::meta::PartitionMetadata;
use crate::names::{COPY_MARK, MOVED_PREFIX, TopicPartition, discarded_future_name};

/// What a partition's directory says of a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MoveMarks {
    /// The id of the log directory in which the log continues. This one lacks later records, and is opened only like a damaged log.
    pub moved_to: Option<Uuid>,
    /// It is a complete copy. It counts only if its original has `moved_to`.
    pub is_copy: bool,
}

impl MoveMarks {
    /// Of two logs of a partition, the one with the higher rank counts. The other is in the directory `rival`, and `is_expected` says
    /// whether the controller assumes the replica in this one's.
    #[must_use]
    pub fn rank(self, rival: Uuid, is_expected: bool) -> [bool; 4] {
        [self.moved_to != Some(rival), is_expected, self.moved_to.is_none(), !self.is_copy]
    }

    pub(crate) fn of(entries: &[Entry]) -> Self {
        Self {
            moved_to: entries.iter().find_map(|entry| Uuid::parse(entry.name.strip_prefix(MOVED_PREFIX)?)),
            is_copy: entries.iter().any(|entry| entry.name == COPY_MARK),
        }
    }
}

impl LogDirectory {
    /// Makes the directory for the copy of a log. Not synced: a power loss soon afterwards may undo it.
    pub fn make_future(&self, partition: &TopicPartition, topic_id: Uuid) -> io::Result<PathBuf> {
        let dir = self.unused_path(partition, TopicPartition::future_dir_name)?;
        self.files.create_dir_all(&dir)?;
        let named = PartitionMetadata { topic_id }.begin(&*self.files, &dir);
        // If it stays, the next start removes it.
        named.inspect_err(|_| drop(self.files.remove_dir_all(&dir))).map(|()| dir)
    }

    /// Gives such a directory the name of a deleted one, for [`LogDirectory::remove_deleted`]. Not synced either.
    pub fn discard_future(&self, dir: &Path) -> io::Result<PathBuf> {
        let name = dir.file_name().and_then(|name| discarded_future_name(name.to_str()?));
        let deleted = self.path.join(name.ok_or(io::ErrorKind::InvalidInput)?);
        self.files.rename(dir, &deleted).map(|()| deleted)
    }

    /// Sets such a directory aside as a stray partition. Not synced either.
    pub fn set_aside_future(&self, partition: &TopicPartition, dir: &Path) -> io::Result<PathBuf> {
        let stray = self.unused_path(partition, TopicPartition::stray_dir_name)?;
        self.files.rename(dir, &stray)?;
        self.note_if_stray(&stray);
        Ok(stray)
    }

    /// The marks in a partition's directory; none if it cannot be listed, and then its log cannot be opened either.
    #[must_use]
    pub fn move_marks(&self, partition: &TopicPartition) -> MoveMarks {
        MoveMarks::of(&self.files.list(&self.partition_dir(partition)).unwrap_or_default())
    }
}
