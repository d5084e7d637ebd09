//! `make bench`: measures Ottla beside Apache Kafka and beside the ceilings of the machine, and writes the figures into
//! `docs/benchmarks.md`, which describes the method, and some of them into the README.
#![allow(clippy::print_stdout, reason = "a command line tool")]

mod batches;
mod ceilings;
mod chart;
mod cluster;
mod cold;
mod failover;
mod groups;
mod headlines;
mod latency;
mod load;
mod loads;
mod metadata;
mod migrate;
mod partitions;
mod process;
mod produce;
mod promises;
mod proxy;
mod registry;
mod report;
mod scale;
mod sdk;
mod shared;
mod simulated_broker;
mod slow_disk;
mod slow_store;
mod steady;
mod tiering;
mod tls;
mod transactions;
mod turns;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_integration_tests::clients;

use crate::report::Report;

type Part = (&'static str, fn(&Options, &mut Report));

/// The parts that have rows in the page.
const PAGE_PARTS: [Part; 21] = [
    ("partitions", partitions::figures),
    ("produce", produce::figures),
    ("latency", latency::figures),
    ("steady", steady::single),
    ("cluster-steady", steady::cluster),
    ("promises", promises::figures),
    ("tls", tls::figures),
    ("cold", cold::figures),
    ("slow-disk", slow_disk::figures),
    ("cluster-cost", cluster::figures),
    ("transactions", transactions::figures),
    ("groups", groups::figures),
    ("shared", shared::figures),
    ("migrate", migrate::figures),
    ("tiering", tiering::figures),
    ("registry-lookups", registry::lookups),
    ("registry-load", registry::loading),
    ("registry-validation", registry::validation),
    ("process", process::figures),
    ("scale", scale::figures),
    ("metadata", metadata::figures),
];
/// These only run when they are named, and only print.
const OTHER_PARTS: [Part; 3] =
    [("cluster-failover", failover::figures), ("sdk", sdk::figures), ("proxy", proxy::figures)];

/// Options of the command line.
pub struct Options {
    /// A tenth of the time and volume, to test the benchmark itself.
    pub quick: bool,
    /// The size of the part `scale`. The part `metadata` takes this and ten times as many.
    pub partitions: u64,
    /// The directory of another build, which the part `scale` measures as well. Its figures are only printed.
    pub baseline: Option<PathBuf>,
    /// The page whose rows are replaced; `None` only prints them.
    page: Option<PathBuf>,
    /// The README whose table is written from the page.
    readme: Option<PathBuf>,
    parts: Vec<Part>,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
        let all = || PAGE_PARTS.into_iter().chain(OTHER_PARTS);
        let (mut quick, mut print, mut parts) = (false, false, Vec::new());
        let (mut partitions, mut baseline, mut page, mut readme) = (None, None, None, None);
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
            match argument.as_str() {
                // cargo bench passes this to every benchmark.
                "--bench" => {}
                "--quick" => quick = true,
                "--print" => print = true,
                "--partitions" => partitions = Some(value()?.parse().context("--partitions needs a number")?),
                "--baseline" => baseline = Some(clients::root().join(value()?)),
                "--page" => page = Some(clients::root().join(value()?)),
                "--readme" => readme = Some(clients::root().join(value()?)),
                family @ ("cluster" | "registry") => {
                    parts.extend(all().filter(|(name, _)| name.starts_with(family)))
                }
                name => match all().find(|part| part.0 == name) {
                    Some(part) => parts.push(part),
                    None => bail!(
                        "usage: make bench ARGS=\"[--quick] [--print] [--page FILE] [--readme FILE] \
                         [--partitions COUNT] [--baseline DIRECTORY] [{}]...\"",
                        all().map(|part| part.0).collect::<Vec<_>>().join("|")
                    ),
                },
            }
        }
        let partitions = partitions.unwrap_or(if quick { 2_000 } else { 100_000 });
        ensure!(partitions > 0, "--partitions needs at least 1");
        if let Some(program) = baseline.as_ref().map(|directory| directory.join("ottla-broker")) {
            ensure!(program.exists(), "--baseline: {} is missing", program.display());
        }
        if parts.is_empty() {
            parts.extend(PAGE_PARTS);
        }
        if page.is_none() && !quick {
            page = Some(clients::root().join("docs/benchmarks.md"));
            readme.get_or_insert_with(|| clients::root().join("README.md"));
        }
        Ok(Options { quick, partitions, baseline, page: page.filter(|_| !print), readme, parts })
    }

    /// An amount, which `--quick` reduces.
    fn scaled(&self, amount: u64) -> u64 {
        if self.quick { amount / 10 } else { amount }
    }

    /// A time, which `--quick` reduces.
    fn time(&self, ms: u64) -> Duration {
        Duration::from_millis(self.scaled(ms))
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn mb_s([bytes, seconds]: [f64; 2]) -> f64 {
    bytes / 1e6 / seconds
}

fn main() -> Result<()> {
    let options = Options::parse(std::env::args().skip(1))?;
    let mut report = Report::open(options.page.as_deref(), options.readme.as_deref())?;
    let mut failed = Vec::new();
    for (name, figures) in &options.parts {
        let began = Instant::now();
        report.begin(name, PAGE_PARTS.iter().any(|part| part.0 == *name));
        // Unwinding ends the part's processes and removes their data.
        if catch_unwind(AssertUnwindSafe(|| figures(&options, &mut report))).is_err() {
            failed.push(*name);
        }
        println!("{name} took {:.0} s\n", began.elapsed().as_secs_f64());
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(" "));
    Ok(())
}
