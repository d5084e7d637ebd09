//! The assigned partitions: their positions, their leaders, and data that was fetched but not returned yet. Decides
//! what to fetch and what to return; must not know connections.

mod ends;
mod failures;
mod followers;
mod lag;
mod out_of_range;
mod partition_state;
mod uncommitted;

use std::collections::hash_map::{Entry, HashMap};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{LeaderIdAndEpoch, PartitionData};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::failures::RETRY_PAUSE;
use self::followers::Source;
use self::partition_state::PartitionState;
use self::uncommitted::Removed;
use super::decode::FetchedBatches;
use super::options::{ConsumerOptions, StartAt};
use super::progress::{Progress, Start};
use crate::committed::OffsetAndEpoch;
use crate::error::{Error, code_of};
use crate::metadata::Topic;
use crate::meter::FetchMeters;
use crate::offsets::{FoundOffset, Position, TopicPartition};
use crate::reading::attempt::{batches, readable_end};

pub(super) struct Assignment {
    places: BTreeMap<TopicPartition, PartitionState>,
    /// Set until partitions are added, even none, and again when some are removed.
    awaits_partitions: bool,
    /// Whether all partitions have been seen with a position. Later lookups do not affect the consumer's health.
    has_started: bool,
    ready: VecDeque<FetchedBatches>,
    ready_bytes: usize,
    errors: VecDeque<Error>,
    /// Wakes the fetcher of each broker.
    fetchers: HashMap<i32, Arc<Notify>>,
    next_version: u64,
    waker: Option<Waker>,
    /// How long a partition may fail before the program gets an error.
    report_after: Duration,
    /// Set for members of groups, which never seek: partitions that the client is not authorized to read are tried
    /// again.
    pub retries_denied: bool,
    /// Whether, since the program last asked for a record, a partition has been removed whose returned records were not
    /// all committed.
    pub has_lost_uncommitted: bool,
    removed: Removed,
    /// The number of offsets that were deleted before they were read.
    missed: u64,
    pub meters: FetchMeters,
}

/// A partition to fetch.
#[derive(Clone, Debug)]
pub(super) struct FetchTarget {
    pub place: TopicPartition,
    pub topic_id: Uuid,
    pub fetch_offset: i64,
    pub leader_epoch: i32,
    pub version: u64,
    /// Whether the end of the partition is known.
    pub has_end: bool,
    /// The broker that is asked, unless it is the leader.
    pub follower: Option<i32>,
}

/// What a fetcher can request now.
#[derive(Default)]
pub(super) struct FetchPlan {
    pub targets: Vec<FetchTarget>,
    /// Buffered bytes of the partitions that are left out because they have enough of them; 0 when none is left out.
    pub held_bytes: usize,
    pub retry_at: Option<Instant>,
    /// Whether the rack is left out, so that the broker names no follower.
    pub hides_rack: bool,
}

impl FetchPlan {
    fn retry_by(&mut self, when: Instant) {
        self.retry_at = Some(self.retry_at.map_or(when, |at| at.min(when)));
    }
}

/// What the supervisor has to look up.
#[derive(Default)]
pub(super) struct PendingLookups {
    pub leaders: Vec<Str>,
    pub positions: Vec<(TopicPartition, Position, u64)>,
    pub checks: Vec<TruncationCheck>,
    pub retry_at: Option<Instant>,
}

/// A position to compare with a new leader's log.
#[derive(Clone, Debug)]
pub(super) struct TruncationCheck {
    pub place: TopicPartition,
    pub leader: i32,
    pub leader_epoch: i32,
    pub fetched_epoch: i32,
    pub version: u64,
}

/// What to return next.
pub(super) enum NextItem {
    Batches(FetchedBatches, Arc<Progress>),
    Error(Error),
    Nothing,
}

impl Assignment {
    pub fn new(report_after: Duration) -> Assignment {
        Assignment {
            places: BTreeMap::new(),
            awaits_partitions: true,
            has_started: false,
            ready: VecDeque::new(),
            ready_bytes: 0,
            errors: VecDeque::new(),
            fetchers: HashMap::new(),
            next_version: 0,
            waker: None,
            report_after,
            retries_denied: false,
            has_lost_uncommitted: false,
            removed: Removed::default(),
            missed: 0,
            meters: FetchMeters::default(),
        }
    }

    fn version(&mut self) -> u64 {
        self.next_version += 1;
        self.next_version
    }

    /// Adds partitions. Those that are already assigned are moved to the new position.
    pub fn add(&mut self, partitions: &[(TopicPartition, Start)]) {
        self.awaits_partitions = false;
        for (place, start) in partitions {
            let version = self.version();
            self.drop_ready(place);
            let fresh = PartitionState::new(*start, version);
            let fresh = match self.places.get(place) {
                Some(state) => PartitionState {
                    paused: state.paused,
                    uncommitted_from: state.first_uncommitted(),
                    ..fresh
                },
                None => PartitionState { assigned_offset: fresh.fetch_offset.unwrap_or(-1), ..fresh },
            };
            self.places.insert(place.clone(), fresh);
        }
    }

    /// Removes partitions.
    pub fn remove(&mut self, gone: impl Fn(&TopicPartition) -> bool) {
        self.awaits_partitions = true;
        let places: Vec<TopicPartition> = self.places.keys().filter(|place| gone(place)).cloned().collect();
        for place in places {
            self.drop_ready(&place);
            if let Some(state) = self.places.remove(&place) {
                self.has_lost_uncommitted |= state.progress.is_uncommitted();
                self.removed.add(state);
            }
        }
    }

    /// Changes the position of a partition.
    pub fn seek(&mut self, place: &TopicPartition, start: Position) -> Result<(), Error> {
        if !self.places.contains_key(place) {
            return Err(not_assigned(place));
        }
        self.add(&[(place.clone(), start.into())]);
        Ok(())
    }

    /// Pauses or resumes a partition. Fetched data that was not returned is dropped, and fetched again later.
    pub fn pause(&mut self, place: &TopicPartition, paused: bool) -> Result<(), Error> {
        let version = self.version();
        self.drop_ready(place);
        let state = self.places.get_mut(place).ok_or_else(|| not_assigned(place))?;
        state.paused = paused;
        state.version = version;
        if let Some(position) = state.progress.offset_and_epoch(&state.progress.position) {
            state.fetch_offset = Some(position.offset);
            state.fetched_epoch = position.leader_epoch;
        }
        self.wake_fetchers();
        Ok(())
    }

    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.places.keys().cloned().collect()
    }

    /// The offset of the next record to return.
    pub fn position(&self, place: &TopicPartition) -> Option<OffsetAndEpoch> {
        let progress = &self.places.get(place)?.progress;
        progress.offset_and_epoch(&progress.position)
    }

    /// Whether the position has been looked up.
    ///
    /// # Errors
    /// When it never will be.
    pub fn has_position(&self, place: &TopicPartition) -> Result<bool, Error> {
        let state = self.places.get(place).ok_or_else(|| not_assigned(place))?;
        if state.fetch_offset.is_some() { Ok(true) } else { self.check_failure(place).map(|()| false) }
    }

    /// Whether the partition has reached this offset already. Then it is left alone, since a seek forgets to which
    /// topic id the offset belongs.
    pub fn is_at(&self, place: &TopicPartition, start: Start) -> bool {
        let Position::Offset(offset) = start.position else { return false };
        let is_well = self.places.get(place).is_some_and(|state| !state.failed);
        is_well && self.position(place).is_some_and(|position| position.offset == offset)
    }

    /// Whether an offset is below the one at which reading began when the partition was assigned.
    pub fn is_before_assignment(&self, place: &TopicPartition, offset: i64) -> bool {
        self.places.get(place).is_some_and(|state| offset < state.assigned_offset)
    }

    /// The end of the readable part, as of the last fetch.
    pub fn end(&self, place: &TopicPartition) -> Option<i64> {
        self.places.get(place)?.end
    }

    /// The positions that the program has finished, per partition.
    pub fn done(&self) -> Vec<(TopicPartition, OffsetAndEpoch)> {
        let done = |state: &PartitionState| state.progress.offset_and_epoch(&state.progress.done);
        self.places.iter().filter_map(|(place, state)| Some((place.clone(), done(state)?))).collect()
    }

    /// Whether the program is processing a record of one of these partitions.
    pub fn is_processing(&self, places: &[TopicPartition]) -> bool {
        places.iter().filter_map(|place| self.places.get(place)).any(|state| state.progress.is_processing())
    }

    /// Records that these positions have been committed.
    pub fn commit(&mut self, positions: &[(TopicPartition, OffsetAndEpoch)]) {
        for (place, position) in positions {
            if let Some(state) = self.places.get_mut(place) {
                state.uncommitted_from = None;
                state.progress.commit(position.offset);
            }
        }
    }

    fn drop_ready(&mut self, place: &TopicPartition) {
        let is_of =
            |batches: &FetchedBatches| batches.topic == place.topic && batches.partition == place.partition;
        let bytes: usize =
            self.ready.iter().filter(|batches| is_of(batches)).map(|batches| batches.charged_bytes).sum();
        self.ready.retain(|batches| !is_of(batches));
        self.ready_bytes -= bytes;
        if let Some(state) = self.places.get_mut(place) {
            state.ready_bytes = 0;
        }
        if bytes > 0 {
            // This makes room for other partitions.
            self.wake_fetchers();
        }
    }

    /// What to return next. If there is nothing yet, `waker` is woken later.
    pub fn next(&mut self, waker: &Waker) -> NextItem {
        if let Some(error) = self.errors.pop_front() {
            return NextItem::Error(error);
        }
        while let Some(batches) = self.ready.pop_front() {
            self.ready_bytes -= batches.charged_bytes;
            let place = TopicPartition { topic: batches.topic.clone(), partition: batches.partition };
            let Some(state) = self.places.get_mut(&place) else { continue };
            if state.version != batches.version {
                continue;
            }
            state.ready_bytes -= batches.charged_bytes;
            let progress = state.progress.clone();
            self.wake_fetchers();
            return NextItem::Batches(batches, progress);
        }
        self.register(waker);
        NextItem::Nothing
    }

    /// Sets what [`Assignment::wake`] wakes.
    pub fn register(&mut self, waker: &Waker) {
        if !self.waker.as_ref().is_some_and(|registered| registered.will_wake(waker)) {
            self.waker = Some(waker.clone());
        }
    }

    /// Whether fetched data is still valid.
    pub fn is_current(&self, batches: &FetchedBatches) -> bool {
        let place = TopicPartition { topic: batches.topic.clone(), partition: batches.partition };
        self.places.get(&place).is_some_and(|state| state.version == batches.version)
    }

    pub fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub fn wake_fetchers(&self) {
        self.fetchers.values().for_each(|fetcher| fetcher.notify_one());
    }

    /// What can be fetched from a broker now.
    pub fn plan(&self, broker: i32, options: &ConsumerOptions) -> FetchPlan {
        let mut plan = FetchPlan::default();
        if self.ready_bytes >= options.prefetch_bytes {
            return plan;
        }
        let now = Instant::now();
        for (place, state) in &self.places {
            let lease = state.source.follower(now);
            if let Some((_, until)) = lease.filter(|_| state.leader == Some(broker)) {
                plan.retry_by(until);
            }
            let follower = lease.map(|(follower, _)| follower);
            if follower.or(state.leader) != Some(broker) || state.paused || state.failed {
                continue;
            }
            let Some(fetch_offset) = state.fetch_offset.filter(|_| !state.needs_truncation_check()) else {
                continue;
            };
            if let Some(until) = state.retry_at.filter(|until| *until > now) {
                plan.retry_by(until);
                continue;
            }
            if state.ready_bytes > options.partition_bytes {
                plan.held_bytes += state.ready_bytes;
                continue;
            }
            plan.targets.push(FetchTarget {
                place: place.clone(),
                topic_id: state.topic_id,
                fetch_offset,
                leader_epoch: state.leader_epoch,
                version: state.version,
                has_end: state.end.is_some() && !state.last_failure.is_set(),
                follower,
            });
            plan.hides_rack |= state.source.hides_rack(now);
        }
        plan
    }

    /// Processes a broker's answer for one partition.
    pub fn accept(&mut self, target: &FetchTarget, data: PartitionData, options: &ConsumerOptions) {
        let Some(state) = self.places.get_mut(&target.place) else { return };
        // The previous leader may answer after the new one.
        if state.version != target.version || state.fetch_offset != Some(target.fetch_offset) {
            return;
        }
        match code_of(data.error_code) {
            ErrorCode::None => {
                state.failures.reset();
                state.last_failure.clear();
                state.end = Some(readable_end(&data, options.isolation));
                let preferred = data.preferred_read_replica;
                if preferred >= 0 && state.leader != Some(preferred) && !state.has_newer_leader(target) {
                    state.source = Source::leased(preferred, options.client.metadata_age_max());
                    if let Some(fetcher) = self.fetchers.get(&preferred) {
                        fetcher.notify_one();
                    }
                }
                let Some(bytes) = batches(&data) else { return };
                let place = (target.place.topic.clone(), target.place.partition);
                let rules = (options.isolation, options.check_crcs);
                let batches = FetchedBatches::new(
                    place,
                    target.version,
                    bytes.clone(),
                    data.aborted_transactions,
                    rules,
                )
                .limited_by(&options.client);
                if let Some((next, epoch)) = batches.end() {
                    state.fetch_offset = Some(next);
                    state.fetched_epoch = epoch;
                }
                state.ready_bytes += batches.charged_bytes;
                self.ready_bytes += batches.charged_bytes;
                self.meters.bytes.add(batches.charged_bytes as u64);
                self.ready.push_back(batches);
            }
            _ if state.has_newer_leader(target) => {}
            code if target.follower.is_some() => {
                self.fetch_failed(
                    target,
                    Error::partition(&target.place.topic, target.place.partition, code),
                );
            }
            // What was fetched before is returned first. After that the broker may repeat the error.
            ErrorCode::OffsetOutOfRange if state.has_unseen() => {
                state.retry_at = Some(Instant::now() + RETRY_PAUSE);
            }
            ErrorCode::OffsetOutOfRange => self.reset(&target.place, target.fetch_offset, options.start_at),
            code => {
                let TopicPartition { topic, partition } = &target.place;
                self.fetch_failed(target, Error::partition(topic, *partition, code));
                let LeaderIdAndEpoch { leader_id, leader_epoch, .. } = data.current_leader;
                // A leader epoch that is already known names no other leader.
                if leader_epoch > target.leader_epoch
                    && options.client.update_leader(topic, *partition, leader_id, leader_epoch)
                    && let Some(state) = self.places.get_mut(&target.place)
                {
                    (state.leader, state.leader_epoch) = (Some(leader_id), leader_epoch);
                    state.retry_at = None;
                    self.wake_fetchers();
                }
            }
        }
    }

    /// Whether a partition is still at the offset of this fetch, although that is below its end.
    pub fn is_stalled(&self, target: &FetchTarget) -> bool {
        self.places.get(&target.place).is_some_and(|state| {
            state.version == target.version
                && state.fetch_offset == Some(target.fetch_offset)
                && state.end > state.fetch_offset
        })
    }

    /// Advances a partition to `until`, since its log has no batch before that offset.
    pub fn skip_gap(&mut self, target: &FetchTarget, until: i64) {
        let is_stalled = self.is_stalled(target);
        let Some(state) = self.places.get_mut(&target.place).filter(|_| is_stalled) else { return };
        // The epoch of the last batch may end within the gap, which would look like a truncated log.
        (state.fetch_offset, state.fetched_epoch) = (Some(until), target.leader_epoch);
        let place = (target.place.topic.clone(), target.place.partition);
        self.ready.push_back(FetchedBatches::of_gap(place, target.version, (until, target.leader_epoch)));
        self.wake();
    }

    /// Processes an answer that does not mention a partition, because its end has not changed.
    pub fn keep_end(&mut self, target: &FetchTarget, end: i64) {
        let state = self.places.get_mut(&target.place).filter(|state| state.version == target.version);
        if let Some(state) = state {
            state.end = state.end.or(Some(end));
            state.last_failure.clear();
        }
    }

    /// What has to be looked up before all partitions can be fetched.
    pub fn pending_lookups(&self) -> PendingLookups {
        let mut lookups = PendingLookups::default();
        let now = Instant::now();
        for (place, state) in self.places.iter().filter(|(_, state)| !state.failed) {
            if let Some(until) = state.retry_at.filter(|until| *until > now) {
                lookups.retry_at = Some(lookups.retry_at.map_or(until, |at| at.min(until)));
                continue;
            }
            if state.leader.is_none() {
                if lookups.leaders.last() != Some(&place.topic) {
                    lookups.leaders.push(place.topic.clone());
                }
            } else if state.fetch_offset.is_none() {
                lookups.positions.push((place.clone(), state.start, state.version));
            } else if let Some(leader) = state.leader.filter(|_| state.needs_truncation_check()) {
                lookups.checks.push(TruncationCheck {
                    place: place.clone(),
                    leader,
                    leader_epoch: state.leader_epoch,
                    fetched_epoch: state.fetched_epoch,
                    version: state.version,
                });
            }
        }
        lookups
    }

    /// Updates the partitions of a topic. If one is missing for `missing_max`, that is reported once. Until then the
    /// metadata may come from a broker that lags behind.
    pub fn update_topic(&mut self, topic: &Topic, missing_max: Duration) {
        let mut lacking = Vec::new();
        let mut renewed = Vec::new();
        for (place, state) in self.places.iter_mut().filter(|(place, _)| place.topic == topic.name) {
            let Some(partition) = topic.partition(place.partition) else {
                if state.leader.is_none() && !state.failed && state.missing.is_news_after(missing_max) {
                    lacking.push(place.clone());
                }
                continue;
            };
            state.missing.reset();
            if !state.topic_id.is_zero() && !topic.id.is_zero() && state.topic_id != topic.id {
                renewed.push(place.clone());
            }
            state.check_follower(partition);
            state.topic_id = topic.id;
            state.leader = partition.leader;
            state.leader_epoch = partition.leader_epoch;
        }
        for place in lacking {
            let count = topic.partitions_count();
            self.raise(Error::NoSuchPartition {
                topic: place.topic.to_string(),
                partition: place.partition,
                count,
            });
        }
        for place in renewed {
            self.restart(&place);
        }
        self.wake_fetchers();
    }

    /// The topic was deleted and created again, so that all its records are new.
    fn restart(&mut self, place: &TopicPartition) {
        tracing::warn!(%place, "the topic was deleted and created again: continuing at its beginning");
        let version = self.version();
        self.drop_ready(place);
        if let Some(state) = self.places.get_mut(place) {
            let PartitionState { topic_id, leader, leader_epoch, paused, .. } = *state;
            let fresh = PartitionState::new(Position::Beginning.into(), version);
            *state = PartitionState { topic_id, leader, leader_epoch, paused, ..fresh };
        }
    }

    /// Registers a fetcher for each broker that a partition is read from, and that has none yet.
    pub fn add_fetchers(&mut self) -> Vec<(i32, Arc<Notify>)> {
        let (mut added, now) = (Vec::new(), Instant::now());
        let brokers =
            |state: &PartitionState| [state.leader, state.source.follower(now).map(|(follower, _)| follower)];
        for broker in self.places.values().flat_map(brokers).flatten() {
            if let Entry::Vacant(place) = self.fetchers.entry(broker) {
                added.push((broker, place.insert(Arc::default()).clone()));
            }
        }
        added
    }

    /// Sets a position that was looked up.
    pub fn set_position(
        &mut self,
        place: &TopicPartition,
        version: u64,
        found: Result<FoundOffset, Error>,
        start_at: StartAt,
    ) {
        let Some(state) = self.places.get_mut(place).filter(|state| state.version == version) else { return };
        let found = match found {
            Ok(found) => found,
            Err(error) => return self.lookup_failed(place, version, error),
        };
        if let Some(offset) = state.invalid_offset.take()
            && !self.continues_at_start(place, offset, found.offset, start_at)
        {
            return self.add(&[(place.clone(), Position::End.into())]);
        }
        let state = self.places.get_mut(place).expect("found above");
        let position = OffsetAndEpoch { offset: found.offset, leader_epoch: found.leader_epoch };
        state.fetch_offset = Some(position.offset);
        state.fetched_epoch = position.leader_epoch;
        state.checked_epoch = state.leader_epoch;
        state.progress = Progress::at(position);
        self.wake_fetchers();
        self.wake();
    }

    /// Processes the end offset that the new leader has for the epoch that was read last; `None` when it does not know
    /// the epoch.
    pub fn apply_check(
        &mut self,
        check: &TruncationCheck,
        end: Result<Option<i64>, Error>,
        start_at: StartAt,
    ) {
        let end = match end {
            Ok(end) => end,
            Err(error) => return self.lookup_failed(&check.place, check.version, error),
        };
        let Some(state) = self.places.get_mut(&check.place).filter(|state| state.version == check.version)
        else {
            return;
        };
        if state.fetch_offset.is_some_and(|offset| end.is_some_and(|end| offset <= end)) {
            state.checked_epoch = check.leader_epoch;
            return self.wake_fetchers();
        }
        let shown = state.progress.offset_and_epoch(&state.progress.position);
        let start = match (shown, end, start_at) {
            // Only records that were not returned yet have been truncated.
            (Some(shown), Some(end), _) if shown.offset <= end => Start::from(shown),
            (_, _, StartAt::Nowhere) => {
                let offset = shown.map_or(-1, |shown| shown.offset);
                let error = Error::Truncated {
                    topic: check.place.topic.to_string(),
                    partition: check.place.partition,
                    offset,
                    diverges_at: end,
                };
                self.fail(&check.place, &error);
                return self.raise(error);
            }
            (_, Some(end), _) => Position::Offset(end).into(),
            // The leader also forgets an epoch whose records have been deleted.
            (_, None, _) => {
                return self.reset(&check.place, shown.map_or(-1, |shown| shown.offset), start_at);
            }
        };
        tracing::warn!(place = %check.place, ?end, ?start, "an unclean leader election has truncated the log");
        self.add(&[(check.place.clone(), start)]);
    }
}

/// The error for a partition that is not assigned.
pub(crate) fn not_assigned(place: &TopicPartition) -> Error {
    Error::NotAssigned { topic: place.topic.to_string(), partition: place.partition }
}

#[cfg(test)]
mod tests;
