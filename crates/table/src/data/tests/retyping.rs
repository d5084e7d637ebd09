//! Fields whose type changes. [`Table::rows`] also verifies the rewritten rows.

use super::*;

/// Commits a value of each type, and then writes all of them again, which must need no further rewrite.
fn write(values: &[(&str, &str)]) -> (String, Vec<String>) {
    let mut table = Table::new();
    for (kind, value) in values {
        table.push(&avro(&[("n", kind), ("after", "int")]), &format!(r#"{{"n":{value},"after":1}}"#));
        table.commit();
    }
    for (kind, body) in table.records.clone() {
        assert_eq!(table.push_bytes(&kind, &body), None);
    }
    assert!(table.writer.columns().change().is_none());
    let rows =
        table.rows().into_iter().map(|row| row.strip_suffix("after=1").unwrap().trim().replace("n=", ""));
    let rows = Vec::from_iter(rows);
    assert_eq!(rows[..values.len()], rows[values.len()..]);
    (table.columns().replace("n: ", "").replace(", after: int", ""), rows[..values.len()].to_vec())
}

#[track_caller]
fn check(values: &[(&str, &str)], kind: &str, cells: &[&str]) {
    let (column, rows) = write(values);
    assert_eq!((column.as_str(), Vec::from_iter(rows.iter().map(String::as_str))), (kind, cells.to_vec()));
}

#[test]
fn numbers_get_a_type_that_holds_them_all() {
    let (cents, mills, big) = (decimal(12, 2), decimal(5, 3), "1152921504606846977");
    check(&[(&cents, "5.25"), (&mills, "-0.125")], "decimal(13, 3)", &["5.250", "-0.125"]);
    check(&[("long", "5"), (&cents, "2.5")], "decimal(21, 2)", &["5.00", "2.50"]);
    check(&[("long", "5"), ("double", "2.5")], "double", &["5.0", "2.5"]);
    check(&[(&cents, "0.1"), ("float", "2.5")], "double", &["0.1", "2.5"]);
    let exact = ["1152921504606846977.000000000000000000", "0.100000000000000000"];
    check(&[("long", big), ("double", "0.1")], "decimal(38, 18)", &exact);
    check(&[("double", "0.1"), ("long", big)], "decimal(38, 18)", &[exact[1], exact[0]]);
    check(&[("long", big), ("double", "1e300")], "string", &[big, "1e300"]);
    let (wide, huge) = (decimal(38, 0), "9".repeat(38));
    check(&[(&decimal(38, 2), "1.5"), (&decimal(38, 3), "1.125")], "decimal(38, 3)", &["1.500", "1.125"]);
    check(&[(&cents, "1.5"), (&wide, &huge)], "string", &["1.5", &huge]);
}

#[test]
fn other_types_become_text() {
    let time = r#"{"type":"long","logicalType":"timestamp-millis"}"#;
    check(
        &[("int", "5"), (&decimal(4, 2), "2.50"), ("string", r#""05""#), ("boolean", "true"), (time, "1")],
        "string",
        &["5", "2.5", "05", "true", "1970-01-01T00:00:00.001Z"],
    );
    check(&[("string", r#""a""#), ("bytes", r#""b""#)], "binary", &["[97]", "[98]"]);
}

#[test]
fn a_union_keeps_the_column_of_its_earlier_type() {
    let (numbers, mixed) = (r#"["int","long"]"#, r#"["int","string"]"#);
    check(&[("int", "1"), (numbers, r#"{"long":2}"#)], "long", &["1", "2"]);
    check(&[(mixed, r#"{"int":1}"#), (mixed, r#"{"string":"a"}"#), ("int", "2")], "string", &["1", "a", "2"]);
}

#[test]
fn a_record_and_a_union_of_records_share_a_column() {
    let card = avro_record("Card", &[("id", "int")]);
    let union = format!("[{card},{}]", avro_record("Cash", &[("sum", "int")]));
    let [record, branch] = [(card.as_str(), r#"{"id":1}"#), (&union, r#"{"Card":{"id":1}}"#)];
    check(&[record, branch], "string", &["{id:1}"; 2]);
    check(&[branch, record], "string", &["{id:1}"; 2]);
}

#[test]
fn a_schema_that_moves_into_or_out_of_a_union_needs_consent() {
    let (card, cash) = (avro_record("Card", &[("id", "int")]), avro_record("Cash", &[("sum", "int")]));
    let record = (RecordType::new(SchemaType::Avro, &card), r#"{"id":1}"#);
    let union = (RecordType::new(SchemaType::Avro, &format!("[{card},{cash}]")), r#"{"Card":{"id":1}}"#);
    for [first, second] in [[&record, &union], [&union, &record]] {
        let mut table = Table::new();
        table.push(&first.0, first.1);
        table.commit();
        let question = table.write(&second.0.record(&second.0.encode(second.1))).unwrap_err();
        assert!(question.contains("one schema is the record Card, and another is a union"), "{question}");
        table.answer = |_| Some("");
        table.push(&second.0, second.1);
        table.accepted.clear();
        table.answer = |_| None;
        table.commit();
        table.push(&first.0, first.1);
        table.push(&second.0, second.1);
        let rows = table.rows();
        assert!(rows[..2] == rows[2..] && rows[0] != rows[1], "{rows:?}");
    }
}

#[test]
fn a_column_that_verify_cannot_compare_is_counted() {
    let mut table = Table::new();
    table.push(
        &avro(&[("n", &avro_record("Item", &[("id", "int")])), ("m", "int")]),
        r#"{"n":{"id":1},"m":1}"#,
    );
    table.commit();
    assert_eq!(table.writer.columns().incomplete_count(), 0);
    table.push(&avro(&[("n", "string"), ("m", "string")]), r#"{"n":"a","m":"b"}"#);
    assert_eq!(table.writer.columns().incomplete_count(), 1);
}

#[test]
fn nested_columns_keep_their_nulls_and_lengths() {
    let kind = |item: &str| {
        let counts = format!(
            r#"{{"type":"object","additionalProperties":{{"type":"array","items":{{"type":"{item}"}}}}}}"#
        );
        let line = format!(r#"{{"type":"object","properties":{{"n":{{"type":"{item}"}},"m":{counts}}}}}"#);
        json_schema(&format!(r#""lines":{{"type":"array","items":{line}}}"#))
    };
    let mut table = Table::new();
    for lines in [r#"[{"n":1,"m":{"a":[2,null],"b":[],"c":null}},null,{},{"m":{}}]"#, "[]", "null"] {
        table.push(&kind("integer"), &format!(r#"{{"lines":{lines}}}"#));
    }
    let before = table.rows();
    table.push(&kind("string"), r#"{"lines":[{"n":"x"}]}"#);
    assert_eq!(table.columns(), "lines: list<struct<n: string, m: map<string, list<string>>>>");
    assert_eq!(table.rows(), [&before[..], &["lines=[{n: x, m: null}]".to_owned()]].concat());
    assert_eq!(table.rewrites, 1);
}

#[test]
fn a_struct_that_becomes_something_else_is_stored_as_json() {
    let tags = r#"{"type":"array","items":"int"}"#;
    let (record, map) =
        (avro_record("Item", &[("itemId", "int"), ("tags", tags)]), r#"{"type":"map","values":"int"}"#);
    check(
        &[(&record, r#"{"itemId":1,"tags":[2,3]}"#), (map, r#"{"a":4}"#), ("int", "5")],
        "string",
        &["{itemId:1,tags:[2,3]}", "{a:4}", "5"],
    );
    let (mut table, numbers) = (Table::new(), avro_record("Item", &[("a", "double"), ("b", &decimal(9, 4))]));
    table.push(&avro(&[("n", &numbers)]), r#"{"n":{"a":1,"b":2.5}}"#);
    table.commit();
    table.push(&avro(&[("n", "int")]), r#"{"n":5}"#);
    assert_eq!(table.rows(), ["n={a:1,b:2.5}", "n=5"]);
}

#[test]
fn a_value_outside_its_declared_type_changes_no_column() {
    let (mut table, integer) = (Table::new(), json_schema(r#""n":{"type":"integer"}"#));
    table.push(&json_schema(r#""n":{"type":"number"}"#), r#"{"n":0.5}"#);
    assert!(table.push(&integer, r#"{"n":"none"}"#).is_some());
    assert_eq!(
        (table.rows(), table.columns()),
        (vec!["n=0.5".to_owned(), "raw".to_owned()], "n: double".to_owned())
    );
}

#[test]
fn a_row_that_was_rounded_before_the_rewrite_still_matches() {
    let (mut table, number) = (Table::new(), json_schema(r#""n":{"type":"number"}"#));
    table.push(&number, r#"{"n":0.30000000000000004001}"#);
    table.commit();
    table.push(&json_schema(r#""n":{"type":"string"}"#), r#"{"n":"a"}"#);
    table.push(&number, r#"{"n":0.30000000000000004001}"#);
    assert_eq!(table.rows(), ["raw n=0.30000000000000004", "n=a", "n=0.30000000000000004001"]);
}

#[test]
fn binary_data_and_numbers_need_consent_for_a_second_column() {
    let (mut table, number) = (Table::new(), avro(&[("n", "int")]));
    table.push(&avro(&[("n", "bytes")]), r#"{"n":"a"}"#);
    assert!(table.write(&number.record(&[2])).unwrap_err().contains("no type holds both"));
    table.answer = |_| Some("");
    table.push(&number, r#"{"n":1}"#);
    assert_eq!(table.rows(), ["n=[97]", "n_2=1"]);
}

#[test]
fn the_columns_of_a_split_field_continue_until_they_are_merged() {
    let (old, new) = (avro(&[("n", "long")]), avro(&[("n", "double")]));
    let mut table = Table::new();
    table.push(&old, r#"{"n":5}"#);
    table.push(&avro(&[("n_2", "double")]), r#"{"n_2":2.5}"#);
    table.commit();
    // Now it is the table that 0.1.4 wrote for both types of `n`.
    table.stored.2 = table.stored.2.take().map(|mapping| mapping.replace(r#""n_2""#, r#""n""#));
    table.restart();
    table.records[1].0 = new.clone();
    table.push(&new, r#"{"n":1}"#);
    assert_eq!(table.rows(), ["n=5", "n_2=2.5", "n_2=1.0"]);
    let mut columns = table.open().unwrap();
    let warnings = crate::warnings::of_columns(&columns, "ID");
    assert!(matches!(&warnings[..], [only] if only.text.contains("n (long), n_2 (double); to rewrite")));
    columns.merge_splits();
    table.rewrite(columns);
    table.restart();
    table.push(&old, r#"{"n":7}"#);
    assert_eq!(table.rows(), ["n=5.0", "n=2.5", "n=1.0", "n=7.0"]);
    assert!(crate::warnings::of_columns(table.writer.columns(), "ID").is_empty());
}

#[test]
fn a_protobuf_rename_that_nobody_has_confirmed_is_reported() {
    let mut table = Table { answer: |_| Some("-same"), ..Table::new() };
    table.push(&protobuf("message Item { int64 price = 2; }"), "{}");
    table.push(&protobuf("message Item { int64 weight = 2; }"), "{}");
    table.commit();
    table.stored.2 = table.stored.2.take().map(|mapping| mapping.replace(r#","relation":"same""#, ""));
    assert_eq!(table.open().unwrap().unconfirmed_renames(), [("price".to_owned(), "price", "weight")]);
}

#[test]
fn a_json_schema_with_text_and_other_types_gives_plain_text() {
    for kind in [
        r#"{"type":["integer","string"]}"#,
        r#"{"anyOf":[{"type":"number"},{"oneOf":[{"type":"string"},{"type":"null"}]}]}"#,
        r#"{"enum":[17,"17"]}"#,
    ] {
        let (mut table, record) = (Table::new(), json_schema(&format!(r#""n":{kind}"#)));
        for value in ["17", "17.0", r#""17""#, r#""a\tb""#] {
            assert_eq!(table.push(&record, &format!(r#"{{"n":{value}}}"#)), None);
        }
        assert_eq!(table.rows(), ["n=17", "n=17", "n=17", "n=a\tb"], "{kind}");
        assert_eq!(table.rewrites, 0);
    }
}

/// Ottla 0.1.4 has stored a field with several types as it stores an open one.
#[test]
fn a_column_of_json_loses_its_quotes_when_it_gets_plain_text() {
    let of = |kind: &str| json_schema(&format!(r#""n":{kind},"m":{{"type":"array","items":{kind}}}"#));
    for later in [r#"{"type":["integer","string"]}"#, r#"{"type":"string"}"#] {
        let (mut table, json) = (Table::new(), r#"{"n":"a\tb","m":["c\td"]}"#);
        table.push(&of("{}"), json);
        table.commit();
        assert!(table.rows()[0].contains(r"a\tb m=[c\td]"));
        table.push(&of(later), json);
        table.push(&of("{}"), json);
        let rows = table.rows();
        assert!(rows.iter().all(|row| row == "n=a\tb m=[c\td]"), "{rows:?}");
        assert_eq!(table.rewrites, 1);
    }
}

#[test]
fn empty_undeclared_values_do_not_keep_the_record() {
    let (mut table, record) = (Table::new(), json_schema(r#""n":{"type":"integer"}"#));
    table.push(&record, r#"{"n":1,"tags":[],"more":{"a":{},"b":null}}"#);
    table.push(&record, r#"{"n":1,"tags":[0]}"#);
    assert_eq!(Vec::from_iter(table.rows().iter().map(|row| row.contains("raw"))), [false, true]);
}
