//! The report: printed as it is created, and written as one page.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;

use crate::ceilings::Ceilings;
use crate::matrix::{Case, Figures};

/// The page so far.
pub struct Report {
    text: String,
}

impl Report {
    /// Begins the page with its description and the machine.
    pub fn begin() -> Report {
        let mut report = Report { text: String::new() };
        report.line("# Benchmarks");
        report.line("");
        report.line(
            "Written by `make bench` (`integration-tests/benches/figures`); sections with a date of their own are of that day.\n\
             Broker and clients share the machine, the clients are librdkafka, and the ceilings are plain loops measured in the\n\
             same run: a ratio of 1 means that the broker costs as much as moving the bytes does. Ratios carry over to other\n\
             machines of this kind; absolute numbers do not. GB are 10^9 bytes of record values, before compression.",
        );
        report.line("");
        for line in machine() {
            report.line(&format!("* {line}"));
        }
        report
    }

    fn line(&mut self, line: &str) {
        println!("{line}");
        self.text.push_str(line);
        self.text.push('\n');
    }

    /// Adds the ceilings.
    pub fn ceilings(&mut self, ceilings: &Ceilings) {
        self.line("\n## Ceilings: processor seconds for a GB\n");
        self.line("With a client that sends or reads as fast as it can.\n");
        self.line("| what a server does | 16 KiB | 128 KiB |\n| --- | ---: | ---: |");
        let [small, large] = ceilings.dropped;
        self.line(&format!("| reads frames and drops them | {small:.2} | {large:.2} |"));
        let [small, large] = ceilings.written;
        self.line(&format!("| reads them, CRC32C, writes them to a file | {small:.2} | {large:.2} |"));
        self.line(&format!(
            "| reads a file from the page cache, sends it (1 MiB) | {:.2} | {0:.2} |",
            ceilings.sent
        ));
    }

    /// Begins the matrix.
    pub fn matrix_begin(&mut self) {
        self.line("\n## Produce and consume\n");
        self.line(
            "Ratio: the broker's processor time to the ceiling (receive, checksum, write; or read, send). Latency: 1,000 records a\n\
             second, from sending to the acknowledgement, and to a consumer that waits. Targets, uncompressed: produce with\n\
             acks=1 or replicated at most 1.5 at 128 KiB and 2 at 16 KiB, consume at most 1.2. One thing at a time differs from the\n\
             ordinary case (1 KiB records, one partition, no codec); `make bench ARGS=--full` measures every combination.\n\
             Broker and ceiling take turns, and the best of nine counts for each (of three where there is no limit). The ceiling gets as\n\
             many bytes for a GB, at the pace at which librdkafka sent or took them, since what sleeps between requests pays for waking up.\n\
             The broker checks each record as well, which small ones make felt. What was written is deleted each time, so that the next one\n\
             gets the same memory: new memory costs a virtual machine as much as all else, which is also why most of it is taken meanwhile.\n\
             Where acknowledgements come from disk, a file beside the broker's gets a record with an fdatasync every 10 ms while latency is\n\
             measured: what this disk takes for that alone.\n",
        );
        self.line(
            "| batch | record | partitions | codec | mode | produce ratio | consume ratio | produce CPU-s/GB / ceiling | consume CPU-s/GB / ceiling \
             | produce MB/s | consume MB/s | ack ms p50 / p99 / p99.9 | fdatasync ms p50 / p99 / p99.9 \
             | to consumer ms p50 / p99 / p99.9 | RSS MiB |\n\
             | ---: | ---: | ---: | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |",
        );
    }

    /// Adds a row to the matrix.
    pub fn case(&mut self, case: &Case, figures: &Figures) {
        let Figures { produce, consume, .. } = figures;
        let line = format!(
            "| {} KiB | {} B | {} | {} | {} | {:.2} | {:.2} | {:.2} / {:.2} | {:.2} / {:.2} | {:.0} | {:.0} | {} | {} | {} | {} |",
            case.batch_bytes >> 10,
            case.record_bytes,
            case.partitions,
            case.codec,
            case.mode.name,
            produce.cpu / produce.ceiling,
            consume.cpu / consume.ceiling,
            produce.cpu,
            produce.ceiling,
            consume.cpu,
            consume.ceiling,
            produce.mb_s,
            consume.mb_s,
            percentiles(&figures.latency.acknowledged_us),
            figures.latency.synced_us.as_ref().map_or_else(|| "-".to_owned(), percentiles),
            percentiles(&figures.latency.consumed_us),
            figures.rss_mib,
        );
        self.line(&line);
    }

    /// Adds the latency of single requests, compared with fdatasync.
    pub fn one_in_flight(&mut self, produced: &Histogram<u64>, synced: &Histogram<u64>) {
        let p99 = |histogram: &Histogram<u64>| histogram.value_at_quantile(0.99) as f64 / 1e3;
        let limit = 1.3 * p99(synced) + 1.0;
        self.line("\n## One in flight: 1 KiB, acks=all, durable\n");
        self.line(&format!(
            "p99 {:.2} ms; at most 1.3 times this disk's fdatasync p99 plus 1 ms: {limit:.2} ms\n",
            p99(produced)
        ));
        self.line("| what | ms p50 / p99 / p99.9 |\n| --- | ---: |");
        self.line(&format!("| produce, acknowledged on disk | {} |", percentiles(produced)));
        self.line(&format!(
            "| the same bytes written and fdatasynced, in turn with it | {} |",
            percentiles(synced)
        ));
    }

    /// Begins the figures of the process.
    pub fn process_begin(&mut self) {
        self.line("\n## The process\n\n| what | measured | aim |\n| --- | ---: | ---: |");
    }

    /// Adds a figure of the process.
    pub fn process(&mut self, what: &str, measured: &str, aim: &str) {
        self.line(&format!("| {what} | {measured} | {aim} |"));
    }

    /// Ends the figures of the process.
    pub fn process_end(&mut self) {
        self.line("");
    }

    /// Begins the figures of groups.
    pub fn groups_begin(&mut self) {
        self.line("\n## Consumer groups\n\nSettings of the broker are the defaults. Members are connections of their own.\n");
        self.line("| what | measured |\n| --- | ---: |");
    }

    /// Adds a figure of groups.
    pub fn group(&mut self, what: &str, measured: &str) {
        self.line(&format!("| {what} | {measured} |"));
    }

    /// Begins the figures of transactions.
    pub fn transactions_begin(&mut self) {
        self.line("\n## Transactions beside Kafka\n");
        self.line(
            "A single broker each of Ottla and Kafka 4.4, and Java's client, all with their defaults: Ottla syncs every step of a\n\
             transaction to disk, Kafka none. A transaction writes 1 KiB to each of two partitions out of ten, and a producer begins\n\
             the next one at once. For the time to a consumer, the records are acknowledged before commit is called. After 20 s of\n\
             warming each, the brokers take five turns of 2 s for each row; medians. Aim: a ratio of at least 1 with 50 producers.\n",
        );
        self.line("| what | Ottla | Kafka | ratio |\n| --- | ---: | ---: | ---: |");
    }

    /// Adds a row with a figure of Ottla and that of Kafka.
    pub fn beside_kafka(&mut self, what: &str, [ottla, kafka]: [f64; 2], decimals: usize) {
        self.line(&format!("| {what} | {ottla:.decimals$} | {kafka:.decimals$} | {:.2} |", ottla / kafka));
    }

    /// Adds the figures of compaction.
    pub fn compaction(&mut self, rows: &[(&str, String)]) {
        self.line("\n## Compaction: records of 1 KiB, 1 % distinct keys, segments of 16 MiB\n");
        self.line("| what | measured |\n| --- | ---: |");
        rows.iter().for_each(|(what, measured)| self.line(&format!("| {what} | {measured} |")));
    }

    /// Begins the figures of the client crate.
    pub fn sdk_begin(&mut self) {
        self.line("\n## The client crate beside librdkafka\n");
        self.line("One partition, acks from all, idempotent; the rdkafka crate with its defaults. Medians of rounds in turn.\n");
        self.line("| what | MB/s | librdkafka's | ratio | CPU-s/GB of the client | librdkafka's | ratio |");
        self.line("| --- | ---: | ---: | ---: | ---: | ---: | ---: |");
    }

    /// Adds a row with a figure of the client crate and that of librdkafka.
    pub fn sdk(&mut self, what: &str, rates: [f64; 2], cpu: [f64; 2]) {
        self.line(&format!(
            "| {what} | {:.0} | {:.0} | {:.2} | {:.2} | {:.2} | {:.2} |",
            rates[0],
            rates[1],
            rates[0] / rates[1],
            cpu[0],
            cpu[1],
            cpu[0] / cpu[1]
        ));
    }

    /// Begins a section with a table of measured and intended figures.
    pub fn aims_begin(&mut self, heading: &str, text: &str) {
        self.line(&format!("\n## {heading}\n\n{text}\n\n| what | measured | aim |\n| --- | ---: | ---: |"));
    }

    /// Begins the figures of replication.
    pub fn replication_begin(&mut self) {
        self.line("\n## Replication: three replicas beside one\n");
        self.line(
            "One partition, records of 1 KiB, acks=all. One replica: a broker alone; three: the brokers of a cluster together, on the same\n\
             disk. In turn, the best of five rounds each. Aim: at most 3.5 times the processor time of one replica; at 128 KiB 4 CPU-s/GB and\n\
             200 MB/s. On a virtual machine all memory but 8 GiB is taken meanwhile, as old records would take it.\n",
        );
        self.line(
            "| batch | mode | 1 replica CPU-s/GB | 3 replicas CPU-s/GB | ratio | 1 replica MB/s | 3 replicas MB/s |\n\
             | ---: | --- | ---: | ---: | ---: | ---: | ---: |",
        );
    }

    /// Adds a row with processor seconds per GB and MB/s, for one replica and for three.
    pub fn replication(&mut self, batch_bytes: usize, mode: &str, cpu: [f64; 2], rates: [f64; 2]) {
        self.line(&format!(
            "| {} KiB | {mode} | {:.2} | {:.2} | {:.1} | {:.0} | {:.0} |",
            batch_bytes >> 10,
            cpu[0],
            cpu[1],
            cpu[1] / cpu[0],
            rates[0],
            rates[1],
        ));
    }

    /// Begins the figures of the proxy.
    pub fn proxy_begin(&mut self) {
        self.line("\n## `ottla dump proxy`\n");
        self.line(
            "One connection with one request in flight, direct and through the proxy in turn, with JSON written to a file. It is to\n\
             add less than 100 us. The ceiling is a loop that passes bytes on and does nothing else.\n",
        );
        self.line(
            "| round trip | direct, us p50 | through the proxy, us p50 | added | added by the ceiling |\n\
             | --- | ---: | ---: | ---: | ---: |",
        );
    }

    /// Adds a row with microseconds: direct, through the proxy, and through the ceiling.
    pub fn proxy(&mut self, what: &str, [direct, proxied, passed]: [u64; 3]) {
        let added = proxied.saturating_sub(direct);
        self.line(&format!(
            "| {what} | {direct} | {proxied} | {added} | {} |",
            passed.saturating_sub(direct)
        ));
    }

    /// Writes the page. If only some parts were measured, replaces their sections in the existing page.
    pub fn finish(self, out: Option<&Path>, is_whole: bool) -> Result<()> {
        let Some(out) = out else { return Ok(()) };
        let text = if is_whole {
            self.text.trim_end().to_owned() + "\n"
        } else {
            let page = fs::read_to_string(out).with_context(|| format!("reading {}", out.display()))?;
            with_sections(&page, &self.text, &format!("{} ({})", today(), processor()))
        };
        fs::write(out, text).with_context(|| format!("writing {}", out.display()))?;
        println!("written to {}", out.display());
        Ok(())
    }
}

/// Replaces the sections of `page` that have the same headings as those of `new`, and appends the others. `measured` is
/// the day and the machine, which is added to each of them.
fn with_sections(page: &str, new: &str, measured: &str) -> String {
    const HEADING: &str = "\n## ";
    let mut sections: Vec<String> =
        page.split(HEADING).map(|section| section.trim_end().to_owned()).collect();
    for section in new.split(HEADING).skip(1) {
        let (heading, text) = section.split_once('\n').unwrap_or((section, ""));
        let section = format!("{heading}\n\nMeasured on {measured}.\n\n{}", text.trim());
        match sections.iter_mut().skip(1).find(|old| old.lines().next() == Some(heading)) {
            Some(old) => *old = section,
            None => sections.push(section),
        }
    }
    sections.join("\n\n## ") + "\n"
}

fn today() -> String {
    output("date", &["-u", "+%Y-%m-%d"])
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output.map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned()).unwrap_or_default()
}

fn percentiles(histogram: &Histogram<u64>) -> String {
    let mut text = String::new();
    for quantile in [0.5, 0.99, 0.999] {
        let separator = if text.is_empty() { "" } else { " / " };
        let ms = histogram.value_at_quantile(quantile) as f64 / 1e3;
        write!(text, "{separator}{ms:.2}").expect("memory");
    }
    text
}

/// The value after `key` in the first line that begins with it.
fn field(path: &str, key: &str) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with(key)).unwrap_or_default();
    line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
}

fn processor() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    format!("{}, {cores} cores", field("/proc/cpuinfo", "model name"))
}

fn machine() -> Vec<String> {
    let kib: u64 = field("/proc/meminfo", "MemTotal").trim_end_matches(" kB").parse().unwrap_or(0);
    let data = ottla_integration_tests::work_directory();
    let disk = output("df", &["--output=fstype,source", &data.to_string_lossy()]);
    vec![
        format!("processor: {}", processor()),
        format!("memory: {} GiB", kib.div_ceil(1 << 20)),
        format!("kernel: {}", output("uname", &["-r"])),
        format!(
            "data on: {}",
            disk.lines().last().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" on ")
        ),
        format!("compiler: {}", output("rustc", &["--version"])),
        format!("date: {}", today()),
    ]
}
