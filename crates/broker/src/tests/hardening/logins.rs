//! Listeners that want a login: who is let in, who is not, and what a connection may do before.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    ScramCredentialUpsertion,
};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader};
use ottla_protocol::sasl::{PlainCredentials, SaslLogin, SaslMechanism, ScramClient, ScramMechanism};
use ottla_protocol::wire::Writer;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::InTime as _;
use ottla_transport::client::{Client, ClientError, ClientOptions, RawConnection};

use crate::tests::hardening::faults;
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, code, until};

const SECURED: [&str; 4] = [
    "log.dirs=/data",
    "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_bob=\"builder\" user_tom=\"builder\";",
];
/// Brokers log in on the same listener.
const AMONG_BROKERS: [&str; 3] = [
    "inter.broker.listener.name=SASL_PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required username=broker password=x user_broker=x user_bob=builder;",
];
const PLAIN: SaslMechanism = SaslMechanism::Plain;
const SCRAM: SaslMechanism = SaslMechanism::Scram(ScramMechanism::Sha256);

async fn started(overrides: &[&str]) -> TestBroker {
    TestBroker::start_with(&FaultyFiles::new(), &[&SECURED, overrides].concat()).await
}

/// Logs in on the second listener and asks for something.
async fn log_in(broker: &TestBroker, mechanism: SaslMechanism, user: &str, password: &str) -> String {
    let login = SaslLogin { mechanism, user: user.to_owned(), password: password.to_owned() };
    let options = ClientOptions { login: Some(login), ..ClientOptions::default() };
    match Client::connect_with(broker.broker.addresses()[1], options).await {
        Ok(client) => {
            let reply: MetadataResponse = client.call(&MetadataRequest::default(), 12).await.unwrap();
            format!("let in, {} broker", reply.brokers.len())
        }
        Err(ClientError::Login { user: told, reason }) => {
            assert_eq!(told, user);
            reason
        }
        Err(other) => panic!("{other}"),
    }
}

pub async fn give_password(broker: &TestBroker, user: &str, password: &str) {
    assert_eq!(change_password(broker, user, password).await, NONE);
}

async fn change_password(broker: &TestBroker, user: &str, password: &str) -> i16 {
    let mechanism = ScramMechanism::Sha256;
    let (salt, iterations) = (b"0123456789abcdef", 4096);
    let change = ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism.code(),
        iterations: 4096,
        salt: Bytes::from_static(salt),
        salted_password: mechanism.salted_password(password, salt, iterations).into(),
        ..Default::default()
    };
    alter_user(broker, AlterUserScramCredentialsRequest { upsertions: vec![change], ..Default::default() })
        .await
}

async fn alter_user(broker: &TestBroker, request: AlterUserScramCredentialsRequest) -> i16 {
    let reply: AlterUserScramCredentialsResponse = broker.client.call(&request, 0).await.unwrap();
    let [result] = &reply.results[..] else { panic!("{reply:?}") };
    result.error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_let_in_and_nobody_else() {
    let broker = started(&["connection.failed.authentication.delay.ms=0"]).await;
    let refused = "Authentication failed: invalid credentials";
    assert_eq!(log_in(&broker, PLAIN, "bob", "builder").await, "let in, 1 broker");
    assert_eq!(log_in(&broker, PLAIN, "bob", "b").await, refused);
    assert_eq!(log_in(&broker, PLAIN, "eve", "builder").await, refused);
    assert_eq!(log_in(&broker, SCRAM, "alice", "secret").await, refused);
    give_password(&broker, "alice", "secret").await;
    assert_eq!(log_in(&broker, SCRAM, "alice", "secret").await, "let in, 1 broker");
    assert_eq!(log_in(&broker, SCRAM, "alice", "Secret").await, refused);
    give_password(&broker, "alice", "another").await;
    assert_eq!(log_in(&broker, SCRAM, "alice", "secret").await, refused, "the new one counts");
    let other = SaslMechanism::Scram(ScramMechanism::Sha512);
    let offered = "the broker does not offer SCRAM-SHA-512, but PLAIN, SCRAM-SHA-256";
    assert_eq!(log_in(&broker, other, "alice", "another").await, offered);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_gives_passwords_to_the_settings_of_the_start_alone() {
    let mounted = tempfile::tempdir().unwrap();
    std::fs::write(mounted.path().join("bob"), "from-the-mount\n").unwrap();
    let placeholder = format!("${{k8s:{}:bob}}", mounted.path().display());
    let key = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    let users = |name| format!("PlainLoginModule required user_{name}=\"{placeholder}\";");
    let broker = started(&[
        "connection.failed.authentication.delay.ms=0",
        "config.providers=k8s",
        "config.providers.k8s.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        &format!("{key}={}", users("bob")),
    ])
    .await;

    let configs =
        vec![AlterableConfig { name: key.into(), value: Some(users("eve").into()), ..Default::default() }];
    let resource =
        AlterConfigsResource { resource_type: 4, resource_name: "1".into(), configs, ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let altered: IncrementalAlterConfigsResponse = broker.client.call(&request, 1).await.unwrap();
    let why = altered.responses[0].error_message.as_deref().unwrap_or_default();
    assert!(why.starts_with(&format!("{key} has a placeholder")), "{why}");
    assert_eq!(altered.responses[0].error_code, code(ErrorCode::InvalidConfig));

    assert_eq!(log_in(&broker, PLAIN, "bob", "from-the-mount").await, "let in, 1 broker");
    for (user, password) in [("bob", &*placeholder), ("eve", &placeholder), ("eve", "from-the-mount")] {
        assert_eq!(
            log_in(&broker, PLAIN, user, password).await,
            "Authentication failed: invalid credentials"
        );
    }
    let resource =
        DescribeConfigsResource { resource_type: 4, resource_name: "1".into(), ..Default::default() };
    let request =
        DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let described: DescribeConfigsResponse = broker.client.call(&request, 4).await.unwrap();
    let described = format!("{described:?}");
    assert!(described.contains(key) && !described.contains("from-the-mount"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_served_before_a_login() {
    let broker = started(&["sasl.server.max.receive.size=1000"]).await;
    let address = broker.broker.addresses()[1];
    let client = Client::connect(address).await.unwrap();
    let reply = client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await;
    assert!(matches!(reply, Err(ClientError::Closed(_))), "{reply:?}");
    let mut raw = RawConnection::connect(address).await.unwrap();
    raw.send_bytes(&1001_i32.to_be_bytes()).await.unwrap();
    assert_eq!(raw.receive().await.unwrap(), None, "larger than a login may be");
    // Who has logged in may send more.
    let login = SaslLogin { mechanism: PLAIN, user: "bob".to_owned(), password: "builder".to_owned() };
    let options = ClientOptions { login: Some(login), ..ClientOptions::default() };
    let client = Client::connect_with(address, options).await.unwrap();
    let named = ottla_protocol::generated::metadata::MetadataRequestTopic {
        name: Some("x".repeat(2000).into()),
        ..Default::default()
    };
    let request = MetadataRequest { topics: Some(vec![named]), ..Default::default() };
    let reply: MetadataResponse = client.call(&request, 12).await.unwrap();
    assert_eq!(reply.topics.len(), 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_listener_has_nothing_to_log_in_to() {
    let broker = started(&[]).await;
    let login = SaslLogin { mechanism: PLAIN, user: "bob".to_owned(), password: "builder".to_owned() };
    let options = ClientOptions { login: Some(login), ..ClientOptions::default() };
    let refused = Client::connect_with(broker.broker.addresses()[0], options).await.unwrap_err();
    assert_eq!(refused.to_string(), "cannot log in as bob: this listener does not ask for a login");
    broker.stop().await;
}

/// The messages of old clients are frames of their own.
async fn old_login(broker: &TestBroker, password: &str) -> Option<Bytes> {
    let mut raw = RawConnection::connect(broker.broker.addresses()[1]).await.unwrap();
    let mut writer = Writer::new();
    let header = RequestHeader {
        request_api_key: ApiKey::SaslHandshake.code(),
        correlation_id: 7,
        ..RequestHeader::default()
    };
    header.write(&mut writer, 1);
    SaslHandshakeRequest { mechanism: "PLAIN".into() }.write(&mut writer, 0);
    raw.send_frame(&writer.finish_bytes().unwrap()).await.unwrap();
    assert_eq!(raw.receive().await.unwrap().unwrap()[..6], [0, 0, 0, 7, 0, 0]);
    let credentials = PlainCredentials { user: "bob".to_owned(), password: password.to_owned() };
    raw.send_frame(&credentials.message()).await.unwrap();
    raw.receive().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn old_clients_log_in_without_sasl_authenticate() {
    let broker = started(&[]).await;
    assert_eq!(old_login(&broker, "builder").await, Some(Bytes::new()));
    assert_eq!(old_login(&broker, "wrong").await, None, "closed");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_fails_waits() {
    let delay = Duration::from_millis(400);
    for (overrides, least) in
        [(&["connection.failed.authentication.delay.ms=400"][..], delay), (&[][..], delay / 4)]
    {
        let broker = started(overrides).await;
        let before = Instant::now();
        log_in(&broker, PLAIN, "bob", "wrong").await;
        assert!(before.elapsed() >= least, "{:?}", before.elapsed());
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_its_first_users() {
    let first = "ottla.first.users=SCRAM-SHA-256=[name=root,password=first]";
    let broker = started(&[first]).await;
    assert_eq!(log_in(&broker, SCRAM, "root", "first").await, "let in, 1 broker");
    give_password(&broker, "root", "changed").await;
    let files = broker.files.clone();
    broker.stop().await;
    let broker = TestBroker::start_with(&files, &[&SECURED[..], &[first]].concat()).await;
    assert_eq!(log_in(&broker, SCRAM, "root", "changed").await, "let in, 1 broker", "it is not new any more");
    let mechanism = ScramMechanism::Sha256.code();
    let gone = ScramCredentialDeletion { name: "root".into(), mechanism, ..Default::default() };
    let request = AlterUserScramCredentialsRequest { deletions: vec![gone], ..Default::default() };
    assert_eq!(alter_user(&broker, request).await, NONE);
    broker.stop().await;
    let broker = TestBroker::start_with(&files, &[&SECURED[..], &[first]].concat()).await;
    let refused = "Authentication failed: invalid credentials";
    assert_eq!(log_in(&broker, SCRAM, "root", "first").await, refused, "nor without any user");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_only_scram_starts_as_long_as_it_is_alone() {
    let scram = [
        "log.dirs=/data",
        "listeners=SASL_PLAINTEXT://127.0.0.1:0,SASL_TOO://127.0.0.1:0",
        "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_TOO:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
        "ottla.first.users=SCRAM-SHA-256=[name=root,password=first]",
    ];
    let kafkas =
        ["inter.broker.listener.name=SASL_TOO", "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256"];
    for more in [&[][..], &kafkas] {
        let broker = TestBroker::start_with(&FaultyFiles::new(), &[&scram, more].concat()).await;
        assert_eq!(log_in(&broker, SCRAM, "root", "first").await, "let in, 1 broker");
        broker.stop().await;
    }

    let first = TestBroker::combined(1, "").await;
    let coordinator = format!("controller.quorum.bootstrap.servers={}", first.coordinator().await);
    let joining = [
        "log.dirs=/data",
        "node.id=2",
        "process.roles=broker",
        "listeners=PLAINTEXT://127.0.0.1:0",
        &coordinator,
    ];
    TestBroker::start_with(&FaultyFiles::new(), &joining).await.stop().await;
    let files = first.files.clone();
    first.stop().await;
    let listeners = [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    ];
    let refusal = TestBroker::refusal(&files, &[&scram[..], &listeners].concat()).await;
    assert!(refusal.contains("has broker 2, too, and brokers log in to each other by PLAIN"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_controller_listener_is_left_open_by_a_change_at_run_time() {
    const MAP: &str = "listener.security.protocol.map";
    let broker = started(&[]).await;
    let listeners = "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let change = async |changes: &[(&str, &str)]| {
        let configs = changes.iter().map(|&(name, value)| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let resource = AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configs: configs.collect(),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut altered: IncrementalAlterConfigsResponse = broker.client.call(&request, 1).await.unwrap();
        altered.responses.remove(0)
    };
    let why = change(&[("listeners", listeners)]).await.error_message.unwrap();
    assert!(why.contains("the controller listener CONTROLLER has no entry"), "{why}");
    let map = "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    assert_eq!(change(&[("listeners", listeners), (MAP, map)]).await.error_code, NONE);
    broker.stop().await;
}

/// Users in the metadata are made by more people than know the brokers' password.
#[tokio::test(flavor = "multi_thread")]
async fn a_user_of_scram_cannot_pass_for_a_broker() {
    let first = "ottla.first.users=SCRAM-SHA-256=[name=broker,password=forged];SCRAM-SHA-256=[name=bob,password=first]";
    let broker = started(&[&AMONG_BROKERS[..], &[first]].concat()).await;
    assert_eq!(
        log_in(&broker, SCRAM, "broker", "forged").await,
        "Authentication failed: invalid credentials"
    );
    assert_eq!(log_in(&broker, SCRAM, "bob", "first").await, "let in, 1 broker", "one name, two passwords");
    assert_eq!(log_in(&broker, PLAIN, "bob", "builder").await, "let in, 1 broker");
    let refused = code(ErrorCode::UnacceptableCredential);
    assert_eq!(change_password(&broker, "broker", "forged").await, refused);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_fails_often_gets_slow_and_is_still_let_in() {
    let broker = started(&["connection.failed.authentication.delay.ms=0"]).await;
    for _ in 0..=ottla_process::login_backoff::LOGIN_FAILURES_FREE {
        log_in(&broker, PLAIN, "bob", "wrong").await;
    }
    let before = Instant::now();
    assert_eq!(log_in(&broker, PLAIN, "bob", "builder").await, "let in, 1 broker");
    assert!(before.elapsed() >= ottla_process::login_backoff::LOGIN_SPACING, "{:?}", before.elapsed());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_log_in_whatever_rules_of_faults_there_are() {
    let broker = started(&[&AMONG_BROKERS[..], &["ottla.faults.enable=true"]].concat()).await;
    faults::add(&broker.client, faults::error(ErrorCode::SaslAuthenticationFailed)).await;
    for (client_id, is_let_in) in [("app", false), ("broker-2-faults", true)] {
        let login = SaslLogin { mechanism: PLAIN, user: "broker".to_owned(), password: "x".to_owned() };
        let (login, client_id) = (Some(login), Some(client_id.to_owned()));
        let options = ClientOptions { login, client_id, ..ClientOptions::default() };
        assert_eq!(Client::connect_with(broker.broker.addresses()[1], options).await.is_ok(), is_let_in);
    }
    broker.stop().await;
}

/// Nobody parts brokers by failing as one of them, not even from where they are.
#[tokio::test(flavor = "multi_thread")]
async fn brokers_log_in_whoever_else_fails() {
    let no_delay = "connection.failed.authentication.delay.ms=0";
    let broker = started(&[&AMONG_BROKERS[..], &[no_delay]].concat()).await;
    for user in ["broker", "bob"] {
        for _ in 0..=ottla_process::login_backoff::LOGIN_FAILURES_FREE {
            log_in(&broker, PLAIN, user, "wrong").await;
        }
    }
    let address = broker.broker.addresses()[1];
    let begin = |user: &str, password: &str| {
        let login = SaslLogin { mechanism: PLAIN, user: user.to_owned(), password: password.to_owned() };
        Client::connect_with(address, ClientOptions { login: Some(login), ..ClientOptions::default() })
    };
    // So many that the last ones are closed, and the others wait.
    let mut waiting = tokio::task::JoinSet::new();
    let wait = ottla_process::login_backoff::LOGIN_WAIT_MAX.as_millis();
    for _ in 0..=wait / ottla_process::login_backoff::LOGIN_SPACING.as_millis() + 10 {
        waiting.spawn(begin("broker", "wrong"));
    }
    while !matches!(waiting.join_next().await.expect("one is closed").unwrap(), Err(ClientError::Closed(_))) {
    }
    begin("broker", "x").await.unwrap();
    waiting.shutdown().await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_cannot_wait_behind_others_failures_is_closed_and_not_refused() {
    let broker = started(&["connection.failed.authentication.delay.ms=0"]).await;
    for _ in 0..=ottla_process::login_backoff::LOGIN_FAILURES_FREE {
        log_in(&broker, PLAIN, "bob", "wrong").await;
    }
    let address = broker.broker.addresses()[1];
    let mut logins = tokio::task::JoinSet::new();
    let wait = ottla_process::login_backoff::LOGIN_WAIT_MAX.as_millis();
    for _ in 0..=wait / ottla_process::login_backoff::LOGIN_SPACING.as_millis() + 10 {
        let login = SaslLogin { mechanism: PLAIN, user: "bob".to_owned(), password: "builder".to_owned() };
        let options = ClientOptions { login: Some(login), ..ClientOptions::default() };
        logins.spawn(Client::connect_with(address, options));
    }
    let closed = async {
        while let Some(login) = logins.join_next().await {
            match login.unwrap() {
                Ok(_) => {}
                Err(ClientError::Closed(_)) => return true,
                Err(other) => panic!("{other}"),
            }
        }
        false
    };
    assert!(closed.await, "all were let in");
    logins.shutdown().await;
    broker.stop().await;
}

/// A salt that a user seems to have, and the rest of the challenge.
async fn challenge(broker: &TestBroker, user: &str) -> String {
    let client = Client::connect(broker.broker.addresses()[1]).await.unwrap();
    let begin = SaslHandshakeRequest { mechanism: SCRAM.name().into() };
    let _: SaslHandshakeResponse = client.call(&begin, 1).await.unwrap();
    let (_, first) = ScramClient::begin(ScramMechanism::Sha256, user, "any", "nonce");
    let request = SaslAuthenticateRequest { auth_bytes: first.into(), ..Default::default() };
    let reply: SaslAuthenticateResponse = client.call(&request, 2).await.unwrap();
    let text = String::from_utf8(reply.auth_bytes.to_vec()).unwrap();
    text.split_once(',').unwrap().1.to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn who_does_not_exist_is_asked_the_same_after_a_restart() {
    let broker = started(&[]).await;
    let asked = challenge(&broker, "nobody").await;
    assert_ne!(asked, challenge(&broker, "none").await);
    let files = broker.files.clone();
    broker.stop().await;
    let broker = TestBroker::start_with(&files, &SECURED).await;
    assert_eq!(challenge(&broker, "nobody").await, asked);
    broker.stop().await;
}

/// Logs in on a connection that may have done so before: how long that lasts.
async fn log_in_again(client: &Client, user: &str, password: &str) -> Result<i64, i16> {
    let begin = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    let begun: SaslHandshakeResponse = client.call(&begin, 1).await.unwrap();
    if begun.error_code != NONE {
        return Err(begun.error_code);
    }
    let credentials = PlainCredentials { user: user.to_owned(), password: password.to_owned() };
    let request = SaslAuthenticateRequest { auth_bytes: credentials.message().into(), ..Default::default() };
    let reply: SaslAuthenticateResponse = client.call(&request, 2).await.unwrap();
    if reply.error_code == NONE { Ok(reply.session_lifetime_ms) } else { Err(reply.error_code) }
}

async fn is_served(client: &Client) -> bool {
    client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_that_ends_has_to_be_made_anew_by_the_same_user() {
    const LIFETIME: Duration = Duration::from_millis(1500);
    let broker = started(&["connections.max.reauth.ms=1500"]).await;
    let address = broker.broker.addresses()[1];
    let client = Client::connect(address).await.unwrap();
    let begun = Instant::now();
    assert_eq!(log_in_again(&client, "bob", "builder").await, Ok(1500));
    let too_soon = Err(code(ErrorCode::IllegalSaslState));
    assert_eq!(log_in_again(&client, "bob", "builder").await, too_soon);
    until("it may log in again", || async { log_in_again(&client, "bob", "builder").await == Ok(1500) })
        .await;
    while begun.elapsed() < LIFETIME + LIFETIME / 10 {
        assert!(is_served(&client).await, "after {:?}", begun.elapsed());
    }
    tokio::time::timeout(DEADLINE, async { while is_served(&client).await {} }).await.in_time("it ends");
    assert!(begun.elapsed() > LIFETIME + Duration::from_secs(1), "{:?}", begun.elapsed());
    let client = Client::connect(address).await.unwrap();
    assert_eq!(log_in_again(&client, "bob", "builder").await, Ok(1500));
    let failed = Err(code(ErrorCode::SaslAuthenticationFailed));
    until("it may not become another", || async { log_in_again(&client, "tom", "builder").await == failed })
        .await;
    assert!(!is_served(&client).await, "whoever fails is out");
    broker.stop().await;
}
