//! Lets either one sync of its segments or any number of frames have a partition, and holds what its scheduling needs to know without the partition's lock.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};

use ottla_storage::journal::JournalLimits;
use ottla_storage::pacing::WriterClass;

use crate::partition::{Partition, SyncUrgency};
use crate::unsynced::Unsynced;

#[derive(Default)]
pub(crate) struct Flushing {
    partition: Weak<Partition>,
    /// A leaf.
    gate: Mutex<Gate>,
    opened: Condvar,
    /// Whether this process has made sure that the directory holds the topic's id.
    pub(super) has_topic_id: AtomicBool,
    /// Whether the last flush of its segments was too large to skip the pacer. The next one is paced even if it is smaller, so that
    /// the occasional smaller flush of a heavy writer does not count as urgent.
    pub(super) was_bulk: AtomicBool,
    /// See [`Partition::note_for_flush`].
    pub(super) is_noted: AtomicBool,
    /// 0, or 1 plus the class with which the partition is in the queue of a [`crate::commit::Committer`].
    queued_as: AtomicU8,
    /// Appended bytes that the committer has not counted yet.
    new_bytes: AtomicU64,
    has_records: AtomicBool,
    /// The size of the last append.
    append_bytes: AtomicU64,
    /// Whether it was made by a follower that lacks committed records.
    pub(super) is_catching_up: AtomicBool,
    /// 0 stands for `None`.
    tail_bytes: AtomicU64,
}

#[derive(Default)]
struct Gate {
    holders: u32,
    /// Whether the holder is the only one that it may have.
    is_exclusive: bool,
    /// The partition asks for another sync when the last holder has finished. Until then it gets no further holders.
    is_wanted: bool,
    /// Threads that wait for it. They come before flushes that only try.
    waiting: u32,
}

impl Gate {
    fn defer_if_busy(&mut self, is_exclusive: bool) -> bool {
        self.is_wanted |= self.waiting > 0 || self.holders > 0 && (self.is_exclusive || is_exclusive);
        self.is_wanted
    }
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

    /// Waits for the running flushes. Nobody does that with the partition's lock or another permit.
    pub(crate) fn lock(&self) -> FlushPermit {
        let mut gate = self.gate();
        gate.waiting += 1;
        let mut gate =
            self.opened.wait_while(gate, |gate| gate.holders > 0).unwrap_or_else(PoisonError::into_inner);
        gate.waiting -= 1;
        (gate.holders, gate.is_exclusive) = (1, true);
        FlushPermit(self.partition())
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.gate().holders > 0
    }

    /// True if no flush could take the partition now. It then asks for another sync as soon as one could.
    pub(crate) fn defer_if_busy(&self) -> bool {
        self.gate().defer_if_busy(false)
    }

    /// Whether a flush of this partition with so many bytes waits for the pacer.
    pub(crate) fn is_paced(&self, size_bytes: u64, limits: &JournalLimits) -> bool {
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

    pub(crate) fn append_bytes(&self) -> u64 {
        self.append_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_append(&self, unsynced: &mut Unsynced, tail_bytes: Option<u64>, is_catching_up: bool) {
        self.is_catching_up.store(is_catching_up, Ordering::Relaxed);
        let append_bytes = unsynced.take_new_bytes();
        self.append_bytes.store(append_bytes, Ordering::Relaxed);
        self.new_bytes.fetch_add(append_bytes, Ordering::Relaxed);
        self.has_records.store(unsynced.has_records(), Ordering::Relaxed);
        self.tail_bytes.store(tail_bytes.unwrap_or(0), Ordering::Relaxed);
    }
}

/// The right to flush a partition. Once [`Partition::retire`] has had it, no flush accesses the files any more.
#[derive(Debug)]
pub(crate) struct FlushPermit(Arc<Partition>);

impl FlushPermit {
    /// `None` if the partition is busy: it then asks for another sync when that is over. Only frames may share it.
    pub(crate) fn try_take(partition: Arc<Partition>, is_exclusive: bool) -> Option<Self> {
        let mut gate = partition.flushing().gate();
        if gate.defer_if_busy(is_exclusive) {
            return None;
        }
        (gate.holders, gate.is_exclusive) = (gate.holders + 1, is_exclusive);
        drop(gate);
        Some(Self(partition))
    }

    /// The journal has not taken the partition's tail, so it asks for a sync of its segments when its frames have ended.
    pub(super) fn decline(&self) {
        self.flushing().tail_bytes.store(0, Ordering::Relaxed);
        self.postpone();
    }

    /// The partition asks for another sync when its flushes have ended.
    pub(super) fn postpone(&self) {
        self.flushing().gate().is_wanted = true;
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
        gate.holders -= 1;
        if gate.holders > 0 {
            return;
        }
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
pub(crate) struct FlushWatch {
    partition: Arc<Partition>,
    id: u64,
}

impl FlushWatch {
    pub(super) fn begin(partition: Arc<Partition>) -> Self {
        let id = partition.context().observers.disk().flush_begins(partition.key());
        Self { partition, id }
    }

    pub(super) fn note_bytes(&self, size_bytes: u64) {
        self.partition.context().observers.disk().sync_begins(self.id, size_bytes);
    }
}

impl Drop for FlushWatch {
    fn drop(&mut self) {
        self.partition.context().observers.disk().flush_ends(self.id);
    }
}
