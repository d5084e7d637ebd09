//! `make bench`: measures a release broker with librdkafka, and compares it with the ceilings of the same machine,
//! measured in the same run. Ratios come first, absolute numbers after them. Prints the report and writes it to
//! `docs/benchmarks.md`.
#![allow(clippy::print_stdout, reason = "a command line tool")]

mod ceilings;
mod cluster;
mod compaction;
mod disk;
mod failover;
mod floods;
mod groups;
mod hostile;
mod interference;
mod load;
mod matrix;
mod proxy;
mod report;
mod sdk;
mod simulation;
mod single_broker;
mod transactions;

use std::path::PathBuf;

use anyhow::{Result, bail};
use ottla_integration_tests::clients;

const PARTS: [&str; 11] = [
    "produce",
    "latency",
    "process",
    "groups",
    "transactions",
    "hostile",
    "floods",
    "compaction",
    "sdk",
    "proxy",
    "simulation",
];
/// Memory of a virtual machine that is left for a single broker and its client.
const LEFT_BYTES: usize = 5 << 29;
/// The parts that `cluster` stands for.
const CLUSTER: [&str; 3] = ["cluster-cost", "cluster-failover", "cluster-idle"];

/// Options of the command line.
pub struct Options {
    /// Measure every combination instead of a selection.
    pub full: bool,
    /// A tenth of the volume, to test the benchmark itself.
    pub quick: bool,
    /// Path of the report. If only some parts are measured, their sections are replaced. `None` only prints it.
    pub out: Option<PathBuf>,
    /// Only measure the parts with these names, see [`PARTS`]; `cluster` stands for all that begin with it.
    pub only: Vec<String>,
}

impl Options {
    fn parse(arguments: impl Iterator<Item = String>) -> Result<Options> {
        let out = clients::root().join("docs/benchmarks.md");
        let mut options = Options { full: false, quick: false, out: Some(out), only: Vec::new() };
        for argument in arguments {
            match argument.as_str() {
                // cargo bench passes this to every benchmark.
                "--bench" => {}
                "--full" => options.full = true,
                "--quick" => (options.quick, options.out) = (true, None),
                "--print" => options.out = None,
                "cluster" => options.only.extend(CLUSTER.map(str::to_owned)),
                part if PARTS.contains(&part) || CLUSTER.contains(&part) => options.only.push(argument),
                _ => bail!(
                    "usage: make bench ARGS=\"[--full] [--quick] [--print] [{}|cluster|{}]...\"",
                    PARTS.join("|"),
                    CLUSTER.join("|")
                ),
            }
        }
        Ok(options)
    }

    fn wants(&self, part: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == part)
    }

    /// An amount, which `--quick` reduces.
    fn scaled(&self, amount: u64) -> u64 {
        if self.quick { amount / 10 } else { amount }
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() -> Result<()> {
    let options = Options::parse(std::env::args().skip(1))?;
    let mut report = report::Report::begin();
    if options.wants("produce") {
        let _taken = load::take_memory(&options, LEFT_BYTES);
        report.ceilings(&ceilings::measure(&options));
        matrix::run(&options, &mut report);
    }
    if options.wants("latency") {
        single_broker::one_in_flight(&options, &mut report);
    }
    if options.wants("process") {
        single_broker::process_figures(&options, &mut report);
    }
    if options.wants("groups") {
        groups::figures(&options, &mut report);
    }
    if options.wants("transactions") {
        transactions::figures(&options, &mut report);
    }
    if options.wants("hostile") {
        hostile::figures(&options, &mut report);
    }
    if options.wants("floods") {
        floods::figures(&options, &mut report);
    }
    if options.wants("compaction") {
        compaction::figures(&options, &mut report);
    }
    if options.wants("sdk") {
        sdk::figures(&options, &mut report);
    }
    if options.wants("proxy") {
        proxy::figures(&options, &mut report);
    }
    if options.wants("cluster-cost") {
        cluster::costs(&options, &mut report);
    }
    if options.wants("cluster-failover") {
        failover::figures(&options, &mut report);
    }
    if options.wants("cluster-idle") {
        cluster::idle(&options, &mut report);
    }
    if options.wants("simulation") {
        simulation::figures(&options, &mut report);
    }
    report.finish(options.out.as_deref(), options.only.is_empty())
}
