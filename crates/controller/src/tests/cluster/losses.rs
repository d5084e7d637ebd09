//! Accepted losses of committed records, and leaders that yield to a follower because of a loss that nobody has accepted.

use ottla_cluster::image::{FULL_DIRECTORY, LOST_DIRECTORY, OFFLINE_LOG_DIRECTORY};

use super::*;

/// Topic `a` on three brokers, of which only broker 1 is in sync.
fn led_alone(settings: &[(&str, &str)]) -> Cluster {
    let mut c = Cluster::new(3, settings);
    c.script.create(vec![assigned("a", &[(0, &[1, 2, 3])])], false);
    c.isr("a", &[1]);
    c.script.text.clear();
    c
}

/// The leader, its epoch, and the epoch of the last accepted loss.
fn epochs(c: &Cluster) -> (i32, i32, i32) {
    let partition = &c.script.image().topic_by_name("a").unwrap().partitions[0];
    (partition.leader.0, partition.leader_epoch.0, partition.loss_epoch.0)
}

#[test]
fn a_leader_yields_to_a_follower_and_is_not_eligible_afterwards() {
    let mut c = led_alone(&[("min.insync.replicas", "2")]);
    c.isr("a", &[2, 3]);
    c.isr("a", &[3]);
    c.show();
    c.check(
        "isr INVALID_REQUEST
        isr NEW_LEADER_ELECTED
        a-0 led by 3 in 1/2 of 1,2,3 isr 3 eligible 2 last eligible 1",
    );
    assert_eq!(epochs(&c), (3, 1, 0), "a third replica may still object");
}

#[test]
fn a_leader_cannot_yield_to_a_fenced_broker() {
    let mut c = led_alone(&[]);
    c.kill(3);
    c.script.text.clear();
    c.isr("a", &[3]);
    c.check("isr INELIGIBLE_REPLICA");
}

#[test]
fn an_unclean_election_is_an_accepted_loss() {
    let mut c = led_alone(&[("unclean.leader.election.enable", "true")]);
    c.kill(1);
    assert_eq!(epochs(&c), (2, 1, 1));
}

#[test]
fn the_crash_of_the_last_in_sync_replica_is_an_accepted_loss_only_if_records_were_in_memory() {
    for (durability, loss_epoch) in [("durable", 0), ("replicated", 2)] {
        let mut c = led_alone(&[("ottla.durability", durability)]);
        c.kill(1);
        c.admit(1, 2);
        c.beat(1);
        assert_eq!(epochs(&c), (1, 2, loss_epoch), "{durability}");
    }
}

#[test]
fn the_first_crash_after_a_topic_has_become_durable_may_have_lost_records() {
    let mut c = led_alone(&[("min.insync.replicas", "2"), ("ottla.durability", "replicated")]);
    c.script.alter(2, "a", &[("ottla.durability", 0, Some("durable"))]);
    // A repeated registration is no restart.
    c.admit(1, 1);
    let crash_and_return = |c: &mut Cluster, process| {
        [3, 2, 1].into_iter().for_each(|id| c.kill(id));
        c.admit(1, process);
        c.beat(1);
        epochs(c).0
    };
    assert_eq!(crash_and_return(&mut c, 2), -1, "the partition waits for an eligible replica");
    c.beat(2);
    assert_eq!(epochs(&c).0, 2);
    c.beat(3);
    c.isr("a", &[2, 1]);
    assert_eq!(crash_and_return(&mut c, 3), 1, "the second process had everything on disk");
}

/// Broker 1 reports this directory for its replica. Returns whether the leader is offline afterwards.
fn report(c: &mut Cluster, directory: Uuid) -> bool {
    report_from(c, 1, directory)
}

fn report_from(c: &mut Cluster, id: i32, directory: Uuid) -> bool {
    let (topic, epoch) = (c.script.image().topic_by_name("a").unwrap().id, c.epoch(id));
    let assignments = [DirectoryAssignment { topic, partition: 0, directory }];
    let results =
        c.script.decide(|controller, _| controller.assign_directories(BrokerId(id), epoch, &assignments));
    assert_eq!(results, [ErrorCode::None]);
    c.script.image().partition(topic, 0).unwrap().is_leader_offline
}

#[test]
fn only_an_operator_replaces_a_last_in_sync_replica_that_cannot_open_its_log() {
    let mut c = led_alone(&[("unclean.leader.election.enable", "true")]);
    assert!(report(&mut c, OFFLINE_LOG_DIRECTORY));
    [2, 3].into_iter().for_each(|id| c.kill(id));
    c.elect(1, None);
    assert!(c.script.text.contains("ELIGIBLE_LEADERS_NOT_AVAILABLE"), "{}", c.script.text);
    c.beat(3);
    assert_eq!(epochs(&c), (1, 0, 0));
    c.elect(1, None);
    assert_eq!(epochs(&c), (3, 1, 1));
    assert!(!report(&mut c, OFFLINE_LOG_DIRECTORY), "a late report says nothing about the new leader");
}

#[test]
fn a_leader_that_serves_again_is_not_replaced_by_an_unclean_election() {
    let mut c = led_alone(&[]);
    let own = c.script.image().topic_by_name("a").unwrap().partitions[0].directory_on(BrokerId(1));
    for directory in [own, LOST_DIRECTORY] {
        assert!(report(&mut c, OFFLINE_LOG_DIRECTORY) && !report(&mut c, directory));
        c.elect(1, None);
        assert_eq!(epochs(&c), (1, 0, 0));
    }
}

#[test]
fn a_single_broker_that_restarts_is_no_longer_an_offline_leader() {
    let mut c = led_alone(&[]);
    assert!(report(&mut c, OFFLINE_LOG_DIRECTORY));
    let request = BrokerRegistrationRequest { incarnation_id: Uuid([9; 16]), ..registration(1, c.epoch(1)) };
    c.script.decide(|controller, context| controller.register_broker(&request, context));
    let partition = &c.script.image().topic_by_name("a").unwrap().partitions[0];
    assert_eq!((partition.leader, partition.is_leader_offline), (BrokerId(1), false));
}

/// Restarts a broker with an empty disk.
fn wipe(c: &mut Cluster, id: i32) {
    c.kill(id);
    let (incarnation_id, log_dirs) = (Uuid([9; 16]), vec![Uuid([91; 16])]);
    c.admit_as(&BrokerRegistrationRequest { incarnation_id, log_dirs, ..registration(id, -1) });
    c.beat(id);
}

#[test]
fn an_unclean_election_passes_over_a_wiped_last_in_sync_replica() {
    for directory in [LOST_DIRECTORY, FULL_DIRECTORY] {
        let mut c = led_alone(&[]);
        report_from(&mut c, 2, directory);
        report_from(&mut c, 3, directory);
        wipe(&mut c, 1);
        assert_eq!(epochs(&c).0, -1);
        c.elect(1, None);
        assert_eq!(epochs(&c).0, 2);
    }
}

#[test]
fn an_unclean_election_prefers_a_damaged_replica_to_a_wiped_follower() {
    for (is_automatic, leader) in [("true", 3), ("false", -1)] {
        let mut c = led_alone(&[("unclean.leader.election.enable", is_automatic)]);
        wipe(&mut c, 2);
        report_from(&mut c, 3, LOST_DIRECTORY);
        c.kill(1);
        assert_eq!(epochs(&c).0, leader);
        c.elect(1, None);
        assert_eq!(epochs(&c).0, 3);
        // If the damaged log cannot be opened, the operator can still elect the other replica.
        assert!(report_from(&mut c, 3, OFFLINE_LOG_DIRECTORY));
        c.elect(1, None);
        assert_eq!(epochs(&c).0, 2);
    }
}
