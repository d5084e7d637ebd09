//! A load whose history can be checked: an idempotent producer (acks=all) writes numbers to all partitions in turn
//! while the cluster is disturbed. At the end, every acknowledged number must be there once, in order, at the offset
//! that was acknowledged.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_integration_tests::{Cluster, wait_until};
use ottla_test_support::TimedOut;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::{ClientContext, DefaultClientContext};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::{Offset, TopicPartitionList};

use crate::rd::{self, config_at as config};

pub const TOPIC: &str = "history";
pub const PARTITIONS: i32 = 6;
const WAIT: Duration = Duration::from_secs(60);

/// The acknowledged numbers with their offsets, by partition, and errors.
#[derive(Default)]
struct Acknowledged {
    by_partition: Mutex<BTreeMap<i32, Vec<(u64, i64)>>>,
    errors: Mutex<Vec<String>>,
    gaps: Mutex<Gaps>,
}

/// How long partitions went without an acknowledgement.
#[derive(Default)]
struct Gaps {
    /// Time of each partition's last acknowledgement.
    last: BTreeMap<i32, Instant>,
    longest: Duration,
}

impl Gaps {
    fn note(&mut self, partition: i32) {
        let now = Instant::now();
        if let Some(last) = self.last.insert(partition, now) {
            self.longest = self.longest.max(now - last);
        }
    }
}

#[derive(Clone)]
struct Deliveries(Arc<Acknowledged>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<u64>;

    fn delivery(&self, result: &DeliveryResult<'_>, number: Box<u64>) {
        match result {
            Ok(message) => {
                self.0.gaps.lock().expect("no panic while held").note(message.partition());
                let mut by_partition = self.0.by_partition.lock().expect("no panic while held");
                by_partition.entry(message.partition()).or_default().push((*number, message.offset()));
            }
            Err((error, _)) => self.0.errors.lock().expect("no panic while held").push(error.to_string()),
        }
    }
}

/// A running load.
pub struct History {
    bootstrap: String,
    topic: String,
    acknowledged: Arc<Acknowledged>,
    stop: Arc<AtomicBool>,
    load: Mutex<Option<JoinHandle<()>>>,
}

impl History {
    /// Starts the load for tests with processes.
    pub fn begin(cluster: &Cluster) -> Self {
        Self::begin_at(&cluster.bootstrap(), TOPIC, Duration::from_millis(5))
    }

    /// Creates the topic, with three replicas of which two have to be in sync, and starts the load: a record for each
    /// partition, then a pause.
    pub fn begin_at(bootstrap: &str, topic: &str, pause: Duration) -> Self {
        create_topic(bootstrap, topic);
        Self::begin_on(bootstrap, topic, pause)
    }

    /// Like [`History::begin_at`], on an existing topic.
    pub fn begin_on(bootstrap: &str, topic: &str, pause: Duration) -> Self {
        let acknowledged = Arc::<Acknowledged>::default();
        let stop = Arc::<AtomicBool>::default();
        let settings = [
            ("enable.idempotence", "true"),
            ("linger.ms", "5"),
            ("message.timeout.ms", "120000"),
            ("socket.timeout.ms", "3000"),
            ("request.timeout.ms", "2000"),
            ("topic.metadata.refresh.interval.ms", "1000"),
            ("reconnect.backoff.max.ms", "500"),
        ];
        let producer: BaseProducer<Deliveries> = config(bootstrap, &settings)
            .create_with_context(Deliveries(acknowledged.clone()))
            .expect("settings that librdkafka knows");
        let (stopping, name) = (stop.clone(), topic.to_owned());
        let load = std::thread::spawn(move || produce(&producer, &name, pause, &stopping));
        let (bootstrap, topic) = (bootstrap.to_owned(), topic.to_owned());
        let load = Mutex::new(Some(load));
        let history = Self { bootstrap, topic, acknowledged, stop, load };
        history.wait_for_progress();
        history
    }

    /// The number of acknowledged records in each partition.
    pub fn counts(&self) -> Vec<usize> {
        let by_partition = self.acknowledged.by_partition.lock().expect("no panic while held");
        (0..PARTITIONS).map(|partition| by_partition.get(&partition).map_or(0, Vec::len)).collect()
    }

    /// Resets the longest gap.
    #[cfg_attr(not(feature = "containers"), expect(dead_code, reason = "for the faults of containers"))]
    pub fn forget_gaps(&self) {
        self.acknowledged.gaps.lock().expect("no panic while held").longest = Duration::ZERO;
    }

    /// The longest time that a partition went without an acknowledgement since [`History::forget_gaps`].
    #[cfg_attr(not(feature = "containers"), expect(dead_code, reason = "for the faults of containers"))]
    pub fn longest_gap(&self) -> Duration {
        self.acknowledged.gaps.lock().expect("no panic while held").longest
    }

    /// Waits for another acknowledgement in every partition.
    pub fn wait_for_progress(&self) {
        let before = self.counts();
        wait_until(WAIT, "an acknowledgement in every partition", || {
            self.assert_none_refused();
            self.counts().iter().zip(&before).all(|(now, before)| now > before).then_some(())
        });
    }

    /// Waits until every partition has all its replicas in sync.
    pub fn wait_for_full_isrs(&self) {
        let leaders = wait_for_full_isrs(&self.bootstrap, &self.topic);
        assert_eq!(i32::try_from(leaders.len()), Ok(PARTITIONS));
    }

    /// Stops the load, and checks all records. Returns how many were acknowledged.
    pub fn end(self) -> usize {
        self.stop();
        self.judge()
    }

    /// Stops the load, and checks that no record was refused.
    fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
        let load = self.load.lock().expect("no panic while held").take();
        load.expect("stopped once").join().unwrap_or_else(|wrong| resume_unwind(wrong));
        self.assert_none_refused();
    }

    /// Checks that no record has been refused so far.
    fn assert_none_refused(&self) {
        let has_ended = self.load.lock().expect("no panic while held").as_ref().map(JoinHandle::is_finished);
        assert_ne!(has_ended, Some(true), "the producer has given up");
        // A copy, since the thread of the acknowledgements needs the lock and must not panic.
        let errors = self.acknowledged.errors.lock().expect("no panic while held").clone();
        assert!(errors.is_empty(), "{} were refused, the first: {}", errors.len(), errors[0]);
    }

    /// Checks that every acknowledged record is there once and in order. Returns how many.
    fn judge(&self) -> usize {
        let acknowledged = self.acknowledged.by_partition.lock().expect("no panic while held");
        for partition in 0..PARTITIONS {
            let read = read_all(&self.bootstrap, &self.topic, partition);
            let wrong = read.windows(2).position(|pair| pair[0].0 >= pair[1].0);
            if let Some(at) = wrong {
                let around = &read[at.saturating_sub(10)..read.len().min(at + 10)];
                panic!("{partition}: doubled or out of order, as (number, offset): {around:?}");
            }
            for (number, offset) in &acknowledged[&partition] {
                let found = read.binary_search_by_key(number, |(number, _)| *number);
                let found = found.unwrap_or_else(|_| panic!("{partition}: {number} at {offset} is lost"));
                // librdkafka does not know the offset of a batch that timed out, if it treats the batch as acknowledged
                // because a later one was.
                let known = *offset >= 0;
                assert!(!known || read[found].1 == *offset, "{partition}: {number} is not at {offset}");
            }
        }
        acknowledged.values().map(Vec::len).sum()
    }
}

/// Waits until every partition of a topic has three replicas in sync, and returns their leaders.
pub fn wait_for_full_isrs(bootstrap: &str, topic: &str) -> Vec<i32> {
    let consumer: BaseConsumer = config(bootstrap, &[]).create().expect("settings");
    wait_until(WAIT, "full ISRs", || {
        let metadata = consumer.fetch_metadata(Some(topic), Duration::from_secs(5)).ok()?;
        let partitions = metadata.topics().first()?.partitions();
        let full = |partition: &rdkafka::metadata::MetadataPartition| partition.isr().len() == 3;
        let leaders = partitions.iter().map(rdkafka::metadata::MetadataPartition::leader).collect();
        (!partitions.is_empty() && partitions.iter().all(full)).then_some(leaders)
    })
}

/// Creates a topic of six partitions with three replicas, of which two have to be in sync.
pub fn create_topic(bootstrap: &str, name: &str) {
    create_topic_of(bootstrap, name, PARTITIONS);
}

/// Like [`create_topic`], with so many partitions.
pub fn create_topic_of(bootstrap: &str, name: &str, partitions: i32) {
    let admin: AdminClient<DefaultClientContext> = config(bootstrap, &[]).create().expect("settings");
    let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(3)).set("min.insync.replicas", "2");
    let options = AdminOptions::new().request_timeout(Some(WAIT)).operation_timeout(Some(WAIT));
    // During an election of the controller, the answer is NOT_CONTROLLER or REQUEST_TIMED_OUT. Java's client retries by
    // itself, librdkafka does not. A request that timed out may have been executed.
    wait_until(WAIT, &format!("the topic {name}"), || {
        match rd::block(admin.create_topics([&topic], &options)).ok()?.pop().expect("one answer") {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => Some(()),
            Err((_, RDKafkaErrorCode::NotController | RDKafkaErrorCode::RequestTimedOut)) => None,
            Err(error) => panic!("{error:?}"),
        }
    });
}

fn produce(producer: &BaseProducer<Deliveries>, topic: &str, pause: Duration, stop: &AtomicBool) {
    let mut number = 0u64;
    while !stop.load(Ordering::Relaxed) {
        for partition in 0..PARTITIONS {
            let payload = number.to_string();
            let record = BaseRecord {
                topic,
                partition: Some(partition),
                payload: Some(payload.as_bytes()),
                key: None::<&[u8]>,
                timestamp: None,
                headers: None,
                delivery_opaque: Box::new(number),
            };
            match producer.send(record) {
                Ok(()) => number += 1,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                    producer.poll(Duration::from_millis(50));
                }
                Err((error, _)) => panic!("{error}"),
            }
        }
        producer.poll(pause);
    }
    let flushed = producer.flush(WAIT * 3);
    flushed.unwrap_or_else(|error| TimedOut::raise(format!("the fate of every record: {error}")));
}

/// All records of a partition, as (number, offset).
fn read_all(bootstrap: &str, topic: &str, partition: i32) -> Vec<(u64, i64)> {
    let settings =
        [("group.id", "unused"), ("enable.auto.commit", "false"), ("enable.partition.eof", "true")];
    let consumer: BaseConsumer = config(bootstrap, &settings).create().expect("settings");
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("a valid offset");
    consumer.assign(&assignment).expect("an assignment");
    let deadline = Instant::now() + WAIT;
    let mut read = Vec::new();
    loop {
        let found = read.len();
        TimedOut::check(deadline, format_args!("the end of {partition}: {found} records"));
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => {
                let number = std::str::from_utf8(message.payload().expect("a value")).expect("text");
                read.push((number.parse().expect("a number"), message.offset()));
            }
            Some(Err(KafkaError::PartitionEOF(_))) => return read,
            Some(Err(_)) | None => {}
        }
    }
}
