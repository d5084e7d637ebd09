//! `ottla doctor`, and what other commands say about wrong addresses and missing rights.

use std::io::Write;
use std::net::TcpListener;

use ottla_client_sdk::Client;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{run, run_with, said, text};
use ottla_integration_tests::{Broker, BrokerOptions};
use serde_json::Value;

use crate::tls::CertificateFiles;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The exit code and the lines of `ottla doctor`.
struct Visit(Option<i32>, Vec<Value>);

fn doctor(address: &str, arguments: &[&str]) -> Visit {
    let patient: &[&str] = if arguments.contains(&"--timeout") { &[] } else { &["--timeout", "20s"] };
    let output = run(&address.to_owned(), &[&["doctor", "--output", "json"], patient, arguments].concat());
    assert_eq!(text(&output.stderr), "");
    let lines = text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    Visit(output.status.code(), lines)
}

impl Visit {
    /// Demands a line of this step and status that contains the words.
    #[track_caller]
    fn has(&self, step: &str, status: &str, words: &str) -> &Visit {
        let fits = |line: &Value| {
            line["step"] == step && line["status"] == status && line.to_string().contains(words)
        };
        assert!(self.1.iter().any(fits), "no {step} {status} {words:?} in {:#?}", self.1);
        self
    }

    #[track_caller]
    fn ends(&self, code: i32) -> &Visit {
        assert_eq!(self.0, Some(code), "{:#?}", self.1);
        self
    }
}

#[test]
fn doctor_says_what_listens_at_an_address() {
    let [port, http, controller] = [(); 3].map(|()| free_port());
    let broker = BrokerOptions::default()
        .port(port)
        .set("listeners", format!("PLAINTEXT://{},CONTROLLER://{}", local(port), local(controller)))
        .set("controller.listener.names", "CONTROLLER")
        .set("controller.quorum.voters", format!("1@{}", local(controller)))
        .set("process.roles", "broker,controller")
        .set("ottla.http.listener", local(http))
        .start();
    let well = doctor(&broker.bootstrap(), &[]);
    let steps: Vec<&Value> =
        well.1.iter().filter(|line| line["status"] == "ok").map(|line| &line["step"]).collect();
    assert_eq!(steps, ["name", "port", "tls", "protocol", "login", "advertised", "clock"], "{:#?}", well.1);
    well.ends(0).has("advertised", "ok", "and answers there");
    assert!(
        said(&broker, &["doctor", "--timeout", "20s"]).ends_with("ok 7, warning 0, failed 0, skipped 0\n")
    );

    // With an empty label, no name server is asked.
    doctor("kafka..invalid:9092", &[])
        .ends(4)
        .has("name", "failed", "cannot resolve")
        .has("port", "skipped", "");
    let closed = local(free_port());
    doctor(&closed, &["--topic", "t"])
        .ends(4)
        .has("port", "failed", "nothing is listening")
        .has("topic", "skipped", "");
    doctor(&format!("{closed},{}", broker.bootstrap()), &[]).ends(1).has("clock", "ok", "");
    doctor(&local(http), &[]).ends(4).has("protocol", "failed", "web server");
    doctor(&local(controller), &[]).ends(4).has("protocol", "failed", "controller's listener");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("bound").to_string();
    doctor(&address, &["--timeout", "500ms"]).ends(4).has("protocol", "failed", "nothing answers");
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = other.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        // Kept open, since closing with unread bytes would reset the connection.
        let greeted = other
            .incoming()
            .map_while(Result::ok)
            .inspect(|mut stream| drop(stream.write_all(b"SSH-2.0\r\n")));
        greeted.collect::<Vec<_>>()
    });
    doctor(&address, &[]).ends(4).has("protocol", "failed", "SSH-2.0");

    let asked = doctor(&broker.bootstrap(), &["--topic", "new", "--group", "g"]);
    asked.ends(3).has("topic", "failed", "does not exist").has("group", "skipped", "would create");
    assert_eq!(said(&broker, &["topic", "list", "--internal", "--output", "json"]), "");
    let refused = run(&closed, &["topic", "list", "--timeout", "200ms"]);
    assert!(text(&refused.stderr).contains("`ottla doctor`"), "{}", text(&refused.stderr));
}

#[test]
fn doctor_finds_trouble_with_tls_logins_and_rights() {
    let files = CertificateFiles::new();
    let [open, words, certified] = [(); 3].map(|()| free_port());
    let listeners =
        |host| format!("PLAINTEXT://{},SASL_SSL://{host}:{words},SSL://{host}:{certified}", local(open));
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", listeners("127.0.0.1"))
        .set("advertised.listeners", listeners("localhost"))
        .set("ssl.keystore.location", files.store("host.pem", &files.authority.host(&["localhost"])))
        .set("ssl.truststore.location", files.path("ca.pem"))
        .set("listener.name.ssl.ssl.client.auth", "required")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set(
            "listener.name.sasl_ssl.plain.sasl.jaas.config",
            "PlainLoginModule required user_carol=\"right\";",
        )
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:ANONYMOUS")
        .set("offsets.topic.num.partitions", 1)
        .start();
    files.write("right", "right");
    files.write("wrong", "wrong");
    let [ca, stranger, right, wrong, absent] =
        ["ca.pem", "other.pem", "right", "wrong", "absent"].map(|name| files.path(name));
    let (secured, plain) = (format!("localhost:{words}"), broker.bootstrap());
    let carol = ["--user", "carol", "--mechanism", "plain", "--password-file", &right];
    let trusting = |more: &[&str]| doctor(&secured, &[&["--ca", &ca], more].concat());

    doctor(&secured, &carol).ends(4).has("tls", "failed", "requires TLS").has("login", "skipped", "");
    let encrypted = [&["--ca", &ca], &carol[..]].concat();
    doctor(&plain, &encrypted).ends(4).has("tls", "failed", "does not use TLS").has("login", "skipped", "");
    doctor(&secured, &["--ca", &stranger]).ends(4).has("tls", "failed", "use --ca FILE");
    doctor(&local(words), &["--ca", &ca]).ends(4).has("tls", "failed", "is for localhost");
    // Whether the broker's alert or its reset arrives first decides the step.
    let unknown = doctor(&format!("localhost:{certified}"), &["--ca", &ca]);
    assert!(
        unknown.ends(4).1.iter().any(|line| line["remedy"].to_string().contains("--certificate FILE")),
        "{:#?}",
        unknown.1
    );

    trusting(&[]).ends(5).has("login", "failed", "no credentials").has(
        "login",
        "failed",
        "--mechanism plain",
    );
    doctor(&plain, &carol).ends(5).has("login", "failed", "does not use SASL");
    trusting(&["--user", "carol", "--password-file", &right]).ends(5).has(
        "login",
        "failed",
        "it offers PLAIN",
    );
    trusting(&[&carol[..5], &[&wrong]].concat()).ends(5).has("login", "failed", "password is wrong");
    trusting(&["--oauth-token-file", &right]).ends(5).has("login", "failed", "does not offer OAUTHBEARER");
    trusting(&["--oauth-token-file", &absent]).has("login", "failed", "cannot obtain");

    said(&broker, &["topic", "create", "orders"]);
    let asking = [&carol[..], &["--topic", "orders", "--group", "my readers"]].concat();
    trusting(&asking)
        .ends(5)
        .has("login", "ok", "as carol with PLAIN")
        .has("topic", "failed", "`ottla acl add carol --allow read --topic orders`")
        .has("group", "failed", "`ottla acl add carol --allow read --group 'my readers'`")
        .has("clock", "skipped", "Describe permission on the cluster")
        .has("bucket", "skipped", "Describe permission")
        .has("kerberos", "skipped", "Describe permission")
        .has("registry", "skipped", "DescribeConfigs permission");
    said(&broker, &["acl", "add", "carol", "--allow", "read", "--topic", "orders", "--group", "my readers"]);
    trusting(&asking).ends(0).has("topic", "warning", "--allow write").has("group", "ok", "");

    // Without Write on any topic there is no producer id; with it, the leader refuses.
    for code in [5, 1] {
        let refused = run_with(&secured, &[&["produce", "orders"], &encrypted[..]].concat(), b"x\n");
        let stderr = text(&refused.stderr);
        assert!(stderr.contains("carol lacks the Write permission on topic orders"), "{stderr}");
        assert_eq!(refused.status.code(), Some(code), "{stderr}");
        said(&broker, &["acl", "add", "carol", "--allow", "write", "--topic", "another"]);
    }
    let hidden = run_with(&secured, &[&["produce", "hidden"], &encrypted[..]].concat(), b"x\n");
    assert_eq!(hidden.status.code(), Some(5));
    assert!(text(&hidden.stderr).contains("Write permission on topic hidden"), "{}", text(&hidden.stderr));
    said(&broker, &["acl", "add", "carol", "--allow", "write", "--topic", "orders"]);
    trusting(&asking).ends(0).has("topic", "ok", "read and write");
}

#[test]
fn doctor_and_health_name_a_wrong_advertised_address() {
    let stranger = Broker::start_default();
    let [open, lost, astray, nowhere] = [(); 4].map(|()| free_port());
    let listeners = |lost, astray| {
        format!("PLAINTEXT://{},LOST://{},ASTRAY://{}", local(open), local(lost), local(astray))
    };
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", listeners(lost, astray))
        .set("advertised.listeners", listeners(nowhere, stranger.port()))
        .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,LOST:PLAINTEXT,ASTRAY:PLAINTEXT")
        .start();
    let (lost, nowhere) = (local(lost), local(nowhere));
    doctor(&lost, &[])
        .ends(4)
        .has("advertised", "failed", &format!("broker 1 advertises {nowhere}"))
        .has("advertised", "failed", "published one")
        .has("clock", "ok", "");
    doctor(&local(astray), &[]).ends(4).has("advertised", "failed", "another cluster answers");
    let both = format!("{},{}", broker.bootstrap(), stranger.bootstrap());
    doctor(&both, &[]).ends(1).has("advertised", "failed", "different clusters");

    let health = run(&lost, &["health", "--timeout", "20s"]);
    let line = text(&health.stdout);
    assert!(line.starts_with("unhealthy: brokers 1, controller 1, "), "{line}");
    assert!(line.ends_with(&format!(", broker 1 unreachable at {nowhere}\n")), "{line}");
    for output in [health, run(&lost, &["cluster", "health"])] {
        assert_eq!(output.status.code(), Some(1));
        assert!(
            text(&output.stderr).contains(&format!("advertised address {nowhere}")),
            "{}",
            text(&output.stderr)
        );
    }

    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let probe = Client::options(&lost).probe(&lost).await.expect("it listens");
        let id = probe.admin().describe_cluster().await.expect("it answers").id.expect("an id");
        assert!(probe.is_node(&id, 1).await.expect("it tells"));
        assert!(!probe.is_node(&id, 2).await.expect("it tells"));
    });
}
