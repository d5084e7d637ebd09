//! Chooses the rows that open the page, and those of the README. Both always include Ottla's worst loss.

use crate::report::{Compared, Report};

const ZONES: &str = "bytes between zones for each byte written, with the relay";
/// The loads that open the page.
const OPENING: [&str; 13] = [
    ZONES,
    "writing batches of 1 MB to 6 partitions, MB/s",
    "writing batches of 1 MB to 6 partitions, CPU, s/GB",
    "producer to consumer at a steady rate, p99, ms",
    "1 ms added to each sync: producer to consumer at a steady rate, p50, ms",
    "one producer, one record at a time, p50, ms",
    "writing batches of 16 KiB to 200 partitions, MB/s",
    "writing to 1,000 partitions with Java, records/s",
    "writing batches of 128 KiB to 48 partitions with 3 replicas, MB/s",
    "on a large cloud volume: writing batches of 128 KiB to 48 partitions, % of the bandwidth",
    "reading 6 partitions with Java, MB/s",
    "a write while 4 consumers read from disk, p99, ms",
    "transactions of 1 producer, commits/s",
];
/// The README has this many of the first of them that show a clear win.
const README_ROWS: usize = 3;

pub fn opening(report: &Report) -> Vec<&Compared> {
    with_worst_loss(report, &OPENING)
}

pub fn readme(report: &Report) -> Vec<&Compared> {
    let wins = OPENING
        .into_iter()
        .filter(|name| report.compared.iter().any(|row| row.name == *name && row.is_clear_win()));
    with_worst_loss(report, &Vec::from_iter(wins.take(README_ROWS)))
}

fn with_worst_loss<'a>(report: &'a Report, names: &[&str]) -> Vec<&'a Compared> {
    let losses = report.compared.iter().filter(|row| row.is_loss());
    let worst = losses.min_by(|one, other| one.ratio.median().total_cmp(&other.ratio.median()));
    let named = names.iter().filter_map(|name| report.compared.iter().find(|row| row.name == *name));
    named.chain(worst.filter(|row| !names.contains(&row.name.as_str()))).collect()
}
