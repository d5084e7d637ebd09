//! Fetches Google's access tokens.
//!
//! object_store knows no workload identity federation, sends a user's secrets to a fixed address, and after a fault of the metadata server
//! that the user has named asks another one.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use object_store::CredentialProvider;
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest};
use object_store::gcp::GcpCredential;
use reqwest::Method;
use serde_json::{Value, json};

use super::BucketError;
use super::credentials::Expiry;
use super::google::read_text;
use super::variables::checked_word;

/// So long before its expiry a token is replaced. Until five minutes before, a metadata server would give the same one again.
const LEAD: Duration = Duration::from_secs(4 * 60);
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// What entitles to tokens, and the URL that issues them.
pub(super) enum Grant {
    /// The service account of an instance, or of a pod with GKE's Workload Identity.
    Metadata { url: String },
    /// What `gcloud auth application-default login` has stored.
    User { url: String, client_id: String, client_secret: String, refresh_token: String },
    /// Another issuer's token is exchanged (RFC 8693).
    Federation {
        url: String,
        audience: String,
        token_type: String,
        /// Has that token, and is replaced before it expires.
        file: PathBuf,
        /// Where the token is, if the file is JSON.
        field: Option<String>,
        /// The URL at which the result is exchanged once more, for a service account's token.
        impersonation: Option<String>,
    },
}

impl Grant {
    pub(super) fn url(&self) -> &str {
        let (Grant::Metadata { url } | Grant::User { url, .. } | Grant::Federation { url, .. }) = self;
        url
    }
}

pub(super) struct Issuer {
    grant: Grant,
    /// Turns refusals into errors, and shows the other responses to `expiry`.
    http: HttpClient,
    expiry: Arc<Expiry>,
    /// The last token and its expiry. Held during a fetch, so that there is one at a time.
    last: tokio::sync::Mutex<Option<(Arc<GcpCredential>, Timestamp)>>,
}

impl Issuer {
    pub(super) fn new(grant: Grant, http: HttpClient, expiry: Arc<Expiry>) -> Self {
        Self { grant, http, expiry, last: None.into() }
    }

    async fn fetch(&self) -> Result<String, HttpError> {
        match &self.grant {
            Grant::Metadata { url } => self.ask(url, &[("metadata-flavor", "Google")], None).await,
            Grant::User { url, client_id, client_secret, refresh_token } => {
                let form = [
                    ("grant_type", "refresh_token"),
                    ("client_id", client_id),
                    ("client_secret", client_secret),
                    ("refresh_token", refresh_token),
                ];
                self.post(url, &form).await
            }
            Grant::Federation { url, audience, token_type, file, field, impersonation } => {
                let unreadable =
                    |why: String| failed(format!("cannot read the token in {}: {why}", file.display()));
                let mut subject = read_text(file).map_err(|error| unreadable(error.to_string()))?;
                if let Some(field) = field {
                    subject = text_in(subject.as_bytes(), &[field])
                        .ok_or_else(|| unreadable(format!("it has no {field}")))?;
                }
                let form = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
                    ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
                    ("scope", SCOPE),
                    ("audience", audience),
                    ("subject_token_type", token_type),
                    ("subject_token", &subject),
                ];
                let token = self.post(url, &form).await?;
                let Some(url) = impersonation else { return Ok(token) };
                let headers =
                    [("content-type", "application/json"), ("authorization", &format!("Bearer {token}"))];
                self.ask(url, &headers, Some(json!({"scope": [SCOPE]}).to_string())).await
            }
        }
    }

    async fn post(&self, url: &str, form: &[(&str, &str)]) -> Result<String, HttpError> {
        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        self.ask(url, &[("content-type", "application/x-www-form-urlencoded")], Some(body)).await
    }

    /// The token in the response.
    async fn ask(
        &self,
        url: &str,
        headers: &[(&'static str, &str)],
        body: Option<String>,
    ) -> Result<String, HttpError> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let mut request = HttpRequest::new(body.unwrap_or_default().into());
        *request.method_mut() = method;
        *request.uri_mut() = url.parse().map_err(|_| failed(format!("{url} is no URL")))?;
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().expect("constants and checked tokens"));
        }
        let body = self.http.execute(request).await?.into_body().bytes().await?;
        let token = text_in(&body, &["access_token", "accessToken"]);
        let token = token.ok_or_else(|| failed(format!("the answer of {url} has no access token")))?;
        checked_word("the access token", &token).map_err(failed)?;
        Ok(token)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Issuer {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut last = self.last.lock().await;
        if let Some((token, _)) = last.as_ref().filter(|(_, expires)| Timestamp::now() + LEAD < *expires) {
            return Ok(token.clone());
        }
        let fetched = self.fetch().await;
        let bearer =
            fetched.map_err(|error| object_store::Error::Generic { store: "GCS", source: error.into() })?;
        let token = Arc::new(GcpCredential { bearer });
        *last = self.expiry.get().map(|expires| (token.clone(), expires));
        Ok(token)
    }
}

/// Leaves out the secrets.
impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issuer").finish_non_exhaustive()
    }
}

/// The first of these fields that a JSON object has.
fn text_in(json: &[u8], fields: &[&str]) -> Option<String> {
    let json: Value = serde_json::from_slice(json).ok()?;
    fields.iter().find_map(|field| json[field].as_str()).map(str::to_owned)
}

fn failed(why: String) -> HttpError {
    HttpError::new(
        HttpErrorKind::Unknown,
        BucketError::Failed(ottla_protocol::text::printable(&why).into_owned()),
    )
}
