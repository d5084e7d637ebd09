//! One file of a log directory is spoiled while no process uses it. Afterwards the log is unchanged, or the damage is known.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{BrokerId, Offset, Uuid};
use ottla_protocol::records::{Batch, BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::checkpoint::{read_whole, write_atomically};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{CheckpointOffsets, DirectoryError, Identity, LogDirectory, LogRequest};
use ottla_storage::files::Files;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::log::{Acknowledged, JournalWrite, Log, LogConfig, LogError, OnDamage, RecoveryReport};
use ottla_storage::mending::{examine, mend};
use ottla_storage::meta::PartitionMetadata;
use ottla_storage::names::TopicPartition;

use crate::crash_run::{DATA, batch, dir, now_ms};

const TOPIC: Uuid = Uuid(*b"the topic's id..");
const SUCCESSOR: Uuid = Uuid([7; 16]);
const START: Offset = Offset(3);
const HIGH_WATERMARK: Offset = Offset(50);
const ONLY_REPLICA: OnDamage = OnDamage::OnlyReplica { uploaded_end: Offset(0) };

/// How a log was written and left.
#[derive(Clone, Copy, Debug)]
struct Setup {
    has_checksums: bool,
    is_compacted: bool,
    is_clean: bool,
}

const CLEAN: Setup = Setup { has_checksums: true, is_compacted: false, is_clean: true };
const UNCHECKED: Setup = Setup { has_checksums: false, ..CLEAN };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spoil {
    Flip(u64),
    Cut,
    Empty,
    Remove,
    Older,
    Unreadable,
}

/// A disk with a log, and what it held earlier.
struct Disk {
    files: FaultyFiles,
    older: FaultyFiles,
    config: LogConfig,
}

struct Opened {
    directory: LogDirectory,
    log: Log,
    report: RecoveryReport,
    warnings: Vec<String>,
}

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn open_directory(files: &FaultyFiles) -> Result<LogDirectory, DirectoryError> {
    let identity = Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([1; 16]) };
    LogDirectory::open(files.shared(), DATA.into(), &identity).map(|(directory, _)| directory)
}

fn copy_of(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(usize::MAX, Survival::All, 0)
}

impl Disk {
    /// Has 30 batches of two records in three epochs and six segments, written by two processes.
    fn new(Setup { has_checksums, is_compacted, is_clean }: Setup) -> Self {
        let config = LogConfig {
            segment_bytes: 1_500,
            index_interval_bytes: 100,
            compact_enabled: is_compacted,
            ..LogConfig::default()
        };
        let mut disk = Self { files: FaultyFiles::new(), older: FaultyFiles::new(), config };
        for (numbers, start, high_watermark) in
            [(0..12, Offset(1), Offset(20)), (12..30, START, HIGH_WATERMARK)]
        {
            disk.older = copy_of(&disk.files);
            let Opened { directory, mut log, .. } = disk.open(TOPIC, OnDamage::Refuse).unwrap();
            if has_checksums {
                directory.use_checksums().unwrap();
            }
            for number in numbers.clone() {
                // Compaction leaves gaps, also before the first batch of a segment.
                let base = log.end_offset().plus(i64::from(is_compacted && number > 0 && number % 5 == 0));
                let bytes = batch(base, number / 10, 2, 200, Some((1, 2 * number))).bytes();
                let batches = [Batch::parse(&bytes).unwrap()];
                log.append_fetched(Acknowledged::BeforeSync, &batches, Offset(0), now_ms()).unwrap();
            }
            log.retention().advance_start_offset(start, now_ms()).unwrap();
            log.sync().unwrap();
            let closes = is_clean || numbers.start == 0;
            if closes {
                log.close().unwrap();
            }
            directory.write_checkpoints([(name(), CheckpointOffsets::of(&log, high_watermark))]).unwrap();
            if closes {
                directory.close_clean(numbers.end.into()).unwrap();
            }
        }
        disk
    }

    fn copy(&self) -> Self {
        Self { files: copy_of(&self.files), older: self.older.clone(), config: self.config.clone() }
    }

    fn open(&self, topic_id: Uuid, on_damage: OnDamage) -> Result<Opened, LogError> {
        let (directory, warnings) = (open_directory(&self.files).unwrap(), RefCell::new(Vec::new()));
        let warn = |warning: &str| warnings.borrow_mut().push(warning.to_owned());
        let (partition, config) = (&name(), &self.config);
        let request = LogRequest { partition, topic_id, config, on_damage, is_synced: false, warn: &warn };
        let (log, report) =
            directory.open_log(&Descriptors::new(self.files.shared(), 8), request, now_ms())?;
        Ok(Opened { directory, log, report, warnings: warnings.into_inner() })
    }

    /// False if this does not change the file.
    fn spoil(&self, path: &Path, how: Spoil) -> bool {
        let before = read_whole(&self.files, path).unwrap().unwrap();
        let after = match how {
            Spoil::Flip(position) => return self.files.flip(path, position, 1).is_ok(),
            Spoil::Cut => before[..before.len() / 2].to_vec(),
            Spoil::Empty => Vec::new(),
            Spoil::Older => read_whole(&self.older, path).unwrap().unwrap_or(before.clone()),
            Spoil::Remove => return self.files.remove_file(path).is_ok(),
            Spoil::Unreadable => return self.files.make_unreadable(path, 0).is_ok(),
        };
        write_atomically(&self.files, path, &after).unwrap();
        after != before
    }

    fn paths(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        self.files.paths().into_iter().filter(|path| is_wanted(path.to_str().unwrap())).collect()
    }

    fn segments(&self) -> Vec<PathBuf> {
        self.paths(|path| path.ends_with(".log") && !path.contains("-stray"))
    }

    /// Removes a segment with all its side files.
    fn remove_segment(&self, index: usize) {
        let stem = self.segments()[index].with_extension("");
        let paths = self.paths(|path| path.starts_with(stem.to_str().unwrap()));
        paths.iter().for_each(|path| self.files.remove_file(path).unwrap());
    }

    fn recovery_point(&self) -> Offset {
        open_directory(&self.files).unwrap().open_from(&name()).recovery_point
    }

    /// Checks that the only replica refuses to open at each start, and then does what `ottla-broker mend` does.
    fn accept_loss(&self, case: &str) {
        for _ in 0..2 {
            assert!(matches!(self.open(TOPIC, ONLY_REPLICA), Err(LogError::Damaged(_))), "{case}");
        }
        let found = examine(&self.files, &dir(), self.recovery_point()).unwrap();
        assert_eq!(found.holes.len(), 1, "{case}: {:?}", found.holes);
        mend(&self.files, &dir(), &found).unwrap();
    }

    fn is_damaged(&self) -> bool {
        matches!(self.open(TOPIC, OnDamage::Refuse), Err(LogError::Damaged(_)))
    }
}

/// What clients and other replicas can learn from a log.
fn view(log: &Log) -> String {
    let offsets = || (log.start_offset().0..log.end_offset().0).map(Offset);
    let first_batch = |offset| {
        let slice = log.read(offset, log.end_offset(), 1, true).unwrap();
        let mut bytes = vec![0; slice.len_bytes()];
        assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
        Batch::parse(&bytes).unwrap().header().base_offset
    };
    let by_time = |offset: Offset| {
        log.reader().find_by_timestamp(now_ms() + offset.0).unwrap().map(|found| found.offset)
    };
    let found: Vec<_> = offsets().map(|offset| (first_batch(offset), by_time(offset))).collect();
    let producers: Vec<_> = log.producers().batches().map(|header| header.base_offset).collect();
    format!("{:?} {found:?} {:?} {producers:?}", log.start_offset(), log.epochs())
}

#[test]
fn no_spoiled_side_file_changes_a_log() {
    let mut refused = BTreeSet::new();
    for (is_compacted, is_clean) in [(false, true), (true, true), (true, false)] {
        let disk = Disk::new(Setup { is_compacted, is_clean, ..CLEAN });
        let expected = view(&disk.copy().open(TOPIC, OnDamage::Refuse).unwrap().log);
        for path in disk.paths(|path| !path.ends_with(".log") && !path.ends_with("reserve")) {
            let size_bytes = read_whole(&disk.files, &path).unwrap().unwrap().len() as u64;
            // Among these is the last digit of a checkpoint, and the timestamp of an index's second entry.
            let flips = [size_bytes.saturating_sub(2), 0, 17, 18].map(Spoil::Flip);
            for how in [Spoil::Cut, Spoil::Empty, Spoil::Remove, Spoil::Older, Spoil::Unreadable]
                .into_iter()
                .chain(flips)
            {
                let (disk, case) = (disk.copy(), format!("{how:?} {}, clean: {is_clean}", path.display()));
                if !disk.spoil(&path, how) {
                    continue;
                }
                if let Err(error) = open_directory(&copy_with_faults(&disk, &path, how)) {
                    let name = path.file_name().unwrap().to_str().unwrap().to_owned();
                    assert!(error.to_string().contains(&name), "{case}: {error}");
                    refused.insert(name);
                    continue;
                }
                let opened =
                    disk.open(TOPIC, OnDamage::Refuse).unwrap_or_else(|error| panic!("{case}: {error}"));
                assert_eq!(view(&opened.log), expected, "{case}");
                assert!(
                    [Offset(0), HIGH_WATERMARK].contains(&opened.directory.high_watermark(&name())),
                    "{case}"
                );
                assert!([None, Some(30)].contains(&opened.directory.clean_broker_epoch()), "{case}");
            }
        }
    }
    assert_eq!(Vec::from_iter(refused), ["log-start-offset-checkpoint", "meta.properties"]);
}

/// A copy of a spoiled disk. An image has no faults.
fn copy_with_faults(disk: &Disk, path: &Path, how: Spoil) -> FaultyFiles {
    let copy = disk.copy();
    if matches!(how, Spoil::Flip(_) | Spoil::Unreadable) {
        copy.spoil(path, how);
    }
    copy.files
}

#[test]
fn a_time_index_that_is_cut_short_does_not_make_a_segment_look_older() {
    let config = LogConfig { index_interval_bytes: 1, ..LogConfig::default() };
    let disk = Disk { files: FaultyFiles::new(), older: FaultyFiles::new(), config };
    let Opened { directory, mut log, .. } = disk.open(TOPIC, OnDamage::Refuse).unwrap();
    for timestamp in [1, 2, 9, 3] {
        let mut builder = Builder::new(Compression::None).base_offset(log.end_offset());
        builder.append(timestamp, None, None, &[]).unwrap();
        let bytes = builder.finish().unwrap();
        log.append(&BatchHeader::parse(&bytes).unwrap(), &bytes[HEADER_BYTES..], now_ms()).unwrap();
    }
    log.close().unwrap();
    directory.close_clean(1).unwrap();
    drop(directory);
    assert!(disk.spoil(&disk.segments()[0].with_extension("timeindex"), Spoil::Cut));
    let found = disk.open(TOPIC, OnDamage::Refuse).unwrap().log.reader().find_by_timestamp(9).unwrap();
    assert_eq!(found.map(|found| found.offset), Some(Offset(2)));
}

#[test]
fn the_marker_of_an_earlier_clean_shutdown_does_not_skip_recovery() {
    let (disk, path) =
        (Disk::new(Setup { is_clean: false, ..CLEAN }), Path::new(DATA).join(".kafka_cleanshutdown"));
    write_atomically(&disk.files, &path, &read_whole(&disk.older, &path).unwrap().unwrap()).unwrap();
    assert!(!open_directory(&disk.files).unwrap().was_clean());
}

#[test]
fn an_edited_file_is_accepted_once_its_checksum_is_removed() {
    let (disk, path) = (Disk::new(CLEAN), Path::new(DATA).join("log-start-offset-checkpoint"));
    write_atomically(&disk.files, &path, b"0\n1\nt 0 5\n").unwrap();
    let refusal = open_directory(&disk.files).unwrap_err().to_string();
    assert!(refusal.contains("log-start-offset-checkpoint.*.crc"), "{refusal}");
    let checksums = || disk.paths(|path| path.contains("log-start") && path.ends_with(".crc"));
    disk.files.remove_file(&checksums()[0]).unwrap();
    let opened = disk.open(TOPIC, OnDamage::Refuse).unwrap();
    assert_eq!(opened.log.start_offset(), Offset(5));
    opened.directory.use_checksums().unwrap();
    assert_eq!(checksums().len(), 1);
}

#[test]
fn no_checksum_is_written_before_they_are_in_use() {
    let disk = Disk::new(UNCHECKED);
    assert_eq!(
        disk.paths(|path| path.ends_with(".crc") || path.contains("checksums")),
        [""; 0].map(PathBuf::from)
    );
}

#[test]
fn a_missing_outdated_or_unreadable_segment_is_damage() {
    for (is_compacted, is_clean) in [(false, true), (false, false), (true, true), (true, false)] {
        let disk = Disk::new(Setup { is_compacted, is_clean, ..CLEAN });
        let segments = disk.segments();
        let removed = (0..segments.len()).map(|index| (index, None));
        let cut = (0..segments.len()).map(|index| (index, Some(Spoil::Cut)));
        let others = [(2, Some(Spoil::Older)), (1, Some(Spoil::Empty)), (5, Some(Spoil::Unreadable))];
        for (index, how) in removed.chain(cut).chain(others) {
            let (disk, case) =
                (disk.copy(), format!("{how:?} {index}, compacted: {is_compacted}, clean: {is_clean}"));
            match how {
                Some(how) => assert!(disk.spoil(&segments[index], how), "{case}"),
                None => disk.remove_segment(index),
            }
            assert!(disk.is_damaged() && disk.is_damaged(), "{case}");
            // A follower keeps an intact beginning, or starts anew with the old log set aside.
            let Opened { log, report, directory, .. } = disk.open(TOPIC, OnDamage::Cut).unwrap();
            assert!(report.damage.is_some() && directory.fenced().is_none(), "{case}");
            assert_eq!(directory.strays().partitions == 1, log.end_offset() == Offset(0), "{case}");
            assert!(log.segment_count() <= index + 1 && log.start_offset() <= START, "{case}");
        }
    }
}

#[test]
fn a_missing_last_segment_is_damage_although_the_recovery_point_lags() {
    let disk = Disk::new(Setup { is_clean: false, ..CLEAN });
    open_directory(&disk.files).unwrap().lower_recovery_point(&name(), Offset(10)).unwrap();
    disk.remove_segment(5);
    assert!(disk.is_damaged());
}

/// A log that began later would make its followers delete their records.
#[test]
fn a_missing_segment_is_reported_and_mended_without_moving_the_start_of_the_log() {
    for is_compacted in [false, true] {
        let disk = Disk::new(Setup { is_compacted, ..CLEAN });
        let recovery_point = disk.recovery_point();
        assert_eq!(examine(&disk.files, &dir(), recovery_point).unwrap().holes, []);
        for index in 0..disk.segments().len() {
            let (disk, case) = (disk.copy(), format!("{index}, compacted: {is_compacted}"));
            disk.remove_segment(index);
            let found = examine(&disk.files, &dir(), recovery_point).unwrap();
            assert_eq!(found.holes.len(), 1, "{case}: {:?}", found.holes);
            mend(&disk.files, &dir(), &found).unwrap();
            let Opened { log, warnings, .. } = disk.open(TOPIC, ONLY_REPLICA).unwrap();
            assert_eq!((log.start_offset(), log.end_offset()), (START, recovery_point), "{case}");
            assert!(log.read(START, recovery_point, 1, true).unwrap().len_bytes() > 0, "{case}");
            assert_eq!(warnings, [""; 0], "{case}");
        }
    }
}

/// Otherwise a follower that has the records would not be elected.
#[test]
fn a_mended_log_with_other_replicas_does_not_claim_its_lost_end() {
    let disk = Disk::new(CLEAN);
    disk.remove_segment(5);
    mend(&disk.files, &dir(), &examine(&disk.files, &dir(), Offset(60)).unwrap()).unwrap();
    assert_eq!(disk.copy().open(TOPIC, ONLY_REPLICA).unwrap().log.end_offset(), Offset(60));
    let Opened { log, report, .. } = disk.open(TOPIC, OnDamage::Refuse).unwrap();
    assert_eq!((log.end_offset(), report.damage.map(|it| it.from)), (Offset(50), Some(Offset(50))));
}

#[test]
fn without_checksums_a_gap_or_an_index_without_its_segment_shows_a_loss() {
    for index in [0, 2] {
        let disk = Disk::new(UNCHECKED);
        disk.spoil(&disk.segments()[index], Spoil::Remove);
        assert!(disk.is_damaged(), "{index}");
    }
}

#[test]
fn the_only_replica_stays_closed_until_a_loss_is_accepted_and_assigns_no_offset_twice() {
    let crashed = Setup { is_clean: false, ..CLEAN };
    let compacted = [CLEAN, crashed].map(|setup| Setup { is_compacted: true, ..setup });
    for setup in [CLEAN, crashed, UNCHECKED].into_iter().chain(compacted) {
        for index in [0, 2, 5] {
            let disk = Disk::new(setup);
            let end = disk.recovery_point();
            disk.spoil(&disk.segments()[index], Spoil::Remove);
            disk.accept_loss(&format!("{index} of {setup:?}"));
            let Opened { log, warnings, .. } = disk.open(TOPIC, ONLY_REPLICA).unwrap();
            assert_eq!(
                (log.start_offset(), log.end_offset(), warnings),
                (START, end, Vec::new()),
                "{index} of {setup:?}"
            );
        }
    }
}

#[test]
fn a_missing_segment_is_suspected_without_opening_the_log() {
    let is_suspect = |disk: &Disk| open_directory(&disk.files).unwrap().may_lack_segments(&name());
    assert!(!is_suspect(&Disk::new(CLEAN)));
    for index in [0, 2, 5] {
        let disk = Disk::new(CLEAN);
        disk.remove_segment(index);
        assert!(is_suspect(&disk), "{index}");
    }
}

#[test]
fn the_only_replica_continues_after_the_offsets_of_a_lost_directory() {
    let disk = Disk::new(CLEAN);
    let end = disk.recovery_point();
    disk.files.remove_dir_all(&dir()).unwrap();
    disk.files.create_dir_all(&dir()).unwrap();
    assert!(open_directory(&disk.files).unwrap().may_lack_segments(&name()));
    let accepted = dir().join(ottla_storage::directory::ACCEPT_LOSS_FILE);
    disk.files.open(&accepted, ottla_storage::files::Open::Create).unwrap();
    for _ in 0..2 {
        let Opened { log, .. } = disk.open(TOPIC, ONLY_REPLICA).unwrap();
        assert_eq!((log.start_offset(), log.end_offset()), (end, end));
    }
}

#[test]
fn accepting_one_loss_does_not_accept_a_later_one_at_lower_offsets() {
    let disk = Disk::new(CLEAN);
    for index in [4, 2] {
        disk.spoil(&disk.segments()[index], Spoil::Remove);
        disk.accept_loss(&index.to_string());
        disk.open(TOPIC, ONLY_REPLICA).unwrap();
    }
}

#[test]
fn first_segments_that_are_in_the_bucket_are_not_lost() {
    let open = |disk: &Disk, end| disk.open(TOPIC, OnDamage::OnlyReplica { uploaded_end: Offset(end) });
    let disk = Disk::new(CLEAN);
    disk.remove_segment(1);
    let error = open(&disk, 20).err().unwrap().to_string();
    assert!(error.contains("remove this segment and all earlier ones"), "{error}");
    disk.remove_segment(0);
    assert!(matches!(open(&disk, 19), Err(LogError::Damaged(_))));
    let Opened { log, warnings, .. } = open(&disk, 20).unwrap();
    assert_eq!((log.start_offset(), warnings.len()), (Offset(20), 1));
}

#[test]
fn retention_that_was_never_checkpointed_is_no_damage() {
    let disk = Disk::new(CLEAN);
    let mut opened = disk.open(TOPIC, OnDamage::Refuse).unwrap();
    assert_eq!(opened.log.retention().advance_start_offset(Offset(20), now_ms()).unwrap().len(), 2);
    opened.log.retention().remove_deleted(i64::MAX).unwrap();
    drop(opened);
    assert_eq!(disk.open(TOPIC, OnDamage::Refuse).unwrap().log.start_offset(), Offset(20));
}

#[test]
fn a_partition_that_was_moved_by_hand_opens_in_its_new_log_directory() {
    let disk = Disk::new(CLEAN);
    let moved = Disk { files: FaultyFiles::new(), ..disk.copy() };
    open_directory(&moved.files).unwrap().use_checksums().unwrap();
    moved.files.create_dir_all(&dir()).unwrap();
    for path in disk.paths(|path| path.contains("/t-0/")) {
        write_atomically(&moved.files, &path, &read_whole(&disk.files, &path).unwrap().unwrap()).unwrap();
    }
    let Opened { log, warnings, .. } = moved.open(TOPIC, OnDamage::Refuse).unwrap();
    assert_eq!((log.end_offset(), warnings), (Offset(60), Vec::new()));
}

#[test]
fn a_damaged_topic_id_is_not_that_of_an_earlier_topic() {
    let path = dir().join("partition.metadata");
    for setup in [CLEAN, UNCHECKED] {
        let disk = Disk::new(setup);
        for position in 0..(PartitionMetadata { topic_id: TOPIC }).encode().len() as u64 {
            for (topic_id, end) in [(TOPIC, 60), (SUCCESSOR, 0)] {
                let disk = disk.copy();
                disk.spoil(&path, Spoil::Flip(position));
                let on_damage = if topic_id == TOPIC { OnDamage::Refuse } else { OnDamage::Cut };
                assert_eq!(
                    disk.open(topic_id, on_damage).unwrap().log.end_offset(),
                    Offset(end),
                    "{position}"
                );
                let named = PartitionMetadata::read(&disk.files, &dir()).unwrap();
                assert_eq!(named, (topic_id == TOPIC).then_some(PartitionMetadata { topic_id }));
            }
        }
    }
}

#[test]
fn the_checksum_decides_if_the_file_has_another_topics_id() {
    let disk = Disk::new(CLEAN);
    let other = PartitionMetadata { topic_id: SUCCESSOR }.encode();
    write_atomically(&disk.files, &dir().join("partition.metadata"), other.as_bytes()).unwrap();
    assert_eq!(disk.open(TOPIC, OnDamage::Refuse).unwrap().log.end_offset(), Offset(60));
}

#[test]
fn a_topic_id_that_cannot_be_recognized_makes_no_empty_leader() {
    let disk = Disk::new(UNCHECKED);
    disk.spoil(&dir().join("partition.metadata"), Spoil::Cut);
    assert!(disk.is_damaged());
    let Opened { log, warnings, .. } = disk.open(TOPIC, ONLY_REPLICA).unwrap();
    assert_eq!((log.end_offset(), warnings.len()), (Offset(60), 1));
}

#[test]
fn the_journal_is_replayed_into_a_log_with_a_damaged_topic_id() {
    let disk = Disk::new(CLEAN);
    let Opened { directory, mut log, .. } = disk.open(TOPIC, OnDamage::Refuse).unwrap();
    log.set_journal(directory.journal().clone());
    let next = batch(log.end_offset(), 2, 1, 1, None);
    log.append_as(Acknowledged::AfterSync, &next.header, &next.payload, now_ms()).unwrap();
    let ticket = log.journal_begin(directory.journal()).unwrap();
    assert!(JournalWrite::begin(directory.journal(), vec![ticket]).finish()[0].is_durable());
    let crashed = Disk { files: disk.files.crash_image(usize::MAX, Survival::SyncedOnly, 0), ..disk.copy() };
    let other = PartitionMetadata { topic_id: SUCCESSOR }.encode();
    write_atomically(&crashed.files, &dir().join("partition.metadata"), other.as_bytes()).unwrap();
    assert_eq!(crashed.open(TOPIC, OnDamage::Refuse).unwrap().log.end_offset(), Offset(61));
}
