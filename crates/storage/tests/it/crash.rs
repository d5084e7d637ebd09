//! Power losses at every operation of seeded runs: what was acknowledged as durable is there afterwards, contents equal,
//! offsets contiguous, epochs and producers as a replay says, and the log goes on.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, IoSlice, Write as _};
use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchHeader, Batches, HEADER_BYTES};
use ottla_storage::checkpoint::{read_whole, write_atomically};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{FaultyFiles, PAGE_BYTES, Survival};
use ottla_storage::files::{Files, Open};
use ottla_storage::log::{Acknowledged, Log, LogConfig, LogError, OnDamage, OpenFrom};
use ottla_test_support::by_tier;

use crate::committed;
use crate::crash_run;
use crate::crash_run::{Run, batch, dir, from_checkpoints, is_part_of, now_ms, read_log};

const STEPS: usize = 70;
/// What a segment in use goes on with.
const FILLER: u8 = 0xD6;
const IMAGES_PER_MOMENT: [(Survival, u64); 5] = [
    (Survival::All, 2),
    (Survival::SyncedOnly, 1),
    (Survival::Prefix, 1),
    (Survival::TornPrefix, 2),
    (Survival::AnyPages, 2),
];

fn open(image: &FaultyFiles, config: &LogConfig) -> Result<Log, LogError> {
    let descriptors = Descriptors::new(image.shared(), 4);
    let (log, report) = Log::open(&descriptors, dir(), config.clone(), from_checkpoints(image), now_ms())?;
    assert_eq!(report.warnings, [""; 0], "no crash leaves a wrong checksum");
    Ok(log)
}

/// The log after the power loss. Only where pages survive in any order may something stand behind a hole: that is refused where the hole
/// could be damage, and cut when asked for.
fn recover(image: &FaultyFiles, config: &LogConfig, survival: Survival, durable: Offset) -> (Log, bool) {
    match open(image, config) {
        Ok(log) => (log, false),
        Err(LogError::Damaged(range)) => {
            assert_eq!(survival, Survival::AnyPages, "{range}");
            assert!(range.from >= durable, "{range}, durable up to {durable}");
            assert!(range.until.is_some_and(|until| until > range.from), "{range}");
            let descriptors = Descriptors::new(image.shared(), 4);
            let from = from_checkpoints(image);
            let cut = Log::open_with(&descriptors, dir(), config.clone(), from, OnDamage::Cut, now_ms());
            (cut.unwrap().0, true)
        }
        Err(error) => panic!("{error}"),
    }
}

/// Recovers one image and compares it with the states that the moment allows. Returns whether it was damaged, and its aborted batches.
fn check_image(run: &Run, at: usize, image: &FaultyFiles, survival: Survival) -> (bool, usize) {
    let (before, after) = run.states_at(at);
    let durable = before.durable.min(after.durable);
    let (mut log, was_damaged) = recover(image, &run.config, survival, durable);
    assert!(log.end_offset() >= durable, "durable up to {durable}, recovered up to {}", log.end_offset());
    assert!(log.start_offset() >= before.promised_start, "deleted records are back");
    assert_eq!(log.durable_offset(), log.end_offset());
    let contents = read_log(&log);
    if let Err(not_before) = is_part_of(&log, &contents, before)
        && let Err(not_after) = is_part_of(&log, &contents, after)
    {
        panic!("neither before ({not_before}) nor after ({not_after})");
    }
    let aborted = committed::check(&mut log);
    // It goes on.
    let next = batch(log.end_offset(), 99, 3, 400, None);
    log.append(&next.header, &next.payload, now_ms()).unwrap();
    assert_eq!(log.sync().unwrap(), log.end_offset());
    let slice = log.read(next.header.base_offset, log.end_offset(), 1 << 20, true).unwrap();
    assert_eq!(slice.len_bytes(), HEADER_BYTES + next.payload.len());
    (was_damaged, aborted)
}

fn has_unsynced_roll(image: &FaultyFiles) -> bool {
    let entries = image.list(&dir()).unwrap_or_default();
    let has = |name: String| entries.iter().any(|entry| entry.name == name);
    entries
        .iter()
        .filter_map(|entry| entry.name.strip_suffix(".unsynced"))
        .any(|base| has(format!("{base}.log")))
}

#[test]
fn what_is_durable_survives_a_power_loss_at_any_moment() {
    let mut seen = HashSet::new();
    let mut by_survival: BTreeMap<Survival, usize> = BTreeMap::new();
    let mut by_operation: BTreeMap<String, usize> = BTreeMap::new();
    let (mut damaged, mut with_unsynced_rolls, mut with_aborts) = (0, 0, 0);
    let (images_min, unsynced_rolls_min, per_operation_min) = by_tier((1_000, 300, 2), (5_000, 2_000, 20));
    let runs = (0..by_tier(2, 12)).map(|seed| (seed, Run::new(seed, STEPS)));
    let rolling = (0..by_tier(1, 6)).map(|seed| (100 + seed, Run::with_unsynced_rolls(seed, STEPS)));
    for (seed, run) in runs.chain(rolling) {
        let history = run.files.history();
        for at in run.first_operation..=history.len() {
            for (survival, images) in IMAGES_PER_MOMENT {
                for image_seed in 0..images {
                    let image = run.files.crash_image(at, survival, image_seed);
                    if !seen.insert(image.content_hash()) {
                        continue;
                    }
                    with_unsynced_rolls += usize::from(has_unsynced_roll(&image));
                    let context = format!("seed {seed}, operation {at}, {survival:?}, image {image_seed}");
                    let checked = std::panic::catch_unwind(|| check_image(&run, at, &image, survival));
                    let Ok((was_damaged, aborted)) = checked else {
                        panic!("{context}: {}", run.describe(at));
                    };
                    damaged += usize::from(was_damaged);
                    with_aborts += usize::from(aborted > 0);
                    *by_survival.entry(survival).or_default() += 1;
                    let operation = history.get(at).map_or("end".to_owned(), |o| format!("{o:?}"));
                    *by_operation.entry(operation).or_default() += 1;
                }
            }
        }
    }
    // `cargo test` keeps what `println!` says to itself where a test passes.
    let mut told = io::stderr();
    writeln!(told, "{} distinct crash images", seen.len()).unwrap();
    writeln!(told, "{damaged} of them with whole batches behind a hole").unwrap();
    writeln!(told, "{with_unsynced_rolls} with a segment begun before the one before was synced").unwrap();
    writeln!(told, "{with_aborts} with aborted batches").unwrap();
    writeln!(told, "by what survived: {by_survival:?}").unwrap();
    writeln!(told, "by the operation that was next: {by_operation:?}").unwrap();
    assert!(seen.len() >= images_min, "{} images", seen.len());
    assert!(with_aborts >= images_min / 2, "{with_aborts} images with aborted batches");
    assert!(damaged > 0, "no image had a hole");
    assert!(with_unsynced_rolls >= unsynced_rolls_min, "{with_unsynced_rolls} images with unsynced rolls");
    for kind in ["Write", "Sync", "Rename", "Remove", "SetLen", "Create", "SyncDir"] {
        assert!(
            by_operation.get(kind).is_some_and(|&count| count > per_operation_min),
            "{kind}: {by_operation:?}"
        );
    }
}

#[test]
fn equal_seeds_make_equal_runs() {
    let (one, two, other) = (Run::new(5, STEPS), Run::new(5, STEPS), Run::new(6, STEPS));
    assert_eq!(one.files.history(), two.files.history());
    assert_eq!(one.files.content_hash(), two.files.content_hash());
    assert_ne!(one.files.content_hash(), other.files.content_hash());
    let image = |run: &Run| run.files.crash_image(100, Survival::AnyPages, 7).content_hash();
    assert_eq!(image(&one), image(&two));
}

/// The check above can fail: an image whose durable bytes were changed does not pass.
#[test]
fn a_lost_durable_byte_is_noticed() {
    let run = Run::new(1, 20);
    let at = run.files.operation_count();
    let (_, after) = run.states_at(at);
    assert!(after.durable > after.start);
    let image = run.files.crash_image(at, Survival::All, 0);
    let first = after.batches.iter().find(|batch| batch.header.last_offset() >= after.start).unwrap();
    let log = open(&image, &run.config).unwrap();
    let slice = log.read(first.header.base_offset.max(after.start), after.end, 100, true).unwrap();
    assert!(slice.len_bytes() > HEADER_BYTES);
    drop(log);
    // Flipped in whatever segment is the first.
    let name = image.list(&dir()).unwrap().into_iter().find(|e| e.name.ends_with(".log") && e.size_bytes > 0);
    image.flip(&dir().join(name.unwrap().name), 70, 1).unwrap();
    let outcome = std::panic::catch_unwind(|| check_image(&run, at, &image, Survival::All));
    assert!(outcome.is_err());
}

#[test]
fn a_full_disk_cuts_the_partial_batch_and_the_log_goes_on() {
    use ottla_storage::files::faulty::{Fault, Operation};
    let files = FaultyFiles::new();
    let mut log = open(&files, &LogConfig::default()).unwrap();
    let one = batch(Offset(0), 0, 2, 500, None);
    log.append(&one.header, &one.payload, now_ms()).unwrap();
    let two = batch(Offset(2), 0, 2, 500, None);
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: ".log".into(),
        after: 0,
        error: io::ErrorKind::StorageFull,
        written_bytes: 100,
    });
    assert!(matches!(log.append(&two.header, &two.payload, now_ms()), Err(LogError::NoSpace)));
    assert_eq!(log.end_offset(), Offset(2));
    files.heal();
    log.append(&two.header, &two.payload, now_ms()).unwrap();
    assert_eq!(log.sync().unwrap(), Offset(4));
    assert_eq!(read_log(&log), [one.bytes(), two.bytes()].concat());
}

/// Nothing but the name of a segment tells where a log begins that has no records.
#[test]
fn a_log_that_begins_empty_is_where_it_is_once_its_segment_is_on_disk() {
    use ottla_storage::files::faulty::{Fault, Operation};
    let files = FaultyFiles::new();
    files.create_dir_all(Path::new(crash_run::DATA)).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    let mut log = open(&files, &LogConfig::default()).unwrap();
    log.truncate_all_and_start_at(Offset(9), now_ms()).unwrap();
    for operation in [Operation::CreateDir, Operation::Create] {
        let (path_suffix, error) = (String::new(), io::ErrorKind::StorageFull);
        files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
        assert!(matches!(log.keep_start(), Err(LogError::NoSpace)), "{operation:?}");
        files.heal();
        assert_eq!((log.sync().unwrap(), log.segment_count()), (Offset(0), 0), "it has none yet");
    }
    log.keep_start().unwrap();
    assert_eq!(log.durable_offset(), Offset(0));
    assert_eq!(log.sync().unwrap(), Offset(9));
    let image = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    let log = open(&image, &LogConfig::default()).unwrap();
    assert_eq!((log.start_offset(), log.end_offset()), (Offset(9), Offset(9)));
}

/// Its first batch finds out whether there is any.
#[test]
fn a_log_is_emptied_without_room() {
    use ottla_storage::files::faulty::{Fault, Operation};
    let files = FaultyFiles::new();
    let mut log = open(&files, &LogConfig::default()).unwrap();
    let one = batch(Offset(0), 0, 2, 500, None);
    log.append(&one.header, &one.payload, now_ms()).unwrap();
    let (path_suffix, error) = (String::new(), io::ErrorKind::StorageFull);
    files.fail(Fault { operation: Operation::Create, path_suffix, after: 0, error, written_bytes: 0 });
    log.truncate_all_and_start_at(Offset(7), now_ms()).unwrap();
    let next = batch(Offset(7), 0, 2, 500, None);
    assert!(matches!(log.append(&next.header, &next.payload, now_ms()), Err(LogError::NoSpace)));
    files.heal();
    log.append(&next.header, &next.payload, now_ms()).unwrap();
    assert_eq!(log.sync().unwrap(), Offset(9));
    assert_eq!(read_log(&log), next.bytes());
}

#[test]
fn a_failed_sync_or_write_fences_the_log_for_ever() {
    use ottla_storage::files::faulty::{Fault, Operation};
    for operation in [Operation::Sync, Operation::Write] {
        let files = FaultyFiles::new();
        let mut log = open(&files, &LogConfig::default()).unwrap();
        let one = batch(Offset(0), 0, 2, 500, None);
        log.append(&one.header, &one.payload, now_ms()).unwrap();
        let durable = log.sync().unwrap();
        let two = batch(Offset(2), 0, 2, 500, None);
        files.fail(Fault {
            operation,
            path_suffix: ".log".into(),
            after: 0,
            error: io::ErrorKind::Other,
            written_bytes: 10,
        });
        let failed = log.append(&two.header, &two.payload, now_ms()).and_then(|()| log.sync());
        assert!(matches!(failed, Err(LogError::Failed(_))), "{failed:?}");
        files.heal();
        assert!(matches!(log.append(&two.header, &two.payload, now_ms()), Err(LogError::Failed(_))));
        assert_eq!(log.durable_offset(), durable);
        assert_eq!(read_log(&log)[..one.bytes().len()], one.bytes());
    }
}

#[test]
fn a_read_error_is_not_damage() {
    use ottla_storage::files::faulty::{Fault, Operation};
    let files = FaultyFiles::new();
    let mut log = open(&files, &LogConfig::default()).unwrap();
    let one = batch(Offset(0), 0, 2, 500, None);
    log.append(&one.header, &one.payload, now_ms()).unwrap();
    log.sync().unwrap();
    drop(log);
    files.fail(Fault {
        operation: Operation::Read,
        path_suffix: ".log".into(),
        after: 0,
        error: io::ErrorKind::Other,
        written_bytes: 0,
    });
    let hash = files.content_hash();
    assert!(matches!(open(&files, &LogConfig::default()), Err(LogError::Io { .. })));
    files.heal();
    assert_eq!(files.content_hash(), hash);
    assert_eq!(open(&files, &LogConfig::default()).unwrap().end_offset(), Offset(2));
}

/// Appends three batches, changes the file behind the log's back, and opens it.
fn opened_after(recovery_point: i64, change: impl FnOnce(&FaultyFiles, &Path, u64)) -> Result<Log, LogError> {
    let files = FaultyFiles::new();
    let mut log = open(&files, &LogConfig::default()).unwrap();
    for i in 0..3 {
        let one = batch(Offset(i * 2), 0, 2, 500, None);
        log.append(&one.header, &one.payload, now_ms()).unwrap();
    }
    log.sync().unwrap();
    let size = log.size_bytes();
    drop(log);
    change(&files, &dir().join("00000000000000000000.log"), size);
    let from = ottla_storage::log::OpenFrom { recovery_point: Offset(recovery_point), ..Default::default() };
    let descriptors = Descriptors::new(files.shared(), 4);
    Log::open(&descriptors, dir(), LogConfig::default(), from, now_ms()).map(|(log, _)| log)
}

fn write(files: &FaultyFiles, path: &Path, position: u64, bytes: &[u8]) {
    let file = files.open(path, Open::ReadWrite).unwrap();
    file.write_all_at(&mut [IoSlice::new(bytes)], position).unwrap();
}

#[test]
fn damage_is_cut_only_at_the_end_above_the_recovery_point() {
    let flip_last = |files: &FaultyFiles, path: &Path, size: u64| files.flip(path, size - 3, 4).unwrap();
    let flip_middle = |files: &FaultyFiles, path: &Path, size: u64| files.flip(path, size / 2, 4).unwrap();
    let shorten = |files: &FaultyFiles, path: &Path, size: u64| {
        files.open(path, Open::ReadWrite).unwrap().set_len(size / 3 * 2).unwrap();
    };
    let garbage = |files: &FaultyFiles, path: &Path, size: u64| write(files, path, size, &[2; 300]);
    assert_eq!(opened_after(4, flip_last).unwrap().end_offset(), Offset(4));
    assert_eq!(opened_after(6, garbage).unwrap().end_offset(), Offset(6));
    assert_eq!(opened_after(4, shorten).unwrap().end_offset(), Offset(4));
    let expect_damage = |outcome: Result<Log, LogError>, from: i64, until: Option<i64>| match outcome {
        Err(LogError::Damaged(range)) => {
            assert_eq!((range.from, range.until), (Offset(from), until.map(Offset)))
        }
        other => panic!("{other:?}"),
    };
    expect_damage(opened_after(6, flip_last), 4, None);
    expect_damage(opened_after(6, shorten), 4, None);
    expect_damage(opened_after(0, flip_middle), 2, Some(4));
    // By its header the second batch goes on beyond the log's end, behind which there is filler.
    let lengthen = |files: &FaultyFiles, path: &Path, size: u64| {
        write(files, path, size, &[FILLER; 4096]);
        write(files, path, size / 3 + 8, &[0x40]);
    };
    expect_damage(opened_after(0, lengthen), 2, Some(4));
}

/// A page that was never written reads as zeros or as filler, and no sync has covered what stands behind it.
#[test]
fn a_page_that_was_not_written_ends_the_log_above_the_recovery_point() {
    // In halves of a batch.
    let opened_with = |byte, halves: std::ops::Range<u64>, recovery_point| {
        opened_after(recovery_point, |files, path, size| {
            let blank = vec![byte; ((halves.end - halves.start) * size / 6) as usize];
            write(files, path, halves.start * size / 6, &blank);
        })
    };
    for byte in [0, FILLER] {
        let opened_without = |halves, recovery_point| opened_with(byte, halves, recovery_point);
        assert_eq!(opened_without(2..4, 2).unwrap().end_offset(), Offset(2), "the second batch");
        assert_eq!(opened_without(2..3, 0).unwrap().end_offset(), Offset(2), "its header");
        assert_eq!(opened_without(1..3, 0).unwrap().end_offset(), Offset(0), "from the first batch on");
        assert!(matches!(opened_without(2..4, 4), Err(LogError::Damaged(_))), "it was on disk");
    }
    let among_records = opened_with(0, 3..4, 0);
    assert!(matches!(among_records, Err(LogError::Damaged(_))), "as a producer may have sent them");
    let last_sector = |files: &FaultyFiles, path: &Path, size: u64| {
        let end = size / 3 * 2;
        let from = end / PAGE_BYTES * PAGE_BYTES;
        assert!(from > size / 2 && end - from > 16, "it lies among the records");
        write(files, path, from, &vec![FILLER; (end - from) as usize]);
    };
    assert_eq!(opened_after(0, last_sector).unwrap().end_offset(), Offset(2), "as no producer sends it");
}

/// Two segments of three batches; what the first one's end lacks is a loss only if the second had counted as durable.
#[test]
fn a_hole_before_a_segment_that_was_never_durable_is_an_end() {
    for is_synced in [false, true] {
        let files = FaultyFiles::new();
        let config = LogConfig::default();
        let mut log = open(&files, &config).unwrap();
        for i in 0..6 {
            if i == 3 {
                log.roll().unwrap();
            }
            let one = batch(Offset(i * 2), 0, 2, 500, None);
            log.append(&one.header, &one.payload, now_ms()).unwrap();
        }
        let size_bytes = log.size_bytes();
        if is_synced {
            assert_eq!(log.sync().unwrap(), Offset(12));
        }
        drop(log);
        assert_eq!(has_unsynced_roll(&files), !is_synced);
        let first = dir().join("00000000000000000000.log");
        files.open(&first, Open::ReadWrite).unwrap().set_len(size_bytes / 3).unwrap();
        match open(&files, &config) {
            Ok(log) => {
                assert!(!is_synced);
                assert_eq!((log.end_offset(), log.segment_count()), (Offset(4), 1));
                assert!(files.list(&dir()).unwrap().iter().all(|entry| !entry.name.ends_with(".unsynced")));
            }
            Err(LogError::Damaged(range)) => {
                assert!(is_synced, "{range}");
                assert_eq!((range.from, range.until), (Offset(4), Some(Offset(6))));
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// Neither where nobody syncs nor after a crash: there may be thousands of logs.
#[test]
fn index_entries_do_not_gather_in_memory() {
    let files = FaultyFiles::new();
    let config = LogConfig { index_interval_bytes: 0, ..LogConfig::default() };
    let mut log = open(&files, &config).unwrap();
    let mut written = Vec::new();
    for i in 0..1_300 {
        let one = batch(Offset(i), 0, 1, 10, None);
        log.append(&one.header, &one.payload, now_ms()).unwrap();
        written.extend(one.bytes());
    }
    drop(log);
    let index = |extension: &str| {
        let path = dir().join(format!("00000000000000000000.{extension}"));
        files.open(&path, Open::ReadWrite).unwrap()
    };
    let sizes = || ["index", "timeindex"].map(|extension| index(extension).size_bytes().unwrap());
    let [offsets, times] = sizes();
    assert!(offsets >= 1_000 * 8 && times >= 1_000 * 12, "{offsets} and {times} bytes");
    index("index").set_len(0).unwrap();
    index("timeindex").set_len(0).unwrap();
    let log = open(&files, &config).unwrap();
    assert_eq!(sizes(), [offsets, times]);
    assert!(read_log(&log) == written);
}

/// A roll is for a ticket to sync: appends only write.
#[test]
fn appends_never_sync() {
    use ottla_storage::files::faulty::Operation;
    let files = FaultyFiles::new();
    files.create_dir_all(Path::new(crash_run::DATA)).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    let before = files.operation_count();
    let config = LogConfig { segment_bytes: 3_000, ..LogConfig::default() };
    let mut log = open(&files, &config).unwrap();
    for i in 0..40 {
        let one = batch(Offset(i * 2), i as i32 / 7, 2, 500, Some((5, i as i32 * 2)));
        log.append(&one.header, &one.payload, now_ms()).unwrap();
    }
    assert!(log.segment_count() > 5);
    let is_sync = |operation: &Operation| matches!(operation, Operation::Sync | Operation::SyncDir);
    assert_eq!(files.history()[before..].iter().filter(|operation| is_sync(operation)).count(), 0);
    assert_eq!(log.sync().unwrap(), Offset(80));
    let image = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    assert_eq!(open(&image, &config).unwrap().end_offset(), Offset(80));
}

/// A process was killed when it had begun a segment: nothing of it was synced, its name neither.
#[test]
fn the_first_records_of_a_segment_bring_its_name_to_disk() {
    let files = FaultyFiles::new();
    files.create_dir_all(Path::new(crash_run::DATA)).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    let config = LogConfig::default();
    let append = |log: &mut Log| {
        let one = batch(log.end_offset(), 0, 2, 500, None);
        log.append(&one.header, &one.payload, now_ms()).unwrap();
        log.sync().unwrap()
    };
    let mut log = open(&files, &config).unwrap();
    append(&mut log);
    log.roll().unwrap();
    let recovery_point = append(&mut log);
    log.roll().unwrap();
    let killed = files.crash_image(files.operation_count(), Survival::All, 0);
    let from = OpenFrom { recovery_point, ..OpenFrom::default() };
    let descriptors = Descriptors::new(killed.shared(), 4);
    let mut log = Log::open(&descriptors, dir(), config.clone(), from, now_ms()).unwrap().0;
    assert_eq!((log.segment_count(), log.end_offset()), (3, recovery_point));
    let durable = append(&mut log);
    let lost_power = killed.crash_image(killed.operation_count(), Survival::SyncedOnly, 0);
    assert_eq!(open(&lost_power, &config).unwrap().end_offset(), durable);
}

/// A segment that could not be begun leaves no mark that a later one of its name would bear, and none begins for which there is no mark.
#[test]
fn a_roll_without_room_leaves_no_mark() {
    use ottla_storage::files::faulty::{Fault, Operation};
    for path_suffix in ["2.log", "2.unsynced"] {
        let files = FaultyFiles::new();
        let mut log = open(&files, &LogConfig::default()).unwrap();
        let one = batch(Offset(0), 0, 2, 500, None);
        log.append(&one.header, &one.payload, now_ms()).unwrap();
        files.fail(Fault {
            operation: Operation::Create,
            path_suffix: path_suffix.into(),
            after: 0,
            error: io::ErrorKind::StorageFull,
            written_bytes: 0,
        });
        assert!(matches!(log.roll(), Err(LogError::NoSpace)), "{path_suffix}");
        files.heal();
        assert_eq!(log.sync().unwrap(), Offset(2));
        log.roll().unwrap();
        assert!(!has_unsynced_roll(&files));
    }
}

/// What is on disk under names that may not be is not durable yet, and nothing is lost.
#[test]
fn a_sync_without_a_file_descriptor_for_the_directory_is_ended_by_the_next() {
    let files = FaultyFiles::new();
    files.create_dir_all(Path::new(crash_run::DATA)).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    let mut log = open(&files, &LogConfig::default()).unwrap();
    let one = batch(Offset(0), 0, 2, 500, None);
    log.append(&one.header, &one.payload, now_ms()).unwrap();
    files.set_open_max(0);
    assert!(log.sync().unwrap_err().is_out_of_files());
    assert_eq!((log.durable_offset(), log.fenced()), (Offset(0), None));
    files.set_open_max(usize::MAX);
    assert_eq!(log.sync().unwrap(), Offset(2));
    let image = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    assert_eq!(open(&image, &LogConfig::default()).unwrap().end_offset(), Offset(2));
}

/// Files with unsynced data stay open: a log that has none waits when there are as many as may be open.
#[test]
fn only_so_many_logs_have_unsynced_data() {
    let files = FaultyFiles::new();
    let descriptors = Descriptors::new(files.shared(), 1);
    let mut logs = ["a-0", "b-0"].map(|name| {
        let (dir, from) = (dir().with_file_name(name), OpenFrom::default());
        Log::open(&descriptors, dir, LogConfig::default(), from, now_ms()).unwrap().0
    });
    let append = |log: &mut Log| {
        let one = batch(log.end_offset(), 0, 2, 500, None);
        log.append(&one.header, &one.payload, now_ms())
    };
    append(&mut logs[0]).unwrap();
    append(&mut logs[0]).unwrap();
    assert!(logs[0].is_crowded());
    assert!(append(&mut logs[1]).unwrap_err().is_out_of_files());
    logs[0].sync().unwrap();
    append(&mut logs[1]).unwrap();
}

/// Where gaps are lawful stands in a file whose later versions must not be taken for "everywhere".
#[test]
fn the_note_of_lawful_gaps_has_a_version() {
    let (files, config) = (FaultyFiles::new(), LogConfig::default());
    let mut log = open(&files, &config).unwrap();
    for base_offset in [0, 9] {
        let bytes = batch(Offset(base_offset), 0, 2, 500, None).bytes();
        let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
        log.append_fetched(Acknowledged::BeforeSync, &batches, Offset(0), now_ms()).unwrap();
    }
    log.sync().unwrap();
    drop(log);
    let note = dir().join("compacted-below");
    assert_eq!(read_whole(&files, &note).unwrap().unwrap(), b"0\n9\n");
    let open_with = |text: &str| {
        write_atomically(&files, &note, text.as_bytes()).unwrap();
        open(&files, &config).map(|log| log.end_offset())
    };
    assert_eq!(open_with("9\n").unwrap(), Offset(11), "as it was written at first");
    assert!(matches!(open_with("0\n8\n"), Err(LogError::Damaged(_))));
    let refused = open_with("1\n9\n").unwrap_err().to_string();
    assert!(refused.contains("unknown version 1: "), "{refused}");
}

/// The base offset is outside the checksum: only its neighbours show that it is wrong.
#[test]
fn a_wrong_base_offset_is_damage_wherever_it_stands() {
    let size_of_one = batch(Offset(0), 0, 2, 500, None).bytes().len() as u64;
    for compact_enabled in [false, true] {
        for index in 0..3 {
            for (byte, mask) in [(7, 1), (7, 2), (7, 0x40), (6, 0x10), (5, 0x55), (3, 0x40), (0, 0x80)] {
                let files = FaultyFiles::new();
                let config = LogConfig { compact_enabled, ..LogConfig::default() };
                let mut log = open(&files, &config).unwrap();
                for i in 0..3 {
                    let one = batch(Offset(i * 2), 0, 2, 500, None);
                    log.append(&one.header, &one.payload, now_ms()).unwrap();
                }
                log.sync().unwrap();
                drop(log);
                files
                    .flip(&dir().join("00000000000000000000.log"), index * size_of_one + byte, mask)
                    .unwrap();
                let hash = files.content_hash();
                let context =
                    format!("batch {index}, byte {byte}, mask {mask}, compacted: {compact_enabled}");
                for clean in [false, true].into_iter().filter(|_| index == 2) {
                    let from = OpenFrom { clean, recovery_point: Offset(6), ..from_checkpoints(&files) };
                    let opened = Log::open(
                        &Descriptors::new(files.shared(), 4),
                        dir(),
                        config.clone(),
                        from,
                        now_ms(),
                    );
                    assert!(matches!(opened, Err(LogError::Damaged(_))), "{context}, clean: {clean}");
                }
                match open(&files, &config) {
                    Err(LogError::Damaged(_)) => assert_eq!(files.content_hash(), hash, "{context}"),
                    // A gap, as compaction leaves: neither a neighbour nor a recovery point contradicts it.
                    Ok(log) => {
                        assert!(compact_enabled && index == 2 && log.end_offset() > Offset(6), "{context}")
                    }
                    Err(error) => panic!("{context}: {error}"),
                }
            }
        }
    }
}

#[test]
fn headers_survive_encoding() {
    let one = batch(Offset(7), 3, 2, 100, Some((5, 0)));
    assert_eq!(BatchHeader::parse(&one.bytes()).unwrap(), one.header);
}
