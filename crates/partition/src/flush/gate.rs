//! Lets one flush at a time have a partition, and holds what its scheduling needs to know without the partition's lock.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};

use ottla_storage::flusher::FlushState;
use ottla_storage::journal::{JournalLimits, WriterClass};

use crate::partition::{Partition, SyncUrgency};
use crate::unsynced::Unsynced;

#[derive(Default)]
pub(crate) struct Flushing {
    partition: Weak<Partition>,
    /// A leaf.
    gate: Mutex<Gate>,
    opened: Condvar,
    pub(super) state: FlushState,
    /// See [`Partition::set_topic_owner`].
    pub(super) topic_owner: AtomicU64,
    /// Whether this process has made sure that the directory holds the topic's id.
    pub(super) has_topic_id: AtomicBool,
    /// Whether the last flush of its segments was too large to skip the pacer. The next one is paced even if it is smaller, so that
    /// the occasional smaller flush of a heavy writer does not count as urgent.
    pub(super) was_bulk: AtomicBool,
    /// See [`Partition::note_for_flush`].
    pub(super) is_noted: AtomicBool,
    /// 0, or 1 plus the class with which the partition is in the queue of a [`crate::commit::GroupCommit`].
    queued_as: AtomicU8,
    /// Appended bytes that the group commit has not counted yet.
    new_bytes: AtomicU64,
    has_records: AtomicBool,
    /// 0 stands for `None`.
    tail_bytes: AtomicU64,
}

#[derive(Default)]
struct Gate {
    is_taken: bool,
    /// A flush has found it taken.
    is_wanted: bool,
    /// Threads that wait for it. They come before flushes that only try.
    waiting: u32,
}

impl Flushing {
    pub(crate) fn of(partition: Weak<Partition>) -> Self {
        Self { partition, ..Self::default() }
    }

    pub(super) fn partition(&self) -> Arc<Partition> {
        self.partition.upgrade().expect("the caller has the partition")
    }

    fn gate(&self) -> MutexGuard<'_, Gate> {
        self.gate.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the running flush. Nobody does that with the partition's lock or another permit.
    pub(crate) fn lock(&self) -> FlushPermit {
        let mut gate = self.gate();
        gate.waiting += 1;
        let mut gate =
            self.opened.wait_while(gate, |gate| gate.is_taken).unwrap_or_else(PoisonError::into_inner);
        gate.waiting -= 1;
        gate.is_taken = true;
        FlushPermit(self.partition())
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.gate().is_taken
    }

    /// Whether a flush of this partition with so many bytes waits for the pacer.
    pub(super) fn is_paced(&self, size_bytes: u64, limits: &JournalLimits) -> bool {
        let follows_bulk = size_bytes > limits.entry_bytes && self.was_bulk.load(Ordering::Relaxed);
        follows_bulk || size_bytes > limits.unpaced_bytes()
    }

    /// False if it is queued already.
    pub(crate) fn try_queue(&self, class: WriterClass) -> bool {
        self.queued_as.compare_exchange(0, 1 + class as u8, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    pub(crate) fn leave_queue(&self) {
        self.queued_as.store(0, Ordering::Release);
    }

    pub(crate) fn queued_as(&self) -> Option<WriterClass> {
        let queued_as = self.queued_as.load(Ordering::Acquire);
        [WriterClass::Light, WriterClass::Heavy].into_iter().find(|class| 1 + *class as u8 == queued_as)
    }

    pub(crate) fn take_new_bytes(&self) -> u64 {
        self.new_bytes.swap(0, Ordering::Relaxed)
    }

    /// Whether the last append has left more than transaction markers unsynced. A hint.
    pub(crate) fn has_records(&self) -> bool {
        self.has_records.load(Ordering::Relaxed)
    }

    /// What the last append has left unsynced, if the journal can take it. A hint.
    pub(crate) fn tail_bytes(&self) -> Option<u64> {
        Some(self.tail_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn note_append(&self, unsynced: &mut Unsynced, tail_bytes: Option<u64>) {
        self.new_bytes.fetch_add(unsynced.take_new_bytes(), Ordering::Relaxed);
        self.has_records.store(unsynced.has_records(), Ordering::Relaxed);
        self.tail_bytes.store(tail_bytes.unwrap_or(0), Ordering::Relaxed);
    }
}

/// The right to flush a partition. Once [`Partition::retire`] has had it, no flush accesses the files any more.
#[derive(Debug)]
pub(crate) struct FlushPermit(Arc<Partition>);

impl FlushPermit {
    /// `None` if somebody else has it: the partition then asks for another sync when that is over.
    pub(crate) fn try_take(partition: &Arc<Partition>) -> Option<Self> {
        let mut gate = partition.flushing().gate();
        if gate.is_taken || gate.waiting > 0 {
            gate.is_wanted = true;
            return None;
        }
        gate.is_taken = true;
        Some(Self(partition.clone()))
    }

    pub(crate) fn watch(&self) -> FlushWatch {
        FlushWatch::begin(self.0.clone())
    }
}

impl Deref for FlushPermit {
    type Target = Arc<Partition>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for FlushPermit {
    fn drop(&mut self) {
        let mut gate = self.flushing().gate();
        gate.is_taken = false;
        if gate.waiting > 0 {
            self.flushing().opened.notify_one();
        } else if std::mem::take(&mut gate.is_wanted) {
            drop(gate);
            self.context().observers.syncs().wants_flush(self, SyncUrgency::Now);
        }
    }
}

/// While it lives, the owner watches whether the partition's disk hangs.
#[derive(Debug)]
pub(crate) struct FlushWatch(Arc<Partition>);

impl FlushWatch {
    pub(super) fn begin(partition: Arc<Partition>) -> Self {
        partition.context().observers.disk().flush_begins(partition.key());
        Self(partition)
    }

    pub(super) fn note_bytes(&self, size_bytes: u64) {
        self.0.context().observers.disk().sync_begins(self.0.key(), size_bytes);
    }
}

impl Drop for FlushWatch {
    fn drop(&mut self) {
        self.0.context().observers.disk().flush_ends(self.0.key());
    }
}
