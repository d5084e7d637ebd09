//! Who learns the names of topics at `/metrics`.

use std::sync::Arc;

use ottla_broker_clients::metrics::exposition;
use ottla_cluster::acl::CLUSTER_NAME;
use ottla_cluster::acl::Operation::Describe;
use ottla_cluster::acl::ResourceType::Cluster;
use ottla_process::config::HttpListener;
use ottla_process::http::{self, Content, HttpServer};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::group_principals::Provider;
use super::logins::give_password;
use super::registry::basic;
use super::rights::{allow, disallow, started};
use super::support::TestBroker;
use crate::startup::scrapers;

const TOPIC: &str = "merger";
const NAMES: (u16, bool) = (200, true);

/// Creates the topic, and starts the broker's HTTP listener.
async fn serve(broker: &TestBroker) -> HttpServer {
    broker.create(TOPIC, 1, &[]).await;
    let metrics = broker.shell.metrics.clone();
    let content = Content {
        program: "test",
        health: broker.shell.health.clone(),
        is_disk_stalled: Arc::default(),
        metrics: Arc::new(move || exposition::text(&metrics)),
        hides_names: true,
    };
    let listener = HttpListener { address: Some(([127, 0, 0, 1], 0).into()), explicit: true, tls: None };
    let server = http::start(listener, content).unwrap().unwrap();
    scrapers::connect(&server, broker.broker.state());
    server
}

/// The status, and whether the response names the topic.
async fn scrape(server: &HttpServer, headers: &str) -> (u16, bool) {
    let (mut stream, mut response) = (TcpStream::connect(server.address()).await.unwrap(), String::new());
    stream.write_all(format!("GET /metrics HTTP/1.0\r\n{headers}\r\n").as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    let (status, has_name) = (response[9..12].parse().unwrap(), response.contains(TOPIC));
    assert_eq!(response.contains("\nottla_hidden_series 0\n"), has_name, "{response}");
    assert_eq!(response.contains("www-authenticate: Basic"), status == 401, "{response}");
    (status, has_name)
}

#[tokio::test(flavor = "multi_thread")]
async fn names_require_authentication_and_describe_on_the_cluster() {
    let broker = started(&[]).await;
    let server = serve(&broker).await;
    assert_eq!(scrape(&server, "").await, (200, false), "although User:ANONYMOUS is a super user");
    assert_eq!(scrape(&server, &basic("admin", "x")).await, NAMES);
    assert_eq!(scrape(&server, &basic("admin", "wrong")).await, (401, false));
    assert_eq!(scrape(&server, "Authorization: Bearer token\r\n").await, (401, false));
    allow(&broker, "alice", Describe, Cluster, CLUSTER_NAME).await;
    assert_eq!(scrape(&server, &basic("alice", "x")).await, NAMES);
    disallow(&broker, "alice").await;
    assert_eq!(scrape(&server, &basic("alice", "x")).await, (403, false));
    server.stop().await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_scraper_may_use_a_token_or_a_scram_password_that_no_listener_accepts() {
    let provider = Provider::new();
    let broker = provider.broker(&["ottla.metrics.principals=User:prometheus;Group:monitoring"]).await;
    let server = serve(&broker).await;
    for (group, expected) in [("monitoring", NAMES), ("shop", (403, false))] {
        let token = provider.signer.token(json!({"groups": [group]}));
        assert_eq!(scrape(&server, &format!("Authorization: Bearer {token}\r\n")).await, expected);
    }
    give_password(&broker, "prometheus", "first").await;
    assert_eq!(scrape(&server, &basic("prometheus", "first")).await, NAMES);
    give_password(&broker, "prometheus", "second").await;
    assert_eq!(scrape(&server, &basic("prometheus", "first")).await, (401, false));
    server.stop().await;
    broker.stop().await;
}
