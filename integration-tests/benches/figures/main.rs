//! `make bench`: measures Ottla beside Apache Kafka and beside the ceilings of the machine, and writes the figures into
//! `docs/reference/benchmarks.md`, and some of them into the README. The method is described in
//! `docs/reference/benchmark-method.md`, and each load in the comment of its module.
#![allow(clippy::print_stdout, reason = "a command line tool")]

mod bulk;
mod ceilings;
mod chart;
mod cloud_disk;
mod cold;
mod compression;
mod consume;
mod failover;
mod groups;
mod headlines;
mod kept;
mod latency;
mod load;
mod loads;
mod metadata;
mod migrate;
mod page;
mod pairs;
mod process;
mod produce;
mod proxy;
mod readers;
mod recovery;
mod registry;
mod report;
mod sample;
mod scale;
mod sdk;
mod simulated_broker;
mod slow_store;
mod slow_sync;
mod standby;
mod starvation;
mod steady;
mod tables;
mod tiering;
mod tls;
mod transactions;
mod turns;
mod writers;
mod zones;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_integration_tests::bench::batches;
use ottla_integration_tests::{BrokerOptions, broker, clients, work_directory};

use crate::kept::Kept;
use crate::report::Report;

/// Its name, the nodes of the Kafka that it shares with its neighbours, and what measures it.
type Part = (&'static str, usize, fn(&Options, &mut Report));

/// It has a table of its own, which it also writes when it runs alone.
const CLIENTS_PART: &str = "sdk";
/// The parts that have rows in the page.
const PAGE_PARTS: [Part; 33] = [
    ("small-batches", 1, produce::small_batches),
    ("produce", 1, produce::large_batches),
    ("partitions", 1, produce::with_java),
    ("compression", 1, compression::figures),
    ("tls", 1, tls::figures),
    ("registry-validation", 1, registry::validation),
    ("consume", 1, consume::figures),
    ("steady", 1, steady::single),
    ("latency", 1, latency::figures),
    ("one-writer", 1, writers::single),
    ("connections", 1, writers::many),
    ("fan-out", 1, readers::fan_out),
    ("wide", 1, readers::wide),
    ("cold", 1, cold::figures),
    ("migrate", 1, migrate::figures),
    ("transactions", 1, transactions::figures),
    ("groups", 1, groups::figures),
    ("cluster-cost", 3, produce::replicated),
    ("straggler", 3, steady::straggler),
    ("cluster-steady", 3, steady::cluster),
    ("process", 0, process::figures),
    ("recovery", 0, recovery::figures),
    ("cloud-disk", 0, cloud_disk::small_volume),
    ("large-volume", 0, cloud_disk::large_volume),
    ("standby", 0, standby::figures),
    ("tables", 0, tables::figures),
    ("tiering", 0, tiering::figures),
    ("zones", 0, zones::figures),
    ("registry-lookups", 0, registry::lookups),
    ("registry-load", 0, registry::loading),
    (CLIENTS_PART, 0, sdk::figures),
    ("metadata", 0, metadata::figures),
    ("scale", 0, scale::figures),
];
/// The first parts pass the ballast on to each other. All others begin without it.
const BALLAST_PARTS: usize = 6;
/// These only run when they are named, and only print.
const OTHER_PARTS: [Part; 2] = [("cluster-failover", 0, failover::figures), ("proxy", 0, proxy::figures)];
/// What `--tune` runs unless parts are named.
const TUNED_PARTS: [&str; 8] = [
    "small-batches",
    "produce",
    "partitions",
    "cluster-cost",
    "cluster-steady",
    "process",
    "recovery",
    "scale",
];
/// What `--self` runs unless parts are named.
const SELF_PARTS: [&str; 3] = ["small-batches", "produce", "cluster-cost"];

/// Options of the command line, and what the parts share.
pub struct Options {
    /// A tenth of the time and volume, to test the benchmark itself.
    pub quick: bool,
    /// Half of the time, and a tenth of the largest sizes.
    tune: bool,
    /// The baseline is the measured build itself, and the run fails unless they come out equal.
    against_itself: bool,
    with_kafka: bool,
    /// Runs the parts that the saved run lacks.
    resume: bool,
    /// The size of the part `scale`. The part `metadata` takes this and ten times as many.
    pub partitions: u64,
    /// The directory of another build, which takes turns too. Its figures are only printed.
    pub baseline: Option<PathBuf>,
    /// The page whose tables are replaced; `None` only prints them.
    page: Option<PathBuf>,
    /// The README whose table is written with the page.
    readme: Option<PathBuf>,
    parts: Vec<Part>,
    kept: Kept,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
        let all = || PAGE_PARTS.into_iter().chain(OTHER_PARTS);
        let (mut quick, mut print, mut parts) = (false, false, Vec::new());
        let (mut tune, mut against_itself, mut resume) = (false, false, false);
        let (mut partitions, mut baseline, mut page, mut readme) = (None, None, None, None);
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
            match argument.as_str() {
                // cargo bench passes this to every benchmark.
                "--bench" => {}
                "--quick" => quick = true,
                "--print" => print = true,
                "--tune" => tune = true,
                "--self" => (against_itself, baseline) = (true, Some(broker::programs())),
                "--resume" => resume = true,
                "--partitions" => partitions = Some(value()?.parse().context("--partitions needs a number")?),
                "--baseline" => baseline = Some(clients::root().join(value()?)),
                "--page" => page = Some(clients::root().join(value()?)),
                "--readme" => readme = Some(clients::root().join(value()?)),
                family @ ("cluster" | "registry") => {
                    parts.extend(all().filter(|(name, ..)| name.starts_with(family)))
                }
                name => match all().find(|part| part.0 == name) {
                    Some(part) => parts.push(part),
                    None => bail!(
                        "usage: make bench ARGS=\"[--quick] [--tune] [--self] [--resume] [--print] [--page FILE] [--readme FILE] \
                         [--partitions COUNT] [--baseline DIRECTORY] [{}]...\"",
                        all().map(|part| part.0).collect::<Vec<_>>().join("|")
                    ),
                },
            }
        }
        let partitions = partitions.unwrap_or(if quick {
            2_000
        } else if tune {
            10_000
        } else {
            100_000
        });
        ensure!(partitions > 0, "--partitions needs at least 1");
        if let Some(program) = baseline.as_ref().map(|directory| directory.join("ottla-broker")) {
            ensure!(program.exists(), "--baseline: {} is missing", program.display());
        }
        let with_kafka = !tune && !against_itself;
        let fills_tables = (parts.is_empty() || is_only_clients(&parts)) && !quick && with_kafka;
        if parts.is_empty() {
            let names = if against_itself { &SELF_PARTS[..] } else { &TUNED_PARTS };
            parts.extend(PAGE_PARTS.into_iter().filter(|part| with_kafka || names.contains(&part.0)));
        }
        if page.is_none() && fills_tables {
            page = Some(clients::root().join("docs/reference/benchmarks.md"));
            readme.get_or_insert_with(|| clients::root().join("README.md"));
        }
        let page = page.filter(|_| !print);
        ensure!(!resume || page.is_some(), "--resume only continues a run that writes a page");
        Ok(Options {
            quick,
            tune,
            against_itself,
            with_kafka,
            resume,
            partitions,
            baseline,
            page,
            readme,
            parts,
            kept: Kept::new(),
        })
    }

    /// The rounds of a comparison.
    fn rounds(&self) -> usize {
        if self.quick { 1 } else { pairs::ROUNDS }
    }

    /// The repetitions of other measurements.
    fn turns(&self) -> usize {
        if self.quick { 1 } else { 3 }
    }

    /// The measured broker, and the baseline if there is one.
    fn builds(&self) -> impl Iterator<Item = BrokerOptions> {
        let baseline = self.baseline.as_ref().map(|directory| BrokerOptions::default().programs(directory));
        [BrokerOptions::default()].into_iter().chain(baseline)
    }

    /// Where the figures for this page are saved. A run with other sizes has another file.
    fn saved_run(&self) -> Option<PathBuf> {
        let page = self.page.as_ref().filter(|_| !is_only_clients(&self.parts))?;
        let run = format!("{:?}", (page, self.quick, self.tune, self.partitions));
        Some(
            work_directory()
                .with_file_name(format!("bench-{:08x}.json", crc_fast::crc32_iscsi(run.as_bytes()))),
        )
    }

    /// The files to write, with their new text.
    fn outputs(&self, report: &Report) -> Result<Vec<(PathBuf, String)>> {
        let Some(path) = &self.page else { return Ok(Vec::new()) };
        if is_only_clients(&self.parts) {
            let file = (path.clone(), page::clients(path, report)?);
            return Ok(if report.has_finished(CLIENTS_PART) { vec![file] } else { Vec::new() });
        }
        let mut files = vec![
            (path.clone(), page::page(path, report, &PAGE_PARTS.map(|part| part.0))?),
            (path.with_extension("svg"), chart::svg(&headlines::opening(report))),
        ];
        if let Some(path) = &self.readme {
            files.push((path.clone(), page::readme(path, report)?));
        }
        Ok(files)
    }

    /// An amount, which `--quick` reduces.
    fn scaled(&self, amount: u64) -> u64 {
        if self.quick { amount / 10 } else { amount }
    }

    /// A time, which `--quick` and `--tune` reduce.
    fn time(&self, ms: u64) -> Duration {
        Duration::from_millis(self.scaled(if self.tune { ms / 2 } else { ms }))
    }
}

fn is_only_clients(parts: &[Part]) -> bool {
    matches!(parts, [(CLIENTS_PART, ..)])
}

/// The median milliseconds of `step`, which is repeated without pause for this long.
fn median_ms(length: Duration, mut step: impl FnMut()) -> f64 {
    let mut times = Vec::new();
    load::repeat_at(Duration::ZERO, length, |_| {
        let began = Instant::now();
        step();
        times.push(ms(began.elapsed()));
    });
    pairs::median(&times)
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn mb_s([bytes, seconds]: [f64; 2]) -> f64 {
    bytes / 1e6 / seconds
}

fn main() -> Result<()> {
    let options = Options::parse(std::env::args().skip(1))?;
    let saved = options.saved_run();
    let mut report = saved.as_deref().filter(|_| options.resume).map_or_else(Report::new, Report::load)?;
    // A page without its tables is noticed before the run.
    options.outputs(&report)?;
    if options.page.is_none() {
        println!("this run only prints: the page is written from a whole run\n");
    }
    let (run_began, mut failed) = (Instant::now(), Vec::new());
    for &(name, kafka_nodes, figures) in &options.parts {
        if options.resume && report.has_finished(name) {
            continue;
        }
        let began = Instant::now();
        options.kept.retain_kafka(kafka_nodes);
        if !PAGE_PARTS[..BALLAST_PARTS].iter().any(|part| part.0 == name) {
            options.kept.ballast().clear();
        }
        report.begin(name);
        if options.resume && !report.resumed.iter().any(|part| part == name) {
            report.resumed.push(name.to_owned());
        }
        // Unwinding ends the part's processes and removes their data.
        match catch_unwind(AssertUnwindSafe(|| figures(&options, &mut report))) {
            Ok(()) => report.finished.push(name.to_owned()),
            Err(_) => failed.push(name),
        }
        if let Some(Err(error)) = saved.as_ref().map(|path| report.save(path)) {
            eprintln!("the run cannot be resumed: {error:#}");
        }
        println!(
            "{name} took {} s, the run so far {} s\n",
            began.elapsed().as_secs(),
            run_began.elapsed().as_secs()
        );
    }
    for (path, text) in options.outputs(&report)? {
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        println!("wrote {}", path.display());
    }
    let must_be_equal = options.against_itself;
    drop(options);
    println!("with the removal of its files, the run took {} s", run_began.elapsed().as_secs());
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(" "));
    ensure!(
        !must_be_equal || report.unequal.is_empty(),
        "Ottla differs from itself by more than a tenth, so this machine is too noisy for these rows:\n{}",
        report.unequal.join("\n")
    );
    Ok(())
}
