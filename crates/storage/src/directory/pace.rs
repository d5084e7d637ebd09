//! Whether appends in a log directory have been slow lately. Syncs do not count: they are slow on any busy disk, and have threads of
//! their own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A write to the page cache that takes this long has waited for the disk.
pub const SLOW_WRITE: Duration = Duration::from_millis(20);
/// A slow write counts for this many times its duration. So a hiccup is soon forgotten, and writes that were wrongly expected to be
/// quick take only a small share of the time.
const REMEMBERED_TIMES: u32 = 10;

/// The pace of one directory's appends.
#[derive(Debug, Default)]
pub struct WritePace {
    /// Changed only while `slow_until` is locked.
    is_slow: AtomicBool,
    /// From then on, a quick write shows that the directory is quick again. Guards nothing else.
    slow_until: Mutex<Option<Instant>>,
}

impl WritePace {
    /// One that is slow before any write.
    #[must_use]
    pub fn slow() -> Self {
        Self { is_slow: AtomicBool::new(true), slow_until: Mutex::default() }
    }

    /// Whether the next write is expected to be slow.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// Takes account of a write.
    pub fn note(&self, began: Instant, ended: Instant) {
        let took = ended.duration_since(began);
        if took < SLOW_WRITE && !self.is_slow() {
            return;
        }
        let mut slow_until = self.slow_until.lock().unwrap_or_else(PoisonError::into_inner);
        if took >= SLOW_WRITE {
            *slow_until = slow_until.max(Some(ended + took * REMEMBERED_TIMES));
        }
        self.is_slow.store(slow_until.is_some_and(|until| ended < until), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_slow_until_a_quick_write_long_after_the_slow_one() {
        let (pace, start) = (WritePace::default(), Instant::now());
        let is_slow_after = |began_ms, ended_ms| {
            pace.note(start + Duration::from_millis(began_ms), start + Duration::from_millis(ended_ms));
            pace.is_slow()
        };
        assert!(!is_slow_after(0, 19));
        assert!(is_slow_after(100, 200));
        assert!(is_slow_after(200, 220), "a shorter one does not shorten it");
        assert!(is_slow_after(1100, 1101));
        assert!(!is_slow_after(1200, 1201));
    }
}
