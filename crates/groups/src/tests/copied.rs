//! Positions that are copied from another cluster, whose records have the leader epoch -2.

use super::consumer_groups::check_from;
use super::{Script, compare};

/// A script in which the topic t is closed for a copy.
fn closed() -> Script {
    let mut script = Script::default();
    for event in ["set delay=0 metadata=4", "topic t partitions=4", "copy t state=closed"] {
        script.run(event);
    }
    script
}

#[track_caller]
fn check(text: &str) {
    let mut script = closed();
    compare(text, |event| script.run(event));
}

#[test]
fn a_copied_position_replaces_only_another_one_also_after_loading() {
    check(
        "
        > commit-copied g of=t-0:5,t-1:5,t-2:5 metadata=note
        store g t-0:5@-2
        store g t-1:5@-2
        store g t-2:5@-2
        #1 commit t-0:NONE t-1:NONE t-2:NONE
        > commit g of=t-1:5 metadata=note
        store g t-1:5
        #2 commit t-1:NONE
        > commit-copied g of=t-0:6,t-1:6
        store g t-0:6@-2
        #3 commit t-0:NONE t-1:NONE
        > compact
        > restart
        > commit-copied g of=t-0:7,t-1:7
        store g t-0:7@-2
        #4 commit t-0:NONE t-1:NONE
        > commit-copied g of=t-1:8
        #5 commit t-1:NONE
        > fetch g
        t-0:7
        t-1:5 note
        t-2:5 note
        ",
    );
}

#[test]
fn a_commit_that_is_being_written_keeps_a_copied_position_out() {
    check(
        "
        > hold
        > commit-copied g of=t-0:1
        store g t-0:1@-2
        > commit-copied g of=t-0:2
        store g t-0:2@-2
        > commit g of=t-0:3,t-1:3
        store g t-0:3
        store g t-1:3
        > stored
        #1 commit t-0:NONE
        > stored
        #2 commit t-0:NONE
        > commit-copied g of=t-0:4,t-1:4
        #4 commit t-0:NONE t-1:NONE
        > fail not-available
        #3 commit t-0:COORDINATOR_NOT_AVAILABLE t-1:COORDINATOR_NOT_AVAILABLE
        > commit-copied g of=t-0:5
        store g t-0:5@-2
        > stored
        #5 commit t-0:NONE
        > fetch g
        t-0:5
        ",
    );
}

#[test]
fn an_offset_of_an_open_transaction_keeps_a_copied_position_out() {
    check(
        "
        > commit g producer=7 of=t-0:1
        store g t-0:1 by 7
        #1 commit t-0:NONE
        > commit g producer=8 of=t-1:1@-2
        store g t-1:1 by 8
        #2 commit t-1:NONE
        > commit-copied g of=t-0:2,t-1:2
        #3 commit t-0:NONE t-1:NONE
        > restart
        > commit-copied g of=t-0:3,t-1:3
        #4 commit t-0:NONE t-1:NONE
        > end abort producer=7
        store abort of 7
        #5 end NONE
        > end commit producer=8
        store commit of 8
        #6 end NONE
        > commit-copied g of=t-0:4,t-1:4
        store g t-0:4@-2
        #7 commit t-0:NONE t-1:NONE
        > fetch g
        t-0:4
        t-1:1
        ",
    );
}

#[test]
fn an_offset_of_an_earlier_topic_of_the_name_is_replaced_and_none_is_stored() {
    // The id of t is its letter, 116.
    check(
        "
        > commit g of=t-0:9 topic=1
        store g t-0:9
        #1 commit t-0:NONE
        > commit-copied g of=t-0:2 topic=116
        store g t-0:2@-2
        #2 commit t-0:NONE
        > commit-copied g of=t-0:3 topic=1
        #3 commit t-0:UNKNOWN_TOPIC_OR_PARTITION
        ",
    );
}

#[test]
fn only_closed_topics_take_them_and_a_refusal_stops_no_other() {
    check(
        "
        > topic u
        > topic v
        > copy v state=opened
        > topic w
        > copy w state=released
        > commit-copied g of=u-0:1,v-0:1,w-0:1,t-0:1
        store g t-0:1@-2
        #1 commit u-0:UNKNOWN_TOPIC_OR_PARTITION v-0:POLICY_VIOLATION w-0:UNKNOWN_TOPIC_OR_PARTITION t-0:NONE
        > commit-copied g of=t-1:1,t-2:1 metadata=too-long,fits
        store g t-2:1@-2
        #2 commit t-1:OFFSET_METADATA_TOO_LARGE t-2:NONE
        > commit-copied h of=v-0:1
        #3 commit v-0:POLICY_VIOLATION
        > list
        g classic Empty ''
        ",
    );
}

#[test]
fn classic_members_join_such_a_group_and_do_not_keep_them_out() {
    check(
        "
        > commit-copied g of=t-0:1,t-1:1
        store g t-0:1@-2
        store g t-1:1@-2
        #1 commit t-0:NONE t-1:NONE
        > join g as=a v=3
        #2 join gen=1 range id=a leader=a a(t)
        > commit-copied g of=t-2:2
        store g t-2:2@-2
        #3 commit t-2:NONE
        > sync g id=a gen=1 give=a:t-0,t-1
        store g gen=1 range leader=a a[t-0,t-1]
        #4 sync [t-0,t-1]
        > commit g id=a gen=1 of=t-0:3@-2
        store g t-0:3
        #5 commit t-0:NONE
        > commit-copied g of=t-0:4,t-3:4
        store g t-3:4@-2
        #6 commit t-0:NONE t-3:NONE
        > commit g of=t-0:5,t-1:5@-2
        #7 commit t-0:UNKNOWN_MEMBER_ID t-1:UNKNOWN_MEMBER_ID
        > commit g id=b gen=1 of=t-1:6@-2
        #8 commit t-1:UNKNOWN_MEMBER_ID
        > fetch g
        t-0:3
        t-1:1
        t-2:2
        t-3:4
        ",
    );
}

#[test]
fn members_of_the_consumer_protocol_do_the_same() {
    check_from(
        closed(),
        "
        > commit-copied g of=t-0:1,t-1:1
        #1 commit t-0:NONE t-1:NONE
        > beat g id=a topics=t
        #2 beat epoch=2 [t-0,t-1,t-2,t-3]
        > commit g id=a gen=2 of=t-0:2
        #3 commit t-0:NONE
        > restart
        > commit-copied g of=t-0:3,t-2:3
        #4 commit t-0:NONE t-2:NONE
        > fetch g id=a gen=2
        t-0:2
        t-1:1
        t-2:3
        ",
    );
}

#[test]
fn a_client_cannot_mark_its_offset_as_copied() {
    check(
        "
        > commit g of=t-0:1@-2
        store g t-0:1
        #1 commit t-0:NONE
        ",
    );
}

#[test]
fn after_a_failback_a_copied_position_replaces_that_of_a_client() {
    check(
        "
        > commit g of=t-0:9
        store g t-0:9
        #1 commit t-0:NONE
        > copy t state=sealed
        > commit-copied g of=t-0:5
        #2 commit t-0:UNKNOWN_TOPIC_OR_PARTITION
        > copy t state=reclaimed
        > commit-copied g of=t-0:5
        store g t-0:5@-2
        #3 commit t-0:NONE
        > restart
        > fetch g
        t-0:5
        ",
    );
}

#[test]
fn a_group_waits_for_copied_offsets_but_not_for_its_own() {
    check(
        "
        > copy t state=closed pending=g
        > fetch g of=t-0,u-0
        t-0:-1000 UNSTABLE_OFFSET_COMMIT
        u-0:-1
        > fetch h of=t-0
        t-0:-1
        > commit-copied g of=t-0:5
        store g t-0:5@-2
        #1 commit t-0:NONE
        > commit g of=t-1:3
        store g t-1:3
        #2 commit t-1:NONE
        > restart
        > fetch g of=t-0,t-1
        t-0:-1000 UNSTABLE_OFFSET_COMMIT
        t-1:3
        > copy t state=reclaimed pending=g
        > fetch g of=t-1
        t-1:-1000 UNSTABLE_OFFSET_COMMIT
        > copy t state=opened
        > fetch g of=t-0
        t-0:5
        ",
    );
}
