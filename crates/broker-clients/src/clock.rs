//! The broker's time: the system clock, unless a majority of brokers shows that it is wrong. See
//! [`ottla_cluster::clock_guard`].

use std::mem::{Discriminant, discriminant};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_cluster::clock_guard::{
    ClockGuard, ClockProblem, GuardedTime, PeerTimes, SKEW_MS_MAX, SavedGuard, SystemClocks,
};
use rustix::time::{ClockId, clock_gettime};

const NOT_HELD: i64 = i64::MIN;
/// The latest [`GuardedTime::held_offset_ms`]. It belongs to the process, like the system clock that it
/// corrects, so that all timestamps come from one source and need no lock.
static HELD_OFFSET_MS: AtomicI64 = AtomicI64::new(NOT_HELD);

/// The broker's time in ms since 1970, for timestamps, validation and authentication. Code that deletes by
/// time uses [`GuardedClock::read`].
#[must_use]
pub fn now_ms() -> i64 {
    match HELD_OFFSET_MS.load(Ordering::Relaxed) {
        NOT_HELD => system_ms(),
        offset_ms => system_clocks().now_ms(Some(offset_ms), SKEW_MS_MAX),
    }
}

/// The uncorrected system clock in ms since 1970. At least 1, since 0 means "unknown" in a heartbeat.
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

    /// See [`ClockGuard::restore`].
    pub fn restore(&self, saved: SavedGuard) {
        self.update(|guard, clocks| guard.restore(clocks, saved));
    }

    /// See [`ClockGuard::compare`].
    pub fn compare(&self, system_ms: &[i64], confirmed_ms: i64) {
        self.update(|guard, clocks| guard.compare(clocks, PeerTimes { system_ms, confirmed_ms }));
    }

    /// See [`ClockGuard::read`].
    #[must_use]
    pub fn read(&self) -> GuardedTime {
        self.update(|_, _| ())
    }

    /// See [`ClockGuard::save`].
    #[must_use]
    pub fn save(&self) -> Option<SavedGuard> {
        let mut saved = None;
        self.update(|guard, clocks| saved = guard.save(clocks));
        saved
    }

    /// See [`ClockGuard::forget_backdating`].
    pub fn forget_backdating(&self, retention_ms_max: i64) {
        self.update(|guard, clocks| guard.forget_backdating(clocks, retention_ms_max));
    }

    fn update(&self, change: impl FnOnce(&mut ClockGuard, SystemClocks)) -> GuardedTime {
        let mut state = self.state.lock().expect("no code panics while it holds the clock");
        // Read under the lock, so that the guard never sees the time before a jump after the jump itself.
        let clocks = system_clocks();
        change(&mut state.guard, clocks);
        let time = state.guard.read(clocks);
        HELD_OFFSET_MS.store(time.held_offset_ms.unwrap_or(NOT_HELD), Ordering::Relaxed);
        let kind = time.problem.as_ref().map(discriminant);
        if kind != state.logged && (kind.is_some() || time.may_expire_records()) {
            state.logged = kind;
            drop(state);
            match (time.problem, time.delay_ms(i64::MAX)) {
                (Some(problem), _) => tracing::warn!("{problem} (see docs/repair/wrong-clock.md)"),
                (None, 0) => {
                    tracing::info!(
                        "the system clock is accepted; time-based retention and expiry are active"
                    );
                }
                (None, delay_ms) => tracing::info!(
                    delay_ms,
                    "the system clock is accepted; because a clock was behind, data with timestamps from brokers \
                     expires later for one retention period (see docs/repair/wrong-clock.md)"
                ),
            }
        }
        time
    }
}
