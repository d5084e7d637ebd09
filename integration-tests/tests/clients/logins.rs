//! Clients that have to log in, and brokers that log in to each other.

use std::io::{BufRead as _, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use ottla_integration_tests::broker::{built, free_port};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{BrokerOptions, Cluster, clients};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::certificates::Authority;

const USERS: &str = "PlainLoginModule required username=\"broker\" password=\"among us\" \
    user_broker=\"among us\" user_alice=\"wonder, land=\";";

/// Passwords that must never appear in the log. This includes wrong ones, which are often the right ones of another
/// system.
const SECRETS: [&str; 3] = ["among us", "wonder, land=", "gue55ed"];

fn holds_no_secret(log: &str) {
    for secret in SECRETS {
        assert!(!log.contains(secret), "the log tells {secret:?}");
    }
}

#[test]
fn clients_log_in_by_every_mechanism() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name).display().to_string();
        std::fs::write(&path, text).expect("a file");
        path
    };
    let authority = Authority::new("ours");
    let ca = write("ca.pem", &authority.pem);
    let keys = write("keys.pem", &authority.host(&["localhost"]).store());
    let [open, secured, encrypted] = [(); 3].map(|()| free_port());
    let listeners = format!(
        "PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured},SASL_SSL://localhost:{encrypted}"
    );
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", listeners)
        .set("ssl.keystore.location", keys)
        .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS)
        .set("listener.name.sasl_ssl.plain.sasl.jaas.config", USERS)
        .set("group.initial.rebalance.delay.ms", 0)
        .start();
    let (secured, encrypted) = (format!("127.0.0.1:{secured}"), format!("localhost:{encrypted}"));
    let text = clients::python("logins.py", &[&secured, &broker.bootstrap(), &encrypted, &ca]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
    java_logs_in(&secured, &encrypted, &ca);
    ottla_logs_in(&encrypted, &ca);
    let request = SaslHandshakeRequest { mechanism: "GSSAPI".into() };
    let mut stranger = Connection::open(secured.parse().expect("an address"));
    let reply: SaslHandshakeResponse = stranger.ask(&request, 1);
    assert_eq!(reply.error_code, ErrorCode::UnsupportedSaslMechanism.code());
    let log = broker.log_text();
    holds_no_secret(&log);
    for told in [
        r#"audit: a login was refused user="alice" host="127.0.0.1" listener="SASL_PLAINTEXT" mechanism="SCRAM-SHA-512""#,
        r#"audit: a login was refused host="127.0.0.1" listener="SASL_PLAINTEXT" mechanism="GSSAPI""#,
    ] {
        assert!(log.contains(told), "the log lacks {told}");
    }
}

/// Debian's has a librdkafka before 2.6.1, which repeats its nonce.
#[test]
fn kcat_logs_in_by_scram() {
    let [open, secured] = [(); 2].map(|()| free_port());
    let _broker = BrokerOptions::default()
        .port(open)
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}"))
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512")
        .set(
            "ottla.first.users",
            "SCRAM-SHA-256=[name=dora,password=map];SCRAM-SHA-512=[name=dora,password=map]",
        )
        .start();
    let address = format!("127.0.0.1:{secured}");
    for mechanism in ["-Xsasl.mechanism=SCRAM-SHA-256", "-Xsasl.mechanism=SCRAM-SHA-512"] {
        let login =
            ["-Xsecurity.protocol=SASL_PLAINTEXT", mechanism, "-Xsasl.username=dora", "-Xsasl.password=map"];
        let listed = clients::kcat(&[&login[..], &["-b", &address, "-L", "-m", "30"]].concat());
        assert!(listed.contains(&format!("at {address}")), "{listed}");
    }
}

fn java_logs_in(secured: &str, encrypted: &str, ca: &str) {
    let mut tries = clients::JavaTries::default();
    let mut add = |address: &str, mechanism: &str, password: &str, expected: &str| {
        let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
        let module = format!("org.apache.kafka.common.security.{module}");
        let jaas = format!("{module} required username=\"alice\" password=\"{password}\";");
        let protocol = if address == encrypted { "SASL_SSL" } else { "SASL_PLAINTEXT" };
        let settings = [
            ("bootstrap.servers", address),
            ("security.protocol", protocol),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", &jaas),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", ca),
        ];
        tries.add("logins-java", &settings, expected);
    };
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        add(secured, mechanism, "wonder, land=", "ok");
        add(encrypted, mechanism, "wonder, land=", "ok");
    }
    add(secured, "SCRAM-SHA-256", "gue55ed", "Authentication failed: invalid credentials");
    tries.run();
}

/// Logs in by every mechanism, over TLS.
fn ottla_logs_in(encrypted: &str, ca: &str) {
    for mechanism in ["plain", "scram-sha-256", "scram-sha-512"] {
        let mut command = Command::new(built("ottla"));
        command.args(["topic", "list", "--bootstrap", encrypted, "--ca", ca, "--user", "alice"]);
        command.args(["--mechanism", mechanism]).env("OTTLA_PASSWORD", "wonder, land=");
        let output =
            command.env("OTTLA_CONFIG", "/dev/null").output().expect("cargo build -p ottla makes it");
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains("logins-PLAIN"), "{mechanism}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Java's client, which reads the topic `t` as alice.
struct JavaReader {
    process: Child,
    said: Lines<BufReader<ChildStdout>>,
}

impl JavaReader {
    /// Waits until it has the topic's record.
    fn start(address: &str) -> JavaReader {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let jaas = format!("{module} required username=\"alice\" password=\"wonder, land=\";");
        let settings = [
            ("bootstrap.servers", address),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.jaas.config", &jaas),
        ];
        let mut command = clients::java("Revoked");
        command.arg("t").args(settings.map(|(key, value)| format!("{key}={value}")));
        let mut process = command.stdout(Stdio::piped()).spawn().expect("make setup installs Java");
        let said = BufReader::new(process.stdout.take().expect("piped")).lines();
        let mut reader = JavaReader { process, said };
        assert_eq!(reader.next_line(), "reads");
        reader
    }

    fn next_line(&mut self) -> String {
        self.said.next().expect("it says why it ends").expect("text")
    }

    /// Returns its last line, once it may no longer read.
    fn end(mut self) -> String {
        let last = self.next_line();
        self.process.wait().expect("own child");
        last
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn java_is_told_when_its_user_is_revoked_while_it_reads() {
    use ottla_client_sdk::{Acl, AclFilter, Client, Operation, Record, ResourceType, ScramMechanism};
    let (open, secured) = (free_port(), free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}");
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", listeners)
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .set("connections.max.reauth.ms", 4000)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .start();
    let secured = format!("127.0.0.1:{secured}");
    let client = Client::connect(&broker.bootstrap()).await.unwrap();
    let producer = client.producer().start().await.unwrap();
    producer.send(Record::to("t").value("v")).await.unwrap().await.unwrap();
    producer.close().await.unwrap();
    let admin = client.admin();
    admin.set_password("alice", ScramMechanism::Sha512, "wonder, land=").await.unwrap();
    let rights = [Acl::allow("User:alice", Operation::Read, ResourceType::Topic, "t")];

    admin.create_acls(&rights).await.unwrap();
    let reader = JavaReader::start(&secured);
    admin.delete_acls(&AclFilter::exactly(&rights[0])).await.unwrap();
    let told = reader.end();
    assert!(told.contains("TopicAuthorizationException: Not authorized to access topics: [t]"), "{told}");

    admin.create_acls(&rights).await.unwrap();
    let reader = JavaReader::start(&secured);
    // The connection stays open, but the client has to log in again on it.
    admin.set_password("alice", ScramMechanism::Sha512, "changed").await.unwrap();
    let told = reader.end();
    let expected = "SaslAuthenticationException: Authentication failed: invalid credentials";
    assert!(told.contains(expected), "{told}");

    admin.set_password("alice", ScramMechanism::Sha512, "wonder, land=").await.unwrap();
    let reader = JavaReader::start(&secured);
    // The broker closes the connection, and refuses the next login.
    admin.delete_password("alice", ScramMechanism::Sha512).await.unwrap();
    let told = reader.end();
    assert!(told.contains(expected), "{told}");
    holds_no_secret(&broker.log_text());
}

#[test]
fn brokers_log_in_at_each_other() {
    let mut cluster = Cluster::start(&[
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", USERS),
    ]);
    let text = clients::python("logins.py", &[&cluster.bootstrap()]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
    cluster.nodes().for_each(|node| holds_no_secret(&node.log_text()));
}

/// A broker closes connections whose login has expired, without an error. Records sent with acks=0 would be lost with
/// them.
#[tokio::test(flavor = "multi_thread")]
async fn the_client_crate_loses_nothing_when_logins_end() {
    use ottla_client_sdk::{Acks, Client, Position, Record, SaslLogin};
    const LIFETIME: Duration = Duration::from_secs(4);
    let (open, secured) = (free_port(), free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}");
    let options = BrokerOptions::default().port(open).set("listeners", listeners);
    let options = options.set("sasl.enabled.mechanisms", "PLAIN").set("num.partitions", 1);
    let options = options.set("connections.max.reauth.ms", LIFETIME.as_millis());
    let _broker = options.set("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS).start();
    let client = Client::options(&format!("127.0.0.1:{secured}"));
    let client = client.login(SaslLogin::plain("alice", "wonder, land=")).connect().await.unwrap();
    let options = client.producer().idempotence(false).acks(Acks::None).linger(Duration::ZERO);
    let producer = options.start().await.unwrap();
    let (began, mut count) = (Instant::now(), 0);
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    while began.elapsed() < LIFETIME * 3 / 2 {
        pace.tick().await;
        producer.send(Record::to("kept").value("v")).await.unwrap().await.unwrap();
        count += 1;
    }
    let mut consumer = client.consumer().start().unwrap();
    consumer.assign_topic("kept", Position::Beginning).await.unwrap();
    for offset in 0..count {
        let record = tokio::time::timeout(Duration::from_secs(60), consumer.recv()).await;
        assert_eq!(record.expect("none is lost").unwrap().offset(), offset);
    }
    producer.close().await.unwrap();
}
