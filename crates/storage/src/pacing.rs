//! Paces the bulk I/O of one device, so that small writes do not queue behind it.
//!
//! A network volume serves requests roughly in order, so an acknowledgement waits for everything in flight.
//! *Urgent* writes, those of light writers and of the metadata log, go to the device at once. All other I/O is
//! cut into pieces, each of which needs a [`Permit`]. `bound` decides how much may be in flight, and `policy`
//! whose turn it is; `shares` decides which writers are light. None of them has I/O or a clock. This module adds the clock and the
//! waiting. Fairness between the users of a device is decided only here.
//!
//! Nobody may wait for a permit under a partition's lock. The pacer's own locks are leaves.

mod bound;
mod cost;
mod device;
mod file;
mod kernel_read_ahead;
mod policy;
mod read_ahead;
mod shares;
#[cfg(test)]
mod tests;
mod usage;
mod write_back;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use cost::SyncCost;
use kernel_read_ahead::KernelReadAhead;
use policy::{Policy, Ticket};

pub use bound::FRAMES_MAX;
pub use device::DeviceState;
pub(crate) use file::{PacedFile, is_cached};
pub(crate) use read_ahead::ReadAhead;
pub use shares::{Shares, Writer, WriterClass};
pub use usage::{ClassUsage, IoClass, Usage};
pub(crate) use write_back::take_piece;
pub use write_back::{WriteBack, WriteBackTarget};

/// How often a blocked thread checks whether the permits before it have expired.
const RECHECK: Duration = Duration::from_millis(250);

/// The pacer of one device.
#[derive(Debug)]
pub struct Pacer {
    mode: Mode,
    state: Mutex<State>,
    shares: Mutex<Shares>,
    /// The last result of [`SyncCost::bytes`].
    sync_cost_bytes: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
enum Mode {
    Measured { began: Instant },
    Unpaced,
    Fixed { piece_bytes: u64 },
}

#[derive(Debug, Default)]
struct State {
    policy: Policy,
    cost: SyncCost,
    kernel_read_ahead: Option<KernelReadAhead>,
    waiters: BTreeMap<Ticket, Thread>,
}

/// A place in line for a permit. Dropping it gives the place up.
#[derive(Debug)]
#[must_use]
pub struct Reservation(Option<Permit>);

/// Allows one piece of I/O. It is dropped when the device has finished, since its age measures the latency.
#[derive(Debug)]
#[must_use]
pub struct Permit {
    pacer: Arc<Pacer>,
    ticket: Ticket,
    /// What the device has transferred; `None` if it was not used.
    used_bytes: Option<u64>,
}

impl Pacer {
    /// A pacer for a real device.
    #[must_use]
    pub fn measured() -> Arc<Self> {
        Self::new(Mode::Measured { began: Instant::now() })
    }

    /// A pacer for files in memory. It only counts bytes, never waits and reads no clock.
    #[must_use]
    pub fn unpaced() -> Arc<Self> {
        Self::new(Mode::Unpaced)
    }

    /// Like [`Pacer::unpaced`], but makes its users behave as on a saturated and contended device.
    #[must_use]
    pub fn fixed(piece_bytes: u64) -> Arc<Self> {
        Self::new(Mode::Fixed { piece_bytes })
    }

    fn new(mode: Mode) -> Arc<Self> {
        let policy =
            if matches!(mode, Mode::Measured { .. }) { Policy::default() } else { Policy::unbounded() };
        let state = Mutex::new(State { policy, ..State::default() });
        Arc::new(Self { mode, state, shares: Mutex::default(), sync_cost_bytes: AtomicU64::new(0) })
    }

    /// Gets in line for a piece of I/O.
    pub fn reserve(self: &Arc<Self>, class: IoClass, size_bytes: u64) -> Reservation {
        let ticket = self.update(|state| state.policy.enqueue(class, size_bytes));
        Reservation(Some(Permit { pacer: Arc::clone(self), ticket, used_bytes: None }))
    }

    /// Blocks until a piece of I/O may begin. The caller must hold no other permit.
    pub fn acquire(self: &Arc<Self>, class: IoClass, size_bytes: u64) -> Permit {
        self.reserve(class, size_bytes).wait()
    }

    /// The size in which bulk work is to be cut.
    #[must_use]
    pub fn piece_bytes(&self) -> u64 {
        self.device().piece_bytes
    }

    /// What is known about the device now.
    #[must_use]
    pub fn device(&self) -> DeviceState {
        self.update(|State { policy, cost, .. }| {
            let has_slow_syncs = cost.is_slow();
            let (piece_bytes, is_contended, is_saturated, frames_max) = match self.mode {
                Mode::Measured { .. } => {
                    (policy.piece_bytes(), policy.is_contended(), policy.is_saturated(), policy.frames_max())
                }
                Mode::Unpaced => (bound::PIECE_BYTES_MAX, false, false, FRAMES_MAX),
                Mode::Fixed { piece_bytes } => (piece_bytes, true, true, 1),
            };
            DeviceState {
                piece_bytes,
                window_bytes: policy.flush_window_bytes(),
                frames_max: if has_slow_syncs { 1 } else { frames_max },
                is_contended,
                is_saturated,
                has_slow_syncs,
            }
        })
    }

    /// The shares of the device's writers.
    pub fn shares(&self) -> MutexGuard<'_, Shares> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the device has been the limit for most of the last second.
    #[must_use]
    pub fn is_saturated(&self) -> bool {
        self.device().is_saturated
    }

    /// Notes an urgent write, which has needed no permit.
    pub fn note_urgent(&self, size_bytes: u64, took: Duration) {
        self.note_frame(size_bytes, took, false);
    }

    /// Notes an urgent frame of a journal, and whether it began while others were in flight.
    pub fn note_frame(&self, size_bytes: u64, took: Duration, overlapped: bool) {
        // For files in memory, `took` only measures the load on the processor, on which a simulation must not depend.
        let took = if matches!(self.mode, Mode::Measured { .. }) { took } else { Duration::ZERO };
        self.update(|state| state.policy.note_urgent(size_bytes, took, overlapped));
    }

    /// Runs the sync that follows a paced write-back, and counts its time and the `size_bytes` that have become
    /// dirty since. It needs no permit, because more would become dirty while it waited.
    pub fn count_sync<T>(&self, class: IoClass, size_bytes: u64, sync: impl FnOnce() -> T) -> T {
        self.update(|state| state.policy.begin_sync());
        let result = sync();
        self.update(|state| state.policy.end_sync(class, size_bytes));
        result
    }

    /// Notes how long a sync of so many bytes has taken, of the journal or of one segment.
    pub fn note_sync(&self, size_bytes: u64, took: Duration) {
        let cost_bytes = {
            let State { cost, policy, .. } = &mut *self.lock();
            cost.note(size_bytes, took);
            cost.bytes(policy.is_saturated())
        };
        self.sync_cost_bytes.store(cost_bytes, Ordering::Relaxed);
    }

    /// How many bytes the device could write instead of one more sync.
    #[must_use]
    pub fn sync_cost_bytes(&self) -> u64 {
        self.sync_cost_bytes.load(Ordering::Relaxed)
    }

    /// Sets how full the journal is, from 0 to 1. The share of [`IoClass::WriteBack`] grows with it.
    pub fn set_write_back_pressure(&self, pressure: f64) {
        self.lock().policy.set_write_back_pressure(pressure);
    }

    /// Sets the device's `read_ahead_kb`. While it is unknown, the kernel does not read ahead in segments.
    pub(crate) fn set_read_ahead_kib(&self, window_kib: u64) {
        self.lock().kernel_read_ahead = KernelReadAhead::new(window_kib, Instant::now());
    }

    /// `None` if the kernel's read-ahead is never used on this device.
    fn with_kernel_read_ahead<T>(&self, act: impl FnOnce(&mut KernelReadAhead, Instant) -> T) -> Option<T> {
        self.lock().kernel_read_ahead.as_mut().map(|it| act(it, Instant::now()))
    }

    /// What uses the device.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.update(|state| state.policy.usage())
    }

    /// Changes the state at the present time, and wakes those whose turn has come.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        if let Mode::Measured { began } = self.mode {
            state.policy.advance(began.elapsed());
        }
        let (result, mut woken) = (change(&mut state), Vec::new());
        while let Some(ticket) = state.policy.admit_next() {
            woken.extend(state.waiters.remove(&ticket));
        }
        drop(state);
        woken.iter().for_each(Thread::unpark);
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    /// The permit, if its turn has come. After that, the reservation must not be used again.
    pub fn try_take(&mut self) -> Option<Permit> {
        self.take_or_register(None)
    }

    /// Blocks until its turn has come.
    pub fn wait(mut self) -> Permit {
        let waiter = thread::current();
        loop {
            match self.take_or_register(Some(&waiter)) {
                Some(permit) => return permit,
                None => thread::park_timeout(RECHECK),
            }
        }
    }

    fn take_or_register(&mut self, waiter: Option<&Thread>) -> Option<Permit> {
        let permit = self.0.as_mut().expect("a reservation has one permit");
        permit.used_bytes = permit.pacer.update(|state| {
            let may_begin = state.policy.begin(permit.ticket);
            if let Some(waiter) = waiter.filter(|_| !may_begin) {
                state.waiters.insert(permit.ticket, waiter.clone());
            }
            may_begin.then_some(permit.ticket.size_bytes)
        });
        self.0.take_if(|permit| permit.used_bytes.is_some())
    }
}

impl Permit {
    /// Returns a permit whose piece has needed the device for `used_bytes`, which may be 0.
    pub fn end_with(mut self, used_bytes: u64) {
        self.used_bytes = (used_bytes > 0).then_some(used_bytes);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.pacer.update(|state| {
            state.policy.end(self.ticket, self.used_bytes);
            state.waiters.remove(&self.ticket)
        });
    }
}
