//! Consumers that run during a restore.

use ottla_integration_tests::cli::{end_of, interrupt, lines_of, spawn, standby_health};
use ottla_test_support::InTime as _;

use super::*;

fn broker() -> Broker {
    BrokerOptions::default()
        .set("group.initial.rebalance.delay.ms", 0)
        .set("offsets.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("group.share.min.heartbeat.interval.ms", 100)
        .set("group.share.heartbeat.interval.ms", 100)
        .start()
}

/// Backs up the topic `t` with three records, of which the groups have read one.
fn back_up(place: &str) -> Broker {
    let source = broker();
    said(&source, &["topic", "create", "t"]);
    said_with(&source, &["produce", "t"], format!("{}\nb\nc\n", "a".repeat(100_000)).as_bytes());
    for group in [&["classic"][..], &["modern"], &["queue", "--share"]] {
        said(&source, &[&["group", "reset", "-t", "t", "--to", "1"][..], group].concat());
    }
    said(&source, &["backup", place]);
    source
}

fn interrupt_restore(target: &Broker, place: &str) {
    let mut restore = spawn(target, &["restore", place, "--rate", "10B"]);
    wait_until(TIMEOUT, "the claim", || {
        (standby_health(target)["pending_offsets"] == json!(["t"])).then_some(())
    });
    interrupt(restore.id());
    end_of(&mut restore);
}

fn is_waiting(target: &Broker, group: &str) -> bool {
    text(&run(target, &["group", "why", group, "-o", "json"]).stdout).contains("offsets-pending")
}

fn await_stable_groups(target: &Broker, count: usize) {
    wait_until(TIMEOUT, "the members", || {
        let groups = rows(target, &["group", "list"]);
        (groups.iter().filter(|row| row["state"] == "Stable").count() == count).then_some(())
    });
}

#[test]
fn groups_wait_until_an_interrupted_restore_is_finished() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (place, target) = (work.path().to_str().expect("a path"), broker());
    let source = back_up(place);
    interrupt_restore(&target, place);
    let plan = run(&target, &["migrate", "--from", &source.bootstrap(), "--follow", "--dry-run"]);
    assert!(text(&plan.stderr).contains("a mirror ends that wait"), "{plan:?}");
    assert!(told(&target, &["health"], 0).contains("wait for their committed offsets in t "));
    assert_eq!(["classic", "unrelated"].map(|group| is_waiting(&target, group)), [true, false]);

    let mut consumers =
        [&["-g", "classic"][..], &["-g", "modern", "--group-protocol", "consumer"], &["--share", "queue"]]
            .map(|group| {
                spawn(&target, &[&["consume", "t", "-n", "1", "--format", "{offset}"][..], group].concat())
            });
    await_stable_groups(&target, 3);
    let remarks = consumers.each_mut().map(|consumer| lines_of(consumer.stderr.take()));
    for lines in &remarks {
        wait_until(TIMEOUT, "the note", || {
            lines.try_iter().find(|it| it.contains("waits for its offsets in topic t"))
        });
    }
    wait_until(TIMEOUT, "the reason among the recent errors", || {
        let errors = rows(&target, &["errors", "--group", "classic"]);
        errors.into_iter().find(|row| row["reason"].to_string().contains("until a restore or a migration"))
    });
    let refusal = told(&target, &["migrate", "--from", &source.bootstrap(), "--follow"], 5);
    assert!(refusal.contains("(group classic in topic t, group modern in"), "{refusal}");
    let refusal = told(&target, &["restore", place, "--group", "classic"], 5);
    assert!(refusal.contains("(group modern in topic t, group queue in topic t)"), "{refusal}");
    let notes = told(&target, &["restore", place], 0);
    assert!(!notes.contains("note: group"), "{notes}");
    for (mut consumer, remarks) in consumers.into_iter().zip(remarks) {
        assert_eq!(lines_of(consumer.stdout.take()).recv_timeout(TIMEOUT).in_time("a record"), "1");
        let (code, remarks) = (end_of(&mut consumer), Vec::from_iter(remarks).join("\n"));
        // The share group can get its record just before the topic is opened. That begins a leader epoch, which releases all locks.
        let has_lost_lock = remarks.contains("may be delivered again: t-0: INVALID_RECORD_STATE");
        assert_eq!(code, Some(if has_lost_lock { 5 } else { 0 }), "{remarks}");
    }
    assert_eq!(standby_health(&target), Value::Null);
    assert_eq!(rows(&target, &["errors", "--api", "AppendBatches"]), [Value::Null; 0]);

    said(&target, &["topic", "delete", "t", "--yes"]);
    interrupt_restore(&target, place);
    said(&target, &["migrate", "--promote", "--topic", "t", "--yes"]);
    assert!(!is_waiting(&target, "classic"));
}

#[test]
fn groups_that_use_a_recreated_topic_are_named() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (place, target) = (work.path().to_str().expect("a path"), broker());
    back_up(place);
    said(&target, &["topic", "create", "t"]);
    said(&target, &["group", "reset", "modern", "-t", "t", "--to", "0"]);
    let mut consumer = spawn(&target, &["consume", "t", "-g", "classic", "-n", "1", "--format", "{offset}"]);
    let _records = lines_of(consumer.stdout.take());
    await_stable_groups(&target, 1);
    for arguments in [&["restore", place, "--dry-run"][..], &["restore", place]] {
        let notes = told(&target, arguments, 1);
        for words in ["group classic: its consumers are", "group modern: it has committed", "set t-0 to 1"] {
            assert!(notes.contains(words) && !notes.contains("group queue"), "{notes}");
        }
    }
    assert_eq!(end_of(&mut consumer), Some(0));
}

#[test]
fn groups_that_an_earlier_restore_left_out_are_named() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (place, target) = (work.path().to_str().expect("a path"), broker());
    back_up(place);
    interrupt_restore(&target, place);
    let notes = told(&target, &["restore", place, "--group", "classic"], 0);
    assert!(notes.contains("groups that it does not select"), "{notes}");
    let notes = told(&target, &["restore", place], 1);
    for words in ["group modern: its offsets were not found", "group queue: its offsets", "set t-0 to 1"] {
        assert!(notes.contains(words) && !notes.contains("group classic"), "{notes}");
    }
}

#[test]
fn a_half_restored_topic_is_named_by_a_backup_and_refused_by_a_migration() {
    let work = [(); 2].map(|()| tempfile::tempdir_in(work_directory()).expect("a directory"));
    let [place, second] = work.each_ref().map(|it| it.path().to_str().expect("a path"));
    let (other, target) = (back_up(place), broker());
    let mut restore = spawn(&target, &["restore", place, "--rate", "10B", "--no-groups"]);
    wait_until(TIMEOUT, "the claim", || (!standby_health(&target).is_null()).then_some(()));
    interrupt(restore.id());
    end_of(&mut restore);
    let refusal = told(&other, &["migrate", "--from", &target.bootstrap()], 5);
    assert!(refusal.contains("these topics are incomplete: t."), "{refusal}");
    assert!(told(&target, &["backup", second], 1).contains("its copy of topic t may lack"));
    told(&target, &["restore", place], 0);
    told(&target, &["backup", second], 0);
}

#[test]
fn a_resync_and_a_failback_are_refused_while_consumers_wait() {
    let work = [(); 2].map(|()| tempfile::tempdir_in(work_directory()).expect("a directory"));
    let [place, saved] = work.each_ref().map(|it| it.path().to_str().expect("a path"));
    let (source, sibling, target) = (back_up(place), broker(), broker());
    told(&sibling, &["restore", place], 0);
    interrupt_restore(&target, place);
    let mut consumer = spawn(&target, &["consume", "t", "-n", "1", "-g", "classic"]);
    let _records = lines_of(consumer.stdout.take());
    await_stable_groups(&target, 1);
    said(&source, &["topic", "delete", "t", "--yes"]);
    said(&source, &["topic", "create", "t"]);
    for (from, action) in [
        (&source, &["--resync", "t", "--save-to", saved][..]),
        (&sibling, &["--failback", saved, "--finish"][..]),
    ] {
        let from = from.bootstrap();
        let refusal = told(&target, &[&["migrate", "--from", &from, "--yes"][..], action].concat(), 5);
        assert!(refusal.contains("(group classic in topic t)"), "{refusal}");
        assert!(is_waiting(&target, "classic"));
    }
    told(&target, &["restore", place], 0);
    assert_eq!(end_of(&mut consumer), Some(0));
}
