//! Finds out whether the bucket takes each kind of request: before the first upload, and for `ottla doctor`.

use std::time::Duration;

use ottla_tier::cluster_directory;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::Remote;

/// Far below the time that `ottla doctor` waits for a broker.
const PROBE_MAX: Duration = Duration::from_secs(4);
/// How long an outcome stands, so that clients cannot run up the bucket's bill.
const OUTCOME_AGE_MAX: Duration = Duration::from_secs(2);

/// When the last probe ended, and its outcome. Held during a probe, so that those who ask meanwhile share it.
#[derive(Default)]
pub(super) struct LastProbe(Mutex<Option<(Instant, Result<(), String>)>>);

impl Remote {
    /// Why the bucket cannot be used now, if it cannot.
    pub async fn problem(&self) -> Option<String> {
        if let Some(problem) = self.ownership_problem() {
            return Some(problem);
        }
        match timeout(PROBE_MAX, self.probe()).await {
            Ok(probed) => probed.err().or_else(|| self.ownership_problem()),
            Err(_) => Some(format!("it has not answered within {} s", PROBE_MAX.as_secs())),
        }
    }

    pub(super) async fn probe(&self) -> Result<(), String> {
        let mut last = self.last_probe.0.lock().await;
        if let Some((_, outcome)) = last.as_ref().filter(|(ended, _)| ended.elapsed() < OUTCOME_AGE_MAX) {
            return outcome.clone();
        }
        // The name is always the same, so that a probe removes what an interrupted one has left.
        let (directory, name_part) = (cluster_directory(&self.cluster_id), self.me.to_string());
        let outcome = self.store.probe(&directory, &name_part).await.map_err(|error| error.to_string());
        last.insert((Instant::now(), outcome)).1.clone()
    }
}
