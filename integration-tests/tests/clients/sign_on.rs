//! Sign-on to the console in Chromium, at npm's `oidc-provider`. Both servers use TLS with a private CA.

use std::fs;
use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::{Broker, BrokerOptions, cli, clients};
use ottla_test_support::InTime as _;
use serde_json::Value;

use crate::tls::CertificateFiles;

/// For the start of the provider, and for each step of the script.
const LINE_MAX: Duration = Duration::from_secs(180);
/// These two are also in `provider.mjs`.
const AUDIENCE: &str = "urn:ottla:kafka";
const CLIENT_SECRET: &str = "secret-of-the-console";

fn start_provider(port: u16, key_store: &str, console: &str, events: &str) -> Program {
    let installed = clients::root().join(".venv/oidc-provider");
    let mut command = Command::new(installed.join("node"));
    command.env_clear().arg(installed.join("provider.mjs"));
    command.args([&port.to_string(), key_store, &format!("{console}auth/callback"), events]);
    let provider = Program::start(&mut command);
    provider.lines.recv_timeout(LINE_MAX).in_time("the start of the provider");
    provider
}

/// A broker with a listener for the test, which needs no authentication, and one that accepts the provider's tokens.
fn accepting_tokens(issuer: &str, ca: &str) -> BrokerOptions {
    let [open, secured] = [free_port(), free_port()];
    let jaas = format!("OAuthBearerLoginModule required ssl.truststore.location=\"{ca}\";");
    BrokerOptions::default()
        .port(open)
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}"))
        .set("sasl.enabled.mechanisms", "OAUTHBEARER")
        .set("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", jaas)
        .set("sasl.oauthbearer.jwks.endpoint.url", format!("{issuer}/jwks"))
        .set("sasl.oauthbearer.expected.issuer", issuer)
        .set("sasl.oauthbearer.expected.audience", AUDIENCE)
        // Otherwise an expired token would still be accepted.
        .set("sasl.oauthbearer.clock.skew.seconds", 0)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
}

fn logs_no_secret(broker: &Broker, events: &str) {
    let log = broker.log_text();
    assert!(!log.contains(CLIENT_SECRET), "the client secret is in the log");
    for line in fs::read_to_string(events).expect("the provider's events").lines() {
        let grant: Value = serde_json::from_str(line).expect("a line of JSON");
        for kind in ["access_token", "id_token", "refresh_token"] {
            let token = grant[kind].as_str().unwrap_or_else(|| panic!("no {kind} in {line}"));
            assert!(!token.split('.').any(|part| log.contains(part)), "the {kind} is in the log: {token}");
        }
    }
}

#[test]
fn a_visitor_signs_on_and_follows_a_topic_beyond_the_expiry_of_the_token() {
    let files = CertificateFiles::new();
    let key_store = files.store("server.pem", &files.authority.host(&["localhost", "127.0.0.1"]));
    let (ca, events) = (files.path("ca.pem"), files.path("events.jsonl"));
    let [provider_port, console_port] = [free_port(), free_port()];
    let issuer = format!("https://127.0.0.1:{provider_port}");
    let console = format!("https://localhost:{console_port}/");

    let _provider = start_provider(provider_port, &key_store, &console, &events);
    let mut broker = accepting_tokens(&issuer, &ca)
        .environment("RUST_LOG", "debug")
        .set("ottla.console.listener", "SASL_PLAINTEXT")
        .set("ottla.console.http.listener", format!("https://127.0.0.1:{console_port}"))
        .set("ottla.http.ssl.keystore.location", &key_store)
        .set("ottla.console.url", &console)
        .set("ottla.console.oidc.issuer.url", &issuer)
        .set("ottla.console.oidc.client.id", "console")
        .set("ottla.console.oidc.client.secret", CLIENT_SECRET)
        .set("ottla.console.oidc.audience", AUDIENCE)
        .set("ottla.console.oidc.ssl.truststore.location", &ca)
        .start();
    for topic in ["news", "salaries"] {
        cli::said(&broker, &["topic", "create", topic, "--partitions", "1"]);
    }
    cli::said(&broker, &["acl", "add", "alice", "--allow", "read", "--topic", "news"]);

    let mut script = clients::python_command("sign_on.py");
    script.args([&broker.bootstrap(), &console, &issuer, &key_store, &events]);
    let mut script = Program::start(&mut script);
    let mut steps = Vec::new();
    while let Ok(step) = script.lines.recv_timeout(LINE_MAX) {
        if step == "restart the broker" {
            broker.restart();
            script.write_line("restarted");
        }
        steps.push(step);
    }
    assert_eq!(steps.last().map(String::as_str), Some("all checks hold"), "{steps:#?}");
    logs_no_secret(&broker, &events);
    let errors = cli::said(&broker, &["errors"]);
    assert!(!errors.contains("CLUSTER_AUTHORIZATION_FAILED"), "the console has caused denials:\n{errors}");
}
