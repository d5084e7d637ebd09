//! The follower's end of a session: what to request from one leader, and what happens with its answers. Idle partitions are not mentioned.
//! A follower has one session for each of its [lanes](super::lanes) to a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::replica::{EpochEnd, Fetched, Objection};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData, ReplicaState,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::wire::{Records, Str};
use ottla_storage::producers::ProducerStates;

use super::lanes::{BOUNDS_ONLY, Lane, LaneCommand, LaneEvent, LaneLoad, Lender, Loan, Placement};
use super::throttle::{Allowance, Traffic, Usage};
use super::{Key, epoch_after};
use crate::follow::{FetchEffect, FetchPosition, FetchedData};
use crate::observers::SyncObserver;
use crate::replicate::Now;
use crate::tiered::LeaderTiers;
use crate::{Partition, PartitionError, PartitionKey};

/// Requests in flight: the one that is parked, and one that ends its wait.
const REQUESTS_MAX: usize = 2;
/// The first pause after an error is the longest one divided by this.
const PAUSE_STEPS: i64 = 20;

/// Limits for all fetches of a follower.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// How long a leader may wait for records, in ms.
    pub wait_ms_max: i32,
    /// Bytes of an answer; one batch may be larger.
    pub response_bytes_max: i32,
    /// Bytes of one partition in it; one batch may be larger.
    pub partition_bytes_max: i32,
    /// The longest pause after an error, in ms; the first is a twentieth of it.
    pub pause_ms_max: i64,
}

impl FetchLimits {
    /// How long to wait after `failures` errors in a row, in ms.
    #[must_use]
    pub fn pause_ms(&self, failures: u32) -> i64 {
        let first_ms = (self.pause_ms_max / PAUSE_STEPS).max(1);
        first_ms.saturating_mul(1 << failures.saturating_sub(1).min(8)).min(self.pause_ms_max.max(1))
    }
}

/// Something in an answer that an operator may want to know.
#[derive(Debug)]
pub enum Notice<'a> {
    /// The leader does not serve a partition, not yet or no longer.
    Refused(&'a PartitionKey, Option<ErrorCode>),
    /// The log was truncated; see [`FetchEffect::Truncated`].
    Truncated {
        /// The partition.
        partition: &'a PartitionKey,
        /// End of its log.
        end: Offset,
        /// Committed records that were lost, as first offset and end.
        lost: Option<(Offset, Offset)>,
    },
    /// A partition cannot follow for now. Reported once until it can again.
    Failing(&'a PartitionKey, &'a PartitionError),
}

/// The session of one lane to a leader. That of the main lane has all partitions that follow this leader, including those that it has lent.
pub struct FollowerSession {
    leader: BrokerId,
    limits: FetchLimits,
    /// See [`FollowerSession::serve_consumers`]; empty if this broker does not.
    rack: Str,
    followed: BTreeMap<Key, FollowedPartition>,
    /// Partitions to be named in the next request.
    changed: BTreeSet<Key>,
    /// Partitions that are led by others, or by nobody, according to the metadata. The next request removes them from the session.
    forgotten: BTreeSet<Key>,
    /// Partitions that have no replica here any more, and when to tell the leader, by the steady clock.
    given_up: BTreeSet<(i64, Key)>,
    /// Partitions to be requested again, and when, by the steady clock.
    later: BTreeSet<(i64, Key)>,
    /// The session's id; 0 until the leader has assigned one.
    id: i32,
    /// Session epoch of the next request.
    epoch: i32,
    /// The epoch of this broker's registration in the last request.
    broker_epoch: i64,
    /// Requests so far, over all connections.
    requests: u64,
    allowance: Allowance<Key>,
    lane: Lane,
    load: LaneLoad,
    /// Only the main lane lends.
    lender: Lender,
    /// Messages to the main lane.
    events: Vec<LaneEvent>,
    /// Whether the main lane has closed this one.
    is_closed: bool,
    /// The partition that has received the last records.
    last_appended: Option<Key>,
    /// Whether the last request has allowed no records; see [`FollowerSession::must_pause`].
    is_paused: bool,
}

struct FollowedPartition {
    partition: Arc<Partition>,
    /// What was last requested, and the number of that request.
    asked: Option<(FetchPosition, u64)>,
    /// What is on disk here has been reported since the partition was requested anew. The leader accepts that only once it has seen
    /// that the logs match.
    is_reported: bool,
    /// The leader has deleted records, and did not know when it answered that they are deleted here, too.
    is_start_due: bool,
    failures: u32,
    /// The high watermark in the last answer on this connection.
    leaders_high_watermark: Option<Offset>,
    /// Bytes of a turn that are set aside for the answer.
    reserved_bytes: usize,
    /// Whether the last request was for the bounds of the log only.
    is_bounds_only: bool,
    /// Set while it waits for a sync: its time in [`FollowerSession::later`].
    paused_until_ms: Option<i64>,
    placement: Placement,
    /// Set in all lanes but the main one.
    loan: Option<Loan>,
}

impl FollowedPartition {
    fn new(partition: Arc<Partition>) -> Self {
        Self {
            partition,
            asked: None,
            is_reported: false,
            is_start_due: false,
            failures: 0,
            leaders_high_watermark: None,
            reserved_bytes: 0,
            is_bounds_only: false,
            paused_until_ms: None,
            placement: Placement::default(),
            loan: None,
        }
    }

    /// A partition that comes from another lane, where the leader may have told it of a new log start.
    fn moved(partition: Arc<Partition>, placement: Placement) -> Self {
        Self { is_start_due: true, placement, ..Self::new(partition) }
    }

    /// Whether to tell the leader, by another request, that what it has deleted is deleted here, too: that is on disk now, and was
    /// not at the last request. DeleteRecords waits for this, and a leader learns a follower's log start only from fetches. So the request
    /// is sent even without new records, and even if retention has raised the start long ago.
    fn has_new_start(&self) -> bool {
        self.is_start_due && self.has_start_moved()
    }

    /// Whether the log was compacted further than the last request said.
    fn is_compacted_further(&self) -> bool {
        let told = self.asked.and_then(|(asked, _)| asked.compaction);
        told.is_some_and(|told| {
            self.partition
                .as_follower()
                .compaction_report()
                .is_some_and(|now| now.cleaned_to > told.cleaned_to)
        })
    }

    fn has_start_moved(&self) -> bool {
        let told = self.asked.map(|(asked, _)| asked.log_start_offset);
        told.is_some() && self.partition.as_follower().durable_start() > told
    }
}

impl FollowerSession {
    /// The session of a main lane, without partitions.
    #[must_use]
    pub fn new(leader: BrokerId, limits: FetchLimits) -> Self {
        Self {
            leader,
            limits,
            rack: Str::default(),
            followed: BTreeMap::new(),
            changed: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            given_up: BTreeSet::new(),
            later: BTreeSet::new(),
            id: 0,
            epoch: 0,
            broker_epoch: -1,
            requests: 0,
            allowance: Allowance::default(),
            lane: Lane::Main,
            load: LaneLoad::default(),
            lender: Lender::default(),
            events: Vec::new(),
            is_closed: false,
            last_appended: None,
            is_paused: false,
        }
    }

    /// The session of another lane to the same leader, for [`LaneCommand::Open`].
    #[must_use]
    pub fn open_lane(&self, lane: Lane, now: Now) -> Self {
        let mut session = Self { lane, rack: self.rack.clone(), ..Self::new(self.leader, self.limits) };
        session.load.note_needed(now.steady_ms);
        session
    }

    /// Lets the main lane use the catch-up lane and this many bulk lanes from now on. The leader must support lanes.
    /// With `None`, it lends no further partitions.
    pub fn allow_lanes(&mut self, bulk_lanes: Option<u8>) {
        self.lender.allow(bulk_lanes);
    }

    /// The messages of the main lane to the others. Any call that changes the session may add some.
    pub fn take_commands(&mut self) -> Vec<(Lane, LaneCommand)> {
        self.lender.take_commands()
    }

    /// The messages of this lane to the main one. Any call that changes the session may add some.
    pub fn take_events(&mut self) -> Vec<LaneEvent> {
        std::mem::take(&mut self.events)
    }

    /// Handles a message from the main lane.
    pub fn handle_command(&mut self, command: LaneCommand, now: Now) {
        match command {
            LaneCommand::Open => {}
            LaneCommand::Lend(loan, partition) => {
                let entry = FollowedPartition::moved(partition, Placement::borrowed(now.steady_ms));
                self.insert(loan.key, FollowedPartition { loan: Some(loan), ..entry });
                self.load.note_needed(now.steady_ms);
            }
            LaneCommand::Recall(loan) => self.give_back(loan, None),
            LaneCommand::Leave(key) => {
                self.remove(key);
                self.forgotten.insert(key);
            }
            LaneCommand::Synced(key) => self.synced(key),
            LaneCommand::Close => self.is_closed = true,
        }
    }

    /// Handles a message from another lane.
    pub fn handle_event(&mut self, lane: Lane, event: LaneEvent, now: Now) {
        for (key, reached) in self.lender.handle(lane, event, now.steady_ms) {
            let Some(entry) = self.followed.get_mut(&key) else { continue };
            let placement = reached.map(|_| Placement::settled(now.steady_ms)).unwrap_or_default();
            *entry = FollowedPartition::moved(entry.partition.clone(), placement);
            entry.leaders_high_watermark = reached;
            self.changed.insert(key);
        }
    }

    /// Whether the driver has to end this lane, and then send [`LaneEvent::Ended`]. Never for the main lane.
    #[must_use]
    pub fn is_over(&self, now: Now) -> bool {
        self.is_closed || self.ends_at_ms().is_some_and(|at_ms| at_ms <= now.steady_ms)
    }

    fn ends_at_ms(&self) -> Option<i64> {
        match self.lane {
            Lane::Main => None,
            // Its partitions may wait long for a throttle.
            Lane::CatchUp if !self.is_empty() => None,
            Lane::CatchUp | Lane::Bulk(_) => Some(self.load.needed_until_ms()),
        }
    }

    /// Tells the leader with each request that this broker serves the consumers of `rack` (KIP-392). A leader sends none to a follower
    /// that does not say so.
    pub fn serve_consumers(&mut self, rack: &str) {
        self.rack = rack.into();
    }

    /// The connection has failed: consumers have to read elsewhere until the leader answers again. Without the main lane, the
    /// others could not report what is on disk, so they are closed.
    pub fn handle_leader_lost(&mut self) {
        self.lender.close_all();
        self.followed.values().for_each(|entry| entry.partition.as_follower().handle_leader_lost());
    }

    /// Fetches this partition from now on, or starts over with it.
    pub fn follow(&mut self, partition: Arc<Partition>) {
        let key = (partition.key().topic_id, partition.key().index);
        self.lender.recall(key);
        self.insert(key, FollowedPartition::new(partition));
    }

    fn insert(&mut self, key: Key, entry: FollowedPartition) {
        self.forgotten.remove(&key);
        self.given_up.retain(|(_, gone)| *gone != key);
        self.changed.insert(key);
        self.followed.insert(key, entry);
    }

    /// Returns whether the session had the partition.
    fn remove(&mut self, key: Key) -> bool {
        self.allowance.release(key);
        self.changed.remove(&key);
        self.followed.remove(&key).is_some()
    }

    fn give_back(&mut self, loan: Loan, reached: Option<Offset>) {
        self.remove(loan.key);
        self.events.push(LaneEvent::Returned(loan, reached));
    }

    /// A sync or a compaction of the partition has ended. If its log has a new start, or is compacted further, another request has to
    /// tell the leader.
    pub fn synced(&mut self, key: Key) {
        self.lender.synced(key);
        let Some(entry) = self.followed.get_mut(&key) else { return };
        if entry.paused_until_ms.take().is_some_and(|until_ms| self.later.remove(&(until_ms, key))) {
            self.changed.insert(key);
        }
        // The leader must not send consumers here for what only this replica's retention has deleted.
        if entry.has_new_start()
            || entry.is_compacted_further()
            || (!self.rack.is_empty() && entry.has_start_moved())
        {
            self.changed.insert(key);
        }
    }

    /// Stops fetching a partition because another broker leads it, or nobody. The next request reports this to the leader, which
    /// may not know it yet.
    pub fn leave(&mut self, key: Key) {
        self.lender.leave(key);
        if self.remove(key) {
            self.forgotten.insert(key);
        }
    }

    /// Stops fetching a partition that has no replica here any more. Its leader may stay the leader, and if it was notified before
    /// it has read the new metadata, it would refuse clients. So it is notified after the longest pause, or only notices the
    /// silence if nothing else is followed.
    pub fn give_up(&mut self, key: Key, now: Now) {
        self.lender.give_up(key);
        if self.remove(key) {
            self.given_up.insert((now.steady_ms + self.limits.pause_ms_max, key));
        }
    }

    /// Whether no partition follows the leader any more.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.followed.is_empty()
    }

    /// Whether the leader has yet to be notified that partitions have left it.
    #[must_use]
    pub fn has_left(&self) -> bool {
        !self.forgotten.is_empty()
    }

    /// Starts over, for a new connection or without one: everything has to be requested again.
    pub fn begin(&mut self) {
        (self.id, self.epoch) = (0, 0);
        // Reports of lent partitions may have been lost with the connection.
        self.lender.close_all();
        self.ask_anew();
        self.forgotten.clear();
        self.given_up.clear();
        self.later.clear();
    }

    fn ask_anew(&mut self) {
        self.changed.extend(self.followed.keys());
        for entry in self.followed.values_mut() {
            // An answer to an earlier request does not show what the leader knows now.
            (entry.asked, entry.is_reported, entry.leaders_high_watermark) = (None, false, None);
        }
    }

    /// When there is something to request again, to report, or the lane may be over, by the steady clock.
    #[must_use]
    pub fn due_ms(&self) -> Option<i64> {
        let firsts = [&self.later, &self.given_up].into_iter().filter_map(|due| due.first());
        firsts.map(|(due_ms, _)| *due_ms).chain(self.ends_at_ms()).min()
    }

    fn take_due(&mut self, now_ms: i64) {
        while let Some(key) = pop_due(&mut self.later, now_ms) {
            self.changed.insert(key);
        }
        while let Some(key) = pop_due(&mut self.given_up, now_ms) {
            self.forgotten.insert(key);
        }
    }

    /// The next request and its number, if there is something to say or no answer is awaited. `under_way` is the number of requests
    /// in flight; `me` and `broker_epoch` identify this broker.
    pub fn next_request(
        &mut self,
        me: BrokerId,
        broker_epoch: i64,
        under_way: usize,
        now: Now,
    ) -> Option<(u64, FetchRequest)> {
        self.take_due(now.steady_ms);
        if self.broker_epoch != broker_epoch {
            // For the leader, a broker that has registered again is a new one, and it knows nothing of that one's disk.
            self.broker_epoch = broker_epoch;
            self.ask_anew();
        }
        let has_news = !self.changed.is_empty()
            || !self.forgotten.is_empty()
            || self.allowance.has_next()
            || (self.is_paused && !self.must_pause());
        // A session without an id can have only one request at a time.
        let requests_max = if self.id == 0 { 1 } else { REQUESTS_MAX };
        if under_way >= requests_max || !(has_news || under_way == 0) {
            return None;
        }
        let topics = self.questions(now);
        if self.epoch == 0 && topics.is_empty() {
            return None;
        }
        let forgotten = std::mem::take(&mut self.forgotten).into_iter().map(|(topic_id, index)| {
            ForgottenTopic { topic_id, partitions: vec![index], ..ForgottenTopic::default() }
        });
        self.is_paused = self.must_pause();
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: me.0,
                replica_epoch: broker_epoch,
                ..ReplicaState::default()
            },
            max_wait_ms: self.limits.wait_ms_max,
            min_bytes: 1,
            max_bytes: if self.is_paused { 0 } else { self.limits.response_bytes_max },
            session_id: if self.epoch == 0 { self.lane.opening_id() } else { self.id },
            session_epoch: self.epoch,
            topics,
            forgotten_topics_data: forgotten.collect(),
            rack_id: self.rack.clone(),
            ..FetchRequest::default()
        };
        let number = self.requests;
        self.requests += 1;
        self.epoch = epoch_after(self.epoch);
        Some((number, request))
    }

    /// Whether the whole lane waits for a sync. It would not suffice to pause single partitions that catch up: each of the others would
    /// still get the records that it has requested.
    fn must_pause(&self) -> bool {
        let last = self.last_appended.filter(|_| self.lane == Lane::CatchUp);
        last.and_then(|key| self.followed.get(&key))
            .is_some_and(|it| it.partition.as_follower().is_backlogged())
    }

    fn questions(&mut self, now: Now) -> Vec<FetchTopic> {
        let mut topics = Vec::new();
        for key in std::mem::take(&mut self.changed) {
            self.ask(key, None, now, &mut topics);
        }
        while let Some((key, turn_bytes)) = self.allowance.next() {
            self.ask(key, Some(turn_bytes), now, &mut topics);
        }
        topics
    }

    /// Adds a partition to a request, or holds it if it is throttled and has no turn. Then the leader sends nothing, since it waits for the
    /// next request after each answer with records.
    fn ask(&mut self, key: Key, turn_bytes: Option<usize>, now: Now, topics: &mut Vec<FetchTopic>) {
        let Some(entry) = self.followed.get(&key).filter(|_| !self.lender.is_lent(key)) else { return };
        let mut position = match entry.partition.as_follower().fetch_position(now.wall_ms) {
            Ok(Some(position)) if position.leader == self.leader => position,
            // It follows another leader by now, and will soon be removed from this session.
            Ok(_) => return,
            // It is offline. This was reported where the log was opened or written to.
            Err(PartitionError::Failed(_)) => {
                self.followed.remove(&key);
                return;
            }
            // There is no room yet to open it, or it waits for its repair.
            Err(_) => {
                self.later.insert((now.steady_ms + self.limits.pause_ms_max, key));
                return;
            }
        };
        if !self.keeps(key, &position, now) {
            return;
        }
        let Some(entry) = self.followed.get_mut(&key) else { return };
        if entry.partition.as_follower().is_backlogged() {
            let until_ms = now.steady_ms + self.limits.pause_ms(1);
            (entry.asked, entry.paused_until_ms) = (None, Some(until_ms));
            self.later.insert((until_ms, key));
            return;
        }
        // If it has to catch up, not even its first records may hold up this lane.
        entry.is_bounds_only = !position.is_in_sync
            && entry.leaders_high_watermark.is_none()
            && self.lender.may_use(Lane::CatchUp, now.steady_ms);
        // The leader may count it as in sync before the metadata here says so.
        if position.traffic == Traffic::Throttled
            && entry.leaders_high_watermark.is_some_and(|told| told <= position.offset)
        {
            position.traffic = Traffic::Counted;
        }
        let mut partition_max_bytes = self.limits.partition_bytes_max;
        match (position.traffic, turn_bytes) {
            _ if entry.is_bounds_only => {
                partition_max_bytes = BOUNDS_ONLY;
                self.allowance.release(key);
            }
            (Traffic::Free | Traffic::Counted, _) => self.allowance.release(key),
            (Traffic::Throttled, Some(turn_bytes)) => {
                partition_max_bytes = partition_max_bytes.min(i32::try_from(turn_bytes).unwrap_or(i32::MAX));
                entry.reserved_bytes = usize::try_from(partition_max_bytes).unwrap_or(0);
                self.allowance.reserve(entry.reserved_bytes);
            }
            (Traffic::Throttled, None) => {
                entry.asked = None;
                return self.allowance.hold(key);
            }
        }
        entry.asked = Some((position, self.requests));
        let partition = FetchPartition {
            partition: key.1,
            current_leader_epoch: position.leader_epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start_offset.0,
            partition_max_bytes,
            objection: Objection::code(position.objection),
            cleaned_offset: position.compaction.map_or(-1, |report| report.cleaned_to.0),
            removal_offset: position.compaction.map_or(-1, |report| report.removal_offset.0),
            ..FetchPartition::default()
        };
        match topics.last_mut().filter(|last| last.topic_id == key.0) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: key.0,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }

    /// Moves a partition to another lane if it belongs there. Returns whether this lane may request it at `position`.
    fn keeps(&mut self, key: Key, position: &FetchPosition, now: Now) -> bool {
        let Some(entry) = self.followed.get_mut(&key) else { return false };
        let is_behind = entry.leaders_high_watermark.map(|told| position.offset < told);
        match entry.loan {
            // The main lane is about to recall it.
            Some(loan) if loan.leader_epoch != position.leader_epoch => false,
            Some(loan) if entry.placement.is_returned(self.lane, is_behind, now.steady_ms) => {
                let reached = entry.leaders_high_watermark.filter(|_| is_behind == Some(false));
                self.give_back(loan, reached);
                false
            }
            Some(_) => true,
            // The main lane needs a session of its own for its reports, and only a request for some partition begins one.
            None if self.epoch == 0 => true,
            None => {
                let wanted = entry.placement.wanted(&self.lender, is_behind == Some(true), now.steady_ms);
                let lend =
                    |lane| self.lender.lend(lane, &entry.partition, position.leader_epoch, now.steady_ms);
                let is_lent = wanted.is_some_and(lend);
                if is_lent {
                    entry.asked = None;
                    self.allowance.release(key);
                }
                !is_lent
            }
        }
    }

    /// A turn has come that [`FollowerSession::take_usage`] has asked for.
    pub fn grant(&mut self, bytes: usize) {
        self.allowance.grant(bytes);
    }

    /// What the throttle has to learn after a request or an answer, if anything.
    pub fn take_usage(&mut self) -> Option<Usage> {
        self.allowance.take_usage()
    }

    /// Applies the answer to the request with that number.
    ///
    /// # Errors
    /// The leader refuses the whole fetch: a new session has to begin.
    pub fn handle(
        &mut self,
        syncs: &dyn SyncObserver,
        number: u64,
        response: &FetchResponse,
        now: Now,
        notice: &mut dyn FnMut(Notice<'_>),
    ) -> Result<(), Option<ErrorCode>> {
        if response.error_code != 0 {
            return Err(ErrorCode::from_code(response.error_code));
        }
        self.id = response.session_id;
        for topic in &response.responses {
            for data in &topic.partitions {
                self.take(syncs, number, (topic.topic_id, data.partition_index), data, now, notice);
            }
        }
        Ok(())
    }

    /// Applies one partition's part of an answer, unless a later request has asked for the partition again: then the later answer counts.
    fn take(
        &mut self,
        syncs: &dyn SyncObserver,
        number: u64,
        key: Key,
        data: &PartitionData,
        now: Now,
        notice: &mut dyn FnMut(Notice<'_>),
    ) {
        let Some(entry) = self.followed.get_mut(&key) else { return };
        let Some((asked, _)) = entry.asked.filter(|(_, asked_in)| *asked_in <= number) else { return };
        if !data.relayed_batches.is_empty() {
            // The driver lacks their object. The leader answers a repeated request with the batches themselves.
            self.changed.insert(key);
            return;
        }
        let (bytes, high_watermark) = (records_of(data).len(), Offset(data.high_watermark));
        entry.leaders_high_watermark = (data.error_code == 0).then_some(high_watermark);
        if entry.is_bounds_only && bytes == 0 && data.error_code == 0 && asked.offset < high_watermark {
            // The log changes only with the next answer, whose first batch may show that the leader has other records.
            self.changed.insert(key);
            return;
        }
        // Otherwise the leader throttles, too, and the records come with a later answer.
        if bytes > 0 || high_watermark <= asked.offset {
            self.allowance.spend(asked.traffic, bytes, std::mem::take(&mut entry.reserved_bytes));
        }
        let followed = match answered(&entry.partition, syncs, &asked, data, now.wall_ms) {
            Ok(followed) => followed,
            // The leader does not know of its leadership yet, or this broker does not know of the next one.
            Err(code) => {
                notice(Notice::Refused(entry.partition.key(), code));
                entry.partition.as_follower().handle_leader_lost();
                return self.ask_later(key, now);
            }
        };
        entry.is_start_due = data.log_start_offset > asked.log_start_offset.0;
        if matches!(followed, Ok(FetchEffect::Appended { .. })) && !entry.is_reported {
            entry.is_reported = true;
            entry.partition.as_follower().report_again();
        }
        match followed {
            // No whole batch came, or the answer is out of date. The leader does not mention the partition again before the next
            // request for it.
            Ok(FetchEffect::Appended { bytes: 0, .. }) if !records_of(data).is_empty() => {
                self.ask_later(key, now)
            }
            Ok(FetchEffect::Dropped) => self.ask_later(key, now),
            Ok(FetchEffect::Appended { bytes: 0, .. }) => {
                entry.failures = 0;
                let has_caught_up = self.lane == Lane::CatchUp && high_watermark <= asked.offset;
                if entry.is_bounds_only || has_caught_up || entry.has_new_start() {
                    self.changed.insert(key);
                } else if entry.is_start_due {
                    // The leader is told after the next sync. If that does not make the new start durable, the partition is
                    // requested again after a pause, and the answer causes another sync.
                    self.later.insert((now.steady_ms + self.limits.pause_ms_max, key));
                }
            }
            Ok(FetchEffect::Appended { bytes, .. }) => {
                entry.failures = 0;
                self.load.note_records(self.lane, &mut entry.placement, bytes, now.steady_ms);
                self.last_appended = Some(key);
                self.changed.insert(key);
            }
            Ok(FetchEffect::Truncated { end, lost }) => {
                notice(Notice::Truncated { partition: entry.partition.key(), end, lost });
                self.changed.insert(key);
            }
            // The partition is offline. This was reported where the error was found.
            Err(PartitionError::Failed(_)) => {
                self.followed.remove(&key);
            }
            Err(error) => {
                if entry.failures == 0 {
                    notice(Notice::Failing(entry.partition.key(), &error));
                }
                self.ask_later(key, now);
            }
        }
    }

    fn ask_later(&mut self, key: Key, now: Now) {
        let Some(entry) = self.followed.get_mut(&key) else { return };
        entry.failures += 1;
        entry.asked = None;
        self.later.insert((now.steady_ms + self.limits.pause_ms(entry.failures), key));
    }
}

fn pop_due(keys: &mut BTreeSet<(i64, Key)>, now_ms: i64) -> Option<Key> {
    if keys.first()?.0 > now_ms {
        return None;
    }
    keys.pop_first().map(|(_, key)| key)
}

/// Passes an answer to the partition. The error is the code with which the leader refused.
fn answered(
    partition: &Arc<Partition>,
    syncs: &dyn SyncObserver,
    asked: &FetchPosition,
    data: &PartitionData,
    now_ms: i64,
) -> Result<Result<FetchEffect, PartitionError>, Option<ErrorCode>> {
    let mut fetched = Fetched { leader_epoch: asked.leader_epoch, offset: asked.offset, diverging: None };
    let (local_start, uploaded_end) = (Offset(data.local_start_offset), Offset(data.uploaded_end_offset));
    let tiers = (local_start.0 >= 0).then_some(LeaderTiers { local_start, uploaded_end });
    match ErrorCode::from_code(data.error_code) {
        Some(ErrorCode::None) => {
            let end = &data.diverging_epoch;
            fetched.diverging = (end.end_offset >= 0)
                .then_some(EpochEnd { epoch: LeaderEpoch(end.epoch), end: Offset(end.end_offset) });
            let start_producers = match &data.start_producers[..] {
                [] => None,
                snapshot => match ProducerStates::decode(snapshot, now_ms) {
                    Ok(producers) => Some(producers),
                    Err(why) => {
                        let why = format!("the leader sent an invalid producer snapshot: {why}");
                        return Ok(Err(PartitionError::Corrupt(why)));
                    }
                },
            };
            let data = FetchedData {
                fetched,
                accepted_objection: Objection::from_code(data.accepted_objection),
                high_watermark: Offset(data.high_watermark),
                log_start_offset: Offset(data.log_start_offset),
                tiers,
                removal_offset: (data.removal_offset >= 0).then_some(Offset(data.removal_offset)),
                records: records_of(data),
                start_producers: start_producers.as_ref(),
            };
            Ok(partition.as_follower().handle_fetched(syncs, &data, now_ms))
        }
        Some(ErrorCode::OffsetOutOfRange) if data.leader_end_offset >= 0 => {
            let (start, end) = (Offset(data.log_start_offset), Offset(data.leader_end_offset));
            Ok(partition.as_follower().handle_out_of_range(&fetched, start, tiers, end, now_ms))
        }
        code => Err(code),
    }
}

fn records_of(data: &PartitionData) -> &[u8] {
    match &data.records {
        Records::Bytes(bytes) => bytes,
        _ => &[],
    }
}
