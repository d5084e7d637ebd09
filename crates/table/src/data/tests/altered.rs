//! Tables whose schema another engine has changed.

use serde_json::json;

use super::*;

fn named<'a>(fields: &'a mut [Field], name: &str) -> &'a mut Field {
    fields.iter_mut().find(|field| field.name == name).unwrap()
}

fn table_with_a_row() -> (Table, RecordType) {
    let (mut table, kind) = (Table::new(), avro(&[("a", "int"), ("b", "int")]));
    table.push(&kind, r#"{"a":1,"b":2}"#);
    (table, kind)
}

#[test]
fn ids_come_from_the_catalog() {
    let mut schema = Schema::initial();
    assert_eq!(named(&mut schema.fields, "kafka_timestamp").id, crate::columns::INITIAL_TIMESTAMP_ID);
    schema.fields.iter_mut().for_each(|field| field.id += 100);
    let mut writer = Writer::new(Columns::open(schema, 200, None).unwrap(), PlainValues::Text);
    writer.push(&PLAIN).unwrap();
    let ids: Vec<_> = writer.take_file().unwrap().unwrap().columns.iter().map(|column| column.id).collect();
    assert_eq!(ids, [101, 102, 103, 104, 105, 107, 108, 109, 110, 201]);
}

#[test]
fn renamed_reordered_and_widened_columns_keep_their_fields() {
    let (mut table, kind) = table_with_a_row();
    table.alter(|fields| {
        named(fields, "a").name = "first".to_owned();
        named(fields, "b").kind = Type::Primitive(Primitive::Long);
        named(fields, "kafka_partition").kind = Type::Primitive(Primitive::Long);
        named(fields, "kafka_offset").name = "a".to_owned();
        fields.reverse();
    });
    table.push(&kind, r#"{"a":3,"b":4}"#);
    assert!(table.writer.columns().change().is_none());
    assert_eq!(table.rows(), ["b=2 first=1 a=0", "b=4 first=3 a=1"]);
}

#[test]
fn a_dropped_column_stays_dropped_until_a_user_adds_it() {
    let (mut table, kind) = table_with_a_row();
    table.alter(|fields| fields.retain(|field| !["b", "kafka_headers"].contains(&field.name.as_str())));
    table.push(&kind, r#"{"a":3,"b":4}"#);
    assert_eq!(table.rows(), ["a=1", "a=3"]);
    assert_eq!(table.writer.columns().dropped_count(), 1);
    table.alter(|fields| fields.push(Field::optional(50, "b", Type::Primitive(Primitive::Int))));
    assert_eq!(table.rows(), ["a=1", "a=3"]);
    table.push(&kind, r#"{"a":5,"b":6}"#);
    assert_eq!(table.rows(), ["a=1", "a=3", "a=5 b=6"]);
}

#[test]
fn added_columns_are_null_unless_a_new_field_fits_them() {
    let (mut table, _) = table_with_a_row();
    let added =
        [("c", Primitive::Long), ("d", Primitive::Uuid), ("e", Primitive::Time), ("f", Primitive::Fixed(3))];
    table.alter(|fields| {
        fields.extend(
            added
                .into_iter()
                .zip(50..)
                .map(|((name, kind), id)| Field::optional(id, name, Type::Primitive(kind))),
        );
    });
    table.push(&avro(&[("c", "int"), ("d", "int")]), r#"{"c":3,"d":4}"#);
    assert_eq!(table.rows(), ["a=1 b=2", "c=3 d_2=4"]);
}

#[test]
fn a_required_column_fails_only_for_a_null() {
    let (mut table, kind) = table_with_a_row();
    table.alter(|fields| named(fields, "b").required = true);
    table.push(&kind, r#"{"a":3,"b":4}"#);
    assert_eq!(table.rows(), ["a=1 b=2", "a=3 b=4"]);
    let error = table.writer.push(&Record { value: None, ..PLAIN }).unwrap_err().to_string();
    assert!(error.contains("ALTER COLUMN b DROP NOT NULL"), "{error}");

    named(&mut table.stored.0.fields, "kafka_key").required = true;
    let error =
        Merger::new(&table.stored.0, None).unwrap().add(table.files[0].clone()).unwrap_err().to_string();
    assert!(error.contains("kafka_key is required"), "{error}");
}

#[test]
fn unusable_columns_are_reported() {
    let (mut table, kind) = table_with_a_row();
    table.alter(|fields| named(fields, "b").kind = Type::Primitive(Primitive::String));
    assert!(table.writer.push(&kind.record(&[0, 0])).unwrap_err().to_string().contains("Restore its type"));
    assert!(Merger::new(&table.stored.0, None).unwrap().add(table.files[0].clone()).is_err());
    table.stored.0.fields.retain(|field| field.name != "kafka_raw");
    assert!(table.open().err().unwrap().0.contains("add it again with the type binary"));
}

#[test]
fn a_lost_mapping_is_rebuilt_from_names() {
    let (mut table, kind) = table_with_a_row();
    table.commit();
    table.stored.2 = Some("{".to_owned());
    assert!(table.open().err().unwrap().0.contains("remove it"));
    table.stored.2 = None;
    table.commit();
    table.push(&kind, r#"{"a":3,"b":4}"#);
    assert_eq!(table.rows(), ["a=1 b=2", "a=3 b=4"]);
}

#[test]
fn schema_json_keeps_the_attributes_of_other_engines() {
    let map = json!({"type": "map", "key-id": 2, "key": "fixed[4]", "value-id": 3, "value-required": true, "value": "decimal(9, 2)"});
    let field = json!({"id": 1, "name": "m", "required": true, "doc": "A comment", "type": map});
    let mut json = json!({"type": "struct", "schema-id": 7, "identifier-field-ids": [1], "fields": [field]});
    assert_eq!(Schema::from_json(&json).unwrap().to_json(), json);
    json["fields"][0]["type"] = "variant".into();
    assert!(Schema::from_json(&json).unwrap_err().0.contains("format version 2"));
}
