//! Slow and cordoned brokers. Those with odd ids share one rack, those with even ids another.

use ottla_cluster::replica::Leadership;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_protocol::generated::broker_heartbeat::RoundTrip;

use super::*;

const FAST: &[i32] = &[1, 1, 1];
const FIRST_SLOW: &[i32] = &[200, 1, 1];
const NOBODY: [i32; 0] = [];

impl Cluster {
    fn with_first_degraded(count: i32) -> Self {
        let mut c = Self::with_topic(count, &[1, 2, 3]);
        assert_eq!(c.sync(5, &[200, 1, 1, 1]), [1]);
        c.check_partition(2, "isr 2,3 degraded 1");
        c
    }

    /// The serving brokers send heartbeats for a while. Returns those that are degraded then.
    pub(super) fn report(&mut self, seconds: i64, edit: impl Fn(&mut BrokerHeartbeatRequest)) -> Vec<i32> {
        for _ in 0..2 * seconds {
            for id in self.script.image().serving_brokers().into_keys() {
                let mut request = self.heartbeat(id.0);
                edit(&mut request);
                self.beat_as(&request);
            }
            self.pass(500, &[]);
        }
        self.script.image().degraded_brokers().map(|(broker, _)| broker.id.0).collect()
    }

    fn sync(&mut self, seconds: i64, times_ms: &[i32]) -> Vec<i32> {
        self.report(seconds, |it| it.sync_us = 1000 * times_ms[usize::try_from(it.broker_id - 1).unwrap()])
    }

    /// Checks the last partition.
    #[track_caller]
    pub(super) fn check_partition(&mut self, leader: i32, lists: &str) {
        self.show();
        let text = std::mem::take(&mut self.script.text);
        let line = text.lines().last().unwrap();
        assert!(line.contains(&format!("led by {leader} ")) && line.ends_with(lists), "{line}");
    }

    #[track_caller]
    pub(super) fn check_said(&mut self, part: &str) {
        let text = std::mem::take(&mut self.script.text);
        assert!(text.contains(part), "{text}");
    }

    fn may_commit(&self) -> bool {
        Leadership::of(&self.script.image().topic_by_name("a").unwrap().partitions[0], 1)
            .has_enough_replicas()
    }

    fn set_cordoned_dirs(&mut self, id: &str, dirs: &str) {
        self.script.alter(4, id, &[("cordoned.log.dirs", 0, Some(dirs))]);
    }
}

#[test]
fn a_slow_broker_stays_out_until_it_recovers_and_longer_after_each_relapse() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    for recovery_s in [30, 60, 120] {
        assert_eq!(c.sync(5, FIRST_SLOW), [1]);
        c.check_said("broker 1 is degraded: syncs take 200 ms, 1.0 ms on the others");
        c.isr("a", &[2, 3, 1]);
        c.check_said("INELIGIBLE_REPLICA");
        assert_eq!(c.sync(recovery_s - 1, FAST), [1]);
        c.check_partition(2, "isr 2,3 degraded 1");
        assert_eq!(c.sync(2, FAST), NOBODY);
        c.check_partition(2, "isr 2,3 returning 1");
        c.isr("a", &[2, 3, 1]);
        c.elect(0, None);
        c.check_partition(1, "isr 2,3,1");
    }
}

#[test]
fn hiccups_small_differences_and_a_slow_cluster_degrade_nobody() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    for times_ms in [[200, 200, 200], [200, 1, 200], [200, 21, 1], [29, 1, 1], [200, 1, 0]] {
        assert_eq!(c.sync(10, &times_ms), NOBODY, "{times_ms:?}");
    }
    for _ in 0..3 {
        assert_eq!([c.sync(4, FIRST_SLOW), c.sync(1, FAST)], [NOBODY; 2]);
    }
    c.isr("a", &[1, 2]);
    assert_eq!(c.sync(10, &[1, 1, 200]), NOBODY, "it is catching up");
}

#[test]
fn slow_responses_count_only_if_most_observers_see_them() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    let mut with_slow_links = |is_slow: fn([i32; 2]) -> bool| {
        c.report(5, |request| {
            let me = request.broker_id;
            let round_trips = (1..=3).filter(|id| *id != me).map(|broker_id| {
                let median_us = if is_slow([me, broker_id]) { 100_000 } else { 500 };
                RoundTrip { broker_id, median_us, ..RoundTrip::default() }
            });
            request.round_trips = round_trips.collect();
        })
    };
    assert_eq!(with_slow_links(|ends| !ends.contains(&3)), NOBODY);
    assert_eq!(with_slow_links(|ends| ends.contains(&1)), [1]);
}

#[test]
fn a_rack_that_has_become_fast_returns_as_soon_as_another_broker_is_degraded() {
    let mut c = Cluster::with_topic(4, &[1, 2, 3, 4]);
    assert_eq!(c.sync(5, &[200, 1, 200, 1]), [1, 3]);
    c.check_partition(2, "isr 2,4 degraded 1,3");
    assert_eq!(c.sync(5, &[1, 200, 1, 1]), [2]);
    c.check_partition(4, "isr 2,4 returning 1,3");
    c.isr("a", &[2, 4, 1, 3]);
    c.check_partition(4, "isr 4,1,3 degraded 2");
}

#[test]
fn an_isr_keeps_two_members_and_its_minimum() {
    for (replicas, leader, isr) in [(&[1][..], 1, "isr 1"), (&[1, 2], 2, "isr 1,2")] {
        let mut c = Cluster::with_topic(3, replicas);
        assert_eq!(c.sync(5, FIRST_SLOW), [1]);
        c.elect(0, None);
        c.check_partition(leader, isr);
    }
    let mut c = Cluster::with_first_degraded(3);
    c.script.alter(2, "a", &[("min.insync.replicas", 0, Some("3"))]);
    c.isr("a", &[2, 3, 1]);
    c.check_partition(2, "isr 2,3,1");

    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    c.report(5, |it| (it.sync_us, it.min_insync_replicas) = (if it.broker_id == 1 { 200_000 } else { 1 }, 3));
    c.check_partition(2, "isr 1,2,3");
}

#[test]
fn after_the_loss_of_another_broker_a_slow_replica_returns_and_commits_wait_for_a_second_replica() {
    let losses: [fn(&mut Cluster); 3] = [
        |c| c.kill(2),
        |c| c.beat_as(&BrokerHeartbeatRequest { want_shut_down: true, ..c.heartbeat(2) }),
        |c| {
            c.kill(2);
            c.unregister(2);
        },
    ];
    for lose in losses {
        let mut c = Cluster::with_first_degraded(3);
        lose(&mut c);
        c.check_partition(3, "isr 3 eligible 2 returning 1");
        assert!(!c.may_commit());
        c.isr("a", &[3, 1]);
        assert!(c.may_commit());
    }
    let mut c = Cluster::with_topic(4, &[1, 2, 3, 4]);
    c.kill(2);
    assert_eq!(c.sync(10, &[200, 1, 1, 1]), [1]);
    c.check_partition(3, "isr 3,4 degraded 1");
}

#[test]
fn a_slow_replica_replaces_one_that_lags_and_is_not_awaited_once_it_has_failed() {
    let mut c = Cluster::with_first_degraded(3);
    c.isr("a", &[2]);
    c.check_partition(2, "isr 2 eligible 3 returning 1");
    c.isr("a", &[2, 1]);
    c.isr("a", &[2, 1, 3]);
    c.check_partition(2, "isr 2,3 degraded 1");
    c.isr("a", &[2]);
    c.kill(1);
    assert!(c.may_commit());
}

#[test]
fn reassignments_end_and_new_partitions_avoid_a_degraded_broker() {
    let mut c = Cluster::with_first_degraded(4);
    c.reassign("a", Some(&[2, 3, 4]));
    c.isr("a", &[2, 3, 4]);
    c.check_partition(2, "of 2,3,4 isr 2,3,4");
    c.reassign("a", Some(&[1, 2, 3]));
    c.isr("a", &[2, 3, 4, 1]);
    c.check_partition(2, "of 1,2,3 isr 2,3 degraded 1");
    c.reassign("a", Some(&[1, 2]));
    c.isr("a", &[2, 3, 1]);
    c.check_partition(2, "of 1,2 isr 2,1");
    c.script.create(vec![assigned("b", &[(0, &[1, 3, 4])])], false);
    c.check_partition(3, "isr 1,3,4");
    c.sync(1, &[200, 1, 1, 1]);
    c.check_partition(3, "isr 3,4 degraded 1");
}

#[test]
fn a_topic_with_one_or_two_replicas_is_not_placed_on_a_degraded_broker() {
    for (replicas, is_used) in [(1, false), (2, false), (3, true)] {
        let mut c = Cluster::with_first_degraded(3);
        c.script.create(vec![topic("b", 6, replicas)], false);
        for (_, partition) in c.script.image().topic_by_name("b").unwrap().partitions() {
            assert_eq!(partition.replicas.contains(&BrokerId(1)), is_used);
        }
    }
}

#[test]
fn a_degradation_survives_a_snapshot_and_a_new_controller() {
    let mut c = Cluster::with_first_degraded(3);
    c.admit(1, 1);
    let mut restored = MetadataImage::default();
    for record in c.script.image().to_records() {
        let record = MetadataRecord::decode(record.encode().unwrap()).unwrap();
        restored.apply(&record, &mut MetadataDelta::default()).unwrap();
    }
    restored.set_index(c.script.image().index());
    assert_eq!(&restored, c.script.image());
    c.soft_state = SoftState::new(&restored, &c.script.settings, c.now_ms);
    assert_eq!(c.sync(40, &[20, 1, 1]), [1]);
    assert_eq!(c.sync(31, FAST), NOBODY);
}

#[test]
fn detection_can_be_turned_off() {
    let mut c = Cluster::with_first_degraded(3);
    c.script.alter(4, "", &[("ottla.slow.broker.detection.enable", 0, Some("false"))]);
    assert_eq!(c.sync(1, FIRST_SLOW), NOBODY);
    c.check_partition(2, "isr 2,3 returning 1");
}

#[test]
fn a_cordoned_broker_gets_no_replicas_and_leads_only_what_no_other_can() {
    let cordons: [fn(&mut Cluster); 2] = [
        |c| c.set_cordoned_dirs("1", "*"),
        |c| {
            c.beat_as(&BrokerHeartbeatRequest {
                cordoned_log_dirs: Some(vec![Uuid([1; 16])]),
                ..c.heartbeat(1)
            })
        },
    ];
    for cordon in cordons {
        let mut c = Cluster::with_topic(3, &[1, 2]);
        cordon(&mut c);
        c.elect(0, None);
        c.check_partition(2, "isr 1,2");
        c.kill(2);
        c.check_partition(1, "isr 1");
        c.script.create(vec![topic("b", 1, 3)], false);
        c.check_said("1 broker(s) are cordoned");
        c.script.create(vec![topic("b", 1, 2)], false);
        c.check_partition(3, "of 3,2 isr 3");
        c.reassign("b", Some(&[3, 1]));
        c.check_said("broker 1, but it is cordoned");
        c.set_cordoned_dirs("1", "");
        c.reassign("b", Some(&[3, 1]));
        c.check_partition(3, "adding 1 removing 2");
    }
}

#[test]
fn an_internal_topic_uses_a_cordoned_broker_only_if_the_others_are_too_few() {
    for (brokers, is_used) in [(3, true), (4, false)] {
        let mut c = Cluster::with_topic(brokers, &[1, 2]);
        c.set_cordoned_dirs("3", "*");
        c.script.create(vec![topic(OFFSETS_TOPIC, 4, 3)], false);
        for (_, partition) in c.script.image().topic_by_name(OFFSETS_TOPIC).unwrap().partitions() {
            assert_eq!(partition.replicas.contains(&BrokerId(3)), is_used);
            assert_ne!(partition.leader, BrokerId(3));
        }
    }
}

#[test]
fn a_throttle_can_be_removed_from_a_node_that_is_no_broker() {
    let mut c = Cluster::new(1, &[]);
    for (operation, is_refused) in [(1, false), (0, true)] {
        c.script.alter(4, "9", &[("leader.replication.throttled.rate", operation, Some("1"))]);
        assert_eq!(c.script.text.contains("No broker with id 9"), is_refused);
    }
}
