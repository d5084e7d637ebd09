//! Clients that do harm by their number or their pace: the broker's memory stays bounded, and others are served.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::floods::LOGIN_REQUEST_BYTES_MAX;
use ottla_integration_tests::unauthenticated::{
    connected, logged_in, options, raise_descriptor_limit, take_turn_to_flood,
};
use ottla_integration_tests::wire::{Connection, Reply};
use ottla_integration_tests::{Broker, BrokerOptions, HealthyClient, floods, process, wait_until};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};

const MIB: u64 = 1 << 20;

/// Ten thousand connections that never log in: some announce large requests, some send a byte now and then. Clients
/// that do log in are served meanwhile, also on that listener.
#[test]
fn ten_thousand_strangers() {
    let _turn = take_turn_to_flood();
    let secured = free_port();
    let broker = options(secured).start();
    let address = SocketAddr::from(([127, 0, 0, 1], secured));
    let healthy = HealthyClient::start(broker.address());
    healthy.assert_progress();
    let mut alice = logged_in(secured).expect("there is a place");
    let topic = alice.create_topic("alices", 1, &[]);
    let before = process::rss_bytes(broker.pid());
    let mut strangers = connected(address, 2_000);
    for (number, stranger) in strangers.iter_mut().enumerate() {
        let promised = if number % 2 == 0 { 500_000_i32 } else { i32::MAX };
        // Those that announce too much are closed, perhaps while they write.
        stranger.write_all(&promised.to_be_bytes()).ok();
        stranger.write_all(&[0; 100]).ok();
    }
    healthy.assert_progress();
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 64 * MIB, "2,000 hostile connections cost {cost} bytes");
    strangers.extend(connected(address, 8_000));
    // The new ones begin a request that they never complete, so that only the time limit for a login can close them.
    for stranger in &mut strangers {
        stranger.write_all(&1_000_i32.to_be_bytes()).ok();
    }
    healthy.assert_steady_progress();
    let batch = Batch::of(&[b"v"], 1_700_000_000_000).encode();
    assert_eq!(alice.produce(&topic, &batch, 9).error_code, 0);
    let mut another = wait_until(Duration::from_secs(20), "a place beside them", || logged_in(secured));
    assert_eq!(another.produce(&topic, &batch, 9).error_code, 0);
    let held = process::rss_peak_bytes(broker.pid());
    assert!(held < 512 * MIB, "10,000 connections cost {held} bytes");
    // Their time to log in ends, even if they keep sending a byte every few seconds.
    let mut senders = strangers.iter().cycle();
    wait_until(Duration::from_secs(60), "the strangers to be closed", || {
        senders.by_ref().take(200).for_each(|mut stranger| drop(stranger.write_all(&[0])));
        (process::descriptors(broker.pid()) < 1_000).then_some(())
    });
    healthy.finish();
}

fn is_served(connection: &mut Connection) -> bool {
    connection.send_request(ApiKey::ApiVersions.code(), 0, &[]);
    connection.receive() != Reply::Closed
}

/// One address takes all connections. Clients at other addresses still get in, and are served.
#[test]
fn one_address_that_takes_all_connections() {
    const PLACES: usize = 40;
    let broker = BrokerOptions::default().set("max.connections", PLACES).start();
    let mut hostile: Vec<Connection> = (0..2 * PLACES).map(|_| Connection::open(broker.address())).collect();
    hostile.retain_mut(is_served);
    assert!((PLACES / 2 + 10..=PLACES).contains(&hostile.len()), "{} have a place", hostile.len());
    let mut others = [(); 10].map(|()| Connection::open_from([127, 0, 0, 2].into(), broker.address()));
    let topic = others[0].create_topic("others", 1, &[]);
    let batch = Batch::of(&[b"v"], 1_700_000_000_000).encode();
    let codes = others.each_mut().map(|other| other.produce(&topic, &batch, 9).error_code);
    assert_eq!(codes, [0; 10]);
    wait_until(Duration::from_secs(60), "as many to have given their place back", || {
        hostile.retain_mut(is_served);
        (hostile.len() <= PLACES - others.len()).then_some(())
    });
    assert!(hostile.len() >= PLACES / 2, "{} have their place still", hostile.len());
}

/// One user takes all connections of a listener, and keeps connecting: its existing connections stay open.
#[test]
fn one_user_that_takes_all_connections() {
    const PLACES: usize = 20;
    let secured = free_port();
    let _broker = options(secured).set("listener.name.sasl_plaintext.max.connections", PLACES).start();
    let mut alices = [(); PLACES].map(|()| logged_in(secured).expect("a place"));
    for _ in 0..5 {
        let mut another = logged_in(secured).expect("a place for the login alone");
        assert!(!is_served(&mut another));
    }
    assert!(alices.iter_mut().all(is_served));
}

/// Consumers that request much and read none of it, or a byte now and then: hardly anything is buffered for them, and
/// none is disconnected.
#[test]
fn consumers_that_read_nothing() {
    let _turn = take_turn_to_flood();
    // With small buffers in the kernel, the broker has to hold a part of each reply. Ten thousand larger ones would also exhaust
    // the machine's memory for TCP (`net.ipv4.tcp_mem`), and the kernel would then reset the connections of other tests.
    let broker = BrokerOptions::default().set("socket.send.buffer.bytes", 16384).start();
    let topic = floods::large_topic(&mut Connection::open(broker.address()));
    let healthy = HealthyClient::start(broker.address());
    healthy.assert_progress();
    let before = process::rss_bytes(broker.pid());
    let mut consumers: Vec<Connection> = Vec::new();
    for (count, bytes_max) in [(2_000, 64 * MIB), (10_000, 512 * MIB)] {
        consumers.extend(floods::consumers(broker.address(), &topic, count - consumers.len()));
        for _ in 0..3 {
            for consumer in consumers.iter_mut().step_by(2) {
                consumer.stream().read_exact(&mut [0]).expect("a byte of the reply");
            }
            healthy.assert_progress();
        }
        let cost = process::rss_peak_bytes(broker.pid()).saturating_sub(before);
        assert!(cost <= bytes_max, "{count} consumers that read nothing cost {cost} bytes");
    }
    assert!(process::descriptors(broker.pid()) > consumers.len(), "nobody had to go");
    healthy.finish();
}

/// More connections than the process may have open files: some descriptors are left for logs, in old topics and new
/// ones.
#[test]
fn strangers_leave_files_to_the_logs() {
    raise_descriptor_limit();
    let secured = free_port();
    let broker = options(secured).open_files_max(1024).start();
    let mut connection = Connection::open(broker.address());
    let old = connection.create_topic("old", 1, &[("segment.bytes", "1048576")]);
    let strangers = [connected(broker.address(), 500), connected(([127, 0, 0, 1], secured).into(), 1_500)];
    wait_until(Duration::from_secs(30), "most connections to be closed", || {
        (strangers[1].iter().filter(|stranger| floods::is_closed(stranger)).count() > 1_000).then_some(())
    });
    let batch = Batch::of(&[&[7; 600_000]], 1_700_000_000_000).encode();
    let codes: Vec<i16> = (0..20).map(|_| connection.produce(&old, &batch, 9).error_code).collect();
    assert_eq!(codes, [0; 20], "each batch has a segment of its own");
    for number in 0..20 {
        let new = connection.create_topic(&format!("new-{number}"), 1, &[]);
        assert_eq!(connection.produce(&new, &batch, 9).error_code, 0);
    }
    drop(strangers);
}

/// An endless number of made-up producers is forgotten. A producer that is active beside them is not, nor is one that
/// is idle in another partition: a batch that they send twice is written once.
#[test]
fn producers_without_end() {
    /// More producers than a partition remembers.
    const MADE_UP: i64 = 101_000;
    const ALICE: i64 = 1 << 40;
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let healthy = HealthyClient::start(broker.address());
    let [flooded, quiet] = ["flooded", "quiet"].map(|name| connection.create_topic(name, 1, &[]));
    let batch = |producer, sequence| Batch::of(&[b"v"], 1_700_000_000_000).by(producer, 0, sequence).encode();
    assert_eq!(connection.produce(&quiet, &batch(ALICE, 0), 9).base_offset, 0);
    let before = process::rss_bytes(broker.pid());
    let (mut alices_last, mut sequence) = (0, 0);
    for first in (0..MADE_UP).step_by(1_000) {
        floods::producers(&mut connection, &flooded, first..first + 1_000);
        sequence = i32::try_from(first / 1_000).expect("a small number");
        let produced = connection.produce(&flooded, &batch(ALICE, sequence), 9);
        assert_eq!(produced.error_code, 0);
        alices_last = produced.base_offset;
    }
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 64 * MIB, "the flood cost {cost} bytes");
    let mut again = |topic, producer, sequence| {
        let produced = connection.produce(topic, &batch(producer, sequence), 9);
        (produced.error_code, produced.base_offset)
    };
    assert_eq!(again(&flooded, ALICE, sequence), (0, alices_last));
    assert_eq!(again(&quiet, ALICE, 0), (0, 0));
    assert_eq!(again(&flooded, MADE_UP - 1, 0), (0, alices_last - 1), "the last of them is known");
    assert_eq!(again(&flooded, 0, 0), (0, alices_last + 1), "the first is forgotten");
    healthy.assert_progress();
    healthy.finish();
}

/// What one client can make the broker remember: fetch sessions, and offsets of groups without members.
#[test]
fn one_client_that_asks_for_ever_more() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    connection.create_topic("t", 1, &[]);
    let healthy = HealthyClient::start(broker.address());
    let before = process::rss_bytes(broker.pid());
    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topic = FetchTopic { topic: "t".into(), partitions, ..Default::default() };
    let request = FetchRequest { session_epoch: 0, topics: vec![topic], ..Default::default() };
    let sessions = (0..1_200).filter(|_| connection.ask::<_, FetchResponse>(&request, 12).session_id > 0);
    assert_eq!(sessions.count(), 500, "half of the slots are for others");
    let mut codes = Vec::new();
    for number in 0..2_000 {
        let partition = OffsetCommitRequestPartition {
            committed_metadata: Some("x".repeat(4_000).into()),
            ..Default::default()
        };
        let topic =
            OffsetCommitRequestTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: format!("made-up-{number}").into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let reply: OffsetCommitResponse = connection.ask(&request, 8);
        codes.push(reply.topics[0].partitions[0].error_code);
    }
    let coordinated = codes.iter().filter(|code| **code == 0).count();
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    assert!(coordinated > 1_900 && codes.iter().all(|code| [0, loading].contains(code)), "{coordinated}");
    healthy.assert_progress();
    healthy.finish();
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 64 * MIB, "the flood cost {cost} bytes");
}

/// Members with large metadata, in made-up groups: once those of one client take half of the memory for groups, it gets
/// a retriable error, and there is room for others.
#[test]
fn groups_take_no_more_than_their_share() {
    const MEMBER_BYTES: usize = 900_000;
    let secured = free_port();
    let options = options(secured).set("ottla.groups.bytes.max", 80 * MIB);
    let broker = options.set("group.initial.rebalance.delay.ms", 0).start();
    let healthy = HealthyClient::start(broker.address());
    healthy.assert_progress();
    let mut stranger = Connection::open(broker.address());
    let before = process::rss_bytes(broker.pid());
    let codes: Vec<i16> = (0..60)
        .map(|number| floods::join(&mut stranger, &format!("made-up-{number}"), MEMBER_BYTES))
        .collect();
    let taken = codes.iter().filter(|code| **code == 0).count();
    assert!((40..50).contains(&taken), "{codes:?}");
    assert_eq!(codes[59], ErrorCode::CoordinatorNotAvailable.code());
    healthy.assert_progress();
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 160 * MIB, "groups with 40 MiB cost {cost} bytes");
    let mut alice = logged_in(secured).expect("there is a place");
    assert_eq!(floods::join(&mut alice, "another", MEMBER_BYTES), 0, "there is room for others");
    // The error is delayed: otherwise clients would retry immediately, with all their metadata.
    let began = Instant::now();
    assert_eq!(floods::join(&mut stranger, "made-up", MEMBER_BYTES), codes[59]);
    assert!(began.elapsed() >= Duration::from_millis(100), "told after {:?}", began.elapsed());
    healthy.finish();
}

/// A client that may join groups can make them rebalance as often as it likes. The log has some of the lines, and the
/// number of those left out.
#[test]
fn rebalances_without_end() {
    use ottla_protocol::generated::join_group::{
        JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
    };
    use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    let mut connection = Connection::open(broker.address());
    let join = JoinGroupRequest {
        group_id: "a\nforged".into(),
        session_timeout_ms: 60_000,
        protocol_type: "made-up".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "p".into(), ..Default::default() }],
        ..Default::default()
    };
    wait_until(Duration::from_secs(60), "a line that says how many are missing", || {
        // The last version that accepts a new member with its first request.
        let joined: JoinGroupResponse = connection.ask(&join, 3);
        let (group_id, member_id) = (join.group_id.clone(), joined.member_id);
        let leave = LeaveGroupRequest { group_id, member_id, ..Default::default() };
        let _left: LeaveGroupResponse = connection.ask(&leave, 2);
        broker.log_text().contains("held_back=").then_some(())
    });
    let log = broker.log_text();
    assert!(log.contains("group a forged is empty") && !log.contains("\nforged"), "{log}");
}

/// One client that creates topics without end, explicitly or by using them, leaves a part of the cluster's limit to
/// others.
#[test]
fn topics_without_end() {
    let secured = free_port();
    let broker = options(secured).set("ottla.partitions.max", 50).start();
    let healthy = HealthyClient::start(broker.address());
    let mut stranger = Connection::open(broker.address());
    let before = process::rss_bytes(broker.pid());
    let codes: Vec<i16> =
        (0..100).map(|number| floods::create(&mut stranger, &format!("made-up-{number}"))).collect();
    assert_eq!(codes.iter().filter(|code| **code == 0).count(), 44, "beside the healthy client's: {codes:?}");
    assert_eq!(codes[99], ErrorCode::PolicyViolation.code());
    let used = MetadataRequestTopic { name: Some("used".into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![used]), ..Default::default() };
    let reply: MetadataResponse = stranger.ask(&request, 12);
    assert_eq!(reply.topics[0].error_code, ErrorCode::UnknownTopicOrPartition.code());
    let mut alice = logged_in(secured).expect("there is a place");
    assert_eq!(floods::create(&mut alice, "alices"), 0, "there is room for others");
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 16 * MIB, "the flood cost {cost} bytes");
    healthy.assert_progress();
    healthy.finish();
}

/// A request that exceeds the size limit before a login closes the connection before its bytes take memory.
#[test]
fn large_requests_before_a_login() {
    let secured = free_port();
    let broker = options(secured).start();
    let address = SocketAddr::from(([127, 0, 0, 1], secured));
    let before = process::rss_bytes(broker.pid());
    for _ in 0..200 {
        let mut connection = Connection::open(address);
        connection.send_bytes(&(90 * 1024 * 1024_i32).to_be_bytes());
        connection.send_bytes(&[0; 4096]);
        assert_eq!(connection.receive(), Reply::Closed);
    }
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 16 * MIB, "{cost} bytes");
    for (bytes, is_answered) in [(LOGIN_REQUEST_BYTES_MAX, true), (LOGIN_REQUEST_BYTES_MAX + 1, false)] {
        let mut connection = Connection::open(address);
        connection.send_bytes(&floods::long_question(bytes));
        assert_eq!(connection.receive() != Reply::Closed, is_answered, "{bytes} bytes");
    }
}

/// Two thousand connections that come again and again with such requests, and with some that are just within the limit.
#[test]
fn large_requests_before_a_login_without_end() {
    raise_descriptor_limit();
    let secured = free_port();
    let broker = options(secured).start();
    let address = SocketAddr::from(([127, 0, 0, 1], secured));
    let healthy = HealthyClient::start(broker.address());
    healthy.assert_progress();
    let before = process::rss_bytes(broker.pid());
    for _ in 0..3 {
        let come = |number| floods::before_login(Connection::open(address), number);
        let mut strangers: Vec<Connection> = (0..2_000).map(come).collect();
        healthy.assert_progress();
        let mut alice = wait_until(Duration::from_secs(20), "a place beside them", || logged_in(secured));
        assert_eq!(alice.metadata("healthy").topics[0].error_code, 0, "alice is served");
        let answered = strangers[1_990..].iter_mut().filter_map(|stranger| match stranger.receive() {
            Reply::Frame(_) => Some(()),
            Reply::Closed => None,
        });
        assert_eq!(answered.count(), 1, "of the last ten");
    }
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 64 * MIB, "2,000 hostile connections cost {cost} bytes");
    healthy.finish();
}

/// Before a login, unfinished requests cost others nothing.
#[test]
fn strangers_that_finish_no_request() {
    let _turn = take_turn_to_flood();
    let secured = free_port();
    let broker = options(secured).start();
    let healthy = HealthyClient::start(broker.address());
    healthy.assert_progress();
    let before = process::rss_bytes(broker.pid());
    let strangers = floods::unfinished(SocketAddr::from(([127, 0, 0, 1], secured)), 2_000, 512 * 1024);
    healthy.assert_progress();
    let cost = process::rss_bytes(broker.pid()).saturating_sub(before);
    assert!(cost <= 64 * MIB, "{cost} bytes");
    // This asserts that no round took as long as strangers have to log in.
    healthy.finish();
    drop(strangers);
}

/// On a listener without logins, unfinished requests delay others only for a moment.
#[test]
fn clients_that_finish_no_request() {
    /// They are closed after three or four seconds, and each request of a round may have to wait that long for memory.
    const HELD_UP_MAX: Duration = Duration::from_secs(10);
    let options = BrokerOptions::default().set("socket.request.max.bytes", "4194304");
    let broker = options.set("queued.max.request.bytes", "16777216").start();
    let healthy = HealthyClient::start(broker.address()).with_round_max(HELD_UP_MAX);
    for _ in 0..2 {
        let clients = floods::unfinished(broker.address(), 20, 4 << 20);
        healthy.assert_progress();
        healthy.assert_progress();
        drop(clients);
    }
    healthy.finish();
}

/// Ten thousand connections from a few addresses, each of which announces a request and sends nothing of it.
#[test]
fn clients_that_only_promise_requests() {
    let _turn = take_turn_to_flood();
    let broker = Broker::start_default();
    let healthy = HealthyClient::start(broker.address());
    // An announced request costs more if its buffer is memory that was in use before.
    let clients = floods::unfinished(broker.address(), 200, 1 << 20);
    healthy.assert_progress();
    drop(clients);
    let promise = |host: u8| {
        let mut client = Connection::open_from([127, 0, 0, host].into(), broker.address());
        client.send_bytes(&(1_u32 << 20).to_be_bytes());
        client
    };
    let clients: Vec<Connection> = (0..2_000).flat_map(|_| [2, 3, 4, 5, 6].map(promise)).collect();
    wait_until(Duration::from_secs(60), "all to be connected", || {
        (process::descriptors(broker.pid()) > clients.len()).then_some(())
    });
    healthy.assert_progress();
    let held = process::rss_peak_bytes(broker.pid());
    assert!(held < 512 * MIB, "{} connections cost {held} bytes", clients.len());
    healthy.finish();
}

/// Two thousand connections that come again and again, with the default limits of a broker.
#[test]
fn clients_that_finish_no_request_without_end() {
    let _turn = take_turn_to_flood();
    // glibc would keep freed buffers for each thread, so that the peak would depend on which threads have read the requests. That
    // includes the small buffers that requests outgrow: a broker that falls behind has one for every connection at the same time.
    let broker = BrokerOptions::default().environment("MALLOC_MMAP_THRESHOLD_", "16384").start();
    let healthy = HealthyClient::start(broker.address());
    healthy.assert_progress();
    // Most of this is the program's code, whose resident part depends on the build and on the page cache.
    let before = process::rss_bytes(broker.pid());
    for _ in 0..5 {
        let clients = floods::unfinished(broker.address(), 2_000, 512 * 1024);
        healthy.assert_progress();
        healthy.assert_progress();
        // An orderly close arrives only behind the unread bytes. A broker that falls behind would then have the connections of all
        // five rounds at once, each with about 25 KiB that no budget counts.
        for client in clients {
            rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
        }
        // The broker accepts connections in order, so it has accepted all of them when it serves this one.
        assert_eq!(Connection::open(broker.address()).metadata("healthy").topics[0].error_code, 0);
        wait_until(Duration::from_secs(60), "the broker to close the connections", || {
            (process::descriptors(broker.pid()) < 200).then_some(())
        });
    }
    let held = process::rss_peak_bytes(broker.pid()) - before;
    assert!(held < 384 * MIB, "2,000 connections cost {held} bytes, with a budget of 256 MiB");
    healthy.finish();
}
