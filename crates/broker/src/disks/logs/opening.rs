//! Opens the logs of partitions in their directories.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_partition::PartitionKey;
use ottla_partition::partition::{OpenLog, OpenedLog};
use ottla_protocol::ids::{Offset, Uuid};
use ottla_storage::files::is_no_space;
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage};
use ottla_storage::meta::{MetaError, PARTITION_METADATA_FILE, PartitionMetadata};

use super::{Logs, name_of};
use crate::disks::lock;
use crate::disks::slow::blocking;

/// Pause between log lines about missing file descriptors.
const OUT_OF_FILES_PAUSE: Duration = Duration::from_secs(10);
/// By a file of this name in a partition's directory, an operator accepts the loss of its records. An empty directory does not mean that,
/// since fsck may leave one.
const ACCEPT_LOSS_FILE: &str = "accept-loss";

/// The topic that a partition's directory belongs to.
enum DirectoryTopic {
    /// The partition's own topic.
    Own,
    /// There is no directory yet.
    Absent,
    /// Another topic of the same name.
    Other(Uuid),
    /// Unknown. `is_blank`: the id was written, but never reached the disk.
    Nothing { is_blank: bool },
}

impl Logs {
    /// Logs that file descriptors are missing, only now and then since each client retries.
    fn tell_out_of_files(&self, key: &PartitionKey, error: &LogError) {
        let now = Instant::now();
        let mut told = lock(&self.out_of_files);
        if told.is_none_or(|told| now - told >= OUT_OF_FILES_PAUSE) {
            *told = Some(now);
            tracing::warn!(partition = %key, %error, "cannot open logs, because too many files are open: raise the limit (ulimit -Hn)");
        }
    }

    /// Determines the topic that the partition's directory belongs to.
    fn named(&self, key: &PartitionKey, place: usize) -> Result<DirectoryTopic, LogError> {
        let directory = &self.directories[place].directory;
        let (files, dir) = (&**directory.files(), directory.partition_dir(&name_of(key)));
        let failed = |source| LogError::io(format!("cannot read {}", dir.display()), source);
        match PartitionMetadata::read(files, &dir) {
            Ok(Some(found)) if found.topic_id == key.topic_id => Ok(DirectoryTopic::Own),
            Ok(Some(found)) => Ok(DirectoryTopic::Other(found.topic_id)),
            Ok(None) if !files.exists(&dir).map_err(failed)? => Ok(DirectoryTopic::Absent),
            Ok(None) => {
                let is_blank = files.exists(&dir.join(PARTITION_METADATA_FILE)).map_err(failed)?;
                Ok(DirectoryTopic::Nothing { is_blank })
            }
            Err(MetaError::Io { source, .. }) => Err(failed(source)),
            Err(error) => Err(failed(std::io::Error::other(error.to_string()))),
        }
    }

    /// Writes the topic's id into the partition's directory.
    fn name(&self, key: &PartitionKey, place: usize) -> Result<(), LogError> {
        let directory = &self.directories[place].directory;
        let dir = directory.partition_dir(&name_of(key));
        match (PartitionMetadata { topic_id: key.topic_id }).write(&**directory.files(), &dir) {
            Err(error) if is_no_space(&error) => Err(LogError::NoSpace),
            written => written.map_err(|error| {
                LogError::io(format!("cannot write the topic id of {}", dir.display()), error)
            }),
        }
    }

    /// Lets a log without segments begin anew, if an operator has accepted the loss.
    fn accept_loss(&self, key: &PartitionKey, place: usize) -> Result<(), LogError> {
        let (directory, name) = (&self.directories[place].directory, name_of(key));
        let (files, dir) = (directory.files(), directory.partition_dir(&name));
        let accepted = dir.join(ACCEPT_LOSS_FILE);
        let failed = |error| LogError::io(format!("cannot accept the loss of {}", dir.display()), error);
        if !files.exists(&accepted).map_err(failed)? {
            return Ok(());
        }
        let entries = files.list(&dir).map_err(failed)?;
        if entries.iter().any(|entry| entry.name.ends_with(".log")) {
            tracing::warn!(partition = %key, "{ACCEPT_LOSS_FILE} has no effect: the partition's directory still contains segments");
        } else {
            let from = directory.open_from(&name);
            directory.lower_recovery_point(&name, from.log_start_offset).map_err(failed)?;
            tracing::warn!(
                partition = %key,
                until = from.recovery_point.0,
                "starting an empty log: an operator has accepted the loss of its records"
            );
        }
        files.remove_file(&accepted).map_err(failed)
    }

    /// Whether the partition's directory has segments, but none that is known to have been on disk. Even an empty segment shows where a log
    /// begins.
    fn has_only_loose_segments(&self, key: &PartitionKey, place: usize) -> bool {
        let (directory, name) = (&self.directories[place].directory, name_of(key));
        let entries = directory.files().list(&directory.partition_dir(&name)).unwrap_or_default();
        let has_some = entries.iter().any(|entry| entry.name.ends_with(".log"));
        has_some && directory.open_from(&name).recovery_point == Offset(0)
    }

    /// Sets aside the logs of another topic of the same name, which was deleted while this broker was not running: the metadata has only
    /// one topic of a name. Includes the old topic's other partitions, since the checkpoints are rewritten each time.
    fn set_aside_predecessor(
        &self,
        key: &PartitionKey,
        place: usize,
        topic: &DirectoryTopic,
    ) -> Result<(), LogError> {
        let directory = &self.directories[place].directory;
        let (topic_id, moved) = match *topic {
            DirectoryTopic::Own | DirectoryTopic::Absent => return Ok(()),
            DirectoryTopic::Other(other) => {
                (Some(other), directory.set_aside_others(&key.topic, key.topic_id))
            }
            // The power failed before the first sync: nobody relies on these records, and it is unknown which topic they belong to.
            DirectoryTopic::Nothing { is_blank: true } if self.has_only_loose_segments(key, place) => {
                (None, directory.set_aside(&[name_of(key)]))
            }
            // In earlier versions, followers wrote the id only with their first sync, which may have been long after the first record.
            DirectoryTopic::Nothing { .. } => {
                return match self.name(key, place) {
                    // The first flush writes it, when there is space.
                    Err(LogError::NoSpace) => Ok(()),
                    named => named,
                };
            }
        };
        let moved = moved.map_err(|error| LogError::io(format!("cannot set aside the old {key}"), error))?;
        for path in moved {
            tracing::warn!(
                topic = %key.topic,
                ?topic_id,
                moved_to = %path.display(),
                "set aside a partition of a deleted topic with the same name, or one that was never completely on disk; remove it if its data are not needed"
            );
        }
        Ok(())
    }

    fn open_once(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<OpenedLog, LogError> {
        let name = name_of(key);
        lock(&self.places).closed_sizes.remove(key);
        let index = self.place(&name);
        let place = &self.directories[index];
        let directory = place.directory.clone();
        if let Some(why) = directory.fenced() {
            return Err(LogError::Failed(format!("the log directory is offline: {why}")));
        }
        let open = || {
            if let Some(opened) =
                directory.open_if_buffered(&self.descriptors, (&name, key.topic_id), config, now_ms)?
            {
                return Ok(opened);
            }
            let is_synced =
                place.is_found_synced.load(Ordering::Acquire) && lock(&place.unrecovered).contains(&name);
            let open_log = if is_synced { Log::open_synced } else { Log::open_with };
            let topic = self.named(key, index)?;
            self.set_aside_predecessor(key, index, &topic)?;
            if !matches!(topic, DirectoryTopic::Absent) {
                self.accept_loss(key, index)?;
            }
            directory
                .prepare_open(&name)
                .map_err(|error| LogError::io("cannot write the checkpoints", error))?;
            let is_there = matches!(topic, DirectoryTopic::Own);
            let from =
                if is_there { directory.open_existing_from(&name) } else { directory.open_from(&name) };
            let dir = directory.partition_dir(&name);
            let opened = open_log(&self.descriptors, dir, config.clone(), from, on_damage, now_ms);
            // It may have cut a file before it failed, which the next attempt would take for synced.
            opened.inspect_err(|_| place.is_found_synced.store(false, Ordering::Release))
        };
        let opened = match open() {
            Err(error) if error.is_no_space() && !directory.is_full() => {
                // This releases the reserve, so that the log can perhaps be opened and read.
                self.handle_no_room(&directory, 0);
                open()
            }
            opened => opened,
        };
        let (mut log, report) = opened?;
        log.set_metadata(PartitionMetadata { topic_id: key.topic_id });
        lock(&place.unrecovered).remove(&name);
        let high_watermark = directory.high_watermark(&name);
        Ok(OpenedLog { log, report, directory, high_watermark })
    }
}

impl OpenLog for Logs {
    fn write_topic_id(&self, key: &PartitionKey) -> Result<(), LogError> {
        let place = self.place(&name_of(key));
        let other = match self.named(key, place)? {
            DirectoryTopic::Own | DirectoryTopic::Absent => return Ok(()),
            DirectoryTopic::Nothing { .. } => return self.name(key, place),
            DirectoryTopic::Other(other) => other,
        };
        let why = format!(
            "its directory was replaced by that of a topic with id {other}, this topic has id {}",
            key.topic_id
        );
        Err(LogError::io(format!("cannot continue to use {key}"), std::io::Error::other(why)))
    }

    fn open_log(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<OpenedLog, LogError> {
        let open = || self.open_once(key, config, on_damage, now_ms);
        let opened = blocking(|| match open() {
            Err(error) if error.is_out_of_files() && self.descriptors.close_some() => open(),
            opened => opened,
        });
        opened.inspect_err(|error| {
            if error.is_out_of_files() {
                self.tell_out_of_files(key, error);
            }
        })
    }

    fn has_room(&self, key: &PartitionKey) -> bool {
        self.directory(key).is_none_or(|directory| !directory.is_full())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc::channel;

    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::checkpoint::write_atomically;
    use ottla_storage::directory::CheckpointOffsets;
    use ottla_storage::files::faulty::{FaultyFiles, Survival};
    use ottla_storage::files::{Files as _, Open};

    use super::*;
    use crate::disks::logs::fixtures;
    use crate::disks::logs::fixtures::DIRECTORY;

    #[test]
    fn others_are_served_while_a_log_is_opened() {
        let files = FaultyFiles::new();
        let logs = fixtures::logs(&files, &[DIRECTORY], &[]);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (served, is_served) = channel();
        let hanging = files.hang();
        let opening = runtime.spawn(async move {
            tokio::spawn(async move { served.send(()) });
            let key = PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index: 0 };
            logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).map(drop)
        });
        let is_served = is_served.recv_timeout(Duration::from_secs(20));
        drop(hanging);
        runtime.block_on(opening).unwrap().unwrap();
        assert_eq!(is_served, Ok(()));
    }

    #[test]
    fn what_another_topic_of_the_same_name_has_left_is_set_aside() {
        let files = FaultyFiles::new();
        let logs = fixtures::logs(&files, &[DIRECTORY], &[]);
        let key = |id| PartitionKey { topic: "t".into(), topic_id: Uuid([id; 16]), index: 0 };
        let open = |id| logs.open_log(&key(id), &LogConfig::default(), OnDamage::Refuse, 0).unwrap();
        let old = open(7);
        files.create_dir_all(Path::new("/data/t-0")).unwrap();
        logs.write_topic_id(&key(7)).unwrap();
        old.directory.raise_log_start(&name_of(&key(7)), Offset(5)).unwrap();
        assert_eq!(open(7).log.start_offset(), Offset(5));
        assert!(logs.write_topic_id(&key(8)).is_err(), "a log that is open keeps its directory");
        // Of the other partitions, one is the old topic's and one the new topic's.
        for (index, id) in [(1, 7), (2, 8)] {
            let dir = Path::new("/data").join(format!("t-{index}"));
            files.create_dir_all(&dir).unwrap();
            PartitionMetadata { topic_id: Uuid([id; 16]) }.write(&files, &dir).unwrap();
        }
        for _ in 0..2 {
            assert_eq!(open(8).log.start_offset(), Offset(0), "no checkpoint of the old log applies");
            let names = files.list(Path::new("/data")).unwrap().into_iter().map(|entry| entry.name);
            let left: Vec<_> = names.filter(|name| name.starts_with("t-")).collect();
            let [first, second, new] = &left[..] else { panic!("{left:?}") };
            assert!(first.starts_with("t-0.") && first.ends_with("-stray"), "{first}");
            assert!(second.starts_with("t-1.") && second.ends_with("-stray"), "{second}");
            assert_eq!(new, "t-2");
        }
    }

    /// The end of the partition's log for a topic with this id, as a new process with `files` finds it.
    fn end_of(files: &FaultyFiles, id: u8) -> i64 {
        let logs = fixtures::logs(files, &[DIRECTORY], &[]);
        let key = PartitionKey { topic: "t".into(), topic_id: Uuid([id; 16]), index: 0 };
        logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap().log.end_offset().0
    }

    /// Files of a killed process that has written a record, as a follower that never synced.
    fn killed() -> FaultyFiles {
        let files = FaultyFiles::new();
        let logs = fixtures::logs(&files, &[DIRECTORY], &[]);
        let key = PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index: 0 };
        let mut log = logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap().log;
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let batch = builder.finish().unwrap();
        log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
        files.crash_image(files.operation_count(), Survival::All, 0)
    }

    #[test]
    fn records_that_nobody_synced_are_not_those_of_the_next_topic_of_the_same_name() {
        assert_eq!(end_of(&killed(), 7), 1);
        assert_eq!(end_of(&killed(), 8), 0);
    }

    #[test]
    fn a_log_without_its_segments_is_lost_until_somebody_accepts_that() {
        let (files, dir) = (killed(), Path::new("/data/t-0"));
        let key = PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index: 0 };
        let open = || {
            let logs = fixtures::logs(&files, &[DIRECTORY], &[]);
            logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0)
        };
        let opened = open().unwrap();
        let progress = CheckpointOffsets {
            recovery_point: Offset(1),
            log_start_offset: None,
            cleaned_to: None,
            high_watermark: None,
        };
        opened.directory.write_checkpoints([(name_of(&key), progress)]).unwrap();
        drop(opened);
        files.remove_file(&dir.join("00000000000000000000.log")).unwrap();
        let refused_twice = || (0..2).for_each(|_| assert!(matches!(open(), Err(LogError::Damaged(_)))));
        refused_twice();
        files.remove_dir_all(dir).unwrap();
        files.create_dir_all(dir).unwrap();
        refused_twice();
        let accepted = dir.join(ACCEPT_LOSS_FILE);
        files.open(&accepted, Open::Create).unwrap();
        (0..2).for_each(|_| assert_eq!(open().unwrap().log.end_offset(), Offset(0)));
        assert!(!files.exists(&accepted).unwrap(), "the file is valid only once");
    }

    #[test]
    fn records_without_an_id_stay_unless_they_were_never_synced() {
        let path = Path::new("/data/t-0").join(PARTITION_METADATA_FILE);
        let files = killed();
        files.remove_file(&path).unwrap();
        assert_eq!(end_of(&files, 7), 1, "as an earlier version left it");
        let files = killed();
        write_atomically(&files, &path, b"").unwrap();
        assert_eq!(end_of(&files, 7), 0, "the power failed");

        let files = killed();
        write_atomically(&files, &path, b"").unwrap();
        let segment = |base: i64| Path::new("/data/t-0").join(format!("{base:020}.log"));
        files.remove_file(&segment(0)).unwrap();
        files.open(&segment(100), Open::Create).unwrap();
        assert_eq!(end_of(&files, 7), 0, "also for a log that was emptied");
    }
}
