//! `ottla fault`: its rules, and its events as real consumers see them.

use std::collections::BTreeSet;

use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, text};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use serde_json::json;

use crate::groups::group::Group;
use crate::groups::member::{Client, EventKind, Member};

fn words(command: &str) -> Vec<&str> {
    ["fault"].into_iter().chain(command.split(' ')).collect()
}

fn broker() -> Broker {
    let options = BrokerOptions::default().set("ottla.faults.enable", true);
    let options = options.set("group.consumer.min.heartbeat.interval.ms", 200);
    options
        .set("group.consumer.heartbeat.interval.ms", 200)
        .set("group.initial.rebalance.delay.ms", 0)
        .start()
}

#[test]
fn rules_are_added_listed_and_removed_and_mistakes_are_named() {
    let broker = broker();
    let fault = |command: &str| said(&broker, &words(command));
    assert_eq!(
        fault("add error not-enough-replicas --api Produce --topic orders --times 2"),
        "fault 1: added: error NOT_ENOUGH_REPLICAS --api produce --topic orders --times 2\n"
    );
    fault("add --api fetch delay 2s --after 3");
    assert_eq!(fault("remove 1"), "fault 1: removed after 0 hits\n");
    let delay = json!({
        "id": 2, "action": "delay", "error": null, "delay_ms": 2000, "api": "fetch", "topic": null, "group": null,
        "client_id": null, "transactional_id": null, "after": 3, "times": null, "hits": 0,
    });
    assert_eq!(rows(&broker, &words("list")), [delay]);
    fault("clear");
    assert_eq!(fault("list"), "no faults\n");

    said(&broker, &["topic", "create", "t"]);
    assert!(fault("move-leader t --partition 0").starts_with("t-0 has no other replica in sync"));
    for (command, code, expected) in [
        ("add disconnect --api ofset-commit", 2, "did you mean offset-commit?"),
        ("add error NOT_ENOUGH_REPLICA", 2, "did you mean NOT_ENOUGH_REPLICAS?"),
        ("remove 1", 3, "there is no fault 1"),
        ("rebalance g", 3, "group g does not exist"),
        ("fence x", 3, "transactional id x does not exist"),
        ("move-leader u", 3, "topic u does not exist"),
        ("move-leader t --partition 9", 3, "topic t has no partition 9"),
    ] {
        let output = run(&broker, &words(command));
        assert!(text(&output.stderr).contains(expected), "{command}: {}", text(&output.stderr));
        assert_eq!(output.status.code(), Some(code), "{command}");
    }
    assert!(text(&run(&broker, &["security", "check"]).stdout).contains("ottla.faults.enable"));
}

/// What the member has given up in its events from this one on.
fn revoked(member: &Member, from: usize) -> BTreeSet<i32> {
    let lists = member.event_log.read().into_iter().skip(from).filter_map(|event| match event.kind {
        EventKind::Revoked(partitions) => Some(partitions),
        _ => None,
    });
    lists.flatten().collect()
}

#[test]
fn members_of_every_protocol_give_up_their_partitions_at_a_rebalance_and_get_some_again() {
    let broker = broker();
    said(&broker, &["topic", "create", "t", "--partitions", "2"]);
    for strategy in ["range", "cooperative-sticky", "uniform"] {
        let mut group = Group::new(strategy, "t", 2, strategy);
        for instance in ["a", "b"] {
            let settings = match strategy {
                "uniform" => group.settings(Client::Confluent).consumer_protocol(strategy),
                _ => group.settings(Client::Librdkafka),
            };
            group.join_as(&broker, if instance == "a" { settings } else { settings.instance(instance) });
        }
        group.wait_until_stable(&broker, &[1, 1]);
        let seen: Vec<_> = group.members.iter().map(|member| member.event_log.read().len()).collect();
        said(&broker, &["fault", "rebalance", strategy]);
        for (member, from) in group.members.iter().zip(seen) {
            wait_until(TIMEOUT, "a revocation", || revoked(member, from).pop_first());
        }
        group.wait_until_stable(&broker, &[1, 1]);
        group.close_all();
    }
}
