//! The turns of the client crate.

use ottla_client_sdk::{Compression, Position, Record};
use ottla_integration_tests::sdk;

use super::work::{BATCH_BYTES, BUFFER_BYTES, Cost, FETCH_BYTES, LINGER, PREFETCH_BYTES, Stopwatch, Work};

pub fn produce(work: Work<'_>) -> Cost {
    sdk::run(async {
        let compression = if work.codec == "lz4" { Compression::Lz4 } else { Compression::None };
        let options = sdk::client(work.bootstrap).await.producer().compression(compression);
        let options = options.linger(LINGER).batch_bytes(BATCH_BYTES).buffer_bytes(BUFFER_BYTES);
        let producer = options.start().await.expect("a producer");
        let send = async |count| {
            for index in 0..count {
                let record = Record::to(work.topic).partition(0).value(work.value(index));
                // The end offset shows whether all were written.
                drop(producer.send(record).await.expect("queued"));
            }
            producer.flush().await;
        };
        send(1).await;
        let stopwatch = Stopwatch::start();
        send(work.records).await;
        let cost = stopwatch.stop();
        producer.close().await.expect("closed");
        cost
    })
}

pub fn consume(work: Work<'_>) -> Cost {
    sdk::run(async {
        let options = sdk::client(work.bootstrap).await.consumer();
        let options = options.partition_bytes(FETCH_BYTES).prefetch_bytes(PREFETCH_BYTES);
        let mut consumer = options.start().expect("a consumer");
        consumer.assign_topic(work.topic, Position::Beginning).await.expect("the topic");
        consumer.recv().await.expect("the first record");
        let stopwatch = Stopwatch::start();
        for offset in 1..=work.records as i64 {
            let record = consumer.recv().await.expect("a record");
            assert_eq!((record.offset(), record.value().map(<[u8]>::len)), (offset, Some(work.value_bytes)));
        }
        let cost = stopwatch.stop();
        consumer.close().await;
        cost
    })
}
