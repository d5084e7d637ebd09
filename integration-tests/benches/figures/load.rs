//! The records and the pace of the loads, and the load from librdkafka.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
pub use ottla_integration_tests::bench::{RECORD_BYTES, VALUE, now_ms};
use ottla_integration_tests::repeat_until;
use ottla_integration_tests::wait::let_pass;
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};

use crate::turns::Side;

pub const PATIENCE: Duration = Duration::from_secs(60);
/// Records between two looks at the clock.
const STEP: usize = 1_000;

/// A batch of one record.
pub fn one_record() -> Vec<u8> {
    Batch::of(&[&VALUE], now_ms()).encode()
}

/// Words and random numbers, more than a batch holds.
pub fn text() -> Vec<u8> {
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let words = ["broker", "offset", "partition", "leader", "epoch", "record", "batch", "topic"];
    let mut text = Vec::new();
    while text.len() < 4 << 20 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        text.extend_from_slice(words[(state % 8) as usize].as_bytes());
        text.extend_from_slice(format!("={:x} ", state >> 40).as_bytes());
    }
    text
}

/// Calls `step` with 0, 1, 2 and so on at the end of each interval, for this long. Returns the number of calls, which is at least 1.
pub fn repeat_at(interval: Duration, length: Duration, mut step: impl FnMut(usize)) -> usize {
    let (began, mut due, mut count) = (Instant::now(), Duration::ZERO, 0);
    while count == 0 || began.elapsed() < length {
        due += interval;
        let_pass(due.saturating_sub(began.elapsed()));
        step(count);
        count += 1;
    }
    count
}

#[derive(Default)]
struct Failures(AtomicU64);

impl ClientContext for Failures {}

impl ProducerContext for Failures {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        self.0.fetch_add(u64::from(result.is_err()), Ordering::Relaxed);
    }
}

/// An idempotent producer of librdkafka for one topic.
pub struct Writer<'a> {
    producer: BaseProducer<Failures>,
    topic: &'a str,
}

impl<'a> Writer<'a> {
    pub fn connect(bootstrap: &str, topic: &'a str, settings: &[(&str, &str)]) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true");
        // This saves a callback for each record.
        config.set("delivery.report.only.error", "true");
        for (key, value) in settings {
            config.set(*key, *value);
        }
        let producer: BaseProducer<Failures> =
            config.create_with_context(Failures::default()).expect("a producer");
        producer.client().fetch_metadata(Some(topic), PATIENCE).expect("metadata");
        Writer { producer, topic }
    }

    /// Waits while the queue is full.
    pub fn send(&self, partition: Option<i32>, value: &[u8]) {
        let record = || BaseRecord { partition, ..BaseRecord::<(), [u8]>::to(self.topic).payload(value) };
        while let Err((error, _)) = self.producer.send(record()) {
            assert_eq!(error, KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull));
            self.producer.poll(Duration::ZERO);
            let_pass(Duration::from_millis(5));
        }
    }

    /// Waits until all records are acknowledged. The crate's own flush looks only every 100 ms.
    pub fn flush(&self) {
        repeat_until(PATIENCE, "all acknowledgements", || {
            self.producer.poll(Duration::ZERO);
            (self.producer.in_flight_count() == 0).then_some(())
        });
        assert_eq!(self.producer.context().0.load(Ordering::Relaxed), 0, "no record failed");
    }
}

/// Produces as fast as possible for this long, idempotent. Returns the bytes, and the seconds until all were
/// acknowledged.
pub fn flood(side: &Side, topic: &str, length: Duration) -> [f64; 2] {
    paced(side, topic, length, f64::INFINITY)
}

/// [`flood`] at no more than this rate.
pub fn paced(side: &Side, topic: &str, length: Duration, bytes_per_s: f64) -> [f64; 2] {
    let topic = side.topic(topic);
    let writer = Writer::connect(&side.address.to_string(), &topic, &[]);
    // The first record waits for the connection and the producer id.
    writer.send(None, &VALUE);
    writer.flush();
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < length {
        (0..STEP).for_each(|_| writer.send(None, &VALUE));
        count += STEP;
        let due = Duration::from_secs_f64((count * RECORD_BYTES) as f64 / bytes_per_s);
        if let Some(ahead) = due.checked_sub(began.elapsed()) {
            let_pass(ahead);
        }
    }
    writer.flush();
    [(count * RECORD_BYTES) as f64, began.elapsed().as_secs_f64()]
}
