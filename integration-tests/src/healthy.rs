//! A well-behaved client that works while a test misbehaves. Whatever the test does to the broker must not affect this
//! client.

use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_protocol::generated::ErrorCode;
use ottla_test_support::TimedOut;

use crate::batch::Batch;
use crate::requests::{self, Topic};
use crate::wait::wait_until;
use crate::wire::Connection;

/// Maximum duration of a round. A debug build on a busy machine may need a second or two, since each round waits for
/// the disk.
const ROUND_MAX: Duration = Duration::from_secs(5);

/// Errors that only mean that something took too long.
const LATE: [ErrorCode; 2] = [ErrorCode::NotLeaderOrFollower, ErrorCode::RequestTimedOut];

/// Repeatedly produces a record and fetches it, on one connection.
pub struct HealthyClient {
    progress: Arc<Progress>,
    round_max: Duration,
    thread: Option<JoinHandle<()>>,
}

/// State shared by the test and the client's thread.
#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    rounds: AtomicU64,
    longest_ms: AtomicU64,
}

impl HealthyClient {
    /// Starts a client on its own topic.
    pub fn start(address: SocketAddr) -> HealthyClient {
        HealthyClient::start_on(Connection::open(address))
    }

    /// Starts a client on an existing connection.
    pub fn start_on(mut connection: Connection) -> HealthyClient {
        let progress = Arc::new(Progress::default());
        // Its records have old timestamps, and must outlast a retention check in a slow run.
        let topic = connection.create_topic("healthy", 1, &[("retention.ms", "-1")]);
        let shared = Arc::clone(&progress);
        let thread = std::thread::spawn(move || work(&mut connection, &topic, &shared));
        HealthyClient { progress, round_max: ROUND_MAX, thread: Some(thread) }
    }

    /// Sets the maximum duration of a round, for tests that delay all clients for a while.
    pub fn with_round_max(mut self, round_max: Duration) -> HealthyClient {
        self.round_max = round_max;
        self
    }

    fn check(&self) {
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            // Without a panic of its own, so that the client's decides about a second try.
            resume_unwind(Box::new("the healthy client has failed"));
        }
        let longest = Duration::from_millis(self.progress.longest_ms.load(Ordering::Relaxed));
        if longest > self.round_max {
            TimedOut::raise(format!("a round of the healthy client took {longest:?}"));
        }
    }

    /// Waits for another round, which proves that the test has not stopped the client.
    pub fn assert_progress(&self) {
        self.wait_for_rounds(1, Duration::from_secs(20));
    }

    /// Waits for a hundred more rounds.
    pub fn assert_steady_progress(&self) {
        self.wait_for_rounds(100, Duration::from_secs(60));
    }

    fn wait_for_rounds(&self, count: u64, limit: Duration) {
        let before = self.progress.rounds.load(Ordering::Relaxed);
        wait_until(limit, &format!("{count} rounds of the healthy client"), || {
            self.check();
            (self.progress.rounds.load(Ordering::Relaxed) > before + count).then_some(())
        });
    }

    /// Stops the client. Panics if it has failed, or if a round took too long. Returns the number of rounds.
    pub fn finish(mut self) -> u64 {
        self.progress.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("finished once");
        thread.join().unwrap_or_else(|noticed| resume_unwind(noticed));
        self.check();
        self.progress.rounds.load(Ordering::Relaxed)
    }
}

impl Drop for HealthyClient {
    fn drop(&mut self) {
        self.progress.stop.store(true, Ordering::Relaxed);
    }
}

/// Runs rounds until it is stopped.
fn work(connection: &mut Connection, topic: &Topic, progress: &Progress) {
    for round in 0_i64.. {
        if progress.stop.load(Ordering::Relaxed) {
            break;
        }
        let began = Instant::now();
        let batch = Batch::of(&[round.to_string().as_bytes()], 1_700_000_000_000).encode();
        let produced = connection.produce(topic, &batch, 9);
        check_code(produced.error_code, "produce");
        assert_eq!(produced.base_offset, round, "the healthy client's produce");
        let fetched = connection.fetch(topic, round, 12);
        let records = requests::records(&fetched);
        check_code(fetched.error_code, "fetch");
        assert_eq!(records.get(..8), Some(&round.to_be_bytes()[..]), "the healthy client's fetch");
        let took_ms = u64::try_from(began.elapsed().as_millis()).expect("a short time");
        progress.longest_ms.fetch_max(took_ms, Ordering::Relaxed);
        progress.rounds.fetch_add(1, Ordering::Relaxed);
    }
}

fn check_code(code: i16, what: &str) {
    if LATE.iter().any(|late| late.code() == code) {
        TimedOut::raise(format!("the healthy client's {what}: error {code}"));
    }
    assert_eq!(code, 0, "the healthy client's {what}");
}
