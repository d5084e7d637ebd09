//! The refusals and warnings of `ottla produce`.

use std::io::Seek as _;

use ottla_integration_tests::Broker;
use ottla_integration_tests::cli::{command, text};
use tempfile::NamedTempFile;

use super::find::run;

fn check(broker: &Broker, options: &str, input: &str, expected: Option<&str>) {
    let (_, errors) = run(broker, &format!("produce {options}"), &format!("{input}\n{input}\n"), 0);
    assert_eq!(errors.matches("warning").count(), usize::from(expected.is_some()), "{options}: {errors}");
    assert!(errors.contains(expected.unwrap_or_default()), "{options}: {errors}");
}

#[track_caller]
fn refused(broker: &Broker, options: &str, input: &str, advice: &str) {
    let (_, errors) = run(broker, &format!("produce {options}"), &format!("{input}\n"), 2);
    assert!(errors.contains(advice) && !errors.contains("record to"), "{options}: {errors}");
}

fn file(content: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, content).expect("a file");
    file
}

fn keyed(value: &str) -> String {
    (0..20).map(|n| format!("{n}:{value}\n")).collect()
}

#[test]
fn a_topic_is_created_with_a_warning_unless_its_name_is_a_misspelling() {
    let broker = Broker::start_default();
    check(&broker, "orders", "v", Some("orders did not exist and was created"));
    check(&broker, "orders-v2 --transaction", "v", Some("was created"));
    check(&broker, "orders", "v", None);
    refused(&broker, "ordres", "v", "did you mean orders?");
    run(&broker, "topic describe ordres", "", 3);
}

#[test]
fn records_that_would_expire_at_once_are_refused() {
    let broker = Broker::start_default();
    let old = r#"{"value":"v","timestamp_ms":1000000000000}"#;
    refused(&broker, "t --json", old, "retention of topic t is 7d");
    run(&broker, "topic create t", "", 0);
    refused(&broker, "t --json", old, "--allow-expired");
    refused(&broker, "t --timestamp 2001-01-01T00:00:00Z", "v", "--allow-expired");
    check(&broker, "t --json --allow-expired", old, None);
    check(&broker, "t --json --timestamp 1h", old, None);
    for (topic, setting) in [
        ("a", "retention.ms=-1"),
        ("b", "cleanup.policy=compact"),
        ("c", "message.timestamp.type=LogAppendTime"),
    ] {
        run(&broker, &format!("topic create {topic} --config {setting}"), "", 0);
        check(&broker, &format!("{topic} --key k --timestamp 2001-01-01T00:00:00Z"), "v", None);
    }
}

#[test]
fn damaged_and_incomplete_records_are_refused() {
    let broker = Broker::start_default();
    run(&broker, "topic create t --config retention.ms=-1", "", 0);
    for (options, line, advice, intent) in [
        ("t --json", r#"{"key":"k"}"#, "has no \"value\"", "--tombstones"),
        ("t --json", r#"{"value":"v","timestamp_ms":1769860800}"#, "looks like seconds", "--exact"),
        ("t --json", r#"{"value":"\ufffd","offset":0,"timestamp":5}"#, "U+FFFD", "--exact"),
        ("t", "\0\u{fffd}", "U+FFFD", "--exact"),
        ("t -k :", "k:null", "tombstone", "--exact"),
    ] {
        refused(&broker, options, line, advice);
        check(&broker, &format!("{options} {intent}"), line, None);
    }
    check(&broker, "t --json", r#"{"value":"\ufffd","offset":0,"timestamp_ms":5}"#, None);
    check(&broker, "t", "a log line with \u{fffd}", None);
    refused(&broker, "t", "h\0i\0\n\0", "UTF-16 without a byte order mark");
    check(&broker, "t", "\0\0\0a", None);
}

#[test]
fn a_file_is_checked_before_its_first_record_is_sent() {
    let broker = Broker::start_default();
    run(&broker, "topic create t", "", 0);
    let export = file("{\"value\":\"a\"}\n{\"kind\":\"incomplete\",\"text\":\"t-1 is offline\"}\n");
    refused(
        &broker,
        &format!("t --json {}", export.path().display()),
        "",
        "line 2: the export is incomplete (t-1",
    );
    let redirected = |file: &NamedTempFile, start: u64| {
        let mut input = file.reopen().expect("a file");
        input.seek(std::io::SeekFrom::Start(start)).expect("a position");
        command(&broker, &["produce", "t", "--json"]).stdin(input).output().expect("it runs")
    };
    assert!(text(&redirected(&export, 0).stderr).contains("nothing was sent"));
    assert!(redirected(&file("header\n{\"value\":\"b\"}\n"), 7).status.success());
    let undecodable = file("\u{feff}a\nb\0\n");
    refused(&broker, &format!("t {}", undecodable.path().display()), "", "line 2 has zero bytes");
    let plain = file("c\nd\n").reopen().expect("a file");
    assert!(command(&broker, &["produce", "t"]).stdin(plain).status().expect("it runs").success());
    assert_eq!(run(&broker, "consume t", "", 0).0, "b\nc\nd\n");
}

#[test]
fn checked_files_are_sent_once_and_in_order_even_if_they_do_not_fit_in_memory() {
    let broker = Broker::start_default();
    run(&broker, "topic create t --partitions 1", "", 0);
    let indented = |n: usize, value: &str| format!("{{\n \"key\": \"{n}\",\n \"value\": [{value}]\n}}\n\n");
    // The second file crosses the limit of 128 MiB.
    let files = [(0..2, 0), (2..142, 1_000_000), (142..144, 0)]
        .map(|(keys, bytes)| file(&keys.map(|n| indented(n, &" ".repeat(bytes))).collect::<String>()));
    let paths = files.each_ref().map(|file| file.path().display().to_string()).join(" ");
    run(&broker, &format!("produce t --json --compression zstd {paths}"), "", 0);
    let keys = run(&broker, r"consume t --kcat-format %k\n", "", 0).0;
    assert_eq!(Vec::from_iter(keys.lines()), Vec::from_iter((0..144).map(|n| n.to_string())));
}

#[test]
fn tombstones_reach_the_partitions_of_their_keys() {
    let broker = Broker::start_default();
    let (known, custom) =
        (file("partitioner=consistent_random\n"), file("partitioner.class=com.example.Mine\n"));
    let with_file =
        |file: &NamedTempFile| format!("t -k : --tombstones --command-config {}", file.path().display());
    run(&broker, "topic create t --partitions 8 --config cleanup.policy=compact", "", 0);
    for line in ["-P -t t -K : -Z".to_owned(), format!("produce {}", with_file(&known))] {
        run(&broker, "produce t -k : --partitioner consistent_random", &keyed("v"), 0);
        assert!(!run(&broker, &line, &keyed(""), 0).1.contains("warning"));
    }
    let places = run(&broker, r"consume t --kcat-format %k:%p\n", "", 0).0;
    assert_eq!(std::collections::BTreeSet::from_iter(places.lines()).len(), 20);
    refused(&broker, &with_file(&custom), "abc:", "com.example.Mine");
    // Murmur2 maps this key to partition 3, and CRC-32 to partition 2.
    refused(&broker, "t -k : --tombstones", "abc:", "use --partitioner consistent_random");
    refused(&broker, "t --json", r#"{"key":"abc","value":"v","partition":0}"#, "miss partition 2");
}

#[test]
fn an_explicit_partitioner_overrides_the_input() {
    let broker = Broker::start_default();
    run(&broker, "topic create t crc --partitions 8", "", 0);
    // Murmur2 maps this key to partition 3, and CRC-32 to partition 2.
    let line = |partition: i32| format!(r#"{{"key":"abc","value":"v","partition":{partition}}}"#);
    check(&broker, "t --json --partitioner murmur2_random", &line(99), None);
    assert_eq!(run(&broker, "consume t --kcat-format %p", "", 0).0, "33");
    check(&broker, "t --json", &line(3), None);
    check(&broker, "t --json -p 1", &line(0), None);
    check(&broker, "t --json", &line(0), Some("not those of the keys"));
    check(&broker, "t --json", &line(2), Some("not those of the keys"));
    let (_, errors) = run(&broker, "produce t --json", &format!("{}\n{}\n", line(3), line(8)), 3);
    assert!(errors.contains("use --partitioner"), "{errors}");

    run(&broker, "produce crc -k : --partitioner consistent_random", &keyed("v"), 0);
    check(&broker, "t --json", &run(&broker, "consume crc --output json", "", 0).0, None);
}

#[test]
fn a_topic_is_not_created_with_too_few_partitions_for_a_file() {
    let broker = Broker::start_with(&[("num.partitions", "2")]);
    let lines = |count: i32| {
        file(
            &(0..count)
                .map(|n| format!("{{\"value\":\"v\",\"partition\":{n}}}\n"))
                .collect::<Vec<_>>()
                .concat(),
        )
    };
    let (three, two) = (lines(3), lines(2));
    refused(&broker, &format!("t --json {}", three.path().display()), "", "without partition 2");
    refused(&broker, "t --partition 2", "v", "without partition 2");
    run(&broker, "topic describe t", "", 3);
    run(&broker, &format!("produce t --json {}", two.path().display()), "", 0);
}
