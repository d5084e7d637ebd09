//! Topics that no longer continue from their table's position.

use ottla_integration_tests::cli::{Mirror, standby_health};

use super::*;

/// Repeats the command with the id that `message` offers.
pub(super) fn accepting(message: &str) -> String {
    format!("sync t --once --accept {}", &message.split_once("--accept ").expect(message).1[..8])
}

/// Expects `command` to pause the table, and returns the command that resumes it.
#[track_caller]
pub(super) fn expect_pause(lake: &Lake, command: &str, part: &str) -> String {
    let message = lake.table(command, 1)["error"].to_string();
    assert!(message.contains(part), "{message}");
    accepting(&message)
}

#[test]
fn recreated_topic_pauses_a_running_and_a_new_writer() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    let recreate = |lines| {
        lake.ottla("topic delete t");
        lake.ottla("topic create t");
        lake.produce("t", lines);
    };
    lake.ottla("topic create t -p 2");
    lake.produce("t -p 0", "a\nb\n");
    lake.produce("t -p 1", "c\n");
    let writer = lake.follow("t", "100ms");
    writer.await_rows(3);
    recreate("d\ne\nf\ng\n");
    let accept = accepting(&writer.await_problem("recreated"));
    assert_eq!(fields(&lake.table("status t", 1), "state rows lag"), json!(["paused", 3, null]));
    lake.table(&accept, 0);
    writer.next("resumed");
    drop(writer);
    lake.assert_exact("t", 4, 3);

    recreate("h\n");
    lake.table(&expect_pause(&lake, &accept, "recreated"), 0);
    lake.assert_exact("t", 1, 7);
}

#[test]
fn consent_to_a_gap_applies_once() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\nb\n");
    lake.ottla("topic purge t --before 1");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 1);
    lake.produce("t", "c\nd\ne\n");
    lake.ottla("topic purge t --before 4");
    let accept = expect_pause(&lake, "sync t --once", "offsets 2 to 3 of t-0");
    assert_eq!(expect_pause(&lake, "verify t", "offsets 2 to 3 of t-0"), accept);
    assert_eq!(lake.table(&accept, 0)["rows"], 1);
    lake.assert_exact("t", 1, 1);
    assert_eq!(lake.table("status t", 0)["skipped_offsets"], 2);

    lake.ottla("topic alter t -p 2");
    lake.produce("t -p 1", "f\ng\n");
    lake.ottla("topic purge t -p 1");
    expect_pause(&lake, &accept, "offsets 0 to 1 of t-1");
}

#[test]
fn restored_topic_continues_on_request_when_it_is_complete() {
    let (old, new) = (options().start(), options().start());
    let mut lake = Lake::new(&old);
    let backup = format!("{}/backup", lake.directory.path().display());
    lake.ottla("topic create t");
    lake.produce("t", &format!("{}\nb\n", "a".repeat(100_000)));
    lake.table("sync t --once", 0);
    lake.produce("t", "c\n");
    said_with(&old, &["backup", &backup], b"");

    lake.bootstrap = new.bootstrap();
    let mut restore = spawn(&new, &["restore", &backup, "--rate", "10B"]);
    wait_until(TIMEOUT, "the restore to begin", || (standby_health(&new)["incomplete"] == 1).then_some(()));
    interrupt(restore.id());
    end_of(&mut restore);
    assert!(
        lake.table("sync t --once --table fresh", 1)["error"].to_string().contains("topic is incomplete")
    );
    said_with(&new, &["restore", &backup], b"");
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "last rows match"), 0)["rows"], 1);
    lake.assert_exact("t", 3, 0);
    new_leader_keeps_the_position(new, &lake);
}

/// The position has the leader epoch of a batch from another cluster.
fn new_leader_keeps_the_position(mut broker: Broker, lake: &Lake) {
    broker.restart();
    lake.produce("t", "d\n");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 1);
}

#[test]
fn standby_that_is_behind_is_accepted_only_after_its_promotion() {
    let (primary, standby) = (options().start(), options().start());
    let mut lake = Lake::new(&primary);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    lake.table("sync t --once", 0);
    let mirror = Mirror::start(&primary, &standby, &[]);
    wait_until(TIMEOUT, "the mirror's first round", || {
        text(&run(&standby, &lake.arguments("status t")).stdout).contains("last rows match").then_some(())
    });
    drop(mirror);
    lake.produce("t", "b\n");
    lake.table("sync t --once", 0);

    lake.bootstrap = standby.bootstrap();
    let accept = expect_pause(&lake, "sync t --once", "offset 1 of t-0");
    assert!(lake.table(&accept, 1)["error"].to_string().contains("has not reached offset 1"));
    lake.ottla("migrate --promote --yes");
    lake.produce("t", "c\nd\n");
    assert_eq!(lake.table(&accept, 0)["rows"], 2);
    lake.assert_exact("t", 3, 1);
}

#[test]
fn migrated_topic_continues_on_request() {
    let (old, new) = (options().start(), options().start());
    let mut lake = Lake::new(&old);
    lake.ottla("topic create t");
    lake.produce("t --transaction", "a\nb\n");
    lake.table("sync t --once", 0);
    lake.produce("t", "c\n");
    lake.bootstrap = new.bootstrap();
    lake.ottla(&format!("migrate --from {} --finish", old.bootstrap()));
    assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "last rows match"), 0)["rows"], 1);
    lake.assert_exact("t", 3, 0);
}

#[test]
fn consent_waits_for_a_transaction_whose_records_may_have_rows() {
    let broker = options().start();
    let (lake, arguments) = (Lake::new(&broker), "t --timestamp 1700000000000");
    lake.ottla("topic create t -c retention.ms=-1");
    lake.produce(arguments, "a\n");
    lake.table("sync t --once", 0);
    lake.ottla("topic delete t");
    lake.ottla("topic create t -c retention.ms=-1");
    let mut open = spawn(&broker, &words(&format!("produce {arguments} --verbose --transaction")));
    open.stdin.as_mut().expect("piped").write_all(b"a\n").expect("it reads");
    let offsets = lines_of(open.stdout.take());
    offsets.recv_timeout(TIMEOUT).in_time("the record's offset");
    let accept = expect_pause(&lake, "sync t --once", "recreated");
    assert!(lake.table(&accept, 1)["error"].to_string().contains("a transaction is open"));
    drop(open.stdin.take());
    assert_eq!(end_of(&mut open), Some(0));
    wait_until(TIMEOUT, "the commit marker", || {
        run(&broker, &lake.arguments(&accept)).status.success().then_some(())
    });
    lake.assert_exact("t", 1, 0);
}

/// Creates the topic with records that are the same each time, as a restore does.
fn load(lake: &Lake, lines: &str) {
    lake.ottla("topic create t -c retention.ms=-1");
    lake.produce("t --timestamp 1700000000000", lines);
}

#[test]
fn rows_from_before_an_earlier_break_are_not_added_again() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    load(&lake, "a\nb\nc\n");
    lake.table("sync t --once", 0);
    for lines in ["other\n", "a\nb\nc\nd\n"] {
        lake.ottla("topic delete t");
        load(&lake, lines);
        assert_eq!(lake.table(&expect_pause(&lake, "sync t --once", "recreated"), 0)["rows"], 1);
    }
    lake.assert_exact("t", 4, 1);
}

#[test]
fn records_are_recognized_after_the_schema_file_has_changed() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    let with_field = |name: &str| {
        let file = lake.directory.path().join(format!("{name}.json"));
        let schema = json!({"type": "object", "properties": {name: {"type": "integer"}}});
        std::fs::write(&file, schema.to_string()).expect("a file");
        format!("sync t --once --schema-file {}", file.display())
    };
    // The rows have the value as text, in `kafka_raw`, and only in a typed column.
    let lines = ["{\"b\":1}\n", "{\"a\":2,\"b\":2}\n", "{\"a\":3}\n"];
    load(&lake, lines[0]);
    lake.table("sync t --once", 0);
    lake.produce("t --timestamp 1700000000000", &lines[1..].concat());
    let accept = expect_pause(&lake, &with_field("a"), "without a schema in column value");
    lake.table(&(with_field("a") + accept.trim_start_matches("sync t --once")), 0);
    // The third record returns unchanged, and then twice with another value. The first answer remains in the
    // command, and must not apply to the second incident.
    // The file declares no field of that record.
    let mut command = with_field("b") + " --accept unknown-schemas";
    for (answer, rows) in [(None, 0), (Some("same"), 0), (Some("new"), 1)] {
        lake.ottla("topic delete t");
        lake.ottla("topic create t -c retention.ms=-1");
        lake.table(&expect_pause(&lake, "sync t --once", "recreated"), 0);
        let last = if answer.is_some() { "{\"a\":4}\n" } else { lines[2] };
        lake.produce("t --timestamp 1700000000000", &[lines[0], lines[1], last].concat());
        if let Some(answer) = answer {
            let accept = expect_pause(&lake, &command, "offset 2 of t-0 has the key");
            command += &format!("{}-{answer}", accept.trim_start_matches("sync t --once"));
        }
        assert_eq!(lake.table(&command, 0)["rows"], rows);
    }
    assert_eq!(lake.table("status t", 0)["rows"], 4);
}

#[test]
fn an_answer_about_changed_values_applies_to_one_table() {
    let broker = options().start();
    let lakes = [Lake::new(&broker), Lake::new(&broker)];
    let envelope = |n: i32| json!({"schema": {"type": "int32"}, "payload": n}).to_string();
    load(&lakes[0], &envelope(1));
    for lake in &lakes {
        lake.table("sync t --once", 0);
    }
    lakes[0].ottla("topic delete t");
    load(&lakes[0], &envelope(2));
    let [first, second] = lakes.each_ref().map(|lake| {
        expect_pause(lake, &expect_pause(lake, "sync t --once", "recreated"), "has the key") + "-new"
    });
    expect_pause(&lakes[1], &first, "has the key");
    assert_eq!(lakes[1].table(&second, 0)["rows"], 1);
    lakes[1].assert_exact("t", 1, 1);
}

/// In the deep tier, there are more rows than the writer loads at a time.
#[test]
fn only_changed_records_of_a_large_reloaded_topic_are_added() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    let create = || lake.ottla("topic create t -p 2 -c retention.ms=-1");
    let thousands = ottla_test_support::by_tier([2, 1], [120, 15]);
    let fill = |changed: &str| {
        for (partition, thousands) in thousands.into_iter().enumerate() {
            let lines = format!("{changed}\n{}", "same\n".repeat(999)).repeat(thousands);
            lake.produce(&format!("t -p {partition} --timestamp 1700000000000"), &lines);
        }
    };
    create();
    fill("old");
    lake.table("sync t --once", 0);
    lake.ottla("topic delete t");
    create();
    lake.table(&expect_pause(&lake, "sync t --once", "recreated"), 0);
    fill("new");
    assert_eq!(lake.table("sync t --once", 0)["rows"], thousands.iter().sum::<usize>());
}

#[test]
fn restored_records_are_recognized_behind_one_with_a_later_timestamp() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    let backup = format!("{}/backup", lake.directory.path().display());
    lake.ottla("topic create t -c retention.ms=-1");
    lake.produce("t", "purged\n");
    lake.produce("t --timestamp 1700000000000", "a\nb\n");
    said_with(&broker, &["backup", &backup, "--no-groups"], b"");
    lake.ottla("topic purge t --before 1 --yes");
    lake.table("sync t --once", 0);
    lake.ottla("topic delete t");
    lake.ottla("topic create t -c retention.ms=-1");
    lake.table(&expect_pause(&lake, "sync t --once", "recreated"), 0);
    said_with(&broker, &["restore", &backup, "-t", "t"], b"");
    assert!(said_with(&broker, &lake.arguments("sync t --once"), b"").contains("skipped 2 records"));
    lake.assert_exact("t", 3, 0);
}

#[test]
fn restore_into_an_accepted_empty_topic_adds_no_duplicates() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    let backup = format!("{}/backup", lake.directory.path().display());
    let recreate = || {
        lake.ottla("topic delete t");
        lake.ottla("topic create t");
        lake.table(&expect_pause(&lake, "sync t --once", "recreated"), 0);
    };
    lake.ottla("topic create t");
    lake.produce("t", "a\nb\n");
    lake.table("sync t --once", 0);
    lake.produce("t", "c\n");
    said_with(&broker, &["backup", &backup, "--no-groups"], b"");
    recreate();
    said_with(&broker, &["restore", &backup, "-t", "t"], b"");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 1);
    lake.assert_exact("t", 3, 0);

    recreate();
    lake.produce("t", "d\n");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 1);
}

#[test]
fn records_that_cannot_be_added_are_named() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    load(&lake, "a\nb\nc\n");
    lake.ottla("topic purge t --before 2");
    lake.table("sync t --once", 0);
    lake.ottla("topic delete t");
    load(&lake, "a\nb\nc\n");
    let accept = expect_pause(&lake, &expect_pause(&lake, "sync t --once", "restored"), "2 earlier records");
    lake.table(&format!("{accept}-partial"), 0);
    assert!(
        lake.table("verify t", 0)["notes"].to_string().contains("2 offsets before the table's first row")
    );

    lake.ottla("topic delete t");
    load(&lake, "d\ne\n");
    lake.ottla("topic purge t --before 1");
    expect_pause(&lake, "sync t --once", "records before offset 1 were deleted");
}

#[test]
fn differing_records_before_a_matching_one_need_further_consent() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    load(&lake, "a\nb\nc\n");
    lake.table("sync t --once", 0);
    let mut accept = String::new();
    for lines in ["corrected\nb\ncorrected\n", "a\ncorrected\nc\nd\n"] {
        lake.ottla("topic delete t");
        load(&lake, lines);
        accept = expect_pause(&lake, &expect_pause(&lake, "sync t --once", "recreated"), "1 earlier record");
    }
    assert_eq!(lake.table(&format!("{accept}-partial"), 0)["rows"], 1);
    assert_eq!(fields(&lake.table("verify t", 1), "matched altered duplicate"), json!([3, 1, 0]));
}

#[test]
fn records_older_than_the_table_may_expire_before_the_first_row() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    // Without a registry, a schema id pauses both tables before their first row.
    lake.produce("t", "\0\0\0\0\x01a\nb\n");
    for command in ["sync t --once", "sync t --once --table late"] {
        assert_eq!(lake.table(command, 1)["rows"], 0);
    }
    lake.produce("t", "c\n");
    lake.ottla("topic purge t --before 1");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 2);
    lake.assert_exact("t", 2, 0);
    lake.ottla("topic purge t --before 3");
    expect_pause(&lake, "sync t --once --table late", "offsets 2 to 2 of t-0");
}
