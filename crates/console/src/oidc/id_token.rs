//! Validation of an ID token, following section 3.1.3.7 of OpenID Connect Core.

use std::time::UNIX_EPOCH;

use ottla_transport::jwt::{KeySet, TokenFlaw};
use serde_json::Value;

use super::provider::{Metadata, Provider};
use super::refused;
use crate::page::Failure;
use crate::sessions::is_same_secret;
use crate::tokens::audiences;

/// How far the clocks of provider and broker may differ.
const CLOCK_SKEW_SECONDS: f64 = 120.0;

/// Returns the claims of a valid token.
pub(super) async fn verify(
    provider: &Provider,
    metadata: &Metadata,
    token: &str,
    nonce: &str,
) -> Result<Value, Failure> {
    let client_id = &provider.settings.client_id;
    let signed_by =
        |keys: &KeySet| keys.verified_claims(token, Some(&metadata.issuer), std::slice::from_ref(client_id));
    // The provider may have rotated its keys, also under the same key id.
    let claims = match provider.cached_keys().map(|keys| signed_by(&keys)) {
        Some(Ok(claims)) => Ok(claims),
        _ => signed_by(&*provider.fetch_keys(metadata).await?),
    };
    let now_seconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    let checked = match claims {
        Ok(claims) => flaw(&claims, client_id, nonce, now_seconds).map_or(Ok(claims), Err),
        Err(TokenFlaw::Issuer) => Err("its issuer is not that of the provider's discovery document"),
        Err(TokenFlaw::Audience) => Err("its audience is not ottla.console.oidc.client.id"),
        Err(TokenFlaw::Other(why)) => Err(why),
    };
    checked.map_err(|why| {
        refused(format!(
            "The ID token is invalid: {why}. Sign in again. If this persists, the operator has to check the client's registration at the provider."
        ))
    })
}

fn flaw(claims: &Value, client_id: &str, nonce: &str, now_seconds: f64) -> Option<&'static str> {
    let is_later =
        |name: &str| claims[name].as_f64().is_some_and(|time| time > now_seconds + CLOCK_SKEW_SECONDS);
    if !claims["nonce"].as_str().is_some_and(|sent| is_same_secret(nonce, sent)) {
        Some("its nonce belongs to another sign-on")
    } else if (claims.get("azp").is_some() || audiences(claims).len() > 1) && claims["azp"] != client_id {
        Some("it was issued to another client")
    } else if claims["sub"].as_str().is_none_or(str::is_empty) || !claims["iat"].is_number() {
        Some("it lacks the claim sub or iat")
    } else if claims["exp"].as_f64().is_none_or(|time| time < now_seconds - CLOCK_SKEW_SECONDS) {
        Some("it has expired, or the clock of the provider or the broker is wrong")
    } else if is_later("iat") || is_later("nbf") {
        Some("it is not valid yet, so the clock of the provider or the broker is wrong")
    } else {
        None
    }
}
