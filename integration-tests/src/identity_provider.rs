//! An identity provider on loopback, with and without TLS: `/keys` has its key set, and `/token` grants tokens for the client
//! credentials [`CLIENT_ID`] and [`SECRET`]. `/moved` redirects to the one or the other.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize, PublicKeyComponents};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

/// The only client, and the subject of its tokens.
pub const CLIENT_ID: &str = "orders";
/// Its secret.
pub const SECRET: &str = "s3cret-of-orders";
/// The issuer of all tokens.
pub const ISSUER: &str = "https://idp.example.com";

const REQUEST_MAX: Duration = Duration::from_secs(30);
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Serves until it is dropped.
pub struct IdentityProvider {
    port: u16,
    state: Arc<Mutex<State>>,
    /// Its own certificate, as PEM.
    pub certificate: String,
}

/// What tests may change and read.
pub struct State {
    /// Whether all requests get the status 503.
    pub is_down: bool,
    /// Of the next tokens.
    pub lifetime_s: u64,
    /// All tokens so far. Their audience is the scope that was requested.
    pub granted: Vec<String>,
    key: KeyPair,
    key_id: u32,
}

impl IdentityProvider {
    /// Starts on a free port, with a new key.
    pub fn start() -> IdentityProvider {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let tls = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("it has them")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let tls = Arc::new(tls.expect("they belong together"));
        let state =
            State { is_down: false, lifetime_s: 3600, granted: Vec::new(), key: new_key(), key_id: 1 };
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (port, state) = (listener.local_addr().expect("it is bound").port(), Arc::new(Mutex::new(state)));
        let weak = Arc::downgrade(&state);
        std::thread::spawn(move || accept(&listener, &tls, &weak));
        IdentityProvider { port, state, certificate: own.cert.pem() }
    }

    /// `scheme` is `http` or `https`.
    pub fn url(&self, scheme: &str, path: &str) -> String {
        format!("{scheme}://127.0.0.1:{}/{path}", self.port)
    }

    /// Requests wait while this is held.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Replaces the key by one with another id.
    pub fn rotate(&self) {
        let (key, mut state) = (new_key(), self.state());
        (state.key, state.key_id) = (key, state.key_id + 1);
    }
}

impl State {
    /// A token of some KiB.
    pub fn grant(&mut self, audience: &str) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_secs();
        let header = json!({"alg": "RS256", "typ": "JWT", "kid": self.key_id.to_string()});
        let claims = json!({
            "iss": ISSUER, "aud": audience, "sub": CLIENT_ID, "scope": audience, "iat": now, "exp": now + self.lifetime_s,
            "jti": self.granted.len().to_string(), "groups": vec!["one of many groups"; 300],
        });
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let mut signature = vec![0; self.key.public_modulus_len()];
        let signed =
            self.key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message.as_bytes(), &mut signature);
        signed.expect("the signature has room");
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature));
        self.granted.push(token.clone());
        token
    }

    /// The status with further headers, and the body.
    fn answer(&mut self, head: &str, form: &str) -> (&'static str, serde_json::Value) {
        let is_client =
            head.contains(&format!("Basic {}\r\n", STANDARD.encode(format!("{CLIENT_ID}:{SECRET}"))));
        let field =
            |name: &str| form.split('&').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
        match head.split(" HTTP/").next().unwrap_or_default() {
            _ if self.is_down => ("503 Service Unavailable", json!({})),
            "GET /keys" => {
                let PublicKeyComponents::<Vec<u8>> { n, e } = self.key.public_key().into();
                let [n, e] = [n, e].map(|number| URL_SAFE_NO_PAD.encode(number));
                let key = json!({"kty": "RSA", "use": "sig", "alg": "RS256", "kid": self.key_id.to_string(), "n": n, "e": e});
                ("200 OK", json!({"keys": [key]}))
            }
            "POST /token" if is_client && field("grant_type") == Some("client_credentials") => {
                let token = self.grant(field("scope").unwrap_or("nobody"));
                (
                    "200 OK",
                    json!({"access_token": token, "token_type": "Bearer", "expires_in": self.lifetime_s}),
                )
            }
            "POST /token" => {
                ("401 Unauthorized", json!({"error": "invalid_client", "error_description": head}))
            }
            "GET /moved" => ("307 Temporary Redirect\r\nLocation: /keys", json!({})),
            "POST /moved" => ("307 Temporary Redirect\r\nLocation: /token", json!({})),
            _ => ("404 Not Found", json!({})),
        }
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate(KeySize::Rsa2048).expect("a key")
}

/// Ends with the first connection after the provider was dropped, or with the process.
fn accept(listener: &TcpListener, tls: &Arc<ServerConfig>, state: &Weak<Mutex<State>>) {
    for stream in listener.incoming().flatten() {
        let (tls, Some(state)) = (tls.clone(), state.upgrade()) else { return };
        // Clients that give up, or refuse the certificate, are expected.
        std::thread::spawn(move || open(stream, tls, &state).ok());
    }
}

fn open(mut stream: TcpStream, tls: Arc<ServerConfig>, state: &Mutex<State>) -> io::Result<()> {
    let mut first = [0];
    stream.set_read_timeout(Some(REQUEST_MAX))?;
    stream.peek(&mut first)?;
    match first {
        [TLS_HANDSHAKE] => {
            serve(&mut StreamOwned::new(ServerConnection::new(tls).map_err(io::Error::other)?, stream), state)
        }
        _ => serve(&mut stream, state),
    }
}

fn serve(stream: &mut (impl Read + Write), state: &Mutex<State>) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(&mut *stream), String::new());
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let length =
        head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut form = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut form)?;
    let (status, body) = state.lock().expect("no panic under this lock").answer(&head, &form);
    let body = body.to_string();
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes())?;
    stream.flush()
}
