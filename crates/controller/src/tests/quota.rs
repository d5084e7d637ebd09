//! Limits for what one request, and one resource, may add to the metadata.

use ottla_cluster::limits::{CONFIG_VALUE_BYTES_MAX, PARTITIONS_PER_REQUEST_MAX, REQUEST_RECORDS_BYTES_MAX};

use super::{
    AlterConfigsResource, AlterableConfig, CreatableTopic, IncrementalAlterConfigsRequest, Script, topic,
    with,
};

const TOPIC: i8 = 2;

#[test]
fn values_are_stored_without_the_blanks_around_them() {
    let mut s = Script::with_brokers(1, &[]);
    let blanks = " ".repeat(CONFIG_VALUE_BYTES_MAX);
    let (before, behind) = (format!("{blanks}7"), format!("9{blanks}"));
    s.create(vec![with(topic("a", 1, 1), "retention.ms", Some(before.as_str()))], false);
    s.alter(TOPIC, "a", &[("segment.ms", 0, Some(behind.as_str()))]);
    s.show();
    s.check(
        r#"a NONE
        2 'a' NONE
        a [0: 1 of 1 isr 1 epoch 0]
        Topic("a") {"retention.ms": "7", "segment.ms": "9"}"#,
    );
}

#[test]
fn the_settings_of_a_topic_are_bounded_together() {
    let mut s = Script::with_brokers(1, &[]);
    // A number may have any number of leading zeros.
    let long = "0".repeat(CONFIG_VALUE_BYTES_MAX - 1) + "7";
    let keys =
        ["delete.retention.ms", "file.delete.delay.ms", "retention.bytes", "retention.ms", "segment.ms"];
    let filled = |name: &str, keys: &[&str]| -> CreatableTopic {
        keys.iter().fold(topic(name, 1, 1), |topic, key| with(topic, key, Some(long.as_str())))
    };
    s.create(vec![filled("a", &keys), filled("b", &keys[1..])], false);
    s.alter(TOPIC, "b", &[(keys[0], 0, Some(long.as_str()))]);
    s.alter(TOPIC, "b", &[(keys[0], 0, Some(long.as_str())), (keys[1], 1, None)]);
    s.check(
        "a INVALID_CONFIG: The settings of 'a' would take 150581 bytes together, at most 131072 are allowed.
        b NONE
        2 'b' INVALID_CONFIG: The settings of 'b' would take 150581 bytes together, at most 131072 are allowed.
        2 'b' NONE",
    );
}

#[test]
fn a_list_does_not_grow_beyond_what_a_value_may_have() {
    const KEY: &str = "leader.replication.throttled.replicas";
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![topic("a", 1, 1)], false);
    let replicas =
        |of: std::ops::Range<u32>| of.map(|partition| format!("{partition}:1")).collect::<Vec<_>>().join(",");
    let (some, others) = (replicas(1000..4000), replicas(4000..7000));
    s.alter(TOPIC, "a", &[(KEY, 2, Some(some.as_str()))]);
    s.alter(TOPIC, "a", &[(KEY, 2, Some(others.as_str()))]);
    s.alter(TOPIC, "a", &[(KEY, 3, Some(some.as_str())), ("segment.ms", 0, Some("7"))]);
    s.check(
        "a NONE
        2 'a' NONE
        2 'a' INVALID_CONFIG: The value of leader.replication.throttled.replicas is too long
        2 'a' NONE",
    );
}

/// Kafka's tools request all missing topics at once, and repeat that for those that are still missing.
#[test]
fn more_topics_than_one_request_may_make_are_made_by_several() {
    let mut s = Script::with_brokers(1, &[]);
    let all: Vec<_> = (0..=PARTITIONS_PER_REQUEST_MAX).map(|n| topic(&format!("t{n}"), 1, 1)).collect();
    for made in [PARTITIONS_PER_REQUEST_MAX, all.len()] {
        s.create(all.clone(), false);
        assert_eq!(s.image().topic_count(), made);
    }
}

#[test]
fn behind_what_is_too_much_a_topic_that_is_there_is_still_said_to_be() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![topic("there", 1, 1)], false);
    let all = i32::try_from(PARTITIONS_PER_REQUEST_MAX).unwrap();
    s.create(vec![topic("large", all, 1), topic("there", 1, 1), topic("missing", 1, 1)], false);
    s.check(
        "there NONE
        large NONE
        there TOPIC_ALREADY_EXISTS: Topic 'there' already exists.
        missing POLICY_VIOLATION: Excessively large number of partitions per request: at most 10000.",
    );
}

#[test]
fn what_one_request_changes_is_bounded() {
    const ASKED: usize = 150;
    let mut s = Script::with_brokers(1, &[]);
    let list = "0:1,".repeat(CONFIG_VALUE_BYTES_MAX / 4);
    let names: Vec<_> = (0..ASKED).map(|n| format!("t{n}")).collect();
    let keys = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    let filled = |name: &String| {
        keys.iter().fold(topic(name, 1, 1), |topic, key| with(topic, key, Some(list.as_str())))
    };
    s.create(names.iter().map(filled).collect(), false);
    let refusal =
        format!("POLICY_VIOLATION: The changes of one request may take {REQUEST_RECORDS_BYTES_MAX} bytes");
    let refused = s.text.matches(&refusal).count();
    assert_eq!((s.image().topic_count(), refused), (139, ASKED - 139), "each takes 60 KB");

    // The refused topics fit into another request.
    s.text.clear();
    s.create(names[139..].iter().map(filled).collect(), false);
    assert_eq!(s.image().topic_count(), ASKED);

    let shorter = |key: &str| AlterableConfig {
        name: key.into(),
        value: Some(list[4..].into()),
        ..AlterableConfig::default()
    };
    let changed = names.iter().map(|name| AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: name.into(),
        configs: keys.map(shorter).into(),
        ..AlterConfigsResource::default()
    });
    let request = IncrementalAlterConfigsRequest { resources: changed.collect(), ..Default::default() };
    let response = s.decide(|controller, _| controller.incremental_alter_configs(&request));
    let refused = response.responses.iter().filter(|result| result.error_code != 0).count();
    assert_eq!(refused, ASKED - 139);
}
