//! A mock broker with one topic, mostly with one partition, whose log the test defines.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use ottla_protocol::generated::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
};
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use ottla_protocol::generated::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::generated::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use ottla_protocol::generated::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use ottla_protocol::generated::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader, ResponseHeader};
use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{Batches, Builder, Compression};
use ottla_protocol::wire::{Message, Reader, Records, Str, Writer};
use ottla_transport::server::{
    Answer, ConnectionInfo, Listener, ListenerOptions, Reply, ReplyFrame, Server, ServerOptions, Service,
};
use tokio_util::sync::CancellationToken;

use crate::coordinator::Group;
use crate::support::{long_poll, until};
use crate::transaction_coordinator::TransactionCoordinator;
use crate::{administration, changes, descriptions};

/// The topic's name.
pub const TOPIC: &str = "played";
pub const BROKER: i32 = 1;

/// State of the broker. Tests may change it at any time.
pub struct BrokerState {
    pub cluster_id: Option<&'static str>,
    /// The address of a second broker in metadata.
    pub peer: Option<SocketAddr>,
    /// The address of the first broker in metadata, if this one is its `peer`.
    pub leader: Option<SocketAddr>,
    /// The version of each ApiVersions request.
    pub greetings: Vec<i16>,
    pub topic_id: Uuid,
    /// Number of partitions in metadata. Only the first one has a log.
    pub partitions_count: i32,
    /// Whether metadata contains a leader.
    pub is_led: bool,
    pub leader_epoch: i32,
    /// The topic's error in Metadata and Produce responses. An unknown topic exists again after a metadata request that
    /// may create it.
    pub refusal: ErrorCode,
    pub batches: Vec<u8>,
    /// Batches that are added as soon as a client has requested an offset.
    pub coming: Vec<u8>,
    /// Records before this offset were deleted.
    pub start: i64,
    /// The end of the log, if it is after the last batch.
    pub end: Option<i64>,
    /// Records before this offset are only in tiered storage.
    pub local_start: i64,
    /// Number of requests for `local_start`.
    pub local_start_requests: usize,
    /// Whether consumers with a rack are sent to the `peer`.
    pub prefers_peer: bool,
    /// Number of fetches that do not wait.
    pub probes: usize,
    /// Number of DescribeConfigs requests.
    pub config_requests: usize,
    /// The connection is closed at a larger Produce request.
    pub request_bytes_max: Option<usize>,
    /// Larger batches are refused.
    pub batch_bytes_max: usize,
    /// The number of records in each accepted batch.
    pub produced: Vec<i64>,
    /// For each of the next accepted batches, the connection is closed without a response, and the state is changed like this.
    pub produce_losses: Vec<fn(&mut BrokerState)>,
    /// Aborted transactions, each with the offset of its marker.
    pub aborted: Vec<(AbortedTransaction, i64)>,
    /// APIs with the first and last version that are served.
    pub served: Vec<(ApiKey, i16, i16)>,
    /// Every fetch of the partition: version, leader epoch of the client, offset.
    pub fetches: Vec<(i16, i32, i64)>,
    /// Number of metadata requests.
    pub metadata_requests: usize,
    /// Whether metadata responses are sent late, after their content was determined.
    pub is_slow: bool,
    /// Whether it cannot confirm its metadata.
    pub is_cut_off: bool,
    /// Whether the next metadata response contains a broker that has died.
    pub names_dead: bool,
    /// The next request of this API is executed, but its response is lost.
    pub lost: Option<ApiKey>,
    /// Error code, message and `ChangedNothing` for the next topic to be created, although it exists afterwards.
    pub undecided: Option<(ErrorCode, &'static str, bool)>,
    /// The pause that Produce responses demand.
    pub throttle_time_ms: i32,
    /// Changes that were made.
    pub made: Vec<ApiKey>,
    /// Administrative requests, as text.
    pub asked: Vec<String>,
    pub group: Group,
    /// If there is one, it also gets Produce.
    pub transactions: Option<TransactionCoordinator>,
}

impl BrokerState {
    /// A broker with this log, which serves every version.
    pub fn new(batches: Vec<u8>) -> BrokerState {
        let mut served = vec![
            (ApiKey::ApiVersions, 0, 4),
            (ApiKey::Metadata, 0, 12),
            (ApiKey::ListOffsets, 1, 8),
            (ApiKey::Fetch, 4, 18),
            (ApiKey::OffsetForLeaderEpoch, 2, 4),
            (ApiKey::Produce, 3, 13),
            (ApiKey::FindCoordinator, 0, 6),
            (ApiKey::JoinGroup, 0, 9),
            (ApiKey::LeaveGroup, 0, 5),
            (ApiKey::SyncGroup, 0, 5),
            (ApiKey::Heartbeat, 0, 4),
            (ApiKey::OffsetCommit, 2, 9),
            (ApiKey::OffsetFetch, 1, 9),
        ];
        served.extend(administration::SERVED);
        served.extend(changes::SERVED);
        served.extend(descriptions::SERVED);
        let topic_id = Uuid([1; 16]);
        BrokerState {
            cluster_id: None,
            peer: None,
            leader: None,
            greetings: Vec::new(),
            topic_id,
            partitions_count: 1,
            is_led: true,
            leader_epoch: 0,
            refusal: ErrorCode::None,
            batches,
            coming: Vec::new(),
            start: 0,
            end: None,
            local_start: 0,
            local_start_requests: 0,
            prefers_peer: false,
            probes: 0,
            config_requests: 0,
            request_bytes_max: None,
            batch_bytes_max: usize::MAX,
            produced: Vec::new(),
            produce_losses: Vec::new(),
            aborted: Vec::new(),
            served,
            fetches: Vec::new(),
            metadata_requests: 0,
            is_slow: false,
            is_cut_off: false,
            names_dead: false,
            lost: None,
            undecided: None,
            throttle_time_ms: 0,
            made: Vec::new(),
            asked: Vec::new(),
            group: Group::default(),
            transactions: None,
        }
    }

    fn bounds(&self) -> (i64, i64) {
        let mut offsets = Batches::new(&self.batches).map(|batch| {
            let batch = batch.unwrap();
            (batch.header().base_offset.0, batch.header().next_offset().0)
        });
        let first = offsets.next().unwrap_or_default();
        (first.0.max(self.start), self.end.unwrap_or(offsets.last().unwrap_or(first).1))
    }

    /// The batches from the one that contains `offset`.
    fn from(&self, offset: i64) -> Bytes {
        let mut walk = Batches::new(&self.batches);
        loop {
            let at = walk.position();
            match walk.next() {
                Some(batch) if batch.as_ref().unwrap().header().next_offset().0 <= offset => {}
                _ => return Bytes::copy_from_slice(&self.batches[at..]),
            }
        }
    }

    /// The highest epoch up to `epoch`, and its end offset.
    fn end_of_epoch(&self, epoch: i32) -> (i32, i64) {
        let mut found = (-1, -1);
        for batch in Batches::new(&self.batches) {
            let batch = batch.unwrap();
            let header = batch.header();
            if header.partition_leader_epoch.0 <= epoch {
                found = (header.partition_leader_epoch.0, header.next_offset().0);
            }
        }
        found
    }
}

/// Batches of one record each, with `text` and the offset as the value.
pub fn records(offsets: std::ops::Range<i64>, epoch: i32, text: &str) -> Vec<u8> {
    let batches = offsets.map(|offset| {
        let mut builder =
            Builder::new(Compression::None).base_offset(Offset(offset)).leader_epoch(LeaderEpoch(epoch));
        builder.append(1, None, Some(format!("{text} {offset}").as_bytes()), &[]).unwrap();
        builder.finish().unwrap()
    });
    batches.flatten().collect()
}

/// A running broker, which stops when it is dropped.
pub struct MockBroker {
    pub address: SocketAddr,
    state: Arc<Mutex<BrokerState>>,
    shutdown: CancellationToken,
}

impl MockBroker {
    pub fn start(mut state: BrokerState) -> MockBroker {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listener = Listener::bind(&ListenerOptions::new("PLAINTEXT", any)).expect("a free port");
        let address = listener.local_address();
        state.group.coordinator = Some(address);
        let state = Arc::new(Mutex::new(state));
        let shutdown = CancellationToken::new();
        let service = Arc::new(MockService { state: state.clone(), address });
        Server::start(ServerOptions::default(), vec![listener], service, shutdown.clone())
            .expect("inside a runtime");
        MockBroker { address, state, shutdown }
    }

    pub fn state(&self) -> MutexGuard<'_, BrokerState> {
        self.state.lock().unwrap()
    }

    /// Waits for a fetch with this leader epoch and offset.
    pub async fn fetched(&self, epoch: i32, offset: i64) {
        let is_so = || self.state().fetches.iter().any(|(_, e, o)| (*e, *o) == (epoch, offset));
        until(&format!("a fetch of {offset} in epoch {epoch}"), is_so).await;
    }
}

impl Drop for MockBroker {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

struct MockService {
    state: Arc<Mutex<BrokerState>>,
    address: SocketAddr,
}

/// A received request.
pub struct Call {
    pub api: ApiKey,
    pub version: i16,
    correlation_id: i32,
    reader: Reader,
}

impl Call {
    pub fn read<Q: Message>(&mut self) -> Q {
        let request = Q::read(&mut self.reader, self.version);
        self.reader.check().unwrap();
        request
    }

    pub fn frame<R: Message>(&self, response: &R) -> Bytes {
        let mut writer = Writer::new();
        let header = ResponseHeader { correlation_id: self.correlation_id, ..ResponseHeader::default() };
        header.write(&mut writer, self.api.response_header_version(self.version));
        response.write(&mut writer, self.version);
        writer.finish_bytes().unwrap()
    }
}

impl Service for MockService {
    fn call(&self, _connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        let number = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
        let (api, version) = (ApiKey::from_i16(number(0)).unwrap(), number(2));
        let frame_bytes = frame.len();
        let mut reader = Reader::new(frame);
        let header = RequestHeader::read(&mut reader, api.request_header_version(version));
        let mut call = Call { api, version, correlation_id: header.correlation_id, reader };
        let mut state = self.state.lock().unwrap();
        let range = state.served.iter().find(|(served, ..)| *served == api);
        assert!(range.is_some_and(|(_, min, max)| (min..=max).contains(&&version)), "{api:?} {version}");
        match api {
            ApiKey::ApiVersions => {
                let request: ApiVersionsRequest = call.read();
                state.greetings.push(version);
                let mut response = versions(&state);
                if request.cluster_id.is_some()
                    && (request.cluster_id.as_deref(), request.node_id) != (state.cluster_id, BROKER)
                {
                    response = ApiVersionsResponse {
                        error_code: ErrorCode::RebootstrapRequired.code(),
                        ..Default::default()
                    };
                }
                Reply::bytes(call.frame(&response))
            }
            ApiKey::Metadata => self.answer_metadata(&mut call, &mut state),
            ApiKey::ExplainBroker => {
                let request: ExplainBrokerRequest = call.read();
                let metadata_unconfirmed = request.check_metadata && state.is_cut_off;
                Reply::bytes(
                    call.frame(&ExplainBrokerResponse { metadata_unconfirmed, ..Default::default() }),
                )
            }
            ApiKey::ListOffsets => {
                let request = call.read();
                let frame = call.frame(&list_offsets(&mut state, &request));
                let coming = std::mem::take(&mut state.coming);
                state.batches.extend(coming);
                Reply::bytes(frame)
            }
            ApiKey::OffsetForLeaderEpoch => {
                let request = call.read();
                Reply::bytes(call.frame(&ends(&state, &request)))
            }
            ApiKey::Fetch => {
                let request = call.read();
                let (response, is_news) = fetch(&mut state, &request, version);
                let frame = call.frame(&response);
                if is_news {
                    return Reply::bytes(frame);
                }
                Reply::later(async move {
                    long_poll().await;
                    Answer::Frame(ReplyFrame::new(frame))
                })
            }
            ApiKey::Produce if state.transactions.is_none() => {
                if state.request_bytes_max.is_some_and(|limit| frame_bytes > limit) {
                    return Reply::Close("the request is too large".into());
                }
                let request: ProduceRequest = call.read();
                let frame = call.frame(&produce(&mut state, &request));
                match state.produce_losses.pop() {
                    Some(change) => {
                        change(&mut state);
                        Reply::Close("the response is lost".into())
                    }
                    None if request.acks == 0 => Reply::None,
                    None => Reply::bytes(frame),
                }
            }
            _ => {
                let answer =
                    state.transactions.as_mut().and_then(|transactions| transactions.answer(&mut call));
                let answer = answer.or_else(|| state.group.answer(&mut call));
                let frame = answer.unwrap_or_else(|| administration::answer(&mut call, &mut state));
                match state.lost.take_if(|lost| *lost == api) {
                    Some(_) => Reply::Close("the answer is lost".into()),
                    None => Reply::bytes(frame),
                }
            }
        }
    }
}

fn versions(state: &BrokerState) -> ApiVersionsResponse {
    let api = |(api, min, max): &(ApiKey, i16, i16)| ApiVersion {
        api_key: api.code(),
        min_version: *min,
        max_version: *max,
        ..ApiVersion::default()
    };
    let feature = |transactions: &TransactionCoordinator| FinalizedFeatureKey {
        name: Str::from_static("transaction.version"),
        max_version_level: transactions.level,
        ..FinalizedFeatureKey::default()
    };
    ApiVersionsResponse {
        api_keys: state.served.iter().map(api).collect(),
        finalized_features: state.transactions.iter().map(feature).collect(),
        ..ApiVersionsResponse::default()
    }
}

impl MockService {
    fn answer_metadata(&self, call: &mut Call, state: &mut BrokerState) -> Reply {
        let request: MetadataRequest = call.read();
        if request.allow_auto_topic_creation && state.refusal == ErrorCode::UnknownTopicOrPartition {
            state.refusal = ErrorCode::None;
        }
        state.metadata_requests += 1;
        let frame = call.frame(&self.metadata(state, &request));
        if !state.is_slow {
            return Reply::bytes(frame);
        }
        let state = self.state.clone();
        Reply::later(async move {
            until("an answer that may leave", || !state.lock().unwrap().is_slow).await;
            Answer::Frame(ReplyFrame::new(frame))
        })
    }

    fn metadata(&self, state: &mut BrokerState, request: &MetadataRequest) -> MetadataResponse {
        let broker = |node_id, at: SocketAddr| MetadataResponseBroker {
            node_id,
            host: Str::from(at.ip().to_string().as_str()),
            port: at.port().into(),
            ..MetadataResponseBroker::default()
        };
        let mut brokers = vec![broker(BROKER, state.leader.unwrap_or(self.address))];
        brokers.extend(state.peer.map(|address| broker(BROKER + 1, address)));
        if std::mem::take(&mut state.names_dead) {
            brokers.push(broker(BROKER + 1, SocketAddr::from((Ipv4Addr::LOCALHOST, 1))));
        }
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: if state.is_led { BROKER } else { -1 },
            leader_epoch: state.leader_epoch,
            replica_nodes: vec![BROKER].into(),
            isr_nodes: vec![BROKER].into(),
            ..MetadataResponsePartition::default()
        };
        MetadataResponse {
            brokers,
            cluster_id: state.cluster_id.map(Str::from),
            controller_id: BROKER,
            topics: vec![MetadataResponseTopic {
                error_code: state.refusal.code(),
                name: Some(Str::from(TOPIC)),
                topic_id: state.topic_id,
                partitions: (0..state.partitions_count).map(partition).collect(),
                topic_authorized_operations: descriptions::operations(
                    request.include_topic_authorized_operations,
                ),
                ..MetadataResponseTopic::default()
            }],
            ..MetadataResponse::default()
        }
    }
}

/// Finds no record for any timestamp. The last record has the highest timestamp.
fn list_offsets(state: &mut BrokerState, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let (first, end) = state.bounds();
    let asked = &request.topics[0].partitions[0];
    let partition = ListOffsetsPartitionResponse {
        partition_index: asked.partition_index,
        offset: match asked.timestamp {
            -2 => first,
            -1 => end,
            -3 => end - 1,
            -4 => {
                state.local_start_requests += 1;
                state.local_start
            }
            _time => -1,
        },
        leader_epoch: state.leader_epoch,
        ..ListOffsetsPartitionResponse::default()
    };
    let topic = ListOffsetsTopicResponse {
        name: Str::from(TOPIC),
        partitions: vec![partition],
        ..ListOffsetsTopicResponse::default()
    };
    ListOffsetsResponse { topics: vec![topic], ..ListOffsetsResponse::default() }
}

fn ends(state: &BrokerState, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    let asked = &request.topics[0].partitions[0];
    assert_eq!(asked.current_leader_epoch, state.leader_epoch);
    let (leader_epoch, end_offset) = state.end_of_epoch(asked.leader_epoch);
    let partition = EpochEndOffset { leader_epoch, end_offset, ..EpochEndOffset::default() };
    let topic = OffsetForLeaderTopicResult {
        topic: Str::from(TOPIC),
        partitions: vec![partition],
        ..OffsetForLeaderTopicResult::default()
    };
    OffsetForLeaderEpochResponse { topics: vec![topic], ..OffsetForLeaderEpochResponse::default() }
}

/// Acknowledges everything unless there is a refusal, and stores nothing.
fn produce(state: &mut BrokerState, request: &ProduceRequest) -> ProduceResponse {
    let topic = &request.topic_data[0];
    let bytes = topic.partition_data[0].records.as_bytes().unwrap();
    let error = if bytes.len() > state.batch_bytes_max { ErrorCode::MessageTooLarge } else { state.refusal };
    if error == ErrorCode::None {
        state.produced.extend(Batches::new(bytes).map(|batch| batch.unwrap().header().next_offset().0));
    }
    let partition = PartitionProduceResponse {
        index: topic.partition_data[0].index,
        error_code: error.code(),
        ..PartitionProduceResponse::default()
    };
    let topic = TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: vec![partition],
        ..TopicProduceResponse::default()
    };
    let throttle_time_ms = state.throttle_time_ms;
    ProduceResponse { responses: vec![topic], throttle_time_ms, ..ProduceResponse::default() }
}

/// The response, and whether it contains anything new.
fn fetch(state: &mut BrokerState, request: &FetchRequest, version: i16) -> (FetchResponse, bool) {
    let topic = &request.topics[0];
    let asked = &topic.partitions[0];
    state.fetches.push((version, asked.current_leader_epoch, asked.fetch_offset));
    let (first, end) = state.bounds();
    let mut data = PartitionData { high_watermark: end, last_stable_offset: end, ..PartitionData::default() };
    let by_id = version >= 13;
    let error = if by_id && topic.topic_id != state.topic_id {
        ErrorCode::UnknownTopicId
    } else if (0..state.leader_epoch).contains(&asked.current_leader_epoch) {
        ErrorCode::FencedLeaderEpoch
    } else if !(first..=end).contains(&asked.fetch_offset) {
        ErrorCode::OffsetOutOfRange
    } else {
        ErrorCode::None
    };
    data.error_code = error.code();
    state.probes += usize::from(request.max_wait_ms == 0);
    if state.prefers_peer && !request.rack_id.is_empty() {
        data.preferred_read_replica = BROKER + 1;
    } else if error == ErrorCode::None {
        data.records = Records::Bytes(state.from(asked.fetch_offset));
        let open = state.aborted.iter().filter(|(_, end)| *end >= asked.fetch_offset);
        let open = open.map(|(transaction, _)| transaction.clone()).collect();
        data.aborted_transactions = (request.isolation_level == 1).then_some(open);
    }
    let is_news = error != ErrorCode::None || data.records.as_bytes().is_some_and(|bytes| !bytes.is_empty());
    let topic = FetchableTopicResponse {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: vec![data],
        ..FetchableTopicResponse::default()
    };
    (FetchResponse { responses: vec![topic], ..FetchResponse::default() }, is_news)
}
