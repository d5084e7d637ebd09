//! The tokens of one session. They are renewed when a request needs them, by at most one request to the provider at a time: a provider
//! that rotates refresh tokens ends the grant if one is used twice.

use std::sync::Arc;
use std::time::Duration;

use ottla_transport::http::FetchError;
use ottla_transport::oauth::{GrantedTokens, time_left};
use ottla_transport::tls::Secret;
use tokio::sync::Mutex;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

use super::provider::{Metadata, Provider, to_completion, unavailable};
use crate::page::Failure;

/// A token is renewed after half of its lifetime, and at the latest after this time. That is how a disabled user is noticed.
const RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(5 * 60);
/// The least time between two renewals, and that after a failed one.
const RENEWAL_PERIOD_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// How long requests wait for a renewal while the old token is valid.
const RENEWAL_WAIT_MAX: Duration = Duration::from_secs(2);
/// A longer or unknown lifetime is treated as this. It limits how long a user whom the provider has disabled can continue while renewals
/// fail, or are not possible.
const LIFETIME_MAX: Duration = Duration::from_secs(30 * 60);
/// A token is not used in its last moments, since it could expire on its way to the cluster.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);
const REVOCATION_WAIT_MAX: Duration = Duration::from_secs(3);

type Renewal = Result<(Instant, GrantedTokens), FetchError>;

pub(crate) struct Grant {
    provider: Arc<Provider>,
    metadata: Arc<Metadata>,
    /// Entra ID needs it at each renewal. Other providers refuse more than they have granted.
    scope: String,
    /// Of the sign-on. Providers accept it for a logout even after it has expired.
    id_token: Option<Secret>,
    /// Held while a caller waits for the renewal, so that all share it.
    state: Mutex<State>,
}

struct State {
    /// `None` after the grant has ended.
    access: Option<Secret>,
    refresh: Option<Secret>,
    expires: Instant,
    /// When the next renewal is due. During a renewal, when callers stop waiting for it.
    next: Instant,
    /// Why the last renewal has failed.
    failure: String,
    /// At most one. It is a task, so that the new refresh token is not lost if the browser disconnects.
    renewal: JoinSet<Renewal>,
}

impl Grant {
    pub(super) fn new(
        provider: Arc<Provider>,
        metadata: Arc<Metadata>,
        requested: Instant,
        granted: GrantedTokens,
    ) -> Grant {
        let scope = granted.scope.clone().unwrap_or_else(|| provider.settings.scope());
        let id_token = granted.id_token.clone();
        let (access, refresh, failure, renewal) = Default::default();
        let mut state = State { access, refresh, expires: requested, next: requested, failure, renewal };
        state.keep(Ok(Ok((requested, granted))));
        Grant { provider, metadata, scope, id_token, state: Mutex::new(state) }
    }

    /// Where the visitor can also end the session at the provider.
    pub(crate) fn end_session_url(&self) -> Option<String> {
        self.metadata
            .end_session_url(&self.provider.settings, self.id_token.as_ref().map(|token| token.0.as_str()))
    }

    /// A valid access token, or `None` if the visitor has to sign in again. Cancel-safe.
    ///
    /// # Errors
    /// The token has expired while the provider is unavailable. A later call may succeed.
    pub(crate) async fn access_token(&self) -> Result<Option<String>, Failure> {
        let mut state = self.state.lock().await;
        if let Some(finished) = state.renewal.try_join_next() {
            state.keep(finished);
        }
        if let Some(refresh) =
            state.refresh.clone().filter(|_| state.renewal.is_empty() && Instant::now() >= state.next)
        {
            let (provider, metadata) = (self.provider.clone(), self.metadata.clone());
            let mut fields = vec![("grant_type", "refresh_token".to_owned()), ("refresh_token", refresh.0)];
            fields.extend((!self.scope.is_empty()).then(|| ("scope", self.scope.clone())));
            state.renewal.spawn(async move { provider.request_tokens(&metadata, fields).await });
            state.next = Instant::now() + RENEWAL_WAIT_MAX;
        }
        let patience = state.next.min(state.expires);
        if let Ok(Some(finished)) = timeout_at(patience, state.renewal.join_next()).await {
            state.keep(finished);
        }
        if Instant::now() >= state.expires
            && let Some(finished) = state.renewal.join_next().await
        {
            state.keep(finished);
        }
        match &state.access {
            Some(token) if Instant::now() < state.expires => Ok(Some(token.0.clone())),
            Some(_) if state.refresh.is_some() => {
                let failure = unavailable(&self.metadata.token, &state.failure);
                self.provider.warn(&failure);
                Err(failure)
            }
            _ => Ok(None),
        }
    }

    /// Forgets the tokens, and asks the provider to revoke the refresh token (RFC 7009). That continues if it takes too long to wait for.
    pub(crate) async fn revoke(self: Arc<Self>) {
        let revoke = to_completion(async move {
            let mut state = self.state.lock().await;
            if let Some(finished) = state.renewal.join_next().await {
                state.keep(finished);
            }
            state.access = None;
            let (Some(endpoint), Some(token)) = (&self.metadata.revocation, state.refresh.take()) else {
                return;
            };
            let fields = vec![("token", token.0), ("token_type_hint", "refresh_token".to_owned())];
            if let Err(error) = endpoint.fetch(Some(self.metadata.client.form(fields))).await {
                tracing::warn!(%error, "cannot revoke the refresh token of a visitor who has logged out of the console");
            }
        });
        timeout(REVOCATION_WAIT_MAX, revoke).await.ok();
    }
}

/// Whether the provider itself has refused this grant. Any other error, such as the 404 of a load balancer, an expired certificate or a
/// wrong client secret, concerns all sessions, and they continue when it is fixed.
fn ends_grant(error: &FetchError) -> bool {
    let is_general = |code| ["invalid_client", "server_error", "temporarily_unavailable"].contains(&code);
    // Dex refuses a removed user with status 500.
    let is_refusal = |code| ["invalid_request", "invalid_grant", "access_denied"].contains(&code);
    error
        .oauth_code()
        .is_some_and(|code| if error.is_retriable { is_refusal(code) } else { !is_general(code) })
}

impl State {
    fn keep(&mut self, finished: Result<Renewal, JoinError>) {
        match finished.unwrap_or_else(|_panic| Err(FetchError::passing("the request was interrupted"))) {
            Ok((requested, granted)) => {
                let stated = granted.lifetime.or_else(|| time_left(&granted.access_token.0));
                let lifetime = stated.unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX);
                self.expires = requested + lifetime.saturating_sub(EXPIRY_MARGIN);
                self.next = requested + (lifetime / 2).clamp(RENEWAL_PERIOD_MIN, RENEWAL_PERIOD_MAX);
                self.access = Some(granted.access_token);
                // A provider that does not rotate refresh tokens sends none.
                self.refresh = granted.refresh_token.or(self.refresh.take());
                "it has issued a token that has already expired, so its clock or the broker's may be wrong"
                    .clone_into(&mut self.failure);
            }
            Err(error) if !ends_grant(&error) => {
                (self.failure, self.next) = (error.reason, Instant::now() + RETRY_PAUSE)
            }
            Err(error) => {
                tracing::info!(%error, "a console session ends, because the identity provider has not renewed its token");
                (self.access, self.refresh) = (None, None);
            }
        }
    }
}
