//! The guard of a partition's lock, and what can be read without it.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, LockResult, Mutex, MutexGuard, PoisonError, TryLockError};

use ottla_protocol::ids::Offset;

use crate::context::PartitionContext;
use crate::flush::Flushing;
use crate::follow::progress_of;
use crate::invariants::{ARE_CHECKED, Before};
use crate::observers::SyncObserver;
use crate::partition::{Inner, Partition, SyncUrgency};
use crate::replica_core::ReplicaCore;
use crate::view::View;

/// Copies of facts that the lock guards, for those who must not wait for it. They change only while it is held.
#[derive(Default)]
pub(crate) struct Published {
    has_failed: AtomicBool,
    unsynced_bytes: AtomicU64,
    outruns_disk: AtomicBool,
    /// Whether damage was found that is not repaired yet.
    has_damage: AtomicBool,
    is_closed_by_damage: AtomicBool,
    is_stale_leader: AtomicBool,
    is_isolated: AtomicBool,
    is_leader: AtomicBool,
    led_since_ms: AtomicI64,
    is_open: AtomicBool,
    log_start: AtomicI64,
    high_watermark: AtomicI64,
    /// A leaf among the locks, held only to copy the view.
    view: Mutex<Option<View>>,
}

impl Published {
    pub(crate) fn set_led_since(&self, now_ms: i64) {
        self.led_since_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn view(&self) -> Option<View> {
        *self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, inner: &mut Inner) {
        let view = View::of(inner);
        if view != inner.view {
            // Sessions are marked first, so that a client that has seen the new view also finds the change in its next fetch.
            inner.core.waiters.mark_sessions();
            inner.view = view;
            *self.view.lock().unwrap_or_else(PoisonError::into_inner) = view;
        }
        self.is_stale_leader.store(inner.core.replica.is_stale_leader(), Ordering::Release);
        self.is_isolated.store(inner.core.replica.is_isolated(), Ordering::Release);
        self.is_closed_by_damage.store(inner.core.slot.is_closed_by_damage(), Ordering::Release);
        let log_start = inner.core.slot.log().map(|log| log.log_start_offset().0);
        self.log_start.store(log_start.unwrap_or(0), Ordering::Relaxed);
        self.high_watermark.store(inner.core.replica.high_watermark().0, Ordering::Relaxed);
        self.is_open.store(log_start.is_some(), Ordering::Release);
        self.unsynced_bytes.store(inner.core.unsynced.bytes(), Ordering::Relaxed);
        self.outruns_disk.store(inner.core.outruns_disk(), Ordering::Relaxed);
        self.is_leader.store(inner.core.replica.leadership().is_some(), Ordering::Release);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    pub(crate) fn set_failed(&self, has_failed: bool) {
        self.has_failed.store(has_failed, Ordering::Release);
    }

    pub(crate) fn has_damage(&self) -> bool {
        self.has_damage.load(Ordering::Acquire)
    }

    pub(crate) fn set_damage(&self, has_damage: bool) {
        self.has_damage.store(has_damage, Ordering::Release);
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.is_isolated.load(Ordering::Acquire)
    }

    pub(crate) fn is_stale_leader(&self) -> bool {
        self.is_stale_leader.load(Ordering::Acquire)
    }
}

/// Access to what the lock guards. When it is dropped, it publishes who leads and the log's bounds, and wakes the waiters
/// that a change has released.
pub(crate) struct PartitionGuard<'a, S = ()> {
    inner: Option<MutexGuard<'a, Inner>>,
    context: &'a PartitionContext,
    before: Option<Before>,
    syncs: &'a dyn SyncObserver,
    sync: S,
}

/// The only guard under which a sync can be wanted. That is requested after the lock is released: the thread that is woken for it
/// needs the lock first.
pub(crate) type SyncingGuard<'a> = PartitionGuard<'a, WantedSync<'a>>;

/// Lets a part take a [`SyncingGuard`], without any other access to the partition.
pub(crate) struct SyncingLock<'a>(&'a Arc<Partition>);

impl<'a> SyncingLock<'a> {
    pub(crate) fn of(partition: &'a Arc<Partition>) -> Self {
        Self(partition)
    }

    pub(crate) fn lock_in(&self, syncs: &'a dyn SyncObserver) -> SyncingGuard<'a> {
        self.0.lock_syncing_in(syncs)
    }
}

pub(crate) struct WantedSync<'a>(&'a Arc<Partition>, Option<SyncUrgency>, &'a dyn SyncObserver);

impl Partition {
    /// Since when this replica leads, by the wall clock; `None` if it does not. Never blocks.
    #[must_use]
    pub fn led_since_ms(&self) -> Option<i64> {
        let Published { is_leader, led_since_ms, .. } = &self.context().published;
        is_leader.load(Ordering::Acquire).then(|| led_since_ms.load(Ordering::Relaxed))
    }

    /// The bytes that were appended since the last sync began. Never blocks.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.context().published.unsynced_bytes.load(Ordering::Relaxed)
    }

    /// Whether appends should pause until the next sync begins. Producers with acks=1 do not wait
    /// for syncs, and could otherwise dirty pages faster than they are written back. Never blocks.
    #[must_use]
    pub fn outruns_disk(&self) -> bool {
        self.context().published.outruns_disk.load(Ordering::Relaxed) && !self.has_failed()
    }

    /// Whether the log has damage that is not repaired yet. Never blocks.
    #[must_use]
    pub fn has_known_damage(&self) -> bool {
        let Published { is_open, is_closed_by_damage, .. } = &self.context().published;
        (self.context().published.has_damage() && is_open.load(Ordering::Acquire))
            || is_closed_by_damage.load(Ordering::Acquire)
    }

    /// The log start offset and the high watermark, for statistics; `None` unless the log is open. Never blocks.
    #[must_use]
    pub fn published_bounds(&self) -> Option<[Offset; 2]> {
        let Published { is_open, log_start, high_watermark, .. } = &self.context().published;
        let bounds = || [log_start, high_watermark].map(|bound| Offset(bound.load(Ordering::Relaxed)));
        is_open.load(Ordering::Acquire).then(bounds)
    }

    pub(crate) fn lock(&self) -> PartitionGuard<'_> {
        self.state().lock()
    }

    pub(crate) fn lock_syncing(self: &Arc<Self>) -> SyncingGuard<'_> {
        self.lock_syncing_in(self.context().observers.syncs())
    }

    pub(crate) fn lock_syncing_in<'a>(self: &'a Arc<Self>, syncs: &'a dyn SyncObserver) -> SyncingGuard<'a> {
        PartitionGuard::new(self.state().lock_to_look(), self.context(), syncs, WantedSync(self, None, syncs))
    }

    /// Takes a lock that is held while this partition is written to: waiting for it may be waiting for the disk.
    ///
    /// # Errors
    /// As [`Mutex::lock`].
    pub fn lock_held_in_writes<'a, T>(&self, mutex: &'a Mutex<T>) -> LockResult<MutexGuard<'a, T>> {
        self.context().lock_held_in_writes(mutex)
    }
}

impl PartitionContext {
    pub(crate) fn lock_held_in_writes<'a, T>(&self, mutex: &'a Mutex<T>) -> LockResult<MutexGuard<'a, T>> {
        match mutex.try_lock() {
            Ok(guard) => Ok(guard),
            Err(TryLockError::Poisoned(poisoned)) => Err(poisoned),
            // The holder may be opening the log, which can read whole segments.
            Err(TryLockError::WouldBlock) if !self.published.is_open.load(Ordering::Acquire) => {
                self.while_others_continue(|| mutex.lock())
            }
            Err(TryLockError::WouldBlock) => self.waiting_for_disk(|| mutex.lock()),
        }
    }
}

/// Takes the wish for a sync from a part that borrows the state of a [`SyncingGuard`].
pub(crate) struct SyncRequest<'a> {
    urgency: &'a mut Option<SyncUrgency>,
    flushing: &'a Flushing,
}

impl SyncingGuard<'_> {
    pub(crate) fn split(&mut self) -> (&mut Inner, SyncRequest<'_>) {
        let WantedSync(partition, urgency, _) = &mut self.sync;
        (
            self.inner.as_mut().expect("held until the drop"),
            SyncRequest { urgency, flushing: partition.flushing() },
        )
    }

    pub(crate) fn want_sync(&mut self, urgency: SyncUrgency) {
        self.split().1.want(urgency);
    }
}

impl SyncRequest<'_> {
    pub(crate) fn want(&mut self, urgency: SyncUrgency) {
        *self.urgency = Some(self.urgency.map_or(urgency, |known| known.min(urgency)));
    }

    /// Determines how soon a sync is needed after the log has grown: immediately if a reply (`eager`) or a consumer waits for it,
    /// soon if many bytes have gathered, or many logs have open files for it.
    /// `unsynced` is the result of [`ReplicaCore::progressed`].
    pub(crate) fn after_growth(
        &mut self,
        core: &mut ReplicaCore,
        unsynced: Option<i64>,
        eager: bool,
        now_ms: i64,
    ) {
        let Some(unsynced) = unsynced.filter(|unsynced| *unsynced > 0) else { return };
        core.unsynced.begin_waiting(now_ms);
        let tail_bytes = core.slot.log().and_then(|log| log.tail_bytes());
        let is_catching_up = core.replica.following().is_some() && !core.replica.has_all_committed();
        self.flushing.note_append(&mut core.unsynced, tail_bytes, is_catching_up);
        let durable = core.replica.needs_disk();
        let is_much = core.unsynced.is_much();
        let is_crowded = core.slot.log().is_some_and(|log| log.is_crowded());
        let urgency = if durable && (eager || !core.waiters.commits.is_empty()) {
            SyncUrgency::Now
        } else if unsynced >= core.settings.flush_messages || (durable && is_much) || is_crowded {
            SyncUrgency::Soon
        } else if durable || core.slot.log().is_some_and(|log| log.has_unsynced_segments()) {
            // As in Kafka, which syncs closed segments of any topic.
            SyncUrgency::Later
        } else {
            return;
        };
        self.want(urgency);
    }
}

impl Drop for WantedSync<'_> {
    fn drop(&mut self) {
        if let Self(partition, Some(urgency), syncs) = *self {
            syncs.wants_flush(partition, urgency);
        }
    }
}

impl<'a, S> PartitionGuard<'a, S> {
    pub(crate) fn new(
        mut inner: MutexGuard<'a, Inner>,
        context: &'a PartitionContext,
        syncs: &'a dyn SyncObserver,
        sync: S,
    ) -> Self {
        let before = if ARE_CHECKED { Before::of(&mut inner) } else { None };
        Self { inner: Some(inner), context, before, syncs, sync }
    }
}

impl<S> Deref for PartitionGuard<'_, S> {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        self.inner.as_ref().expect("held until the drop")
    }
}

impl<S> DerefMut for PartitionGuard<'_, S> {
    fn deref_mut(&mut self) -> &mut Inner {
        self.inner.as_mut().expect("held until the drop")
    }
}

impl<S> Drop for PartitionGuard<'_, S> {
    fn drop(&mut self) {
        let Some(mut inner) = self.inner.take() else { return };
        if ARE_CHECKED && !std::thread::panicking() {
            self.context.assert_invariants(&mut inner, self.before);
        }
        let progress = inner.core.slot.log().map(|log| progress_of(log));
        inner.core.unsynced.fetched.note_progress(progress);
        self.context.published.update(&mut inner);
        let released = inner.core.waiters.take_released();
        drop(inner);
        released.wake(|followers| self.syncs.wake_followers(followers));
    }
}
