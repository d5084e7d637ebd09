//! InitProducerId: new ids, fencing, and producers that go on after an error (KIP-360).

use super::check;

#[test]
fn a_new_id_gets_a_producer_and_each_successor_a_higher_epoch() {
    check(
        "
        > init
        #1 needs an id
        > init spare=7
        store a Empty 7/0
        #2 7/0
        > init spare=8
        store a Empty 7/1
        #3 7/1
        > add 7/0 to=t-0
        #4 PRODUCER_FENCED
        ",
    );
}

#[test]
fn the_id_and_the_timeout_are_checked() {
    check(
        "
        > init id= spare=7
        #1 INVALID_REQUEST
        > init timeout=0 spare=7
        #2 INVALID_TRANSACTION_TIMEOUT
        > init timeout=900001 spare=7
        #3 INVALID_TRANSACTION_TIMEOUT
        > init timeout=900000 spare=7
        store a Empty 7/0
        #4 7/0
        ",
    );
}

#[test]
fn a_successor_waits_for_the_abort_of_the_open_transaction() {
    check(
        "
        > given 7/0 to=t-0 v=1
        > init
        store a PrepareAbort 7/1 t-0
        mark abort 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteAbort 7/1
        store a Empty 7/2
        #1 7/2
        > commit 7/0 v=1
        #2 PRODUCER_FENCED
        ",
    );
}

#[test]
fn a_fenced_producer_cannot_come_back_before_its_successor_has_an_epoch() {
    check(
        "
        > given 7/0 to=t-0
        > init
        store a PrepareAbort 7/1 t-0
        mark abort 7/1 V2 coordinator=0 t-0
        > at 3000
        #1 CONCURRENT_TRANSACTIONS
        > markers
        store a CompleteAbort 7/1
        > abort 7/0
        #2 PRODUCER_FENCED
        > init 7/0
        #3 PRODUCER_FENCED
        ",
    );
}

#[test]
fn a_repeated_bump_gets_the_same_epoch_also_from_the_next_coordinator() {
    check(
        "
        > given 7/0
        > init 7/0
        store a Empty 7/1 last=7/0
        #1 7/1
        > init 7/0
        #2 7/1
        > reload
        > init 7/0
        #3 7/1
        > init
        store a Empty 7/2
        #4 7/2
        > init 7/1
        #5 PRODUCER_FENCED
        > init 8/2
        #6 PRODUCER_FENCED
        ",
    );
}

#[test]
fn a_producer_aborts_its_own_transaction_by_a_bump() {
    check(
        "
        > given 7/0 to=t-0 v=1
        > init 7/0
        store a PrepareAbort 7/1 last=7/0 t-0
        mark abort 7/1 V2 coordinator=0 t-0
        > markers
        store a CompleteAbort 7/1 last=7/0
        store a Empty 7/1 last=7/0
        #1 7/1
        ",
    );
}

#[test]
fn a_late_bump_does_not_abort_the_next_transaction() {
    check(
        "
        > given 7/0
        > init 7/0
        store a Empty 7/1 last=7/0
        #1 7/1
        > add 7/1 to=t-0
        store a Ongoing 7/1 t-0
        #2 done
        > init 7/0
        #3 PRODUCER_FENCED
        ",
    );
}

#[test]
fn a_producer_whose_id_has_expired_gets_a_new_one() {
    check(
        "
        > init 7/5 spare=8
        store a Empty 8/0 last=7/5
        #1 8/0
        > init 7/5
        #2 8/0
        ",
    );
}

#[test]
fn a_fence_on_demand_acts_as_a_successor_and_creates_no_id() {
    for version in [1, 2] {
        check(&format!(
            "
            > fence
            #1 TRANSACTIONAL_ID_NOT_FOUND
            > given 7/0 to=t-0 v={version}
            > fence
            store a PrepareAbort 7/1 t-0
            mark abort 7/1 V2 coordinator=0 t-0
            > markers
            store a CompleteAbort 7/1
            store a Empty 7/2
            #2 7/2
            > commit 7/0 v={version}
            #3 PRODUCER_FENCED
            > fence
            store a Empty 7/3
            #4 7/3
            > init 7/2
            #5 PRODUCER_FENCED
            "
        ));
    }
}
