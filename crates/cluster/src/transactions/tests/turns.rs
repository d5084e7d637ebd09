//! How many markers are in flight, and whose.

use std::collections::BTreeSet;

use super::*;
use crate::transactions::limits::{LANE_MARKERS_MAX, MARKER_ATTEMPT_TIMEOUT_MS, SHARD_MARKERS_MAX};

/// Begins a transaction of the id and producer `number` in so many partitions.
fn begin(script: &mut Script, owner: &str, number: usize, width: usize) {
    let partitions: Vec<_> = (0..width).map(|index| format!("t-{index}")).collect();
    script.run(&format!("init id={number} by={owner} spare={number}"));
    script.run(&format!("add {number}/0 id={number} to={}", partitions.join(",")));
}

fn count(attempts: &[MarkerAttempt]) -> usize {
    attempts.iter().map(|attempt| each(&attempt.partitions).count()).sum()
}

#[test]
fn wide_transactions_take_turns_and_others_pass_them() {
    let mut script = Script::default();
    (0..5).for_each(|number| begin(&mut script, "eve", number, 600));
    script.run("at 10000");
    assert_eq!(count(&script.attempts), LANE_MARKERS_MAX);
    for (owner, number, width) in [("alice", 5, 100), ("eve", 6, 1)] {
        begin(&mut script, owner, number, width);
        assert!(script.run(&format!("commit {number}/0 id={number}")).last().unwrap().starts_with("mark"));
    }
    let mut answered = 0;
    while answered < script.attempts.len() {
        assert!(count(&script.attempts[answered..]) < 2 * LANE_MARKERS_MAX + 101);
        answered += 1;
        script.run(&format!("markers number={answered}"));
    }
    let marked = script.attempts.iter().flat_map(|attempt| {
        each(&attempt.partitions).map(|(_, index)| (attempt.transactional_id.clone(), index))
    });
    assert_eq!((marked.collect::<BTreeSet<_>>().len(), count(&script.attempts)), (3101, 3101));
    assert_eq!(script.shard.counts().open, 0);
}

#[test]
fn all_owners_together_have_a_limit_and_lost_attempts_free_it() {
    let mut script = Script::default();
    (0..8).for_each(|number| begin(&mut script, &format!("user{number}"), number, LANE_MARKERS_MAX));
    script.run("at 10000");
    assert_eq!(count(&script.attempts), SHARD_MARKERS_MAX);
    script.run(&format!("at {}", 10_000 + MARKER_ATTEMPT_TIMEOUT_MS));
    let ids: Vec<_> = script.attempts.iter().map(|attempt| attempt.transactional_id.as_str()).collect();
    assert_eq!(ids, ["0", "1", "2", "3", "4", "5", "6", "7"]);
}

#[test]
fn partitions_that_fail_do_not_hold_back_the_rest_of_their_transaction() {
    let mut script = Script::default();
    begin(&mut script, "alice", 7, LANE_MARKERS_MAX + 1);
    script.run("commit 7/0 id=7");
    assert_eq!(script.run("markers t-3=NOT_ENOUGH_REPLICAS"), ["mark commit 7/1 V2 coordinator=0 t-250"]);
    assert_eq!(script.run("markers"), [""; 0]);
    assert_eq!(script.run("at 10"), ["mark commit 7/1 V2 coordinator=0 t-3"]);
    assert_eq!(script.run("markers"), ["store 7 CompleteCommit 7/1 last=7/0"]);
}
