//! Remembers how long the transactions of each producer usually take, so that `ottla group why` can tell a
//! long commit interval from a producer that hangs. Nothing is stored: a new coordinator starts afresh.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

/// Maximum number of producers in each of the two generations.
const PRODUCERS_MAX: usize = 7000;
/// A window ends when it has both this age and this many commits.
const WINDOW_MIN: Duration = Duration::from_secs(300);
const WINDOW_COMMITS_MIN: u8 = 8;

/// When `recent` is full it replaces `older`, so the producers that no longer commit are forgotten.
#[derive(Default)]
pub(crate) struct UsualDurations {
    hasher: RandomState,
    recent: HashMap<u64, Window>,
    older: HashMap<u64, Window>,
}

#[derive(Clone, Copy)]
struct Window {
    began: Instant,
    commits: u8,
    longest_ms: i32,
    previous_longest_ms: i32,
}

impl UsualDurations {
    pub(crate) fn note_commit(&mut self, transactional_id: &str, duration_ms: i32, now: Instant) {
        let key = self.key(transactional_id);
        let new = Window { began: now, commits: 0, longest_ms: 0, previous_longest_ms: 0 };
        let mut window = self.window(key).unwrap_or(new);
        if window.commits >= WINDOW_COMMITS_MIN && now.duration_since(window.began) >= WINDOW_MIN {
            window = Window { previous_longest_ms: window.longest_ms, ..new };
        }
        window.commits = window.commits.saturating_add(1);
        window.longest_ms = window.longest_ms.max(duration_ms);
        self.recent.insert(key, window);
        if self.recent.len() >= PRODUCERS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
    }

    /// The longest duration in the last two windows. An average would be too low: a transaction begins with
    /// its first record, which can come at any time in the commit interval.
    pub(crate) fn get_ms(&self, transactional_id: &str) -> Option<i32> {
        self.window(self.key(transactional_id)).map(|it| it.longest_ms.max(it.previous_longest_ms))
    }

    fn window(&self, key: u64) -> Option<Window> {
        self.recent.get(&key).or_else(|| self.older.get(&key)).copied()
    }

    /// Ids that differ only in trailing numbers count as one producer, because Flink uses the new id
    /// `PREFIX-SUBTASK-CHECKPOINT` for each transaction.
    fn key(&self, transactional_id: &str) -> u64 {
        self.hasher.hash_one(transactional_id.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outlier_is_forgotten_after_two_windows() {
        let (mut durations, start) = (UsualDurations::default(), Instant::now());
        durations.note_commit("app", 50_000, start);
        for second in 1..=600 {
            assert_eq!(durations.get_ms("app"), Some(50_000));
            durations.note_commit("app", 100, start + Duration::from_secs(second));
        }
        assert_eq!(durations.get_ms("app"), Some(100));
    }

    #[test]
    fn only_inactive_producers_are_evicted() {
        let (mut durations, now) = (UsualDurations::default(), Instant::now());
        durations.note_commit("inactive", 7, now);
        durations.note_commit("active", 7, now);
        for number in 0..2 * PRODUCERS_MAX {
            durations.note_commit(&format!("{number}-job"), 1, now);
            durations.note_commit("active", 1, now);
        }
        assert_eq!(["inactive", "active"].map(|id| durations.get_ms(id)), [None, Some(7)]);
    }
}
