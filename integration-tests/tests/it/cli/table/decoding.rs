//! What a table remembers about its decoding, inferred schemas, and warnings.

use super::*;

/// Runs `sync --once`, and returns its notes.
#[track_caller]
fn notes(lake: &Lake, arguments: &str) -> String {
    let output = run(&lake.bootstrap, &lake.arguments(&format!("sync --once {arguments}")));
    assert!(output.status.success(), "{output:?}");
    String::from_iter(text(&output.stdout).lines().filter(|line| line.contains(r#""kind":"note""#)))
}

fn warnings(lake: &Lake) -> String {
    lake.table("status t", 0)["warnings"].to_string()
}

/// Runs `sync --once`, and returns why the table is paused.
#[track_caller]
fn pause(lake: &Lake, arguments: &str) -> String {
    lake.table(&format!("sync --once {arguments}"), 1)["error"].to_string()
}

fn schema_file(lake: &Lake, name: &str, schema: &str) -> String {
    let file = lake.directory.path().join(name);
    std::fs::write(&file, schema).expect("a file");
    format!("t --schema-file {}", file.display())
}

#[test]
fn an_inferred_schema_evolves_without_the_option() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t --partitions 3");
    assert_eq!(notes(&lake, "t --infer-schema"), "");
    for lines in ["{\"tags\":[]}\n", "{\"n\":1,\"tags\":[]}\n", "\u{feff}{\"n\":2,\"tags\":[\"a\"]}\n"] {
        lake.produce("t", lines);
        assert_eq!(notes(&lake, "t"), "");
    }
    lake.produce("t", "{\"n\":2.5}\n{\"n\":\"none\"}\nnot JSON\n");
    assert!(notes(&lake, "t").contains("string"));
    assert_eq!(warnings(&lake), "[]");
    assert_eq!(fields(&lake.table("status t", 0), "bad_rows decoding"), json!([1, "--infer-schema"]));
    lake.assert_exact("t", 6, 0);
}

#[test]
fn inference_unwraps_change_events_and_ignores_placeholders() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let event = |key: i32, op: &str, after: Value| {
        format!("{key}\t{}\n", json!({"op": op, "before": {"old": 1}, "after": after}))
    };
    let produce =
        |events: &[String]| said_with(&broker, &["produce", "t", "-k", "\t"], events.concat().as_bytes());
    produce(&[
        event(1, "c", json!({"n": 1, "tags": [1]})),
        event(2, "c", json!({"n": 1, "tags": [2]})),
        event(2, "u", json!({"n": 2, "tags": "__debezium_unavailable_value"})),
        event(3, "d", Value::Null),
    ]);
    let schema: Value =
        serde_json::from_slice(&run(&broker, &words("schema infer t --upsert")).stdout).expect("JSON");
    let integer = json!({"type": ["integer", "null"]});
    assert_eq!(
        schema["properties"],
        json!({"n": integer, "tags": {"type": ["array", "null"], "items": integer}})
    );
    assert_eq!(notes(&lake, "t --upsert --infer-schema"), "");
    produce(&[event(4, "c", json!({"n": 0.5}))]);
    assert!(notes(&lake, "t").contains("double"));
    lake.assert_exact("t", 3, 0);
}

#[test]
fn a_schema_file_is_remembered_until_another_replaces_it() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", r#"{"a":1}"#);
    let wrong = schema_file(&lake, "wrong.avsc", r#""double""#);
    assert!(lake.table(&format!("sync --once {wrong}"), 1)["error"].to_string().contains("fits none"));
    assert_eq!(notes(&lake, &schema_file(&lake, "a.json", r#"{"properties":{"a":{"type":"integer"}}}"#)), "");
    lake.produce("t", r#"{"a":2}"#);
    assert_eq!(notes(&lake, "t"), "");
    let other = schema_file(&lake, "b.json", r#"{"properties":{"b":{"type":"integer"}}}"#);
    assert!(notes(&lake, &other).contains("values are now decoded with --schema-file"));
    lake.produce("t", r#"{"a":3}"#);
    assert!(
        lake.table("sync --once t", 1)["error"].to_string().contains("declares none of the value's fields")
    );
    assert_eq!(notes(&lake, "t --accept unknown-schemas"), "");
    lake.assert_exact("t", 3, 0);
}

#[test]
fn the_fields_that_inference_leaves_out_are_named() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let rare = Vec::from_iter((0..501).map(|n| format!(r#""rare{n}":1"#))).join(",");
    lake.produce("t", &format!("{{{rare}}}\n{}", "{\"id\":1}\n".repeat(2)));
    let inferred = text(&run(&broker, &words("schema infer t")).stderr).to_string();
    for text in [inferred, notes(&lake, "t --infer-schema"), warnings(&lake)] {
        assert!(text.contains("these fields are only in kafka_raw: rare499, rare500"), "{text}");
    }
    lake.produce("t", r#"{"id":2,"late":1}"#);
    assert!(notes(&lake, "t").contains("rare500, late"));
    lake.assert_exact("t", 4, 0);
}

#[test]
fn a_sample_without_usable_json_is_refused_with_the_reason() {
    let broker = options().set("message.max.bytes", 16 << 20).start();
    let lake = Lake::new(&broker);
    let (deep, large) = ("[".repeat(101) + &"]".repeat(101), format!("[{}0]", "0,".repeat(4_000_000)));
    for (topic, value, reason) in [
        ("text", "id=1", "it is not JSON"),
        ("deep", &deep, "100 levels deep"),
        ("large", &large, "too large"),
    ] {
        lake.ottla(&format!("topic create {topic}"));
        lake.produce(topic, value);
        let output = run(&broker, &["schema", "infer", topic]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        for text in [text(&output.stderr).to_string(), pause(&lake, &format!("{topic} --infer-schema"))] {
            assert!(text.contains(reason), "{text}");
        }
    }
    lake.produce("text", r#"{"id":2}"#);
    assert_eq!(fields(&lake.table("sync --once text --infer-schema", 0), "bad_rows"), json!([1]));
}

#[test]
fn a_table_pauses_while_its_latest_records_do_not_fit() {
    let broker = options().start();
    for bad in ["not JSON\n", "{\"b\":1}\n", "{\"a\":\"text\"}\n"] {
        let lake = Lake::new(&broker);
        lake.ottla("topic create t");
        lake.produce("t", &format!("{{\"a\":1}}\n{}", bad.repeat(9)));
        notes(&lake, &schema_file(&lake, "a.json", r#"{"properties":{"a":{"type":"integer"}}}"#));
        lake.produce("t", bad);
        assert!(pause(&lake, "t").contains("10 consecutive records do not fit the schema (offset 10 of t-0"));
        lake.produce("t", r#"{"a":2}"#);
        notes(&lake, "t");
        lake.produce("t", &bad.repeat(10));
        assert!(pause(&lake, "t").contains("--accept unknown-schemas"));
        notes(&lake, "t --accept unknown-schemas");
        lake.produce("t", bad);
        notes(&lake, "t");
        lake.assert_exact("t", 23, 0);
        lake.ottla("topic delete t --yes");
    }
}

#[test]
fn a_declared_double_rounds_whole_numbers_only_on_request() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let number = json!({"type": "number"});
    let schema = json!({"properties": {"id": number, "sum": number, "ratio": number}}).to_string();
    let lines = [
        r#"{"id":1234567890123456789,"ratio":0.99999999999999999999}"#,
        r#"{"id":1.0,"ratio":6.0221407600000001234e23}"#,
        r#"{"sum":1234567890123456789.0,"ratio":1152921504606846976}"#,
    ];
    lake.produce("t", &lines.join("\n"));
    let file = schema_file(&lake, "a.json", &schema);
    assert!(pause(&lake, &file).contains("column id is a double, and would round"));
    for text in [notes(&lake, &format!("{file} --accept rounded-numbers")), warnings(&lake)] {
        let is_named = |name: &str| text.contains(&format!("column {name} is a double and has rounded"));
        assert_eq!(["id", "sum", "ratio"].map(is_named), [true, true, false], "{text}");
    }
}

#[test]
fn a_schema_file_without_any_of_the_fields_does_not_replace_rows_silently() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let produce = |lines: &str| said_with(&broker, &["produce", "t", "-k", "\t"], lines.as_bytes());
    let right = schema_file(&lake, "a.json", r#"{"properties":{"a":{"type":"integer"}}}"#);
    let wrong = schema_file(&lake, "b.json", r#"{"properties":{"b":{"type":"integer"}}}"#);
    produce("k\t{\"a\":1}\n");
    assert_eq!(notes(&lake, &format!("{right} --upsert")), "");
    produce("k\t{\"a\":2}\nempty\t{}\n");
    assert!(lake.table(&format!("sync --once {wrong}"), 1)["error"].to_string().contains("fits none"));
    assert_eq!(notes(&lake, "t"), "");
    produce("k\t{\"c\":3}\n");
    assert!(notes(&lake, "t").contains("declares none of the value's fields"));
    assert!(warnings(&lake).contains("1 row with a kafka_error"));
}

#[test]
fn binary_values_are_refused_for_an_inferred_table() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", r#"{"n":1}"#);
    assert_eq!(notes(&lake, "t --infer-schema"), "");
    let error = lake.table("sync --once t --value-type binary", 1)["error"].to_string();
    assert!(error.contains("--value-type binary cannot be used"), "{error}");
    assert_eq!(lake.table("status t", 0)["decoding"], "--infer-schema");
}

#[test]
fn inference_reports_an_offline_partition_as_unreachable() {
    let broker = options().set("ottla.faults.enable", true).start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", r#"{"n":1}"#);
    for api in ["list-offsets", "fetch"] {
        lake.ottla(&format!("fault add error NOT_LEADER_OR_FOLLOWER --topic t --api {api} --times 1"));
        let output = run(&broker, &words("schema infer t"));
        assert_eq!(output.status.code(), Some(4), "{api}: {output:?}");
    }
}

#[test]
fn a_row_that_lacks_one_value_is_not_called_undecodable() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", r#"{"a":"none"}"#);
    let file = schema_file(&lake, "a.json", r#"{"properties":{"a":{"type":"integer"}}}"#);
    let line = format!("table sync --once {file} --to {}", lake.directory.path().display());
    let output = run(&broker, &words(&line));
    assert!(text(&output.stdout).contains("added 1 row (1 with kafka_error)"), "{output:?}");
}
