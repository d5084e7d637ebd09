//! Clients that do harm to a listener with TLS and logins: the broker's memory stays bounded, it closes them in time,
//! and clients that log in there are served meanwhile.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::unauthenticated::{
    Tls, connected, log_in, raise_descriptor_limit, take_turn_to_flood,
};
use ottla_integration_tests::wire::Reply;
use ottla_integration_tests::{Broker, HealthyClient, process, wait_until};

const MIB: u64 = 1 << 20;
/// The descriptors that the process may have more than before once the strangers are closed.
const DESCRIPTORS_MORE_MAX: usize = 50;

/// A broker with a listener for TLS and logins, and a client that works on it.
struct Fixture {
    tls: Tls,
    secured: u16,
    healthy: HealthyClient,
    broker: Broker,
    rss_before: u64,
    descriptors_before: usize,
}

impl Fixture {
    fn start() -> Fixture {
        raise_descriptor_limit();
        let (tls, secured) = (Tls::issue(), free_port());
        let broker = tls.options(secured).start();
        let healthy = HealthyClient::start_on(log_in(tls.open(secured)).expect("there is a place"));
        healthy.assert_progress();
        let rss_before = process::rss_bytes(broker.pid());
        let descriptors_before = process::descriptors(broker.pid());
        Fixture { tls, secured, healthy, broker, rss_before, descriptors_before }
    }

    fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.secured).into()
    }

    /// Connected clients are still served, and new ones can connect, log in and produce.
    fn check_service(&self, topic: &str) {
        self.healthy.assert_progress();
        let log_in = || log_in(self.tls.open(self.secured));
        let mut alice = wait_until(Duration::from_secs(30), "a place beside them", log_in);
        let topic = alice.create_topic(topic, 1, &[]);
        let batch = Batch::of(&[b"v"], 1_700_000_000_000).encode();
        assert_eq!(alice.produce(&topic, &batch, 9).error_code, 0);
    }

    /// How much the broker's memory has grown.
    fn cost(&self) -> u64 {
        process::rss_bytes(self.broker.pid()).saturating_sub(self.rss_before)
    }

    /// Waits until the broker has closed the strangers, and calls `act` for them meanwhile.
    fn wait_for_end(&self, limit: Duration, mut act: impl FnMut()) {
        wait_until(limit, "the strangers to be closed", || {
            act();
            let open = process::descriptors(self.broker.pid());
            (open <= self.descriptors_before + DESCRIPTORS_MORE_MAX).then_some(())
        });
    }
}

#[test]
fn abandoned_handshakes_are_recorded_only_if_they_persist_and_without_a_warning() {
    const REASON: &str = "closed the connection during the TLS handshake";
    let (tls, secured) = (Tls::issue(), free_port());
    let mut broker = tls.options(secured).start();
    let began = Instant::now();
    let mut next_attempt = began;
    wait_until(Duration::from_secs(60), "the log line", || {
        if Instant::now() >= next_attempt {
            let mut client = connected(([127, 0, 0, 1], secured).into(), 1).remove(0);
            tls.session().write_tls(&mut client).expect("a connection");
            next_attempt = Instant::now() + Duration::from_millis(500);
        }
        broker.log_text().contains(REASON).then_some(())
    });
    assert!(began.elapsed() >= Duration::from_secs(15), "recorded after {:?}", began.elapsed());
    broker.stop();
    let log = broker.log_text();
    assert!(!log.lines().any(|line| line.contains(REASON) && line.contains("WARN")), "{log}");
}

/// Ten thousand connections that never finish a handshake: a quarter of them sends nothing, one sends the beginning and
/// then a byte now and then, one stops before its second message, and one leaves as much of a message unfinished as is
/// allowed.
#[test]
fn handshakes_that_never_end() {
    let _turn = take_turn_to_flood();
    let fixture = Fixture::start();
    let mut hello: Vec<u8> = Vec::new();
    fixture.tls.session().write_tls(&mut hello).expect("memory");
    // Its header announces the longest record that TLS allows.
    let mut unfinished = vec![0_u8; 12_000];
    unfinished[..5].copy_from_slice(&[0x16, 3, 1, 0x40, 0]);
    let beginnings = [&[][..], &unfinished[..5], &hello, &unfinished];
    let come = |count| {
        let mut strangers = connected(fixture.address(), count);
        for (number, stranger) in strangers.iter_mut().enumerate() {
            // Some may have been closed already to make room for others.
            stranger.write_all(beginnings[number % beginnings.len()]).ok();
        }
        strangers
    };
    let mut strangers = come(2_000);
    fixture.check_service("beside-some");
    let cost = fixture.cost();
    assert!(cost <= 64 * MIB, "2,000 handshakes cost {cost} bytes");
    strangers.extend(come(8_000));
    fixture.check_service("beside-many");
    fixture.healthy.assert_steady_progress();
    let held = process::rss_peak_bytes(fixture.broker.pid());
    assert!(held < 512 * MIB, "10,000 handshakes cost {held} bytes");
    // This is sooner than the time limit of a login.
    let mut slow = (1..strangers.len()).step_by(beginnings.len()).cycle();
    fixture.wait_for_end(Duration::from_secs(20), || {
        let number = slow.next().expect("there are some");
        strangers[number].write_all(&[0]).ok();
    });
    fixture.healthy.finish();
}

/// Two thousand connections that finish the handshake and do not log in. Half of them announce more than is allowed
/// before a login, and are closed.
#[test]
fn no_login_behind_a_handshake() {
    let fixture = Fixture::start();
    let stranger = |number| {
        let mut stranger = fixture.tls.open(fixture.secured);
        let promised = if number % 2 == 0 { 500_000_i32 } else { i32::MAX };
        stranger.send_bytes(&[&promised.to_be_bytes()[..], &[0; 100]].concat());
        stranger
    };
    let mut strangers: Vec<_> = (0..2_000).map(stranger).collect();
    fixture.check_service("beside");
    let cost = fixture.cost();
    assert!(cost <= 64 * MIB, "2,000 hostile connections cost {cost} bytes");
    for refused in strangers.iter_mut().skip(1).step_by(2) {
        assert_eq!(refused.receive(), Reply::Closed);
    }
    fixture.wait_for_end(Duration::from_secs(60), || {});
    fixture.healthy.finish();
}

/// Data that is not TLS closes the connection immediately.
#[test]
fn garbage_instead_of_a_handshake() {
    let fixture = Fixture::start();
    let garbage =
        [&b"GET / HTTP/1.1\r\n\r\n"[..], b"\0\0\0\x12\0\x12", b"\x16\x03\x01\0\x05hello", &[0xff; 9_000]];
    let mut strangers = connected(fixture.address(), 2_000);
    for (number, stranger) in strangers.iter_mut().enumerate() {
        stranger.write_all(garbage[number % garbage.len()]).ok();
    }
    fixture.check_service("beside");
    // Clients that could read the reason get a second to do so.
    fixture.wait_for_end(Duration::from_secs(8), || {});
    let cost = fixture.cost();
    assert!(cost <= 64 * MIB, "2,000 hostile connections cost {cost} bytes");
    fixture.healthy.finish();
}
