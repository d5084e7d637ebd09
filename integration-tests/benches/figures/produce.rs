//! Writes large batches with librdkafka and reads them again, beside Kafka and beside the ceilings of the machine.

use crate::loads::Loads;
use crate::report::{Better, Report, number};
use crate::turns::{Pair, sync_disk};
use crate::{Options, ceilings, load};

const TOPIC: &str = "large";
const PARTITIONS: i32 = 6;

pub fn figures(options: &Options, report: &mut Report) {
    let pair = Pair::single(options);
    pair.create_topic(TOPIC, PARTITIONS);
    pair.warm(8_000, |side, length| load::flood(side, TOPIC, length));
    let [written, write_cpu] =
        pair.measure(2_000, |side, length| side.cost(|| load::flood(side, TOPIC, length)));
    report.beside_kafka("librdkafka, 6 partitions: MB/s", written, Better::Higher);
    report.beside_kafka("librdkafka, 6 partitions: broker CPU, s/GB", write_cpu, Better::Lower);
    let [lingering, _] = pair.measure(4_000, |side, length| {
        side.cost(|| load::flood_with(side, TOPIC, length, &load::VALUE, &[("linger.ms", "1000")]))
    });
    report.beside_kafka("librdkafka, 6 partitions, `linger.ms=1000`: MB/s", lingering, Better::Higher);

    let mut java = Loads::java();
    pair.warm(4_000, |side, length| java.run::<2>("read", side, TOPIC, length));
    let [read, read_cpu] =
        pair.measure(1_000, |side, length| side.cost(|| java.run("read", side, TOPIC, length)));
    report.beside_kafka("Java, reading 6 partitions: MB/s", read, Better::Higher);
    report.beside_kafka("Java, reading 6 partitions: broker CPU, s/GB", read_cpu, Better::Lower);
    drop((pair, java));

    sync_disk();
    let mut row = |name, ottla, ceiling, how| {
        report.row(name, &[&number(ottla), &format!("{}: {how}", number(ceiling))]);
    };
    let synced = ceilings::synced_mb_s(options, PARTITIONS);
    row("writing 6 partitions, MB/s", written[0], synced, "6 threads that write and sync 1 MiB at a time");
    let [received, sent] = ceilings::cpu_s_per_gb(options);
    row(
        "writing, CPU s/GB",
        write_cpu[0],
        received,
        "a loop that receives, checksums and writes, without sync",
    );
    row("reading, CPU s/GB", read_cpu[0], sent, "a loop that reads the page cache and sends");
}
