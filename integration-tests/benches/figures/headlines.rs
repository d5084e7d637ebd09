//! The README's table: some rows of the page's table against Kafka, and always its worst loss.

/// The end of the table's first line, by which it is found.
const HEAD: &str = "| Ottla | Kafka 4.4 | ratio |";
const NAMES: [&str; 9] = [
    "librdkafka, 6 partitions: MB/s",
    "both on disk: librdkafka, 6 partitions: MB/s",
    "Java, 3 replicas, 6 partitions: MB/s",
    "Java, 1,000 partitions: records/s",
    "steady, 1 node: producer to consumer, p99, ms",
    "steady, 3 replicas: producer to consumer, p99, ms",
    "acks=all: to a waiting consumer, ms",
    "transactions, 50 producers: commits/s",
    "Java, 8 share consumers: acknowledged records/s",
];

/// A row of the table against Kafka that has been measured.
pub struct Compared<'a> {
    /// Name, Ottla, Kafka and ratio, as the page shows them.
    pub cells: [&'a str; 4],
    pub ratio: f64,
}

/// The README with a new table; `None` if it has none.
pub fn replace(readme: &str, rows: &[Compared], cores: usize) -> Option<String> {
    let mut lines: Vec<String> = readme.lines().map(str::to_owned).collect();
    let first = lines.iter().position(|line| line.ends_with(HEAD))?;
    let count = lines[first..].iter().take_while(|line| line.starts_with('|')).count();

    let losses = rows.iter().filter(|row| row.ratio < 1.0);
    let worst = losses.min_by(|one, other| one.ratio.total_cmp(&other.ratio));
    let chosen = NAMES.iter().filter_map(|name| rows.iter().find(|row| row.cells[0] == *name));
    let shown = chosen.chain(worst.filter(|row| !NAMES.contains(&row.cells[0])));
    let head = [format!("| on {cores} cores {HEAD}"), "| --- | ---: | ---: | ---: |".to_owned()];
    let table = head.into_iter().chain(shown.map(|row| format!("| {} |", row.cells.join(" | "))));
    lines.splice(first..first + count, table);
    Some(lines.join("\n") + "\n")
}
