//! The wall clocks in heartbeats and their responses.

use ottla_cluster::clock_guard::{PEER_OFFLINE, PEER_UNKNOWN};

use super::*;

fn peer_times(c: &mut Cluster, id: i32, time_ms: i64) -> Vec<i64> {
    let request = BrokerHeartbeatRequest { time_ms, ..c.heartbeat(id) };
    let (soft_state, now_ms) = (&mut c.soft_state, c.now_ms);
    c.script.decide(|it, context| it.broker_heartbeat(&request, soft_state, now_ms, context)).peer_times_ms
}

#[test]
fn a_broker_learns_the_present_times_of_the_brokers_that_are_alive() {
    let mut c = Cluster::new(3, &[]);
    assert!(peer_times(&mut c, 3, 0).is_empty());
    assert_eq!(peer_times(&mut c, 2, 70_000), [PEER_UNKNOWN; 2]);
    c.pass(500, &[]);
    assert_eq!(peer_times(&mut c, 1, 1), [70_500, PEER_UNKNOWN]);
    (0..3).for_each(|_| c.pass(2000, &[1, 3]));
    assert_eq!(peer_times(&mut c, 1, 1), [PEER_OFFLINE, PEER_UNKNOWN]);
}

#[test]
fn a_broker_learns_the_confirmed_time_of_another_broker_that_is_alive() {
    let exchange = |c: &mut Cluster, id: i32, confirmed_time_ms: i64| {
        let request = BrokerHeartbeatRequest { confirmed_time_ms, ..c.heartbeat(id) };
        let (soft_state, now_ms) = (&mut c.soft_state, c.now_ms);
        c.script
            .decide(|it, context| it.broker_heartbeat(&request, soft_state, now_ms, context))
            .confirmed_time_ms
    };
    let mut c = Cluster::new(3, &[]);
    assert_eq!(exchange(&mut c, 2, 70_000), 0);
    c.pass(500, &[]);
    assert_eq!(exchange(&mut c, 1, 0), 70_500);
    (0..3).for_each(|_| c.pass(2000, &[1, 3]));
    assert_eq!(exchange(&mut c, 1, 0), 0);
}
