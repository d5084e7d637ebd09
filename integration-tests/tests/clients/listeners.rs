//! Listeners that are added, moved and removed, and whose TLS and logins change, while the broker runs and clients are
//! connected.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use ottla_client_sdk::{Client as Sdk, ConfigChange, Error, ErrorCode, NewTopic, Resource, SaslLogin, Tls};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::wire::{Connection, Reply};
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, http, wait_until};
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse, ReplicaState};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_transport::client::{Client, ClientError, ClientOptions};
use ottla_transport::tls::{ClientTls, Store, TlsOptions, TlsVersion};

use crate::certificates::{Authority, Issued};
use crate::tls::CertificateFiles;

/// The broker's id.
const BROKER: Resource = Resource::Broker(1);
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
/// Timeout for what follows a start or a change soon.
const SOON: Duration = Duration::from_secs(30);

/// A broker with an open listener, and one whose settings change.
struct Fixture {
    broker: Broker,
    admin: Sdk,
    address: String,
    prefix: String,
}

impl Fixture {
    /// Starts the broker. Its second listener has the protocol's name.
    async fn start(protocol: &str, settings: &[(&str, &str)]) -> Fixture {
        let (open, port) = (free_port(), free_port());
        let listeners = format!("PLAINTEXT://127.0.0.1:{open},{protocol}://localhost:{port}");
        let mut options = BrokerOptions::default().port(open).set("listeners", listeners);
        for (key, value) in settings {
            options = options.set(key, value);
        }
        let broker = options.start();
        let admin = Sdk::connect(&broker.bootstrap()).await.expect("the open listener");
        let prefix = format!("listener.name.{}.", protocol.to_lowercase());
        Fixture { broker, admin, address: format!("localhost:{port}"), prefix }
    }

    async fn change(&self, values: &[(&str, &str)]) -> Result<(), Error> {
        let set = |(key, value): &(&str, &str)| {
            ConfigChange::Set(format!("{}{key}", self.prefix), (*value).to_owned())
        };
        let changes: Vec<_> = values.iter().map(set).collect();
        self.admin.admin().alter_configs(&BROKER, &changes).await
    }

    async fn refuses(&self, values: &[(&str, &str)], why: &str) {
        let refused = self.change(values).await.expect_err(why);
        assert_eq!(refused.code(), Some(ErrorCode::InvalidConfig), "{refused}");
        assert!(refused.to_string().contains(why), "{refused}");
    }

    /// Opens a new connection, and returns it once a request was answered.
    async fn connect(&self, options: ClientOptions) -> Result<Client, ClientError> {
        let client = Client::connect_with(self.address.clone(), options).await?;
        ask(&client).await?;
        Ok(client)
    }

    async fn connect_by(&self, tls: TlsOptions) -> Result<Client, ClientError> {
        let tls = Some(ClientTls::new(tls).expect("what the test has made"));
        self.connect(ClientOptions { tls, ..ClientOptions::default() }).await
    }
}

async fn ask(client: &Client) -> Result<MetadataResponse, ClientError> {
    client.call(&MetadataRequest::default(), 12).await
}

fn set(key: &str, value: &str) -> ConfigChange {
    ConfigChange::Set(key.to_owned(), value.to_owned())
}

fn is_open(port: u16) -> bool {
    TcpStream::connect(("localhost", port)).is_ok()
}

/// The ports of brokers in the metadata that this port returns.
fn told_at(port: u16) -> Vec<i32> {
    let mut connection = Connection::open(SocketAddr::from(([127, 0, 0, 1], port)));
    connection.metadata("none").brokers.iter().map(|broker| broker.port).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_comes_moves_and_goes_while_others_serve() {
    const MAP: &str = "listener.security.protocol.map";
    let (mut broker, first, second) = (Broker::start_default(), free_port(), free_port());
    let admin = Sdk::connect(&broker.bootstrap()).await.expect("the open listener");
    let kept = Client::connect(broker.address()).await.expect("the open listener");
    let own = format!("PLAINTEXT://{}", broker.bootstrap());
    let listen = async |listeners: String| {
        let changes = [set("listeners", &listeners), set(MAP, "PLAINTEXT:PLAINTEXT,EXTRA:PLAINTEXT")];
        admin.admin().alter_configs(&BROKER, &changes).await
    };
    let others = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = others.local_addr().expect("it is bound");
    for (listeners, why) in [
        (format!("{own},EXTRA://{taken}"), "is already in use"),
        (format!("{own},EXTRA"), "EXTRA has no ://"),
        (format!("{own},OTHER://127.0.0.1:{first}"), "the listener name OTHER has no security protocol"),
        (format!("EXTRA://127.0.0.1:{first}"), "brokers or coordinators connect to each other at"),
    ] {
        let refused = listen(listeners).await.expect_err(why);
        assert_eq!(refused.code(), Some(ErrorCode::InvalidConfig), "{refused}");
        assert!(refused.to_string().contains(why), "{refused}");
    }
    assert!(!is_open(first));

    listen(format!("{own},EXTRA://127.0.0.1:{first}")).await.expect("a new one");
    assert_eq!(told_at(first), [i32::from(first)]);
    let mut gone = Connection::open(SocketAddr::from(([127, 0, 0, 1], first)));
    listen(format!("{own},EXTRA://127.0.0.1:{second}")).await.expect("the same elsewhere");
    assert_eq!(gone.receive(), Reply::Closed);
    assert!(!is_open(first));
    assert_eq!(told_at(second), [i32::from(second)]);
    assert_eq!(told_at(broker.port()), [i32::from(broker.port())]);
    ask(&kept).await.expect("others notice nothing");
    assert!(!broker.log_text().contains("this broker is fenced"));

    broker.restart();
    wait_until(SOON, "the listener after a restart", || {
        (is_open(second) && told_at(second) == [i32::from(second)]).then_some(())
    });
    let reset = ["listeners", MAP].map(|key| ConfigChange::Reset(key.to_owned()));
    admin.admin().alter_configs(&BROKER, &reset).await.expect("the file's value is good");
    assert!(!is_open(second) && is_open(broker.port()));
}

/// The broker's host in the metadata that this port returns.
fn host_at(port: u16) -> String {
    let mut connection = Connection::open(SocketAddr::from(([127, 0, 0, 1], port)));
    connection.metadata("none").brokers[0].host.to_string()
}

/// This lets nodes on other machines join a broker that listened only for its own machine.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_alone_moves_to_where_others_find_it() {
    const ADVERTISED: &str = "advertised.listeners";
    let (mut broker, coordinator) = (Broker::start_default(), free_port());
    let (admin, port) = (Sdk::connect(&broker.bootstrap()).await.expect("the open listener"), broker.port());
    let others = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = others.local_addr().expect("it is bound");
    let listen = async |listeners: String| {
        let changes =
            [set("listeners", &listeners), set(ADVERTISED, &format!("PLAINTEXT://localhost:{port}"))];
        admin.admin().alter_configs(&BROKER, &changes).await
    };
    for (listeners, why) in [
        (format!("PLAINTEXT://0.0.0.0:{port},CONTROLLER://{taken}"), "is already in use"),
        // An address that this machine does not have.
        (format!("PLAINTEXT://192.0.2.1:{port}"), "cannot listen on 192.0.2.1"),
    ] {
        let refused = listen(listeners).await.expect_err(why);
        assert!(refused.to_string().contains(why), "{refused}");
    }
    assert_eq!(host_at(port), "127.0.0.1");

    let wanted = format!("PLAINTEXT://0.0.0.0:{port},CONTROLLER://127.0.0.1:{coordinator}");
    listen(wanted).await.expect("nobody looks for it elsewhere");
    assert!(is_open(coordinator));
    assert_eq!(host_at(port), "localhost");
    assert!(broker.stop().success());
    let other = TcpListener::bind(("127.0.0.2", port)).expect("an address of this machine");
    // The broker cannot listen on all addresses now, so it starts on its previous one: otherwise nobody could correct
    // the setting.
    broker.start();
    drop(other);
    broker.restart();
    assert!(is_open(coordinator));
    assert_eq!(host_at(port), "localhost");
    let reset = ["listeners", ADVERTISED].map(|key| ConfigChange::Reset(key.to_owned()));
    admin.admin().alter_configs(&BROKER, &reset).await.expect("nobody has come");
    assert!(!is_open(coordinator));
    assert_eq!(host_at(port), "127.0.0.1");
}

/// Whoever can connect to a listener for coordinators can also change access rights.
#[tokio::test(flavor = "multi_thread")]
async fn beside_an_authorizer_no_open_listener_for_coordinators_is_added() {
    let options = BrokerOptions::default()
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found", "true");
    let (broker, port) = (options.start(), free_port());
    let admin = Sdk::connect(&broker.bootstrap()).await.expect("the open listener");
    let listeners = format!("PLAINTEXT://{},CONTROLLER://127.0.0.1:{port}", broker.bootstrap());
    let changed = admin.admin().alter_configs(&BROKER, &[set("listeners", &listeners)]).await;
    let refused = changed.expect_err("nobody can tell nodes from strangers");
    assert!(refused.to_string().contains("it cannot be enforced on CONTROLLER"), "{refused}");
    assert!(!is_open(port));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_is_added_with_its_keys_and_users() {
    let (files, mut broker, port) = (CertificateFiles::new(), Broker::start_default(), free_port());
    let admin = Sdk::connect(&broker.bootstrap()).await.expect("the open listener");
    let keys = files.store("broker.pem", &files.authority.host(&["localhost"]));
    let listeners = format!("PLAINTEXT://{},SASL_SSL://localhost:{port}", broker.bootstrap());
    let mut changes = vec![set("listeners", &listeners)];
    let refused = admin.admin().alter_configs(&BROKER, &changes).await.expect_err("it has no keys");
    assert!(
        refused.to_string().contains("the listener SASL_SSL uses TLS, but has no key store"),
        "{refused}"
    );
    let users = "PlainLoginModule required user_alice=\"wonderland\";";
    changes.extend([
        set("listener.name.sasl_ssl.ssl.keystore.location", &keys),
        set("listener.name.sasl_ssl.sasl.enabled.mechanisms", "PLAIN"),
        set("listener.name.sasl_ssl.plain.sasl.jaas.config", users),
    ]);
    admin.admin().alter_configs(&BROKER, &changes).await.expect("all that it needs");

    let connect = async |login: Option<SaslLogin>| {
        let tls = Some(ClientTls::new(trusting(&files, "ca.pem")).expect("what the test has made"));
        let options = ClientOptions { tls, login, ..ClientOptions::default() };
        ask(&Client::connect_with(format!("localhost:{port}"), options).await?).await
    };
    let alice = || Some(SaslLogin::plain("alice", "wonderland"));
    connect(alice()).await.expect("she may log in");
    assert!(connect(None).await.is_err());
    broker.restart();
    wait_until(SOON, "the listener after a restart", || is_open(port).then_some(()));
    connect(alice()).await.expect("she may still");
    assert!(connect(None).await.is_err());
}

/// The TLS options of a client that trusts the authority in this file.
fn trusting(files: &CertificateFiles, authority: &str) -> TlsOptions {
    TlsOptions { trust: Some(Store::file(files.path(authority))), ..TlsOptions::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_replaced_while_clients_are_connected() {
    let (files, next) = (CertificateFiles::new(), Authority::new("next"));
    let (old, new) = (files.authority.host(&["localhost"]), next.host(&["localhost"]));
    files.write("next-ca.pem", &next.pem);
    files.write("crossed.pem", &format!("{}{}", new.key, old.certificate));
    let (old, new) = (files.store("old.pem", &old), files.store("new.pem", &new));
    let mut fixture = Fixture::start("SSL", &[("ssl.keystore.location", &old)]).await;
    let (of_old, of_new) = (|| trusting(&files, "ca.pem"), || trusting(&files, "next-ca.pem"));
    let kept = fixture.connect_by(of_old()).await.expect("the old certificate");
    assert!(fixture.connect_by(of_new()).await.is_err());

    fixture.change(&[("ssl.keystore.location", &new)]).await.expect("a good one");
    ask(&kept).await.expect("who is connected stays");
    fixture.connect_by(of_new()).await.expect("the new certificate");
    assert!(fixture.connect_by(of_old()).await.is_err());

    for (store, why) in [
        ("missing.pem", "No such file"),
        ("crossed.pem", "the certificate does not belong to the private key"),
        ("ca.pem", "there is no private key in it"),
    ] {
        fixture.refuses(&[("ssl.keystore.location", &files.path(store))], why).await;
        fixture.connect_by(of_new()).await.expect("the one before goes on serving");
    }
    for (key, value) in [("sasl.enabled.mechanisms", "PLAIN"), (HOST_CHECK, "https")] {
        fixture.refuses(&[(key, value)], "would have no effect").await;
    }

    fixture.broker.restart();
    fixture.connect_by(of_new()).await.expect("it counts after a restart, too");
    let reset = ConfigChange::Reset(format!("{}ssl.keystore.location", fixture.prefix));
    fixture.admin.admin().alter_configs(&BROKER, &[reset]).await.expect("the file's value is good");
    fixture.connect_by(of_old()).await.expect("the old certificate again");
}

/// Whether any file below the directory contains the text.
fn is_written(directory: &Path, text: &str) -> bool {
    let entries = std::fs::read_dir(directory).expect("a directory");
    entries.map(|entry| entry.expect("an entry").path()).any(|path| match path.is_dir() {
        true => is_written(&path, text),
        // A file that was removed meanwhile contains nothing.
        false => {
            let bytes = std::fs::read(&path).unwrap_or_default();
            bytes.windows(text.len()).any(|part| part == text.as_bytes())
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_and_keys_are_changed_and_nobody_can_read_them() {
    const PASSWORDS: [&str; 2] = ["opens-the-store", "opens-the-key"];
    let (files, next, last) = (CertificateFiles::new(), Authority::new("next"), Authority::new("last"));
    files.write("next-ca.pem", &next.pem);
    files.write("last-ca.pem", &last.pem);
    let (second, third) = (next.host(&["localhost"]), last.host(&["localhost"]));
    files.write("second.pem", &second.store());
    files.write("third.key", &third.key);
    files.openssl("pkcs12 -export -in second.pem -passout pass:opens-the-store -out second.p12");
    files.openssl("pkcs8 -topk8 -in third.key -passout pass:opens-the-key -out locked.key");
    let first = files.store("first.pem", &files.authority.host(&["localhost"]));
    let mut fixture = Fixture::start("SSL", &[("ssl.keystore.location", &first)]).await;

    let store = files.path("second.p12");
    let with_password = |password| {
        [
            ("ssl.keystore.location", store.as_str()),
            ("ssl.keystore.type", "PKCS12"),
            ("ssl.keystore.password", password),
        ]
    };
    fixture.refuses(&with_password("wrong"), "its password is wrong").await;
    fixture.refuses(&[("ssl.keystore.location", "/dev/zero")], "this is not a regular file").await;
    fixture.change(&with_password(PASSWORDS[0])).await.expect("a good one");
    fixture.connect_by(trusting(&files, "next-ca.pem")).await.expect("the certificate in PKCS12");

    let key = std::fs::read_to_string(files.path("locked.key")).expect("openssl has written it");
    let inline = [
        ("ssl.keystore.location", ""),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", key.as_str()),
        ("ssl.keystore.certificate.chain", third.certificate.as_str()),
        ("ssl.key.password", PASSWORDS[1]),
    ];
    fixture.change(&inline).await.expect("a good one");
    fixture.connect_by(trusting(&files, "last-ca.pem")).await.expect("the certificate in the settings");

    let told = fixture.admin.admin().describe_configs(&BROKER).await.expect("settings");
    let name = format!("{}ssl.key.password", fixture.prefix);
    let told = told.iter().find(|entry| entry.key == name).expect("it is set");
    assert_eq!((told.is_set_here, told.is_sensitive, &told.value), (true, true, &None));
    let directory = fixture.broker.directory().to_owned();
    assert!(is_written(&directory, &name), "what is not secret can be read");
    let log = fixture.broker.log_text();
    for secret in PASSWORDS.into_iter().chain(key.lines().nth(1)) {
        assert!(!is_written(&directory, secret) && !log.contains(secret), "{secret}");
    }
    fixture.broker.restart();
    fixture.connect_by(trusting(&files, "last-ca.pem")).await.expect("the broker can read them");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_clients_have_to_show_and_speak_is_changed() {
    let (files, next) = (CertificateFiles::new(), Authority::new("next"));
    files.store("stranger.pem", &next.client("stranger"));
    files.openssl("pkcs12 -export -nokeys -in ca.pem -passout pass:hush -out trust.p12");
    let keys = files.store("broker.pem", &files.authority.host(&["localhost"]));
    let fixture = Fixture::start(
        "SSL",
        &[("ssl.keystore.location", &keys), ("ottla.faults.enable", "true"), ("ottla.console.hosts", "node")],
    )
    .await;
    let faults = || http::get(fixture.broker.http_port(), "/faults").expect("the HTTP listener").0;
    let nobody = || trusting(&files, "ca.pem");
    let showing = |name: &str| TlsOptions { keys: Some(Store::file(files.path(name))), ..nobody() };
    let may = async |tls: TlsOptions| fixture.connect_by(tls).await.is_ok();
    assert!(may(nobody()).await);

    let (ca, trust) = (files.path("ca.pem"), files.path("trust.p12"));
    fixture.refuses(&[("ssl.client.auth", "required")], "has no trust store to verify them").await;
    let wanted = [("ssl.client.auth", "required"), ("ssl.truststore.location", ca.as_str())];
    fixture.change(&wanted).await.expect("a good one");
    assert!(may(showing("client-store.pem")).await);
    assert!(!may(nobody()).await && !may(showing("stranger.pem")).await);
    assert_eq!(faults(), 403, "it needs a password, and takes none under this host name");
    let inline = [
        ("ssl.truststore.location", ""),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", next.pem.as_str()),
    ];
    fixture.change(&inline).await.expect("a good one");
    assert!(may(showing("stranger.pem")).await && !may(showing("client-store.pem")).await);
    let packed = [
        ("ssl.truststore.certificates", ""),
        ("ssl.truststore.location", trust.as_str()),
        ("ssl.truststore.type", "PKCS12"),
        ("ssl.truststore.password", "hush"),
    ];
    fixture.change(&packed).await.expect("a good one");
    assert!(may(showing("client-store.pem")).await && !may(showing("stranger.pem")).await);
    fixture.change(&[("ssl.client.auth", "none")]).await.expect("a good one");
    assert_eq!(faults(), 200);
    assert!(may(nobody()).await);

    let of = |version| TlsOptions { versions: vec![version], ..nobody() };
    fixture.change(&[("ssl.enabled.protocols", "TLSv1.2")]).await.expect("a good one");
    assert!(may(of(TlsVersion::V1_2)).await && !may(of(TlsVersion::V1_3)).await);
    fixture.change(&[("ssl.enabled.protocols", "TLSv1.3")]).await.expect("a good one");
    assert!(may(of(TlsVersion::V1_3)).await && !may(of(TlsVersion::V1_2)).await);
    fixture.refuses(&[("ssl.cipher.suites", "ROT13")], "ROT13 is not supported; choose from").await;
    let by = |suite: &str| TlsOptions { cipher_suites: vec![suite.to_owned()], ..nobody() };
    fixture.change(&[("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256")]).await.expect("a good one");
    assert!(may(by("TLS_AES_128_GCM_SHA256")).await && !may(by("TLS_AES_256_GCM_SHA384")).await);
}

/// Otherwise, whoever may change settings could make brokers accept certificates of their own, and pass as a broker.
#[tokio::test(flavor = "multi_thread")]
async fn whom_brokers_believe_is_not_changed() {
    let (files, next) = (CertificateFiles::new(), Authority::new("next"));
    files.write("next-ca.pem", &next.pem);
    let (keys, ca) = (files.store("broker.pem", &files.authority.host(&["localhost"])), files.path("ca.pem"));
    let settings = [
        ("inter.broker.listener.name", "SSL"),
        ("ssl.keystore.location", keys.as_str()),
        ("ssl.truststore.location", ca.as_str()),
        ("ssl.client.auth", "required"),
    ];
    let fixture = Fixture::start("SSL", &settings).await;
    for (key, value) in
        [("ssl.truststore.location", files.path("next-ca.pem").as_str()), ("ssl.client.auth", "none")]
    {
        fixture.refuses(&[(key, value)], "brokers authenticate each other on SSL by").await;
    }
    fixture.refuses(&[(HOST_CHECK, "")], "can only be turned off in the configuration file").await;
    let renewed = files.store("renewed.pem", &files.authority.host(&["localhost"]));
    fixture
        .change(&[("ssl.keystore.location", &renewed)])
        .await
        .expect("a certificate of the same authority");
}

/// Whoever sets a trust store can issue certificates for any name.
#[tokio::test(flavor = "multi_thread")]
async fn an_authority_that_is_set_vouches_for_no_broker() {
    let (files, next) = (CertificateFiles::new(), Authority::new("next"));
    files.write("next-ca.pem", &next.pem);
    let keys = files.store("broker.pem", &files.authority.host(&["localhost"]));
    let (own, other) = (files.path("ca.pem"), files.path("next-ca.pem"));
    let settings = [
        ("super.users", "User:client"),
        ("ssl.principal.mapping.rules", "RULE:^CN=([^,]*).*$/$1/"),
        ("ssl.keystore.location", keys.as_str()),
        ("ssl.truststore.location", own.as_str()),
        ("ssl.client.auth", "required"),
    ];
    let fixture = Fixture::start("SSL", &settings).await;
    let showing = |issued: &Issued| {
        let keys = Some(Store::file(files.store("shown.pem", issued)));
        fixture.connect_by(TlsOptions { keys, ..trusting(&files, "ca.pem") })
    };
    let follow = async |authority: &Authority| {
        let client = showing(&authority.client("client")).await.expect("one who is believed");
        let replica_state = ReplicaState { replica_id: 1, replica_epoch: i64::MAX, ..Default::default() };
        let request = FetchRequest { replica_state, session_epoch: 0, ..Default::default() };
        let told: FetchResponse = client.call(&request, 17).await.expect("an answer");
        ErrorCode::from_code(told.error_code)
    };
    assert_eq!(follow(&files.authority).await, Some(ErrorCode::None));
    fixture.change(&[("ssl.truststore.location", &other)]).await.expect("a good one");
    assert_eq!(follow(&next).await, Some(ErrorCode::ClusterAuthorizationFailed));
    assert!(showing(&next.host(&["client"])).await.is_err(), "it has the broker's own name");
    fixture.change(&[("ssl.truststore.location", &own)]).await.expect("a good one");
    assert_eq!(follow(&files.authority).await, Some(ErrorCode::None), "it is that of the start");
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_begin_to_look_for_whose_certificate_it_is() {
    let files = CertificateFiles::new();
    let keys = files.store("broker.pem", &files.authority.host(&["elsewhere"]));
    let cluster = Cluster::combined(&[
        ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("ssl.keystore.location", &keys),
        ("ssl.truststore.location", &files.path("ca.pem")),
        (HOST_CHECK, ""),
    ]);
    let follower = &cluster.brokers[1];
    let tls = Tls::new().authorities(files.path("ca.pem")).any_host();
    let client = Sdk::options(&follower.address()).tls(tls).connect().await.expect("any certificate");
    let (admin, own) = (client.admin(), Resource::Broker(2));
    let name = format!("listener.name.plaintext.{HOST_CHECK}");
    admin.alter_configs(&own, &[set(&name, "https")]).await.expect("it may be stricter");
    // The broker has not fetched from any leader yet, so it has to connect.
    admin.create_topic(&NewTopic::new("t").assignments([vec![1, 2]])).await.expect("created");
    let says = |text: &str| wait_until(SOON, text, || follower.log_text().contains(text).then_some(()));
    says("its certificate is for elsewhere");
    admin.alter_configs(&own, &[ConfigChange::Reset(name)]).await.expect("the file's value is good");
    says("fetching from a leader again");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_log_in_and_how_is_changed() {
    const USERS: &str = "plain.sasl.jaas.config";
    const MECHANISMS: &str = "sasl.enabled.mechanisms";
    let alice = "PlainLoginModule required user_alice=\"wonderland\";";
    let settings = [(MECHANISMS, "PLAIN"), ("listener.name.sasl_plaintext.plain.sasl.jaas.config", alice)];
    let fixture = Fixture::start("SASL_PLAINTEXT", &settings).await;
    let log_in = async |user: &str, password: &str| {
        let login = Some(SaslLogin::plain(user, password));
        fixture.connect(ClientOptions { login, ..ClientOptions::default() }).await
    };
    let removed = log_in("alice", "wonderland").await.expect("known from the start");
    assert!(log_in("bob", "can-we-fix-it").await.is_err());
    fixture
        .change(&[(USERS, "PlainLoginModule required user_bob=\"can-we-fix-it\";")])
        .await
        .expect("a good one");
    let kept = log_in("bob", "can-we-fix-it").await.expect("known now");
    assert!(log_in("alice", "wonderland").await.is_err());
    let closed = async { while ask(&removed).await.is_ok() {} };
    let closed = tokio::time::timeout(SOON, closed).await;
    closed.expect("the connection of a removed user is closed");

    fixture.refuses(&[(USERS, "PlainLoginModule required;")], "there are no users").await;
    fixture.refuses(&[(MECHANISMS, "GSSAPI")], "requires the options keyTab and principal").await;
    let name = format!("{}{MECHANISMS}", fixture.prefix);
    let more = ConfigChange::Append(name.clone(), "SCRAM-SHA-512".to_owned());
    fixture.admin.admin().alter_configs(&BROKER, &[more]).await.expect("a good one");
    let told = fixture.admin.admin().describe_configs(&BROKER).await.expect("settings");
    let told = told.iter().find(|entry| entry.key == name).expect("it is set");
    assert_eq!(told.value.as_deref(), Some("PLAIN,SCRAM-SHA-512"));
    log_in("bob", "can-we-fix-it").await.expect("by one of both");
    fixture.change(&[(MECHANISMS, "SCRAM-SHA-512")]).await.expect("a good one");
    assert!(log_in("bob", "can-we-fix-it").await.is_err());
    ask(&kept).await.expect("disabling a mechanism closes no connection");
    assert!(!fixture.broker.log_text().contains("can-we-fix-it"));
}
