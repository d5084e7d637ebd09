//! A mock cluster on its own threads. It can return whatever a test needs, including states that real clusters seldom
//! show.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};

use ottla_protocol::generated::alter_user_scram_credentials::AlterUserScramCredentialsResponse;
use ottla_protocol::generated::api_versions::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::generated::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsResponse, DescribeLogDirsResult};
use ottla_protocol::generated::describe_quorum::{
    DescribeQuorumResponse, ReplicaState, ResponsePartitionData, ResponseTopicData,
};
use ottla_protocol::generated::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::metadata::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader, ResponseHeader};
use ottla_protocol::wire::{Reader, Writer};

/// APIs that are served, each in one version.
const SERVED: [(ApiKey, i16); 11] = [
    (ApiKey::SaslHandshake, 1),
    (ApiKey::SaslAuthenticate, 1),
    (ApiKey::DescribeLogDirs, 4),
    (ApiKey::ApiVersions, 3),
    (ApiKey::Metadata, 12),
    (ApiKey::DescribeQuorum, 2),
    (ApiKey::DeleteTopics, 6),
    (ApiKey::DescribeConfigs, 4),
    (ApiKey::IncrementalAlterConfigs, 1),
    (ApiKey::DescribeUserScramCredentials, 0),
    (ApiKey::AlterUserScramCredentials, 0),
];

/// Starts a cluster of two brokers, and returns its address. Node 2 leads the quorum, and last heard from its three
/// voters at these times.
pub fn start(heard_ms: [i64; 3]) -> String {
    start_with_topic(heard_ms, &[])
}

/// With a topic `t`, if there are `in_sync` replicas for any partition. All are on brokers 1 to 3, and need two in sync.
pub fn start_with_topic(heard_ms: [i64; 3], in_sync: &'static [&[i32]]) -> String {
    listen(heard_ms, in_sync, None)
}

struct Logins {
    reports: Sender<String>,
    count: AtomicUsize,
    refused_count: usize,
}

/// Reports the mechanism and then the message of each login. The first `refused_count` exceed the connection rate of Amazon MSK.
pub fn start_with_logins(refused_count: usize) -> (String, Receiver<String>) {
    let (reports, received) = mpsc::channel();
    let logins = Arc::new(Logins { reports, count: AtomicUsize::new(0), refused_count });
    (listen([0; 3], &[], Some(logins)), received)
}

fn listen(heard_ms: [i64; 3], in_sync: &'static [&[i32]], logins: Option<Arc<Logins>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let logins = logins.clone();
            std::thread::spawn(move || serve(stream, address, heard_ms, in_sync, logins.as_deref()));
        }
    });
    address.to_string()
}

fn serve(
    mut stream: TcpStream,
    address: SocketAddr,
    heard_ms: [i64; 3],
    in_sync: &[&[i32]],
    logins: Option<&Logins>,
) {
    let mut length = [0; 4];
    // Until the command has ended.
    while stream.read_exact(&mut length).is_ok() {
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).unwrap();
        let number = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
        let (api, version) = (ApiKey::from_i16(number(0)).unwrap(), number(2));
        let mut reader = Reader::new(frame.into());
        let header = RequestHeader::read(&mut reader, api.request_header_version(version));
        let mut writer = Writer::new();
        let header = ResponseHeader { correlation_id: header.correlation_id, ..Default::default() };
        header.write(&mut writer, api.response_header_version(version));
        match api {
            ApiKey::ApiVersions => versions().write(&mut writer, version),
            ApiKey::SaslHandshake => {
                let mechanism = SaslHandshakeRequest::read(&mut reader, version).mechanism;
                logins.unwrap().reports.send(mechanism.to_string()).unwrap();
                SaslHandshakeResponse::default().write(&mut writer, version);
            }
            ApiKey::SaslAuthenticate => {
                let message = SaslAuthenticateRequest::read(&mut reader, version).auth_bytes;
                let (logins, mut response) = (logins.unwrap(), SaslAuthenticateResponse::default());
                logins.reports.send(String::from_utf8(message.to_vec()).unwrap()).unwrap();
                if logins.count.fetch_add(1, Ordering::Relaxed) < logins.refused_count {
                    response.error_code = ErrorCode::SaslAuthenticationFailed.code();
                    response.error_message = Some("[551e2ed2]: Too many connects".into());
                }
                response.write(&mut writer, version);
            }
            ApiKey::Metadata => metadata(address, in_sync).write(&mut writer, version),
            ApiKey::DescribeQuorum => quorum(heard_ms).write(&mut writer, version),
            ApiKey::DeleteTopics => {
                deleted(&DeleteTopicsRequest::read(&mut reader, version)).write(&mut writer, version);
            }
            ApiKey::DescribeLogDirs => directories().write(&mut writer, version),
            ApiKey::DescribeConfigs => {
                let mut response = settings();
                // Broker 2 answers as those of Azure Event Hubs do.
                if DescribeConfigsRequest::read(&mut reader, version).resources[0].resource_name.as_str()
                    == "2"
                {
                    response.results[0].error_code = ErrorCode::UnknownTopicOrPartition.code();
                }
                response.write(&mut writer, version);
            }
            ApiKey::IncrementalAlterConfigs => {
                let responses = vec![AlterConfigsResourceResponse::default()];
                IncrementalAlterConfigsResponse { responses, ..Default::default() }
                    .write(&mut writer, version);
            }
            ApiKey::DescribeUserScramCredentials => users().write(&mut writer, version),
            ApiKey::AlterUserScramCredentials => {
                AlterUserScramCredentialsResponse::default().write(&mut writer, version);
            }
            other => panic!("{other:?} is not served"),
        }
        let frame = writer.finish_bytes().unwrap();
        let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
        stream.write_all(&[&length[..], &frame].concat()).unwrap();
    }
}

fn versions() -> ApiVersionsResponse {
    let api = |(api, version): (ApiKey, i16)| ApiVersion {
        api_key: api.code(),
        min_version: version,
        max_version: version,
        ..Default::default()
    };
    ApiVersionsResponse { api_keys: SERVED.map(api).to_vec(), ..Default::default() }
}

/// Like any broker of a cluster with a quorum, it names itself as the controller.
fn metadata(address: SocketAddr, in_sync: &[&[i32]]) -> MetadataResponse {
    let broker = |node_id| MetadataResponseBroker {
        node_id,
        host: address.ip().to_string().into(),
        port: address.port().into(),
        ..Default::default()
    };
    let partitions = (0..).zip(in_sync).map(|(partition_index, in_sync)| MetadataResponsePartition {
        partition_index,
        leader_id: 1,
        replica_nodes: vec![1, 2, 3].into(),
        isr_nodes: in_sync.to_vec().into(),
        ..Default::default()
    });
    let topic = MetadataResponseTopic {
        name: Some("t".into()),
        partitions: partitions.collect(),
        ..Default::default()
    };
    let topics = if in_sync.is_empty() { Vec::new() } else { vec![topic] };
    MetadataResponse { brokers: vec![broker(1), broker(2)], topics, controller_id: 1, ..Default::default() }
}

fn quorum(heard_ms: [i64; 3]) -> DescribeQuorumResponse {
    let voters = (1..).zip(heard_ms).map(|(replica_id, last_fetch_timestamp)| ReplicaState {
        replica_id,
        last_fetch_timestamp,
        ..Default::default()
    });
    let partition =
        ResponsePartitionData { leader_id: 2, current_voters: voters.collect(), ..Default::default() };
    let topic = ResponseTopicData { partitions: vec![partition], ..Default::default() };
    DescribeQuorumResponse { topics: vec![topic], ..Default::default() }
}

/// Every topic exists except `nope`.
fn deleted(request: &DeleteTopicsRequest) -> DeleteTopicsResponse {
    let is_there = request.topics[0].name.as_deref() != Some("nope");
    let code = if is_there { ErrorCode::None } else { ErrorCode::UnknownTopicOrPartition };
    let result = DeletableTopicResult { error_code: code.code(), ..Default::default() };
    DeleteTopicsResponse { responses: vec![result], ..Default::default() }
}

/// The second one is offline, and has control characters in its name.
fn directories() -> DescribeLogDirsResponse {
    let results =
        [("/a", ErrorCode::None), ("/b\n\u{1b}[2J", ErrorCode::KafkaStorageError)].map(|(path, code)| {
            DescribeLogDirsResult { log_dir: path.into(), error_code: code.code(), ..Default::default() }
        });
    DescribeLogDirsResponse { results: results.into(), ..Default::default() }
}

fn settings() -> DescribeConfigsResponse {
    let retention = DescribeConfigsResourceResult { name: "retention.ms".into(), ..Default::default() };
    let min_isr = DescribeConfigsResourceResult {
        name: "min.insync.replicas".into(),
        value: Some("2".into()),
        ..Default::default()
    };
    let result = DescribeConfigsResult { configs: vec![retention, min_isr], ..Default::default() };
    DescribeConfigsResponse { results: vec![result], ..Default::default() }
}

/// Alice, with credentials for both SCRAM mechanisms.
fn users() -> DescribeUserScramCredentialsResponse {
    let credential_infos = [1, 2].map(|mechanism| CredentialInfo { mechanism, ..Default::default() }).into();
    let alice =
        DescribeUserScramCredentialsResult { user: "alice".into(), credential_infos, ..Default::default() };
    DescribeUserScramCredentialsResponse { results: vec![alice], ..Default::default() }
}
