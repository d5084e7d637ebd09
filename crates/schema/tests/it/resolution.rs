//! Avro records of one schema, read with another.

use ottla_schema::{Schema, SchemaType};

fn check(writer: &str, json: &str, reader: &str, expected: &str) {
    let [writer, reader] =
        [writer, reader].map(|text| Schema::parse(SchemaType::Avro, text, &[]).expect(text));
    let resolved = reader.resolve(&writer, &writer.encode(json, None).expect(json));
    let outcome =
        resolved.map_or_else(|error| error.to_string(), |body| reader.decode(&body).expect("valid"));
    assert_eq!(outcome, expected);
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

#[test]
fn types_are_promoted_and_never_narrowed() {
    check(r#""int""#, "-3", r#""long""#, "-3");
    check(r#""int""#, "-3", r#""float""#, "-3.0");
    check(r#""float""#, "1.5", r#""double""#, "1.5");
    check(r#""bytes""#, r#""ab""#, r#""string""#, r#""ab""#);
    check(r#""string""#, r#""ab""#, r#""bytes""#, r#""ab""#);
    check(r#""bytes""#, r#""\u00ff""#, r#""string""#, "a string is not UTF-8");
    check(r#""long""#, "3", r#""int""#, "the writer's long cannot be read as the reader's int");
    let nested = |kind| format!(r#"{{"type":"map","values":{{"type":"array","items":"{kind}"}}}}"#);
    check(&nested("long"), r#"{"a":[1,2],"b":[]}"#, &nested("double"), r#"{"a":[1.0,2.0],"b":[]}"#);
    let fixed = |size| format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#);
    check(&fixed(1), r#""a""#, &fixed(2), "the writer's fixed F cannot be read as the reader's fixed F");
}

#[test]
fn fields_are_found_by_name_or_alias_or_get_their_default() {
    let old =
        record("R", r#"{"name":"a","type":"int"},{"name":"gone","type":"string"},{"name":"b","type":"int"}"#);
    let new = r#"{"name":"c","aliases":["b"],"type":"int","default":0},{"name":"a","type":"int"},{"name":"d","type":["null","int"],"default":null}"#;
    let json = r#"{"a":1,"gone":"x","b":2}"#;
    check(&old, json, &record("R", new), r#"{"c":2,"a":1,"d":null}"#);
    check(&old, json, &record("R", r#"{"name":"e","type":"int"}"#), "e: it is missing, and has no default");
    check(&old, json, &record("S", new), "the writer's record R cannot be read as the reader's record S");
}

#[test]
fn branches_and_symbols_are_matched_by_name() {
    check(r#"["null","int"]"#, "3", r#"["double","int"]"#, r#"{"int":3}"#);
    check(r#"["null","int"]"#, "null", r#""int""#, "the writer's null cannot be read as the reader's int");
    check(&record("B", ""), "{}", &format!("[{},{}]", record("A", ""), record("B", "")), r#"{"B":{}}"#);
    let symbols = |rest| format!(r#"{{"type":"enum","name":"E","symbols":{rest}}}"#);
    let (old, new) = (symbols(r#"["A","B"]"#), symbols(r#"["B","C"],"default":"C""#));
    check(&old, r#""B""#, &new, r#""B""#);
    check(&old, r#""A""#, &new, r#""C""#);
    check(&new, r#""C""#, &old, "the reader's enum lacks C, and has no default");
}

#[test]
fn decimals_keep_their_value_or_are_refused() {
    let of = |kind: &str, precision, scale| {
        format!(r#"{{{kind},"logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
    };
    for kind in [r#""type":"bytes""#, r#""type":"fixed","name":"F","size":4"#] {
        check(&of(kind, 6, 2), "-12.5", &of(kind, 9, 4), "-12.5000");
        check(&of(kind, 9, 4), "-12.5", &of(kind, 3, 1), "-12.5");
        check(&of(kind, 9, 4), "1.005", &of(kind, 9, 2), "1.0050 has more than 2 digits after the point");
        check(&of(kind, 9, 2), "100", &of(kind, 4, 2), "100.00 has more than 2 digits before the point");
    }
    let money = of(r#""type":"bytes""#, 6, 2);
    check(
        r#""string""#,
        r#""12.50""#,
        &money,
        "the writer's string cannot be read as the reader's decimal of bytes",
    );
    check(
        &money,
        "1.0",
        r#""string""#,
        "the writer's decimal of bytes cannot be read as the reader's string",
    );
}
