//! A test's thread has the 2 MiB of stack that all of this must fit into.

use serde_json::json;

use super::*;
use crate::limits::DEPTH;

/// Each definition is `link` of a reference to the next.
fn chain(length: usize, link: impl Fn(Value) -> Value, end: Value) -> Value {
    let links =
        (0..length).map(|index| (index.to_string(), link(json!({"$ref": format!("#/$defs/{}", index + 1)}))));
    json!({"$schema": V2020, "$ref": "#/$defs/0", "$defs": links.chain([(length.to_string(), end)]).collect::<Value>()})
}

fn is_limit<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::Limit(_)))
}

#[test]
fn references_that_double_at_each_level_are_compared_once_and_validated_up_to_a_limit() {
    let doubling = |end| chain(60, |next| json!({"allOf": [next, {"allOf": [next]}]}), json!({"type": end}));
    assert_eq!(reasons(&doubling("number"), &doubling("integer"), Policy::Strict), Ok(Vec::new()));
    assert!(!reasons(&doubling("integer"), &doubling("number"), Policy::Strict).unwrap().is_empty());
    assert!(is_limit(validate(&schema(&doubling("number")), &json!(1))));
}

#[test]
fn long_chains_and_circles_of_references_end_in_a_limit() {
    let links: [fn(Value) -> Value; 6] = [
        |next| json!({"items": next, "properties": {"a": next}, "allOf": [next]}),
        |next| next,
        |next| json!({"anyOf": [next]}),
        |next| json!({"not": next}),
        |next| json!({"dependentSchemas": {"a": next}}),
        |next| json!({"type": "object", "oneOf": [next]}),
    ];
    for link in links {
        let long = chain(400, link, json!(true));
        assert!(is_limit(reasons(&long, &long, Policy::Strict)));
        assert!(is_limit(validate(&schema(&long), &json!({"a": 1}))));
    }
    for circle in [json!({"$ref": "#"}), json!({"anyOf": [{"$ref": "#"}]})] {
        assert_eq!(reasons(&circle, &circle, Policy::Strict), Ok(Vec::new()));
        assert!(is_limit(validate(&schema(&circle), &json!({}))));
    }
}

#[test]
fn the_deepest_record_of_a_recursive_one_of_passes() {
    let branch =
        |op: &str| json!({"type": "object", "properties": {"left": {"$ref": "#"}, "op": {"const": op}}});
    let expression = schema(&json!({"oneOf": [{"type": "number"}, branch("+"), branch("-"), branch("*")]}));
    let nested = |depth| (0..depth).fold(json!(1), |left, _| json!({"left": left, "op": "*"}));
    assert_eq!(validate(&expression, &nested(DEPTH)), Ok(()));
    assert!(
        is_limit(validate(&expression, &nested(DEPTH + 1)))
            && is_limit(validate(&expression, &nested(2 * DEPTH)))
    );
}

#[test]
fn a_comparison_ends_with_its_steps() {
    let constants = |values: std::ops::Range<u32>| {
        schema(&json!({"oneOf": values.map(|value| json!({"const": value})).collect::<Vec<_>>()}))
    };
    let mut steps = Steps::default();
    steps.take(crate::limits::STEPS as usize - 20_000).unwrap();
    assert_eq!(
        constants(0..501).incompatibilities(&constants(0..500), Policy::Strict, &mut steps),
        Ok(Vec::new())
    );
    assert!(is_limit(constants(0..500).incompatibilities(&constants(500..1000), Policy::Strict, &mut steps)));
}

#[test]
fn costly_patterns_are_refused_before_they_are_compiled_or_while_they_backtrack() {
    assert!(is_limit(register(&json!({"pattern": "((a{1000}){1000}){1000}"}), &[])));
    assert!(is_limit(register(&json!({"pattern": "(a)".repeat(5000)}), &[])));
    assert!(is_limit(register(&json!({"pattern": "^(?:a?){0,900000}"}), &[])));
    let many: Vec<_> = (0..100).map(|index| json!({"pattern": format!(".{{1000}}{index}")})).collect();
    assert!(is_limit(register(&json!({"allOf": many}), &[])));
    assert!(is_limit(validate(&schema(&json!({"pattern": r"^(a|a?a)+\1(?=b)"})), &json!("a".repeat(60)))));
}
