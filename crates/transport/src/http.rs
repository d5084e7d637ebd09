//! Small documents of an identity provider, which are named by a URL: its keys, and tokens. Also calls to a schema registry.
//!
//! Each request has a thread of its own, which nobody joins: a runtime waits for its blocking threads when it shuts down, and a provider
//! that hangs must not delay the end of a program.

mod connectors;

use std::fmt;
use std::io::Read as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::oneshot;
use ureq::http::Uri;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::{Agent, Proxy, ProxyProtocol};

use crate::limits::{DOCUMENT_BYTES_MAX, PROVIDER_WAIT_MAX, REDIRECTS_MAX};
use crate::proxy::Proxies;
use crate::tls::{Secret, Store, explain};

/// The beginning of the reason for a response with an error status.
const ANSWERS: &str = "it answers";

/// A URL, and how it is reached. It is displayed without user and query, which may be secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    place: Place,
    /// The authorities that are trusted with `https:`; `None` for the system's. They are read for each request.
    pub trust: Option<Store>,
    /// How long to wait for the connection.
    pub connect_max: Duration,
    /// How much longer the whole request may take.
    pub read_max: Duration,
}

#[derive(Clone, PartialEq, Eq)]
enum Place {
    File(PathBuf),
    Server(Uri),
}

/// A form to post, with the credentials for it.
#[derive(Debug)]
pub struct Form {
    /// The value of the header `Authorization`.
    pub authorization: Option<Secret>,
    /// Names and values, not encoded yet.
    pub fields: Vec<(&'static str, String)>,
}

/// A request to a REST API.
#[derive(Debug)]
pub struct Call {
    /// Such as `GET`.
    pub method: &'static str,
    /// What follows the endpoint's path: from its slash, with the query, encoded.
    pub path: String,
    /// The value of the header `Authorization`.
    pub authorization: Option<Secret>,
    /// The body.
    pub json: Option<String>,
    /// A longer answer is an error.
    pub answer_bytes_max: usize,
}

/// Why there is no document.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct FetchError {
    /// In plain words, without secrets.
    pub reason: String,
    /// Whether the same request may succeed later, without a change of settings.
    pub is_retriable: bool,
}

impl FetchError {
    /// An error that a retry will not fix.
    pub fn lasting(reason: impl ToString) -> FetchError {
        FetchError { reason: reason.to_string(), is_retriable: false }
    }

    /// An error that a retry may fix.
    pub fn passing(reason: impl ToString) -> FetchError {
        FetchError { reason: reason.to_string(), is_retriable: true }
    }

    /// The error code of OAuth, such as `invalid_grant`, if the provider has answered with one.
    #[must_use]
    pub fn oauth_code(&self) -> Option<&str> {
        self.reason.strip_prefix(ANSWERS)?.strip_suffix(')')?.rsplit_once('(').map(|(_, code)| code)
    }
}

impl Endpoint {
    /// Parses an `https:`, `http:` or `file:` URL.
    ///
    /// # Errors
    /// It is none of those.
    pub fn parse(url: &str) -> Result<Endpoint, &'static str> {
        if let Some(path) = url.strip_prefix("file:").filter(|path| !path.is_empty()) {
            let path = path.strip_prefix("//localhost").or(path.strip_prefix("//")).unwrap_or(path);
            return Ok(Endpoint::file(path.into()));
        }
        let is_usable = |uri: &Uri| {
            matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|it| !it.is_empty())
        };
        let uri = url.parse().ok().filter(is_usable).ok_or("it is not an https:, http: or file: URL")?;
        Ok(Endpoint::at(Place::Server(uri)))
    }

    /// A file.
    #[must_use]
    pub fn file(path: PathBuf) -> Endpoint {
        Endpoint::at(Place::File(path))
    }

    fn at(place: Place) -> Endpoint {
        Endpoint { place, trust: None, connect_max: PROVIDER_WAIT_MAX, read_max: PROVIDER_WAIT_MAX }
    }

    /// Whether it is a file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        matches!(self.place, Place::File(_))
    }

    /// Whether others on the network can read and change what is exchanged.
    #[must_use]
    pub fn is_exposed(&self) -> bool {
        matches!(&self.place, Place::Server(uri) if !is_encrypted(uri) && !is_local(uri))
    }

    /// Gets the document, or posts a form for it. A file is read in both cases. Only requests without a form follow redirects.
    ///
    /// # Errors
    /// There is no answer in time, it has another status than 200, or it is too long.
    pub async fn fetch(&self, form: Option<Form>) -> Result<Vec<u8>, FetchError> {
        self.in_thread(move |endpoint| match &endpoint.place {
            Place::File(path) => read_file(path),
            Place::Server(uri) => endpoint.request(uri, form, Proxies::from_env()),
        })
        .await
    }

    /// Calls a REST API below this URL, and returns the status and body of any answer. No redirect is followed, and the URL's own user
    /// and query are not sent.
    ///
    /// # Errors
    /// There is no answer in time, or it is too long.
    pub async fn call(&self, call: Call) -> Result<(u16, Vec<u8>), FetchError> {
        self.in_thread(move |endpoint| {
            let Place::Server(uri) = &endpoint.place else { return Err(FetchError::lasting("it is a file")) };
            let url = format!("{}{}", endpoint.to_string().trim_end_matches('/'), call.path);
            let mut request = ureq::http::Request::builder().method(call.method).uri(url);
            if let Some(authorization) = call.authorization {
                request = request.header("Authorization", authorization.0);
            }
            let agent = endpoint.agent(uri, 0, Proxies::from_env());
            let response = match call.json {
                Some(json) => {
                    request.header("Content-Type", "application/json").body(json).map(|it| agent.run(it))
                }
                None => request.body(()).map(|it| agent.run(it)),
            };
            let mut response = response.map_err(FetchError::lasting)?.map_err(unanswered)?;
            let body = read_up_to(&mut response.body_mut().as_reader(), call.answer_bytes_max)?;
            Ok((response.status().as_u16(), body))
        })
        .await
    }

    async fn in_thread<T: Send + 'static>(
        &self,
        request: impl FnOnce(&Endpoint) -> Result<T, FetchError> + Send + 'static,
    ) -> Result<T, FetchError> {
        let (endpoint, (sender, receiver)) = (self.clone(), oneshot::channel());
        std::thread::Builder::new()
            .name("ottla-http".to_owned())
            // The caller may have given up.
            .spawn(move || drop(sender.send(request(&endpoint))))
            .map_err(FetchError::passing)?;
        // The library has the same limit, but reading a file has none.
        let limit = self.connect_max + self.read_max;
        match tokio::time::timeout(limit, receiver).await {
            Ok(fetched) => fetched.map_err(FetchError::passing)?,
            Err(_elapsed) => Err(FetchError::passing(format!("no answer within {limit:?}"))),
        }
    }

    fn agent(&self, uri: &Uri, redirects_max: u32, proxies: Proxies) -> Agent {
        // A proxy would see the secrets of an unencrypted request.
        let proxy = (is_encrypted(uri) && !is_local(uri)).then(|| choose_proxy(&proxies)).flatten();
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .https_only(is_encrypted(uri))
            .max_redirects(redirects_max)
            .proxy(proxy)
            .timeout_connect(Some(self.connect_max))
            .timeout_global(Some(self.connect_max + self.read_max))
            .user_agent("ottla")
            .accept("application/json");
        let connector = connectors::chain(self.trust.clone(), proxies);
        Agent::with_parts(config.build(), connector, DefaultResolver::default())
    }

    fn request(&self, uri: &Uri, form: Option<Form>, proxies: Proxies) -> Result<Vec<u8>, FetchError> {
        let agent = self.agent(uri, if form.is_some() { 0 } else { REDIRECTS_MAX }, proxies);
        let response = match form {
            None => agent.get(uri).call(),
            Some(Form { authorization: None, fields }) => agent.post(uri).send_form(fields),
            Some(Form { authorization: Some(secret), fields }) => {
                agent.post(uri).header("Authorization", secret.0).send_form(fields)
            }
        };
        let mut response = response.map_err(unanswered)?;
        let (status, body) = (response.status(), read(&mut response.body_mut().as_reader()));
        let reason = || format!("{ANSWERS} {status}{}", error_code(body.as_deref().unwrap_or_default()));
        match status.as_u16() {
            200 => body,
            408 | 429 | 500.. => Err(FetchError::passing(reason())),
            _ => Err(FetchError::lasting(reason())),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::File(path) => write!(f, "{}", path.display()),
            Place::Server(uri) => {
                let host = uri.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
                write!(f, "{}://{host}{}", uri.scheme_str().unwrap_or_default(), uri.path())
            }
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn unanswered(error: ureq::Error) -> FetchError {
    match error {
        // The certificate is refused, or the server does not speak TLS.
        ureq::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            FetchError::lasting(explain(&error))
        }
        ureq::Error::Io(error) => FetchError::passing(error),
        error => FetchError::passing(error),
    }
}

/// The first usable one. Unlike in curl, that for `http:` stands in for that for `https:`.
fn choose_proxy(proxies: &Proxies) -> Option<Proxy> {
    let is_supported = |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    let other = proxies.http.iter().filter(|_| proxies.http != proxies.https);
    proxies.https.iter().chain(other).find_map(|url| {
        let proxy = Proxy::new(url).ok().filter(is_supported);
        if proxy.is_none() {
            // The URL may contain a password.
            tracing::warn!(
                "a proxy in HTTPS_PROXY, ALL_PROXY or HTTP_PROXY is not like http://HOST:PORT, and is not used"
            );
        }
        proxy
    })
}

fn is_encrypted(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn is_local(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// A pipe could block forever, and would be empty the next time.
fn read_file(path: &Path) -> Result<Vec<u8>, FetchError> {
    if !path.metadata().map_err(FetchError::lasting)?.is_file() {
        return Err(FetchError::lasting("it is not a regular file"));
    }
    read(&mut std::fs::File::open(path).map_err(FetchError::lasting)?)
}

fn read(source: &mut dyn std::io::Read) -> Result<Vec<u8>, FetchError> {
    read_up_to(source, DOCUMENT_BYTES_MAX)
}

fn read_up_to(source: &mut dyn std::io::Read, bytes_max: usize) -> Result<Vec<u8>, FetchError> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(FetchError::passing)?;
    match bytes.len() <= bytes_max {
        true => Ok(bytes),
        false => Err(FetchError::lasting(format!("it has more than {bytes_max} bytes"))),
    }
}

/// The code in an error of OAuth (RFC 6749, 5.2), such as `invalid_client`. Other parts of the body may repeat the request's secrets.
fn error_code(body: &[u8]) -> String {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let is_code = |code: &&str| code.len() <= 40 && code.bytes().all(|it| matches!(it, b'a'..=b'z' | b'_'));
    body["error"].as_str().filter(is_code).map(|code| format!(" ({code})")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_shown_without_its_secrets() {
        let shown = |url| Endpoint::parse(url).map(|it| (it.to_string(), it.is_exposed())).ok();
        for (url, expected, is_exposed) in [
            ("https://me:hush@idp:8443/keys?code=hush", "https://idp:8443/keys", false),
            ("http://idp/keys", "http://idp/keys", true),
            ("http://[::1]:80/keys", "http://[::1]:80/keys", false),
            ("file:///etc/keys", "/etc/keys", false),
            ("file:/etc/keys", "/etc/keys", false),
            ("file://localhost/etc/keys", "/etc/keys", false),
        ] {
            assert_eq!(shown(url), Some((expected.to_owned(), is_exposed)));
        }
        for wrong in ["", "idp/keys", "/etc/keys", "ftp://idp/keys", "https://", "file:"] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }

    /// Answers one request over TLS on loopback. Its certificate is self-signed and an authority's, as `openssl req -x509` makes them.
    fn provider() -> (Uri, Store, std::thread::JoinHandle<()>) {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        let config =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![certificate.der().clone()], key.serialize_der().try_into().unwrap())
                .unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let uri = format!("https://{}/keys", listener.local_addr().unwrap()).parse().unwrap();
        let server = std::thread::spawn(move || {
            let connection = rustls::ServerConnection::new(config.into()).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, listener.accept().unwrap().0);
            if stream.read(&mut [0; 4096]).is_ok() {
                std::io::Write::write_all(&mut stream, b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
                    .unwrap();
            }
        });
        (uri, Store::Pem { place: "trust", text: Secret(certificate.pem()), password: None }, server)
    }

    #[test]
    fn a_self_signed_provider_is_trusted_if_it_is_in_the_trust_store() {
        let ((uri, trust, server), (stranger, _, other)) = (provider(), provider());
        let endpoint = Endpoint { trust: Some(trust), ..Endpoint::at(Place::Server(uri.clone())) };
        assert_eq!(endpoint.request(&uri, None, Proxies::default()).unwrap(), b"{}");
        let error = endpoint.request(&stranger, None, Proxies::default()).unwrap_err();
        assert!(!error.is_retriable && error.reason.contains("its certificate"), "{error}");
        server.join().and(other.join()).unwrap();
    }

    #[test]
    fn an_exempt_host_is_reached_without_the_proxy() {
        let (uri, trust, server) = provider();
        // It accepts nobody, so that a request through it runs out of time.
        let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", proxy.local_addr().unwrap());
        let config =
            Agent::config_builder().proxy(Proxy::new(&url).ok()).timeout_global(Some(PROVIDER_WAIT_MAX));
        let proxies = Proxies { exceptions: "127.0.0.0/8".to_owned(), ..Proxies::default() };
        let connector = connectors::chain(Some(trust), proxies);
        let agent = Agent::with_parts(config.build(), connector, DefaultResolver::default());
        assert_eq!(agent.get(uri).call().unwrap().status(), 200);
        server.join().unwrap();
    }

    #[test]
    fn the_proxy_for_http_stands_in_and_an_unusable_one_is_skipped() {
        for (https, http, port) in [
            (Some("http://127.0.0.1:1"), Some("http://127.0.0.1:2"), Some(1)),
            (None, Some("http://127.0.0.1:2"), Some(2)),
            (Some("not a url"), Some("http://127.0.0.1:2"), Some(2)),
            (Some("socks5://127.0.0.1:1"), None, None),
            (None, None, None),
        ] {
            let [https, http] = [https, http].map(|url| url.map(str::to_owned));
            let proxies = Proxies { http, https, ..Proxies::default() };
            assert_eq!(choose_proxy(&proxies).map(|proxy| proxy.port()), port);
        }
    }

    #[test]
    fn a_document_has_a_limit_and_an_error_only_its_code() {
        assert!(read(&mut std::io::repeat(b' ')).unwrap_err().reason.contains("more than"));
        assert_eq!(
            error_code(br#"{"error":"invalid_client","error_description":"hush"}"#),
            " (invalid_client)"
        );
        assert_eq!(error_code(br#"{"error":"wrong secret hush"}"#), "");
        assert_eq!(error_code(b"<html>"), "");
    }
}
