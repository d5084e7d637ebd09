//! Logins by OAUTHBEARER, with an identity provider on loopback.

use std::process::Command;
use std::time::{Duration, Instant};

use ottla_client_sdk::{Client, Error, OAuthLogin, Position, Record};
use ottla_integration_tests::broker::{built, free_port};
use ottla_integration_tests::identity_provider::{CLIENT_ID, ISSUER, IdentityProvider, SECRET};
use ottla_integration_tests::{Broker, BrokerOptions, clients};
use ottla_test_support::{InTime as _, TimedOut};
use tempfile::TempDir;
use tokio::time::timeout;

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";
const DEADLINE: Duration = Duration::from_secs(60);

/// A broker with the settings of one of Kafka, which gets its keys over TLS.
struct Secured {
    broker: Broker,
    address: String,
    /// The provider's certificate.
    ca: String,
    directory: TempDir,
}

impl Secured {
    fn start(provider: &IdentityProvider) -> Secured {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ca = write(&directory, "ca.pem", &provider.certificate);
        let [open, secured] = [(); 2].map(|()| free_port());
        let own = |key: &str| format!("listener.name.sasl_plaintext.oauthbearer.sasl.{key}");
        let jaas = format!(
            "{PACKAGE}.OAuthBearerLoginModule required ssl.truststore.type=PEM ssl.truststore.location=\"{ca}\";"
        );
        let broker = BrokerOptions::default()
            .port(open)
            .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}"))
            .set("sasl.enabled.mechanisms", "OAUTHBEARER")
            .set(&own("jaas.config"), jaas)
            .set(
                &own("server.callback.handler.class"),
                format!("{PACKAGE}.OAuthBearerValidatorCallbackHandler"),
            )
            .set(&own("oauthbearer.jwks.endpoint.url"), provider.url("https", "moved"))
            .set("sasl.oauthbearer.expected.issuer", ISSUER)
            .set("sasl.oauthbearer.expected.audience", "kafka")
            .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .set("super.users", format!("User:ANONYMOUS;User:{CLIENT_ID}"))
            .set("group.initial.rebalance.delay.ms", 0)
            .set("num.partitions", 1)
            .start();
        Secured { broker, address: format!("127.0.0.1:{secured}"), ca, directory }
    }

    /// The exit code of `ottla topic list`, and all that it says.
    fn ottla(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (Option<i32>, String) {
        let mut command = Command::new(built("ottla"));
        command.args(["topic", "list", "--timeout", "60s", "--bootstrap", &self.address]).args(arguments);
        command.env("OTTLA_CONFIG", "/dev/null").envs(variables.iter().copied());
        let output = command.output().expect("cargo build -p ottla makes it");
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    async fn connect(&self, login: OAuthLogin) -> Result<Client, Error> {
        Client::options(&self.address).oauth(login).connect().await
    }

    fn logs_no_token(&self, provider: &IdentityProvider) {
        let log = self.broker.log_text();
        let tokens = provider.state().granted.clone();
        assert!(!tokens.iter().flat_map(|token| token.split('.')).any(|part| log.contains(part)), "{log}");
        assert!(!log.contains("protects nothing"), "{log}");
    }
}

fn write(directory: &TempDir, name: &str, text: &str) -> String {
    let path = directory.path().join(name).display().to_string();
    std::fs::write(&path, text).expect("a file");
    path
}

#[test]
fn clients_log_in_with_tokens_of_an_identity_provider() {
    let provider = IdentityProvider::start();
    let secured = Secured::start(&provider);
    let (plain, encrypted) = (provider.url("http", "token"), provider.url("https", "token"));
    let jaas = |scope: &str| {
        let trust = format!("ssl.truststore.type=PEM ssl.truststore.location=\"{}\"", secured.ca);
        format!(
            "{PACKAGE}.OAuthBearerLoginModule required clientId=\"{CLIENT_ID}\" clientSecret=\"{SECRET}\" scope={scope} {trust};"
        )
    };
    let (ours, others, handler) =
        (jaas("kafka"), jaas("mail"), format!("{PACKAGE}.OAuthBearerLoginCallbackHandler"));
    let [right, wrong] = [&ours, &others].map(|jaas| {
        [
            ("bootstrap.servers", secured.address.as_str()),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.jaas.config", jaas),
            ("sasl.login.callback.handler.class", &handler),
            ("sasl.oauthbearer.token.endpoint.url", &encrypted),
        ]
    });
    let mut tries = clients::JavaTries::default();
    tries.allow_url(&encrypted);
    tries.add("tokens-java", &right, "ok");
    tries.add(
        "tokens-java",
        &wrong,
        "SaslAuthenticationException: Authentication failed: invalid_token: its audience",
    );
    tries.run();

    let file = |name, text: &str| write(&secured.directory, name, text);
    let javas = file("java.properties", &right.map(|(key, value)| format!("{key}={value}\n")).concat());
    let token = provider.state().grant("kafka");
    let token_file = file("token", &format!("\u{feff}{token}\r\n\r\n"));
    let client = ["--oauth-endpoint", &encrypted, "--oauth-client-id", CLIENT_ID, "--oauth-scope", "kafka"];
    let trusting = [&client[..], &["--oauth-ca", &secured.ca]].concat();
    let moved = provider.url("http", "moved");
    let secret = [("OTTLA_OAUTH_SECRET", SECRET)];
    for (arguments, variables, code, expected) in [
        (&["--command-config", &javas][..], &[][..], 0, "tokens-java"),
        (&trusting, &secret, 0, "tokens-java"),
        (&["--oauth-token-file", &token_file], &[], 0, "tokens-java"),
        (&[], &[("OTTLA_OAUTH_TOKEN", &token)], 0, "tokens-java"),
        (&[], &[], 5, "requires a login by OAUTHBEARER"),
        (&trusting, &[], 2, "set OTTLA_OAUTH_SECRET"),
        (&trusting, &[("OTTLA_OAUTH_SECRET", "gue55ed")], 5, "401 Unauthorized (invalid_client)"),
        (&client, &secret, 5, "certificate"),
        (&["--oauth-endpoint", &moved, "--oauth-client-id", CLIENT_ID], &secret, 5, "307 Temporary Redirect"),
        (
            &["--oauth-endpoint", &plain, "--oauth-client-id", CLIENT_ID],
            &secret,
            5,
            "invalid_token: its audience",
        ),
    ] {
        let (exit, said) = secured.ottla(arguments, variables);
        assert!(exit == Some(code) && said.contains(expected), "{arguments:?}: {exit:?}: {said}");
        assert!(![SECRET, "gue55ed", "Basic", "eyJ"].iter().any(|secret| said.contains(secret)), "{said}");
    }

    provider.state().lifetime_s = 5;
    let said = clients::python("tokens.py", &[&secured.address, &plain, CLIENT_ID, SECRET]);
    assert!(said.ends_with("all checks hold\n"), "{said}");
    secured.logs_no_token(&provider);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_crate_outlives_its_tokens_the_providers_keys_and_an_outage() {
    const LIFETIME_S: u64 = 5;
    let provider = IdentityProvider::start();
    provider.state().is_down = true;
    let mut secured = Secured::start(&provider);
    let login = OAuthLogin::client_credentials(&provider.url("https", "token"), CLIENT_ID, SECRET);
    let login = login.scope("kafka").authorities(&secured.ca);
    let options = Client::options(&secured.address).oauth(login.clone());
    let error = options.call_max(Duration::from_secs(1)).connect().await.unwrap_err();
    assert!(error.is_retriable(), "{error}");

    (provider.state().is_down, provider.state().lifetime_s) = (false, LIFETIME_S);
    let client = secured.connect(login).await.unwrap();
    let producer = client.producer().start().await.unwrap();
    let mut consumer = client.consumer().start().unwrap();
    let (began, mut offset) = (Instant::now(), 0);
    while began.elapsed().as_secs() <= LIFETIME_S || provider.state().granted.len() < 3 {
        producer.send(Record::to("kept").value("v")).await.unwrap().await.unwrap();
        if offset == 0 {
            consumer.assign_topic("kept", Position::Beginning).await.unwrap();
        }
        assert_eq!(
            timeout(DEADLINE, consumer.recv()).await.in_time("none is lost").unwrap().offset(),
            offset
        );
        TimedOut::check(began + DEADLINE, "the token is not renewed");
        offset += 1;
    }
    producer.close().await.unwrap();
    drop(consumer);
    assert!(
        provider.state().granted.len() as u64 <= 2 + began.elapsed().as_secs() / 2,
        "connections share a token"
    );

    provider.state().lifetime_s = 3600;
    let old = OAuthLogin::token(provider.state().grant("kafka"));
    provider.rotate();
    let new = OAuthLogin::token(provider.state().grant("kafka"));
    secured.connect(new.clone()).await.unwrap();
    let error = secured.connect(old.clone()).await.unwrap_err();
    assert!(matches!(&error, Error::Login { reason, .. } if reason.contains("has no key")), "{error}");

    provider.state().is_down = true;
    let failures = || secured.broker.log_text().matches("cannot fetch the keys").count();
    let (before, began) = (failures(), Instant::now());
    while failures() == before {
        let options = Client::options(&secured.address).oauth(old.clone());
        assert!(options.call_max(Duration::from_secs(1)).connect().await.unwrap_err().is_retriable());
        TimedOut::check(began + DEADLINE, "the provider is not asked");
    }
    secured.connect(new).await.unwrap();
    secured.logs_no_token(&provider);

    // A request for keys hangs while this is held.
    let _silent = provider.state();
    secured.broker.restart();
    assert!(secured.broker.stop().success());
}
