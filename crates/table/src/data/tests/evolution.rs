//! Record schemas that change.

use super::*;

#[test]
fn interleaved_versions_share_widened_columns() {
    let old = avro(&[("id", "int"), ("rate", "float")]);
    let new = avro(&[("note", "string"), ("rate", "double"), ("id", "long")]);
    let mut table = Table::new();
    table.push(&old, r#"{"id":-1,"rate":0.5}"#);
    table.push(&new, r#"{"id":9007199254740993,"rate":0.1,"note":"n"}"#);
    table.push(&old, r#"{"id":3,"rate":1.5}"#);
    assert_eq!(table.columns(), "id: long, rate: double, note: string");
    assert_eq!(table.rows(), ["id=-1 rate=0.5", "id=9007199254740993 rate=0.1 note=n", "id=3 rate=1.5"]);
    table.push(&new, r#"{"id":4,"rate":0,"note":""}"#);
    assert!(table.writer.columns().change().is_none());
}

#[test]
fn decimals_with_the_same_scale_widen_without_a_rewrite() {
    let mut table = Table::new();
    for precision in [5, 12, 22, 38] {
        table.push_bytes(&avro(&[("n", &decimal(precision, 2))]), &unscaled(-12345));
        table.commit();
    }
    assert_eq!((table.columns().as_str(), table.rewrites), ("n: decimal(38, 2)", 0));
    assert_eq!(table.rows(), ["n=-123.45"; 4]);
}

#[test]
fn a_removed_field_returns_to_its_column() {
    let mut table = Table::new();
    table.push(&avro(&[("a", "int")]), r#"{"a":1}"#);
    table.push(&avro(&[]), "{}");
    table.push(&avro(&[("a", "long")]), r#"{"a":2}"#);
    assert_eq!(table.rows(), ["a=1", "", "a=2"]);
}

#[test]
fn protobuf_numbers_identify_fields_within_one_message() {
    let mut table = Table { answer: |_| Some("-same"), ..Table::new() };
    table.push(&protobuf("message Order { int32 a = 1; int32 b = 2; }"), r#"{"a":1,"b":2}"#);
    table.push(&protobuf("message Order { int32 b = 1; int32 c = 2; }"), r#"{"b":3,"c":4}"#);
    table.push(&protobuf("message Refund { int32 z = 1; int32 a = 2; }"), r#"{"z":5,"a":6}"#);
    assert_eq!(table.rows(), ["a=1 b=2", "a=3 b=4", "a=6 z=5"]);
    assert_eq!(table.column("kafka_record_type"), ["Order", "Order", "Refund"]);
    assert_eq!(table.open().unwrap().unconfirmed_renames(), []);
}

#[test]
fn a_reused_protobuf_number_needs_an_answer_and_keeps_it() {
    let [price, weight, later] = ["int64 price = 2;", "int64 weight = 2;", "int64 price = 2; bool new = 3;"]
        .map(|fields| protobuf(&format!("message Item {{ {fields} }}")));
    let mut table = Table::new();
    table.push(&price, r#"{"price":10}"#);
    let question = table.write(&weight.record(&weight.encode(r#"{"weight":5}"#))).unwrap_err();
    assert!(question.contains("Item.price = 2, and another has Item.weight = 2"), "{question}");
    table.answer = |_| Some("-new");
    table.push(&weight, r#"{"weight":5}"#);
    table.answer = |_| None;
    table.accepted.clear();
    table.commit();
    table.push(&later, r#"{"price":20}"#);
    table.push(&weight, r#"{"weight":6}"#);
    assert_eq!(table.rows(), ["price=10", "weight=5", "price=20 new=false", "weight=6"]);
}

#[test]
fn another_spelling_of_a_name_keeps_the_column() {
    let mut table = Table::new();
    table.push(&json_schema(r#""userId":{"type":"integer"}"#), r#"{"userId":1}"#);
    table.push(&json_schema(r#""user_id":{"type":"integer"}"#), r#"{"user_id":2}"#);
    table.push(&avro(&[("UserId", "int")]), r#"{"UserId":3}"#);
    assert_eq!(table.rows(), ["user_id=1", "user_id=2", "user_id=3"]);
}

#[test]
fn two_inferred_spellings_need_an_answer_unless_a_record_has_both() {
    let fields = r#""userId":{"type":"integer"},"user_id":{"type":"integer"}"#;
    let (kind, later) =
        (json_schema(fields), json_schema(&format!(r#"{fields},"more":{{"type":"integer"}}"#)));
    let [mut table, mut together] = [(); 2].map(|()| Table { infers: true, ..Table::new() });
    together.restart();
    together.push(&kind, r#"{"userId":1,"user_id":2}"#);
    assert_eq!(together.rows(), ["user_id=1 user_id_2=2"]);
    table.restart();
    assert!(table.write(&kind.record(br#"{"userId":1}"#)).unwrap_err().contains("two spellings"));
    table.answer = |_| Some("-same");
    table.push(&kind, r#"{"userId":1}"#);
    table.push(&later, r#"{"user_id":2}"#);
    assert!(table.push(&later, r#"{"userId":3,"user_id":4}"#).is_some());
    assert_eq!(table.rows(), ["user_id=1", "user_id=2", "raw"]);
}

#[test]
fn the_first_schema_needs_consent_only_after_committed_plain_values() {
    let kind = avro(&[("a", "int")]);
    let [mut stray, mut plain] = [(); 2].map(|()| Table::new());
    stray.write(&PLAIN).unwrap();
    stray.push(&kind, r#"{"a":1}"#);
    assert_eq!(stray.columns(), "a: int");
    plain.write(&PLAIN).unwrap();
    plain.commit();
    assert!(plain.write(&kind.record(&[2])).unwrap_err().contains("without a schema in column value"));
    plain.answer = |_| Some("");
    plain.push(&kind, r#"{"a":1}"#);
    assert_eq!(plain.columns(), "value: string, a: int");
}

#[test]
fn fields_added_inside_lists_are_null_in_old_rows() {
    let lines = |more: &str| {
        let tags = r#""tags":{"type":"array","items":{"type":"integer"}}"#;
        json_schema(&format!(
            r#""lines":{{"type":"array","items":{{"type":"object","properties":{{{tags}{more}}}}}}}"#
        ))
    };
    let mut table = Table::new();
    for json in [r#"{"lines":[{"tags":[1,null,2]},null,{"tags":[]},{}]}"#, r#"{"lines":[]}"#, "{}"] {
        table.push(&lines(""), json);
    }
    table.commit();
    table.push(&lines(r#","z":{"type":"string"}"#), r#"{"lines":[{"z":"new"}]}"#);
    let first = "lines=[{tags: [1, null, 2], z: null}, null, {tags: [], z: null}, {tags: null, z: null}]";
    assert_eq!(table.rows(), [first, "lines=[]", "", "lines=[{tags: null, z: new}]"]);
    table.alter(|fields| {
        let Type::Struct(line) = &mut fields.last_mut().unwrap().kind.children_mut()[0].kind else {
            panic!()
        };
        line.remove(0);
    });
    assert_eq!(
        table.rows(),
        ["lines=[{z: null}, null, {z: null}, {z: null}]", "lines=[]", "", "lines=[{z: new}]"]
    );
}

#[test]
fn colliding_names_get_suffixes() {
    let names = ["orderId", "order_id", "ORDER_ID", "kafka_offset", "kafka_timestamp_day", "_file"];
    let mut table = Table::new();
    table.push_bytes(&avro(&names.map(|name| (name, "int"))), &[0; 6]);
    let expected = "order_id, order_id_2, order_id_3, kafka_offset_2, kafka_timestamp_day_2, _file_2";
    assert_eq!(table.columns().replace(": int", ""), expected);
    assert_eq!(crate::columns::sql_name("orders.EU-v2"), "orders_eu_v2");
}

#[test]
fn fields_beyond_the_column_limit_stay_in_the_raw_value() {
    let mut table = Table::new();
    table.alter(|fields| fields.push(Field::optional(998, "theirs", Type::Primitive(Primitive::Int))));
    let kind =
        protobuf("message M { int32 a = 1; N b = 2; optional int32 c = 3; } message N { int32 x = 1; }");
    table.push(&kind, r#"{"a":1,"b":{"x":2}}"#);
    table.push(&kind, r#"{"a":1,"c":3}"#);
    assert_eq!(table.rows(), ["a=1 b={x: 2}", "raw a=1"]);
}
