//! The schema registry after an unclean election of `_schemas`, and after damage in it.

use ottla_registry::TOPIC;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::support::produce_until_acknowledged;
use crate::tests::hardening::registry::{call, foreign, schema};
use crate::tests::hardening::support::until;

async fn ask(cluster: &Cluster, broker: i32, line: &str, body: &str) -> Value {
    call(&cluster.nodes[&broker].client().await, line, body).await.1
}

async fn register(cluster: &Cluster, broker: i32, subject: &str, kind: &str) -> Value {
    let answer = ask(cluster, broker, &format!("POST /subjects/{subject}/versions"), &schema(kind)).await;
    answer.get("id").unwrap_or(&answer).clone()
}

async fn fence_the_dead(cluster: &Cluster) {
    for _ in 0..3 {
        cluster.metadata.pass(5_000, &cluster.nodes.values().collect::<Vec<_>>());
    }
    catch_up(cluster).await;
}

async fn catch_up(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
}

/// Brokers 1 and 2 of three have the topic.
async fn with_one_schema() -> Cluster {
    let cluster = Cluster::start(3).await;
    cluster.metadata.create_on(TOPIC, &[1, 2]);
    // Otherwise the registry would ask a controller to protect the topic.
    cluster.metadata.configure(2, TOPIC, "ottla.deletion.protection", "false");
    cluster.metadata.configure(2, TOPIC, "min.insync.replicas", "1");
    catch_up(&cluster).await;
    assert_eq!(register(&cluster, 3, "kept", "int").await, 1);
    cluster
}

/// Nobody leads, and broker 2 has id 1 alone. Only broker 3 has seen id 2, and id 1 of another context, and has read up to offset 4.
async fn before_an_unclean_election() -> Cluster {
    let mut cluster = with_one_schema().await;
    let behind = cluster.stop_node(2).await;
    fence_the_dead(&cluster).await;
    assert_eq!(register(&cluster, 3, "lost", "long").await, 2);
    assert_eq!(register(&cluster, 3, ":.eu:lost", "long").await, 1);
    cluster.kill(1).await;
    fence_the_dead(&cluster).await;
    cluster.start_node(2, behind).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_only_another_broker_has_seen_is_not_given_again() {
    let cluster = before_an_unclean_election().await;
    cluster.metadata.elect_uncleanly();
    assert_eq!(register(&cluster, 2, "new", "string").await, 3);
    assert_eq!(register(&cluster, 2, ":.eu:new", "string").await, 2);
    for broker in [2, 3] {
        assert_eq!(ask(&cluster, broker, "GET /subjects/lost/versions", "").await["error_code"], 40401);
        assert_eq!(ask(&cluster, broker, "GET /subjects/new/versions", "").await, json!([1]));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_ids_are_stored_without_a_write_and_outlast_who_has_seen_them() {
    let mut cluster = before_an_unclean_election().await;
    cluster.metadata.elect_uncleanly();
    until("two reservations", || async { cluster.partition(2, TOPIC).unwrap().high_watermark().0 == 3 })
        .await;
    cluster.kill(3).await;
    let files = cluster.stop_node(2).await;
    fence_the_dead(&cluster).await;
    cluster.start_node(2, files).await;
    assert_eq!(register(&cluster, 2, "new", "string").await, 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_notices_a_truncation_although_the_log_has_grown_back() {
    let cluster = before_an_unclean_election().await;
    let pause = cluster.nodes[&3].state.registry.pause_reading().await;
    cluster.metadata.elect_uncleanly();
    for (offset, subject) in (1..).zip(["x", "y", "z"]) {
        produce_until_acknowledged(&cluster, TOPIC, foreign(subject, 1, "int"), offset).await;
    }
    drop(pause);
    for broker in [3, 2] {
        assert_eq!(ask(&cluster, broker, "GET /subjects", "").await, json!(["kept", "x", "y", "z"]));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_topic_is_repaired_and_then_read_without_a_restart() {
    let mut cluster = with_one_schema().await;
    let intact = cluster.stop_node(2).await;
    fence_the_dead(&cluster).await;
    let damaged = cluster.stop_node(1).await;
    fence_the_dead(&cluster).await;
    damaged.flip("/data/_schemas-0/00000000000000000000.log".as_ref(), 80, 1).unwrap();
    cluster.start_node(1, damaged).await;
    catch_up(&cluster).await;
    assert!(ask(&cluster, 1, "GET /subjects", "").await["error_code"].is_number());
    cluster.start_node(2, intact).await;
    until("the schema is read", || async { ask(&cluster, 1, "GET /subjects", "").await == json!(["kept"]) })
        .await;
    cluster.stop().await;
}
