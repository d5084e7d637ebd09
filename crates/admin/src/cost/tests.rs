use ottla_protocol::generated::explain_broker::{
    ExplainedTopicUsage, ExplainedUsage, ExplainedZoneBytes, ExplainedZoneClient,
};

use super::model::Stored;
use super::*;

/// At this rate in bytes a second, traffic between zones costs $51.33 a month.
const MIB: i64 = 1 << 20;
const TIB: f64 = (1_u64 << 40) as f64;

/// MiB that have crossed zones, were relayed, and belong to clients without a zone, for each cause.
fn topic(name: &str, mib_in: i64, causes: [[i64; 3]; 3]) -> ExplainedTopicUsage {
    let causes = (0..).zip(causes).map(|(cause, [crossed, relayed, unknown])| ExplainedZoneBytes {
        cause,
        crossed_bytes: crossed * MIB,
        relayed_bytes: relayed * MIB,
        unknown_bytes: unknown * MIB,
        ..Default::default()
    });
    ExplainedTopicUsage {
        name: name.into(),
        bytes_in: mib_in * MIB,
        causes: causes.collect(),
        ..Default::default()
    }
}

/// One second of a broker.
fn usage(topics: Vec<ExplainedTopicUsage>) -> ExplainedUsage {
    ExplainedUsage { uptime_ms: 1000, topics, ..Default::default() }
}

/// Three brokers in three zones, and the topics `a` and `b` with one partition of three replicas.
fn three_zones(disk_bytes: f64) -> Layout {
    let stored = Stored { partitions: 1, replicas: 3, disk_bytes, bucket_bytes: None };
    Layout {
        brokers: 3,
        zones: 3,
        has_sizes: true,
        topics: ["a", "b"].map(|it| (it.to_owned(), stored)).into(),
    }
}

fn cost_of(usage: &ExplainedUsage, layout: &Layout) -> Cost {
    let mut rates = Rates::default();
    rates.add(usage, None);
    model::cost(&rates, layout, &Prices::AWS)
}

/// The savings of the topic `a` with these settings, in whole dollars.
fn savings(a: ExplainedTopicUsage, disk_bytes: f64, settings: &[(&str, &str)]) -> Vec<(Remedy, f64)> {
    savings_of(&usage(vec![a]), disk_bytes, settings)
}

fn savings_of(usage: &ExplainedUsage, disk_bytes: f64, settings: &[(&str, &str)]) -> Vec<(Remedy, f64)> {
    let layout = three_zones(disk_bytes);
    let settings = [("a".to_owned(), Settings::of(settings.iter().map(|(key, value)| (*key, *value, true))))];
    let mut rates = Rates::default();
    rates.add(usage, None);
    let topics = cost_of(usage, &layout).topics;
    let savings = model::savings(&topics, &settings.into(), &rates, &layout, &Prices::AWS);
    savings.iter().map(|it| (it.remedy, it.dollars.round())).collect()
}

#[test]
fn traffic_storage_and_requests_are_priced_and_unknown_zones_are_estimated() {
    let mut layout = three_zones(TIB);
    layout.topics.get_mut("b").unwrap().bucket_bytes = Some(10.0 * TIB);
    let topics =
        vec![topic("a", 3, [[0, 0, 3], [6, 3, 0], [1, 0, 0]]), topic("b", 1, [[0; 3], [0, 1, 0], [0; 3]])];
    let usage = ExplainedUsage { relay_writes: 4, relay_reads: 8, tiering_lists: 1, ..usage(topics) };
    let cost = cost_of(&usage, &layout);
    let dollars = |it: &TopicCost| {
        [it.traffic_dollars, it.disk_dollars, it.bucket_dollars, it.request_dollars, it.dollars]
            .map(f64::round)
    };
    assert_eq!(dollars(&cost.topics[0]), [462.0, 82.0, 0.0, 46.0, 590.0]);
    assert_eq!(dollars(&cost.topics[1]), [0.0, 82.0, 236.0, 28.0, 346.0]);
    assert_eq!(dollars(&cost.total), [462.0, 164.0, 236.0, 74.0, 935.0]);
    assert_eq!(cost.total.estimated_bytes_per_second, Some(2.0 * MIB as f64));
    assert!(notes(&cost, &layout, false)[1].contains("2 of 3 parts"));
}

#[test]
fn requests_without_a_topic_have_a_row_of_their_own() {
    let cost = cost_of(&ExplainedUsage { relay_lists: 1, ..usage(Vec::new()) }, &three_zones(0.0));
    assert_eq!((cost.topics[0].topic.as_str(), cost.topics[0].dollars.round()), ("", 13.0));
    assert_eq!(cost.total.dollars.round() as i64, 13);
}

#[test]
fn rates_are_the_difference_of_two_samples_unless_the_broker_has_restarted() {
    let sample = |seconds: i64, mib| ExplainedUsage {
        uptime_ms: seconds * 1000,
        ..usage(vec![topic("a", mib, [[0; 3]; 3])])
    };
    let mut rates = Rates::default();
    rates.add(&sample(110, 1020), Some(&sample(100, 1000)));
    rates.add(&sample(4, 20), Some(&sample(100, 1000)));
    let cost = model::cost(&rates, &three_zones(0.0), &Prices::AWS);
    assert_eq!((cost.total.bytes_in_per_second, cost.observed_ms), (Some(7.0 * MIB as f64), Some(4000)));
}

#[test]
fn what_is_not_counted_is_unknown_and_explained() {
    let layout = Layout { zones: 0, ..three_zones(TIB) };
    let rackless = cost_of(&usage(vec![topic("a", 1, [[0; 3]; 3])]), &layout);
    assert_eq!(
        (rackless.total.bytes_in_per_second, rackless.total.replication_bytes_per_second),
        (Some(MIB as f64), None)
    );
    assert!(notes(&rackless, &layout, false)[1].contains("broker.rack"));
    let kafka = model::cost(&Rates::default(), &layout, &Prices::AWS);
    assert_eq!((kafka.total.bytes_in_per_second, kafka.total.disk_bytes), (None, Some(2.0 * TIB)));
    assert!(notes(&kafka, &layout, false)[0].contains("only storage"));
}

#[test]
fn the_relay_is_suggested_only_where_it_saves_more_than_its_requests() {
    let busy = || topic("a", 6, [[4, 0, 0], [12, 0, 0], [0; 3]]);
    assert_eq!(savings(busy(), 0.0, &[]), [(Remedy::Relay, 638.0)]);
    assert_eq!(savings(busy(), 0.0, &[("ottla.relay.enable", "true")]), []);
    assert_eq!(savings(topic("a", 1, [[1, 0, 0], [2, 0, 0], [0; 3]]), 0.0, &[]), []);
}

#[test]
fn only_brokers_in_the_zones_of_producers_are_assumed_to_upload() {
    let saved = |zones: &[(&str, bool)]| {
        let clients = zones.iter().map(|&(zone, zone_has_broker)| ExplainedZoneClient {
            zone: zone.into(),
            zone_has_broker,
            bytes: MIB,
            ..Default::default()
        });
        let topics = vec![topic("a", 6, [[4, 0, 0], [12, 0, 0], [0; 3]])];
        savings_of(&ExplainedUsage { clients: clients.collect(), ..usage(topics) }, 0.0, &[])
    };
    assert_eq!(saved(&[("x", true)]), [(Remedy::Relay, 760.0)]);
    assert_eq!(saved(&[("x", true), ("", false)]), [(Remedy::Relay, 638.0)]);
}

#[test]
fn relayed_topics_are_named_if_most_of_their_records_cross_zones() {
    let named = |replication, enable| {
        let cost = cost_of(&usage(vec![topic("a", 2, [[0; 3], replication, [0; 3]])]), &three_zones(0.0));
        let settings = [("a".to_owned(), Settings::of([("ottla.relay.enable", enable, true)].into_iter()))];
        model::mostly_direct(&cost.topics, &settings.into()).join(" ")
    };
    assert_eq!(
        [named([3, 1, 0], "true"), named([1, 3, 0], "true"), named([4, 0, 0], "false")],
        ["a", "", ""]
    );
}

#[test]
fn follower_fetching_and_tiering_are_suggested_where_they_apply() {
    let read = || topic("a", 0, [[0; 3], [0; 3], [2, 0, 0]]);
    assert_eq!(
        savings(read(), 3.0 * TIB, &[]),
        [(Remedy::Tiering, 222.0), (Remedy::FollowerFetching, 103.0)]
    );
    for setting in [("cleanup.policy", "compact,delete"), ("remote.storage.enable", "true")] {
        assert_eq!(savings(read(), 3.0 * TIB, &[setting]), [(Remedy::FollowerFetching, 103.0)]);
    }
    // Nothing is older than a day.
    assert_eq!(savings(topic("a", 20, [[0; 3]; 3]), 3.0 * TIB, &[]), []);
}

#[test]
fn clients_are_named_unless_they_only_write_to_a_leader_in_another_zone() {
    let client = |id: &str, cause, zone: &str, zone_has_broker, mib| ExplainedZoneClient {
        client_id: id.into(),
        cause,
        zone: zone.into(),
        zone_has_broker,
        bytes: mib * MIB,
        ..Default::default()
    };
    let clients = vec![
        client("writer", 0, "x", true, 9),
        client("reader", 2, "x", true, 1),
        client("reader", 2, "x", true, 4),
        client("misspelled", 0, "X", false, 6),
        client("silent", 2, "", false, 3),
    ];
    let cost = cost_of(&ExplainedUsage { clients, ..usage(Vec::new()) }, &three_zones(0.0));
    let found =
        cost.clients.iter().map(|it| (it.client_id.as_str(), it.problem, it.bytes_per_second as i64 / MIB));
    assert_eq!(
        found.collect::<Vec<_>>(),
        [("reader", "reads-across-zones", 5), ("misspelled", "unknown-zone", 4), ("silent", "no-zone", 2)]
    );
    assert!(notes(&cost, &three_zones(0.0), false).iter().any(|it| it.contains(r#"the zone "X""#)));
}
