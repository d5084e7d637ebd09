//! The broker's time: the wall clock, unless [`ottla_cluster::clock_guard`] has reason to doubt it.

use std::mem::{Discriminant, discriminant};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_cluster::clock_guard::{ClockGuard, ClockProblem, GuardedTime, SKEW_MS_MAX, SystemClocks};
use rustix::time::{ClockId, clock_gettime};

const NOT_HELD: i64 = i64::MIN;
/// The latest [`ClockGuard::held_offset_ms`]. It belongs to the process, like the wall clock that it corrects,
/// so that all timestamps come from one source and need no lock.
static HELD_OFFSET_MS: AtomicI64 = AtomicI64::new(NOT_HELD);
/// The latest [`ClockGuard::decides_alone`].
static DECIDES_ALONE: AtomicBool = AtomicBool::new(true);

/// The guarded time in ms since 1970, for timestamps. Code that deletes by time uses [`GuardedClock::read`].
#[must_use]
pub fn now_ms() -> i64 {
    match HELD_OFFSET_MS.load(Ordering::Relaxed) {
        NOT_HELD => system_ms(),
        offset_ms => held_ms(system_clocks(), offset_ms, DECIDES_ALONE.load(Ordering::Relaxed)),
    }
}

fn held_ms(clocks: SystemClocks, offset_ms: i64, decides_alone: bool) -> i64 {
    let expected_ms = clocks.boot_ms.saturating_add(offset_ms);
    let is_followed = decides_alone && clocks.wall_ms > expected_ms;
    if is_followed || clocks.wall_ms.abs_diff(expected_ms) <= SKEW_MS_MAX.unsigned_abs() {
        clocks.wall_ms
    } else {
        expected_ms
    }
}

/// The uncorrected wall clock in ms since 1970. At least 1, since 0 means "unknown" in a heartbeat.
#[must_use]
pub fn system_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX).max(1)
}

fn system_clocks() -> SystemClocks {
    let boot = clock_gettime(ClockId::Boottime);
    SystemClocks { wall_ms: system_ms(), boot_ms: boot.tv_sec * 1000 + boot.tv_nsec / 1_000_000 }
}

/// A broker's [`ClockGuard`] on the clocks of the system. By default the broker has no peers.
pub struct GuardedClock {
    /// No other lock is taken under it.
    state: Mutex<ClockState>,
}

struct ClockState {
    guard: ClockGuard,
    logged: Option<Discriminant<ClockProblem>>,
}

impl Default for GuardedClock {
    fn default() -> Self {
        let guard = ClockGuard::new(system_clocks(), 0, SKEW_MS_MAX);
        Self { state: Mutex::new(ClockState { guard, logged: None }) }
    }
}

impl GuardedClock {
    /// Pauses expiry until the first comparison, if the broker has peers.
    pub fn start(&self, peer_count: usize) {
        self.update(|guard, clocks| *guard = ClockGuard::new(clocks, peer_count, SKEW_MS_MAX));
    }

    /// See [`ClockGuard::compare`].
    pub fn compare(&self, peer_times_ms: &[i64], confirmed_ms: i64) {
        self.update(|guard, clocks| guard.compare(clocks, peer_times_ms, confirmed_ms));
    }

    /// See [`ClockGuard::read`].
    #[must_use]
    pub fn read(&self) -> GuardedTime {
        self.update(|_, _| ())
    }

    fn update(&self, change: impl FnOnce(&mut ClockGuard, SystemClocks)) -> GuardedTime {
        let mut state = self.state.lock().expect("no code panics while it holds the clock");
        // Read under the lock, so that the guard never sees the time before a jump after the jump itself.
        let clocks = system_clocks();
        change(&mut state.guard, clocks);
        let time = state.guard.read(clocks);
        HELD_OFFSET_MS.store(state.guard.held_offset_ms(), Ordering::Relaxed);
        DECIDES_ALONE.store(state.guard.decides_alone(), Ordering::Relaxed);
        let kind = time.problem.as_ref().map(discriminant);
        if kind != state.logged && (kind.is_some() || time.may_expire_records()) {
            state.logged = kind;
            drop(state);
            match time.problem {
                Some(problem) => tracing::warn!("{problem} (see docs/repair/wrong-clock.md)"),
                None => {
                    tracing::info!("the system clock is accepted; time-based retention and expiry are active")
                }
            }
        }
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_follow_adjustments_of_the_wall_clock_but_not_jumps() {
        let offset_ms = 1_700_000_000_000;
        let shift = |ms| {
            held_ms(SystemClocks { wall_ms: offset_ms + 9 + ms, boot_ms: 9 }, offset_ms, false)
                - offset_ms
                - 9
        };
        assert_eq!([-SKEW_MS_MAX - 1, -5, SKEW_MS_MAX, SKEW_MS_MAX + 1].map(shift), [0, -5, SKEW_MS_MAX, 0]);
    }

    #[test]
    fn timestamps_of_a_single_broker_follow_only_forward_jumps() {
        let held = |wall_ms| held_ms(SystemClocks { wall_ms, boot_ms: 0 }, 5_000_000, true);
        assert_eq!([1, 9_000_000].map(held), [5_000_000, 9_000_000]);
    }
}
