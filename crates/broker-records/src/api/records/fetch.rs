//! Handles Fetch of consumers: plans by session and limits, reads each partition, and responds immediately or waits for enough data.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::limits::FETCH_SAMPLE_PERIOD;
use ottla_broker_clients::observations::FetchSample;
use ottla_broker_clients::observations::history::{Tallies, Traffic};
use ottla_broker_clients::observations::recent::is_id_of_inspector;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_replicas::partitions::reading::{Awaited, LogReader, ReadPass};
use ottla_broker_replicas::partitions::repair::{self, REPAIR_REPLICA_ID};
use ottla_broker_replicas::partitions::replication::leader;
use ottla_broker_replicas::partitions::topics::ServedTopic;
use ottla_cluster::acl::ResourceType;
use ottla_cluster::image::MetadataImage;
use ottla_partition::append::PendingCommit;
use ottla_partition::read::{Divergence, Read, ReadFrom, ReadLimits};
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError, PartitionKey};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::wire::{Records, Str};
use ottla_storage::log::LogSlice;
use ottla_transport::server::ConnectionInfo;
use ottla_transport::server::Reply;
use tokio::time::timeout_at;

use crate::api::call::Call;
use crate::api::leaders::CurrentLeaders;
use crate::api::reasons::LIMIT_REACHED;
use crate::api::records::fetch_sessions::{
    FetchPlan, FetchTarget, NO_ROOM_FOR_SESSION, NO_ROOM_TO_WAIT, Session, SessionRequest, TopicRef,
};
use crate::api::records::replica_selector::{ReplicaSelector, answers_as_follower};
use crate::api::request::RawRequest;
use crate::api::request::decode;
use crate::api::state::State;
use crate::limits::{FETCH_SYNC_WAIT_MAX, RESPONSE_ERRORS_MAX};

/// First Fetch version whose responses contain the leaders' addresses (KIP-951). The leader's id could be sent since version 12, but Kafka
/// does not do so either.
const LEADERS_SINCE: i16 = 16;
/// First Fetch version that names topics by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;
/// First Fetch version of clients that know zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;
/// First Fetch version of clients that know KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERROR_SINCE: i16 = 6;
/// `IsolationLevel` of a consumer that reads committed transactions only.
pub const READ_COMMITTED: i8 = 1;

/// The replica id of tools that compare replicas, such as `kafka-replica-verification`. They need a consumer's rights, and followers
/// answer them, too.
pub const DEBUGGING_REPLICA_ID: i32 = -2;

/// A response, with lengths where records are spliced in, and those records in order.
type Fetched = (FetchResponse, Vec<LogSlice>);

/// What a consumer has asked for.
struct Fetch {
    connection: Arc<ConnectionInfo>,
    /// The client's rights; `None` if it may read everything.
    access: Option<Arc<Access>>,
    session: Option<Arc<Session>>,
    full: bool,
    wanted: Vec<FetchTarget>,
    /// The partition of each of `wanted`, looked up in `resolved_by`. If this broker loses one meanwhile, reading it fails.
    found: Vec<Result<Arc<Partition>, ErrorCode>>,
    resolved_by: Option<Arc<MetadataImage>>,
    /// How many of `wanted` had a lasting error when they were first read.
    unreadable: Option<usize>,
    /// Why partitions were refused in the last read.
    reasons: Vec<(PartitionKey, ErrorCode, String)>,
    limits: Limits,
    /// Whether the request has [`DEBUGGING_REPLICA_ID`].
    is_debugging: bool,
    /// `None` if no leader sends this client to a follower.
    selector: Option<ReplicaSelector>,
    received: Instant,
    /// Whether its positions are to be noted in any case.
    is_sample_due: bool,
}

#[derive(Clone, Copy)]
struct Limits {
    min_bytes: usize,
    max_bytes: usize,
    /// Most partitions that may return records.
    slices_max: usize,
    read_committed: bool,
    max_wait: Duration,
}

/// Result of reading all partitions once.
struct ReadRound {
    /// One result per partition.
    parts: Vec<Result<Read, ErrorCode>>,
    bytes: usize,
    /// Partitions with records.
    slices: usize,
    /// Some partition has more data than its limit allows. The next request gets it immediately, so waiting would only cost time.
    has_more: bool,
    /// The client's quota allows no records now.
    is_withheld: bool,
    /// The partitions that have acknowledged records which fit into the response, and are visible after a sync.
    unsynced: Vec<Arc<Partition>>,
    /// Some error has to be returned immediately.
    failed: bool,
    /// An offset is out of range, or the client diverges, on a partition that another broker might lead.
    is_leader_uncertain: bool,
    /// The followers that the client shall read from instead, by index in `parts`. It is told immediately.
    preferred: BTreeMap<usize, BrokerId>,
    /// Where the client's records part from the logs, by index in `parts`. It is told immediately.
    diverging: BTreeMap<usize, Divergence>,
    /// Indexes of the parts that were read as a follower.
    followed: BTreeSet<usize>,
    /// What those parts wait for whose records are in the bucket, by index.
    awaited: BTreeMap<usize, Awaited>,
}

impl ReadRound {
    /// Makes clients look for the leader instead of resetting their offsets.
    fn redirect_to_leader(&mut self) {
        for at in std::mem::take(&mut self.diverging).into_keys() {
            (self.parts[at], self.failed) = (Err(ErrorCode::NotLeaderOrFollower), true);
        }
        for part in &mut self.parts {
            if let Err(code @ ErrorCode::OffsetOutOfRange) = part {
                *code = ErrorCode::NotLeaderOrFollower;
            }
        }
    }
}

/// Handles Fetch. Only brokers may fetch as followers. A consumer's rights are checked when its partitions are looked up, since the request
/// does not name those that its session remembers.
pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, mut call, connection, client_id, reader } = raw;
    let mut request: FetchRequest = decode(reader, call.version)?;
    if request.replica_id >= 0 {
        // In old versions, followers sent their id here, without their broker epoch. Ottla's brokers never do.
        state.authorization.deny_replication(connection, ApiKey::Fetch);
        return Ok(fetch_refused(&call, ErrorCode::ClusterAuthorizationFailed));
    }
    if request.replica_state.replica_id >= 0 || request.replica_state.replica_id == REPAIR_REPLICA_ID {
        let may_follow = state.authorization.may_replicate(connection, ApiKey::Fetch, || state.image());
        if !may_follow {
            return Ok(fetch_refused(&call, ErrorCode::ClusterAuthorizationFailed));
        }
        let call = call.unmetered();
        if request.replica_state.replica_id == REPAIR_REPLICA_ID {
            let response = repair::serve(state.partitions.clone(), request);
            return Ok(Reply::long_poll(async move { call.spliced(&response.await, Vec::new()) }));
        }
        return Ok(match leader::handle(&state.followers, &state.partitions, &request) {
            Ok(wait) => Reply::long_poll(async move {
                let answer = wait.await;
                call.spliced(&answer.response, answer.slices)
            }),
            Err(code) => fetch_refused(&call, code),
        });
    }
    // A consumer whose login expires while it waits must not get records that arrive after that.
    if let Some(left) = state.authentication.time_left(connection) {
        request.max_wait_ms = request.max_wait_ms.min(i32::try_from(left.as_millis()).unwrap_or(i32::MAX));
    }
    let access = state.authorization.access(connection, ApiKey::Fetch, call.rights, || state.image());
    Ok(match handle(state, connection, client_id, &request, call.version, access) {
        Ok(mut fetch) => {
            let has_sessions = state.config.max_incremental_fetch_session_cache_slots > 0;
            if has_sessions
                && request.session_epoch == 0
                && fetch.session.is_none()
                && !fetch.wanted.is_empty()
            {
                call.remember(LIMIT_REACHED, NO_ROOM_FOR_SESSION);
            }
            Reply::long_poll(async move {
                let (response, slices) = fetch.run(&call).await;
                call.reasons = std::mem::take(&mut fetch.reasons);
                call.spliced(&response, slices)
            })
        }
        Err(code) => fetch_refused(&call, code),
    })
}

/// Starts a consumer's fetch. Fetches of followers are handled in [`ottla_broker_replicas::partitions::replication::leader`].
///
/// # Errors
/// A request-level error code: a negative limit, an unknown session, or a wrong session epoch.
fn handle(
    state: &Arc<State>,
    connection: &Arc<ConnectionInfo>,
    client_id: Option<&Str>,
    request: &FetchRequest,
    version: i16,
    access: Option<Arc<Access>>,
) -> Result<Fetch, ErrorCode> {
    if request.max_wait_ms < 0 || request.min_bytes < 0 || request.max_bytes < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    let mut asked = session_request(connection, request, version, access.as_deref());
    // A request that names more partitions than exist repeats some or names unknown ones. Removing repetitions bounds the response.
    if asked.wanted.len() > state.partitions.topics.partition_count() {
        name_once(&mut asked.wanted);
    }
    let received = Instant::now();
    let is_sample_due = state.observations.fetching(connection, client_id.map(Str::as_str), received);
    let plan = state.sessions.plan(asked, received)?;
    let (session, wanted, full) = match plan {
        FetchPlan::Sessionless(wanted) => (None, wanted, true),
        FetchPlan::Round { session, wanted, full } => (Some(session), wanted, full),
    };
    let max_bytes = as_bytes(request.max_bytes).min(state.config.fetch_max_bytes as usize);
    let is_debugging = [request.replica_id, request.replica_state.replica_id].contains(&DEBUGGING_REPLICA_ID);
    Ok(Fetch {
        connection: connection.clone(),
        access,
        session,
        full,
        wanted,
        found: Vec::new(),
        resolved_by: None,
        unreadable: None,
        reasons: Vec::new(),
        limits: Limits {
            min_bytes: as_bytes(request.min_bytes).min(max_bytes),
            max_bytes,
            slices_max: state.partitions.logs.files_of_reply_max(),
            read_committed: request.isolation_level == READ_COMMITTED,
            max_wait: Duration::from_millis(request.max_wait_ms.unsigned_abs().into()),
        },
        is_debugging,
        selector: ReplicaSelector::new(state, version, &request.rack_id).filter(|_| !is_debugging),
        received,
        is_sample_due,
    })
}

/// Removes repeated partitions. Returns true if there were any.
fn name_once(wanted: &mut Vec<FetchTarget>) -> bool {
    let named = wanted.len();
    if named < 2 {
        return false;
    }
    let mut once = HashSet::with_capacity(named);
    let is_first = wanted.iter().map(|wanted| once.insert((&wanted.topic, wanted.index)));
    let mut is_first = is_first.collect::<Vec<_>>().into_iter();
    wanted.retain(|_| is_first.next() == Some(true));
    wanted.len() < named
}

fn as_bytes(wire: i32) -> usize {
    usize::try_from(wire).unwrap_or(0)
}

fn session_request(
    connection: &Arc<ConnectionInfo>,
    request: &FetchRequest,
    version: i16,
    access: Option<&Access>,
) -> SessionRequest {
    let by_id = version >= TOPIC_IDS_SINCE;
    let mut wanted = Vec::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for topic in &request.topics {
        // The name points into the request's frame, which must not stay in memory while a fetch waits or a session exists.
        let name = if by_id { TopicRef::Id(topic.topic_id) } else { TopicRef::Name(topic.topic.detached()) };
        wanted.extend(topic.partitions.iter().map(|partition| fetch_target(name.clone(), partition)));
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let name = if by_id { TopicRef::Id(topic.topic_id) } else { TopicRef::Name(topic.topic.clone()) };
        forgotten.extend(topic.partitions.iter().map(|&index| (name.clone(), index)));
    }
    let (session_id, session_epoch) = (request.session_id, request.session_epoch);
    let owner = access.map(|access| access.principal().clone());
    let connection = connection.clone();
    SessionRequest { connection, owner, session_id, session_epoch, by_id, wanted, forgotten }
}

fn fetch_target(topic: TopicRef, partition: &FetchPartition) -> FetchTarget {
    FetchTarget {
        topic,
        index: partition.partition,
        offset: Offset(partition.fetch_offset),
        max_bytes: as_bytes(partition.partition_max_bytes),
        epoch: LeaderEpoch(partition.current_leader_epoch),
        last_epoch: LeaderEpoch(partition.last_fetched_epoch),
        told: None,
    }
}

impl Fetch {
    /// Reads the partitions, and waits while they have too little data. With enough data it is ready at its first poll. While it
    /// waits, it holds no records, and its memory is reserved.
    async fn run(&mut self, call: &Call) -> Fetched {
        let state = &*call.state;
        let (mut is_first, mut has_checked_leadership) = (true, false);
        let (mut reservation, mut deadline, mut bucket_deadline) = (None, None, None);
        let mut may_wait = |fetch: &Self| {
            reservation = reservation
                .take()
                .or_else(|| state.sessions.reserve_waiting(&fetch.connection, &fetch.wanted));
            if reservation.is_none() {
                call.remember(LIMIT_REACHED, NO_ROOM_TO_WAIT);
            }
            reservation.is_some()
        };
        loop {
            self.resolve(call);
            let begun = state.partitions.begin_reads(&mut self.found.iter().flatten());
            let pass = begun.await;
            if pass.has_waited() {
                self.resolve(call);
            }
            let mut round = self.read(call, &pass);
            // Only the first read can lack records that were acknowledged before the request arrived.
            if std::mem::take(&mut is_first) && !round.unsynced.is_empty() && may_wait(self) {
                let commits = pass.commit_log_ends(&round.unsynced);
                drop((pass, round));
                Box::pin(synced(state, &self.connection, commits)).await;
                continue;
            }
            // A client that gets OFFSET_OUT_OF_RANGE resets its position. If the offset is beyond the end of this log, another broker
            // may lead by now and have given that offset to the client.
            if round.is_leader_uncertain && !has_checked_leadership {
                if may_wait(self) {
                    drop((pass, round));
                    has_checked_leadership = true;
                    Box::pin(state.controller.clone().confirm_leadership()).await;
                    continue;
                }
                // There is no memory for waiting: the client has to retry.
                round.redirect_to_leader();
            }
            let is_first_wait = deadline.is_none();
            self.sample(state, &round, is_first_wait);
            let Limits { min_bytes, max_wait, .. } = self.limits;
            let is_urgent = !round.preferred.is_empty() || !round.diverging.is_empty() || round.failed;
            let is_over = round.bytes >= min_bytes || self.wanted.is_empty() || max_wait.is_zero();
            // Even a client that demands no bytes, or no wait, gets no empty response before the bucket has had its time.
            let (is_ready, received) =
                (is_over || round.has_more, tokio::time::Instant::from_std(self.received));
            let for_bucket = if !is_ready || round.awaited.is_empty() {
                None
            } else if round.bytes == 0 && !round.has_more {
                Some(*bucket_deadline.get_or_insert_with(|| {
                    until_bucket(state, &self.connection, received).max(received + max_wait)
                }))
            } else {
                // A slow consumer would never get what is overdue while it has other records. The time counts from the first request
                // that has waited for it, so a bucket that hangs delays them only once.
                let overdue = round.awaited.values().filter_map(|awaited| awaited.overdue_since).max();
                overdue.map(|since| until_bucket(state, &self.connection, since.min(received)))
            };
            let for_bucket = for_bucket.filter(|until| tokio::time::Instant::now() < *until);
            let is_due = is_urgent || is_ready && for_bucket.is_none();
            // A waiting request must name each partition once. Sessions ensure that. Other requests are checked here, since few of them
            // wait.
            if !is_due && is_first_wait && self.session.is_none() && name_once(&mut self.wanted) {
                (self.resolved_by, self.unreadable) = (None, None);
                continue;
            }
            if is_due || !may_wait(self) {
                drop(pass);
                self.refuse_failed_loads(call, &mut round);
                return self.finish(call, round);
            }
            let waiter = self.watch(&pass, &round);
            drop((pass, round));
            let left = max_wait.saturating_sub(self.received.elapsed());
            let until = *deadline.get_or_insert_with(|| tokio::time::Instant::now() + left);
            if timeout_at(for_bucket.unwrap_or(until), waiter.woken()).await.is_err() {
                self.limits.max_wait = Duration::ZERO;
            }
        }
    }

    /// Looks up the partitions, unless that was done with the current metadata.
    fn resolve(&mut self, call: &Call) {
        let (state, image) = (&*call.state, call.state.image());
        let is_known = self.resolved_by.as_ref().is_some_and(|known| Arc::ptr_eq(known, &image));
        // A missing partition may have been created since, even if the metadata is the same.
        if is_known && self.found.iter().all(Result::is_ok) {
            return;
        }
        // The client may have lost its rights while it waited.
        if let Some(renewed) = self.access.as_ref().and_then(|access| access.renewed(&image)) {
            self.access = Some(renewed);
        }
        self.found.clear();
        self.found.reserve_exact(self.wanted.len());
        let mut last: Option<(&TopicRef, Result<Arc<ServedTopic>, ErrorCode>)> = None;
        for wanted in &self.wanted {
            // The partitions of a topic are mostly adjacent.
            let topic = match &last {
                Some((name, topic)) if **name == wanted.topic => topic,
                Some(_) | None => {
                    let topic = match injected_error(call, &image, &wanted.topic) {
                        Some(code) => Err(code),
                        None => find_topic(state, &image, self.access.as_deref(), &wanted.topic),
                    };
                    &last.insert((&wanted.topic, topic)).1
                }
            };
            let found = match topic {
                Ok(topic) if call.version < ZSTD_SINCE && topic.rules.stores_zstd() => {
                    Err(ErrorCode::UnsupportedCompressionType)
                }
                Ok(topic) => topic.partition(wanted.index).cloned(),
                Err(code) => Err(*code),
            };
            self.found.push(found);
        }
        self.resolved_by = Some(image);
    }

    /// Reads every partition in order until the limits are reached.
    fn read(&mut self, call: &Call, pass: &ReadPass<'_>) -> ReadRound {
        let state = &*call.state;
        let parts = Vec::with_capacity(self.wanted.len());
        // Asked for each read: while this request has waited, others may have used the quota.
        let asked = self.limits.max_bytes;
        let allowed = call.meter.as_ref().map_or(Some(asked), |meter| meter.fetch_bytes_max(asked));
        let mut round = ReadRound {
            parts,
            bytes: 0,
            slices: 0,
            has_more: false,
            is_withheld: allowed.is_none(),
            unsynced: Vec::new(),
            failed: false,
            is_leader_uncertain: false,
            preferred: BTreeMap::new(),
            diverging: BTreeMap::new(),
            followed: BTreeSet::new(),
            awaited: BTreeMap::new(),
        };
        let selection = self.selector.as_ref().zip(self.resolved_by.as_deref());
        let candidates = selection.map_or_else(Vec::new, |(selector, image)| {
            selector.candidates(state, image, self.connection.listener())
        });
        let (mut unreadable, mut aborted_bytes, mut reasons) = (0, 0, Vec::new());
        for (wanted, found) in self.wanted.iter().zip(&self.found) {
            let preferred = match found {
                Ok(partition) if !candidates.is_empty() => {
                    partition.as_leader().preferred_replica(wanted.offset, &candidates)
                }
                Ok(_) | Err(_) => None,
            };
            let is_full = round.slices >= self.limits.slices_max || preferred.is_some();
            let left =
                if is_full { 0 } else { allowed.unwrap_or(0).saturating_sub(round.bytes + aborted_bytes) };
            let at_least_one_batch = round.bytes == 0 && preferred.is_none() && !round.is_withheld;
            let limits = ReadLimits { max_bytes: wanted.max_bytes.min(left), at_least_one_batch };
            let part = match found {
                Ok(partition) => self.read_part(call, pass, (wanted, partition), limits, &mut round).map_err(|error| {
                    tracing::debug!(partition = %partition.key(), %error, "a fetch is refused");
                    let is_beyond = matches!(&error, PartitionError::OffsetOutOfRange { asked, start, .. } if asked >= start);
                    round.is_leader_uncertain |= is_beyond && !self.is_debugging && !partition.is_led_alone();
                    if reasons.len() < RESPONSE_ERRORS_MAX {
                        reasons.push((partition.key().clone(), error.code(), error.to_string()));
                    }
                    Self::refusal(call, partition, error.code())
                }),
                Err(code) => Err(*code),
            };
            match &part {
                Ok(read) => {
                    round.bytes += read.slice.as_ref().map_or(0, LogSlice::len_bytes);
                    // They may take more room than the records that they are listed for.
                    aborted_bytes += read.aborted.len() * size_of::<AbortedTransaction>();
                    round.slices += usize::from(read.slice.is_some());
                    round.has_more |= read.has_more;
                    let has_room = limits.max_bytes > read.slice.as_ref().map_or(0, LogSlice::len_bytes)
                        || at_least_one_batch && read.slice.is_none();
                    if read.lacks_acknowledged && has_room {
                        round.unsynced.extend(found.iter().cloned());
                    }
                    if let Some(preferred) = preferred {
                        round.preferred.insert(round.parts.len(), preferred);
                    }
                }
                Err(code) if is_lasting(*code) => unreadable += 1,
                Err(_) => round.failed = true,
            }
            round.parts.push(part);
        }
        self.reasons = reasons;
        // If these were answered immediately, clients that fetch a deleted topic beside idle ones would retry without a pause.
        let is_news = unreadable > *self.unreadable.get_or_insert(unreadable);
        round.failed |= is_news || unreadable > 0 && unreadable == self.wanted.len();
        round
    }

    /// Reads the next part of `round`. A replica is asked as the leader first, so that a leader's reads pay nothing for those of followers.
    fn read_part(
        &self,
        call: &Call,
        pass: &ReadPass<'_>,
        (wanted, partition): (&FetchTarget, &Arc<Partition>),
        limits: ReadLimits,
        round: &mut ReadRound,
    ) -> Result<Read, PartitionError> {
        let (state, at) = (&*call.state, round.parts.len());
        let mut read_from = |source: ReadFrom| -> Result<Read, PartitionError> {
            if wanted.last_epoch > LeaderEpoch::NONE
                && let Some((divergence, read)) =
                    partition.find_divergence(wanted.offset, wanted.last_epoch, source, now_ms())?
            {
                // Like OFFSET_OUT_OF_RANGE, this moves the client back, which is wrong if another broker leads by now.
                if matches!(source, ReadFrom::Leader(_)) {
                    state.controller.check_ends(partition).map_err(|_deposed| PartitionError::NotLeader)?;
                    round.is_leader_uncertain |= !partition.is_led_alone();
                }
                round.diverging.insert(at, divergence);
                return Ok(read);
            }
            let (read, awaited) = self.reader(partition, source).read(pass, wanted.offset, limits)?;
            round.awaited.extend(awaited.map(|awaited| (at, awaited)));
            Ok(read)
        };
        match read_from(if self.is_debugging { ReadFrom::AnyReplica } else { wanted.epoch.into() }) {
            Err(PartitionError::NotLeader) if answers_as_follower(state, call.version, partition) => {
                round.followed.insert(at);
                read_from(ReadFrom::Follower(wanted.epoch))
            }
            // After UNKNOWN_LEADER_EPOCH, Java would ask its preferred follower again, which may be cut off with its former leader.
            Err(PartitionError::UnknownEpoch { .. })
                if self.selector.is_some() && partition.following().is_some() =>
            {
                Err(PartitionError::NotLeader)
            }
            read => read,
        }
    }

    /// Tells why the bucket gives nothing, but only in a response without records. That has waited, so the client retries at a slow pace,
    /// and its other partitions are not disturbed.
    fn refuse_failed_loads(&mut self, call: &Call, round: &mut ReadRound) {
        for (at, awaited) in round.awaited.iter().filter(|_| round.bytes == 0) {
            let (Some(failure), Ok(partition)) = (awaited.failure(), &self.found[*at]) else { continue };
            let code = Self::refusal(call, partition, ErrorCode::KafkaStorageError);
            round.parts[*at] = Err(code);
            if self.reasons.len() < RESPONSE_ERRORS_MAX {
                self.reasons.push((
                    partition.key().clone(),
                    code,
                    format!("cannot read from the bucket: {failure}; the broker's log has the cause"),
                ));
            }
        }
    }

    fn refusal(call: &Call, partition: &Partition, code: ErrorCode) -> ErrorCode {
        match code {
            // This error implies where the log ends, which may be wrong if another broker leads by now.
            ErrorCode::OffsetOutOfRange => call.state.controller.check_ends(partition).err().unwrap_or(code),
            // Old clients do not know this error and would give up. With NOT_LEADER_OR_FOLLOWER they look for the leader.
            ErrorCode::KafkaStorageError if call.version < STORAGE_ERROR_SINCE => {
                ErrorCode::NotLeaderOrFollower
            }
            other => other,
        }
    }

    /// Notes the positions if that is due, or if no later fetch may show them soon: before a long wait, and when one is out of range.
    fn sample(&mut self, state: &State, round: &ReadRound, is_first_wait: bool) {
        let is_out_of_range =
            |part: &Result<Read, ErrorCode>| matches!(part, Err(ErrorCode::OffsetOutOfRange));
        let waits_long =
            is_first_wait && round.bytes == 0 && !round.failed && self.limits.max_wait > FETCH_SAMPLE_PERIOD;
        let is_due = std::mem::take(&mut self.is_sample_due);
        if !(is_due || waits_long || round.failed && round.parts.iter().any(is_out_of_range)) {
            return;
        }
        let all = self.wanted.iter().zip(&self.found).zip(&round.parts);
        let partitions = &mut all.filter_map(|((wanted, found), part)| {
            let partition = found.as_ref().ok().filter(|_| part.is_ok() || is_out_of_range(part))?;
            Some((partition.key(), wanted.offset, part.is_ok()))
        });
        let wait = if waits_long { self.limits.max_wait } else { Duration::ZERO };
        let isolation_level = self.limits.read_committed.into();
        let sample = FetchSample { received: self.received, wait, isolation_level, partitions };
        state.observations.sample(self.connection.id(), sample);
    }

    fn reader<'a>(&self, partition: &'a Arc<Partition>, source: ReadFrom) -> LogReader<'a> {
        LogReader { partition, source, is_read_committed: self.limits.read_committed }
    }

    /// A waiter that is registered with every partition that has no more data. Partitions forget it once it is dropped.
    fn watch(&self, pass: &ReadPass<'_>, round: &ReadRound) -> Arc<Waiter> {
        let waiter = Waiter::new();
        for (at, ((wanted, found), part)) in self.wanted.iter().zip(&self.found).zip(&round.parts).enumerate()
        {
            let (Ok(read), Ok(partition)) = (part, found) else { continue };
            let source = match round.followed.contains(&at) {
                true => ReadFrom::Follower(wanted.epoch),
                false if self.is_debugging => ReadFrom::AnyReplica,
                false => ReadFrom::Leader(wanted.epoch),
            };
            let reader = self.reader(partition, source);
            match round.awaited.get(&at) {
                Some(awaited) => reader.watch_awaited(pass, awaited, &waiter),
                None => reader.watch(pass, wanted.offset, read.high_watermark, &waiter),
            }
        }
        waiter
    }

    /// Counts the records of the response for the history.
    fn count(&self, tallies: &Tallies, round: &ReadRound) {
        let mut total = Traffic::default();
        for ((wanted, found), part) in self.wanted.iter().zip(&self.found).zip(&round.parts) {
            if let (Ok(partition), Ok(Read { slice: Some(slice), .. })) = (found, part) {
                let offsets = slice.next_offset().map_or(0, |next| next.0 - wanted.offset.0);
                let traffic = Traffic::read(offsets, slice.len_bytes());
                tallies.partition(partition, traffic);
                total = total.plus(traffic);
            }
        }
        tallies.client(self.connection.id(), total);
    }

    fn finish(&self, call: &Call, round: ReadRound) -> Fetched {
        if round.bytes > 0 && !is_id_of_inspector(call.sender().client_id) {
            self.count(call.state.tallies(), &round);
        }
        call.state.metrics.fetched_bytes.add(round.bytes as u64);
        if let Some(meter) = &call.meter {
            if round.is_withheld && round.has_more {
                meter.withhold();
            }
            meter.charge_fetched(round.bytes);
        }
        let mut slices = Vec::new();
        let session_id = self.session.as_ref().map_or(0, |session| session.id());
        let mut response = FetchResponse { session_id, ..FetchResponse::default() };
        let mut answered = Vec::new();
        let mut last_topic: Option<&TopicRef> = None;
        for (at, (wanted, part)) in self.wanted.iter().zip(round.parts).enumerate() {
            let (mut data, slice, bounds) = answer(wanted, part, self.limits.read_committed);
            let preferred = round.preferred.get(&at);
            data.preferred_read_replica = preferred.map_or(-1, |id| id.0);
            let diverging = round.diverging.get(&at);
            if let Some(Divergence { epoch, end }) = diverging {
                data.diverging_epoch =
                    EpochEndOffset { epoch: epoch.0, end_offset: end.0, ..Default::default() };
            }
            let has_records = data.records.size_bytes() > 0;
            let has_news = data.error_code != 0
                || has_records
                || preferred.is_some()
                || diverging.is_some()
                || wanted.told != Some(bounds);
            if !self.full && !has_news {
                continue;
            }
            if self.session.is_some() {
                answered.push((wanted.topic.clone(), wanted.index, bounds, has_records));
            }
            // In a session's order, partitions of one topic may be apart. Only adjacent ones share an entry.
            if last_topic != Some(&wanted.topic) {
                response.responses.push(topic_entry(&wanted.topic));
                last_topic = Some(&wanted.topic);
            }
            let entry = response.responses.last_mut().expect("the first partition makes one");
            entry.partitions.push(data);
            slices.extend(slice);
        }
        if let Some(session) = &self.session {
            session.after_reply(&answered);
        }
        if round.failed && call.version >= LEADERS_SINCE {
            self.name_leaders(&call.state, &mut response);
        }
        (response, slices)
    }

    /// Names the leaders of partitions that other brokers lead, so that the client goes there directly.
    fn name_leaders(&self, state: &State, response: &mut FetchResponse) {
        let Some(image) = &self.resolved_by else { return };
        let mut leaders = CurrentLeaders::new(state, image, self.connection.listener());
        for topic in &mut response.responses {
            let Some(known) = leaders.topic(&topic.topic, &topic.topic_id) else { continue };
            for data in &mut topic.partitions {
                if let Some(led) = leaders.find(known, data.partition_index, data.error_code) {
                    let (leader_id, leader_epoch) = (led.leader.0, led.epoch.0);
                    data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
                }
            }
        }
        let nodes = leaders.into_nodes().map(|node| NodeEndpoint {
            node_id: node.id.0,
            host: node.host.into(),
            port: node.port,
            rack: node.rack.map(Into::into),
            ..Default::default()
        });
        response.node_endpoints = nodes.collect();
    }
}

/// Ready when the ends of the logs are visible: so a client reads what it has written with acks=1.
pub fn synced(
    state: &State,
    connection: &ConnectionInfo,
    commits: Vec<PendingCommit>,
) -> impl Future<Output = ()> + Send + use<> {
    let wait_max =
        FETCH_SYNC_WAIT_MAX.min(state.authentication.time_left(connection).unwrap_or(Duration::MAX));
    let all = async {
        for commit in commits {
            // If the leadership has ended meanwhile, the next read shows it.
            commit.await.ok();
        }
    };
    // After that time the response has what is visible.
    async move { tokio::time::timeout(wait_max, all).await.unwrap_or_default() }
}

/// Until when a request waits for records from the bucket, even if its own time is over.
pub(super) fn until_bucket(
    state: &State,
    connection: &ConnectionInfo,
    received: tokio::time::Instant,
) -> tokio::time::Instant {
    let left = state.partitions.tiered_reads.limits().fetch_wait.saturating_sub(received.elapsed());
    tokio::time::Instant::now()
        + left.min(state.authentication.time_left(connection).unwrap_or(Duration::MAX))
}

/// Whether a retry would get the same error.
pub(super) fn is_lasting(code: ErrorCode) -> bool {
    use ErrorCode::{
        TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition, UnsupportedCompressionType,
    };
    matches!(
        code,
        TopicAuthorizationFailed | UnknownTopicId | UnknownTopicOrPartition | UnsupportedCompressionType
    )
}

fn topic_entry(topic: &TopicRef) -> FetchableTopicResponse {
    match topic {
        TopicRef::Name(name) => FetchableTopicResponse { topic: name.clone(), ..Default::default() },
        TopicRef::Id(id) => FetchableTopicResponse { topic_id: *id, ..Default::default() },
    }
}

fn answer(
    wanted: &FetchTarget,
    part: Result<Read, ErrorCode>,
    read_committed: bool,
) -> (PartitionData, Option<LogSlice>, (Offset, Offset)) {
    let mut data = PartitionData { partition_index: wanted.index, ..Default::default() };
    data.records = Records::Spliced(0);
    match part {
        Err(code) => {
            data.error_code = code.code();
            data.high_watermark = -1;
            (data, None, (Offset(-1), Offset(-1)))
        }
        Ok(read) => {
            data.high_watermark = read.high_watermark.0;
            data.last_stable_offset = read.last_stable_offset.0;
            data.log_start_offset = read.log_start_offset.0;
            let aborted = read.aborted.iter().map(|aborted| AbortedTransaction {
                producer_id: aborted.producer_id.0,
                first_offset: aborted.first_offset.0,
                ..Default::default()
            });
            data.aborted_transactions = read_committed.then(|| aborted.collect());
            let bounds = (read.log_start_offset, read.high_watermark);
            let (records, slice) = read.slice.map_or((Records::Spliced(0), None), LogSlice::into_records);
            data.records = records;
            (data, slice, bounds)
        }
    }
}

/// Finds a topic and checks the client's right to read it. By name, a topic without that right is refused whether it exists or not. By id,
/// the error reveals whether it exists, but ids cannot be guessed.
pub(super) fn find_topic(
    state: &State,
    image: &MetadataImage,
    access: Option<&Access>,
    topic: &TopicRef,
) -> Result<Arc<ServedTopic>, ErrorCode> {
    let may_read = |name: &str| access.is_none_or(|access| access.may(ResourceType::Topic, name));
    let known = match topic {
        TopicRef::Name(name) if !may_read(name) => return Err(ErrorCode::TopicAuthorizationFailed),
        TopicRef::Name(name) => image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
        TopicRef::Id(id) => image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?,
    };
    if matches!(topic, TopicRef::Id(_)) && !may_read(&known.name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    state.partitions.served(known)
}

fn injected_error(call: &Call, image: &MetadataImage, topic: &TopicRef) -> Option<ErrorCode> {
    let injected = call.injected.as_ref()?;
    let name = match topic {
        TopicRef::Name(name) => name.as_str(),
        TopicRef::Id(id) => image.topic_by_id(id).map_or("", |topic| &topic.name),
    };
    injected.hits(name).then_some(injected.code)
}

fn fetch_refused(call: &Call, code: ErrorCode) -> Reply {
    call.reply(&FetchResponse { error_code: code.code(), ..Default::default() })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::descriptors::Descriptors;
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::log::{Log, LogConfig, OpenFrom};

    use super::*;

    #[test]
    fn records_that_were_read_already_stand_in_the_message() {
        let descriptors = Descriptors::new(FaultyFiles::new().shared(), 1);
        let (dir, from) = ("/t-0".into(), OpenFrom::default());
        let mut log = Log::open(&descriptors, dir, LogConfig::default(), from, 0).unwrap().0;
        // One segment more than may be held.
        let offsets = || (0..).map(Offset).take(descriptors.lent_max() + 1);
        for base_offset in offsets() {
            let mut builder = Builder::new(Compression::None).base_offset(base_offset);
            builder.append(0, None, Some(b"v"), &[]).unwrap();
            let batch = builder.finish().unwrap();
            log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
            log.sync().unwrap();
            log.roll().unwrap();
        }
        let wanted = fetch_target(TopicRef::Name("t".into()), &FetchPartition::default());
        let (high_watermark, log_start_offset) = (log.end_offset(), log.start_offset());
        let read = |from| {
            let slice = Some(log.read(from, high_watermark, 1 << 20, true).unwrap());
            let (last_stable_offset, aborted) = (high_watermark, Vec::new());
            let read = Read {
                slice,
                has_more: false,
                lacks_acknowledged: false,
                high_watermark,
                last_stable_offset,
                log_start_offset,
                aborted,
            };
            let (data, slice, _) = answer(&wanted, Ok(read), false);
            (data.records, slice)
        };
        let answers: Vec<(Records, Option<LogSlice>)> = offsets().map(read).collect();
        let ((last, nothing), others) = answers.split_last().unwrap();
        assert!(others.len() == descriptors.lent_max() && nothing.is_none());
        let size_bytes = others[0].1.as_ref().unwrap().len_bytes();
        let spliced = Records::Spliced(u32::try_from(size_bytes).unwrap());
        assert!(others.iter().all(|(records, slice)| *records == spliced && slice.is_some()));
        assert_eq!(last.as_bytes().map(bytes::Bytes::len), Some(size_bytes));
    }
}
