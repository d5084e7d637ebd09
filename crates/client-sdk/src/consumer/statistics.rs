//! Takes a consumer's snapshots, and keeps them current while it does not fetch: that is when its lag grows.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Shared;
use crate::health::Health;
use crate::offsets::{self, Position};
use crate::statistics::ConsumerStatistics;

const UPDATE_EVERY: Duration = Duration::from_secs(1);

impl Shared {
    pub(crate) fn statistics(&self) -> ConsumerStatistics {
        self.is_watched.store(true, Ordering::Relaxed);
        self.measure_returned();
        self.assignment().statistics(!self.options.client.has_outage())
    }

    pub(crate) fn health(&self) -> Health {
        // Only the lookups of ends show that a partition which is not fetched has recovered.
        self.is_watched.store(true, Ordering::Relaxed);
        self.options.client.health().and(self.assignment().health())
    }

    /// Only the task that returns records calls this, so that it needs no lock, clock or atomic increment.
    pub(super) fn count_returned(&self, count: usize) {
        self.returned.store(self.returned.load(Ordering::Relaxed) + count as u64, Ordering::Relaxed);
    }

    fn measure_returned(&self) {
        self.assignment().meters.records.raise_to(self.returned.load(Ordering::Relaxed));
    }
}

/// Runs until it is dropped. Cancel-safe.
pub(super) async fn keep_current(shared: &Shared) {
    loop {
        tokio::time::sleep(UPDATE_EVERY).await;
        shared.measure_returned();
        if shared.is_watched.load(Ordering::Relaxed) {
            find_ends(shared).await;
        }
    }
}

async fn find_ends(shared: &Shared) {
    let (client, isolation) = (&shared.options.client, shared.options.isolation);
    let versions = shared.assignment().unfetched(&shared.options);
    let wanted: Vec<_> = versions.keys().map(|place| (place.clone(), Position::End)).collect();
    for (place, found) in offsets::find_once(client, &wanted, isolation, client.request_max()).await {
        let Some(version) = versions.get(&place) else { continue };
        match found {
            Ok(end) => shared.assignment().raise_end(&place, *version, end.offset),
            Err(error) if error.is_misdirected() => {
                shared.assignment().end_unknown(&place, *version, &error);
                shared.refresh_leaders.store(true, Ordering::Relaxed);
                shared.wake_supervisor.notify_one();
            }
            Err(error) => tracing::debug!(%error, "cannot look up the end of a partition for its lag"),
        }
    }
}
