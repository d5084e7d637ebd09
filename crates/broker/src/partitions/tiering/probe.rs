//! Finds out whether the bucket can be used: at the start, and for `ottla doctor`.

use std::time::Duration;

use ottla_tier::cluster_directory;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::Remote;

/// Far below the time that `ottla doctor` waits for a broker.
const PROBE_MAX: Duration = Duration::from_secs(4);
/// How long an outcome stands, so that clients cannot run up the bucket's bill.
const OUTCOME_AGE_MAX: Duration = Duration::from_secs(2);

/// When the last probe ended, and its problem. Held during a probe, so that those who ask meanwhile share it.
#[derive(Default)]
pub(super) struct LastProbe(Mutex<Option<(Instant, Option<String>)>>);

impl Remote {
    /// Why the bucket cannot be used now, if it cannot.
    pub(crate) async fn problem(&self) -> Option<String> {
        let mut last = self.last_probe.0.lock().await;
        if let Some((_, problem)) = last.as_ref().filter(|(ended, _)| ended.elapsed() < OUTCOME_AGE_MAX) {
            return problem.clone();
        }
        // The name is always the same, so that a probe removes what an interrupted one has left.
        let (directory, name_part) = (cluster_directory(&self.cluster_id), self.me.to_string());
        let problem = match timeout(PROBE_MAX, self.store.probe(&directory, &name_part)).await {
            Ok(probed) => probed.err().map(|error| error.to_string()),
            Err(_) => Some(format!("it has not answered within {} s", PROBE_MAX.as_secs())),
        };
        *last = Some((Instant::now(), problem.clone()));
        problem
    }

    /// Logs the bucket, and whether it can be used.
    pub(super) async fn announce(&self) {
        let bucket = self.store.place().to_string();
        if let Some(why) = self.problem().await {
            tracing::error!(
                bucket,
                why,
                "the bucket of tiered storage cannot be used: until it can, tiered topics stay on the disks, and their older records cannot be read"
            );
        } else {
            tracing::info!(bucket, "tiered storage is on");
        }
    }
}
