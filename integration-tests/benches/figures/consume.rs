//! Reads from the page cache with Java's consumer.
//!
//! `consume` reads 6 partitions of 128 MiB again and again. They were written in batches of 64 KiB.

use crate::load::RECORD_BYTES;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Pair, Side};
use crate::{Options, batches, ceilings};

const TOPIC: &str = "cached";
const PARTITIONS: i32 = 6;
const PARTITION_RECORDS: u64 = 128 * 1024;

pub fn figures(options: &Options, report: &mut Report) {
    const CPU: &str = "reading 6 partitions with Java, broker CPU, s/GB";
    let (pair, mut java) = (Pair::single(options, &[]), Loads::java());
    let records = options.scaled(PARTITION_RECORDS);
    pair.create_topic(TOPIC, PARTITIONS);
    for side in pair.sides() {
        batches::fill(side.address, TOPIC, PARTITIONS, records as i64);
    }
    let mut turn = |side: &Side, length| side.cost(|| java.run("read", side, TOPIC, length));
    pair.warm(4_000, &mut turn);
    let ceiling = ceilings::Reads::new(PARTITIONS as usize * records as usize * RECORD_BYTES);
    let [rate, cpu] = pair.measure_with_ceiling(1_500, turn, |length| ceiling.cost(length));
    report.beside_kafka("reading 6 partitions with Java, MB/s", &rate, Better::Higher);
    report.beside_kafka(CPU, &cpu, Better::Lower);
    report.beside_ceiling(CPU, &cpu, "a loop that reads the page cache and sends");
}
