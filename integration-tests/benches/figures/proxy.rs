//! Measures what `ottla dump proxy` adds to a round trip: sends the same requests directly to the broker, through the
//! proxy, and through a bare forwarder, in turn. Meanwhile the proxy writes every frame as JSON to a file.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::broker::{built, free_port};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, wait_until, work_directory};
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};

use crate::Options;
use crate::report::Report;

const ROUND_TRIPS: u64 = 10_000;

struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may already have ended.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// The ceiling: forwards bytes in both directions in turn, and does nothing else. Ends with its connection.
fn forwarder(upstream: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        let (client, _) = listener.accept().expect("the client connects");
        let broker = TcpStream::connect(upstream).expect("the broker listens");
        client.set_nodelay(true).and(broker.set_nodelay(true)).expect("a socket's option");
        // Requests and responses of this benchmark arrive in one piece.
        let mut buffer = vec![0; 64 * 1024];
        let mut pass = |mut from: &TcpStream, mut to: &TcpStream| {
            let count = from.read(&mut buffer).unwrap_or(0);
            count > 0 && to.write_all(&buffer[..count]).is_ok()
        };
        while pass(&client, &broker) && pass(&broker, &client) {}
    });
    address
}

/// Measures the proxy.
pub fn figures(options: &Options, _: &mut Report) {
    let broker = Broker::start_default();
    let port = free_port();
    let out = tempfile::tempfile_in(work_directory()).expect("a file");
    let mut command = Command::new(built("ottla"));
    command.args([
        "dump",
        "proxy",
        "--listen",
        &format!("127.0.0.1:{port}"),
        "--upstream",
        &broker.bootstrap(),
    ]);
    let command = command.args(["--output", "json"]).stdout(out).stderr(Stdio::null());
    let _proxy = Proxy(command.spawn().expect("the proxy starts"));
    let through = ([127, 0, 0, 1], port).into();
    wait_until(Duration::from_secs(10), "the proxy", || std::net::TcpStream::connect(through).ok());
    let bare = forwarder(broker.address());
    let mut connections = [broker.address(), through, bare].map(Connection::open);

    // A disk would take longer than the proxy, and a different time for each write.
    let topic = connections[0].create_topic("proxied", 1, &[("ottla.durability", "replicated")]);
    let batch = Batch::of(&[&[b'x'; 1024]], 1_700_000_000_000).encode();
    let count = options.scaled(ROUND_TRIPS);
    let software = ApiVersionsRequest {
        client_software_name: "figures".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let versions = measure(&mut connections, count, |connection| {
        let _response: ApiVersionsResponse = connection.ask(&software, 3);
    });
    print("ApiVersions", versions);
    let metadata = measure(&mut connections, count, |connection| {
        let _response: MetadataResponse = connection.ask(&MetadataRequest::default(), 9);
    });
    print("Metadata", metadata);
    let produced = measure(&mut connections, count, |connection| {
        assert_eq!(connection.produce(&topic, &batch, 9).error_code, 0);
    });
    print("Produce, 1 KiB, replicated", produced);
}

fn print(request: &str, [direct, proxied, forwarded]: [u64; 3]) {
    println!(
        "  {request}, median us: {direct} direct, {proxied} through the proxy, {forwarded} through a plain loop"
    );
}

/// Median microseconds: direct, through the proxy, and through the forwarder.
fn measure(
    connections: &mut [Connection; 3],
    count: u64,
    mut round_trip: impl FnMut(&mut Connection),
) -> [u64; 3] {
    let histogram = || Histogram::<u64>::new_with_bounds(1, 60_000_000, 3).expect("valid bounds");
    let mut taken = [histogram(), histogram(), histogram()];
    for _ in 0..count {
        for (connection, taken) in connections.iter_mut().zip(&mut taken) {
            let began = Instant::now();
            round_trip(connection);
            let us = u64::try_from(began.elapsed().as_micros()).expect("a short run");
            taken.record(us).expect("within a minute");
        }
    }
    taken.map(|taken| taken.value_at_quantile(0.5))
}
