//! Takes partitions out of a log directory: deletes them, or sets them aside. That has to work on a full disk, and their checkpointed
//! offsets must not apply to a later partition of the same name.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{Offset, Uuid};

use super::{Checkpoints, LogDirectory, lock};
use crate::files::{is_no_space, is_passing};
use crate::log::{Log, LogError};
use crate::meta::{DirectoryTopic, PartitionMetadata};
use crate::names::{DirKind, TopicPartition, dir_kind, is_outdated_dir};

/// What becomes of a partition's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disposal {
    Delete,
    SetAside,
}

impl LogDirectory {
    /// Gives the directories of partitions the names of deleted ones, and removes their checkpoints, durably and all together.
    /// Returns the directories, which the caller removes later; a partition that was never written to has none. The logs must not
    /// write any more. If the disk is full, the checkpoints are written when the removal has made room.
    pub fn rename_for_deletion(&self, partitions: &[TopicPartition]) -> io::Result<Vec<PathBuf>> {
        let mut dirs = self.rename_all(&mut lock(&self.checkpoints), partitions, Disposal::Delete)?;
        dirs.extend(partitions.iter().flat_map(|partition| self.outdated_logs(partition)));
        Ok(dirs)
    }

    /// Like [`LogDirectory::rename_for_deletion`], for partitions that are unknown to the cluster: their directories get names that
    /// end in `-stray`, and are kept for an operator to look at.
    pub fn set_aside(&self, partitions: &[TopicPartition]) -> io::Result<Vec<PathBuf>> {
        self.rename_all(&mut lock(&self.checkpoints), partitions, Disposal::SetAside)
    }

    /// Like [`LogDirectory::set_aside`], for all partitions with this topic's name whose directories belong to another topic than
    /// `topic_id`: one that was deleted before this one was made. Their logs must not be open.
    pub fn set_aside_others(&self, topic: &str, topic_id: Uuid) -> io::Result<Vec<PathBuf>> {
        // Locked meanwhile, because opening one of these partitions takes this lock, too, before it makes the directory anew.
        let mut checkpoints = lock(&self.checkpoints);
        let mut others = Vec::new();
        for entry in self.files.list(&self.path)?.iter().filter(|entry| entry.is_dir) {
            let DirKind::Partition(partition) = dir_kind(&entry.name) else { continue };
            if *partition.topic != *topic {
                continue;
            }
            let topic =
                PartitionMetadata { topic_id }.judge(&*self.files, &self.partition_dir(&partition))?;
            if topic == DirectoryTopic::Other {
                others.push(partition);
            }
        }
        self.rename_all(&mut checkpoints, &others, Disposal::SetAside)
    }

    /// Like [`LogDirectory::set_aside`], for an open log that is about to be emptied. Returns the directory that has its segments now.
    ///
    /// # Errors
    /// The log is unchanged, and must not be emptied.
    pub fn keep_segments(&self, partition: &TopicPartition, log: &mut Log) -> Result<PathBuf, LogError> {
        let failed = |error| LogError::io(format!("cannot set {partition} aside"), error);
        let dir = self.unused_path(partition, TopicPartition::stray_dir_name).map_err(failed)?;
        let made = self.files.create_dir_all(&dir).and_then(|()| self.files.sync_dir(&self.path));
        // The first error is the one to report.
        made.map_err(failed)
            .and_then(|()| log.keep_segments(&dir))
            .inspect_err(|_| drop(self.files.remove_dir_all(&dir)))?;
        self.note_if_stray(&dir);
        Ok(dir)
    }

    fn rename_all(
        &self,
        checkpoints: &mut Checkpoints,
        partitions: &[TopicPartition],
        disposal: Disposal,
    ) -> io::Result<Vec<PathBuf>> {
        let names: Vec<String> = partitions.iter().map(TopicPartition::dir_name).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let lacks_room = match self.journal.void(&names, Offset(i64::MAX)) {
            Err(error) if is_no_space(&error) && disposal == Disposal::Delete => true,
            voided => voided.map(|()| false)?,
        };
        partitions.iter().for_each(|partition| checkpoints.forget(partition));
        // Before the renames: a recovery point without a directory means a loss.
        let forgotten = match checkpoints.write(&*self.files) {
            Err(error) if is_passing(&error) => checkpoints.cancel(&*self.files, &self.path, partitions),
            written => written,
        };
        if lacks_room {
            // Only now: to the checkpoints, the end of a log would be missing.
            names.iter().for_each(|name| self.journal.buffers().discard(name));
            self.journal.void(&names, Offset(i64::MAX))?;
        }
        let (mut renamed, mut is_changed, mut all_renamed) = (Vec::new(), false, Ok(()));
        // A failure does not keep the others from going: their checkpoints are gone already.
        for partition in partitions {
            match self.dispose(partition, disposal, &mut renamed) {
                Ok(was_there) => is_changed |= was_there,
                Err(error) => all_renamed = all_renamed.and(Err(error)),
            }
        }
        let synced = if is_changed { self.files.sync_dir(&self.path) } else { Ok(()) };
        if synced.is_err() {
            // An old directory may be back after a power loss, and replay would take it for the new one of that name.
            self.journal.suspend();
        }
        all_renamed?;
        // What cannot be written now is written with the next checkpoints, and before a log of that name is opened. If a new name
        // is not on disk when the power fails, the next start finds a partition that is unknown to the cluster.
        let failed =
            [forgotten, synced].into_iter().find_map(|outcome| outcome.err().filter(|e| !is_passing(e)));
        failed.map_or(Ok(renamed), Err)
    }

    /// Frees the name of a partition's directory, and adds its new one to `renamed`. False if there was nothing to do.
    fn dispose(
        &self,
        partition: &TopicPartition,
        disposal: Disposal,
        renamed: &mut Vec<PathBuf>,
    ) -> io::Result<bool> {
        let from = self.partition_dir(partition);
        if !self.files.exists(&from)? {
            return Ok(false);
        }
        let new_name = match disposal {
            Disposal::Delete => TopicPartition::deleted_dir_name,
            Disposal::SetAside => TopicPartition::stray_dir_name,
        };
        let to = self.unused_path(partition, new_name)?;
        let Err(error) = self.files.rename(&from, &to) else {
            self.note_if_stray(&to);
            renamed.push(to);
            return Ok(true);
        };
        let is_mount_point = error.kind() == io::ErrorKind::ResourceBusy;
        match disposal {
            Disposal::Delete if is_mount_point || is_no_space(&error) => {
                self.delete_in_place(&from).map(|()| true)
            }
            Disposal::SetAside if is_mount_point => {
                if self.files.list(&from)?.iter().all(|entry| entry.is_dir) {
                    return Ok(false);
                }
                let why = format!("{} is a mount point: unmount or empty it", from.display());
                Err(io::Error::new(error.kind(), why))
            }
            Disposal::Delete | Disposal::SetAside => Err(error),
        }
    }

    /// Removes a directory that [`LogDirectory::rename_for_deletion`] or [`DirContents::deleted`] named, with everything in it. It
    /// is no error if it is gone already.
    ///
    /// # Panics
    /// If `dir` is not the directory of a deleted partition in this log directory.
    pub fn remove_deleted(&self, dir: &Path) -> io::Result<()> {
        let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_ours =
            dir.parent() == Some(&self.path) && (dir_kind(name) == DirKind::Deleted || is_outdated_dir(name));
        assert!(is_ours, "{} is not a deleted partition of {}", dir.display(), self.path.display());
        match self.files.remove_dir_all(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
        lock(&self.strays).remove(name);
        Ok(())
    }

    /// Deletes a directory that cannot be renamed: it is a mount point, or XFS has no room for the longer name. The segments go first,
    /// since without the topic's id beside them a crash would leave them to the next topic of the name.
    fn delete_in_place(&self, dir: &Path) -> io::Result<()> {
        for entry in self.files.list(dir)?.iter().filter(|entry| entry.name.ends_with(".log")) {
            self.files.remove_file(&dir.join(&entry.name))?;
        }
        self.files.sync_dir(dir)?;
        match self.files.remove_dir_all(dir) {
            // A mount point stays, empty.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => self.files.sync_dir(dir),
            removed => removed,
        }
    }
}
