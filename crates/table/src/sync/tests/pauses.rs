//! Changes by others that pause a table, and their remedies.

use super::engine::Operation::*;
use super::process::{Writer, finish, heal, open};
use super::topic::{Event, TOMBSTONE_RETENTION_MS};
use super::world::{Contents, Mode, World};
use super::{run_all, table_with};
use crate::catalog::TableError;
use crate::commit::{DAY_MS, Recovery};
use crate::position::Position;

#[track_caller]
fn assert_paused<T>(result: Result<T, TableError>, words: &str) {
    let error = result.err().unwrap();
    assert!(matches!(error, TableError::Paused { .. }) && error.to_string().contains(words), "{error:?}");
}

#[test]
fn a_dropped_or_altered_table_pauses_until_it_is_restored() {
    let check = |change: fn(&mut Contents), words| {
        let (world, mut writer) = table_with(Mode::Append, true, 1);
        let original = world.get().metadata.clone();
        change(&mut world.get());
        assert_paused(writer.append_one(), words);
        world.get().metadata = original;
        writer.append_one().unwrap();
        assert_eq!(world.get().current().unwrap().rows.len(), 3);
    };
    check(|it| it.metadata = None, "dropped or renamed");
    check(|it| it.table().table_uuid.push('0'), "replaced by another");
    check(|it| it.table().format_version = 3, "format version 3");
    check(|it| it.table().default_spec_id = 1, "day(kafka_timestamp)");
}

#[test]
fn a_table_of_another_topic_or_program_is_refused() {
    let (world, _) = table_with(Mode::Append, true, 1);
    world.get().table().properties.insert("ottla.topic".to_owned(), "payments".to_owned());
    assert_paused(finish(open(&world, None)), "belongs to topic payments");
    world.get().table().properties.clear();
    assert_paused(finish(open(&world, None)), "not created by Ottla");
}

#[test]
fn missing_last_rows_require_a_choice() {
    for (operation, recovery, rows) in [(RollBack, Recovery::Rows, 4), (DeleteLastRow, Recovery::Property, 3)]
    {
        let (world, _) = table_with(Mode::Append, true, 4);
        run_all(&world, &[operation, Compact, Expire]);
        assert_paused(finish(open(&world, None)), "expected offset 3, found offset 2");
        finish(open(&world, Some(recovery))).unwrap();
        finish(open(&world, None)).unwrap();
        heal(&world);
        assert_eq!(world.get().current().unwrap().rows.len(), rows);
    }
}

#[test]
fn a_check_of_the_position_does_not_wait_for_a_merge() {
    let (world, writer) = table_with(Mode::Append, true, 4);
    let mut table = writer.table();
    run_all(&world, &[Compact, Expire]);
    let merges = table.warehouse.merges.clone();
    let _merge = merges.try_acquire().unwrap();
    finish(table.refresh()).unwrap();
}

#[test]
fn a_merge_that_hangs_does_not_hold_up_the_next_one() {
    let warehouse = table_with(Mode::Append, true, 1).0.warehouse();
    finish(async {
        tokio::select! {
            biased;
            () = warehouse.merge(std::future::pending()) => unreachable!("it hangs"),
            () = warehouse.merge(async {}) => {}
        }
    });
}

#[test]
fn a_missing_manifest_is_found() {
    let (world, writer) = table_with(Mode::Append, true, 2);
    let table = writer.table();
    finish(table.check_manifests()).unwrap();
    let path = finish(table.manifests(&table.state)).unwrap().pop().unwrap().path;
    world.get().files.remove(&path);
    assert!(finish(table.check_manifests()).unwrap_err().to_string().contains(&path));
}

#[test]
fn a_cherry_picked_append_is_not_repeated() {
    let (world, _) = table_with(Mode::Append, true, 2);
    let summary = serde_json::value::RawValue::from_string(r#"{"source-snapshot-id":"7"}"#.to_owned());
    world.get().table().snapshots[1].summary = summary.ok();
    heal(&world);
}

#[test]
fn a_damaged_manifest_stops_all_deletions() {
    let (world, mut writer) = table_with(Mode::Append, true, 3);
    world.get().now_ms += 4 * DAY_MS;
    writer.append_one().unwrap();
    let mut table = writer.table();
    let path = finish(table.manifests(&table.state)).unwrap().pop().unwrap().path;
    world.get().put(&path, "Obj".into());
    let count = world.get().files.len();
    assert_paused(finish(table.maintain()), &path);
    world.get().now_ms += DAY_MS / 12;
    assert_paused(finish(table.maintain()), &path);
    assert_eq!(world.get().files.len(), count);
}

#[test]
fn a_truncated_manifest_list_stops_all_deletions() {
    let (world, writer) = table_with(Mode::Append, true, 1);
    let mut table = writer.table();
    world.get().now_ms += 4 * DAY_MS;
    let path = table.state.current.as_ref().unwrap().manifest_list.clone();
    let list = world.get().files[&path].0.clone();
    // The header ends with the same marker as the file.
    let header_bytes = list.windows(16).position(|marker| list.ends_with(marker)).unwrap() + 16;
    world.get().put(&path, list.slice(..header_bytes));
    let count = world.get().files.len();
    assert_paused(finish(table.maintain()), "truncated");
    assert_eq!(world.get().files.len(), count);
}

#[test]
fn an_idle_table_gets_no_new_snapshots() {
    let (world, writer) = table_with(Mode::Append, true, 3);
    let mut table = writer.table();
    let states = [(); 3].map(|()| {
        world.get().now_ms += 2 * DAY_MS;
        while finish(table.maintain()).unwrap() {}
        (table.state.last_sequence_number, table.state.snapshots)
    });
    assert_eq!(states, [(4, 2), (4, 1), (4, 1)]);
}

#[test]
fn the_stored_position_is_stable() {
    let text = concat!(
        r#"{"version":1,"cluster_id":"c","topic_id":"t","partitions":{"7":[1,9,2,8,5]},"reuses_offsets":true,"#,
        r#""notes":{"bad_rows":1,"initial_partitions":8,"initial_ends":{"6":3},"schema_source":4,"#,
        r#""skipped_offsets":2,"replaced":[[7,3,20]],"replaced_ms":{"7":100},"newest":{"7":[3,200]}}}"#,
    );
    let position = Position::decode(text).unwrap();
    assert_eq!((position.partitions()[&7].next_offset, position.partitions()[&7].last_row), (9, Some(8)));
    assert_eq!(position.encode(), text);
    assert_paused(Position::decode(&text.replacen('1', "2", 1)), "upgrade Ottla");
    assert_paused(Position::decode(&text.replace("[[7,3,20]]", "7")), "cannot be read");
}

#[test]
pub fn an_expired_tombstone_pauses_an_upsert_table() {
    let world = World::new(Mode::Upsert, true, 0);
    let mut writer = Writer::new(&world, None);
    world.get().produce_keys(&[(0, false), (1, false)], false);
    finish(writer.catch_up()).unwrap();
    world.get().produce_keys(&[(0, true), (1, false)], false);
    for _ in 0..2 {
        world.get().happen(Event::Compaction);
        world.get().now_ms += TOMBSTONE_RETENTION_MS;
    }
    assert_paused(finish(writer.catch_up()), "may have been a tombstone");
}
