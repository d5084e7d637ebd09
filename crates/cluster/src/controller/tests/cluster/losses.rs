//! Accepted losses of committed records, and leaders that yield to a follower because of a loss that nobody has accepted.

use super::*;
use crate::features::DISK_CHECKS_LEVEL;

/// Topic `a` on three brokers, of which only broker 1 is in sync.
fn led_alone(feature_level: i16, settings: &[(&str, &str)]) -> Cluster {
    let mut c = Cluster::new(3, settings);
    let level = FeatureLevelRecord { name: OTTLA_FEATURE.into(), feature_level, ..Default::default() };
    c.script.commit(vec![level.into()]);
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
    let mut c = led_alone(DISK_CHECKS_LEVEL, &[("min.insync.replicas", "2")]);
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
fn a_leader_cannot_yield_to_a_fenced_broker_or_below_the_feature_level() {
    let mut c = led_alone(DISK_CHECKS_LEVEL, &[]);
    c.kill(3);
    c.script.text.clear();
    c.isr("a", &[3]);
    c.check("isr INELIGIBLE_REPLICA");
    let mut c = led_alone(DISK_CHECKS_LEVEL - 1, &[]);
    c.isr("a", &[3]);
    c.check("isr INVALID_REQUEST");
}

#[test]
fn an_unclean_election_is_an_accepted_loss_from_the_feature_level_on() {
    for (level, loss_epoch) in [(DISK_CHECKS_LEVEL - 1, 0), (DISK_CHECKS_LEVEL, 1)] {
        let mut c = led_alone(level, &[("unclean.leader.election.enable", "true")]);
        c.kill(1);
        assert_eq!(epochs(&c), (2, 1, loss_epoch));
    }
}

#[test]
fn the_crash_of_the_last_in_sync_replica_is_an_accepted_loss_only_if_records_were_in_memory() {
    for (durability, loss_epoch) in [("durable", 0), ("replicated", 2)] {
        let mut c = led_alone(DISK_CHECKS_LEVEL, &[("ottla.durability", durability)]);
        c.kill(1);
        c.admit(1, 2);
        c.beat(1);
        assert_eq!(epochs(&c), (1, 2, loss_epoch), "{durability}");
    }
}
