//! Writes and reads ready batches over TLS.
//!
//! `tls` uses rustls with TLS 1.3. It writes ready batches of 1 MB to 6 partitions, and each consumer fetches
//! one partition, 1 MiB at a time.

use std::time::{Duration, Instant};

use ottla_integration_tests::BrokerOptions;
use ottla_integration_tests::broker::free_port;

use crate::Options;
use crate::batches::{self, Flood};
use crate::load::VALUE;
use crate::report::{Better, Report};
use crate::turns::{Pair, Role, Side};

/// The requests of librdkafka.
const FLOOD: Flood =
    Flood { topic: "written", partitions: 6, request_partitions: 1, batch_records: 1_000, value: &VALUE };
const READ: &str = "read";
const READERS: i32 = 4;
/// 16 MiB of each partition.
const READ_RECORDS: u64 = 16 * 1024;

pub fn figures(options: &Options, report: &mut Report) {
    let (tls, settings) = (&options.kept.tls, options.kept.tls_settings());
    let (plain, ports) = (free_port(), [free_port(), options.kept.kafka_tls_port]);
    let own = format!("SSL://127.0.0.1:{}", ports[0]);
    let ottla = BrokerOptions::default().port(plain);
    let ottla = ottla.set("listeners", format!("PLAINTEXT://127.0.0.1:{plain},{own}"));
    let ottla = settings.iter().fold(ottla, |ottla, (key, value)| ottla.set(key, value)).start();
    let pair = Pair::beside(options, ottla);
    let open = |side: &Side| tls.open(ports[usize::from(side.role == Role::Kafka)]);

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
        pair.warm(11_500, load);
        let [rate, cpu] = pair.measure(1_500, |side, length| side.cost(|| load(side, length)));
        report.beside_kafka(&format!("{what} over TLS, MB/s"), &rate, Better::Higher);
        report.beside_kafka(&format!("{what} over TLS, broker CPU, s/GB"), &cpu, Better::Lower);
    };
    rows("writing", &write);
    rows("4 consumers reading", &read);
}
