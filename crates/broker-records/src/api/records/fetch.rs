//! Handles Fetch of consumers. A request makes passes over the partitions of its session that are due, and [`FetchWait`] decides after
//! each pass whether it responds or waits. Without a session, all its partitions are always due.
//!
//! 1. The handler takes the session (`fetch_sessions.rs`), and reads the partitions that are due through
//!    `partitions/reading.rs`, as share groups and lookups by time do: only that module knows where records
//!    are stored. A log is opened on first use, while another thread serves the other connections. A read at
//!    the end of a log, like ListOffsets, needs only what the partition has published (`partition::view`).
//! 2. `Log::read` finds the position with the sparse index and returns a `LogSlice`, which keeps its segment
//!    alive. Reads do not verify checksums; appends, followers and `partitions/scrubber.rs` do.
//!    `partition::scrutiny` checks the offsets of old batches, and the batches of a reader that is stuck.
//! 3. `Call::spliced` builds a reply from a head and slices. The transport uses sendfile, or copies chunk by
//!    chunk if slices are short, not in the page cache, or sent over TLS.
//! 4. After each pass, `partition::sessions::fetch_wait` decides whether the request responds or waits. A
//!    read or a wait that lacks only unsynced records has them synced immediately. If those were acknowledged
//!    and the partition commits alone, the request waits for that in any case. A partition that the consumer
//!    has read to its end becomes idle (`Partition::watch_idle`): no request of the session reads it until a
//!    change puts it on the session's ready list. Followers and share consumers use the same table
//!    (`partition::sessions::partitions`).
//! 5. With `replica.selector.class`, a leader may name a follower in the client's rack instead of records
//!    (`replica_selector.rs`). With or without it, a follower serves up to the high watermark, while it has
//!    all that is committed and its leader answers (`partition::follower_reads`).

mod forwarding;
mod lookup;
mod pass;
mod response;
mod sampling;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::observations::recent::cut;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_replicas::partitions::repair::{self, REPAIR_REPLICA_ID};
use ottla_broker_replicas::partitions::replication::leader;
use ottla_partition::append::PendingCommit;
use ottla_partition::sessions::consumer::FetchPosition;
use ottla_partition::sessions::fetch_wait::{FetchWait, Step};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::wire::Str;
use ottla_transport::server::{Answer, ConnectionInfo, Reply};
use tokio::time::{Instant, timeout_at};

use crate::api::call::Call;
use crate::api::reasons::LIMIT_REACHED;
use crate::api::records::fetch_sessions::{
    NO_ROOM_FOR_SESSION, NO_ROOM_TO_WAIT, Session, SessionRequest, TopicRef,
};
use crate::api::records::replica_selector::ReplicaSelector;
use crate::api::request::{RawRequest, decode};
use crate::api::state::State;
use crate::api::zones::count_replication;
use crate::limits::FETCH_SYNC_WAIT_MAX;
pub(super) use lookup::find_topic;
pub(super) use pass::Viewpoint;
pub(super) use sampling::Sampled;

/// First Fetch version that names topics by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;
/// `IsolationLevel` of a consumer that reads committed transactions only.
pub const READ_COMMITTED: i8 = 1;

/// The replica id of tools that compare replicas, such as `kafka-replica-verification`. They need a consumer's rights, and followers
/// answer them, too.
pub const DEBUGGING_REPLICA_ID: i32 = -2;

/// A consumer's request in progress.
struct Fetch {
    call: Call,
    /// The client's rights; `None` if it may read everything.
    access: Option<Arc<Access>>,
    session: Box<Session>,
    max_bytes: usize,
    is_read_committed: bool,
    /// Whether the request has [`DEBUGGING_REPLICA_ID`].
    is_debugging: bool,
    /// `None` if no leader sends this client to a follower.
    selector: Option<ReplicaSelector>,
    /// Empty if this broker has no rack.
    client_rack: Box<str>,
    received: Instant,
    /// Whether its positions are to be noted in any case.
    is_sample_due: bool,
}

/// Handles Fetch. Only brokers may fetch as followers. A consumer's rights are checked when its partitions are looked up, since the request
/// does not name those that its session remembers.
pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, client_id, reader } = raw;
    let request: FetchRequest = decode(reader, call.version)?;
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
            Ok(wait) => {
                let follower = BrokerId(request.replica_state.replica_id);
                state.controller.note_follower(follower, request.max_wait_ms);
                Reply::long_poll(async move {
                    let answer = wait.await;
                    count_replication(&call.state, follower, &answer.response);
                    call.spliced(&answer.response, answer.slices)
                })
            }
            Err(code) => fetch_refused(&call, code),
        });
    }
    Ok(serve_consumer(call, client_id, &request))
}

fn serve_consumer(call: Call, client_id: Option<&Str>, request: &FetchRequest) -> Reply {
    let (state, connection, received) = (&call.state, &call.connection, Instant::now());
    if request.max_wait_ms < 0 || request.min_bytes < 0 || request.max_bytes < 0 {
        return fetch_refused(&call, ErrorCode::InvalidRequest);
    }
    let access = state.authorization.access(connection, ApiKey::Fetch, call.rights, || state.image());
    let is_sample_due = state.observations.fetching(connection, client_id.map(Str::as_str), call.received);
    let asked = session_request(connection, request, call.version, access.as_deref());
    let session = match state.sessions.take(asked, call.received) {
        Ok(session) => session,
        Err(code) => return fetch_refused(&call, code),
    };
    let wants_session = request.session_epoch == 0 && session.partitions.count() > 0;
    if wants_session && session.id == 0 && state.config.max_incremental_fetch_session_cache_slots > 0 {
        call.remember(LIMIT_REACHED, NO_ROOM_FOR_SESSION);
    }
    // A consumer whose login expires while it waits must not get records that arrive after that.
    let max_wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into())
        .min(state.authentication.time_left(connection).unwrap_or(Duration::MAX));
    let max_bytes = as_bytes(request.max_bytes).min(state.config.fetch_max_bytes as usize);
    let wait =
        FetchWait::new(session.partitions.count(), as_bytes(request.min_bytes).min(max_bytes), max_wait);
    let is_debugging = [request.replica_id, request.replica_state.replica_id].contains(&DEBUGGING_REPLICA_ID);
    let fetch = Fetch {
        selector: ReplicaSelector::new(&call, &request.rack_id).filter(|_| !is_debugging),
        client_rack: state.config.rack.as_ref().map(|_| cut(&request.rack_id).into()).unwrap_or_default(),
        call,
        access,
        session,
        max_bytes,
        is_read_committed: request.isolation_level == READ_COMMITTED,
        is_debugging,
        received,
        is_sample_due,
    };
    Reply::long_poll(fetch.run(wait))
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
        let name = Arc::new(name);
        wanted.extend(topic.partitions.iter().map(|it| ((name.clone(), it.partition), position(it))));
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let name = if by_id { TopicRef::Id(topic.topic_id) } else { TopicRef::Name(topic.topic.clone()) };
        let name = Arc::new(name);
        forgotten.extend(topic.partitions.iter().map(|&index| (name.clone(), index)));
    }
    let (session_id, session_epoch) = (request.session_id, request.session_epoch);
    let owner = access.map(|access| access.principal().clone());
    let connection = connection.clone();
    SessionRequest { connection, owner, session_id, session_epoch, by_id, wanted, forgotten }
}

fn position(partition: &FetchPartition) -> FetchPosition {
    FetchPosition {
        offset: Offset(partition.fetch_offset),
        max_bytes: as_bytes(partition.partition_max_bytes),
        epoch: LeaderEpoch(partition.current_leader_epoch),
        last_epoch: LeaderEpoch(partition.last_fetched_epoch),
    }
}

impl Fetch {
    /// With enough data it is ready at its first poll. While it waits, it holds no records, and its memory is reserved.
    async fn run(mut self, mut wait: FetchWait) -> Answer {
        let (state, mut reservation) = (self.call.state.clone(), None);
        loop {
            let mut due = self.find_due();
            let begun = state.partitions.begin_reads(&mut due.iter().flat_map(|due| &due.replica));
            let reads = begun.await;
            if reads.has_waited() {
                due = self.find_due();
            }
            let mut pass = self.read(&reads, due);
            let mut step = wait.after_pass(&pass.summary, self.received.elapsed());
            if step != Step::Respond && reservation.is_none() {
                reservation = state.sessions.reserve_waiting(&self.call.connection, &mut self.session);
                if reservation.is_none() {
                    self.call.remember(LIMIT_REACHED, NO_ROOM_TO_WAIT);
                    if pass.summary.is_leader_uncertain {
                        pass.redirect_to_leader();
                    }
                    step = Step::Respond;
                }
            }
            match step {
                Step::Sync => {
                    let commits = reads.commit_log_ends(&pass.unsynced);
                    drop((reads, pass));
                    Box::pin(synced(&state, &self.call.connection, commits)).await;
                }
                Step::ConfirmLeadership => {
                    drop((reads, pass));
                    Box::pin(state.controller.clone().confirm_leadership()).await;
                }
                Step::Wait(until) => {
                    self.sample(&pass, until);
                    let waiter = self.watch(&reads, &pass);
                    drop((reads, pass));
                    // The next pass finds out why the wait has ended.
                    timeout_at(self.received + until, self.session.partitions.woken(&waiter)).await.ok();
                }
                Step::Respond => {
                    self.sample(&pass, Duration::ZERO);
                    if pass.summary.is_urgent && state.may_forward(&self.call.connection) {
                        drop(reads);
                        Box::pin(self.forward(&mut pass)).await;
                    }
                    return self.respond(pass);
                }
            }
        }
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

/// How long after it was `received` a request waits for records that were requested from the bucket at `since`, even if its own time
/// is over.
pub(super) fn until_bucket(
    state: &State,
    connection: &ConnectionInfo,
    since: Instant,
    received: Instant,
) -> Duration {
    let until = state.partitions.tiered_reads.limits().fetch_wait.saturating_sub(received - since);
    state
        .authentication
        .time_left(connection)
        .map_or(until, |left| until.min(received.elapsed().saturating_add(left)))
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

fn fetch_refused(call: &Call, code: ErrorCode) -> Reply {
    call.reply(&FetchResponse { error_code: code.code(), ..Default::default() })
}
