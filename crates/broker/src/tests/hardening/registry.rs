//! The schema registry in a broker: its topic, its listener, logins and rights. `ottla_registry` has the tests of its answers.

use base64::Engine as _;
use ottla_broker_clients::admission::work_queues::WorkQueue;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::exposition;
use ottla_broker_services::security::authentication::{HttpRefusal, HttpSession};
use ottla_broker_services::security::signer::Signer;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse, ForwardedCall};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_protocol::records::{Batch, Builder, Compression};
use ottla_registry::{GROUP, TOPIC};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::InTime as _;
use ottla_transport::client::Client;
use ottla_transport::server::ConnectionInfo;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::logins::give_password;
use super::rights::{allow, disallow, log_in, started};
use super::support::{DEADLINE, NONE, TestBroker, code, until};

const LISTENER: &str = "ottla.registry.listener=127.0.0.1:0";
const NO_DELAY: &str = "connection.failed.authentication.delay.ms=0";

async fn open(overrides: &[&str]) -> TestBroker {
    TestBroker::start_with(&FaultyFiles::new(), &[&["log.dirs=/data", LISTENER], overrides].concat()).await
}

pub fn schema(kind: &str) -> String {
    json!({"schema": format!("\"{kind}\"")}).to_string()
}

pub fn basic(user: &str, password: &str) -> String {
    let encoded = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
    format!("Authorization: Basic {encoded}\r\n")
}

/// `line` is the method and the path.
pub async fn http(broker: &TestBroker, line: &str, headers: &str, body: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(broker.shell.registry_address.get().unwrap()).await.unwrap();
    let (length, mut answer) = (body.len(), String::new());
    let host = if headers.starts_with("Host:") { "" } else { "Host: x\r\n" };
    let head = format!(
        "{line} HTTP/1.1\r\n{host}Connection: close\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n"
    );
    stream.write_all(format!("{head}{headers}\r\n{body}").as_bytes()).await.unwrap();
    tokio::time::timeout(DEADLINE, stream.read_to_string(&mut answer)).await.in_time("an answer").unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

fn request(line: &str, body: &str) -> CallRegistryRequest {
    let (method, path) = line.split_once(' ').unwrap();
    CallRegistryRequest {
        method: method.into(),
        path: path.into(),
        body: body.to_owned().into(),
        ..Default::default()
    }
}

pub async fn call(client: &Client, line: &str, body: &str) -> (i16, Value) {
    let response: CallRegistryResponse = client.call(&request(line, body), 0).await.unwrap();
    (response.status, serde_json::from_slice(&response.body).unwrap())
}

async fn register(broker: &TestBroker, subject: &str, kind: &str) -> (i16, Value) {
    call(&broker.client, &format!("POST /subjects/{subject}/versions"), &schema(kind)).await
}

/// What another registry writes for the first version of a subject.
pub fn foreign(subject: &str, id: i32, kind: &str) -> Vec<u8> {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}).to_string();
    let value = json!({"subject": subject, "version": 1, "id": id, "schema": format!("\"{kind}\""), "deleted": false});
    let mut builder = Builder::new(Compression::Lz4);
    builder.append(now_ms(), Some(key.as_bytes()), Some(value.to_string().as_bytes()), &[]).unwrap();
    builder.finish().unwrap()
}

fn says(answer: &Value, words: &str) -> bool {
    answer["message"].as_str().is_some_and(|message| message.contains(words))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_a_registry_says_how_to_get_one_and_reads_a_topic_that_is_there() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    let (status, answer) = register(&broker, "a", "int").await;
    assert!(status == 501 && says(&answer, "ottla.registry.listener"), "{answer}");
    assert_eq!(broker.create(TOPIC, 1, &[]).await, NONE);
    broker.produce(TOPIC, foreign("a", 7, "int"), -1).await;
    assert_eq!(call(&broker.client, "GET /subjects", "").await, (200, json!(["a"])));
    assert!(!broker.broker.state().image().is_protected(TOPIC));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_creates_a_protected_topic_and_one_that_is_made_anew_starts_empty() {
    let broker = open(&["ottla.registry.subjects.max=1"]).await;
    assert_eq!(http(&broker, "GET /subjects", "", "").await, (200, json!([])));
    assert!(broker.broker.state().image().topic_by_name(TOPIC).is_none());
    assert_eq!(http(&broker, "POST /subjects/a/versions", "", &schema("int")).await.1["id"], 1);
    assert_eq!(broker.delete(TOPIC).await, code(ErrorCode::TopicDeletionDisabled));
    assert_eq!(register(&broker, "b", "long").await.0, 422);
    let metrics = exposition::text(&broker.shell.metrics);
    assert!(metrics.contains(r#"ottla_registry_refusals_total{limit="subjects"} 1"#));
    assert!(metrics.contains(r#"ottla_budget_used{budget="registry_subjects"} 1"#));

    broker.configure(TOPIC, "ottla.deletion.protection", "false").await;
    assert_eq!(broker.delete(TOPIC).await, NONE);
    assert_eq!(register(&broker, "b", "long").await.1["id"], 1);
    assert_eq!(http(&broker, "GET /subjects", "", "").await, (200, json!(["b"])));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ids_of_a_deleted_topic_are_not_served_while_its_successor_is_unread() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    broker.create(TOPIC, 1, &[]).await;
    broker.produce(TOPIC, foreign("a", 7, "int"), -1).await;
    assert_eq!(call(&broker.client, "GET /schemas/ids/7", "").await.0, 200);
    assert_eq!(broker.delete(TOPIC).await, NONE);
    broker.create(TOPIC, 2, &[]).await;
    assert_eq!(call(&broker.client, "GET /schemas/ids/7", "").await.0, 500);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_taken_over_and_nothing_is_appended_behind_an_unread_record() {
    let broker = open(&[]).await;
    broker.create(TOPIC, 1, &[("retention.ms", "86400000")]).await;
    broker.produce(TOPIC, foreign("a", 7, "int"), -1).await;
    let state = broker.broker.state();
    until("protection", || async { state.image().is_protected(TOPIC) }).await;
    // Without waiting for its commit.
    broker.produce(TOPIC, foreign("b", 8, "long"), 1).await;
    assert_eq!(register(&broker, "c", "string").await.1["id"], 9);

    let (partition, late) =
        (state.partitions.partition_by_name(&state.image(), TOPIC, 0).unwrap(), foreign("d", 8, "float"));
    let late = Batch::parse(&late).unwrap();
    assert_eq!(
        partition.append_at(ottla_protocol::ids::Offset(1), late.header(), late.payload(), now_ms()).unwrap(),
        None
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_topic_is_left_alone_until_the_first_write() {
    let broker = open(&[]).await;
    broker.create(TOPIC, 1, &[]).await;
    let state = broker.broker.state();
    let protection = until("protection", || async { state.image().is_protected(TOPIC) });
    // The registry looks at its topic twice a second.
    assert!(tokio::time::timeout(std::time::Duration::from_millis(1500), protection).await.is_err());
    assert_eq!(register(&broker, "a", "int").await.0, 200);
    assert!(state.image().is_protected(TOPIC));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_several_partitions_is_refused_and_a_closed_one_is_only_read() {
    let broker = open(&[]).await;
    broker.create(TOPIC, 2, &[]).await;
    let (status, answer) = register(&broker, "a", "int").await;
    assert!(status == 500 && says(&answer, "has 2 partitions"), "{answer}");
    broker.stop().await;

    let broker = open(&[]).await;
    broker.create_closed(TOPIC, &[]).await;
    let (status, answer) = register(&broker, "a", "int").await;
    assert!(status == 422 && says(&answer, "migration or restore"), "{answer}");
    assert_eq!(call(&broker.client, "GET /mode", "").await.1["mode"], "READONLY");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_another_registry_is_in_its_group_ours_only_reads() {
    let broker = open(&["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"]).await;
    assert_eq!(register(&broker, "a", "int").await.0, 200);
    until("a coordinator", || async { broker.commit("other", TOPIC, 0).await == NONE }).await;
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "sr".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "v0".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined: JoinGroupResponse = broker.client.call(&join, 3).await.unwrap();
    let (status, answer) = register(&broker, "b", "long").await;
    assert!(status == 422 && says(&answer, "the group schema-registry has members"), "{answer}");
    assert_eq!(register(&broker, "a", "int").await.0, 200);
    let leave =
        LeaveGroupRequest { group_id: GROUP.into(), member_id: joined.member_id, ..Default::default() };
    let _: LeaveGroupResponse = broker.client.call(&leave, 2).await.unwrap();
    assert_eq!(register(&broker, "b", "long").await.0, 200);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_pages_cannot_write_and_a_body_is_bounded() {
    let broker = open(&[]).await;
    assert_eq!(http(&broker, "DELETE /subjects/a", "Origin: http://pages.example\r\n", "").await.0, 403);
    assert!(exposition::text(&broker.shell.metrics).contains("refusals_total{limit=\"origin\"} 1"));
    let large = " ".repeat(ottla_registry::BODY_BYTES_MAX + 1);
    assert_eq!(http(&broker, "POST /subjects/a/versions", "", &large).await.0, 413);

    let taken = format!("ottla.registry.listener={}", broker.shell.registry_address.get().unwrap());
    assert!(
        TestBroker::refusal(&FaultyFiles::new(), &["log.dirs=/data", &taken])
            .await
            .contains("ottla.registry.listener")
    );
    let other = open(&[&taken, "ottla.registry.listener.required=false"]).await;
    assert_eq!(other.shell.registry_address.get(), None);
    other.stop().await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_has_the_rights_of_its_topic_by_http_and_by_call_registry() {
    let users = [
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
        "ottla.first.users=SCRAM-SHA-256=[name=bob,password=y]",
    ];
    let broker = started(&[LISTENER, NO_DELAY, users[0], users[1]]).await;
    register(&broker, "orders-value", "int").await;
    register(&broker, "secret-value", "long").await;
    allow(&broker, "bob", Operation::Read, ResourceType::Topic, "orders").await;
    assert_eq!(http(&broker, "GET /subjects", &basic("bob", "y"), "").await, (200, json!(["orders-value"])));
    // Although ANONYMOUS is a super user here.
    for wrong in [String::new(), basic("bob", "x"), basic("alice", "y"), basic("nobody", "x")] {
        assert_eq!(http(&broker, "GET /subjects", &wrong, "").await.0, 401, "{wrong}");
    }

    let (alice, header) = (log_in(&broker, "alice").await, basic("alice", "x"));
    for (operation, line, body) in [
        (Operation::Describe, "GET /schemas/ids/1", String::new()),
        (Operation::Write, "POST /subjects/orders-value/versions", schema("long")),
        (Operation::AlterConfigs, "PUT /config/orders-value", json!({"compatibility": "NONE"}).to_string()),
        (Operation::Delete, "DELETE /subjects/orders-value", String::new()),
    ] {
        assert_eq!(
            (call(&alice, line, &body).await.0, http(&broker, line, &header, &body).await.0),
            (403, 403),
            "{line}"
        );
        allow(&broker, "alice", operation, ResourceType::Topic, "orders").await;
        assert_eq!(http(&broker, line, &header, &body).await.0, 200, "{line}");
        assert_eq!(call(&alice, "GET /subjects/secret-value/versions", "").await.0, 403);
        disallow(&broker, "alice").await;
    }

    let forwarded = Some(ForwardedCall { principal: "User:admin".into(), ..Default::default() });
    let as_admin = CallRegistryRequest { forwarded, ..request("DELETE /subjects/secret-value", "") };
    let refused: CallRegistryResponse = alice.call(&as_admin, 0).await.unwrap();
    assert_eq!(refused.error_code, code(ErrorCode::ClusterAuthorizationFailed));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_was_proven_ends_with_its_change() {
    let broker = started(&[LISTENER, NO_DELAY, "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256"]).await;
    for (right, wrong) in [("one", "two"), ("two", "one")] {
        give_password(&broker, "bob", right).await;
        assert_eq!(http(&broker, "GET /subjects", &basic("bob", right), "").await.0, 200);
        assert_eq!(http(&broker, "GET /subjects", &basic("bob", wrong), "").await.0, 401);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_that_are_abandoned_before_their_verdict_are_slowed_down_like_failed_ones() {
    let broker = started(&[]).await;
    let (state, address) = (broker.broker.state(), broker.broker.addresses()[1]);
    let connection = ConnectionInfo::new(0, address, address, "SASL_PLAINTEXT".into());
    let (session, image, no_turns) = (HttpSession::default(), state.image(), WorkQueue::new(0));
    let header = basic("alice", "wrong");
    let header = header.strip_prefix("Authorization: ");
    let mut refusal = None;
    for _ in 0..1_000 {
        let login = state.authentication.log_in_by_http((&connection, &session), header, &image, &no_turns);
        tokio::select! {
            biased;
            verdict = login => refusal = verdict.err(),
            () = std::future::ready(()) => {}
        }
    }
    assert!(matches!(refusal, Some(HttpRefusal::Busy(_))), "{refusal:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authorizer_demands_a_login_where_no_listener_does() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = open(&[authorizer, "allow.everyone.if.no.acl.found=true"]).await;
    assert_eq!(http(&broker, "GET /subjects", "", "").await.0, 401);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bearer_token_is_checked_as_on_the_listener() {
    let (keys, signer) = (tempfile::NamedTempFile::new().unwrap(), Signer::new("one"));
    std::fs::write(&keys, json!({"keys": [signer.jwk()]}).to_string()).unwrap();
    let broker = open(&[
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.path().display()),
        "sasl.oauthbearer.expected.issuer=idp",
        "sasl.oauthbearer.expected.audience=kafka",
        NO_DELAY,
    ])
    .await;
    for (claims, status) in
        [(json!({}), 200), (json!({"aud": "other"}), 401), (json!({"sub": "ANONYMOUS"}), 401)]
    {
        let header = format!("Authorization: Bearer {}\r\n", signer.token(claims));
        assert_eq!(http(&broker, "GET /subjects", &header, "").await.0, status);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_registry_on_loopback_refuses_only_browsers_under_foreign_names() {
    const BROWSER: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64)";
    let broker = open(&["ottla.registry.hosts=schemas.example"]).await;
    for (host, header, status) in [
        ("pages.example:8081", BROWSER, 403),
        ("localhost.pages.example", "Sec-Fetch-Site: same-origin", 403),
        ("pages.example", "Origin: http://pages.example", 403),
        ("pages.example", "Referer: http://pages.example/", 403),
        ("pages.example", "User-Agent: node\r\nAccept-Language: *", 403),
        ("localhost:8081", BROWSER, 200),
        ("127.0.0.1", BROWSER, 200),
        ("[::1]:8081", BROWSER, 200),
        ("Schemas.Example:443", BROWSER, 200),
        ("registry", "User-Agent: Java/21\r\nX-Forwarded-For: 192.0.2.1", 200),
        ("registry", "User-Agent: node\r\nAccept-Language: *\r\nSec-Fetch-Mode: cors", 200),
        ("registry", "User-Agent: Mozilla/5.0 (Linux) PowerShell/7.4.0", 200),
    ] {
        let (got, answer) =
            http(&broker, "GET /subjects", &format!("Host: {host}\r\n{header}\r\n"), "").await;
        assert_eq!((got, says(&answer, "ottla.registry.hosts")), (status, status == 403), "{host} {header}");
    }
    assert!(exposition::text(&broker.shell.metrics).contains("refusals_total{limit=\"host\"} 5"));
    broker.stop().await;

    let broker = started(&[LISTENER]).await;
    let headers = format!("{}{BROWSER}\r\n", basic("admin", "x"));
    assert_eq!(http(&broker, "GET /subjects", &headers, "").await.0, 200);
    broker.stop().await;
}
