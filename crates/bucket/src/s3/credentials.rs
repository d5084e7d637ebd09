//! Keeps temporary credentials in use while they are valid.
//!
//! object_store refreshes them five minutes before they expire, and fails every request for as long as that fails. It does not tell when
//! they expire, so `http` shows the issuer's responses to [`Expiry`].

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use jiff::Timestamp;
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use tokio::time::{Instant, timeout};

use super::error::{BucketError, element};

/// Between refreshes, while the credentials are valid.
const PAUSE: Duration = Duration::from_secs(5);
/// How long a request waits for a refresh that it can do without. Less than a broker gives its probe.
const REFRESH_MAX: Duration = Duration::from_secs(2);
/// For a request's way to the server.
const MARGIN: Duration = Duration::from_secs(1);

/// That of the credentials which were issued last.
#[derive(Debug, Default)]
pub(super) struct Expiry(Mutex<Option<Timestamp>>);

impl Expiry {
    /// STS answers in XML, the services of containers and instances in JSON.
    pub(super) fn note(&self, response: &str) {
        let in_json = || response.split_once("\"Expiration\"")?.1.split('"').nth(1);
        let text = element(response, "Expiration").or_else(in_json);
        *lock(&self.0) = text.and_then(|text| text.trim().parse().ok());
    }
}

pub(super) struct Credentials {
    issuer: AwsCredentialProvider,
    expiry: Arc<Expiry>,
    kept: Mutex<Option<Kept>>,
}

#[derive(Clone)]
struct Kept {
    credential: Arc<AwsCredential>,
    /// By the wall clock, which also runs while the machine sleeps.
    expires: Timestamp,
    asked: Instant,
}

impl Kept {
    fn is_valid(&self) -> bool {
        Timestamp::now() + MARGIN < self.expires
    }
}

impl Credentials {
    pub(super) fn new(issuer: AwsCredentialProvider, expiry: Arc<Expiry>) -> Self {
        Self { issuer, expiry, kept: Mutex::default() }
    }

    /// Sends a request only if the expiry is near.
    async fn refresh(&self) -> object_store::Result<Arc<AwsCredential>> {
        let credential = self.issuer.get_credential().await?;
        let expires = *lock(&self.expiry.0);
        if let Some(expires) = expires {
            *lock(&self.kept) = Some(Kept { credential: credential.clone(), expires, asked: Instant::now() });
        }
        Ok(credential)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let kept = match lock(&self.kept).as_mut().filter(|kept| kept.is_valid()) {
            Some(kept) if kept.asked.elapsed() < PAUSE => return Ok(kept.credential.clone()),
            Some(kept) => {
                kept.asked = Instant::now();
                Some(kept.clone())
            }
            None => None,
        };
        let Some(kept) = kept else { return self.refresh().await };
        let error = match timeout(REFRESH_MAX, self.refresh()).await {
            Ok(Ok(credential)) => return Ok(credential),
            Ok(Err(error)) => BucketError::from(error).to_string(),
            Err(_) => format!("no answer within {} s", REFRESH_MAX.as_secs()),
        };
        if !kept.is_valid() {
            return self.refresh().await;
        }
        tracing::warn!(
            error,
            expires = %kept.expires,
            "cannot refresh the credentials for the bucket; the present ones are used until they expire"
        );
        Ok(kept.credential)
    }
}

/// Leaves out the secrets.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics under this lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its answers, from the last to the first: the id of a key, `fail` or `hang`.
    #[derive(Debug)]
    struct Issuer(Mutex<Vec<&'static str>>);

    #[async_trait::async_trait]
    impl CredentialProvider for Issuer {
        type Credential = AwsCredential;

        async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
            let answer = lock(&self.0).pop().unwrap();
            match answer {
                "fail" => Err(object_store::Error::Generic { store: "S3", source: "down".into() }),
                "hang" => std::future::pending().await,
                id => Ok(Arc::new(AwsCredential { key_id: id.into(), secret_key: id.into(), token: None })),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refresh_that_fails_or_hangs_keeps_credentials_until_they_expire() {
        let issuer = Issuer(vec!["fail", "expired", "second", "hang", "fail", "first"].into());
        let credentials = Credentials::new(Arc::new(issuer), Arc::default());
        credentials.expiry.note(r#"{"Code": "Success", "Expiration" : "2999-01-01T00:00:00Z"}"#);
        for expected in ["first", "first", "first", "second"] {
            for _ in 0..3 {
                assert_eq!(credentials.get_credential().await.unwrap().key_id, expected);
            }
            tokio::time::advance(PAUSE).await;
        }
        credentials.expiry.note("<Expiration>2001-01-01T00:00:00.000Z</Expiration>");
        credentials.get_credential().await.unwrap();
        credentials.get_credential().await.unwrap_err();
    }
}
