//! Drives one [`SharePartition`] for one leadership: members' fetches and acknowledgements, and those who wait for them. A task exists only
//! while its state is read or written (`storing`), or dead letters are written (`archiving`).

mod archiving;
mod storing;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use ottla_broker_clients::admission::budget::Reservation;
use ottla_broker_replicas::disks::slow::lock_held_in_reads;
use ottla_broker_replicas::partitions::reading::{LogReader, ReadPass};
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::partition::{
    AcknowledgeError, AcknowledgeType, Acknowledgement, Delivery, Demand, SharePartition,
};
use ottla_cluster::share::settings::ShareSettings;
use ottla_partition::read::{Read, ReadLimits};
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::wire::Str;
use ottla_storage::log::LogSlice;
use tokio::sync::oneshot;

use super::batches::BatchWalk;
use super::cache::Services;
use super::sessions::Member;
use crate::limits::SHARE_PARTITION_IDLE_MS;

/// Tells whether a change was stored. Its sender is dropped if this broker stops delivering the partition.
pub type Stored = oneshot::Receiver<Result<(), ErrorCode>>;

/// See the module.
pub struct Deliveries {
    pub(super) key: SharePartitionKey,
    pub(super) partition: Arc<Partition>,
    pub(super) leader_epoch: LeaderEpoch,
    services: Arc<Services>,
    /// Held while the log is read, so that members do not read the same records only to find them taken.
    reading: Mutex<()>,
    /// Taken after `reading`. Never held while the log is read, since a read may wait for the pacer.
    inner: Mutex<Inner>,
}

struct Inner {
    /// `None` until the stored state is read, and after [`Deliveries::retire`].
    machine: Option<SharePartition>,
    is_retired: bool,
    /// As of the latest request.
    settings: Arc<ShareSettings>,
    used_at_ms: i64,
    memory: Reservation,
    /// Whether `memory` covers the machine.
    may_grow: bool,
    /// Fetches that found nothing, and sessions in which it is idle.
    waiters: Vec<Weak<Waiter>>,
    storing: storing::Progress,
    archiving: archiving::Progress,
}

/// What a fetch may still take.
#[derive(Clone, Copy)]
pub struct Wanted<'a> {
    pub pass: &'a ReadPass<'a>,
    pub member: &'a Member,
    pub settings: &'a Arc<ShareSettings>,
    pub records_max: i64,
    pub is_strict: bool,
    /// The number of records, at least 1, from which a range of acquired ones ends with its batch.
    pub batch_size: i64,
    pub limits: ReadLimits,
    /// It is woken when a fetch that got nothing should try again.
    pub waiter: &'a Arc<Waiter>,
    /// It is set if records are on their way from the bucket.
    pub awaits_bucket: &'a AtomicBool,
    /// It is lowered to the time until the next delay of a record ends. Nothing wakes the waiter then.
    pub due_in_ms: &'a AtomicU64,
}

/// Records that were locked for a member, and the batches that hold them.
pub struct Acquired {
    pub deliveries: Vec<Delivery>,
    pub slice: LogSlice,
}

/// Batches of the log, from the first record that can be delivered.
struct NextBatches<'a> {
    /// It was locked after the read, and `from` is still that record.
    inner: MutexGuard<'a, Inner>,
    from: i64,
    slice: LogSlice,
    read: Read,
}

impl Deliveries {
    /// Memory with a few spans, and a place in the cache.
    pub(super) const EMPTY_BYTES: usize = 2048;

    pub(super) fn new(
        key: SharePartitionKey,
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        settings: Arc<ShareSettings>,
        memory: Reservation,
        services: Arc<Services>,
    ) -> Arc<Self> {
        let inner = Inner {
            machine: None,
            is_retired: false,
            settings,
            used_at_ms: services.now_ms(),
            memory,
            may_grow: true,
            waiters: Vec::new(),
            storing: storing::Progress::new(),
            archiving: archiving::Progress::default(),
        };
        Arc::new(Self {
            key,
            partition,
            leader_epoch,
            services,
            reading: Mutex::default(),
            inner: Mutex::new(inner),
        })
    }

    /// Whether new records have to wait for memory.
    pub fn lacks_room(&self) -> bool {
        !self.lock().may_grow
    }

    /// Locks records for a member.
    ///
    /// # Errors
    /// Those of reading the log, or the stored state.
    pub fn acquire(self: &Arc<Self>, wanted: Wanted<'_>) -> Result<Option<Acquired>, ErrorCode> {
        let Wanted { member, settings, records_max, is_strict, waiter, .. } = wanted;
        let _reading = self.lock_reading();
        let Some(NextBatches { inner, from, slice, read }) = self.read_next(wanted)? else { return Ok(None) };
        let demand = Demand { member: &member.id, records_max, is_strict, may_grow: inner.may_grow };
        // A trial on a copy of the state reads just the headers that are needed, without the lock.
        let mut trial = inner.machine.clone().expect("it has told where to read");
        drop(inner);
        let (mut walk, mut batches) = (BatchWalk::new(&slice, &read.aborted), Vec::new());
        let recorded = walk.by_ref().inspect(|batch| batches.push(batch.clone()));
        trial.acquire(demand, from, recorded, settings, self.services.now_ms());

        let Some(mut inner) = self.lock_if_next(from, wanted)? else { return Ok(None) };
        let demand = Demand { may_grow: inner.may_grow, ..demand };
        let machine = inner.machine.as_mut().expect("it has told where to read");
        let deliveries = machine.acquire(demand, from, batches, settings, self.services.now_ms());
        self.settle(&mut inner);
        drop(inner);
        match walk.bytes_of(&deliveries) {
            Ok(Some(bytes)) => {
                let deliveries = walk.divide(deliveries, wanted.batch_size);
                Ok(Some(Acquired { slice: slice.narrowed(bytes), deliveries }))
            }
            Ok(None) => {
                // There were only markers or aborted records. Others may follow.
                waiter.wake();
                Ok(None)
            }
            Err(error) => {
                tracing::warn!(partition = %self.partition.key(), %error, "cannot read batches for a share group");
                Err(ErrorCode::KafkaStorageError)
            }
        }
    }

    /// How many bytes [`Deliveries::acquire`] could choose from; `usize::MAX` if waiting would not add any. The waiter is woken if that
    /// may have changed.
    ///
    /// # Errors
    /// As [`Deliveries::acquire`].
    pub fn available_bytes(self: &Arc<Self>, wanted: Wanted<'_>) -> Result<usize, ErrorCode> {
        let _reading = self.lock_reading();
        let Some(NextBatches { mut inner, from, slice, read }) = self.read_next(wanted)? else {
            return Ok(0);
        };
        inner.add_waiter(wanted.waiter);
        self.reader(wanted.settings).watch(wanted.pass, Offset(from), read.high_watermark, wanted.waiter);
        Ok(if read.has_more { usize::MAX } else { slice.len_bytes() })
    }

    /// Registers a session's waiter if all records of the log have been delivered and none is delayed. The session then need not look
    /// at this share partition until the waiter has put it on the ready list.
    pub fn watch_idle(&self, settings: &ShareSettings, waiter: &Arc<Waiter>) -> bool {
        let (mut inner, reader) = (self.lock(), self.reader(settings));
        let is_steady = inner.may_grow && !inner.storing.is_read_wanted();
        let machine =
            inner.machine.as_ref().filter(|machine| is_steady && machine.next_due_ms(settings).is_none());
        let Some(from) = machine.and_then(|machine| machine.next_offset(settings, true)) else {
            return false;
        };
        inner.add_waiter(waiter);
        self.partition.watch_idle(reader.source, Offset(from), reader.until(), waiter).is_some()
    }

    /// Whether the leadership in which these deliveries began lasts in `epoch`. A relayed partition begins an epoch with each change of its
    /// ISR, which must not end the locks.
    pub(super) fn is_led_in(&self, epoch: LeaderEpoch) -> bool {
        epoch == self.leader_epoch || self.partition.has_led_since(self.leader_epoch)
    }

    fn reader(&self, settings: &ShareSettings) -> LogReader<'_> {
        let current = self.partition.leader().map(|led| led.epoch).filter(|epoch| self.is_led_in(*epoch));
        let (partition, source) = (&self.partition, current.unwrap_or(self.leader_epoch).into());
        LogReader { partition, source, is_read_committed: settings.is_read_committed }
    }

    /// The first record that can be delivered. If there is none, the waiter is registered.
    fn next_offset(
        self: &Arc<Self>,
        inner: &mut Inner,
        wanted: Wanted<'_>,
    ) -> Result<Option<i64>, ErrorCode> {
        let Wanted { member, settings, waiter, .. } = wanted;
        if inner.is_retired {
            waiter.wake();
            return Ok(None);
        }
        self.used(inner, settings);
        if let Some(due_in_ms) = inner.end_delays(inner.used_at_ms) {
            wanted.due_in_ms.fetch_min(due_in_ms, Ordering::Relaxed);
        }
        let is_ready = self.is_ready(inner).inspect_err(|_| inner.add_waiter(waiter))?;
        let machine = inner.machine.as_ref().filter(|_| is_ready && !member.is_gone());
        let next = machine.and_then(|machine| machine.next_offset(settings, inner.may_grow));
        if next.is_none() {
            inner.add_waiter(waiter);
        }
        Ok(next)
    }

    /// Takes the lock after a read. If `from` is no longer the first record that can be delivered, this returns
    /// `None` and wakes the fetch, which then tries again.
    fn lock_if_next(
        self: &Arc<Self>,
        from: i64,
        wanted: Wanted<'_>,
    ) -> Result<Option<MutexGuard<'_, Inner>>, ErrorCode> {
        let mut inner = self.lock();
        if self.next_offset(&mut inner, wanted)? == Some(from) {
            return Ok(Some(inner));
        }
        wanted.waiter.wake();
        Ok(None)
    }

    /// Reads from the first record that can be delivered. If there is none, the waiter is registered.
    fn read_next(self: &Arc<Self>, wanted: Wanted<'_>) -> Result<Option<NextBatches<'_>>, ErrorCode> {
        let Wanted { pass, settings, limits, waiter, .. } = wanted;
        let Some(from) = self.next_offset(&mut self.lock(), wanted)? else { return Ok(None) };
        let reader = self.reader(settings);
        let result = reader.read(pass, Offset(from), limits);
        let Some(mut inner) = self.lock_if_next(from, wanted)? else { return Ok(None) };
        let high_watermark = match result {
            Ok((_, Some(awaited))) => {
                inner.add_waiter(waiter);
                reader.watch_awaited(pass, &awaited, waiter);
                wanted.awaits_bucket.store(true, Ordering::Relaxed);
                return Ok(None);
            }
            Ok((mut read, None)) => match read.slice.take() {
                Some(slice) => return Ok(Some(NextBatches { inner, from, slice, read })),
                None => read.high_watermark,
            },
            Err(PartitionError::OffsetOutOfRange { asked, start, .. }) if asked < start => {
                inner.machine.iter_mut().for_each(|machine| machine.skip_to(start.0));
                self.settle(&mut inner);
                drop(inner);
                // The next offset is in the log now, unless its start moves again.
                return self.read_next(wanted);
            }
            // The group's offset was set beyond the end of the log.
            Err(PartitionError::OffsetOutOfRange { end, .. }) => end,
            Err(error) => return Err(error.code()),
        };
        inner.add_waiter(waiter);
        reader.watch(pass, Offset(from), high_watermark, waiter);
        Ok(None)
    }

    /// Applies acknowledgements. The member may be told when the result is stored; `None` if there is nothing to store.
    ///
    /// # Errors
    /// Nothing was applied.
    pub fn acknowledge(
        self: &Arc<Self>,
        member_id: &Str,
        acknowledgements: &[Acknowledgement],
        settings: &Arc<ShareSettings>,
    ) -> Result<Option<Stored>, AcknowledgeError> {
        let mut inner = self.lock();
        self.used(&mut inner, settings);
        let now_ms = inner.used_at_ms;
        let first = acknowledgements.first().map_or(0, |first| first.offsets.start);
        let applied = inner
            .change(|machine, settings| machine.acknowledge(member_id, acknowledgements, settings, now_ms));
        let applied = applied.unwrap_or(Err(AcknowledgeError::NotLocked(first)));
        let is_lasting = acknowledgements.iter().any(|it| it.kind != AcknowledgeType::Renew);
        let stored = applied.map(|()| is_lasting.then(|| inner.storing.next_write()));
        self.settle(&mut inner);
        stored
    }

    pub(super) fn release(self: &Arc<Self>, member_id: &Str) {
        let mut inner = self.lock();
        inner.change(|machine, settings| machine.release(member_id, settings));
        self.settle(&mut inner);
    }

    /// Does what is due. Returns the number of locks; `None` if it has retired.
    pub(super) fn sweep(self: &Arc<Self>) -> Option<u64> {
        let (mut inner, now_ms) = (self.lock(), self.services.now_ms());
        inner.change(|machine, settings| machine.expire(settings, now_ms));
        inner.storing.resume();
        self.settle(&mut inner);
        self.retry_archiving(&mut inner);
        let locked = inner.machine.as_ref().map_or(0, SharePartition::locked);
        let is_unused = now_ms - inner.used_at_ms > SHARE_PARTITION_IDLE_MS && !inner.has_waiters();
        let is_idle = inner.storing.is_idle() && inner.archiving.is_idle();
        if is_unused && locked == 0 && is_idle && inner.end_delays(now_ms).is_none() {
            inner.retire();
        }
        (!inner.is_retired).then_some(locked)
    }

    /// Gives up all locks and all that is not stored. The next fetch starts from the stored state.
    pub(super) fn retire(&self) {
        self.lock().retire();
    }

    pub(super) fn is_retired(&self) -> bool {
        self.lock().is_retired
    }

    fn used(&self, inner: &mut Inner, settings: &Arc<ShareSettings>) {
        inner.used_at_ms = self.services.now_ms();
        if inner.settings != *settings {
            inner.settings = settings.clone();
        }
    }

    /// Follows every change of the machine: counts it, and has it stored.
    fn settle(self: &Arc<Self>, inner: &mut Inner) {
        if let Some(machine) = &mut inner.machine {
            self.services.partitions.metrics.share.count(machine.take_counts());
            let may_grow = inner.memory.resize(Self::EMPTY_BYTES.max(machine.size_bytes()));
            if std::mem::replace(&mut inner.may_grow, may_grow) && !may_grow {
                self.services.note_no_room(&self.key.group_id, inner.memory.client());
            }
        }
        self.store(inner);
    }

    fn lock_reading(&self) -> MutexGuard<'_, ()> {
        lock_held_in_reads(&self.reading).expect("no code panics while it reads for a share partition")
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock_held_in_reads(&self.inner).expect("no code panics while it holds a share partition")
    }
}

impl Inner {
    /// Changes the machine, if there is one, and wakes the fetches if they would find something else than before, or at another time.
    fn change<T>(&mut self, change: impl FnOnce(&mut SharePartition, &ShareSettings) -> T) -> Option<T> {
        let machine = self.machine.as_mut()?;
        let outlook = |machine: &SharePartition| {
            (machine.next_offset(&self.settings, self.may_grow), machine.next_due_ms(&self.settings))
        };
        let before = outlook(machine);
        let result = change(machine, &self.settings);
        if outlook(machine) != before || !self.may_grow {
            self.wake();
        }
        Some(result)
    }

    /// Returns the milliseconds until the next of the remaining delays ends.
    fn end_delays(&mut self, now_ms: i64) -> Option<u64> {
        let machine = self.machine.as_mut()?;
        machine.end_delays(&self.settings, now_ms);
        machine.next_due_ms(&self.settings).map(|due_ms| due_ms.abs_diff(now_ms))
    }

    fn add_waiter(&mut self, waiter: &Arc<Waiter>) {
        if self.waiters.len() == self.waiters.capacity() {
            self.waiters.retain(|waiter| waiter.strong_count() > 0);
        }
        self.waiters.push(Arc::downgrade(waiter));
    }

    fn has_waiters(&self) -> bool {
        self.waiters.iter().any(|waiter| waiter.strong_count() > 0)
    }

    fn wake(&mut self) {
        self.waiters.drain(..).filter_map(|waiter| waiter.upgrade()).for_each(|waiter| waiter.wake());
    }

    fn retire(&mut self) {
        (self.is_retired, self.machine) = (true, None);
        self.storing.abandon();
        self.wake();
    }
}
