//! Live groups that change between the classic and the consumer protocol.

use super::consumer_groups::check_from;
use super::*;

/// A stable classic group of generation 1, in which a has all of t. `config` changes the settings.
#[track_caller]
fn check_classic(config: fn(&mut GroupConfig), text: &str) {
    let mut script = Script::default();
    config(&mut script.config);
    let events = [
        "set delay=0",
        "topic t partitions=2",
        "setting g consumer.assignment.interval.ms=0",
        "join g as=a v=3",
        "sync g id=a gen=1 give=a:t-0,t-1",
    ];
    events.into_iter().for_each(|event| drop(script.run(event)));
    check_from(script, text);
}

#[test]
fn a_group_is_upgraded_and_downgraded_with_atomic_records() {
    check_classic(
        |_| {},
        "
        > records
        > beat g id=b topics=t
        store g gone
        store member a
        store member b
        store epoch 2
        store target a [t-0]
        store target b [t-1]
        store target-epoch 2
        store current a 1 [t-0,t-1]
        store current b 2 [] waiting
        #3 beat epoch=2 []
        > heartbeat g id=a gen=1
        #4 heartbeat REBALANCE_IN_PROGRESS
        > commit g id=a gen=1 v=7 of=t-1:5
        store g t-1:5
        #5 commit t-1:NONE
        > join g id=a
        store current a 2 [t-0]
        #6 join gen=2 range id=a leader=
        > sync g id=a gen=2
        #7 sync [t-0]
        > commit g id=a gen=1 v=7 of=t-1:6
        #8 commit t-1:ILLEGAL_GENERATION
        > beat g id=b epoch=2
        store current b 2 [t-1]
        #9 beat epoch=2 [t-1]
        > list
        g consumer Stable 'consumer'
        > beat g id=b epoch=-1
        store current b gone
        store target b gone
        store member b gone
        store epoch 3
        store current a gone
        store target a gone
        store member a gone
        store target-epoch gone
        store epoch gone
        store g gen=2 a[t-0]
        #10 beat epoch=-1
        > heartbeat g id=a gen=2
        #11 heartbeat REBALANCE_IN_PROGRESS
        > join g id=a
        #12 join gen=3 range id=a leader=a a(t)
        > fetch g
        t-1:5
        ",
    );
}

#[test]
fn a_cooperative_member_keeps_consuming_what_stays_with_it() {
    check_classic(
        |_| {},
        "
        > beat g id=b topics=t
        #3 beat epoch=2 []
        > sync g id=a gen=1
        #4 sync REBALANCE_IN_PROGRESS
        > join g id=a owns=t-0,t-1
        #5 join gen=1 range id=a leader=
        > sync g id=a gen=1
        #6 sync [t-0]
        > beat g id=b epoch=2
        #7 beat epoch=2
        > join g id=a owns=t-0
        #8 join gen=2 range id=a leader=
        > beat g id=b epoch=2
        #9 beat epoch=2 [t-1]
        ",
    );
}

#[test]
fn a_member_that_changes_its_protocol_while_it_revokes_has_a_limited_time_for_that() {
    let mut script = Script::default();
    let events = [
        "set delay=0",
        "topic t partitions=2",
        "setting g consumer.assignment.interval.ms=0",
        "join g as=a v=3",
        "sync g id=a gen=1 give=a:t-0,t-1",
        "beat g id=b topics=t",
        "join g id=a owns=t-0,t-1",
        "sync g id=a gen=1",
    ];
    events.into_iter().for_each(|event| drop(script.run(event)));
    // The group's invariants demand the deadline.
    check_from(script, "> beat g id=a epoch=1 owns=t-0,t-1\n#6 beat epoch=1 [t-0]");
}

#[test]
fn partitions_that_are_being_revoked_at_the_upgrade_are_not_given_away() {
    check_classic(
        |_| {},
        "
        > join g id=a owns=t-0,t-1
        #3 join gen=2 range id=a leader=a a(t)
        > sync g id=a gen=2 give=a:t-0
        #4 sync [t-0]
        > join g as=c v=3
        > beat g id=b topics=t
        #5 join REBALANCE_IN_PROGRESS id=
        #6 beat epoch=3 []
        > join g id=a owns=t-0
        #7 join gen=3 range id=a leader=
        > beat g id=b epoch=3
        #8 beat epoch=3 [t-1]
        ",
    );
}

#[test]
fn a_classic_member_joins_when_the_partitions_that_it_waits_for_are_free() {
    check_from(
        Script::default(),
        "
        > topic t partitions=2
        > setting g consumer.assignment.interval.ms=0
        > beat g id=a topics=t
        #1 beat epoch=2 [t-0,t-1]
        > join g as=b
        #2 join MEMBER_ID_REQUIRED id=b
        > join g id=b
        #3 join gen=3 range id=b leader=
        > sync g id=b gen=3
        #4 sync []
        > heartbeat g id=b gen=3
        #5 heartbeat NONE
        > beat g id=a epoch=2 owns=t-0
        #6 beat epoch=3 [t-0]
        > heartbeat g id=b gen=3
        #7 heartbeat REBALANCE_IN_PROGRESS
        > heartbeat g id=b gen=2
        #8 heartbeat ILLEGAL_GENERATION
        > heartbeat g id=a gen=3
        #9 heartbeat UNKNOWN_MEMBER_ID
        > join g as=c protocols=sticky:t
        #10 join INCONSISTENT_GROUP_PROTOCOL id=
        > join g as=c type=connect
        #11 join INCONSISTENT_GROUP_PROTOCOL id=
        > sync g id=b gen=3 protocol=sticky
        #12 sync INCONSISTENT_GROUP_PROTOCOL
        > leave g who=b,c
        #13 leave NONE b:NONE c:UNKNOWN_MEMBER_ID
        ",
    );
}

#[test]
fn a_classic_member_that_does_not_join_in_time_is_removed_and_the_history_says_so() {
    check_classic(
        |_| {},
        "
        > join g id=a rebalance=8000
        #3 join gen=2 range id=a leader=a a(t)
        > sync g id=a gen=2 give=a:t-0,t-1
        #4 sync [t-0,t-1]
        > tell
        > beat g id=b topics=t
        tell consumer group g has a new assignment at epoch 3 for 2 members: 1 partition moves, 0 members without partitions, because the group changed to the consumer protocol; member b joined
        #5 beat epoch=3 []
        > heartbeat g id=a gen=2
        #6 heartbeat REBALANCE_IN_PROGRESS
        > at 7000
        > heartbeat g id=a gen=2
        #7 heartbeat REBALANCE_IN_PROGRESS
        > at 8000
        > beat g id=b epoch=3
        tell consumer group g has a new assignment at epoch 4 for 1 member: 1 partition moves, 0 members without partitions, because member a did not finish rebalancing in time
        #8 beat epoch=4 [t-0,t-1]
        > restart
        > beat g id=b epoch=-1
        tell group g is empty at generation 5, because member b left without a reason
        #9 beat epoch=-1
        > explain g
        Empty 5
        4 loaded: loaded with 1 member
        5 left: member b left without a reason
        5 empty: no members, because member b left without a reason
        partition t-0 was taken from b at generation 5 because member b left without a reason
        partition t-1 was taken from b at generation 5 because member b left without a reason
        ",
    );
}

#[test]
fn a_static_member_keeps_its_partitions_in_both_directions() {
    check_from(
        Script::default(),
        "
        > set delay=0
        > topic t partitions=2
        > join g as=a instance=i
        #1 join gen=1 range id=a leader=a a/i(t)
        > sync g id=a gen=1 give=a:t-0,t-1
        #2 sync [t-0,t-1]
        > beat g id=b instance=i topics=t
        #3 beat epoch=2 [t-0,t-1]
        > heartbeat g id=a instance=i gen=1
        #4 heartbeat FENCED_INSTANCE_ID
        > beat g id=b instance=i epoch=-2
        #5 beat epoch=-2
        > join g as=c instance=i
        #6 join gen=2 range id=c leader=
        > describe g
        NONE PreparingRebalance consumer
        c/i client= host=/1.2.3.4 () [t-0,t-1]
        ",
    );
}

#[test]
fn no_rebalance_overtakes_the_downgrade_and_the_next_coordinator_finishes_it() {
    check_classic(
        |_| {},
        "
        > beat g id=b topics=t
        #3 beat epoch=2 []
        > hold
        > leave g who=b
        > fail not-available
        #4 leave COORDINATOR_NOT_AVAILABLE
        > join g id=a
        #5 join COORDINATOR_LOAD_IN_PROGRESS id=a
        > at 1000
        > stored
        > compact
        > restart
        > list
        g classic PreparingRebalance 'consumer'
        ",
    );
}

#[test]
fn the_policy_limits_the_directions() {
    check_classic(
        |config| config.migration_policy = MigrationPolicy::Downgrade,
        "
        > beat g id=b topics=t
        #3 beat GROUP_ID_NOT_FOUND
        ",
    );
    check_classic(
        |config| config.migration_policy = MigrationPolicy::Upgrade,
        "
        > beat g id=b topics=t
        #3 beat epoch=2 []
        > beat g id=b epoch=-1
        #4 beat epoch=-1
        > heartbeat g id=a gen=1
        #5 heartbeat REBALANCE_IN_PROGRESS
        > join g id=a
        #6 join gen=3 range id=a leader=
        > list
        g consumer Stable 'consumer'
        ",
    );
    check_classic(
        |config| config.migration_policy = MigrationPolicy::Disabled,
        "
        > beat h id=b topics=t
        #3 beat epoch=2 [t-0,t-1]
        > join h as=c
        #4 join INCONSISTENT_GROUP_PROTOCOL id=
        ",
    );
}

#[test]
fn a_refused_upgrade_changes_nothing() {
    let long = "x".repeat(30_000);
    let names: Vec<_> = (0..12).map(|index| format!("{index}{long}")).collect();
    let large = format!("protocols=range:{}", names.join(","));
    let cases = [
        ("type=connect", "t-0", "set", "does not use the consumer embedded protocol"),
        ("", "!x", "set", "is malformed"),
        ("", "!\0\0\0\0\0\0\0\0\0\u{1}x", "set", "custom assignor"),
        ("", "t-0", "set size=1", "exceeds the consumer group maximum size"),
        ("", "t-0", "set size=2", "reached its maximum capacity"),
        (&large, "t-0", "set", "do not fit into one batch"),
    ];
    for (offer, assigned, setting, reason) in cases {
        let mut script = Script::default();
        let joins = ["a", "b"].map(|id| format!("join g as={id} v=3 {offer}"));
        let sync = format!("sync g id=a gen=1 give=a:{assigned}");
        for event in ["topic t", &joins[0], &joins[1], "at 6000", &sync, setting] {
            script.run(event);
        }
        let request = script.request("beat", &Words::parse("beat g id=c topics=t").1).unwrap();
        let actions = script.shard.handle(script.now(), RequestId(9), &Client::default(), request);
        let is_unchanged = actions.iter().all(|it| matches!(it, Action::Reply { .. } | Action::Tell(_)));
        assert!(is_unchanged && format!("{actions:?}").contains(reason), "{reason}: {actions:?}");
        assert_eq!(script.run("list")[0].split(' ').collect::<Vec<_>>()[1..3], ["classic", "Stable"]);
    }
}

#[test]
fn a_removed_member_that_claims_partitions_has_to_start_over() {
    check_classic(
        |_| {},
        "
        > beat g id=b topics=t
        #3 beat epoch=2 []
        > leave g who=a
        #4 leave NONE a:NONE
        > join g id=a owns=t-0,t-1
        #5 join UNKNOWN_MEMBER_ID id=a
        > join g as=c owns=t-0,t-1
        #6 join MEMBER_ID_REQUIRED id=c
        > join g id=c owns=t-0,t-1
        #7 join gen=4 range id=c leader=
        ",
    );
}
