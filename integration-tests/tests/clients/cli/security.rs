//! Users, access control entries and logins on the command line.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use ottla_integration_tests::broker::{built, free_port};
use ottla_integration_tests::cli::text;
use ottla_integration_tests::{Broker, BrokerOptions};
use serde_json::{Value, json};

use crate::tls::CertificateFiles;

const PLAIN_USERS: &str = "PlainLoginModule required user_carol=\"from the file\";";

/// A broker with an open listener, and one that requires logins.
struct SecuredBroker {
    broker: Broker,
    secured: String,
}

impl SecuredBroker {
    fn start() -> SecuredBroker {
        let (open, secured) = (free_port(), free_port());
        let listeners = format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}");
        let broker = BrokerOptions::default()
            .port(open)
            .set("listeners", listeners)
            .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
            .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", PLAIN_USERS)
            .start();
        SecuredBroker { broker, secured: format!("127.0.0.1:{secured}") }
    }

    /// Runs a command at the open listener.
    fn open(&self, arguments: &[&str]) -> Output {
        run(&self.broker.bootstrap(), arguments, &[])
    }

    /// Runs a command at the listener that requires logins.
    fn secured(&self, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
        run(&self.secured, arguments, environment)
    }
}

fn run(bootstrap: &str, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(built("ottla"));
    command.args(arguments).stdin(Stdio::null());
    if !arguments.contains(&"--output") {
        command.args(["--output", "json"]);
    }
    command.env("OTTLA_BOOTSTRAP", bootstrap).env("OTTLA_CONFIG", "/dev/null").envs(environment.to_vec());
    command.output().expect("cargo build -p ottla makes it")
}

#[track_caller]
fn rows(output: &Output) -> Vec<Value> {
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[track_caller]
fn refused(output: &Output, code: i32, why: &str) {
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(stderr.contains(why), "{stderr}");
}

fn file(directory: &Path, name: &str, content: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, content).expect("a file");
    path.to_str().expect("a path").to_owned()
}

#[test]
fn users_are_made_log_in_and_go() {
    let cluster = SecuredBroker::start();
    let directory = tempfile::tempdir().expect("a directory");
    let first = file(directory.path(), "first", "wonder, land=\n");
    let second = file(directory.path(), "second", "looking glass");
    let made = rows(&cluster.open(&["user", "create", "alice", "--new-password-file", &first]));
    assert_eq!(made[0]["mechanisms"], json!(["SCRAM-SHA-256", "SCRAM-SHA-512"]));
    refused(&cluster.open(&["user", "create", "alice", "--new-password-file", &first]), 2, "user password");
    assert_eq!(rows(&cluster.open(&["user", "list"]))[0]["user"], "alice");

    let as_alice = ["health", "--user", "alice", "--password-file", &first];
    for mechanism in ["scram-sha-256", "scram-sha-512"] {
        rows(&cluster.secured(&[&as_alice[..], &["--mechanism", mechanism]].concat(), &[]));
    }
    rows(&cluster.secured(&["health"], &[("OTTLA_USER", "alice"), ("OTTLA_PASSWORD", "wonder, land=")]));
    let plain = ["health", "--user", "carol", "--mechanism", "plain"];
    rows(&cluster.secured(&plain, &[("OTTLA_PASSWORD", "from the file")]));

    rows(&cluster.open(&["user", "password", "alice", "--new-password-file", &second]));
    let output = cluster.secured(&as_alice, &[]);
    refused(&output, 5, "cannot log in as alice");
    assert!(!text(&output.stderr).contains("wonder"));
    rows(&cluster.secured(&["health", "--user", "alice", "--password-file", &second], &[]));
    rows(&cluster.open(&["user", "delete", "alice"]));
    refused(&cluster.secured(&["health", "--user", "alice", "--password-file", &second], &[]), 5, "alice");
    refused(&cluster.open(&["user", "delete", "alice"]), 3, "`ottla user list` shows all users");

    rows(&cluster.open(&["config", "set", "broker", "all", "log.retention.ms=259200000"]));
    let log = cluster.broker.log_text();
    for told in [
        r#"api="AlterUserScramCredentials" changes="\"alice\" gets SCRAM-SHA-256""#,
        r#"api="AlterUserScramCredentials" changes="\"alice\" loses SCRAM-SHA-512""#,
        r#"api="IncrementalAlterConfigs" changes="broker \"\": log.retention.ms=259200000""#,
    ] {
        let told = format!(r#"audit: a change was made principal="User:ANONYMOUS" host="127.0.0.1" {told}"#);
        assert!(log.contains(&told), "the log lacks {told}");
    }
}

#[test]
fn whoever_does_not_log_in_is_told_to() {
    let cluster = SecuredBroker::start();
    refused(&cluster.secured(&["health"], &[]), 5, "the listener requires a login by PLAIN or SCRAM-SHA-256");
    refused(&cluster.secured(&["health"], &[]), 5, "use --user NAME");
    refused(&cluster.secured(&["health", "--user", "alice"], &[]), 2, "set OTTLA_PASSWORD");
}

#[test]
fn kafkas_own_settings_are_understood() {
    let cluster = SecuredBroker::start();
    let directory = tempfile::tempdir().expect("a directory");
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nacks=all\n\
        sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\n\
        \x20 username=\"carol\" password=\"from the file\";\n";
    let client = file(directory.path(), "client.properties", login);
    rows(&cluster.secured(&["topic", "create", "t", "--command-config", &client], &[]));
    let elsewhere =
        file(directory.path(), "far.properties", &format!("bootstrap.servers=127.0.0.1:1\n{login}"));
    let said = ["topic", "list", "--command-config", &elsewhere, "--bootstrap", &cluster.secured];
    assert_eq!(rows(&cluster.open(&said))[0]["topic"], "t");
    let wrong = file(directory.path(), "wrong.properties", "security.protocol=SASL_PLAINTEXT\n");
    refused(
        &cluster.secured(&["health", "--command-config", &wrong], &[]),
        2,
        "sasl.mechanism: choose one of",
    );
    // The user is given by options.
    let nobody = directory.path().join("nobody.properties");
    let settings = "# café\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";
    std::fs::write(&nobody, settings).expect("a file");
    let nobody = nobody.to_str().expect("a path");
    let carol = ["health", "--command-config", nobody, "--user", "carol"];
    rows(&cluster.secured(&carol, &[("OTTLA_PASSWORD", "from the file")]));
}

/// A broker that identifies its clients by certificates, on a listener that it takes for accessible from other
/// machines.
struct CertificateBroker {
    files: CertificateFiles,
    _broker: Broker,
    address: String,
}

impl CertificateBroker {
    /// Starts the broker. The user `client` may do everything.
    fn start(more_listeners: &str) -> CertificateBroker {
        let files = CertificateFiles::new();
        let key = files.store("host.pem", &files.authority.host(&["localhost"]));
        let (open, certified) = (free_port(), free_port());
        let rights = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let broker = BrokerOptions::default()
            .port(open)
            // A loopback address that does not look like one.
            .set(
                "listeners",
                format!("PLAINTEXT://127.0.0.1:{open},CERTS://127.1:{certified}{more_listeners}"),
            )
            .set(
                "advertised.listeners",
                format!("PLAINTEXT://127.0.0.1:{open},CERTS://localhost:{certified}"),
            )
            .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CERTS:SSL,WORDS:SASL_PLAINTEXT")
            .set("ssl.keystore.location", key)
            .set("ssl.truststore.location", files.path("ca.pem"))
            .set("ssl.principal.mapping.rules", "RULE:^CN=([^,]*),.*$/$1/")
            .set("listener.name.certs.ssl.client.auth", "required")
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
            .set("listener.name.words.sasl.enabled.mechanisms", "PLAIN")
            .set("listener.name.words.plain.sasl.jaas.config", PLAIN_USERS)
            .set("authorizer.class.name", rights)
            .set("super.users", "User:client")
            .set("listener.name.words.connections.max.reauth.ms", 3_600_000)
            .set("ottla.audit.topic.enable", true)
            .start();
        CertificateBroker { files, _broker: broker, address: format!("localhost:{certified}") }
    }

    /// Runs a command with the certificate of this name.
    fn by(&self, name: &str, arguments: &[&str]) -> Output {
        let [ca, certificate, key] = ["ca.pem".to_owned(), format!("{name}.pem"), format!("{name}.key")]
            .map(|file| self.files.path(&file));
        let shown = ["--ca", &ca, "--certificate", &certificate, "--key-file", &key];
        run(&self.address, &[arguments, &shown].concat(), &[])
    }
}

#[test]
fn what_one_listener_leaves_open_is_found() {
    let closed = CertificateBroker::start("");
    assert_eq!(rows(&closed.by("client", &["security", "check"])), [Value::Null; 0]);
    let open = CertificateBroker::start(&format!(",WORDS://127.1:{}", free_port()));
    let check = open.by("client", &["security", "check"]);
    assert_eq!(check.status.code(), Some(1), "{}", text(&check.stderr));
    let found: Value = serde_json::from_slice(&check.stdout).expect("one finding");
    assert_eq!(found["severity"], "open");
    assert!(
        found["place"].as_str().is_some_and(|place| place.starts_with("broker 1, WORDS 127.1:")),
        "{found}"
    );
    assert!(
        found["what"].as_str().is_some_and(|what| what.starts_with("passwords cross the network")),
        "{found}"
    );
}

#[test]
fn certificates_say_who_one_is_and_entries_what_one_may_do() {
    let cluster = CertificateBroker::start("");
    let files = &cluster.files;
    let bob = files.authority.client("bob");
    files.write("bob.pem", &bob.certificate);
    files.write("bob.key", &bob.key);
    rows(&cluster.by("client", &["topic", "create", "orders-1"]));
    refused(
        &cluster.by("bob", &["consume", "orders-1", "--group", "readers"]),
        5,
        "TOPIC_AUTHORIZATION_FAILED",
    );
    let allow = ["acl", "add", "bob", "--allow", "read", "--topic", "orders*", "--group", "readers"];
    assert_eq!(rows(&cluster.by("client", &allow)).len(), 2);
    let read = ["consume", "orders-1", "--group", "readers", "--idle-exit", "100ms"];
    rows(&cluster.by("bob", &read));
    let described = cluster.by("bob", &["topic", "describe", "orders-1", "--output", "text"]);
    assert!(text(&described.stdout).contains("PARTITION"), "{}", text(&described.stderr));
    refused(&cluster.by("bob", &["produce", "orders-1"]), 5, "lacks the Write permission on topic orders-1");
    let listed = rows(&cluster.by("client", &["acl", "list", "--topic", "orders-1"]));
    assert_eq!((listed.len(), &listed[0]["principal"]), (1, &json!("User:bob")), "{listed:?}");
    rows(&cluster.by("client", &["acl", "remove", "bob", "--topic", "orders*"]));
    refused(&cluster.by("bob", &read), 5, "TOPIC_AUTHORIZATION_FAILED");

    let settings = format!(
        "security.protocol=SSL\nssl.truststore.location={}\nssl.keystore.location={}\nssl.keystore.type=PEM\n",
        files.path("ca.pem"),
        files.path("client-store.pem")
    );
    files.write("client.properties", &settings);
    let by_file = ["topic", "list", "--command-config", &files.path("client.properties")];
    assert_eq!(rows(&run(&cluster.address, &by_file, &[]))[0]["topic"], "orders-1");
    // Without --ca, the system's authorities are used, and a client certificate is required in any case.
    let trusted = files.path("ca.pem");
    let without = |environment: &[(&str, &str)]| run(&cluster.address, &["health", "--tls"], environment);
    refused(&without(&[("SSL_CERT_FILE", &trusted)]), 4, "certificate");
    refused(&without(&[]), 4, "certificate");
}

#[test]
fn locked_keys_and_stores_are_opened() {
    let cluster = CertificateBroker::start("");
    let files = &cluster.files;
    files.openssl("pkcs8 -topk8 -in client.key -passout pass:hush -out locked.key");
    files.openssl("pkcs12 -export -in client-store.pem -passout pass:hush -out keys.p12");
    files.openssl("pkcs12 -export -nokeys -in ca.pem -passout pass:changeit -out trust.p12");
    files.write("hush", "hush\n");
    files.write("changeit", "changeit\n");
    let [trust, certificate, key, store] =
        ["trust.p12", "client.pem", "locked.key", "keys.p12"].map(|name| files.path(name));
    let [hush, changeit] = ["hush", "changeit"].map(|name| files.path(name));
    let list = |arguments: &[&str], environment: &[(&str, &str)]| {
        run(&cluster.address, &[&["topic", "list", "--ca", &trust][..], arguments].concat(), environment)
    };
    let words = [("OTTLA_CA_PASSWORD", "changeit"), ("OTTLA_KEY_PASSWORD", "hush")];
    let in_two = ["--certificate", &certificate, "--key-file", &key];
    let in_one = ["--certificate", &store];
    for keys in [&in_two[..], &in_one] {
        rows(&list(keys, &words));
        let by_files = ["--ca-password-file", &changeit, "--key-password-file", &hush];
        rows(&list(&[keys, &by_files].concat(), &[]));
        refused(&list(keys, &words[..1]), 2, "use --key-password-file FILE, or set OTTLA_KEY_PASSWORD");
        refused(&list(keys, &[words[0], ("OTTLA_KEY_PASSWORD", "hash")]), 2, "password is wrong");
    }
    refused(&list(&in_one, &words[1..]), 2, "trust.p12: it is encrypted, but no password is set");
    // No password is asked for if the store can be opened without one.
    files.openssl("pkcs12 -export -in client-store.pem -passout pass: -out open.p12");
    rows(&list(&["--certificate", &files.path("open.p12")], &words[..1]));

    files.keytool(
        "-importkeystore -srckeystore keys.p12 -srcstorepass hush -destkeystore keys.jks -deststoretype JKS \
         -deststorepass secret -srcalias 1 -destkeypass secret",
    );
    let in_jks = ["--certificate", &files.path("keys.jks")];
    rows(&list(&in_jks, &[words[0], ("OTTLA_KEY_PASSWORD", "secret")]));
    refused(&list(&in_jks, &words[..1]), 2, "use --key-password-file FILE, or set OTTLA_KEY_PASSWORD");

    let profile = format!(
        "[profiles.p]\nca = {trust:?}\nca-password = \"changeit\"\ncertificate = {store:?}\nkey-password-file = {hush:?}\n"
    );
    files.write("profiles.toml", &profile);
    let by_profile = ["topic", "list", "--profile", "p"];
    rows(&run(&cluster.address, &by_profile, &[("OTTLA_CONFIG", &files.path("profiles.toml"))]));
}
