//! Sessions for access tokens that the visitor has not entered, but that come from sign-on or from a proxy. The cluster verifies them.
//! Their claims are read here only to show the user's name, and to explain a refusal.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::http::{HeaderMap, StatusCode};
use ottla_client_sdk::Error;
use ottla_protocol::sasl::TOKEN_BYTES_MAX;
use ottla_transport::oauth::unverified_claims;
use serde_json::Value;

use crate::oidc::SignOn;
use crate::page::Failure;
use crate::sessions::{AUTHENTICATION_AGE_MAX, Session};

const FEWER_GROUPS: &str =
    "The operator has to limit the token to the groups that are assigned to this application.";

/// How the console's listener treats tokens.
#[derive(Clone)]
pub struct TokenLogin {
    /// The issuer that it requires, if any.
    pub issuer: Option<String>,
    /// It requires one of these audiences, if there are any.
    pub audiences: Vec<String>,
    /// The claim with the user's name.
    pub user_claim: String,
    /// Whether it finds any groups in these claims.
    pub has_groups: Arc<dyn Fn(&Value) -> bool + Send + Sync>,
    /// Where visitors get tokens.
    pub sign_on: Option<SignOn>,
}

impl TokenLogin {
    pub(crate) fn user(&self, token: &str) -> Option<String> {
        Some(unverified_claims(token)?[&self.user_claim].as_str()?.to_owned())
    }

    /// Connects a new session, which logs in with `token`.
    pub(crate) async fn connect(
        &self,
        console: &crate::Console,
        session: &Session,
        token: &str,
    ) -> Result<(), Failure> {
        match session.connect(console.registry.as_ref(), AUTHENTICATION_AGE_MAX).await {
            Ok(_) => Ok(()),
            Err(error @ (Error::Login { .. } | Error::Token { .. })) => {
                let text = self.flaw(token).unwrap_or_else(|| {
                    format!(
                        "{error}. The broker's log has the reason. The operator should check that sasl.oauthbearer.jwks.endpoint.url has \
                         the keys of this provider."
                    )
                });
                Err(Failure::new(StatusCode::UNAUTHORIZED, "The cluster has refused your access token", text))
            }
            Err(error) => {
                let text = format!(
                    "{error}. If the cluster is running, the operator has to check in the broker's log whether it can fetch the keys from \
                     sasl.oauthbearer.jwks.endpoint.url, and set ottla.console.ssl.truststore.location if the listener has a private CA."
                );
                Err(Failure::new(StatusCode::BAD_GATEWAY, "Cluster unavailable", text))
            }
        }
    }

    fn flaw(&self, token: &str) -> Option<String> {
        let remedy = match self.sign_on {
            Some(_) => {
                "with ottla.console.oidc.audience, ottla.console.oidc.scopes or the client's settings at the provider"
            }
            None => "in the settings of the proxy or the provider",
        };
        if token.len() > TOKEN_BYTES_MAX {
            return Some(format!("The token exceeds {} KiB. {FEWER_GROUPS}", TOKEN_BYTES_MAX >> 10));
        }
        let Some(claims) = unverified_claims(token) else {
            return Some(format!(
                "The token is opaque, but brokers can verify only a signed JWT. The operator has to request JWT access tokens for the \
                 cluster, {remedy}."
            ));
        };
        if let Some(issuer) = self.issuer.as_ref().filter(|issuer| claims["iss"] != **issuer) {
            return Some(format!(
                "The token's issuer is {}, but sasl.oauthbearer.expected.issuer is {issuer}. The operator has to make them equal.",
                claims["iss"]
            ));
        }
        let named = audiences(&claims);
        if !self.audiences.is_empty() && !self.audiences.iter().any(|it| named.contains(&it.as_str())) {
            return Some(format!(
                "The token's audience is {}, but sasl.oauthbearer.expected.audience is {}. The operator has to request that audience, {remedy}.",
                claims["aud"],
                self.audiences.join(",")
            ));
        }
        if self.user(token).is_none() {
            return Some(format!(
                "The token has no claim {} with your user name. The operator has to add it at the provider, or change \
                 sasl.oauthbearer.sub.claim.name.",
                self.user_claim
            ));
        }
        if claims.get("hasgroups").or(claims.get("_claim_names")).is_some() {
            return Some(format!(
                "The provider has omitted claims, usually because you are in too many groups. {FEWER_GROUPS}"
            ));
        }
        let now_seconds = UNIX_EPOCH.elapsed().ok()?.as_secs_f64();
        let is_early = claims["nbf"].as_f64().is_some_and(|time| time > now_seconds);
        (is_early || claims["exp"].as_f64().is_some_and(|time| time < now_seconds)).then(|| {
            "The token has expired, or is not valid yet. The clocks of provider and broker have to agree, and a proxy has to renew it in time."
                .to_owned()
        })
    }
}

/// The claim `aud`, which is a string or a list.
pub(crate) fn audiences(claims: &Value) -> Vec<&str> {
    let listed = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    listed.iter().filter_map(Value::as_str).collect()
}

/// The token in a request's headers. If oauth2-proxy sends several, `Authorization` has the ID token.
pub(crate) fn forwarded(headers: &HeaderMap) -> Option<&str> {
    let header =
        |name: &str| headers.get(name)?.to_str().ok().map(str::trim).filter(|value| !value.is_empty());
    header("x-forwarded-access-token").or_else(|| header("x-auth-request-access-token")).or_else(|| {
        let (scheme, token) = header("authorization")?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    })
}
