//! What is removed from a log while it is filled with the batches of another one.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{
    Batch, BatchHeader, Batches, Builder, Compression, DecompressLimit, HEADER_BYTES, Retained, emptied,
};
use ottla_storage::compaction::{Cleaning, CleaningOptions, KeyHash};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::log::{Acknowledged, CopyState, Log, LogConfig, OpenFrom};
use ottla_storage::producers::EndMarker;

const RETENTION_MS: i64 = 1000;

type Table = BTreeMap<Vec<u8>, Vec<u8>>;

fn compacted() -> LogConfig {
    LogConfig {
        compact_enabled: true,
        delete_enabled: false,
        delete_retention_ms: RETENTION_MS,
        segment_bytes: 2000,
        ..LogConfig::default()
    }
}

fn closed(config: LogConfig) -> LogConfig {
    LogConfig { copy: CopyState::Closed { epoch: 1 }, ..config }
}

fn open(files: &FaultyFiles, config: LogConfig) -> Log {
    Log::open(&Descriptors::new(files.shared(), 256), "/t-0".into(), config, OpenFrom::default(), 0)
        .unwrap()
        .0
}

/// A batch of one record, in a transaction if it has a producer.
fn record(producer: Option<i64>, key: &str, value: Option<&str>) -> Vec<u8> {
    let builder = Builder::new(Compression::None);
    let mut builder = match producer {
        Some(id) => builder.producer(ProducerId(id), 0, 0).transactional(),
        None => builder,
    };
    builder.append(1, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    builder.finish().unwrap()
}

fn marker(producer: i64, is_abort: bool) -> Vec<u8> {
    EndMarker { coordinator_epoch: 0, is_abort }.to_batch(ProducerId(producer), 0, 1)
}

/// The batch with a delete horizon that has long passed.
fn expired(batch: &[u8]) -> Vec<u8> {
    let header = BatchHeader::parse(batch).unwrap();
    let retained = Retained::read(&header, &batch[HEADER_BYTES..], DecompressLimit::STORED, |_| true);
    let (header, payload) = retained.unwrap().encode(Some(2)).unwrap();
    [&header.encode()[..], &payload].concat()
}

fn append(log: &mut Log, batches: &[Vec<u8>]) {
    for bytes in batches {
        let (base_offset, partition_leader_epoch) = (log.end_offset(), LeaderEpoch(0));
        let header =
            BatchHeader { base_offset, partition_leader_epoch, ..BatchHeader::parse(bytes).unwrap() };
        log.append(&header, &bytes[HEADER_BYTES..], 0).unwrap();
    }
}

fn read(log: &Log, mut from: Offset) -> Vec<u8> {
    let mut all = Vec::new();
    while from < log.end_offset() {
        let slice = log.read(from, log.end_offset(), 1 << 20, true).unwrap();
        let mut bytes = vec![0; slice.len_bytes()];
        slice.read_at(&mut bytes, 0).unwrap();
        from = Batches::new(&bytes).last().unwrap().unwrap().header().next_offset();
        all.extend(bytes);
    }
    all
}

/// The base offsets of the batches that have records.
fn offsets(log: &Log) -> Vec<i64> {
    let bytes = read(log, Offset(0));
    let headers = Batches::new(&bytes).map(|batch| batch.unwrap().header().clone());
    headers.filter(|header| header.records_count > 0).map(|header| header.base_offset.0).collect()
}

/// What a consumer of committed records is left with, once the open transactions are aborted.
fn table(log: &Log) -> Table {
    let bytes = read(log, Offset(0));
    let batches: Vec<Batch<'_>> = Batches::new(&bytes).map(Result::unwrap).collect();
    let (mut committing, mut seen, mut table) = (BTreeSet::new(), BTreeSet::new(), Table::new());
    for batch in batches.iter().rev() {
        let header = batch.header();
        match EndMarker::of(header, batch.payload()).unwrap() {
            Some(marker) if marker.is_abort => drop(committing.remove(&header.producer_id)),
            Some(_) => drop(committing.insert(header.producer_id)),
            None if header.attributes.is_transactional() && !committing.contains(&header.producer_id) => {}
            None => {
                let mut records = batch.records(DecompressLimit::STORED).unwrap();
                let Some(record) = records.next_record().unwrap() else { continue };
                let key = record.key.unwrap().to_vec();
                if seen.insert(key.clone()) {
                    table.extend(record.value.map(|value| (key, value.to_vec())));
                }
            }
        }
    }
    table
}

fn table_of(entries: &[(&str, &str)]) -> Table {
    entries.iter().map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec())).collect()
}

/// Closes the active segment, and cleans once with the smallest table of keys.
fn clean(log: &mut Log, now_ms: i64) {
    log.roll().unwrap();
    log.sync().unwrap();
    let Some(plan) = log.planner().plan_cleaning(log.end_offset(), now_ms).unwrap() else { return };
    let hash = KeyHash::random();
    let options =
        CleaningOptions { dedupe_buffer_bytes: 0, load_factor: 0.2, io_buffer_bytes: 1 << 12, hash, now_ms };
    let mut cleaning = Cleaning::prepare(plan, &options, &mut |_| true).unwrap();
    for index in 0..cleaning.group_count() {
        let copied = cleaning.copy(index, &mut |_| true).unwrap();
        cleaning.swap(&mut log.cleaner(), index, copied).unwrap();
        cleaning.sync_names().unwrap();
    }
    cleaning.finish(&mut log.cleaner());
}

#[test]
fn copied_tombstones_and_markers_stay_for_the_delete_retention_of_this_log() {
    let mut log = open(&FaultyFiles::new(), closed(compacted()));
    append(&mut log, &[record(None, "deleted", Some("v")), record(Some(1), "aborted", Some("v"))]);
    append(&mut log, &[expired(&record(None, "deleted", None)), expired(&marker(1, true))]);
    log.expire_producers(1, 0);
    for (now_ms, expected) in
        [(5000, &[2, 3, 4][..]), (4999 + RETENTION_MS, &[2, 3, 5]), (5000 + RETENTION_MS, &[6])]
    {
        append(&mut log, &[record(None, "live", Some("v"))]);
        clean(&mut log, now_ms);
        assert_eq!(offsets(&log), expected, "at {now_ms}");
    }
}

#[test]
fn an_emptied_marker_ends_no_transaction() {
    for (is_abort, value) in [(true, "old"), (false, "new")] {
        let mut log = open(&FaultyFiles::new(), closed(compacted()));
        let empty = emptied(&BatchHeader::parse(&marker(1, false)).unwrap()).encode().to_vec();
        append(&mut log, &[record(None, "k", Some("old")), record(Some(1), "k", Some("new"))]);
        append(&mut log, &[empty, marker(1, is_abort)]);
        log.expire_producers(1, 0);
        for round in 1..4 {
            append(&mut log, &[record(None, "other", Some("v"))]);
            clean(&mut log, round * RETENTION_MS);
            assert_eq!(table(&log), table_of(&[("k", value), ("other", "v")]), "{is_abort} {round}");
        }
        assert_eq!(offsets(&log), if is_abort { &[0, 6][..] } else { &[1, 3, 6] });
    }
}

#[test]
fn an_open_copied_transaction_displaces_no_value() {
    let mut log = open(&FaultyFiles::new(), closed(compacted()));
    append(&mut log, &[record(None, "k", Some("first")), record(None, "k", Some("second"))]);
    log.roll().unwrap();
    append(&mut log, &[record(Some(1), "k", None), record(Some(2), "k", Some("open"))]);
    clean(&mut log, 0);
    assert_eq!(offsets(&log), [1, 2, 3]);
    append(&mut log, &[marker(1, true), marker(2, true)]);
    log.set_config(LogConfig { copy: CopyState::Opened { mark: Offset(6) }, ..compacted() });
    // A producer of this cluster, with the id of a copied one.
    append(&mut log, &[record(Some(1), "own", Some("v")), marker(1, false)]);
    clean(&mut log, 0);
    assert_eq!(offsets(&log), [1, 4, 5, 6, 7]);
    assert_eq!(table(&log), table_of(&[("k", "second"), ("own", "v")]));
}

#[test]
fn a_former_leader_is_not_compacted_while_its_uncommitted_batches_reach_the_mark() {
    let files = FaultyFiles::new();
    let mut log = open(&files, closed(compacted()));
    append(&mut log, &[record(None, "k", Some("kept")), record(Some(1), "k", None)]);
    log.roll().unwrap();
    let committed = log.end_offset();
    // Only this replica has these. The others are promoted, and abort the transaction at offset 2.
    append(&mut log, &[record(None, "lost", Some("v")), record(None, "lost", Some("v"))]);
    log.sync().unwrap();
    // After a crash the batches are read again, and their producers forgotten at the mark.
    drop(log);
    let mut log = open(&files, LogConfig { copy: CopyState::Opened { mark: Offset(3) }, ..compacted() });
    log.recall_uncommitted(committed, 0).unwrap();
    assert!(
        log.planner().plan_cleaning(committed, 0).unwrap().is_none(),
        "the tombstone would count as committed"
    );

    log.truncate_to(committed, 0).unwrap();
    append(&mut log, &[marker(1, true), record(None, "own", Some("v"))]);
    clean(&mut log, 0);
    assert_eq!(offsets(&log), [0, 2, 3]);
    assert_eq!(table(&log), table_of(&[("k", "kept"), ("own", "v")]));
}

#[test]
fn an_idle_copy_is_compacted_between_its_lags_and_keeps_its_last_batch() {
    let lags = LogConfig { min_compaction_lag_ms: 100, max_compaction_lag_ms: 200, ..compacted() };
    let mut log = open(&FaultyFiles::new(), closed(lags));
    append(&mut log, &[record(None, "k", Some("v")), expired(&record(None, "k", None))]);
    assert!(!log.roll_overdue(201).unwrap() && log.roll_overdue(202).unwrap());
    for (now_ms, expected) in [(100, &[0, 1][..]), (202, &[1]), (i64::MAX, &[1])] {
        clean(&mut log, now_ms);
        assert_eq!(offsets(&log), expected, "at {now_ms}");
    }
}

#[test]
fn records_below_the_start_of_a_copy_leave_the_disk_although_its_segment_never_fills() {
    let mut log = open(&FaultyFiles::new(), closed(LogConfig::default()));
    let batches = vec![record(None, "k", Some("v")); 10];
    for round in 0..20 {
        // The other log has expired as a whole, and has got new records before retention is checked here.
        let start = log.end_offset();
        append(&mut log, &batches);
        log.sync().unwrap();
        log.retention().advance_start_offset(start, 0).unwrap();
        let log_end = log.end_offset();
        log.retention().apply_retention(i64::MAX, log_end).unwrap();
        assert_eq!(log.start_offset(), start);
        assert!(log.size_bytes() <= 2 * batches.concat().len() as u64, "round {round}");
    }
}

/// Both logs are cleaned at times of their own. The copy pauses for less than the source keeps tombstones.
#[test]
fn a_copy_that_follows_and_crashes_has_the_keys_of_its_source_and_stays_small() {
    for seed in 0..3_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        let mut files = FaultyFiles::new();
        let mut source = open(&FaultyFiles::new(), compacted());
        let mut copy = open(&files, closed(compacted()));
        let (mut written_bytes, mut copied_ms) = (0, 0);
        for now_ms in (0..30_000).step_by(50) {
            let (key, value) = (format!("k{}", below(20)), now_ms.to_string());
            let producer = Some(below(6).cast_signed()).filter(|id| *id < 3);
            let batch = match producer {
                Some(id) if below(2) == 0 => marker(id, below(2) == 0),
                _ => record(producer, &key, (below(3) > 0).then_some(value.as_str())),
            };
            written_bytes += batch.len() as u64;
            append(&mut source, &[batch]);
            if now_ms - copied_ms >= RETENTION_MS - 100 || below(20) == 0 {
                let bytes = read(&source, copy.end_offset());
                let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
                copy.append_fetched(Acknowledged::BeforeSync, &batches, Offset(0), now_ms).unwrap();
                copy.sync().unwrap();
                copied_ms = now_ms;
                assert_eq!(table(&copy), table(&source), "seed {seed} at {now_ms}");
            }
            if below(5) == 0 {
                clean(&mut source, now_ms);
            }
            if below(10) == 0 {
                let (before, from) = (table(&copy), files.operation_count());
                clean(&mut copy, now_ms);
                if below(20) == 0 {
                    let at = from + below((files.operation_count() - from) as u64 + 1) as usize;
                    files = files.crash_image(at, Survival::SyncedOnly, seed);
                    copy = open(&files, closed(compacted()));
                }
                assert_eq!(table(&copy), before, "seed {seed} at {now_ms}");
            }
        }
        (0..50).for_each(|_| clean(&mut copy, 30_000));
        assert!(
            copy.size_bytes() < written_bytes / 4,
            "seed {seed}: {} of {written_bytes}",
            copy.size_bytes()
        );
    }
}
