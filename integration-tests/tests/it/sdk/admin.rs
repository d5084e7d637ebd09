//! Changes that administrators make with the client crate: settings of all kinds, and members of groups.

use std::time::Duration;

use ottla_client_sdk::{Client, ConfigChange, ErrorCode, Fault, NewTopic, Resource};
use ottla_integration_tests::sdk::{HEARTBEAT, TIMEOUT, client, run, until};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};

#[test]
fn settings_of_every_kind_are_changed_and_listed() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let admin = client.admin();
        admin.create_topic(&NewTopic::new("set").partitions(1)).await.expect("created");
        let topic = Resource::Topic("set".to_owned());
        let value = async |resource: &Resource, key: &str| {
            let entries = admin.describe_configs(resource).await.expect("settings");
            entries.into_iter().find(|entry| entry.key == key && entry.is_set_here)?.value
        };
        let retention = "log.retention.ms";
        assert_eq!(value(&Resource::Brokers, retention).await, None);
        let change = ConfigChange::Set(retention.to_owned(), "123456789".to_owned());
        admin.alter_configs(&Resource::Brokers, &[change]).await.expect("altered");
        assert_eq!(value(&Resource::Brokers, retention).await.as_deref(), Some("123456789"));
        let policy = "cleanup.policy";
        for (change, expected) in [
            (ConfigChange::Append(policy.to_owned(), "compact".to_owned()), "delete,compact"),
            (ConfigChange::Subtract(policy.to_owned(), "delete".to_owned()), "compact"),
        ] {
            admin.alter_configs(&topic, &[change]).await.expect("altered");
            assert_eq!(value(&topic, policy).await.as_deref(), Some(expected));
        }
        let listed = admin.list_config_resources().await.expect("a list");
        assert!(listed.contains(&topic), "{listed:?}");

        let group = Resource::Group("readers".to_owned());
        let session = |ms: &str| [ConfigChange::Set("consumer.session.timeout.ms".to_owned(), ms.to_owned())];
        admin.alter_configs(&group, &session("50000")).await.expect("altered");
        assert_eq!(value(&group, "consumer.session.timeout.ms").await.as_deref(), Some("50000"));
        let refused = admin.alter_configs(&group, &session("1")).await.expect_err("below the minimum");
        assert_eq!(refused.code(), Some(ErrorCode::InvalidConfig), "{refused}");
        assert!(refused.to_string().starts_with("group readers"), "{refused}");
    });
}

/// A static member that does not return keeps its partitions until its session times out, or until an administrator
/// removes it.
#[test]
fn a_static_member_that_is_gone_is_taken_out() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let admin = client.admin();
        admin.create_topic(&NewTopic::new("kept").partitions(1)).await.expect("created");
        let options = client.consumer().group("g").subscribe(["kept"]).heartbeat_every(HEARTBEAT);
        let member = options.instance_id("gone").start().expect("a member");
        let handle = member.handle().clone();
        let has_it = || (handle.assignment().len() == 1).then_some(());
        tokio::task::block_in_place(|| wait_until(TIMEOUT, "an assignment", has_it));
        member.close().await.expect("closed");

        let group = admin.describe_group("g").await.expect("a group");
        assert_eq!(group.members.len(), 1, "static members do not leave");
        admin.remove_member("g", &group.members[0]).await.expect("taken out");
        assert!(admin.describe_group("g").await.expect("a group").members.is_empty());
        let again = admin.remove_member("g", &group.members[0]).await.expect_err("it is gone");
        assert_eq!(again.code(), Some(ErrorCode::UnknownMemberId), "{again}");
    });
}

#[test]
fn lists_of_groups_and_transactions_fail_while_all_brokers_are_fenced() {
    let options = BrokerOptions::default().set("broker.heartbeat.interval.ms", 3_600_000);
    let broker = options.set("broker.session.timeout.ms", 3000).start();
    assert!(broker.log_text().contains("will be fenced between its heartbeats"));
    run(async {
        let options = Client::options(&broker.bootstrap()).call_max(Duration::from_secs(3));
        let admin = options.connect().await.expect("a broker").admin();
        until(async || admin.describe_cluster().await.is_ok_and(|cluster| cluster.brokers.is_empty())).await;
        let (groups, ids, transactions) = tokio::join!(
            admin.list_groups(),
            admin.list_transactional_ids(&[]),
            admin.list_transactions(&[])
        );
        for error in [groups.err(), ids.err(), transactions.err()] {
            let error = error.expect("no coordinator");
            assert!(error.to_string().contains("no broker is online"), "{error}");
        }
    });
}

#[test]
fn the_timeout_of_a_validation_is_not_reported_as_that_of_a_change() {
    let broker = Broker::start_with(&[("ottla.faults.enable", "true")]);
    run(async {
        let fault = Fault::error(ErrorCode::RequestTimedOut).api("CreateTopics");
        client(&broker.bootstrap()).await.admin().add_fault(&fault).await.expect("a rule");
        let admin = Client::options(&broker.bootstrap())
            .call_max(Duration::from_secs(2))
            .connect()
            .await
            .expect("a broker")
            .admin();
        for (validate_only, subject) in [(true, "the validation"), (false, "CreateTopics")] {
            let error = admin
                .create_topic(&NewTopic::new("t").validate_only(validate_only))
                .await
                .expect_err("a timeout");
            assert!(error.to_string().starts_with(&format!("{subject} did not succeed")), "{error}");
        }
    });
}
