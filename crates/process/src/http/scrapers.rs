//! Decides whether a request for `/metrics` gets the series with names. The process checks the credentials.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::OnceLock;

use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_transport::http_server::Encrypted;

/// A client that has sent credentials with its request for `/metrics`. It does not implement `Debug`, which would show them.
pub struct Scraper {
    /// Its address.
    pub peer: SocketAddr,
    /// Whether its connection uses TLS.
    pub is_encrypted: bool,
    /// The header `Authorization`.
    pub authorization: String,
    /// The header `User-Agent`.
    pub user_agent: String,
}

/// Why a scraper gets no metrics.
#[derive(Debug)]
pub struct ScraperRefusal {
    /// The status of the response.
    pub status: StatusCode,
    /// Its body.
    pub reason: String,
}

impl IntoResponse for ScraperRefusal {
    fn into_response(self) -> Response {
        let mut response = (self.status, format!("{}\n", self.reason)).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"metrics\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

type Decision = Pin<Box<dyn Future<Output = Result<(), ScraperRefusal>> + Send>>;

/// The process's check of credentials, once it has started.
#[derive(Default)]
pub(super) struct ScraperCheck(OnceLock<Box<dyn Fn(Scraper) -> Decision + Send + Sync>>);

impl std::fmt::Debug for ScraperCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScraperCheck").finish_non_exhaustive()
    }
}

impl ScraperCheck {
    pub(super) fn set(&self, check: impl Fn(Scraper) -> Decision + Send + Sync + 'static) {
        assert!(self.0.set(Box::new(check)).is_ok(), "a process has one broker");
    }

    /// Whether the request may see names. It may not if it has no credentials, or if the process cannot check them.
    pub(super) async fn admits(&self, request: &Parts) -> Result<bool, ScraperRefusal> {
        let text = |name: header::HeaderName| {
            request.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let (Some(check), Some(authorization)) = (self.0.get(), text(header::AUTHORIZATION)) else {
            return Ok(false);
        };
        let ConnectInfo(peer) =
            *request.extensions.get::<ConnectInfo<SocketAddr>>().expect("the listener adds the address");
        let is_encrypted = request.extensions.get::<Encrypted>().is_some();
        let user_agent = text(header::USER_AGENT).unwrap_or_default();
        check(Scraper { peer, is_encrypted, authorization, user_agent }).await.map(|()| true)
    }
}
