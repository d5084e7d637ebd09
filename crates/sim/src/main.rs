//! `ottla-sim`: simulates a cluster for each seed, and prints a line about it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

use clap::Parser;

/// Simulates clusters with faults.
#[derive(Debug, Parser)]
struct Arguments {
    /// Only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print the events to stderr.
    #[arg(long)]
    verbose: bool,
    /// Number of seeds, starting at `--from`.
    #[arg(long, default_value_t = 2000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Number of seeds to run in parallel, by default one on each core.
    #[arg(long, default_value_t = std::thread::available_parallelism().map_or(1, usize::from))]
    jobs: usize,
    /// Plant one bug at a time instead, and show a seed that fails with it and passes without it.
    #[cfg(feature = "planted-bugs")]
    #[arg(long)]
    bugs: bool,
    /// Run the seeds with this bug planted, to see which of them catch it.
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    /// Only those of the seeds that use the relay.
    #[arg(long)]
    relayed: bool,
    /// Print how often each kind of event occurred.
    #[arg(long)]
    counts: bool,
}

#[allow(clippy::print_stdout, reason = "this is what it is for")]
fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A panic counts as a violation, and is reported with the others.
    let is_verbose = arguments.verbose;
    std::panic::set_hook(Box::new(move |panic| {
        if is_verbose {
            eprintln!("{panic}\n{}", std::backtrace::Backtrace::force_capture());
        }
    }));
    #[cfg(feature = "planted-bugs")]
    if arguments.bugs {
        let all = ottla_sim::catch_all(arguments.jobs, |line| println!("{line}"));
        return if all { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    #[cfg(feature = "planted-bugs")]
    if let Some(name) = arguments.bug.as_deref().filter(|name| !ottla_sim::plant(name)) {
        println!("there is no bug {name:?}; --bugs names them");
        return ExitCode::FAILURE;
    }
    let seeds = match arguments.seed {
        Some(seed) => seed..seed + 1,
        None => arguments.from..arguments.from + arguments.seeds,
    };
    let seeds: Vec<u64> = seeds.filter(|seed| !arguments.relayed || ottla_sim::is_relayed(*seed)).collect();
    let (seed_count, total) = (seeds.len() as u64, Mutex::new(Total::default()));
    let begun = Instant::now();
    ottla_sim::for_each_seed(seeds.into_iter(), arguments.jobs, |seed| {
        run(seed, is_verbose, &total);
        ControlFlow::Continue(())
    });
    let Total { mut failed, seen, events, simulated_s } =
        total.into_inner().expect("no panic under this lock");
    if arguments.counts {
        println!("{seen:#?}");
    }
    let speed = simulated_s / begun.elapsed().as_secs_f64();
    println!(
        "{seed_count} seeds, {simulated_s:.0} simulated seconds, {events} events, {speed:.0} times as fast as real time"
    );
    let missing = ottla_sim::missing_events(seed_count, &seen);
    if !missing.is_empty() {
        println!("these events never happened, so the run shows too little: {missing:?}");
    }
    if failed.is_empty() {
        return if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    failed.sort_unstable();
    println!("{} seeds with violations: {failed:?}", failed.len());
    ExitCode::FAILURE
}

/// Totals over all seeds.
#[derive(Default)]
struct Total {
    failed: Vec<u64>,
    seen: BTreeMap<&'static str, u64>,
    events: u64,
    simulated_s: f64,
}

#[allow(clippy::print_stdout, reason = "this is what it is for")]
fn run(seed: u64, is_verbose: bool, total: &Mutex<Total>) {
    let started = Instant::now();
    let report = ottla_sim::run(seed, is_verbose);
    let wall_s = started.elapsed().as_secs_f64();
    let simulated_s = report.simulated_us as f64 / 1e6;
    let mut total = total.lock().expect("no panic under this lock");
    let (events, trace) = (report.events, report.trace);
    println!(
        "seed={seed} simulated_s={simulated_s:.0} wall_s={wall_s:.3} events={events} trace={trace:016x}"
    );
    for violation in &report.violations {
        println!("seed {seed} at {simulated_s:.6} s: VIOLATION: {violation}");
    }
    if !report.violations.is_empty() {
        total.failed.push(seed);
    }
    for (what, count) in report.seen {
        *total.seen.entry(what).or_insert(0) += count;
    }
    total.events += events;
    total.simulated_s += simulated_s;
}
