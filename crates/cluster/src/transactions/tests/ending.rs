//! EndTxn in both protocols, and its markers.

use super::check;

#[test]
fn v1_keeps_its_epoch_and_answers_a_repeated_end() {
    check(
        "
        > given 7/0
        > commit 7/0 v=1
        #1 INVALID_TXN_STATE
        > abort 7/0 v=1
        #2 INVALID_TXN_STATE
        > add 7/0 to=t-0 v=1
        store a Ongoing 7/0 t-0
        #3 done
        > abort 7/0 v=1
        store a PrepareAbort 7/0 t-0
        #4 7/0
        mark abort 7/0 V1 coordinator=0 t-0
        > abort 7/0 v=1
        #5 7/0
        > commit 7/0 v=1
        #6 INVALID_TXN_STATE
        > markers
        store a CompleteAbort 7/0
        > abort 7/0 v=1
        #7 7/0
        > commit 7/0 v=1
        #8 INVALID_TXN_STATE
        ",
    );
}

#[test]
fn v2_raises_the_epoch_and_answers_a_repeated_end_the_same() {
    check(
        "
        > given 7/0 to=t-0
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > commit 7/0
        #2 7/1
        > abort 7/0
        #3 INVALID_TXN_STATE
        > markers
        store a CompleteCommit 7/1 last=7/0
        > commit 7/0
        #4 7/1
        > commit 7/1
        #5 INVALID_TXN_STATE
        ",
    );
}

#[test]
fn a_v2_abort_without_a_transaction_raises_the_epoch() {
    check(
        "
        > given 7/0
        > commit 7/0
        #1 INVALID_TXN_STATE
        > abort 7/0
        store a CompleteAbort 7/1 last=7/0
        #2 7/1
        > abort 7/0
        #3 7/1
        > add 7/0 to=t-0
        #4 PRODUCER_FENCED
        > abort 7/1
        store a CompleteAbort 7/2 last=7/1
        #5 7/2
        ",
    );
}

#[test]
fn late_v2_requests_do_not_touch_the_next_transaction() {
    check(
        "
        > given 7/0 to=t-0
        > abort 7/0
        store a PrepareAbort 7/1 last=7/0 t-0
        #1 7/1
        mark abort 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteAbort 7/1 last=7/0
        > add 7/1 to=t-1
        store a Ongoing 7/1 t-1
        #2 done
        > abort 7/0
        #3 PRODUCER_FENCED
        > add 7/0 to=t-0
        #4 PRODUCER_FENCED
        ",
    );
}

#[test]
fn an_end_from_before_a_bump_is_fenced() {
    check(
        "
        > given 7/0
        > init 7/0
        store a Empty 7/1 last=7/0
        #1 7/1
        > abort 7/0
        #2 PRODUCER_FENCED
        ",
    );
}

#[test]
fn the_version_of_the_end_decides_when_a_client_moves_between_protocols() {
    check(
        "
        > given 7/0 to=t-0 v=1
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteCommit 7/1 last=7/0
        > add 7/1 to=t-0
        store a Ongoing 7/1 t-0
        #2 done
        > commit 7/1 v=1
        store a PrepareCommit 7/1 t-0
        #3 7/1
        mark commit 7/1 V1 coordinator=0 t-0
        > commit 7/0
        #4 PRODUCER_FENCED
        ",
    );
}

#[test]
fn failed_markers_are_repeated_after_a_growing_pause() {
    check(
        "
        > given 7/0 to=t-0,t-1,t-2,t-3,t-4
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0 t-1 t-2 t-3 t-4
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0 t-1 t-2 t-3 t-4
        > markers t-0=INVALID_PRODUCER_EPOCH t-1=TRANSACTION_COORDINATOR_FENCED t-2=UNKNOWN_TOPIC_OR_PARTITION t-3=silent
        > at 9
        > at 10
        mark commit 7/1 V2 coordinator=0 t-1 t-2 t-3
        > markers t-2=NOT_LEADER_OR_FOLLOWER
        > at 29
        > at 30
        mark commit 7/1 V2 coordinator=0 t-2
        > markers
        store a CompleteCommit 7/1 last=7/0
        ",
    );
}

#[test]
fn an_attempt_without_an_answer_is_repeated_and_its_late_answer_ignored() {
    check(
        "
        > given 7/0 to=t-0
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > at 14999
        > at 15000
        mark commit 7/1 V2 coordinator=0 t-0
        > markers number=1
        > markers number=2
        store a CompleteCommit 7/1 last=7/0
        > markers number=2
        ",
    );
}

#[test]
fn operators_are_told_about_overdue_markers_once_a_minute() {
    check(
        "
        > given 7/0 to=t-0
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > at 60000
        mark commit 7/1 V2 coordinator=0 t-0
        mark commit 7/1 V2 coordinator=0 t-0
        mark commit 7/1 V2 coordinator=0 t-0
        the transaction of \"a\" has waited 60 s for its marker in t-0: REQUEST_TIMED_OUT
        mark commit 7/1 V2 coordinator=0 t-0
        > markers t-0=NOT_ENOUGH_REPLICAS
        > at 120000
        mark commit 7/1 V2 coordinator=0 t-0
        mark commit 7/1 V2 coordinator=0 t-0
        mark commit 7/1 V2 coordinator=0 t-0
        mark commit 7/1 V2 coordinator=0 t-0
        > markers t-0=NOT_ENOUGH_REPLICAS
        the transaction of \"a\" has waited 120 s for its marker in t-0: NOT_ENOUGH_REPLICAS
        ",
    );
}
