//! Opens the logs of partitions in their directories.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_partition::PartitionKey;
use ottla_partition::partition::{OpenLog, OpenedLog};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{LogDirectory, LogRequest};
use ottla_storage::log::{LogConfig, LogError, OnDamage};

use super::{Logs, name_of};
use crate::disks::lock;
use crate::disks::slow::blocking;

/// Pause between log lines about missing file descriptors.
const OUT_OF_FILES_PAUSE: Duration = Duration::from_secs(10);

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

    fn open_once(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<OpenedLog, LogError> {
        let name = name_of(key);
        lock(&self.places).closed_sizes.remove(key);
        let place = &self.directories[self.place(&name)];
        let directory = place.directory.clone();
        let warn = |warning: &str| tracing::warn!(partition = %key, "{warning}");
        let open = || {
            let is_synced =
                place.is_found_synced.load(Ordering::Acquire) && lock(&place.unrecovered).contains(&name);
            let request = LogRequest {
                partition: &name,
                topic_id: key.topic_id,
                config,
                on_damage,
                is_synced,
                warn: &warn,
            };
            let opened = directory.open_log(&self.descriptors, request, now_ms);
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
        let (log, report) = opened?;
        lock(&place.unrecovered).remove(&name);
        let high_watermark = directory.high_watermark(&name);
        Ok(OpenedLog { log, report, directory, high_watermark })
    }
}

impl OpenLog for Logs {
    fn write_topic_id(&self, key: &PartitionKey) -> Result<(), LogError> {
        let name = name_of(key);
        self.directories[self.place(&name)].directory.write_topic_id(&name, key.topic_id)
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

    fn place_of(&self, key: &PartitionKey) -> Option<(Arc<Descriptors>, Arc<LogDirectory>)> {
        Some((self.descriptors.clone(), self.directories[self.directory_of(key)?].directory.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc::channel;

    use ottla_protocol::ids::{Offset, Uuid};
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::checkpoint::write_atomically;
    use ottla_storage::directory::{ACCEPT_LOSS_FILE, CheckpointOffsets};
    use ottla_storage::files::faulty::{FaultyFiles, Survival};
    use ottla_storage::files::{Files as _, Open};
    use ottla_storage::meta::{PARTITION_METADATA_FILE, PartitionMetadata};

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
