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

#[test]
fn formats_are_checked_up_to_draft_7() {
    for (format, fitting, unfit) in [
        (
            "date",
            &["2024-02-29", "2000-02-29", "0001-12-31"][..],
            &["1900-02-29", "2026-04-31", "2026-1-01", "2026-+1-01", "2026-01-011", "202ü-01-01"][..],
        ),
        (
            "time",
            &["23:59:60Z", "00:00:00.123456789-08:00"],
            &["24:00:00Z", "12:00:00", "12:00:00.Z", "12:00:00+0100", "12:00:00+01:000"],
        ),
        (
            "date-time",
            &["2026-01-31T08:30:00+01:00", "2026-01-31t08:30:00.5z"],
            &["2026-01-31 08:30:00Z", "2026-01-32T08:30:00Z", "2026-01-31T"],
        ),
        (
            "email",
            &["a.b+c@example.com", "\"a @b\"@[IPv6:::1]", "jörg@bücher.example"],
            &["a", "@example.com", "a..b@example.com", "a b@example.com", "a@", "a@[b]"],
        ),
        ("hostname", &["a-1.example.com.", "localhost"], &["", "-a.example", "a_b", "a..b"]),
        ("ipv4", &["192.0.2.1"], &["192.0.2", "192.0.2.256"]),
        ("ipv6", &["::1"], &["1:::1"]),
        (
            "uri",
            &["https://example.com/ü?a=%20#b", "urn:a:b"],
            &["//example.com", "a/b:c", "a:b c", "a:%2", "a:#b#"],
        ),
        ("uri-reference", &["", "../a#b"], &["\\a"]),
        ("uri-template", &["/a/{b}{?c,d}"], &["/{a", "a}", "{{a}}"]),
        ("json-pointer", &["", "/a~0/~1"], &["a", "/~", "/~2"]),
        ("relative-json-pointer", &["0", "10/a", "1#"], &["/a", "01", "1a"]),
    ] {
        let (old, new) =
            (schema(&json!({"format": format})), schema(&json!({"$schema": V2019, "format": format})));
        for text in fitting {
            assert_eq!(validate(&old, &json!(text)), Ok(()), "{text}");
        }
        for text in unfit {
            assert!(validate(&old, &json!(text)).is_err() && validate(&new, &json!(text)).is_ok(), "{text}");
        }
    }
}

#[test]
fn each_keyword_tells_records_apart() {
    for case in [
        r#"[{"type":"integer"}, 1.0, 1.5]"#,
        r#"[{"exclusiveMaximum":2}, 1.5, 2]"#,
        r#"[{"maxLength":1}, "ü", "ab"]"#,
        r#"[{"minItems":1}, [1], []]"#,
        r#"[{"maxProperties":1}, {"a":1}, {"a":1,"b":1}]"#,
        r#"[{"uniqueItems":true}, [1,"1"], [1,1.0]]"#,
        r#"[{"contains":{"const":1},"maxContains":1}, [1,2], [1,1]]"#,
        r#"[{"contains":{"const":1}}, [2,1], [2]]"#,
        r#"[{"prefixItems":[true],"items":false}, [1], [1,2]]"#,
        r#"[{"not":{"const":1}}, 2, 1]"#,
        r#"[{"oneOf":[{"minimum":1},{"minimum":2}]}, 1, 2]"#,
        r#"[{"anyOf":[{"minimum":1},{"minimum":2}]}, 2, 0]"#,
        r#"[{"if":{"const":1},"then":true,"else":false}, 1, 2]"#,
        r#"[{"propertyNames":{"maxLength":1}}, {"a":1}, {"ab":1}]"#,
        r#"[{"patternProperties":{"a":true},"additionalProperties":false}, {"ba":1}, {"b":1}]"#,
        r#"[{"dependentRequired":{"a":["b"]}}, {"b":1}, {"a":1}]"#,
        r#"[{"dependentSchemas":{"a":false}}, {"b":1}, {"a":1}]"#,
        r#"[{"anyOf":[true,{"properties":{"a":{"const":1}}}],"unevaluatedProperties":false}, {"a":1}, {"a":2}]"#,
        r#"[{"allOf":[{"prefixItems":[true]}],"contains":{"const":2},"unevaluatedItems":false}, [1,2], [1,2,3]]"#,
    ] {
        let [mut rules, fitting, unfit]: [Value; 3] = serde_json::from_str(case).unwrap();
        rules["$schema"] = V2020.into();
        let schema = schema(&rules);
        assert_eq!(validate(&schema, &fitting), Ok(()), "{case}");
        assert!(matches!(validate(&schema, &unfit), Err(Error::Invalid(_))), "{case}");
    }
}

#[test]
fn remembered_refusals_pay_for_their_paths() {
    let to = |index: usize| json!({"$ref": format!("#/definitions/{index}")});
    let mut definitions: Vec<_> = (1..=50).map(to).collect();
    definitions.push(json!({"type": "object", "additionalProperties": to(50)}));
    definitions.extend((0..1000).map(|_| to(0)));
    let branches: Vec<_> = (51..definitions.len()).map(to).collect();
    let definitions: Value =
        definitions.into_iter().enumerate().map(|(index, rules)| (index.to_string(), rules)).collect();
    let schema = schema(&json!({"anyOf": branches, "definitions": definitions}));
    let record = (0..50).fold(json!(1), |inner, _| json!({"n".repeat(100): inner}));
    assert!(matches!(validate(&schema, &record), Err(Error::Limit(_))));
}
