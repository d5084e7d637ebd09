//! Writes and reads ready batches over TLS.

use std::time::{Duration, Instant};

use ottla_integration_tests::BrokerOptions;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::unauthenticated::Tls;

use crate::Options;
use crate::batches::{self, Flood};
use crate::load::VALUE;
use crate::report::{Better, Report};
use crate::turns::{Pair, Side};

/// The requests of librdkafka.
const FLOOD: Flood =
    Flood { topic: "written", partitions: 6, request_partitions: 1, batch_records: 1_000, value: &VALUE };
const READ: &str = "read";
const READERS: i32 = 4;
/// 16 MiB of each partition.
const READ_RECORDS: u64 = 16 * 1024;

pub fn figures(options: &Options, report: &mut Report) {
    let tls = Tls::issue();
    let store = tls.store().display().to_string();
    let settings = [
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &store),
    ];
    let (plain, ports) = (free_port(), [free_port(), free_port()]);
    let [own, kafkas] = ports.map(|port| format!("SSL://127.0.0.1:{port}"));
    let ottla = BrokerOptions::default().port(plain);
    let ottla = ottla.set("listeners", format!("PLAINTEXT://127.0.0.1:{plain},{own}"));
    let ottla = settings.iter().fold(ottla, |ottla, (key, value)| ottla.set(key, value)).start();
    let pair = Pair::of(options, ottla, Kafka::start_with_listener(&kafkas, &settings));
    let open = |side: &Side| tls.open(ports[usize::from(side.address == pair.kafka().address)]);

    let end = options.scaled(READ_RECORDS) as i64;
    pair.create_topic(FLOOD.topic, FLOOD.partitions);
    pair.create_topic(READ, READERS);
    for side in [pair.ottla(), pair.kafka()] {
        batches::fill(side.address, READ, READERS, end);
    }
    let write = |side: &Side, length: Duration| FLOOD.run(open(side), length);
    let read = |side: &Side, length: Duration| {
        batches::in_parallel(READERS, |partition| {
            let (mut connection, began, mut bytes) = (open(side), Instant::now(), 0);
            while began.elapsed() < length {
                bytes += batches::read(&mut connection, READ, partition, end);
            }
            bytes
        })
    };
    let mut rows = |what: &str, load: &dyn Fn(&Side, Duration) -> [f64; 2]| {
        // The JVM uses the processor's instructions for AES only in code that it has compiled.
        pair.warm(12_000, load);
        let [rate, cpu] = pair.measure(2_000, |side, length| side.cost(|| load(side, length)));
        report.beside_kafka(&format!("TLS, {what}: MB/s"), rate, Better::Higher);
        report.beside_kafka(&format!("TLS, {what}: broker CPU, s/GB"), cpu, Better::Lower);
    };
    rows("writing ready batches", &write);
    rows("4 readers", &read);
}
