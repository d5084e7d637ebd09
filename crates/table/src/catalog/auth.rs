//! Authentication to a REST catalog.

use std::path::PathBuf;
use std::time::Duration;

use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequest;
use ottla_bucket::AwsIdentity;
use ottla_transport::http::Endpoint;
use ottla_transport::oauth::{GrantedTokens, OAuthClient, SecretMethod};
use ottla_transport::tls::Secret;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Client, Method};
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

use super::store::{Variables, variable};
use super::{TableError, headers, http};

/// The lifetime that is assumed for a token if it is unknown or longer.
const TOKEN_LIFETIME_MAX: Duration = Duration::from_secs(3600);
/// Without a scope from the user, the second is requested if the first is invalid, as it is for Polaris.
const DEFAULT_SCOPES: [&str; 2] = ["catalog", "PRINCIPAL_ROLE:ALL"];

pub enum CatalogAuth {
    None,
    Token(String),
    /// The file is read for each request, so another program can renew the token.
    TokenFile(PathBuf),
    /// The client credentials grant. The default endpoint is the catalog's own.
    OAuth {
        client_id: String,
        secret: String,
        token_url: Option<String>,
        scope: Option<String>,
    },
    /// AWS Signature Version 4 with the environment's credentials, for a service such as `glue` or `s3tables`.
    SigV4 {
        service: String,
    },
}

pub(super) enum Authenticator {
    None,
    Token(String),
    TokenFile(Endpoint),
    OAuth(OAuth),
    SigV4 { identity: AwsIdentity, service: String, region: String },
}

pub(super) struct OAuth {
    url: Url,
    /// One for each scope to try.
    forms: Vec<String>,
    headers: HeaderMap,
    secret: String,
    /// The token, and when to renew it. Held during a request, so that all tables share one.
    token: Mutex<Option<(String, Instant)>>,
}

/// The headers of an authenticated request, and the secrets of its authentication.
pub(super) type Credentials = (HeaderMap, Vec<String>);

impl Authenticator {
    pub(super) fn new(
        auth: CatalogAuth,
        catalog_url: &Url,
        headers: &HeaderMap,
        variables: &Variables,
    ) -> Result<Self, String> {
        Ok(match auth {
            CatalogAuth::None => Self::None,
            CatalogAuth::Token(token) => Self::Token(token),
            CatalogAuth::TokenFile(path) => Self::TokenFile(Endpoint::file(path)),
            CatalogAuth::OAuth { client_id, secret, token_url, scope } => {
                let own = || format!("{}/v1/oauth/tokens", catalog_url.as_str().trim_end_matches('/'));
                let url = http::parse_url("the OAuth endpoint", &token_url.unwrap_or_else(own))?;
                // Iceberg's own clients send the secret in the form, and some catalogs accept nothing else.
                let client = OAuthClient {
                    id: client_id,
                    secret: Some(Secret(secret.clone())),
                    method: SecretMethod::Form,
                };
                let scopes = scope.as_deref().map_or(DEFAULT_SCOPES.to_vec(), |scope| vec![scope]);
                let forms = scopes.into_iter().map(|scope| {
                    let fields = client.client_credentials(Some(scope)).fields;
                    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
                });
                // A header may select the realm, but its secrets are not meant for another server.
                let is_catalog = url.origin() == catalog_url.origin();
                Self::OAuth(OAuth {
                    url,
                    forms: forms.collect(),
                    headers: if is_catalog { headers.clone() } else { HeaderMap::new() },
                    secret,
                    token: Mutex::default(),
                })
            }
            CatalogAuth::SigV4 { service } => {
                if service.is_empty() || !service.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
                    return Err("the SigV4 service must be a name such as glue or s3tables".to_owned());
                }
                let region = variable(variables, "AWS_REGION").or(variable(variables, "AWS_DEFAULT_REGION"));
                let region = region.ok_or("SigV4 requires the catalog's region in AWS_REGION")?.to_owned();
                Self::SigV4 { identity: AwsIdentity::new(variables.iter().cloned())?, service, region }
            }
        })
    }

    pub(super) async fn credentials(
        &self,
        client: &Client,
        method: &Method,
        url: &str,
        headers: HeaderMap,
        body: &str,
    ) -> Result<Credentials, TableError> {
        match self {
            Self::None => Ok((headers, Vec::new())),
            Self::Token(token) => bearer(headers, token),
            Self::TokenFile(file) => {
                let unreadable = |why: String| {
                    TableError::paused(
                        format!("cannot read {file}: {why}"),
                        "store the catalog's token in that file",
                    )
                };
                let bytes = file.fetch(None).await.map_err(|error| unreadable(error.reason))?;
                bearer(
                    headers,
                    &ottla_protocol::text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?,
                )
            }
            Self::OAuth(oauth) => bearer(headers, &oauth.token(client).await?),
            Self::SigV4 { identity, service, region } => {
                let credential = identity.credential().await.map_err(TableError::retry)?;
                let mut request = HttpRequest::new(body.to_owned().into());
                *request.method_mut() = method.clone();
                *request.headers_mut() = headers;
                *request.uri_mut() = url.parse().map_err(TableError::retry)?;
                AwsAuthorizer::new(&credential, service, region)
                    .try_authorize(&mut request, None)
                    .map_err(TableError::retry)?;
                Ok((request.into_parts().0.headers, Vec::from_iter(credential.token.clone())))
            }
        }
    }

    /// Discards a token that the catalog has rejected. Returns whether another one can be requested.
    pub(super) async fn discard(&self, rejected: &[String]) -> bool {
        let Self::OAuth(oauth) = self else { return false };
        oauth.token.lock().await.take_if(|(token, _)| rejected.contains(token));
        true
    }
}

impl OAuth {
    async fn token(&self, client: &Client) -> Result<String, TableError> {
        let mut cached = self.token.lock().await;
        if let Some((token, _)) = cached.as_ref().filter(|(_, renewal)| Instant::now() < *renewal) {
            return Ok(token.clone());
        }
        let (token, wait) = match (self.request(client).await, cached.take()) {
            (Ok((token, lifetime)), _) => (token, lifetime / 2),
            // The old token is used until the catalog rejects it.
            (Err(error), Some((token, _))) => {
                tracing::warn!(%error, "cannot renew the catalog's token");
                (token, Duration::from_secs(60))
            }
            (Err(error), None) => return Err(error),
        };
        *cached = Some((token.clone(), Instant::now() + wait));
        Ok(token)
    }

    /// Uses the catalog's HTTP client, so that its CA and proxy apply.
    async fn request(&self, client: &Client) -> Result<(String, Duration), TableError> {
        let mut secrets =
            vec![self.secret.clone(), form_urlencoded::byte_serialize(self.secret.as_bytes()).collect()];
        secrets.extend(headers::secrets(&self.headers));
        let mut forms = self.forms.iter().peekable();
        let response = loop {
            let request = client
                .post(self.url.clone())
                .headers(self.headers.clone())
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(forms.next().expect("there is a scope left").clone());
            let response = http::send("the OAuth endpoint", request, &secrets).await?;
            if !(response.is_invalid() && response.mentions(&["scope"])) || forms.peek().is_none() {
                break response;
            }
        };
        let body = response
            .success("check --catalog-oauth-endpoint, --catalog-scope, the client id and the secret")?;
        let granted = GrantedTokens::parse(&body)
            .ok_or_else(|| TableError::retry("the OAuth endpoint returned no access_token"))?;
        Ok((granted.access_token.0, granted.lifetime.unwrap_or(Duration::MAX).min(TOKEN_LIFETIME_MAX)))
    }
}

fn bearer(mut headers: HeaderMap, token: &str) -> Result<Credentials, TableError> {
    let token = token.trim();
    let is_valid = !token.is_empty() && token.chars().all(|c| c.is_ascii_graphic());
    let mut value =
        HeaderValue::from_str(&format!("Bearer {token}")).ok().filter(|_| is_valid).ok_or_else(|| {
            TableError::paused(
                "the catalog's token is empty or has invalid characters",
                "specify only the token, on one line",
            )
        })?;
    value.set_sensitive(true);
    headers.insert(AUTHORIZATION, value);
    Ok((headers, vec![token.to_owned()]))
}
