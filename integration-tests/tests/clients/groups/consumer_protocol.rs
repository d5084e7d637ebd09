//! Groups of the consumer protocol (KIP-848) with third-party clients, and live groups that change their protocol.

use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, groups, wait_until};

use super::cooperative::revoked;
use super::group::Group;
use super::load::{Load, OffsetMonitor};
use super::member::{Client, Member, Protocol};
use crate::rd;

const PARTITIONS: i32 = 6;
const TOPIC: &str = "orders";
const CLIENTS: [Client; 3] = [Client::Java, Client::Confluent, Client::FranzGo];

fn broker() -> Broker {
    let broker = Broker::start_with(&groups::PROMPT);
    rd::create_topic(&broker, TOPIC, PARTITIONS, &[]);
    broker
}

fn join(group: &mut Group, broker: &Broker, client: Client, assignor: &str) {
    group.join_as(broker, group.settings(client).consumer_protocol(assignor));
}

/// Also shows that no client has fallen back to the classic protocol.
fn assert_type(broker: &Broker, group: &Group, expected: &str) {
    assert_eq!(Connection::open(broker.address()).group_type(&group.name), expected);
}

fn end(mut group: Group, broker: &Broker, load: Load) {
    group.consume(broker, &load.finish(broker));
    group.close_all();
    group.assert_single_owners();
}

#[test]
fn members_of_all_clients_give_up_only_what_moves() {
    let broker = broker();
    let load = Load::start(&broker, TOPIC, PARTITIONS);
    let mut group = Group::new("uniform", TOPIC, PARTITIONS, "uniform");
    for (client, sizes) in CLIENTS.into_iter().zip([&[6][..], &[3, 3], &[2, 2, 2]]) {
        let had: Vec<_> = group.members.iter().map(Member::owned).collect();
        join(&mut group, &broker, client, "uniform");
        group.wait_until_stable(&broker, sizes);
        for (member, had) in group.members.iter().zip(had) {
            let kept = member.owned();
            assert!(kept.is_subset(&had), "{had:?} became {kept:?}");
            assert!(kept.is_disjoint(&revoked(member)), "{client:?} made a member pause {kept:?}");
        }
        let members = Connection::open(broker.address()).describe_consumer_group("uniform").members;
        assert!(members.iter().all(|member| member.member_type == 1), "{client:?} is a classic member");
    }
    let monitor = OffsetMonitor::start(&broker, "uniform", TOPIC, PARTITIONS);
    for sizes in [&[3, 3][..], &[6]] {
        let before: Vec<_> = group.members.iter().skip(1).map(revoked).collect();
        group.close(0);
        group.wait_until_stable(&broker, sizes);
        assert_eq!(before, group.members.iter().map(revoked).collect::<Vec<_>>());
    }
    monitor.finish();
    end(group, &broker, load);
}

#[test]
fn static_members_keep_their_ranges_over_restarts_of_members_and_broker() {
    let mut broker = broker();
    let load = Load::start(&broker, TOPIC, PARTITIONS);
    let mut group = Group::new("static", TOPIC, PARTITIONS, "range");
    for client in CLIENTS {
        group.join_as(
            &broker,
            group.settings(client).consumer_protocol("range").instance(&format!("{client:?}")),
        );
    }
    group.wait_until_stable(&broker, &[2, 2, 2]);
    let owned = |group: &Group| group.members.iter().map(Member::owned).collect::<Vec<_>>();
    let epoch =
        |broker: &Broker| Connection::open(broker.address()).describe_consumer_group("static").group_epoch;
    let before = (owned(&group), epoch(&broker));
    for _ in CLIENTS {
        let settings = group.members[0].settings.clone();
        group.close(0);
        group.join_as(&broker, settings);
        group.wait_until_stable(&broker, &[2, 2, 2]);
    }
    broker.kill();
    broker.start();
    // Members do not repeat a commit that has failed, so the load has to go on until all have their coordinator again.
    let mut connection = Connection::open(broker.address());
    let mut committed = || connection.committed("static", TOPIC, PARTITIONS).ok();
    let loaded = wait_until(rd::TIMEOUT, "the offsets", &mut committed);
    wait_until(rd::TIMEOUT, "a commit of each partition", || {
        committed()?.iter().zip(&loaded).all(|(now, loaded)| now > loaded).then_some(())
    });
    group.wait_until_stable(&broker, &[2, 2, 2]);
    group.consume(&broker, &load.finish(&broker));
    assert_eq!((owned(&group), epoch(&broker)), before);
    group.close_all();
    group.assert_owners_in_turn();
}

#[test]
fn a_live_group_changes_to_the_consumer_protocol_and_back() {
    let broker = broker();
    let load = Load::start(&broker, TOPIC, PARTITIONS);
    // With a sticky strategy, some clients put user data into assignments, and then a group cannot be converted.
    let mut group = Group::new("changing", TOPIC, PARTITIONS, "range");
    CLIENTS.into_iter().for_each(|client| group.join(&broker, client));
    group.wait_until_stable(&broker, &[2, 2, 2]);
    assert_type(&broker, &group, "classic");
    let monitor = OffsetMonitor::start(&broker, "changing", TOPIC, PARTITIONS);
    for protocol in [Protocol::Consumer, Protocol::Classic] {
        // The oldest member is replaced by one of the same client.
        for client in CLIENTS {
            group.close(0);
            match protocol {
                Protocol::Consumer => join(&mut group, &broker, client, "uniform"),
                Protocol::Classic => group.join(&broker, client),
            }
            group.wait_until_stable(&broker, &[2, 2, 2]);
            let is_classic = group.members.iter().all(|member| member.settings.protocol == Protocol::Classic);
            assert_type(&broker, &group, if is_classic { "classic" } else { "consumer" });
        }
    }
    monitor.finish();
    end(group, &broker, load);
}
