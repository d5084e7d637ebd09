//! ACLs for the groups in a token. The matrix of permissions tries them with every API.

use ottla_broker_services::security::signer::Signer;
use ottla_cluster::acl::Operation::{Describe, Read, Write};
use ottla_cluster::acl::Permission::{Allow, Deny};
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_transport::client::Client;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::registry::{http, schema};
use super::rights::{add_acl, started};
use super::support::{NONE, TestBroker, list_offsets, until};
use super::tokens::{connect, log_in, publish};
use super::{audit, errors};

pub struct Provider {
    keys: NamedTempFile,
    pub signer: Signer,
}

impl Provider {
    pub fn new() -> Self {
        let (keys, signer) = (NamedTempFile::new().unwrap(), Signer::new("one"));
        publish(&keys, &signer);
        Self { keys, signer }
    }

    pub async fn broker(&self, overrides: &[&str]) -> TestBroker {
        let settings = [
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
            &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", self.keys.path().display()),
            "sasl.oauthbearer.expected.issuer=idp",
            "sasl.oauthbearer.expected.audience=kafka",
            "listener.name.sasl_plaintext.oauthbearer.ottla.oauthbearer.groups.claim.name=groups",
        ];
        started(&[&settings, overrides].concat()).await
    }

    pub async fn client(&self, broker: &TestBroker, claims: Value) -> Client {
        let client = connect(broker).await;
        log_in(&client, "", &self.signer.token(claims)).await.unwrap();
        client
    }
}

async fn may_describe(client: &Client) -> bool {
    list_offsets(client, "t", -1).await.error_code == NONE
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_follow_the_groups_of_the_latest_token() {
    let provider = Provider::new();
    let broker = provider.broker(&["super.users=User:ANONYMOUS;Group:admins"]).await;
    broker.create("t", 1, &[]).await;
    add_acl(&broker, "Group:ops", Allow, (Topic, Describe), "t").await;
    let client = connect(&broker).await;
    for (group, is_allowed) in [("admins", true), ("dev", false), ("ops", true), ("dev", false)] {
        log_in(&client, "", &provider.signer.token(json!({"groups": [group]}))).await.unwrap();
        assert_eq!(may_describe(&client).await, is_allowed, "{group}");
    }
    let remembered = errors::all(&broker.client).await;
    assert!(remembered.iter().any(|it| it.reason.ends_with("tried the principals User:alice, Group:dev")));

    add_acl(&broker, "Group:*", Allow, (Topic, Describe), "t").await;
    assert!(may_describe(&client).await);
    for name in ["Group:ops", "Group:admins"] {
        assert!(!may_describe(&provider.client(&broker, json!({"sub": name})).await).await, "{name}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regular_expression_is_matched_again_with_the_new_groups() {
    let provider = Provider::new();
    let broker = provider.broker(&[]).await;
    broker.create("t", 1, &[]).await;
    add_acl(&broker, "User:alice", Allow, (Group, Read), "g").await;
    add_acl(&broker, "Group:ops", Allow, (Topic, Read), "t").await;
    let client = provider.client(&broker, json!({})).await;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("t.*".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let assigned_topics = || async {
        let response: ConsumerGroupHeartbeatResponse = client.call(&join, 1).await.unwrap();
        response.assignment.map(|it| it.topic_partitions.len())
    };
    until("an empty assignment", || async { assigned_topics().await == Some(0) }).await;
    log_in(&client, "", &provider.signer.token(json!({"groups": ["ops"]}))).await.unwrap();
    until("the topic", || async { assigned_topics().await == Some(1) }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_forwards_the_groups_and_the_client_id_to_its_leader() {
    let provider = Provider::new();
    let common = [
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "ottla.registry.listener=127.0.0.1:0",
        "sasl.oauthbearer.sub.claim.name=name",
        audit::ENABLE,
    ];
    let leader = provider.broker(&common).await;
    leader.create(ottla_registry::TOPIC, 1, &[]).await;
    add_acl(&leader, "Group:ops", Allow, (Topic, Write), "t").await;
    add_acl(&leader, "Group:guests", Deny, (Topic, Write), "t").await;
    let quorum = format!("controller.quorum.bootstrap.servers={}", leader.coordinator().await);
    let other = provider.broker(&[&common[..], &["node.id=2", &quorum]].concat()).await;
    let register = async |groups: &[&str]| {
        let token = provider.signer.token(json!({"sub": "4711", "name": "alice", "groups": groups}));
        let headers = format!("Authorization: Bearer {token}\r\nUser-Agent: shop\r\n");
        http(&other, "POST /subjects/t-value/versions?token=secret", &headers, &schema("int")).await
    };
    let (status, refusal) = register(&["ops", "guests"]).await;
    assert!(
        status == 403 && refusal.to_string().contains("User:alice, Group:guests, Group:ops"),
        "{refusal}"
    );
    assert_eq!(register(&["ops"]).await.1["id"], 1);

    let [event] = &audit::changes(&leader, "CallRegistry").await[..] else { panic!("not one event") };
    assert_eq!(
        json!([event["groups"], event["client_id"], event["via"], event["details"]]),
        json!([["Group:ops"], "shop", "127.0.0.1", "POST /subjects/t-value/versions"])
    );
    assert_eq!([&event["principal"], &event["unmapped_name"]], ["User:alice", "4711"]);
    let is_denial = |it: &Value| it["event"] == "denied" && it["node"] == 2;
    until("the other broker's event", || async { audit::events(&leader).await.iter().any(is_denial) }).await;
    other.stop().await;
    leader.stop().await;
}
