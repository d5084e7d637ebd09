//! Brokers that cannot reach each other. A link is written as (from, to).

use ottla_cluster::image::{Degradation, DegradationCause};
use ottla_protocol::generated::broker_heartbeat::UnreachedBroker;

use super::*;

const NOBODY: [i32; 0] = [];
const TO_FIRST: &[(i32, i32)] = &[(2, 1), (3, 1)];

fn add_links(request: &mut BrokerHeartbeatRequest, links: &[(i32, i32)], duration_ms: i64) {
    let own = links.iter().filter(|(from, _)| *from == request.broker_id);
    request.unreached_brokers =
        own.map(|&(_, broker_id)| UnreachedBroker { broker_id, duration_ms, ..Default::default() }).collect();
}

impl Cluster {
    fn with_links(count: i32, replicas: &[i32]) -> Self {
        let mut c = Self::with_topic(count, replicas);
        c.use_all_links(count);
        c
    }

    /// Gives each broker a partition that all others follow. These topics are listed before `a`.
    pub(super) fn use_all_links(&mut self, count: i32) {
        for first in 0..count {
            let replicas: Vec<i32> = (0..count).map(|n| (first + n) % count + 1).collect();
            self.script.create(vec![assigned(&first.to_string(), &[(0, &replicas)])], false);
        }
    }

    /// These links are broken for a while. Returns the brokers that are degraded then.
    pub(super) fn cut(&mut self, seconds: i64, links: &[(i32, i32)]) -> Vec<i32> {
        self.report(seconds, |request| add_links(request, links, 5000))
    }
}

#[test]
fn the_broker_that_explains_the_failures_is_degraded_until_its_links_have_worked_for_a_while() {
    // It may return to the ISR if it reaches the new leader.
    for (links, leader, lists) in [
        (TO_FIRST, 2, "isr 2,3 returning 1"),
        (&[(1, 2), (1, 3)], 2, "isr 2,3 degraded 1"),
        (&[(2, 1)], 2, "isr 2,3 returning 1"),
        (&[(1, 2), (3, 1)], 3, "isr 2,3 returning 1"),
    ] {
        let mut c = Cluster::with_links(3, &[1, 2, 3]);
        assert_eq!(c.cut(3, links), [1], "{links:?}");
        c.check_partition(leader, lists);
        assert_eq!([c.cut(40, links), c.cut(29, &[])], [[1], [1]]);
        assert_eq!(c.cut(2, &[]), NOBODY);
    }
}

/// Records of feature level 12 name one link in the cause, and list none.
#[test]
fn a_degradation_without_a_list_of_links_gets_one_or_ends() {
    for (links, degraded) in [(TO_FIRST, &[1][..]), (&[], &[])] {
        let mut c = Cluster::with_links(3, &[1, 2, 3]);
        assert_eq!(c.cut(3, TO_FIRST), [1]);
        let broker = c.script.image().broker(BrokerId(1)).unwrap();
        let mut condition = broker.condition.clone();
        condition.broken_links.clear();
        let record = condition.record(broker);
        c.script.commit(vec![record]);
        c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
        assert_eq!(c.cut(1, links), [1]);
        c.check_partition(2, "isr 2,3 degraded 1");
        assert_eq!(c.cut(32, links), degraded);
        assert_eq!(c.script.image().broker(BrokerId(1)).unwrap().condition.broken_links.len(), links.len());
    }
}

#[test]
fn one_end_of_a_link_is_kept_until_another_broker_explains_more() {
    let mut c = Cluster::with_links(3, &[1, 2, 3]);
    assert_eq!(c.cut(3, &[(2, 1)]), [1]);
    c.check_said("broker 1 is degraded: broker 2 could not reach it");
    c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
    assert_eq!([c.cut(40, &[(1, 2), (2, 1)]), c.cut(5, &[(1, 2)])], [[1], [1]]);
    assert_eq!(c.cut(3, &[(1, 2), (3, 2)]), [2]);
    c.isr("a", &[2, 3, 1]);
    c.check_partition(3, "isr 2,3,1");
}

#[test]
fn a_broker_does_not_recover_while_the_other_end_of_its_link_is_about_to_be_degraded() {
    let mut c = Cluster::with_links(3, &[1, 2, 3]);
    c.script.settings.straggler_timing.recovery_ms = 250;
    c.script.settings.straggler_timing.link_ms = 2000;
    c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
    assert_eq!(c.cut(5, &[(2, 1)]), [1]);
    assert_eq!(c.cut(1, &[(2, 1), (2, 3)]), [1]);
    assert_eq!(c.cut(3, &[(2, 1), (2, 3)]), [2]);
}

#[test]
fn of_two_degraded_replicas_without_lists_of_links_the_one_whose_cause_names_the_leader_leaves() {
    let mut c = Cluster::with_links(5, &[5, 4, 3]);
    c.script.decide(|controller, _| {
        let mut records = Vec::new();
        for (id, peer) in [(4, 1), (5, 3)] {
            let cause = DegradationCause::UnreachableFrom(BrokerId(peer));
            let degradation = Some(Degradation { since_ms: 0, cause, recovery_ms: 0, isr_min: 0 });
            records.extend(controller.change_condition(BrokerId(id), |it| it.degradation = degradation));
        }
        records.extend(controller.apply_conditions());
        Outcome { records, response: () }
    });
    c.check_partition(3, "isr 4,3 degraded 5");
}

#[test]
fn an_eligible_replica_that_cannot_follow_leads_if_no_other_can_join_the_isr() {
    for (replicas, leader, lists) in
        [(&[2, 1][..], 1, "isr 1 eligible 2"), (&[2, 1, 3], 2, "isr 2 eligible 1,3")]
    {
        let mut c = Cluster::with_links(3, replicas);
        c.script.alter(2, "a", &[("min.insync.replicas", 0, Some("2"))]);
        c.isr("a", &[2]);
        assert_eq!(c.cut(5, &[(1, 2), (1, 3)]), [1]);
        c.check_partition(leader, lists);
    }
}

#[test]
fn of_two_replicas_both_stay_in_sync_and_the_one_that_can_be_reached_leads() {
    for (links, leader) in [(TO_FIRST, 2), (&[(1, 2), (1, 3)], 1)] {
        let mut c = Cluster::with_links(3, &[2, 1]);
        assert_eq!(c.cut(3, links), [1]);
        c.elect(0, None);
        c.check_partition(leader, "isr 2,1");
    }
}

#[test]
fn an_unreachable_leader_that_has_removed_its_followers_yields_only_to_an_eligible_replica() {
    for (min_isr, leader, lists) in [("2", 2, "isr 2 eligible 1,3 returning 1"), ("1", 1, "isr 1")] {
        let mut c = Cluster::with_links(3, &[1, 2, 3]);
        c.script.alter(2, "a", &[("min.insync.replicas", 0, Some(min_isr))]);
        c.isr("a", &[1]);
        assert_eq!(c.cut(3, TO_FIRST), [1]);
        c.check_partition(leader, lists);
    }
}

#[test]
fn a_broken_link_and_a_slow_broker_are_both_avoided_also_after_the_failure_of_another_broker() {
    let mut c = Cluster::with_links(5, &[1, 2, 3, 4, 5]);
    let slow = |it: &mut BrokerHeartbeatRequest| it.sync_us = if it.broker_id == 2 { 200_000 } else { 1000 };
    assert_eq!(c.report(5, slow), [2]);
    let both = |it: &mut BrokerHeartbeatRequest| {
        slow(it);
        add_links(it, TO_FIRST, 5000);
    };
    assert_eq!(c.report(10, both), [1, 2]);
    c.kill(4);
    c.check_partition(3, "isr 3,5 degraded 2 returning 1");
    c.kill(1);
    assert_eq!(c.cut(0, &[]), [2]);
    assert_eq!(c.cut(3, &[(3, 5)]), [5]);
}

#[test]
fn a_broker_that_sends_no_heartbeats_is_left_to_fencing() {
    let mut c = Cluster::with_links(3, &[1, 2, 3]);
    for duration_ms in (0..3500).step_by(500) {
        for id in [2, 3] {
            let mut request = c.heartbeat(id);
            add_links(&mut request, TO_FIRST, duration_ms);
            c.beat_as(&request);
        }
        c.pass(500, &[]);
    }
    assert_eq!(c.cut(2, &[]), NOBODY);
    c.check_partition(1, "isr 1,2,3");
}

#[test]
fn one_end_of_a_link_between_two_degraded_brokers_recovers() {
    let mut c = Cluster::with_links(5, &[1, 2, 3]);
    assert_eq!(c.cut(3, &[(2, 1), (3, 1), (4, 1), (3, 2), (4, 2)]), [1, 2]);
    assert_eq!(c.cut(32, &[(2, 1)]), [1]);
}
