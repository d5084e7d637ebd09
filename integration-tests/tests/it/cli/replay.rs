//! `ottla replay`, and the dead letters and retry topics of other programs.

use std::process::Child;
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_client_sdk::{HandlerError, Record};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, end_of, errors_of, interrupt, rows, spawn};
use ottla_integration_tests::sdk::{self, QUICK_GROUPS, Rebalancing};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use serde_json::{Value, json};

use super::find::run;

fn ok(broker: &Broker, line: &str) -> String {
    run(broker, line, "", 0).0
}

/// Replays the topic `dlq`. Returns the number of records that were sent, and standard error.
fn replay(broker: &Broker, options: &str, code: i32) -> (u64, String) {
    let (output, errors) = run(broker, format!("replay dlq --yes --output json {options}").trim(), "", code);
    let mut rows = output.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let result = rows.find(|row| row["kind"] == "result").expect("a result");
    assert_eq!(result["complete"], code == 0);
    (result["sent"].as_u64().expect("a count"), errors)
}

fn letter(topic: &str, partition: i32, offset: i64, value: Option<&str>) -> String {
    let headers = json!({
        "__dlq.errors.topic": topic,
        "__dlq.errors.partition": partition.to_string(),
        "__dlq.errors.offset": offset.to_string(),
    });
    format!("{}\n", json!({"value": value, "headers": headers}))
}

fn numbers(count: usize) -> String {
    (0..count).map(|n| format!("{n}\n")).collect()
}

/// Starts a slow replay into the topic `t`, and waits until it has committed records.
fn start_slowly(broker: &Broker) -> Child {
    let before = ok(broker, "consume t");
    let child = spawn(broker, &["replay", "dlq", "--into", "t", "--yes", "--rate", "20"]);
    wait_until(TIMEOUT, "a commit", || (ok(broker, "consume t") != before).then_some(()));
    child
}

#[test]
fn overlapping_ranges_send_each_record_once() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t other");
    run(&broker, "produce dlq --transaction", &numbers(10), 0);
    run(&broker, "produce dlq --transaction -k :", "aborted:1\ninvalid\n", 2);
    for (options, code) in [("t", 2), ("t --dry-run", 0), ("dlq -y", 2), ("_schemas -y", 2), ("typo -y", 3)] {
        run(&broker, &format!("replay dlq --into {options}"), "", code);
    }
    assert_eq!(replay(&broker, "--into t --from 4 --to 6", 0).0, 2);
    assert_eq!(replay(&broker, "--into t", 0).0, 8);
    assert_eq!(replay(&broker, "--into t --from 1 --to 3 --again", 0).0, 2);
    assert_eq!(replay(&broker, "--into t", 0), (0, String::new()));
    assert_eq!(ok(&broker, "consume t --kcat-format %s"), "450123678912");

    // Another destination, filter or topic id has its own progress.
    assert_eq!(replay(&broker, "--into other", 0).0, 10);
    assert!(
        run(&broker, "replay dlq --into t --filter offset<3 --yes", "", 2)
            .1
            .contains("already handled 3 records")
    );
    assert_eq!(replay(&broker, "--into t --filter offset<3 --allow-duplicates", 0).0, 3);
    ok(&broker, "topic delete dlq");
    run(&broker, "produce dlq", "new\n", 0);
    assert_eq!(replay(&broker, "--into t", 0).0, 1);
}

#[test]
fn interrupted_killed_and_concurrent_runs_send_nothing_twice() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq", &numbers(5000), 0);
    let mut child = start_slowly(&broker);
    interrupt(child.id());
    assert_eq!(end_of(&mut child), Some(130));
    let mut child = start_slowly(&broker);
    child.kill().expect("it runs");
    assert_eq!(end_of(&mut child), None);
    let mut child = start_slowly(&broker);
    replay(&broker, "--into t", 0);
    assert_ne!(end_of(&mut child), Some(0));
    assert_eq!(ok(&broker, "consume t"), numbers(5000));
}

#[test]
fn a_deleted_destination_stops_the_replay() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq", &numbers(5000), 0);
    let mut child = start_slowly(&broker);
    ok(&broker, "topic delete t");
    ok(&broker, "topic create t");
    let (code, errors) = (end_of(&mut child), errors_of(&mut child));
    assert!(code != Some(0) && errors.contains("use --again"), "{errors}");
    assert_eq!(ok(&broker, "consume t"), "");
}

#[test]
fn unusable_letters_are_retried_until_they_are_skipped() {
    let broker = Broker::start_default();
    ok(&broker, "topic create t --partitions 3");
    let targets = [("missing", 0), ("t", 2), ("t", 3), ("__consumer_offsets", 0), ("dlq", 0), ("\x1b[2J", 0)];
    let letters = targets.map(|(topic, partition)| letter(topic, partition, 0, Some("v"))).concat();
    run(&broker, "produce dlq --json", &letters, 0);
    let (sent, errors) = replay(&broker, "", 1);
    assert!(sent == 1 && errors.contains("5 records were not") && !errors.contains('\x1b'), "{errors}");
    assert_eq!(ok(&broker, "consume t --kcat-format %p"), "2");
    assert_eq!(replay(&broker, "", 1).0, 0);
    ok(&broker, "topic create missing");
    assert_eq!(replay(&broker, "--partitioner murmur2_random", 1).0, 2);
    assert_eq!(replay(&broker, "--skip-unusable", 0).0, 0);
    assert_eq!(replay(&broker, "", 0), (0, String::new()));

    // More gaps than the progress can store.
    let pair = letter("later", 0, 0, Some("v")) + &letter("t", 0, 0, Some("v"));
    run(&broker, "produce dlq --json", &pair.repeat(300), 0);
    let (first, _) = replay(&broker, "", 2);
    ok(&broker, "topic create later");
    assert_eq!(first + replay(&broker, "", 0).0, 600);
}

#[test]
fn missing_payloads_come_from_exactly_the_original_offset() {
    let broker = Broker::start_default();
    ok(&broker, "topic create t --config cleanup.policy=compact,delete --config retention.ms=-1");
    // Offset 0 is deleted, and offset 2 is a transaction marker.
    let produce = "produce t -k = -H trace=1 --timestamp 2001-01-01T00:00:00Z";
    run(&broker, &format!("{produce} --transaction"), "a={\"n\":0}\nb={\"n\":1}\n", 0);
    run(&broker, produce, "c={\"n\":3}\n", 0);
    ok(&broker, "topic purge t --before 1");
    run(&broker, "produce dlq --json", &[0, 1, 2, 99].map(|offset| letter("t", 0, offset, None)).concat(), 0);
    let (sent, errors) = replay(&broker, "", 1);
    assert!(sent == 1 && errors.contains("has been deleted"), "{errors}");
    let [record] = &rows(&broker, &["consume", "t", "--from", "4"])[..] else { panic!("not one record") };
    assert_eq!((&record["key"], &record["value"]), (&json!("b"), &json!("{\"n\":1}")));
    assert_eq!(record["headers"].as_array().map(Vec::len), Some(4));
    assert!(record["timestamp_ms"].as_i64() > Some(1_700_000_000_000));

    ok(&broker, "topic create other");
    let (plan, _) = run(&broker, "replay dlq --into other --where n=1 --dry-run", "", 1);
    assert!(plan.contains("read t:") && plan.contains("write other: 1 record"), "{plan}");

    ok(&broker, "topic delete t");
    run(&broker, "produce t", &numbers(3), 0);
    let (sent, errors) = replay(&broker, "", 1);
    assert!(sent == 0 && errors.contains("may have been recreated"), "{errors}");
    assert_eq!(replay(&broker, "--clock-skew 1h", 1).0, 2);
}

#[test]
fn records_that_could_not_be_decoded_are_sent_by_a_later_run() {
    let broker =
        BrokerOptions::default().set("ottla.registry.listener", format!("127.0.0.1:{}", free_port())).start();
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq --exact", "\0\0\0\0\x01\x02\n{\"n\":1}\n", 0);
    assert_eq!(replay(&broker, "--into t --filter n=1", 1).0, 1);
    assert_eq!(replay(&broker, "--into t --filter n=1", 1).0, 0);
    let outage = format!("--skip-unusable --timeout 3s --registry http://127.0.0.1:{}", free_port());
    let (_, errors) = run(&broker, &format!("replay dlq --into t --filter n=1 --yes {outage}"), "", 2);
    assert!(errors.contains("does not skip records"), "{errors}");
    let schema = r#"{"type":"record","name":"A","fields":[{"name":"n","type":"long"}]}"#;
    run(&broker, "schema register s -", schema, 0);
    assert_eq!(replay(&broker, "--into t --filter n=1", 0).0, 1);
}

#[test]
fn dead_letters_of_the_client_return_to_their_partition() {
    let broker = Broker::start_with(QUICK_GROUPS);
    ok(&broker, "topic create t other --partitions 8");
    let records =
        [Some("v"), None].map(|value| format!("{}\n", json!({"partition": 5, "key": "abc", "value": value})));
    run(&broker, "produce t --json", &records.concat(), 0);
    sdk::run(async {
        let client = sdk::client(&broker.bootstrap()).await;
        let options = Rebalancing::Eager.member(&client, "g").subscribe(["t"]).concurrent(1);
        let consumer =
            options.dead_letter_topic("dlq").start(|_| async { Err(HandlerError::permanent("bad")) });
        let consumer = consumer.expect("valid options");
        sdk::until(async || consumer.statistics().handlers.is_some_and(|it| it.dead_letters == 2)).await;
        consumer.close().await.expect("closed");
    });
    assert_eq!(replay(&broker, "--header __dlq.errors.group=g", 0), (2, String::new()));
    assert_eq!(ok(&broker, "consume t --kcat-format %p:%k:%S,"), "5:abc:1,5:abc:-1,".repeat(2));
    ok(&broker, "topic create fewer --partitions 6");
    assert!(replay(&broker, "--into fewer", 1).1.contains("use --by-key"));
    replay(&broker, "--into other --by-key", 0);
    assert_eq!(ok(&broker, "consume other --kcat-format %p"), "33");
}

/// Loads a file of `fixtures/dead-letters` into its topics, and returns its records.
fn load(broker: &Broker, name: &str) -> Vec<Value> {
    let path = format!("{}/fixtures/dead-letters/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("a fixture");
    let records: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    for records in records.chunk_by(|one, other| one["topic"] == other["topic"]) {
        let topic = records[0]["topic"].as_str().expect("a topic");
        ok(broker, &format!("topic create {topic} --partitions 2 --config retention.ms=-1"));
        // A gap in the offsets is a transaction marker.
        for part in
            records.chunk_by(|one, other| one["offset"].as_i64().map(|it| it + 2) != other["offset"].as_i64())
        {
            let lines: String = part.iter().map(|record| format!("{record}\n")).collect();
            run(broker, &format!("produce {topic} --json --transaction"), &lines, 0);
        }
    }
    records
}

fn header_names(record: &Value) -> Vec<&str> {
    record["headers"]
        .as_array()
        .expect("headers")
        .iter()
        .filter_map(|header| header["key"].as_str())
        .collect()
}

#[test]
fn recorded_dead_letters_return_as_their_original_records() {
    let broker = Broker::start_default();
    let contents = |records: &[Value]| {
        let mut all = Vec::from_iter(
            records.iter().map(|it| json!([it["partition"], it["key"], it["value"]]).to_string()),
        );
        all.sort();
        all
    };
    for name in
        ["spring-recoverer", "spring-retry", "connect", "streams", "streams-cache", "share", "share-copy"]
    {
        let records = load(&broker, name);
        let (_, errors) = run(&broker, &format!("replay {name}-dlt --yes"), "", 0);
        assert!(!errors.contains("same original offset"), "{name}: {errors}");
        let replayed = rows(&broker, &["consume", name]).split_off(6);
        assert_eq!(contents(&replayed), contents(&records[..6]), "{name}");
        // Brokers copy only the key and the value into a dead letter.
        assert!(
            name == "share-copy" || replayed.iter().all(|it| header_names(it).contains(&"trace")),
            "{name}"
        );
    }
}

#[test]
fn a_record_from_springs_retry_topics_starts_with_fresh_attempts() {
    let broker = Broker::start_default();
    let records = load(&broker, "spring-retry");
    let attempts =
        |record| header_names(record).iter().filter(|name| **name == "retry_topic-attempts").count();
    assert!(records[6..].iter().all(|letter| attempts(letter) == 3), "both rounds had all attempts");
    ok(&broker, "topic create other --partitions 2");
    let plan =
        ok(&broker, "replay spring-retry-dlt --into other --header kafka_original-topic=spring-retry --yes");
    assert!(plan.contains("6 with Spring's retry headers removed"), "{plan}");
    let replayed = rows(&broker, &["consume", "other"]);
    assert_eq!(replayed.len(), 6);
    for record in &replayed {
        let mut names = header_names(record);
        names.retain(|name| !name.starts_with("kafka_exception-"));
        assert_eq!(names, ["trace"]);
    }
}

#[test]
fn the_dead_letter_of_a_streams_punctuator_has_no_record_to_replay() {
    let broker = Broker::start_default();
    load(&broker, "streams-punctuator");
    let (_, errors) = run(&broker, "replay streams-punctuator-dlt --yes", "", 1);
    assert!(errors.contains("no input record"), "{errors}");
}

#[test]
fn dead_letters_of_a_share_group_are_reported_and_return_with_fresh_attempts() {
    let broker = Broker::start_with(QUICK_GROUPS);
    ok(&broker, "topic create t --config retention.ms=-1");
    ok(&broker, "config set group g share.auto.offset.reset=earliest share.delivery.count.limit=2");
    ok(&broker, "config set group g errors.deadletterqueue.topic.name=dlq.typo");
    run(&broker, "produce t -k = -H trace=1", "a=1\n", 0);
    let finding = |cause: &str| {
        rows(&broker, &["group", "why", "g"])
            .into_iter()
            .find(|row| row["cause"] == cause)
            .map(|it| it.to_string())
    };
    sdk::run(async {
        let client = sdk::client(&broker.bootstrap()).await;
        let mut member = client.consumer().share_group("g").subscribe(["t"]).start().expect("valid options");
        for _ in 0..2 {
            member.recv().await.expect("a record").release();
            member.commit().await.expect("acknowledged");
        }
        let blocked = wait_until(TIMEOUT, "the failure", || finding("dead-letters-blocked"));
        assert!(blocked.contains("dlq.typo") && blocked.contains("does not exist"), "{blocked}");

        ok(&broker, "config unset group g errors.deadletterqueue.topic.name");
        let found = wait_until(TIMEOUT, "the dead letter", || finding("dead-letters"));
        assert!(
            found.contains("offset 0 of t-0 was given up") && found.contains("ottla replay dlq.g`"),
            "{found}"
        );
        assert!(ok(&broker, "config describe topic dlq.g retention.ms").contains("-1"));
        ok(&broker, "replay dlq.g --yes");
        let record = member.recv().await.expect("a record");
        assert_eq!((record.offset(), record.delivery_count()), (1, 1));
        assert_eq!((record.key(), record.value()), (Some(&b"a"[..]), Some(&b"1"[..])));
        assert!(record.headers().any(|header| header == (&b"trace"[..], Some(&b"1"[..]))));
        assert_eq!(finding("dead-letters"), None);
    });
}

#[test]
fn a_group_that_waits_for_the_due_time_of_a_retry_topic_is_not_stuck() {
    for history_bytes in ["1000000", "0"] {
        let broker =
            Broker::start_with(&[QUICK_GROUPS, &[("ottla.history.bytes.max", history_bytes)]].concat());
        // The recorded record, in partition 1, is long overdue. Two others are due in an hour.
        let records = load(&broker, "spring-retry-topic");
        let topic = records[0]["topic"].as_str().expect("a topic");
        ok(&broker, &format!("topic alter {topic} --partitions 3"));
        let due_ms =
            SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_millis() as u64 + 3_600_000;
        let reasons = sdk::run(async {
            let client = sdk::client(&broker.bootstrap()).await;
            let producer = client.producer().start().await.expect("a producer");
            for partition in [0, 2] {
                let due = due_ms.to_be_bytes();
                let record = Record::to(topic)
                    .partition(partition)
                    .header(b"retry_topic-backoff-timestamp", Some(&due[2..]));
                producer.send(record).await.expect("sent").await.expect("written");
            }
            let options = Rebalancing::Eager.member(&client, "g").subscribe([topic]).commit_every(None);
            let mut member = options.start().expect("valid options");
            for _ in 0..3 {
                member.recv().await.expect("a record");
            }
            rows(&broker, &["group", "why", "g"])
        });
        let reasons = reasons
            .iter()
            .filter(|row| row["kind"] == "partition")
            .map(|row| (&row["progress"], &row["reason"]));
        let is_waiting = |(progress, reason): (&Value, &Value)| {
            progress == "moving" && reason.to_string().contains("is due in ")
        };
        assert_eq!(Vec::from_iter(reasons.map(is_waiting)), [true, false, true], "{history_bytes}");
    }
}

#[test]
fn a_filter_with_a_likely_mistake_sends_nothing() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq", "{\"total\":1,\"s\":\"a\"}\ntext\n", 0);
    for options in ["--filter totl\tis\tnull", "--where s!='a' --skip-unusable", "--where total!=x --to 1"] {
        let (_, errors) = run(&broker, &format!("replay dlq --into t --yes {options}"), "", 2);
        assert!(errors.contains("nothing was sent"), "{errors}");
    }
    assert_eq!(replay(&broker, "--into t --where totl=1 --to 1", 1).0, 0);
    assert_eq!(ok(&broker, "consume t"), "");
    assert_eq!(replay(&broker, "--into t --where s!='a' --to 1 --trust-filter", 0).0, 1);

    // An undecodable record no longer matters once it has been skipped.
    assert_eq!(replay(&broker, "--into t --filter total=1 --skip-unusable", 0).0, 1);
    assert_eq!(replay(&broker, "--into t --filter total=1", 0), (0, String::new()));
}

#[test]
fn the_plan_warns_of_possible_duplicates() {
    let broker = Broker::start_with(&[("offsets.retention.minutes", "60"), ("log.retention.ms", "-1")]);
    ok(&broker, "topic create dlq t");
    let produce_old = "produce dlq --json --timestamp 2001-01-01T00:00:00Z";
    run(&broker, produce_old, &letter("t", 0, 0, Some("v")), 0);
    run(&broker, "produce dlq --json", &letter("t", 0, 0, Some("v")), 0);
    let (_, errors) = replay(&broker, "", 0);
    assert!(errors.contains("1 record older than 60m"), "{errors}");
    run(&broker, produce_old, &letter("t", 0, 1, Some("v")), 0);
    let (_, errors) = run(&broker, "replay dlq --into t --dry-run", "", 0);
    assert!(errors.contains("2 records may already have been sent"), "{errors}");
    assert_eq!(replay(&broker, "", 0), (1, String::new()));
}

#[test]
fn old_records_cause_no_warning_if_the_progress_does_not_expire() {
    let broker = Broker::start_with(&[("log.retention.ms", "-1")]);
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq --json --timestamp 2001-01-01T00:00:00Z", &letter("t", 0, 0, Some("v")), 0);
    assert_eq!(replay(&broker, "", 0), (1, String::new()));
}

#[test]
fn a_fallback_topic_keeps_the_progress() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq --json", &(letter("t", 0, 0, Some("a")) + "{\"value\":\"b\"}\n"), 0);
    assert!(replay(&broker, "", 1).1.contains("use --fallback-topic"));
    replay(&broker, "--fallback-topic t", 0);
    assert_eq!(ok(&broker, "consume t"), "a\nb\n");
}

#[test]
fn records_that_were_deleted_before_their_replay_are_reported() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t");
    run(&broker, "produce dlq --transaction", &numbers(5), 0);
    replay(&broker, "--into t --to 1", 0);
    ok(&broker, "topic purge dlq --before 3");
    assert!(
        run(&broker, "replay dlq --into t --dry-run --from 2", "", 1).1.contains("offset 2 has been deleted")
    );
    assert!(replay(&broker, "--into t", 1).1.contains("between offsets 1 and 2 were deleted"));
    ok(&broker, "topic purge dlq --before 6");
    assert_eq!(replay(&broker, "--into t", 0), (0, String::new()));
}

#[test]
fn keys_are_not_placed_by_another_partitioner_than_in_the_source() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t --partitions 8");
    let keyed: String = (0..20).map(|n| format!("{n}:v\n")).collect();
    run(&broker, "produce dlq -k : --partitioner consistent_random", &keyed, 0);
    let (sent, errors) = replay(&broker, "--into t", 1);
    assert!(sent == 0 && errors.contains("use --partitioner consistent_random"), "{errors}");
    assert_eq!(replay(&broker, "--into t --partitioner consistent_random", 0), (20, String::new()));
}

#[test]
fn dead_letters_do_not_replace_newer_values_in_a_compacted_topic() {
    let broker = Broker::start_default();
    ok(&broker, "topic create t --config cleanup.policy=compact");
    run(&broker, "produce t -k : --tombstones", "changed:1\ndeleted:1\nsame:1\nchanged:2\ndeleted:\n", 0);
    for (offset, key) in (0..).zip(["changed", "deleted", "same"]) {
        let line =
            letter("t", 0, offset, Some("corrected")).replacen('{', &format!("{{\"key\":\"{key}\","), 1);
        run(&broker, "produce dlq --json", &line, 0);
    }
    let (sent, errors) = replay(&broker, "", 1);
    assert!(sent == 1 && errors.contains("use --overwrite"), "{errors}");
    assert_eq!(ok(&broker, "consume t --latest -k :"), "changed:2\nsame:corrected\n");
    assert_eq!(replay(&broker, "--overwrite", 0), (2, String::new()));
}

#[test]
fn a_replayed_value_is_not_newer_than_the_rest_of_its_source() {
    let broker = Broker::start_default();
    ok(&broker, "topic create t --config cleanup.policy=compact");
    run(&broker, "produce dlq -k : --timestamp 1h", "a:1\na:2\nb:old\n", 0);
    run(&broker, "produce t -k :", "b:new\n", 0);
    assert_eq!(replay(&broker, "--into t --to 1", 0).0, 1);
    assert_eq!(replay(&broker, "--into t", 1).0, 1);
    assert_eq!(ok(&broker, "consume t --latest -k :"), "b:new\na:2\n");
}

#[test]
fn a_time_range_is_exact_and_leaves_other_records_for_later() {
    let broker = Broker::start_with(&[("log.retention.ms", "-1")]);
    ok(&broker, "topic create dlq t");
    let lines = [5, 10, 6, 20, 19, 30]
        .map(|ms| format!("{}\n", json!({"value": format!("{ms},"), "timestamp_ms": ms})));
    run(&broker, "produce dlq --json", &lines.concat(), 0);
    for options in ["--from @10 --to @20", "", "--from @10 --to @20 --again", ""] {
        assert_eq!(replay(&broker, format!("--into t {options}").trim(), 0).1, "");
    }
    assert_eq!(ok(&broker, "consume t --kcat-format %s"), "10,19,5,6,20,30,10,19,");
}

#[test]
fn the_same_record_from_two_groups_is_refused() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t");
    for group in ["a", "b"] {
        run(
            &broker,
            &format!("produce dlq --json -H __dlq.errors.group={group}"),
            &letter("t", 0, 0, Some("v")),
            0,
        );
    }
    assert!(run(&broker, "replay dlq --yes", "", 2).1.contains("select one group"));
    assert_eq!(replay(&broker, "--header __dlq.errors.group=a", 0), (1, String::new()));
}

#[test]
fn replays_to_another_destination_cause_no_warning() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq first second third");
    run(&broker, "produce dlq", &numbers(3), 0);
    run(&broker, "produce second", "own\n", 0);
    replay(&broker, "--into first", 0);
    assert_eq!(replay(&broker, "--into second --filter offset<2", 0), (2, String::new()));
    assert_eq!(replay(&broker, "--into third", 0), (3, String::new()));
    assert!(replay(&broker, "--into second", 0).1.contains("may already have been sent"));
}

#[test]
fn a_time_range_that_may_include_deleted_records_is_incomplete() {
    let broker = Broker::start_default();
    ok(&broker, "topic create dlq t done recent retained");
    for age in ["5h", "4h", "1h"] {
        run(&broker, &format!("produce dlq --timestamp {age}"), "v\n", 0);
    }
    replay(&broker, "--into done --from 10h", 0);
    ok(&broker, "topic purge dlq --before 1 --yes");
    assert_eq!(replay(&broker, "--into done --from 10h", 0).0, 0);
    assert_eq!(replay(&broker, "--into recent --from 2h", 0).0, 1);
    assert_eq!(replay(&broker, "--into retained --from 10h", 0).0, 2);
    let (sent, errors) = replay(&broker, "--into t --from 10d", 1);
    assert!(sent == 2 && errors.contains("before offset 1 have been deleted"), "{errors}");
}
