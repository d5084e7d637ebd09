//! Keeps the keys of an identity provider up to date. The last usable keys stay while the provider is down, or answers something else.

use std::sync::Arc;

use ottla_process::config::{JwksConfig, SaslConfig};
use ottla_transport::jwt::{KeySet, NO_KEY};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::limits::{JWKS_PAUSE_MIN, JWKS_WAIT_MAX};

/// The keys of one provider.
pub(super) struct Jwks {
    fetched: watch::Receiver<Fetched>,
    /// A login waits for a key.
    wanted: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Fetched {
    keys: Arc<KeySet>,
    /// When the last finished request began.
    began: Option<Instant>,
    has_failed: bool,
}

impl Jwks {
    /// Fetches keys from now on, until it is dropped.
    pub(super) fn start(config: JwksConfig) -> Self {
        if config.endpoint.is_exposed() {
            let url = config.endpoint.to_string();
            tracing::warn!(
                url,
                "whoever can change unencrypted keys on their way can log in as everybody: use https"
            );
        }
        let ((sender, fetched), wanted) = (watch::channel(Fetched::default()), Arc::new(Notify::new()));
        let task = tokio::spawn(follow(config, sender, wanted.clone()));
        Self { fetched, wanted, _task: AbortOnDropHandle::new(task) }
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        self.fetched.borrow().keys.clone()
    }

    /// Whether the latest attempt to fetch the keys has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.fetched.borrow().has_failed
    }

    /// Asks the provider if the token needs an unknown key, which may be new. False if it remains unknown whether there is such a key.
    pub(super) async fn look_up_key_of(&self, token: &str) -> bool {
        if !self.keys().lacks_key_of(token) {
            return true;
        }
        let (asked, mut fetched) = (Some(Instant::now()), self.fetched.clone());
        self.wanted.notify_one();
        let has_key = |fetched: &Fetched| !fetched.keys.lacks_key_of(token);
        let answered = timeout(JWKS_WAIT_MAX, fetched.wait_for(|it| it.began >= asked || has_key(it))).await;
        matches!(answered, Ok(Ok(fetched)) if !fetched.has_failed || has_key(&fetched))
    }
}

/// Checks the key sets that are files. A provider may be down for a while, but a wrong path stays wrong.
///
/// # Errors
/// A file cannot be read, or is no key set. One without a usable key is accepted, as in Kafka.
pub async fn check_key_files(sasl: &SaslConfig) -> anyhow::Result<()> {
    let providers = sasl.listeners.values().filter_map(|asks| asks.oauth.as_ref());
    for file in providers.map(|oauth| &oauth.jwks.endpoint).filter(|endpoint| endpoint.is_file()) {
        let why = match file.fetch(None).await.map(|document| KeySet::parse(&document)) {
            Ok(Ok(_) | Err(NO_KEY)) => continue,
            Ok(Err(why)) => why.to_owned(),
            Err(error) => error.reason,
        };
        anyhow::bail!(
            "cannot read the keys that sign tokens from {file} (sasl.oauthbearer.jwks.endpoint.url): {why}; name a JSON Web Key Set that this process may read"
        );
    }
    Ok(())
}

async fn follow(config: JwksConfig, fetched: watch::Sender<Fetched>, wanted: Arc<Notify>) {
    let url = config.endpoint.to_string();
    let mut backoff = config.backoff;
    // Only changes are logged.
    let mut told = None;
    loop {
        let began = Instant::now();
        let document = config.endpoint.fetch(None).await.map_err(|error| error.reason);
        let keys = document.and_then(|document| Ok(KeySet::parse(&document)?));
        let outcome = Some(keys.as_ref().map(KeySet::count).map_err(String::clone));
        match &keys {
            _ if outcome == told => {}
            Ok(keys) => tracing::info!(url, count = keys.count(), "fetched the keys that sign tokens"),
            Err(why) => {
                let kept = fetched.borrow().keys.count();
                tracing::warn!(url, why, kept, "cannot fetch the keys that sign tokens; trying again");
            }
        }
        told = outcome;
        let pause = if keys.is_ok() { config.refresh } else { backoff.min(config.backoff_max) };
        backoff = if keys.is_ok() { config.backoff } else { pause.saturating_mul(2) };
        fetched.send_modify(|fetched| {
            (fetched.began, fetched.has_failed) = (Some(began), keys.is_err());
            if let Ok(keys) = keys {
                fetched.keys = Arc::new(keys);
            }
        });
        let asked = async {
            wanted.notified().await;
            sleep_until(began + JWKS_PAUSE_MIN).await;
        };
        // Cancel-safe: either branch leads to the request that a login may have asked for.
        tokio::select! {
            () = sleep(pause) => {}
            () = asked => {}
        }
    }
}
