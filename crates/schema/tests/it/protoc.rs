//! What protoc takes, and what only registries take.

use ottla_schema::{Schema, SchemaType};

fn parse(syntax: u8, text: &str) -> Schema {
    let schema =
        Schema::parse(SchemaType::Protobuf, &format!("syntax = 'proto{syntax}'; {text}"), &[]).unwrap();
    schema.check_new().unwrap();
    schema
}

#[test]
fn what_protoc_refuses_can_be_registered_but_fails_the_check() {
    for (syntax, text, reason) in [
        (3, "message M { bool a = 2; oneof o { bool b = 2; } }", "M.b: a has the number 2 too"),
        (3, "message M { bool a = 0; }", "M.a: its number is 0"),
        (3, "message M { bool a = 19000; }", "M.a: its number"),
        (3, "message M { bool a = 536870912; }", "M.a: its number"),
        (3, "message M { reserved 1, 3 to 5; bool a = 5; }", "M.a: the number 5 is reserved"),
        (3, "message M { reserved 'a'; bool a = 1; }", "M.a: this name is reserved"),
        (3, "message M { reserved 1 to 3, 3; }", "reserved twice"),
        (3, "message M { bool a = 1; bool a = 2; }", "M.a: this name is declared twice"),
        (3, "message M { bool a-b = 1; }", "M.a-b: a name has only"),
        (3, "package a-b;", "no valid name"),
        (3, "message M { bool a_b = 1; bool aB = 2; }", "M.aB: in JSON"),
        (3, "message M { map<bool, N> a = 1; }", "declare the type N"),
        (3, "message M { map<bool, M> a = 1; message AEntry {} }", "M.AEntry: this name"),
        (3, "message M { google.protobuf.Timestamp a = 1; }", "nor its imports"),
        (3, "message M { oneof o { map<bool, M> a = 1; } }", "cannot have a map"),
        (3, "message M { oneof o {} }", "has no field"),
        (3, "message M { bool a = 1 [default = true]; }", "no defaults"),
        (3, "message M { repeated string a = 1 [packed = true]; }", "can be packed"),
        (3, "enum E { A = 1; }", "must be 0"),
        (3, "enum E {}", "needs a value"),
        (3, "enum E { A = 0; B = 0; }", "E.B: A has the number 0"),
        (3, "enum E { A = 0; } enum F { A = 0; }", "F.A: this name"),
        (3, "enum E { A = 0; E_A = 1; }", "differs from A"),
        (3, "enum E { option allow_alias = true; A = 0; }", "allow_alias"),
        (3, "enum E { A = 0; } service S { rpc R(E) returns (E); }", "S.R: E is no message"),
        (2, "message M { optional uint32 a = 1 [default = -1]; }", "the default -1"),
        (2, "message M { extensions 5; } extend M { optional bool a = 6; }", "no extension number 6"),
        (2, "message M { optional bool a = 1; optional group G = 1 {} }", "M.g: a has the number"),
    ] {
        let error = parse(syntax, text).check_compiles().unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn what_protoc_takes_passes_the_check_also_when_normalized() {
    for (syntax, text) in [
        (3, "enum E { option allow_alias = true; A = 0; B = -1; C = -1; }"),
        (3, "message M { bool a_b = 1; bool ab = 2; reserved 3 to max; message N { bool ab = 1; } }"),
        (3, "import 'google/protobuf/any.proto'; message M { map<bool, google.protobuf.Any> a = 1; }"),
        (
            3,
            "import 'google/protobuf/descriptor.proto'; extend google.protobuf.FieldOptions { bool a = 5000; }",
        ),
        (
            2,
            "message M { optional double a_b = 1 [default = -inf]; optional int32 aB = 2 [default = 0x10]; }",
        ),
        (2, "message M { oneof o { group G = 1 { enum E { A = 1; } optional E e = 1 [default = A]; } } }"),
    ] {
        let schema = parse(syntax, text);
        let normalized = Schema::parse(SchemaType::Protobuf, &schema.normalized_text(), &[]).unwrap();
        assert_eq!((schema.check_compiles(), normalized.check_compiles()), (Ok(()), Ok(())), "{text}");
    }
}

#[test]
fn normalized_options_are_written_as_protoc_reads_them() {
    for (options, expected) in [
        ("(r).one.b = 2, (r).one.a = 1", "(p.r) = { one: { a: 1, b: 2 } }"),
        ("(r).one.one.a = 1, (r).one.one.(x) = 2", "(p.r) = { one: { one: { [p.x]: 2, a: 1 } } }"),
        ("(r).many = { a: 1 }, (r).many = { a: 2 }", "(p.r) = { many: [ { a: 1 }, { a: 2 } ] }"),
        ("default = '010'", "default = \"010\""),
    ] {
        let text = format!(
            "package p; import 'google/protobuf/descriptor.proto'; message M {{ optional bytes f = 1 [{options}]; }}
             message R {{ optional int32 a = 1; optional int32 b = 2; optional R one = 3; repeated R many = 4; extensions 9; }}
             extend R {{ optional int32 x = 9; }} extend google.protobuf.FieldOptions {{ optional R r = 5000; }}"
        );
        let words = parse(2, &text).normalized_text().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(expected), "{words}");
    }
}
