//! Nodes of this version beside nodes of the last release, in a cluster that has not finalized that release's level.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ottla_integration_tests::cluster::Node;
use ottla_integration_tests::release_data::{LOWEST_LEVEL, finalized_level};
use ottla_integration_tests::{Cluster, broker, cluster_data, wait_until};

use super::WAIT_MAX;
use crate::cluster::history::History;
use crate::upgrade::{finalize, ottla};

fn started_with_the_last_release() -> Cluster {
    let mut cluster = cluster_data::unpack();
    cluster.nodes().for_each(|node| node.use_programs(&broker::released()));
    cluster.begin()
}

/// All files below `directory`, with their contents.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).expect("a file"));
        }
    }
    found
}

/// Starts the node with this version, and waits until it says what to do.
fn start_waiting(node: &mut Node) {
    node.use_programs(&broker::programs());
    node.start();
    let advises = |text: &str| text.contains("stop all nodes") && text.contains("`ottla cluster upgrade`");
    wait_until(WAIT_MAX, "the advice", || {
        node.health().filter(|(status, text)| *status == 503 && advises(text) && advises(&node.log_text()))
    });
}

#[test]
fn upgraded_nodes_wait_unchanged_until_the_last_release_finalizes_its_level() {
    let mut cluster = started_with_the_last_release();
    let history = History::begin(&cluster);
    cluster.brokers[2].stop();
    let before = files(cluster.brokers[2].directory());
    start_waiting(&mut cluster.brokers[2]);
    // A majority of the coordinators is upgraded, each while it leads, so that an upgraded one gets the leadership.
    let first = cluster.controller();
    cluster.coordinators[first].stop();
    start_waiting(&mut cluster.coordinators[first]);
    let second =
        wait_until(WAIT_MAX, "an older leader", || Some(cluster.controller()).filter(|it| *it != first));
    let older = 3 - first - second;
    cluster.coordinators[second].stop();
    start_waiting(&mut cluster.coordinators[second]);
    cluster.coordinators[older].stop();
    let is_named = |node: &Node| node.log_text().contains("broker-1 runs an earlier release");
    wait_until(WAIT_MAX, "the older broker's name", || {
        cluster.coordinators.iter().any(is_named).then_some(())
    });
    cluster.coordinators[older].start();
    wait_until(WAIT_MAX, "the handover", || (cluster.controller() == older).then_some(()));
    history.wait_for_progress();
    let bootstrap = cluster.brokers[0].address();
    assert_eq!(finalized_level(&bootstrap), cluster_data::LEVEL);
    assert!(files(cluster.brokers[2].directory()) == before, "the waiting broker has changed its files");

    wait_until(WAIT_MAX, "the level", || finalize(&bootstrap).ok());
    cluster.nodes().for_each(Node::wait_ready);
    history.wait_for_full_isrs();
    assert_eq!(finalized_level(&cluster), LOWEST_LEVEL);
    assert!(finalize(&bootstrap).is_err(), "older nodes still run, so the upgrade is not complete");
    cluster_data::check(&cluster.bootstrap());
    history.end();
}

#[test]
fn the_level_is_raised_once_the_last_older_node_has_stopped() {
    let mut cluster = started_with_the_last_release();
    let Cluster { coordinators, brokers, .. } = &mut cluster;
    coordinators.iter_mut().for_each(Node::stop);
    coordinators.iter_mut().for_each(start_waiting);
    brokers[1..].iter_mut().for_each(Node::kill);
    brokers[1..].iter_mut().for_each(start_waiting);
    // The second warning comes after more than two session timeouts.
    let is_named = |node: &Node| node.log_text().matches("broker-1 runs an earlier release").count() > 1;
    wait_until(WAIT_MAX, "two warnings", || coordinators.iter().any(is_named).then_some(()));
    assert!(!coordinators.iter().chain(&brokers[1..]).any(Node::is_ready));
    assert!(ottla(&brokers[0].address(), &["health"]).is_err(), "no controller makes decisions");

    brokers[0].kill();
    brokers[0].use_programs(&broker::programs());
    brokers[0].start();
    cluster.nodes().for_each(|node| node.wait_in_sync());
    assert_eq!(finalized_level(&cluster), LOWEST_LEVEL);
    cluster_data::check(&cluster.bootstrap());
}
