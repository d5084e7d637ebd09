//! Producers that write to a source while it is copied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_client_sdk::{Client, Record, Transaction, TransactionalProducer};
use ottla_integration_tests::cli::ClusterAddress;
use ottla_integration_tests::{repeat_until, wait_until};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tokio::runtime::{Builder, Runtime};

use super::WAIT_MAX;
use crate::rd::{TIMEOUT, config_at};

/// The partitions to which each transaction of [`Writer::librdkafka`] and [`Writer::sdk`] writes.
pub const PLACES: [(&str, i32); 4] = [("left", 0), ("left", 1), ("right", 0), ("right", 1)];

/// Whether these writers abort the transaction with this number.
pub fn is_aborted(number: u64) -> bool {
    number % 4 == 2
}

/// A thread that writes one number after the other. Dropping it stops it.
pub struct Writer {
    next: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Calls `write` with each number from `first` on.
    pub fn start(first: u64, mut write: impl FnMut(u64) + Send + 'static) -> Self {
        let (next, is_over) = (Arc::new(AtomicU64::new(first)), Arc::new(AtomicBool::new(false)));
        let (counter, is_stopped) = (Arc::clone(&next), Arc::clone(&is_over));
        let thread = std::thread::spawn(move || {
            for number in (first..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                write(number);
                counter.store(number + 1, Ordering::Relaxed);
            }
        });
        Self { next, is_over, thread: Some(thread) }
    }

    /// Transactions with the key `librdkafka`, whose producer keeps its epoch.
    pub fn librdkafka(at: &impl ClusterAddress) -> Self {
        let producer = Transactions::start(at, "librdkafka");
        Self::start(0, move |number| {
            producer.begin();
            for (topic, partition) in PLACES {
                producer.write(topic, partition, &number.to_string());
            }
            if is_aborted(number) { producer.abort() } else { producer.commit() }
        })
    }

    /// Transactions with the key `sdk`, each with an epoch of its own (KIP-890).
    pub fn sdk(at: &impl ClusterAddress) -> Self {
        let mut producer = SdkProducer::start(at, "sdk");
        Self::start(0, move |number| {
            let transaction = producer.begin();
            for (topic, partition) in PLACES {
                transaction.write(topic, partition, &number.to_string());
            }
            if is_aborted(number) { transaction.abort() } else { transaction.commit() }
        })
    }

    /// Waits until it has written `count` more numbers.
    pub fn await_more(&self, count: u64) {
        let wanted = self.next.load(Ordering::Relaxed) + count;
        wait_until(WAIT_MAX, "more input", || {
            assert!(!self.thread.as_ref().is_some_and(JoinHandle::is_finished), "the writer has failed");
            (self.next.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }

    /// Stops it, and returns the first number that it has not written.
    pub fn stop(mut self) -> u64 {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.take().expect("it is stopped once").join().expect("all was written");
        self.next.load(Ordering::Relaxed)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

/// Waits until all that was sent is acknowledged. `flush` would poll for 100 ms at a time.
pub fn await_sent(producer: &BaseProducer) {
    repeat_until(WAIT_MAX, "acknowledgements", || {
        producer.poll(Duration::ZERO);
        (producer.in_flight_count() == 0).then_some(())
    });
}

/// A transactional producer of librdkafka that is driven step by step. Its records have its id as their key.
pub struct Transactions {
    producer: BaseProducer,
    id: &'static str,
}

impl Transactions {
    pub fn start(at: &impl ClusterAddress, id: &'static str) -> Self {
        let settings = [("transactional.id", id), ("transaction.timeout.ms", "600000"), ("linger.ms", "0")];
        let producer: BaseProducer = config_at(&at.addresses(), &settings).create().expect("settings");
        producer.init_transactions(WAIT_MAX).expect("a producer id");
        Self { producer, id }
    }

    pub fn begin(&self) {
        self.producer.begin_transaction().expect("none is open");
    }

    /// Returns when the record is in the log.
    pub fn write(&self, topic: &str, partition: i32, value: &str) {
        let record = BaseRecord::to(topic).partition(partition).key(self.id).payload(value);
        self.producer.send(record).expect("room in the queue");
        await_sent(&self.producer);
    }

    pub fn commit(&self) {
        self.producer.commit_transaction(TIMEOUT).expect("committed");
    }

    pub fn abort(&self) {
        self.producer.abort_transaction(TIMEOUT).expect("aborted");
    }
}

/// Like [`Transactions`], with the client crate: each transaction has an epoch of its own, so that a copy knows its parts for certain.
pub struct SdkProducer {
    producer: TransactionalProducer,
    runtime: Runtime,
    id: &'static str,
}

pub struct SdkTransaction<'a> {
    transaction: Transaction<'a>,
    runtime: &'a Runtime,
    id: &'static str,
}

impl SdkProducer {
    pub fn start(at: &impl ClusterAddress, id: &'static str) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let client = runtime.block_on(Client::connect(&at.addresses())).expect("a broker");
        let start = async { client.producer().transactional(id).transaction_max(5 * WAIT_MAX).start().await };
        Self { producer: runtime.block_on(start).expect("a producer"), runtime, id }
    }

    pub fn begin(&mut self) -> SdkTransaction<'_> {
        SdkTransaction { transaction: self.producer.begin(), runtime: &self.runtime, id: self.id }
    }
}

impl SdkTransaction<'_> {
    /// Returns when the record is in the log.
    pub fn write(&self, topic: &str, partition: i32, value: &str) {
        let record = Record::to(topic).partition(partition).key(self.id).value(value);
        let delivery = self.runtime.block_on(self.transaction.send(record)).expect("queued");
        self.runtime.block_on(delivery).expect("written");
    }

    pub fn commit(self) {
        self.runtime.block_on(self.transaction.commit()).expect("committed");
    }

    pub fn abort(self) {
        self.runtime.block_on(self.transaction.abort()).expect("aborted");
    }
}

/// Waits until the markers of all transactions are written.
pub fn await_markers(at: &impl ClusterAddress) {
    let is_open = || !super::ottla(at, "transaction list --open").is_empty();
    wait_until(WAIT_MAX, "the end of all transactions", || (!is_open()).then_some(()));
}
