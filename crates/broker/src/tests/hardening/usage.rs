//! The usage in ExplainBroker: what counts, and who may see it.

use ottla_broker_clients::metrics::exposition;
use ottla_cluster::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use ottla_transport::client::Client;

use crate::tests::hardening::rights::{self, allow, log_in};
use crate::tests::hardening::support::{NONE, batch, code};

async fn ask(client: &Client) -> ExplainBrokerResponse {
    client.call(&ExplainBrokerRequest { include_usage: true, ..Default::default() }, 0).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_needs_describe_on_the_cluster_and_names_only_topics_that_the_user_may_describe() {
    let broker = rights::started(&["broker.rack=a"]).await;
    for topic in ["open", "secret"] {
        assert_eq!(broker.create(topic, 1, &[]).await, NONE);
        assert_eq!(broker.produce(topic, batch(3), -1).await.0, NONE);
    }
    let alice = log_in(&broker, "alice").await;
    let refused = ask(&alice).await;
    assert_eq!((refused.error_code, refused.usage), (code(ErrorCode::ClusterAuthorizationFailed), None));

    allow(&broker, "alice", Operation::Describe, ResourceType::Cluster, CLUSTER_NAME).await;
    allow(&broker, "alice", Operation::Describe, ResourceType::Topic, "open").await;
    let (usage, bytes) = (ask(&alice).await.usage.unwrap(), batch(3).len() as i64);
    let topics = usage.topics.iter().map(|it| (it.name.as_str(), it.bytes_in, it.causes[0].unknown_bytes));
    assert_eq!(topics.collect::<Vec<_>>(), [("open", bytes, bytes)]);
    let clients = usage.clients.iter().map(|it| (it.topic.as_str(), it.bytes));
    assert_eq!(clients.collect::<Vec<_>>(), [("open", bytes)]);
    assert!(usage.incomplete && !ask(&broker.client).await.usage.unwrap().incomplete);

    let series =
        format!(r#"ottla_topic_zone_bytes_total{{topic="open",cause="producers",route="unknown"}} {bytes}"#);
    assert!(exposition::text(&broker.broker.state().metrics).contains(&series));
    broker.stop().await;
}
