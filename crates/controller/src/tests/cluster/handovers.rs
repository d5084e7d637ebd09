//! A leader that is alive names its successor itself.

use ottla_cluster::image::FULL_DIRECTORY;
use ottla_cluster::timeouts::{LEAVING_OVERDUE_MS, SILENCE_MS};

use super::*;

impl Cluster {
    fn with_handovers(count: i32, replicas: &[i32]) -> Self {
        let mut c = Self::with_topic(count, replicas);
        c.script.leaders_answer = false;
        c.script.alter(2, "a", &[("min.insync.replicas", 0, Some("2"))]);
        c
    }

    /// The leader of the topic's first partition answers the request to hand over.
    pub(super) fn name_successor(&mut self, topic: &str, next_leader: i32) {
        let leader = self.script.image().topic_by_name(topic).unwrap().partitions[0].leader.0;
        let mut request = self.altered(leader, topic, &[]);
        request.topics[0].partitions[0].next_leader = next_leader;
        self.isr_as(&request);
    }

    fn report_full_disk(&mut self, id: i32) {
        let (topic, epoch) = (self.script.image().topic_by_name("a").unwrap().id, self.epoch(id));
        let full = [DirectoryAssignment { topic, partition: 0, directory: FULL_DIRECTORY }];
        self.script.decide(|controller, _| controller.assign_directories(BrokerId(id), epoch, &full));
    }

    fn ask_to_stop(&mut self, id: i32) {
        self.beat_as(&BrokerHeartbeatRequest { want_shut_down: true, ..self.heartbeat(id) });
    }
}

#[test]
fn a_stopping_leader_leads_until_it_names_a_successor_and_the_others_know() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.ask_to_stop(1);
    c.check_partition(1, "isr 1,2,3 successors 2,3 required");
    [2, 3].into_iter().for_each(|id| c.beat(id));
    c.ask_to_stop(1);
    c.name_successor("a", 3);
    c.ask_to_stop(1);
    assert!(!c.script.text.contains("may stop"));
    c.check_partition(3, "isr 2,3");
    [2, 3].into_iter().for_each(|id| c.beat(id));
    c.ask_to_stop(1);
    c.check_said("may stop");
}

#[test]
fn a_stop_does_not_wait_until_the_long_session_of_a_stalled_broker_expires() {
    let mut c = Cluster::new(3, &[("broker.session.timeout.ms", "30000")]);
    c.script.create(vec![assigned("a", &[(0, &[1, 2, 3])])], false);
    c.ask_to_stop(1);
    c.pass(2 * SILENCE_MS + 1, &[2]);
    c.ask_to_stop(1);
    c.check_said("may stop");
}

#[test]
fn a_leader_that_fails_or_does_not_answer_is_replaced() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.ask_to_stop(1);
    c.kill(1);
    c.check_partition(2, "isr 2,3");

    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.ask_to_stop(1);
    c.pass(LEAVING_OVERDUE_MS - 1, &[1, 2, 3]);
    c.check_partition(1, "required");
    c.pass(1001, &[1, 2, 3]);
    assert!(c.script.text.contains("broker 1 did not hand over 1 partition(s) in time"));
    c.check_partition(2, "isr 2,3");
}

#[test]
fn a_preferred_election_is_a_request_that_the_leader_may_decline() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.elect(NEXT_IN_SYNC, None);
    c.elect(0, None);
    c.check_partition(2, "isr 1,2,3 successors 1");
    c.name_successor("a", 3);
    c.check_said("INELIGIBLE_REPLICA");
    c.name_successor("a", 2);
    c.check_partition(2, "isr 1,2,3");
    c.elect(0, None);
    c.isr("a", &[1, 2]);
    c.elect(0, None);
    c.check_said("elect a-0 NONE");
    c.name_successor("a", 1);
    c.check_partition(1, "isr 1,2");
}

#[test]
fn a_reassignment_removes_the_leader_only_after_its_handover() {
    let mut c = Cluster::with_handovers(4, &[1, 2, 3]);
    c.reassign("a", Some(&[4, 2, 3]));
    c.isr("a", &[1, 2, 3, 4]);
    c.check_partition(1, "adding 4 removing 1 successors 4,2,3");
    c.name_successor("a", 2);
    c.check_partition(2, "of 4,2,3 isr 2,3,4");
}

/// A partition on its way from 1, 2, 3 to 4, 5, 1. Broker 4 has caught up and leads, while broker 5 still copies.
fn led_by_a_new_replica(isr: &[i32]) -> Cluster {
    let mut c = Cluster::with_handovers(5, &[1, 2, 3]);
    c.reassign("a", Some(&[4, 5, 1]));
    c.isr("a", &[1, 2, 3, 4]);
    c.elect(0, None);
    c.name_successor("a", 4);
    c.isr("a", isr);
    c
}

#[test]
fn a_cancelled_reassignment_removes_the_leader_only_after_its_handover() {
    for allows_unclean in ["false", "true"] {
        let mut c = led_by_a_new_replica(&[1, 2, 3, 4]);
        c.script.alter(2, "a", &[("unclean.leader.election.enable", 0, Some(allows_unclean))]);
        c.reassign("a", None);
        let waiting = "of 1,2,3,4 isr 1,2,3,4 adding 4 removing 4 successors 1,2,3";
        c.check_partition(4, waiting);
        // Neither a leader that declines nor a second cancellation changes that.
        c.name_successor("a", 4);
        c.reassign("a", None);
        c.check_partition(4, waiting);
        c.name_successor("a", 2);
        c.check_partition(2, "of 1,2,3 isr 1,2,3");
    }
}

#[test]
fn a_cancelled_reassignment_does_not_wait_for_a_failed_broker() {
    let mut c = led_by_a_new_replica(&[1, 2, 3, 4]);
    c.kill(3);
    c.reassign("a", None);
    c.check_partition(4, "successors 1,2");
    c.name_successor("a", 1);
    c.check_partition(1, "of 1,2,3 isr 1,2");

    let mut c = led_by_a_new_replica(&[1, 2, 4]);
    c.reassign("a", None);
    c.kill(4);
    c.check_partition(1, "of 1,2,3 isr 1,2");
}

#[test]
fn a_cancellation_holds_no_unclean_election_while_the_leader_is_running() {
    let mut c = led_by_a_new_replica(&[4]);
    c.script.alter(2, "a", &[("unclean.leader.election.enable", 0, Some("true"))]);
    c.reassign("a", None);
    c.isr("a", &[1, 2, 4]);
    c.check_partition(4, "adding 4 removing 4 successors 1,2");
}

#[test]
fn a_replaced_reassignment_removes_the_leader_only_after_its_handover() {
    let mut c = led_by_a_new_replica(&[1, 2, 3, 4]);
    c.reassign("a", Some(&[1, 2]));
    c.check_partition(4, "successors 1,2");
}

#[test]
fn a_leader_is_unregistered_only_after_its_handover() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.unregister(1);
    c.check_said("INVALID_REQUEST");
    c.ask_to_stop(1);
    c.name_successor("a", 2);
    c.unregister(1);
    assert!(c.script.image().broker(BrokerId(1)).is_none());
}

#[test]
fn a_leader_with_a_full_disk_hands_over() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.report_full_disk(1);
    c.check_partition(1, "isr 1,2,3 successors 2,3 required");
    c.name_successor("a", 2);
    c.check_partition(2, "isr 2,3");
}

#[test]
fn a_full_follower_stays_in_sync_if_the_departing_leader_leaves_too_few_others() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.report_full_disk(1);
    c.report_full_disk(2);
    c.name_successor("a", 3);
    c.check_partition(3, "isr 2,3");
}

#[test]
fn a_full_leader_that_loses_a_directory_during_the_handover_is_replaced_at_once() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.kill(2);
    c.admit_as(&BrokerRegistrationRequest {
        incarnation_id: Uuid([9; 16]),
        log_dirs: vec![Uuid([2; 16]), Uuid([4; 16])],
        ..registration(2, -1)
    });
    c.beat(2);
    c.isr("a", &[1, 2, 3]);
    c.elect(NEXT_IN_SYNC, None);
    c.report_full_disk(2);
    c.check_partition(2, "successors 1,3 required");
    c.beat_as(&BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid([2; 16])], ..c.heartbeat(2) });
    c.check_partition(1, "isr 1,3");
}

#[test]
fn a_preferred_election_survives_other_changes_of_a_topic_that_allows_unclean_elections() {
    let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
    c.script.alter(2, "a", &[("unclean.leader.election.enable", 0, Some("true"))]);
    c.elect(NEXT_IN_SYNC, None);
    c.elect(0, None);
    c.kill(3);
    c.check_partition(2, "isr 1,2 successors 1");
}

#[test]
fn an_unreachable_leader_has_to_leave_only_if_it_may_not_commit_alone() {
    for (min_isr, lists) in [("2", "successors 2,3 required"), ("1", "successors 2,3")] {
        let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
        c.script.alter(2, "a", &[("min.insync.replicas", 0, Some(min_isr))]);
        assert_eq!(c.cut(3, &[(2, 1), (3, 1)]), [1]);
        c.check_partition(1, lists);
    }
}

#[test]
fn a_former_leader_rejoins_the_isr_only_over_a_link_that_works() {
    for (links, lists) in
        [(&[(2, 1), (3, 1)][..], "returning 1"), (&[(2, 1), (3, 1), (1, 2), (1, 3)], "degraded 1")]
    {
        let mut c = Cluster::with_handovers(3, &[1, 2, 3]);
        assert_eq!(c.cut(3, links), [1]);
        c.name_successor("a", 2);
        c.check_partition(2, &format!("isr 2,3 {lists}"));
    }
}

#[test]
fn a_link_that_is_repaired_is_used_again_while_another_one_stays_broken() {
    let mut c = Cluster::with_handovers(4, &[2, 1, 3]);
    c.use_all_links(4);
    assert_eq!(c.cut(3, &[(1, 2), (1, 3), (1, 4)]), [1]);
    c.check_partition(2, "isr 2,3 degraded 1");
    assert_eq!(c.cut(29, &[(1, 4)]), [1]);
    c.check_partition(2, "isr 2,3 degraded 1");
    assert_eq!(c.cut(2, &[(1, 4)]), [1]);
    c.check_partition(2, "isr 2,3 returning 1");
}
