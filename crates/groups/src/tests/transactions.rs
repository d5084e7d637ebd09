//! Offsets that are committed in transactions.

use super::check;

#[test]
fn offsets_are_pending_until_their_marker() {
    check(
        "
        > commit g of=t-0:1
        store g t-0:1
        #1 commit t-0:NONE
        > commit g producer=7 of=t-0:5@2,t-1:6 metadata=note
        store g t-0:5@2 by 7
        store g t-1:6 by 7
        #2 commit t-0:NONE t-1:NONE
        > commit h producer=7 of=t-0:8
        store h t-0:8 by 7
        #3 commit t-0:NONE
        > end commit producer=8
        store commit of 8
        #4 end NONE
        > fetch g
        t-0:1
        > fetch g stable=1
        t-0:-1 UNSTABLE_OFFSET_COMMIT
        t-1:-1 UNSTABLE_OFFSET_COMMIT
        > restart
        > fetch g of=t-1,t-2 stable=1
        t-1:-1 UNSTABLE_OFFSET_COMMIT
        t-2:-1
        > hold
        > end commit producer=7
        store commit of 7
        > fetch h stable=1
        t-0:-1 UNSTABLE_OFFSET_COMMIT
        > stored
        #5 end NONE
        > fetch g stable=1
        t-0:5@2 note
        t-1:6 note
        > fetch h stable=1
        t-0:8
        ",
    );
}

#[test]
fn an_abort_leaves_nothing_not_even_for_the_next_commit() {
    check(
        "
        > commit g producer=7 of=t-0:5
        store g t-0:5 by 7
        #1 commit t-0:NONE
        > end abort producer=7
        store abort of 7
        #2 end NONE
        > end commit producer=7
        store commit of 7
        #3 end NONE
        > list
        > held
        0
        ",
    );
}

#[test]
fn the_last_record_in_the_log_counts_whichever_is_committed_first() {
    check(
        "
        > commit g producer=7 of=t-0:1,t-1:1,t-2:1
        store g t-0:1 by 7
        store g t-1:1 by 7
        store g t-2:1 by 7
        #1 commit t-0:NONE t-1:NONE t-2:NONE
        > commit g of=t-0:2,t-2:2
        store g t-0:2
        store g t-2:2
        #2 commit t-0:NONE t-2:NONE
        > commit g producer=8 of=t-1:3
        store g t-1:3 by 8
        #3 commit t-1:NONE
        > commit g producer=7 of=t-2:4
        store g t-2:4 by 7
        #4 commit t-2:NONE
        > end commit producer=8
        store commit of 8
        #5 end NONE
        > fetch g of=t-1 stable=1
        t-1:-1 UNSTABLE_OFFSET_COMMIT
        > end commit producer=7
        store commit of 7
        #6 end NONE
        > fetch g stable=1
        t-0:2
        t-1:3
        t-2:4
        > compact
        > restart
        > fetch g stable=1
        t-0:2
        t-1:3
        t-2:4
        ",
    );
}

#[test]
fn a_producer_that_names_a_member_is_fenced_with_it() {
    check(
        "
        > set delay=0 metadata=3
        > commit g producer=7 id=a gen=1 of=t-0:1 v=5
        #1 commit t-0:ILLEGAL_GENERATION
        > commit g producer=7 id=a gen=1 of=t-0:1 v=6
        #2 commit t-0:GROUP_ID_NOT_FOUND
        > commit producer=7 of=t-0:1
        #3 commit t-0:INVALID_GROUP_ID
        > join g as=a instance=i
        #4 join gen=1 range id=a leader=a a/i(t)
        > commit g producer=7 id=a gen=0 of=t-0:1
        #5 commit t-0:ILLEGAL_GENERATION
        > commit g producer=7 id=b gen=1 of=t-0:1
        #6 commit t-0:UNKNOWN_MEMBER_ID
        > commit g producer=7 id=b instance=i gen=1 of=t-0:1
        #7 commit t-0:FENCED_INSTANCE_ID
        > commit g producer=7 id=a gen=1 of=t-0:1 metadata=long
        #8 commit t-0:OFFSET_METADATA_TOO_LARGE
        > commit g id=a gen=1 of=t-0:1
        #9 commit t-0:REBALANCE_IN_PROGRESS
        > commit g producer=7 id=a instance=i gen=1 of=t-0:1
        store g t-0:1 by 7
        #10 commit t-0:NONE
        > commit g producer=7 of=t-0:2 v=2
        store g t-0:2 by 7
        #11 commit t-0:NONE
        > sync g id=a gen=1 give=a:t-0
        store g gen=1 range leader=a a[t-0]
        #12 sync [t-0]
        > at 9000
        > commit g producer=7 id=a gen=1 of=t-0:3
        store g t-0:3 by 7
        #13 commit t-0:NONE
        > at 10000
        store g gen=2
        ",
    );
}

#[test]
fn writes_that_fail_change_nothing_and_say_why() {
    check(
        "
        > hold
        > commit g producer=7 of=t-0:1
        store g t-0:1 by 7
        > fail producer-fenced
        #1 commit t-0:INVALID_PRODUCER_EPOCH
        > commit g producer=7 of=t-0:1
        store g t-0:1 by 7
        > fail invalid-state
        #2 commit t-0:INVALID_TXN_STATE
        > held
        0
        > commit g producer=7 of=t-0:2
        store g t-0:2 by 7
        > end commit producer=7
        store commit of 7
        > stored
        #3 commit t-0:NONE
        > fail coordinator-fenced
        #4 end TRANSACTION_COORDINATOR_FENCED
        > fetch g stable=1
        t-0:-1 UNSTABLE_OFFSET_COMMIT
        > end commit producer=7
        store commit of 7
        > resign
        #5 end NOT_COORDINATOR
        ",
    );
}

#[test]
fn pending_offsets_that_are_deleted_do_not_come_back_with_their_commit() {
    check(
        "
        > commit g producer=7 of=t-0:1,u-0:1,v-0:1
        store g t-0:1 by 7
        store g u-0:1 by 7
        store g v-0:1 by 7
        #1 commit t-0:NONE u-0:NONE v-0:NONE
        > commit h producer=7 of=t-0:1
        store h t-0:1 by 7
        #2 commit t-0:NONE
        > delete-offsets g of=t-0
        store g t-0 gone
        #3 delete-offsets NONE t-0:NONE
        > delete-topics u
        store g u-0 gone
        > delete h
        store h t-0 gone
        store h gone
        #4 delete NONE
        > fetch g stable=1
        v-0:-1 UNSTABLE_OFFSET_COMMIT
        > restart
        > end commit producer=7
        store commit of 7
        #5 end NONE
        > fetch g stable=1
        v-0:1
        > list
        g classic Empty ''
        ",
    );
}

#[test]
fn the_deletion_of_a_topic_spares_a_pending_offset_of_its_successor() {
    check(
        "
        > commit g of=t-0:9 topic=1
        store g t-0:9
        #1 commit t-0:NONE
        > commit g producer=7 of=t-0:1 topic=2
        store g t-0:1 by 7
        #2 commit t-0:NONE
        > delete-topics t topic=1
        > end commit producer=7
        store commit of 7
        #3 end NONE
        > fetch g topic=2
        t-0:1
        ",
    );
}

#[test]
fn neither_a_partition_with_a_pending_offset_expires_nor_its_group() {
    check(
        "
        > set retention=100
        > commit g of=t-0:1,t-1:1
        store g t-0:1
        store g t-1:1
        #1 commit t-0:NONE t-1:NONE
        > commit g producer=7 of=t-0:2
        store g t-0:2 by 7
        #2 commit t-0:NONE
        > commit h producer=7 of=t-0:2
        store h t-0:2 by 7
        #3 commit t-0:NONE
        > at 100
        > expire
        store g t-1 gone
        > end abort producer=7
        store abort of 7
        #4 end NONE
        > expire
        store g t-0 gone
        store g gone
        ",
    );
}

#[test]
fn with_full_memory_transactions_end_and_known_partitions_are_committed() {
    check(
        "
        > commit g producer=7 of=t-0:1
        store g t-0:1 by 7
        #1 commit t-0:NONE
        > held
        4203
        > set bytes=4300
        > commit g producer=8 of=t-0:1
        #2 commit t-0:COORDINATOR_NOT_AVAILABLE
        > set bytes=0
        > end commit producer=7
        store commit of 7
        #3 end NONE
        > held
        2851
        > commit g producer=7 of=t-1:2
        #4 commit t-1:COORDINATOR_NOT_AVAILABLE
        > commit g producer=7 of=t-0:2
        store g t-0:2 by 7
        #5 commit t-0:NONE
        > commit g producer=8 of=t-0:3
        #6 commit t-0:COORDINATOR_NOT_AVAILABLE
        ",
    );
}
