//! Journals that a kill leaves behind, between the last release and this version.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_integration_tests::cluster::Node;
use ottla_integration_tests::{Cluster, broker, cli, wait_until};

use super::WAIT_MAX;
use crate::cluster::history::History;
use crate::upgrade::finalize;

/// The journal's files that have been written to, with their contents.
fn journal(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(directory).expect("a log directory").flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(".ottla-journal-"))
        .filter_map(|entry| Some((entry.path(), fs::read(entry.path()).ok()?)))
        .filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0))
        .collect()
}

#[test]
fn a_cluster_that_is_killed_before_the_level_is_finalized_goes_back_and_forward_with_every_record() {
    let (released, present) = (broker::released(), broker::programs());
    let mut cluster = Cluster::prepare(&[]);
    cluster.nodes().for_each(|node| node.use_programs(&released));
    let mut cluster = cluster.begin();
    let histories = ["a", "b", "c", "d"]
        .map(|topic| History::begin_at(&cluster.bootstrap(), topic, Duration::from_millis(20)));
    let settle = || {
        histories.iter().for_each(History::wait_for_full_isrs);
        histories.iter().for_each(History::wait_for_progress);
    };
    for node in cluster.nodes() {
        node.stop();
        node.use_programs(&present);
        node.start();
        node.wait_in_sync();
        histories.iter().for_each(History::wait_for_progress);
    }
    settle();
    let has_journal = |node: &Node| !journal(node.directory()).is_empty();
    wait_until(WAIT_MAX, "the journals", || cluster.brokers.iter().all(has_journal).then_some(()));
    cluster.nodes().for_each(Node::kill);
    assert!(cluster.brokers.iter().any(has_journal));

    cluster.nodes().for_each(|node| node.use_programs(&released));
    let mut cluster = cluster.begin();
    settle();

    // The release has run in between, and has not maintained anything that it does not know.
    cluster.nodes().for_each(Node::kill);
    cluster.nodes().for_each(|node| node.use_programs(&present));
    let mut cluster = cluster.begin();
    settle();
    wait_until(WAIT_MAX, "the level", || finalize(&cluster.bootstrap()).ok());
    // The first start at the new level writes its files, and the second one checks them.
    for _ in 0..2 {
        cluster.nodes().for_each(Node::kill);
        cluster = cluster.begin();
        settle();
    }
    for history in histories {
        history.end();
    }
    // Replication would hide what one broker has lost.
    for node in &cluster.brokers {
        let log = node.log_text();
        for alarm in ["in the journal of", "damaged", "old copy"] {
            assert!(!log.contains(alarm), "{}: {alarm}", node.name);
        }
    }
}

#[test]
fn it_refuses_to_start_at_the_new_level_and_loses_nothing_of_the_journal() {
    // A broker with a coordinator in its process would stop before it looks at the journal.
    let mut cluster = Cluster::prepare(&[]).begin();
    cli::said(&cluster, &["topic", "create", "wide", "--partitions", "32", "--replication-factor", "1"]);
    let records: Vec<_> = (0..200).map(|key| format!("{key}:small\n")).collect();
    for _ in 0..3 {
        cli::said_with(&cluster, &["produce", "wide", "--key-separator", ":"], records.concat().as_bytes());
    }
    let killed = &mut cluster.brokers[0];
    killed.kill();
    assert!(!journal(killed.directory()).is_empty());

    killed.use_programs(&broker::released());
    killed.start();
    let log = killed.wait_refused();
    // If it knows the journal's format, it replays the journal before the controller refuses it.
    assert!(log.contains("too old"), "{log}");
    killed.use_programs(&broker::programs());
    killed.start();
    killed.wait_in_sync();
    assert_eq!(cli::said(&cluster, &["consume", "wide"]), "small\n".repeat(600));
}
