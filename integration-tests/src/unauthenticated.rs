//! A broker with a listener that requires a login, connections that never log in there, and the user alice, who does;
//! all of this also with TLS.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::SaslHandshakeRequest;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tempfile::NamedTempFile;

use crate::BrokerOptions;
use crate::broker::free_port;
use crate::wire::{Connection, Reply};

const USERS: &str = "PlainLoginModule required user_alice=\"x\";";
const HOST: &str = "localhost";

/// A broker with an open listener, and one on `secured` that requires a login.
pub fn options(secured: u16) -> BrokerOptions {
    options_by("SASL_PLAINTEXT", secured)
}

fn options_by(protocol: &str, secured: u16) -> BrokerOptions {
    let open = free_port();
    let listeners = format!("PLAINTEXT://127.0.0.1:{open},{protocol}://127.0.0.1:{secured}");
    let options = BrokerOptions::default().port(open).set("listeners", listeners);
    let options = options.set("sasl.enabled.mechanisms", "PLAIN");
    options.set(&format!("listener.name.{}.plain.sasl.jaas.config", protocol.to_lowercase()), USERS)
}

/// A certificate, and the configuration of clients that trust it.
pub struct Tls {
    /// The private key and the certificate.
    store: NamedTempFile,
    trusting: Arc<ClientConfig>,
}

impl Tls {
    /// Creates a new self-signed certificate.
    pub fn issue() -> Tls {
        let issued = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a name is all it takes");
        let mut store = NamedTempFile::new().expect("a temporary file");
        write!(store, "{}{}", issued.signing_key.serialize_pem(), issued.cert.pem()).expect("a little room");
        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone()).expect("it is well formed");
        let trusting = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("they are all served")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Tls { store, trusting: trusting.into() }
    }

    /// The file with the private key and the certificate, in PEM.
    pub fn store(&self) -> &Path {
        self.store.path()
    }

    /// Like [`options`], with TLS.
    pub fn options(&self, secured: u16) -> BrokerOptions {
        options_by("SASL_SSL", secured).set("ssl.keystore.location", self.store().display())
    }

    /// The client side of a handshake that has not started yet.
    pub fn session(&self) -> ClientConnection {
        let host = ServerName::try_from(HOST).expect("a name");
        ClientConnection::new(self.trusting.clone(), host).expect("a name is all it takes")
    }

    /// A TLS connection to the listener on this port.
    pub fn open(&self, secured: u16) -> Connection {
        Connection::open_tls(([127, 0, 0, 1], secured).into(), self.session())
    }
}

/// Raises the limit of open files of this process to the hard limit.
pub fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("up to the hard limit");
}

/// Makes tests with ten thousand connections, or a gigabyte of unread data, run one at a time. They share the limit of
/// open files of this process and the kernel's memory for TCP. They also take processor time from each other's brokers,
/// which delays the healthy clients.
pub fn take_turn_to_flood() -> std::sync::MutexGuard<'static, ()> {
    static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());
    raise_descriptor_limit();
    TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Opens `count` connections.
pub fn connected(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    (0..count).map(|_| TcpStream::connect(address).expect("the broker takes it")).collect()
}

/// A connection on which alice has logged in; `None` if there was no room for it.
pub fn logged_in(secured: u16) -> Option<Connection> {
    log_in(Connection::open(([127, 0, 0, 1], secured).into()))
}

/// Logs in as alice on an existing connection.
pub fn log_in(mut alice: Connection) -> Option<Connection> {
    alice.send_typed(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1);
    if alice.receive() == Reply::Closed {
        return None;
    }
    let request = SaslAuthenticateRequest { auth_bytes: b"\0alice\0x"[..].into(), ..Default::default() };
    let reply: SaslAuthenticateResponse = alice.ask(&request, 2);
    assert_eq!(reply.error_code, 0, "alice's login");
    Some(alice)
}
