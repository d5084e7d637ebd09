//! The index of aborted transactions and the last stable offset: lost and damaged files, limits, and compaction.

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::compaction::{Cleaning, CleaningOptions};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::files::{Files as _, Open};
use ottla_storage::log::{CommittedRead, Log, LogConfig, LogError, OpenFrom, READ_ABORTS_MAX};
use ottla_storage::producers::EndMarker;

use crate::committed;
use crate::compaction_run;
use crate::compaction_run::{Driver, START_MS, clean, dir, options};

fn open(files: &FaultyFiles, config: &LogConfig) -> Log {
    let from = OpenFrom { clean: true, ..OpenFrom::default() };
    Log::open(&Descriptors::new(files.shared(), 8), dir(), config.clone(), from, START_MS).unwrap().0
}

fn append(log: &mut Log, batch: &[u8]) {
    let (base_offset, partition_leader_epoch) = (log.end_offset(), LeaderEpoch(0));
    let header = BatchHeader { base_offset, partition_leader_epoch, ..BatchHeader::parse(batch).unwrap() };
    log.append(&header, &batch[HEADER_BYTES..], START_MS).unwrap();
}

/// `1` is a batch of producer 1, `1c` and `1a` are its markers, `-` is a batch without a producer, `|` begins a segment.
fn play(log: &mut Log, script: &str) {
    for word in script.split_whitespace() {
        let id = ProducerId(word.trim_end_matches(['a', 'c']).parse().unwrap_or(-1));
        if word == "|" {
            log.roll().unwrap();
        } else if word.ends_with(['a', 'c']) {
            let marker = EndMarker { coordinator_epoch: 0, is_abort: word.ends_with('a') };
            append(log, &marker.to_batch(id, 0, START_MS));
        } else {
            let builder = Builder::new(Compression::None);
            let mut builder = if word == "-" { builder } else { builder.producer(id, 0, -1).transactional() };
            builder.append(START_MS, Some(b"k"), Some(b"v"), &[]).unwrap();
            append(log, &builder.finish().unwrap());
        }
    }
}

fn played(script: &str, config: &LogConfig) -> (FaultyFiles, Log) {
    let files = FaultyFiles::new();
    let mut log = open(&files, config);
    play(&mut log, script);
    log.sync().unwrap();
    (files, log)
}

fn shown(log: &mut Log) -> Vec<i64> {
    let (start, end) = (log.start_offset(), log.end_offset());
    committed::shown(log, start, end, 1 << 20).iter().map(|header| header.base_offset.0).collect()
}

fn names(files: &FaultyFiles, part: &str) -> Vec<String> {
    files
        .list(&dir())
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name.contains(part))
        .collect()
}

fn copy(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::All, 0)
}

#[test]
fn the_last_stable_offset_waits_for_the_commit_of_markers() {
    let (files, mut log) = played("- 1 2 1c | - 2a 3", &LogConfig::default());
    let stable = |log: &Log| (0..=7).map(|at| log.last_stable_offset(Offset(at)).0).collect::<Vec<_>>();
    assert_eq!(stable(&log), [0, 1, 1, 1, 2, 2, 6, 6]);
    log.close().unwrap();
    let mut log = open(&files, &LogConfig::default());
    log.recall_uncommitted(Offset(0), START_MS).unwrap();
    assert_eq!((stable(&log), log.transactional_end()), (vec![0, 1, 1, 1, 2, 2, 6, 6], Offset(7)));
    log.truncate_to(Offset(5), START_MS).unwrap();
    assert_eq!(log.transactional_end(), Offset(4));
    play(&mut log, "- -");
    assert_eq!(stable(&log), [0, 1, 1, 1, 2, 2, 2, 2], "its transaction is open again");
    log.retention().advance_start_offset(Offset(5), START_MS).unwrap();
    assert_eq!(log.last_stable_offset(Offset(7)), Offset(5));
}

#[test]
fn no_lost_or_damaged_file_shows_aborted_records() {
    let config = LogConfig::default();
    let (files, mut log) = played("1 2 3 2a - | - | 2 2c 1 1a | 1 1c 3 3a 2 2a", &config);
    let expected = [4, 5, 6, 10];
    assert_eq!(shown(&mut log), expected);
    log.close().unwrap();
    assert_eq!((names(&files, ".txnindex").len(), names(&files, ".txnseal").len()), (3, 3));
    let check = |what: &str, change: &dyn Fn(&FaultyFiles)| {
        let image = copy(&files);
        change(&image);
        let mut log = open(&image, &config);
        assert_eq!(shown(&mut log), expected, "{what}");
        log.close().unwrap();
        for name in names(&files, ".txnindex") {
            let read = |files| ottla_storage::checkpoint::read_whole(files, &dir().join(&name)).unwrap();
            assert_eq!(read(&image), read(&files), "{what}: {name} is rebuilt");
        }
    };
    for name in names(&files, ".txn") {
        let path = dir().join(&name);
        check(&name, &|image| image.remove_file(&path).unwrap());
        for at in 0..files.open(&path, Open::Read).unwrap().size_bytes().unwrap() {
            check(&name, &|image| image.flip(&path, at, 1).unwrap());
            check(&name, &|image| image.open(&path, Open::ReadWrite).unwrap().set_len(at).unwrap());
        }
    }
    check("everything", &|image| {
        let lost = [names(image, ".txn"), names(image, ".snapshot")].concat();
        lost.iter().for_each(|name| image.remove_file(&dir().join(name)).unwrap());
    });
}

#[test]
fn a_damaged_marker_is_an_error_and_no_commit() {
    let config = LogConfig::default();
    let (files, mut log) = played("1 1a | -", &config);
    log.close().unwrap();
    names(&files, ".txn").iter().for_each(|name| files.remove_file(&dir().join(name)).unwrap());
    let path = dir().join("00000000000000000000.log");
    // The type in the marker's key.
    files.flip(&path, files.open(&path, Open::Read).unwrap().size_bytes().unwrap() - 9, 1).unwrap();
    let (mut log, mut read) = (open(&files, &config), CommittedRead::new(Offset(0), 1000, true));
    let mut attempts = (0..9).map(|_| read.prepare().and_then(|()| read.attempt(&mut log, Offset(3))));
    assert!(matches!(attempts.find(|attempt| !matches!(attempt, Ok(None))), Some(Err(LogError::Damaged(_)))));
}

#[test]
fn a_segment_that_is_cut_and_grows_to_the_same_size_does_not_keep_its_index() {
    let config = LogConfig::default();
    let (files, mut log) = played("1 1a | -", &config);
    log.truncate_to(Offset(1), START_MS).unwrap();
    assert_eq!(names(&files, ".txn"), [""; 0]);
    play(&mut log, "1c | -");
    assert_eq!(shown(&mut log), [0, 2]);
}

#[test]
fn an_index_that_is_rebuilt_beside_appends_and_truncation_is_whole() {
    let config = LogConfig::default();
    let (files, mut log) = played("1 2 2a 3 3a", &config);
    log.close().unwrap();
    names(&files, ".txn").iter().for_each(|name| files.remove_file(&dir().join(name)).unwrap());
    for (cut, meanwhile, expected) in [(5, "1a -", &[6][..]), (5, "1a | -", &[6]), (4, "3c 1a", &[3])] {
        let mut log = open(&copy(&files), &config);
        let mut read = CommittedRead::new(Offset(1), 1000, true);
        // The headers, then the index.
        for _ in 0..2 {
            assert!(read.attempt(&mut log, Offset(5)).unwrap().is_none());
            read.prepare().unwrap();
        }
        log.truncate_to(Offset(cut), START_MS).unwrap();
        play(&mut log, meanwhile);
        read.attempt(&mut log, Offset(5)).unwrap();
        assert_eq!(shown(&mut log), expected, "{meanwhile}");
    }
}

#[test]
fn a_log_without_transactions_has_no_index_and_none_is_rebuilt() {
    let config = LogConfig::default();
    let (files, mut log) = played(&"- ".repeat(3000), &config);
    log.close().unwrap();
    let mut log = open(&files, &config);
    let before = files.read_count();
    let (slice, aborted) = committed::fetch(&mut log, Offset(0), Offset(3000), 1000);
    assert!(slice.len_bytes() > 900 && slice.has_more() && aborted.is_empty());
    assert!(files.read_count() - before < 25, "{} reads", files.read_count() - before);
    log.close().unwrap();
    assert_eq!(names(&files, ".txn"), [""; 0]);
}

#[test]
fn many_aborts_take_neither_large_responses_nor_large_indexes() {
    let config = LogConfig::default();
    let (files, mut log) = played("2 -", &config);
    let marker = EndMarker { coordinator_epoch: 0, is_abort: true }.to_batch(ProducerId(1), 0, START_MS);
    let mut builder = Builder::new(Compression::None).producer(ProducerId(1), 0, -1).transactional();
    builder.append(START_MS, None, None, &[]).unwrap();
    let batch = builder.finish().unwrap();
    // More than the log keeps in memory.
    for _ in 0..90_000 {
        append(&mut log, &batch);
        append(&mut log, &marker);
    }
    play(&mut log, "2a -");
    log.sync().unwrap();
    assert_eq!(log.segment_count(), 6);
    let end = log.end_offset();
    assert_eq!(log.last_stable_offset(end.plus(-2)), Offset(0));
    let (slice, aborted) = committed::fetch(&mut log, Offset(0), end, 1 << 30);
    assert!(slice.has_more() && aborted.len() == 1 + READ_ABORTS_MAX, "{}", aborted.len());
    let (_, aborted) = committed::fetch(&mut log, Offset(0), end, 200);
    assert!(aborted.len() < 100, "{} for a short slice", aborted.len());
    assert_eq!(shown(&mut log), [1, end.0 - 1]);
    let sizes = files.list(&dir()).unwrap().into_iter().filter(|entry| entry.name.ends_with(".txnindex"));
    assert_eq!(sizes.map(|entry| entry.size_bytes).max(), Some(16_384 * 34));
}

#[test]
fn readers_get_the_committed_records_of_a_log_that_is_cleaned_again_and_again() {
    let mut aborted = 0;
    for seed in 0..8 {
        let mut driver = Driver::new(seed, compaction_run::config(), if seed % 2 == 0 { 0 } else { 1 << 20 });
        for step in 0..400 {
            driver.step();
            if step % 20 == 0 {
                aborted += committed::check(&mut driver.log);
            }
        }
        driver.end_transactions();
        driver.log.close().unwrap();
        let mut log = compaction_run::open(&driver.files, &driver.config).unwrap();
        committed::check(&mut log);
        assert_eq!(log.last_stable_offset(log.end_offset()), log.end_offset());
    }
    assert!(aborted > 100, "{aborted}");
}

#[test]
fn compaction_stops_at_a_transaction_whose_marker_is_not_committed() {
    let (_, log) = played("- | 1 | - | 1c", &compaction_run::config());
    assert_eq!(
        [3, 4].map(|at| log.planner().cleanable(Offset(at), START_MS).unwrap().end),
        [Offset(1), Offset(3)]
    );
}

/// Cleans until markers have expired.
fn clean_twice(log: &mut Log, keeps_markers: bool) {
    for round in 0..2 {
        play(log, "- | -");
        log.sync().unwrap();
        let options = CleaningOptions { now_ms: START_MS + round * 10_000, ..options(1 << 20) };
        let mut plan = log.planner().plan_cleaning(log.end_offset(), options.now_ms).unwrap().unwrap();
        if keeps_markers {
            plan.keep_markers();
        }
        let mut cleaning = Cleaning::prepare(plan, &options, &mut |_| true).unwrap();
        for index in 0..cleaning.group_count() {
            let copied = cleaning.copy(index, &mut |_| true).unwrap();
            cleaning.swap(&mut log.cleaner(), index, copied).unwrap();
        }
        cleaning.finish(&mut log.cleaner());
    }
}

#[test]
fn markers_stay_for_a_replica_that_is_behind() {
    for (keeps_markers, first) in [(true, 1), (false, 2)] {
        let (_, mut log) = played("1 1a 1 1c", &compaction_run::config());
        clean_twice(&mut log, keeps_markers);
        let batches = committed::batches_of(&log.read(Offset(0), log.end_offset(), 1000, true).unwrap());
        assert_eq!(batches[0].0.base_offset, Offset(first));
    }
}

#[test]
fn a_new_replica_gets_the_marker_of_each_transaction_that_is_open_at_the_start() {
    let config = compaction_run::config();
    // The snapshot is that of a segment's beginning, or of a clean stop.
    for first in ["1 - |", "1 -"] {
        let (files, mut log) = played(first, &config);
        log.close().unwrap();
        let mut log = open(&files, &config);
        play(&mut log, "1a 1 1c");
        log.retention().advance_start_offset(Offset(2), START_MS).unwrap();
        clean_twice(&mut log, false);
        let is_open = log
            .start_producers(log.start_offset(), START_MS)
            .unwrap()
            .is_some_and(|known| known.open_count() > 0);
        let batches = committed::batches_of(&log.read(Offset(2), log.end_offset(), 1000, true).unwrap());
        assert_eq!(is_open, batches[0].1.is_some(), "{first}");
    }
}

#[test]
fn a_cleaning_writes_the_index_of_its_segment() {
    let (files, mut log) = played("1 1a | 2 2a 2 2c | -", &compaction_run::config());
    clean(&mut log, &options(1 << 20)).unwrap();
    log.retention().remove_deleted(START_MS).unwrap();
    let entries = files.list(&dir()).unwrap().into_iter().filter(|entry| entry.name.contains(".txnindex"));
    // Only the last batch of producer 1 is left of what was aborted, without its records.
    assert_eq!(entries.map(|entry| entry.size_bytes).collect::<Vec<_>>(), [34]);
    assert_eq!(committed::check(&mut log), 1);
}
