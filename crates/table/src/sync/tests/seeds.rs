//! Two writers under random faults. `OTTLA_SEED=7` runs only that seed; `--nocapture` prints its events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_test_support::by_tier;

use super::engine::Operation::*;
use super::process::{advance, finish, heal, sync, verification};
use super::run_all;
use super::topic::Event::{self, *};
use super::world::{FAULTS, Mode, World};
use crate::commit::DAY_MS;

const STEPS: usize = 1200;
/// The events of a topic that lose no record. Repetition makes one more likely.
const HARMLESS_EVENTS: [Event; 16] = [
    FailedRequest,
    FailedRequest,
    FailedRequest,
    Election,
    Election,
    Outage,
    Repair,
    Repair,
    Repair,
    Transaction,
    Transaction,
    Commit,
    Commit,
    Commit,
    Abort,
    Abort,
];

/// What a seed does. Many leave out the faults that could justify a pause, so that a false one is noticed.
#[derive(Debug)]
struct Plan {
    mode: Mode,
    has_catalog: bool,
    /// Whether another engine deletes rows and rolls back.
    has_user_changes: bool,
    rare_events: &'static [Event],
    /// See [`super::topic::Topic::type_changes`].
    type_changes: Option<[usize; 2]>,
}

impl Plan {
    fn of(seed: u64) -> Plan {
        let has_user_changes = seed % 3 == 2;
        Plan {
            mode: if seed % 4 == 3 { Mode::Upsert } else { Mode::Append },
            has_catalog: !seed.is_multiple_of(3),
            has_user_changes,
            type_changes: (seed % 7 < 4).then_some([10, 28]),
            rare_events: match seed % 5 {
                0 => &[AddedPartition],
                1 => &[AddedPartition, Compaction, Compaction],
                // A position that is recovered from the rows cannot reveal a truncation.
                3 if !has_user_changes => &[AddedPartition, Truncation, Truncation, Recreation],
                4 if !has_user_changes => &[AddedPartition, Compaction, Retention, Truncation, Recreation],
                _ => &[AddedPartition, Compaction, Retention],
            },
        }
    }
}

fn simulate(seed: u64) -> Arc<World> {
    let plan = Plan::of(seed);
    println!("seed {seed}: {plan:?}");
    let world = World::new(plan.mode, plan.has_catalog, seed);
    world.get().is_concurrent = true;
    world.get().topic.type_changes = plan.type_changes;
    (0..3).for_each(|_| world.get().produce(2, false));
    let mut writers = [(sync(&world), 0), (sync(&world), 0)];
    // In one step. Loading the index of an upsert table takes many.
    let requests_max = if plan.mode == Mode::Upsert { 7 } else { 3 };
    for step in 0..STEPS {
        let (writer, frozen_until) = &mut writers[world.below(2)];
        let choice = world.below(usize::MAX);
        match world.below(400) {
            0..12 => world.get().produce(1 + choice % 4 / 3, false),
            12..20 => world.get().next_fault = Some(FAULTS[choice % 3]),
            20..28 => world.get().deliver_late_requests(),
            28..30 => *writer = sync(&world),
            30 => *frozen_until = step + choice % 400,
            31..34 => world.get().now_ms += (choice % 16) as i64 * DAY_MS / 4,
            34..42 if plan.has_catalog => {
                let all =
                    [Compact, Expire, Tag, AddColumn, DeleteAnyRow, DeleteLastRow, RollBack, SetSnapshot];
                run_all(&world, &[all[choice % if plan.has_user_changes { 8 } else { 4 }]]);
                if world.below(6) == 0 {
                    run_all(&world, &[Compact, Expire]);
                }
            }
            42..55 => world.get().happen(HARMLESS_EVENTS[choice % HARMLESS_EVENTS.len()]),
            55..57 => world.get().happen(plan.rare_events[choice % plan.rare_events.len()]),
            // A kill between the files of a rewrite and its commit.
            57..90 if plan.type_changes.is_some() && world.get().is_rewriting() => {
                world.get().killed_rewrites += 1;
                writers = [(sync(&world), 0), (sync(&world), 0)];
            }
            _ if step >= *frozen_until && (0..=choice % requests_max).any(|_| advance(writer)) => {
                *writer = sync(&world)
            }
            _ => {}
        }
        if world.get().user.wants_new_table {
            writers = [(sync(&world), 0), (sync(&world), 0)];
            world.get().start_new_table();
        }
    }
    world.get().topic.heal();
    writers.into_iter().for_each(|(writer, _)| finish(writer));
    heal(&world);
    check_verification(&world);
    world
}

/// `verify` must agree with the oracle.
fn check_verification(world: &Arc<World>) {
    let (result, mut contents) = (verification(world), world.get());
    let rows = contents.current().unwrap().rows.clone();
    let matched = rows.keys().filter(|serial| contents.topic.records[**serial].is_in_log()).count() as u64;
    let (counts, deletions) = (&result.counts, contents.oracle().deletions.len() as u64);
    assert!(
        result.error.is_none()
            && (counts.matched, counts.not_retained) == (matched, rows.len() as u64 - matched)
            && counts.duplicate + counts.altered + counts.unexpected == 0
            && counts.missing <= deletions,
        "violation: verify should match {matched} of {} rows: {result:#?}",
        rows.len()
    );
}

/// Runs seeds until one finds the planted bug.
pub fn search(mode: Mode) {
    (0..200).filter(|seed| Plan::of(*seed).mode == mode).for_each(|seed| drop(simulate(seed)));
}

#[test]
fn seeded_faults_leave_exact_rows() {
    let only = std::env::var("OTTLA_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let seeds = only.map_or(0..by_tier(24, 1000), |seed| seed..seed + 1);
    let (next, snapshots) = (AtomicU64::new(seeds.start), AtomicU64::new(0));
    let killed_rewrites = AtomicU64::new(0);
    let run = || {
        let mine = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let failed = mine.take_while(|seed| seeds.contains(seed)).filter(|seed| {
            let count = std::panic::catch_unwind(|| {
                let world = simulate(*seed);
                killed_rewrites.fetch_add(world.get().killed_rewrites, Ordering::Relaxed);
                world.get().snapshots_count
            });
            count.map(|count| snapshots.fetch_add(count, Ordering::Relaxed)).is_err()
        });
        Vec::from_iter(failed.take(10))
    };
    let threads = by_tier(1, std::thread::available_parallelism().unwrap().get());
    let failed = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..threads).map(|_| scope.spawn(run)));
        Vec::from_iter(threads.into_iter().flat_map(|thread| thread.join().unwrap()))
    });
    assert!(failed.is_empty(), "repeat these with OTTLA_SEED: {failed:?}");
    let killed_rewrites = killed_rewrites.into_inner();
    assert!(only.is_some() || killed_rewrites > 0, "no writer was killed during a rewrite");
    println!(
        "{} seeds, {} snapshots, {killed_rewrites} killed rewrites",
        seeds.count(),
        snapshots.into_inner()
    );
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in [4, 7] {
        let [one, other] = [(); 2].map(|()| simulate(seed));
        assert!(one.get().files == other.get().files && one.get().seed == other.get().seed, "seed {seed}");
    }
}
