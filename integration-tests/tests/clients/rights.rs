//! Access control entries, as clients meet them.

use std::net::SocketAddr;
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, clients, wait_until};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::report_durable::ReportDurableRequest;

use crate::tls::CertificateFiles;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const USERS: &str = "PlainLoginModule required username=\"broker\" password=\"x\" user_broker=\"x\" \
    user_admin=\"x\" user_alice=\"x\" user_bob=\"x\";";

/// A broker with an open listener, where everybody is anonymous, and one with users on `secured`.
fn started(secured: u16) -> Broker {
    let open = free_port();
    let listeners = format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}");
    BrokerOptions::default()
        .port(open)
        .set("listeners", listeners)
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS)
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin")
        .set("group.initial.rebalance.delay.ms", 0)
        .start()
}

#[test]
fn two_clients_may_do_what_they_are_allowed_to() {
    let secured = free_port();
    let broker = started(secured);
    let text = clients::python("rights.py", &[&format!("127.0.0.1:{secured}")]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
    let log = broker.log_text();
    for told in [
        r#"audit: a request was denied principal="User:alice" host="127.0.0.1" api="Metadata" operation=Describe resource_type=Topic resource="shut""#,
        r#"audit: a change was made principal="User:admin" host="127.0.0.1" api="CreateAcls" changes="Allow \"User:alice\" All on Topic \"open\" (Literal) from \"*\""#,
    ] {
        assert!(log.contains(told), "the log lacks {told}");
    }
}

/// A misconfigured client may keep retrying.
#[test]
fn each_denied_request_has_its_line() {
    const TRIES: usize = 100;
    let broker = started(free_port());
    let mut stranger = Connection::open(broker.address());
    let asked = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let topics = Some(vec![asked("orders"), asked("payments")]);
    let request = MetadataRequest { topics, ..Default::default() };
    for _ in 0..TRIES {
        let reply: MetadataResponse = stranger.ask(&request, 12);
        assert_eq!(reply.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
    }
    let told = r#"audit: a request was denied principal="User:ANONYMOUS" host="127.0.0.1" api="Metadata" operation=Describe resource_type=Topic resource="orders, payments""#;
    wait_until(Duration::from_secs(30), "a line for each", || {
        (broker.log_text().matches(told).count() == TRIES).then_some(())
    });
}

/// Only brokers may send these requests, one of which has no reply. The broker recognises them by their rights, or
/// without an authorizer by their listener.
#[test]
fn reports_of_strangers_are_dropped() {
    let (own, other) = (free_port(), free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{own},OTHER://127.0.0.1:{other}");
    let without_rights = BrokerOptions::default()
        .port(own)
        .set("listeners", listeners)
        .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT")
        .start();
    let with_rights = started(free_port());
    for (broker, address) in
        [(&with_rights, with_rights.address()), (&without_rights, SocketAddr::from(([127, 0, 0, 1], other)))]
    {
        let mut stranger = Connection::open(address);
        stranger.send_typed(&ReportDurableRequest::default(), 0);
        // An earlier form of a follower's request, without the epoch of its broker.
        let follower = FetchRequest { replica_id: 1, ..FetchRequest::default() };
        let reply: FetchResponse = stranger.ask(&follower, 12);
        assert_eq!(reply.error_code, ErrorCode::ClusterAuthorizationFailed.code());
        for api in ["ReportDurable", "Fetch"] {
            let told = format!(r#"api="{api}" operation=ClusterAction"#);
            wait_until(Duration::from_secs(30), "a line about it", || {
                broker.log_text().contains(&told).then_some(())
            });
        }
    }
}

/// Coordinators recognise nodes by this login. With an authorizer they accept nobody else.
const NODES: [(&str, &str); 2] = [
    ("sasl.mechanism.controller.protocol", "PLAIN"),
    (
        "listener.name.controller.plain.sasl.jaas.config",
        "PlainLoginModule required username=\"node\" password=\"x\";",
    ),
];

/// Brokers log in to each other as a super user, and keep replicating.
#[test]
fn a_cluster_with_an_authorizer_replicates() {
    let cluster = Cluster::start(&[
        NODES[0],
        NODES[1],
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", USERS),
        ("authorizer.class.name", AUTHORIZER),
        ("super.users", "User:admin;User:broker"),
    ]);
    let text = clients::python("rights.py", &[&cluster.bootstrap()]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
    // The coordinator logs on whose behalf a change was made, and which host forwarded the request.
    let told = r#"audit: a change was made principal="User:admin" host="127.0.0.1" via="127.0.0.1" api="CreateAcls""#;
    assert!(cluster.coordinators.iter().any(|node| node.log_text().contains(told)), "no log has {told}");
}

#[test]
fn a_cluster_that_would_refuse_itself_says_so() {
    let map = ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT");
    let cluster = Cluster::start(&[NODES[0], NODES[1], map, ("authorizer.class.name", AUTHORIZER)]);
    for broker in &cluster.brokers {
        assert!(broker.log_text().contains("brokers refuse each other"), "{}", broker.log_text());
    }
}

/// The configuration for three machines in docs/secure/cluster.md, except for what differs between the machines.
#[tokio::test(flavor = "multi_thread")]
async fn the_documented_cluster_lets_in_its_users() {
    use ottla_client_sdk::{Client, Record, SaslLogin, ScramMechanism, Tls};
    const OWN: [&str; 6] = [
        "advertised.listeners",
        "controller.quorum.voters",
        "listeners",
        "log.dirs",
        "ssl.keystore.location",
        "ssl.truststore.location",
    ];
    let (_, example) =
        include_str!("../../../docs/secure/cluster.md").split_once("\n    node.id=1\n").expect("an example");
    // The name in the certificates of tests.
    let example = example.replace("CN=ottla-node", "CN=broker");
    let lines = example.lines().map_while(|line| line.strip_prefix("    ")?.split_once('='));
    let mut settings: Vec<(&str, &str)> = lines.filter(|(key, _)| !OWN.contains(key)).collect();
    let files = CertificateFiles::new();
    let keys = files.store("node.pem", &files.authority.host(&["localhost", "127.0.0.1"]));
    let ca = files.path("ca.pem");
    settings.extend([("ssl.keystore.location", keys.as_str()), ("ssl.truststore.location", ca.as_str())]);
    let (mut cluster, ports) = (Cluster::prepare(&settings), [(); 3].map(|()| free_port()));
    for (broker, port) in cluster.brokers.iter_mut().zip(ports) {
        let among_brokers = broker.address();
        broker.set(&format!("listeners=BROKERS://{among_brokers},CLIENTS://127.0.0.1:{port}"));
    }
    let _cluster = cluster.begin();

    let connect = async |password: &str| {
        let login = SaslLogin::scram(ScramMechanism::Sha512, "admin", password);
        let options = Client::options(&format!("localhost:{}", ports[0])).login(login);
        options.tls(Tls::new().authorities(&ca)).connect().await
    };
    assert!(connect("guessed").await.is_err());
    let client = connect("SECRET").await.expect("the first user");
    let producer = client.producer().start().await.expect("a producer");
    let sent = producer.send(Record::to("t").value("v")).await.expect("there is room");
    sent.await.expect("brokers know each other, and two of them have it");
    producer.close().await.expect("nothing is left");
}
