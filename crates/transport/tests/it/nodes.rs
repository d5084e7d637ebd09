//! Connections between nodes while the name service fails.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::quorum_hello::QuorumHelloResponse;
use ottla_protocol::generated::sasl_authenticate::SaslAuthenticateResponse;
use ottla_protocol::generated::sasl_handshake::SaslHandshakeResponse;
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader};
use ottla_protocol::sasl::{SaslLogin, ScramMechanism};
use ottla_protocol::wire::Reader;
use ottla_test_support::InTime as _;
use ottla_transport::client::{AddressBook, Client, ClientError, ClientOptions, ExpectedNode};
use ottla_transport::server::{Reply, ServerOptions};
use ottla_transport::tls::{ClientTls, ServerTls, TlsOptions};

use crate::certificates::Authority;
use crate::client::{header_of, respond};
use crate::support::{TestServer, serve_with, until};
use crate::tls_ends::{pem, trusting};

const HOST: &str = "db1.test";
const CLUSTER: &str = "ours";
/// Longer than any test may take.
const LONG: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq)]
enum Name {
    /// The last byte of a loopback address.
    At(u8),
    Unknown,
    Hangs,
}

/// A name service with one name, and the address book that uses it.
struct Names {
    name: Arc<(Mutex<Name>, Condvar)>,
    book: Arc<AddressBook>,
}

impl Names {
    fn new(name: Name) -> Self {
        let name = Arc::new((Mutex::new(name), Condvar::new()));
        let shared = name.clone();
        let book = AddressBook::new(move |host| {
            assert_eq!(host, HOST);
            match *shared.1.wait_while(shared.0.lock().unwrap(), |name| *name == Name::Hangs).unwrap() {
                Name::At(last) => Ok(vec![SocketAddr::from(([127, 0, 0, last], 0))]),
                Name::Unknown | Name::Hangs => Err(io::Error::other("unknown name")),
            }
        });
        Self { name, book }
    }

    fn set(&self, name: Name) {
        *self.name.0.lock().unwrap() = name;
        self.name.1.notify_all();
    }

    async fn connect(
        &self,
        port: u16,
        node: ExpectedNode,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let node = Some(node.with_addresses(self.book.clone()));
        let options = ClientOptions { node, connect_max: LONG, ..options };
        let connected = Client::connect_with(format!("{HOST}:{port}"), options);
        tokio::time::timeout(Duration::from_secs(20), connected).await.in_time("the connection")
    }
}

impl Drop for Names {
    fn drop(&mut self) {
        self.set(Name::Unknown);
    }
}

/// How a node answers the question who it is.
#[derive(Clone, Copy)]
enum Identity {
    Is(&'static str, i32),
    /// A broker without KIP-1242.
    TooOld,
    Silent,
}

/// Answers as a broker and as a coordinator, and accepts every login.
struct Node {
    server: TestServer,
    identity: Arc<Mutex<Identity>>,
    requests: Arc<Mutex<Vec<ApiKey>>>,
}

impl Node {
    fn start(tls: Option<Arc<ServerTls>>) -> Self {
        let (identity, requests) =
            (Arc::new(Mutex::new(Identity::Is(CLUSTER, 1))), Arc::<Mutex<Vec<_>>>::default());
        let (own, seen) = (identity.clone(), requests.clone());
        let server = serve_with(ServerOptions::default(), tls, move |_, frame| {
            // Read first: a test may change the identity as soon as it has seen the request.
            let identity = *own.lock().unwrap();
            seen.lock().unwrap().push(ApiKey::from_i16(header_of(&frame).request_api_key).unwrap());
            answer(identity, frame).map_or(Reply::None, Reply::bytes)
        });
        Self { server, identity, requests }
    }

    fn set(&self, identity: Identity) {
        *self.identity.lock().unwrap() = identity;
    }

    /// The requests since the last call.
    fn requests(&self) -> Vec<ApiKey> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    /// A port without TLS, on every loopback address.
    fn port(&self) -> u16 {
        self.server.other.port()
    }
}

fn answer(identity: Identity, frame: Bytes) -> Option<Bytes> {
    let header = header_of(&frame);
    let (key, version) = (ApiKey::from_i16(header.request_api_key).unwrap(), header.request_api_version);
    let versions = |code: ErrorCode| ApiVersionsResponse { error_code: code.code(), ..Default::default() };
    Some(match (key, identity) {
        (_, Identity::Silent) => return None,
        (_, Identity::TooOld) => respond(
            &RequestHeader { request_api_version: 0, ..header },
            &versions(ErrorCode::UnsupportedVersion),
        ),
        (ApiKey::ApiVersions, Identity::Is(cluster_id, node_id)) => {
            let mut reader = Reader::new(frame);
            let _header = RequestHeader::read(&mut reader, key.request_header_version(version));
            let request = ApiVersionsRequest::read(&mut reader, version);
            let is_other =
                request.cluster_id.is_some_and(|id| (&*id, request.node_id) != (cluster_id, node_id));
            respond(
                &header,
                &versions(if is_other { ErrorCode::RebootstrapRequired } else { ErrorCode::None }),
            )
        }
        (ApiKey::QuorumHello, Identity::Is(cluster_id, node_id)) => respond(
            &header,
            &QuorumHelloResponse { cluster_id: Some(cluster_id.into()), node_id, ..Default::default() },
        ),
        (ApiKey::SaslHandshake, _) => respond(&header, &SaslHandshakeResponse::default()),
        _ => respond(&header, &SaslAuthenticateResponse::default()),
    })
}

fn broker() -> ExpectedNode {
    ExpectedNode::broker(CLUSTER.to_owned(), 1)
}

fn coordinator() -> ExpectedNode {
    ExpectedNode::coordinator(Some(CLUSTER.to_owned()), Some(1))
}

fn with_password() -> ClientOptions {
    ClientOptions { login: Some(SaslLogin::plain("node", "secret")), ..ClientOptions::default() }
}

fn assert_fails(connected: Result<Client, ClientError>, text: &str) {
    let error = connected.unwrap_err();
    assert!(matches!(error, ClientError::Connect { .. }) && error.to_string().contains(text), "{error}");
}

#[tokio::test]
async fn the_last_address_is_used_until_the_name_resolves_to_a_new_one() {
    let node = Node::start(None);
    for expected in [broker(), coordinator()] {
        let names = Names::new(Name::Unknown);
        let connect = || names.connect(node.port(), expected.clone(), ClientOptions::default());
        assert_fails(connect().await, "unknown name");
        for (name, last) in
            [(Name::At(1), 1), (Name::Unknown, 1), (Name::At(2), 2), (Name::Hangs, 2), (Name::Hangs, 2)]
        {
            names.set(name);
            assert_eq!(connect().await.unwrap().peer(), SocketAddr::from(([127, 0, 0, last], node.port())));
        }
    }
}

#[tokio::test]
async fn a_new_address_replaces_an_attempt_at_the_remembered_one() {
    let node = Node::start(None);
    for outage in [Name::Unknown, Name::Hangs] {
        let names = Names::new(Name::At(1));
        let connect = || names.connect(node.port(), broker(), ClientOptions::default());
        connect().await.unwrap();
        node.requests();
        names.set(outage);
        node.set(Identity::Silent);
        let (connected, ()) = tokio::join!(connect(), async {
            until("the old address is tried", || !node.requests().is_empty()).await;
            node.set(Identity::Is(CLUSTER, 1));
            names.set(Name::At(2));
        });
        assert_eq!(connected.unwrap().peer().ip().to_string(), "127.0.0.2");
    }
}

#[tokio::test]
async fn a_node_that_was_never_connected_to_is_reached_at_its_refreshed_address() {
    let (node, lookups) = (Node::start(None), Arc::new(Mutex::new(0)));
    let counted = lookups.clone();
    let book = AddressBook::new(move |_| {
        let mut lookups = counted.lock().unwrap();
        *lookups += 1;
        if *lookups == 1 {
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))])
        } else {
            Err(io::Error::other("unknown name"))
        }
    });
    let address = format!("{HOST}:{}", node.port());
    book.refresh(&address);
    until("the name is looked up", || *lookups.lock().unwrap() == 1).await;
    let options = ClientOptions { node: Some(broker().with_addresses(book)), ..ClientOptions::default() };
    Client::connect_with(address, options).await.unwrap();
}

#[tokio::test]
async fn another_broker_is_refused_at_any_address_before_the_login() {
    let (node, names) = (Node::start(None), Names::new(Name::At(1)));
    for other in [Identity::Is(CLUSTER, 2), Identity::Is("theirs", 1)] {
        node.set(other);
        for (name, options) in [(Name::At(1), with_password()), (Name::Unknown, ClientOptions::default())] {
            names.set(name);
            assert_fails(
                names.connect(node.port(), broker(), options).await,
                "is not broker 1 of cluster ours",
            );
            assert_eq!(node.requests(), [ApiKey::ApiVersions]);
        }
    }
}

#[tokio::test]
async fn a_broker_that_cannot_confirm_its_identity_is_only_used_at_a_resolved_address() {
    let (node, names) = (Node::start(None), Names::new(Name::At(1)));
    let connect = || names.connect(node.port(), broker(), ClientOptions::default());
    node.set(Identity::TooOld);
    connect().await.unwrap();
    names.set(Name::Unknown);
    assert_fails(connect().await, "does not confirm that it is broker 1");
}

#[tokio::test]
async fn another_coordinator_is_refused_at_a_remembered_address() {
    let (node, names) = (Node::start(None), Names::new(Name::At(1)));
    let connect = |expected| names.connect(node.port(), expected, ClientOptions::default());
    connect(coordinator()).await.unwrap();
    names.set(Name::Unknown);
    node.set(Identity::Is("theirs", 1));
    assert_fails(connect(coordinator()).await, "is not a coordinator of cluster ours");
    node.set(Identity::Is(CLUSTER, 2));
    assert_fails(connect(coordinator()).await, "is coordinator 2, not 1");
    connect(ExpectedNode::coordinator(Some(CLUSTER.to_owned()), None)).await.unwrap();
    assert_fails(connect(ExpectedNode::coordinator(None, None)).await, "does not know its cluster id");
}

#[tokio::test]
async fn no_password_is_sent_to_a_remembered_address_without_tls() {
    let (node, names) = (Node::start(None), Names::new(Name::At(1)));
    names.connect(node.port(), broker(), with_password()).await.unwrap();
    assert!(node.requests().contains(&ApiKey::SaslAuthenticate));
    names.set(Name::Unknown);
    for login in
        [SaslLogin::plain("node", "secret"), SaslLogin::scram(ScramMechanism::Sha256, "node", "secret")]
    {
        for expected in [broker(), coordinator()] {
            let options = ClientOptions { login: Some(login.clone()), ..ClientOptions::default() };
            assert_fails(names.connect(node.port(), expected, options).await, "a password would be sent");
        }
    }
    assert_eq!(node.requests(), []);
}

#[tokio::test]
async fn a_password_is_sent_to_a_remembered_address_only_if_its_certificate_has_the_name() {
    let (authority, names) = (Authority::new("ours"), Names::new(Name::At(1)));
    let start = |name| {
        let keys = pem(authority.host(&[name]).store());
        Node::start(Some(ServerTls::new(TlsOptions { keys, ..TlsOptions::default() }, None).unwrap()))
    };
    let connect = |node: &Node, expected, checks_host| {
        let tls = Some(ClientTls::new(TlsOptions { checks_host, ..trusting(&authority) }).unwrap());
        names.connect(node.server.address.port(), expected, ClientOptions { tls, ..with_password() })
    };
    let (node, stranger) = (start(HOST), start("127.0.0.1"));
    connect(&node, broker(), true).await.unwrap();
    names.set(Name::Unknown);
    for expected in [broker(), coordinator()] {
        node.requests();
        connect(&node, expected.clone(), true).await.unwrap();
        assert!(node.requests().contains(&ApiKey::SaslAuthenticate));
        assert_fails(connect(&stranger, expected.clone(), true).await, "cannot speak TLS");
        assert_fails(connect(&stranger, expected, false).await, "a password would be sent");
    }
    assert_eq!(stranger.requests(), []);
}
