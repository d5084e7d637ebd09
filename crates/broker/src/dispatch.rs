//! Dispatches requests to their handlers by API key, in a match of four parts, each of which ends in the next. Frequent and cheap requests
//! are handled on the connection's own task; handlers that have to wait return a future.

use std::future::Future;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_cluster::groups::Client;
use ottla_cluster::image::MetadataImage;
use ottla_process::audit::{Change, ClientIdentity};
use ottla_protocol::generated::api_versions::ApiVersionsRequest;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::generated::list_offsets::ListOffsetsRequest;
use ottla_protocol::generated::produce::ProduceRequest;
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader, ResponseHeader};
use ottla_protocol::wire::{Message, Reader, Str, Writer};
use ottla_storage::log::LogSlice;
use ottla_transport::limits::RESPONSE_BYTES_MAX;
use ottla_transport::server::{Answer, Body, ConnectionInfo, Reply, ReplyFrame, Service, Splice};

use crate::authorization::guard::{Guarded, Verdict};
use crate::budget::ClientKey;
use crate::controller_client::ControllerClient;
use crate::groups;
use crate::handler_response::HandlerResponse;
use crate::handlers;
use crate::handlers::fetch::Fetched;
use crate::handlers::produce::ProduceReply;
use crate::limits::{DECODED_BYTES_MAX, REQUEST_BYTES_INLINE_MAX};
use crate::replication::leader;
use crate::state::State;
use crate::work_queues::takes_long;

/// The service behind every client listener.
pub struct Dispatch {
    state: Arc<State>,
}

/// One request on its way to its reply.
pub struct Call {
    key: ApiKey,
    /// Version of the request and of its reply.
    pub version: i16,
    correlation_id: i32,
    received: Instant,
    /// The broker that answers.
    pub state: Arc<State>,
}

impl Call {
    /// Encodes the response and counts the request.
    pub fn frame<T: Message>(&self, response: &T) -> Answer {
        self.spliced(response, Vec::new())
    }

    /// Encodes a response with `slices` of stored records, which go where the message has `Records::Spliced` with a length above 0. Closes
    /// the connection if the response exceeds `RESPONSE_BYTES_MAX` or cannot be encoded, such as an error text beyond 32,767 bytes.
    pub fn spliced<T: Message>(&self, response: &T, slices: Vec<LogSlice>) -> Answer {
        self.count_errors(response);
        let mut writer = Writer::with_capacity(256).bounded(RESPONSE_BYTES_MAX);
        let header = ResponseHeader { correlation_id: self.correlation_id, ..Default::default() };
        header.write(&mut writer, self.key.response_header_version(self.version));
        response.write(&mut writer, self.version);
        self.finish();
        let encoded = match writer.finish() {
            Ok(encoded) => encoded,
            Err(error) => return Answer::Close(format!("no reply to {}: {error}", self.key.name()).into()),
        };
        let places = encoded.splices.iter().filter(|splice| splice.size_bytes > 0);
        let splices = places
            .zip(slices)
            .map(|(place, slice)| Splice { position: place.at, body: Arc::new(LogSliceBody(slice)) })
            .collect();
        Answer::Frame(ReplyFrame::spliced(encoded.head, splices))
    }

    /// The reply, ready now.
    pub fn reply<T: Message>(&self, response: &T) -> Reply {
        self.frame(response).into()
    }

    /// The reply, ready now or when the handler's future is.
    fn answer<T: Message + 'static>(self, answered: HandlerResponse<T>) -> Reply {
        match answered {
            HandlerResponse::Now(response) => self.reply(&response),
            HandlerResponse::Later(response) => Reply::later(async move { self.frame(&response.await) }),
            HandlerResponse::Held(response) => Reply::hold(async move { self.frame(&response.await) }),
        }
    }

    /// The request's correlation id.
    #[must_use]
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }

    /// Counts the request as finished, with its duration.
    pub fn finish(&self) {
        self.state.metrics.api(self.key.code()).observe(self.received.elapsed());
    }

    /// Counts an error of a reply that has no message type.
    pub fn count_error(&self, code: ErrorCode) {
        self.state.metrics.api(self.key.code()).error(code.code());
    }

    /// Counts the errors that a reply carries.
    pub fn count_errors<T: Message>(&self, response: &T) {
        let api = self.state.metrics.api(self.key.code());
        response.error_codes(&mut |code| api.error(code));
    }
}

/// A slice of a log as the body of a reply.
struct LogSliceBody(LogSlice);

impl Body for LogSliceBody {
    fn len_bytes(&self) -> u64 {
        self.0.len_bytes() as u64
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> std::io::Result<usize> {
        self.0.read_at_nowait(buf, usize::try_from(at).expect("a slice is shorter than memory"))
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> std::io::Result<usize> {
        self.0.read_at(buf, usize::try_from(at).expect("a slice is shorter than memory"))
    }

    fn source(&self) -> Option<(BorrowedFd<'_>, u64)> {
        self.0.source()
    }
}

impl Dispatch {
    /// Dispatches to the handlers of `state`.
    #[must_use]
    pub fn new(state: Arc<State>) -> Arc<Self> {
        Arc::new(Self { state })
    }

    fn reply(&self, connection: &Arc<ConnectionInfo>, frame: Bytes, received: Instant) -> Reply {
        self.dispatch(connection, frame, received).unwrap_or_else(|reason| Reply::Close(reason.into()))
    }

    /// Runs a long request on a blocking thread when it is the client's turn, so that this worker's other connections are served meanwhile.
    /// A small request may have a large response, so it also waits while memory is short. A large one holds memory already and must not
    /// wait.
    fn reply_blocking(&self, connection: Arc<ConnectionInfo>, frame: Bytes, received: Instant) -> Reply {
        let (state, client) = (self.state.clone(), ClientKey::of(&connection));
        let dispatch = Self { state: self.state.clone() };
        let is_small = frame.len() <= REQUEST_BYTES_INLINE_MAX;
        Reply::hold(async move {
            let is_hindered = || is_small && connection.is_memory_short();
            let permit = state.work_queues.requests.acquire_unless(&client, is_hindered).await;
            permit.run_blocking(move || dispatch.reply(&connection, frame, received)).await
        })
    }

    fn dispatch(
        &self,
        connection: &Arc<ConnectionInfo>,
        frame: Bytes,
        received: Instant,
    ) -> Result<Reply, String> {
        if self.state.authentication.is_bare(connection) {
            return Ok(handlers::sasl_authenticate::handle_bare(&self.state, frame, connection));
        }
        let (key, version) = key_and_version(&frame)?;
        if let Some(why) = self.state.authentication.refusal(connection, key) {
            return Err(format!("{} {why}", key.name()));
        }
        let mut reader = Reader::bounded(frame, DECODED_BYTES_MAX);
        let header = RequestHeader::read(&mut reader, key.request_header_version(version));
        reader.check().map_err(|error| format!("invalid request header: {error}"))?;
        let state = self.state.clone();
        let call = Call { key, version, correlation_id: header.correlation_id, received, state };
        let (oldest, newest) =
            key.served_versions().ok_or_else(|| format!("{} is not supported", key.name()))?;
        if (0..oldest).contains(&version) {
            let api = key.name();
            let sent = format_args!("{api} version {version}, and the oldest that is served is {oldest}");
            self.state.old_clients.name(connection, header.client_id.as_deref(), sent);
        }
        if version < oldest || version > newest {
            return match key {
                ApiKey::ApiVersions => Ok(handlers::api_versions::too_new(&call)),
                ApiKey::Produce if version >= 0 && version < oldest => {
                    handlers::produce_old::handle(&call, &mut reader)
                }
                _ => Err(format!("{} version {version} is not supported", key.name())),
            };
        }
        self.handle(call, connection, reader, header.client_id.as_ref())
    }

    fn handle(
        &self,
        call: Call,
        connection: &Arc<ConnectionInfo>,
        reader: Reader,
        client_id: Option<&Str>,
    ) -> Result<Reply, String> {
        let (state, version) = (&self.state, call.version);
        let raw = RawRequest { state, call, connection, reader };
        match raw.call.key {
            ApiKey::Produce => produce(raw, client_id),
            ApiKey::Fetch => fetch(raw),
            ApiKey::ReportDurable => report_durable(raw),
            ApiKey::ReachBroker => reach_broker(raw),
            ApiKey::ApiVersions => {
                let request: ApiVersionsRequest = decode(raw.reader, version)?;
                Ok(raw.call.reply(&handlers::api_versions::handle(state, &request, version)))
            }
            ApiKey::SaslHandshake => {
                let request = decode(raw.reader, version)?;
                Ok(raw.call.reply(&handlers::sasl_handshake::handle(state, &request, version, connection)))
            }
            ApiKey::SaslAuthenticate => {
                let request = decode(raw.reader, version)?;
                Ok(handlers::sasl_authenticate::handle(state, raw.call, request, connection))
            }
            ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::OffsetFetch
                if has_stale_metadata(state, raw.call.key) =>
            {
                Err("this broker is isolated, and its metadata is out of date".to_owned())
            }
            ApiKey::Metadata => metadata(raw),
            ApiKey::ListOffsets => list_offsets(raw),
            ApiKey::OffsetForLeaderEpoch => {
                raw.respond_now(|request| handlers::offset_for_leader_epoch::handle(state, request))
            }
            ApiKey::DescribeConfigs => {
                raw.respond_now(|request| handlers::describe_configs::handle(state, request, version))
            }
            ApiKey::DescribeCluster => {
                raw.respond_now(|request| handlers::describe_cluster::handle(state, request, connection))
            }
            ApiKey::DescribeTopicPartitions => {
                raw.respond_now(|request| handlers::describe_topic_partitions::handle(state, request))
            }
            ApiKey::ListConfigResources => {
                raw.respond_now(|request| handlers::list_config_resources::handle(state, request, version))
            }
            ApiKey::ListGroups => raw.respond_now(|request| handlers::list_groups::handle(state, request)),
            ApiKey::FindCoordinator => {
                raw.respond(|request| handlers::find_coordinator::handle(state, request, version, connection))
            }
            _ => handle_group(raw, groups::client(client_id, connection)),
        }
    }
}

/// Whether this broker is isolated and other brokers have taken over: its outdated metadata would send clients back to it forever. Closing
/// the connection makes them try another broker. If no other broker responds at all, they may be dead, and clients can still read here.
fn has_stale_metadata(state: &State, key: ApiKey) -> bool {
    state.controller.is_isolated()
        && (key != ApiKey::OffsetFetch && leader::has_stale_leaders(&state.topics)
            || key != ApiKey::Metadata && state.groups.are_isolated())
}

/// A received request that is not decoded yet.
struct RawRequest<'a> {
    state: &'a Arc<State>,
    call: Call,
    connection: &'a Arc<ConnectionInfo>,
    reader: Reader,
}

impl RawRequest<'_> {
    /// Checks the client's rights and has `handle` answer the authorized part of the request. Used for all requests but ApiVersions, those
    /// of a login, Produce, Fetch, and those that only brokers send.
    fn respond<Q: Guarded>(
        self,
        handle: impl FnOnce(Q) -> HandlerResponse<Q::Response>,
    ) -> Result<Reply, String> {
        let image = self.state.image();
        self.respond_as_of(&image, handle)
    }

    /// [`RawRequest::respond`] with the access rights of `image`.
    fn respond_as_of<Q: Guarded>(
        self,
        image: &Arc<MetadataImage>,
        handle: impl FnOnce(Q) -> HandlerResponse<Q::Response>,
    ) -> Result<Reply, String> {
        let Self { state, call, connection, reader } = self;
        let mut request: Q = decode(reader, call.version)?;
        request.normalize(call.version);
        let access = state.authorization.access(connection, call.key, || image.clone());
        let verdict = access.map_or(Verdict::Allowed, |access| request.guard(&access, call.version));
        let rest = match verdict {
            Verdict::Refused(response) => return Ok(call.reply(&response)),
            Verdict::PartlyAllowed(rest) => Some(rest),
            Verdict::Allowed => None,
        };
        let changes = request.changes().map(|all| Change::new(ClientIdentity::of(connection), call.key, all));
        let answered = handle(request);
        if rest.is_none() && changes.is_none() {
            return Ok(call.answer(answered));
        }
        Ok(call.answer(answered.map(|mut response| {
            if let Some(change) = changes {
                change.tell(&response);
            }
            if let Some(rest) = rest {
                rest(&mut response);
            }
            response
        })))
    }

    /// [`RawRequest::respond`] with a handler that answers immediately.
    fn respond_now<Q: Guarded>(self, handle: impl FnOnce(&Q) -> Q::Response) -> Result<Reply, String> {
        self.respond(|request: Q| HandlerResponse::Now(handle(&request)))
    }

    /// [`RawRequest::respond`] with a handler that returns a future.
    fn respond_later<Q, F>(self, handle: impl FnOnce(Arc<State>, Q) -> F) -> Result<Reply, String>
    where
        Q: Guarded,
        F: Future<Output = Q::Response> + Send + 'static,
    {
        let state = self.state.clone();
        self.respond(|request: Q| HandlerResponse::Later(Box::pin(handle(state, request))))
    }

    /// [`RawRequest::respond`] with a handler that asks the controller on the client's behalf.
    fn decide<Q, F>(self, handle: impl FnOnce(ControllerClient, Q) -> F) -> Result<Reply, String>
    where
        Q: Guarded,
        F: Future<Output = Q::Response> + Send + 'static,
    {
        let controller = self.state.controller.on_behalf_of(ClientIdentity::of(self.connection));
        self.respond(|request: Q| HandlerResponse::Later(Box::pin(handle(controller, request))))
    }

    /// [`RawRequest::respond`] with a handler that needs `__consumer_offsets`, which is created first. `handle` also gets the version.
    fn via_group<Q: Guarded + Send + 'static>(
        self,
        client: Client,
        handle: impl FnOnce(&Arc<State>, &Client, Q, i16) -> HandlerResponse<Q::Response> + Send + 'static,
    ) -> Result<Reply, String> {
        let (state, version) = (self.state, self.call.version);
        self.respond(|request: Q| {
            groups::with_topic(state, move |state| handle(state, &client, request, version))
        })
    }
}

/// Requests to group coordinators.
fn handle_group(raw: RawRequest<'_>, client: Client) -> Result<Reply, String> {
    match raw.call.key {
        ApiKey::OffsetCommit => raw.via_group(client, handlers::offset_commit::handle),
        ApiKey::OffsetFetch => {
            let connection = raw.connection.clone();
            raw.via_group(client, move |state, client, request, version| {
                handlers::offset_fetch::handle(state, &connection, client, request, version)
            })
        }
        ApiKey::JoinGroup => raw.via_group(client, handlers::join_group::handle),
        ApiKey::Heartbeat => raw.via_group(client, handlers::heartbeat::handle),
        ApiKey::LeaveGroup => raw.via_group(client, handlers::leave_group::handle),
        ApiKey::SyncGroup => raw.via_group(client, handlers::sync_group::handle),
        ApiKey::DescribeGroups => raw.via_group(client, handlers::describe_groups::handle),
        ApiKey::DeleteGroups => raw.via_group(client, handlers::delete_groups::handle),
        ApiKey::OffsetDelete => raw.via_group(client, handlers::offset_delete::handle),
        ApiKey::ExplainGroups => raw.via_group(client, handlers::explain_groups::handle),
        _ => handle_topics(raw),
    }
}

/// Requests about topics, their configuration and records, producer ids and log directories.
fn handle_topics(raw: RawRequest<'_>) -> Result<Reply, String> {
    match raw.call.key {
        ApiKey::CreateTopics => raw.decide(handlers::create_topics::handle),
        ApiKey::DeleteTopics => {
            let version = raw.call.version;
            raw.decide(|controller, request| handlers::delete_topics::handle(controller, request, version))
        }
        ApiKey::CreatePartitions => raw.decide(handlers::create_partitions::handle),
        ApiKey::AlterConfigs => raw.decide(handlers::alter_configs::handle),
        ApiKey::IncrementalAlterConfigs => {
            let (state, client) = (raw.state.clone(), ClientKey::of(raw.connection));
            raw.decide(|controller, request| {
                handlers::incremental_alter_configs::handle(state, controller, client, request)
            })
        }
        ApiKey::InitProducerId => raw.respond_later(handlers::init_producer_id::handle),
        ApiKey::DeleteRecords => raw.respond_later(handlers::delete_records::handle),
        ApiKey::AlterReplicaLogDirs => {
            let client = ClientKey::of(raw.connection);
            let handle = |state, request| handlers::alter_replica_log_dirs::handle(state, client, request);
            raw.respond_later(handle).map(hold_next_requests)
        }
        ApiKey::DescribeLogDirs => {
            let client = ClientKey::of(raw.connection);
            let handle = |state, request| handlers::describe_log_dirs::handle(state, client, request);
            raw.respond_later(handle).map(hold_next_requests)
        }
        _ => handle_cluster(raw),
    }
}

/// Holds back the connection's next requests, so that many that are sent together cannot use much memory, such as for large responses.
fn hold_next_requests(reply: Reply) -> Reply {
    match reply {
        Reply::Later(future) => Reply::hold(future),
        other => other,
    }
}

/// Requests of administrators about brokers, replica placement, the quorum, users and ACLs.
fn handle_cluster(raw: RawRequest<'_>) -> Result<Reply, String> {
    let state = raw.state;
    match raw.call.key {
        ApiKey::AlterPartitionReassignments => raw.decide(handlers::alter_partition_reassignments::handle),
        ApiKey::ElectLeaders => raw.decide(handlers::elect_leaders::handle),
        ApiKey::ListPartitionReassignments => raw.decide(handlers::list_partition_reassignments::handle),
        ApiKey::UnregisterBroker => raw.decide(handlers::unregister_broker::handle),
        ApiKey::DescribeClientQuotas => raw.respond_now(handlers::describe_client_quotas::handle),
        ApiKey::DescribeUserScramCredentials => {
            raw.respond_now(|request| handlers::describe_user_scram_credentials::handle(state, request))
        }
        ApiKey::AlterUserScramCredentials => {
            let state = state.clone();
            raw.decide(|controller, request| {
                handlers::alter_user_scram_credentials::handle(state, controller, request)
            })
        }
        ApiKey::DescribeAcls => raw.respond_now(|request| handlers::describe_acls::handle(state, request)),
        ApiKey::CreateAcls => {
            let state = state.clone();
            raw.decide(|controller, request| handlers::create_acls::handle(state, controller, request))
        }
        ApiKey::DeleteAcls => {
            let state = state.clone();
            raw.decide(|controller, request| handlers::delete_acls::handle(state, controller, request))
        }
        ApiKey::UpdateFeatures => raw.decide(handlers::update_features::handle),
        ApiKey::DescribeQuorum => raw.decide(handlers::describe_quorum::handle),
        ApiKey::AddRaftVoter => raw.decide(handlers::add_raft_voter::handle),
        ApiKey::RemoveRaftVoter => raw.decide(handlers::remove_raft_voter::handle),
        other => Err(format!("{} is not supported", other.name())),
    }
}

impl Service for Dispatch {
    fn opened(&self, connection: &Arc<ConnectionInfo>) {
        self.state.authentication.opened(connection);
    }

    fn identified(&self, connection: &Arc<ConnectionInfo>) -> Result<(), String> {
        self.state.authentication.identified(connection)
    }

    fn closed(&self, connection: &Arc<ConnectionInfo>) {
        self.state.authentication.closed(connection);
        self.state.authorization.closed(connection);
    }

    fn call(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        let received = Instant::now();
        // Some messages of a login have no header: their first bytes are no API key.
        let is_long = takes_long(&frame, self.state.topics.partition_count())
            && !self.state.authentication.is_bare(connection);
        match is_long {
            true => self.reply_blocking(connection.clone(), frame, received),
            false => self.reply(connection, frame, received),
        }
    }
}

/// Checks the client's rights by the same metadata image that the response is made from. A newer image may lack a topic, and a client that
/// may only describe it would cause it to be created again.
fn metadata(raw: RawRequest<'_>) -> Result<Reply, String> {
    let (state, version, connection) = (raw.state, raw.call.version, raw.connection);
    let image = state.image();
    raw.respond_as_of(&image, |request| {
        handlers::metadata::handle(state, &image, request, version, connection)
    })
}

fn produce(raw: RawRequest<'_>, client_id: Option<&Str>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader } = raw;
    let mut request: ProduceRequest = decode(reader, call.version)?;
    if let Some(format) = handlers::produce_old::old_format(&request) {
        let sent = format_args!("messages in format {format}, and only record batches (format 2) are stored");
        state.old_clients.name(connection, client_id.map(Str::as_str), sent);
    }
    let image = state.image();
    let access = state.authorization.access(connection, ApiKey::Produce, || image.clone());
    let verdict = access.map_or(Verdict::Allowed, |access| request.guard(&access, call.version));
    let rest = match verdict {
        Verdict::Allowed => None,
        Verdict::PartlyAllowed(rest) => Some(rest),
        Verdict::Refused(response) => {
            return Ok(ProduceReply::refused(&request, response).answer(call, connection));
        }
    };
    Ok(match handlers::produce::handle(state, image, request, call.version, rest) {
        Ok(produced) => produced.answer(call, connection),
        Err(deferred) => {
            let (client, connection) = (ClientKey::of(connection), connection.clone());
            Reply::hold(async move { deferred.finish(client).await.answer(call, &connection) })
        }
    })
}

/// Handles Fetch. Only brokers may fetch as followers. A consumer's rights are checked when its partitions are looked up, since the request
/// does not name those that its session remembers.
fn fetch(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader } = raw;
    let mut request: FetchRequest = decode(reader, call.version)?;
    if request.replica_id >= 0 {
        // In old versions, followers sent their id here, without their broker epoch. Ottla's brokers never do.
        state.authorization.deny_replication(connection, ApiKey::Fetch);
        return Ok(fetch_refused(&call, ErrorCode::ClusterAuthorizationFailed));
    }
    if request.replica_state.replica_id >= 0 {
        let may_follow = state.authorization.may_replicate(connection, ApiKey::Fetch, || state.image());
        if !may_follow {
            return Ok(fetch_refused(&call, ErrorCode::ClusterAuthorizationFailed));
        }
        return Ok(streamed(call, leader::handle(state, &request)));
    }
    // A consumer whose login expires while it waits must not get records that arrive after that.
    if let Some(left) = state.authentication.time_left(connection) {
        request.max_wait_ms = request.max_wait_ms.min(i32::try_from(left.as_millis()).unwrap_or(i32::MAX));
    }
    let access = state.authorization.access(connection, ApiKey::Fetch, || state.image());
    let wait = handlers::fetch::handle(state, connection, &request, call.version, access);
    Ok(streamed(call, wait))
}

fn streamed(call: Call, wait: Result<impl Future<Output = Fetched> + Send + 'static, ErrorCode>) -> Reply {
    match wait {
        Ok(wait) => Reply::long_poll(async move {
            let fetched = wait.await;
            call.spliced(&fetched.response, fetched.slices)
        }),
        Err(code) => fetch_refused(&call, code),
    }
}

fn fetch_refused(call: &Call, code: ErrorCode) -> Reply {
    call.reply(&FetchResponse { error_code: code.code(), ..Default::default() })
}

/// Handles ReportDurable, which has no response.
fn report_durable(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader } = raw;
    let request = decode(reader, call.version)?;
    if state.authorization.may_replicate(connection, ApiKey::ReportDurable, || state.image()) {
        handlers::report_durable::handle(state, &request);
    }
    call.finish();
    Ok(Reply::None)
}

/// Handles ReachBroker. Only brokers may have this one connect to others.
fn reach_broker(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader } = raw;
    let request = decode(reader, call.version)?;
    if !state.authorization.may_replicate(connection, ApiKey::ReachBroker, || state.image()) {
        return Ok(call.reply(&handlers::reach_broker::refused(ErrorCode::ClusterAuthorizationFailed, None)));
    }
    let answer = handlers::reach_broker::handle(state.clone(), request);
    Ok(Reply::later(async move { call.frame(&answer.await) }))
}

fn list_offsets(raw: RawRequest<'_>) -> Result<Reply, String> {
    let (state, version, connection) = (raw.state.clone(), raw.call.version, raw.connection.clone());
    raw.respond(move |request: ListOffsetsRequest| {
        let unsettled = handlers::list_offsets::unsettled(&state, &request);
        let reads_records = handlers::list_offsets::reads_records(&request);
        let answering = state.clone();
        let answer = move || handlers::list_offsets::handle(&answering, &request, version);
        if unsettled.is_empty() && !reads_records {
            return HandlerResponse::Now(answer());
        }
        HandlerResponse::Later(Box::pin(async move {
            for end in unsettled {
                // If the leadership ended meanwhile, the response shows it.
                end.await.ok();
            }
            if !reads_records {
                return answer();
            }
            state.work_queues.lookups.run_blocking(ClientKey::of(&connection), answer).await
        }))
    })
}

fn key_and_version(frame: &Bytes) -> Result<(ApiKey, i16), String> {
    let Some((&[a, b, c, d], _)) = frame.split_first_chunk::<4>() else {
        return Err(format!("a request of {} bytes is too short for a header", frame.len()));
    };
    let (key, version) = (i16::from_be_bytes([a, b]), i16::from_be_bytes([c, d]));
    let key = ApiKey::from_i16(key).ok_or_else(|| format!("unknown API key {key}"))?;
    Ok((key, version))
}

/// Decodes a request. Like Kafka, it ignores bytes behind the request: librdkafka (at least up to 2.16) sends three of them in a flexible
/// Metadata request for all topics.
fn decode<T: Message>(mut reader: Reader, version: i16) -> Result<T, String> {
    let request = T::read(&mut reader, version);
    match reader.check() {
        Ok(()) => Ok(request),
        Err(error) => Err(format!("invalid {} request, version {version}: {error}", T::NAME)),
    }
}
