//! Reassignments of partitions.

use ottla_protocol::generated::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics,
};

use super::*;

#[test]
fn a_partition_moves_when_the_new_replicas_are_in_sync() {
    let mut c = Cluster::with_topic(5, &[1, 2]);
    c.reassign("a", Some(&[3, 4]));
    c.show();
    c.isr("a", &[1, 2, 3]);
    c.isr("a", &[1, 2, 3, 4]);
    c.show();
    c.check(
        "reassign NONE
        a-0 led by 1 in 0/1 of 3,4,1,2 isr 1,2 adding 3,4 removing 1,2
        isr NONE
        isr NONE
        a-0 led by 3 in 1/4 of 3,4 isr 3,4",
    );
    // Fewer replicas, more replicas, and another order.
    c.reassign("a", Some(&[4]));
    c.reassign("a", Some(&[4, 5]));
    c.isr("a", &[4, 5]);
    c.reassign("a", Some(&[5, 4]));
    c.show();
    c.check(
        "reassign NONE
        reassign NONE
        isr NONE
        reassign NONE
        a-0 led by 4 in 2/9 of 5,4 isr 4,5",
    );
}

/// A client that got no response repeats its request.
#[test]
fn a_move_that_is_asked_for_twice_changes_nothing_the_second_time() {
    let mut c = Cluster::with_topic(4, &[1, 2]);
    c.reassign("a", Some(&[3, 4]));
    c.reassign("a", Some(&[3, 4]));
    c.show();
    c.isr("a", &[1, 2, 3, 4]);
    c.reassign("a", Some(&[3, 4]));
    c.show();
    c.check(
        "reassign NONE
        reassign NONE
        a-0 led by 1 in 0/1 of 3,4,1,2 isr 1,2 adding 3,4 removing 1,2
        isr NONE
        reassign NONE
        a-0 led by 3 in 1/3 of 3,4 isr 3,4",
    );
}

#[test]
fn a_move_that_is_asked_for_twice_is_taken_back_whole() {
    let mut c = Cluster::with_topic(4, &[1, 2]);
    c.reassign("a", Some(&[3, 4]));
    c.isr("a", &[1, 2, 3]);
    c.reassign("a", Some(&[3, 4]));
    c.reassign("a", None);
    c.show();
    c.check(
        "reassign NONE
        isr NONE
        reassign NONE
        reassign NONE
        a-0 led by 1 in 1/3 of 1,2 isr 1,2",
    );
}

#[test]
fn a_move_is_taken_back() {
    let mut c = Cluster::with_topic(4, &[1, 2]);
    c.reassign("a", None);
    c.reassign("a", Some(&[3, 4]));
    c.isr("a", &[1, 2, 3]);
    c.reassign("a", None);
    c.show();
    c.check(
        "reassign NO_REASSIGNMENT_IN_PROGRESS: No partition reassignment is in progress.
        reassign NONE
        isr NONE
        reassign NONE
        a-0 led by 1 in 1/3 of 1,2 isr 1,2",
    );
    // Only a new replica is in sync: cancelling the reassignment would lose records. It keeps leading until an old one has caught up.
    c.reassign("a", Some(&[3, 4]));
    c.isr("a", &[1, 3]);
    c.kill(1);
    c.reassign("a", None);
    c.show();
    c.script.alter(2, "a", &[("unclean.leader.election.enable", 0, Some("true"))]);
    c.reassign("a", None);
    c.show();
    c.check(
        "reassign NONE
        isr NONE
        broker 1 is fenced: its session expired
        reassign INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for a:0 because it would require an unclean leader election.
        a-0 led by 3 in 2/6 of 3,4,1,2 isr 3 adding 3,4 removing 1,2
        2 'a' NONE
        reassign NONE
        a-0 led by 3 in 3/7 of 1,2,3 isr 3 adding 3 removing 3",
    );
}

#[test]
fn a_move_that_is_cancelled_while_no_old_replica_can_lead_waits_for_one() {
    let mut c = Cluster::with_topic(4, &[1]);
    c.script.alter(2, "a", &[("unclean.leader.election.enable", 0, Some("true"))]);
    c.reassign("a", Some(&[3, 4]));
    c.isr("a", &[1, 3]);
    c.kill(1);
    c.reassign("a", None);
    c.show();
    c.check(
        "2 'a' NONE
        reassign NONE
        isr NONE
        broker 1 is fenced: its session expired
        reassign NONE
        a-0 led by 3 in 2/4 of 1,3 isr 3 adding 3 removing 3",
    );
}

#[test]
fn a_new_target_replaces_a_move_and_still_waits_for_what_is_not_in_sync() {
    let mut c = Cluster::with_topic(6, &[1, 2, 3]);
    c.reassign("a", Some(&[4, 5, 6]));
    c.isr("a", &[1, 2, 3, 6]);
    c.reassign("a", Some(&[4, 5, 1]));
    c.show();
    c.isr("a", &[1, 2, 3, 4, 5]);
    c.show();
    c.check(
        "reassign NONE
        isr NONE
        reassign NONE
        a-0 led by 1 in 0/3 of 4,5,1,2,3,6 isr 1,2,3,6 adding 4,5,6 removing 2,3,6
        isr NONE
        a-0 led by 1 in 1/4 of 4,5,1 isr 1,4,5",
    );
    // Only replicas that lack records are dropped immediately. A cancellation removes those that either target has added.
    let mut c = Cluster::with_topic(5, &[1, 2]);
    c.reassign("a", Some(&[3, 4]));
    c.isr("a", &[1, 3]);
    c.reassign("a", Some(&[1, 5]));
    c.show();
    c.reassign("a", None);
    c.show();
    c.check(
        "reassign NONE
        isr NONE
        reassign NONE
        a-0 led by 1 in 1/3 of 1,5,2,3 isr 1,3 adding 3,5 removing 2,3
        reassign NONE
        a-0 led by 1 in 2/4 of 1,2 isr 1",
    );
}

#[test]
fn what_goes_stays_until_fewer_replicas_are_all_in_sync() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    c.isr("a", &[1, 3]);
    c.reassign("a", Some(&[1, 2]));
    c.show();
    c.isr("a", &[1, 2, 3]);
    c.show();
    c.check(
        "isr NONE
        reassign NONE
        a-0 led by 1 in 0/2 of 1,2,3 isr 1,3 removing 3
        isr NONE
        a-0 led by 1 in 1/3 of 1,2 isr 1,2",
    );
    // If the number of replicas stays the same, a broker that is away does not delay the reassignment.
    c.kill(2);
    c.reassign("a", Some(&[2, 3]));
    c.isr("a", &[1, 3]);
    c.show();
    c.check(
        "broker 2 is fenced: its session expired
        reassign NONE
        isr NONE
        a-0 led by 3 in 2/7 of 2,3 isr 3",
    );
}

#[test]
fn a_factor_that_shall_not_change_is_the_one_that_a_move_leads_to() {
    let mut c = Cluster::with_topic(4, &[1, 2]);
    c.reassign("a", Some(&[1, 2, 3]));
    c.reassign_as("a", Some(&[1, 2]), false);
    c.reassign_as("a", Some(&[1, 2, 4]), false);
    c.check(
        "reassign NONE
        reassign INVALID_REPLICATION_FACTOR: The replication factor is changed from 3 to 2
        reassign NONE",
    );
}

#[test]
fn a_topic_grows_by_its_own_factor_while_it_moves() {
    let mut c = Cluster::with_topic(4, &[1, 2]);
    c.reassign("a", Some(&[3, 4]));
    c.script.grow("a", 2, Some(&[&[1, 3]]));
    c.script.grow("a", 3, None);
    c.check("reassign NONE\na NONE\na NONE");
    let topic = c.script.image().topic_by_name("a").unwrap();
    assert!(topic.partitions[1..].iter().all(|partition| partition.replicas.len() == 2));
}

#[test]
fn nonsense_is_refused() {
    let mut c = Cluster::with_topic(3, &[1, 2]);
    for replicas in [&[][..], &[1, 1], &[9]] {
        c.reassign("a", Some(replicas));
    }
    c.reassign("b", Some(&[1]));
    c.reassign_as("a", Some(&[1]), false);
    c.reassign_as("a", Some(&[1, 3]), false);
    c.reassign_as("a", Some(&[3, 2]), false);
    c.check(
        "reassign INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes an empty replica list.
        reassign INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes the broker 1 more than once.
        reassign INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes broker 9, but no such broker is registered.
        reassign UNKNOWN_TOPIC_OR_PARTITION: Unable to find a topic named b.
        reassign INVALID_REPLICATION_FACTOR: The replication factor is changed from 2 to 1
        reassign NONE
        reassign NONE",
    );
}

#[test]
fn moves_are_listed() {
    let mut c = Cluster::with_topic(3, &[1, 2]);
    c.script.create(vec![assigned("b", &[(0, &[1])]), assigned("c", &[(0, &[1])])], false);
    c.reassign("a", Some(&[2, 3]));
    c.reassign("b", Some(&[1, 2]));
    c.script.text.clear();
    let list = |c: &mut Cluster, topics: Option<&[(&str, i32)]>| {
        let named = topics.map(|topics| {
            let named = topics.iter().map(|(name, partition)| ListPartitionReassignmentsTopics {
                name: (*name).into(),
                partition_indexes: vec![*partition],
                ..ListPartitionReassignmentsTopics::default()
            });
            named.collect()
        });
        let request = ListPartitionReassignmentsRequest { topics: named, ..Default::default() };
        let response = list_partition_reassignments(c.script.image(), &request);
        for topic in response.topics {
            for p in topic.partitions {
                let (adding, removing) = (p.adding_replicas, p.removing_replicas);
                writeln!(c.script.text, "{} {:?} +{adding:?} -{removing:?}", topic.name, p.replicas).unwrap();
            }
        }
        writeln!(c.script.text, ".").unwrap();
    };
    list(&mut c, None);
    list(&mut c, Some(&[("a", 0), ("a", 1), ("c", 0), ("d", 0)]));
    c.check("a [2, 3, 1] +[3] -[1]\nb [1, 2] +[2] -[]\n.\na [2, 3, 1] +[3] -[1]\n.");
}

/// `kafka-reassign-partitions --throttle` sets the throttles first, and moves nothing if that fails.
#[test]
fn throttles_are_set_on_brokers() {
    const BROKER: i8 = 4;
    let rates = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
    let mut s = Script::with_brokers(1, &[]);
    s.alter(BROKER, "1", &rates.map(|name| (name, 0_i8, Some("1000"))));
    s.alter(BROKER, "1", &[("replica.alter.log.dirs.io.max.bytes.per.second", 0, Some("2000"))]);
    s.alter(BROKER, "1", &[(rates[0], 0, Some("-1"))]);
    s.show();
    s.check(
        r#"4 '1' NONE
        4 '1' NONE
        4 '1' INVALID_CONFIG: Invalid value -1 for configuration leader.replication.throttled.rate: Value must be at least 0
        Broker(BrokerId(1)) {"follower.replication.throttled.rate": "1000", "leader.replication.throttled.rate": "1000", "replica.alter.log.dirs.io.max.bytes.per.second": "2000"}"#,
    );
}
