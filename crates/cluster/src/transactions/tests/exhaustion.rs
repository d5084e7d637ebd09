//! The last epoch that a client is given is 32766. Then its producer id is replaced.

use super::check;

#[test]
fn init_replaces_the_producer_id() {
    check(
        "
        > given 7/32765
        > init 7/32765
        store a Empty 7/32766 last=7/32765
        #1 7/32766
        > init 7/32765
        #2 7/32766
        > init 7/32766
        #3 needs an id
        > init 7/32766 spare=8
        store a Empty 8/0 last=7/32766
        #4 8/0
        > init 7/32766 spare=9
        #5 8/0
        ",
    );
}

#[test]
fn a_v2_end_replaces_the_producer_id_after_markers_with_the_old_one() {
    check(
        "
        > given 7/32766 to=t-0
        > commit 7/32766
        #1 needs an id
        > commit 7/32766 spare=8
        store a PrepareCommit 7/32767 last=7/32766 next=8 t-0
        #2 8/0
        mark commit 7/32767 V2 coordinator=0 t-0
        > reload
        mark commit 7/32767 V2 coordinator=1 t-0
        > commit 7/32766
        #3 8/0
        > markers
        store a CompleteCommit 8/0 last=7/32766
        > commit 7/32766
        #4 8/0
        > add 8/0 to=t-0
        store a Ongoing 8/0 t-0
        #5 done
        > commit 7/32766
        #6 INVALID_PRODUCER_ID_MAPPING
        ",
    );
}

#[test]
fn a_v2_abort_without_a_transaction_replaces_the_producer_id() {
    check(
        "
        > given 7/32766
        > abort 7/32766 spare=8
        store a CompleteAbort 8/0 last=7/32766
        #1 8/0
        > abort 7/32766
        #2 8/0
        ",
    );
}

#[test]
fn a_successor_fences_the_last_epoch() {
    check(
        "
        > given 7/32766 to=t-0 v=1
        > init
        store a PrepareAbort 7/32767 t-0
        #1 needs an id
        mark abort 7/32767 V2 coordinator=0 t-0
        > init spare=8
        > markers
        store a CompleteAbort 7/32767
        store a Empty 8/0
        #2 8/0
        > init 7/32766
        #3 PRODUCER_FENCED
        ",
    );
}

#[test]
fn after_a_timeout_at_the_last_epoch_an_abort_gets_a_new_producer_id() {
    check(
        "
        > given 7/32766 to=t-0
        > at 10000
        store a PrepareAbort 7/32767 last=7/32766 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/32767 V2 coordinator=0 t-0
        > markers
        store a CompleteAbort 7/32767 last=7/32766
        > add 7/32767 to=t-0
        #1 PRODUCER_FENCED
        > abort 7/32766
        #2 needs an id
        > abort 7/32766 spare=8
        store a CompleteAbort 8/0 last=7/32766
        #3 8/0
        > abort 7/32766 spare=9
        #4 8/0
        ",
    );
}

#[test]
fn after_a_timeout_at_the_last_epoch_init_gets_a_new_producer_id() {
    check(
        "
        > given 7/32766 to=t-0
        > at 10000
        store a PrepareAbort 7/32767 last=7/32766 t-0
        the transaction of \"a\" is aborted, because it was open for more than its timeout of 10000 ms
        mark abort 7/32767 V2 coordinator=0 t-0
        > init 7/32766 spare=8
        > markers
        store a CompleteAbort 7/32767 last=7/32766
        store a Empty 8/0 last=7/32766
        #1 8/0
        ",
    );
}
