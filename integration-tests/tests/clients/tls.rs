//! Clients over TLS, and their errors where they must not connect.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::clients::JavaTries;
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, clients, wait_until};
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::sasl::{SaslLogin, SaslMechanism};
use ottla_transport::client::{Client, ClientError, ClientOptions};
use ottla_transport::tls::{ClientTls, Store, TlsOptions};
use tempfile::TempDir;

use crate::certificates::{Authority, Issued};

/// An authority and what it has signed, as files.
pub struct CertificateFiles {
    pub authority: Authority,
    directory: TempDir,
}

impl CertificateFiles {
    /// Creates `ca.pem`, a client's `client.pem` and `client.key`, and those of `late`, which have expired.
    pub fn new() -> CertificateFiles {
        let files =
            CertificateFiles { authority: Authority::new("ours"), directory: tempfile::tempdir().unwrap() };
        files.write("ca.pem", &files.authority.pem);
        files.write("other.pem", &Authority::new("theirs").pem);
        let (client, late) = (files.authority.client("client"), files.authority.expired(&["client"]));
        for (name, issued) in [("client", client), ("late", late)] {
            files.write(&format!("{name}.pem"), &issued.certificate);
            files.write(&format!("{name}.key"), &issued.key);
            files.write(&format!("{name}-store.pem"), &issued.store());
        }
        files
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    pub fn store(&self, name: &str, issued: &Issued) -> String {
        self.write(name, &issued.store());
        self.path(name)
    }

    pub fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Runs `openssl` where the files are.
    pub fn openssl(&self, arguments: &str) {
        self.run("openssl", arguments);
    }

    /// Runs `keytool` where the files are.
    pub fn keytool(&self, arguments: &str) {
        self.run("keytool", &format!("-J-XX:TieredStopAtLevel=1 -noprompt {arguments}"));
    }

    fn run(&self, program: &str, arguments: &str) {
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(self.directory.path());
        let done = command.output().expect(program);
        assert!(done.status.success(), "{arguments}: {}", String::from_utf8_lossy(&done.stderr));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_crate_speaks_tls() {
    use ottla_client_sdk::{Client, Tls};
    let files = CertificateFiles::new();
    let store = files.store("broker.pem", &files.authority.host(&["localhost"]));
    let (open, port) = (free_port(), free_port());
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SSL://localhost:{port}"))
        .set("ssl.keystore.location", &store)
        .set("ssl.truststore.location", files.path("ca.pem"))
        .set("ssl.client.auth", "required")
        .start();
    let tls = || Tls::new().authorities(files.path("ca.pem"));
    let known = tls().certificate(files.path("client.pem"), files.path("client.key"));
    let connect = async |tls: Tls| {
        let options = Client::options(&format!("localhost:{port}")).tls(tls);
        options.call_max(Duration::from_secs(20)).connect().await
    };
    let client = connect(known.clone()).await.expect("both sides are known");
    assert_eq!(client.admin().describe_cluster().await.expect("a cluster").brokers.len(), 1);
    let stranger = connect(known.authorities(files.path("other.pem"))).await.expect_err("another authority");
    assert!(stranger.to_string().contains("TLS"), "{stranger}");
    let logged = r#"error="TLS_HANDSHAKE_FAILED""#;
    wait_until(Duration::from_secs(20), logged, || broker.log_text().contains(logged).then_some(()));
    let errors = client.admin().list_errors(&Default::default()).await.expect("the errors").entries;
    let is_told =
        |it: &ottla_client_sdk::RememberedError| it.user.is_none() && it.error == "TLS_HANDSHAKE_FAILED";
    assert!(errors.iter().any(is_told), "{errors:?}");
    drop(broker);
}

#[test]
fn clients_speak_tls_and_say_what_is_wrong() {
    let files = CertificateFiles::new();
    let ours = &files.authority;
    let good = files.store("good.pem", &ours.host(&["localhost"]));
    let expired = files.store("expired.pem", &ours.expired(&["localhost"]));
    let elsewhere = files.store("elsewhere.pem", &ours.host(&["elsewhere"]));
    let open = free_port();
    let listeners = [
        ("good", &good, &[][..]),
        ("good-old", &good, &[("enabled.protocols", "TLSv1.2")]),
        ("good-new", &good, &[("enabled.protocols", "TLSv1.3")]),
        ("good-mutual", &good, &[("client.auth", "required")]),
        ("expired", &expired, &[]),
        ("elsewhere", &elsewhere, &[]),
    ]
    .map(|(name, store, keys)| (name, store, keys, free_port()));
    let all = |each: &dyn Fn(&str, u16) -> String| -> String {
        listeners.iter().map(|(name, _, _, port)| each(name, *port)).collect()
    };
    let mut options = BrokerOptions::default()
        .port(open)
        .set(
            "listeners",
            format!(
                "PLAINTEXT://127.0.0.1:{open}{}",
                all(&|name, port| format!(",{name}://localhost:{port}"))
            ),
        )
        .set(
            "listener.security.protocol.map",
            format!("PLAINTEXT:PLAINTEXT{}", all(&|name, _| format!(",{name}:SSL"))),
        )
        .set("ssl.keystore.type", "PEM")
        .set("ssl.truststore.type", "PEM")
        .set("ssl.truststore.location", files.path("ca.pem"))
        .set("group.initial.rebalance.delay.ms", 0);
    for (name, store, keys, _) in &listeners {
        options = options.set(&format!("listener.name.{name}.ssl.keystore.location"), store);
        for (key, value) in *keys {
            options = options.set(&format!("listener.name.{name}.ssl.{key}"), value);
        }
    }
    let broker = options.start();
    let ports: Vec<String> = listeners.iter().map(|(name, _, _, port)| format!("{name}={port}")).collect();
    let mut arguments = vec![files.directory.path().to_str().unwrap()];
    arguments.extend(ports.iter().map(String::as_str));
    let text = clients::python("tls.py", &arguments);
    assert!(text.ends_with("all checks hold\n"), "{text}");
    let addresses = listeners.map(|(name, _, _, port)| (name, format!("localhost:{port}")));
    try_java(&files, &addresses);
    check_what_is_logged(&broker, addresses[0].1.as_str(), open);
}

/// The same checks with Java's client, which has its own error messages.
fn try_java(files: &CertificateFiles, addresses: &[(&str, String)]) {
    let [ca, other, keys, late] =
        ["ca.pem", "other.pem", "client-store.pem", "late-store.pem"].map(|name| files.path(name));
    let mut tries = JavaTries::default();
    let mut add = |name: &str, ca: &str, keys: Option<&str>, expected: &str| {
        let (_, address) = addresses.iter().find(|known| known.0 == name).expect("a listener");
        let mut settings = vec![
            ("bootstrap.servers", address.as_str()),
            ("security.protocol", "SSL"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", ca),
        ];
        if let Some(keys) = keys {
            settings.extend([("ssl.keystore.type", "PEM"), ("ssl.keystore.location", keys)]);
        }
        tries.add(name, &settings, expected);
    };
    for (name, _) in addresses.iter().filter(|(name, _)| name.starts_with("good")) {
        add(name, &ca, Some(&keys), "ok");
    }
    add("good", &other, Some(&keys), "PKIX path");
    add("elsewhere", &ca, Some(&keys), "No subject alternative DNS name matching localhost found");
    add("expired", &ca, Some(&keys), "validity check failed");
    add("good-mutual", &ca, None, "certificate_required");
    add("good-mutual", &ca, Some(&late), "certificate_expired");
    tries.run();
}

/// Sends the wrong protocol to each listener, and waits until the broker has logged all expected reasons.
fn check_what_is_logged(broker: &Broker, encrypted: &str, open: u16) {
    let open = format!("127.0.0.1:{open}");
    for (address, bytes) in [
        (encrypted, &b"GET / HTTP/1.1\r\n\r\n"[..]),
        (encrypted, b"\0\0\0\x12\0\x12"),
        (&open, b"\x16\x03\x01\x02"),
    ] {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(bytes).unwrap();
        // Reads until the broker closes the connection.
        stream.read_to_end(&mut Vec::new()).ok();
    }
    for reason in [
        "it does not trust the authority that signed this side's certificate",
        "it sent no certificate, but one is required",
        "its certificate has expired",
        "the client uses HTTP or another text protocol, but this listener expects TLS",
        "the client uses Kafka's protocol without TLS; set its security.protocol to SSL or SASL_SSL",
        "the client uses TLS, but this listener expects Kafka's protocol without TLS",
    ] {
        wait_until(Duration::from_secs(20), reason, || broker.log_text().contains(reason).then_some(()));
    }
}

/// Asks a coordinator for the leader's id, with the keys of this store and this password.
async fn ask_coordinator(
    cluster: &Cluster,
    files: &CertificateFiles,
    store: Option<&str>,
    password: Option<&str>,
) -> Result<i32, ClientError> {
    let keys = store.map(|name| Store::file(files.path(name)));
    let trust = Some(Store::file(files.path("ca.pem")));
    let tls = ClientTls::new(TlsOptions { keys, trust, ..TlsOptions::default() }).unwrap();
    let login = password.map(|password| SaslLogin {
        mechanism: SaslMechanism::Plain,
        user: "node".to_owned(),
        password: password.to_owned(),
    });
    let options = ClientOptions { tls: Some(tls), login, ..ClientOptions::default() };
    let client = Client::connect_with(cluster.quorum_address().to_owned(), options).await?;
    let request = DescribeClusterRequest { endpoint_type: 2, ..DescribeClusterRequest::default() };
    let response: DescribeClusterResponse = client.call(&request, 1).await?;
    Ok(response.controller_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_know_each_other_by_certificates_and_let_nobody_else_in() {
    let files = CertificateFiles::new();
    let node = files.store("node.pem", &files.authority.host(&["localhost", "127.0.0.1"]));
    let cluster = Cluster::start(&[
        ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:SSL"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("ssl.keystore.location", &node),
        ("ssl.truststore.location", &files.path("ca.pem")),
        ("ssl.client.auth", "required"),
        ("group.initial.rebalance.delay.ms", "0"),
    ]);
    let port = format!("good={}", cluster.brokers[0].socket_address().port());
    let text = clients::python("tls.py", &[files.directory.path().to_str().unwrap(), &port]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
    assert!(ask_coordinator(&cluster, &files, Some("node.pem"), None).await.unwrap() > 100);
    for store in [Some("client-store.pem"), None] {
        let refused = ask_coordinator(&cluster, &files, store, None).await.unwrap_err();
        assert!(matches!(refused, ClientError::Closed(_)), "{refused}");
    }
    let log = cluster.coordinators[0].log_text();
    assert!(log.contains("who is neither a node nor one of super.users"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_know_each_other_by_a_password_and_let_nobody_else_in() {
    let files = CertificateFiles::new();
    let node = files.store("node.pem", &files.authority.host(&["localhost", "127.0.0.1"]));
    let login = "PlainLoginModule required username=\"node\" password=\"among us\";";
    let cluster = Cluster::start(&[
        ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:SASL_SSL"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("ssl.keystore.location", &node),
        ("ssl.truststore.location", &files.path("ca.pem")),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("listener.name.controller.plain.sasl.jaas.config", login),
    ]);
    assert!(ask_coordinator(&cluster, &files, None, Some("among us")).await.unwrap() > 100);
    let refused = ask_coordinator(&cluster, &files, None, Some("among them")).await.unwrap_err();
    assert!(matches!(refused, ClientError::Login { .. }), "{refused}");
    let refused = ask_coordinator(&cluster, &files, Some("node.pem"), None).await.unwrap_err();
    assert!(matches!(refused, ClientError::Closed(_)), "{refused}");
}

/// Makes `NAME.key` and `NAME.crt`, of version 1 and signed by `old-ca.pem`, and `NAME.pem` with both.
fn version_1(files: &CertificateFiles, name: &str) {
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    if !files.directory.path().join("old-ca.pem").exists() {
        files.openssl(&format!("req -x509 {key} -keyout old-ca.key -out old-ca.pem -subj /CN=old"));
    }
    // Since OpenSSL 3.2 it has to be asked for.
    let help = Command::new("openssl").args(["req", "-help"]).output().expect("openssl runs");
    let is_new = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-x509v1");
    files.openssl(&format!(
        "req {} -config /dev/null {key} -keyout {name}.key -subj /CN={name} -CA old-ca.pem -CAkey old-ca.key -out {name}.crt",
        if is_new { "-x509v1" } else { "" }
    ));
    let parts =
        ["key", "crt"].map(|ending| fs::read_to_string(files.path(&format!("{name}.{ending}"))).unwrap());
    files.write(&format!("{name}.pem"), &parts.concat());
}

#[test]
fn brokers_and_clients_work_with_one_jks_store_and_version_1() {
    let files = CertificateFiles::new();
    version_1(&files, "localhost");
    version_1(&files, "dora");
    files.openssl("pkcs12 -export -in localhost.pem -passout pass:of-store -out node.p12");
    files.keytool("-importkeystore -srckeystore node.p12 -srcstorepass of-store -destkeystore node.jks -deststoretype JKS -deststorepass of-store");
    files.keytool("-importcert -file old-ca.pem -keystore node.jks -storepass of-store");
    let store = files.path("node.jks");
    let stores = [
        ("ssl.keystore.location", store.as_str()),
        ("ssl.keystore.password", "of-store"),
        ("ssl.truststore.location", &store),
        ("ssl.endpoint.identification.algorithm", ""),
        ("ssl.enabled.protocols", "TLSv1.3,TLSv1.2,TLSv1.1"),
    ];
    let of_nodes = [
        ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:SSL"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("ssl.client.auth", "required"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let cluster = Cluster::start(&[&stores[..], &of_nodes].concat());
    let address = cluster.brokers[0].address();
    let mut tries = JavaTries::default();
    tries.add(
        "by-java",
        &[&stores[..], &[("bootstrap.servers", &address), ("security.protocol", "SSL")]].concat(),
        "ok",
    );
    tries.run();
    files.write("line", "needs two replicas\n");
    let [ca, certificate, key] = [("ca", "old-ca.pem"), ("certificate", "dora.crt"), ("key", "dora.key")]
        .map(|(what, name)| format!("-Xssl.{what}.location={}", files.path(name)));
    let tls =
        ["-Xsecurity.protocol=SSL", "-Xssl.endpoint.identification.algorithm=none", &ca, &certificate, &key];
    let write =
        ["-b", &address, "-P", "-t", "by-kcat", "-Xmessage.timeout.ms=60000", "-l", &files.path("line")];
    clients::kcat(&[&tls[..], &write].concat());
    let log = cluster.brokers[0].log_text();
    assert!(log.contains("are not supported; the others are used") && log.contains("TLSv1.1"), "{log}");
}

#[test]
fn a_broker_whose_certificate_others_refuse_is_ready_only_alone() {
    let files = CertificateFiles::new();
    version_1(&files, "127.0.0.1");
    let ca = fs::read_to_string(files.path("old-ca.pem")).unwrap();
    files.write("both.pem", &(ca + &files.authority.pem));
    let mut cluster = Cluster::prepare(&[
        ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("ssl.keystore.location", &files.path("127.0.0.1.pem")),
        ("ssl.truststore.location", &files.path("both.pem")),
    ]);
    let good = files.authority.host(&["127.0.0.1"]);
    cluster.brokers[1].set(&format!("ssl.keystore.location={}", files.store("good.pem", &good)));
    cluster.coordinators.iter_mut().for_each(|node| node.start());
    for broker in &mut cluster.brokers[..2] {
        broker.start();
        broker.wait_ready();
    }
    let (flawed, advice) = (&cluster.brokers[0], "-extfile <(echo subjectAltName=IP:127.0.0.1)");
    assert!(flawed.log_text().contains(advice), "{}", flawed.log_text());
    let (_, why) = wait_until(Duration::from_secs(30), "not ready", || {
        flawed.health().filter(|(status, _)| *status == 503)
    });
    assert!(why.starts_with("cannot replicate: ") && why.contains(advice), "{why}");
    files.store("127.0.0.1.pem", &good);
    cluster.brokers[0].wait_ready();
}
