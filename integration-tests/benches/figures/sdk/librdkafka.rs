//! The turns of rust-rdkafka, with its base producer and consumer, which have no future for each record.

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use super::work::{BATCH_BYTES, BUFFER_BYTES, Cost, FETCH_BYTES, LINGER, PREFETCH_BYTES, Stopwatch, Work};
use crate::load::{PATIENCE, Writer};

pub fn produce(work: Work<'_>) -> Cost {
    let settings = [
        // With idempotence it has one large batch of a partition in flight, and spins until that is acknowledged.
        ("enable.idempotence", "false"),
        ("acks", "all"),
        ("max.in.flight", "5"),
        ("compression.type", work.codec),
        ("linger.ms", &LINGER.as_millis().to_string()),
        ("batch.size", &BATCH_BYTES.to_string()),
        ("queue.buffering.max.kbytes", &(BUFFER_BYTES >> 10).to_string()),
        ("queue.buffering.max.messages", &(BUFFER_BYTES / work.value_bytes).to_string()),
    ];
    let writer = Writer::connect(work.bootstrap, work.topic, &settings);
    let send = |count| {
        (0..count).for_each(|index| writer.send(Some(0), work.value(index)));
        writer.flush();
    };
    send(1);
    let stopwatch = Stopwatch::start();
    send(work.records);
    stopwatch.stop()
}

pub fn consume(work: Work<'_>) -> Cost {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", work.bootstrap)
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("check.crcs", "true")
        .set("max.partition.fetch.bytes", FETCH_BYTES.to_string())
        .set("queued.max.messages.kbytes", (PREFETCH_BYTES >> 10).to_string())
        // By default it pauses for a second whenever its queue is full.
        .set("fetch.queue.backoff.ms", "1")
        .create()
        .expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(work.topic, 0, Offset::Offset(0)).expect("a valid offset");
    consumer.assign(&assignment).expect("assigned");
    let next = || consumer.poll(PATIENCE).expect("a record in time").expect("a record");
    next();
    let stopwatch = Stopwatch::start();
    for offset in 1..=work.records as i64 {
        let message = next();
        assert_eq!((message.offset(), message.payload_len()), (offset, work.value_bytes));
    }
    stopwatch.stop()
}
