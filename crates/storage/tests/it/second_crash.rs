//! A process is killed, the next one goes on with what it finds in the page cache, and then the power fails. What either had on disk is
//! there, and what the first had cut off does not come back in front of what the second wrote.

use ottla_protocol::ids::{Offset, ProducerId, Uuid};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::Files;
use ottla_storage::files::faulty::{FaultyFiles, Operation, Survival};
use ottla_storage::log::{Log, LogConfig, OpenFrom};
use ottla_storage::meta::PartitionMetadata;
use ottla_test_support::by_tier;

use crate::committed;
use crate::crash_run::{Run, batch, dir, is_part_of, now_ms, read_log, reopen};

const STEPS: usize = 70;
/// The process is killed behind every cut, and at one of so many other moments.
const MOMENTS_PER_KILL: usize = 32;
/// How many quarters of what the second process does are done when the power fails. What was cut is gone before anything is written in its
/// place, on any file system: so pages do not survive in any order here.
const POWER_LOSSES: [(usize, Survival); 4] = [
    (1, Survival::SyncedOnly),
    (2, Survival::TornPrefix),
    (3, Survival::SyncedOnly),
    (4, Survival::SyncedOnly),
];

/// What the second process does before it writes.
#[derive(Clone, Copy, Debug)]
enum FirstAction {
    Nothing,
    Roll,
    Retention,
}

fn check_second_life(run: &Run, killed_at: usize, first: FirstAction) {
    let files = run.files.crash_image(killed_at, Survival::All, 0);
    let mut log = reopen(&files, &run.config);
    let begun_at = files.operation_count();
    let (before, after) = run.states_at(killed_at);
    let contents = read_log(&log);
    let found = [before, after].into_iter().find(|state| is_part_of(&log, &contents, state).is_ok());
    match first {
        FirstAction::Nothing => {}
        FirstAction::Roll => log.roll().unwrap(),
        FirstAction::Retention => {
            let durable = log.durable_offset();
            drop(log.retention().apply_retention(now_ms(), durable).unwrap());
        }
    }
    let reopened_end = log.end_offset();
    let next = batch(reopened_end, 99, 3, 400, None);
    let written = found.unwrap().continued(reopened_end, &next);
    log.append(&next.header, &next.payload, now_ms()).unwrap();
    assert_eq!(log.sync().unwrap(), written.end);
    drop(log);
    let operations = files.operation_count() - begun_at;
    for (quarters, survival) in POWER_LOSSES {
        let image = files.crash_image(begun_at + operations * quarters / 4, survival, 1);
        let mut log = reopen(&image, &run.config);
        committed::check(&mut log);
        assert!(log.start_offset() >= before.promised_start, "deleted records are back");
        let durable = if quarters == 4 { written.end } else { reopened_end };
        assert!(log.end_offset() >= durable, "durable up to {durable}, recovered up to {}", log.end_offset());
        let contents = read_log(&log);
        let states = if quarters == 4 { vec![&written] } else { vec![&written, before, after] };
        let outcomes: Vec<_> = states.iter().map(|state| is_part_of(&log, &contents, state)).collect();
        assert!(outcomes.iter().any(Result::is_ok), "{quarters} quarters, {survival:?}: {outcomes:?}");
    }
}

#[test]
fn what_a_killed_process_left_survives_a_power_loss_at_the_next_start() {
    let (mut cuts, mut lives) = (0, 0);
    for seed in 0..by_tier(1, 6) {
        for (kind, run) in [Run::new(seed, STEPS), Run::with_unsynced_rolls(seed, STEPS)].iter().enumerate() {
            let history = run.files.history();
            for killed_at in run.first_operation + 1..=history.len() {
                let is_cut = history[killed_at - 1] == Operation::SetLen;
                if !is_cut && !killed_at.is_multiple_of(MOMENTS_PER_KILL) {
                    continue;
                }
                cuts += usize::from(is_cut);
                for first in [FirstAction::Nothing, FirstAction::Roll, FirstAction::Retention] {
                    let checked = std::panic::catch_unwind(|| check_second_life(run, killed_at, first));
                    let step = run.describe(killed_at);
                    assert!(checked.is_ok(), "run {seed}.{kind}, operation {killed_at}, {first:?}: {step}");
                    lives += 1;
                }
            }
        }
    }
    println!("{lives} second lives, {} of them behind a cut", 3 * cuts);
    assert!(cuts > by_tier(2, 20), "{cuts} cuts");
}

fn open(files: &FaultyFiles, recovery_point: Offset) -> Log {
    let from = OpenFrom { recovery_point, ..OpenFrom::default() };
    Log::open(&Descriptors::new(files.shared(), 4), dir(), LogConfig::default(), from, now_ms()).unwrap().0
}

fn new_files() -> FaultyFiles {
    crate::crash_run::new_files(true)
}

fn append(log: &mut Log, producer: Option<(i64, i32)>) {
    let one = batch(log.end_offset(), 0, 2, 500, producer);
    log.append(&one.header, &one.payload, now_ms()).unwrap();
}

/// What is there after a power loss at the end.
fn synced(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::SyncedOnly, 0)
}

/// The process was killed when it had cut off the last of three batches, and not yet synced that.
fn killed_after_a_cut() -> FaultyFiles {
    let files = new_files();
    let mut log = open(&files, Offset(0));
    (0..3).for_each(|_| append(&mut log, None));
    log.sync().unwrap();
    log.truncate_to(Offset(4), now_ms()).unwrap();
    drop(log);
    let cut = files.history().iter().position(|operation| *operation == Operation::SetLen).unwrap();
    let killed = files.crash_image(cut + 1, Survival::All, 0);
    assert_eq!(open(&synced(&killed), Offset(4)).end_offset(), Offset(6), "the cut is in memory only");
    killed
}

#[test]
fn a_cut_is_on_disk_before_another_segment_begins_behind_it() {
    let killed = killed_after_a_cut();
    let mut log = open(&killed, Offset(4));
    assert_eq!(log.end_offset(), Offset(4));
    log.roll().unwrap();
    append(&mut log, None);
    assert_eq!(log.sync().unwrap(), Offset(6));
    let log = open(&synced(&killed), Offset(4));
    assert_eq!((log.end_offset(), log.segment_count()), (Offset(6), 2));
}

#[test]
fn a_cut_is_on_disk_once_the_log_is_closed() {
    let killed = killed_after_a_cut();
    open(&killed, Offset(4)).close().unwrap();
    assert_eq!(open(&synced(&killed), Offset(4)).end_offset(), Offset(4));
}

/// There may be thousands of logs like this one.
#[test]
fn filler_behind_what_was_on_disk_is_cut_off_without_a_sync() {
    let files = new_files();
    let open = |files: &FaultyFiles, recovery_point| {
        let config = LogConfig { segment_bytes: 4_000, ..LogConfig::default() };
        let from = OpenFrom { recovery_point, ..OpenFrom::default() };
        Log::open(&Descriptors::new(files.shared(), 4), dir(), config, from, now_ms()).unwrap().0
    };
    let mut log = open(&files, Offset(0));
    (0..2).for_each(|_| append(&mut log, None));
    let durable = log.sync().unwrap();
    drop(log);
    let killed_at = files.operation_count();
    let mut log = open(&files, durable);
    assert_eq!(files.history()[killed_at..], [Operation::SetLen]);
    assert_eq!(open(&synced(&files), durable).end_offset(), durable, "it is back, and cut off again");
    // No other segment begins before it is gone for good.
    log.roll().unwrap();
    append(&mut log, None);
    let end = log.sync().unwrap();
    let log = open(&synced(&files), durable);
    assert_eq!((log.end_offset(), log.segment_count()), (end, 2));
}

/// The process was killed before the ticket that notes the producers at the end of a segment.
#[test]
fn a_producer_outlives_its_segment_also_after_a_kill() {
    let files = new_files();
    let mut log = open(&files, Offset(0));
    append(&mut log, Some((5, 0)));
    log.roll().unwrap();
    append(&mut log, None);
    drop(log);
    let killed = files.crash_image(files.operation_count(), Survival::All, 0);
    let mut log = open(&killed, Offset(0));
    assert_eq!(log.retention().advance_start_offset(Offset(2), now_ms()).unwrap().len(), 1);
    log.sync().unwrap();
    let log = open(&synced(&killed), Offset(0));
    assert_eq!((log.start_offset(), log.end_offset()), (Offset(2), Offset(4)));
    assert!(log.producers().knows(ProducerId(5)));
}

/// They would be taken for those of the next topic of its name.
#[test]
fn no_records_are_there_without_the_id_of_their_topic() {
    let files = new_files();
    let metadata = PartitionMetadata { topic_id: Uuid([7; 16]) };
    let is_named = |files: &FaultyFiles| PartitionMetadata::read(files, &dir()).unwrap() == Some(metadata);
    let mut log = open(&files, Offset(0));
    log.set_metadata(metadata);
    append(&mut log, None);
    let killed_at = files.operation_count();
    log.sync().unwrap();
    assert!(is_named(&synced(&files)));
    for at in 0..=killed_at {
        let killed = files.crash_image(at, Survival::All, 0);
        let entries = killed.list(&dir()).unwrap_or_default();
        let has_records = entries.iter().any(|entry| entry.name.ends_with(".log") && entry.size_bytes > 0);
        assert!(is_named(&killed) || !has_records, "operation {at}");
    }
    let killed = files.crash_image(killed_at, Survival::All, 0);
    assert_eq!(open(&killed, Offset(0)).end_offset(), Offset(2));
    assert!(is_named(&synced(&killed)), "the records count as durable now");
}

/// The snapshot of an orderly stop stands inside a segment, and stays when that goes.
#[test]
fn producers_that_were_forgotten_do_not_come_back_as_they_once_were() {
    let files = new_files();
    let mut log = open(&files, Offset(0));
    (0..100).for_each(|id| append(&mut log, Some((id, 0))));
    log.roll().unwrap();
    append(&mut log, Some((5, 2)));
    log.close().unwrap();
    log = open(&files, Offset(0));
    append(&mut log, Some((5, 4)));
    log.roll().unwrap();
    append(&mut log, None);
    assert_eq!(log.expire_producers(now_ms() + 1, 1), 100);
    assert_eq!(log.retention().advance_start_offset(Offset(204), now_ms()).unwrap().len(), 2);
    log.sync().unwrap();
    drop(log);
    let log = open(&files, Offset(0));
    assert_eq!((log.start_offset(), log.end_offset()), (Offset(204), Offset(206)));
    assert!(!log.producers().knows(ProducerId(5)), "its next batch has the sequence 6");
}

#[test]
fn producer_expiry_survives_a_restart() {
    const HOUR_MS: i64 = 3_600_000;
    let (files, at) = (new_files(), |hours: i64| now_ms() + hours * HOUR_MS);
    let mut log = open(&files, Offset(0));
    // All records have timestamps of hour 0. Producer 2 wrote them in hour 10.
    for (id, modified_ms) in [(1, at(-5)), (2, at(10))] {
        let path = dir().join(format!("{:020}.log", log.end_offset().0));
        append(&mut log, Some((id, 0)));
        log.roll().unwrap();
        files.set_modified_ms(&path, modified_ms).unwrap();
    }
    log.close().unwrap();
    let descriptors = Descriptors::new(files.shared(), 4);
    let mut log =
        Log::open(&descriptors, dir(), LogConfig::default(), OpenFrom::default(), at(20)).unwrap().0;
    // The active segment's file does not show a buffered write.
    let recent = batch(log.end_offset(), 0, 2, 500, Some((3, 0)));
    log.append(&recent.header, &recent.payload, at(20)).unwrap();
    files.set_modified_ms(&dir().join(format!("{:020}.log", 4)), at(0)).unwrap();
    assert_eq!(log.expire_producers(at(20), HOUR_MS), 0, "clients may retry after the restart");
    for (hour, expected) in [(23, &[1, 2, 3][..]), (25, &[2, 3]), (33, &[2, 3]), (34, &[3]), (44, &[])] {
        log.expire_producers(at(hour), 24 * HOUR_MS);
        let known: Vec<i64> = log.producers().iter().map(|producer| producer.producer_id.0).collect();
        assert_eq!(known, expected, "hour {hour}");
    }
}
