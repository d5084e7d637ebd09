//! Writes that fail.

use super::check;

#[test]
fn a_failed_write_changes_nothing() {
    check(
        "
        > given 7/0 to=t-0
        > hold
        > add 7/0 to=t-1
        store a Ongoing 7/0 t-0 t-1
        > verify 7/0 to=t-1
        > fail
        #1 COORDINATOR_NOT_AVAILABLE
        #2 not added t-1
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        > fail
        #3 COORDINATOR_NOT_AVAILABLE
        > init
        store a PrepareAbort 7/1 t-0
        > fail
        #4 COORDINATOR_NOT_AVAILABLE
        > at 10000
        store a PrepareAbort 7/1 last=7/0 t-0
        ",
    );
}

#[test]
fn the_records_of_a_timeout_a_completion_and_an_expiry_are_tried_again() {
    check(
        "
        > given 7/0 to=t-0
        > hold
        > at 10000
        store a PrepareAbort 7/1 last=7/0 t-0
        > fail
        > at 10499
        > at 10500
        store a PrepareAbort 7/1 last=7/0 t-0
        > stored
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteAbort 7/1 last=7/0
        > fail
        > at 11000
        store a CompleteAbort 7/1 last=7/0
        > stored
        > at 1011000
        remove a
        > fail
        > at 1011500
        remove a
        ",
    );
}

#[test]
fn a_failed_completion_is_not_written_over_the_next_transaction() {
    check(
        "
        > given 7/0 to=t-0
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > hold
        > markers
        store a CompleteCommit 7/1 last=7/0
        > add 7/1 to=t-1
        store a Ongoing 7/1 t-1
        > fail
        > at 1000
        > stored
        #2 done
        > at 5000
        ",
    );
}
