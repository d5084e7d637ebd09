//! Authentication by GSSAPI, with tickets that the tests make themselves.

use std::time::{Duration, SystemTime};

use ottla_broker_clients::metrics::exposition;
use ottla_kerberos::testing::{Login, SERVICE, keytab};
use ottla_process::login_backoff::LOGIN_FAILURES_FREE;
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;
use ottla_transport::server::ConnectionInfo;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::tests::hardening::support::{NONE, TestBroker, until};
use crate::tests::hardening::{audit, errors};

const CLOSED: &str = "the connection was closed";

fn jaas(file: &NamedTempFile) -> String {
    let options = format!("keyTab=\"{}\" principal=\"{SERVICE}\"", file.path().display());
    format!("listener.name.sasl_plaintext.gssapi.sasl.jaas.config=M required {options};")
}

async fn started() -> (TestBroker, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, keytab(&[1])).unwrap();
    let settings = [
        "log.dirs=/data",
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=GSSAPI,PLAIN",
        &jaas(&file),
        "sasl.kerberos.principal.to.local.rules=RULE:[1:$1@$0](.*@HOME)s/@.*//",
        "connections.max.reauth.ms=60000",
        audit::ENABLE,
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=node password=x user_node=x;",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "connection.failed.authentication.delay.ms=0",
    ];
    (TestBroker::start_with(&FaultyFiles::new(), &settings).await, file)
}

fn login(client: &'static str) -> Login {
    Login::new(client, SystemTime::UNIX_EPOCH.elapsed().unwrap())
}

struct Connection(Client);

impl Connection {
    async fn to(broker: &TestBroker) -> Self {
        Self(Client::connect(broker.broker.addresses()[1]).await.unwrap())
    }

    async fn send(&self, message: Vec<u8>) -> Result<SaslAuthenticateResponse, String> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        let response: SaslAuthenticateResponse = self.0.call(&request, 2).await.map_err(|_| CLOSED)?;
        response.error_message.clone().map_or(Ok(response), |why| Err(why.into()))
    }

    async fn begin(&self, first: Vec<u8>) -> Result<SaslAuthenticateResponse, String> {
        let request = SaslHandshakeRequest { mechanism: "GSSAPI".into() };
        let handshake = || self.0.call::<_, SaslHandshakeResponse>(&request, 1);
        until("the handshake is accepted", || async { handshake().await.unwrap().error_code == NONE }).await;
        self.send(first).await
    }

    /// The session's lifetime in milliseconds.
    async fn log_in(&self, login: Login) -> Result<i64, String> {
        let mut response = self.begin(login.first()).await?;
        for message in login.rest(&response.auth_bytes) {
            response = self.send(message).await?;
        }
        Ok(response.session_lifetime_ms)
    }

    async fn is_served(&self) -> bool {
        self.0.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_ok()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reauthenticates_only_as_the_same_user() {
    let (broker, _file) = started().await;
    let client = Connection::to(&broker).await;
    assert_eq!(client.log_in(Login { authorization_bytes: 48_000, ..login("ann@HOME") }).await, Ok(60_000));
    assert_eq!(client.log_in(Login { is_mutual: true, ..login("ann@HOME") }).await, Ok(60_000));
    assert!(client.is_served().await);
    assert!(client.log_in(login("ben@HOME")).await.is_err());
    assert!(!client.is_served().await);
    let events = audit::events(&broker).await;
    for (kind, name) in [("authenticated", "ann@HOME"), ("authentication_failed", "ben@HOME")] {
        assert!(events.iter().any(|it| it["event"] == kind && it["unmapped_name"] == name), "{events:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_are_explained_to_the_client_and_recorded() {
    let (broker, _file) = started().await;
    let (ann, unfinished) = (login("ann@HOME"), Connection::to(&broker).await);
    let used = ann.first();
    assert!(unfinished.begin(used.clone()).await.is_ok() && !unfinished.is_served().await);
    let behind = |seconds| Login { time: ann.time - Duration::from_secs(seconds), ..ann.clone() }.first();
    for (first, cause) in [
        (used, "replay"),
        (behind(600), "clock skew"),
        (login("node@HOME").first(), "reserved"),
        (login("ANONYMOUS@HOME").first(), "reserved"),
        (login("ann@AWAY").first(), "unmapped principal"),
        (Login { service: "kafka/db2@EXAMPLE.TEST", key: 7, ..ann.clone() }.first(), "wrong host"),
    ] {
        let client = Connection::to(&broker).await;
        let refusal = client.begin(first).await.unwrap_err();
        assert!(refusal.contains(cause) && !client.is_served().await, "{refusal}");
        let recorded = errors::all(&broker.client).await;
        assert!(recorded.iter().any(|it| it.reason.starts_with("GSSAPI: ") && it.reason.contains(cause)));
    }
    let recorded = errors::all(&broker.client).await;
    assert!(recorded.iter().any(|it| it.reason.contains("unmapped principal")), "a later cause replaced it");
    let older_than_the_broker = Connection::to(&broker).await.begin(behind(150)).await;
    assert_eq!(older_than_the_broker.unwrap_err(), CLOSED, "the client should retry");
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_failures_delay_only_the_logins_of_that_user() {
    let (broker, _file) = started().await;
    // Unlike the direct calls below, a connection waits until the keytab is loaded.
    Connection::to(&broker).await.log_in(login("ann@HOME")).await.unwrap();
    let (state, address) = (broker.broker.state(), broker.broker.addresses()[1]);
    let (authentication, mut id) = (&state.authentication, 1000);
    let mut present = |login: Login| {
        id += 1;
        let connection = ConnectionInfo::new(id, address, address, "SASL_PLAINTEXT".into());
        authentication.begin(&connection, "GSSAPI", false).unwrap();
        authentication.handle_message(&connection, &login.first(), &state.image()).map(|_| connection)
    };
    let ann = login("ann@HOME");
    for _ in 0..=LOGIN_FAILURES_FREE {
        let (_, why) =
            present(Login { time: ann.time - Duration::from_secs(600), ..ann.clone() }).unwrap_err();
        assert!(why.contains("clock skew"), "{why}");
    }
    let are_delayed = ["ann@HOME", "ben@HOME"].map(|name| {
        let connection = present(login(name)).unwrap();
        (0..10).any(|_| !authentication.login_delay(&connection, b"the last message").unwrap().is_zero())
    });
    assert_eq!(are_delayed, [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_keytab_is_used_at_once_unless_it_is_damaged() {
    let (broker, file) = started().await;
    let with_key = async |key: u8| {
        Connection::to(&broker).await.log_in(Login { key, key_version: key, ..login("ann@HOME") }).await
    };
    assert!(with_key(2).await.unwrap_err().contains("wrong key version"));
    std::fs::write(&file, keytab(&[1, 2])).unwrap();
    assert!(with_key(2).await.is_ok() && with_key(1).await.is_ok());

    std::fs::write(&file, &keytab(&[3])[..20]).unwrap();
    assert_eq!(with_key(3).await.unwrap_err(), CLOSED, "the client should retry");
    assert!(with_key(2).await.is_ok());

    std::fs::write(&file, keytab(&[3])).unwrap();
    assert!(with_key(3).await.is_ok());
    assert!(with_key(2).await.unwrap_err().contains("wrong key version"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_keytab_is_reported_until_it_is_restored() {
    let (broker, file) = started().await;
    let path = file.path().display().to_string();
    let series = format!("ottla_sasl_keys_unusable{{source=\"{path}\"}} 1");
    let reports = async || {
        // A ticket for an unknown key makes the broker read the file immediately.
        let unknown = Login { key: 9, key_version: 9, ..login("ann@HOME") };
        Connection::to(&broker).await.log_in(unknown).await.unwrap_err();
        let request = ExplainBrokerRequest { include_problems: true, ..Default::default() };
        let response: ExplainBrokerResponse = broker.client.call(&request, 0).await.unwrap();
        let has_warning = response.warnings.iter().any(|it| it.text.contains(path.as_str()));
        [has_warning, exposition::text(&broker.shell.metrics).contains(&series)]
    };
    std::fs::remove_file(&file).unwrap();
    until("the keytab is reported", || async { reports().await == [true; 2] }).await;
    std::fs::write(&file, keytab(&[1])).unwrap();
    until("the reports end", || async { reports().await == [false; 2] }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_handshake_version_0_the_last_token_gets_no_response() {
    let (broker, _file) = started().await;
    let (mut input, mut output) =
        tokio::net::TcpStream::connect(broker.broker.addresses()[1]).await.unwrap().into_split();
    let mut exchange = async |frames: &[&[u8]]| {
        for frame in frames {
            output.write_all(&[&(frame.len() as u32).to_be_bytes()[..], frame].concat()).await.unwrap();
        }
        let mut response = vec![0; input.read_u32().await.unwrap() as usize];
        input.read_exact(&mut response).await.unwrap();
        response
    };
    let (handshake, metadata) =
        (b"\0\x11\0\0\0\0\0\x01\0\0\0\x06GSSAPI", b"\0\x03\0\x01\0\0\0\x02\0\0\0\0\0\0");
    let login = Login { is_mutual: true, ..login("ann@HOME") };
    exchange(&[handshake]).await;
    let rest = login.rest(&exchange(&[&login.first()]).await);
    exchange(&[&rest[0]]).await;
    assert!(exchange(&[&rest[1], metadata]).await.starts_with(&[0, 0, 0, 2]), "the correlation id");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unusable_keytab_or_rule_stops_the_start() {
    let file = NamedTempFile::new().unwrap();
    for (rule, why) in [("DEFAULT", "it is not a keytab"), ("RULE:x", "invalid rule")] {
        let rules = format!("sasl.kerberos.principal.to.local.rules={rule}");
        let settings = ["listeners=SASL_PLAINTEXT://127.0.0.1:0", &jaas(&file), &rules];
        let refusal = TestBroker::refusal(&FaultyFiles::new(), &settings).await;
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[test]
fn a_token_without_a_handshake_is_recognized() {
    for authorization_bytes in [0, 70_000] {
        let token = Login { authorization_bytes, ..login("ann@HOME") }.first();
        let reason = ottla_broker_records::api::dispatch::key_and_version(&token.into()).unwrap_err();
        assert!(reason.contains("without a SASL handshake"), "{reason}");
    }
}
