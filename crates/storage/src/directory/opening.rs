//! Opens the log of a partition in a log directory: judges whose directory it finds, and what becomes of one that cannot be used.

use std::sync::Arc;

use ottla_protocol::ids::{Offset, Uuid};

use super::LogDirectory;
use crate::descriptors::Descriptors;
use crate::files::{Entry, is_no_space};
use crate::log::{DamagedRange, Log, LogConfig, LogError, OnDamage, RecoveryReport, SegmentList};
use crate::meta::{DirectoryTopic, PARTITION_METADATA_FILE, PartitionMetadata};
use crate::names::{TopicPartition, base_offset_of, orphaned_indexes};

/// By a file of this name in a partition's directory, an operator accepts the loss of its records. An empty directory does not mean that,
/// since fsck may leave one.
pub const ACCEPT_LOSS_FILE: &str = "accept-loss";

/// Which log to open, and how.
#[derive(Clone, Copy)]
pub struct LogRequest<'a> {
    /// The partition's name.
    pub partition: &'a TopicPartition,
    /// The id of its topic.
    pub topic_id: Uuid,
    /// The log's settings.
    pub config: &'a LogConfig,
    /// What the replica may do about damage.
    pub on_damage: OnDamage,
    /// The file system was synced since the log was last written to; see [`Log::open_synced`].
    pub is_synced: bool,
    /// Takes what an operator should know, even if the log cannot be opened afterwards.
    pub warn: &'a dyn Fn(&str),
}

impl LogDirectory {
    /// Opens a partition's log, and recovers it if necessary. What an earlier topic of the same name has left is set aside. With
    /// [`OnDamage::Cut`], so is a log that truncation cannot repair: the replica then starts with an empty one.
    ///
    /// # Errors
    /// `Damaged`, also if a file of the log cannot be read: that does not affect the other logs. `NoSpace`, `Io`, `Failed`.
    pub fn open_log(
        &self,
        descriptors: &Arc<Descriptors>,
        request: LogRequest<'_>,
        now_ms: i64,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let LogRequest { partition, topic_id, config, on_damage, warn, .. } = request;
        if let Some(why) = self.fenced() {
            return Err(LogError::Failed(format!("the log directory is offline: {why}")));
        }
        let opened = match self.open_if_buffered(descriptors, (partition, topic_id), config, now_ms)? {
            Some(opened) => Ok(opened),
            None => self.open_from_files(descriptors, request, now_ms),
        };
        let (mut log, report) = match opened {
            Err(LogError::Damaged(damage)) if on_damage == OnDamage::Cut => {
                self.set_aside_or_fail(partition, "a damaged log", warn)?;
                let (log, report) = self.open_from_files(descriptors, request, now_ms)?;
                (log, RecoveryReport { damage: Some(*damage), ..report })
            }
            opened => opened?,
        };
        report.warnings.iter().for_each(|warning| warn(warning));
        log.set_metadata(PartitionMetadata { topic_id });
        Ok((log, report))
    }

    /// Makes sure that the directory of an open log, if it has one, names its topic.
    ///
    /// # Errors
    /// The directory belongs to another topic, or cannot be written.
    pub fn write_topic_id(&self, partition: &TopicPartition, topic_id: Uuid) -> Result<(), LogError> {
        match self.topic_of(partition, topic_id)? {
            DirectoryTopic::Own | DirectoryTopic::Absent => Ok(()),
            DirectoryTopic::Other => {
                let why = format!("its directory was replaced by that of another topic than {topic_id}");
                Err(LogError::io(format!("cannot continue to use {partition}"), std::io::Error::other(why)))
            }
            DirectoryTopic::OwnButDamaged { .. }
            | DirectoryTopic::Unnamed { .. }
            | DirectoryTopic::Unknown(_) => self.name(partition, topic_id),
        }
    }

    fn open_from_files(
        &self,
        descriptors: &Arc<Descriptors>,
        request: LogRequest<'_>,
        now_ms: i64,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let LogRequest { partition, config, on_damage, is_synced, .. } = request;
        let is_there = self.claim(request)?;
        if is_there {
            self.accept_loss(request)?;
        }
        self.prepare_open(partition).map_err(|error| LogError::io("cannot write the checkpoints", error))?;
        let from = if is_there { self.open_existing_from(partition) } else { self.open_from(partition) };
        let open = if is_synced { Log::open_synced } else { Log::open_with };
        match open(descriptors, self.partition_dir(partition), config.clone(), from, on_damage, now_ms) {
            Err(error) if error.is_unreadable() => Err(self.damaged(partition, error.to_string())),
            opened => opened,
        }
    }

    /// Makes sure that the partition's directory is that of the requested topic. False if there is none afterwards.
    fn claim(&self, request: LogRequest<'_>) -> Result<bool, LogError> {
        let LogRequest { partition, topic_id, on_damage, warn, .. } = request;
        let (metadata, dir) = (PartitionMetadata { topic_id }, self.partition_dir(partition));
        let path = || dir.join(PARTITION_METADATA_FILE).display().to_string();
        let named = match self.topic_of(partition, topic_id)? {
            DirectoryTopic::Absent => return Ok(false),
            DirectoryTopic::Own => {
                metadata.add_checksum(&*self.files, &dir).map_err(|error| write_error(&dir, error))
            }
            DirectoryTopic::Other => {
                // That topic was deleted while this broker was not running. Its other partitions go, too, since the checkpoints are
                // rewritten each time.
                let moved = self.set_aside_others(&partition.topic, topic_id);
                let moved = moved
                    .map_err(|error| LogError::io(format!("cannot set aside the old {partition}"), error))?;
                for path in moved {
                    warn(&set_aside_warning("a partition of a deleted topic with the same name", &path));
                }
                return Ok(false);
            }
            // The power failed before the first sync: nobody relies on these records, and it is unknown which topic they belong to.
            DirectoryTopic::Unnamed { is_blank: true } if self.has_only_loose_segments(partition) => {
                self.set_aside_or_fail(partition, "a partition that was never completely on disk", warn)?;
                return Ok(false);
            }
            // In earlier versions, followers wrote the id only with their first sync, which may have been long after the first record.
            DirectoryTopic::Unnamed { .. } => self.name(partition, topic_id),
            // A power loss may leave thousands of these. Their checksums name the topic, so nothing has to be synced.
            DirectoryTopic::OwnButDamaged { is_blank: true } => {
                metadata.begin(&*self.files, &dir).map_err(|error| write_error(&dir, error))
            }
            DirectoryTopic::OwnButDamaged { .. } => {
                warn(&format!("{} is damaged; it is written again", path()));
                self.name(partition, topic_id)
            }
            DirectoryTopic::Unknown(why) if matches!(on_damage, OnDamage::OnlyReplica { .. }) => {
                warn(&format!(
                    "{} is damaged: {why}; the records are assumed to be those of topic {topic_id}",
                    path()
                ));
                self.name(partition, topic_id)
            }
            DirectoryTopic::Unknown(why) => {
                let why = format!("{why}; if the records belong to this topic, remove {}", path());
                return Err(self.damaged(partition, why));
            }
        };
        match named {
            // The first flush writes it, when there is space.
            Ok(()) | Err(LogError::NoSpace) => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn topic_of(&self, partition: &TopicPartition, topic_id: Uuid) -> Result<DirectoryTopic, LogError> {
        let dir = self.partition_dir(partition);
        let judged = PartitionMetadata { topic_id }.judge(&*self.files, &dir);
        judged.map_err(|error| LogError::read(format!("cannot read {}", dir.display()), error))
    }

    /// Writes the topic's id into the partition's directory, durably.
    fn name(&self, partition: &TopicPartition, topic_id: Uuid) -> Result<(), LogError> {
        let dir = self.partition_dir(partition);
        PartitionMetadata { topic_id }.write(&*self.files, &dir).map_err(|error| write_error(&dir, error))
    }

    /// Whether the names and sizes of a closed log's files suggest that segments are missing. Only opening the log decides that.
    #[must_use]
    pub fn may_lack_segments(&self, partition: &TopicPartition) -> bool {
        let entries = self.files.list(&self.partition_dir(partition)).unwrap_or_default();
        let segment = |entry: &Entry| Some((base_offset_of(&entry.name, "log")?, entry.size_bytes));
        let mut segments: Vec<_> = entries.iter().filter_map(segment).collect();
        if segments.is_empty() {
            let from = self.open_existing_from(partition);
            return from.recovery_point > from.log_start_offset;
        }
        segments.sort_unstable();
        !orphaned_indexes(&entries).is_empty()
            || SegmentList::among(&entries).is_some_and(|list| !list.matches(&segments))
    }

    /// Lets a log without segments begin anew, if an operator has accepted the loss. The only replica continues after the lost offsets,
    /// since consumers that have committed them would skip new records there. Other logs continue where a follower or the bucket ends.
    fn accept_loss(
        &self,
        LogRequest { partition, on_damage, warn, .. }: LogRequest<'_>,
    ) -> Result<(), LogError> {
        let dir = self.partition_dir(partition);
        let accepted = dir.join(ACCEPT_LOSS_FILE);
        let failed = |error| LogError::io(format!("cannot accept the loss of {}", dir.display()), error);
        if !self.files.exists(&accepted).map_err(failed)? {
            return Ok(());
        }
        if self.files.list(&dir).map_err(failed)?.iter().any(|entry| entry.name.ends_with(".log")) {
            warn(&format!(
                "{ACCEPT_LOSS_FILE} has no effect: the partition's directory still contains segments"
            ));
        } else {
            let from = self.open_from(partition);
            let until = from.recovery_point;
            if on_damage == (OnDamage::OnlyReplica { uploaded_end: Offset(0) })
                && until > from.log_start_offset
            {
                self.raise_log_start(partition, until).map_err(failed)?;
            } else {
                self.lower_recovery_point(partition, from.log_start_offset).map_err(failed)?;
            }
            SegmentList::remove_from(&*self.files, &dir).map_err(failed)?;
            warn(&format!(
                "starting an empty log: an operator has accepted the loss of its records up to offset {until}"
            ));
        }
        self.files.remove_file(&accepted).map_err(failed)
    }

    /// Whether the partition's directory has segments, but none that is known to have been on disk. Even an empty segment shows where a log
    /// begins.
    fn has_only_loose_segments(&self, partition: &TopicPartition) -> bool {
        let entries = self.files.list(&self.partition_dir(partition)).unwrap_or_default();
        let has_some = entries.iter().any(|entry| entry.name.ends_with(".log"));
        has_some && self.open_from(partition).recovery_point == Offset(0)
    }

    fn set_aside_or_fail(
        &self,
        partition: &TopicPartition,
        what: &str,
        warn: &dyn Fn(&str),
    ) -> Result<(), LogError> {
        let moved = self.set_aside(std::slice::from_ref(partition));
        let moved = moved.map_err(|error| LogError::io(format!("cannot set aside {partition}"), error))?;
        moved.iter().for_each(|path| warn(&set_aside_warning(what, path)));
        Ok(())
    }

    /// Damage that has no position in a segment.
    fn damaged(&self, partition: &TopicPartition, why: String) -> LogError {
        let file = self.partition_dir(partition).display().to_string();
        let from = self.open_existing_from(partition).log_start_offset;
        LogError::Damaged(Box::new(DamagedRange { file, position: 0, from, until: None, why }))
    }
}

fn set_aside_warning(what: &str, path: &std::path::Path) -> String {
    format!("set aside {what} as {}; remove it if its data are not needed", path.display())
}

fn write_error(dir: &std::path::Path, error: std::io::Error) -> LogError {
    if is_no_space(&error) {
        LogError::NoSpace
    } else {
        LogError::io(format!("cannot write the topic id of {}", dir.display()), error)
    }
}
