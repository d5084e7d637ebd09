//! Creates the topics in which the schema registry and the audit trail store their records.

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::config::keys::broker;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
};
use ottla_protocol::ids::BrokerId;

/// Creates a topic with one partition, unless it exists. It gets as many replicas as the offsets of groups. If brokers are missing for
/// that, the controller adds the others later. Returns the refusal, if any.
pub(crate) async fn create(
    partitions: &Partitions,
    controller: &ControllerClient,
    name: &str,
    settings: &[(&str, &str)],
) -> Option<CreatableTopicResult> {
    let (config, image) = (&partitions.config, partitions.image());
    let wanted = image
        .topic_layers(name, BrokerId(config.node_id), &config.fixed)
        .get(broker::OFFSETS_TOPIC_REPLICATION_FACTOR);
    let setting = |&(name, value): &(&str, &str)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: wanted.min(image.brokers().count().try_into().unwrap_or(i16::MAX)).max(1),
        configs: settings.iter().map(setting).collect(),
        ..Default::default()
    };
    let response =
        controller.create_topics(CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    response.topics.into_iter().find(|it| ![0, ErrorCode::TopicAlreadyExists.code()].contains(&it.error_code))
}
