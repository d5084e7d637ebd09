use std::time::Duration;

use super::*;

fn place() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn backlog(order: Order, offsets: impl IntoIterator<Item = i64>) -> Backlog {
    let mut backlog = Backlog::new(order, usize::MAX, 3 * RECORD_OVERHEAD_BYTES, 4);
    offsets.into_iter().for_each(|offset| backlog.push(&ConsumerRecord::at("t", 0, offset)));
    backlog
}

fn commit(backlog: &Backlog, position: i64) -> i64 {
    backlog.finished_up_to(&place(), OffsetAndEpoch::at(position)).offset
}

fn start<const COUNT: usize>(backlog: &mut Backlog) -> [Attempt; COUNT] {
    std::array::from_fn(|_| backlog.start().unwrap())
}

#[test]
fn the_commit_stays_at_the_first_unfinished_record_and_passes_gaps() {
    let mut backlog = backlog(Order::Key, [2, 5, 6]);
    let [first, second, third] = start(&mut backlog);
    assert!(!backlog.has_room());
    backlog.finish(third.ticket);
    assert_eq!((commit(&backlog, 8), backlog.has_room()), (2, true));
    backlog.finish(first.ticket);
    assert_eq!(commit(&backlog, 8), 5);
    backlog.finish(second.ticket);
    assert_eq!((commit(&backlog, 8), backlog.records, backlog.bytes), (8, 0, 0));
}

#[test]
fn records_from_before_a_truncation_do_not_move_the_commit_past_new_ones() {
    assert_eq!(commit(&backlog(Order::None, [7, 8]), 3), 3);
    assert_eq!(commit(&backlog(Order::None, [7, 8, 3]), 4), 3);
}

#[test]
fn a_record_that_pauses_holds_up_its_lane_only() {
    let (mut backlog, now) = (backlog(Order::Partition, [0, 1]), Instant::now());
    backlog.push(&ConsumerRecord::at("t", 1, 0));
    let ([first, other], until) = (start(&mut backlog), now + Duration::from_secs(1));
    assert_eq!(other.record.partition(), 1);
    backlog.retry_at(first.ticket, until, true);
    assert_eq!(backlog.end_pauses(now), Some(until));
    assert!(backlog.start().is_none());
    assert_eq!(backlog.end_pauses(until), None);
    for expected in [(0, 2), (1, 1)] {
        let [next] = start(&mut backlog);
        assert_eq!((next.record.offset(), next.number), expected);
        backlog.finish(next.ticket);
    }
    assert!(backlog.partitions[&place()].last_of_lane.is_empty());
}

#[test]
fn draining_fills_the_gaps_and_starts_nothing_behind_them() {
    let (mut backlog, now) = (backlog(Order::None, 0..4), Instant::now());
    let [first, second] = start(&mut backlog);
    backlog.retry_at(first.ticket, now, true);
    backlog.finish(second.ticket);
    backlog.drain(&[place()], now + Duration::from_secs(1));
    assert!(backlog.start().is_none() && !backlog.is_drained(&place()));
    backlog.end_pauses(now);
    let [again] = start(&mut backlog);
    backlog.finish(again.ticket);
    assert_eq!((backlog.is_drained(&place()), commit(&backlog, 4)), (true, 2));
}

#[test]
fn draining_keeps_its_first_deadline_and_waits_for_no_retry_after_it() {
    let (mut backlog, deadline) = (backlog(Order::None, 0..3), Instant::now());
    let ([first, second, third], later) = (start(&mut backlog), deadline + Duration::from_secs(1));
    backlog.retry_at(third.ticket, later, true);
    backlog.drain(&[place()], deadline);
    assert_eq!(backlog.partitions[&place()].drain_end, Some(2));
    assert_eq!(backlog.drain(&[place()], later), [(deadline, place())]);
    backlog.retry_at(second.ticket, later, true);
    backlog.finish(first.ticket);
    assert_eq!((backlog.is_drained(&place()), commit(&backlog, 3)), (true, 1));
}

#[test]
fn an_attempt_of_an_earlier_assignment_finishes_nothing() {
    let mut backlog = backlog(Order::None, [0, 1]);
    let [stale] = start(&mut backlog);
    backlog.remove(|_| true);
    assert!(stale.cancel.handle().is_aborted());
    backlog.push(&ConsumerRecord::at("t", 0, 0));
    let [_running] = start(&mut backlog);
    backlog.finish(stale.ticket);
    assert_eq!((commit(&backlog, 1), backlog.records, backlog.bytes), (0, 1, RECORD_OVERHEAD_BYTES));
}

#[test]
fn a_draining_partition_runs_before_older_records_of_other_partitions() {
    let (mut backlog, now) = (backlog(Order::None, []), Instant::now());
    for (partition, offset) in [(1, 0), (0, 0), (0, 1)] {
        backlog.push(&ConsumerRecord::at("t", partition, offset));
    }
    let [other, gap, last] = start(&mut backlog);
    backlog.retry_at(other.ticket, now, true);
    backlog.retry_at(gap.ticket, now, true);
    backlog.finish(last.ticket);
    backlog.end_pauses(now);
    backlog.drain(&[place()], now + Duration::from_secs(1));
    assert_eq!(start(&mut backlog).map(|it| it.record.partition()), [0, 1]);
}
