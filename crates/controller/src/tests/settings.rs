//! Requests that change the settings of several resources.

use ottla_cluster::image::Resource;
use ottla_protocol::generated::{ErrorCode, alter_configs};

use super::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, Script, topic, with};

/// Brokers would ignore a stored list with a repeated word, and delete the records of a compacted topic.
#[test]
fn a_repeated_cleanup_policy_is_stored_once() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(
        vec![with(topic("a", 1, 1), "cleanup.policy", Some("compact,compact")), topic("b", 1, 1)],
        false,
    );
    s.alter(2, "b", &[("cleanup.policy", 0, Some("compact, delete,compact"))]);
    let stored = |name: &str| s.image().config(&Resource::Topic(name.to_owned()))["cleanup.policy"].clone();
    assert_eq!(["a", "b"].map(stored), ["compact", "compact,delete"]);
}

#[test]
fn a_value_for_all_brokers_may_be_sent_back_as_it_was_described() {
    let mut s = Script::with_brokers(1, &[]);
    let name = "unclean.leader.election.enable";
    s.alter(4, "", &[(name, 0, Some("TRUE"))]);
    for (value, expected) in [("true", ErrorCode::None), ("false", ErrorCode::InvalidConfig)] {
        let (name, value) = (name.into(), Some(value.into()));
        let configs = vec![alter_configs::AlterableConfig { name, value, ..Default::default() }];
        let resource_name = "1".into();
        let resource = alter_configs::AlterConfigsResource {
            resource_type: 4,
            resource_name,
            configs,
            ..Default::default()
        };
        let request = alter_configs::AlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = s.decide(|controller, _| controller.alter_configs(&request));
        assert_eq!(response.responses[0].error_code, expected.code());
    }
}

#[test]
fn a_resource_that_is_named_twice_is_told_so_whatever_else_is_wrong() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![topic("a", 1, 1), topic("b", 1, 1)], false);
    let resource = |name: &str, config_operation| {
        let value = Some("5".into());
        let config =
            AlterableConfig { name: "segment.ms".into(), config_operation, value, ..Default::default() };
        let (resource_name, configs) = (name.into(), vec![config]);
        AlterConfigsResource { resource_type: 2, resource_name, configs, ..Default::default() }
    };
    let resources = vec![resource("a", 0), resource("b", 0), resource("a", 7), resource("c", 7)];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    for told in s.decide(|controller, _| controller.incremental_alter_configs(&request)).responses {
        s.say(&told.resource_name, told.error_code, told.error_message.as_ref());
    }
    s.show();
    s.check(
        r#"a NONE
        b NONE
        a INVALID_REQUEST: Each resource must appear at most once.
        b NONE
        a INVALID_REQUEST: Each resource must appear at most once.
        c INVALID_REQUEST: Unknown operation type 7.
        a [0: 1 of 1 isr 1 epoch 0]
        b [0: 1 of 1 isr 1 epoch 0]
        Topic("b") {"segment.ms": "5"}"#,
    );
}
