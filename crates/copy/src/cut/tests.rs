//! The planner's decisions, for logs that are cut at the time 100. Random logs are in the engine's tests.

use super::Planner;
use crate::engine::tests::logs::Entry::{Abort, Commit, Data, Plain};
use crate::engine::tests::logs::{Entry, MemoryLog};
use crate::error::Error;
use crate::model::{ByPartition, Cut};

/// Each partition's end, and the markers of its tail.
fn plan(partitions: &[&[(Entry, i64)]], entries_max: usize) -> Result<String, Error> {
    let mut logs = vec![MemoryLog::default(); partitions.len()];
    for (log, entries) in logs.iter_mut().zip(partitions) {
        for (entry, time_ms) in *entries {
            log.push(*entry, *time_ms);
        }
    }
    let whole = logs.iter().map(|log| Cut { end: log.end, ..Cut::default() }).collect();
    let mut planner =
        Planner::until(&ByPartition::from([("a".to_owned(), whole)]), 100).with_entries_max(entries_max);
    for (index, log) in logs.iter().enumerate().rev() {
        log.batches.values().for_each(|batch| planner.feed("a", index as i32, batch));
    }
    let cuts: Vec<String> =
        planner.finish()?["a"].iter().map(|cut| format!("{} {:?}", cut.end, cut.tail)).collect();
    Ok(cuts.join(", "))
}

#[track_caller]
fn check(partitions: &[&[(Entry, i64)]], expected: &str) {
    assert_eq!(plan(partitions, 1000).unwrap(), expected);
}

#[test]
fn a_partition_ends_before_its_first_later_batch() {
    check(&[&[(Plain(1), 100), (Plain(1), 101), (Plain(1), 50)], &[(Plain(1), 5)], &[]], "2 {}, 2 {}, 0 {}");
}

#[test]
fn an_epoch_for_each_transaction_tells_its_parts_however_late_their_markers_are() {
    let late = [(Data(7, 0), 110), (Commit(7, 1), 9000), (Data(7, 1), 9001), (Commit(7, 2), 9002)];
    check(&[&[(Data(7, 0), 90), (Commit(7, 1), 120)], &late], "2 {7: 2}, 0 {7: 2}");
}

#[test]
fn with_one_epoch_the_markers_times_and_outcomes_tell() {
    let first = [(Data(7, 0), 90), (Commit(7, 0), 120)];
    let second = [(Data(7, 0), 110), (Commit(7, 0), 122), (Data(7, 0), 125), (Commit(7, 0), 130)];
    let third = [(Data(7, 0), 125), (Commit(7, 0), 129)];
    check(&[&first, &second, &third], "2 {7: 2}, 0 {7: 2}, 0 {}");
    check(&[&first, &[(Data(7, 0), 125), (Commit(7, 0), 1121)]], "2 {7: 2}, 0 {}");
    check(&[&first, &[(Data(7, 0), 121), (Abort(7, 0), 122)]], "2 {7: 2}, 0 {}");
    check(&[&first, &[(Data(8, 0), 110), (Commit(8, 0), 120)]], "2 {7: 2}, 0 {}");
}

#[test]
fn a_transaction_without_a_marker_is_refused() {
    let error = plan(&[&[(Plain(1), 1), (Data(7, 0), 90)]], 1000).unwrap_err().to_string();
    assert!(error.contains("producer 7 at offset 2 of a-0"), "{error}");
}

#[test]
fn when_room_is_short_late_markers_are_forgotten_and_nothing_is_guessed() {
    let long: Vec<_> = (0..500).flat_map(|n| [(Data(7, n), 110), (Commit(7, n + 1), 120)]).collect();
    let ending = |epoch| [(Data(7, epoch), 90), (Commit(7, epoch + 1), 120)];
    assert_eq!(plan(&[&ending(1), &long], 20).unwrap(), "2 {7: 2}, 0 {7: 5}");
    assert!(plan(&[&ending(400), &long], 20).unwrap_err().to_string().contains("more than 20"));
    let many: Vec<_> = (0..30).flat_map(|id| [(Data(id, 0), 1), (Commit(id, 0), 2)]).collect();
    assert!(plan(&[&many], 20).is_err());
}
