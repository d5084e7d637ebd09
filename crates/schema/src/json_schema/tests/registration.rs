use serde_json::json;

use super::*;

#[test]
fn keywords_of_the_wrong_type_are_refused_with_their_place() {
    let refusal = register(&json!({"properties": {"id": {"required": true}}}), &[]).unwrap_err();
    assert_eq!(refusal.to_string(), r#"at properties/id: "required" must be a list of names"#);
    for refused in [
        json!("string"),
        json!({"type": ["string", "text"]}),
        json!({"properties": {"id": "string"}}),
        json!({"maxLength": 1.5}),
        json!({"multipleOf": 0}),
        json!({"title": 1}),
        json!({"enum": "A"}),
        json!({"exclusiveMinimum": true}),
        json!({"$schema": V4, "exclusiveMinimum": 1}),
        json!({"$schema": V2020, "items": [true]}),
        json!({"$schema": V2020, "$defs": {"unused": {"type": "text"}}}),
        json!({"$ref": "#/definitions/missing"}),
    ] {
        assert!(matches!(register(&refused, &[]), Err(Error::Invalid(_))), "{refused}");
    }
    for pattern in ["(", "a)", "[a", "*a", "a{", "a{2,1}", "[b-a]", r"\y", "\\"] {
        assert!(matches!(register(&json!({"pattern": pattern}), &[]), Err(Error::Invalid(_))), "{pattern}");
    }
}

#[test]
fn what_confluent_overlooks_is_accepted() {
    for accepted in [
        json!(false),
        json!({"$schema": "http://example.invalid/ours", "unknown": [1], "format": "ours"}),
        json!({"$schema": V4, "required": [], "minimum": 1, "exclusiveMinimum": true}),
        json!({"definitions": {"unused": {"type": "text"}}}),
        json!({"$ref": "#/$defs/a", "type": "text", "definitions": {"a": true}}),
        json!({"$ref": "http://json-schema.org/draft-07/schema#"}),
    ] {
        schema(&accepted);
    }
}

#[test]
fn a_stored_schema_with_a_flaw_is_used_without_that_keyword() {
    let stored = Schema::parse(r#"{"type":"object","required":true}"#, &[]).unwrap();
    assert!(stored.check_new().is_err() && stored.validate(b"{}").is_ok() && stored.validate(b"1").is_err());
}

#[test]
fn references_lead_to_ids_anchors_and_imports() {
    let imports = [
        Import {
            name: "parts/name.json",
            text: r##"{"$ref":"#/definitions/a~1b%20c","definitions":{"a/b c":{"type":"string"}}}"##,
        },
        Import { name: "parts/person.json", text: r#"{"definitions":{"name":{"$ref":"name.json"}}}"# },
    ];
    for root in [
        json!({"$ref": "./parts/name.json"}),
        json!({"$id": "urn:shop:order", "allOf": [{"$ref": "parts/name.json#"}]}),
        json!({"$id": "https://example.invalid/a/b", "allOf": [{"$ref": "/a/parts/person.json#/definitions/name"}]}),
        json!({"allOf": [{"$ref": "#name"}], "definitions": {"default": {"$id": "#name", "type": "string"}}}),
        json!({"allOf": [{"$id": "inner", "allOf": [{"$ref": "#/definitions/a"}]}], "definitions": {"a": {"type": "string"}}}),
        json!({"$schema": V2020, "$ref": "b#name", "$defs": {"a": {"$id": "b", "$anchor": "name", "type": "string"}}}),
    ] {
        let schema = register(&root, &imports).unwrap_or_else(|error| panic!("{root}: {error}"));
        assert!(schema.validate(b"\"a\"").is_ok() && schema.validate(b"1").is_err(), "{root}");
    }
}

#[test]
fn a_reference_to_a_file_is_not_followed() {
    // Any JSON object is a schema, and this file is one.
    let file = std::env::temp_dir().join(format!("ottla-schema-{}.json", std::process::id()));
    std::fs::write(&file, "{}").unwrap();
    let refusal = register(&json!({"$ref": url::Url::from_file_path(&file).unwrap().as_str()}), &[]);
    std::fs::remove_file(&file).unwrap();
    assert!(refusal.unwrap_err().to_string().ends_with("nothing is fetched"));
}

#[test]
fn texts_spell_numbers_and_sort_keys_as_java_does() {
    let text = r#"{"title":"Order", "ﬁ":[1.50, 1e3, 15e-1, 1.20E5, 0.000001, 0.00000012, -0, -0.0, 100], "😀":{"b":1,"a":2}} rest"#;
    let (schema, numbers) =
        (Schema::parse(text, &[]).unwrap(), "[1.50,1E+3,1.5,1.20E+5,0.000001,1.2E-7,0,0.0,100]");
    assert_eq!(schema.canonical_text(), format!(r#"{{"title":"Order","ﬁ":{numbers},"😀":{{"b":1,"a":2}}}}"#));
    assert_eq!(
        schema.normalized_text(),
        format!(r#"{{"title":"Order","😀":{{"a":2,"b":1}},"ﬁ":{numbers}}}"#)
    );
    assert_eq!(schema.record_name().as_deref(), Some("Order"));
}
