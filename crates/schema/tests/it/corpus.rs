//! The corpora of the fuzz targets `schema_text` and `schema_record`, replayed.

#[path = "../../../../fuzz/replay.rs"]
mod replay;
#[path = "../../../../fuzz/bodies/schema_record.rs"]
mod schema_record;
#[path = "../../../../fuzz/bodies/schema_text.rs"]
mod schema_text;

#[test]
fn schema_text() {
    replay::replay("schema_text", 6, schema_text::schema_text);
}

#[test]
fn schema_record() {
    let inputs = replay::replay("schema_record", 5, schema_record::schema_record);
    for schema in &*schema_record::SCHEMAS {
        assert!(inputs.iter().any(|input| schema.validate(input).is_ok()), "{:?}", schema.kind());
    }
}
