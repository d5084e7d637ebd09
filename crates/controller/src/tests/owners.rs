//! The owners of topics, and how many partitions and settings each may still add.

use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::create_topics::CreateTopicsRequest;

use super::{Script, topic};

impl Script {
    fn create_as(&mut self, owner: &str, name: &str, partitions: i32) {
        let (topics, owner) = (vec![topic(name, partitions, 1)], Some(owner.into()));
        let request = CreateTopicsRequest { topics, owner, ..CreateTopicsRequest::default() };
        let response = self.decide(|controller, context| controller.create_topics(&request, context));
        for topic in response.topics {
            self.say(&topic.name, topic.error_code, topic.error_message.as_ref());
        }
    }
}

#[test]
fn who_has_many_partitions_leaves_the_last_to_others() {
    let mut s = Script::with_brokers(1, &[("ottla.partitions.max", "100")]);
    s.create_as("User:eve", "a", 88);
    s.create_as("User:eve", "b", 2);
    s.create_as("User:eve", "b", 1);
    s.grow("b", 2, None);
    s.create_as("User:bob", "c", 10);
    s.create_as("User:bob", "d", 2);
    s.create_as("User:bob", "d", 1);
    s.check(
        "a NONE
        b POLICY_VIOLATION: The cluster may have at most 100 partitions (ottla.partitions.max), and User:eve has so many that the rest is reserved for others.
        b NONE
        b POLICY_VIOLATION: The cluster may have at most 100 partitions (ottla.partitions.max), and User:eve has so many that the rest is reserved for others.
        c NONE
        d POLICY_VIOLATION: The cluster may have at most 100 partitions (ottla.partitions.max).
        d POLICY_VIOLATION: The cluster may have at most 100 partitions (ottla.partitions.max), and User:bob has so many that the rest is reserved for others.",
    );
    s.delete(&["a"]);
    s.grow("b", 80, None);
    s.check("a NONE\nb NONE");
}

#[test]
fn topics_that_brokers_need_are_nobodys() {
    let mut s = Script::with_brokers(1, &[("offsets.topic.num.partitions", "1")]);
    let names = vec!["a".into(), OFFSETS_TOPIC.into()];
    let request = AutoCreateTopicsRequest { names, owner: Some("10.0.0.1".into()), ..Default::default() };
    s.decide(|controller, context| controller.auto_create_topics(&request, context));
    let owner = |name: &str| s.image().topic_by_name(name).unwrap().owner.clone();
    assert_eq!((owner("a").as_deref(), owner(OFFSETS_TOPIC)), (Some("10.0.0.1"), None));
}

#[test]
fn who_has_many_settings_leaves_the_last_to_others() {
    const TOPIC: i8 = 2;
    let mut s = Script::with_brokers(1, &[]);
    s.settings.settings_bytes_max = 10_000;
    for (owner, name) in [("User:eve", "a"), ("User:eve", "b"), ("User:bob", "c")] {
        s.create_as(owner, name, 1);
    }
    // This is eight ninths of the limit, including the overhead of each setting.
    let long = "0".repeat(8776);
    s.alter(TOPIC, "a", &[("retention.ms", 0, Some(long.as_str()))]);
    s.alter(TOPIC, "b", &[("segment.ms", 0, Some("7"))]);
    s.alter(TOPIC, "c", &[("segment.ms", 0, Some("7"))]);
    s.alter(TOPIC, "a", &[("retention.ms", 1, None)]);
    s.alter(TOPIC, "b", &[("segment.ms", 0, Some("7"))]);
    s.check(
        "a NONE
        b NONE
        c NONE
        2 'a' NONE
        2 'b' POLICY_VIOLATION: The cluster may have at most 10000 bytes of topics' settings, and User:eve has so many that the rest is reserved for others.
        2 'c' NONE
        2 'a' NONE
        2 'b' NONE",
    );
}
