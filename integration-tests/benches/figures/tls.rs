//! Writes and reads ready batches over TLS.
//!
//! `tls` uses rustls with TLS 1.3. It writes like `produce`. Each consumer fetches one partition, 1 MiB at a time.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ottla_integration_tests::BrokerOptions;
use ottla_integration_tests::broker::free_port;

use crate::batches::{self, Flood};
use crate::bulk::{self, TURN_BYTES, TURN_MS};
use crate::report::{Better, Report};
use crate::turns::{Pair, Role, Side};
use crate::{Options, produce};

const FLOOD: Flood = Flood { bytes_max: TURN_BYTES, ..Flood::new("written", 1_000) };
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
    let secured =
        |side: &Side| SocketAddr::new(side.address.ip(), ports[usize::from(side.role == Role::Kafka)]);
    let open = |address: SocketAddr| tls.open(address.port());

    let end = options.scaled(READ_RECORDS) as i64;
    pair.create_written_topic(FLOOD.topic, 6);
    pair.create_topic(READ, READERS);
    for side in pair.sides() {
        batches::fill(side.address, READ, READERS, end);
    }
    let read = |side: &Side, length: Duration| {
        batches::in_parallel(READERS, |partition| {
            let (mut connection, began, mut bytes) = (open(secured(side)), Instant::now(), 0);
            while began.elapsed() < length {
                bytes += batches::read(&mut connection, READ, partition, end);
            }
            bytes
        })
    };
    // The JVM uses the processor's instructions for AES only in code that it has compiled.
    pair.warm(11_500, read);
    let [rate, cpu] = pair.measure(1_500, |side, length| side.cost(|| read(side, length)));
    report.beside_kafka("4 consumers reading over TLS, MB/s", &rate, Better::Higher);
    report.beside_kafka("4 consumers reading over TLS, broker CPU, s/GB", &cpu, Better::Lower);

    let write = |side: &Side, length| FLOOD.run_over(open, secured(side), length);
    pair.warm(11_500, write);
    let _filler = bulk::fill_memory(options);
    let figures = pair.measure(TURN_MS, |side, length| bulk::cost(|| write(side, length)));
    produce::rows(report, "writing batches of 1 MB over TLS", &figures);
}
