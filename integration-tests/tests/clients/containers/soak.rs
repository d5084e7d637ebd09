//! Random faults for a chosen time: `make soak MINUTES=60`. Without `OTTLA_SOAK_MINUTES`, a short run with one seed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use ottla_integration_tests::random::Rng;

use super::cluster::Cluster;
use super::faults::{Fault, FaultCost, FaultRun, FaultTarget};
use super::{assert_within_limits, engine};

/// Length of a round, after which the results are checked.
const ROUND_LENGTH: Duration = Duration::from_secs(600);

fn draw(rng: &mut Rng) -> (Fault, FaultTarget) {
    let target = match rng.below(5) {
        0 => FaultTarget::Controller,
        1 => FaultTarget::Voter,
        index => FaultTarget::Broker(index - 2),
    };
    (Fault::ALL[rng.below(Fault::ALL.len())], target)
}

#[test]
fn faults_drawn_at_random() {
    engine::require(&engine::SERVER_IMAGES);
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let minutes = number("OTTLA_SOAK_MINUTES").unwrap_or(1);
    let seed = number("OTTLA_SOAK_SEED").unwrap_or(1);
    eprintln!("seed {seed}, {minutes} min");
    let (began, limit) = (Instant::now(), Duration::from_secs(60 * minutes));
    let mut rng = Rng(seed);
    let cluster = Cluster::start();
    let mut soak = SoakSummary { seed, began, acknowledged: 0, costs: Vec::new() };
    for round in 1.. {
        let mut run = FaultRun::begin(&cluster, &format!("soak-{round}"));
        let round_began = Instant::now();
        while began.elapsed() < limit && round_began.elapsed() < ROUND_LENGTH {
            let (fault, target) = draw(&mut rng);
            soak.costs.push(run.inject(fault, target));
        }
        soak.acknowledged += run.end();
        eprintln!(
            "after {} min: {} acknowledged, none lost",
            began.elapsed().as_secs() / 60,
            soak.acknowledged
        );
        if began.elapsed() >= limit {
            break;
        }
    }
    assert_within_limits(&soak.costs);
}

/// The results so far. Dropping this prints them, even if a failure ends the run early.
struct SoakSummary {
    seed: u64,
    began: Instant,
    /// Number of records in the rounds that have been checked.
    acknowledged: usize,
    costs: Vec<FaultCost>,
}

impl Drop for SoakSummary {
    fn drop(&mut self) {
        eprintln!("{}", summary(self));
    }
}

/// The costs of each fault by kind of machine (`broker` or `coordinator`).
fn by_kind(costs: &[FaultCost]) -> BTreeMap<(Fault, &str), Vec<&FaultCost>> {
    let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for cost in costs {
        let kind = cost.machine.split('-').next().expect("a kind");
        kinds.entry((cost.fault, kind)).or_default().push(cost);
    }
    kinds
}

/// A Markdown table with a row for each fault and kind of machine.
fn summary(SoakSummary { seed, began, acknowledged, costs }: &SoakSummary) -> String {
    let mut text = format!(
        "Seed {seed}, {} minutes, {} faults, {acknowledged} records acknowledged: none lost, doubled or out of order; no committed \
         offset went back, no partition had two owners, but for members that lost theirs unasked{}.\n\n\
         | what happened | to a | times | no write for, median | longest | in sync again after, median | longest |\n\
         | --- | --- | ---: | ---: | ---: | ---: | ---: |\n",
        began.elapsed().as_secs() / 60,
        costs.len(),
        if std::thread::panicking() { ", up to the failure above" } else { "" },
    );
    for ((fault, kind), costs) in by_kind(costs) {
        let seconds = |of: fn(&FaultCost) -> Duration| {
            let mut all: Vec<_> = costs.iter().map(|cost| of(cost).as_secs_f64()).collect();
            all.sort_by(f64::total_cmp);
            format!("{:.1} s | {:.1} s", all[all.len() / 2], all[all.len() - 1])
        };
        let (gap, healed) = (seconds(|cost| cost.gap), seconds(|cost| cost.healed));
        writeln!(text, "| {fault:?} | {kind} | {} | {gap} | {healed} |", costs.len())
            .expect("a string takes all");
    }
    text
}
