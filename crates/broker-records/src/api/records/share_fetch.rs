//! Handles ShareFetch: applies its acknowledgements, locks records for the member while those are being stored, and waits if there are none.

mod forwarding;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla_broker_clients::admission::quotas::Meter;
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_clients::metrics::zones::Cause;
use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_coordination::share::deliveries::{Acquired, Deliveries, Wanted};
use ottla_broker_coordination::share::sessions::{
    OPENING_EPOCH, PartitionId, SessionRequest, SessionStep, Watched,
};
use ottla_broker_replicas::partitions::reading::ReadPass;
use ottla_cluster::share::settings::ShareSettings;
use ottla_partition::Partition;
use ottla_partition::read::ReadLimits;
use ottla_partition::sessions::partitions::SessionPartitions;
use ottla_partition::wait::Waiter;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_fetch::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest, ShareFetchResponse,
    ShareFetchableTopicResponse,
};
use ottla_protocol::wire::{Message as _, Records, Str};
use ottla_storage::log::LogSlice;
use ottla_transport::server::Reply;
use tokio::time::{Instant, timeout};

use crate::api::leaders::CurrentLeaders;
use crate::api::reasons::{LIMIT_REACHED, NO_ROOM_FOR_DELIVERIES};
use crate::api::records::fetch::{is_lasting, synced, until_bucket};
use crate::api::records::share_acknowledge::{
    Acknowledged, Acknowledging, Refusal, Requester, lock_timeout_ms,
};
use crate::api::relay::share::{RemoteParts, RemoteShares};
use crate::api::request::{RawRequest, decode};
use crate::api::zones::ZoneCounter;
use crate::limits::SHARE_READ_BYTES_MAX;

/// The values of `ShareAcquireMode` (KIP-1206).
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// A fetch in progress.
struct ShareFetch {
    requester: Requester,
    /// `None` if no quota applies.
    meter: Option<Arc<Meter>>,
    session: SessionStep,
    epoch: i32,
    settings: Arc<ShareSettings>,
    records_max: i64,
    is_strict: bool,
    batch_size: i64,
    min_bytes: usize,
    max_bytes: usize,
    deadline: Instant,
    /// Whether the latest pass has found records missing that are in the bucket.
    awaits_bucket: AtomicBool,
    /// The time from the latest pass until a delayed record is due; `u64::MAX` if there is none.
    due_in_ms: AtomicU64,
    /// The partitions for which this broker is an entry of the relay. They are not in `session`.
    remote: Option<RemoteShares>,
}

/// A partition of the session that is due.
struct Found {
    number: u32,
    id: PartitionId,
    replica: Result<Arc<Partition>, ErrorCode>,
}

/// The partitions that have records or an error.
type Parts = BTreeMap<PartitionId, Result<Acquired, ErrorCode>>;

pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let requester = Requester::new(&raw);
    let RawRequest { state, mut call, connection, client_id, reader, .. } = raw;
    state.observations.fetching(connection, client_id.map(Str::as_str), Instant::now().into_std());
    let request: ShareFetchRequest = decode(reader, call.version)?;
    call.set_subject(request.subject());
    // A consumer whose login expires while it waits must not get records that arrive after that.
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0))
        .min(state.authentication.time_left(connection).unwrap_or(Duration::MAX));
    let deadline = Instant::now() + max_wait;
    Ok(match handle(requester, call.meter.clone(), &request, deadline) {
        Ok((mut fetch, acknowledged)) => Reply::long_poll(async move {
            let (parts, remote) = fetch.acquire_anywhere().await;
            if parts.is_empty() && fetch.lacks_room() {
                call.remember(LIMIT_REACHED, NO_ROOM_FOR_DELIVERIES);
            }
            if let Some(meter) = &call.meter {
                let local = parts.values().flatten().map(|acquired| acquired.slice.len_bytes());
                meter
                    .charge_fetched(local.chain(remote.values().map(|data| data.records.size_bytes())).sum());
            }
            let (response, slices) = fetch.respond(parts, remote, acknowledged.stored().await);
            call.spliced(&response, slices)
        }),
        Err(Refusal { code, text }) => {
            let response =
                ShareFetchResponse { error_code: code.code(), error_message: text, ..Default::default() };
            if code != ErrorCode::ShareSessionLimitReached {
                return Ok(call.reply(&response));
            }
            // Clients ask again without a pause.
            Reply::long_poll(async move {
                tokio::time::sleep_until(deadline).await;
                call.frame(&response)
            })
        }
    })
}

fn handle(
    requester: Requester,
    meter: Option<Arc<Meter>>,
    request: &ShareFetchRequest,
    deadline: Instant,
) -> Result<(ShareFetch, Acknowledged), Refusal> {
    let (group_id, member_id) = requester.admit(request.group_id.as_ref(), request.member_id.as_ref())?;
    let (share, epoch) = (&requester.state.share_partitions, request.share_session_epoch);
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| ((topic.topic_id, partition.partition_index), partition))
    });
    let batches = partitions.clone().flat_map(|(id, partition)| {
        let batches = partition.acknowledgement_batches.iter();
        batches.map(move |it| (id, (it.first_offset, it.last_offset, &it.acknowledge_types[..])))
    });
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if limits.iter().any(|limit| *limit < 0) {
        return Err(Refusal::invalid("a limit of the request is negative"));
    }
    if request.is_renew_ack && limits != [0; 4] {
        return Err(Refusal::invalid("a request that renews locks must not fetch: its limits must be 0"));
    }
    if ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&request.share_acquire_mode) {
        return Err(Refusal::invalid("unknown acquire mode"));
    }
    if epoch == OPENING_EPOCH && batches.clone().next().is_some() {
        return Err(Refusal::invalid("the request that opens a session must not acknowledge records"));
    }
    let forgotten = request.forgotten_topics_data.iter();
    let mut session = share.sessions.advance(SessionRequest {
        connection: &requester.connection,
        group_id,
        member_id,
        epoch,
        named: partitions.map(|(id, _)| id).collect(),
        forgotten: forgotten
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
            .collect(),
    })?;
    share.revalidate(group_id, &session.added);
    let settings = share.settings(&requester.image, group_id);
    let acknowledging = Acknowledging { epoch, may_renew: request.is_renew_ack, batches };
    let remote = RemoteShares::split(&requester.state, &requester.connection, &mut session, epoch);
    let acknowledged = requester.acknowledge(&session.member, &settings, acknowledging, remote.as_ref());
    let max_bytes =
        (request.max_bytes.unsigned_abs() as usize).min(requester.state.config.fetch_max_bytes as usize);
    let fetch = ShareFetch {
        requester,
        meter,
        session,
        epoch,
        settings,
        records_max: request.max_records.into(),
        is_strict: request.share_acquire_mode == RECORD_LIMIT,
        batch_size: match (request.share_acquire_mode, request.batch_size) {
            (BATCH_OPTIMIZED, size @ 1..) => size.into(),
            _ => i64::MAX,
        },
        min_bytes: (request.min_bytes.unsigned_abs() as usize).min(max_bytes),
        max_bytes,
        deadline,
        awaits_bucket: AtomicBool::new(false),
        due_in_ms: AtomicU64::new(u64::MAX),
        remote,
    };
    Ok((fetch, acknowledged))
}

impl ShareFetch {
    async fn acquire(&mut self) -> Parts {
        if self.records_max == 0 || self.max_bytes == 0 || self.session.partitions.is_empty() {
            return Parts::new();
        }
        let watched =
            self.session.member.swap_watched(None).filter(|it| Arc::ptr_eq(&it.of, &self.session.partitions));
        let mut watched = watched.unwrap_or_else(|| self.all_due());
        let parts = self.acquire_from(&mut watched).await;
        self.session.member.swap_watched(Some(watched).filter(|watched| watched.memory.is_some()));
        parts
    }

    /// The session's partitions. Each request begins with another one, so that none is starved even if the order is never kept.
    fn all_due(&self) -> Watched {
        let (Requester { state, connection, image, .. }, of) =
            (&self.requester, self.session.partitions.clone());
        let mut partitions = SessionPartitions::default();
        partitions.reserve(of.len());
        for id in of.iter().cycle().skip(self.epoch.unsigned_abs() as usize % of.len()).take(of.len()) {
            partitions.name(*id, || ());
        }
        let memory = state
            .sessions
            .reserve(connection, of.len() * SessionPartitions::<PartitionId, ()>::PARTITION_BYTES);
        Watched { partitions, of, settings: self.settings.clone(), image_index: image.index(), memory }
    }

    /// Tries until there are records, or an error that the client should act on, or the time is over.
    async fn acquire_from(&mut self, watched: &mut Watched) -> Parts {
        let (received, mut is_first, mut bucket_deadline) = (Instant::now(), true, None);
        loop {
            let (waiter, is_last) =
                (Waiter::new(), Instant::now() >= self.deadline || self.session.member.is_gone());
            if !self.follow_metadata() {
                return Parts::new();
            }
            let (found, state) = (self.find_due(watched), &self.requester.state);
            let begun = state.partitions.begin_reads(&mut found.iter().flat_map(|it| &it.replica));
            let pass = begun.await;
            // Asked for each read: while this request has waited, others may have used the quota.
            let mut max_bytes = self.max_bytes;
            if let Some(meter) = &self.meter {
                let Some(allowed) = meter.fetch_bytes_max(max_bytes) else {
                    meter.withhold();
                    return Parts::new();
                };
                max_bytes = allowed;
            }
            if std::mem::take(&mut is_first) {
                let unsynced = self.unsynced(&found, self.wanted(&pass, max_bytes, &waiter));
                if !unsynced.is_empty() {
                    let commits = pass.commit_log_ends(&unsynced);
                    drop(pass);
                    synced(state, &self.requester.connection, commits).await;
                    continue;
                }
            }
            let (parts, visited) = self.read(&pass, &found, max_bytes, &waiter, is_last);
            self.after_read(watched, &found[..visited], &parts);
            drop(pass);
            // If errors that stay were answered immediately each time, clients would retry without a pause.
            let is_urgent = |code| match code {
                ErrorCode::UnknownServerError => false,
                code => self.epoch == OPENING_EPOCH || !is_lasting(code),
            };
            if parts.values().any(|part| part.as_ref().err().is_none_or(|code| is_urgent(*code))) {
                return parts;
            }
            let (mut deadline, awaits_bucket) =
                (self.deadline, self.awaits_bucket.swap(false, Ordering::Relaxed));
            if is_last {
                if !awaits_bucket || self.session.member.is_gone() {
                    return parts;
                }
                let connection = &self.requester.connection;
                deadline = *bucket_deadline
                    .get_or_insert_with(|| received + until_bucket(state, connection, received, received));
                if Instant::now() >= deadline {
                    return parts;
                }
            }
            drop(parts);
            let due_in = Duration::from_millis(self.due_in_ms.swap(u64::MAX, Ordering::Relaxed));
            let wait = deadline.saturating_duration_since(Instant::now()).min(due_in);
            // At the deadline there is one more attempt.
            timeout(wait, watched.partitions.woken(&waiter)).await.ok();
            // A long run of aborted records wakes it at once, again and again.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Whether one of its partitions delivers no new records, for lack of memory.
    fn lacks_room(&self) -> bool {
        let (state, group_id) = (&self.requester.state, &self.session.member.group_id);
        let find =
            |id| state.share_partitions.find(group_id, id, &self.requester.partition(id).ok()?).ok()?;
        state.metrics.refusals.count(BudgetKind::ShareDeliveries) > 0
            && self.session.partitions.iter().copied().filter_map(find).any(|it| it.lacks_room())
    }

    /// Takes over settings and rights that have changed while it waited. Returns false if the client may not read in its group anymore.
    fn follow_metadata(&mut self) -> bool {
        let (requester, group_id) = (&self.requester, &self.session.member.group_id);
        let image = requester.state.image();
        if Arc::ptr_eq(&image, &requester.image) {
            return true;
        }
        self.settings = requester.state.share_partitions.settings(&image, group_id);
        let access =
            requester.access.as_ref().map(|access| access.renewed(&image).unwrap_or_else(|| access.clone()));
        let (state, connection) = (requester.state.clone(), requester.connection.clone());
        self.requester = Requester { state, connection, image, access };
        self.requester.may_read_group(group_id)
    }

    /// Looks up the partitions that are due. After a change of the metadata, so are those that it affects.
    fn find_due(&self, watched: &mut Watched) -> Vec<Found> {
        let (Watched { partitions, settings, image_index, .. }, requester) = (watched, &self.requester);
        if std::mem::replace(image_index, requester.image.index()) != requester.image.index() {
            let affects_all = std::mem::replace(settings, self.settings.clone()) != self.settings;
            partitions.make_due_if(|id, ()| affects_all || requester.partition(*id).is_err());
        }
        let due = partitions
            .begin_pass()
            .into_iter()
            .filter_map(|number| Some((number, partitions.get(number)?.0)));
        due.map(|(number, id)| Found { number, id, replica: requester.partition(id) }).collect()
    }

    /// Moves the partitions with records to the end of the order, and makes those idle that have nothing to deliver.
    fn after_read(&self, watched: &mut Watched, found: &[Found], parts: &Parts) {
        let (share, group_id) = (&self.requester.state.share_partitions, &self.session.member.group_id);
        for Found { number, id, replica } in found.iter().filter(|_| watched.memory.is_some()) {
            if parts.contains_key(id) {
                watched.partitions.move_to_back(*number);
            } else if let Ok(replica) = replica
                && let Ok(Some(deliveries)) = share.find(group_id, *id, replica)
            {
                watched.partitions.try_idle(*number, |waiter| deliveries.watch_idle(&self.settings, waiter));
            }
        }
    }

    fn wanted<'a>(&'a self, pass: &'a ReadPass<'a>, max_bytes: usize, waiter: &'a Arc<Waiter>) -> Wanted<'a> {
        Wanted {
            pass,
            member: &self.session.member,
            settings: &self.settings,
            records_max: self.records_max,
            is_strict: self.is_strict,
            batch_size: self.batch_size,
            limits: ReadLimits { max_bytes: max_bytes.min(SHARE_READ_BYTES_MAX), at_least_one_batch: true },
            waiter,
            awaits_bucket: &self.awaits_bucket,
            due_in_ms: &self.due_in_ms,
        }
    }

    fn open(&self, Found { id, replica, .. }: &Found) -> Result<Arc<Deliveries>, ErrorCode> {
        let (partition, client) =
            (replica.as_ref().map_err(|code| *code)?, self.requester.connection.client());
        if partition.is_isolated() {
            // Another leader may be delivering the same records.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let group_id = &self.session.member.group_id;
        self.requester.state.share_partitions.find_or_add(group_id, *id, partition, &self.settings, &client)
    }

    /// The partitions with acknowledged records that are visible after a sync, unless the group is too far behind to get them now.
    fn unsynced(&self, found: &[Found], wanted: Wanted<'_>) -> Vec<Arc<Partition>> {
        let is_near_end = |found: &Found| {
            self.open(found)
                .and_then(|deliveries| deliveries.available_bytes(wanted))
                .is_ok_and(|bytes| bytes < usize::MAX)
        };
        let unsynced = |found: &Found| {
            found
                .replica
                .as_ref()
                .ok()
                .filter(|partition| partition.hides_acknowledged() && is_near_end(found))
                .cloned()
        };
        found.iter().filter_map(unsynced).collect()
    }

    /// Also returns how many partitions it has looked at before the limits were reached.
    fn read(
        &self,
        pass: &ReadPass<'_>,
        found: &[Found],
        max_bytes: usize,
        waiter: &Arc<Waiter>,
        is_last: bool,
    ) -> (Parts, usize) {
        let (state, mut wanted) = (&self.requester.state, self.wanted(pass, max_bytes, waiter));
        let mut parts = Parts::new();
        // Records are locked only when the response is sent.
        if self.min_bytes > 1 && !is_last {
            let mut bytes = 0_usize;
            for one @ Found { id, .. } in found {
                match self.open(one).and_then(|deliveries| deliveries.available_bytes(wanted)) {
                    Ok(more) => bytes = bytes.saturating_add(more),
                    Err(code) => drop(parts.insert(*id, Err(code))),
                }
            }
            if bytes < self.min_bytes.min(max_bytes) {
                return (parts, found.len());
            }
        }
        let (mut bytes_left, mut slices_left) = (max_bytes, state.partitions.logs.files_of_reply_max());
        for (visited, one @ Found { id, .. }) in (1..).zip(found) {
            let part = self.open(one).and_then(|deliveries| deliveries.acquire(wanted));
            if let Ok(Some(Acquired { deliveries, slice })) = &part {
                let records = deliveries.iter().map(|it| it.offsets.end - it.offsets.start).sum::<i64>();
                if let Ok(partition) = &one.replica {
                    let traffic = Traffic::read(records, slice.len_bytes());
                    state.tallies().partition(partition, traffic);
                    state.tallies().client(self.requester.connection.id(), traffic);
                }
                wanted.records_max -= records;
                bytes_left = bytes_left.saturating_sub(slice.len_bytes());
                slices_left = slices_left.saturating_sub(1);
                wanted.limits =
                    ReadLimits { max_bytes: bytes_left.min(SHARE_READ_BYTES_MAX), at_least_one_batch: false };
            }
            parts.extend(part.transpose().map(|part| (*id, part)));
            if wanted.records_max <= 0 || bytes_left == 0 || slices_left == 0 {
                return (parts, visited);
            }
        }
        (parts, found.len())
    }

    fn respond(
        &self,
        mut parts: Parts,
        mut remote: RemoteParts,
        mut acknowledged: BTreeMap<PartitionId, Refusal>,
    ) -> (ShareFetchResponse, Vec<LogSlice>) {
        let (state, image) = (&self.requester.state, self.requester.state.image());
        let mut leaders = CurrentLeaders::new(state, &image, &self.requester.connection);
        let counter = ZoneCounter::new(state, &self.requester.connection, "", Cause::Consumers);
        let mut ids: Vec<_> = parts
            .keys()
            .chain(remote.keys())
            .chain(acknowledged.keys())
            .chain(&self.session.added)
            .copied()
            .collect();
        ids.sort_unstable();
        ids.dedup();
        let (mut responses, mut slices) = (Vec::<ShareFetchableTopicResponse>::new(), Vec::new());
        for id @ (topic_id, partition_index) in ids {
            let mut data =
                PartitionData { partition_index, records: Records::Spliced(0), ..Default::default() };
            match parts.remove(&id) {
                Some(Ok(Acquired { deliveries, slice })) => {
                    state.metrics.fetched_bytes.add(slice.len_bytes() as u64);
                    let (records, slice) = slice.into_records();
                    data.records = records;
                    slices.extend(slice);
                    let acquired = deliveries.into_iter().map(|it| AcquiredRecords {
                        first_offset: it.offsets.start,
                        last_offset: it.offsets.end - 1,
                        delivery_count: it.delivery_count,
                        ..Default::default()
                    });
                    data.acquired_records = acquired.collect();
                }
                Some(Err(code)) => data.error_code = code.code(),
                None => {
                    if let Some(PartitionData { error_code, records, acquired_records, .. }) =
                        remote.remove(&id)
                    {
                        let records = if acquired_records.is_empty() { data.records } else { records };
                        data = PartitionData { error_code, records, acquired_records, ..data };
                    }
                }
            }
            counter.count(topic_id, data.records.size_bytes());
            if let Some(Refusal { code, text }) = acknowledged.remove(&id) {
                (data.acknowledge_error_code, data.acknowledge_error_message) = (code.code(), text);
            }
            let (leader_id, leader_epoch) = leaders.find_by_id(&topic_id, partition_index, data.error_code);
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
            if responses.last().is_none_or(|topic| topic.topic_id != topic_id) {
                responses.push(ShareFetchableTopicResponse { topic_id, ..Default::default() });
            }
            responses.last_mut().expect("the first partition makes one").partitions.push(data);
        }
        let nodes = leaders.into_nodes().map(|node| NodeEndpoint {
            node_id: node.id.0,
            host: node.host.into(),
            port: node.port,
            rack: node.rack.map(Into::into),
            ..Default::default()
        });
        let response = ShareFetchResponse {
            acquisition_lock_timeout_ms: lock_timeout_ms(&self.settings),
            responses,
            node_endpoints: nodes.collect(),
            ..Default::default()
        };
        (response, slices)
    }
}
