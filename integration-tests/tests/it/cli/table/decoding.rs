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
    for text in [notes(&lake, "t"), warnings(&lake)] {
        assert!(text.contains("n (long), n_2 (double)") && text.contains("column n_2 is null"), "{text}");
    }
    assert_eq!(fields(&lake.table("status t", 0), "bad_rows decoding"), json!([2, "--infer-schema"]));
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
    assert!(notes(&lake, "t --upsert --infer-schema").contains("placeholder"));
    produce(&[event(4, "c", json!({"n": 0.5}))]);
    assert!(notes(&lake, "t").contains("n_2"));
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
    for text in [notes(&lake, "t"), warnings(&lake)] {
        assert!(text.contains("the schema fits none of 1 record"), "{text}");
    }
    lake.assert_exact("t", 3, 0);
}
