//! The sweep: one damaged file on one node of three must not harm the cluster. [`base`] prepares the disks of a stopped cluster whose last
//! leader was node 1, [`cases`] spoils one file of that node at a time, and [`check`] starts the cluster on them.
//!
//! The deep tier runs all cases. `OTTLA_SWEEP` selects cases by words of their names, with commas between alternatives:
//! `OTTLA_SWEEP="crash plain-0 removed,journal"`.
//!
//! A case mostly waits for elections, so several workers share the cases. Each worker is a process of this test program, in which every
//! panic and every log line belongs to the one case that is running.
//!
//! The nodes start after a crash or an ordered shutdown, and the file is flipped, cut short, removed,
//! outdated or unreadable. Its node may refuse to start if it says what to do. The cluster must keep every
//! acknowledged record, committed offset and setting, and accept writes.

mod base;
mod cases;
mod check;
mod offline_leader;
mod support;
mod worker;
mod workload;

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use ottla_test_support::{TimedOut, by_tier};

use worker::{Outcome, PREPARED_LINE, Report, Share};

const TEST_NAME: &str = "tests::sweep::one_spoiled_file_on_the_last_leader_loses_nothing";
/// Set for a worker, to its number and the number of workers.
const WORKER_VARIABLE: &str = "OTTLA_SWEEP_WORKER";
/// A case keeps about a quarter of a core busy. Much of that goes to heartbeats and timers, so more workers than the machine can run only
/// add to the processor time, until nodes miss their heartbeats.
const WORKERS_PER_CORE: u64 = 2;
const WORKERS_MAX: u64 = 12;

/// Held while a worker prepares its base state, which keeps a whole core busy.
static PREPARING: Mutex<()> = Mutex::new(());

/// The cases of `make test`.
const USUAL: &str = "crash plain-0/partition.metadata flipped-end,\
    crash ottla-journal- cut,\
    shutdown plain-0/00000000000000000000.log removed,\
    shutdown quorum-state flipped-middle";

#[test]
fn one_spoiled_file_on_the_last_leader_loses_nothing() {
    let selection = std::env::var("OTTLA_SWEEP").unwrap_or_else(|_| by_tier(USUAL, "").to_owned());
    if let Ok(share) = std::env::var(WORKER_VARIABLE) {
        let (number, count) = share.split_once('/').unwrap();
        return worker::run(
            Share { number: number.parse().unwrap(), count: count.parse().unwrap() },
            &selection,
        );
    }
    let cores = std::thread::available_parallelism().unwrap().get() as u64;
    let (began, count) = (Instant::now(), by_tier(1, WORKERS_MAX.min(WORKERS_PER_CORE * cores)));
    let mut reports: Vec<Report> = std::thread::scope(|scope| {
        let spawn = |number| scope.spawn(move || run_worker(Share { number, count }));
        let workers: Vec<_> = (0..count).map(spawn).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    reports.sort_by(|one, other| one.case.cmp(&other.case));

    let count_of = |outcome| reports.iter().filter(|report| report.outcome == outcome).count();
    let (wrong, late) = (count_of(Outcome::Wrong), count_of(Outcome::TimedOut));
    let (cases, refused, seconds) = (reports.len(), count_of(Outcome::Refused), began.elapsed().as_secs());
    // `println!` shows nothing if the test passes.
    writeln!(
        io::stderr(),
        "sweep: {cases} cases in {seconds} s; the node refused to run in {refused}, and {} failed",
        wrong + late
    )
    .unwrap();
    let failures = reports.iter().filter(|report| report.outcome.is_failure()).map(Report::to_string);
    let failures = failures.collect::<Vec<_>>().join("\n");
    assert!(wrong == 0, "{failures}");
    if late > 0 {
        TimedOut::raise(format!("{late} cases of the sweep\n{failures}"));
    }
    for words in selection.split(',') {
        assert!(
            reports.iter().any(|report| cases::is_selected(&report.case, words)),
            "no case matches {words:?}"
        );
    }
}

/// Runs a worker to its end, and returns the reports of its cases.
fn run_worker(Share { number, count }: Share) -> Vec<Report> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", TEST_NAME, "--nocapture"]).env(WORKER_VARIABLE, format!("{number}/{count}"));
    let mut turn = Some(PREPARING.lock().unwrap());
    let mut worker = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(worker.stdout.take().unwrap()).lines().map(Result::unwrap);
    let lines = lines.inspect(|line| drop(turn.take_if(|_| line.ends_with(PREPARED_LINE))));
    let reports = lines.filter_map(|line| Report::parse(&line));
    let mut reports: Vec<Report> = reports.inspect(|report| println!("{report}")).collect();
    let status = worker.wait().unwrap();
    if !status.success() {
        let (case, detail) = (format!("worker {number}"), format!("it ended with {status}"));
        reports.push(Report { outcome: Outcome::Wrong, case, detail });
    }
    reports
}
