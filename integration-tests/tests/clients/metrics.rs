//! The metrics at `/metrics` are those that `docs/reference/metrics.md` lists. `make check` compares alerts and the dashboard
//! with that list.

use std::collections::BTreeSet;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, Cluster, clients, wait_until};
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use crate::cluster::history::{History, PARTITIONS, TOPIC};
use crate::cluster::members::Member;
use crate::rd;

/// The names of the metrics in a response.
fn told(text: &str) -> BTreeSet<String> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    types.map(|(name, _kind)| name.to_owned()).collect()
}

/// The names in the tables of the documentation under these headings.
fn documented(headings: &[&str]) -> BTreeSet<String> {
    let path = clients::root().join("docs/reference/metrics.md");
    let text = std::fs::read_to_string(path).expect("the documentation");
    let tables = text.split("\n\n").filter(|part| headings.iter().any(|heading| part.starts_with(heading)));
    tables
        .flat_map(str::lines)
        .filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0.to_owned()))
        .collect()
}

#[test]
fn every_metric_is_documented_and_every_documented_one_is_told() {
    let cluster = Cluster::start(&[]);
    let history = History::begin(&cluster);
    Member::join(&cluster.bootstrap(), TOPIC).read_and_commit(PARTITIONS);
    history.end();
    let of_all = "| of every process";
    for broker in &cluster.brokers {
        assert_eq!(told(&broker.metrics()), documented(&["| of brokers", of_all]), "{}", broker.name);
    }
    for coordinator in &cluster.coordinators {
        let documented = documented(&["| of coordinators", of_all]);
        assert_eq!(told(&coordinator.metrics()), documented, "{}", coordinator.name);
    }
    // A group's lag can be computed from the metrics of the leaders and of its coordinator, whichever brokers they are.
    let told: String = cluster.brokers.iter().map(|broker| broker.metrics()).collect();
    let value = |name: &str, partition: i32| {
        let label = format!("topic=\"{TOPIC}\",partition=\"{partition}\"}} ");
        let line = told.lines().find(|line| line.starts_with(name) && line.contains(&label));
        line.and_then(|line| line.rsplit_once(' ')?.1.parse::<i64>().ok())
    };
    let consumer: BaseConsumer = rd::config_at(&cluster.bootstrap(), &[]).create().expect("settings");
    for partition in 0..PARTITIONS {
        let end = wait_until(rd::TIMEOUT, "the end", || {
            consumer.fetch_watermarks(TOPIC, partition, rd::TIMEOUT).ok()
        })
        .1;
        assert_eq!(value("ottla_partition_high_watermark{", partition), Some(end));
        let committed = value("ottla_group_committed_offset{group=\"readers\"", partition).expect("a commit");
        assert!(committed > 0 && committed <= end, "{committed} of {end}");
    }
}

#[test]
fn what_is_written_and_read_is_counted() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let topic = connection.create_topic("counted", 1, &[]);
    let batch = Batch::of(&[b"x", b"y"], 1_700_000_000_000).encode();
    assert_eq!(connection.produce(&topic, &batch, 9).error_code, 0);
    assert_eq!(connection.fetch(&topic, 0, 12).error_code, 0);
    let told = broker.metrics();
    for name in ["appended", "fetched"] {
        let counted = format!("ottla_{name}_bytes_total {}\n", batch.len());
        assert!(told.contains(&counted), "{counted} is missing in\n{told}");
    }
}

#[test]
fn the_end_of_a_log_is_told_though_nobody_has_touched_it_since_the_start() {
    let mut broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let topic = connection.create_topic("kept", 1, &[]);
    let batch = Batch::of(&[b"x", b"y"], 1_700_000_000_000).encode();
    assert_eq!(connection.produce(&topic, &batch, 9).error_code, 0);
    broker.restart();
    let told = "ottla_partition_high_watermark{topic=\"kept\",partition=\"0\"} 2\n";
    wait_until(rd::TIMEOUT, "the end of the log", || broker.metrics().contains(told).then_some(()));
}
