//! The command `ottla` with a real broker, used as people and scripts use it.

mod apply;
mod audit;
mod cluster;
mod console_forms;
mod consume;
mod cost;
mod failover;
mod find;
mod group_types;
mod growth;
mod habits;
mod journal;
mod mistakes;
mod produce;
mod quotas;
mod replay;
mod restore;
mod schemas;
mod search;
mod standby;
mod table;
mod tiers;
mod top;
mod transactions;

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use ottla_client_sdk::Client;
use ottla_integration_tests::broker::built;
use ottla_integration_tests::cli::{
    TIMEOUT, end_of, errors_of, interrupt, lines_of, quick_groups, rows, run, run_with, said, said_with,
    spawn, text,
};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use ottla_test_support::InTime as _;
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn what_is_consumed_as_json_can_be_produced_again() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "first", "second", "--partitions", "2", "-c", "retention.ms=-1"]);
    let given = [
        json!({"partition": 0, "key": "k", "value": "v", "timestamp_ms": 5, "headers": [{"key": "h", "value": "x"}, {"key": "h", "value": null}, {"key": {"base64": "/w=="}, "value": ""}]}),
        json!({"partition": 0, "key": null, "value": null, "timestamp_ms": 6, "headers": []}),
        json!({"partition": 1, "key": "", "value": {"base64": "/wA="}, "timestamp_ms": 7, "headers": []}),
        json!({"partition": 1, "key": "ä", "value": "zwei\nZeilen", "timestamp_ms": 8, "headers": []}),
    ];
    let lines: String = given.iter().map(|row| format!("{row}\n")).collect();
    said_with(&broker, &["produce", "first", "--json"], lines.as_bytes());
    let first = said(&broker, &["consume", "first", "--output", "json"]);
    said_with(&broker, &["produce", "second", "--json"], first.as_bytes());
    let mut read = rows(&broker, &["consume", "second"]);
    read.sort_by_key(|row| row["timestamp_ms"].as_i64());
    for (read, given) in read.iter_mut().zip(&given) {
        let fields = read.as_object_mut().expect("an object");
        assert_eq!(fields.remove("topic"), Some(json!("second")));
        assert!(fields.remove("offset").is_some());
        assert_eq!(read, given);
    }
    assert_eq!(read.len(), given.len());
}

#[test]
fn records_are_lines_keyed_lines_or_whole_files() {
    let broker = Broker::start_default();
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("picture");
    std::fs::write(&path, b"one\ntwo\n\xff").expect("a file");
    let path = path.to_str().expect("a path");
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t", "--key-separator", "\\t", "--tombstones"], b"a\tx:y\nb\t\n");
    said(&broker, &["produce", "t", "--whole", path, "--key", "file", "-H", "kind=raw"]);
    said_with(&broker, &["produce", "t", "--compression", "lz4", "--acks", "leader"], b"no end of line");
    let read = rows(&broker, &["consume", "t"]);
    let pairs: Vec<_> = read.iter().map(|row| (row["key"].clone(), row["value"].clone())).collect();
    let expected = [
        (json!("a"), json!("x:y")),
        (json!("b"), Value::Null),
        (json!("file"), json!({"base64": "b25lCnR3bwr/"})),
        (Value::Null, json!("no end of line")),
    ];
    assert_eq!(pairs, expected);
    assert_eq!(read[2]["headers"], json!([{"key": "kind", "value": "raw"}]));
    assert_eq!(said(&broker, &["consume", "t", "-n", "1", "-k", "}\\t{"]), "a}\t{x:y\n");

    let wrong = run_with(&broker, &["produce", "t", "-k", ":"], b"good:1\nbad\n");
    assert_eq!(wrong.status.code(), Some(2));
    assert!(
        text(&wrong.stderr).contains("standard input, line 2: the key separator \":\" is missing"),
        "{}",
        text(&wrong.stderr)
    );
}

#[test]
fn records_are_sent_though_nobody_reads_where_they_went() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    let mut child = spawn(&broker, &["produce", "t", "--verbose"]);
    let mut input = child.stdin.take().expect("piped");
    input.write_all(b"0\n").expect("it reads");
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    output.read_line(&mut String::new()).expect("text");
    drop(output);
    let rest: String = (1..10_000).map(|n| format!("{n}\n")).collect();
    input.write_all(rest.as_bytes()).expect("it reads on");
    drop(input);
    assert_eq!(end_of(&mut child), Some(0));
    let errors = errors_of(&mut child);
    assert!(errors.contains("10000 records to t"), "{errors}");
    assert_eq!(said(&broker, &["consume", "t"]).lines().count(), 10_000);
}

#[test]
fn reading_begins_and_ends_where_it_is_told_to() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t", "-c", "retention.ms=-1"]);
    let lines: String =
        (0..10).map(|n| format!("{{\"value\": \"{n}\", \"timestamp_ms\": {}}}\n", 1000 * n)).collect();
    said_with(&broker, &["produce", "t", "--json"], lines.as_bytes());
    let read = |arguments: &[&str]| {
        let mut all = vec!["consume", "t", "--format", "{value}"];
        all.extend(arguments);
        said(&broker, &all).split_whitespace().collect::<String>()
    };
    assert_eq!(read(&[]), "0123456789");
    assert_eq!(read(&["--from", "7"]), "789");
    assert_eq!(read(&["--from", "2", "--to", "4"]), "23");
    assert_eq!(read(&["--from", "-3", "--to", "-1"]), "78");
    assert_eq!(read(&["--from", "@4500", "--to", "1970-01-01T00:00:07Z"]), "56");
    assert_eq!(read(&["--from", "end"]), "");
    assert_eq!(read(&["--from", "1", "-n", "2"]), "12");
    assert_eq!(read(&["--from", "100"]), "");
    assert_eq!(read(&["--from", "8", "--follow", "--idle-exit", "200ms"]), "89");
}

#[test]
fn what_is_deleted_before_it_is_read_is_an_omission() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    // More than the command prefetches and the buffers and the pipe can hold.
    let records: String = (0..10_000).map(|n| format!("{n:01000}\n")).collect();
    said_with(&broker, &["produce", "t"], records.as_bytes());
    let mut child = spawn(&broker, &["consume", "t"]);
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    let mut first = String::new();
    output.read_line(&mut first).expect("text");
    said(&broker, &["topic", "purge", "t", "--before", "9990"]);
    let lines = lines_of(Some(output));
    let rest = std::iter::from_fn(|| lines.recv_timeout(TIMEOUT).ok());
    let rest: Vec<usize> = rest.map(|line| line.parse().expect("a number")).collect();
    assert_eq!(end_of(&mut child), Some(1));
    assert!(errors_of(&mut child).contains("to 9989 were deleted before they were read"));
    assert_eq!(run(&broker, &["consume", "t", "--from", "5"]).status.code(), Some(1));
    assert!(rest.len() < 9_999, "all was read before it was deleted");
    assert!(rest.ends_with(&(9_990..10_000).collect::<Vec<usize>>()), "{:?}", rest.last());
}

#[test]
fn following_ends_in_order_when_it_is_interrupted() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"before\n");
    let mut child = spawn(&broker, &["consume", "t", "--follow"]);
    let lines = lines_of(child.stdout.take());
    assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "before");
    said_with(&broker, &["produce", "t"], b"after\n");
    assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "after");
    said(&broker, &["topic", "alter", "t", "--partitions", "2"]);
    said_with(&broker, &["produce", "t", "-p", "1"], b"in a partition that came since\n");
    assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "in a partition that came since");
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(0));
}

#[test]
fn a_topic_that_is_created_again_is_followed_from_its_first_record() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n2\n3\n");
    let mut child = spawn(&broker, &["consume", "t", "--from", "2", "--follow"]);
    let lines = lines_of(child.stdout.take());
    assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "3");
    said(&broker, &["topic", "delete", "t"]);
    said(&broker, &["topic", "create", "t", "--partitions", "2"]);
    said_with(&broker, &["produce", "t", "-p", "0"], b"another\n");
    assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "another");
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(0));
    let errors = errors_of(&mut child);
    assert!(errors.contains("t-0: the topic was deleted and created again"), "{errors}");
}

#[test]
fn what_is_interrupted_before_its_end_does_not_succeed() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    let mut child = spawn(&broker, &["produce", "t", "--verbose"]);
    let mut input = child.stdin.take().expect("piped");
    input.write_all(b"first\n").expect("it reads");
    let lines = lines_of(child.stdout.take());
    assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "t-0 offset 0");
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(130));
    let errors = errors_of(&mut child);
    assert!(errors.contains("1 record to t") && errors.contains("not read to its end"), "{errors}");

    // More than the command prefetches and the buffers and the pipe can hold.
    let records: String = (0..10_000).map(|n| format!("{n:01000}\n")).collect();
    said_with(&broker, &["produce", "t"], records.as_bytes());
    let mut child = spawn(&broker, &["consume", "t"]);
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    output.read_line(&mut String::new()).expect("text");
    broker.signal(Signal::STOP);
    interrupt(child.id());
    let _rest = lines_of(Some(output));
    assert_eq!(end_of(&mut child), Some(130));
    assert!(errors_of(&mut child).contains("not read to its end"));
}

#[test]
fn who_waits_for_more_until_a_signal_succeeds_unless_there_is_another_end() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n");
    for (arguments, code) in [
        (&["--follow", "-n", "2"][..], 130),
        (&["--follow", "--idle-exit", "1h"], 130),
        (&["--group", "counts", "-n", "2"], 130),
        (&["--group", "reads"], 0),
    ] {
        let mut child = spawn(&broker, &[&["consume", "t"][..], arguments].concat());
        let lines = lines_of(child.stdout.take());
        assert_eq!(lines.recv_timeout(TIMEOUT).in_time("a line"), "1", "{arguments:?}");
        interrupt(child.id());
        assert_eq!(end_of(&mut child), Some(code), "{arguments:?}");
    }
}

#[test]
fn a_group_is_described_explained_reset_and_deleted() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t", "--partitions", "2"]);
    said_with(&broker, &["produce", "t", "-k", ":"], b"a:1\nb:2\nc:3\nd:4\ne:5\n");
    assert_eq!(run(&broker, &["consume", "t", "typo", "--group", "g"]).status.code(), Some(3));
    said(&broker, &["consume", "t", "--group", "g", "-n", "5"]);
    let committed =
        |group: &[Value]| group.iter().map(|row| row["committed"].as_i64().unwrap_or(0)).sum::<i64>();
    let group = rows(&broker, &["group", "describe", "g"]);
    assert_eq!((group.len(), committed(&group)), (2, 5), "{group:?}");
    assert!(group.iter().all(|row| row["lag"] == 0 && row["state"] == "Empty"), "{group:?}");

    let dry = rows(&broker, &["group", "reset", "g", "--topic", "t", "--to", "beginning", "--dry-run"]);
    assert!(dry.iter().all(|row| row["new"] == 0 && row["result"] == "would be set"), "{dry:?}");
    assert_eq!(committed(&rows(&broker, &["group", "describe", "g"])), 5);
    said(&broker, &["group", "reset", "g", "--all-topics", "--to", "beginning"]);
    assert_eq!(committed(&rows(&broker, &["group", "describe", "g"])), 0);

    let why = rows(&broker, &["group", "why", "g"]);
    let kinds: Vec<&str> = why.iter().filter_map(|row| row["event"].as_str()).collect();
    assert!(kinds.contains(&"joined") && kinds.contains(&"left"), "{why:?}");
    let stuck = why.iter().filter(|row| row["progress"] == "stuck");
    assert_eq!(stuck.clone().count(), 2, "{why:?}");
    for row in stuck {
        assert!(row["reason"].as_str().is_some_and(|why| why.contains("no members: start one")), "{row}");
    }

    said(&broker, &["group", "delete", "g"]);
    assert_eq!(run(&broker, &["group", "describe", "g"]).status.code(), Some(3));
    assert!(rows(&broker, &["group", "list"]).is_empty());
}

#[test]
fn a_member_is_not_idle_before_it_has_partitions() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 2000).start();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n");
    assert_eq!(said(&broker, &["consume", "t", "--group", "g", "--idle-exit", "1s"]), "1\n");
}

#[test]
fn a_member_without_a_partition_is_idle() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let member = runtime.block_on(async {
        // Partitions are assigned to members in the order of their names, and there is only one for the first.
        let client = Client::options(&broker.bootstrap()).client_id("first").connect().await;
        client.expect("a broker").consumer().group("g").subscribe(["t"]).start().expect("a member")
    });
    wait_until(TIMEOUT, "its partition", || (member.handle().assignment().len() == 1).then_some(()));
    assert_eq!(said(&broker, &["consume", "t", "--group", "g", "--idle-exit", "500ms"]), "");
    runtime.block_on(member.close()).expect("closed");
    runtime.shutdown_timeout(Duration::from_secs(1));
}

#[test]
fn a_group_with_members_keeps_its_offsets() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n");
    let mut member = spawn(&broker, &["consume", "t", "--group", "g"]);
    let owns = |rows: &[Value]| rows.iter().any(|row| row["client_id"] == "ottla-cli");
    wait_until(TIMEOUT, "the member to have its partition", || {
        let output = run(&broker, &["group", "describe", "g", "--output", "json"]);
        let lines = text(&output.stdout);
        let rows: Vec<Value> = lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        owns(&rows).then_some(())
    });
    for arguments in [&["group", "reset", "g", "--topic", "t", "--to", "0"][..], &["group", "delete", "g"]] {
        let refused = run(&broker, arguments);
        assert!(refused.status.code().is_some_and(|code| code == 2 || code == 5), "{refused:?}");
        assert!(text(&refused.stderr).contains("stop"), "{}", text(&refused.stderr));
    }
    interrupt(member.id());
    wait_until(TIMEOUT, "the member to leave", || member.try_wait().expect("a child"));
    said(&broker, &["group", "reset", "g", "--topic", "t", "--to", "0"]);
}

#[test]
fn topics_grow_change_shrink_and_go() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t", "--partitions", "2", "--config", "retention.ms=5000"]);
    said_with(&broker, &["produce", "t", "-p", "0"], b"1\n2\n3\n");
    said(
        &broker,
        &[
            "topic",
            "alter",
            "t",
            "--partitions",
            "3",
            "--config",
            "cleanup.policy=compact,delete",
            "--unset",
            "retention.ms",
        ],
    );
    let described = rows(&broker, &["topic", "describe", "t"]);
    assert_eq!(described.len(), 3);
    assert_eq!((&described[0]["beginning"], &described[0]["end"]), (&json!(0), &json!(3)));
    assert!(described[0]["size_bytes"].as_i64().is_some_and(|bytes| bytes > 0));
    let set = rows(&broker, &["config", "describe", "topic", "t"]);
    assert_eq!(set.len(), 2, "{set:?}");
    assert_eq!(set[1]["key"], "min.insync.replicas", "as in Kafka, it is always set for all brokers");
    assert_eq!((&set[0]["key"], &set[0]["value"]), (&json!("cleanup.policy"), &json!("compact,delete")));
    said(&broker, &["config", "set", "broker", "all", "log.retention.ms=259200000"]);
    let of_all = rows(&broker, &["config", "describe", "broker", "all", "log.retention.ms"]);
    assert_eq!((&of_all[0]["value"], &of_all[0]["is_set_here"]), (&json!("259200000"), &json!(true)));
    let of_one = rows(&broker, &["config", "describe", "broker", "1", "log.retention.ms"]);
    assert_eq!((&of_one[0]["value"], &of_one[0]["is_set_here"]), (&json!("259200000"), &json!(false)));

    let purged = rows(&broker, &["topic", "purge", "t", "--before", "2", "--partitions", "0"]);
    assert_eq!((&purged[0]["deleted"], &purged[0]["beginning"]), (&json!(2), &json!(2)));
    assert_eq!(said(&broker, &["consume", "t"]), "3\n");
    said(&broker, &["topic", "purge", "t"]);
    assert_eq!(said(&broker, &["consume", "t"]), "");
    said(&broker, &["topic", "delete", "t"]);
    assert!(rows(&broker, &["topic", "list"]).is_empty());
}

#[test]
fn errors_have_an_exit_code_and_say_what_to_do() {
    let mut broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    let cases = [
        (&["topic", "describe", "nope"][..], 3, "ottla topic list"),
        (&["consume", "nope"], 3, "ottla topic list"),
        (&["consume", "t", "-p", "5"], 3, "choose one from 0 to 0"),
        (&["group", "describe", "nope"], 3, "ottla group list"),
        (&["group", "why", "nope"], 3, "ottla group list"),
        (&["config", "describe", "broker", "7"], 3, "`ottla cluster` shows all brokers"),
        (&["topic", "create", "a/b"], 5, "use 1 to 249 letters"),
        (&["topic", "create", "t"], 5, "choose another name"),
        (&["topic", "create", "t2", "-r", "9"], 5, "at most the number of brokers"),
        (&["config", "set", "topic", "t", "retention.ms=x"], 5, "--all"),
        (&["topic", "alter", "t"], 2, "use --partitions"),
        (&["produce", "t", "/nowhere"], 2, "specify a file that exists"),
        (&["produce", "t", "/"], 2, "/: specify a file that exists"),
        (&["consume", "t", "--from", "somewhere"], 2, "use beginning, end"),
        (&["consume", "t", "--format", "{"], 2, "brace"),
        (&["consume", "t", "--profile", "none"], 2, "there is no profile none"),
    ];
    let check = |broker: &Broker, arguments: &[&str], code: i32, advice: &str| {
        let output = run(broker, arguments);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "ottla {arguments:?}: {stderr}");
        assert!(stderr.contains(advice) && !stderr.contains("panicked"), "ottla {arguments:?}: {stderr}");
    };
    for (arguments, code, advice) in cases {
        check(&broker, arguments, code, advice);
    }
    let stopped = run_with(&broker, &["produce", "t", "--json"], b"{\"value\": \"a\"}\nnope\n");
    let stderr = text(&stopped.stderr);
    assert_eq!(stopped.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("1 record to t") && stderr.contains("line 2"), "{stderr}");
    broker.kill();
    check(&broker, &["health", "--timeout", "500ms"], 4, "--bootstrap HOST:PORT");
}

#[test]
fn a_cluster_that_is_well_says_so() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t", "--partitions", "4"]);
    let brokers = rows(&broker, &["cluster"]);
    assert_eq!((&brokers[0]["leads"], &brokers[0]["is_controller"]), (&json!(4), &json!(true)));
    assert_eq!(brokers[0]["address"], json!(broker.bootstrap()));
    assert_eq!(said(&broker, &["cluster", "health"]), "all 4 partitions are healthy\n");
    assert!(said(&broker, &["health"]).starts_with("healthy: brokers 1, "));
}

#[test]
fn a_bench_counts_what_it_sent_and_read() {
    let broker = Broker::start_default();
    let row = |arguments: &[&str]| rows(&broker, arguments).pop().expect("a row");
    let produced = row(&["bench", "produce", "b", "-n", "5000", "--size", "100"]);
    assert_eq!((&produced["records"], &produced["bytes"]), (&json!(5000), &json!(500_000)));
    assert!(produced["latency_us"]["p99"].as_u64() >= produced["latency_us"]["p50"].as_u64());
    assert_eq!(row(&["bench", "consume", "b"])["records"], 5000);
    let latency = row(&["bench", "latency", "b", "-n", "200", "--rate", "2k"]);
    assert_eq!(latency["records"], 200);
    assert!(latency["latency_us"]["min"].as_u64().is_some_and(|us| us > 0));
}

/// Replaces everything that differs from run to run: times and ids.
fn without_chance(text: &str) -> String {
    let is_id = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let mut plain = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let word = &rest[..rest.find(|c| !is_id(c)).unwrap_or(rest.len())];
        let is_time = word.len() == 13 && word.bytes().all(|byte| byte.is_ascii_digit());
        let piece = if word.is_empty() { &rest[..first.len_utf8()] } else { word };
        plain.push_str(if is_time || word.len() == 22 { "?" } else { piece });
        rest = &rest[piece.len()..];
    }
    plain
}

/// Expands tabs to the next multiple of 8 columns.
fn as_on_paper(line: &str) -> String {
    let mut parts = line.split('\t');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let column = plain.chars().count();
        plain.push_str(&" ".repeat(8 - column % 8));
        plain.push_str(part);
    }
    plain
}

#[test]
fn the_session_in_the_docs_is_what_one_sees() {
    let broker = quick_groups();
    let page =
        std::fs::read_to_string(ottla_integration_tests::clients::root().join("docs/start/command-line.md"));
    let page = page.expect("the page");
    let session = page.split("## A first session").nth(1).and_then(|rest| rest.split("\n(A broker").next());
    let session: Vec<&str> =
        session.expect("the session").lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let binaries = built("ottla").parent().expect("a directory").display().to_string();
    let path = format!("{binaries}:{}", std::env::var("PATH").expect("a path"));
    let mut commands = 0;
    for exchange in session.chunk_by(|_, next| !next.starts_with("$ ")) {
        let (typed, expected) = exchange.split_first().expect("not empty");
        let typed = typed.strip_prefix("$ ").expect("a command first");
        let mut command = Command::new("bash");
        command.args(["-c", &format!("{{ {typed}; }} 2>&1")]).env("PATH", &path).stdin(Stdio::null());
        command.env("OTTLA_BOOTSTRAP", broker.bootstrap()).env("OTTLA_CONFIG", "/dev/null");
        let output = command.output().expect("bash");
        let seen = text(&output.stdout);
        let seen: Vec<String> =
            seen.lines().map(|line| without_chance(as_on_paper(line).trim_end())).collect();
        let expected: Vec<String> = expected.iter().map(|line| without_chance(line)).collect();
        assert_eq!(seen, expected, "$ {typed}");
        commands += 1;
    }
    assert!(commands >= 10, "{commands} commands");
}

#[test]
fn input_from_windows_gives_the_same_records_unless_it_is_taken_exactly() {
    let broker = BrokerOptions::default().start();
    let json = "\u{feff}{\"value\":\"ü\"}\r\n \r\n{\"value\":\"v\"}\r\n\r\n";
    let wide: Vec<u8> = json.encode_utf16().flat_map(u16::to_le_bytes).collect();
    said_with(&broker, &["produce", "t", "--json"], &wide);
    let lines = "\u{feff}\u{1b}w\r\n\r\n".as_bytes();
    said_with(&broker, &["produce", "t"], lines);
    said_with(&broker, &["produce", "t", "--exact"], lines);
    said_with(&broker, &["produce", "t", "--whole", "-"], lines);
    let exact = text(lines);
    assert_eq!(said(&broker, &["consume", "t"]), format!("ü\nv\n\u{1b}w\n{exact}{exact}\n"));
}
