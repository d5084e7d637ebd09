//! The pauses after failures in a row.

use std::time::Duration;

use tokio::time::Instant;

/// Shorter if the tasks' interval is.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
const DOUBLINGS_MAX: u32 = 6;

#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    failures: u32,
    pub until: Instant,
}

impl Backoff {
    /// After one more failure than `before`.
    pub(super) fn after(before: Option<Self>, task_interval: Duration) -> Self {
        let earlier = before.map_or(0, |before| before.failures);
        let pause = PAUSE_FIRST.min(task_interval) * (1 << earlier.min(DOUBLINGS_MAX));
        Self { failures: earlier.saturating_add(1), until: Instant::now() + pause }
    }

    pub(super) fn is_over(self) -> bool {
        self.until <= Instant::now()
    }
}
