//! Runs the real writer and its maintenance in a simulated `world`, whose `oracle` checks every snapshot. The
//! tests here interfere at chosen steps, and those in `seeds` at random.

mod brokers;
mod engine;
mod files;
mod oracle;
mod pauses;
mod process;
mod retyping;
mod seeds;
mod topic;
mod user;
mod world;

use std::sync::Arc;

use self::engine::Operation::{self, *};
use self::process::{Process, Writer, advance, finish, heal, maintain, open, sync};
use self::topic::Event;
use self::world::{FAULTS, Fault, Mode, Server, World};
use crate::commit::planted::{Bug, PLANTED};
use crate::commit::{Append, DAY_MS, Table};
use crate::iceberg::metadata::PREVIOUS_VERSIONS_MAX;
use crate::position::Advance;

/// The mode of a table, and whether it has a catalog.
const TABLES: [(Mode, bool); 3] = [(Mode::Append, true), (Mode::Append, false), (Mode::Upsert, true)];

fn table_with(mode: Mode, has_catalog: bool, commits: usize) -> (Arc<World>, Writer) {
    let world = World::new(mode, has_catalog, 0);
    let mut writer = Writer::new(&world, None);
    for _ in 0..commits {
        writer.append_one().unwrap();
    }
    (world, writer)
}

fn at_each_step(table: (Mode, bool), interfere: &dyn Fn(&Arc<World>, &mut Process)) {
    before_each_request(Server::Store, table, interfere);
}

/// Interferes with a writer that commits with a new column, expires, merges and deletes.
fn before_each_request(
    server: Server,
    (mode, has_catalog): (Mode, bool),
    interfere: &dyn Fn(&Arc<World>, &mut Process),
) {
    let (start, mut writer) = table_with(mode, has_catalog, 0);
    for changes in [[(0, false)], [(2, false)]] {
        start.get().produce_keys(&changes, false);
        finish(writer.catch_up()).unwrap();
    }
    start.get().produce_keys(&[(0, false)], false);
    start.get().now_ms += 4 * DAY_MS;
    let (trial, mut servers) = (start.fork(), Vec::new());
    let mut writer = sync(&trial);
    while !advance(&mut writer) {
        servers.push(trial.get().addressed);
    }
    assert!(servers.contains(&server) && trial.get().current().unwrap().data.len() < 3);
    assert!(start.get().files.keys().any(|url| !trial.get().files.contains_key(url)));
    for last in (0..servers.len()).filter(|step| servers[*step] == server) {
        let world = start.fork();
        let mut writer = sync(&world);
        assert!((0..=last).all(|_| !advance(&mut writer)));
        interfere(&world, &mut writer);
        finish(writer);
        heal(&world);
    }
}

fn run_all(world: &World, operations: &[Operation]) {
    operations.iter().for_each(|operation| world.get().run(*operation));
}

#[test]
fn a_kill_at_any_step() {
    for table in TABLES {
        at_each_step(table, &|_, writer| *writer = Box::pin(async {}));
    }
}

#[test]
fn a_failed_lost_or_late_request_at_any_step() {
    for fault in FAULTS {
        for table in TABLES {
            at_each_step(table, &|world, _| world.get().next_fault = Some(fault));
        }
    }
}

#[test]
fn a_second_writer_at_any_step() {
    for table in TABLES {
        at_each_step(table, &|world, _| finish(sync(world)));
    }
}

#[test]
fn a_writer_frozen_for_days_at_any_step() {
    for operations in [&[][..], &[DeleteAnyRow]] {
        at_each_step((Mode::Append, true), &|world, _| {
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
    let (world, mut other) = table_with(Mode::Append, false, 1);
    world.get().produce(1, false);
    let mut writer = frozen_before_its_commit(&world);
    for _ in 0..PREVIOUS_VERSIONS_MAX + 2 {
        other.append_one().unwrap();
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
    let (world, _) = table_with(Mode::Append, false, 1);
    world.get().produce(1, false);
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
        at_each_step((Mode::Append, true), &|world, _| run_all(world, operations));
    }
}

#[test]
fn another_engine_at_any_step_of_an_upsert() {
    for operations in [&[DeleteAnyRow][..], &[Compact, Expire], &[RollBack]] {
        at_each_step((Mode::Upsert, true), &|world, _| run_all(world, operations));
    }
}

#[test]
fn a_truncation_or_a_failed_fetch_at_any_step() {
    for event in [Event::Truncation, Event::FailedRequest] {
        before_each_request(Server::Broker, (Mode::Append, true), &|world, _| {
            world.get().happen(event);
            world.get().produce_keys(&[(0, false); 4], false);
        });
    }
}

#[test]
fn a_lost_commit_is_rolled_back_and_expired() {
    // The files can also disappear after the writer has checked that they exist.
    for steps_before_expiry in 0..8 {
        let (world, _) = table_with(Mode::Append, true, 1);
        world.get().produce(1, false);
        let mut writer = frozen_before_its_commit(&world);
        world.get().next_fault = Some(Fault::Lost);
        advance(&mut writer);
        run_all(&world, &[RollBack]);
        assert!((0..steps_before_expiry).all(|_| !advance(&mut writer)));
        run_all(&world, &[Expire]);
        finish(writer);
        heal(&world);
    }
}

#[test]
fn planted_bugs_are_detected() {
    let cases: [(Bug, fn()); 16] = [
        (Bug::IgnoredRollback, retyping::another_engine_at_any_step),
        (Bug::DeletedRowsRetyped, retyping::another_engine_at_any_step),
        (Bug::IgnoredPosition, || seeds::search(Mode::Append)),
        (Bug::TrustedProperty, || seeds::search(Mode::Append)),
        (Bug::RemovedFilesMerged, || seeds::search(Mode::Append)),
        (Bug::OnlyCurrentFilesKept, || seeds::search(Mode::Append)),
        (Bug::IgnoredTruncation, a_truncation_or_a_failed_fetch_at_any_step),
        (Bug::IgnoredSnapshot, || seeds::search(Mode::Upsert)),
        (Bug::StaleIndex, || seeds::search(Mode::Upsert)),
        (Bug::UnorderedPartitions, || seeds::search(Mode::Upsert)),
        (Bug::IgnoredTombstoneExpiry, pauses::an_expired_tombstone_pauses_an_upsert_table),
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
            let text = panic.downcast_ref::<String>().map(String::as_str);
            text.or(panic.downcast_ref::<&str>().copied()).is_some_and(|text| text.contains("violation"))
        })
    });
    assert_eq!(Vec::from_iter(missed.map(|(bug, _)| bug)), []);
}

/// Produces one record and commits its row, in a fraction of the time that the writer needs. Returns
/// the size of the file.
fn append_cheaply(world: &World, table: &mut Table) -> usize {
    world.get().produce_keys(&[(0, false)], false);
    let (base, record) = (table.state(), world.get().topic.records.last().unwrap().clone());
    let mut position = base.position.clone().unwrap();
    position.advance(0, Advance { next_offset: record.offset + 1, ..Advance::default() });
    let file = files::write_row(base.columns.schema(), record.offset, (record.timestamp_ms / DAY_MS) as i32);
    let files = vec![finish(table.write(&file)).unwrap()];
    finish(table.commit(&Append { base, files, position, columns: None })).unwrap();
    file.bytes.len()
}

#[test]
fn ten_thousand_commits_stay_bounded() {
    // These records create all columns.
    let (world, writer) = table_with(Mode::Append, true, 30);
    let (mut table, oracle) = (writer.table(), world.get().oracle.take());
    let (mut costs, mut appended_bytes, mut merged_bytes) = (Vec::new(), 0, 0);
    for commit in 31..=10_000 {
        world.get().now_ms += DAY_MS / 24;
        appended_bytes += append_cheaply(&world, &mut table);
        if commit % 10 == 0 {
            let before = table.state.last_sequence_number;
            while finish(table.maintain()).unwrap() {}
            for snapshot in world.get().table().snapshots.iter().filter(|it| it.sequence_number > before) {
                merged_bytes +=
                    snapshot.summary()["added-files-size"].as_str().map_or(0, |it| it.parse().unwrap());
            }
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
    // The oracle would compare a merge with its parent, which it has not seen.
    append_cheaply(&world, &mut table);
    let mut contents = world.get();
    assert!((1..2 * appended_bytes).contains(&merged_bytes), "{merged_bytes} of {appended_bytes} bytes");
    println!(
        "first {:?}, last {:?}, {merged_bytes} of {appended_bytes} bytes rewritten",
        costs[0], costs[99]
    );
    contents.oracle = oracle;
    contents.check();
    assert_eq!(contents.current().unwrap().rows.len(), 10_001);
}

#[test]
fn an_upsert_table_stays_bounded() {
    let (world, mut writer) = table_with(Mode::Upsert, true, 0);
    for commit in 1..=120 {
        // Each file keeps some rows for a long time.
        let changes =
            [(2 * commit, false), (2 * world.below(commit), commit % 4 == 0), (1000 + 2 * commit, false)];
        world.get().produce_keys(&changes, false);
        finish(writer.catch_up()).unwrap();
        if commit % 10 == 0 {
            finish(maintain(writer.table())).unwrap();
            world.get().check_rewritten();
        }
    }
}
