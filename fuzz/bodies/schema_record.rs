//! The body of the fuzz target `schema_record`; the tests of `ottla-schema` replay its corpus through the same function.

use std::sync::LazyLock;

use ottla_schema::typed::{Envelopes, Readers};
use ottla_schema::{Schema, SchemaType, wire};

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"},
    {"name": "any", "default": null, "type": ["null", "boolean", "int", "float", "double", "string", "bytes", "Order",
        {"type": "enum", "name": "Kind", "symbols": ["NEW", "OLD"]}, {"type": "fixed", "name": "Code", "size": 2},
        {"type": "array", "items": "null"}]},
    {"name": "prices", "default": {}, "type": {"type": "map", "values": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}},
    {"name": "parts", "default": [], "type": {"type": "array", "items": ["string", "Order"]}}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3";
    import "google/protobuf/timestamp.proto";
    message Order {
        enum Kind { NEW = 0; OLD = 1; }
        message Part { repeated sint32 sizes = 1; }
        int64 id = 1;
        map<string, double> prices = 2;
        repeated Order parts = 3;
        oneof any { Kind kind = 4; bytes code = 5; Part part = 6; google.protobuf.Timestamp at = 7; }
    }"#;
const JSON: &str = r##"{"type": "object", "required": ["id"], "properties": {
    "id": {"type": "integer"}, "prices": {"additionalProperties": {"type": "number"}},
    "parts": {"type": "array", "items": {"oneOf": [{"type": "string", "pattern": "^[a-z]+$"}, {"$ref": "#"}]}}}}"##;

pub static SCHEMAS: LazyLock<[Schema; 3]> = LazyLock::new(schemas);
static READERS: LazyLock<[Readers; 3]> = LazyLock::new(|| schemas().map(Readers::new));

fn schemas() -> [Schema; 3] {
    [(SchemaType::Avro, AVRO), (SchemaType::Protobuf, PROTOBUF), (SchemaType::Json, JSON)]
        .map(|(kind, text)| Schema::parse(kind, text, &[]).expect("it is a schema"))
}

/// The input is the body of a record, and JSON to be encoded. What is decoded is JSON, and what is encoded is valid.
pub fn schema_record(data: &[u8]) {
    drop((wire::split(None, data), wire::split(Some(data), data)));
    let registered = READERS.iter().filter_map(|readers| readers.select(data).ok());
    for (reader, body) in registered.chain(Envelopes::default().open(data)) {
        if let Ok(value) = reader.read(body) {
            serde_json::from_str::<&serde_json::value::RawValue>(&value.to_json()).expect("it is JSON");
        }
    }
    for schema in &*SCHEMAS {
        drop(schema.record_name(data));
        let decoded = schema.decode(data);
        if schema.kind() == SchemaType::Avro {
            assert_eq!(schema.validate(data).is_ok(), decoded.is_ok());
        } else {
            drop(schema.validate(data));
        }
        if let Ok(json) = &decoded {
            serde_json::from_str::<&serde_json::value::RawValue>(json).expect("it is JSON");
        }
        for json in decoded.as_deref().into_iter().chain(str::from_utf8(data)) {
            let Ok(body) = schema.encode(json, None) else { continue };
            assert!(!matches!(schema.validate(&body), Err(ottla_schema::Error::Invalid(_))), "{json}");
        }
    }
}
