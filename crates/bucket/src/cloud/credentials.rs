//! Keeps temporary credentials in use while they are valid.
//!
//! object_store refreshes them five minutes before they expire, and fails every request for as long as that fails. It does not tell when
//! they expire, so `http` shows the issuer's responses to [`Expiry`].

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use jiff::Timestamp;
use object_store::CredentialProvider;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::Service;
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
    /// Amazon's STS answers in XML, all others in JSON: with a time, with seconds since 1970, or with a lifetime.
    pub(super) fn note(&self, response: &str) {
        let json: Value = serde_json::from_str(response).unwrap_or_default();
        let seconds = |field: &str| json[field].as_i64().or_else(|| json[field].as_str()?.parse().ok());
        let time =
            element(response, "Expiration").or(json["Expiration"].as_str()).or(json["expireTime"].as_str());
        *lock(&self.0) = match time {
            Some(time) => time.trim().parse().ok(),
            None => seconds("expires_on")
                .or_else(|| seconds("expires_in")?.checked_add(Timestamp::now().as_second()))
                .and_then(|second| Timestamp::from_second(second).ok()),
        };
    }

    pub(super) fn get(&self) -> Option<Timestamp> {
        *lock(&self.0)
    }
}

pub(super) struct Credentials<C> {
    service: Service,
    issuer: Arc<dyn CredentialProvider<Credential = C>>,
    expiry: Arc<Expiry>,
    kept: Mutex<Option<Kept<C>>>,
}

struct Kept<C> {
    credential: Arc<C>,
    /// By the wall clock, which also runs while the machine sleeps.
    expires: Timestamp,
    asked: Instant,
}

fn is_valid(expires: Timestamp) -> bool {
    Timestamp::now() + MARGIN < expires
}

impl<C> Credentials<C> {
    pub(super) fn new(
        service: Service,
        issuer: Arc<dyn CredentialProvider<Credential = C>>,
        expiry: Arc<Expiry>,
    ) -> Self {
        Self { service, issuer, expiry, kept: Mutex::default() }
    }

    /// Sends a request only if the expiry is near.
    async fn refresh(&self) -> object_store::Result<Arc<C>> {
        let credential = self.issuer.get_credential().await?;
        if let Some(expires) = self.expiry.get() {
            *lock(&self.kept) = Some(Kept { credential: credential.clone(), expires, asked: Instant::now() });
        }
        Ok(credential)
    }
}

#[async_trait::async_trait]
impl<C: Send + Sync> CredentialProvider for Credentials<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let kept = match lock(&self.kept).as_mut().filter(|kept| is_valid(kept.expires)) {
            Some(kept) if kept.asked.elapsed() < PAUSE => return Ok(kept.credential.clone()),
            Some(kept) => {
                kept.asked = Instant::now();
                Some((kept.credential.clone(), kept.expires))
            }
            None => None,
        };
        let Some((credential, expires)) = kept else { return self.refresh().await };
        let error = match timeout(REFRESH_MAX, self.refresh()).await {
            Ok(Ok(credential)) => return Ok(credential),
            Ok(Err(error)) => BucketError::of(self.service, &error).to_string(),
            Err(_) => format!("no answer within {} s", REFRESH_MAX.as_secs()),
        };
        if !is_valid(expires) {
            return self.refresh().await;
        }
        tracing::warn!(
            error,
            %expires,
            "cannot refresh the credentials for the bucket; the present ones are used until they expire"
        );
        Ok(credential)
    }
}

/// Leaves out the secrets.
impl<C> fmt::Debug for Credentials<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics under this lock")
}

#[cfg(test)]
mod tests {
    use object_store::aws::AwsCredential;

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

    #[test]
    fn the_expiry_is_found_in_the_answer_of_each_issuer() {
        let (expiry, soon) = (Expiry::default(), Timestamp::now() + Duration::from_secs(3600));
        for answer in [
            format!(r#"{{"expireTime": "{soon}"}}"#),
            format!(r#"{{"expires_on": "{}", "expires_in": "86400"}}"#, soon.as_second()),
            r#"{"expires_in": 3600}"#.to_owned(),
        ] {
            expiry.note(&answer);
            assert!(expiry.get().unwrap().duration_since(soon).as_secs().abs() < 600, "{answer}");
        }
        expiry.note(&format!(r#"{{"expires_in": {}}}"#, i64::MAX));
        assert_eq!(expiry.get(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refresh_that_fails_or_hangs_keeps_credentials_until_they_expire() {
        let issuer = Issuer(vec!["fail", "expired", "second", "hang", "fail", "first"].into());
        let credentials = Credentials::new(Service::S3, Arc::new(issuer), Arc::default());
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
