//! What the next coordinator makes of each state.

use super::*;

#[test]
fn an_id_does_not_expire_by_an_unconfirmed_clock() {
    let log = [initialized("a", Producer { id: ProducerId(7), epoch: 0 })];
    let now = Now { mono_ms: 0, wall_ms: WALL_MS + 2 * CONFIG.id_expiration_ms };
    for (is_known, left_ms) in [(true, 0), (false, CONFIG.id_expiration_ms)] {
        let shard = replayed(TransactionShard::new(CONFIG, 0).with_known_time(is_known), &log, now);
        assert_eq!(shard.next_deadline_ms(), Some(left_ms));
    }
}

#[test]
fn a_prepared_transaction_gets_all_of_its_markers_again() {
    check(
        "
        > given 7/0 to=t-0,t-1 v=1
        > commit 7/0 v=1
        store a PrepareCommit 7/0 t-0 t-1
        #1 7/0
        mark commit 7/0 V1 coordinator=0 t-0 t-1
        > markers t-1=NOT_LEADER_OR_FOLLOWER
        > at 5
        > reload
        mark commit 7/0 V1 coordinator=1 t-0 t-1
        > markers number=1
        > markers
        store a CompleteCommit 7/0
        ",
    );
}

#[test]
fn an_ongoing_transaction_keeps_the_rest_of_its_timeout() {
    check(
        "
        > given 7/0 to=t-0
        > at 4000
        > reload
        > at 9999
        > at 10000
        store a PrepareAbort 7/1 last=7/0 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=1 t-0
        ",
    );
}

#[test]
fn a_transaction_that_is_overdue_by_the_wall_clock_is_aborted_at_once() {
    check(
        "
        > given 7/0 to=t-0
        > wall 10000
        > reload
        store a PrepareAbort 7/1 last=7/0 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=1 t-0
        ",
    );
}

#[test]
fn a_transaction_from_the_future_has_one_timeout_left() {
    check(
        "
        > given 7/0 to=t-0
        > wall -3000000
        > reload
        > at 9999
        > at 10000
        store a PrepareAbort 7/1 last=7/0 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=1 t-0
        ",
    );
}

#[test]
fn an_id_keeps_the_rest_of_its_life_and_stays_removed() {
    check(
        "
        > given 7/0
        > at 600000
        > reload
        > at 999999
        > at 1000000
        remove a
        > reload
        > init
        #1 needs an id
        ",
    );
}

#[test]
fn all_waiting_requests_are_sent_to_the_next_coordinator() {
    check(
        "
        > given 7/0 to=t-0
        > given 8/0 id=b
        > hold
        > init
        store a PrepareAbort 7/1 t-0
        > add 8/0 to=t-0 id=b
        store b Ongoing 8/0 t-0
        > commit 8/0 id=b
        > reload
        #2 NOT_COORDINATOR
        #1 NOT_COORDINATOR
        #3 NOT_COORDINATOR
        ",
    );
}
