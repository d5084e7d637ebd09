//! Limits and expiry. What requests leave here is tested with whole brokers.

use std::net::SocketAddr;

use ottla_protocol::ids::Uuid;

use super::*;
use crate::limits::{
    FETCH_SAMPLE_PERIOD, FETCH_SAMPLES_EAGER, OBSERVED_NAME_BYTES_MAX, OBSERVED_REFUSALS_MAX,
};

const BYTES_MAX: usize = 256 << 10;

/// A connection of `user` that has looked for the group `g`.
fn connect(observations: &Observations, id: u64, user: &str) -> Arc<ConnectionInfo> {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let info = Arc::new(ConnectionInfo::new(id, address, address, "TEST".into()));
    info.set_principal(format!("User:{user}"));
    observations.request(&info, Some(user), false);
    observations.group(id, "g");
    info
}

fn deny(observations: &Observations, id: u64, topic: &str) {
    observations.refused(id, ApiKey::Fetch, ErrorCode::TopicAuthorizationFailed, topic);
}

/// The number of its refusals, and whether something found no room.
fn known(observations: &Observations, id: u64) -> Option<(usize, bool)> {
    let explained = observations.explain(id, "g", &MetadataImage::default(), Instant::now());
    explained.map(|(connection, has_overflowed)| (connection.refusals.len(), has_overflowed))
}

fn fetch(observations: &Observations, id: u64, partition_count: i32, received: Instant) {
    let key = |index| PartitionKey { topic: "t".into(), topic_id: Uuid([1; 16]), index };
    let keys: Vec<_> = (0..partition_count).map(key).collect();
    let partitions = &mut keys.iter().map(|key| (key, Offset(0), true));
    observations.sample(id, FetchSample { received, wait: Duration::ZERO, isolation_level: 0, partitions });
}

#[test]
fn fetches_are_sampled_once_in_a_period_unless_a_partition_is_new() {
    let observations = Observations::new(BYTES_MAX, &Budgets::default());
    let (info, start) = (connect(&observations, 1, "alice"), Instant::now());
    let is_due = |after| observations.fetching(&info, Some("alice"), start + after);
    assert!(is_due(Duration::ZERO));
    fetch(&observations, 1, 1, start);
    let tick = Duration::from_millis(1);
    assert!(is_due(tick), "more partitions may follow");
    assert!(is_due(FETCH_SAMPLES_EAGER));
    fetch(&observations, 1, 1, start + FETCH_SAMPLES_EAGER);
    assert!(!is_due(FETCH_SAMPLES_EAGER + FETCH_SAMPLE_PERIOD - tick));
    assert!(is_due(FETCH_SAMPLES_EAGER + FETCH_SAMPLE_PERIOD));
}

#[test]
fn a_client_that_fills_its_room_leaves_some_for_others_and_gets_it_back_by_expiry() {
    let observations = Observations::new(BYTES_MAX, &Budgets::default());
    connect(&observations, 1, "eve");
    fetch(&observations, 1, 2000, Instant::now());
    deny(&observations, 1, "t");
    assert_eq!(known(&observations, 1), Some((0, true)));

    connect(&observations, 2, "alice");
    deny(&observations, 2, "t");
    assert_eq!(known(&observations, 2), Some((1, false)));

    observations.expire(Instant::now() + OBSERVATION_AGE_MAX * 2);
    deny(&observations, 1, "t");
    assert_eq!([1, 2].map(|id| known(&observations, id)), [Some((1, false)), Some((0, false))]);
    assert_eq!(observations.find("g", &[]), [2, 1], "open connections keep their groups");
    observations.closed(2);
    assert_eq!(observations.find("g", &[]), [1, 2], "open connections come first");
}

#[test]
fn names_and_refusals_of_a_connection_are_limited() {
    let (observations, long) =
        (Observations::new(BYTES_MAX, &Budgets::default()), "é".repeat(OBSERVED_NAME_BYTES_MAX));
    connect(&observations, 1, &long);
    deny(&observations, 1, &long);
    let (explained, _) = observations.explain(1, "g", &MetadataImage::default(), Instant::now()).unwrap();
    assert_eq!(explained.client_id, "é".repeat(OBSERVED_NAME_BYTES_MAX / 2));
    assert_eq!(known(&observations, 1), Some((0, true)));

    connect(&observations, 2, "alice");
    (0..OBSERVED_REFUSALS_MAX * 2).for_each(|number| deny(&observations, 2, &(number / 2).to_string()));
    assert_eq!(known(&observations, 2), Some((OBSERVED_REFUSALS_MAX, false)));
    deny(&observations, 2, "another");
    assert_eq!(known(&observations, 2), Some((OBSERVED_REFUSALS_MAX, true)));
}

#[test]
fn closed_connections_are_kept_within_a_budget_and_for_a_while() {
    let observations = Observations::new(BYTES_MAX, &Budgets::default());
    let before = Instant::now();
    for id in 1..=1000 {
        connect(&observations, id, "eve");
        observations.closed(id);
    }
    assert!((1..100).contains(&observations.find("g", &[]).len()));
    assert!(*observations.complete_since() > before, "it is told that something was forgotten");

    connect(&observations, 1001, "alice").set_over();
    observations.sweep();
    assert_eq!(known(&observations, 1001), Some((0, false)));
    observations.expire(Instant::now() + OBSERVATION_AGE_MAX * 2);
    assert!(observations.connections.is_empty());
}
