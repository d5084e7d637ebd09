//! One group with members of all clients: each must understand the assignments of the others' leaders.

use super::group::Group;
use super::load::Load;
use super::member::Client;
use super::table::broker;
use crate::rd;

const PARTITIONS: i32 = 4;

fn mixed(strategy: &str) {
    let broker = broker();
    rd::create_topic(&broker, "mixed", PARTITIONS, &[]);
    let load = Load::start(&broker, "mixed", PARTITIONS);
    let mut group = Group::new("mixed", "mixed", PARTITIONS, strategy);
    for (joined, client) in Client::ALL.into_iter().enumerate() {
        group.join(&broker, client);
        // There is no partition left for the last one.
        group.wait_until_stable(&broker, [&[4][..], &[2, 2], &[1, 1, 2], &[1; 4], &[0, 1, 1, 1, 1]][joined]);
    }
    // Always removes the oldest member, which is the leader, so that each client assigns partitions to the others once.
    for sizes in [&[1; 4][..], &[1, 1, 2], &[2, 2], &[4]] {
        group.close(0);
        group.wait_until_stable(&broker, sizes);
    }
    group.consume(&broker, &load.finish(&broker));
    group.close_all();
    group.assert_single_owners();
}

#[test]
fn by_range() {
    mixed("range");
}

#[test]
fn by_roundrobin() {
    mixed("roundrobin");
}
