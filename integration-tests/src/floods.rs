//! Malicious behaviour of clients, by their number or their rate.

use std::io::{ErrorKind, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Records;

use crate::batch::Batch;
use crate::requests::{Topic, fetch_request, produce_request};
use crate::unauthenticated::connected;
use crate::wait::wait_until;
use crate::wire::Connection;

/// Maximum size of a request before a login (`sasl.server.max.receive.size`).
pub const LOGIN_REQUEST_BYTES_MAX: usize = 512 * 1024;

const LOAD_MAX: Duration = Duration::from_secs(60);

/// A topic with almost 4 MiB of records.
pub fn large_topic(connection: &mut Connection) -> Topic {
    let topic = connection.create_topic("large", 1, &[]);
    let batch = Batch::of(&[&[7; 900_000]], 1_700_000_000_000).encode();
    let codes: Vec<i16> = (0..4).map(|_| connection.produce(&topic, &batch, 9).error_code).collect();
    assert_eq!(codes, [0; 4]);
    topic
}

/// Requests all records of a large topic, without reading the response.
fn ask_for_records(consumer: &mut Connection, topic: &Topic) {
    const VERSION: i16 = 12;
    let mut request = fetch_request(topic, 0, 0, VERSION);
    request.max_bytes = 4 << 20;
    request.topics[0].partitions[0].partition_max_bytes = 4 << 20;
    consumer.send_typed(&request, VERSION);
}

/// Consumers that have requested all records of a large topic. Their receive buffers are small, because thousands of full
/// buffers of the default size exhaust the kernel's memory for TCP.
pub fn consumers(address: SocketAddr, topic: &Topic, count: usize) -> Vec<Connection> {
    let ask = |_| {
        let mut consumer = Connection::open_with_receive_buffer(address, 8192);
        ask_for_records(&mut consumer, topic);
        consumer
    };
    (0..count).map(ask).collect()
}

/// What one of many connections sends before it logs in, depending on its number. Nine of ten announce a request that
/// is larger than allowed; the tenth sends a complete request of the maximum size.
pub fn before_login(mut stranger: Connection, number: usize) -> Connection {
    if number.is_multiple_of(10) {
        stranger.send_bytes(&long_question(LOGIN_REQUEST_BYTES_MAX));
    } else {
        let promised = u32::try_from(LOGIN_REQUEST_BYTES_MAX + 1).expect("half a megabyte");
        stranger.send_bytes(&[&promised.to_be_bytes()[..], &[0; 100]].concat());
    }
    stranger
}

/// A request of this size, after its length, that is answered even before a login.
pub fn long_question(bytes: usize) -> Vec<u8> {
    let length = u32::try_from(bytes).expect("a frame fits its length");
    let mut question = vec![0; 4 + bytes];
    question[..4].copy_from_slice(&length.to_be_bytes());
    // Version 0 has no body, and bytes after a request are ignored.
    question[4..6].copy_from_slice(&ApiKey::ApiVersions.code().to_be_bytes());
    question
}

/// Producers with these made-up ids write one record each, all at once. -1 is a producer without an id.
pub fn producers(connection: &mut Connection, topic: &Topic, ids: impl Iterator<Item = i64>) {
    const VERSION: i16 = 9;
    /// A request names the partition once for each producer, since a request costs an unoptimized broker more than a batch does.
    const PER_REQUEST: usize = 50;
    let request = |ids: &[i64]| {
        let mut request = produce_request(topic, &[], 1, VERSION);
        let entries = ids.iter().map(|id| {
            let batch = Batch::of(&[b"v"], 1_700_000_000_000).by(*id, 0, 0).encode();
            PartitionProduceData { records: Records::Bytes(batch.into()), ..Default::default() }
        });
        request.topic_data[0].partition_data = entries.collect();
        request
    };
    let ids: Vec<i64> = ids.collect();
    let mut codes = Vec::new();
    for correlation in connection.send_together(ids.chunks(PER_REQUEST).map(request), VERSION) {
        let reply: ProduceResponse = connection.reply_to(correlation, VERSION);
        codes.extend(reply.responses[0].partition_responses.iter().map(|partition| partition.error_code));
    }
    assert_eq!(codes, vec![0; ids.len()]);
}

/// Creates a topic with one partition, and returns the error code.
pub fn create(connection: &mut Connection, name: &str) -> i16 {
    let topic =
        CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    // The broker must ignore the owner that the client names.
    let (topics, owner) = (vec![topic], Some("User:alice".into()));
    let request = CreateTopicsRequest { topics, owner, timeout_ms: 30_000, ..Default::default() };
    let reply: CreateTopicsResponse = connection.ask(&request, 7);
    reply.topics[0].error_code
}

/// Joins a group with metadata of this size, and returns the error code.
pub fn join(connection: &mut Connection, group: &str, bytes: usize) -> i16 {
    let metadata = vec![0; bytes].into();
    let protocol = JoinGroupRequestProtocol { name: "p".into(), metadata, ..Default::default() };
    let request = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 600_000,
        protocol_type: "made-up".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    // The last version in which a member is admitted immediately.
    wait_until(LOAD_MAX, "the groups to be loaded", || {
        let reply: JoinGroupResponse = connection.ask(&request, 3);
        (reply.error_code != ErrorCode::CoordinatorLoadInProgress.code()).then_some(reply.error_code)
    })
}

/// Connections that have sent all but the last byte of a request.
pub fn unfinished(address: SocketAddr, count: usize, request_bytes: i32) -> Vec<TcpStream> {
    let mut streams = connected(address, count);
    let body = vec![0; request_bytes as usize - 1];
    for stream in &mut streams {
        // Unread data fills the buffers, and must not block the caller.
        stream.set_nonblocking(true).expect("a socket");
        stream.write_all(&request_bytes.to_be_bytes()).expect("an empty buffer");
        let mut rest = &body[..];
        while let Ok(written @ 1..) = stream.write(rest) {
            rest = &rest[written..];
        }
    }
    streams
}

/// Whether the broker has closed a connection on which it never sent anything. Does not wait, and makes the stream
/// non-blocking.
pub fn is_closed(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).expect("a socket option");
    !stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
