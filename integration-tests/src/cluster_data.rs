//! The data directories of a whole cluster of the first release, as `kill -9` has left them. `fixtures/README.md` lists their contents.

use std::ops::Range;
use std::path::Path;
use std::process::Command;

use crate::cli::{said, said_with};
use crate::cluster::Cluster;

/// The cluster's `ottla.version`.
pub const LEVEL: i64 = 3;
/// The records of the topic `orders` are these numbers.
pub const WRITTEN: Range<u32> = 0..660;
/// The group `shipping` has read the others.
const UNREAD: Range<u32> = 600..660;

/// The six nodes with their directories, not started yet. They have other ports than they had.
#[must_use]
pub fn unpack() -> Cluster {
    let cluster = Cluster::prepare_with_defaults(&[("group.initial.rebalance.delay.ms", "0")]);
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/directories/cluster-6960a59b.tar.gz");
    let home = cluster.brokers[0].directory().parent().expect("the directory of all nodes");
    let status = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(home).status();
    assert!(status.expect("tar is there").success());
    cluster
}

fn sorted_numbers(lines: &str) -> Vec<u32> {
    let mut numbers: Vec<u32> = lines.lines().map(|line| line.parse().expect("a number")).collect();
    numbers.sort_unstable();
    numbers
}

/// Checks that the broker at `bootstrap` serves all records and the group's offsets, and accepts more records. It commits the offsets.
pub fn check(bootstrap: &String) {
    assert_eq!(sorted_numbers(&said(bootstrap, &["consume", "orders"])), Vec::from_iter(WRITTEN));
    let unread = said(bootstrap, &["consume", "orders", "--group", "shipping", "--count", "60"]);
    assert_eq!(sorted_numbers(&unread), Vec::from_iter(UNREAD));
    said_with(bootstrap, &["produce", "orders", "--transaction"], format!("{}\n", WRITTEN.end).as_bytes());
    assert_eq!(sorted_numbers(&said(bootstrap, &["consume", "orders"])), Vec::from_iter(0..=WRITTEN.end));
}
