//! Rebalances and expiries on demand.

use super::consumer_groups::{check_from, check_joined};
use super::*;

/// A script that begins with the classic members a and b, which have a partition each at generation 1. b is static.
#[track_caller]
fn check_classic(protocol: &str, text: &str) {
    let mut script = Script::default();
    script.run("set delay=100");
    script.run(&format!("join g as=a v=3 protocols={protocol}:t"));
    script.run(&format!("join g as=b instance=i protocols={protocol}:t"));
    for event in ["at 200", "sync g id=a gen=1 give=a:t-0;b:t-1", "sync g id=b gen=1"] {
        script.run(event);
    }
    check_from(script, text);
}

#[test]
fn eager_members_need_one_rebalance() {
    check_classic(
        "range",
        "
        > rebalance g
        #5 group g rebalances with 2 members
        > heartbeat g id=a gen=1
        #6 heartbeat REBALANCE_IN_PROGRESS
        > join g id=a
        > join g id=b instance=i
        #7 join gen=2 range id=a leader=a a(t) b/i(t)
        #8 join gen=2 range id=b leader=a
        > sync g id=a gen=2 give=a:t-0;b:t-1
        #9 sync [t-0]
        > heartbeat g id=a gen=2
        #10 heartbeat NONE
        ",
    );
}

#[test]
fn cooperative_members_get_nothing_until_each_has_released_its_partitions() {
    check_classic(
        "range",
        "
        > rebalance g
        #5 group g rebalances with 2 members
        > join g id=a owns=t-0
        > join g id=b instance=i owns=t-1
        #6 join gen=2 range id=a leader=a a(t) b/i(t)
        #7 join gen=2 range id=b leader=a
        > sync g id=a gen=2 give=a:t-0;b:t-1
        #8 sync []
        > join g id=a
        > sync g id=b gen=2
        #10 sync REBALANCE_IN_PROGRESS
        > join g id=b instance=i owns=t-1
        #9 join gen=3 range id=a leader=a a(t) b/i(t)
        #11 join gen=3 range id=b leader=a
        > sync g id=a gen=3 give=a:t-0;b:t-1
        #12 sync [t-0]
        > heartbeat g id=b gen=3
        #13 heartbeat NONE
        > sync g id=b gen=3
        #14 sync []
        > heartbeat g id=b gen=3
        #15 heartbeat REBALANCE_IN_PROGRESS
        > join g id=a owns=t-0
        > join g id=b instance=i owns=t-1
        #16 join gen=4 range id=a leader=a a(t) b/i(t)
        #17 join gen=4 range id=b leader=a
        > sync g id=a gen=4 give=a:t-0;b:t-1
        #18 sync [t-0]
        > sync g id=b gen=4
        #19 sync [t-1]
        ",
    );
}

#[test]
fn classic_members_of_kafka_streams_lose_their_generation() {
    check_classic(
        "stream",
        "
        > rebalance g
        #5 group g rebalances with 2 members
        > heartbeat g id=a gen=1
        #6 heartbeat ILLEGAL_GENERATION
        ",
    );
}

#[test]
fn the_named_or_the_oldest_member_expires() {
    check_classic(
        "range",
        "
        > expire-member g id=x
        #5 UNKNOWN_MEMBER_ID: group g has no member x
        > heartbeat g id=b gen=1
        #6 heartbeat NONE
        > expire-member g id=i
        #7 member b of group g has expired
        > heartbeat g id=b gen=1
        #8 heartbeat UNKNOWN_MEMBER_ID
        > heartbeat g id=a gen=1
        #9 heartbeat REBALANCE_IN_PROGRESS
        > expire-member g
        #10 member a of group g has expired
        > rebalance g
        #11 UNKNOWN_MEMBER_ID: group g has no members
        ",
    );
}

#[test]
fn an_unknown_group_is_not_created() {
    check(
        "
        > rebalance g
        #1 GROUP_ID_NOT_FOUND: group g does not exist
        > list
        ",
    );
}

#[test]
fn the_only_member_of_a_consumer_group_revokes_everything_and_gets_it_back() {
    check_joined(
        "
        > rebalance g
        #2 group g rebalances with 1 member
        > beat g id=a epoch=2
        #3 beat epoch=2 []
        > beat g id=a epoch=2 owns=t-0,t-1
        #4 beat epoch=2 []
        > restart
        > beat g id=a epoch=2 owns=
        #5 beat epoch=3 [t-0,t-1]
        > expire-member g
        #6 member a of group g has expired
        > beat g id=a epoch=3
        #7 beat UNKNOWN_MEMBER_ID
        ",
    );
}
