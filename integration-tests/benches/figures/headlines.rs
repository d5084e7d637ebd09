//! Chooses the README's rows: none in which Kafka was starved of CPU, and always the worst loss of the others.

use crate::report::{Compared, Report};

const ROWS_MAX: usize = 4;
/// In order of preference. The later ones replace rows in which Kafka was starved.
const NAMES: [&str; 9] = [
    "sustained writing until all is on disk, MB/s",
    "writing to 1,000 partitions with Java, records/s",
    "writing to 200 partitions with 3 replicas, MB/s",
    "producer to consumer at a steady rate, p99, ms",
    "1 ms added to each sync: producer to consumer at a steady rate, p99, ms",
    "reading 6 partitions with Java, MB/s",
    "transactions of 1 producer, commits/s",
    "both acknowledge on disk: writing large batches, MB/s",
    "one record with `acks=all` to a waiting consumer, ms",
];

pub fn choose(report: &Report) -> Vec<&Compared> {
    let mut losses: Vec<_> = report.compared.iter().filter(|row| row.is_loss()).collect();
    losses.sort_by(|one, other| one.ratio.partial_cmp(&other.ratio).expect("a loss is a number"));
    if let Some(row) = losses.first().filter(|row| row.is_starved()) {
        println!("the README lacks the page's worst loss, in which Kafka was starved: {}", row.name);
    }
    let worst = losses.into_iter().find(|row| !row.is_starved());
    let preferred = NAMES.iter().filter_map(|name| report.find(name));
    let others =
        preferred.filter(|row| !row.is_starved() && worst.is_none_or(|worst| worst.name != row.name));
    others.take(ROWS_MAX - usize::from(worst.is_some())).chain(worst).collect()
}
