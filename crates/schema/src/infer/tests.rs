use super::*;
use crate::{Schema, SchemaType};

/// Evolves with each sample, and checks that the result covers it and is a valid schema.
fn infer<T: AsRef<str>>(samples: &[&[T]]) -> Inferred {
    let mut inferred = Inferred::default();
    for sample in samples {
        let texts = Vec::from_iter(sample.iter().map(|text| text.as_ref().replace('\'', "\"")));
        let values = Vec::from_iter(texts.iter().map(|text| Value::parse_json(text.as_bytes()).unwrap()));
        let (before, was_covered) = (inferred.clone(), values.iter().all(|value| inferred.covers(value)));
        inferred.evolve(&values);
        assert!(values.iter().all(|value| inferred.covers(value)), "{texts:?}");
        assert_eq!(was_covered, inferred == before, "{texts:?}");
        assert_eq!(inferred.json_schema(before.version), before.json_schema(before.version));
    }
    if let Some(text) = inferred.json_schema(inferred.version) {
        Schema::parse(SchemaType::Json, &text, &[]).unwrap();
    }
    assert_eq!(
        serde_json::from_str::<Inferred>(&serde_json::to_string(&inferred).unwrap()).unwrap(),
        inferred
    );
    inferred
}

fn outline(node: &Node) -> String {
    match &node.kind {
        Kind::List(element) => format!("[{}]", outline(element)),
        Kind::Map(entry) => format!("map<{}>", outline(entry)),
        Kind::Struct(fields) => {
            let fields = fields.iter().map(|(name, node)| format!("{name}:{}", outline(node)));
            format!("{{{}}}", Vec::from_iter(fields).join(" "))
        }
        scalar => format!("{scalar:?}").to_lowercase(),
    }
}

#[track_caller]
fn check<T: AsRef<str>>(samples: &[&[T]], expected: &str) {
    assert_eq!(infer(samples).root.as_ref().map(outline).unwrap_or_default(), expected);
}

#[test]
fn a_type_holds_all_values_of_the_first_sample() {
    for (values, expected) in [
        (["1", "9223372036854775807"], "long"),
        (["1", "2.0"], "double"),
        (["1", "9223372036854775808"], "any"),
        (["1", "'1'"], "any"),
        (["true", "null"], "boolean"),
        (["'2026-01-01T12:00:00Z'", "'2026-01-01T12:00:00.5+01:00'"], "timestamp"),
        (["'2026-01-01T12:00:00Z'", "''"], "string"),
        (["'2026-01-01T12:00:00'", "'2026-01-01'"], "string"),
        (["[]", "[1,null,1.5]"], "[double]"),
        (["{'b':1}", "{'$ref':'x'}"], "{b:long $ref:string}"),
    ] {
        check(&[&values.map(|value| format!("{{'a':{value}}}"))], &format!("{{a:{expected}}}"));
    }
}

#[test]
fn fields_wait_for_a_value() {
    let empty = ["{'a':null,'b':[],'c':{'d':[null]}}"];
    check(&[&empty], "");
    check(
        &[&empty, &["{'b':['x']}"], &empty, &["{'a':1,'c':{'d':[true]}}"]],
        "{b:[string] a:long c:{d:[boolean]}}",
    );
}

#[test]
fn only_numbers_widen_a_long() {
    for (later, expected) in [("5.0", "long"), ("'n/a'", "long"), ("0.5", "double"), ("1e30", "double")] {
        check(&[&["{'a':[1]}"], &[&format!("{{'a':[{later}]}}")]], &format!("{{a:[{expected}]}}"));
    }
    check(&[&["{'a':1}"], &["{'a':18446744073709551615}"]], "{a:any}");
}

#[test]
fn objects_take_precedence_at_the_top_level() {
    check(&[&["[1]", "\u{feff}[2]"]], "[long]");
    check(&[&["1", "'a'", "{}"]], "any");
    check(&[&["1", "{'a':1}", "[]"]], "{a:long}");
    check(&[&["1"], &["{'a':1}"], &["2.5"]], "{a:long}");
}

#[test]
fn objects_whose_keys_are_data_become_maps() {
    for key in ["17", "2026-01-01", "f81d4fae-7dec-11d0-a765-00a0c91e6bf6", "a@example.com", "user_1234"] {
        check(&[&[format!("{{'a':{{'{key}':1}}}}")]], "{a:map<long>}");
    }
    check(&[&["{'17':{'n':1}}"]], "map<{n:long}>");
    check(&[&["{'a':{'line1':'x','line2':'y','2fa':true}}"]], "{a:{line1:string line2:string 2fa:boolean}}");
    let names = Vec::from_iter((0..60).map(|n| format!("{{'a':{{'user{n}':1}}}}")));
    check(&[&names], "{a:map<long>}");
    check(&Vec::from_iter(names.chunks(1)), "{a:map<long>}");
}

#[test]
fn data_keys_beside_ordinary_fields_get_few_columns() {
    let inferred = infer(&[&Vec::from_iter((0..100).map(|n| format!("{{'id':1,'{n}':1}}")))]);
    assert_eq!((inferred.budget.columns, inferred.has_omitted_keys()), (17, true));
}

#[test]
fn columns_and_depth_are_limited() {
    let wide = Vec::from_iter((0..2 * COLUMNS_MAX).map(|n| format!("'f{n}':1"))).join(",");
    let inferred = infer(&[&[format!("{{{wide}}}")], &["{'late':1}".to_owned()]]);
    assert_eq!((inferred.budget.columns, inferred.is_full(), inferred.version), (COLUMNS_MAX, true, 1));
    let deep = format!("{}1{}", "{'a':".repeat(90), "}".repeat(90));
    check(&[&[deep]], &format!("{}any{}", "{a:".repeat(16), "}".repeat(16)));
}
