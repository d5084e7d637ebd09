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
fn decimals_widen_only_with_the_same_scale() {
    let mut table = Table::new();
    for (precision, scale) in [(5, 2), (12, 2), (22, 2), (38, 2), (5, 3), (50, 2)] {
        table.push_bytes(&avro(&[("n", &decimal(precision, scale))]), &unscaled(-12345));
        table.commit();
    }
    assert_eq!(table.columns(), "n: decimal(38, 2), n_2: decimal(5, 3), n_3: string");
    assert_eq!(
        table.rows(),
        ["n=-123.45", "n=-123.45", "n=-123.45", "n=-123.45", "n_2=-12.345", "n_3=-123.45"]
    );
}

#[test]
fn a_removed_field_returns_to_its_column_if_the_type_fits() {
    let mut table = Table::new();
    table.push(&avro(&[("a", "int")]), r#"{"a":1}"#);
    table.push(&avro(&[]), "{}");
    table.push(&avro(&[("a", "string")]), r#"{"a":"x"}"#);
    table.push(&avro(&[("a", "long")]), r#"{"a":2}"#);
    assert_eq!(table.rows(), ["a=1", "", "a_2=x", "a=2"]);
}

#[test]
fn protobuf_numbers_identify_fields_within_one_message() {
    let mut table = Table::new();
    table.push(&protobuf("message Order { int32 a = 1; int32 b = 2; }"), r#"{"a":1,"b":2}"#);
    table.push(&protobuf("message Order { int32 b = 1; int32 c = 2; }"), r#"{"b":3,"c":4}"#);
    table.push(&protobuf("message Refund { int32 z = 1; int32 a = 2; }"), r#"{"z":5,"a":6}"#);
    assert_eq!(table.rows(), ["a=1 b=2", "a=3 b=4", "a=6 z=5"]);
    assert_eq!(table.column("kafka_record_type"), ["Order", "Order", "Refund"]);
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
