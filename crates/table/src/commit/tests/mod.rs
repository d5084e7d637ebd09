//! Runs the real commit and maintenance code in a simulated `world`, whose `oracle` checks every snapshot.
//! `OTTLA_TABLE_SEEDS=1000` runs more seeds.

mod engine;
mod oracle;
mod pauses;
mod world;
mod writer;

use std::sync::Arc;

use self::engine::Operation::{self, *};
use self::world::{FAULTS, Fault, World};
use self::writer::{Process, advance, append_one, finish, heal, open, sync};
use super::planted::{Bug, PLANTED};
use super::{DAY_MS, Table};
use crate::iceberg::metadata::PREVIOUS_VERSIONS_MAX;

fn table_with(has_catalog: bool, commits: usize) -> (Arc<World>, Table) {
    let world = World::new(has_catalog, 0);
    let mut table = finish(open(&world, None)).unwrap();
    for _ in 0..commits {
        append_one(&world, &mut table).unwrap();
    }
    (world, table)
}

/// Interferes before each request of a writer that appends with a new column, expires, merges and deletes.
fn at_each_step(has_catalog: bool, interfere: &dyn Fn(&Arc<World>, &mut Process)) {
    let (start, _) = table_with(has_catalog, 2);
    start.get().topic[0] += 1;
    start.get().now_ms += 4 * DAY_MS;
    for steps in 1.. {
        let world = start.fork();
        let mut writer = sync(&world);
        if (0..steps).any(|_| advance(&mut writer)) {
            let contents = world.get();
            assert!(
                contents.merged_rows > 0
                    && start.get().files.keys().any(|url| !contents.files.contains_key(url))
            );
            return;
        }
        interfere(&world, &mut writer);
        finish(writer);
        heal(&world);
    }
}

fn run_all(world: &World, operations: &[Operation]) {
    operations.iter().for_each(|operation| world.get().run(*operation));
}

/// Returns the number of snapshots that were checked.
fn simulate(seed: u64) -> usize {
    println!("seed {seed}");
    let has_catalog = !seed.is_multiple_of(3);
    let world = World::new(has_catalog, seed);
    world.get().delays_responses = true;
    world.get().topic = [3, 3];
    let mut writers = [(sync(&world), 0), (sync(&world), 0)];
    for step in 0..1200 {
        let (writer, frozen_until) = &mut writers[world.below(2)];
        let choice = world.below(usize::MAX);
        match world.below(400) {
            0..12 => world.get().topic[choice % 2] += 1,
            12..20 => world.get().next_fault = Some(FAULTS[choice % 3]),
            20..28 => world.get().deliver_late_requests(),
            28..30 => *writer = sync(&world),
            30 => *frozen_until = step + choice % 400,
            31..34 => world.get().now_ms += (choice % 16) as i64 * DAY_MS / 4,
            34..42 if has_catalog => {
                let all =
                    [Compact, Expire, Tag, AddColumn, DeleteAnyRow, DeleteLastRow, RollBack, SetSnapshot];
                // Half of these seeds have no operation that could justify a pause.
                run_all(&world, &[all[choice % if seed % 3 == 1 { 4 } else { 8 }]]);
                if world.below(6) == 0 {
                    run_all(&world, &[Compact, Expire]);
                }
            }
            _ if step >= *frozen_until && advance(writer) => *writer = sync(&world),
            _ => {}
        }
    }
    writers.into_iter().for_each(|(writer, _)| finish(writer));
    heal(&world);
    world.get().oracle().snapshots.len()
}

#[test]
fn seeded_faults_leave_exact_rows() {
    let seeds = std::env::var("OTTLA_TABLE_SEEDS").map_or(24, |count| count.parse().unwrap());
    println!("{seeds} seeds, {} snapshots", (0..seeds).map(simulate).sum::<usize>());
}

#[test]
fn a_kill_at_any_step() {
    for has_catalog in [true, false] {
        at_each_step(has_catalog, &|_, writer| *writer = Box::pin(async {}));
    }
}

#[test]
fn a_failed_lost_or_late_request_at_any_step() {
    for fault in FAULTS {
        for has_catalog in [true, false] {
            at_each_step(has_catalog, &|world, _| world.get().next_fault = Some(fault));
        }
    }
}

#[test]
fn a_second_writer_at_any_step() {
    for has_catalog in [true, false] {
        at_each_step(has_catalog, &|world, _| finish(sync(world)));
    }
}

#[test]
fn a_writer_frozen_for_days_at_any_step() {
    for operations in [&[][..], &[DeleteAnyRow]] {
        at_each_step(true, &|world, _| {
            world.get().now_ms += 4 * DAY_MS;
            run_all(world, operations);
            let mut other = finish(open(world, None)).unwrap();
            let now_ms = other.now_ms();
            finish(other.delete_orphans(now_ms)).unwrap();
        });
    }
}

#[test]
fn a_frozen_writer_recreates_a_deleted_version() {
    let (world, mut other) = table_with(false, 1);
    world.get().topic[0] += 1;
    let mut writer = frozen_before_its_commit(&world);
    for _ in 0..PREVIOUS_VERSIONS_MAX + 2 {
        append_one(&world, &mut other).unwrap();
    }
    let exists = || world.get().files.contains_key("/lake/orders/metadata/v3.metadata.json");
    assert!(!exists() && !advance(&mut writer) && exists());
    finish(writer);
    heal(&world);
}

/// A writer whose next request commits a snapshot.
fn frozen_before_its_commit(world: &Arc<World>) -> Process {
    let (trial, head) = (world.fork(), world.get().table().current_id());
    let (mut ahead, mut writer) = (sync(&trial), sync(world));
    while !advance(&mut ahead) && trial.get().table().current_id() == head {
        advance(&mut writer);
    }
    writer
}

#[test]
fn a_frozen_writer_does_not_revive_a_deleted_table() {
    let (world, _) = table_with(false, 1);
    world.get().topic[0] += 1;
    let mut writer = frozen_before_its_commit(&world);
    world.get().files.clear();
    world.get().oracle = None;
    let counts = [(); 3].map(|()| (advance(&mut writer), world.get().files.len()).1);
    assert_eq!(counts, [1, 1, 0]);
}

#[test]
fn another_engine_at_any_step() {
    for operations in
        [&[DeleteAnyRow][..], &[Compact, Expire], &[RollBack], &[RollBack, Compact, Expire], &[AddColumn]]
    {
        at_each_step(true, &|world, _| run_all(world, operations));
    }
}

#[test]
fn a_lost_commit_is_rolled_back_and_expired() {
    let (world, _) = table_with(true, 1);
    world.get().topic[0] += 1;
    let mut writer = frozen_before_its_commit(&world);
    world.get().next_fault = Some(Fault::Lost);
    advance(&mut writer);
    run_all(&world, &[RollBack, Expire]);
    finish(writer);
    heal(&world);
}

#[test]
fn planted_bugs_are_detected() {
    let cases: [(Bug, fn()); 9] = [
        (Bug::IgnoredPosition, seeded_faults_leave_exact_rows),
        (Bug::TrustedProperty, seeded_faults_leave_exact_rows),
        (Bug::RemovedFilesMerged, seeded_faults_leave_exact_rows),
        (Bug::OnlyCurrentFilesKept, seeded_faults_leave_exact_rows),
        (Bug::DeletedRowsMerged, another_engine_at_any_step),
        (Bug::OldFilesCommitted, a_writer_frozen_for_days_at_any_step),
        (Bug::PendingFilesDeleted, a_writer_frozen_for_days_at_any_step),
        (Bug::RolledBackFilesReused, a_lost_commit_is_rolled_back_and_expired),
        (Bug::UnconfirmedVersion, a_frozen_writer_recreates_a_deleted_version),
    ];
    let missed = cases.into_iter().filter(|(bug, test)| {
        PLANTED.set(Some(*bug));
        let panic = std::panic::catch_unwind(*test).err();
        PLANTED.set(None);
        !panic.is_some_and(|panic| {
            panic.downcast_ref::<String>().is_some_and(|text| text.contains("violation"))
        })
    });
    assert_eq!(Vec::from_iter(missed.map(|(bug, _)| bug)), []);
}

#[test]
fn ten_thousand_commits_stay_bounded() {
    let (world, mut table) = table_with(true, 0);
    let oracle = world.get().oracle.take();
    let mut costs = Vec::new();
    for commit in 1..=10_000 {
        world.get().now_ms += DAY_MS / 24;
        append_one(&world, &mut table).unwrap();
        if commit % 10 == 0 {
            while finish(table.maintain()).unwrap() {}
        }
        if commit % 100 == 0 {
            let mut contents = world.get();
            let metadata_bytes = serde_json::to_vec(contents.table()).unwrap().len();
            costs.push([
                std::mem::take(&mut contents.transferred_bytes),
                metadata_bytes,
                contents.files.len(),
            ]);
        }
    }
    assert!(
        costs.iter().all(|cost| cost.iter().zip(costs[0]).all(|(later, first)| *later <= 2 * first)),
        "{costs:?}"
    );
    assert!(
        finish(table.scan()).unwrap().len() < 30 && finish(table.manifests(&table.state)).unwrap().len() < 20
    );
    let mut contents = world.get();
    assert!(contents.merged_rows < 15 * 10_000, "{} rows were rewritten", contents.merged_rows);
    println!("first {:?}, last {:?}, {} rows rewritten", costs[0], costs[99], contents.merged_rows);
    contents.oracle = oracle;
    contents.check();
    assert_eq!(contents.current().unwrap().rows.len(), 10_000);
}
