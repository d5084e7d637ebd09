//! How a reader waits for a range of the bucket.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use ottla_partition::wait::Waiter;
use ottla_tier::TierError;

/// Records that are in the bucket, and not in memory yet.
pub(crate) struct Awaited {
    pub(super) signal: Arc<Signal>,
    /// Why the last attempt to load them has failed. The next one follows after a pause.
    pub failure: Option<TierError>,
}

impl Awaited {
    /// Has `waiter` woken when they have arrived, or an attempt has failed.
    pub(crate) fn watch(&self, waiter: &Arc<Waiter>) {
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
