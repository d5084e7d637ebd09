//! How a reader waits for a range of the bucket.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use ottla_partition::wait::Waiter;
use ottla_tier::TierError;
use tokio::time::Instant;

/// Records that are in the bucket, and not in memory yet.
pub struct Awaited {
    pub(super) signal: Arc<Signal>,
    /// Why the last attempt to load them has failed, and how many have in a row. The next one follows after a pause.
    pub(super) failure: Option<(TierError, u32)>,
    /// They were loaded before, and dropped before the reader came back, which it did at this time. If it does not wait for them now, the
    /// same happens again.
    pub overdue_since: Option<Instant>,
}

impl Awaited {
    /// The kind of the last attempt's failure. Its text names the bucket, which not every reader may know.
    pub fn failure(&self) -> Option<&'static str> {
        self.failure.as_ref().map(|(error, _)| match error {
            TierError::Missing(_) => "a file is missing",
            TierError::Damaged { .. } => "a file is damaged",
            TierError::Store(_) => "it is unavailable",
        })
    }

    /// Whether waiting is in vain until somebody mends the bucket. A first failure may be that of another block in the same range.
    pub fn is_lost(&self) -> bool {
        matches!(self.failure, Some((TierError::Missing(_) | TierError::Damaged { .. }, 2..)))
    }

    /// Has `waiter` woken when they have arrived, or an attempt has failed.
    pub fn watch(&self, waiter: &Arc<Waiter>) {
        let mut state = self.signal.lock();
        if state.has_fired {
            return waiter.wake();
        }
        if state.waiters.len() == state.waiters.capacity() {
            state.waiters.retain(|waiter| waiter.strong_count() > 0);
        }
        state.waiters.push(Arc::downgrade(waiter));
    }
}

/// It fires once. Its lock comes after the cursors, and before a waiter.
#[derive(Default)]
pub(super) struct Signal(Mutex<SignalState>);

#[derive(Default)]
struct SignalState {
    has_fired: bool,
    waiters: Vec<Weak<Waiter>>,
}

impl Signal {
    pub(super) fn fire(&self) {
        let fired = SignalState { has_fired: true, waiters: Vec::new() };
        let before = std::mem::replace(&mut *self.lock(), fired);
        before.waiters.iter().filter_map(Weak::upgrade).for_each(|waiter| waiter.wake());
    }

    pub(super) fn is_watched(&self) -> bool {
        self.lock().waiters.iter().any(|waiter| waiter.strong_count() > 0)
    }

    fn lock(&self) -> MutexGuard<'_, SignalState> {
        self.0.lock().expect("no code panics while it holds a signal")
    }
}
