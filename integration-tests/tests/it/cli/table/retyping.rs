//! Schema changes that rewrite a table, or pause it for an answer.

use super::continuity::{accepting, expect_pause};
use super::*;

/// A line for `produce -k`, whose value is Kafka Connect's JSON.
fn amount(key: i32, kind: &str, amount: Value) -> String {
    let schema = json!({"type": "struct", "fields": [{"type": kind, "field": "amount"}]});
    format!("{key}|{}\n", json!({"schema": schema, "payload": {"amount": amount}}))
}

fn metadata_file(lake: &Lake) -> PathBuf {
    let directory = lake.directory.path().join("t/metadata");
    let version = std::fs::read_to_string(directory.join("version-hint.text")).expect("a file");
    directory.join(format!("v{version}.metadata.json"))
}

/// The name and the type of each column for values.
fn columns(lake: &Lake) -> Value {
    let metadata = std::fs::read(metadata_file(lake)).expect("a file");
    let metadata: Value = serde_json::from_slice(&metadata).expect("JSON");
    let schema = metadata["schemas"].as_array().and_then(|schemas| schemas.last()).expect("a schema");
    schema["fields"].as_array().expect("fields")[10..].iter().map(|it| fields(it, "name type")).collect()
}

#[test]
fn a_field_keeps_its_column_when_its_type_changes() {
    let broker = options().start();
    Lake::new(&broker).ottla("topic create t --partitions 2");
    let lakes = [(Lake::new(&broker), ""), (Lake::new(&broker), "--upsert")];
    let values = [
        ("int64", json!((1_i64 << 60) + 1), "long"),
        ("int32", json!(5), "long"),
        ("double", json!(2.5), "decimal(38, 18)"),
        ("string", json!("none"), "string"),
        ("int64", json!(7), "string"),
    ];
    for ((kind, value, column), count) in values.into_iter().zip(1..) {
        lakes[0].0.produce("t -k |", &(amount(0, kind, value.clone()) + &amount(count, kind, value)));
        for ((lake, option), rows) in lakes.iter().zip([2 * count, 1 + count]) {
            lake.table(format!("sync t --once {option}").trim(), 0);
            assert_eq!(columns(lake), json!([["amount", column]]));
            assert_eq!(fields(&lake.table("status t", 0), "bad_rows warnings"), json!([0, []]));
            lake.assert_exact("t", rows as u64, 0);
        }
    }
}

#[test]
fn status_names_the_rewrite_that_merges_a_split_field() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let second = amount(2, "double", json!(2.5)).replace("amount", "amount_2");
    lake.produce("t -k |", &(amount(1, "int64", json!(5)) + &second));
    lake.table("sync t --once", 0);
    // With this mapping, it is the table that 0.1.4 wrote for both types of `amount`.
    let metadata = std::fs::read_to_string(metadata_file(&lake)).expect("a file");
    std::fs::write(metadata_file(&lake), metadata.replace(r#"\"amount_2\""#, r#"\"amount\""#))
        .expect("a file");
    lake.produce("t -k |", &amount(3, "double", json!(0.5)));
    lake.table("sync t --once", 0);
    assert_eq!(columns(&lake), json!([["amount", "long"], ["amount_2", "double"]]));
    let warnings = lake.table("status t", 0)["warnings"].to_string();
    assert!(warnings.contains("amount (long), amount_2 (double)"), "{warnings}");
    lake.table(&accepting(&warnings), 0);
    assert_eq!(columns(&lake), json!([["amount", "double"]]));
    assert_eq!(fields(&lake.table("status t", 0), "rows warnings"), json!([3, []]));
}

#[test]
fn a_reused_protobuf_number_pauses_the_table() {
    let broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let [lake, renamed] = [(); 2].map(|()| Lake::new(&broker));
    lake.ottla("topic create t");
    let file = lake.directory.path().join("item.proto");
    for name in ["price", "weight"] {
        std::fs::write(&file, format!("syntax = \"proto3\"; message Item {{ int64 {name} = 2; }}"))
            .expect("a file");
        lake.ottla(&format!("schema register t-value {}", file.display()));
        lake.produce("t --schema t-value", &json!({name: 10}).to_string());
    }
    let accept = expect_pause(&lake, "sync t --once", "Item.price = 2, and another has Item.weight = 2");
    lake.table(&format!("{accept}-new"), 0);
    renamed.table(&format!("{accept}-same"), 0);
    assert_eq!(columns(&lake), json!([["price", "long"], ["weight", "long"]]));
    assert_eq!(columns(&renamed), json!([["price", "long"]]));
    for lake in [lake, renamed] {
        assert_eq!(lake.table("status t", 0)["warnings"], json!([]));
        lake.assert_exact("t", 2, 0);
    }
}
