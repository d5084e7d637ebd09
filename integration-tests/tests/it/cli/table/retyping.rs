//! Schema changes that rewrite a table, or pause it for an answer.

use super::continuity::expect_pause;
use super::*;

/// A line for `produce -k`, whose value is Kafka Connect's JSON.
fn amount(key: i32, kind: &str, amount: Value) -> String {
    let schema = json!({"type": "struct", "fields": [{"type": kind, "field": "amount"}]});
    format!("{key}|{}\n", json!({"schema": schema, "payload": {"amount": amount}}))
}

/// The name and the type of each column for values.
fn columns(lake: &Lake) -> Value {
    let directory = lake.directory.path().join("t/metadata");
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).expect("a file");
    let metadata = read(&format!("v{}.metadata.json", read("version-hint.text")));
    let metadata: Value = serde_json::from_str(&metadata).expect("JSON");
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
