//! Adding and verifying partitions.

use super::check;

#[test]
fn only_new_partitions_are_written() {
    check(
        "
        > given 7/0
        > add 7/0 to=t-0,t-1
        store a Ongoing 7/0 t-0 t-1
        #1 done
        > add 7/0 to=t-1
        #2 done
        > add 7/0 to=t-1,u-0
        store a Ongoing 7/0 t-0 t-1 u-0
        #3 done
        ",
    );
}

#[test]
fn verification_names_what_is_not_in_the_open_transaction() {
    check(
        "
        > given 7/0 to=t-0 v=1
        > verify 7/0 to=t-0
        #1 done
        > verify 7/0 to=t-0,t-1,u-0
        #2 not added t-1 u-0
        > commit 7/0 v=1
        store a PrepareCommit 7/0 t-0
        #3 7/0
        mark commit 7/0 V1 coordinator=0 t-0
        > verify 7/0 to=t-0
        #4 not added t-0
        ",
    );
}

#[test]
fn other_producers_are_refused() {
    check(
        "
        > given 7/1 to=t-0
        > add 7/1 to=t-0 id=b
        #1 INVALID_PRODUCER_ID_MAPPING
        > add 8/1 to=t-0
        #2 INVALID_PRODUCER_ID_MAPPING
        > add 7/2 to=t-0
        #3 PRODUCER_FENCED
        > verify 7/0 to=t-0
        #4 PRODUCER_FENCED
        > commit 8/1
        #5 INVALID_PRODUCER_ID_MAPPING
        > commit 7/0 v=1
        #6 PRODUCER_FENCED
        ",
    );
}

#[test]
fn without_memory_nothing_grows_but_transactions_end() {
    check(
        "
        > given 7/0 to=t-0
        > memory 0
        > init id=b spare=8
        no room for Ids
        #1 COORDINATOR_NOT_AVAILABLE
        > add 7/0 to=t-1
        no room for OpenTransactions
        #2 COORDINATOR_NOT_AVAILABLE
        > add 7/0 to=t-0
        #3 done
        > commit 7/0
        store a PrepareCommit 7/1 last=7/0 t-0
        #4 7/1
        mark commit 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteCommit 7/1 last=7/0
        ",
    );
}

#[test]
fn memory_is_taken_when_a_write_begins_and_freed_when_it_fails() {
    check(
        "
        > memory 1000
        > hold
        > init spare=7
        store a Empty 7/0
        > init id=b spare=8
        no room for Ids
        #2 COORDINATOR_NOT_AVAILABLE
        > fail
        #1 COORDINATOR_NOT_AVAILABLE
        > init id=b spare=8
        store b Empty 8/0
        ",
    );
}
