//! A node starts from an old copy of its data directory.

use std::fs;
use std::path::Path;
use std::process::Command;

use ottla_integration_tests::cli::{TIMEOUT, partial_rows, said, said_with};
use ottla_integration_tests::{Broker, Cluster, Node, wait_until, work_directory};

const STALE: &str = "this log directory is an old copy";

/// Replaces the directory `to` by a copy of `from`.
pub(super) fn copy(from: &Path, to: &Path) {
    fs::remove_dir_all(to).expect("a directory");
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp is there").success());
}

#[test]
fn the_last_in_sync_replica_does_not_lead_from_an_old_copy() {
    let mut cluster = Cluster::start(&[("min.insync.replicas", "2")]);
    said(&cluster, &["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"]);
    said_with(&cluster, &["produce", "t"], b"old\n");
    let old = tempfile::tempdir_in(work_directory()).expect("a directory");
    let restored = &mut cluster.brokers[0];
    restored.stop();
    copy(restored.directory(), old.path());
    restored.start();
    restored.wait_in_sync();
    said_with(&cluster, &["produce", "t"], b"new\n");
    cluster.brokers.iter_mut().rev().for_each(Node::stop);
    assert!(!cluster.brokers[0].log_text().contains(STALE));

    let restored = &mut cluster.brokers[0];
    copy(old.path(), restored.directory());
    restored.start();
    restored.wait_ready();
    assert!(restored.log_text().contains(STALE));
    cluster.brokers[1..].iter_mut().for_each(Node::start);
    cluster.brokers.iter().for_each(Node::wait_in_sync);
    wait_until(TIMEOUT, "both records", || {
        (partial_rows(&cluster, &["topic", "describe", "t"])[0]["end"] == 2).then_some(())
    });
    assert_eq!(said(&cluster, &["consume", "t"]), "old\nnew\n");
}

#[test]
fn a_single_broker_that_is_restored_as_a_whole_leads() {
    let mut broker = Broker::start_default();
    said(&broker, &["topic", "create", "t", "--partitions", "1"]);
    said_with(&broker, &["produce", "t"], b"old\n");
    let old = tempfile::tempdir_in(work_directory()).expect("a directory");
    broker.stop();
    copy(broker.directory(), old.path());
    broker.start();
    said_with(&broker, &["produce", "t"], b"lost\n");
    broker.stop();
    copy(old.path(), broker.directory());
    broker.start();
    said_with(&broker, &["produce", "t"], b"new\n");
    assert_eq!(said(&broker, &["consume", "t"]), "old\nnew\n");
}
