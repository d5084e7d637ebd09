//! A broker's directory is replaced with a copy, so its logs change under the same topic ids and leader epochs.

use std::process::Command;

use super::continuity::expect_pause;
use super::*;

fn copy_disk(broker: &mut Broker, lake: &Lake, name: &str) -> PathBuf {
    let copy = lake.directory.path().join(name);
    broker.stop();
    assert!(Command::new("cp").arg("-a").arg(broker.directory()).arg(&copy).status().expect("cp").success());
    broker.start();
    copy
}

fn start_from(broker: &mut Broker, copy: &Path) {
    broker.kill();
    std::fs::remove_dir_all(broker.directory()).expect("the broker's directory");
    assert!(Command::new("mv").arg(copy).arg(broker.directory()).status().expect("mv").success());
    broker.start();
}

#[test]
fn truncation_is_detected_even_after_the_log_has_grown() {
    let mut broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\nb\n");
    let older = copy_disk(&mut broker, &lake, "older");
    lake.produce("t", "lost\nlost\n");
    let writer = lake.follow("t", "100ms");
    writer.await_rows(4);
    start_from(&mut broker, &older);
    writer.await_problem("truncated");
    drop(writer);

    lake.produce("t", "c\nd\ne\n");
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "offset 3 of t-0"), 0)["rows"], 3);
    lake.assert_exact("t", 5, 2);
}

#[test]
fn records_at_offsets_that_had_no_rows_are_added() {
    let mut broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -p 2");
    lake.produce("t -p 0", "a\n");
    lake.table("sync t --once", 0);
    let older = copy_disk(&mut broker, &lake, "older");
    let produce = |lines| (0..2).for_each(|partition| lake.produce(&format!("t -p {partition}"), lines));
    produce("purged\npurged\n");
    lake.ottla("topic purge t --yes");
    lake.table(&expect_pause(&lake, "sync t --once", "deleted before they were read"), 0);
    start_from(&mut broker, &older);
    produce("b\nc\nd\n");
    assert_eq!(lake.table("status t", 1)["lag"], 6);
    assert_eq!(lake.table("sync t --once", 0)["rows"], 6);
    lake.assert_exact("t", 7, 0);
}

#[test]
fn truncation_is_detected_after_compaction_has_removed_the_last_offset() {
    let mut broker = options().set("log.cleaner.backoff.ms", 20).start();
    let lake = Lake::new(&broker);
    lake.ottla(
        "topic create t -c cleanup.policy=compact -c segment.bytes=1MiB -c min.cleanable.dirty.ratio=0",
    );
    lake.produce("t --key a", "a\n");
    let older = copy_disk(&mut broker, &lake, "older");
    lake.produce("t --key b", "lost\nlost\n");
    lake.table("sync t --once", 0);
    start_from(&mut broker, &older);
    lake.produce("t --key c", "c\n");
    lake.table("sync t --once --table healthy", 0);
    lake.produce("t --key d", "compacted\n");
    lake.table("sync t --once --table healthy", 0);
    lake.produce("t --key d", &format!("{}\n", "x".repeat(600_000)).repeat(2));
    wait_until(TIMEOUT, "compaction", || {
        said_with(&broker, &words("consume t -n 3 --format {offset}"), b"").contains('3').then_some(())
    });
    assert_eq!(lake.table("sync t --once --table healthy", 0)["rows"], 2);
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "truncated"), 0)["rows"], 3);
    lake.assert_exact("t", 4, 2);
}

#[test]
fn records_that_return_with_the_newer_disk_are_not_added_again() {
    let mut broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -p 2");
    let older = copy_disk(&mut broker, &lake, "older");
    lake.produce("t -p 0", "a\nb\n");
    lake.produce("t -p 1", "c\nd\n");
    lake.table("sync t --once", 0);
    let newer = copy_disk(&mut broker, &lake, "newer");
    start_from(&mut broker, &older);
    lake.produce("t -p 1", "other\n");
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "truncated"), 0)["rows"], 1);
    start_from(&mut broker, &newer);
    let accept = expect_pause(&lake, "sync t --once", "offset 0 of t-1");
    assert_eq!(lake.table(&accept, 0)["rows"], 0);
    lake.assert_exact("t", 4, 1);
}

#[test]
fn records_that_return_are_recognized_without_the_record_of_the_last_row() {
    let mut broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let older = copy_disk(&mut broker, &lake, "older");
    lake.produce("t", "a\nb\nc\n");
    lake.table("sync t --once", 0);
    let newer = copy_disk(&mut broker, &lake, "newer");
    start_from(&mut broker, &older);
    lake.produce("t", "other\n");
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "truncated"), 0)["rows"], 1);
    start_from(&mut broker, &newer);
    lake.ottla("topic purge t --before 1 --yes");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 0);
    lake.assert_exact("t", 2, 2);
}

#[test]
fn records_that_return_after_several_disk_changes_and_a_gap_are_not_added_again() {
    let mut broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let empty = copy_disk(&mut broker, &lake, "empty");
    lake.produce("t", "a\nb\n");
    let older = copy_disk(&mut broker, &lake, "older");
    lake.produce("t", "c\nd\ne\nf\n");
    lake.table("sync t --once", 0);
    lake.produce("t", "unread\n");
    let newer = copy_disk(&mut broker, &lake, "newer");
    start_from(&mut broker, &empty);
    lake.table(&expect_pause(&lake, "sync t --once", "truncated"), 0);
    start_from(&mut broker, &older);
    lake.produce("t", "other\n");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 1);
    start_from(&mut broker, &newer);
    lake.ottla("topic purge t --before 4 --yes");
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "offsets 3 to 3"), 0)["rows"], 1);
    lake.assert_exact("t", 3, 5);
}

#[test]
fn a_running_writer_notices_that_a_schema_id_was_reused() {
    let mut broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let lake = Lake::new(&broker);
    let produce = |broker: &Broker, field: &str| {
        let schema = json!({"type": "record", "name": "R", "fields": [{"name": field, "type": "long"}]});
        said_with(broker, &words("schema register t-value -"), schema.to_string().as_bytes());
        lake.produce("t --schema t-value", &json!({field: 1}).to_string());
    };
    lake.ottla("topic create t");
    let older = copy_disk(&mut broker, &lake, "older");
    produce(&broker, "price");
    let writer = lake.follow("t", "100ms");
    writer.await_rows(1);
    start_from(&mut broker, &older);
    writer.await_problem("truncated");
    lake.table(&expect_pause(&lake, "sync t --once", "truncated"), 0);
    produce(&broker, "age");
    writer.await_rows(1);
    lake.assert_exact("t", 1, 1);

    // An application may still use the id of a schema that the registry has lost.
    lake.ottla("schema delete t-value --yes");
    lake.ottla("schema delete t-value --permanent --yes");
    lake.produce("t --exact", "\0\0\0\0\x01\x02");
    assert_eq!(fields(&writer.next("commit"), "rows bad_rows"), json!([1, 0]));
}
