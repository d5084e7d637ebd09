//! Tables with one row for each key. `verify` compares their rows with the latest records.

use super::*;

const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// The JSON that Kafka Connect writes for a key with an `id` of this type.
fn key(kind: &str, id: i64) -> String {
    json!({"schema": {"type": "struct", "fields": [{"type": kind, "field": "id"}]}, "payload": {"id": id}})
        .to_string()
}

/// One of Debezium's events, as a line for `produce --json`.
fn event(op: &str, key: Option<String>, note: &str) -> Value {
    let row =
        |name| json!({"type": "struct", "field": name, "fields": [{"type": "string", "field": "note"}]});
    let schema =
        json!({"type": "struct", "fields": [row("before"), row("after"), {"type": "string", "field": "op"}]});
    let after = if matches!(op, "d" | "t") { Value::Null } else { json!({"note": note}) };
    let value = json!({"schema": schema, "payload": {"before": null, "after": after, "op": op}});
    json!({"key": key, "value": value.to_string()})
}

fn change(op: &str, id: i64) -> Value {
    event(op, Some(key("int32", id)), op)
}

fn at(mut record: Value, partition: i32, timestamp_ms: i64) -> Value {
    (record["partition"], record["timestamp"]) = (partition.into(), timestamp_ms.into());
    record
}

/// Adds the time at which Debezium has processed the event, and removes the event's schema.
fn processed(mut record: Value, time_ns: i64) -> Value {
    let envelope: Value = serde_json::from_str(record["value"].as_str().expect("text")).expect("JSON");
    let mut event = envelope["payload"].clone();
    event["ts_ns"] = time_ns.into();
    record["value"] = event.to_string().into();
    record
}

/// One of Debezium's events without a schema, from a source table of this name.
fn plain(op: &str, table: &str, id: i64, after: Value) -> Value {
    let source = json!({"connector": "postgresql", "db": "shop", "table": table});
    let value = json!({"before": null, "after": after, "source": source, "op": op});
    json!({"key": (op != "t").then(|| json!({"id": id}).to_string()), "value": value.to_string()})
}

impl Lake {
    fn send(&self, records: impl IntoIterator<Item = Value>) {
        let lines: String = records.into_iter().map(|record| format!("{record}\n")).collect();
        self.produce("t --json", &lines);
    }

    /// The numbers of inserted, updated and deleted rows.
    #[track_caller]
    fn upsert(&self, records: impl IntoIterator<Item = Value>) -> Value {
        self.send(records);
        fields(&self.table("sync t --once --upsert", 0), "inserted updated deleted")
    }

    #[track_caller]
    fn assert_paused(&self, options: &str, part: &str) {
        let error = self.table(&format!("sync t --once {options}"), 1)["error"].to_string();
        assert!(error.contains(part), "{error}");
    }

    /// Checks that the table pauses, and continues with the id from the message.
    #[track_caller]
    fn accept(&self, options: &str, part: &str) -> Value {
        let line = format!("sync t --once --upsert {options}");
        let error = self.table(&line, 1)["error"].to_string();
        assert!(error.contains(part), "{error}");
        let id = &error.split_once("--accept ").expect("an id").1[..8];
        fields(&self.table(&format!("{line} --accept {id}"), 0), "inserted updated deleted")
    }

    fn warnings(&self) -> String {
        self.table("status t", 0)["warnings"].to_string()
    }
}

fn lake_with_topic(broker: &Broker, options: &str) -> Lake {
    let lake = Lake::new(broker);
    lake.ottla(&format!("topic create t -c retention.ms=-1 {options}"));
    lake
}

#[test]
fn each_kind_of_deletion_removes_the_row_of_an_equal_key() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    assert_eq!(lake.upsert((1..=6).map(|id| change("r", id))), json!([6, 0, 0]));
    let with_value = |id, value: Value| json!({"key": key("int64", id), "value": value});
    let empty_envelope = json!({"schema": {"type": "struct", "fields": []}, "payload": null});
    let records = [
        event("d", Some(key("int64", 1)), ""),
        with_value(2, Value::Null),
        with_value(3, empty_envelope.to_string().into()),
        with_value(4, r#"{"__deleted":"true"}"#.into()),
        change("u", 5),
        change("d", 5),
        change("c", 5),
        change("d", 99),
    ];
    assert_eq!(lake.upsert(records), json!([1, 1, 5]));
    lake.assert_exact("t", 2, 0);
    assert_eq!(fields(&lake.table("status t", 0), "upsert rows warnings"), json!([true, 2, []]));
}

#[test]
fn the_mode_is_remembered_and_cannot_be_changed() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert([change("c", 1)]);
    lake.send([change("u", 1)]);
    assert_eq!(lake.table("sync t --once", 0)["updated"], 1);
    assert_eq!(fields(&lake.table("sync t --once --table history", 0), "rows updated"), json!([2, null]));
    lake.assert_paused("--upsert --table history", "its mode cannot be changed");
}

#[test]
fn a_key_that_has_moved_to_another_partition_keeps_its_latest_record() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "-p 3");
    // Key 1 moves up and is deleted, key 2 moves down and is deleted, and key 3 is inserted again elsewhere.
    let history = [("c", 1, 0), ("c", 2, 2), ("c", 3, 2), ("d", 3, 2), ("d", 1, 2), ("d", 2, 0), ("c", 3, 1)];
    let records =
        history.into_iter().zip(1..).map(|((op, id, partition), ms)| at(change(op, id), partition, ms));
    assert_eq!(lake.upsert(records), json!([4, 0, 3]));
    lake.assert_exact("t", 1, 0);
    // Only another key has a later record in the partition that key 4 has left.
    lake.upsert([at(change("c", 4), 1, 10), at(change("c", 5), 1, 20)]);
    lake.upsert([at(change("u", 4), 2, 15)]);
    assert_eq!(lake.warnings(), "[]");

    lake.send([at(change("u", 3), 0, 5)]);
    lake.accept("", "also has a record in another partition");
    assert!(lake.warnings().contains("unknown order"));
    assert_eq!(lake.table("verify t", 1)["altered"], 1);
}

#[test]
fn a_deletion_in_a_new_partition_waits_for_an_open_transaction() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert([change("c", 1)]);
    let mut open = spawn(&broker, &words("produce t --key other --verbose --transaction"));
    open.stdin.as_mut().expect("piped").write_all(b"value\n").expect("it reads");
    let acknowledged = lines_of(open.stdout.take());
    acknowledged.recv_timeout(TIMEOUT).in_time("the record's offset");
    lake.send([change("u", 1)]);
    lake.ottla("topic alter t --partitions 2 --yes");
    let mut deletion = change("d", 1);
    deletion["partition"] = 1.into();
    assert_eq!(lake.upsert([deletion]), json!([0, 0, 0]));

    drop(open.stdin.take());
    assert_eq!(end_of(&mut open), Some(0));
    lake.await_status("t", "unstable_offsets", json!([0]));
    assert_eq!(fields(&lake.table("sync t --once", 0), "inserted updated deleted"), json!([1, 1, 1]));
    lake.assert_exact("t", 1, 0);
}

#[test]
fn a_truncation_is_applied_unless_its_order_is_unknown() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "-p 2");
    lake.upsert([at(change("c", 1), 0, 1), at(change("c", 2), 1, 1)]);
    let truncation = |ms| at(event("t", None, ""), 0, ms);
    let records =
        [at(change("c", 3), 1, 2), truncation(3), at(change("c", 1), 0, 3), at(change("c", 4), 1, 4)];
    assert_eq!(lake.upsert(records), json!([3, 0, 3]));
    lake.assert_exact("t", 2, 0);
    lake.ottla("topic purge t -p 0 --yes");
    lake.assert_exact("t", 1, 1);
    lake.send([truncation(5), at(change("c", 5), 1, 5)]);
    lake.assert_paused("", "the source table was truncated");
    assert_eq!(lake.table("status t", 1)["rows"], 2);
}

#[test]
fn the_times_of_events_order_those_of_one_millisecond() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "-p 3");
    let in_order = |ms, events: Vec<(Value, i32)>| {
        events
            .into_iter()
            .zip(ms * 100..)
            .map(move |((record, partition), ns)| at(processed(record, ns), partition, ms))
    };
    // Key 1 is deleted in partition 2 and returns in partition 0, where key 2 is deleted.
    let events = vec![(change("d", 1), 2), (change("c", 2), 2), (change("c", 1), 0), (change("d", 2), 0)];
    let tombstone = at(json!({"key": key("int32", 1), "value": null}), 2, 1);
    assert_eq!(lake.upsert(in_order(1, events).chain([tombstone])), json!([1, 0, 0]));
    lake.assert_exact("t", 1, 0);

    let truncation = (event("t", None, ""), 1);
    let events =
        vec![(change("c", 3), 0), (change("c", 4), 2), truncation, (change("c", 5), 0), (change("c", 6), 2)];
    assert_eq!(lake.upsert(in_order(2, events)), json!([3, 0, 2]));
    lake.assert_exact("t", 2, 0);
    assert_eq!(lake.warnings(), "[]");

    let update = |partition, ms| at(processed(change("u", 5), 300), partition, ms);
    lake.send([update(0, 3), update(1, 3)]);
    lake.assert_paused("", "the same or a later timestamp");
    assert_eq!(lake.upsert([update(1, 4)]), json!([0, 3, 0]));
}

#[test]
fn a_row_that_looks_like_an_event_is_unwrapped_only_once() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let row = json!({"op": "d", "before": "a", "after": "b"});
    lake.send([json!({"key": "k", "value": json!({"op": "c", "before": null, "after": row}).to_string()})]);
    assert_eq!(
        fields(&lake.table("sync t --once --upsert --infer-schema", 0), "inserted bad_rows"),
        json!([1, 0])
    );
    lake.assert_exact("t", 1, 0);
}

#[test]
fn a_new_table_pauses_if_compaction_has_kept_old_forms_of_keys() {
    let broker = options().set("log.cleaner.backoff.ms", 20).start();
    let lake = lake_with_topic(
        &broker,
        "-c cleanup.policy=compact -c segment.bytes=1MiB -c min.cleanable.dirty.ratio=0",
    );
    lake.upsert([json!({"key": key("int32", 1), "value": "old"})]);
    (0..3).for_each(|_| lake.send([json!({"key": key("int64", 2), "value": "x".repeat(600_000)})]));
    wait_until(TIMEOUT, "compaction", || {
        (said_with(&broker, &words("consume t -n 2 --kcat-format %o,"), b"") == "0,2,").then_some(())
    });
    lake.table("sync t --once", 0);
    assert_eq!(lake.warnings(), "[]");
    // No tombstone can have expired yet.
    lake.table("sync t --once --upsert --table early", 0);
    lake.ottla("topic alter t -c delete.retention.ms=1 --yes");
    assert_eq!(lake.accept("--table late", "the topic is compacted")[0], 2);
}

#[test]
fn another_primary_key_pauses_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let record = |key: Value| event("c", Some(key.to_string()), "text");
    lake.upsert([json!({"id": 1}), json!({"id": null}), json!({"id": 2, "region": null})].map(record));
    lake.upsert([json!({"key": r#"{"other":1}"#, "value": "no event"})]);
    lake.send([record(json!({"id": 1, "region": "north"}))]);
    assert_eq!(lake.accept("", "from id to id, region (text)"), json!([1, 0, 0]));
    assert_eq!(lake.upsert([record(json!({"id": 2, "region": "south"}))]), json!([1, 0, 0]));
}

#[test]
fn json_keys_are_compared_by_value() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let record = |key: &str, value: Option<&str>| json!({"key": key, "value": value});
    let keys = [r#"{"b":2, "a":1}"#, r#"{"id":"é"}"#, "1.1", "1.10"];
    assert_eq!(lake.upsert(keys.map(|key| record(key, Some("old")))), json!([4, 0, 0]));
    let records = [record(r#"{"a":1.0,"b":2}"#, Some("new")), record(r#"{ "id": "\u00e9" }"#, None)];
    assert_eq!(lake.upsert(records), json!([0, 1, 1]));
    lake.assert_exact("t", 3, 0);
    assert_eq!(lake.warnings(), "[]");
}

#[test]
fn records_that_cannot_give_the_row_of_the_source_are_reported() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.send([event("c", None, "no key")]);
    lake.assert_paused("--upsert", "none of the records has a key");
    lake.table("status t", 1);
    lake.table("verify t", 1);
    lake.upsert((1..=3).map(|id| change("r", id)));
    assert_eq!(lake.upsert([json!({"key": key("int32", 2), "value": "damaged"})]), json!([0, 1, 0]));
    let warnings = lake.warnings();
    assert!(
        warnings.contains("1 record without a key") && warnings.contains("1 row with a kafka_error"),
        "{warnings}"
    );
    assert_eq!(fields(&lake.table("verify t", 0), "matched incomplete"), json!([3, 1]));
    lake.upsert([change("d", 2)]);
    assert!(!lake.warnings().contains("kafka_error"));
}

#[test]
fn an_unchanged_value_is_kept() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let row = |op, id, text: &str, list: Value| {
        plain(op, "posts", id, json!({"id": id, "text": text, "list": list}))
    };
    let unchanged = |id| row("u", id, PLACEHOLDER, json!(PLACEHOLDER.as_bytes()));
    let with_map = |map: Value| plain("u", "posts", 1, json!({"id": 1, "text": PLACEHOLDER, "map": map}));
    let tables = ["--table plain", "--table typed"];
    lake.table("sync t --once --upsert --table typed --infer-schema", 0);
    for records in [
        vec![row("c", 1, "one", json!([1, 2])), row("c", 2, "two", json!([])), unchanged(1), unchanged(1)],
        vec![unchanged(2), row("u", 1, "new", json!(PLACEHOLDER.as_bytes())), unchanged(1)],
        vec![with_map(json!({"a": "b"})), with_map(json!({PLACEHOLDER: PLACEHOLDER}))],
    ] {
        lake.send(records);
        for table in tables {
            assert_eq!(lake.table(&format!("sync t --once --upsert {table}"), 0)["bad_rows"], 0);
            assert_eq!(
                fields(&lake.table(&format!("verify t {table}"), 0), "matched incomplete"),
                json!([2, 0])
            );
        }
    }
    lake.ottla("topic purge t --before 4 --yes");
    tables.iter().for_each(|table| lake.assert_exact(&format!("t {table}"), 2, 0));
}

#[test]
fn verify_compares_a_kept_value_with_its_record() {
    let broker = options().start();
    let lakes = ["right", "wrong"].map(|text| {
        let lake = lake_with_topic(&broker, "");
        lake.send([text, PLACEHOLDER].map(|note| at(event("u", Some(key("int32", 1)), note), 0, 1)));
        lake.table("sync t --once --upsert --no-maintenance", 0);
        lake.assert_exact("t", 1, 0);
        if text == "right" {
            lake.ottla("topic delete t --yes");
        }
        lake
    });
    let [other, own] = lakes.each_ref().map(|lake| {
        let mut files = data_files(lake.directory.path()).into_iter();
        files.find(|path| !path.to_string_lossy().contains("deletes")).expect("a data file")
    });
    std::fs::copy(other, own).expect("a data file");
    assert_eq!(lakes[1].table("verify t", 1)["altered"], 1);
}

#[test]
fn a_placeholder_without_an_earlier_value_pauses_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let unchanged = |id| event("u", Some(key("int32", id)), PLACEHOLDER);
    assert_eq!(lake.upsert([unchanged(1), change("u", 1)]), json!([1, 1, 0]));
    lake.send([unchanged(2), unchanged(3)]);
    assert_eq!(lake.accept("", "REPLICA IDENTITY FULL"), json!([2, 0, 0]));
    assert_eq!(fields(&lake.table("verify t", 0), "matched incomplete"), json!([3, 2]));
    assert!(lake.warnings().contains("2 rows with a kafka_error"));
    lake.send([unchanged(2)]);
    lake.assert_paused("", "no earlier value");
    lake.upsert([change("u", 2), change("d", 3)]);
    assert_eq!(lake.warnings(), "[]");
}

#[test]
fn a_truncation_deletes_only_the_rows_of_its_source_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let insert = |table, id| plain("c", table, id, json!({"id": id}));
    let truncate = |table| plain("t", table, 0, Value::Null);
    assert_eq!(lake.upsert([insert("a", 1), insert("a", 2), truncate("empty")]), json!([2, 0, 0]));
    lake.assert_exact("t", 2, 0);
    let records = [insert("b", 2), insert("b", 3), insert("a", 4), truncate("a"), insert("a", 5)];
    assert_eq!(lake.upsert(records), json!([3, 1, 2]));
    lake.assert_exact("t", 3, 0);

    lake.ottla("topic purge t --before 4 --yes");
    lake.send([truncate("b")]);
    assert_eq!(lake.accept("", "whether that includes 1 row"), json!([0, 0, 1]));
    lake.assert_exact("t", 1, 1);
}

#[test]
fn events_in_a_payload_and_documents_are_read() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let wrapped = |mut record: Value| {
        record["value"] = format!(r#"{{"payload":{}}}"#, record["value"].as_str().expect("text")).into();
        record
    };
    let document = |id| plain("c", "c", id, json!({"city": "Oslo"}).to_string().into());
    lake.send([document(1), wrapped(document(2)), wrapped(plain("d", "c", 1, Value::Null))]);
    assert!(said_with(&broker, &words("schema infer t --upsert"), b"").contains("city"));
    assert_eq!(lake.upsert([]), json!([2, 0, 1]));
    lake.assert_exact("t", 1, 0);
    let partial = json!({"after": null, "updateDescription": {}, "source": {}, "op": "u"});
    lake.send([json!({"key": r#"{"id":2}"#, "value": partial.to_string()})]);
    lake.accept("", "capture.mode");
}

#[test]
fn change_events_that_are_not_read_pause_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let record = |value: Value| json!({"key": "k", "value": value.to_string()});
    lake.upsert([record(json!({"type": "delete", "op": "d", "data": {}}))]);
    let maxwell = || record(json!({"database": "shop", "table": "t", "type": "delete", "data": {"id": 1}}));
    lake.send([maxwell()]);
    lake.assert_paused("--upsert --table typed --infer-schema", "looks like a change event");
    assert_eq!(lake.accept("", "looks like a change event"), json!([0, 1, 0]));
    lake.upsert([maxwell()]);
    lake.send([plain("x", "t", 1, json!({}))]);
    assert_eq!(lake.accept("", "unknown operation"), json!([1, 0, 0]));
}

#[test]
fn decimals_in_base64_pause_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert([plain("c", "t", 1, json!({"city": "Oslo"}))]);
    let priced = |id| plain("c", "t", id, json!({"city": "Lund", "net": "BNI="}));
    lake.send([priced(2)]);
    lake.assert_paused("--upsert --table typed --infer-schema", "decimal.handling.mode");
    assert_eq!(lake.accept("", "the values of net look like decimals"), json!([1, 0, 0]));
    lake.upsert([priced(3)]);
    assert_eq!(lake.warnings(), "[]");
}

#[test]
fn a_new_table_pauses_if_the_first_records_are_gone() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.send((1..=3).map(|id| change("c", id)));
    lake.ottla("topic purge t --before 2 --yes");
    lake.assert_paused("--upsert", "first records were deleted");
    assert_eq!(lake.table("status t", 1)["state"], "paused");
    assert_eq!(lake.accept("", "first records were deleted"), json!([1, 0, 0]));
    lake.upsert([change("c", 4)]);
    assert!(lake.warnings().contains("first records"));
}

#[test]
fn another_snapshot_pauses_the_table_only_if_it_lacks_rows() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let snapshot = |ms, ids: &[i64]| Vec::from_iter(ids.iter().map(|id| at(change("r", *id), 0, ms)));
    lake.upsert(snapshot(1, &[1, 2]));
    lake.upsert(snapshot(2, &[1, 2, 3]));
    lake.upsert([at(change("c", 4), 0, 3)]);
    lake.upsert(snapshot(4, &[0, 1, 2, 3, 4]));
    assert_eq!(lake.warnings(), "[]");
    lake.send(snapshot(5, &[0, 1, 3]));
    lake.accept("", "lacks 2 rows");
    lake.upsert([at(change("c", 5), 0, 6)]);
}

/// The records of a snapshot of a source table, one millisecond apart.
fn snapshot_of(table: &str, ids: std::ops::Range<i64>, first_ms: i64) -> Vec<Value> {
    let record = |id| {
        let mut record = plain("r", table, id, json!({"id": id}));
        let mut event: Value = serde_json::from_str(record["value"].as_str().expect("text")).expect("JSON");
        event["source"]["snapshot"] = if id == ids.start { "first" } else { "true" }.into();
        record["value"] = event.to_string().into();
        at(record, 0, first_ms + id)
    };
    ids.clone().map(record).collect()
}

#[test]
fn a_restarted_snapshot_is_counted_anew_and_one_with_only_other_keys_pauses_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert(snapshot_of("a", 0..6, 100));
    let again = snapshot_of("a", 0..6, 300);
    lake.upsert([&snapshot_of("a", 0..3, 200), &again, &again[4..]].concat());
    assert_eq!(lake.warnings(), "[]");
    lake.send(snapshot_of("a", 6..8, 400));
    lake.accept("", "lacks 6 rows");
}

#[test]
fn a_snapshot_of_one_of_several_source_tables_does_not_pause_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert([snapshot_of("a", 0..3, 100), snapshot_of("b", 3..6, 100)].concat());
    assert_eq!(lake.warnings(), "[]");
    assert_eq!(lake.upsert(snapshot_of("a", 0..3, 200)), json!([0, 3, 0]));
    assert!(lake.warnings().contains("another snapshot"));
}

#[test]
fn a_placeholder_in_a_field_that_was_never_inferred_pauses_the_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.send([plain("c", "a", 1, json!({"id": 1, "body": "long text"}))]);
    lake.table("sync t --once --upsert --infer-schema", 0);
    lake.send([plain("u", "a", 1, json!({"id": 1, "text": PLACEHOLDER}))]);
    lake.accept("", "the unchanged value of text");
}

#[test]
fn a_field_that_has_had_text_is_not_taken_for_a_decimal_in_a_later_run() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert([plain("c", "a", 1, json!({"nick": "hello world"}))]);
    assert_eq!(lake.upsert([plain("c", "a", 2, json!({"nick": "AA=="}))]), json!([1, 0, 0]));
}

#[test]
fn a_pause_names_the_options_that_the_next_command_needs_again() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.send([plain("c", "a", 1, json!({"price": "BNI="}))]);
    for part in [
        "--table NAME --upsert --infer-schema",
        "so repeat --infer-schema",
        "--accept typo does not answer this",
    ] {
        lake.assert_paused("--upsert --infer-schema --accept typo", part);
    }
}

#[test]
fn a_key_that_loses_its_schema_pauses_the_table() {
    let broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let lake = lake_with_topic(&broker, "");
    for kind in ["int", "long"] {
        said_with(&broker, &words("schema register t-key -"), json!({"type": kind}).to_string().as_bytes());
    }
    let record = |id: char| json!({"key": format!("\0\0\0\0{id}\x02"), "value": "text"});
    assert_eq!(lake.upsert([record('\x01'), record('\x02')]), json!([1, 1, 0]));
    lake.send([record('\x03')]);
    lake.assert_paused("", "cannot be decoded, unlike the earlier keys");
}

#[test]
fn compaction_pauses_a_table_only_if_a_tombstone_may_have_expired() {
    let broker = options().set("log.cleaner.backoff.ms", 20).start();
    let lake = lake_with_topic(
        &broker,
        "-c cleanup.policy=compact -c segment.bytes=1MiB -c min.cleanable.dirty.ratio=0",
    );
    let compact_up_to = |offset: &str| {
        lake.produce("t --key k", &format!("{}\n", "x".repeat(600_000)).repeat(3));
        wait_until(TIMEOUT, "compaction", || {
            (said_with(&broker, &words("consume t -n 1 --format {offset}"), b"").trim() == offset)
                .then_some(())
        });
    };
    lake.upsert([json!({"key": "k", "value": "first"})]);
    compact_up_to("2");
    lake.table("sync t --once", 0);
    lake.ottla("topic alter t -c delete.retention.ms=1 --yes");
    compact_up_to("5");
    lake.assert_paused("", "may have been a tombstone");
    lake.ottla("topic alter t -c delete.retention.ms=1d --yes");
    lake.assert_paused("", "may have been a tombstone");
    assert_eq!(lake.table("status t", 1)["state"], "paused");
    lake.table("verify t", 1);
    lake.table("sync t --once --upsert --table new", 0);
    lake.assert_exact("t --table new", 1, 0);
}

#[test]
fn a_recreated_topic_requires_a_new_table() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    lake.upsert([change("c", 1)]);
    lake.ottla("topic delete t --yes");
    lake.ottla("topic create t");
    lake.send([change("c", 2)]);
    let error = lake.table("sync t --once", 1)["error"].to_string();
    assert!(error.contains("--table NAME --upsert") && !error.contains("--accept"), "{error}");
}

#[test]
fn the_memory_limit_pauses_a_table_until_it_is_raised() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let records =
        |first: i64| (first..first + 2000).map(|id| json!({"key": id.to_string(), "value": "text"}));
    lake.send(records(0));
    lake.assert_paused("--upsert --upsert-memory 20KiB", "higher --upsert-memory");
    lake.table("sync t --once --upsert-memory 200KiB", 0);
    lake.send(records(1000));
    lake.assert_paused("--upsert-memory 20KiB", "higher --upsert-memory");
    assert_eq!(fields(&lake.table("sync t --once", 0), "inserted updated"), json!([1000, 1000]));
    lake.assert_exact("t", 3000, 0);
}

#[test]
fn verify_finds_outdated_missing_and_undeleted_rows() {
    let broker = options().start();
    let lake = lake_with_topic(&broker, "");
    let mut files = Vec::new();
    for records in
        [[change("c", 1), change("c", 2), change("c", 3)], [change("u", 1), change("d", 2), change("c", 4)]]
    {
        lake.send(records);
        lake.table("sync t --once --upsert --no-maintenance", 0);
        let mut added = data_files(lake.directory.path());
        added.retain(|path| !files.contains(path) && !path.to_string_lossy().contains("deletes"));
        files.extend(added);
    }
    lake.assert_exact("t", 3, 0);
    // The table now has the first versions of keys 1 and 2, and key 3 twice.
    std::fs::copy(&files[0], &files[1]).expect("a data file");
    let result = lake.table("verify t", 1);
    assert_eq!(
        fields(&result, "matched missing duplicate altered unexpected"),
        json!([1, 1, 1, 1, 1]),
        "{result}"
    );
}
