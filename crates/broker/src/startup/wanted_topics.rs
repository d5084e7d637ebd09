//! Creates the missing topics of `ottla.create.topics`. A topic that cannot be created does not keep the broker from serving: the brokers
//! that it needs may be waiting for this one.

use std::time::Duration;

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Creates the topics that can be created now. Returns the task that creates the others, if there are any.
pub(crate) async fn create(
    topics: &[CreatableTopic],
    controller: &ControllerClient,
    stop: &CancellationToken,
) -> Option<JoinHandle<()>> {
    let mut left = attempt(topics.to_vec(), controller).await;
    if left.is_empty() {
        return None;
    }
    for topic in &left {
        tracing::warn!(
            topic = topic.name.as_str(),
            replicas = topic.replication_factor,
            "ottla.create.topics: this topic is created as soon as the cluster has enough brokers for it"
        );
    }
    let (controller, stop) = (controller.clone(), stop.clone());
    let retry = async move {
        while !left.is_empty() {
            tokio::time::sleep(RETRY_AFTER).await;
            left = attempt(left, &controller).await;
        }
    };
    Some(tokio::spawn(async move {
        stop.run_until_cancelled(retry).await;
    }))
}

/// Returns the topics for which a later attempt may succeed.
async fn attempt(mut topics: Vec<CreatableTopic>, controller: &ControllerClient) -> Vec<CreatableTopic> {
    let request = CreateTopicsRequest { topics: topics.clone(), ..Default::default() };
    for result in controller.create_topics(request).await.topics {
        let (topic, why) = (result.name.as_str(), result.error_message.as_deref());
        match ErrorCode::from_code(result.error_code) {
            Some(
                ErrorCode::InvalidReplicationFactor | ErrorCode::RequestTimedOut | ErrorCode::NotController,
            ) => {
                continue;
            }
            Some(ErrorCode::None) => tracing::info!(topic, "created a topic of ottla.create.topics"),
            Some(ErrorCode::TopicAlreadyExists) => {}
            _ => tracing::error!(topic, why, "cannot create a topic of ottla.create.topics"),
        }
        topics.retain(|wanted| wanted.name != result.name);
    }
    topics
}
