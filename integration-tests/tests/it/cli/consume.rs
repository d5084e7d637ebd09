//! `ottla consume` when the output is not read to its end.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout};
use std::time::Instant;

use ottla_integration_tests::cli::{
    TIMEOUT, end_of, errors_of, interrupt, lines_of, quick_groups, rows, run, said, said_with, spawn, text,
};
use ottla_integration_tests::{Broker, repeat_until};
use ottla_test_support::InTime as _;

/// A command that prints a topic of 10,000 records, and is blocked by a full pipe. These are more records than it
/// prefetches.
fn stuck(broker: &Broker, how: &[&str]) -> (Child, BufReader<ChildStdout>) {
    said(broker, &["topic", "create", "t"]);
    let records: String = (0..10_000).map(|n| format!("{n:01000}\n")).collect();
    said_with(broker, &["produce", "t"], records.as_bytes());
    let mut child = spawn(broker, &[&["consume", "t"][..], how].concat());
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    output.read_line(&mut String::new()).expect("text");
    (child, output)
}

#[test]
fn an_interrupt_ends_it_at_a_full_pipe_and_only_what_was_read_is_committed() {
    let broker = quick_groups();
    let (mut child, output) = stuck(&broker, &["--group", "g"]);
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(0));
    let group = rows(&broker, &["group", "describe", "g"]);
    assert_eq!(group[0]["committed"], 1 + output.buffer().len() / 1001, "{group:?}");
}

/// A broker with ten records of two bytes each, and a share group `queue` that starts at the first.
fn ten_jobs() -> Broker {
    let broker = quick_groups();
    said_with(&broker, &["produce", "t"], b"0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n");
    let settings = ["share.auto.offset.reset=earliest", "ottla.share.retry.backoff.ms=0"];
    said(&broker, &[&["config", "set", "group", "queue"][..], &settings].concat());
    broker
}

#[test]
fn a_group_that_has_missed_deleted_records_reports_them_once() {
    let broker = ten_jobs();
    said(&broker, &["consume", "t", "--group", "g", "--count", "2"]);
    said(&broker, &["topic", "purge", "t", "--before", "5"]);
    let read = || run(&broker, &["consume", "t", "--group", "g", "--count", "1"]);
    let first = read();
    assert_eq!(first.status.code(), Some(1));
    assert!(text(&first.stderr).contains("t-0: offsets 2 to 4 were deleted"), "{first:?}");
    assert_eq!(read().status.code(), Some(0));
}

#[test]
fn records_that_are_unread_in_the_pipe_are_delivered_again() {
    let broker = ten_jobs();
    for how in [["--group", "g"], ["--share", "queue"]] {
        let consume = |count| [&["consume", "t", "--count", count][..], &how].concat();
        let mut child = spawn(&broker, &consume("10"));
        let mut output = child.stdout.take().expect("piped");
        output.read_exact(&mut [0; 7]).expect("three records and a half");
        interrupt(child.id());
        assert_eq!(end_of(&mut child), Some(130), "{how:?}");

        let mut child = spawn(&broker, &consume("7"));
        child.stdout.take().expect("piped").read_exact(&mut [0]).expect("half a record");
        assert_eq!(end_of(&mut child), Some(0), "{how:?}");
        assert_eq!(said(&broker, &consume("7")), "3\n4\n5\n6\n7\n8\n9\n", "{how:?}");
    }
}

#[test]
fn a_member_waits_for_a_slow_reader_and_commits_its_progress() {
    let broker = ten_jobs();
    let mut child = spawn(&broker, &["consume", "t", "--group", "g", "--count", "5"]);
    let mut output = child.stdout.take().expect("piped");
    output.read_exact(&mut [0; 4]).expect("two records");
    let committed = || rows(&broker, &["group", "describe", "g"])[0]["committed"].clone();
    repeat_until(TIMEOUT, "a commit", || (committed() == 2).then_some(()));
    output.read_exact(&mut [0; 6]).expect("three more");
    drop(output);
    assert_eq!((end_of(&mut child), committed()), (Some(0), 5.into()));
}

#[test]
fn a_reader_that_waits_for_the_exit_is_not_waited_for_forever() {
    let broker = ten_jobs();
    let children = [["--group", "g"], ["--share", "queue"]]
        .map(|how| spawn(&broker, &[&["consume", "t", "--count", "1"][..], &how].concat()));
    for mut child in children {
        assert_eq!(end_of(&mut child), Some(1));
        assert!(errors_of(&mut child).contains("nothing has read the output"));
    }
    assert_eq!(said(&broker, &["consume", "t", "--group", "g", "--count", "1"]), "0\n");
}

#[test]
fn a_second_interrupt_ends_it_in_the_middle_of_a_record_for_which_no_pipe_has_room() {
    let broker = Broker::start_default();
    let (mut child, _output) = stuck(&broker, &["--format", &"{value}".repeat(2000)]);
    interrupt(child.id());
    let errors = lines_of(child.stderr.take());
    let word = errors.recv_timeout(TIMEOUT).in_time("a word");
    assert!(word.contains("Ctrl-C again to exit immediately"), "{word}");
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(130));
}

#[test]
fn a_topic_that_is_created_again_is_not_waited_for_to_the_old_ones_end() {
    let broker = Broker::start_default();
    let (mut child, output) = stuck(&broker, &[]);
    said(&broker, &["topic", "delete", "t"]);
    said(&broker, &["topic", "create", "t"]);
    let _rest = lines_of(Some(output));
    assert_eq!(end_of(&mut child), Some(3));
    let errors = errors_of(&mut child);
    assert!(errors.contains("topic t was deleted and created again"), "{errors}");
}

#[test]
fn who_follows_ends_with_its_reader_though_nothing_comes() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n");
    for how in [&["--follow"][..], &["--group", "g"]] {
        let mut child = spawn(&broker, &[&["consume", "t"][..], how].concat());
        let mut output = BufReader::new(child.stdout.take().expect("piped"));
        output.read_line(&mut String::new()).expect("text");
        drop(output);
        assert_eq!(end_of(&mut child), Some(0), "{how:?}");
    }
}

#[test]
fn a_share_group_gets_again_only_what_was_not_written() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    said(
        &broker,
        &[
            "config",
            "set",
            "group",
            "g",
            "share.auto.offset.reset=earliest",
            "ottla.share.retry.backoff.ms=0",
        ],
    );
    said_with(&broker, &["produce", "t"], b"1\n2\n3\n");
    let share = |count| ["consume", "t", "--share", "g", "--count", count];
    let full = std::fs::File::create("/dev/full").expect("Linux has it");
    let mut child =
        ottla_integration_tests::cli::command(&broker, &share("1")).stdout(full).spawn().expect("built");
    assert_ne!(end_of(&mut child), Some(0));
    assert_eq!(said(&broker, &share("1")), "1\n");
    assert_eq!(said(&broker, &share("2")), "2\n3\n");
}

#[test]
fn a_group_continues_where_it_was_with_either_protocol() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n2\n3\n");
    for (protocol, line) in [("consumer", "1\n"), ("classic", "2\n"), ("consumer", "3\n")] {
        assert_eq!(
            said(&broker, &["consume", "t", "-g", "g", "--group-protocol", protocol, "-n", "1"]),
            line
        );
        assert_eq!(rows(&broker, &["group", "list", "--type", protocol]).len(), 1);
    }
}

#[test]
fn the_locks_of_records_that_wait_for_a_slow_reader_are_renewed() {
    let broker = Broker::start_default();
    said(&broker, &["config", "set", "group", "g", "share.auto.offset.reset=earliest"]);
    let (mut child, mut output) = stuck(&broker, &["--share", "g"]);
    let mut last_read = Instant::now();
    repeat_until(TIMEOUT, "a renewal", || {
        // Reads 50 kB per second, however long the request for the metrics takes.
        let pause = std::mem::replace(&mut last_read, Instant::now()).elapsed();
        output.read_exact(&mut vec![0; pause.as_micros() as usize / 20]).expect("more to read");
        let is_renewal = |line: &str| line.starts_with("ottla_share_renewed_locks") && !line.ends_with(" 0");
        broker.metrics().lines().any(is_renewal).then_some(())
    });
    drop(output);
    assert_eq!(end_of(&mut child), Some(0));
}
