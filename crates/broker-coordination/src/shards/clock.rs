//! The two clocks of the shards: monotonic and wall time, read together.

use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::machine::Now;
use tokio::time::Instant;

/// Monotonic time in ms since the start, and wall time in ms since 1970.
pub(super) struct Clock {
    started: Instant,
}

impl Clock {
    pub(super) fn start() -> Self {
        Self { started: Instant::now() }
    }

    pub(super) fn now(&self) -> Now {
        let mono_ms = i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX);
        Now { mono_ms, wall_ms: now_ms() }
    }

    /// The instant at which the monotonic clock shows `mono_ms`.
    pub(super) fn instant(&self, mono_ms: i64) -> Instant {
        self.started + Duration::from_millis(u64::try_from(mono_ms).unwrap_or(0))
    }
}

/// Sleeps until the deadline, or forever without one. Cancel-safe.
pub(super) async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
