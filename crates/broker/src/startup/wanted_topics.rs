//! Creates the missing topics of `ottla.create.topics`. A topic that cannot be created does not keep the broker from serving: the brokers
//! that it needs may be waiting for this one.
//!
//! These topics wait for brokers that are still arriving ([`Arrivals`]), and so do those that a new cluster creates on first use.

use std::time::Duration;

use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::membership::controller_client::{AutoCreationPause, ControllerClient};
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::startup::arrivals::Arrivals;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Pauses the creation of topics on first use if the cluster has no topics yet, or lacks one of the setting. To be called before clients
/// can connect.
pub(super) async fn pause(config: &BrokerConfig, controller: &ControllerClient) -> Option<AutoCreationPause> {
    let image = controller.images().borrow().clone();
    // The first broker creates this topic at once. It has a single partition, and gains replicas as brokers join.
    let is_new = image.topics().all(|topic| &*topic.name == AUDIT_TOPIC);
    let lacks_one = config.create_topics.iter().any(|topic| image.topic_by_name(&topic.name).is_none());
    if is_new || lacks_one { Some(controller.pause_auto_creation().await) } else { None }
}

/// Creates the topics that can be created now, and then ends the `pause`, so that clients do not create them with other settings. Returns
/// the task that does the rest, if anything is left to do.
pub(super) async fn create(
    config: &BrokerConfig,
    controller: &ControllerClient,
    pause: Option<AutoCreationPause>,
    stop: &CancellationToken,
) -> Option<JoinHandle<()>> {
    let (pause, mut arrivals, controller) = (pause?, Arrivals::new(config), controller.clone());
    if config.create_topics.is_empty() {
        return Some(spawn_until(stop, async move {
            arrivals.wait(controller.images()).await;
            drop(pause);
        }));
    }
    arrivals.wait(controller.images()).await;
    let mut left = attempt(config.create_topics.clone(), &controller).await;
    drop(pause);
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
    Some(spawn_until(stop, async move {
        while !left.is_empty() {
            tokio::time::sleep(RETRY_AFTER).await;
            // A broker counts towards the replication factor as soon as it is registered, but leads nothing before it serves.
            arrivals.wait(controller.images()).await;
            left = attempt(left, &controller).await;
        }
    }))
}

fn spawn_until(stop: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let stop = stop.clone();
    tokio::spawn(async move {
        stop.run_until_cancelled(task).await;
    })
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
