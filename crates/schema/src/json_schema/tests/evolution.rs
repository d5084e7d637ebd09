//! The rules that the recorded evolutions do not show.

use serde_json::json;

use super::*;

fn reads(reader: &Value, writer: &Value, policy: Policy) -> bool {
    reasons(reader, writer, policy).unwrap().is_empty()
}

#[test]
fn the_wider_reads_the_narrower_but_not_the_other_way_round() {
    let (text, number, integer) =
        (json!({"type": "string"}), json!({"type": "number"}), json!({"type": "integer"}));
    for (wider, narrower) in [
        (json!(true), text.clone()),
        (text.clone(), json!(false)),
        (json!({"exclusiveMaximum": 9}), json!({"exclusiveMaximum": 8.5})),
        (json!({"multipleOf": 0.01}), json!({"multipleOf": 0.1})),
        (json!({"not": integer}), json!({"not": number})),
        (json!({"oneOf": [{"const": 1}, {"const": 2}]}), json!({"const": 2})),
        (json!({"allOf": [text]}), json!({"allOf": [text, {"enum": ["a"]}]})),
        (json!({"maxProperties": 3}), json!({"maxProperties": 2})),
        (json!({"dependencies": {"a": ["b"]}}), json!({"dependencies": {"a": ["b", "c"]}})),
        (json!({"type": "object"}), json!({"dependencies": {"a": {"required": ["b"]}}})),
        (json!({"items": [text]}), json!({"items": [text, number]})),
        (
            json!({"items": [text, number], "additionalItems": false}),
            json!({"items": [text], "additionalItems": false}),
        ),
        (
            json!({"items": [text], "additionalItems": number}),
            json!({"items": [text, integer], "additionalItems": number}),
        ),
        (
            json!({"patternProperties": {"^n_": number}}),
            json!({"patternProperties": {"^n_": number}, "properties": {"n_a": integer}}),
        ),
        (
            json!({"$schema": V2020, "prefixItems": [text]}),
            json!({"$schema": V2020, "prefixItems": [text], "items": false}),
        ),
        (
            json!({"$schema": V2020, "contains": text}),
            json!({"$schema": V2020, "contains": text, "minContains": 2}),
        ),
        (
            json!({"$schema": V2019, "properties": {"a": text}, "unevaluatedProperties": false}),
            json!({"$schema": V2019, "unevaluatedProperties": false}),
        ),
    ] {
        assert!(reads(&wider, &narrower, Policy::Strict), "{wider} reads {narrower}");
        assert!(!reads(&narrower, &wider, Policy::Strict), "{narrower} does not read {wider}");
    }
}

#[test]
fn each_branch_needs_a_partner_of_its_own() {
    let bounded = |bounds: &[u8]| json!({"anyOf": bounds.iter().map(|max| json!({"maxLength": max})).collect::<Vec<_>>()});
    assert!(reads(&bounded(&[9, 6, 3]), &bounded(&[2, 5, 8]), Policy::Strict));
    assert!(!reads(&bounded(&[9, 3, 2]), &bounded(&[2, 5, 8]), Policy::Strict));
    assert!(reads(&bounded(&[9]), &bounded(&[5, 5]), Policy::Strict), "a repeated branch counts once");
}

#[test]
fn the_lenient_policy_lets_properties_come_and_go_but_not_change() {
    let text = json!({"type": "string"});
    let (none, closed) = (json!({"type": "object"}), json!({"additionalProperties": false}));
    for (reader, writer, lenient) in [
        (json!({"properties": {"a": text}}), &none, true),
        (json!({"properties": {"a": {"type": "string", "default": ""}}, "required": ["a"]}), &none, true),
        (closed, &json!({"properties": {"a": text}}), true),
        (json!({"properties": {"a": text}, "required": ["a"]}), &none, false),
        (json!({"additionalProperties": text}), &json!({"properties": {"a": {"type": "null"}}}), false),
        (json!({"items": [text]}), &json!({"type": "array"}), false),
    ] {
        assert!(!reads(&reader, writer, Policy::Strict), "{reader}");
        assert_eq!(reads(&reader, writer, Policy::Lenient), lenient, "{reader}");
    }
}

#[test]
fn a_reason_names_the_field_and_the_way_out_of_an_open_object() {
    let order = |line: Value| json!({"properties": {"lines": {"items": {"oneOf": [{"type": "null"}, {"properties": line}]}}}});
    let new = order(json!({"price": {"type": "integer"}, "tax": {"type": "number"}}));
    let found =
        reasons(&new, &order(json!({"price": {"type": ["string", "null"]}})), Policy::Strict).unwrap();
    assert!(
        found[0].starts_with("lines[].tax: ")
            && found[0].contains("\"additionalProperties\": false")
            && found[0].contains("LENIENT"),
        "{found:?}"
    );
    assert_eq!(
        found[1..],
        ["lines[].price: the reader takes an integer, and the writer may write a string or null"]
    );
}

#[test]
fn what_fitted_only_by_a_failed_assumption_is_compared_again() {
    // `b` fits while `a` is taken to. That `a` does not is forgiven under `first`, where another branch does.
    let version = |kind: &str, first: Value| {
        json!({
            "properties": {"first": first, "second": {"$ref": "#/definitions/b"}},
            "definitions": {
                "a": {"properties": {"b": {"$ref": "#/definitions/b"}, "c": {"type": kind}}},
                "b": {"properties": {"a": {"$ref": "#/definitions/a"}}},
            },
        })
    };
    let a = json!({"$ref": "#/definitions/a"});
    let found = reasons(&version("null", json!({"anyOf": [a, true]})), &version("string", a), Policy::Strict)
        .unwrap();
    assert_eq!(found, ["second.a.c: the reader takes null, and the writer may write a string"]);
}

#[test]
fn a_change_in_an_import_is_a_change_of_the_schema() {
    let [optional, required] = [json!([]), json!(["url"])].map(|required| {
        let page = json!({"properties": {"url": {"type": "string"}}, "required": required}).to_string();
        register(
            &json!({"properties": {"page": {"$ref": "page.json"}}}),
            &[Import { name: "page.json", text: &page }],
        )
        .unwrap()
    });
    let compare = |reader: &Schema, writer| {
        reader.incompatibilities(writer, Policy::Strict, &mut Steps::default()).unwrap()
    };
    assert_eq!(compare(&required, &optional)[0].path, "page.url");
    assert_eq!(compare(&optional, &required), []);
}
