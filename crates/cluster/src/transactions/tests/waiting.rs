//! Requests that meet a write or markers.

use super::check;

#[test]
fn the_next_transaction_waits_for_the_markers_but_not_for_the_completion() {
    check(
        "
        > given 7/0 to=t-0
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > hold
        > add 7/1 to=t-1
        > markers
        store a CompleteCommit 7/1 last=7/0
        store a Ongoing 7/1 t-1
        > stored
        > stored
        #2 done
        ",
    );
}

#[test]
fn waiting_partitions_share_a_write_and_an_end_keeps_its_place() {
    check(
        "
        > given 7/0
        > hold
        > add 7/0 to=t-0
        store a Ongoing 7/0 t-0
        > add 7/0 to=t-1
        > add 6/0 to=t-2
        > add 7/0 to=t-1
        > add 7/0 to=t-3
        > abort 7/0
        > add 7/0 to=t-4
        > stored
        #1 done
        store a Ongoing 7/0 t-0 t-1 t-3
        > stored
        #2 done
        #3 INVALID_PRODUCER_ID_MAPPING
        #4 done
        #5 done
        store a PrepareAbort 7/1 last=7/0 t-0 t-1 t-3
        > stored
        #6 7/1
        #7 PRODUCER_FENCED
        mark abort 7/1 V2 coordinator=0 t-0 t-1 t-3
        ",
    );
}

#[test]
fn requests_wait_briefly_and_init_longer() {
    check(
        "
        > given 7/0 to=t-0
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #1 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > init
        > add 7/1 to=t-0
        > at 199
        > at 200
        #3 CONCURRENT_TRANSACTIONS
        > at 2999
        > at 3000
        #2 CONCURRENT_TRANSACTIONS
        > markers
        store a CompleteCommit 7/1 last=7/0
        ",
    );
}
