//! HTTP requests to a catalog and its token endpoint. Redirects are not followed, so credentials go only to the
//! hosts that the user has named.

use std::cmp::Reverse;
use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use ottla_transport::proxy::Proxies;
use ottla_transport::tls::{Store, explain, https_config};
use reqwest::{Client, Proxy, RequestBuilder, StatusCode};
use serde_json::Value;
use url::{Host, Url};

use super::TableError;
use super::store::{Variables, variable};

const CONNECT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
const REQUEST_MAX: Duration = Duration::from_secs(120);
const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Maximum number of characters that are quoted from a server's error message.
const MESSAGE_CHARS_MAX: usize = 400;

/// The error does not quote the text, which may contain a password.
pub(super) fn parse_url(what: &str, text: &str) -> Result<Url, String> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && url.query().is_none()
            && url.fragment().is_none()
    };
    Url::parse(text).ok().filter(is_plain).ok_or_else(|| {
        format!("{what} must be like https://HOST:PORT/PATH, without a user, password or query")
    })
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

pub(super) fn client(ca_file: Option<&Path>, variables: &Variables) -> Result<Client, String> {
    let tls = https_config(ca_file.map(Store::file)).map_err(|error| error.to_string())?;
    let proxies = Proxies::from_variables(|name| variable(variables, name).map(str::to_owned));
    if proxies.https.as_ref().is_some_and(|url| Proxy::all(url).is_err()) {
        return Err("the proxy in HTTPS_PROXY or ALL_PROXY must be like http://HOST:PORT".to_owned());
    }
    // A proxy would see the credentials of an unencrypted request.
    let proxy = Proxy::custom(move |url| {
        let is_direct = url.scheme() != "https" || is_loopback(url) || proxies.is_exempt(url.host_str()?);
        proxies.https.clone().filter(|_| !is_direct)
    });
    Client::builder()
        .user_agent("ottla")
        .http1_only()
        .redirect(reqwest::redirect::Policy::none())
        .proxy(proxy)
        .tls_backend_preconfigured(tls)
        .connect_timeout(CONNECT_MAX)
        .read_timeout(SILENCE_MAX)
        .timeout(REQUEST_MAX)
        .build()
        .map_err(|error| error.to_string())
}

pub(super) struct Response {
    pub status: StatusCode,
    pub body: Vec<u8>,
    /// Whether the body is an error in the format of the REST protocol, and not a page of a proxy.
    pub is_protocol_error: bool,
    /// The status and the server's error message, without secrets.
    pub summary: String,
}

/// `server` names the recipient in messages. `secrets` are removed from its error message.
pub(super) async fn send(
    server: &str,
    request: RequestBuilder,
    secrets: &[String],
) -> Result<Response, TableError> {
    let failed = |error: reqwest::Error| unanswered(server, &error.without_url());
    let mut response = request.header("Accept", "application/json").send().await.map_err(failed)?;
    let (status, mut body) = (response.status(), Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            let problem = format!("the response of {server} exceeds {} MiB", RESPONSE_BYTES_MAX >> 20);
            return Err(TableError::paused(problem, "expire snapshots of the table"));
        }
        body.extend_from_slice(&chunk);
    }
    let json: Value =
        if status.is_success() { Value::Null } else { serde_json::from_slice(&body).unwrap_or_default() };
    let mut summary = format!("{server} returned {status}");
    for message in [&json["error"]["message"], &json["error"], &json["error_description"], &json["message"]] {
        let Some(message) = message.as_str() else { continue };
        // One secret may be a part of another.
        let mut secrets = Vec::from_iter(secrets.iter().filter(|secret| !secret.is_empty()));
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        let message = secrets
            .into_iter()
            .fold(message.to_owned(), |message, secret| message.replace(secret, "[hidden]"));
        summary.push_str(": ");
        summary.extend(message.chars().take_while(|c| *c != '\n').take(MESSAGE_CHARS_MAX));
    }
    Ok(Response {
        status,
        body,
        is_protocol_error: json["error"].is_object() || json["message"].is_string(),
        summary,
    })
}

impl Response {
    /// Whether the server considers the request invalid. It has then not applied it.
    pub(super) fn is_invalid(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 422)
    }

    /// Whether the error message has one of these lower-case texts. The protocol has no codes for most causes.
    pub(super) fn mentions(&self, texts: &[&str]) -> bool {
        let summary = self.summary.to_ascii_lowercase();
        texts.iter().any(|text| summary.contains(text))
    }

    /// The body of a successful response. `remedy` is for a request that the server considers invalid.
    pub(super) fn success(self, remedy: &str) -> Result<Vec<u8>, TableError> {
        let remedy = match self.status.as_u16() {
            200..300 => return Ok(self.body),
            408 | 425 | 429 | 500.. => return Err(TableError::retry(self.summary)),
            300..=399 => "redirects are not followed, so specify the final URL",
            401 | 419 => "check the catalog's token, or the client id and secret",
            403 => "grant these credentials permission to create, read and write the table",
            _ => remedy,
        };
        Err(TableError::paused(self.summary, remedy))
    }
}

fn unanswered(server: &str, error: &reqwest::Error) -> TableError {
    let mut cause: &(dyn Error + 'static) = error;
    loop {
        let inner = match cause.downcast_ref::<io::Error>() {
            Some(tls) if error.is_connect() && tls.kind() == io::ErrorKind::InvalidData => {
                let remedy = "check the URL, and specify a private CA with --catalog-ca";
                return TableError::paused(format!("cannot connect to {server}: {}", explain(tls)), remedy);
            }
            // `source` skips the error that an `io::Error` wraps.
            Some(wrapper) => wrapper.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => cause.source(),
        };
        match inner {
            Some(inner) => cause = inner,
            None => return TableError::retry(format!("no response from {server}: {cause}")),
        }
    }
}
