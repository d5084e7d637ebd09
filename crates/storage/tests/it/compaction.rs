//! Compaction of random logs against a model that knows every record, and of what the model does not say: sizes, gaps in logs
//! of another policy, bounded tables, what a reader holds.

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression, HEADER_BYTES};
use ottla_storage::compaction::{Cleaning, CleaningError, ThrottleFn};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{Fault, Operation};
use ottla_storage::files::{Files as _, Open};
use ottla_storage::log::{Acknowledged, Log, LogConfig, LogError, first_records};
use ottla_storage::producers::{ACTIVE_MS, SequenceCheck};

use crate::compaction_run;
use crate::compaction_run::{Driver, START_MS, config, dir, from_checkpoints, open, read_all};

const SEEDS: u64 = 80;
const STEPS: usize = 400;

#[test]
fn a_reader_sees_the_last_value_of_every_key_whatever_happens() {
    let (mut cleanings, mut replaced, mut kept, mut records) = (0, 0, 0, 0);
    for seed in 0..SEEDS {
        // A small table every other time: several passes.
        let mut driver = Driver::new(seed, config(), if seed % 2 == 0 { 1 << 20 } else { 0 });
        for _ in 0..STEPS {
            driver.step();
        }
        driver.log.sync().unwrap();
        driver.clean();
        let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            check_ends(&driver);
            driver.model.check(&driver.log, driver.now_ms);
            driver.model.check_lookups(&driver.log, &mut driver.random);
            check_reopened(&driver);
        }));
        assert!(checked.is_ok(), "seed {seed}");
        cleanings += driver.cleanings;
        replaced += driver.stats.replaced_bytes;
        kept += driver.stats.kept_bytes;
        records += driver.model.records.len();
    }
    println!("{records} records in {SEEDS} logs, {cleanings} cleanings, {replaced} bytes became {kept}");
    assert!(cleanings > 400 && kept < replaced * 2 / 3);
}

/// The last batch of a closed segment says where the next one begins, also where all its records are gone: recovery tells by
/// it which segments a swap replaces.
fn check_ends(driver: &Driver) {
    let entries = driver.files.list(&dir()).unwrap();
    let names: Vec<&str> = entries.iter().filter_map(|entry| entry.name.strip_suffix(".log")).collect();
    for pair in names.windows(2) {
        let file = driver.files.open(&dir().join(format!("{}.log", pair[0])), Open::Read).unwrap();
        let mut bytes = vec![0; usize::try_from(file.size_bytes().unwrap()).unwrap()];
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
        let last = Batches::new(&bytes).last().expect("a closed segment is never empty").unwrap();
        assert_eq!(last.header().next_offset().0, pair[1].parse::<i64>().unwrap(), "after {}", pair[0]);
    }
}

/// After a crash of the process: also with snapshots gone, from the start, and under the policy `delete`.
fn check_reopened(driver: &Driver) {
    use ottla_storage::files::Files as _;
    use ottla_storage::files::faulty::Survival;
    for (without_snapshots, compact_enabled) in [(false, true), (true, true), (true, false)] {
        let files = driver.files.crash_image(driver.files.operation_count(), Survival::All, 0);
        if without_snapshots {
            for entry in files.list(&compaction_run::dir()).unwrap() {
                if entry.name.ends_with(".snapshot") {
                    files.remove_file(&compaction_run::dir().join(entry.name)).unwrap();
                }
            }
            // Everything is read.
            drop(files.remove_file(std::path::Path::new("/data/recovery-point-offset-checkpoint")));
        }
        let config = ottla_storage::log::LogConfig { compact_enabled, ..driver.config.clone() };
        let log = open(&files, &config).unwrap();
        assert_eq!(log.end_offset(), driver.log.end_offset());
        driver.model.check(&log, driver.now_ms);
        let state = |log: &ottla_storage::log::Log| {
            let producers = log.producers().iter();
            producers
                .map(|p| (p.producer_id, p.epoch, p.last_sequence, p.transaction_first_offset.is_some()))
                .collect::<Vec<_>>()
        };
        assert_eq!(state(&log), state(&driver.log), "snapshots gone: {without_snapshots}");
    }
}

/// A log of some twenty segments, all on disk.
fn filled(seed: u64, config: LogConfig) -> Driver {
    let mut driver = Driver::new(seed, LogConfig { segment_bytes: 1_000, ..config }, 1 << 20);
    (0..120).for_each(|_| driver.append());
    driver.end_transactions();
    driver.log.sync().unwrap();
    driver
}

fn left_behind(driver: &Driver) -> Vec<String> {
    let names = driver.files.list(&dir()).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.contains(".cleaned") || name.contains(".swap")).collect()
}

fn prepared(driver: &Driver) -> Cleaning {
    let plan =
        driver.log.planner().plan_cleaning(driver.log.durable_offset(), driver.now_ms).unwrap().unwrap();
    Cleaning::prepare(plan, &driver.options, &mut |_| true).unwrap()
}

#[test]
fn a_reader_goes_on_reading_the_segment_that_was_replaced() {
    let mut driver = filled(3, config());
    let slice = driver.log.read(Offset(0), driver.log.end_offset(), 1 << 20, true).unwrap();
    let read = || {
        let mut bytes = vec![0; slice.len_bytes()];
        assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
        bytes
    };
    let before = read();
    assert!(driver.clean().unwrap().kept_bytes < before.len() as u64 * 10);
    driver.log.retention().remove_deleted(driver.now_ms).unwrap();
    assert_eq!(read(), before);
    driver.model.check(&driver.log, driver.now_ms);
}

#[test]
fn small_segments_become_one_and_none_grows_too_large() {
    let mut driver = filled(3, config());
    driver.clean();
    let before = driver.log.segment_count();
    let close_one = |driver: &mut Driver| {
        driver.append();
        driver.end_transactions();
        driver.log.roll().unwrap();
        driver.append();
        driver.end_transactions();
        driver.log.sync().unwrap();
    };
    close_one(&mut driver);
    driver.clean();
    let after = driver.log.segment_count();
    assert!(after < before, "{before} segments became {after}");
    driver.config.segment_bytes = 1 << 20;
    driver.log.set_config(driver.config.clone());
    close_one(&mut driver);
    driver.clean();
    let sizes = driver.files.list(&dir()).unwrap().into_iter().filter(|entry| entry.name.ends_with(".log"));
    assert_eq!(sizes.count(), 2, "one cleaned and the active one");
    driver.model.check(&driver.log, driver.now_ms);
}

/// What happens to the log between copy and swap.
type Meanwhile = fn(&mut Log, i64);

#[test]
fn a_log_that_changes_meanwhile_is_left_as_it_is() {
    let cases: [(&str, Meanwhile); 3] = [
        ("truncated", |log, now_ms| log.truncate_to(log.end_offset().plus(-2), now_ms).unwrap()),
        ("deleted", |log, now_ms| {
            let end = log.end_offset();
            log.retention().advance_start_offset(end, now_ms).unwrap();
        }),
        ("emptied", |log, now_ms| log.truncate_all_and_start_at(Offset(5_000), now_ms).unwrap()),
    ];
    for (what, meanwhile) in cases {
        let mut driver = filled(5, config());
        let mut cleaning = prepared(&driver);
        let copied = cleaning.copy(0, &mut |_| true).unwrap();
        meanwhile(&mut driver.log, driver.now_ms);
        let before = read_all(&driver.log).len();
        let swapped = cleaning.swap(&mut driver.log.cleaner(), 0, copied);
        assert!(matches!(swapped, Err(CleaningError::Stale)), "{what}: {swapped:?}");
        assert_eq!(left_behind(&driver), Vec::<String>::new(), "{what}");
        assert_eq!(read_all(&driver.log).len(), before, "{what}");
    }
}

#[test]
fn what_retention_leaves_of_a_group_is_cleaned_all_the_same() {
    let mut driver = filled(5, config());
    driver.config.segment_bytes = 1 << 20;
    driver.log.set_config(driver.config.clone());
    let mut cleaning = prepared(&driver);
    assert_eq!(cleaning.group_count(), 1);
    let copied = cleaning.copy(0, &mut |_| true).unwrap();
    assert!(!cleaning.leave_out_removed(&driver.log.cleaner(), 0));
    let middle = driver.log.segment_start(Offset(driver.log.end_offset().0 / 2));
    driver.log.retention().advance_start_offset(middle, driver.now_ms).unwrap();
    let swapped = cleaning.swap(&mut driver.log.cleaner(), 0, copied);
    assert!(matches!(swapped, Err(CleaningError::Stale)), "{swapped:?}");
    assert!(cleaning.leave_out_removed(&driver.log.cleaner(), 0));
    let copied = cleaning.copy(0, &mut |_| true).unwrap();
    cleaning.swap(&mut driver.log.cleaner(), 0, copied).unwrap();
    cleaning.sync_names().unwrap();
    cleaning.finish(&mut driver.log.cleaner());
    driver.note_reached();
    assert_eq!((driver.log.start_offset(), driver.log.segment_count()), (middle, 2));
    driver.model.check(&driver.log, driver.now_ms);
}

/// As long as they are open, what was removed takes its room.
#[test]
fn the_files_of_a_replaced_segment_are_closed_before_the_cleaning_is_over() {
    let mut driver = filled(3, config());
    let descriptors = Descriptors::new(driver.files.shared(), 1_000);
    let from = from_checkpoints(&driver.files);
    driver.log = Log::open(&descriptors, dir(), driver.config.clone(), from, START_MS).unwrap().0;
    let mut cleaning = prepared(&driver);
    let copied = cleaning.copy(0, &mut |_| true).unwrap();
    cleaning.swap(&mut driver.log.cleaner(), 0, copied).unwrap();
    let before = descriptors.open_count();
    cleaning.sync_names().unwrap();
    assert!(descriptors.open_count() < before);
}

/// A follower whose leader has cleaned more than is cleaned here.
#[test]
fn gaps_that_a_log_gets_while_it_is_read_for_a_cleaning_stay_lawful() {
    let mut driver = filled(5, config());
    let plan =
        driver.log.planner().plan_cleaning(driver.log.durable_offset(), driver.now_ms).unwrap().unwrap();
    let behind_gap = driver.log.end_offset().plus(5);
    let mut builder = Builder::new(Compression::None).base_offset(behind_gap).leader_epoch(LeaderEpoch(1));
    builder.append(driver.now_ms, Some(b"k"), Some(b"v"), &[]).unwrap();
    let bytes = builder.finish().unwrap();
    let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
    driver.log.append_fetched(Acknowledged::BeforeSync, &batches, Offset(0), driver.now_ms).unwrap();
    driver.log.sync().unwrap();
    drop(Cleaning::prepare(plan, &driver.options, &mut |_| true).unwrap());
    let config = LogConfig { compact_enabled: false, ..driver.config.clone() };
    assert_eq!(open(&driver.files, &config).unwrap().end_offset(), behind_gap.plus(1));
}

/// Reads the dirty part and writes the first segment.
fn begin(driver: &Driver, throttle: &mut ThrottleFn<'_>) -> Result<(), CleaningError> {
    let plan =
        driver.log.planner().plan_cleaning(driver.log.durable_offset(), driver.now_ms).unwrap().unwrap();
    let mut cleaning = Cleaning::prepare(plan, &driver.options, throttle)?;
    let copied = cleaning.copy(0, throttle)?;
    cleaning.discard(copied);
    Ok(())
}

/// Who deletes a topic, or stops the broker, waits for it.
#[test]
fn a_cleaning_can_be_stopped_from_the_first_header_on() {
    let driver = filled(7, config());
    let plan =
        driver.log.planner().plan_cleaning(driver.log.durable_offset(), driver.now_ms).unwrap().unwrap();
    let before = driver.files.read_count();
    let stopped = Cleaning::prepare(plan, &driver.options, &mut |_| false);
    assert!(matches!(stopped, Err(CleaningError::Stopped)), "{stopped:?}");
    assert_eq!(driver.files.read_count() - before, 1);
}

#[test]
fn a_stopped_cleaning_leaves_nothing_and_can_begin_anew() {
    let mut questions = 0;
    let mut count = |_| {
        questions += 1;
        true
    };
    begin(&filled(7, config()), &mut count).unwrap();
    // In the passes over headers and over keys, and in the copy, which the last one is of.
    for after in (1..questions).step_by(questions / 12).chain([questions]) {
        let mut driver = filled(7, config());
        let before = read_all(&driver.log).len();
        let mut left = after;
        let mut throttle = |_| {
            left -= 1;
            left > 0
        };
        let stopped = begin(&driver, &mut throttle);
        assert!(matches!(stopped, Err(CleaningError::Stopped)), "{after}: {stopped:?}");
        assert_eq!(left_behind(&driver), Vec::<String>::new());
        assert_eq!(read_all(&driver.log).len(), before);
        driver.clean();
        driver.model.check(&driver.log, driver.now_ms);
    }
}

/// Each file operation of a cleaning fails once: before the swap is decided the log goes on as it was, after that it is fenced, and
/// opening it anew finishes the swap.
#[test]
fn a_failing_disk_ends_a_cleaning_without_loss() {
    let mut fenced = 0;
    for operation in
        [Operation::Create, Operation::Write, Operation::Sync, Operation::Rename, Operation::SyncDir]
    {
        for after in 0..8 {
            let mut driver = filled(9, config());
            let error = std::io::ErrorKind::Other;
            driver.files.fail(Fault {
                operation,
                path_suffix: String::new(),
                after,
                error,
                written_bytes: 5,
            });
            let failed = compaction_run::clean(&mut driver.log, &driver.options);
            driver.files.heal();
            if failed.is_err() {
                fenced += usize::from(driver.log.fenced().is_some());
            }
            driver.model.check(&driver.log, driver.now_ms);
            let files = driver.files.crash_image(
                driver.files.operation_count(),
                ottla_storage::files::faulty::Survival::All,
                0,
            );
            let log = open(&files, &driver.config).unwrap();
            assert_eq!(log.end_offset(), driver.log.end_offset());
            driver.model.check(&log, driver.now_ms);
        }
    }
    assert!(fenced > 0, "no fault came after a swap was decided");
}

#[test]
fn what_is_young_or_not_durable_is_not_cleaned() {
    let mut driver = filled(11, config());
    let durable = driver.log.durable_offset();
    driver.append();
    let all = driver.log.planner().cleanable(Offset(i64::MAX), driver.now_ms).unwrap();
    assert!(all.end <= durable && all.dirty_ratio() > 0.99);
    // Neither a segment that was closed before it was synced.
    driver.end_transactions();
    driver.log.roll().unwrap();
    assert!(driver.log.end_offset() > durable && driver.log.durable_offset() == durable);
    assert_eq!(driver.log.planner().cleanable(Offset(i64::MAX), driver.now_ms).unwrap().end, all.end);
    let half = driver.log.planner().cleanable(Offset(durable.0 / 2), driver.now_ms).unwrap();
    assert!(half.end.0 <= durable.0 / 2 && half.dirty_bytes > 0);
    driver.config.min_compaction_lag_ms = 1_000;
    driver.log.set_config(driver.config.clone());
    assert_eq!(driver.log.planner().cleanable(durable, driver.now_ms).unwrap().dirty_bytes, 0);
    let later = driver.log.planner().cleanable(durable, driver.now_ms + 1_011).unwrap();
    assert_eq!(later.dirty_bytes, all.dirty_bytes);
    assert!(!later.is_overdue);
    driver.config.max_compaction_lag_ms = 2_000;
    driver.log.set_config(driver.config.clone());
    assert!(driver.log.planner().cleanable(durable, driver.now_ms + 2_011).unwrap().is_overdue);
}

#[test]
fn tombstones_go_with_the_first_cleaning_after_their_retention() {
    let mut driver = filled(14, config());
    let close = |driver: &mut Driver| {
        driver.log.roll().unwrap();
        driver.log.sync().unwrap();
    };
    let tombstones = |driver: &Driver| {
        let end = driver.log.cleaned_to();
        let is_tombstone = |seen: &compaction_run::ReadRecord| seen.value.is_none() && seen.offset < end.0;
        read_all(&driver.log).iter().filter(|seen| is_tombstone(seen)).count()
    };
    close(&mut driver);
    driver.clean().unwrap();
    let first = (tombstones(&driver), driver.log.cleaned_to());
    assert!(first.0 > 0);
    for (later_ms, all_stay) in [(driver.config.delete_retention_ms - 1, true), (1, false)] {
        driver.now_ms += later_ms;
        (0..3).for_each(|_| driver.append());
        driver.end_transactions();
        close(&mut driver);
        driver.clean().unwrap();
        driver.model.check(&driver.log, driver.now_ms);
        let old =
            read_all(&driver.log).into_iter().filter(|seen| seen.offset < first.1.0 && seen.value.is_none());
        let old: Vec<i64> = old.map(|seen| seen.offset).collect();
        assert_eq!(!old.is_empty(), all_stay, "{old:?} after {later_ms} ms more");
    }
}

/// It stands before all others: by the time of the cleaning it would hold them back.
#[test]
fn what_a_cleaning_has_emptied_expires_with_its_time() {
    let config = LogConfig { segment_bytes: 1_000, delete_enabled: true, retention_ms: 1_000, ..config() };
    let mut driver = Driver::new(1, config, 1 << 20);
    (0..3).for_each(|_| append_one(&mut driver, Builder::new(Compression::None), b"a", &[7; 700]));
    driver.log.sync().unwrap();
    compaction_run::clean(&mut driver.log, &driver.options).unwrap().unwrap();
    assert_eq!(driver.log.segment_count(), 3, "none became one with the next");
    for (later_ms, start) in [(1_000, 0), (1_001, 3)] {
        driver.log.retention().apply_retention(driver.now_ms + later_ms, Offset(3)).unwrap();
        assert_eq!(driver.log.start_offset(), Offset(start));
    }
}

/// A batch of one record, appended at the end.
fn append_one(driver: &mut Driver, builder: Builder, key: &[u8], value: &[u8]) {
    let mut builder = builder.base_offset(driver.log.end_offset()).leader_epoch(LeaderEpoch(1));
    builder.append(driver.now_ms, Some(key), Some(value), &[]).unwrap();
    let bytes = builder.finish().unwrap();
    let header = BatchHeader::parse(&bytes).unwrap();
    driver.log.append(&header, &bytes[HEADER_BYTES..], driver.now_ms).unwrap();
}

/// It came in another codec, perhaps: no client may send so much in so few bytes.
#[test]
fn a_stored_batch_is_read_however_few_bytes_it_takes() {
    let mut driver = Driver::new(1, config(), 1 << 20);
    append_one(&mut driver, Builder::new(Compression::Zstd(3)), b"k", &vec![0; 16 << 20]);
    driver.log.roll().unwrap();
    driver.log.sync().unwrap();
    let found = driver.log.reader().find_by_timestamp(driver.now_ms).unwrap();
    assert_eq!(found.map(|found| found.offset), Some(Offset(0)));
    compaction_run::clean(&mut driver.log, &driver.options).unwrap().unwrap();
    assert_eq!(driver.log.cleaned_to(), Offset(1));
}

#[test]
fn the_first_records_are_found_behind_what_compaction_has_emptied() {
    let mut driver = Driver::new(1, LogConfig { segment_bytes: 1_000, ..config() }, 1 << 20);
    let plain = || Builder::new(Compression::None);
    // Three to a segment. The first stays as the last one of its producer, without the record.
    append_one(&mut driver, plain().producer(ProducerId(7), 0, 0), b"a", &[7; 200]);
    append_one(&mut driver, plain(), b"once", &[7; 200]);
    (2..21).for_each(|_| append_one(&mut driver, plain(), b"a", &[7; 200]));
    driver.log.sync().unwrap();
    driver.options.now_ms = driver.now_ms;
    compaction_run::clean(&mut driver.log, &driver.options).unwrap().unwrap();
    assert_eq!(driver.log.segment_count(), 7, "none became one with the next");
    // The last value that a cleaning has reached.
    let (last, end) = (17, driver.log.end_offset());
    let records =
        |from| first_records::<LogError>(from, |from| driver.log.reader().scan_range(from)).unwrap();
    for from in 0..=last {
        let found = if from < 2 { 1 } else { last };
        assert_eq!(records(Offset(from)), Some(Offset(found)), "from {from}");
        let slice = driver.log.read(Offset(from), end, 1 << 20, true).unwrap();
        // The last segment has nothing else.
        assert_eq!(slice.begins_empty(), from != 1 && from < 15, "from {from}");
    }
    assert_eq!(records(end), None);
}

/// A marker of a later epoch than the data's, as of a producer that was fenced: without snapshots it alone tells the epoch.
#[test]
fn the_marker_that_tells_a_producers_epoch_stays() {
    let mut driver = Driver::new(1, config(), 1 << 20);
    let plain = || Builder::new(Compression::None);
    append_one(&mut driver, plain().producer(ProducerId(7), 3, 0).transactional(), b"k", b"old");
    let marker = plain().producer(ProducerId(7), 4, -1).transactional().control();
    append_one(&mut driver, marker, &[0, 0, 0, 1], &[0, 0, 0, 0, 0, 1]);
    for _ in 0..4 {
        append_one(&mut driver, plain(), b"k", b"new");
        driver.log.roll().unwrap();
        driver.log.sync().unwrap();
        driver.options.now_ms = driver.now_ms;
        compaction_run::clean(&mut driver.log, &driver.options).unwrap().unwrap();
        driver.now_ms += 2 * driver.config.delete_retention_ms;
    }
    for entry in driver.files.list(&dir()).unwrap() {
        if entry.name.ends_with(".snapshot") {
            driver.files.remove_file(&dir().join(entry.name)).unwrap();
        }
    }
    let log = open(&driver.files, &driver.config).unwrap();
    let known: Vec<_> = log.producers().iter().map(|p| (p.producer_id, p.epoch)).collect();
    assert_eq!(known, [(ProducerId(7), 4)]);
}

/// Producer 7 was silent for long: it loses its last batch when the key in it is written anew, and keeps an earlier one. A snapshot that knows
/// both stands between the two closed segments, and none behind them, where little was written.
fn with_a_silent_producer() -> Driver {
    let mut driver = Driver::new(1, LogConfig { segment_bytes: 1 << 20, ..config() }, 1 << 20);
    let of = |id, sequence| Builder::new(Compression::None).producer(ProducerId(id), 0, sequence);
    append_one(&mut driver, of(7, 0), b"a", b"1");
    append_one(&mut driver, of(7, 1), b"b", b"1");
    driver.now_ms += 10;
    (100..200).for_each(|id| append_one(&mut driver, of(id, 0), format!("of {id}").as_bytes(), b"1"));
    driver.log.roll().unwrap();
    append_one(&mut driver, Builder::new(Compression::None), b"b", b"2");
    driver.log.roll().unwrap();
    driver.log.sync().unwrap();
    driver
}

/// Cleans the log once the silent producer is forgotten. Gives the last sequence of it that the next process finds.
fn last_sequence_after_cleaning(driver: &mut Driver) -> Option<i32> {
    assert!(driver.log.expire_producers(driver.now_ms + 1, 10) > 0);
    driver.options.now_ms = driver.now_ms;
    compaction_run::clean(&mut driver.log, &driver.options).unwrap().unwrap();
    let log = open(&driver.files, &driver.config).unwrap();
    let known = log.producers().iter().find(|producer| producer.producer_id == ProducerId(7));
    known.map(|producer| producer.last_sequence)
}

#[test]
fn a_cleaning_leaves_a_snapshot_as_new_as_those_that_it_takes() {
    let mut driver = with_a_silent_producer();
    assert_eq!(last_sequence_after_cleaning(&mut driver), Some(1));
    assert_eq!(driver.log.segment_count(), 2);
}

/// The process that wrote the snapshots was killed.
#[test]
fn a_cleaning_leaves_a_snapshot_also_where_this_process_has_made_none() {
    let mut driver = with_a_silent_producer();
    driver.log = open(&driver.files, &driver.config).unwrap();
    assert_eq!(last_sequence_after_cleaning(&mut driver), Some(1));
}

/// The process is killed before the ticket that brings it to disk.
#[test]
fn a_cleaning_does_not_rely_on_a_snapshot_behind_it() {
    let mut driver = with_a_silent_producer();
    append_one(&mut driver, Builder::new(Compression::None), b"c", &[0; 6_000]);
    driver.log.roll().unwrap();
    assert_eq!(last_sequence_after_cleaning(&mut driver), Some(1));
}

#[test]
fn a_silent_producer_goes_on_at_a_replica_that_was_filled_from_the_cleaned_log() {
    let mut driver = with_a_silent_producer();
    last_sequence_after_cleaning(&mut driver);
    let (log, now_ms) = (&driver.log, driver.now_ms);
    let mut replica = Driver::new(2, config(), 1 << 20).log;
    while replica.end_offset() < log.end_offset() {
        let slice = log.read(replica.end_offset(), log.end_offset(), 1 << 20, true).unwrap();
        let mut bytes = vec![0; slice.len_bytes()];
        assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
        let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
        // Its leader may clean more than this.
        replica
            .append_fetched(Acknowledged::BeforeSync, &batches, log.end_offset().plus(100), now_ms)
            .unwrap();
    }
    replica.begin_epoch(LeaderEpoch(2));
    let end = replica.end_offset();
    let of = |sequence| {
        let next = Builder::new(Compression::None).base_offset(end).leader_epoch(LeaderEpoch(2));
        let mut next = next.producer(ProducerId(7), 0, sequence);
        next.append(now_ms, Some(b"c"), Some(b"1"), &[]).unwrap();
        next.finish().unwrap()
    };
    let (bytes, behind_gap) = (of(2), BatchHeader::parse(&of(4)).unwrap());
    let next = BatchHeader::parse(&bytes).unwrap();
    assert!(replica.check_producer(&next, now_ms).is_err(), "it lacks the one before");
    assert_eq!(replica.check_producer(&next, now_ms + ACTIVE_MS), Ok(SequenceCheck::Fresh));
    replica.append(&next, &bytes[HEADER_BYTES..], now_ms).unwrap();
    let refused = replica.check_producer(&behind_gap, now_ms + 2 * ACTIVE_MS);
    assert!(refused.is_err(), "nothing is missing of what it took as the leader");
}

/// A new replica learns the epochs from the batches. If one began later there, its followers would keep what was never committed.
#[test]
fn the_batch_that_begins_a_leader_epoch_stays() {
    assert_eq!(compacted_epochs(Offset(0)), [(0, 0), (4, 0), (8, 1)]);
}

#[test]
fn the_batch_that_begins_a_leader_epoch_stays_if_the_log_starts_inside_it() {
    assert_eq!(compacted_epochs(Offset(5)), [(4, 0), (8, 1)]);
}

/// Compacts a log with one key, whose epochs begin at offsets 0 and 4. Returns the base offset and record count of each remaining batch.
fn compacted_epochs(start: Offset) -> Vec<(i64, i32)> {
    let mut driver = Driver::new(0, config(), 1 << 20);
    for epoch in [1, 1, 2, 2, 2] {
        let builder = Builder::new(Compression::None).base_offset(driver.log.end_offset());
        let mut builder = builder.leader_epoch(LeaderEpoch(epoch));
        for _ in 0..2 {
            builder.append(START_MS, Some(b"key"), Some(b"value"), &[]).unwrap();
        }
        let bytes = builder.finish().unwrap();
        driver.log.append(&BatchHeader::parse(&bytes).unwrap(), &bytes[HEADER_BYTES..], START_MS).unwrap();
    }
    driver.log.roll().unwrap();
    driver.log.sync().unwrap();
    driver.log.retention().advance_start_offset(start, START_MS).unwrap();
    compaction_run::clean(&mut driver.log, &driver.options).unwrap().unwrap();
    let segment = dir().join("00000000000000000000.log");
    let bytes = ottla_storage::checkpoint::read_whole(&driver.files, &segment).unwrap().unwrap();
    let headers = Batches::new(&bytes).map(|batch| batch.unwrap().header().clone());
    headers.map(|header| (header.base_offset.0, header.records_count)).collect()
}
