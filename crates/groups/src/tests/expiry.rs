//! Removal of offsets and groups: by age, with their topic, and on request.

use super::{Script, WALL_MS, check};
use crate::Liveness;
use crate::limits::EXPIRED_GROUPS_MAX;

#[test]
fn offsets_of_clients_without_a_group_go_by_their_age() {
    check(
        "
        > set retention=1000
        > commit g of=t-0:1
        store g t-0:1
        #1 commit t-0:NONE
        > at 500
        > commit g of=t-1:2
        store g t-1:2
        #2 commit t-1:NONE
        > at 999
        > expire
        > at 1000
        > expire
        store g t-0 gone
        > fetch g
        t-1:2
        > at 1500
        > expire
        store g t-1 gone
        store g gone
        > list
        ",
    );
}

#[test]
fn a_delay_keeps_offsets_that_much_longer() {
    check(
        "
        > set retention=1000
        > commit g of=t-0:1
        store g t-0:1
        #1 commit t-0:NONE
        > at 1499
        > expire delay=500
        > at 1500
        > expire delay=500
        store g t-0 gone
        store g gone
        ",
    );
}

#[test]
fn offsets_of_an_empty_group_go_when_it_has_been_empty_for_so_long() {
    check(
        "
        > set retention=1000 delay=0
        > join g as=a v=3
        #1 join gen=1 range id=a leader=a a(t)
        > sync g id=a gen=1 give=a:t-0
        store g gen=1 range leader=a a[t-0]
        #2 sync [t-0]
        > commit g id=a gen=1 of=t-0:1,u-0:2
        store g t-0:1
        store g u-0:2
        #3 commit t-0:NONE u-0:NONE
        > at 5000
        > leave g who=a
        #4 leave NONE a:NONE
        store g gen=2
        > at 5999
        > expire
        > at 6000
        > expire
        store g t-0 gone
        store g u-0 gone
        store g gone
        > list
        ",
    );
}

#[test]
fn what_is_committed_for_an_empty_group_goes_by_its_age() {
    check(
        "
        > set retention=1000 delay=0
        > join g as=a v=3
        #1 join gen=1 range id=a leader=a a(t)
        > leave g who=a
        #2 leave NONE a:NONE
        store g gen=2
        > at 5000
        > commit g of=t-0:1
        store g t-0:1
        #3 commit t-0:NONE
        > at 5999
        > expire
        > at 6000
        > expire
        store g t-0 gone
        store g gone
        > list
        ",
    );
}

#[test]
fn offsets_of_topics_that_nobody_subscribes_to_go() {
    check(
        "
        > set retention=1000 delay=0
        > join g as=a v=3 session=60000
        #1 join gen=1 range id=a leader=a a(t)
        > commit g of=t-0:1
        #2 commit t-0:UNKNOWN_MEMBER_ID
        > sync g id=a gen=1 give=a:t-0
        store g gen=1 range leader=a a[t-0]
        #3 sync [t-0]
        > commit g id=a gen=1 of=t-0:1,u-0:2
        store g t-0:1
        store g u-0:2
        #4 commit t-0:NONE u-0:NONE
        > at 999
        > expire
        > at 1000
        > expire
        store g u-0 gone
        > fetch g
        t-0:1
        ",
    );
}

#[test]
fn an_opaque_group_that_lives_keeps_its_offsets() {
    check(
        "
        > set retention=1000 delay=0
        > join g as=a v=3 type=connect session=60000
        #1 join gen=1 range id=a leader=a a(t)
        > sync g id=a gen=1
        store g gen=1 range leader=a a[]
        #2 sync []
        > commit g id=a gen=1 of=t-0:1
        store g t-0:1
        #3 commit t-0:NONE
        > at 2000
        > expire
        ",
    );
}

#[test]
fn old_clients_choose_their_own_retention() {
    check(
        "
        > set retention=1000
        > commit g of=t-0:1 retention=5000
        store g t-0:1
        #1 commit t-0:NONE
        > at 2000
        > expire
        > restart
        > at 4999
        > expire
        > at 5000
        > expire
        store g t-0 gone
        store g gone
        ",
    );
}

#[test]
fn a_group_without_offsets_goes_when_it_is_empty() {
    check(
        "
        > set delay=0
        > join g as=a v=3
        #1 join gen=1 range id=a leader=a a(t)
        > leave g who=a
        #2 leave NONE a:NONE
        store g gen=2
        > join g as=b
        #3 join MEMBER_ID_REQUIRED id=b
        > expire
        > at 10000
        > expire
        store g gone
        > list
        ",
    );
}

#[test]
fn an_offset_that_is_being_written_does_not_go() {
    check(
        "
        > set retention=1000
        > commit g of=t-0:1
        store g t-0:1
        #1 commit t-0:NONE
        > at 1000
        > hold
        > commit g of=t-0:2
        store g t-0:2
        > expire
        > stored
        #2 commit t-0:NONE
        > fetch g
        t-0:2
        ",
    );
}

#[test]
fn offsets_go_with_their_topic() {
    check(
        "
        > commit g of=t-0:1,u-0:2
        store g t-0:1
        store g u-0:2
        #1 commit t-0:NONE u-0:NONE
        > commit h of=t-0:1
        store h t-0:1
        #2 commit t-0:NONE
        > delete-topics t,x
        store g t-0 gone
        store h t-0 gone
        > list
        g classic Empty ''
        > fetch g
        u-0:2
        ",
    );
}

#[test]
fn what_is_committed_for_a_namesake_of_a_deleted_topic_stays() {
    check(
        "
        > commit g of=t-0:5,t-1:6 topic=1
        store g t-0:5
        store g t-1:6
        #1 commit t-0:NONE t-1:NONE
        > commit h of=t-0:7 topic=2
        store h t-0:7
        #2 commit t-0:NONE
        > hold
        > commit g of=t-0:0 topic=2
        store g t-0:0
        > commit g of=t-2:8 topic=1
        store g t-2:8
        > delete-topics t topic=1
        store g t-1 gone
        store g t-2 gone
        > stored
        #3 commit t-0:NONE
        > stored
        #4 commit t-2:NONE
        > stored
        > fetch g
        t-0:0
        > fetch h
        t-0:7
        ",
    );
}

#[test]
fn an_empty_group_can_be_deleted() {
    check(
        "
        > set delay=0
        > join g as=a v=3
        #1 join gen=1 range id=a leader=a a(t)
        > delete g
        #2 delete NON_EMPTY_GROUP
        > leave g who=a
        #3 leave NONE a:NONE
        store g gen=2
        > commit g of=t-0:1
        store g t-0:1
        #4 commit t-0:NONE
        > delete g
        store g t-0 gone
        store g gone
        #5 delete NONE
        > list
        > delete g
        #6 delete GROUP_ID_NOT_FOUND
        > delete
        #7 delete GROUP_ID_NOT_FOUND
        > restart
        > list
        ",
    );
}

#[test]
fn while_a_group_is_deleted_nobody_comes_in() {
    check(
        "
        > commit g of=t-0:1
        store g t-0:1
        #1 commit t-0:NONE
        > hold
        > commit g of=t-1:1
        store g t-1:1
        > delete g
        store g t-0 gone
        store g t-1 gone
        store g gone
        > join g as=a
        #4 join COORDINATOR_NOT_AVAILABLE id=
        > commit g of=t-0:2
        #5 commit t-0:COORDINATOR_NOT_AVAILABLE
        > delete g
        #6 delete GROUP_ID_NOT_FOUND
        > describe g
        NONE Dead
        > stored
        #2 commit t-1:NONE
        > stored
        #3 delete NONE
        > list
        > fetch g
        ",
    );
}

#[test]
fn a_deletion_that_fails_leaves_the_group() {
    check(
        "
        > commit g of=t-0:1
        store g t-0:1
        #1 commit t-0:NONE
        > hold
        > delete g
        store g t-0 gone
        store g gone
        > fail not-available
        #2 delete COORDINATOR_NOT_AVAILABLE
        > list
        g classic Empty ''
        > fetch g
        t-0:1
        ",
    );
}

/// Runs events that are separated by semicolons, and returns their output.
fn run(script: &mut Script, events: &str) -> Vec<String> {
    events.split("; ").flat_map(|event| script.run(event)).collect()
}

#[test]
fn retention_starts_once_if_the_log_lacks_the_time() {
    // The member leaves at wall time 0, which is what earlier releases stored.
    let mut script = Script { mono_ms: -WALL_MS, ..Script::default() };
    run(&mut script, "set retention=1000; topic t; beat g id=a topics=t; commit g id=a gen=2 of=t-0:5");
    run(&mut script, "beat g id=a epoch=-1; at 0; restart; expire; at 999; restart; expire");
    assert_eq!(script.run("fetch g"), ["t-0:5"]);
    run(&mut script, "at 1000; expire");
    assert_eq!(script.shard.groups_count(), 0);
}

#[test]
fn an_unfinished_classic_join_does_not_shorten_the_retention() {
    let mut script = Script::default();
    run(&mut script, "set retention=1000; topic t; beat g id=a topics=t; commit g id=a gen=2 of=t-0:5");
    run(&mut script, "at 2000; beat g id=a epoch=-1; join g as=b; expire");
    assert_eq!(script.run("fetch g"), ["t-0:5"]);
}

#[test]
fn expiries_are_logged_and_explained() {
    const TEXT: &str = "1 committed offset expired after 2 min without a commit";
    let mut script = Script::default();
    run(&mut script, "set retention=120000; tell; commit g of=t-0:1; at 60000; commit g of=t-1:1");
    assert_eq!(run(&mut script, "at 120000; hold; expire; fail not-available"), ["store g t-0 gone"]);
    script.holds = false;
    assert_eq!(script.run("expire")[1], format!("tell group \"g\": {TEXT}"));
    assert_eq!(script.run("explain g")[1], format!("-1 offsets-expired: {TEXT}"));
    assert_eq!(script.shard.explain_expiry("g"), None);

    let text = format!("{TEXT}, and the group was deleted");
    assert_eq!(run(&mut script, "at 180000; expire")[2], format!("tell group \"g\": {text}"));
    assert_eq!(script.shard.explain_expiry("g").unwrap().text, text);
    script.run("commit g of=t-0:9");
    assert_eq!(script.run("explain g")[1], format!("-1 expired: {text}"));
    script.run("delete g");
    assert_eq!(script.shard.explain_expiry("g"), None);
}

#[test]
fn only_the_latest_expired_groups_are_remembered() {
    let mut script = Script::default();
    script.run("set retention=0");
    for number in 0..=EXPIRED_GROUPS_MAX {
        run(&mut script, &format!("commit g{number} of=t-0:1; expire"));
    }
    assert_eq!(["g0", "g1"].map(|id| script.shard.explain_expiry(id).is_some()), [false, true]);
}

#[test]
fn groups_in_use_rank_above_abandoned_ones() {
    let mut script = Script::default();
    run(&mut script, "topic t; commit old of=t-0:1; at 3600000; commit flink of=t-0:1; at 3600001");
    run(&mut script, "beat left id=a topics=t; commit left id=a gen=2 of=t-0:5; beat left id=a epoch=-1");
    script.run("beat live id=a topics=t");
    let liveness = |id| script.shard.summary(id).unwrap().liveness(script.now().wall_ms);
    let ranks: [Liveness; 4] = ["old", "left", "flink", "live"].map(liveness);
    assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
}
