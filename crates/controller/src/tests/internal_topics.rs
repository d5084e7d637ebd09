//! Internal topics: how they are created, and which requests of clients are refused.

use ottla_cluster::image::Resource;
use ottla_cluster::topic_name::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;

use super::{Script, topic};
use crate::{InternalTopicSettings, auto_create_request};

impl Script {
    pub(super) fn auto_create(&mut self, name: &str) {
        let request = AutoCreateTopicsRequest { names: vec![name.into()], ..Default::default() };
        let response = self.decide(|controller, context| controller.auto_create_topics(&request, context));
        for topic in response.topics {
            self.say(&topic.name, topic.error_code, topic.error_message.as_ref());
        }
    }
}

#[test]
fn the_offsets_topic_is_made_with_settings_of_its_own() {
    let fixed = [
        ("num.partitions", "7"),
        ("offsets.topic.num.partitions", "2"),
        ("offsets.topic.segment.bytes", "2000000"),
        ("ottla.durability", "replicated"),
    ];
    let mut s = Script::with_brokers(2, &fixed);
    s.auto_create(OFFSETS_TOPIC);
    s.auto_create(OFFSETS_TOPIC);
    s.check("__consumer_offsets NONE\n__consumer_offsets NONE");
    s.show();
    // Three replicas are configured, but there are only two brokers.
    s.check(
        r#"__consumer_offsets [0: 2 of 2,1 isr 2,1 epoch 0; 1: 1 of 1,2 isr 1,2 epoch 0]
        Topic("__consumer_offsets") {"cleanup.policy": "compact", "compression.type": "producer", "ottla.durability": "durable", "segment.bytes": "2000000"}"#,
    );
    for (setting, replicas) in [("offsets.topic.segment.bytes", 3), ("offsets.topic.replication.factor", 2)] {
        let mut s = Script::with_brokers(4, &[("offsets.topic.num.partitions", "1"), (setting, "2")]);
        s.auto_create(OFFSETS_TOPIC);
        assert_eq!(s.image().topic_by_name(OFFSETS_TOPIC).unwrap().partitions[0].replicas.len(), replicas);
    }
}

#[test]
fn the_transactions_topic_is_made_with_settings_of_its_own() {
    let mut s = Script::with_brokers(2, &[("transaction.state.log.num.partitions", "2")]);
    let fixed = [("transaction.state.log.min.isr".to_owned(), "1".to_owned())].into();
    let request = auto_create_request(vec![TRANSACTIONS_TOPIC.into()], &fixed);
    s.decide(|controller, context| controller.auto_create_topics(&request, context));
    s.show();
    s.check(
        r#"__transaction_state [0: 2 of 2,1 isr 2,1 epoch 0; 1: 1 of 1,2 isr 1,2 epoch 0]
        Topic("__transaction_state") {"cleanup.policy": "compact", "compression.type": "producer", "min.insync.replicas": "1", "ottla.durability": "durable", "segment.bytes": "104857600", "unclean.leader.election.enable": "false"}"#,
    );
}

#[test]
fn the_settings_of_the_broker_that_asks_go_before_the_controllers() {
    for (factor, expected) in [("4", 4), ("1", 3)] {
        let mut s = Script::with_brokers(5, &[("offsets.topic.segment.bytes", "2000000")]);
        let fixed = [
            ("offsets.topic.num.partitions", "2"),
            ("offsets.topic.replication.factor", factor),
            ("offsets.topic.segment.bytes", "3000000"),
        ];
        let fixed = fixed.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let request = auto_create_request(vec![OFFSETS_TOPIC.into()], &fixed);
        s.decide(|controller, context| controller.auto_create_topics(&request, context));
        let partitions = &s.image().topic_by_name(OFFSETS_TOPIC).unwrap().partitions;
        assert_eq!((partitions.len(), partitions[0].replicas.len()), (2, expected));
        assert_eq!(s.image().config(&Resource::Topic(OFFSETS_TOPIC.to_owned()))["segment.bytes"], "3000000");
    }
}

#[test]
fn a_new_offsets_topic_places_groups_as_kafka_does() {
    let mut s = Script::with_brokers(1, &[]);
    s.auto_create(OFFSETS_TOPIC);
    s.create(vec![topic("a", 1, 1)], false);
    let is_marked = |name| s.image().topic_by_name(name).unwrap().hashed_as_kafka;
    assert_eq!((is_marked(OFFSETS_TOPIC), is_marked("a")), (true, false));
}

#[test]
fn the_offsets_topic_keeps_its_partitions() {
    let mut s = Script::with_brokers(1, &[]);
    let defaults = InternalTopicSettings {
        num_partitions: 50,
        replication_factor: 3,
        segment_bytes: 104_857_600,
        min_isr: None,
    };
    assert_eq!(s.settings.offsets_topic, defaults);
    // As in Kafka, an operator may create the topic beforehand.
    s.create(vec![topic(OFFSETS_TOPIC, 5, 1)], false);
    s.grow(OFFSETS_TOPIC, 6, None);
    s.delete(&[OFFSETS_TOPIC]);
    s.check(
        "__consumer_offsets NONE
        __consumer_offsets INVALID_REQUEST: __consumer_offsets is internal: its partitions cannot be added to, since its number of partitions determines where groups and transactional ids are stored.
        __consumer_offsets INVALID_REQUEST: __consumer_offsets is internal: it cannot be deleted, since its number of partitions determines where groups and transactional ids are stored.",
    );
    assert_eq!(s.image().topic_by_name(OFFSETS_TOPIC).unwrap().partitions.len(), 5);
}
