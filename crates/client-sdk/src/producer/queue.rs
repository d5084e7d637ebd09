//! The batches that wait to be sent, per partition and in order. Owns partitioning, batching, sequence numbers and the
//! order of retries; must not know connections.
//!
//! Order and exactly-once delivery: a partition's batches are sent in the order of their numbers. When one has to be
//! sent again, the partition is recovering: it sends nothing until all its batches in flight have been answered. If the
//! broker refuses a batch as out of order although no earlier one is outstanding, that batch was never written. Only
//! then does the partition get a new producer id, so that no record is written twice. A transaction fails instead.

mod stalls;
mod topic;
mod transaction;

use std::collections::VecDeque;
use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::batch::{Batch, BatchNumber, ProducerIdentity, SequenceStamp, new_builder, sequence_after};
use super::delivery::{BatchCompletion, Delivery, ProduceOutcome};
use super::meters::Meters;
use super::options::{ProducerOptions, Spread};
use super::size_limits::BATCH_OVERHEAD_BYTES;
use crate::error::Error;
use crate::metadata::Topic;
use crate::record::Record;
use crate::retry::{Backoff, LOGIN_PAUSE};
use topic::Topics;
use transaction::TransactionState;

/// Maximum size of the batches in one request, unless a single batch is larger.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// How long a partition pauses when another broker may lead it.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The queues of all partitions that this producer has sent to.
pub(super) struct Queue {
    topics: Topics,
    partitions: Vec<PartitionQueue>,
    /// Indexes in `partitions` that belonged to forgotten topics. Those queues are empty, and are reused.
    free: Vec<usize>,
    /// Wakes the sender of each broker.
    senders: HashMap<i32, Arc<Notify>>,
    /// The `socket.request.max.bytes` of the brokers for which it had to be looked up.
    pub request_limits: HashMap<i32, usize>,
    /// The producer id of partitions that have not needed a new one; `None` without idempotence.
    identity: Option<ProducerIdentity>,
    /// The current or last transaction; `None` before the first one, and without transactions.
    transaction: Option<TransactionState>,
    closed: bool,
    /// Set when a transactional producer has been fenced.
    pub fenced: Option<Error>,
    pub meters: Meters,
}

struct PartitionQueue {
    topic: Str,
    topic_id: Uuid,
    index: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    /// The batch that accepts records.
    open: Option<Batch>,
    /// Full batches and those to be sent again, by number.
    sealed: VecDeque<Batch>,
    in_flight: Vec<InFlightBatch>,
    identity: Option<ProducerIdentity>,
    /// Whether the partition has accepted a batch with this producer id. Until then the broker accepts any sequence
    /// number as the first, even that of a batch after a refused one. So batches are sent one at a time.
    is_known: bool,
    /// Whether the producer has added the partition to the transaction.
    is_added: bool,
    next_sequence: i32,
    next_number: u64,
    /// Size at which a batch is full, if the broker has refused larger ones.
    batch_bytes_max: usize,
    /// Size of the last full batch; the next one reserves as much.
    last_bytes: usize,
    recovering: bool,
    retry_at: Option<Instant>,
    /// Grows while attempts fail.
    backoff: Backoff,
    last_error: Option<Error>,
    /// When a batch was last acknowledged.
    written_at: Option<Instant>,
}

/// A batch in flight.
struct InFlightBatch {
    number: BatchNumber,
    completion: Arc<BatchCompletion>,
    created: Instant,
    /// The broker that it was sent to.
    to: i32,
}

/// The batches that a sender can send now.
#[derive(Default)]
pub(super) struct DueBatches {
    pub batches: Vec<Batch>,
    /// When to check again, unless woken before.
    pub retry_at: Option<Instant>,
}

/// What the supervisor has to look up.
#[derive(Default)]
pub(super) struct PendingLookups {
    /// Topics with partitions that have no known leader.
    pub leaders: Vec<Str>,
    /// Indexes of partitions that need a new producer id.
    pub identities: Vec<usize>,
}

/// The result of queueing a record.
pub(super) enum Enqueued {
    Done {
        delivery: Delivery,
        /// The partition can send nothing before the supervisor has looked something up, or before it is added to the
        /// transaction.
        is_blocked: bool,
    },
    /// The topic's metadata is not known yet.
    UnknownTopic,
}

impl Queue {
    pub fn new(identity: Option<ProducerIdentity>) -> Queue {
        Queue {
            topics: Topics::default(),
            partitions: Vec::new(),
            free: Vec::new(),
            senders: HashMap::new(),
            request_limits: HashMap::new(),
            identity,
            transaction: None,
            closed: false,
            fenced: None,
            meters: Meters::default(),
        }
    }

    /// Updates the partitions of a topic, and returns the leaders that have no sender yet.
    pub fn update_topic(&mut self, topic: &Topic) -> Vec<i32> {
        let known = self.topics.find_or_add(&topic.name);
        for partition in &topic.partitions {
            let place = usize::try_from(partition.index).expect("an index");
            if place == known.by_index.len() {
                let fresh = PartitionQueue::new(topic.name.clone(), partition.index, self.identity);
                let slot = self.free.pop().unwrap_or(self.partitions.len());
                match self.partitions.get_mut(slot) {
                    Some(free) => *free = fresh,
                    None => self.partitions.push(fresh),
                }
                known.by_index.push(slot);
            }
            let Some(slot) = known.by_index.get(place) else { break };
            let slot = &mut self.partitions[*slot];
            // The log of a new topic has no batches of this producer.
            slot.is_known &= slot.topic_id == topic.id;
            slot.topic_id = topic.id;
            slot.leader_epoch = partition.leader_epoch;
            slot.set_leader(partition.leader);
        }
        known.recount(topic).iter().for_each(|gone| self.partitions[*gone].set_leader(None));
        let mut missing = Vec::new();
        for slot in &known.by_index {
            let Some(leader) = self.partitions[*slot].leader else { continue };
            match self.senders.get(&leader) {
                Some(sender) => sender.notify_one(),
                None if !missing.contains(&leader) => missing.push(leader),
                None => {}
            }
        }
        missing
    }

    /// Registers a sender for a broker and returns what wakes it; `None` when there is one already.
    pub fn add_sender(&mut self, broker: i32) -> Option<Arc<Notify>> {
        let work = Arc::new(Notify::new());
        match self.senders.entry(broker) {
            Entry::Occupied(_) => None,
            Entry::Vacant(place) => Some(place.insert(work).clone()),
        }
    }

    /// Whether a batch is in flight to `broker` although another broker leads its partition by now.
    pub fn is_superseded(&self, broker: i32) -> bool {
        self.partitions.iter().any(|slot| {
            let is_led_elsewhere = slot.leader.is_some_and(|leader| leader != broker);
            is_led_elsewhere && slot.in_flight.iter().any(|sent| sent.to == broker)
        })
    }

    /// The topics that this producer has sent to.
    pub fn topics(&self) -> Vec<Str> {
        self.topics.names()
    }

    /// `None` while the topic's metadata is not known.
    ///
    /// # Errors
    /// `Closed`; the failure of the transaction.
    pub fn partitions_count(&mut self, topic: &str) -> Result<Option<i32>, Error> {
        self.check_open()?;
        Ok(self.topics.find(topic).map(|topic| topic.count()))
    }

    fn check_open(&self) -> Result<(), Error> {
        if self.closed { Err(Error::Closed("producer")) } else { self.check_transaction() }
    }

    /// Removes topics, except those with batches that wait or are in flight.
    pub fn forget(&mut self, names: &[Str]) {
        // Without a further epoch the topics have to stay.
        if self.identity.is_some_and(|identity| identity.epoch == i16::MAX) {
            return;
        }
        // With a transactional id, only the coordinator begins an epoch.
        let keeps_epoch = self.transaction.is_some();
        let is_empty = |slot: &usize| {
            let slot = &self.partitions[*slot];
            slot.is_idle() && slot.in_flight.is_empty() && !(keeps_epoch && slot.next_sequence != 0)
        };
        let mut free = Vec::new();
        for name in names {
            if self.topics.find(name).is_some_and(|topic| topic.by_index.iter().all(is_empty)) {
                free.extend(self.topics.remove(name));
            }
        }
        // The topic may still exist, and only be unknown to a broker that lags behind. Added again, it starts at sequence
        // number 0, which would be taken for a duplicate. So another epoch begins (KIP-360).
        if let Some(identity) = self.identity.as_mut().filter(|_| !free.is_empty() && !keeps_epoch) {
            identity.epoch += 1;
        }
        self.free.extend(free);
    }

    /// Adds a record to its partition's open batch.
    ///
    /// # Errors
    /// `Closed`, `NoSuchPartition`, `Encode`; the failure of the transaction.
    pub fn enqueue(
        &mut self,
        record: &Record<'_>,
        timestamp_ms: i64,
        charge: usize,
        options: &ProducerOptions,
    ) -> Result<Enqueued, Error> {
        self.check_open()?;
        let Some(topic) = self.topics.find(record.topic) else { return Ok(Enqueued::UnknownTopic) };
        let bytes = record.bytes_max();
        let partition = record.partition.or_else(|| options.partitioner.partition(record.key, topic.count()));
        let mut slot = topic.choose(partition, options.spread, &self.partitions)?;
        let is_stuck =
            |slot: usize| self.partitions[slot].leader.is_none() && topic.has_leader(&self.partitions);
        if partition.is_none()
            && options.spread == Spread::BatchByBatch
            && (!self.partitions[slot].has_room_for(bytes, options) || is_stuck(slot))
        {
            // Its batch has been sent, is full or cannot be sent. So the next batch goes to the next partition.
            self.partitions[slot].seal();
            wake(&self.senders, &self.partitions[slot]);
            topic.advance(&self.partitions);
            slot = topic.choose(None, options.spread, &self.partitions)?;
        }
        let place = &mut self.partitions[slot];
        let fresh = !place.has_room_for(bytes, options);
        if fresh {
            place.seal();
            place.open_batch(slot, options, self.transaction.is_some());
        }
        let delivery = place.append(record, timestamp_ms, charge, options)?;
        self.meters.buffered_bytes += charge;
        if fresh {
            wake(&self.senders, place);
        }
        let is_blocked =
            fresh && (self.is_blocked(slot) || self.partitions[slot].needs_adding(self.transaction.as_ref()));
        Ok(Enqueued::Done { delivery, is_blocked })
    }

    /// Takes the batches that can be sent to `broker` now, at most one per partition. Also returns expired batches.
    pub fn take(&mut self, broker: i32, urgent: bool, options: &ProducerOptions) -> (DueBatches, Vec<Batch>) {
        let now = Instant::now();
        let mut ready = DueBatches::default();
        let mut expired = Vec::new();
        let mut due = Vec::new();
        for (place, slot) in self.partitions.iter_mut().enumerate() {
            if slot.leader != Some(broker) {
                continue;
            }
            expired.extend(slot.expire(now, options.delivery_max));
            if slot.needs_adding(self.transaction.as_ref()) {
                continue;
            }
            match slot.due(now, urgent, options) {
                SendTime::Since(begun) => due.push((begun, place)),
                SendTime::At(when) => {
                    ready.retry_at = Some(ready.retry_at.map_or(when, |at| at.min(when)));
                }
                SendTime::Never => {}
            }
        }
        // Batches that have waited longest come first, or busy partitions would fill every request.
        due.sort_unstable();
        let (mut bytes, limit) = (0, self.request_limits.get(&broker));
        for (_, place) in due {
            let with_next = || {
                let slot = &self.partitions[place];
                let next = slot.sealed.front().or(slot.open.as_ref()).map_or(0, Batch::uncompressed_bytes);
                bytes + next + (ready.batches.len() + 1) * BATCH_OVERHEAD_BYTES
            };
            if bytes >= REQUEST_BYTES_MAX || bytes > 0 && limit.is_some_and(|limit| with_next() > *limit) {
                ready.retry_at = Some(now);
                break;
            }
            let batch = self.partitions[place].take(broker, options.idempotence);
            bytes += batch.uncompressed_bytes();
            ready.batches.push(batch);
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.has_sent |= !ready.batches.is_empty();
        }
        self.spread_failure(&mut expired);
        (ready, expired)
    }

    /// Completes a batch in flight, or queues it again in its old place. Returns the batch if it is complete.
    pub fn complete(
        &mut self,
        batch: Batch,
        outcome: ProduceOutcome,
    ) -> Option<(Batch, Result<super::delivery::BatchReceipt, Error>)> {
        let slot = &mut self.partitions[batch.slot];
        let sent = slot.in_flight.iter().position(|sent| sent.number == batch.number);
        let to = sent.map(|at| slot.in_flight.swap_remove(at).to);
        if slot.in_flight.is_empty() {
            slot.recovering = false;
        }
        match outcome {
            ProduceOutcome::Written(written) => {
                slot.is_known = true;
                slot.written_at = Some(Instant::now());
                slot.backoff = Backoff::default();
                Some((batch, Ok(written)))
            }
            ProduceOutcome::Retry(error) => {
                if let Some(transaction) = &mut self.transaction {
                    transaction.has_lost_answer |= error.is_without_answer();
                }
                slot.requeue(batch, to, error);
                None
            }
            ProduceOutcome::NewLeader(leader, error) => {
                slot.requeue(batch, to, error);
                // A broker that names itself is tried again after the pause, as if it had named no leader.
                if to != Some(leader) && *slot.leader.get_or_insert(leader) == leader {
                    slot.retry_at = None;
                }
                None
            }
            ProduceOutcome::Split(halves) => {
                // So that the next batches are not refused as well.
                slot.batch_bytes_max = slot.batch_bytes_max.min(batch.uncompressed_bytes() / 2);
                slot.recovering = !slot.in_flight.is_empty();
                (*halves).into_iter().for_each(|half| slot.insert_by_number(half));
                None
            }
            ProduceOutcome::Refused(error) => {
                match slot.out_of_sequence(&batch, &error, self.transaction.is_some()) {
                    true => {
                        slot.requeue(batch, to, error);
                        None
                    }
                    false => Some((batch, Err(error))),
                }
            }
        }
    }

    /// Wakes the sender if the partition has batches waiting and none in flight. Returns true when the supervisor has
    /// to look something up first.
    pub fn resume(&self, place: usize) -> bool {
        let slot = &self.partitions[place];
        if slot.is_idle() || !slot.in_flight.is_empty() {
            return false;
        }
        wake(&self.senders, slot);
        self.is_blocked(place)
    }

    /// Whether a partition lacks a leader or a producer id, which only the supervisor can look up.
    fn is_blocked(&self, place: usize) -> bool {
        let slot = &self.partitions[place];
        slot.leader.is_none() || (self.identity.is_some() && slot.identity.is_none())
    }

    /// What has to be looked up before partitions can send, and the batches that have expired while they waited for it.
    pub fn pending_lookups(
        &mut self,
        idempotence: bool,
        delivery_max: Duration,
    ) -> (PendingLookups, Vec<Batch>) {
        let mut lookups = PendingLookups::default();
        let mut expired = Vec::new();
        let now = Instant::now();
        for (place, slot) in self.partitions.iter_mut().enumerate() {
            let is_nobody = idempotence && slot.identity.is_none();
            if slot.leader.is_none() || is_nobody {
                expired.extend(slot.expire(now, delivery_max));
            }
            if slot.leader.is_none() && !slot.is_idle() && !lookups.leaders.contains(&slot.topic) {
                lookups.leaders.push(slot.topic.clone());
            }
            if is_nobody && !slot.is_idle() && slot.in_flight.is_empty() {
                lookups.identities.push(place);
            }
        }
        self.spread_failure(&mut expired);
        (lookups, expired)
    }

    /// Sets the producer id of these partitions. Their batches are numbered anew.
    pub fn set_identity(&mut self, places: &[usize], identity: ProducerIdentity) {
        for place in places {
            let slot = &mut self.partitions[*place];
            slot.set_identity(identity);
            wake(&self.senders, slot);
        }
    }

    /// Seals all open batches, and returns the completions of all batches that are not complete.
    pub fn flush(&mut self) -> Vec<Arc<BatchCompletion>> {
        let mut completions = Vec::new();
        for slot in &mut self.partitions {
            slot.seal();
            completions.extend(slot.sealed.iter().map(|batch| batch.completion.clone()));
            completions.extend(slot.in_flight.iter().map(|sent| sent.completion.clone()));
        }
        self.wake_all();
        completions
    }

    /// Refuses further records.
    pub fn close(&mut self) {
        self.closed = true;
    }

    /// Wakes all senders.
    pub fn wake_all(&self) {
        self.senders.values().for_each(|sender| sender.notify_one());
    }
}

/// Wakes the sender of a partition's leader.
fn wake(senders: &HashMap<i32, Arc<Notify>>, slot: &PartitionQueue) {
    if let Some(sender) = slot.leader.and_then(|leader| senders.get(&leader)) {
        sender.notify_one();
    }
}

/// When a partition can send its next batch.
enum SendTime {
    /// Now. The batch was created at this time.
    Since(Instant),
    At(Instant),
    /// Not before something changes.
    Never,
}

impl PartitionQueue {
    fn new(topic: Str, index: i32, identity: Option<ProducerIdentity>) -> PartitionQueue {
        PartitionQueue {
            topic,
            topic_id: Uuid::ZERO,
            index,
            leader: None,
            leader_epoch: -1,
            open: None,
            sealed: VecDeque::new(),
            in_flight: Vec::new(),
            identity,
            is_known: false,
            is_added: false,
            next_sequence: 0,
            next_number: 0,
            batch_bytes_max: usize::MAX,
            last_bytes: 0,
            recovering: false,
            retry_at: None,
            backoff: Backoff::default(),
            last_error: None,
            written_at: None,
        }
    }

    /// A new leader is sent nothing until the old one has answered for all batches in flight.
    fn set_leader(&mut self, leader: Option<i32>) {
        if leader != self.leader && !self.in_flight.is_empty() {
            self.recovering = true;
        }
        self.leader = leader;
    }

    fn set_identity(&mut self, identity: ProducerIdentity) {
        self.identity = Some(identity);
        self.is_known = false;
        self.next_sequence = 0;
        self.sealed.iter_mut().for_each(|batch| batch.stamp = None);
    }

    fn is_idle(&self) -> bool {
        self.open.is_none() && self.sealed.is_empty()
    }

    /// Whether there is an open batch with room for a record of `bytes`.
    fn has_room_for(&self, bytes: usize, options: &ProducerOptions) -> bool {
        let bytes_max = self.batch_bytes_max.min(options.batch_bytes);
        let has_room =
            |open: &Batch| open.records_count == 0 || open.uncompressed_bytes() + bytes <= bytes_max;
        self.open.as_ref().is_some_and(has_room)
    }

    fn seal(&mut self) {
        if let Some(open) = self.open.take() {
            self.last_bytes = open.uncompressed_bytes();
            self.sealed.push_back(open);
        }
    }

    fn open_batch(&mut self, slot: usize, options: &ProducerOptions, is_transactional: bool) {
        let number = BatchNumber { batch: self.next_number, first_record: 0 };
        self.next_number += 1;
        let completion = BatchCompletion::new(self.topic.clone(), self.index);
        let builder = new_builder(options.compression, is_transactional).with_room_for(self.last_bytes);
        self.open = Some(Batch::new(slot, number, completion, builder));
    }

    fn append(
        &mut self,
        record: &Record<'_>,
        timestamp_ms: i64,
        charge: usize,
        options: &ProducerOptions,
    ) -> Result<Delivery, Error> {
        let open = self.open.as_mut().expect("opened by the caller");
        let appended = open.builder().append(timestamp_ms, record.key, record.value, &record.headers);
        appended.map_err(|source| Error::Encode {
            topic: self.topic.to_string(),
            partition: self.index,
            source: Arc::new(source),
        })?;
        let index = open.records_count;
        open.records_count += 1;
        open.charged_bytes += charge;
        let delivery = Delivery { completion: open.completion.clone(), index };
        if open.uncompressed_bytes() >= options.batch_bytes.min(self.batch_bytes_max) {
            self.seal();
        }
        Ok(delivery)
    }

    fn due(&self, now: Instant, urgent: bool, options: &ProducerOptions) -> SendTime {
        let in_flight_max = if self.is_known { options.per_partition_max() } else { 1 };
        let may = self.in_flight.len() < in_flight_max
            && (!self.recovering || self.in_flight.is_empty())
            && (!options.idempotence || self.identity.is_some());
        let next = self.sealed.front().or(self.open.as_ref());
        let Some(next) = next.filter(|_| may) else { return SendTime::Never };
        if let Some(until) = self.retry_at.filter(|until| *until > now) {
            return SendTime::At(until);
        }
        let lingers = self.sealed.is_empty() && !urgent;
        let ripe = if lingers { next.created + options.linger } else { now };
        if ripe <= now { SendTime::Since(next.created) } else { SendTime::At(ripe) }
    }

    fn take(&mut self, to: i32, idempotence: bool) -> Batch {
        if self.sealed.is_empty() {
            self.seal();
        }
        let mut batch = self.sealed.pop_front().expect("something is due");
        batch.topic_id = self.topic_id;
        batch.leader_epoch = self.leader_epoch;
        if let Some(identity) = self.identity.filter(|_| idempotence && batch.stamp.is_none()) {
            batch.stamp = Some(SequenceStamp { identity, sequence: self.next_sequence });
            self.next_sequence = sequence_after(self.next_sequence, batch.records_count);
        }
        let (number, created) = (batch.number, batch.created);
        self.in_flight.push(InFlightBatch { number, completion: batch.completion.clone(), created, to });
        batch
    }

    /// Queues a batch again that was sent to a broker.
    fn requeue(&mut self, batch: Batch, to: Option<i32>, error: Error) {
        let moved = error.is_misdirected();
        if moved && self.leader == to {
            self.leader = None;
        }
        self.recovering = !self.in_flight.is_empty();
        let now = Instant::now();
        let pause = match &error {
            Error::Login { .. } => LOGIN_PAUSE,
            _ if moved => RETRY_PAUSE,
            // Batches that were in flight together fail together, which counts as one failure.
            _ if self.retry_at > Some(now) => Duration::ZERO,
            _ => self.backoff.next(),
        };
        self.retry_at = self.retry_at.max(Some(now + pause));
        self.last_error = Some(error);
        self.insert_by_number(batch);
    }

    /// Inserts a batch by its number.
    fn insert_by_number(&mut self, batch: Batch) {
        let place = self.sealed.iter().position(|other| other.number > batch.number);
        self.sealed.insert(place.unwrap_or(self.sealed.len()), batch);
    }

    /// Whether the batch can be sent again after this error: earlier batches are outstanding, or the broker has
    /// forgotten the producer id.
    fn out_of_sequence(&mut self, batch: &Batch, error: &Error, is_transactional: bool) -> bool {
        let forgotten = match error.code() {
            Some(ErrorCode::OutOfOrderSequenceNumber) => false,
            Some(ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch) => true,
            _ => return false,
        };
        let Some(stamp) = batch.stamp else { return false };
        let outstanding = self.in_flight.iter().map(|sent| sent.number);
        let waiting = self.sealed.iter().filter(|other| other.stamp.is_some()).map(|other| other.number);
        let is_first = outstanding.chain(waiting).all(|number| number > batch.number);
        // A transaction has one producer id and epoch.
        if is_first && is_transactional {
            return false;
        }
        // A first batch with sequence 0 of a new producer id would be refused forever.
        if is_first && stamp.sequence == 0 && !forgotten {
            return false;
        }
        if is_first && self.identity == Some(stamp.identity) {
            self.identity = None;
        }
        true
    }

    /// Removes batches that have waited too long, starting from the front. Batches in flight are not affected.
    fn expire(&mut self, now: Instant, delivery_max: Duration) -> Vec<Batch> {
        let mut expired = Vec::new();
        let old = |batch: &Batch| now.saturating_duration_since(batch.created) > delivery_max;
        while self.sealed.front().is_some_and(old) {
            expired.extend(self.sealed.pop_front());
        }
        if self.sealed.is_empty() && self.open.as_ref().is_some_and(old) {
            expired.extend(self.open.take());
        }
        for batch in &expired {
            batch.completion.complete(Err(self.timed_out(delivery_max)));
        }
        expired
    }
}

#[cfg(test)]
mod tests;
