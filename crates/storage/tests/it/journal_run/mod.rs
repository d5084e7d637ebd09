//! A seeded life of a process with a log directory, several logs and a journal, and what a crash may leave at each of its moments.

mod expected;
mod syncs;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{CheckpointOffsets, Identity, LogDirectory, RESERVE_FILE};
use ottla_storage::files::Files;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation};
use ottla_storage::journal::JournalLimits;
use ottla_storage::log::{Acknowledged, Log, LogConfig, LogError, OnDamage};
use ottla_storage::meta::{PARTITION_METADATA_FILE, PartitionMetadata};
use ottla_storage::names::TopicPartition;
use ottla_storage::pacing::Pacer;

use crate::compaction_run::{DATA, Random, START_MS, clean, options};
pub use expected::Expected;
use expected::{Batches, read};

/// The logs: one with retention, one that is compacted, and one that keeps everything.
pub const LOGS: usize = 3;
const COMPACTED: usize = 1;
const KEYS: i64 = 3;
const LARGE_BYTES: u64 = 900;

type Action = fn(&mut Process, usize) -> &'static str;

/// A life does only a few of these. Each cancels entries or forces a direct sync, and so would hide a fault in the others.
const RARE: [[Action; 2]; 9] = [
    [Process::truncate, Process::append_large],
    [|process, _| process.compact(), Process::roll],
    [|process, _| process.retain(), Process::roll],
    [Process::truncate, |process, index| {
        drop(process.logs[index].log.write_buffer());
        process.fill_or_free();
        process.truncate(index)
    }],
    [Process::make_anew, |process, _| process.retire()],
    [Process::empty, Process::append_large],
    [Process::delete_records, Process::roll],
    [Process::make_anew, |process, _| process.fill_or_free()],
    [Process::append_large, |process, _| process.retire()],
];

pub fn fail(files: &FaultyFiles, operation: Operation, path_suffix: &str, error: io::ErrorKind) {
    files.fail(Fault { operation, path_suffix: path_suffix.into(), after: 0, error, written_bytes: 30 });
}

pub fn journal_files(files: &FaultyFiles) -> Vec<String> {
    let names = files.list(Path::new(DATA)).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.starts_with(".ottla-journal")).collect()
}

fn name(index: usize) -> TopicPartition {
    TopicPartition::new(["retained", "compacted", "kept"][index], 0)
}

fn config(index: usize) -> LogConfig {
    LogConfig {
        segment_bytes: [1_200, 1_200, 20_000][index],
        index_interval_bytes: 600,
        retention_bytes: if index == 0 { 300 } else { -1 },
        retention_ms: -1,
        compact_enabled: index == COMPACTED,
        delete_enabled: index != COMPACTED,
        ..LogConfig::default()
    }
}

/// A log, and what it holds.
struct Tracked {
    log: Log,
    topic_id: Uuid,
    batches: Arc<Batches>,
}

/// A process that has opened the directory and its logs.
pub struct Process {
    files: FaultyFiles,
    descriptors: Arc<Descriptors>,
    directory: LogDirectory,
    logs: Vec<Tracked>,
    random: Random,
    limits: JournalLimits,
    favorites: Vec<Action>,
    syncs: Vec<syncs::Running>,
    is_full: bool,
    /// How often each kind of step has had an effect.
    seen: BTreeMap<&'static str, usize>,
}

impl Process {
    /// Starts on what a crash has left, and checks it. Where pages survive in any order (`may_have_holes`), whole batches may stand
    /// behind a hole that was never durable, as without a journal.
    pub fn start(files: &FaultyFiles, expected: &[Expected], may_have_holes: bool, seed: u64) -> Self {
        files.set_pacer(if seed.is_multiple_of(3) { Pacer::fixed(256) } else { Pacer::unpaced() });
        // It would be most of every image.
        fail(files, Operation::Create, RESERVE_FILE, io::ErrorKind::StorageFull);
        let identity =
            Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([7; 16]) };
        let (directory, found) = LogDirectory::open(files.shared(), DATA.into(), &identity).unwrap();
        assert!(
            found
                .warnings
                .iter()
                .all(|warning| warning.contains("reserve") || warning.contains("nearly full")),
            "{:?}",
            found.warnings
        );
        files.heal();
        let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let limits = JournalLimits {
            entry_bytes: LARGE_BYTES / 4,
            block_bytes: 512,
            buffer_bytes: 1_500,
            file_bytes: 1_000 << random.below(4),
            few_segments: if random.below(3) == 0 { 1 } else { 32 },
            ..JournalLimits::default()
        };
        let mut favorites = RARE[seed as usize % RARE.len()].to_vec();
        if random.below(2) == 0 {
            favorites.push(RARE[random.below(RARE.len() as u64) as usize][0]);
        }
        let mut process = Self {
            files: files.clone(),
            descriptors: Descriptors::new(files.shared(), 32),
            directory,
            logs: Vec::new(),
            random,
            limits,
            favorites,
            syncs: Vec::new(),
            is_full: false,
            seen: BTreeMap::new(),
        };
        for (index, expected) in expected.iter().enumerate() {
            if let Some((log, topic_id)) =
                expected.topic_ids.iter().find_map(|id| Some((process.open_buffered(index, *id)?, *id)))
            {
                let batches = Arc::new(expected.check(&log, Some(topic_id)));
                process.logs.push(Tracked { log, topic_id, batches });
                continue;
            }
            let dir = process.directory.partition_dir(&name(index));
            let named = match PartitionMetadata::read(files, &dir) {
                Ok(Some(named)) => Some(named.topic_id),
                Ok(None) => restore_topic_id(files, &dir, &expected.topic_ids),
                // Torn before anything was durable, or else the check fails.
                Err(_) => None,
            };
            let topic_id = named.unwrap_or_else(|| process.new_id());
            let log = match process.open(index, topic_id, OnDamage::Refuse) {
                Err(LogError::Damaged(range)) if may_have_holes => {
                    assert!(range.from >= expected.end_min && range.until.is_some(), "{range}");
                    process.open(index, topic_id, OnDamage::Cut)
                }
                opened => opened,
            };
            let log = log.unwrap();
            let batches = Arc::new(expected.check(&log, named));
            if named.is_none() && files.exists(&dir).unwrap() {
                PartitionMetadata { topic_id }.write(files, &dir).unwrap();
            }
            process.logs.push(Tracked { log, topic_id, batches });
        }
        files.set_available_bytes(u64::MAX);
        process
    }

    /// Whether logs were opened whose ends the disk has had no room for.
    pub fn has_buffers(&self) -> bool {
        self.directory.journal().buffered_bytes() > 0
    }

    fn open_buffered(&self, index: usize, topic_id: Uuid) -> Option<Log> {
        match self.directory.open_if_buffered(
            &self.descriptors,
            (&name(index), topic_id),
            &config(index),
            START_MS,
        ) {
            Ok(opened) => opened.map(|(log, _)| self.attach(log, topic_id)),
            // It is of another topic.
            Err(error) if error.is_no_space() => None,
            Err(error) => panic!("{error}"),
        }
    }

    fn new_id(&mut self) -> Uuid {
        Uuid((u128::from(self.random.below(u64::MAX)) + 2).to_be_bytes())
    }

    fn open(&self, index: usize, topic_id: Uuid, on_damage: OnDamage) -> Result<Log, LogError> {
        let name = name(index);
        self.directory.prepare_open(&name).unwrap();
        let (dir, from) = (self.directory.partition_dir(&name), self.directory.open_from(&name));
        let (log, _) = Log::open_with(&self.descriptors, dir, config(index), from, on_damage, START_MS)?;
        Ok(self.attach(log, topic_id))
    }

    fn attach(&self, mut log: Log, topic_id: Uuid) -> Log {
        log.set_metadata(PartitionMetadata { topic_id });
        log.set_journal(Arc::clone(self.directory.journal()));
        log
    }

    fn expected(&self) -> Vec<Expected> {
        let of = |Tracked { log, topic_id, batches }: &Tracked| Expected {
            topic_ids: vec![*topic_id],
            allowed: vec![Arc::clone(batches)],
            start_min: log.durable_start(),
            start_max: log.start_offset(),
            end_min: log.durable_offset(),
        };
        self.logs.iter().map(of).collect()
    }

    fn count(&mut self, what: &'static str, times: usize) {
        *self.seen.entry(what).or_default() += times;
    }

    /// Does one thing, so that everything can come between the parts of a sync.
    fn step(&mut self) -> String {
        let index = self.random.below(LOGS as u64) as usize;
        let what = match self.random.below(100) {
            0..38 => self.append(index),
            38..86 => self.advance_sync(),
            86..88 => self.write_checkpoints(),
            88..90 if self.directory.journal().wants_retiring() => self.retire(),
            88..90 => self.append(index),
            _ => {
                let favorite = self.favorites[self.random.below(self.favorites.len() as u64) as usize];
                favorite(self, index)
            }
        };
        if self.is_full && self.random.below(16) == 0 {
            self.fill_or_free();
        }
        assert_eq!(self.directory.fenced(), None, "{what}");
        self.count(what, 1);
        format!("{what} ({})", name(index).topic)
    }

    /// Whether something succeeded, which only a full disk may prevent.
    fn has_worked<T>(&self, outcome: Result<T, impl std::fmt::Debug>) -> bool {
        assert!(self.is_full || outcome.is_ok(), "{:?}", outcome.err());
        outcome.is_ok()
    }

    fn fill_or_free(&mut self) -> &'static str {
        self.is_full = !self.is_full;
        if !self.is_full {
            self.files.heal();
            return "room again";
        }
        fail(&self.files, Operation::Write, "", io::ErrorKind::StorageFull);
        "full disk"
    }

    /// On a full disk the reserve is enough for checkpoints, but not for segments.
    fn release_reserve(&self) {
        if self.is_full {
            self.files.heal();
            fail(&self.files, Operation::Write, ".log", io::ErrorKind::StorageFull);
        }
    }

    fn append(&mut self, index: usize) -> &'static str {
        // Few sizes, so that a batch often ends where one that was cut off ended.
        let size = if self.random.below(4) == 0 { 200 } else { 40 };
        self.append_of(index, size)
    }

    fn append_large(&mut self, index: usize) -> &'static str {
        self.append_of(index, LARGE_BYTES)
    }

    fn roll(&mut self, index: usize) -> &'static str {
        let rolled = self.logs[index].log.roll();
        if self.has_worked(rolled) { "roll" } else { "no roll" }
    }

    fn append_of(&mut self, index: usize, size: u64) -> &'static str {
        let value = self.random.below(u64::MAX).to_be_bytes().repeat(size as usize / 8);
        let acknowledged =
            if self.random.below(8) == 0 { Acknowledged::BeforeSync } else { Acknowledged::AfterSync };
        let log = &mut self.logs[index].log;
        let offset = log.end_offset();
        let epoch = log.epochs().latest().map_or(LeaderEpoch(0), |latest| latest.epoch);
        let mut builder = Builder::new(Compression::None).base_offset(offset).leader_epoch(epoch);
        builder.append(START_MS, Some(&(offset.0 % KEYS).to_be_bytes()), Some(&value), &[]).unwrap();
        let batch = builder.finish().unwrap();
        let appended = log.append_as(
            acknowledged,
            &BatchHeader::parse(&batch).unwrap(),
            &batch[HEADER_BYTES..],
            START_MS,
        );
        if !self.has_worked(appended) {
            return "append without room";
        }
        Arc::make_mut(&mut self.logs[index].batches).insert(offset, batch[..].into());
        "append"
    }

    fn retire(&mut self) -> &'static str {
        let before = journal_files(&self.files);
        self.has_worked(self.directory.journal().retire());
        if journal_files(&self.files) == before { "nothing to retire" } else { "retire" }
    }

    fn write_checkpoints(&mut self) -> &'static str {
        let offsets = self.logs.iter().map(|Tracked { log, .. }| CheckpointOffsets {
            recovery_point: log.recovery_point(),
            log_start_offset: Some(log.start_offset()),
            cleaned_to: Some(log.cleaned_to()),
            high_watermark: None,
        });
        // The start of an emptied log is not on disk before its first sync.
        let settled = (0..LOGS).map(name).zip(offsets).filter(|(_, offsets)| {
            offsets.log_start_offset.is_some_and(|start| start <= offsets.recovery_point)
        });
        self.has_worked(self.directory.write_checkpoints(settled));
        "checkpoints"
    }

    /// A log cannot be cut while that fails. With room, it is left to the code under test.
    fn write_buffer(&mut self, index: usize) -> bool {
        !self.is_full || self.logs[index].log.write_buffer().is_ok()
    }

    fn truncate(&mut self, index: usize) -> &'static str {
        let log = &self.logs[index].log;
        let end = log.end_offset().plus(-1 - self.random.below(4) as i64);
        if end < log.start_offset().max(log.cleaned_to()) {
            return "nothing to truncate";
        }
        self.release_reserve();
        if !self.write_buffer(index) {
            return "no room for the buffer";
        }
        self.directory.lower_recovery_point(&name(index), end).unwrap();
        let Tracked { log, batches, .. } = &mut self.logs[index];
        log.truncate_to(end, START_MS).unwrap();
        log.begin_epoch(LeaderEpoch(log.epochs().latest().map_or(0, |latest| latest.epoch.0 + 1)));
        Arc::make_mut(batches).split_off(&end);
        if self.is_full { "truncate without room" } else { "truncate" }
    }

    fn empty(&mut self, index: usize) -> &'static str {
        self.release_reserve();
        if !self.write_buffer(index) {
            return "no room for the buffer";
        }
        self.directory.lower_recovery_point(&name(index), Offset(0)).unwrap();
        let Tracked { log, batches, .. } = &mut self.logs[index];
        // Often its next segment has the name of one that was there.
        let starts = [Offset(0), log.segment_start(log.end_offset()), log.end_offset().plus(5)];
        log.truncate_all_and_start_at(starts[self.random.below(3) as usize], START_MS).unwrap();
        *batches = Arc::default();
        "empty"
    }

    fn retain(&mut self) -> &'static str {
        if self.is_full {
            return "no retention";
        }
        let log = &mut self.logs[0].log;
        let durable = log.durable_offset();
        let removed = log.retention().apply_retention(START_MS, durable).unwrap();
        log.retention().remove_deleted(i64::MAX).unwrap();
        if removed.is_empty() { "no retention" } else { "retention" }
    }

    fn delete_records(&mut self, index: usize) -> &'static str {
        let log = &mut self.logs[index].log;
        let start = log.durable_offset().plus(-(self.random.below(3) as i64));
        if self.is_full || start <= log.start_offset() {
            return "no records to delete";
        }
        log.retention().advance_start_offset(start, START_MS).unwrap();
        self.directory.raise_log_start(&name(index), start).unwrap();
        log.retention().start_was_written(start);
        "delete records"
    }

    fn compact(&mut self) -> &'static str {
        let Tracked { log, batches, .. } = &mut self.logs[COMPACTED];
        if self.is_full || clean(log, &options(4_000)).unwrap().is_none() {
            return "nothing to compact";
        }
        let (left, start) = (read(log), log.start_offset());
        let newest: BTreeSet<_> = batches.keys().rev().take(KEYS as usize).copied().collect();
        assert!(newest.range(start..).all(|offset| left.contains_key(offset)));
        Arc::make_mut(batches).retain(|offset, _| *offset < start || left.contains_key(offset));
        "compact"
    }

    /// Deletes a topic, or sets it aside, and makes another of its name.
    fn make_anew(&mut self, index: usize) -> &'static str {
        if self.is_syncing(index) {
            return "no deletion during a sync";
        }
        self.release_reserve();
        let is_set_aside = self.random.below(3) == 0 && self.write_buffer(index);
        drop(self.logs.remove(index));
        if is_set_aside {
            self.directory.set_aside(&[name(index)]).unwrap();
        } else {
            for dir in self.directory.rename_for_deletion(&[name(index)]).unwrap() {
                self.directory.remove_deleted(&dir).unwrap();
            }
        }
        let was_full = self.is_full;
        if was_full {
            self.fill_or_free();
        }
        let topic_id = self.new_id();
        let log = self.open(index, topic_id, OnDamage::Refuse).unwrap();
        self.logs.insert(index, Tracked { log, topic_id, batches: Arc::default() });
        if was_full { "delete without room" } else { "delete" }
    }

    /// Syncs of segments or of all files fail for a moment. A second attempt would succeed, and prove nothing.
    fn fail_a_sync(&mut self, is_of_a_group: bool) {
        self.finish_sync();
        let suffix = if self.random.below(2) == 0 { ".log" } else { "" };
        let had = journal_files(&self.files);
        if is_of_a_group {
            (0..LOGS).for_each(|index| _ = self.append(index));
            fail(&self.files, Operation::Sync, "", io::ErrorKind::Other);
            self.begin_syncs();
            let durable: Vec<_> = self.logs.iter().map(|tracked| tracked.log.durable_offset()).collect();
            let frames = self.count_frames();
            self.count("failed sync of the journal", frames);
            self.finish_sync();
            assert!(self.logs.iter().map(|tracked| tracked.log.durable_offset()).eq(durable));
        } else {
            fail(&self.files, Operation::Sync, suffix, io::ErrorKind::Other);
            if self.directory.journal().retire().is_ok() {
                return;
            }
            self.count("failed sync of a segment", 1);
        }
        self.files.heal();
        assert!(self.directory.fenced().is_some());
        drop(self.directory.journal().drain());
        self.directory.close_clean(1).unwrap_err();
        let left = journal_files(&self.files);
        assert!(had.iter().all(|file| left.contains(file)), "{had:?} became {left:?}");
    }

    fn stop(&mut self) {
        self.finish_sync();
        self.logs.iter_mut().for_each(|tracked| tracked.log.close().unwrap());
        self.write_checkpoints();
        self.directory.close_clean(1).unwrap();
        assert_eq!(journal_files(&self.files), [""; 0], "a clean stop leaves no journal");
        self.count("clean stop", 1);
    }
}

/// A step: the operations from `from` on belong to it.
pub struct Step {
    from: usize,
    pub what: String,
    pub expected: Vec<Expected>,
}

/// A life that is over.
pub struct Life {
    pub files: FaultyFiles,
    steps: Vec<Step>,
    pub seen: BTreeMap<&'static str, usize>,
}

impl Life {
    /// Starts on `files`, which hold what is `expected`. Equal seeds, equal lives.
    pub fn new(
        files: FaultyFiles,
        expected: &[Expected],
        may_have_holes: bool,
        seed: u64,
        steps: u64,
    ) -> Self {
        let mut start =
            Step { from: files.operation_count(), what: "start".into(), expected: expected.to_vec() };
        let mut process = Process::start(&files, expected, may_have_holes, seed);
        // It has named the directories that named no topic.
        start
            .expected
            .iter_mut()
            .zip(&process.logs)
            .for_each(|(expected, log)| expected.topic_ids.push(log.topic_id));
        let mut life = Self { files, steps: vec![start], seen: BTreeMap::new() };
        process.directory.journal().set_limits(process.limits);
        if !seed.is_multiple_of(5) {
            process.directory.journal().allow_overlapping_frames();
        }
        // The directory may have no checksums at first, for example for lack of room.
        let checksums_at = if process.random.below(4) == 0 { steps / 4 } else { 0 };
        for number in 0..steps {
            if number == checksums_at {
                process.directory.use_checksums().unwrap();
            }
            life.record(&mut process, Process::step);
        }
        if process.is_full {
            process.fill_or_free();
        }
        life.record(&mut process, |process| {
            match (seed + seed / 4) % 4 {
                3 => process.stop(),
                kind @ (0 | 1) => process.fail_a_sync(kind == 0),
                _ => {}
            }
            "end".into()
        });
        life.record(&mut process, |_| "after the end".into());
        life.seen = process.seen;
        life
    }

    fn record(&mut self, process: &mut Process, act: impl FnOnce(&mut Process) -> String) {
        let (from, before) = (self.files.operation_count(), process.expected());
        let what = act(process);
        let expected = before.iter().zip(process.expected()).map(|(before, after)| before.or(&after));
        self.steps.push(Step { from, what, expected: expected.collect() });
    }

    /// The first operation of this life.
    pub fn first_operation(&self) -> usize {
        self.steps[0].from
    }

    /// The step that the operation `at` belongs to. Steps without operations share their beginning with the next one.
    pub fn step_at(&self, at: usize) -> &Step {
        &self.steps[self.steps.partition_point(|step| step.from <= at) - 1]
    }

    /// What was done up to the operation `at`.
    pub fn describe(&self, at: usize) -> String {
        let begun = self.steps.iter().take_while(|step| step.from <= at);
        begun.map(|step| format!("{}: {}", step.from, step.what)).collect::<Vec<_>>().join("\n")
    }
}

/// Rewrites a blank `partition.metadata` whose checksum is that of one of these topics, as [`LogDirectory::open_log`] does. A replay on a
/// full disk leaves such a file blank.
fn restore_topic_id(files: &FaultyFiles, dir: &Path, topic_ids: &[Uuid]) -> Option<Uuid> {
    let metadata = topic_ids.iter().map(|&topic_id| PartitionMetadata { topic_id }).find(|metadata| {
        let checksum = crc_fast::crc32_iscsi(metadata.encode().as_bytes());
        files.exists(&dir.join(format!("{PARTITION_METADATA_FILE}.{checksum:08x}.crc"))).unwrap()
    })?;
    metadata.begin(files, dir).unwrap();
    Some(metadata.topic_id)
}
