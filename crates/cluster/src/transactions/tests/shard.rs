//! What concerns all ids of a shard: views, counts, limits and records that it cannot use.

use super::*;
use crate::machine::Replayed;
use crate::transactions::limits::{DUE_AT_ONCE_MAX, HELD_REQUESTS_MAX, ID_BYTES_MAX};

fn after(events: &[&str]) -> Script {
    let mut script = Script::default();
    events.iter().for_each(|event| drop(script.run(event)));
    script
}

#[test]
fn views_and_counts_show_what_is_stored() {
    let mut script =
        after(&["given 7/0", "given 8/0 id=b", "given 9/0 id=c", "at 10", "add 8/0 to=t-1 id=b", "at 20"]);
    for event in ["add 7/0 to=t-0", "commit 8/0 id=b"] {
        script.run(event);
    }
    let listed = |after: Option<&Str>| -> Vec<_> {
        script
            .shard
            .list(after)
            .map(|view| (view.transactional_id, view.state.name(), view.start_ms))
            .collect()
    };
    let all = [("a", "Ongoing", WALL_MS + 20), ("b", "PrepareCommit", WALL_MS + 10), ("c", "Empty", -1)];
    let all = all.map(|(id, state, start_ms)| (Str::from(id), state, start_ms));
    assert_eq!(listed(None), all);
    assert_eq!(listed(Some(&"a".into())), all[1..]);
    let view = script.shard.describe("b").unwrap();
    assert_eq!((view.producer, view.timeout_ms), (producer("8/1"), TIMEOUT_MS));
    assert_eq!(show_partitions(view.partitions), " t-1");
    assert_eq!(script.shard.describe("d"), None);
    assert_eq!(
        script.shard.counts(),
        TransactionCounts { ids: 3, open: 2, oldest_open_since_ms: Some(WALL_MS + 10) }
    );
    script.run("markers");
    assert_eq!(
        script.shard.counts(),
        TransactionCounts { ids: 3, open: 1, oldest_open_since_ms: Some(WALL_MS + 20) }
    );
    assert_eq!((State::parse("Dead"), State::parse("ongoing")), (Some(State::Dead), None));
}

#[test]
fn a_transaction_ends_although_the_shard_holds_more_than_it_may() {
    let mut script = after(&["given 7/0 to=t-0"]);
    script.run("memory 0");
    assert_eq!(script.run("commit 7/0")[1], "#1 7/1");
    script.run("markers");
    assert_eq!(script.run("init")[1], "#2 7/2");
}

#[test]
fn the_largest_transaction_of_the_longest_id_fits_into_a_batch() {
    let id = "i".repeat(ID_BYTES_MAX);
    let mut script = after(&[&format!("given 7/0 id={id}")]);
    assert_eq!(script.run(&format!("init spare=8 id={id}i")), ["#1 INVALID_REQUEST"]);
    let mut add = |topics: std::ops::Range<usize>| {
        let names: Vec<_> = topics.map(|topic| format!("{topic:0249}-0")).collect();
        script.run(&format!("add 7/0 id={id} to={}", names.join(","))).pop().unwrap()
    };
    assert_eq!(add(0..2008), "#2 done");
    assert_eq!(add(2008..2009), "#3 UNKNOWN_SERVER_ERROR");
    assert_eq!(script.run(&format!("commit 7/0 id={id}"))[1], "#4 7/1");
    let record = script.log.last().unwrap();
    assert!(record.key.len() + record.value.as_ref().unwrap().len() < 1_000_000);
}

#[test]
fn only_so_many_requests_wait() {
    let mut script = after(&["given 7/0", "hold", "add 7/0 to=t-0"]);
    for _ in 0..HELD_REQUESTS_MAX {
        assert_eq!(script.run("add 7/0 to=t-0"), [""; 0]);
    }
    assert_eq!(script.run("add 7/0 to=t-0"), [format!("#{} CONCURRENT_TRANSACTIONS", HELD_REQUESTS_MAX + 2)]);
    assert_eq!(script.run("stored").len(), HELD_REQUESTS_MAX + 1);
}

#[test]
fn a_tick_leaves_work_to_the_next_one() {
    let log: Vec<_> = (0..=DUE_AT_ONCE_MAX).map(|id| initialized(&id.to_string(), producer("7/0"))).collect();
    let now = Now { mono_ms: 0, wall_ms: WALL_MS + CONFIG.id_expiration_ms };
    let mut shard = load(&log, 0, now);
    assert_eq!(shard.tick_or_defer(now).len(), DUE_AT_ONCE_MAX);
    assert_eq!(shard.tick_or_defer(now).len(), 1);
    assert_eq!(shard.next_deadline_ms(), None);
}

#[test]
fn records_that_cannot_be_used_change_nothing() {
    let StateRecord { key, value } = initialized("a", producer("7/0"));
    let value = value.unwrap();
    let mut shard = TransactionShard::new(CONFIG, 0);
    let mut with_byte = |position: usize, byte: u8| {
        let mut changed = value.to_vec();
        changed[position] = byte;
        shard.replay(&key, Some(&changed), None).unwrap_err().to_string()
    };
    assert_eq!(with_byte(1, 2), "TransactionLogValue has version 2, this broker knows up to 1");
    assert_eq!(with_byte(16, 6), "TransactionStatus is 6, which this broker does not know");
    assert!(matches!(shard.replay(&key, Some(&value[..20]), None), Err(ReplayError::Malformed(_))));
    assert!(matches!(shard.replay(&key[..3], None, None), Err(ReplayError::Malformed(_))));
    assert_eq!(shard.replay(&[0, 9], Some(&value), None), Ok(Replayed::Skipped));
    assert_eq!(shard.counts(), TransactionCounts::default());
}

#[test]
fn an_id_stays_text_in_the_log_of_the_program() {
    let transactional_id = format!("\n\x1b[2J{}", "é".repeat(10_000)).into();
    let line = Event::TimedOut { transactional_id, timeout_ms: 1 }.to_string();
    assert!(line.len() < 500 && !line.contains(char::is_control), "{line}");
}
