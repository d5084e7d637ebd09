//! Logins by OAUTHBEARER: where tokens come from, and the token that all connections of a client share.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use ottla_protocol::sasl::bearer_message;
use ottla_transport::http::{Endpoint, FetchError};
use ottla_transport::oauth::{GrantedTokens, OAuthClient, SecretMethod, time_left};
use ottla_transport::tls::{Secret, Store};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::Error;
use crate::retry::TIMEOUT_MAX;

/// Time limit for getting a token.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// How long connections wait for a new token while the old one is still valid.
const RENEWAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// Least time between two requests for a token.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A token that a broker refuses is replaced if it is this old. Another fresh one would be refused, too.
const REFUSED_AGE_MIN: Duration = Duration::from_secs(5);
/// How often a token is replaced whose expiry is unknown.
const UNKNOWN_EXPIRY_PERIOD: Duration = Duration::from_secs(60);

type Function = dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync;

/// A login with a token of an identity provider (SASL OAUTHBEARER, KIP-255). Whoever reads a token can log in with it,
/// so use it only with TLS.
///
/// All connections of a client share one token. From half of its lifetime on, the next new connection gets another; if
/// that fails, the old one is used until it expires. Connections are replaced before their token expires.
///
/// ```no_run
/// # async fn example() -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::{Client, OAuthLogin, Tls};
///
/// let login = OAuthLogin::client_credentials("https://idp.example.com/token", "orders", "secret").scope("kafka");
/// let client = Client::options("db1.example.com:9094").tls(Tls::new()).oauth(login).connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct OAuthLogin {
    source: Source,
    scope: Option<String>,
    pub(crate) trust: Option<Store>,
    extensions: Vec<(String, String)>,
}

#[derive(Clone)]
enum Source {
    /// An endpoint that is invalid is reported when the client connects.
    Provider {
        endpoint: Result<Endpoint, &'static str>,
        client: OAuthClient,
    },
    File(Endpoint),
    Function(Arc<Function>),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Provider { endpoint: Ok(endpoint), client } => {
                write!(f, "{endpoint} for {}", client.id)
            }
            Source::Provider { .. } => f.write_str("the token endpoint"),
            Source::File(file) => write!(f, "{file}"),
            Source::Function(_) => f.write_str("the program"),
        }
    }
}

impl OAuthLogin {
    /// Requests tokens at the provider's token endpoint, an `https:` or `http:` URL, with the client credentials grant
    /// (RFC 6749). Redirects are not followed. Like Kafka's clients, it sends id and secret by HTTP Basic
    /// authentication without encoding them as a form first.
    pub fn client_credentials(
        endpoint: &str,
        client_id: impl Into<String>,
        secret: impl Into<String>,
    ) -> Self {
        let endpoint = Endpoint::parse(endpoint).ok().filter(|it| !it.is_file());
        let endpoint = endpoint.ok_or("it is not an https: or http: URL");
        let (id, secret) = (client_id.into(), Some(Secret(secret.into())));
        Self::of(Source::Provider {
            endpoint,
            client: OAuthClient { id, secret, method: SecretMethod::UnencodedBasic },
        })
    }

    /// Always uses this token. When it has expired, logins fail.
    pub fn token(token: impl Into<String>) -> Self {
        let token = token.into();
        Self::from_fn(move || std::future::ready(Ok::<_, String>(token.clone())))
    }

    /// Reads tokens from a file that another program renews, such as a projected service account token of Kubernetes.
    pub fn token_file(path: impl AsRef<Path>) -> Self {
        Self::from_file(Endpoint::file(path.as_ref().to_owned()))
    }

    /// Calls `function` whenever a token is needed. A JWT says when it expires; other tokens are replaced after a
    /// minute. After an error, or 30 s without a result, the function is called again like a provider that is down.
    pub fn from_fn<F, E>(function: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let boxed = move || function().map(|token| token.map_err(|error| error.to_string())).boxed();
        Self::of(Source::Function(Arc::new(boxed)))
    }

    /// The scope to request at the token endpoint: names separated by blanks. None by default.
    pub fn scope(mut self, scope: impl Into<String>) -> Self {
        self.scope = Some(scope.into()).filter(|scope| !scope.is_empty());
        self
    }

    /// Trusts only the certificate authorities in this file (PEM, or PKCS12 or JKS without a password) or directory for the token
    /// endpoint, instead of the system's. Those of [`Tls`](crate::Tls) are only for brokers.
    pub fn authorities(mut self, file: impl AsRef<Path>) -> Self {
        self.trust = Some(Store::file(file.as_ref()));
        self
    }

    /// Adds a SASL extension (KIP-342), which some hosted clusters require. Its name has only letters.
    pub fn extension(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.extensions.push((name.into(), value.into()));
        self
    }

    pub(crate) fn from_file(file: Endpoint) -> Self {
        Self::of(Source::File(file))
    }

    fn of(source: Source) -> Self {
        Self { source, scope: None, trust: None, extensions: Vec::new() }
    }

    /// Gets a token from the source.
    async fn request(&self) -> Result<Token, FetchError> {
        let requested = Instant::now();
        let (token, lifetime) = match &self.source {
            Source::Provider { endpoint, client } => {
                let mut endpoint = endpoint.clone().map_err(FetchError::lasting)?;
                endpoint.trust.clone_from(&self.trust);
                let form = client.client_credentials(self.scope.as_deref());
                let granted = GrantedTokens::request(&endpoint, form).await?;
                (granted.access_token.0, granted.lifetime)
            }
            Source::File(file) => {
                (ottla_protocol::text::decode(&file.fetch(None).await?).map_err(FetchError::lasting)?, None)
            }
            Source::Function(function) => (function().await.map_err(FetchError::passing)?, None),
        };
        let message = bearer_message(token.trim(), &self.extensions).map_err(FetchError::lasting)?;
        let lifetime = lifetime.or_else(|| time_left(token.trim())).map(|it| it.min(TIMEOUT_MAX));
        Ok(Token { message, requested, lifetime })
    }
}

struct Token {
    /// The message of a login with it.
    message: Vec<u8>,
    requested: Instant,
    /// `None` if it is unknown.
    lifetime: Option<Duration>,
}

/// The current token of a client. It is only renewed when a connection needs it.
pub(crate) struct Tokens {
    login: Arc<OAuthLogin>,
    /// Held while a caller waits for the request, so that all share one.
    state: tokio::sync::Mutex<State>,
}

#[derive(Default)]
struct State {
    token: Option<Token>,
    /// Why the last request has failed, if it has.
    failure: Option<FetchError>,
    /// When the next request is due; while there is one, how long the old token is held back. `None` at first.
    next: Option<Instant>,
    /// At most one. It is a task, so that it continues when a caller gives up.
    request: JoinSet<Result<Token, FetchError>>,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.login.fmt(f)
    }
}

impl Tokens {
    pub fn new(login: OAuthLogin) -> Tokens {
        Tokens { login: Arc::new(login), state: tokio::sync::Mutex::default() }
    }

    /// The message for a login. `refused` is one that a broker has just refused, perhaps because the provider has
    /// withdrawn its key. Cancel-safe.
    pub async fn message(&self, refused: Option<&[u8]>) -> Result<Vec<u8>, Error> {
        let mut state = self.state.lock().await;
        if let Some(finished) = state.request.try_join_next() {
            state.keep(finished);
        }
        let now = Instant::now();
        let is_outdated =
            |token: &Token| refused == Some(&token.message) && now >= token.requested + REFUSED_AGE_MIN;
        let is_outdated = state.failure.is_none() && state.token.as_ref().is_some_and(is_outdated);
        if state.request.is_empty() && (is_outdated || state.next.is_none_or(|next| now >= next)) {
            let login = self.login.clone();
            state.request.spawn(async move {
                let silent = |_elapsed| Err(FetchError::passing(format!("no answer within {REQUEST_MAX:?}")));
                timeout(REQUEST_MAX, login.request()).await.unwrap_or_else(silent)
            });
            state.next = Some(now + RENEWAL_WAIT_MAX);
        }
        let until = state.next.filter(|_| state.has_valid_token() && refused.is_none());
        if let Ok(Some(finished)) =
            timeout_at(until.unwrap_or(now + TIMEOUT_MAX), state.request.join_next()).await
        {
            state.keep(finished);
        }
        match state.failure.clone().filter(|_| !state.has_valid_token()) {
            Some(FetchError { reason, is_retriable }) => {
                Err(Error::Token { from: format!("{:?}", self.login.source), reason, is_retriable })
            }
            // Whether a token that seems to have expired still counts is for the broker to say.
            None => Ok(state.token.as_ref().expect("a request has not failed").message.clone()),
        }
    }
}

impl State {
    fn has_valid_token(&self) -> bool {
        self.token
            .as_ref()
            .is_some_and(|it| it.lifetime.is_none_or(|lifetime| it.requested.elapsed() < lifetime))
    }

    fn keep(&mut self, finished: Result<Result<Token, FetchError>, JoinError>) {
        match finished.unwrap_or_else(|_panic| Err(FetchError::passing("the request was cut short"))) {
            Ok(token) => {
                let period = token.lifetime.map_or(UNKNOWN_EXPIRY_PERIOD, |lifetime| lifetime / 2);
                self.next = Some(token.requested + period.max(PAUSE_MIN));
                (self.token, self.failure) = (Some(token), None);
            }
            Err(error) => {
                if self.failure.is_none() && self.has_valid_token() {
                    tracing::warn!(%error, "cannot renew the token; the old one is used until it expires");
                }
                (self.failure, self.next) = (Some(error), Some(Instant::now() + PAUSE_MIN));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::{SystemTime, UNIX_EPOCH};

    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use tokio::time::advance;

    use super::*;

    #[derive(Clone, Copy)]
    enum Provider {
        Up,
        Down,
        Silent,
    }

    /// Tokens for 100 s, which end with the number of the request.
    fn numbered() -> (Tokens, Arc<Mutex<(Provider, u32)>>) {
        let provider = Arc::new(Mutex::new((Provider::Up, 0)));
        let shared = provider.clone();
        let login = OAuthLogin::from_fn(move || {
            let mut provider = shared.lock().unwrap();
            provider.1 += 1;
            let (health, number) = *provider;
            let exp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 100;
            let claims = URL_SAFE_NO_PAD.encode(format!("{{\"exp\":{exp}}}"));
            async move {
                match health {
                    Provider::Up => Ok(format!("e30.{claims}.{number}")),
                    Provider::Down => Err("down"),
                    Provider::Silent => std::future::pending().await,
                }
            }
        });
        (Tokens::new(login), provider)
    }

    /// The number of the token after so many seconds more, or the error.
    async fn after(seconds: u64, tokens: &Tokens, refused: Option<&[u8]>) -> String {
        advance(Duration::from_secs(seconds)).await;
        match tokens.message(refused).await {
            Ok(message) => {
                String::from_utf8(message).unwrap().rsplit('.').next().unwrap().replace('\x01', "")
            }
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_token_is_shared_renewed_at_half_time_and_used_while_the_provider_is_down() {
        let (tokens, provider) = numbered();
        let first = tokio::join!(after(0, &tokens, None), after(0, &tokens, None));
        assert_eq!(first, ("1".into(), "1".into()));
        assert_eq!(after(40, &tokens, None).await, "1");
        assert_eq!(after(11, &tokens, None).await, "2");
        provider.lock().unwrap().0 = Provider::Down;
        assert_eq!(after(60, &tokens, None).await, "2");
        assert_eq!((after(0, &tokens, None).await, provider.lock().unwrap().1), ("2".into(), 3));
        provider.lock().unwrap().0 = Provider::Silent;
        let before = Instant::now();
        assert_eq!(after(2, &tokens, None).await, "2");
        assert_eq!(after(0, &tokens, None).await, "2");
        assert!(before.elapsed() < Duration::from_secs(4), "connections wait for it only once");
        assert!(after(60, &tokens, None).await.contains("no answer within 30s"));
        provider.lock().unwrap().0 = Provider::Up;
        assert!(after(2, &tokens, None).await.parse::<u32>().unwrap() > 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_token_is_replaced_unless_it_is_fresh() {
        let (tokens, _provider) = numbered();
        let first = tokens.message(None).await.unwrap();
        assert_eq!(after(1, &tokens, Some(&first)).await, "1");
        assert_eq!(after(5, &tokens, Some(&first)).await, "2");
        assert_eq!(after(10, &tokens, Some(&first)).await, "2", "another connection had the old one, too");
    }
}
