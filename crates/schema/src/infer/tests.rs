use super::*;
use crate::{Schema, SchemaType};

/// Evolves with each sample, and checks that the result covers it and is a valid schema.
fn infer<T: AsRef<str>>(samples: &[&[T]]) -> Inferred {
    let mut inferred = Inferred::default();
    for sample in samples {
        let texts = Vec::from_iter(sample.iter().map(|text| text.as_ref().replace('\'', "\"")));
        let mut sample = Sample::default();
        texts.iter().for_each(|text| sample.add(text.as_bytes()).unwrap());
        let (before, was_covered) = (inferred.clone(), inferred.covers_all(&sample));
        inferred.evolve(&sample);
        assert!(texts.iter().all(|text| inferred.covers(text.as_bytes())), "{texts:?}");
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
        (["0.30000000000000004", "6.02e-23"], "double"),
        (["0.10000000000000001", "100000000000000000000"], "double"),
        (["1", "9223372036854775808"], "decimal(20, 0)"),
        (["1", "123456789012345678901234567890"], "decimal(38, 0)"),
        (["1152921504606846976", "1.5"], "decimal(38, 18)"),
        (["1152921504606846977", "2.0"], "long"),
        (["1234567890123456789012.25", "1"], "decimal(38, 9)"),
        (["0.99999999999999999999", "1"], "decimal(38, 28)"),
        (["1152921504606846977", "1e-30"], "mixed"),
        (["1", "1e400"], "mixed"),
        (["1", "1e-400"], "mixed"),
        (["1", "'1'"], "mixed"),
        (["'2026-01-01T12:00:00.123456789Z'", "null"], "string"),
        (["'0001-01-01T00:00:00+01:00'", "null"], "string"),
        (["'2016-12-31T23:59:60Z'", "null"], "string"),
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
fn a_later_value_widens_a_type_that_cannot_hold_it() {
    for (values, expected) in [
        (&["1", "5.0"][..], "long"),
        (&["1", "0.5"], "double"),
        (&["1", "1e30"], "double"),
        (&["1", "18446744073709551615"], "decimal(20, 0)"),
        (&["1", "9007199254740993", "0.5"], "decimal(38, 18)"),
        (&["0.5", "9007199254740993"], "decimal(38, 18)"),
        (&["0.5", "1e-30", "9007199254740993"], "mixed"),
        (&["1", "'n/a'"], "mixed"),
        (&["'a'", "0"], "mixed"),
        (&["true", "1"], "mixed"),
        (&["'2026-01-01T12:00:00Z'", "'2026-01-01T12:00:00'"], "string"),
        (&["{'b':1}", "1"], "mixed"),
        (&["[1]", "{}"], "mixed"),
        (&["{'17':1}", "{'18':'x'}"], "map<mixed>"),
    ] {
        let texts = Vec::from_iter(values.iter().map(|value| format!("{{'a':[{value}]}}")));
        check(&Vec::from_iter(texts.chunks(1)), &format!("{{a:[{expected}]}}"));
    }
}

#[test]
fn more_decimal_places_rarely_change_the_type() {
    let texts =
        Vec::from_iter((1..=18).map(|places| format!("{{'a':1152921504606846977.{}}}", "1".repeat(places))));
    assert_eq!(infer(&Vec::from_iter(texts.chunks(1))).version, 1);
}

#[test]
fn numbers_without_a_stored_extent_may_have_been_large() {
    for (kind, later, expected) in
        [("long", "0.5", "decimal(38, 18)"), ("double", "9007199254740993", "mixed"), ("any", "1", "mixed")]
    {
        let stored = format!(r#"{{"version":1,"root":{{"since":1,"kind":"{kind}"}}}}"#);
        let (mut inferred, mut sample) =
            (serde_json::from_str::<Inferred>(&stored).unwrap(), Sample::default());
        sample.add(later.as_bytes()).unwrap();
        inferred.evolve(&sample);
        assert_eq!(outline(&inferred.root.unwrap()), expected);
    }
}

#[test]
fn a_sample_refuses_what_cannot_be_parsed() {
    let (deep, large) = ("[".repeat(101) + &"]".repeat(101), format!("[{}0]", "0,".repeat(4_000_000)));
    for (text, reason) in [("{} x", "not JSON"), (&deep, "levels deep"), (&large, "too large")] {
        let error = Sample::default().add(text.as_bytes()).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn ignored_members_have_no_type() {
    let (mut inferred, mut sample) = (Inferred::default(), Sample::ignoring(|it| it.as_str() == Some("?")));
    for text in [r#"{"a": "?", "b": "x", "c": "?"}"#, r#"{"a":1}"#] {
        sample.add(text.as_bytes()).unwrap();
    }
    inferred.evolve(&sample);
    assert_eq!(outline(&inferred.root.unwrap()), "{a:long b:string}");
}

#[test]
fn objects_take_precedence_at_the_top_level() {
    check(&[&["[1]", "\u{feff}[2]"]], "[long]");
    check(&[&["1", "'a'", "{}"]], "mixed");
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
    check(&Vec::from_iter(names.chunks(1)), "{a:mixed}");
}

#[test]
fn data_keys_beside_ordinary_fields_get_few_columns() {
    let inferred = infer(&[&Vec::from_iter((0..100).map(|n| format!("{{'id':1,'{n}':1}}")))]);
    assert_eq!((inferred.budget.columns, inferred.has_omitted_keys()), (17, true));
    assert_eq!(inferred.omitted(), Vec::from_iter((16..100).map(|n| n.to_string())));
}

#[test]
fn the_most_frequent_fields_get_the_columns() {
    let wide = |prefix: &str| Vec::from_iter((0..300).map(|n| format!("'{prefix}{n}':1"))).join(",");
    let mut records = vec![format!("{{'first':{{{}}},{}}}", wide("a"), wide("b"))];
    records.push(format!("{{'lines':[{}]}}", ["{'sku':1,'once':1}"; 9].join(",")));
    records.extend(std::iter::repeat_n("{'id':1,'lines':[{'sku':1}],'first':{'common':1}}".to_owned(), 3));
    let inferred = infer(&[&records, &["{'late':1}".to_owned()]]);
    let text = outline(inferred.root.as_ref().unwrap());
    assert!(
        text.starts_with("{first:{a0:long ") && text.contains("a299:long common:long} b0:long"),
        "{text}"
    );
    assert!(text.ends_with("b193:long lines:[{sku:long}] id:long}"), "{text}");
    let omitted = (194..300).map(|n| format!("b{n}")).chain(["lines.once", "late"].map(str::to_owned));
    assert_eq!(inferred.omitted(), Vec::from_iter(omitted));
}

#[test]
fn columns_and_depth_are_limited() {
    let wide = Vec::from_iter((0..2 * COLUMNS_MAX).map(|n| format!("'f{n}':1"))).join(",");
    let inferred = infer(&[&[format!("{{{wide}}}")], &["{'late':1}".to_owned()]]);
    assert_eq!((inferred.budget.columns, inferred.is_full(), inferred.version), (COLUMNS_MAX, true, 1));
    let deep = format!("{}1{}", "{'a':".repeat(90), "}".repeat(90));
    check(&[&[deep]], &format!("{}mixed{}", "{a:".repeat(16), "}".repeat(16)));
}
