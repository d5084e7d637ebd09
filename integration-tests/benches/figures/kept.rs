//! What outlives a part: above all Kafka, whose start and warming take longer than most measurements.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, mem, panic, thread};

use ottla_integration_tests::bench::IN_SYNC;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::unauthenticated::Tls;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, groups, wait_until};
use ottla_protocol::generated::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};

use crate::load::PATIENCE;

/// So that a deleted topic has left the disk before the next part.
const DELETING: [(&str, &str); 2] =
    [("log.segment.delete.delay.ms", "200"), ("log.initial.task.delay.ms", "200")];

const REMOVING_THREADS: usize = 64;

pub struct Kept {
    pub tls: Tls,
    /// The TLS listener of the single Kafka.
    pub kafka_tls_port: u16,
    /// The nodes that no part uses now.
    kafka: Mutex<Vec<Kafka>>,
    /// Stopped brokers whose files are removed when the page is written.
    stopped: Mutex<Vec<Broker>>,
    ballast: Mutex<Vec<Vec<u8>>>,
}

impl Kept {
    pub fn new() -> Kept {
        Kept {
            tls: Tls::issue(),
            kafka_tls_port: free_port(),
            kafka: Mutex::default(),
            stopped: Mutex::default(),
            ballast: Mutex::default(),
        }
    }

    pub fn tls_settings(&self) -> [(&str, &str); 3] {
        [
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", self.tls.store().to_str().expect("a path in UTF-8")),
        ]
    }

    /// Ends the waiting Kafka unless it has this many nodes.
    pub fn retain_kafka(&self, nodes: usize) {
        let mut kafka = lock(&self.kafka);
        if kafka.len() != nodes {
            kafka.clear();
        }
    }

    /// A Kafka of one node or of three, and whether earlier loads have warmed it.
    pub fn take_kafka(&self, nodes: usize) -> (Vec<Kafka>, bool) {
        let warm = mem::take(&mut *lock(&self.kafka));
        if warm.len() == nodes {
            return (warm, true);
        }
        if nodes > 1 {
            return (Kafka::start_cluster::<3>(&[&DELETING[..], &[IN_SYNC]].concat()).into(), false);
        }
        let settings = [&DELETING[..], &self.tls_settings(), &groups::PROMPT].concat();
        let listener = format!("SSL://127.0.0.1:{}", self.kafka_tls_port);
        (vec![Kafka::start_with_listener(&listener, &settings)], false)
    }

    /// Deletes these topics, and keeps the nodes for the next part. If that fails, the next part starts new ones.
    pub fn return_kafka(&self, nodes: Vec<Kafka>, topics: &[String]) {
        if panic::catch_unwind(panic::AssertUnwindSafe(|| delete(&nodes, topics))).is_ok() {
            *lock(&self.kafka) = nodes;
        }
    }

    /// The memory that [`crate::bulk::fill_memory`] holds. On a virtual machine, allocating it can take most of a minute.
    pub fn ballast(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.ballast.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn remove_last(&self, broker: Broker) {
        lock(&self.stopped).push(broker);
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        for broker in lock(&self.stopped).iter() {
            remove_partitions(broker.directory());
        }
    }
}

/// Removes the directories in a log directory with many threads, since the removal of each file may wait for the disk.
pub fn remove_partitions(directory: &Path) {
    let paths: Vec<_> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    thread::scope(|scope| {
        for some in paths.chunks(paths.len() / REMOVING_THREADS + 1) {
            scope.spawn(move || {
                for path in some {
                    // What remains is removed with the temporary directory.
                    fs::remove_dir_all(path).ok();
                }
            });
        }
    });
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds the lock")
}

fn delete(nodes: &[Kafka], topics: &[String]) {
    let topic_names = topics.iter().map(|name| name.as_str().into()).collect();
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
    let response: DeleteTopicsResponse = Connection::open(nodes[0].address()).ask(&request, 5);
    assert!(response.responses.iter().all(|topic| topic.error_code == 0), "{response:?}");
    let prefixes: Vec<_> = topics.iter().map(|name| format!("{name}-")).collect();
    let is_left = |entry: fs::DirEntry| {
        prefixes.iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix))
    };
    wait_until(PATIENCE, "Kafka to remove its topics", || {
        let entries = nodes.iter().flat_map(|node| fs::read_dir(node.directory()).expect("a directory"));
        (!entries.flatten().any(is_left)).then_some(())
    });
}
