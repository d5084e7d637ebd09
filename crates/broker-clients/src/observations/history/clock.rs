//! The history's time. It is the wall clock's to begin with, but never goes back.

use std::time::Instant;

use super::curves::COARSE_MS;

/// A smaller difference from the wall clock is left alone.
const JUMP_MS_MIN: i64 = 1000;

pub(super) struct Clock {
    started: Instant,
    started_ms: i64,
    /// What the wall clock is ahead. It is whole minutes, so that intervals begin at the same multiples by both.
    pub skew_ms: i64,
}

impl Clock {
    pub(super) fn new(wall_ms: i64) -> Self {
        Self { started: Instant::now(), started_ms: wall_ms, skew_ms: 0 }
    }

    /// The time. If the wall clock has jumped, this skips less than a minute, and the past moves with the wall clock.
    pub(super) fn read(&mut self, wall_ms: i64) -> i64 {
        let elapsed_ms = i64::try_from(self.started.elapsed().as_millis()).unwrap_or(0);
        let jump_ms = wall_ms - (self.started_ms + elapsed_ms + self.skew_ms);
        if jump_ms.abs() >= JUMP_MS_MIN {
            self.started_ms += jump_ms.rem_euclid(COARSE_MS);
            self.skew_ms += jump_ms - jump_ms.rem_euclid(COARSE_MS);
        }
        self.started_ms + elapsed_ms
    }
}
