//! Sign-on with OpenID Connect: the authorization code flow with PKCE.
//!
//! 1. `auth/login` creates an [`Attempt`], stores it in a cookie, and redirects to the provider. The broker keeps nothing, so unfinished
//!    attempts use no memory, and any broker can finish one.
//! 2. `auth/callback` finds the attempt of its `state` among the browser's cookies, exchanges the code, and verifies the ID token.
//! 3. The visitor's session gets a [`Grant`], which renews the access token. Access and refresh tokens never leave the broker's
//!    memory, except to the provider and the cluster.

mod attempt;
mod grant;
mod id_token;
mod provider;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};
use ottla_transport::oauth::unverified_claims;
use ottla_transport::tls::{Secret, Store};

use crate::page::Failure;
use crate::tokens::TokenLogin;
use crate::visit::Fields;
pub(crate) use attempt::Attempt;
pub(crate) use grant::Grant;
pub(crate) use provider::Provider;

/// Maximum length of a provider's error message on a page.
const QUOTE_CHARS_MAX: usize = 400;

/// The settings of sign-on.
#[derive(Clone, Debug)]
pub struct SignOn {
    /// The URL at which browsers open the console. It ends with `/`.
    pub url: String,
    /// The provider's issuer URL.
    pub issuer: String,
    /// The console's client id.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<Secret>,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// The audience to request for access tokens.
    pub audience: Option<String>,
    /// The authorities that are trusted for the provider; `None` for the system's.
    pub trust: Option<Store>,
}

impl SignOn {
    fn redirect_uri(&self) -> String {
        format!("{}auth/callback", self.url)
    }

    /// The address that begins a sign-on, after which the visitor returns to the page `next`.
    pub(crate) fn login_url(&self, next: &str) -> String {
        with_query(&format!("{}auth/login", self.url), &[("next", next.to_owned())])
    }

    /// Whether a request names the host of the console's URL, with any port.
    pub(crate) fn is_host_of(&self, request: &HeaderMap) -> bool {
        let host =
            |authority: &str| authority.parse::<Authority>().ok().map(|it| it.host().to_ascii_lowercase());
        request.get("host").and_then(|value| host(value.to_str().ok()?))
            == self.url.split('/').nth(2).and_then(host)
    }

    fn scope(&self) -> String {
        let others = self.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        Vec::from_iter(std::iter::once("openid").chain(others)).join(" ")
    }

    /// RFC 8707 requires a resource to be a URI, and providers that implement it refuse other values.
    fn resource(&self) -> Option<(&'static str, String)> {
        self.audience.clone().filter(|audience| audience.contains(':')).map(|uri| ("resource", uri))
    }
}

/// The address at the provider where the visitor signs in.
pub(crate) async fn authorization_url(
    provider: &Arc<Provider>,
    attempt: &Attempt,
) -> Result<String, Failure> {
    let (settings, metadata) = (&provider.settings, provider.metadata().await?);
    let mut query = vec![
        ("response_type", "code".to_owned()),
        ("client_id", settings.client_id.clone()),
        ("redirect_uri", settings.redirect_uri()),
        ("scope", settings.scope()),
        ("state", attempt.state()),
        ("nonce", attempt.nonce()),
        ("code_challenge", attempt.code_challenge()),
        ("code_challenge_method", "S256".to_owned()),
    ];
    query.extend(settings.audience.clone().map(|audience| ("audience", audience)));
    query.extend(settings.resource());
    // OpenID Connect Core requires this for offline_access (section 11). Many providers do not, and would ask for consent every time.
    if settings.scopes.iter().any(|scope| scope == "offline_access")
        && provider.withholds_refresh_tokens.load(Ordering::Relaxed)
    {
        query.push(("prompt", "consent".to_owned()));
    }
    Ok(with_query(&metadata.authorization_url, &query))
}

/// Handles the provider's response to an attempt of this browser.
pub(crate) async fn finish(
    provider: &Arc<Provider>,
    listener: &TokenLogin,
    attempt: &Attempt,
    response: &Fields,
) -> Result<Grant, Failure> {
    let (settings, metadata) = (&provider.settings, provider.metadata().await?);
    // RFC 9207.
    if response.get("iss").map_or(metadata.names_issuer, |issuer| issuer != metadata.issuer) {
        return Err(refused(
            "The response does not come from the configured identity provider. Sign in again.",
        ));
    }
    if let Some(error) = response.get("error") {
        let said = format!("{error} {}", response.text("error_description"));
        let remedy = match error {
            "access_denied" | "login_required" | "consent_required" | "interaction_required" => {
                "If you did not cancel, ask the provider's administrator for access to this application."
            }
            "server_error" | "temporarily_unavailable" => "Try again later.",
            _ => {
                "The operator has to check ottla.console.oidc.scopes, ottla.console.oidc.audience and the client's registration."
            }
        };
        let said: String = said.trim().chars().take(QUOTE_CHARS_MAX).collect();
        return Err(refused(format!("The identity provider has answered \"{said}\". {remedy}")));
    }
    let code = response
        .get("code")
        .ok_or_else(|| refused("The identity provider has sent no code. Sign in again."))?;
    let fields = vec![
        ("grant_type", "authorization_code".to_owned()),
        ("code", code.to_owned()),
        ("redirect_uri", settings.redirect_uri()),
        ("code_verifier", attempt.code_verifier()),
    ];
    let (requested, granted) = provider.request_tokens(&metadata, fields).await.map_err(|error| {
        if error.is_retriable {
            return provider::unavailable(&metadata.token, &error.reason);
        }
        let remedy = match error.oauth_code() == Some("invalid_grant") {
            true => "The code has expired or was already used. Sign in again.",
            false => "The operator has to check ottla.console.oidc.client.id, ottla.console.oidc.client.secret and the client's registration.",
        };
        refused(format!("The identity provider has issued no tokens: {}. {remedy}", error.reason))
    })?;
    let id_token = granted.id_token.as_ref().ok_or_else(|| {
        refused("The identity provider has issued no ID token. The operator has to allow the scope openid for this client.")
    })?;
    let identity = id_token::verify(provider, &metadata, &id_token.0, &attempt.nonce()).await?;
    // Without the groups, the visitor would lack permissions, and also escape the ACLs that deny something to a group.
    let access = unverified_claims(&granted.access_token.0);
    if (listener.has_groups)(&identity) && access.is_some_and(|claims| !(listener.has_groups)(&claims)) {
        return Err(refused(
            "Your groups are in the ID token, but not in the access token, from which brokers read them. The operator has to add the \
             claim in ottla.oauthbearer.groups.claim.name to access tokens at the provider.",
        ));
    }
    if granted.refresh_token.is_none() && !provider.withholds_refresh_tokens.swap(true, Ordering::Relaxed) {
        tracing::info!(
            "the identity provider has issued no refresh token, so that console session ends with its access token; the provider may \
             need offline_access in ottla.console.oidc.scopes"
        );
    }
    Ok(Grant::new(provider.clone(), metadata, requested, granted))
}

pub(crate) fn refused(text: impl Into<String>) -> Failure {
    Failure::new(StatusCode::UNAUTHORIZED, "Sign-on failed", text)
}

/// An endpoint's URL may already have a query.
fn with_query(url: &str, query: &[(&str, String)]) -> String {
    let query = serde_urlencoded::to_string(query).expect("pairs of text can be encoded");
    format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' })
}
