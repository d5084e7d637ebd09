//! Renamed fields and reused names. A field has the same value in all versions, which shows its column.

use super::*;

/// Writes a row for each version, and again after a restart. `R b<a=1` is the Avro record `R` whose field `b`
/// has the alias `a` and the value 1. `M b#2=1` is a Protobuf message whose field has the number 2.
fn write(versions: &[&str]) -> Vec<String> {
    // The user knows that a Protobuf field is renamed, but never renumbered.
    let answer = |question: &str| {
        let numbers = Vec::from_iter(question.split(" = ").skip(1).map(|rest| &rest[..1]));
        Some(if numbers[0] == numbers[1] { "-same" } else { "-new" })
    };
    let mut table = Table { answer, ..Table::new() };
    for version in versions {
        let (record, fields) = version.split_once(' ').unwrap();
        let (mut declared, mut values) = (Vec::new(), Vec::new());
        for (field, value) in fields.split(' ').map(|field| field.split_once('=').unwrap()) {
            let parts: Vec<_> = field.split(['<', '#']).collect();
            values.push(format!(r#""{}":{value}"#, parts[0]));
            declared.push(if field.contains('#') {
                format!("int32 {} = {};", parts[0], parts[1])
            } else {
                format!(r#"{{"name":"{}","type":"int","aliases":{:?}}}"#, parts[0], &parts[1..])
            });
        }
        let kind = if fields.contains('#') {
            protobuf(&format!("message {record} {{ {} }}", declared.concat()))
        } else {
            let text = format!(r#"{{"type":"record","name":"{record}","fields":[{}]}}"#, declared.join(","));
            RecordType::new(SchemaType::Avro, &text)
        };
        table.push(&kind, &format!("{{{}}}", values.join(",")));
    }
    table.commit();
    for (kind, body) in table.records.clone() {
        table.push_bytes(&kind, &body);
    }
    assert!(table.writer.columns().change().is_none());
    let mut rows = table.rows();
    let repeated = rows.split_off(versions.len());
    assert_eq!(rows, repeated);
    rows
}

#[test]
fn each_field_has_its_own_column_in_any_order_of_versions() {
    for versions in [
        ["R a=1", "R b<a=1", "R b<a=1 a=2"],
        ["R a=1", "R a=2 b<a=1", "R c<a<b=1 a=2"],
        ["R a=1", "R a=1 b=2", "R b<a=1 a<b=2"],
        ["R a=1", "R a=1 b=2", "R b<a=1 c<b=2"],
        ["M a#1=1", "M b#1=1 a#2=2", "M a#2=2"],
        ["Login id<user=1", "Order user=2", "Pay user=2 id=1"],
    ] {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let rows = write(&order.map(|at| versions[at]));
            let mut cells: Vec<_> = rows
                .iter()
                .flat_map(|row| row.split(' '))
                .map(|cell| cell.split_once('=').unwrap())
                .collect();
            cells.sort_unstable();
            cells.dedup();
            assert!(cells.len() == 2 && cells[0].0 != cells[1].0, "{versions:?} {order:?}: {rows:?}");
        }
    }
}

#[test]
fn a_rename_applies_to_versions_that_omit_the_alias() {
    assert_eq!(write(&["R a=1", "R b<a=1", "R b=1"]), ["a=1", "a=1", "a=1"]);
    assert_eq!(write(&["R a=1", "R a=2 b<a=1", "R a=2 b=1"]), ["a=1", "a=1 a_2=2", "a=1 a_2=2"]);
}

#[test]
fn an_alias_is_ignored_if_another_version_has_both_names() {
    assert_eq!(write(&["R a=1", "R b<a=1", "R a=2 b=3"]), ["a=1", "a=1", "a_2=2 b=3"]);
    assert_eq!(write(&["R a=2 b=3", "R b<a=1", "R a=1"]), ["a=2 b=3", "b=1", "a=1"]);
}

#[test]
fn a_later_alias_merges_the_columns_of_both_names() {
    assert_eq!(write(&["R a=1", "R b=1", "R b<a=1"]), ["a=1"; 3]);
}

#[test]
fn a_rename_does_not_apply_to_other_messages() {
    assert_eq!(write(&["M a#1=1", "M b#1=1", "N b#1=2", "N b#1=2 a#2=3"]), ["a=1", "a=1", "b=2", "a=3 b=2"]);
}

#[test]
fn ambiguous_aliases_get_new_columns() {
    assert_eq!(write(&["R a=1 b=2", "R c<a<b=3"]), ["a=1 b=2", "c=3"]);
    assert_eq!(write(&["R a=1", "R b<a=2 c<a=3"]), ["a=1", "b=2 c=3"]);
}

#[test]
fn a_full_mapping_uses_only_existing_columns() {
    let mut table = Table::new();
    table.push(&avro(&[("a", "int")]), r#"{"a":1}"#);
    table.commit();
    let large = format!(r#""versions":[{{"parent":-1,"record":"{}","fields":[]}},"#, "R".repeat(512 << 10));
    table.stored.2 = table.stored.2.take().map(|mapping| mapping.replace(r#""versions":["#, &large));
    table.commit();
    table.push(&avro(&[("a", "int"), ("b", "int")]), r#"{"a":1,"b":2}"#);
    assert!(table.writer.columns().change().is_none());
    assert_eq!(table.rows(), ["a=1", "raw a=1"]);
}

#[test]
fn a_mapping_with_a_missing_binding_is_rejected() {
    let mapping = r#"{"fixed":{},"fields":[],"versions":[{"parent":-1,"record":"R","fields":[0]}]}"#;
    assert!(
        Columns::open(Schema::initial(), 0, Some(mapping)).is_err_and(|error| error.0.contains("not listed"))
    );
}
