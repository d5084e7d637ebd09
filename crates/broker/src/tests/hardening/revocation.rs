//! Access ends when a user is deleted, and a broker that may have missed a deletion restricts new connections.

use std::time::Duration;

use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
};
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::sasl::{PlainCredentials, SaslLogin, SaslMechanism, ScramClient, ScramMechanism};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::InTime as _;
use ottla_transport::client::{Client, ClientError, ClientOptions};

use super::logins::give_password;
use super::registry::{basic, http};
use super::rights::{allow, change_users, started};
use super::support::{DEADLINE, NONE, TestBroker, code, config, shell, until, versions_for};
use crate::startup::broker::Broker;

const PLAIN: SaslMechanism = SaslMechanism::Plain;
const SHA_256: SaslMechanism = SaslMechanism::Scram(ScramMechanism::Sha256);
const SHA_512: SaslMechanism = SaslMechanism::Scram(ScramMechanism::Sha512);
const USERS: [&str; 3] = [
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
    "ottla.first.users=SCRAM-SHA-256=[name=alice,password=x];SCRAM-SHA-256=[name=admin,password=x]",
    "connection.failed.authentication.delay.ms=0",
];

async fn log_in(broker: &TestBroker, mechanism: SaslMechanism, user: &str) -> Result<Client, ClientError> {
    let login = Some(SaslLogin { mechanism, user: user.to_owned(), password: "x".to_owned() });
    Client::connect_with(broker.broker.addresses()[1], ClientOptions { login, ..Default::default() }).await
}

async fn is_served(client: &Client) -> bool {
    client.call::<_, ApiVersionsResponse>(&versions_for("test", "1"), 3).await.is_ok()
}

/// Deletes the user's password for SCRAM-SHA-256.
async fn delete(client: &Client, user: &str) {
    let mechanism = ScramMechanism::Sha256.code();
    let deletions = vec![ScramCredentialDeletion { name: user.into(), mechanism, ..Default::default() }];
    let request = AlterUserScramCredentialsRequest { deletions, ..Default::default() };
    let response: AlterUserScramCredentialsResponse = client.call(&request, 0).await.unwrap();
    assert_eq!(response.results[0].error_code, NONE);
}

async fn handshake(client: &Client, mechanism: SaslMechanism) -> i16 {
    let request = SaslHandshakeRequest { mechanism: mechanism.name().into() };
    client.call::<_, SaslHandshakeResponse>(&request, 1).await.unwrap().error_code
}

async fn authenticate(client: &Client, message: Vec<u8>) -> SaslAuthenticateResponse {
    let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    client.call(&request, 1).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_password_closes_only_the_connections_that_logged_in_with_it() {
    let first_users = format!("{};SCRAM-SHA-512=[name=alice,password=x]", USERS[1]);
    let broker = started(&[USERS[0], &first_users]).await;
    broker.create("t", 1, &[]).await;
    allow(&broker, "alice", Operation::Read, ResourceType::Topic, "t").await;
    let connect = async |mechanism, user| log_in(&broker, mechanism, user).await.unwrap();
    let (idle, fetching) = (connect(SHA_256, "alice").await, connect(SHA_256, "alice").await);
    let others =
        [connect(SHA_512, "alice").await, connect(PLAIN, "alice").await, connect(SHA_256, "admin").await];

    give_password(&broker, "alice", "changed").await;
    assert!(is_served(&idle).await, "a changed password closes nothing");

    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let fetch =
        FetchRequest { max_wait_ms: 600_000, min_bytes: 1, session_epoch: -1, topics, ..Default::default() };
    let fetched = tokio::time::timeout(DEADLINE, fetching.call::<_, FetchResponse>(&fetch, 12));
    let (fetched, ()) = tokio::join!(fetched, async {
        delete(&broker.client, "alice").await;
        give_password(&broker, "alice", "x").await;
    });
    assert!(matches!(fetched.in_time("the end of the fetch"), Err(ClientError::Closed(_))));
    assert!(!is_served(&idle).await, "a new user of the same name does not inherit the connection");
    for client in &others {
        assert!(is_served(client).await);
    }

    // A client that deletes its own user still gets the response.
    delete(&others[2], "admin").await;
    until("the administrator's connection is closed", || async { !is_served(&others[2]).await }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_that_began_before_the_deletion_is_not_completed() {
    let broker = started(&USERS).await;
    let client = Client::connect(broker.broker.addresses()[1]).await.unwrap();
    assert_eq!(handshake(&client, SHA_256).await, NONE);
    let (_scram, first) = ScramClient::begin(ScramMechanism::Sha256, "alice", "x", "nonce");
    assert_eq!(authenticate(&client, first).await.error_code, NONE);
    delete(&broker.client, "alice").await;
    until("the connection is closed", || async { !is_served(&client).await }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_plain_user_at_run_time_closes_its_connections() {
    let broker = started(&USERS).await;
    let connect = async |mechanism, user| log_in(&broker, mechanism, user).await.unwrap();
    let (removed, by_scram) = (connect(PLAIN, "alice").await, connect(SHA_256, "alice").await);
    let changed = connect(PLAIN, "eve").await;
    assert_eq!(change_users(&broker, "M required user_eve=changed;").await.0, NONE);
    until("the connection is closed", || async { !is_served(&removed).await }).await;
    assert!(is_served(&by_scram).await && is_served(&changed).await);
    broker.stop().await;
}

/// A broker whose metadata is stale after three seconds without the `coordinator`. Its three listeners are for brokers, who log in, for users, and
/// for anonymous clients.
async fn broker_of(coordinator: &TestBroker) -> TestBroker {
    let jaas = "M required username=node password=x user_node=x user_admin=x user_alice=x;";
    let mut config = config(&[
        "log.dirs=/data",
        "node.id=2",
        "process.roles=broker",
        &format!("controller.quorum.bootstrap.servers={}", coordinator.coordinator().await),
        "broker.heartbeat.interval.ms=50",
        "listeners=NODES://127.0.0.1:0,USERS://127.0.0.1:0,OPEN://127.0.0.1:0",
        "listener.security.protocol.map=NODES:SASL_PLAINTEXT,USERS:SASL_PLAINTEXT,OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=NODES",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "sasl.enabled.mechanisms=PLAIN",
        &format!("listener.name.nodes.plain.sasl.jaas.config={jaas}"),
        &format!("listener.name.users.plain.sasl.jaas.config={jaas}"),
        "connections.max.reauth.ms=600000",
        "connection.failed.authentication.delay.ms=0",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
        "ottla.registry.listener=127.0.0.1:0",
    ]);
    config.metadata_age_max = Duration::from_secs(3);
    let (shell, files) = (shell(), FaultyFiles::new());
    let broker = Broker::start_on(config, shell.clone(), files.shared()).await.unwrap();
    let options = ClientOptions { login: Some(SaslLogin::plain("admin", "x")), ..Default::default() };
    let client = Client::connect_with(broker.addresses()[1], options).await.unwrap();
    TestBroker { broker, shell, client, files }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_stale_metadata_admits_only_super_users_and_nodes() {
    let coordinator = TestBroker::combined(1, "").await;
    let address = coordinator.coordinator().await;
    let broker = broker_of(&coordinator).await;
    allow(&broker, "node", Operation::ClusterAction, ResourceType::Cluster, "kafka-cluster").await;
    let anonymous = async || Client::connect(broker.broker.addresses()[2]).await.unwrap();
    let registry = async |user| http(&broker, "GET /subjects", &basic(user, "x"), "").await.0;
    let existing = [log_in(&broker, PLAIN, "alice").await.unwrap(), anonymous().await];
    assert!(is_served(&existing[1]).await);
    assert_eq!(registry("alice").await, 200);

    let files = coordinator.files.clone();
    coordinator.broker.stop_at_once().await;
    until("new connections are refused", || async { !is_served(&anonymous().await).await }).await;
    // This broker would not know a user who was created meanwhile, either.
    for user in ["alice", "unknown"] {
        let refused = log_in(&broker, PLAIN, user).await.map(drop);
        assert!(matches!(refused, Err(ClientError::Closed(_))), "{user}: {refused:?}");
        assert_eq!(registry(user).await, 503);
    }
    for user in ["admin", "node"] {
        assert!(is_served(&log_in(&broker, PLAIN, user).await.unwrap()).await, "{user}");
    }
    // The request is admitted, but without a controller the registry cannot tell whether its topic exists.
    assert_eq!(registry("admin").await, 500);

    // A reauthentication is refused within a second of the login.
    let too_early = code(ErrorCode::IllegalSaslState);
    until("a reauthentication", || async { handshake(&existing[0], PLAIN).await != too_early }).await;
    let credentials = PlainCredentials { user: "alice".to_owned(), password: "x".to_owned() };
    assert_eq!(authenticate(&existing[0], credentials.message()).await.error_code, NONE);
    assert!(is_served(&existing[0]).await && is_served(&existing[1]).await);

    let coordinator = TestBroker::start_with(
        &files,
        &[
            "log.dirs=/data",
            &format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{address}"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
        ],
    )
    .await;
    until("users are admitted again", || async { log_in(&broker, PLAIN, "alice").await.is_ok() }).await;
    broker.broker.stop_at_once().await;
    coordinator.broker.stop_at_once().await;
}
