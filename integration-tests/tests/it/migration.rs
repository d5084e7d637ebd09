//! A cluster whose level is below that of the last release is migrated before it serves. The tests with running nodes of an earlier
//! release are in `tests/clients/released/migration.rs`.

use std::time::Duration;

use ottla_integration_tests::cluster::Node;
use ottla_integration_tests::release_data::{LOWEST_LEVEL, finalized_level};
use ottla_integration_tests::{Cluster, cli, cluster_data, wait_until};

const WAIT_MAX: Duration = Duration::from_secs(60);

/// Waits until all partitions have a leader and this many replicas in sync.
fn await_isrs(bootstrap: &String, count: usize) {
    wait_until(WAIT_MAX, "the ISRs", || {
        let output = cli::run(bootstrap, &["topic", "describe", "orders", "--output", "json"]);
        let rows: Vec<serde_json::Value> =
            cli::text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let is_in_sync = |row: &serde_json::Value| {
            row["in_sync_replicas"].as_array().is_some_and(|isr| isr.len() == count)
        };
        (rows.len() == 6 && rows.iter().all(is_in_sync)).then_some(())
    });
}

#[test]
fn a_cluster_is_migrated_without_its_dead_nodes() {
    let mut cluster = cluster_data::unpack();
    let Cluster { coordinators, brokers, .. } = &mut cluster;
    brokers[..2].iter_mut().for_each(Node::start);
    coordinators[0].start();
    let waits =
        |node: &Node| node.health().is_some_and(|(status, text)| status == 503 && text.contains("majority"));
    wait_until(WAIT_MAX, "the reason", || waits(&coordinators[0]).then_some(()));
    coordinators[1].start();
    coordinators[..2].iter_mut().chain(&mut brokers[..2]).for_each(Node::wait_ready);
    let bootstrap = brokers[0].address();
    await_isrs(&bootstrap, 2);
    assert_eq!(finalized_level(&bootstrap), LOWEST_LEVEL);
    cluster_data::check(&bootstrap);

    coordinators[2].start();
    brokers[2].start();
    cluster.nodes().for_each(|node| node.wait_in_sync());
    await_isrs(&bootstrap, 3);
    wait_until(WAIT_MAX, "the level", || {
        cli::run(&cluster, &["cluster", "upgrade", "--yes"]).status.success().then_some(())
    });
}

#[test]
fn a_migration_continues_after_a_kill_at_each_step() {
    let mut cluster = cluster_data::unpack();
    let steps =
        ["waiting: the cluster has ottla.version 3", "raised ottla.version from 3", "this broker serves"];
    for step in steps {
        cluster.nodes().for_each(Node::start);
        wait_until(WAIT_MAX, step, || {
            cluster.nodes().any(|node| node.log_text().contains(step)).then_some(())
        });
        cluster.nodes().for_each(Node::kill);
    }
    let cluster = cluster.begin();
    await_isrs(&cluster.bootstrap(), 3);
    assert_eq!(finalized_level(&cluster), LOWEST_LEVEL);
    cluster_data::check(&cluster.bootstrap());
}
