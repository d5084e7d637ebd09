//! The records that were taken from the consumer and are not finished. Decides which may run; must not know tasks or
//! clocks.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use futures_util::future::{AbortHandle, AbortRegistration};
use tokio::time::Instant;

use super::Order;
use crate::committed::OffsetAndEpoch;
use crate::consumer::ConsumerRecord;
use crate::offsets::TopicPartition;

/// About what a record takes here besides its contents.
const RECORD_OVERHEAD_BYTES: usize = 512;
const HEADER_OVERHEAD_BYTES: usize = 24;

/// Numbers the records in the order of their arrival. Offsets cannot, since they repeat after a truncation, in a topic
/// that is created again, and in the next assignment.
type Sequence = u64;

/// Records of a partition with the same lane run one after the other. It is a hash: keys that collide only wait longer.
type Lane = u64;

/// Draining partitions come first: what they do not finish by their deadline makes the group repeat the work after it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Draining,
    Normal,
}

pub(super) struct Backlog {
    order: Order,
    hasher: RandomState,
    partitions: HashMap<TopicPartition, Partition>,
    /// Records that wait for nothing but a free handler. The oldest runs first, since it holds back the commit.
    ready: BTreeMap<(Priority, Sequence), TopicPartition>,
    /// Records that pause after a failure.
    delayed: BTreeMap<(Instant, Sequence), TopicPartition>,
    next: Sequence,
    pub records: usize,
    records_max: usize,
    pub bytes: usize,
    bytes_max: usize,
    ahead_max: usize,
    /// Partitions that the consumer has to pause (true) or resume, in this order.
    pub pauses: Vec<(TopicPartition, bool)>,
}

#[derive(Default)]
struct Partition {
    unfinished: BTreeMap<Sequence, Unfinished>,
    bytes: usize,
    /// The first unfinished record and those after it, finished or not, up to `ahead_max`. Only they may run.
    window: VecDeque<Sequence>,
    /// The records after the window. They join their lanes when they enter it.
    waiting: VecDeque<Sequence>,
    /// Set while it is paused: the number of unfinished records at which it is resumed.
    resume_at: Option<usize>,
    last_of_lane: HashMap<Lane, Sequence>,
    running: HashMap<Sequence, AbortHandle>,
    /// No record from here on has ever run.
    begun_end: Sequence,
    /// Set when the partition drains: no record from here on is started. They stay, to hold back the commit.
    drain_end: Option<Sequence>,
    drain_deadline: Option<Instant>,
}

struct Unfinished {
    record: ConsumerRecord,
    lane: Option<Lane>,
    next_of_lane: Option<Sequence>,
    attempts: u32,
    /// The failed attempts that count towards `attempts_max`.
    failures: u32,
}

/// Names a running record.
#[derive(Debug)]
pub(super) struct Ticket {
    place: TopicPartition,
    sequence: Sequence,
}

/// A call of the handler that is due.
pub(super) struct Attempt {
    pub ticket: Ticket,
    pub record: ConsumerRecord,
    /// From 1 on.
    pub number: u32,
    /// The same without earlier attempts that do not count towards `attempts_max`.
    pub counted: u32,
    pub cancel: AbortRegistration,
}

impl Backlog {
    pub fn new(order: Order, records_max: usize, bytes_max: usize, ahead_max: usize) -> Backlog {
        Backlog {
            order,
            hasher: RandomState::new(),
            partitions: HashMap::new(),
            ready: BTreeMap::new(),
            delayed: BTreeMap::new(),
            next: 0,
            records: 0,
            records_max,
            bytes: 0,
            bytes_max,
            ahead_max,
            pauses: Vec::new(),
        }
    }

    pub fn has_room(&self) -> bool {
        self.records < self.records_max && self.bytes < self.bytes_max
    }

    pub fn running(&self) -> usize {
        self.partitions.values().map(|partition| partition.running.len()).sum()
    }

    pub fn push(&mut self, record: &ConsumerRecord) {
        let sequence = self.next;
        self.next += 1;
        self.records += 1;
        let bytes = charged_bytes(record);
        self.bytes += bytes;
        let lane = match self.order {
            Order::Key => record.key().map(|key| self.hasher.hash_one(key)),
            Order::Partition => Some(0),
            Order::None => None,
        };
        let place = TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
        let partition = self.partitions.entry(place.clone()).or_default();
        // A copy, since each record of a slow key would otherwise keep a whole fetch in memory.
        let record = record.detached();
        partition
            .unfinished
            .insert(sequence, Unfinished { record, lane, next_of_lane: None, attempts: 0, failures: 0 });
        partition.bytes += bytes;
        partition.waiting.push_back(sequence);
        self.advance_window(&place);
        self.pause_if_over_share(place);
    }

    fn advance_window(&mut self, place: &TopicPartition) {
        let partition = self.partitions.get_mut(place).expect("the caller has used it");
        while partition.window.front().is_some_and(|first| !partition.unfinished.contains_key(first)) {
            partition.window.pop_front();
        }
        while partition.window.len() < self.ahead_max
            && let Some(sequence) = partition.waiting.pop_front()
        {
            partition.window.push_back(sequence);
            let lane = partition.unfinished[&sequence].lane;
            if let Some(before) = lane.and_then(|lane| partition.last_of_lane.insert(lane, sequence)) {
                let before = partition.unfinished.get_mut(&before).expect("a lane ends with its last record");
                before.next_of_lane = Some(sequence);
            } else {
                self.ready.insert((partition.priority(), sequence), place.clone());
            }
        }
    }

    /// Keeps the records that wait behind one slow record from filling the buffer, which would stop all partitions. A
    /// partition may use as much as is still free. It may always use an eighth, since each pause discards a fetch.
    fn pause_if_over_share(&mut self, place: TopicPartition) {
        let partition = self.partitions.get_mut(&place).expect("the caller has used it");
        let share = |used: usize, max: usize| max.saturating_sub(used).max(max / 8);
        let is_over = partition.bytes > share(self.bytes, self.bytes_max)
            || partition.unfinished.len() > share(self.records, self.records_max);
        if is_over && !partition.waiting.is_empty() && partition.resume_at.is_none() {
            partition.resume_at = Some(partition.unfinished.len() / 2);
            self.pauses.push((place, true));
        }
    }

    /// Ends the pauses that are over, and returns when the next one is.
    pub fn end_pauses(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let first = self.delayed.first_entry()?;
            let (until, sequence) = *first.key();
            if until > now {
                return Some(until);
            }
            let place = first.remove();
            self.ready.insert((self.partitions[&place].priority(), sequence), place);
        }
    }

    /// The next attempt. Its ticket comes back by `finish`, `retry_at` or `give_up`.
    pub fn start(&mut self) -> Option<Attempt> {
        loop {
            let ((_, sequence), place) = self.ready.pop_first()?;
            let partition = self.partitions.get_mut(&place).expect("removed with its ready records");
            if partition.drain_end.is_some_and(|end| sequence >= end) {
                continue;
            }
            let (handle, cancel) = AbortHandle::new_pair();
            partition.running.insert(sequence, handle);
            partition.begun_end = partition.begun_end.max(sequence + 1);
            let unfinished = partition.unfinished.get_mut(&sequence).expect("it is ready");
            unfinished.attempts = unfinished.attempts.saturating_add(1);
            let counted = unfinished.failures + 1;
            let (record, number) = (unfinished.record.clone(), unfinished.attempts);
            return Some(Attempt { ticket: Ticket { place, sequence }, record, number, counted, cancel });
        }
    }

    /// `None` if the attempt has been cancelled: whatever it says comes too late.
    fn end_attempt(&mut self, ticket: &Ticket) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&ticket.place)?;
        partition.running.remove(&ticket.sequence).map(|_handle| partition)
    }

    pub fn finish(&mut self, ticket: Ticket) {
        let Some(partition) = self.end_attempt(&ticket) else { return };
        let finished = partition.unfinished.remove(&ticket.sequence).expect("it was running");
        let (bytes, priority, left) =
            (charged_bytes(&finished.record), partition.priority(), partition.unfinished.len());
        partition.bytes -= bytes;
        let resumes =
            partition.resume_at.take_if(|count| left <= *count && priority == Priority::Normal).is_some();
        if let Some(next) = finished.next_of_lane {
            self.ready.insert((priority, next), ticket.place.clone());
        } else if let Some(lane) = finished.lane {
            partition.last_of_lane.remove(&lane);
        }
        self.records -= 1;
        self.bytes -= bytes;
        self.advance_window(&ticket.place);
        self.pauses.extend(resumes.then_some((ticket.place, false)));
    }

    pub fn retry_at(&mut self, ticket: Ticket, until: Instant, is_counted: bool) {
        if let Some(partition) = self.end_attempt(&ticket) {
            partition.unfinished.get_mut(&ticket.sequence).expect("it was running").failures +=
                u32::from(is_counted);
            partition.give_up_if_too_late(ticket.sequence, until);
            self.delayed.insert((until, ticket.sequence), ticket.place);
        }
    }

    /// The record stays unfinished. Later ones could not be committed, and are not started.
    pub fn give_up(&mut self, ticket: &Ticket) {
        if let Some(partition) = self.end_attempt(ticket) {
            partition.drain_to(ticket.sequence);
        }
    }

    /// From now on, only the gaps below the last record that has begun are filled. Returns each partition's deadline: one
    /// that drains already keeps its first.
    pub fn drain(&mut self, places: &[TopicPartition], deadline: Instant) -> Vec<(Instant, TopicPartition)> {
        let begin = |place: &TopicPartition| {
            let partition = self.partitions.entry(place.clone()).or_default();
            partition.drain_to(partition.begun_end);
            (*partition.drain_deadline.get_or_insert(deadline), place.clone())
        };
        let deadlines = places.iter().map(begin).collect();
        for ((until, sequence), place) in &self.delayed {
            let partition = self.partitions.get_mut(place).expect("removed with its delayed records");
            partition.give_up_if_too_late(*sequence, *until);
        }
        let ready = std::mem::take(&mut self.ready).into_iter();
        self.ready = ready
            .map(|((_, sequence), place)| ((self.partitions[&place].priority(), sequence), place))
            .collect();
        deadlines
    }

    pub fn is_drained(&self, place: &TopicPartition) -> bool {
        self.partitions.get(place).is_none_or(|partition| {
            let has_no_gaps = |end| partition.unfinished.range(..end).next().is_none();
            partition.running.is_empty() && partition.drain_end.is_some_and(has_no_gaps)
        })
    }

    /// Cancels what runs, and starts nothing more. The records stay unfinished.
    pub fn cancel(&mut self, place: &TopicPartition) {
        if let Some(partition) = self.partitions.get_mut(place) {
            partition.cancel();
        }
    }

    /// Cancels and forgets partitions that are no longer assigned.
    pub fn remove(&mut self, gone: impl Fn(&TopicPartition) -> bool) {
        for (_, mut partition) in self.partitions.extract_if(|place, _| gone(place)) {
            partition.cancel();
            self.records -= partition.unfinished.len();
            self.bytes -= partition.bytes;
        }
        self.ready.retain(|_, place| !gone(place));
        self.pauses.retain(|(place, _)| !gone(place));
        self.delayed.retain(|_, place| !gone(place));
    }

    /// What may be committed, if the consumer has returned all records below `position`.
    pub fn finished_up_to(&self, place: &TopicPartition, position: OffsetAndEpoch) -> OffsetAndEpoch {
        let unfinished = self.partitions.get(place).into_iter().flat_map(|it| it.unfinished.values());
        match unfinished.map(|it| &it.record).min_by_key(|record| record.offset()) {
            Some(first) if first.offset() < position.offset => {
                OffsetAndEpoch { offset: first.offset(), leader_epoch: first.leader_epoch() }
            }
            _ => position,
        }
    }
}

impl Partition {
    fn priority(&self) -> Priority {
        if self.drain_end.is_some() { Priority::Draining } else { Priority::Normal }
    }

    fn drain_to(&mut self, end: Sequence) {
        self.drain_end = Some(self.drain_end.map_or(end, |before| before.min(end)));
    }

    /// Draining does not wait for a retry that is due after its deadline.
    fn give_up_if_too_late(&mut self, sequence: Sequence, retry_at: Instant) {
        if self.drain_deadline.is_some_and(|deadline| deadline <= retry_at) {
            self.drain_to(sequence);
        }
    }

    fn cancel(&mut self) {
        self.drain_to(0);
        self.running.drain().for_each(|(_, attempt)| attempt.abort());
    }
}

fn charged_bytes(record: &ConsumerRecord) -> usize {
    RECORD_OVERHEAD_BYTES + record.headers().len() * HEADER_OVERHEAD_BYTES + record.content_bytes()
}

#[cfg(test)]
mod tests;
