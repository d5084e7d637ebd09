//! The default replication factor and the default of `min.insync.replicas`, which both depend on the cluster.

use ottla_cluster::config::DescribeOptions;
use ottla_cluster::config::describe::Describer;
use ottla_cluster::features::{MIN_INSYNC_ONE_FEATURE, SAFE_DEFAULTS_LEVEL};
use ottla_cluster::topic_name::OFFSETS_TOPIC;

use super::placement::catch_up;
use super::*;
use crate::growth::RAISED_PARTITIONS_MAX;

fn cluster(brokers: i32, fixed: &[(&str, &str)]) -> Cluster {
    let mut c = Cluster::new(brokers, fixed);
    c.set_level(SAFE_DEFAULTS_LEVEL);
    c.script.leaders_answer = false;
    c
}

/// The number of replicas of the first partition of each topic, including those that are being added.
fn replicas<const N: usize>(c: &Cluster, topics: [&str; N]) -> [usize; N] {
    topics.map(|name| c.script.image().topic_by_name(name).unwrap().partitions[0].replicas.len())
}

fn join(c: &mut Cluster, id: i32) {
    c.admit(id, 1);
    c.beat(id);
    c.pass(0, &[]);
}

#[test]
fn a_new_topic_gets_one_replica_for_each_broker_up_to_three() {
    for (brokers, expected) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        let mut c = cluster(brokers, &[]);
        c.script.create(vec![topic("created", 1, -1)], false);
        c.script.auto_create("first-use");
        assert_eq!(replicas(&c, ["created", "first-use"]), [expected; 2]);
    }
}

#[test]
fn fenced_brokers_count_for_the_default_replication_factor() {
    let mut c = cluster(3, &[]);
    c.kill(2);
    c.kill(3);
    c.script.auto_create("a");
    c.script.auto_create(OFFSETS_TOPIC);
    assert_eq!(replicas(&c, ["a", OFFSETS_TOPIC]), [3, 3]);
}

#[test]
fn only_topics_with_the_default_replication_factor_gain_replicas() {
    let mut c = Cluster::new(1, &[]);
    c.set_level(SAFE_DEFAULTS_LEVEL - 1);
    c.script.create(vec![topic("older", 1, -1)], false);
    c.set_level(SAFE_DEFAULTS_LEVEL);
    c.script.leaders_answer = false;
    c.script.create(
        vec![topic("default", 1, -1), topic("chosen", 1, 1), assigned("placed", &[(0, &[1])])],
        false,
    );
    for (id, expected) in [(2, 2), (3, 3), (4, 3)] {
        join(&mut c, id);
        catch_up(&mut c);
        assert_eq!(replicas(&c, ["default", "older", "chosen", "placed"]), [expected, 1, 1, 1]);
    }
}

#[test]
fn an_explicit_default_replication_factor_is_kept() {
    let mut c = cluster(2, &[("default.replication.factor", "1")]);
    c.script.create(vec![topic("a", 1, -1)], false);
    join(&mut c, 3);
    assert_eq!(replicas(&c, ["a"]), [1]);
}

#[test]
fn a_topic_stops_gaining_replicas_once_a_client_has_reduced_them() {
    let mut c = cluster(2, &[]);
    c.script.create(vec![topic("reduced", 1, -1), topic("reordered", 1, -1)], false);
    let leader = c.script.image().topic_by_name("reduced").unwrap().partitions[0].leader;
    c.reassign("reduced", Some(&[leader.0]));
    for order in [[1, 2], [2, 1]] {
        c.reassign("reordered", Some(&order));
    }
    join(&mut c, 3);
    assert_eq!(replicas(&c, ["reduced", "reordered"]), [1, 3]);
}

#[test]
fn a_cordoned_broker_gets_its_replicas_when_the_cordon_is_lifted() {
    let mut c = cluster(3, &[]);
    c.script.alter(4, "3", &[("cordoned.log.dirs", 0, Some("*"))]);
    c.script.create(vec![topic("a", 1, -1)], false);
    c.pass(10_000, &[1, 2, 3]);
    assert_eq!(replicas(&c, ["a"]), [2]);
    c.script.alter(4, "3", &[("cordoned.log.dirs", 1, None)]);
    c.pass(10_000, &[1, 2, 3]);
    assert_eq!(replicas(&c, ["a"]), [3]);
}

#[test]
fn many_partitions_gain_their_replicas_in_several_decisions() {
    let mut c = cluster(1, &[]);
    c.script.create(vec![topic("a", i32::try_from(RAISED_PARTITIONS_MAX).unwrap() + 5, -1)], false);
    c.admit(2, 1);
    c.beat(2);
    c.script.text.clear();
    c.pass(1000, &[1, 2]);
    c.check("1000 partition(s) of a get more replicas\n5 partition(s) of a get more replicas");
}

/// Whether the controller stops the partition on these replicas from committing when only broker 1 is left.
fn needs_two(mut c: Cluster, replicas: &[i32]) -> bool {
    c.script.create(vec![assigned("a", &[(0, replicas)])], false);
    replicas[1..].iter().for_each(|id| c.kill(*id));
    !c.script.image().topic_by_name("a").unwrap().partitions[0].eligible.is_empty()
}

#[test]
fn a_partition_with_three_replicas_needs_two_in_sync_by_default() {
    assert!(needs_two(cluster(3, &[]), &[1, 2, 3]));
    assert!(!needs_two(cluster(3, &[]), &[1, 2]));
    let mut upgraded = Cluster::new(3, &[]);
    upgraded.set_level(SAFE_DEFAULTS_LEVEL - 1);
    upgraded.script.leaders_answer = false;
    assert!(!needs_two(upgraded, &[1, 2, 3]));
}

#[test]
fn an_explicit_min_insync_replicas_of_one_is_kept() {
    assert!(!needs_two(cluster(3, &[("min.insync.replicas", "1")]), &[1, 2, 3]));
    let mut c = cluster(3, &[]);
    let mut request = registration(4, -1);
    request.features.push(Feature { name: MIN_INSYNC_ONE_FEATURE.into(), ..Feature::default() });
    c.admit_as(&request);
    assert!(!needs_two(c, &[1, 2, 3]), "it is set only in the file of a broker");
}

#[test]
fn the_described_defaults_are_those_in_force() {
    let described = |c: &Cluster, kind, name: &str, key: &str| {
        let fixed = &c.script.settings.fixed;
        let describer =
            Describer { node: BrokerId(1), image: c.script.image(), fixed, loggers: ConfigMap::new };
        let entries = describer.entries(kind, name, Some(&[key.to_owned()]), DescribeOptions::default());
        entries.unwrap().remove(0).value.unwrap()
    };
    let defaults = |c: &Cluster| {
        ["default.replication.factor", "min.insync.replicas"].map(|key| described(c, 4, "1", key))
    };
    assert_eq!(defaults(&cluster(1, &[])), ["1", "1"]);
    let mut c = cluster(3, &[]);
    assert_eq!(defaults(&c), ["3", "2"]);
    c.script.create(vec![topic("two", 1, 2), topic("three", 1, 3)], false);
    assert_eq!(["two", "three"].map(|name| described(&c, 2, name, "min.insync.replicas")), ["1", "2"]);
}
