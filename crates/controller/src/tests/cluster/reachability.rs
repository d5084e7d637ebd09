//! Brokers that cannot reach the controller, or get no metadata.

use super::*;

impl Cluster {
    fn fenced_ids(&self) -> Vec<i32> {
        self.script.image().brokers().filter(|it| it.fenced).map(|it| it.id.0).collect()
    }

    /// These brokers reach coordinator 12, which could be elected. Returns whether the controller hands the quorum over.
    fn search(&mut self, ids: &[i32]) -> bool {
        for id in ids {
            let heartbeat = self.heartbeat(*id);
            self.soft_state.handle_searching(self.script.image(), &heartbeat, 12, self.now_ms);
        }
        self.soft_state.set_voters(Voters {
            me: 11,
            responding: vec![12, 13],
            unresponsive: Vec::new(),
            may_assume_links: true,
        });
        self.script.text.clear();
        self.pass(100, &[1]);
        self.script.text.contains("cannot reach its controller listener")
    }

    /// Three brokers send heartbeats for more than a session, those in `behind` with this offset.
    fn stay_at(&mut self, behind: &[i32], current_metadata_offset: i64, is_feed_interrupted: bool) {
        for _ in 0..10 {
            self.now_ms += 500;
            for id in 1..=3 {
                let stale = BrokerHeartbeatRequest {
                    current_metadata_offset,
                    is_feed_interrupted,
                    ..self.heartbeat(id)
                };
                self.beat_as(&if behind.contains(&id) { stale } else { self.heartbeat(id) });
            }
        }
    }
}

#[test]
fn the_controller_is_cut_off_only_while_most_brokers_reach_other_coordinators() {
    let mut c = Cluster::new(3, &[]);
    c.pass(2000, &[1, 3]);
    assert!(!c.search(&[]) && !c.search(&[2]));
    c.pass(2000, &[1]);
    assert!(c.search(&[2, 3]));
    c.pass(5000, &[1]);
    assert_eq!(c.fenced_ids(), [2, 3]);
    assert!(!c.search(&[]));
    assert!(c.search(&[2, 3]), "fenced brokers count");
    c.beat(2);
    assert!(!c.search(&[2, 3]));
}

#[test]
fn a_successor_of_the_controller_needs_a_majority_without_it() {
    let voters = |responding: &[i32], unresponsive: &[i32]| Voters {
        responding: responding.to_vec(),
        unresponsive: unresponsive.to_vec(),
        ..Voters::default()
    };
    assert_eq!(voters(&[2, 3], &[]).electable(|_, _| false), [2, 3]);
    assert_eq!(voters(&[2], &[3]).electable(|_, _| false), []);
    assert_eq!(voters(&[2, 3], &[4, 5]).electable(|from, to| (from, to) == (4, 3)), [3]);
}

#[test]
fn a_searching_broker_outlives_its_connection() {
    let mut c = Cluster::new(3, &[]);
    for id in [2, 3] {
        c.soft_state.handle_connected(BrokerId(id), c.epoch(id), 7);
        c.soft_state.handle_disconnected(BrokerId(id), 7, 0);
    }
    c.pass(100, &[1]);
    c.search(&[2]);
    c.pass(RECONNECT_MS, &[1]);
    assert_eq!(c.fenced_ids(), [3]);
}

#[test]
fn an_election_counts_towards_sessions_but_a_long_outage_does_not() {
    for (leaderless_ms, left_ms) in [(1000, 3000), (3000, 2500), (60_000, 4000)] {
        let mut c = Cluster::new(1, &[]);
        c.soft_state.count_election(leaderless_ms);
        c.pass(left_ms - 1, &[]);
        assert!(c.fenced_ids().is_empty());
        c.pass(1, &[]);
        assert_eq!(c.fenced_ids(), [1]);
    }
}

#[test]
fn a_broker_that_gets_no_metadata_is_fenced_until_it_has_caught_up() {
    let mut c = Cluster::new(3, &[]);
    let index = c.epoch(3);
    c.stay_at(&[3], index, false);
    assert!(c.fenced_ids().is_empty(), "it is applying a large change");
    c.stay_at(&[2, 3], index, true);
    assert!(c.fenced_ids().is_empty(), "most brokers are affected");
    c.stay_at(&[3], index, true);
    assert_eq!(c.fenced_ids(), [3]);
    c.stay_at(&[3], index + 1, false);
    assert_eq!(c.fenced_ids(), [3]);
    c.beat(3);
    assert!(c.fenced_ids().is_empty());
}
