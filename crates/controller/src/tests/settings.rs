//! Requests that change the settings of several resources.

use super::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, Script, topic};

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
