use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use serde_json::json;

use super::*;

#[test]
fn a_refusal_names_the_field() {
    let line = json!({"properties": {"price": {"minimum": 0}, "at": {"format": "date"}}, "required": ["price"], "additionalProperties": false});
    let order = schema(
        &json!({"properties": {"lines": {"items": {"oneOf": [{"type": "null"}, {"type": "object", "allOf": [line]}]}}}}),
    );
    for (line, refusal) in [
        (json!({"price": -1}), "lines[1].price: it must be at least 0"),
        (json!({}), "lines[1].price: it is required, and missing"),
        (json!({"price": 1, "a\nb": 1}), "lines[1].a\u{fffd}b: the schema does not allow it"),
        (json!({"price": 1, "at": "2026-02-30"}), "lines[1].at: it does not have the format date"),
        (json!(7), "lines[1]: it fits none of the alternatives"),
    ] {
        assert_eq!(
            validate(&order, &json!({"lines": [null, line]})),
            Err(Error::Invalid(refusal.to_owned()))
        );
    }
}

#[test]
fn numbers_are_exact_and_patterns_are_javas() {
    let tree = json!({"$id": "tree", "$dynamicAnchor": "node", "items": {"$dynamicRef": "#node"}});
    for (rules, fitting, unfit) in [
        (json!({"multipleOf": 0.01}), json!(19.99), json!(19.999)),
        (json!({"multipleOf": 40}), json!(1e30), json!(100)),
        (json!({"maximum": i64::MAX}), json!(i64::MAX), json!(1u64 << 63)),
        (json!({"enum": [{"a": 1}]}), json!({"a": 1.0}), json!({"a": 1.5})),
        (json!({"$schema": V4, "minimum": 1, "exclusiveMinimum": true}), json!(2), json!(1)),
        (
            json!({"$schema": V2020, "maxItems": 1, "$dynamicAnchor": "node", "$ref": "tree", "$defs": {"tree": tree}}),
            json!([[1]]),
            json!([[1, 2]]),
        ),
        (json!({"pattern": r"^(?!\s*$)[\w-.]+?$"}), json!("a-b.c"), json!("ü")),
        (
            json!({"pattern": r"^\Q1+\E\p{Alpha}\p{L}{1,255}[^]\d]\u00fc\uD83D\uDE00$"}),
            json!("1+aü-ü😀"),
            json!("1+üü-ü😀"),
        ),
        (json!({"pattern": r"(?i)^(?<first>a|b)\1\b.{0,2000}$"}), json!("AA b"), json!("ab b")),
    ] {
        let schema = schema(&rules);
        assert_eq!(validate(&schema, &fitting), Ok(()), "{rules}");
        assert!(validate(&schema, &unfit).is_err_and(|error| matches!(error, Error::Invalid(_))), "{rules}");
    }
}

#[test]
fn records_are_compact_json_both_ways() {
    let (schema, compact) = (schema(&json!({"required": ["b"]})), r#"{"b":1.50,"a":"ü"}"#);
    assert_eq!(schema.encode("{ \"b\": 1.50,\r\n \"a\": \"\\u00fc\" }").unwrap(), compact.as_bytes());
    assert_eq!(decode("{\"b\": 1.50,\n\"a\": \"ü\"}".as_bytes()).unwrap(), compact);
    assert!(schema.encode("{}").is_err() && schema.validate(b"1 2").is_err() && decode(b"\"\xff\"").is_err());
}

fn name() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&["a", "b", "ab"][..])
}

fn record() -> impl Strategy<Value = Value> {
    let leaf = prop::sample::select(vec![
        json!(null),
        json!(true),
        json!(1),
        json!(2),
        json!(1.5),
        json!("a"),
        json!("ab"),
    ]);
    leaf.prop_recursive(2, 8, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((name(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

fn rules() -> impl Strategy<Value = Value> {
    let one_of = |keywords: &'static [&'static str]| prop::sample::select(keywords);
    any::<bool>().prop_map(Value::from).prop_recursive(3, 24, 3, move |inner| {
        let keyword = prop_oneof![
            one_of(&["integer", "number", "string", "array", "object"])
                .prop_map(|kind| ("type", json!(kind))),
            (
                one_of(&[
                    "minimum",
                    "exclusiveMaximum",
                    "multipleOf",
                    "maxLength",
                    "minItems",
                    "maxProperties",
                    "maxContains"
                ]),
                1..3
            )
                .prop_map(|(keyword, bound)| (keyword, json!(bound))),
            prop::sample::select(vec![
                ("uniqueItems", json!(true)),
                ("required", json!(["a"])),
                ("enum", json!([1, "a", []])),
                ("dependentRequired", json!({"a": ["b"]}))
            ]),
            (one_of(&["not", "if", "then", "else", "items", "contains", "propertyNames"]), inner.clone()),
            (one_of(&["additionalProperties", "unevaluatedProperties", "unevaluatedItems"]), inner.clone()),
            (
                one_of(&["allOf", "anyOf", "oneOf", "prefixItems"]),
                prop::collection::vec(inner.clone(), 1..3).prop_map(Value::from)
            ),
            (
                one_of(&["properties", "patternProperties", "dependentSchemas"]),
                (name(), inner).prop_map(|(name, rules)| json!({name: rules}))
            ),
        ];
        prop::collection::vec(keyword, 1..5).prop_map(Value::from_iter)
    })
}

#[test]
fn boon_gives_the_same_verdicts() {
    let config = ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let cases = (prop::collection::vec(rules(), 8), prop::collection::vec(record(), 10));
    let agreement = runner.run(&cases, |(all, records)| {
        // One document for several, since boon is slow to start.
        let properties: Value =
            all.iter().enumerate().map(|(index, rules)| (index.to_string(), rules.clone())).collect();
        let document = json!({"$schema": V2020, "properties": properties});
        let (ours, mut theirs, mut compiler) =
            (schema(&document), boon::Schemas::new(), boon::Compiler::new());
        compiler.use_loader(Box::new(boon::SchemeUrlLoader::new()));
        compiler.add_resource("mem://test/", document).unwrap();
        let root = compiler.compile("mem://test/", &mut theirs).unwrap();
        for record in records
            .iter()
            .flat_map(|record| (0..all.len()).map(move |index| json!({index.to_string(): record})))
        {
            prop_assert_eq!(
                validate(&ours, &record).is_ok(),
                theirs.validate(&record, root).is_ok(),
                "{}",
                record
            );
        }
        Ok(())
    });
    agreement.unwrap();
}
