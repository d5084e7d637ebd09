//! Logins on listeners that require them: until a client has proven its identity, its connection accepts only a few small requests.

mod group_claim;
mod http;
mod jwks;
mod kerberos;
mod kerberos_files;
mod keytab_watcher;
mod reserved_names;
mod revocation;
mod sessions;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dashmap::DashMap;
use ottla_broker_clients::observations::errors::{Errors, Occurrence};
use ottla_broker_clients::observations::recent::{Sender, cut};
use ottla_broker_node::config::BrokerConfig;
use ottla_cluster::acl::Principal;
use ottla_cluster::image::MetadataImage;
use ottla_kerberos::{Negotiation, Refusal};
use ottla_process::audit::{Audit, ClientIdentity};
use ottla_process::config::{JwksConfig, Mechanism, OAuthConfig, SaslListener};
use ottla_process::login_backoff::LoginBackoff;
use ottla_process::random;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::phrases::authentication_failure;
use ottla_protocol::sasl::{
    BearerCredentials, INVALID_TOKEN_CHALLENGE, OAUTHBEARER, PlainCredentials, SaslError, SaslMechanism,
    ScramChallenge, ScramCredential, ScramFirst, ScramMechanism,
};
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;

use crate::limits::LOGIN_MAX;
pub use group_claim::has_groups;
use http::ProvenPasswords;
pub use http::{HttpRefusal, HttpSession};
use jwks::Jwks;
pub use jwks::check_key_files;
pub use kerberos::check_kerberos;
use kerberos::{Accepted, Kerberos};
pub use reserved_names::ReservedNames;
use revocation::PasswordLogins;
use sessions::Sessions;
use tokens::Bearer;

/// Users who may log in, and logins in progress.
pub struct Authentication {
    /// Login settings by listener; listeners without them are open. The lock guards nothing else, and is taken only when connections begin
    /// and log in.
    listeners: RwLock<BTreeMap<String, Arc<SaslListener>>>,
    /// The settings at the start.
    started: BTreeMap<String, SaslListener>,
    /// The users as whom brokers log in at each other. These logins do not expire, since renewing them would interrupt replication.
    broker_users: Vec<String>,
    /// Users who cannot log in by SCRAM, with a token or by Kerberos.
    reserved: ReservedNames,
    /// The keys that sign tokens, which listeners with the same settings share. Clients cannot add any: these settings are only read at
    /// the start. The lock guards nothing else.
    providers: Mutex<Vec<(JwksConfig, Arc<Jwks>)>>,
    kerberos: Kerberos,
    receive_bytes_max: usize,
    failure_delay: Duration,
    /// Secret for the decoy credentials of unknown users, if the metadata has none.
    secret: Uuid,
    /// By connection id. Removed when the login succeeds.
    exchanges: DashMap<u64, Exchange>,
    sessions: Sessions,
    password_logins: PasswordLogins,
    backoff: LoginBackoff,
    proven: ProvenPasswords,
    audit: Arc<Audit>,
    errors: Arc<Errors>,
}

/// The response to a login message.
#[derive(Debug, Default)]
pub struct LoginReply {
    /// The mechanism's response.
    pub answer: Bytes,
    /// Time within which the client has to log in again; zero for never.
    pub lifetime: Duration,
    /// The mechanism has no response to this message, not even an empty one.
    pub is_silent: bool,
}

/// A login in progress.
struct Exchange {
    mechanism: Mechanism,
    /// Whether the messages are frames of their own, as after SaslHandshake version 0.
    is_bare: bool,
    state: ExchangeState,
    /// The name in the client's ticket or token. The connection keeps its previous one until this login ends.
    unmapped_name: Option<String>,
}

enum ExchangeState {
    /// The client's first message is expected.
    First,
    /// The client has received a challenge, and its proof is expected.
    Proof { challenge: Box<ScramChallenge>, user: String, credential: ScramCredential },
    /// The client's Kerberos ticket is valid, and its choice of a security layer is expected.
    Negotiating { negotiation: Negotiation, user: String },
    /// The client's token is refused for this reason, which it is told when it has acknowledged the challenge.
    Refused(&'static str),
    /// The login has failed. Another attempt needs a new connection.
    Failed,
}

/// An error that ends a login.
struct LoginFailure {
    error: LoginError,
    /// The user name that the client has sent, if it got so far.
    user: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error(transparent)]
    Sasl(#[from] SaslError),
    #[error(transparent)]
    Kerberos(#[from] Refusal),
}

impl LoginFailure {
    fn of(user: String, error: impl Into<LoginError>) -> Self {
        Self { error: error.into(), user: Some(user) }
    }
}

impl From<SaslError> for LoginFailure {
    fn from(error: SaslError) -> Self {
        Self { error: error.into(), user: None }
    }
}

/// Result of a valid login message.
enum StepResult {
    /// The client has proven its identity, by a token only for a limited time.
    Authenticated { user: String, groups: Arc<[String]>, answer: Vec<u8>, lifetime: Option<Duration> },
    /// The client's token is not accepted.
    InvalidToken { why: &'static str, user: Option<String> },
    /// The client has to send another message.
    Continue { next: ExchangeState, answer: Vec<u8> },
}

impl Authentication {
    /// Requires logins on these listeners; all others are open.
    #[must_use]
    pub fn new(
        config: &BrokerConfig,
        reserved: ReservedNames,
        audit: Arc<Audit>,
        errors: Arc<Errors>,
    ) -> Self {
        let (broker_users, config) = (config.inter_broker_users().cloned().collect(), &config.sasl);
        let listeners = config.listeners.iter().map(|(name, asks)| (name.clone(), Arc::new(asks.clone())));
        let authentication = Self {
            listeners: RwLock::new(listeners.collect()),
            started: config.listeners.clone(),
            broker_users,
            reserved,
            providers: Mutex::default(),
            kerberos: Kerberos::new(),
            receive_bytes_max: config.receive_bytes_max,
            failure_delay: config.failure_delay,
            secret: random::id(),
            exchanges: DashMap::new(),
            sessions: Sessions::default(),
            password_logins: PasswordLogins::default(),
            backoff: LoginBackoff::default(),
            proven: ProvenPasswords::default(),
            audit,
            errors,
        };
        config.listeners.iter().for_each(|(name, asks)| authentication.prepare_keys(name, asks));
        authentication
    }

    /// Has the keys fetched before the first client needs them, if the listener accepts tokens or tickets.
    fn prepare_keys(&self, listener: &str, asks: &SaslListener) {
        if let Some(config) = &asks.kerberos {
            self.kerberos.keytab(config);
        }
        let Some(oauth) = &asks.oauth else { return };
        self.provider(oauth);
        if oauth.issuer.is_none() || oauth.audiences.is_empty() {
            tracing::warn!(
                listener,
                "tokens of any issuer or audience are accepted, also those that are meant for other services"
            );
        }
    }

    /// The paths or URLs of the listeners' keytabs and OAuth key sets that cannot be loaded at present.
    #[must_use]
    pub fn unusable_keys(&self) -> BTreeSet<String> {
        let listeners = self.listeners.read().expect("no code panics while it holds the listeners").clone();
        let mut sources = BTreeSet::new();
        for listener in listeners.values() {
            let kerberos = listener.kerberos.as_ref().filter(|it| self.kerberos.keytab(it).has_failed());
            sources.extend(kerberos.map(|it| it.keytab.display().to_string()));
            let oauth = listener.oauth.as_ref().filter(|it| self.provider(it).has_failed());
            sources.extend(oauth.map(|it| it.jwks.endpoint.to_string()));
        }
        sources
    }

    fn provider(&self, oauth: &OAuthConfig) -> Arc<Jwks> {
        let mut providers = self.providers.lock().expect("no code panics while it holds the providers");
        if let Some((_, known)) = providers.iter().find(|(config, _)| *config == oauth.jwks) {
            return known.clone();
        }
        let started = Arc::new(Jwks::start(oauth.jwks.clone()));
        providers.push((oauth.jwks.clone(), started.clone()));
        started
    }

    /// How long the response to a failed login is delayed.
    #[must_use]
    pub fn failure_delay(&self) -> Duration {
        self.failure_delay
    }

    /// Whether the name is reserved, so that users in the metadata cannot log in by it.
    #[must_use]
    pub fn is_reserved(&self, user: &str) -> bool {
        self.reserved.contains(user)
    }

    /// Whether an identity provider or a KDC must not give a client this name. Nodes on open listeners are anonymous, which makes that a
    /// super user in many clusters.
    fn is_name_of_nodes(&self, user: &str) -> bool {
        self.is_reserved(user) || Principal::user(user) == Principal::anonymous()
    }

    /// Changes how clients of a listener log in. Returns false if that is nothing new.
    ///
    /// # Errors
    /// Clients could impersonate a node.
    pub fn change(&self, listener: &str, asks: SaslListener) -> Result<bool, String> {
        self.check_users(listener, &asks)?;
        let asks = Arc::new(asks);
        let mut listeners = self.listeners.write().expect("no code panics while it holds the listeners");
        let is_new = listeners.insert(listener.to_owned(), asks.clone()).as_ref() != Some(&asks);
        drop(listeners);
        if is_new {
            self.prepare_keys(listener, &asks);
        }
        Ok(is_new)
    }

    /// Requires no login on a listener that was opened again, and may have required one before.
    pub(crate) fn require_no_login(&self, listener: &str) {
        self.listeners.write().expect("no code panics while it holds the listeners").remove(listener);
    }

    /// Checks whether clients of a listener may log in like this. Reads files if that enables GSSAPI.
    ///
    /// # Errors
    /// Clients could impersonate a node, whose name has another password than at the start, or the Kerberos settings are unusable.
    pub fn check(&self, listener: &str, asks: &SaslListener) -> Result<(), String> {
        self.check_users(listener, asks)?;
        let listeners = self.listeners.read().expect("no code panics while it holds the listeners");
        let has_kerberos = listeners.get(listener).is_some_and(|current| current.kerberos.is_some());
        drop(listeners);
        asks.kerberos.as_ref().filter(|_| !has_kerberos).map_or(Ok(()), keytab_watcher::check)
    }

    fn check_users(&self, listener: &str, asks: &SaslListener) -> Result<(), String> {
        let mut users = asks.plain_users.keys();
        match users.find(|user| self.is_reserved(user) && self.is_stored(listener, asks, user)) {
            Some(user) => Err(format!(
                "{user} is the name by which nodes log in, and its password is only read at startup"
            )),
            None => Ok(()),
        }
    }

    /// Whether a PLAIN password was set since the start. The cluster stores it like SCRAM passwords, and the same people may change it.
    fn is_stored(&self, listener: &str, asks: &SaslListener, user: &str) -> bool {
        let started = self.started.get(listener).and_then(|started| started.plain_users.get(user));
        started.is_none() || started != asks.plain_users.get(user)
    }

    fn listener(&self, connection: &ConnectionInfo) -> Option<Arc<SaslListener>> {
        let listeners = self.listeners.read().expect("no code panics while it holds the listeners");
        listeners.get(connection.listener()).cloned()
    }

    /// Handles a new connection. Until the client has logged in, it may only send small requests.
    pub fn opened(&self, connection: &ConnectionInfo) {
        if self.listener(connection).is_some() {
            connection.limit_frames(Some(self.receive_bytes_max));
            connection.limit_login(Some(LOGIN_MAX));
        }
    }

    /// Checks the name in a client's certificate.
    ///
    /// # Errors
    /// The name belongs to a node, but the certificate's authority was set at run time, which everybody can do who may change settings.
    pub fn identified(&self, connection: &ConnectionInfo) -> Result<(), String> {
        let user = connection.principal().and_then(|principal| principal.strip_prefix("User:"));
        match user.filter(|user| connection.is_stored_user() && self.is_reserved(user)) {
            Some(user) => Err(format!(
                "the name {user:?} is reserved for nodes, but the certificate is signed by an authority that was set at run time"
            )),
            None => {
                if user.is_some() {
                    self.audit.authenticated(
                        &ClientIdentity::of(connection),
                        connection.listener(),
                        "a certificate",
                    );
                }
                Ok(())
            }
        }
    }

    /// Handles the end of a connection.
    pub fn closed(&self, connection: &ConnectionInfo) {
        self.exchanges.remove(&connection.id());
        self.sessions.forget(connection.id());
        self.password_logins.forget(connection.id());
    }

    /// Why the connection may not send this request now; `None` if it may.
    #[must_use]
    #[inline]
    pub fn refusal(&self, connection: &ConnectionInfo, key: ApiKey) -> Option<&'static str> {
        let is_of_a_login =
            matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
        if is_of_a_login || !may_log_in(connection) {
            return None;
        }
        if connection.principal().is_none() {
            return Some("received before the login");
        }
        let is_over = self.sessions.is_over(connection.id(), Instant::now);
        is_over.then_some("received after the login expired")
    }

    /// Remaining time of the connection's login; `None` if it does not expire.
    #[must_use]
    pub fn time_left(&self, connection: &ConnectionInfo) -> Option<Duration> {
        connection.principal().and_then(|_| self.sessions.left(connection.id(), Instant::now))
    }

    /// Whether the next frame is a login message without a header.
    #[must_use]
    #[inline]
    pub fn is_bare(&self, connection: &ConnectionInfo) -> bool {
        may_log_in(connection)
            && self.exchanges.get(&connection.id()).is_some_and(|exchange| exchange.is_bare)
    }

    /// Names of the mechanisms that the connection's listener offers; none if it requires no login.
    #[must_use]
    pub fn offered(&self, connection: &ConnectionInfo) -> Vec<Str> {
        let Some(listener) = self.listener(connection) else { return Vec::new() };
        listener.mechanisms.iter().map(|mechanism| Str::from(mechanism.name())).collect()
    }

    /// Begins a login by the mechanism with this name.
    ///
    /// # Errors
    /// ILLEGAL_SASL_STATE if the listener requires no login, if one is in progress, or if the previous one cannot be renewed now;
    /// UNSUPPORTED_SASL_MECHANISM.
    pub fn begin(&self, connection: &ConnectionInfo, name: &str, is_bare: bool) -> Result<(), ErrorCode> {
        let listener = self.listener(connection).ok_or(ErrorCode::IllegalSaslState)?;
        if self.exchanges.contains_key(&connection.id()) {
            self.audit.login_refused(connection, None, name, "a second handshake on the same connection");
            return Err(ErrorCode::IllegalSaslState);
        }
        let mechanism = listener.mechanisms.iter().copied().find(|offered| offered.name() == name);
        let mechanism = mechanism.ok_or_else(|| {
            // Without a name, the client asks for the mechanisms.
            if !name.is_empty() {
                let why = "the listener does not offer this mechanism";
                self.audit.login_refused(connection, None, name, why);
            }
            ErrorCode::UnsupportedSaslMechanism
        })?;
        let is_again = connection.principal().is_some();
        if is_again && !self.sessions.may_renew(connection.id(), mechanism, Instant::now()) {
            let user = connection.principal().and_then(|principal| principal.strip_prefix("User:"));
            let why = "reauthentication is not enabled, is too early, or uses another mechanism";
            self.audit.login_refused(connection, user, name, why);
            return Err(ErrorCode::IllegalSaslState);
        }
        self.exchanges.insert(
            connection.id(),
            Exchange { mechanism, is_bare, state: ExchangeState::First, unmapped_name: None },
        );
        Ok(())
    }

    /// How long a login message has to wait before it is checked. That concerns messages with a password or its proof, if many logins of
    /// this user or from this address have failed.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if too many are waiting already: the client may be innocent, and should retry.
    pub fn login_delay(
        &self,
        connection: &ConnectionInfo,
        message: &[u8],
    ) -> Result<Duration, (ErrorCode, String)> {
        let Some(exchange) = self.exchanges.get(&connection.id()) else { return Ok(Duration::ZERO) };
        let user = match (exchange.mechanism, &exchange.state) {
            (Mechanism::PLAIN, ExchangeState::First) => match PlainCredentials::parse(message) {
                Ok(credentials) if self.is_broker(connection, &credentials) => return Ok(Duration::ZERO),
                parsed => parsed.map(|credentials| credentials.user).unwrap_or_default(),
            },
            (_, ExchangeState::Proof { user, .. }) => user.clone(),
            // The user is not known yet, so only the limit of the address applies. The empty name has the failures of all unknown users.
            (Mechanism::Gssapi, ExchangeState::First) => "\0".to_owned(),
            (_, ExchangeState::Negotiating { user, .. }) if !message.is_empty() => user.clone(),
            // SCRAM begins without a secret, and a token cannot be guessed.
            (
                _,
                ExchangeState::First
                | ExchangeState::Negotiating { .. }
                | ExchangeState::Refused(_)
                | ExchangeState::Failed,
            ) => {
                return Ok(Duration::ZERO);
            }
        };
        let mechanism = exchange.mechanism;
        drop(exchange);
        self.backoff.delay(connection.peer().ip(), &user, Instant::now()).ok_or_else(|| {
            let text =
                "too many logins of this user or from this address have failed, and too many are waiting";
            let known = Some(user.as_str()).filter(|user| !matches!(*user, "" | "\0"));
            self.audit.login_refused(connection, known, mechanism.name(), text);
            (ErrorCode::ThrottlingQuotaExceeded, text.to_owned())
        })
    }

    /// Waits for the identity provider or the keytab, if the message has a token or a ticket whose key is not known yet.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the keys are unavailable: the token may be valid, and the client should retry.
    pub async fn look_up_key(
        &self,
        connection: &ConnectionInfo,
        message: &[u8],
    ) -> Result<(), (ErrorCode, String)> {
        let beginning = self.exchanges.get(&connection.id()).and_then(|exchange| {
            matches!(exchange.state, ExchangeState::First).then_some(exchange.mechanism)
        });
        let (Some(mechanism), Some(listener)) = (beginning, self.listener(connection)) else { return Ok(()) };
        if let (Mechanism::Gssapi, Some(config)) = (mechanism, &listener.kerberos)
            && !self.kerberos.keytab(config).look_up_key_of(message).await
        {
            let why =
                "unreadable keytab: the ticket's key is unknown, and the broker cannot reload its keytab";
            return Err(self.retry_later(connection, mechanism, None, why));
        }
        if let (Mechanism::OAuthBearer, Some(oauth)) = (mechanism, &listener.oauth)
            && let Ok(credentials) = BearerCredentials::parse(message)
            && !self.provider(oauth).look_up_key_of(credentials.token).await
        {
            let why = "the token's key is unknown, and the keys cannot be fetched from the identity provider";
            self.audit.login_refused(connection, None, OAUTHBEARER, why);
            return Err((ErrorCode::ThrottlingQuotaExceeded, why.to_owned()));
        }
        Ok(())
    }

    /// Logs a refusal that is not the client's fault. The error closes the connection, after which clients try again.
    fn retry_later(
        &self,
        connection: &ConnectionInfo,
        mechanism: Mechanism,
        user: Option<&str>,
        why: &str,
    ) -> (ErrorCode, String) {
        self.audit.login_refused(connection, user, mechanism.name(), why);
        (ErrorCode::ThrottlingQuotaExceeded, authentication_failure(mechanism.name(), &why))
    }

    /// Whether another broker logs in. It never has to wait: otherwise, failing logins from a broker's address could cut it off.
    fn is_broker(&self, connection: &ConnectionInfo, credentials: &PlainCredentials) -> bool {
        let listener = self.listener(connection);
        let password = listener.as_ref().and_then(|listener| listener.plain_users.get(&credentials.user));
        self.broker_users.contains(&credentials.user) && credentials.is_right(password.map(String::as_str))
    }

    /// Handles a login message, and returns the response. `image` has the users with SCRAM passwords.
    ///
    /// # Errors
    /// ILLEGAL_SASL_STATE if no login message is expected; SASL_AUTHENTICATION_FAILED with a text for the client;
    /// THROTTLING_QUOTA_EXCEEDED if the client should retry.
    pub fn handle_message(
        &self,
        connection: &ConnectionInfo,
        message: &[u8],
        image: &MetadataImage,
    ) -> Result<LoginReply, (ErrorCode, String)> {
        let listener = self.listener(connection);
        let (Some(listener), Some(mut exchange)) = (listener, self.exchanges.get_mut(&connection.id()))
        else {
            let text = "SaslAuthenticate must follow a SaslHandshake, on a listener that requires a login";
            self.audit.login_refused(connection, None, "SASL", text);
            return Err((ErrorCode::IllegalSaslState, text.to_owned()));
        };
        let state = std::mem::replace(&mut exchange.state, ExchangeState::Failed);
        if let ExchangeState::Refused(why) = state {
            let text = format!("Authentication failed: invalid_token: {why}");
            return Err((ErrorCode::SaslAuthenticationFailed, text));
        }
        let mechanism = exchange.mechanism;
        let said = self.judge(
            (connection, &listener),
            mechanism,
            state,
            message,
            image,
            &mut exchange.unmapped_name,
        );
        if !matches!(said, Ok(StepResult::Continue { .. })) {
            connection.set_unmapped_name(exchange.unmapped_name.as_deref());
        }
        match said.and_then(|said| is_the_same(connection, said)) {
            Ok(StepResult::Continue { next, answer }) => {
                exchange.state = next;
                Ok(LoginReply { answer: answer.into(), ..LoginReply::default() })
            }
            Ok(StepResult::InvalidToken { why, user }) => {
                exchange.state = ExchangeState::Refused(why);
                self.failed(connection, mechanism, user.as_deref(), &format!("invalid token: {why}"));
                Ok(LoginReply {
                    answer: Bytes::from_static(INVALID_TOKEN_CHALLENGE),
                    ..LoginReply::default()
                })
            }
            Ok(StepResult::Authenticated { user, groups, answer, lifetime }) => {
                drop(exchange);
                self.exchanges.remove(&connection.id());
                let is_plain = mechanism == Mechanism::PLAIN;
                if !is_plain || self.is_stored(connection.listener(), &listener, &user) {
                    connection.set_stored_user();
                }
                connection.set_groups(groups);
                connection.set_principal(format!("User:{user}"));
                self.audit.authenticated(
                    &ClientIdentity::of(connection),
                    connection.listener(),
                    mechanism.name(),
                );
                connection.limit_frames(None);
                connection.limit_login(None);
                let configured =
                    listener.lifetimes.get(&mechanism).filter(|_| !self.broker_users.contains(&user));
                let lifetime = configured.copied().into_iter().chain(lifetime).min().unwrap_or_default();
                if !lifetime.is_zero() {
                    self.sessions.begin(connection.id(), mechanism, lifetime, Instant::now());
                }
                Ok(LoginReply { answer: answer.into(), lifetime, is_silent: mechanism == Mechanism::Gssapi })
            }
            Err(LoginFailure { error: LoginError::Kerberos(why @ Refusal::PossibleReplay(_)), user }) => {
                Err(self.retry_later(connection, mechanism, user.as_deref(), &why.to_string()))
            }
            Err(LoginFailure { error, user }) => {
                let is_scram = matches!(mechanism, Mechanism::Password(SaslMechanism::Scram(_)));
                let is_reserved = |user: &String| is_scram && self.is_reserved(user);
                let why = match user.as_ref().is_some_and(is_reserved) {
                    true => "this name is reserved for nodes, which do not log in by SCRAM".to_owned(),
                    false => error.to_string(),
                };
                self.failed(connection, mechanism, user.as_deref(), &why);
                Err((ErrorCode::SaslAuthenticationFailed, format!("Authentication failed: {error}")))
            }
        }
    }

    /// Counts, logs and remembers a failed login, and ends the one that it should have renewed.
    fn failed(&self, connection: &ConnectionInfo, mechanism: Mechanism, user: Option<&str>, why: &str) {
        let now = Instant::now();
        self.backoff.failed(connection.peer().ip(), user.unwrap_or_default(), now);
        self.sessions.end(connection.id(), now);
        self.audit.login_refused(connection, user, mechanism.name(), why);
        let (user, reason) =
            (user.map(|user| format!("User:{}", cut(user))), authentication_failure(mechanism.name(), &why));
        let sender = Sender { user: user.as_deref(), is_proven: false, ..Sender::of(connection) };
        let name = ErrorCode::SaslAuthenticationFailed.name();
        self.errors.note(sender, Occurrence::new(Some(ApiKey::SaslAuthenticate), name, &reason));
    }

    fn judge(
        &self,
        (connection, listener): (&ConnectionInfo, &SaslListener),
        mechanism: Mechanism,
        state: ExchangeState,
        message: &[u8],
        image: &MetadataImage,
        unmapped_name: &mut Option<String>,
    ) -> Result<StepResult, LoginFailure> {
        match (mechanism, state) {
            (Mechanism::Password(SaslMechanism::Plain), ExchangeState::First) => {
                let credentials = PlainCredentials::parse(message)?;
                self.password_logins.register(connection, SaslMechanism::Plain, &credentials.user);
                // The user may have been removed just before the login was registered.
                let current = self.listener(connection);
                let password = current.as_ref().and_then(|it| it.plain_users.get(&credentials.user));
                if !credentials.is_right(password.map(String::as_str)) {
                    return Err(LoginFailure::of(credentials.user, SaslError::Refused));
                }
                Ok(StepResult::Authenticated {
                    user: credentials.user,
                    groups: Arc::default(),
                    answer: Vec::new(),
                    lifetime: None,
                })
            }
            (Mechanism::Password(SaslMechanism::Scram(mechanism)), ExchangeState::First) => {
                let first = ScramFirst::parse(message)?;
                let user = first.user.clone();
                self.password_logins.register(connection, SaslMechanism::Scram(mechanism), &user);
                let credential = self.credential(image, &user, mechanism);
                let nonce = format!("{:032x}", u128::from_be_bytes(random::id().0));
                let (challenge, answer) = first.challenge(credential.clone(), &nonce);
                Ok(StepResult::Continue {
                    next: ExchangeState::Proof { challenge: Box::new(challenge), user, credential },
                    answer,
                })
            }
            (Mechanism::OAuthBearer, ExchangeState::First) => {
                // The listener may have been changed since the handshake.
                let oauth = listener.oauth.as_ref().ok_or(SaslError::Unsupported(OAUTHBEARER))?;
                self.judge_token(oauth, message, unmapped_name)
            }
            (Mechanism::Gssapi, ExchangeState::First) => {
                let accepted = self.kerberos.accept(listener.kerberos.as_ref(), message, unmapped_name);
                let Accepted { user, negotiation, answer } =
                    accepted.map_err(|(why, user)| LoginFailure { error: why.into(), user })?;
                if self.is_name_of_nodes(&user) {
                    let why = Refusal::InvalidTicket("its user name is reserved for nodes");
                    return Err(LoginFailure::of(user, why));
                }
                Ok(StepResult::Continue { next: ExchangeState::Negotiating { negotiation, user }, answer })
            }
            (_, ExchangeState::Negotiating { negotiation, user }) => match negotiation.step(message) {
                Ok(Some((negotiation, answer))) => Ok(StepResult::Continue {
                    next: ExchangeState::Negotiating { negotiation, user },
                    answer,
                }),
                Ok(None) => Ok(StepResult::Authenticated {
                    user,
                    groups: Arc::default(),
                    answer: Vec::new(),
                    lifetime: None,
                }),
                Err(why) => Err(LoginFailure::of(user, why)),
            },
            (_, ExchangeState::Proof { challenge, user, credential }) => match challenge.check(message) {
                // The user was deleted, or the password changed, after the challenge.
                Ok(_) if self.credential(image, &user, credential.mechanism) != credential => {
                    Err(LoginFailure::of(user, SaslError::Refused))
                }
                Ok(answer) => {
                    Ok(StepResult::Authenticated { answer, user, groups: Arc::default(), lifetime: None })
                }
                Err(error) => Err(LoginFailure::of(user, error)),
            },
            (_, ExchangeState::Refused(_) | ExchangeState::Failed) => {
                Err(SaslError::Unsupported("a second attempt on the same connection").into())
            }
        }
    }

    fn judge_token(
        &self,
        oauth: &OAuthConfig,
        message: &[u8],
        unmapped_name: &mut Option<String>,
    ) -> Result<StepResult, LoginFailure> {
        let credentials = BearerCredentials::parse(message)?;
        let Bearer { user, subject, groups, lifetime } =
            match tokens::verify(&self.provider(oauth).keys(), credentials.token, oauth) {
                Ok(bearer) => bearer,
                Err(why) => return Ok(StepResult::InvalidToken { why, user: None }),
            };
        *unmapped_name = subject;
        if self.is_name_of_nodes(&user) {
            return Ok(StepResult::InvalidToken {
                why: "its user name is reserved for nodes",
                user: Some(user),
            });
        }
        if credentials.authorization_id.is_some_and(|id| id != user) {
            let error = SaslError::Unsupported("an authorization id other than the user's name");
            return Err(LoginFailure::of(user, error));
        }
        Ok(StepResult::Authenticated { user, groups, answer: Vec::new(), lifetime: Some(lifetime) })
    }

    /// The user's stored credential, or a decoy with which nobody can log in. Like a real credential, the decoy is the same on all brokers
    /// and after a restart: it is derived from the id of a data directory, which is random and never sent to clients. If it were derived
    /// from a password, clients could guess that offline. It is also computed for users who exist, since the response time would reveal
    /// them otherwise.
    fn credential(&self, image: &MetadataImage, user: &str, mechanism: ScramMechanism) -> ScramCredential {
        let shared = image.brokers().flat_map(|broker| &broker.log_dirs).next();
        let decoy = ScramCredential::decoy(mechanism, user, &shared.unwrap_or(&self.secret).0);
        let is_reserved = self.is_reserved(user);
        let kept = image.users().get(user).and_then(|credentials| credentials.get(&mechanism));
        kept.filter(|_| !is_reserved).cloned().unwrap_or(decoy)
    }
}

/// Whether the client has to log in, or has done so. Connections on open listeners need no other check with each request.
#[inline]
fn may_log_in(connection: &ConnectionInfo) -> bool {
    connection.login_max().is_some() || connection.principal().is_some()
}

/// Refuses to renew a login as another user.
fn is_the_same(connection: &ConnectionInfo, said: StepResult) -> Result<StepResult, LoginFailure> {
    match (said, connection.principal().and_then(|before| before.strip_prefix("User:"))) {
        (StepResult::Authenticated { user, .. }, Some(before)) if before != user => {
            Err(LoginFailure::of(user, SaslError::Refused))
        }
        (said, _) => Ok(said),
    }
}
