use std::path::Path;

use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_protocol::records::{Batch, Builder, Compression};

use super::*;
use crate::compaction::{Cleaning, CleaningOptions, KeyHash};
use crate::descriptors::Descriptors;
use crate::files::Files as _;
use crate::files::faulty::{FaultyFiles, Operation, Survival};
use crate::log::{Acknowledged, CommittedRead, CopyState, Log, LogConfig, OpenFrom};

const DIR: &str = "/t-0";
const CLOSED: CopyState = CopyState::Closed { epoch: 1 };
const DAY_MS: i64 = 86_400_000;

fn opened(mark: i64) -> CopyState {
    CopyState::Opened { mark: Offset(mark) }
}

fn config(copy: CopyState) -> LogConfig {
    LogConfig { copy, ..LogConfig::default() }
}

fn open_at(files: &FaultyFiles, copy: CopyState, start: i64) -> Log {
    let from = OpenFrom { log_start_offset: Offset(start), ..OpenFrom::default() };
    Log::open(&Descriptors::new(files.shared(), 16), DIR.into(), config(copy), from, 0).unwrap().0
}

fn open(files: &FaultyFiles, copy: CopyState) -> Log {
    open_at(files, copy, 0)
}

/// A transactional batch with a key of its own, written on the day that its offset tells.
fn data(offset: i64, id: i64, epoch: i16) -> (i64, Vec<u8>) {
    let mut builder = Builder::new(Compression::None).producer(ProducerId(id), epoch, 0).transactional();
    builder.append(offset % 100_000 * DAY_MS, Some(&offset.to_be_bytes()), Some(b"v"), &[]).unwrap();
    (offset, builder.finish().unwrap())
}

fn abort(offset: i64, id: i64, epoch: i16) -> (i64, Vec<u8>) {
    (offset, EndMarker { coordinator_epoch: 9, is_abort: true }.to_batch(ProducerId(id), epoch, 0))
}

fn append(log: &mut Log, batches: &[(i64, Vec<u8>)]) {
    let mut placed = Vec::new();
    for (offset, bytes) in batches {
        let batch = Batch::parse(bytes).unwrap();
        let (base_offset, partition_leader_epoch) = (Offset(*offset), LeaderEpoch(0));
        let header = BatchHeader { base_offset, partition_leader_epoch, ..batch.header().clone() };
        placed.push(Batch::from_parts(header, batch.payload()));
    }
    log.append_fetched(Acknowledged::BeforeSync, &placed, Offset(0), 0).unwrap();
}

/// Id, epoch and the beginning of the open transaction.
fn known(producers: &ProducerStates) -> Vec<(i64, i16, Option<i64>)> {
    let first = |first: Option<Offset>| first.map(|first| first.0);
    producers.iter().map(|one| (one.producer_id.0, one.epoch, first(one.transaction_first_offset))).collect()
}

/// First offset and marker of the aborted transactions that a reader is told at `from`.
fn aborted(log: &mut Log, from: i64) -> Vec<(i64, i64)> {
    let (mut read, end) = (CommittedRead::new(Offset(from), 1 << 20, true), log.end_offset());
    for _ in 0..20 {
        if let Some((_, aborted)) = read.attempt(log, end).unwrap() {
            return aborted.iter().map(|one| (one.first_offset.0, one.last_offset.0)).collect();
        }
        read.prepare().unwrap();
    }
    panic!("the read never ends");
}

fn remove_all(files: &FaultyFiles, suffixes: &[&str]) {
    for entry in files.list(DIR.as_ref()).unwrap() {
        if suffixes.iter().any(|suffix| entry.name.ends_with(suffix)) {
            files.remove_file(&Path::new(DIR).join(entry.name)).unwrap();
        }
    }
}

#[test]
fn producers_end_at_the_mark_in_every_crash_image_of_a_copy() {
    let files = FaultyFiles::new();
    let mut log = open(&files, CLOSED);
    let mut synced = Vec::new();
    let mut sync = |log: &mut Log| {
        let durable = log.sync().unwrap();
        synced.push((files.operation_count(), durable));
    };
    append(&mut log, &[data(3, 1, 7), abort(5, 1, 7), data(20, 2, 7), abort(21, 2, 7)]);
    sync(&mut log);
    // Against the rules of a copy, this transaction stays open.
    append(&mut log, &[data(39, 1, 8), data(40, 1, 8)]);
    log.roll().unwrap();
    sync(&mut log);
    assert!(files.exists("/t-0/00000000000000000041.snapshot".as_ref()).unwrap());
    log.set_config(config(opened(41)));
    assert!(log.producers().is_empty());
    append(&mut log, &[data(41, 1, 0), abort(42, 1, 0)]);
    log.roll().unwrap();
    sync(&mut log);

    let survivals = [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages];
    for (at, survival) in (0..=files.operation_count()).flat_map(|at| survivals.map(|one| (at, one))) {
        for lost in [&[][..], &[".snapshot"]] {
            let image = files.crash_image(at, survival, at as u64);
            if image.exists(DIR.as_ref()).unwrap() {
                remove_all(&image, lost);
            }
            let mut log = open(&image, opened(41));
            let (end, what) = (log.end_offset().0, format!("{at} {survival:?} {lost:?}"));
            assert!(synced.iter().all(|(count, durable)| *count > at || durable.0 <= end), "{what}");
            let expected = match end {
                0 | 41 => vec![],
                4 => vec![(1, 7, Some(3))],
                6 => vec![(1, 7, None)],
                21 => vec![(1, 7, None), (2, 7, Some(20))],
                22 => vec![(1, 7, None), (2, 7, None)],
                40 => vec![(1, 8, Some(39)), (2, 7, None)],
                42 => vec![(1, 0, Some(41))],
                43 => vec![(1, 0, None)],
                _ => panic!("{what}: no batch ends at {end}"),
            };
            assert_eq!(known(log.producers()), expected, "{what}");
            if end == 43 {
                let found = [3, 20, 40, 41].map(|from| aborted(&mut log, from));
                assert_eq!(found, [vec![(3, 5)], vec![(20, 21)], vec![], vec![(41, 42)]], "{what}");
            }
        }
    }
}

#[test]
fn a_mark_in_a_gap_holds_for_truncation_start_producers_and_compaction() {
    let files = FaultyFiles::new();
    let mut log = open(&files, opened(3));
    append(&mut log, &[data(0, 1, 7), data(1, 2, 7)]);
    assert_eq!(log.producers().len(), 2);
    append(&mut log, &[data(4, 1, 0), abort(5, 1, 0), data(6, 3, 0)]);
    assert_eq!(known(log.producers()), [(1, 0, None), (3, 0, Some(6))]);
    log.truncate_to(Offset(3), 0).unwrap();
    assert_eq!((log.end_offset(), log.producers().len()), (Offset(2), 2), "it ends among the copied batches");
    log.truncate_to(Offset(1), 0).unwrap();
    assert_eq!(known(log.producers()), [(1, 7, Some(0))]);

    append(&mut log, &[data(4, 1, 0), abort(5, 1, 0)]);
    log.roll().unwrap();
    log.sync().unwrap();
    log.set_config(LogConfig { compact_enabled: true, ..config(opened(3)) });
    let hash = KeyHash::random();
    let options = CleaningOptions {
        dedupe_buffer_bytes: 1 << 10,
        load_factor: 0.9,
        io_buffer_bytes: 1 << 10,
        hash,
        now_ms: 0,
    };
    let plan = log.planner().plan_cleaning(Offset(6), 0).unwrap().unwrap();
    let mut cleaning = Cleaning::prepare(plan, &options, &mut |_| true).unwrap();
    let copied = cleaning.copy(0, &mut |_| true).unwrap();
    cleaning.swap(&mut log.cleaner(), 0, copied).unwrap();
    let slice = log.read(Offset(0), Offset(6), 1 << 10, true).unwrap();
    let mut bytes = vec![0; slice.len_bytes()];
    slice.read_at(&mut bytes, 0).unwrap();
    let first = BatchHeader::parse(&bytes).unwrap();
    assert_eq!((first.base_offset, first.records_count), (Offset(0), 1), "another producer has aborted");

    log.retention().advance_start_offset(Offset(4), 0).unwrap();
    assert_eq!(log.start_producers(log.start_offset(), 0).unwrap(), None);
}

#[test]
fn a_copied_transaction_ends_when_the_start_has_passed_all_its_batches() {
    let files = FaultyFiles::new();
    let mut log = open(&files, CLOSED);
    append(&mut log, &[data(0, 1, 0), data(1, 2, 0), data(6, 2, 0)]);
    log.roll().unwrap();
    log.retention().advance_start_offset(Offset(5), 0).unwrap();
    log.sync().unwrap();
    for mut log in [log, open_at(&files.crash_image(files.operation_count(), Survival::All, 0), CLOSED, 5)] {
        assert_eq!(log.last_stable_offset(Offset(7)), Offset(5), "the second one has a batch left");
        append(&mut log, &[abort(7, 2, 0)]);
        assert_eq!(log.last_stable_offset(Offset(8)), Offset(8));
        assert_eq!(aborted(&mut log, 6), [(1, 7)]);
    }
}

#[test]
fn a_trimmed_copy_allows_no_gaps_beyond_its_end() {
    let mut log = open(&FaultyFiles::new(), CLOSED);
    append(&mut log, &[data(100, 1, 0), abort(101, 1, 0)]);
    let gaps_below = log.view(Offset(100)).unwrap().unwrap().gaps_below();
    assert!((Offset(100)..Offset(103)).contains(&gaps_below), "{gaps_below}");
}

#[test]
fn gaps_and_years_between_copied_batches_cost_few_syncs_and_segments() {
    let files = FaultyFiles::new();
    let mut log = open(&files, CLOSED);
    log.set_config(LogConfig { compact_enabled: true, ..config(CLOSED) });
    let syncs = || files.history().iter().filter(|operation| **operation == Operation::Sync).count();
    let batches: Vec<_> = (1..=1000).map(|index| data(index * 10, 1, 0)).collect();
    append(&mut log, &batches[..500]);
    assert_eq!((syncs(), log.segment_count()), (1, 2));
    log.sync().unwrap();
    let before = syncs();
    append(&mut log, &batches[500..]);
    assert_eq!((syncs(), log.segment_count()), (before, 3));
}
