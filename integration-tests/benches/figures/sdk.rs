//! The client crate beside rust-rdkafka and franz-go, on one broker and with equal settings: records a second, and the client's CPU.
//!
//! Each client handles one record before it is timed, so that connecting does not count.
//!
//! * **Turns.** The clients take three turns each on one Ottla, in rotating order. A turn has 1.5 million
//!   values of 100 bytes or 250,000 of 1 KiB, cut from the same text, in one partition. It is timed from
//!   after the first record, so connecting does not count. The broker shares the cores and syncs what it
//!   acknowledges, so it can limit a rate.
//! * **CPU** is the user and system time of all threads of the client's process. Both Rust clients and
//!   librdkafka are compiled at optimization level 2, without LTO. Go has its default garbage collection, and
//!   franz-go no pools of records.
//! * **Producers** have `acks=all`, idempotence, a linger of 5 ms, batches of 512 KiB and a buffer of 32 MiB;
//!   these are the client crate's defaults. They send records one by one, and wait for acknowledgements at
//!   the end. The end offset is checked. rust-rdkafka uses `BaseProducer` with
//!   `delivery.report.only.error=true`. It alone runs without idempotence, in its favour: with idempotence,
//!   librdkafka has only one large batch of a partition in flight, and polls its socket without pause until
//!   the acknowledgement.
//! * **Consumers** all read the batches that librdkafka wrote, without a group, with `read_committed` and 1
//!   MiB a fetch. They verify CRCs, and each record's offset and size are checked. The Rust clients fetch up
//!   to 16 MiB ahead, and franz-go one fetch. rust-rdkafka uses `BaseConsumer` with
//!   `fetch.queue.backoff.ms=1`.
//! * **Handlers.** A concurrent consumer with a limit of 500 reads 150,000 records with 10,000 scattered keys
//!   from one partition. Its handler sleeps for 10 ms, so the ideal is 50,000 records/s. tokio's timer adds
//!   about 1 ms to each sleep, which counts against the client.
//! * **Counting.** A processor and Kafka Streams with `exactly_once_v2` and a store in memory count 6 million records with 10,000
//!   keys in 6 partitions, and write each new count. Both commit every 100 ms. The first half warms up the JVM and is not timed.
//!   Streams also runs with its cache, which writes only the last count of each key in a transaction.

mod concurrent;
mod franz;
mod librdkafka;
mod own;
mod processor;
mod work;

use ottla_client_sdk::{Isolation, NewTopic, Position, TopicPartition};
use ottla_integration_tests::{Broker, sdk};

use self::work::{Cost, Work};
use crate::report::Report;
use crate::sample::Sample;
use crate::turns::sync_disk;
use crate::{Options, load};

/// The name of a load, its codec, the bytes of a value, and the records of a turn. One has mostly work per record, the other per byte.
const LOADS: [(&str, &str, usize, u64); 2] =
    [("100 B", "none", 100, 1_500_000), ("1 KiB with lz4", "lz4", 1024, 250_000)];

/// One for each client, in the order of the table's columns.
type Clients = [fn(Work<'_>) -> Cost; 3];

const PRODUCERS: Clients = [own::produce, librdkafka::produce, franz::produce];
const CONSUMERS: Clients = [own::consume, librdkafka::consume, franz::consume];
/// All consumers read the batches of this producer.
const READ_PRODUCER: usize = 1;

pub fn figures(options: &Options, report: &mut Report) {
    let broker = Broker::start_with(&[
        ("group.initial.rebalance.delay.ms", "0"),
        ("log.segment.delete.delay.ms", "0"),
    ]);
    let (bootstrap, text) = (&broker.bootstrap(), &load::text());
    for (load, codec, value_bytes, records) in LOADS {
        let (topic, records) = (&format!("{codec}-{value_bytes}"), options.scaled(records) as usize);
        let work = Work { bootstrap, topic, codec, records, value_bytes, text };
        let (produced, consumed): (Vec<_>, Vec<_>) =
            (0..options.turns()).map(|turn| take_turns(work, turn)).unzip();
        add_rows(report, &format!("producing {load}"), records, &produced);
        add_rows(report, &format!("consuming {load}"), records, &consumed);
    }
    concurrent::figures(options, report, bootstrap);
    processor::figures(options, report, bootstrap);
}

/// What producing and consuming cost each client. Another client begins in each turn.
fn take_turns(work: Work<'_>, turn: usize) -> ([Cost; 3], [Cost; 3]) {
    let order = [0, 1, 2].map(|index| (turn + index) % 3);
    let topics = [0, 1, 2].map(|client| format!("{}-{turn}-{client}", work.topic));
    let [mut produced, mut consumed] = [[Cost::default(); 3]; 2];
    for client in order {
        let topic = &topics[client];
        create_topic(work.bootstrap, topic);
        sync_disk();
        produced[client] = PRODUCERS[client](Work { topic, ..work });
        assert_eq!(end_offset(work.bootstrap, topic), work.records as i64 + 1, "the records in {topic}");
    }
    for client in order {
        consumed[client] = CONSUMERS[client](Work { topic: &topics[READ_PRODUCER], ..work });
    }
    for topic in &topics {
        sdk::run(async { sdk::client(work.bootstrap).await.admin().delete_topic(topic).await })
            .expect("the topic is deleted");
    }
    (produced, consumed)
}

fn add_rows(report: &mut Report, load: &str, records: usize, turns: &[[Cost; 3]]) {
    let mut add = |unit: &str, figure: &dyn Fn(Cost) -> f64| {
        let figures: Vec<_> = turns.iter().map(|costs| costs.map(figure)).collect();
        report.beside_clients(&format!("{load}, {unit}"), &Sample::columns(&figures));
    };
    add("1,000 records/s", &|cost| records as f64 / 1e3 / cost.seconds);
    add("CPU, ns/record", &|cost| cost.cpu_seconds * 1e9 / records as f64);
}

fn create_topic(bootstrap: &str, topic: &str) {
    let new = NewTopic::new(topic).partitions(1);
    sdk::run(async { sdk::client(bootstrap).await.admin().create_topic(&new).await }).expect("a new topic");
}

fn end_offset(bootstrap: &str, topic: &str) -> i64 {
    let wanted = [(TopicPartition::new(topic, 0), Position::End)];
    let found = sdk::run(async {
        sdk::client(bootstrap).await.admin().find_offsets(&wanted, Isolation::Uncommitted).await
    });
    found.expect("the end offset")[&wanted[0].0].offset
}
