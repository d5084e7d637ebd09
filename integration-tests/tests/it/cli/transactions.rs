//! `ottla produce --transaction` and `ottla transaction`, and what other commands make of transactions.

use std::io::Write;
use std::process::{Child, Output};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cli::{
    ClusterAddress, TIMEOUT, end_of, errors_of, interrupt, lines_of, partial_rows, rows, run, run_with, said,
    said_with, spawn, text,
};
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, wait_until};
use ottla_test_support::InTime as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const SEGMENT: &str = "00000000000000000000.log";
/// The bit of a batch's attributes.
const TRANSACTIONAL: i16 = 0x10;

/// A broker with the topic `t` of two partitions.
fn broker() -> Broker {
    let options = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0);
    let broker = options.set("transaction.state.log.num.partitions", 1).start();
    said(&broker, &["topic", "create", "t", "--partitions", "2"]);
    broker
}

/// A command that has written `open` to partition 0 of `t` in a transaction, and waits for more input.
fn open_transaction(broker: &impl ClusterAddress, id: &str, more: &[&str]) -> Child {
    let arguments = ["produce", "t", "-p", "0", "--verbose", "--transaction", "--transactional-id", id];
    let mut child = spawn(broker, &[&arguments, more].concat());
    child.stdin.as_mut().expect("piped").write_all(b"open\n").expect("it reads");
    lines_of(child.stdout.take()).recv_timeout(TIMEOUT).in_time("where the record went");
    child
}

/// Ends the input, and returns the exit code and the standard error output.
fn finish(mut child: Child) -> (Option<i32>, String) {
    drop(child.stdin.take());
    (end_of(&mut child), errors_of(&mut child))
}

fn transaction(broker: &impl ClusterAddress, id: &str) -> Value {
    rows(broker, &["transaction", "describe", id]).remove(0)
}

/// The committed values of `t` in alphabetical order, once no transaction is open.
fn settled(broker: &Broker) -> Vec<String> {
    let is_open = || !rows(broker, &["transaction", "list", "--open"]).is_empty();
    wait_until(TIMEOUT, "the end of all transactions", || (!is_open()).then_some(()));
    let mut values: Vec<String> = said(broker, &["consume", "t"]).lines().map(str::to_owned).collect();
    values.sort();
    values
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, words: &str) {
    let errors = text(&output.stderr);
    assert!(output.status.code() == Some(code) && errors.contains(words), "{}: {errors}", output.status);
}

#[test]
fn latest_ignores_open_and_aborted_transactions() {
    let broker = broker();
    said_with(&broker, &["produce", "t", "-p", "0", "--key-separator", "p"], b"opcommitted\n");
    // The separator splits `open` into the same key and another value.
    let mut child = open_transaction(&broker, "id", &["--key-separator", "p"]);
    let output = run(&broker, &["consume", "t", "--latest"]);
    assert_eq!(text(&output.stdout), "committed\n");
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), String::new()));
    interrupt(child.id());
    end_of(&mut child);
    settled(&broker);
    assert_eq!(said(&broker, &["consume", "t", "--latest"]), "committed\n");
}

#[test]
fn all_of_the_input_is_written_or_none() {
    let broker = broker();
    said(&broker, &["topic", "alter", "t", "--config", "max.message.bytes=1000"]);
    let produce = ["produce", "t", "--transaction", "--json", "--output", "json"];
    let line = |partition: i32, value: &str| format!("{}\n", json!({"partition": partition, "value": value}));
    let good = line(0, "a") + &line(1, "b");
    let failures = [
        ("not JSON\n".to_owned(), 2, "standard input, line 3: "),
        (line(2, "c"), 3, "the topic has 2 partitions"),
        (line(1, &"c".repeat(2000)), 5, "MESSAGE_TOO_LARGE"),
    ];
    for (bad, code, words) in failures {
        let output = run_with(&broker, &produce, format!("{good}{bad}{good}").as_bytes());
        assert_fails(&output, code, words);
        let row: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!((&row["sent"], &row["transaction"]), (&json!(0), &json!("aborted")));
    }
    // A directory cannot be read.
    let unreadable = run_with(&broker, &["produce", "t", "--transaction", "-", "."], b"c\n");
    assert_fails(&unreadable, 2, "nothing was written to t");
    assert_eq!(rows(&broker, &["transaction", "list", "--state", "ongoing"]), [] as [Value; 0]);

    let row: Value = serde_json::from_str(&said_with(&broker, &produce, good.as_bytes())).expect("JSON");
    assert_eq!((&row["sent"], &row["transaction"]), (&json!(2), &json!("committed")));
    assert_eq!(said(&broker, &["consume", "t"]).lines().count(), 2, "they are visible when the command ends");
    said(&broker, &["produce", "t", "--transaction"]);
    assert_eq!(settled(&broker), ["a", "b"]);
    assert_eq!(
        transaction(&broker, row["transactional_id"].as_str().expect("an id"))["state"],
        "CompleteCommit"
    );
}

#[test]
fn a_refused_record_ends_it_though_the_input_goes_on() {
    let broker = broker();
    said(&broker, &["topic", "alter", "t", "--config", "max.message.bytes=1000"]);
    let mut child = open_transaction(&broker, "id", &[]);
    writeln!(child.stdin.as_mut().expect("piped"), "{:2000}", "large").expect("it reads");
    assert_eq!(end_of(&mut child), Some(5));
    assert_eq!(settled(&broker), [] as [&str; 0]);
}

#[test]
fn options_that_contradict_a_transaction_are_refused() {
    let broker = broker();
    for (options, words) in [
        (&["--transaction", "--acks", "leader"][..], "--transaction requires --acks all"),
        (&["--transactional-id", "id"], "--transaction\n"),
        (&["--transaction-timeout", "1s"], "--transaction\n"),
        (&["--transaction", "--transactional-id", ""], "expected an id of 1 to 32767 bytes"),
        (&["--transaction", "--transaction-timeout", "0s"], "expected a duration from 1ms"),
    ] {
        assert_fails(&run_with(&broker, &[&["produce", "t"], options].concat(), b"a\n"), 2, words);
    }
    let long = run_with(&broker, &["produce", "t", "--transaction", "--transaction-timeout", "1d"], b"a\n");
    assert_fails(&long, 5, "INVALID_TRANSACTION_TIMEOUT");
    assert_eq!(said(&broker, &["consume", "t", "--uncommitted"]), "");
}

#[test]
fn a_signal_aborts_it_even_if_the_input_ends_with_it() {
    let broker = broker();
    for signal in [Signal::INT, Signal::TERM] {
        let child = open_transaction(&broker, "id", &[]);
        kill_process(Pid::from_child(&child), signal).expect("it runs");
        let (code, errors) = finish(child);
        assert!(code == Some(130) && errors.contains("nothing was written to t"), "{code:?}: {errors}");
        assert_ne!(transaction(&broker, "id")["state"], "Ongoing");
    }
    assert_eq!(settled(&broker), [] as [&str; 0]);
    assert_eq!(said(&broker, &["consume", "t", "--uncommitted"]), "open\nopen\n");
}

#[test]
fn input_that_takes_longer_than_the_timeout_is_not_written() {
    let broker = broker();
    let child = open_transaction(&broker, "id", &["--transaction-timeout", "3s"]);
    assert_eq!(settled(&broker), [] as [&str; 0]);
    let (code, errors) = finish(child);
    assert!(code == Some(5) && errors.contains("raise --transaction-timeout"), "{code:?}: {errors}");
    assert!(errors.contains("nothing was written to t"), "{errors}");
}

#[test]
fn a_commit_without_an_answer_is_told_as_unknown() {
    let broker = broker();
    let child = open_transaction(&broker, "id", &["--timeout", "5s"]);
    broker.signal(Signal::STOP);
    let (code, errors) = finish(child);
    broker.signal(Signal::CONT);
    assert!(code == Some(1) && errors.contains("or none, and it is unknown which"), "{code:?}: {errors}");
    assert!(!errors.contains("nothing was written"), "{errors}");
}

#[test]
fn an_open_transaction_is_listed_described_and_aborted() {
    let broker = broker();
    let id = "a\u{1b}[2J\nb";
    said_with(&broker, &["produce", "t", "--transaction", "--transactional-id", "done"], b"done\n");
    assert_eq!(settled(&broker), ["done"]);
    let child = open_transaction(&broker, id, &["--transaction-timeout", "10m"]);
    let open = transaction(&broker, id);
    assert_eq!((&open["state"], &open["timeout_ms"]), (&json!("Ongoing"), &json!(600_000)));
    assert_eq!(open["partitions"], json!([{"topic": "t", "partition": 0}]));

    said(&broker, &["topic", "create", "other"]);
    let producer = open["producer_id"].to_string();
    for (filter, expected) in [
        (&[][..], &[id, "done"][..]),
        (&["--open"], &[id]),
        (&["--state", "completecommit,Empty"], &["done"]),
        (&["--older-than", "1ms"], &[id]),
        (&["--older-than", "1h"], &[]),
        (&["--topic", "t"], &[id]),
        (&["--topic", "other"], &[]),
        (&["--producer-id", &producer], &[id]),
    ] {
        let listed = rows(&broker, &[&["transaction", "list"], filter].concat());
        assert_eq!(
            listed.iter().map(|row| &row["transactional_id"]).collect::<Vec<_>>(),
            expected,
            "{filter:?}"
        );
    }
    assert_eq!(rows(&broker, &["transaction", "abort", "done"])[0]["result"], "not open");
    assert_eq!(transaction(&broker, "done")["state"], "CompleteCommit");
    for command in ["abort", "describe"] {
        assert_fails(
            &run(&broker, &["transaction", command, "unknown"]),
            3,
            "`ottla transaction list` shows",
        );
    }
    assert_eq!(rows(&broker, &["transaction", "list"]).len(), 2, "no id is created");

    for command in [&["list"][..], &["describe", id], &["abort", id]] {
        let shown = said(&broker, &[&["transaction"], command].concat());
        assert!(shown.contains("a [2J b") && !shown.contains('\u{1b}'), "{shown:?}");
    }
    let (code, errors) = finish(child);
    assert!(
        code == Some(5) && errors.contains("nothing was written") && !errors.contains('\u{1b}'),
        "{errors:?}"
    );
    assert_eq!(settled(&broker), ["done"]);
}

#[test]
fn only_a_hanging_transaction_is_aborted_in_one_partition() {
    let mut broker = broker();
    said_with(&broker, &["produce", "t", "-p", "1"], b"replaced\n");
    // The broker accepts no such batch, but may find it in a log that was Kafka's.
    broker.kill();
    let batch = Batch {
        attributes: TRANSACTIONAL,
        leader_epoch: 0,
        ..Batch::of(&[b"hanging"], now_ms()).by(777, 3, 0)
    };
    std::fs::write(broker.directory().join("t-1").join(SEGMENT), batch.encode()).expect("a segment");
    broker.start();
    said_with(&broker, &["produce", "t", "-p", "1"], b"behind\n");
    let child = open_transaction(&broker, "known id", &[]);

    let found = run(&broker, &["transaction", "hanging", "--output", "json"]);
    assert_eq!(found.status.code(), Some(1), "{}", text(&found.stderr));
    let row: Value = serde_json::from_slice(&found.stdout).expect("one row");
    assert_eq!([&row["partition"], &row["start_offset"], &row["producer_id"]], [1, 0, 777]);
    let abort = |partition, offset| {
        run(&broker, &["transaction", "abort", "-t", "t", "-p", partition, "--start-offset", offset])
    };
    assert_fails(&abort("0", "0"), 2, "`ottla transaction abort 'known id'`");
    assert_fails(&abort("1", "1"), 3, "no open transaction begins at offset 1");
    assert_fails(&abort("2", "0"), 3, "the topic has 2 partitions");
    assert_fails(&run(&broker, &["consume", "t"]), 1, "before an open transaction in t-1 at offset 0");

    assert_eq!(text(&abort("1", "0").stdout), "t-1: the transaction starting at offset 0 is aborted\n");
    assert_eq!(said(&broker, &["transaction", "hanging", "t"]), "no hanging transactions in 2 partitions\n");
    assert_eq!(finish(child).0, Some(0));
    assert_eq!(settled(&broker), ["behind", "open"]);
}

#[test]
fn a_transaction_whose_coordinator_is_offline_does_not_count_as_hanging() {
    let mut cluster = Cluster::start(&[
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ]);
    said(&cluster, &["topic", "create", "t", "--partitions", "3", "--replicas", "3"]);
    let child = open_transaction(&cluster, "id", &["--transaction-timeout", "10m"]);
    assert_eq!(said(&cluster, &["transaction", "hanging"]), "no hanging transactions in 4 partitions\n");
    let coordinator = transaction(&cluster, "id")["coordinator"].as_u64().expect("a broker");
    let dead = usize::try_from(coordinator).expect("small") - 1;
    cluster.brokers[dead].kill();
    wait_until(TIMEOUT, "the coordinator to be missed", || {
        let partitions = partial_rows(&cluster, &["topic", "describe", "__transaction_state"]);
        partitions[0]["leader"].is_null().then_some(())
    });
    for command in [&["hanging", "t"][..], &["abort", "-t", "t", "-p", "0", "--start-offset", "0"]] {
        let output = run(&cluster, &[&["--timeout", "5s", "transaction"], command].concat());
        assert_fails(&output, 4, "__transaction_state-0: LEADER_NOT_AVAILABLE");
    }
    cluster.brokers[dead].start();
    cluster.brokers[dead].wait_ready();
    assert_eq!(finish(child).0, Some(0));
    wait_until(TIMEOUT, "the record", || (said(&cluster, &["consume", "t"]) == "open\n").then_some(()));
}

fn now_ms() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
    i64::try_from(since.as_millis()).expect("milliseconds")
}

#[test]
fn reading_ends_at_a_marker_and_before_an_open_transaction() {
    let broker = broker();
    said_with(&broker, &["produce", "t", "-p", "0", "--transaction"], b"first\n");
    assert_eq!(settled(&broker), ["first"]);
    assert_eq!(said(&broker, &["consume", "t", "--from", "-1"]), "", "only the marker");
    let child = open_transaction(&broker, "id", &[]);
    said(&broker, &["topic", "create", "copy"]);
    let replay = ["replay", "t", "--into", "copy", "--yes"];
    assert!(run(&broker, &replay).status.success(), "the records of an open transaction are not missing");
    said_with(&broker, &["produce", "t", "-p", "0"], b"later\n");
    assert_fails(&run(&broker, &replay), 1, "before an open transaction in t-0 at offset 2");

    let read = run(&broker, &["consume", "t"]);
    assert_fails(&read, 1, "before an open transaction in t-0 at offset 2");
    assert_eq!(text(&read.stdout), "first\n");
    assert_eq!(said(&broker, &["consume", "t", "--to", "3"]), "first\n");
    assert_eq!(said(&broker, &["consume", "t", "--uncommitted"]), "first\nopen\nlater\n");
    assert_eq!(rows(&broker, &["topic", "describe", "t"])[0]["end"], 4);
    let as_member = || said(&broker, &["consume", "t", "--group", "g", "--idle-exit", "2s"]);
    let progress = || {
        let row = rows(&broker, &["group", "describe", "g"]).remove(0);
        json!([row["committed"], row["end"], row["lag"]])
    };
    assert_eq!((&*as_member(), progress()), ("first\n", json!([2, 2, 0])));
    let why = said(&broker, &["group", "why", "g"]);
    assert!(why.contains("an open transaction holds back the rest"), "{why}");

    interrupt(child.id());
    assert_eq!(finish(child).0, Some(130));
    assert_eq!(settled(&broker), ["first", "later"]);
    assert_eq!(text(&run(&broker, &["consume", "t"]).stderr), "");
    assert_eq!((&*as_member(), progress()), ("later\n", json!([5, 5, 0])));
}

#[test]
fn markers_aborted_and_deleted_records_are_not_unread() {
    let broker = broker();
    said_with(&broker, &["produce", "t", "-p", "0", "--transaction"], b"first\n");
    let child = open_transaction(&broker, "id", &[]);
    interrupt(child.id());
    assert_eq!(finish(child).0, Some(130));
    assert_eq!(settled(&broker), ["first"]);
    for (group, offset) in [("behind", "0"), ("done", "1")] {
        said(&broker, &["group", "reset", group, "--topic", "t", "--partitions", "0", "--to", offset]);
    }
    let lags = || -> Value {
        rows(&broker, &["group", "list"]).iter().map(|row| json!([row["lag"], row["unread"]])).collect()
    };
    let fetched =
        || broker.metrics().lines().find(|it| it.starts_with("ottla_topic_fetched_bytes")).map(str::to_owned);
    let before = fetched().expect("the topic was read");
    assert_eq!(lags(), json!([[4, 4], [3, 0]]));
    assert_eq!(fetched(), Some(before), "checking the log is not traffic");
    assert_eq!(rows(&broker, &["group", "why", "done"]).pop().expect("a partition")["progress"], "done");
    let why = said(&broker, &["group", "why", "behind"]);
    let (result, _) = why.split_once("\n\n").expect("paragraphs");
    assert!(why.trim_end().ends_with(result) && why.contains(" waiting "), "{why}");

    said_with(&broker, &["produce", "t", "-p", "1"], b"never committed\n");
    assert!(said(&broker, &["group", "describe", "behind"]).contains("lag at least 4"));
    said(&broker, &["topic", "purge", "t"]);
    assert_eq!(lags(), json!([[4, 0], [3, 0]]));
}

#[test]
fn dump_shows_markers_aborted_transactions_and_the_coordinators_records() {
    let mut broker = broker();
    said_with(&broker, &["produce", "t", "-p", "0", "--transaction", "--transactional-id", "id"], b"kept\n");
    let child = open_transaction(&broker, "id", &[]);
    interrupt(child.id());
    assert_eq!(finish(child).0, Some(130));
    assert_eq!(settled(&broker), ["kept"]);
    broker.stop();
    let dump = |name: &str| {
        let path = broker.directory().join(name);
        rows(&broker, &["dump", "file", path.to_str().expect("a path")])
    };
    let log = dump(&format!("t-0/{SEGMENT}"));
    let shown: Vec<_> =
        log.iter().map(|row| row.get("control").unwrap_or(&row["committed"]).clone()).collect();
    assert_eq!(shown, [json!(true), json!("commit"), json!(false), json!("abort")]);
    assert_eq!(log[3]["value_decoded"]["fields"]["CoordinatorEpoch"], 0);
    let index = dump("t-0/00000000000000000000.txnindex");
    assert_eq!([&index[0]["first_offset"], &index[0]["last_offset"]], [2, 3]);
    let records = dump(&format!("__transaction_state-0/{SEGMENT}"));
    assert!(records.iter().all(|row| row["key_decoded"]["fields"]["TransactionalId"] == "id"));
    let states: Vec<_> = records.iter().map(|row| &row["transaction_state"]).collect();
    let expected = [
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "CompleteCommit",
        "Empty",
        "Ongoing",
        "PrepareAbort",
        "CompleteAbort",
    ];
    assert_eq!(states[..8], expected);
}
