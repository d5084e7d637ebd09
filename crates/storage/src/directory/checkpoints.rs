//! The checkpoints of a log directory: an offset per partition in each of Kafka's files. They are kept in memory, and written when
//! they have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use ottla_protocol::ids::Offset;

use super::{DirContents, DirectoryError, failed};
use crate::checkpoint::{
    CLEANER_OFFSET_FILE, CheckpointError, HIGH_WATERMARK_FILE, LOG_START_OFFSET_FILE, OffsetCheckpoint,
    RECOVERY_POINT_FILE,
};
use crate::checksums::CheckedFile;
use crate::files::{Entry, Files, is_passing};
use crate::names::TopicPartition;

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    pub(super) recovery_points: Checkpoint,
    pub(super) log_start_offsets: Checkpoint,
    pub(super) cleaned_to: Checkpoint,
    pub(super) high_watermarks: Checkpoint,
    /// Counts the offsets that were changed individually; `changed_at` has the count for each such partition. What was gathered
    /// before that is out of date.
    pub(super) changes: u64,
    pub(super) changed_at: BTreeMap<TopicPartition, u64>,
    /// Partitions that are gone or about to be cut, and whose old offsets may still be in the files.
    pub(super) outdated: BTreeSet<TopicPartition>,
}

/// The time from which on offsets were gathered for [`LogDirectory::write_gathered`].
#[derive(Clone, Copy, Debug)]
pub struct GatheringStamp(pub(super) u64);

impl Checkpoints {
    /// Reads the checkpoints, without partitions that have no directory and need none. False if the recovery points were damaged:
    /// then every log is read whole, which only costs time.
    pub(super) fn load(
        files: &dyn Files,
        (dir, entries): (&Path, &[Entry]),
        found: &mut DirContents,
    ) -> Result<(Self, bool), DirectoryError> {
        let file = |name| CheckedFile::among(entries, dir, name);
        let start_offsets =
            Checkpoint::read(files, file(LOG_START_OFFSET_FILE)).map_err(|error| match error {
                CheckpointError::Io { path, source } => failed("read", &path, source),
                damaged @ CheckpointError::Damaged { .. } => DirectoryError::LogStartOffsets(damaged),
            })?;
        let mut read = |name, loss| read_or_do_without(files, file(name), loss, found);
        let points = read(RECOVERY_POINT_FILE, "every log is checked from its start")?;
        let are_good = !points.is_dirty;
        let cleaned_to = read(CLEANER_OFFSET_FILE, "compacted logs are cleaned from their start")?;
        let high_watermarks =
            read(HIGH_WATERMARK_FILE, "new leaders learn the high watermark from their followers")?;
        let has_directory = |partition: &TopicPartition| found.partitions.binary_search(partition).is_ok();
        let is_lost =
            |partition: &&TopicPartition| !has_directory(partition) && had_directory(&points.now, partition);
        let lost: Vec<_> = points.now.offsets.keys().filter(is_lost).cloned().collect();
        let mut outdated = BTreeSet::new();
        let mut load = |mut checkpoint: Checkpoint| {
            let before = checkpoint.now.offsets.len();
            checkpoint.now.offsets.retain(|name, offset| {
                let is_kept = has_directory(name) || lost.binary_search(name).is_ok();
                if !is_kept && *offset > Offset(0) {
                    outdated.insert(name.clone());
                }
                is_kept
            });
            checkpoint.is_dirty |= checkpoint.now.offsets.len() != before;
            checkpoint
        };
        let checkpoints = Self {
            recovery_points: load(points),
            log_start_offsets: load(start_offsets),
            cleaned_to: load(cleaned_to),
            high_watermarks: load(high_watermarks),
            outdated,
            ..Self::default()
        };
        found.lost = lost;
        Ok((checkpoints, are_good))
    }

    /// Lowers the offsets of a log that is about to be cut to end at `point`. True if a file has to be written first.
    pub(super) fn lower(&mut self, partition: &TopicPartition, point: Offset) -> bool {
        self.note_change(partition);
        let Self { recovery_points, log_start_offsets, cleaned_to, high_watermarks, outdated, .. } = self;
        for checkpoint in [recovery_points, log_start_offsets, cleaned_to, high_watermarks] {
            if checkpoint.lower(partition, point) {
                outdated.insert(partition.clone());
            }
        }
        outdated.contains(partition)
    }

    /// Lowers the offset at which the compaction of a log continues.
    pub(super) fn lower_cleaned(&mut self, partition: &TopicPartition, offset: Offset) {
        self.note_change(partition);
        self.cleaned_to.lower(partition, offset);
    }

    /// Sets where a log begins.
    pub(super) fn raise_start(&mut self, partition: &TopicPartition, start: Offset) {
        self.note_change(partition);
        self.log_start_offsets.set(partition.clone(), Some(start));
    }

    fn note_change(&mut self, partition: &TopicPartition) {
        self.changes += 1;
        self.changed_at.insert(partition.clone(), self.changes);
    }

    /// Writes the checkpoints that changed, durably.
    pub(super) fn write(&mut self, files: &dyn Files) -> io::Result<()> {
        self.all().into_iter().try_for_each(|checkpoint| checkpoint.write(files))?;
        self.outdated.clear();
        Ok(())
    }

    /// Gives the files their checksums. Those that have changed get them when they are written.
    pub(super) fn add_checksums(&mut self, files: &dyn Files) -> io::Result<()> {
        for Checkpoint { now, file, .. } in self.all().into_iter().filter(|it| !it.file.has_checksum()) {
            let text = now.encode().into_bytes();
            if file.read(files).is_ok_and(|contents| contents.as_ref() == Some(&text)) {
                file.set_checksum(files, &text)?;
            }
        }
        Ok(())
    }

    /// In the order in which they are written.
    fn all(&mut self) -> [&mut Checkpoint; 4] {
        [
            &mut self.cleaned_to,
            &mut self.log_start_offsets,
            &mut self.recovery_points,
            &mut self.high_watermarks,
        ]
    }

    /// For when [`Checkpoints::write`] lacks room or descriptors: makes sure that the next start finds no offsets of these partitions,
    /// which are being removed. Otherwise they would count as lost, and with them the next partitions of their names.
    pub(super) fn cancel(
        &mut self,
        files: &dyn Files,
        dir: &Path,
        removed: &[TopicPartition],
    ) -> io::Result<()> {
        let removed: BTreeSet<_> = removed.iter().filter(|name| self.outdated.contains(name)).collect();
        if removed.is_empty() {
            return Ok(());
        }
        let zero = |Checkpoint { file, .. }: &mut Checkpoint| {
            // Unlike a rename, a write may reach the disk before an earlier change of names. The next write restores the checksum.
            file.remove_checksums(files)?;
            files.sync_dir(dir)?;
            OffsetCheckpoint::zero_in_place(files, file.path(), &removed)
        };
        let Self { recovery_points, log_start_offsets, cleaned_to, high_watermarks, .. } = self;
        let all = [recovery_points, log_start_offsets, cleaned_to, high_watermarks];
        let zeroed = all.into_iter().filter(|checkpoint| checkpoint.is_dirty).try_for_each(zero);
        match zeroed {
            // Btrfs and ZFS need room even for that. Without recovery points, a start drops the other offsets of partitions that have no
            // directory; after a crash it reads every log whole.
            Err(error) if is_passing(&error) && self.recovery_points.is_dirty => {
                self.recovery_points.file.remove(files).and_then(|()| files.sync_dir(dir))
            }
            zeroed => zeroed,
        }
    }

    /// Removes a partition's offsets, which must not apply to a later one of its name.
    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        let Self { recovery_points, log_start_offsets, cleaned_to, high_watermarks, outdated, .. } = self;
        for checkpoint in [recovery_points, log_start_offsets, cleaned_to, high_watermarks] {
            if checkpoint.set(partition.clone(), None) {
                outdated.insert(partition.clone());
            }
        }
        self.changed_at.remove(partition);
    }

    /// Adapts the offsets of a partition without a directory. If it had records, only their recovery point stays, and its log
    /// begins at 0 again. If it was empty, all stay: should it lead, it continues there, or it would assign the same offsets again.
    pub(super) fn forget_lost(&mut self, partition: &TopicPartition) {
        if !had_records(&self.recovery_points.now, &self.log_start_offsets.now, partition) {
            return;
        }
        let point = self.recovery_points.now.get(partition);
        self.forget(partition);
        self.recovery_points.set(partition.clone(), point);
    }
}

/// Whether a partition ever had records, or began above 0. Then it has a directory, unless that is lost or its first record was
/// still to come.
fn had_directory(points: &OffsetCheckpoint, partition: &TopicPartition) -> bool {
    points.get(partition) > Some(Offset(0))
}

/// Whether records of a partition were on disk.
fn had_records(points: &OffsetCheckpoint, starts: &OffsetCheckpoint, partition: &TopicPartition) -> bool {
    points.get(partition) > Some(starts.get(partition).unwrap_or_default())
}

#[derive(Debug, Default)]
pub(super) struct Checkpoint {
    pub(super) now: OffsetCheckpoint,
    /// The file may differ from `now`.
    is_dirty: bool,
    file: CheckedFile,
}

impl Checkpoint {
    fn read(files: &dyn Files, file: CheckedFile) -> Result<Self, CheckpointError> {
        let decoded = file.read(files)?.map(|contents| OffsetCheckpoint::decode(&contents)).transpose();
        let now = decoded.map_err(|why| CheckpointError::Damaged { path: file.path().to_owned(), why })?;
        Ok(Self { now: now.unwrap_or_default(), is_dirty: false, file })
    }

    /// Lowers an offset that is above `offset`. True if that changed it.
    fn lower(&mut self, partition: &TopicPartition, offset: Offset) -> bool {
        let is_above = self.now.get(partition).is_some_and(|written| written > offset);
        if is_above {
            self.set(partition.clone(), Some(offset));
        }
        is_above
    }

    /// Sets an offset, or removes it. True if that changed it.
    pub(super) fn set(&mut self, partition: TopicPartition, offset: Option<Offset>) -> bool {
        let before = match offset {
            Some(offset) => self.now.offsets.insert(partition, offset),
            None => self.now.offsets.remove(&partition),
        };
        self.is_dirty |= before != offset;
        before != offset
    }

    fn write(&mut self, files: &dyn Files) -> io::Result<()> {
        if self.is_dirty {
            self.file.write(files, self.now.encode().as_bytes())?;
            self.is_dirty = false;
        }
        Ok(())
    }
}

/// Reads a checkpoint; a damaged one counts as absent. `loss` tells an operator what that costs. It is dirty if it was damaged.
fn read_or_do_without(
    files: &dyn Files,
    file: CheckedFile,
    loss: &str,
    found: &mut DirContents,
) -> Result<Checkpoint, DirectoryError> {
    match Checkpoint::read(files, file.clone()) {
        Ok(checkpoint) => Ok(checkpoint),
        Err(CheckpointError::Io { path, source }) => Err(failed("read", &path, source)),
        Err(error @ CheckpointError::Damaged { .. }) => {
            found.warnings.push(format!("{error}; {loss}"));
            Ok(Checkpoint { now: OffsetCheckpoint::default(), is_dirty: true, file })
        }
    }
}
