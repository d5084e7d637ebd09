//! Logins by OAUTHBEARER, with keys in a file.

use std::time::Duration;

use ottla_broker_services::security::signer::{Signer, now_s};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::{Client, ClientError};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::tests::hardening::support::{NONE, TestBroker, code, until};

/// Brokers log in on the same listener.
async fn started(keys: &NamedTempFile, overrides: &[&str]) -> TestBroker {
    let settings = [
        "log.dirs=/data",
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=broker password=x user_broker=x;",
        "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.path().display()),
        "sasl.oauthbearer.expected.issuer=idp",
        "sasl.oauthbearer.expected.audience=kafka",
        "connection.failed.authentication.delay.ms=0",
    ];
    TestBroker::start_with(&FaultyFiles::new(), &[&settings, overrides].concat()).await
}

pub fn publish(keys: &NamedTempFile, signer: &Signer) {
    std::fs::write(keys, json!({"keys": [signer.jwk()]}).to_string()).unwrap();
}

pub async fn connect(broker: &TestBroker) -> Client {
    Client::connect(broker.broker.addresses()[1]).await.unwrap()
}

/// False if the connection may not log in now.
async fn begin(client: &Client) -> bool {
    let request = SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() };
    client.call::<_, SaslHandshakeResponse>(&request, 1).await.unwrap().error_code == NONE
}

async fn send(client: &Client, message: &str) -> Result<SaslAuthenticateResponse, ClientError> {
    let request = SaslAuthenticateRequest { auth_bytes: message.to_owned().into(), ..Default::default() };
    client.call(&request, 2).await
}

fn message(id: &str, token: &str) -> String {
    format!("n,{id},\x01auth=Bearer {token}\x01traceId=7\x01\x01")
}

/// Logs in, also again: how long that lasts, or the broker's words.
pub async fn log_in(client: &Client, id: &str, token: &str) -> Result<Duration, String> {
    until("it may log in", || begin(client)).await;
    let mut reply = send(client, &message(id, token)).await.map_err(|_| "closed")?;
    if !reply.auth_bytes.is_empty() {
        reply = send(client, "\x01").await.unwrap();
    }
    match reply.error_message {
        None => Ok(Duration::from_millis(reply.session_lifetime_ms.try_into().unwrap())),
        Some(why) => Err(why.into()),
    }
}

async fn outcome(broker: &TestBroker, id: &str, token: &str) -> String {
    log_in(&connect(broker).await, id, token).await.err().unwrap_or_else(|| "let in".to_owned())
}

async fn is_served(client: &Client) -> bool {
    client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_lets_in_its_user_and_nobody_else() {
    let (keys, signer) = (NamedTempFile::new().unwrap(), Signer::new("one"));
    publish(&keys, &signer);
    let broker =
        started(&keys, &["listener.name.sasl_plaintext.oauthbearer.connections.max.reauth.ms=60000"]).await;
    let large = signer.token(json!({"groups": vec!["a group with a long name"; 1500]}));
    let client = connect(&broker).await;
    assert_eq!(log_in(&client, "a=alice", &large).await, Ok(Duration::from_secs(60)));
    assert!(large.len() > 50_000 && is_served(&client).await);
    assert!(outcome(&broker, "a=root", &large).await.contains("an authorization id other than"));
    for name in ["broker", "ANONYMOUS"] {
        assert!(
            outcome(&broker, "", &signer.token(json!({"sub": name}))).await.contains("reserved"),
            "{name}"
        );
    }

    let expired = message("", &signer.token(json!({"exp": 1})));
    for next in ["\x01", &message("", &large)] {
        let client = connect(&broker).await;
        assert!(begin(&client).await);
        let challenge = send(&client, &expired).await.unwrap();
        assert_eq!(
            (challenge.error_code, &challenge.auth_bytes[..]),
            (NONE, &br#"{"status":"invalid_token"}"#[..])
        );
        let failed = send(&client, next).await.unwrap();
        assert_eq!(failed.error_code, code(ErrorCode::SaslAuthenticationFailed));
        assert_eq!(
            failed.error_message.as_deref(),
            Some("Authentication failed: invalid_token: it has expired")
        );
        assert!(!is_served(&client).await);
    }

    for prefix in ["", "listener.name.sasl_plaintext.", "listener.name.sasl_plaintext.oauthbearer."] {
        let name = format!("{prefix}sasl.oauthbearer.jwks.endpoint.url").into();
        let configs = vec![AlterableConfig { name, value: Some("file:/mine".into()), ..Default::default() }];
        let resource = AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configs,
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let altered: IncrementalAlterConfigsResponse = broker.client.call(&request, 1).await.unwrap();
        assert_ne!(altered.responses[0].error_code, NONE, "{prefix}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_its_token_unless_its_user_shows_another() {
    let (keys, signer) = (NamedTempFile::new().unwrap(), Signer::new("one"));
    publish(&keys, &signer);
    let broker = started(&keys, &[]).await;
    let [renewed, changed, ending] = [connect(&broker).await, connect(&broker).await, connect(&broker).await];
    let short = signer.token(json!({"exp": now_s() + 3}));
    for client in [&renewed, &ending] {
        assert!((1..=3).contains(&log_in(client, "", &short).await.unwrap().as_secs()));
    }
    log_in(&changed, "", &signer.token(json!({}))).await.unwrap();
    assert!(log_in(&renewed, "", &signer.token(json!({}))).await.unwrap().as_secs() > 3000);
    assert!(log_in(&changed, "", &signer.token(json!({"sub": "bob"}))).await.is_err());
    assert!(!is_served(&changed).await, "whoever fails is out");
    until("the session ends", || async { !is_served(&ending).await }).await;
    assert!(is_served(&renewed).await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_for_tokens_are_fetched_when_needed_and_kept_meanwhile() {
    let keys = NamedTempFile::new().unwrap();
    std::fs::write(&keys, r#"{"keys":[]}"#).unwrap();
    let [old, new, unknown] = ["old", "new", "unknown"].map(Signer::new);
    let broker = started(&keys, &["sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=200"]).await;
    let of = async |signer: &Signer| outcome(&broker, "", &signer.token(json!({}))).await;
    assert_eq!(of(&old).await, "closed", "there are no keys yet");
    publish(&keys, &old);
    until("there are keys", || async { of(&old).await == "let in" }).await;
    std::fs::write(&keys, "<html>").unwrap();
    assert_eq!((of(&unknown).await, of(&old).await), ("closed".into(), "let in".into()));
    let unusable_count = || broker.broker.state().authentication.unusable_keys().len();
    until("the file is reported", || async { unusable_count() == 1 }).await;
    publish(&keys, &new);
    until("the new key counts", || async { of(&new).await == "let in" }).await;
    assert_eq!(unusable_count(), 0);
    until("the old one does not", || async { of(&old).await.contains("has no key") }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_keys_that_cannot_be_read_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("pem"), "-----BEGIN PUBLIC KEY-----").unwrap();
    for (name, why) in
        [("none", "No such file"), ("", "not a regular file"), ("pem", "not a JSON Web Key Set")]
    {
        let path = directory.path().join(name).display().to_string();
        let settings = [
            "listeners=SASL_PLAINTEXT://127.0.0.1:0",
            "sasl.enabled.mechanisms=OAUTHBEARER",
            &format!("sasl.oauthbearer.jwks.endpoint.url=file:{path}"),
            "sasl.oauthbearer.expected.issuer=idp",
            "sasl.oauthbearer.expected.audience=kafka",
        ];
        let refusal = TestBroker::refusal(&FaultyFiles::new(), &settings).await;
        assert!(refusal.contains(&path) && refusal.contains(why), "{refusal}");
    }
}
