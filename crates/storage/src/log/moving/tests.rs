//! A log that changes in every way while it is copied.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

use super::*;
use crate::checkpoint::{read_whole, write_atomically};
use crate::compaction::{Cleaning, CleaningOptions, KeyHash};
use crate::descriptors::Descriptors;
use crate::directory::{Identity, LogDirectory};
use crate::files::Files as _;
use crate::files::faulty::{FaultyFiles, Survival};
use crate::log::{LogConfig, OpenFrom, ResumeThreshold};
use crate::meta::PartitionMetadata;
use crate::names::TopicPartition;
use crate::pacing::{IoClass, Pacer};

const TOPIC: Uuid = Uuid([7; 16]);
const SEEDS: u64 = 60;

struct Run {
    files: FaultyFiles,
    log: Log,
    /// Counts the truncations, so that what is appended after one differs from what was cut.
    epoch: i32,
    random: u64,
}

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn directory(files: &FaultyFiles) -> LogDirectory {
    let identity = Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([6; 16]) };
    LogDirectory::open(files.shared(), "/b".into(), &identity).unwrap().0
}

fn open(files: &FaultyFiles, dir: &str, from: OpenFrom) -> Log {
    let config = LogConfig {
        segment_bytes: 500,
        index_interval_bytes: 100,
        compact_enabled: true,
        ..Default::default()
    };
    // So few descriptors that files are opened again by their names.
    Log::open(&Descriptors::new(files.shared(), 4), dir.into(), config, from, 0).unwrap().0
}

impl Run {
    fn below(&mut self, bound: i64) -> i64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33).cast_signed() % bound.max(1)
    }

    /// A record, or a transaction that is aborted.
    fn append(&mut self) {
        let is_aborted = self.below(4) == 0;
        for is_marker in [false, true].into_iter().take(1 + usize::from(is_aborted)) {
            let offset = self.log.end_offset();
            let mut builder = Builder::new(Compression::None)
                .base_offset(offset)
                .leader_epoch(LeaderEpoch(self.epoch))
                .producer(
                    ProducerId(if is_aborted { offset.0 + 100 - i64::from(is_marker) } else { 1 }),
                    0,
                    0,
                );
            builder = if is_aborted { builder.transactional() } else { builder };
            builder = if is_marker { builder.control() } else { builder };
            let key = if is_marker { [0; 4] } else { [1, 1, 1, self.below(6) as u8] };
            builder.append(offset.0, Some(&key), Some(&[0; 6]), &[]).unwrap();
            let batch = builder.finish().unwrap();
            self.log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
        }
    }

    fn compact(&mut self) {
        let Some(plan) = self.log.planner().plan_cleaning(self.log.end_offset(), 0).unwrap() else { return };
        let (hash, throttle) = (KeyHash::random(), &mut |_| true);
        let options = CleaningOptions {
            dedupe_buffer_bytes: 4096,
            load_factor: 0.9,
            io_buffer_bytes: 4096,
            hash,
            now_ms: 0,
        };
        let mut cleaning = Cleaning::prepare(plan, &options, throttle).unwrap();
        for group in 0..cleaning.group_count() {
            let copied = cleaning.copy(group, throttle).unwrap();
            cleaning.swap(&mut self.log.cleaner(), group, copied).unwrap();
            cleaning.sync_names().unwrap();
            cleaning.end_indexing(&mut self.log.cleaner());
        }
        cleaning.finish(&mut self.log.cleaner());
    }

    fn change(&mut self) {
        let (start, end) = (self.log.start_offset(), self.log.end_offset());
        match self.below(24) {
            0 | 1 => {
                let back = self.below((end.0 - start.0).min(12));
                self.log.truncate_to(end.plus(-back), 0).unwrap();
                self.epoch += 1;
                (0..back).for_each(|_| self.append());
            }
            2 => {
                let further = self.below((end.0 - start.0) / 2);
                self.log.retention().advance_start_offset(start.plus(further), 0).unwrap();
            }
            3 => self.compact(),
            4..8 => {
                self.log.sync().unwrap();
                if let Some(write) =
                    self.log.take_resume_point(ResumeThreshold { segment_bytes: 1, growth_bytes: 1 })
                {
                    write.run().unwrap();
                }
            }
            8..16 => self.append(),
            _ => {}
        }
    }

    /// The files of a log, without filler and without what is not part of it.
    fn files_in(&self, dir: &str) -> BTreeMap<String, Vec<u8>> {
        let names = self.files.list(Path::new(dir)).unwrap().into_iter().map(|entry| entry.name);
        let with_contents = |name: String| {
            let mut bytes = read_whole(&self.files, &Path::new(dir).join(&name)).unwrap().unwrap();
            while name.ends_with(".log") && bytes.pop_if(|byte| *byte == crate::segment::FILLER).is_some() {}
            (name, bytes)
        };
        names
            .filter(|name| !name.ends_with(".deleted") && !name.starts_with("moved"))
            .map(with_contents)
            .collect()
    }
}

fn batches(log: &Log) -> Vec<Vec<u8>> {
    let read = |offset| {
        let slice = log.read(Offset(offset), log.end_offset(), 1, true).unwrap();
        let mut bytes = vec![0; slice.len_bytes()];
        assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
        bytes
    };
    (log.start_offset().0..log.end_offset().0).map(read).collect()
}

#[test]
fn compaction_and_moves_are_paced_except_under_the_lock() {
    let paced_bytes = |is_cold| {
        let (files, pacer) = (FaultyFiles::new(), Pacer::fixed(4096));
        let (target, mut log) = (directory(&files), open(&files, "/a/t-0", OpenFrom::default()));
        log.set_metadata(PartitionMetadata { topic_id: TOPIC });
        let mut run = Run { files: files.clone(), log, epoch: 0, random: 0 };
        let paced =
            || [IoClass::Compaction, IoClass::Move].map(|it| pacer.usage().classes[it as usize].bytes);
        (0..30).for_each(|_| run.append());
        run.log.sync().unwrap();
        files.set_pacer(pacer.clone());
        files.set_cold(is_cold);
        run.compact();
        let mut copy = run.log.begin_copy(target.make_future(&name(), TOPIC).unwrap());
        copy.plan(&run.log).unwrap();
        while copy.step(200).unwrap().is_some() {}
        let before = paced();
        run.append();
        run.log.move_to(&mut copy, &target, &name(), Offset(0)).unwrap();
        assert_eq!(paced(), before);
        before
    };
    for (written, written_and_read) in paced_bytes(false).into_iter().zip(paced_bytes(true)) {
        assert!(0 < written && written < written_and_read);
    }
}

#[test]
fn a_copy_follows_appends_truncation_deletion_and_compaction() {
    for seed in 0..SEEDS {
        let files = FaultyFiles::new();
        let (target, mut log) = (directory(&files), open(&files, "/a/t-0", OpenFrom::default()));
        log.set_metadata(PartitionMetadata { topic_id: TOPIC });
        let mut run = Run { files: files.clone(), log, epoch: 0, random: seed };
        (0..30).for_each(|_| run.append());
        write_atomically(&files, Path::new("/a/t-0/00000000000000000000.damaged-7"), b"kept").unwrap();
        let future = target.make_future(&name(), TOPIC).unwrap();
        write_atomically(&files, &future.join("00000000000000000000.log"), &[1; 900]).unwrap();
        let mut copy = run.log.begin_copy(future);
        for _ in 0..3 {
            copy.plan(&run.log).unwrap();
            while copy.step(200).unwrap().is_some() {
                run.change();
            }
        }
        let (before, start) = (batches(&run.log), run.log.start_offset());
        let held = run.log.read(start, run.log.end_offset(), 1, true).unwrap();
        run.log.move_to(&mut copy, &target, &name(), start).unwrap();
        assert_eq!(run.files_in("/a/t-0"), run.files_in("/b/t-0"), "seed {seed}");

        // What is read now must come from the new files, although a reader holds an old one.
        for name in run.files_in("/a/t-0").keys() {
            // An empty file has no byte to change.
            drop(files.flip(&Path::new("/a/t-0").join(name), 30, 0xff));
        }
        files.remove_dir_all(Path::new("/a")).unwrap();
        assert_eq!(batches(&run.log), before, "seed {seed}");
        drop(held);
        (0..8).for_each(|_| run.append());
        run.log.sync().unwrap();
        let image = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
        let recovered = open(&image, "/b/t-0", directory(&image).open_from(&name()));
        assert_eq!(batches(&recovered), batches(&run.log), "seed {seed}");
        assert_eq!(recovered.epochs(), run.log.epochs(), "seed {seed}");
    }
}
