//! How long a topic has been missing on the source, which decides when `--prune` deletes its copy.

use std::time::Duration;

use tokio::time::Instant;

/// The wall clock is used only once, so that a later jump of it cannot delete a copy early.
#[derive(Clone, Copy, Debug)]
pub(super) struct Absence {
    /// When this mirror or an earlier one first saw the source without the topic.
    pub since_ms: i64,
    noticed: Instant,
    age_when_noticed: Duration,
}

impl Absence {
    pub(super) fn new(since_ms: i64, now_ms: i64) -> Self {
        let age_when_noticed = Duration::from_millis(now_ms.saturating_sub(since_ms).max(0).unsigned_abs());
        Self { since_ms, noticed: Instant::now(), age_when_noticed }
    }

    pub(super) fn age(self) -> Duration {
        self.age_when_noticed + self.noticed.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_age_follows_the_monotonic_clock() {
        // The wall clock is decades past these times.
        let absences = [2_000, 9_000, 20_000].map(|since_ms| Absence::new(since_ms, 9_000));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(absences.map(|it| it.age().as_secs()), [10, 3, 3]);
    }
}
