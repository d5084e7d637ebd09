//! Transactions that time out, and ids that expire.

use super::check;

#[test]
fn the_timeout_counts_from_the_first_partition_whatever_the_wall_clock_does() {
    check(
        "
        > given 7/0
        > at 1000
        > add 7/0 to=t-0
        store a Ongoing 7/0 t-0
        #1 done
        > wall 99999999
        > at 5000
        > add 7/0 to=t-1
        store a Ongoing 7/0 t-0 t-1
        #2 done
        > wall -199999999
        > at 10999
        > at 11000
        store a PrepareAbort 7/1 last=7/0 t-0 t-1
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=0 t-0 t-1
        ",
    );
}

#[test]
fn a_v1_producer_recovers_from_a_timeout_by_init() {
    check(
        "
        > given 7/0 to=t-0 v=1
        > at 10000
        store a PrepareAbort 7/1 last=7/0 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteAbort 7/1 last=7/0
        > commit 7/0 v=1
        #1 PRODUCER_FENCED
        > init 7/0
        store a Empty 7/1 last=7/0
        #2 7/1
        ",
    );
}

#[test]
fn a_v2_producer_recovers_from_a_timeout_by_an_abort() {
    check(
        "
        > given 7/0 to=t-0
        > at 10000
        store a PrepareAbort 7/1 last=7/0 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=0 t-0
        > commit 7/0
        #1 PRODUCER_FENCED
        > abort 7/0
        #2 7/1
        ",
    );
}

#[test]
fn a_commit_that_is_being_stored_does_not_time_out() {
    check(
        "
        > given 7/0 to=t-0
        > hold
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        > at 20000
        > stored
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        ",
    );
}

#[test]
fn an_id_expires_when_it_has_not_changed_for_long() {
    check(
        "
        > given 7/0
        > at 500000
        > init
        store a Empty 7/1
        #1 7/1
        > at 1499999
        > at 1500000
        remove a
        > add 7/1 to=t-0
        #2 INVALID_PRODUCER_ID_MAPPING
        ",
    );
}

#[test]
fn an_init_that_meets_the_tombstone_begins_anew() {
    check(
        "
        > given 7/0
        > hold
        > at 1000000
        remove a
        > init spare=8
        > stored
        store a Empty 8/0
        > stored
        #1 8/0
        ",
    );
}
