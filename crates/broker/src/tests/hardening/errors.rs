//! What ExplainBroker tells of errors and writers, and to whom. The matrix of rights shows that every API's refusals are remembered.

use std::net::SocketAddr;

use ottla_broker_records::limits::RESPONSE_ERRORS_MAX;
use ottla_cluster::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::explain_broker::{
    ExplainBrokerRequest, ExplainBrokerResponse, ExplainedError, WantedErrors,
};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::sasl::{SaslLogin, SaslMechanism};
use ottla_protocol::wire::{Message as _, Records, Str};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::{Client, ClientOptions, RawConnection};

use crate::tests::hardening::rights::{allow, log_in, started};
use crate::tests::hardening::support::{NONE, TestBroker, batch, code, until};

async fn ask(client: &Client, wanted: WantedErrors) -> ExplainBrokerResponse {
    client.call(&ExplainBrokerRequest { errors: Some(wanted), ..Default::default() }, 0).await.unwrap()
}

pub async fn all(client: &Client) -> Vec<ExplainedError> {
    ask(client, WantedErrors::default()).await.errors
}

/// Waits for the error of that name, of which there must be one entry.
async fn the(broker: &TestBroker, name: &str) -> ExplainedError {
    let found = || ask(&broker.client, WantedErrors { error: Some(name.into()), ..Default::default() });
    until(name, || async { !found().await.errors.is_empty() }).await;
    let [only] = &found().await.errors[..] else { panic!("several are {name}") };
    only.clone()
}

async fn named(address: SocketAddr, client_id: &str) -> Client {
    let options = ClientOptions { client_id: Some(client_id.to_owned()), ..ClientOptions::default() };
    Client::connect_with(address, options).await.unwrap()
}

fn produce(name: &str, topic_id: Uuid, acks: i16) -> ProduceRequest {
    let data = PartitionProduceData { records: Records::Bytes(batch(1).into()), ..Default::default() };
    let topic =
        TopicProduceData { name: name.into(), topic_id, partition_data: vec![data], ..Default::default() };
    ProduceRequest { acks, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() }
}

async fn join(client: &Client, group: &str, session_timeout_ms: i32) -> i16 {
    let request = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    client.call::<_, JoinGroupResponse>(&request, 5).await.unwrap().error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_is_remembered_with_client_subject_and_reason_whatever_the_response_has_room_for() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    broker.create("small", 1, &[("max.message.bytes", "20")]).await;
    let (client, id) = (named(broker.broker.addresses()[0], "app").await, broker.topic_id("small").await);
    for _ in 0..2 {
        let _: ProduceResponse = client.call(&produce("", id, 1), 13).await.unwrap();
    }
    let large = the(&broker, "message_too_large").await;
    let who = (&*large.client_id, large.principal.as_deref(), &*large.host);
    assert_eq!(who, ("app", Some("User:ANONYMOUS"), "127.0.0.1"));
    assert_eq!((&*large.api, &*large.topic, large.partition_index, large.count), ("Produce", "small", 0, 2));
    assert_eq!(large.error_code, code(ErrorCode::MessageTooLarge));

    until("a refusal", || async { join(&client, "g", 1).await == code(ErrorCode::InvalidSessionTimeout) })
        .await;
    let hasty = the(&broker, "INVALID_SESSION_TIMEOUT").await;
    assert!(
        hasty.group_id == "g" && hasty.reason.contains("group.min.session.timeout.ms (6000)"),
        "{hasty:?}"
    );

    let init = InitProducerIdRequest {
        transactional_id: Some("slow".into()),
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let find = FindCoordinatorRequest { key: "slow".into(), key_type: 1, ..Default::default() };
    until("a refusal", || async {
        let _: FindCoordinatorResponse = client.call(&find, 3).await.unwrap();
        let told: InitProducerIdResponse = client.call(&init, 4).await.unwrap();
        told.error_code == code(ErrorCode::InvalidTransactionTimeout)
    })
    .await;
    let slow = the(&broker, "INVALID_TRANSACTION_TIMEOUT").await;
    assert!(
        slow.transactional_id == "slow" && slow.reason.contains("transaction.max.timeout.ms"),
        "{slow:?}"
    );

    assert_eq!(join(&client, "g", 10_000).await, code(ErrorCode::MemberIdRequired));
    assert!(all(&client).await.iter().all(|it| it.error != "MEMBER_ID_REQUIRED"), "that is normal");

    let some = |text: &str| Some(Str::from(text));
    let none = WantedErrors::default;
    for (wanted, expected) in [
        (WantedErrors { topics: vec!["other".into(), "small".into()], ..none() }, true),
        (
            WantedErrors {
                client_id: some("app"),
                principal: some("ANONYMOUS"),
                api: some("produce"),
                ..none()
            },
            true,
        ),
        (WantedErrors { client_id: some("other"), ..none() }, false),
        (WantedErrors { principal: some("User:alice"), ..none() }, false),
        (WantedErrors { api: some("JoinGroup"), ..none() }, false),
        (WantedErrors { topics: vec!["other".into()], ..none() }, false),
        (WantedErrors { group_id: some("g"), ..none() }, false),
        (WantedErrors { transactional_id: some("slow"), ..none() }, false),
    ] {
        assert_eq!(ask(&client, wanted.clone()).await.errors.contains(&large), expected, "{wanted:?}");
    }
    let one = ask(&client, WantedErrors { count_max: 1, ..none() }).await;
    assert_eq!((one.errors.len(), one.incomplete), (1, true));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_acks_0_even_an_error_of_the_normal_course_counts_at_once() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    let client = named(broker.broker.addresses()[0], "careless").await;
    let _: ProduceResponse = client.call(&produce("retried", Uuid::ZERO, 1), 9).await.unwrap();
    client
        .send_one_way(ApiKey::Produce, 9, &produce("lost", Uuid::ZERO, 0).encode(9).unwrap())
        .await
        .unwrap();
    let lost = the(&broker, "UNKNOWN_TOPIC_OR_PARTITION").await;
    assert_eq!(
        (&*lost.client_id, &*lost.topic, &*lost.reason),
        ("careless", "lost", "the topic does not exist")
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_for_lack_of_room_counts_at_once_and_names_its_setting() {
    let settings = ["log.dirs=/data", "ottla.groups.bytes.max=65536"];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    until("a coordinator", || async {
        join(&broker.client, "g", 10_000).await == code(ErrorCode::MemberIdRequired)
    })
    .await;
    let protocol = JoinGroupRequestProtocol {
        name: "range".into(),
        metadata: vec![0; 100_000].into(),
        ..Default::default()
    };
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let told: JoinGroupResponse = broker.client.call(&request, 3).await.unwrap();
    assert_eq!(told.error_code, code(ErrorCode::CoordinatorNotAvailable));
    let refused = the(&broker, "COORDINATOR_NOT_AVAILABLE").await;
    assert!(refused.group_id == "g" && refused.reason.contains("ottla.groups.bytes.max"), "{refused:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_end_badly_are_remembered() {
    let broker =
        started(&["connection.failed.authentication.delay.ms=0", "socket.request.max.bytes=100000"]).await;
    let (open, secured) = (broker.broker.addresses()[0], broker.broker.addresses()[1]);
    for (bytes, name, reason) in [
        (&[0x16, 3, 1, 0, 99, 1, 0, 0][..], "WRONG_PROTOCOL", "TLS"),
        (&[0, 9, 0, 0, 0, 0, 0, 0], "REQUEST_TOO_LARGE", "socket.request.max.bytes"),
        (&[0, 0, 0, 11, 0, 3, 0, 1, 0, 0, 0, 0, 0, 1, b'x'], "INVALID_REQUEST", "invalid MetadataRequest"),
        (&[0, 0, 0, 12, 0, 3, 0, 99, 0, 0, 0, 0, 0, 1, b'x', 0], "UNSUPPORTED_VERSION", "version 99"),
    ] {
        let mut connection = RawConnection::connect(open).await.unwrap();
        connection.send_bytes(bytes).await.unwrap();
        let ended = the(&broker, name).await;
        assert!(ended.reason.contains(reason), "{ended:?}");
    }

    let early = named(secured, "early").await;
    assert!(early.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_err());
    let ended = the(&broker, "LOGIN_REQUIRED").await;
    assert_eq!((&*ended.client_id, ended.principal, &*ended.api), ("early", None, "Metadata"));

    let login = SaslLogin {
        mechanism: SaslMechanism::Plain,
        user: "alice".to_owned(),
        password: "hunter2".to_owned(),
    };
    let options =
        ClientOptions { client_id: Some("guess".to_owned()), login: Some(login), ..ClientOptions::default() };
    assert!(Client::connect_with(secured, options).await.is_err());
    let failed = the(&broker, "SASL_AUTHENTICATION_FAILED").await;
    let told = (&*failed.client_id, failed.principal.as_deref(), &*failed.reason, failed.count);
    assert_eq!(told, ("guess", Some("User:alice"), "PLAIN: invalid credentials", 1));
    assert_eq!(all(&log_in(&broker, "alice").await).await, [], "it was not she");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_writers_of_other_users_need_describe_on_the_cluster() {
    let broker = started(&[]).await;
    for topic in ["open", "secret"] {
        broker.create(topic, 1, &[]).await;
    }
    allow(&broker, "alice", Operation::Write, ResourceType::Topic, "open").await;
    let (alice, eve) = (log_in(&broker, "alice").await, log_in(&broker, "eve").await);
    assert_eq!(broker.produce("open", batch(1), 1).await.0, NONE);
    let _: ProduceResponse = alice.call(&produce("open", Uuid::ZERO, -1), 9).await.unwrap();
    let _: ProduceResponse = alice.call(&produce("", broker.topic_id("secret").await, 1), 13).await.unwrap();
    let _: ProduceResponse = eve.call(&produce("open", Uuid::ZERO, 1), 9).await.unwrap();
    let seen = async || {
        let request = ExplainBrokerRequest {
            errors: Some(WantedErrors::default()),
            written_topics: vec!["open".into()],
            ..Default::default()
        };
        let told: ExplainBrokerResponse = alice.call(&request, 0).await.unwrap();
        assert_eq!(told.software_version.is_empty(), told.own_only);
        let errors =
            told.errors.iter().map(|it| format!("{} refused {}", it.principal.as_ref().unwrap(), it.topic));
        let mut seen: Vec<_> = errors
            .chain(told.writers.iter().map(|it| format!("{} wrote {}", it.principal, it.topic)))
            .collect();
        seen.sort();
        (seen.join(", "), told.own_only)
    };
    assert_eq!(seen().await, ("User:alice refused , User:alice wrote open".to_owned(), true));
    assert_eq!(all(&eve).await[0].reason, "Produce requires the Write permission on the Topic");
    allow(&broker, "alice", Operation::Describe, ResourceType::Cluster, CLUSTER_NAME).await;
    let all =
        "User:ANONYMOUS wrote open, User:alice refused secret, User:alice wrote open, User:eve refused open";
    assert_eq!(seen().await, (all.to_owned(), false));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_response_leaves_only_so_many_errors_and_the_answer_says_so() {
    let broker = started(&[]).await;
    let topic =
        |number: usize| MetadataRequestTopic { name: Some(number.to_string().into()), ..Default::default() };
    let request = MetadataRequest { topics: Some((0..1000).map(topic).collect()), ..Default::default() };
    let _: MetadataResponse = log_in(&broker, "eve").await.call(&request, 12).await.unwrap();
    let told = ask(&broker.client, WantedErrors::default()).await;
    assert_eq!((told.errors.len(), told.incomplete), (RESPONSE_ERRORS_MAX, true));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_creation_has_kafkas_message_and_is_remembered_with_the_permission() {
    let broker = started(&[]).await;
    let eve = log_in(&broker, "eve").await;
    let topics = vec![CreatableTopic { name: "new".into(), ..Default::default() }];
    let response: CreateTopicsResponse =
        eve.call(&CreateTopicsRequest { topics, ..Default::default() }, 7).await.unwrap();
    assert_eq!(response.topics[0].error_message.as_deref(), Some("Authorization failed."));
    assert_eq!(all(&eve).await[0].reason, "CreateTopics requires the Create permission on the Topic");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_not_created_is_remembered_at_once_with_the_cause() {
    for (setting, name, cause) in [
        ("auto.create.topics.enable=false", "UNKNOWN_TOPIC_OR_PARTITION", "auto.create.topics.enable"),
        ("default.replication.factor=3", "INVALID_REPLICATION_FACTOR", "could not be created"),
        ("ottla.partitions.max=0", "POLICY_VIOLATION", "ottla.partitions.max"),
    ] {
        let broker = TestBroker::start_with(&FaultyFiles::new(), &["log.dirs=/data", setting]).await;
        let topics = Some(vec![MetadataRequestTopic { name: Some("new".into()), ..Default::default() }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        let _: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
        let errors = all(&broker.client).await;
        let is_it = |it: &ExplainedError| it.error == name && it.topic == "new" && it.reason.contains(cause);
        assert!(errors.iter().any(is_it), "{errors:?}");
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_leaves_the_brokers_reason_and_no_limit_if_sessions_are_off() {
    let settings = ["log.dirs=/data", "max.incremental.fetch.session.cache.slots=0"];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    broker.create("t", 1, &[]).await;
    assert_eq!(broker.produce("t", batch(1), -1).await.0, NONE);
    let partitions = vec![FetchPartition { fetch_offset: 77, ..Default::default() }];
    let topic = FetchTopic { topic_id: broker.topic_id("t").await, partitions, ..Default::default() };
    let request = FetchRequest { session_epoch: 0, topics: vec![topic], ..Default::default() };
    let _: FetchResponse = broker.client.call(&request, 13).await.unwrap();
    let errors = all(&broker.client).await;
    let fetches: Vec<_> = errors.iter().filter(|it| it.api == "Fetch").collect();
    assert!(matches!(fetches[..], [only] if only.reason.contains("offset 77")), "{errors:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_for_the_mechanisms_is_no_error() {
    let broker = started(&[]).await;
    for address in &broker.broker.addresses()[..2] {
        for (client_id, mechanism) in [("asks", ""), ("tries", "OTHER")] {
            let request = SaslHandshakeRequest { mechanism: mechanism.into() };
            let _: SaslHandshakeResponse = named(*address, client_id).await.call(&request, 1).await.unwrap();
        }
    }
    let errors = all(&broker.client).await;
    assert!(!errors.is_empty() && errors.iter().all(|it| it.client_id == "tries"), "{errors:?}");
    broker.stop().await;
}
