//! A continuous load while members join and leave, and a monitor of the committed offsets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_integration_tests::Broker;
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;

use crate::rd::{self, Record, TrackedProducer};

const PAUSE: Duration = Duration::from_millis(2);

/// A producer that sends to all partitions in turn until it is stopped.
pub struct Load {
    topic: String,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Vec<i64>>>,
}

impl Load {
    pub fn start(broker: &Broker, topic: &str, partitions: i32) -> Load {
        let settings =
            [("enable.idempotence", "true"), ("linger.ms", "5"), ("reconnect.backoff.max.ms", "200")];
        let mut producer = TrackedProducer::new(broker, &settings);
        let stop = Arc::new(AtomicBool::new(false));
        let (stopping, name) = (Arc::clone(&stop), topic.to_owned());
        let thread = std::thread::spawn(move || {
            let mut counts = vec![0; usize::try_from(partitions).expect("a count")];
            for i in 0.. {
                if stopping.load(Ordering::Relaxed) {
                    break;
                }
                let partition = i % partitions;
                producer.send(&name, &record(partition, i));
                counts[usize::try_from(partition).expect("not negative")] += 1;
                let_pass(PAUSE);
            }
            assert!(producer.finish().iter().all(Result::is_ok), "each record was acknowledged in the end");
            counts
        });
        Load { topic: topic.to_owned(), stop, thread: Some(thread) }
    }

    /// Stops the load. Returns the number of records in each partition, which must be the number of acknowledged ones.
    pub fn finish(mut self, broker: &Broker) -> Vec<i64> {
        self.stop.store(true, Ordering::Relaxed);
        let counts = self.thread.take().expect("finished once").join().expect("the load ends");
        for (partition, count) in (0..).zip(&counts) {
            let found = rd::watermarks(broker, &self.topic, partition);
            assert_eq!(found, (0, *count), "{}-{partition}", self.topic);
        }
        counts
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn record(partition: i32, number: i32) -> Record {
    Record {
        partition,
        key: None,
        value: Some(number.to_string().into_bytes()),
        headers: Vec::new(),
        timestamp_ms: 1_700_000_000_000,
    }
}

/// Writes `each` records to every partition of a topic.
pub fn fill(broker: &Broker, topic: &str, partitions: i32, each: i32) {
    let records: Vec<Record> =
        (0..partitions * each).map(|number| record(number % partitions, number)).collect();
    let results = rd::send_all(broker, &[("linger.ms", "5")], topic, &records);
    assert!(results.iter().all(Result::is_ok), "the topic is filled");
}

/// Repeatedly requests the committed offsets of a group, which must never decrease.
pub struct OffsetMonitor {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<usize, String>>>,
}

impl OffsetMonitor {
    pub fn start(broker: &Broker, group: &str, topic: &str, partitions: i32) -> OffsetMonitor {
        let mut connection = Connection::open(broker.address());
        let stop = Arc::new(AtomicBool::new(false));
        let (stopping, group, topic) = (Arc::clone(&stop), group.to_owned(), topic.to_owned());
        let thread = std::thread::spawn(move || {
            let mut highest = vec![-1; usize::try_from(partitions).expect("a count")];
            let mut changes = 0;
            while !stopping.load(Ordering::Relaxed) {
                let committed =
                    connection.committed(&group, &topic, partitions).expect("a coordinator that serves");
                for (partition, (before, now)) in highest.iter().zip(&committed).enumerate() {
                    if now < before {
                        return Err(format!("{topic}-{partition}: {before} was committed, now it is {now}"));
                    }
                }
                changes += usize::from(committed != highest);
                highest = committed;
                let_pass(PAUSE);
            }
            Ok(changes)
        });
        OffsetMonitor { stop, thread: Some(thread) }
    }

    /// Stops the monitor. Panics if an offset decreased or never changed.
    pub fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let watched = self.thread.take().expect("finished once").join().expect("it was answered");
        let changes = watched.expect("committed offsets only grow");
        assert!(changes > 1, "the offsets moved {changes} times");
    }
}

impl Drop for OffsetMonitor {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
