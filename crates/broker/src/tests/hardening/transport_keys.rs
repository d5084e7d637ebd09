//! Settings of listeners and their memory, each test showing what another value changes; and names that are too long to be told.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::StaticSettings;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::InTime as _;
use ottla_transport::client::Client;
use socket2::SockRef;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::startup::joining::BoundListeners;
use crate::tests::hardening::support::{DEADLINE, TestBroker, code, until};

/// How long a request is watched that must not be answered.
const UNANSWERED: Duration = Duration::from_millis(300);
/// A frame that is promised, and the part of it that comes: three such parts are more than unfinished requests may take, though one of
/// them does not count.
const FRAME_BYTES: u32 = 60_000;
const PART_BYTES: usize = 40_000;
const UNFINISHED_BYTES_MAX: usize = 65_536 / 4 * 3;
const LITTLE_MEMORY: [&str; 2] = ["socket.request.max.bytes=65536", "queued.max.request.bytes=65536"];

async fn started(overrides: &[&str]) -> TestBroker {
    let mut all = vec!["log.dirs=/data"];
    all.extend(overrides);
    TestBroker::start_with(&FaultyFiles::new(), &all).await
}

/// Connections that have sent three parts of frames, of which the broker has read what it may.
async fn parts_of_frames(broker: &TestBroker) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    for _ in 0..3 {
        let mut connection = TcpStream::connect(broker.broker.addresses()[0]).await.unwrap();
        connection.write_all(&FRAME_BYTES.to_be_bytes()).await.unwrap();
        connection.write_all(&[0; PART_BYTES]).await.unwrap();
        connections.push(connection);
        until("the part is read", || {
            let exposition = ottla_broker_clients::metrics::exposition::text(&broker.shell.metrics);
            let held = exposition.lines().find_map(|line| line.strip_prefix("ottla_request_memory_bytes "));
            let held: usize = held.expect("the gauge is there").parse().unwrap();
            let readable = (connections.len() * PART_BYTES).min(PART_BYTES + UNFINISHED_BYTES_MAX);
            std::future::ready(held >= readable)
        })
        .await;
    }
    connections
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_hold_no_more_memory_than_they_may() {
    for (overrides, is_answered) in [(&[][..], true), (&LITTLE_MEMORY[..], false)] {
        let broker = started(overrides).await;
        let parts = parts_of_frames(&broker).await;
        // Small requests find room for longer.
        let topics = (0..1000).map(|number| MetadataRequestTopic {
            name: Some(format!("no-such-topic-with-number-{number}").into()),
            ..Default::default()
        });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let ask = || broker.client.call::<_, MetadataResponse>(&request, 12);
        let answered = tokio::time::timeout(if is_answered { DEADLINE } else { UNANSWERED }, ask()).await;
        assert_eq!(answered.is_ok(), is_answered);
        drop(parts);
        tokio::time::timeout(DEADLINE, ask()).await.in_time("room again").unwrap();
        broker.stop().await;
    }
}

/// What the two kernels take of a connection from which the broker does not read.
async fn unread_bytes(overrides: &[&str]) -> usize {
    let mut all = LITTLE_MEMORY.to_vec();
    all.extend(overrides);
    let broker = started(&all).await;
    let parts = parts_of_frames(&broker).await;
    let mut connection = TcpStream::connect(broker.broker.addresses()[0]).await.unwrap();
    connection.write_all(&FRAME_BYTES.to_be_bytes()).await.unwrap();
    let mut taken = 0;
    while let Ok(writable) = tokio::time::timeout(UNANSWERED, connection.writable()).await {
        writable.unwrap();
        // Who stands still while others wait for memory is closed.
        parts.iter().for_each(|part| drop(part.try_write(&[0])));
        match connection.try_write(&[0; 4096]) {
            Ok(count) => taken += count,
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
    }
    drop((connection, parts));
    broker.stop().await;
    taken
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_buffer_is_as_large_as_it_is_set() {
    let small = unread_bytes(&["socket.receive.buffer.bytes=8192"]).await;
    let large = unread_bytes(&["socket.receive.buffer.bytes=100000"]).await;
    assert!(small + 50_000 < large, "{small} and {large} bytes were taken");
}

#[tokio::test]
async fn a_send_buffer_is_as_large_as_it_is_set() {
    let settings = ["listeners=PLAINTEXT://127.0.0.1:0", "socket.send.buffer.bytes=20000"].map(str::to_owned);
    let config = BrokerConfig::from_settings(StaticSettings::gather(None, [], &settings).unwrap()).unwrap();
    let socket = BoundListeners::new(&config).unwrap().clients.remove(0).into_socket().unwrap();
    // What is accepted inherits it; Linux doubles what is asked for.
    assert_eq!(SockRef::from(&socket).send_buffer_size().unwrap(), 40_000);
}

/// What is said about a name that is nearly as long as a text may be is cut to fit.
#[tokio::test(flavor = "multi_thread")]
async fn a_name_as_long_as_a_text_may_be_is_answered() {
    let broker = started(&[]).await;
    let resource = DescribeConfigsResource {
        resource_type: 4,
        resource_name: "x".repeat(32_760).into(),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer: DescribeConfigsResponse = broker.client.call(&request, 1).await.unwrap();
    let result = &answer.results[0];
    assert_eq!(result.error_code, code(ErrorCode::InvalidRequest));
    assert!(result.error_message.as_ref().unwrap().starts_with("there is no configuration for"));
    broker.stop().await;
}

/// How long it takes until so many clients, one after the other, have been served.
async fn served_one_by_one(broker: &TestBroker, count: usize) -> Duration {
    let begun = Instant::now();
    for _ in 0..count {
        let client = Client::connect(broker.broker.addresses()[0]).await.unwrap();
        client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.unwrap();
    }
    begun.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_taken_no_faster_than_is_set() {
    for key in ["max.connection.creation.rate=20", "listener.name.plaintext.max.connection.creation.rate=20"]
    {
        let broker = started(&[key]).await;
        let took = served_one_by_one(&broker, 9).await;
        assert!(took >= Duration::from_millis(300), "{key}: {took:?}");
        broker.stop().await;
    }
    for key in ["max.connection.creation.rate", "listener.name.plaintext.max.connection.creation.rate"] {
        let broker = started(&[]).await;
        broker.configure("", key, "20").await;
        until("connections are taken slowly", async || {
            served_one_by_one(&broker, 9).await >= Duration::from_millis(300)
        })
        .await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_connects_too_often_is_closed() {
    let key = "ottla.connection.creation.rate.per.ip.max";
    let set_at_start = started(&[&format!("{key}=2")]).await;
    let set_later = started(&[]).await;
    // None of them is closed.
    served_one_by_one(&set_later, 9).await;
    set_later.configure("", key, "2").await;
    for broker in [set_at_start, set_later] {
        until("a connection to be closed", || async {
            let client = Client::connect(broker.broker.addresses()[0]).await.unwrap();
            client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_err()
        })
        .await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_takes_as_many_connections_as_is_set_for_it() {
    let broker = started(&["listener.name.plaintext.max.connections=2"]).await;
    let second = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    second.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.unwrap();
    let third = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    assert!(third.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_err());
    broker.stop().await;
}
