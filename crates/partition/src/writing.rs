//! Tracks running writes, so that disks that are slow or hang can be detected. The checks must not wait for the partition's lock,
//! which is held during a write: they would hang as well.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use ottla_storage::directory::WritePace;

use crate::context::PartitionContext;
use crate::partition::Partition;

/// Changed with the partition's lock held, so that each change is a plain store.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// How many writes have begun plus how many have ended: odd while one is running.
    count: AtomicU64,
    /// Whether the owner checks them.
    are_watched: AtomicBool,
    /// That of the log directory, once the log was opened.
    pace: OnceLock<Arc<WritePace>>,
    /// Takes its place from the log's first move on, so that other partitions need no lock for it. A leaf.
    later_pace: OnceLock<Mutex<Arc<WritePace>>>,
}

impl Writes {
    pub(crate) fn set_first_pace(&self, pace: &Arc<WritePace>) {
        self.pace.get_or_init(|| Arc::clone(pace));
    }

    pub(crate) fn replace_pace(&self, pace: Arc<WritePace>) {
        *self.later_pace.get_or_init(Mutex::default).lock().unwrap_or_else(PoisonError::into_inner) = pace;
    }

    fn with_pace<T>(&self, f: impl FnOnce(&WritePace) -> T) -> Option<T> {
        let Some(later) = self.later_pace.get() else { return self.pace.get().map(|pace| f(pace)) };
        let pace = Arc::clone(&later.lock().unwrap_or_else(PoisonError::into_inner));
        Some(f(&pace))
    }
}

impl Partition {
    /// Whether appends in the partition's log directory have been slow lately. Never blocks.
    #[must_use]
    pub fn is_on_slow_disk(&self) -> bool {
        self.context().is_on_slow_disk()
    }

    /// The number of the write to the log that is running, if there is one; each write has its own. Never blocks.
    #[must_use]
    pub fn write_under_way(&self) -> Option<u64> {
        self.context().write_under_way()
    }

    /// Has [`DiskObserver::watch_writes`] called for the next write again. False while the partition is locked: then nothing has
    /// changed, and the owner has to continue its checks. Never blocks.
    ///
    /// [`DiskObserver::watch_writes`]: crate::observers::DiskObserver::watch_writes
    #[must_use]
    pub fn forget_writes(&self) -> bool {
        let Some(_idle) = self.state().try_lock() else { return false };
        self.context().writes.are_watched.store(false, Ordering::Relaxed);
        true
    }
}

impl PartitionContext {
    pub(crate) fn is_on_slow_disk(&self) -> bool {
        self.writes.with_pace(WritePace::is_slow) == Some(true)
    }

    pub(crate) fn write_under_way(&self) -> Option<u64> {
        Some(self.writes.count.load(Ordering::Relaxed)).filter(|count| !count.is_multiple_of(2))
    }

    /// Runs `write`, so that other threads can see it is running. The caller holds the partition's lock.
    pub(crate) fn writing<T>(&self, write: impl FnOnce() -> T) -> T {
        let Writes { count, are_watched, .. } = &self.writes;
        if !are_watched.load(Ordering::Relaxed) {
            are_watched.store(true, Ordering::Relaxed);
            self.watch_writes();
        }
        let before = count.load(Ordering::Relaxed);
        count.store(before + 1, Ordering::Relaxed);
        let written = self.waiting_for_disk(|| {
            let began = Instant::now();
            let written = write();
            self.writes.with_pace(|pace| pace.note(began, Instant::now()));
            written
        });
        count.store(before + 2, Ordering::Relaxed);
        written
    }

    /// Runs `work`, which writes to the partition's disk or takes a lock that is held during such writes. If the disk is slow, it goes
    /// through [`DiskObserver::wait_for_disk`].
    ///
    /// [`DiskObserver::wait_for_disk`]: crate::observers::DiskObserver::wait_for_disk
    pub(crate) fn waiting_for_disk<T>(&self, work: impl FnOnce() -> T) -> T {
        if !self.is_on_slow_disk() {
            return work();
        }
        self.while_others_continue(work)
    }

    /// Runs `work`, which takes long, while whatever else this thread is responsible for continues.
    pub(crate) fn while_others_continue<T>(&self, work: impl FnOnce() -> T) -> T {
        let (mut work, mut done) = (Some(work), None);
        self.observers.disk().wait_for_disk(&mut || done = work.take().map(|work| work()));
        done.expect("the observer calls it once")
    }
}
