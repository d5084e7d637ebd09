//! The leader's end of a session. Of a follower's partitions, only those are read that have something new, or that the request
//! names: ten thousand idle ones cost nothing.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::Waker;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::replica::{CompactionReport, FollowerFetch, Objection, Serving};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::wire::Records;
use ottla_storage::log::LogSlice;

use super::lanes::{BOUNDS_ONLY, Lane};
use super::partitions::SessionPartitions;
use super::throttle::{Allowance, TakesTurns, Traffic, Usage};
use super::{Key, epoch_after};
use crate::read::ReadLimits;
use crate::replicate::{FollowerRead, Now, WithBatches};
use crate::tiered::LeaderTiers;
use crate::wait::ReadyList;
use crate::{Partition, PartitionError};

/// Sessions that one lane of a follower may have. The lane uses one. A delayed request may begin another, which must not end that one.
/// Each may take memory for every partition.
pub const SESSIONS_MAX: usize = 2;

/// The sessions of all followers, a limited number of each.
#[derive(Debug, Default)]
pub struct FollowerSessions {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    by_id: HashMap<i32, Arc<Session>>,
    of_lane: BTreeMap<(BrokerId, Lane), VecDeque<i32>>,
    last_id: i32,
}

/// One follower's session.
#[derive(Debug)]
struct Session {
    id: i32,
    broker: BrokerId,
    ready_list: Arc<ReadyList>,
    /// Bytes of a turn that the next answer adds to the allowance.
    granted_bytes: AtomicUsize,
    /// Taken before any partition's lock.
    state: Mutex<SessionState>,
}

#[derive(Debug, Default)]
struct SessionState {
    /// Epoch of the latest request.
    epoch: i32,
    partitions: SessionPartitions<Key, SessionPartition>,
    /// Slots whose high watermark is below the follower's offset: checked with each answer.
    behind: Vec<u32>,
    /// Whether the follower serves consumers, which it says by naming its rack. Then a new high watermark is worth an answer of its own.
    serves_consumers: bool,
    allowance: Allowance<u32>,
}

#[derive(Debug)]
struct SessionPartition {
    topic_id: Uuid,
    index: i32,
    partition: Result<Arc<Partition>, ErrorCode>,
    fetch: FollowerFetch,
    max_bytes: usize,
    /// Whether the follower has requested no records. It names the partition again after the answer, perhaps in another session.
    is_bounds_only: bool,
    /// Log start and high watermark, as last reported to the follower; `None` before the first answer in a leadership.
    told: Option<(Offset, Offset)>,
    /// The removal offset in the last answer that was read from the log.
    told_removal_offset: Option<Offset>,
    /// The report in the last request, until the follower's log is known to match.
    compaction: Option<CompactionReport>,
    is_behind: bool,
    /// Whether a follower that serves consumers is about to name the partition again. It would ignore a high watermark until then.
    awaits_request: bool,
}

impl SessionPartition {
    fn lacks_committed(&self) -> bool {
        self.partition.as_ref().is_ok_and(|partition| self.fetch.offset < partition.high_watermark())
    }
}

impl FollowerSessions {
    /// Handles a follower's request. `find` returns the partition of a topic id and index, or why it is not here.
    ///
    /// # Errors
    /// A request-level error code: the broker is not registered with this epoch, the session is unknown, or its epoch is wrong.
    pub fn handle(
        &self,
        request: &FetchRequest,
        image: &MetadataImage,
        find: impl Fn(Uuid, i32) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Result<ParkedFetch, ErrorCode> {
        let broker = BrokerId(request.replica_state.replica_id);
        if !image.is_registered(broker, request.replica_state.replica_epoch) {
            return Err(ErrorCode::StaleBrokerEpoch);
        }
        let session = match request.session_epoch {
            0 => self.start(broker, Lane::of_opening_id(request.session_id)),
            1.. => self.get(request.session_id).ok_or(ErrorCode::FetchSessionIdNotFound)?,
            _ => return Err(ErrorCode::InvalidFetchSessionEpoch),
        };
        if session.broker != broker {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        session.take(request, find)?;
        // Ends the wait of the previous request.
        session.ready_list.wake();
        let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0);
        Ok(ParkedFetch { session, epoch: request.session_epoch, bytes_max })
    }

    fn start(&self, broker: BrokerId, lane: Lane) -> Arc<Session> {
        let mut table = self.table.lock().expect("no code panics while it holds the sessions");
        let mut id = table.last_id;
        loop {
            id = if id == i32::MAX { 1 } else { id + 1 };
            if !table.by_id.contains_key(&id) {
                break;
            }
        }
        table.last_id = id;
        let state = SessionState::default();
        let session = Arc::new(Session {
            id,
            broker,
            ready_list: state.partitions.ready_list().clone(),
            granted_bytes: AtomicUsize::new(0),
            state: Mutex::new(state),
        });
        table.by_id.insert(id, session.clone());
        let ids = table.of_lane.entry((broker, lane)).or_default();
        ids.push_back(id);
        let oldest = if ids.len() > SESSIONS_MAX { ids.pop_front() } else { None };
        if let Some(oldest) = oldest {
            table.by_id.remove(&oldest);
        }
        session
    }

    fn get(&self, id: i32) -> Option<Arc<Session>> {
        self.table.lock().expect("no code panics while it holds the sessions").by_id.get(&id).cloned()
    }
}

impl Session {
    fn lock(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock().expect("no code panics while it holds a follower's session")
    }

    /// Applies the changes in a request.
    fn take(
        &self,
        request: &FetchRequest,
        find: impl Fn(Uuid, i32) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let mut inner = self.lock();
        if request.session_epoch > 0 && request.session_epoch != epoch_after(inner.epoch) {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        inner.epoch = request.session_epoch;
        inner.serves_consumers = !request.rack_id.is_empty();
        let mut left = Vec::new();
        for topic in &request.forgotten_topics_data {
            for &index in &topic.partitions {
                left.extend(inner.forget((topic.topic_id, index)));
            }
        }
        if !request.forgotten_topics_data.is_empty() {
            let SessionState { behind, partitions, .. } = &mut *inner;
            behind.retain(|number| partitions.get(*number).is_some());
        }
        for topic in &request.topics {
            for asked in &topic.partitions {
                let partition = find(topic.topic_id, asked.partition);
                inner.ask(topic.topic_id, asked, partition, follower_fetch(self.broker, request, asked));
            }
        }
        left.iter().for_each(|(partition, epoch)| partition.as_leader().handle_left(self.broker, *epoch));
        Ok(())
    }
}

impl TakesTurns for Session {
    fn grant(&self, bytes: usize) {
        self.granted_bytes.fetch_add(bytes, Ordering::AcqRel);
        self.ready_list.wake();
    }
}

fn follower_fetch(broker: BrokerId, request: &FetchRequest, asked: &FetchPartition) -> FollowerFetch {
    FollowerFetch {
        id: broker,
        broker_epoch: request.replica_state.replica_epoch,
        leader_epoch: LeaderEpoch(asked.current_leader_epoch),
        offset: Offset(asked.fetch_offset),
        last_epoch: LeaderEpoch(asked.last_fetched_epoch),
        log_start: Offset(asked.log_start_offset),
        objection: Objection::from_code(asked.objection),
    }
}

impl SessionState {
    fn ask(
        &mut self,
        topic_id: Uuid,
        asked: &FetchPartition,
        partition: Result<Arc<Partition>, ErrorCode>,
        fetch: FollowerFetch,
    ) {
        let slot = self.partitions.name((topic_id, asked.partition), || SessionPartition {
            topic_id,
            index: asked.partition,
            partition: partition.clone(),
            fetch,
            max_bytes: 0,
            is_bounds_only: false,
            told: None,
            told_removal_offset: None,
            compaction: None,
            is_behind: false,
            awaits_request: false,
        });
        let is_new = |before: &FollowerFetch| {
            (before.leader_epoch, before.broker_epoch) != (fetch.leader_epoch, fetch.broker_epoch)
        };
        slot.is_bounds_only = asked.partition_max_bytes == BOUNDS_ONLY;
        if is_new(&slot.fetch) || slot.fetch == fetch || slot.is_bounds_only {
            // A follower reports what it has on disk only after an answer to its request. In a new epoch it has had none, and if it
            // repeats a request, it has ignored the last answer. So it is answered even without news.
            slot.told = None;
        } else if let Some((_, high_watermark)) =
            slot.told.as_mut().filter(|_| slot.fetch.offset == fetch.offset)
        {
            // It ignores answers that have crossed this request. The next one repeats the high watermark, but is not sent for it.
            *high_watermark = Offset(-1);
        }
        slot.fetch = fetch;
        slot.compaction = (asked.cleaned_offset >= 0).then_some(CompactionReport {
            cleaned_to: Offset(asked.cleaned_offset),
            removal_offset: Offset(asked.removal_offset),
        });
        slot.awaits_request = false;
        slot.partition = partition;
        slot.max_bytes = usize::try_from(asked.partition_max_bytes).unwrap_or(0);
    }

    /// Removes a partition from the session. Returns it with the leader epoch in which it was fetched.
    fn forget(&mut self, key: Key) -> Option<(Arc<Partition>, LeaderEpoch)> {
        let (number, slot) = self.partitions.remove(&key)?;
        self.allowance.release(number);
        Some((slot.partition.ok()?, slot.fetch.leader_epoch))
    }

    /// Reads the held partitions whose turn it is and the queued ones, up to the size limit.
    /// Once the response has its share of records from the disk, other partitions that are catching up are
    /// left to the next one.
    fn read(&mut self, reading: &Reading<'_>) -> Answers {
        let mut answers = Answers::default();
        while answers.bytes < reading.bytes_max
            && !answers.cold.is_full
            && let Some((number, turn_bytes)) = self.allowance.next()
        {
            // No partition is twice in an answer.
            if !self.partitions.is_queued(number) {
                self.read_slot(number, Some(turn_bytes), reading, &mut answers);
            }
        }
        // Throttled partitions have a share of their own, so that they cannot starve the others.
        answers.cold = ColdRecords::default();
        let mut deferred = Vec::new();
        while answers.bytes < reading.bytes_max
            && let Some(number) = self.partitions.pop_due()
        {
            if answers.cold.is_full
                && self.partitions.get(number).is_some_and(|(_, slot)| slot.lacks_committed())
            {
                deferred.push(number);
            } else {
                self.read_slot(number, None, reading, &mut answers);
            }
        }
        deferred.into_iter().rev().for_each(|number| self.partitions.put_back(number));
        if !answers.is_urgent && self.allowance.has_next() && reading.bytes_max > 0 {
            // A partition was held just now, and the turn is not used up.
            reading.ready_list.wake();
        }
        answers
    }

    fn read_slot(
        &mut self,
        number: u32,
        turn_bytes: Option<usize>,
        reading: &Reading<'_>,
        answers: &mut Answers,
    ) {
        let Some(slot) = self.partitions.get_mut(number).filter(|slot| !slot.awaits_request) else { return };
        let partition = &slot.partition;
        let max_bytes =
            slot.max_bytes.min(reading.bytes_max - answers.bytes).min(turn_bytes.unwrap_or(usize::MAX));
        let has_turn = turn_bytes.is_some();
        let limits = ReadLimits { max_bytes, at_least_one_batch: answers.bytes == 0 || has_turn };
        let with_batches = match (slot.is_bounds_only, has_turn) {
            (true, _) => WithBatches::Never,
            (false, false) => WithBatches::UnlessThrottled,
            (false, true) => WithBatches::Always,
        };
        let read = match partition {
            Ok(partition) => partition.as_leader().serve_follower(
                &slot.fetch,
                limits,
                with_batches,
                reading.serving,
                reading.now,
            ),
            Err(code) => return answers.failed(slot, *code),
        };
        let is_matching = read.as_ref().is_ok_and(|read| read.diverging.is_none());
        if let (Ok(partition), Some(report)) = (partition, slot.compaction.take_if(|_| is_matching)) {
            partition.as_leader().handle_compaction_report(&slot.fetch, report);
        }
        let is_throttled = read.as_ref().is_ok_and(|read| read.traffic == Traffic::Throttled);
        let is_held = is_throttled && is_matching && with_batches == WithBatches::UnlessThrottled;
        if is_held {
            self.allowance.hold(number);
        } else {
            self.allowance.release(number);
        }
        match read {
            Ok(mut read) => {
                // A follower whose log diverges, or that got records, sends another request for the partition.
                let asks_again = read.diverging.is_some() || read.has_batches() || slot.is_bounds_only;
                let (serves_consumers, awaited) =
                    (self.serves_consumers || read.is_relayed, read.awaited.take());
                let (start, high_watermark) = (read.log_start_offset, read.high_watermark);
                self.allowance.spend(read.traffic, read.slice.as_ref().map_or(0, LogSlice::len_bytes), 0);
                answers.read(slot, read, serves_consumers);
                if !asks_again && let Ok(partition) = &slot.partition {
                    if is_held {
                        partition.as_leader().watch_held(start, &slot.fetch, reading.ready_list, number);
                    } else {
                        let (from, epoch) = (slot.fetch.offset, slot.fetch.leader_epoch);
                        match awaited {
                            Some(object) => object.watch(reading.ready_list, number),
                            None => partition.as_leader().watch_bounds(
                                (start, from),
                                epoch,
                                reading.ready_list,
                                number,
                            ),
                        }
                        if serves_consumers && high_watermark < from {
                            partition.watch_high_watermark(high_watermark, reading.ready_list, number);
                        }
                    }
                }
                if serves_consumers {
                    slot.awaits_request = asks_again;
                } else if !slot.is_behind {
                    slot.is_behind = true;
                    self.behind.push(number);
                }
            }
            Err(PartitionError::OffsetOutOfRange { start, end, .. }) => {
                let tiers =
                    partition.as_ref().ok().and_then(|partition| partition.as_leader().leader_tiers());
                answers.out_of_range(slot, start, tiers, end);
            }
            Err(error) => answers.failed(slot, error.code()),
        }
    }

    /// Adds the bounds that have changed since they were reported.
    fn add_news(&mut self, answers: &mut Answers) {
        self.behind.retain(|number| {
            let Some(slot) = self.partitions.get_mut(*number) else { return false };
            let Ok(partition) = &slot.partition else {
                slot.is_behind = false;
                return false;
            };
            let bounds = partition.as_leader().told_bounds();
            if let Some((start, high_watermark)) = bounds
                && bounds != slot.told
                && slot.told.is_some()
            {
                let tiers = partition.as_leader().leader_tiers();
                slot.told = bounds;
                answers.push(slot, |data| {
                    data.high_watermark = high_watermark.0;
                    tell_starts(data, start, tiers);
                });
            }
            slot.is_behind = bounds.is_some_and(|(_, high_watermark)| high_watermark < slot.fetch.offset);
            slot.is_behind
        });
    }
}

/// What all reads for one answer have in common.
struct Reading<'a> {
    ready_list: &'a Arc<ReadyList>,
    serving: Serving<'a>,
    now: Now,
    bytes_max: usize,
}

/// The parts of an answer.
#[derive(Default)]
struct Answers {
    topics: Vec<FetchableTopicResponse>,
    slices: Vec<LogSlice>,
    bytes: usize,
    /// It contains something that must not wait.
    is_urgent: bool,
    cold: ColdRecords,
}

/// The records of a response that were not in the page cache.
#[derive(Default)]
struct ColdRecords {
    bytes: usize,
    /// Whether another read of the size of the last one would exceed the limit.
    is_full: bool,
}

impl Answers {
    fn push(&mut self, slot: &SessionPartition, fill: impl FnOnce(&mut PartitionData)) {
        let mut data = PartitionData { partition_index: slot.index, ..PartitionData::default() };
        data.records = Records::Spliced(0);
        fill(&mut data);
        match self.topics.last_mut().filter(|last| last.topic_id == slot.topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => self.topics.push(FetchableTopicResponse {
                topic_id: slot.topic_id,
                partitions: vec![data],
                ..FetchableTopicResponse::default()
            }),
        }
    }

    /// Adds the result of a read, if that is worth an answer.
    fn read(&mut self, slot: &mut SessionPartition, read: FollowerRead, serves_consumers: bool) {
        let bounds = (read.log_start_offset, read.high_watermark);
        let has_news =
            slot.told.is_none_or(|told| told.0 != bounds.0 || (serves_consumers && told != bounds))
                || slot.told_removal_offset != read.removal_offset;
        if !read.has_batches() && read.diverging.is_none() && !has_news {
            return;
        }
        let (records, slice) = read.slice.map_or((Records::Spliced(0), None), LogSlice::into_records);
        self.bytes += records.size_bytes() + read.referenced_bytes;
        self.slices.extend(slice);
        if let Some(bytes_max) = read.cold_bytes_max {
            self.cold.bytes += records.size_bytes();
            self.cold.is_full = self.cold.bytes + records.size_bytes() > bytes_max;
        }
        let start_producers = read.start_producers.map(|producers| producers.encode()).unwrap_or_default();
        self.bytes += start_producers.len();
        // A follower that has to truncate its log reports what it has on disk only once it knows that the rest matches: so its next
        // request is answered even without news.
        slot.told = read.diverging.is_none().then_some(bounds);
        slot.told_removal_offset = read.removal_offset;
        self.push(slot, |data| {
            data.high_watermark = read.high_watermark.0;
            tell_starts(data, read.log_start_offset, read.tiers);
            (data.records, data.relayed_batches) = (records, read.references);
            data.removal_offset = read.removal_offset.map_or(-1, |offset| offset.0);
            data.start_producers = start_producers.into();
            if let Some(at) = read.diverging {
                data.accepted_objection = Objection::code(read.accepted_objection);
                data.diverging_epoch =
                    EpochEndOffset { epoch: at.epoch.0, end_offset: at.end.0, ..EpochEndOffset::default() };
            }
        });
        self.is_urgent = true;
    }

    fn failed(&mut self, slot: &mut SessionPartition, code: ErrorCode) {
        slot.told = None;
        self.is_urgent = true;
        self.push(slot, |data| {
            data.error_code = code.code();
            data.high_watermark = -1;
        });
    }

    fn out_of_range(
        &mut self,
        slot: &mut SessionPartition,
        start: Offset,
        tiers: Option<LeaderTiers>,
        end: Offset,
    ) {
        slot.told = None;
        self.is_urgent = true;
        self.push(slot, |data| {
            data.error_code = ErrorCode::OffsetOutOfRange.code();
            data.high_watermark = -1;
            tell_starts(data, start, tiers);
            data.leader_end_offset = end.0;
        });
    }
}

fn tell_starts(data: &mut PartitionData, log_start: Offset, tiers: Option<LeaderTiers>) {
    data.log_start_offset = log_start.0;
    if let Some(tiers) = tiers {
        (data.local_start_offset, data.uploaded_end_offset) = (tiers.local_start.0, tiers.uploaded_end.0);
    }
}

/// The answer to a follower.
#[derive(Debug)]
pub struct Answer {
    /// The message, with only a length where records are spliced in.
    pub response: FetchResponse,
    /// The records to be spliced in, in that order.
    pub slices: Vec<LogSlice>,
    /// Bytes of all records.
    pub bytes: usize,
}

/// A follower's request that is not answered yet.
#[derive(Debug)]
pub struct ParkedFetch {
    session: Arc<Session>,
    epoch: i32,
    bytes_max: usize,
}

impl ParkedFetch {
    /// The answer, if there is news, if another request has followed this one, or if the time is over.
    #[must_use]
    pub fn answer(&self, serving: Serving<'_>, now: Now, is_over: bool) -> Option<Answer> {
        let mut inner = self.session.lock();
        let mut answers = Answers::default();
        let is_superseded = inner.epoch != self.epoch;
        if !is_superseded {
            // Partitions with news are queued before the queue is read: others that always have more would keep them out.
            inner.partitions.take_ready();
            if let bytes @ 1.. = self.session.granted_bytes.swap(0, Ordering::AcqRel) {
                inner.allowance.grant(bytes);
            }
            let ready_list = &self.session.ready_list;
            answers = inner.read(&Reading { ready_list, serving, now, bytes_max: self.bytes_max });
            if !answers.is_urgent && !is_over {
                return None;
            }
            inner.add_news(&mut answers);
        }
        let response =
            FetchResponse { session_id: self.session.id, responses: answers.topics, ..Default::default() };
        Some(Answer { response, slices: answers.slices, bytes: answers.bytes })
    }

    /// What the throttle has to learn after [`ParkedFetch::answer`], if anything, and whom it grants the turn.
    #[must_use]
    pub fn take_usage(&self) -> Option<(Usage, Weak<dyn TakesTurns>)> {
        let usage = self.session.lock().allowance.take_usage()?;
        Some((usage, Arc::<Session>::downgrade(&self.session)))
    }

    /// Whether to call [`ParkedFetch::answer`] again. If not, `waker` is called when it is time.
    #[must_use]
    pub fn poll_ready(&self, waker: &Waker) -> bool {
        let is_ready = self.session.ready_list.poll_ready(waker);
        if is_ready {
            self.session.lock().partitions.take_ready();
        }
        is_ready
    }
}
