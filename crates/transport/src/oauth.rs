//! Requests to the token endpoint of an OAuth provider (RFC 6749), and its responses.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::http::{Endpoint, FetchError, Form};
use crate::tls::Secret;

/// A client's registration at a provider.
#[derive(Clone, Debug)]
pub struct OAuthClient {
    /// The client id.
    pub id: String,
    /// `None` for a public client.
    pub secret: Option<Secret>,
    /// How the secret is sent.
    pub method: SecretMethod,
}

/// How a client sends its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretMethod {
    /// HTTP Basic authentication with a percent-encoded id and secret (`client_secret_basic`).
    Basic,
    /// The same without percent-encoding, as Kafka's clients send it.
    UnencodedBasic,
    /// In the form (`client_secret_post`).
    Form,
}

/// A successful response of a token endpoint.
#[derive(Debug)]
pub struct GrantedTokens {
    /// The access token, or the ID token if the provider has sent only that.
    pub access_token: Secret,
    /// The ID token of OpenID Connect.
    pub id_token: Option<Secret>,
    /// The token with which new ones can be requested.
    pub refresh_token: Option<Secret>,
    /// The lifetime of the access token, if the provider has stated it.
    pub lifetime: Option<Duration>,
    /// The granted scopes. A provider need not state them if they are the requested ones.
    pub scope: Option<String>,
}

impl OAuthClient {
    /// Adds the client's credentials to the fields of a request.
    #[must_use]
    pub fn form(&self, mut fields: Vec<(&'static str, String)>) -> Form {
        let basic = |pair: String| Some(Secret(format!("Basic {}", STANDARD.encode(pair))));
        let authorization = match (&self.secret, self.method) {
            (Some(secret), SecretMethod::Basic) => {
                basic(format!("{}:{}", percent_encoded(&self.id), percent_encoded(&secret.0)))
            }
            (Some(secret), SecretMethod::UnencodedBasic) => basic(format!("{}:{}", self.id, secret.0)),
            (secret, _) => {
                fields.push(("client_id", self.id.clone()));
                fields.extend(secret.iter().map(|secret| ("client_secret", secret.0.clone())));
                None
            }
        };
        Form { authorization, fields }
    }

    /// The request of the client credentials grant.
    #[must_use]
    pub fn client_credentials(&self, scope: Option<&str>) -> Form {
        let mut form = self.form(vec![("grant_type", "client_credentials".to_owned())]);
        form.fields.extend(scope.map(|scope| ("scope", scope.to_owned())));
        form
    }
}

impl GrantedTokens {
    /// Sends a request to a token endpoint.
    ///
    /// # Errors
    /// The provider does not answer, refuses the request, or returns no token.
    pub async fn request(endpoint: &Endpoint, form: Form) -> Result<GrantedTokens, FetchError> {
        GrantedTokens::parse(&endpoint.fetch(Some(form)).await?)
            .ok_or_else(|| FetchError::passing("its response has no access_token"))
    }

    /// Reads the body of a successful response. Returns `None` if it contains no token.
    #[must_use]
    pub fn parse(body: &[u8]) -> Option<GrantedTokens> {
        let body: Value = serde_json::from_slice(body).ok()?;
        let token =
            |name: &str| Some(Secret(body[name].as_str()?.trim().to_owned())).filter(|it| !it.0.is_empty());
        // Some providers write the number as a string.
        let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
        Some(GrantedTokens {
            access_token: token("access_token").or_else(|| token("id_token"))?,
            id_token: token("id_token"),
            refresh_token: token("refresh_token"),
            scope: body["scope"].as_str().map(str::to_owned),
            lifetime: seconds.map(Duration::from_secs),
        })
    }
}

/// The claims of a JWT, without verifying its signature. Returns `None` for any other kind of token.
#[must_use]
pub fn unverified_claims(token: &str) -> Option<Value> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&claims).ok().filter(Value::is_object)
}

/// The time until the claim `exp` of a JWT, which is not verified.
#[must_use]
pub fn time_left(token: &str) -> Option<Duration> {
    let expires = Duration::try_from_secs_f64(unverified_claims(token)?["exp"].as_f64()?).ok()?;
    Some(expires.saturating_sub(std::time::UNIX_EPOCH.elapsed().ok()?))
}

/// A client's id or secret as HTTP Basic authentication at a token endpoint needs it.
#[must_use]
pub fn percent_encoded(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_providers_response_has_a_token_and_perhaps_its_lifetime() {
        let granted =
            |body: &str| GrantedTokens::parse(body.as_bytes()).map(|it| (it.access_token.0, it.lifetime));
        let for_a_minute = Some(("t".to_owned(), Some(Duration::from_secs(60))));
        assert_eq!(granted(r#"{"access_token":"t","expires_in":60}"#), for_a_minute);
        assert_eq!(granted(r#"{"access_token":"t","expires_in":"60"}"#), for_a_minute);
        assert_eq!(granted(r#"{"access_token":"t"}"#), Some(("t".to_owned(), None)));
        assert_eq!(granted("<html>"), None);
    }

    #[test]
    fn credentials_are_sent_in_one_place_only() {
        let sent = |secret: Option<&str>, method| {
            let client =
                OAuthClient { id: "a:b".to_owned(), secret: secret.map(|it| Secret(it.to_owned())), method };
            let Form { authorization, fields } = client.form(Vec::new());
            let basic =
                authorization.map(|it| STANDARD.decode(it.0.strip_prefix("Basic ").unwrap()).unwrap());
            format!("{}{fields:?}", String::from_utf8(basic.unwrap_or_default()).unwrap())
        };
        assert_eq!(sent(Some("x+ ~"), SecretMethod::Basic), "a%3Ab:x%2B%20~[]");
        assert_eq!(sent(Some("x+"), SecretMethod::UnencodedBasic), "a:b:x+[]");
        assert_eq!(sent(Some("x"), SecretMethod::Form), r#"[("client_id", "a:b"), ("client_secret", "x")]"#);
        assert_eq!(sent(None, SecretMethod::Basic), r#"[("client_id", "a:b")]"#);
    }
}
