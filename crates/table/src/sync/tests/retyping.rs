//! Rewrites of all files after a field's type has changed.

use std::sync::Arc;

use super::engine::Operation::*;
use super::process::{Process, Writer, advance, finish, heal, maintain, sync};
use super::world::{FAULTS, Mode, World};
use super::{TABLES, run_all};

/// Two commits, of which the second replaces a row of an upsert table, and an unread record with another type.
fn before_a_rewrite((mode, has_catalog): (Mode, bool)) -> (Arc<World>, Writer) {
    let world = World::new(mode, has_catalog, 0);
    world.get().topic.type_changes = Some([4, usize::MAX]);
    let mut writer = Writer::new(&world, None);
    for changes in [&[(0, false), (2, false), (4, false)][..], &[(0, false)]] {
        world.get().produce_keys(changes, false);
        finish(writer.catch_up()).unwrap();
    }
    world.get().produce_keys(&[(6, false)], false);
    (world, writer)
}

/// The steps end with the commit of the rewrite.
fn at_each_step(table: (Mode, bool), interfere: &dyn Fn(&Arc<World>, &mut Process)) {
    let (start, _) = before_a_rewrite(table);
    for steps in 1.. {
        let world = start.fork();
        let mut writer = sync(&world);
        assert!((0..steps).all(|_| !advance(&mut writer)));
        let is_rewritten = world.get().rewrites() > 0;
        interfere(&world, &mut writer);
        finish(writer);
        heal(&world);
        if is_rewritten {
            return;
        }
    }
}

#[test]
fn a_kill_or_a_second_writer_at_any_step() {
    for table in TABLES {
        at_each_step(table, &|_, writer| *writer = Box::pin(async {}));
        at_each_step(table, &|world, _| finish(sync(world)));
    }
}

#[test]
fn a_failed_lost_or_late_request_at_any_step() {
    for fault in FAULTS {
        at_each_step((Mode::Upsert, true), &|world, _| world.get().next_fault = Some(fault));
    }
}

#[test]
pub(super) fn another_engine_at_any_step() {
    for operations in [&[DeleteAnyRow][..], &[Compact, Expire], &[RollBack], &[AddColumn]] {
        at_each_step((Mode::Append, true), &|world, _| run_all(world, operations));
    }
}

#[test]
fn maintenance_keeps_the_values_of_files_that_a_rollback_has_restored() {
    for mode in [Mode::Append, Mode::Upsert] {
        let (world, mut writer) = before_a_rewrite((mode, true));
        finish(writer.catch_up()).unwrap();
        run_all(&world, &[RollBack, RollBack]);
        world.get().now_ms += 2 * crate::commit::DAY_MS;
        let mut table = writer.table();
        finish(table.refresh()).unwrap();
        finish(maintain(table)).unwrap();
        heal(&world);
    }
}

#[test]
fn a_large_table_is_rewritten_on_request() {
    let (world, _) = before_a_rewrite((Mode::Append, true));
    let mut contents = world.get();
    let snapshot = contents.table().snapshots.last_mut().unwrap();
    let mut summary = snapshot.summary();
    summary["total-files-size"] = (300 << 20).to_string().into();
    snapshot.summary = Some(serde_json::value::to_raw_value(&summary).unwrap());
    drop(contents);
    let error = finish(Writer::new(&world, None).catch_up()).unwrap_err().to_string();
    assert!(
        error.contains("column amount (long) need the type double") && error.contains("300 MiB"),
        "{error}"
    );
    assert_eq!(world.get().table().snapshots.len(), 2);
    world.get().user.accepted.push(error.rsplit(' ').next().unwrap().to_owned());
    heal(&world);
    assert_eq!(world.get().rewrites(), 1);
}
