//! `ottla consume` with `--filter`, `--select`, `--latest` and `--schema-file`, and out-of-order timestamps.

use std::io::Read as _;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{
    TIMEOUT, end_of, errors_of, interrupt, lines_of, run_with, said, said_with, spawn, text,
};
use ottla_integration_tests::{Broker, BrokerOptions};
use ottla_test_support::InTime as _;
use serde_json::{Value, json};

/// Runs a command line, in which double quotes group words. Checks the exit code, and returns standard output
/// and standard error.
#[track_caller]
fn run(broker: &Broker, line: &str, code: i32) -> (String, String) {
    let parts = line.split('"').enumerate();
    let words =
        parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    let output = run_with(broker, &words.collect::<Vec<_>>(), b"");
    assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output.stderr));
    (text(&output.stdout), text(&output.stderr))
}

/// The output of a command that succeeds without notes.
#[track_caller]
fn quiet(broker: &Broker, line: &str) -> String {
    let (output, errors) = run(broker, line, 0);
    assert_eq!(errors, "", "{line}");
    output
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

/// A broker that keeps records with timestamps in 1970.
fn broker() -> Broker {
    BrokerOptions::default().set("log.retention.ms", -1).start()
}

fn send(broker: &Broker, topic: &str, records: impl IntoIterator<Item = Value>) {
    let lines: String = records.into_iter().map(|record| format!("{record}\n")).collect();
    said_with(broker, &["produce", topic, "--json", "--compression", "none"], lines.as_bytes());
}

#[test]
fn a_group_keeps_its_records_after_a_misspelled_path() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    send(&broker, "t", [json!({"value": {"total": 1}}), json!({"value": {"total": 2}})]);
    run(&broker, "config set group queue share.auto.offset.reset=earliest", 0);
    for group in ["--group readers", "--share queue"] {
        let (_, errors) = run(&broker, &format!("consume t {group} --select totl --count 2"), 2);
        assert_has(&errors, "the group keeps these records");
        let output = quiet(&broker, &format!("consume t {group} --select total --count 2"));
        assert_eq!(output.lines().count(), 2, "{group}");
    }
    assert_eq!(quiet(&broker, "consume t t").lines().count(), 2);
}

#[test]
fn selected_fields_are_printed_as_json_or_csv() {
    let broker = broker();
    let values = [
        json!({"id": i64::MAX, "to": {"city": "=1,\"a\""}}),
        json!({"id": -2}),
        json!({"id": 3, "to": {"city": "\u{1b}"}}),
    ];
    send(&broker, "t", values.map(|value| json!({"key": "k", "value": value})));
    assert_eq!(
        quiet(&broker, r#"consume t --select key,id --select offset --filter "id < 0 or id > 3""#),
        "{\"key\":\"k\",\"id\":9223372036854775807,\"offset\":0}\n{\"key\":\"k\",\"id\":-2,\"offset\":1}\n"
    );
    assert_eq!(
        quiet(&broker, "consume t --select id,to.city --csv -n 2"),
        "\"id\",\"to.city\"\n9223372036854775807,\"'=1,\"\"a\"\"\"\n-2,\n"
    );
    assert_eq!(quiet(&broker, "consume t --select id --csv --filter id=7"), "\"id\"\n");
    assert_eq!(
        quiet(&broker, "consume t --select to.city --csv --from 1"),
        "\"to.city\"\n\"\"\n\"\u{1b}\"\n"
    );
    let long = "x".repeat(40_000);
    send(&broker, "long", [json!({"value": {"text": long}})]);
    assert_eq!(quiet(&broker, "consume long --select text --csv"), format!("\"text\"\n\"{long}\"\n"));
    assert_has(&run(&broker, "consume t --select to.cty", 1).1, "to.city");
    assert_eq!(run(&broker, "consume absent --select id --csv", 3).0, "");
    for (options, error) in [
        (r#"--filter "id = 1 or )""#, "position 11"),
        ("--filter id=1 --group g", "cannot be used with"),
        ("--csv", "--select"),
        ("--select id,id", "twice"),
        ("--latest --follow", "cannot be used with"),
    ] {
        assert_has(&run(&broker, &format!("consume t {options}"), 2).1, error);
    }
}

#[test]
fn notes_are_printed_however_a_search_ends() {
    let broker = broker();
    said_with(&broker, &["produce", "t"], b"not JSON\n{\"id\":1}\n");
    let note = "1 of 2 records could not be decoded";
    for options in ["", "--count 1", "--follow --count 1"] {
        for filter in ["--filter", "--where"] {
            assert_has(&run(&broker, &format!("consume t {filter} id=1 {options}"), 1).1, note);
        }
    }
    let mut child = spawn(&broker, &["consume", "t", "--filter", "id=1", "--follow", "--count", "2"]);
    let lines = lines_of(child.stdout.take());
    lines.recv_timeout(TIMEOUT).in_time("the match");
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(130));
    assert_has(&errors_of(&mut child), note);

    let mut child = spawn(&broker, &["consume", "t", "--filter", "id=1", "--follow"]);
    child.stdout.take().expect("piped").read_exact(&mut [0]).expect("the match");
    assert_eq!(end_of(&mut child), Some(1));
    assert_has(&errors_of(&mut child), note);
}

#[test]
fn a_schema_file_needs_no_registry() {
    let (broker, directory) = (broker(), tempfile::tempdir().expect("a directory"));
    let avro = r#"{"type":"record","name":"A","fields":[{"name":"id","type":"int"}]}"#;
    for (name, schema, values) in [
        ("a.avsc", avro, "\x02\n\x04\n"),
        ("a.proto", "syntax = \"proto3\"; message A { int32 id = 1; }", "\x08\x01\n\x08\x02\n"),
    ] {
        let file = directory.path().join(name);
        std::fs::write(&file, schema).expect("written");
        said_with(&broker, &["produce", name, "--exact"], values.as_bytes());
        let line = format!(r#"consume {name} --schema-file "{}" --filter id>1"#, file.display());
        for options in ["", "--decode", "--select id"] {
            assert_eq!(quiet(&broker, &format!("{line} {options}")), "{\"id\":2}\n");
        }
        assert_has(&quiet(&broker, &format!("{line} --output json")), r#""value_decoded":{"id":2}"#);
    }
}

#[test]
fn latest_filters_the_current_value_of_each_key() {
    let broker = broker();
    said(&broker, &["topic", "create", "t", "--partitions", "2"]);
    let records = [
        (0, Some("changed"), Some(1), 9),
        (0, Some("changed"), Some(2), 1),
        (0, Some("deleted"), Some(1), 1),
        (0, Some("deleted"), None, 1),
        (0, Some("moved"), Some(3), 2),
        (1, Some("moved"), Some(1), 1),
        (0, Some("deleted elsewhere"), Some(1), 1),
        (1, Some("deleted elsewhere"), None, 2),
        (1, None, Some(1), 1),
        (1, Some(""), None, 1),
        (1, Some(""), Some(1), 1),
    ];
    send(&broker, "t", records.map(|(partition, key, n, ms)| {
        json!({"partition": partition, "key": key, "value": n.map(|n| json!({"n": n})), "timestamp_ms": ms})
    }));
    send(&broker, "u", [json!({"key": "changed", "value": {"n": 4}})]);
    let latest = |options| run(&broker, &format!("consume t --latest --kcat-format %p:%o, {options}"), 0);
    let (output, errors) = latest("");
    assert_eq!(output, "0:1,0:4,1:4,");
    assert_has(&errors, "1 record without a key");
    assert_has(&errors, "2 keys in more than one partition");
    for (options, expected) in [
        ("--filter n=1", "1:4,"),
        ("--where n>1 --count 1", "0:1,"),
        ("--to 3 --partitions 0", "0:1,0:2,"),
        ("u --key changed", "0:1,0:0,"),
        ("--key changed --latest-memory 600", "0:1,"),
    ] {
        assert_eq!(latest(options).0, expected, "{options}");
    }
    let (output, errors) = run(&broker, "consume t --latest --latest-memory 600", 2);
    assert_eq!(output, "");
    assert_has(&errors, "raise --latest-memory");

    send(&broker, "t", [json!({"partition": 1, "key": "moved", "value": null, "timestamp_ms": 2})]);
    assert_has(&run(&broker, "consume t --latest", 1).1, "have the same key and timestamp");
}

#[test]
fn a_time_range_has_exactly_its_records() {
    let broker = broker();
    let timestamps = [5, 10, 6, 20, 19, 86_400_000, 11, 30];
    send(&broker, "t", timestamps.map(|ms| json!({"key": "k", "value": "v", "timestamp_ms": ms})));
    for (options, expected) in [
        ("--from @10 --to @20", "10,19,11,"),
        ("--from @15 --to @20", "19,"),
        ("--from @20", "20,86400000,30,"),
        ("--from @20 --follow --count 2", "20,86400000,"),
        ("--from 2 --to @11", "6,"),
        ("--tail 2 --to @20", "19,11,"),
        ("--latest --to @20", "11,"),
        ("--latest --from @31", ""),
    ] {
        assert_eq!(quiet(&broker, &format!("consume t --kcat-format %T, {options}")), expected, "{options}");
    }
}

#[test]
fn append_times_end_a_time_range_early_unless_producers_set_later_timestamps() {
    let broker = broker();
    said(&broker, &["topic", "create", "t", "--config", "message.timestamp.type=LogAppendTime"]);
    send(&broker, "t", [json!({"value": "appended"})]);
    assert_eq!(quiet(&broker, "consume t --to @12"), "");
    said(&broker, &["topic", "alter", "t", "--config", "message.timestamp.type=CreateTime"]);
    send(&broker, "t", [json!({"value": "late", "timestamp_ms": 11})]);
    assert_eq!(quiet(&broker, "consume t --to @12"), "late\n");
}

#[test]
fn latest_compares_keys_with_two_schema_ids_by_value() {
    let broker =
        BrokerOptions::default().set("ottla.registry.listener", format!("127.0.0.1:{}", free_port())).start();
    send(
        &broker,
        "t",
        [("\0\0\0\0\x01\x02", Some("v")), ("\0\0\0\0\x02\x02", None)]
            .map(|(key, value)| json!({"key": key, "value": value})),
    );
    assert_has(&run(&broker, "consume t --latest", 1).1, "different schema ids");
    send(
        &broker,
        "longs",
        ["\0\0\0\0\x01abc", "\0\0\0\0\x02abc"].map(|key| json!({"key": key, "value": "v"})),
    );
    assert_eq!(quiet(&broker, "consume longs --latest"), "v\nv\n");
    for name in ["int", "long"] {
        said_with(
            &broker,
            &["schema", "register", name, "-"],
            format!(r#"{{"type":"record","name":"K","fields":[{{"name":"id","type":"{name}"}}]}}"#)
                .as_bytes(),
        );
    }
    assert_eq!(quiet(&broker, "consume t --latest"), "");
    assert_eq!(quiet(&broker, "consume t --latest --changes"), "");
}

#[test]
fn latest_follows_the_deletions_of_a_change_stream() {
    let broker = broker();
    let envelope = |kind: &str, payload: Value| {
        let schema = json!({"type": "struct", "fields": [{"type": kind, "field": "id"}]});
        json!({"schema": schema, "payload": payload}).to_string()
    };
    let record =
        |kind, id: i32, value: String| json!({"key": envelope(kind, json!({"id": id})), "value": value});
    let event = |op: &str| json!({"op": op, "before": null, "after": {}}).to_string();
    let offsets = |options: &str| run(&broker, &format!("consume t --latest --kcat-format %o, {options}"), 0);
    let inserts = (1..=3).map(|id| record("int32", id, event("c")));
    send(&broker, "t", inserts.chain([record("int32", 1, envelope("int32", Value::Null))]));
    assert_eq!(offsets(""), ("1,2,".to_owned(), String::new()));

    send(&broker, "t", [record("int32", 2, event("d")), record("int64", 3, event("u"))]);
    assert_eq!(offsets(""), ("4,5,".to_owned(), String::new()));
    assert_eq!(offsets("--changes"), ("5,".to_owned(), String::new()));

    send(&broker, "t", [json!({"value": event("t")}), record("int64", 4, event("c"))]);
    assert_eq!(offsets("--changes").0, "7,");
    send(&broker, "t", [record("int64", 4, event("?"))]);
    assert_has(&run(&broker, "consume t --latest --changes", 2).1, "t-0 offset 8");
}

#[test]
fn latest_truncates_only_the_source_table_that_the_event_names() {
    let broker = broker();
    let event = |op: &str, table: &str| {
        json!({"op": op, "before": null, "after": {}, "source": {"db": "shop", "table": table}}).to_string()
    };
    let inserts = ["eu", "us", "asia"].map(|table| json!({"key": table, "value": event("c", table)}));
    let truncations = ["eu", "asia"].map(|table| json!({"value": event("t", table)}));
    send(&broker, "t", inserts.into_iter().chain(truncations));
    assert_eq!(quiet(&broker, "consume t --latest --changes --kcat-format %k,"), "us,");
}
