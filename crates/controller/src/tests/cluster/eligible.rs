//! Eligible leader replicas (KIP-966): they have left an ISR that was too small to commit anything, and so have everything that was
//! committed.

use ottla_cluster::image::{FULL_DIRECTORY, LOST_DIRECTORY};
use ottla_cluster::topic_name::OFFSETS_TOPIC;

use super::*;

/// Topic `a` on three brokers, two of which have to be in sync.
fn cluster(durability: &str) -> Cluster {
    let mut c = Cluster::new(3, &[("min.insync.replicas", "2"), ("ottla.durability", durability)]);
    c.script.create(vec![assigned("a", &[(0, &[1, 2, 3])])], false);
    c.script.text.clear();
    c
}

#[test]
fn a_move_keeps_a_leader_that_has_yielded_until_enough_replicas_have_its_records() {
    let mut c = cluster("durable");
    c.set_level(OTTLA_FEATURE_LEVEL);
    c.script.leaders_answer = false;
    c.admit(4, 1);
    c.beat(4);
    c.reassign("a", Some(&[4, 2, 3]));
    c.isr("a", &[1, 4]);
    c.reassign("a", None);
    c.kill(1);
    c.admit(1, 2);
    c.beat(1);
    let state = |c: &Cluster| {
        let partition = &c.script.image().topic_by_name("a").unwrap().partitions[0];
        (partition.leader.0, partition.replicas.len())
    };
    assert_eq!(state(&c), (4, 4));
    c.isr("a", &[1]);
    assert_eq!(state(&c), (1, 4), "only broker 1 is known to have everything");
    c.isr("a", &[1, 2, 3]);
    assert_eq!(state(&c), (1, 3));
}

/// A broker restarts after a clean stop.
fn admit_in_order(c: &mut Cluster, id: i32) {
    let request =
        BrokerRegistrationRequest { incarnation_id: Uuid([9; 16]), ..registration(id, c.epoch(id)) };
    c.admit_as(&request);
}

#[test]
fn who_may_have_lost_what_was_only_in_memory_yields_to_who_is_eligible() {
    let mut c = cluster("replicated");
    c.kill(3);
    c.kill(2);
    c.show();
    c.kill(1);
    c.beat(3);
    c.show();
    // Broker 2 has everything, and the partition waits for it.
    c.admit(1, 2);
    c.beat(1);
    c.show();
    c.beat(2);
    c.show();
    c.isr("a", &[2, 1]);
    c.show();
    c.check(
        "broker 3 is fenced: its session expired
        broker 2 is fenced: its session expired
        a-0 led by 1 in 0/2 of 1,2,3 isr 1 eligible 2
        broker 1 is fenced: its session expired
        beat 3 NONE
        a-0 led by -1 in 1/3 of 1,2,3 isr 1 eligible 2
        admit 1 NONE
        beat 1 NONE
        a-0 led by -1 in 1/4 of 1,2,3 isr 1 eligible 2 last eligible 1
        beat 2 NONE
        a-0 led by 2 in 2/5 of 1,2,3 isr 2 last eligible 1
        isr NONE
        a-0 led by 2 in 2/6 of 1,2,3 isr 2,1",
    );
}

/// A broker restarts with an empty disk.
fn admit_emptied(c: &mut Cluster, id: i32) {
    let (incarnation_id, log_dirs) = (Uuid([9; 16]), vec![Uuid([99; 16])]);
    c.admit_as(&BrokerRegistrationRequest { incarnation_id, log_dirs, ..registration(id, -1) });
}

/// An event in a cluster.
type Event = fn(&mut Cluster);

#[test]
fn the_last_in_sync_leads_when_nobody_is_eligible_any_more() {
    let cases: [(Event, &str); 4] = [
        (|c| c.admit(2, 2), "last eligible 2"),
        (|c| admit_emptied(c, 2), ""),
        (|c| c.unregister(2), "last eligible 2"),
        // An election on request has the same effect.
        (|c| c.elect(1, None), "recovering"),
    ];
    for (happen, rest) in cases {
        let mut c = cluster("replicated");
        (1..=3).rev().for_each(|id| c.kill(id));
        c.admit(1, 2);
        c.beat(1);
        c.script.text.clear();
        c.show();
        c.check("a-0 led by -1 in 1/4 of 1,2,3 isr 1 eligible 2 last eligible 1");
        happen(&mut c);
        c.script.text.clear();
        c.show();
        c.check(&format!("a-0 led by 1 in 2/5 of 1,2,3 isr 1 {rest}"));
    }
}

#[test]
fn the_last_in_sync_yields_to_who_is_eligible_when_it_comes_back_without_its_log() {
    let mut c = cluster("replicated");
    (1..=3).for_each(|id| c.kill(id));
    c.script.text.clear();
    c.show();
    c.check("a-0 led by -1 in 3/3 of 1,2,3 isr 3 eligible 2");
    admit_emptied(&mut c, 3);
    c.beat(3);
    c.admit(2, 2);
    c.beat(2);
    c.script.text.clear();
    c.show();
    c.check("a-0 led by 2 in 4/6 of 1,2,3 isr 2");
}

#[test]
fn what_is_on_disk_outlives_any_stop() {
    for first in [1, 2] {
        let mut c = cluster("durable");
        (1..=3).rev().for_each(|id| c.kill(id));
        c.admit(first, 2);
        c.beat(first);
        c.script.text.clear();
        c.show();
        c.check(&format!("a-0 led by {first} in 2/4 of 1,2,3 isr {first} eligible {}", 3 - first));
    }
}

#[test]
fn who_ended_in_order_stays_eligible() {
    let mut c = cluster("replicated");
    c.kill(3);
    c.kill(2);
    admit_in_order(&mut c, 2);
    c.kill(1);
    c.beat(2);
    c.script.text.clear();
    c.show();
    c.check("a-0 led by 2 in 2/4 of 1,2,3 isr 2 eligible 1");
}

/// The partition is being reassigned to brokers 3 and 4. It waits for 3 to catch up, and has no leader until 4 returns, which is
/// eligible: broker 1 is the last in sync and may have lost records.
fn moving() -> Cluster {
    let mut c = cluster("replicated");
    c.admit(4, 1);
    c.beat(4);
    c.reassign("a", Some(&[3, 4]));
    c.isr("a", &[1, 4]);
    c.kill(4);
    c.kill(1);
    c.admit(1, 2);
    c.beat(1);
    c.script.text.clear();
    c.show();
    c.check("a-0 led by -1 in 1/5 of 3,4,1,2 isr 1 eligible 4 last eligible 1 adding 4 removing 1,2");
    c
}

#[test]
fn who_is_eligible_does_not_go_while_a_partition_waits_for_it() {
    let mut c = moving();
    c.reassign("a", None);
    c.reassign("a", Some(&[1]));
    c.show();
    c.beat(4);
    c.isr("a", &[4, 1]);
    c.show();
    c.check(
        "reassign INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for a:0 because it would require an unclean leader election.
        reassign NONE
        a-0 led by -1 in 1/6 of 1,2,3,4 isr 1 eligible 4 last eligible 1 adding 4 removing 2,3,4
        beat 4 NONE
        isr NONE
        a-0 led by 1 in 3/9 of 1 isr 1",
    );
}

/// Broker 1 has crashed and lost records, but its session has not expired yet.
#[test]
fn a_move_that_is_cancelled_before_a_crashed_leader_is_fenced_keeps_the_only_other_copy() {
    for is_eligible in [true, false] {
        let mut c = cluster("replicated");
        c.admit(4, 1);
        c.beat(4);
        c.reassign("a", Some(&[3, 4]));
        c.isr("a", &[1, 4]);
        if is_eligible {
            c.kill(4);
        }
        c.reassign("a", None);
        c.kill(1);
        c.admit(1, 2);
        c.beat(1);
        c.beat(4);
        c.script.text.clear();
        c.show();
        assert!(c.script.text.contains("led by 4 "), "{}", c.script.text);
        c.isr("a", &[4, 1, 2, 3]);
        c.script.text.clear();
        c.show();
        assert!(c.script.text.trim_end().ends_with("of 3,1,2 isr 1,2,3"), "{}", c.script.text);
    }
}

#[test]
fn a_move_does_not_end_with_fewer_complete_replicas_than_have_to_be_in_sync() {
    let mut c = cluster("durable");
    c.admit(4, 1);
    c.beat(4);
    c.isr("a", &[1]);
    c.reassign("a", Some(&[4, 2, 3]));
    c.script.text.clear();
    c.isr("a", &[1, 4]);
    c.show();
    c.isr("a", &[1, 4, 3]);
    c.show();
    c.check(
        "isr NONE
        a-0 led by 1 in 0/3 of 4,2,3,1 isr 1,4 adding 4 removing 1
        isr NONE
        a-0 led by 4 in 1/5 of 4,2,3 isr 4,3",
    );
}

#[test]
fn a_move_that_has_waited_for_a_leader_is_done_once_there_is_one() {
    let mut c = moving();
    c.reassign("a", Some(&[1]));
    c.elect(1, None);
    c.pass(10_000, &[1, 2, 3]);
    c.show();
    c.check(
        "reassign NONE
        elect a-0 NONE
        a-0 led by 1 in 3/8 of 1 isr 1 recovering",
    );
}

#[test]
fn an_unclean_election_finds_who_was_eligible_last() {
    let mut c = cluster("replicated");
    c.kill(1);
    c.kill(3);
    c.kill(2);
    c.beat(1);
    c.admit(3, 2);
    c.beat(3);
    c.script.text.clear();
    c.show();
    c.elect(1, None);
    c.show();
    c.check(
        "a-0 led by -1 in 2/4 of 1,2,3 isr 2 last eligible 3
        elect a-0 NONE
        a-0 led by 3 in 3/5 of 1,2,3 isr 3 recovering",
    );
}

#[test]
fn nobody_is_eligible_once_enough_are_in_sync() {
    let mut c = cluster("durable");
    c.isr("a", &[1]);
    c.show();
    c.script.alter(2, "a", &[("min.insync.replicas", 0, Some("1"))]);
    c.show();
    // Too few are in sync again, but something may have been committed meanwhile.
    c.script.alter(2, "a", &[("min.insync.replicas", 0, Some("3"))]);
    c.show();
    c.check(
        "isr NONE
        a-0 led by 1 in 0/1 of 1,2,3 isr 1 eligible 2,3
        2 'a' NONE
        a-0 led by 1 in 0/2 of 1,2,3 isr 1
        2 'a' NONE
        a-0 led by 1 in 0/2 of 1,2,3 isr 1",
    );
}

#[test]
fn who_is_eligible_is_waited_for_also_when_fewer_have_to_be_in_sync() {
    // The last broker in sync has either returned, and may have lost records, or is still away.
    for is_back in [true, false] {
        let mut c = cluster("replicated");
        (1..=3).rev().for_each(|id| c.kill(id));
        if is_back {
            c.admit(1, 2);
            c.beat(1);
        }
        c.script.alter(2, "a", &[("min.insync.replicas", 0, Some("1"))]);
        c.script.text.clear();
        c.show();
        c.beat(2);
        // The new leader commits alone, so that no other replica has everything.
        c.show();
        let (epoch, last) = if is_back { (4, " last eligible 1") } else { (3, "") };
        c.check(&format!(
            "a-0 led by -1 in 1/{epoch} of 1,2,3 isr 1 eligible 2{last}
            beat 2 NONE
            a-0 led by 2 in 2/{} of 1,2,3 isr 2",
            epoch + 1
        ));
    }
}

#[test]
fn a_topic_that_becomes_durable_is_noted_with_its_brokers() {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    let noted = |c: &Cluster| c.script.image().broker(BrokerId(2)).unwrap().formerly_replicated_topics.len();
    let mut c = cluster("replicated");
    c.script.create(vec![assigned("b", &[(0, &[1, 2, 3])])], false);
    c.script.alter(TOPIC, "a", &[("ottla.durability", 0, Some("durable"))]);
    assert_eq!(noted(&c), 1);
    c.script.alter(TOPIC, "b", &[("ottla.durability", 0, Some("replicated"))]);
    c.script.alter(BROKER, "", &[("ottla.durability", 0, Some("durable"))]);
    assert_eq!(noted(&c), 1, "the default does not affect topics with values of their own");
    c.script.alter(TOPIC, "b", &[("ottla.durability", 1, None)]);
    assert_eq!(noted(&c), 2);
}

#[test]
fn a_controller_that_asks_for_fewer_in_sync_than_the_one_before_knows_nobody_eligible() {
    let mut c = cluster("durable");
    c.isr("a", &[1]);
    c.show();
    c.script.settings.fixed.insert("min.insync.replicas".to_owned(), "1".to_owned());
    c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
    c.pass(0, &[]);
    c.show();
    c.check(
        "isr NONE
        a-0 led by 1 in 0/1 of 1,2,3 isr 1 eligible 2,3
        a-0 led by 1 in 0/2 of 1,2,3 isr 1",
    );
}

#[test]
fn a_damaged_replica_is_not_eligible() {
    let mut c = cluster("durable");
    let topic = c.script.image().topic_by_name("a").unwrap().id;
    let damaged = [DirectoryAssignment { topic, partition: 0, directory: LOST_DIRECTORY }];
    c.isr("a", &[1]);
    for id in [2, 1] {
        let epoch = c.epoch(id);
        let results =
            c.script.decide(|controller, _| controller.assign_directories(BrokerId(id), epoch, &damaged));
        assert_eq!(results, [ErrorCode::None]);
        c.show();
    }
    c.check(
        "isr NONE
        a-0 led by 1 in 1/2 of 1,2,3 isr 1 eligible 3
        a-0 led by 3 in 2/3 of 1,2,3 isr 3",
    );
}

/// Broker 2 restarts with these directories.
fn restart_with(c: &mut Cluster, process: u8, directories: &[u8]) {
    c.kill(2);
    c.admit_as(&BrokerRegistrationRequest {
        incarnation_id: Uuid([process; 16]),
        log_dirs: directories.iter().map(|directory| Uuid([*directory; 16])).collect(),
        ..registration(2, -1)
    });
    c.beat(2);
}

#[test]
fn who_had_no_room_stays_eligible_unless_its_directory_may_be_gone() {
    let fail: Event =
        |c| c.beat_as(&BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid([2; 16])], ..c.heartbeat(2) });
    // The directories of broker 2, an event, its directories after a restart, and the leader once broker 1 has failed, too.
    let cases: [(&[u8], Event, &[u8], i32); 6] = [
        (&[2], |_| (), &[2], 2),
        (&[2], |_| (), &[3], -1),
        (&[2], |c| c.unregister(2), &[3], -1),
        (&[2, 4], |_| (), &[2, 4], 2),
        (&[2, 4], |_| (), &[4, 5], -1),
        (&[2, 4], fail, &[4, 5], -1),
    ];
    for (number, (before, happen, after, leader)) in cases.into_iter().enumerate() {
        let mut c = cluster("durable");
        restart_with(&mut c, 2, before);
        c.isr("a", &[1, 2]);
        c.isr("a", &[1]);
        let (topic, epoch) = (c.script.image().topic_by_name("a").unwrap().id, c.epoch(2));
        let full = [DirectoryAssignment { topic, partition: 0, directory: FULL_DIRECTORY }];
        let results =
            c.script.decide(|controller, _| controller.assign_directories(BrokerId(2), epoch, &full));
        assert_eq!(results, [ErrorCode::None]);
        assert_eq!(c.script.image().partition(topic, 0).unwrap().eligible, [BrokerId(2)]);
        happen(&mut c);
        restart_with(&mut c, 3, after);
        c.kill(1);
        assert_eq!(c.script.image().partition(topic, 0).unwrap().leader, BrokerId(leader), "case {number}");
    }
}

#[test]
fn internal_topics_have_eligible_replicas_and_are_durable_whatever_the_default() {
    let mut c = Cluster::new(3, &[("min.insync.replicas", "2"), ("ottla.durability", "replicated")]);
    c.script.create(vec![assigned(OFFSETS_TOPIC, &[(0, &[1, 2, 3])])], false);
    [3, 2, 1].into_iter().for_each(|id| c.kill(id));
    c.admit(2, 2);
    c.beat(2);
    c.script.text.clear();
    c.show();
    c.check("__consumer_offsets-0 led by 2 in 2/4 of 1,2,3 isr 2 eligible 1");
}
