//! Requests to the OpenID provider: its metadata, its keys and its token endpoint. Nothing is requested before the first sign-on, so a
//! provider that is down does not affect the broker's start.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use ottla_transport::http::{Endpoint, FetchError};
use ottla_transport::jwt::KeySet;
use ottla_transport::oauth::{GrantedTokens, OAuthClient, SecretMethod};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{SignOn, with_query};
use crate::page::Failure;
use crate::sessions::lock;

/// How long metadata and keys are used without asking again.
const CACHE_MAX: Duration = Duration::from_secs(5 * 60);
/// How long a failure to get the metadata is remembered.
const FAILURE_CACHE_MAX: Duration = Duration::from_secs(3);
/// Together, they are well below the time limit for a page.
const CONNECT_MAX: Duration = Duration::from_secs(4);
const READ_MAX: Duration = Duration::from_secs(6);
/// Maximum number of concurrent token requests, each of which uses a thread. Anybody can cause the exchange of a code, so those have a
/// limit of their own, and cannot delay the renewals for existing sessions.
const EXCHANGES_MAX: usize = 8;
const RENEWALS_MAX: usize = 16;
/// The least time between two log lines about failures, which anybody can cause.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// The result of the last discovery, and until when it is used.
type Discovered = Option<(Result<Arc<Metadata>, Failure>, Instant)>;

pub(crate) struct Provider {
    pub settings: SignOn,
    /// Set when the provider has issued no refresh token.
    pub(super) withholds_refresh_tokens: AtomicBool,
    /// Held during a request, so that all visitors share one.
    discovered: Arc<tokio::sync::Mutex<Discovered>>,
    keys: Mutex<Option<(Arc<KeySet>, Instant)>>,
    exchanges: Arc<Semaphore>,
    renewals: Arc<Semaphore>,
    logged: Mutex<Option<Instant>>,
}

/// The provider's discovery document.
pub(super) struct Metadata {
    pub issuer: String,
    pub authorization_url: String,
    pub token: Endpoint,
    pub revocation: Option<Endpoint>,
    /// Whether every authorization response has the parameter `iss`.
    pub names_issuer: bool,
    pub client: OAuthClient,
    jwks: Endpoint,
    end_session_url: Option<String>,
}

impl Metadata {
    /// Okta requires the ID token, and Cognito `logout_uri`. The standard `post_logout_redirect_uri` is left out, since providers refuse
    /// the logout unless it is registered.
    pub fn end_session_url(&self, settings: &SignOn, id_token: Option<&str>) -> Option<String> {
        let mut query = vec![("client_id", settings.client_id.clone()), ("logout_uri", settings.url.clone())];
        query.extend(id_token.map(|token| ("id_token_hint", token.to_owned())));
        Some(with_query(self.end_session_url.as_ref()?, &query))
    }
}

impl Provider {
    pub(crate) fn new(settings: SignOn) -> Provider {
        let (exchanges, renewals) =
            (Arc::new(Semaphore::new(EXCHANGES_MAX)), Arc::new(Semaphore::new(RENEWALS_MAX)));
        let (withholds_refresh_tokens, discovered, keys, logged) = Default::default();
        Provider { settings, withholds_refresh_tokens, discovered, keys, exchanges, renewals, logged }
    }

    /// Tells the operator about a failure, unless another one was just logged.
    pub(crate) fn warn(&self, why: &dyn std::fmt::Display) {
        let mut logged = lock(&self.logged);
        if logged.is_none_or(|at| at.elapsed() >= LOG_PAUSE) {
            *logged = Some(Instant::now());
            tracing::warn!(
                why = why.to_string(),
                "a sign-on to the console has failed; further failures within a minute are not logged"
            );
        }
    }

    /// While the provider is down, the last metadata stays in use.
    pub(super) async fn metadata(self: &Arc<Self>) -> Result<Arc<Metadata>, Failure> {
        let mut discovered = self.discovered.clone().lock_owned().await;
        if let Some((result, _)) = discovered.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return result.clone();
        }
        let provider = self.clone();
        to_completion(async move {
            let (result, pause) = match (provider.discover().await, &*discovered) {
                (Ok(metadata), _) => (Ok(Arc::new(metadata)), CACHE_MAX),
                (Err(_), Some((Ok(earlier), _))) => (Ok(earlier.clone()), CACHE_MAX),
                (Err(failure), _) => {
                    provider.warn(&failure);
                    (Err(failure), FAILURE_CACHE_MAX)
                }
            };
            *discovered = Some((result.clone(), Instant::now() + pause));
            result
        })
        .await
    }

    /// Where visitors can also end their session at the provider, if that is known without a request.
    pub(crate) fn end_session_url(&self) -> Option<String> {
        let discovered = self.discovered.try_lock().ok()?;
        discovered.as_ref()?.0.as_ref().ok()?.end_session_url(&self.settings, None)
    }

    async fn discover(&self) -> Result<Metadata, Failure> {
        let configured = self.settings.issuer.trim_end_matches('/');
        let invalid = |why: String| {
            let text = format!(
                "{why}. The operator has to check ottla.console.oidc.issuer.url and the provider's settings."
            );
            Failure::new(StatusCode::BAD_GATEWAY, "Identity provider cannot be used", text)
        };
        let source = self.endpoint(&format!("{configured}/.well-known/openid-configuration"));
        let source = source.ok_or_else(|| invalid("The issuer is not an https URL".to_owned()))?;
        let document = source.fetch(None).await.map_err(|error| unavailable(&source, &error.reason))?;
        let document: Value = serde_json::from_slice(&document).unwrap_or_default();
        let issuer = document["issuer"]
            .as_str()
            .ok_or_else(|| invalid(format!("{source} is not a discovery document")))?;
        if issuer.trim_end_matches('/') != configured {
            return Err(invalid(format!("{source} names another issuer, {issuer}")));
        }
        let optional = |name: &str| {
            let url = document[name].as_str()?;
            Some((url.to_owned(), self.endpoint(url)?))
        };
        let required = |name: &str| {
            optional(name).ok_or_else(|| invalid(format!("{source} has no https URL in {name}")))
        };
        let offers =
            |list: &str, value: &str| document[list].as_array().map(|list| list.iter().any(|it| it == value));
        if offers("code_challenge_methods_supported", "S256") == Some(false) {
            return Err(invalid("The provider does not support PKCE with S256".to_owned()));
        }
        let method = match offers("token_endpoint_auth_methods_supported", "client_secret_basic") {
            Some(false) => SecretMethod::Form,
            Some(true) | None => SecretMethod::Basic,
        };
        Ok(Metadata {
            issuer: issuer.to_owned(),
            authorization_url: required("authorization_endpoint")?.0,
            token: required("token_endpoint")?.1,
            jwks: required("jwks_uri")?.1,
            revocation: optional("revocation_endpoint").map(|(_, endpoint)| endpoint),
            end_session_url: optional("end_session_endpoint").map(|(url, _)| url),
            names_issuer: document["authorization_response_iss_parameter_supported"] == true,
            client: OAuthClient {
                id: self.settings.client_id.clone(),
                secret: self.settings.client_secret.clone(),
                method,
            },
        })
    }

    /// `None` unless the URL has TLS or is on loopback.
    fn endpoint(&self, url: &str) -> Option<Endpoint> {
        let mut endpoint =
            Endpoint::parse(url).ok().filter(|it| !it.is_file() && !it.is_exposed() && url.is_ascii())?;
        endpoint.trust.clone_from(&self.settings.trust);
        (endpoint.connect_max, endpoint.read_max) = (CONNECT_MAX, READ_MAX);
        Some(endpoint)
    }

    pub(super) fn cached_keys(&self) -> Option<Arc<KeySet>> {
        lock(&self.keys).clone().filter(|(_, fetched)| fetched.elapsed() < CACHE_MAX).map(|(keys, _)| keys)
    }

    pub(super) async fn fetch_keys(&self, metadata: &Metadata) -> Result<Arc<KeySet>, Failure> {
        let endpoint = metadata.jwks.clone();
        let document = in_turn(&self.exchanges, async move { endpoint.fetch(None).await }).await;
        let document = document.map_err(|error| unavailable(&metadata.jwks, &error.reason))?;
        let keys = Arc::new(KeySet::parse(&document).map_err(|why| unavailable(&metadata.jwks, why))?);
        *lock(&self.keys) = Some((keys.clone(), Instant::now()));
        Ok(keys)
    }

    /// Also returns when the request was sent, from which the tokens' lifetime counts.
    pub(super) async fn request_tokens(
        &self,
        metadata: &Metadata,
        mut fields: Vec<(&'static str, String)>,
    ) -> Result<(Instant, GrantedTokens), FetchError> {
        let is_renewal = fields.iter().any(|(name, _)| *name == "refresh_token");
        fields.extend(self.settings.resource());
        let (endpoint, form) = (metadata.token.clone(), metadata.client.form(fields));
        let request = async move { Ok((Instant::now(), GrantedTokens::request(&endpoint, form).await?)) };
        in_turn(if is_renewal { &self.renewals } else { &self.exchanges }, request).await
    }
}

/// A request's thread continues if the browser disconnects, so the request has to keep its turn, too.
async fn in_turn<T: Send + 'static>(
    turns: &Arc<Semaphore>,
    request: impl Future<Output = T> + Send + 'static,
) -> T {
    let turn = turns.clone().acquire_owned().await.expect("it is never closed");
    to_completion(async move { (request.await, turn).0 }).await
}

/// Runs work with a time limit of its own, which continues if the caller is cancelled.
pub(super) async fn to_completion<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    match tokio::spawn(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and will drop the caller, too.
        Err(_) => std::future::pending().await,
    }
}

pub(super) fn unavailable(endpoint: &Endpoint, why: &str) -> Failure {
    let text = format!(
        "The broker cannot use {endpoint}: {why}. Try again later. If this persists, the operator has to check \
         ottla.console.oidc.issuer.url and HTTPS_PROXY. A private CA belongs in the option ssl.truststore.location of the listener's \
         sasl.jaas.config for OAUTHBEARER, or in ottla.console.oidc.ssl.truststore.location."
    );
    Failure::new(StatusCode::BAD_GATEWAY, "Identity provider unavailable", text)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_request_keeps_its_turn_when_its_caller_is_cancelled() {
        let (turns, (finish, finished)) =
            (Arc::new(Semaphore::new(1)), tokio::sync::oneshot::channel::<()>());
        assert!(in_turn(&turns, finished).now_or_never().is_none());
        tokio::task::yield_now().await;
        assert_eq!(turns.available_permits(), 0);
        finish.send(()).unwrap();
        assert_eq!(in_turn(&turns, async { 7 }).await, 7);
    }
}
