use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use proptest::prelude::*;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::encoding::encode_varint;

use super::Schema;
use crate::limits::{DEPTH, Steps};
use crate::{Error, Import};

fn parse(text: &str) -> Schema {
    let schema = Schema::parse(text, &[]).unwrap();
    schema.check_new().unwrap();
    schema
}

fn proto3(text: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {text}"))
}

fn refusal(text: &str) -> Error {
    Schema::parse(text, &[]).and_then(|schema| schema.check_new()).unwrap_err()
}

fn reasons(reader: &Schema, writer: &Schema) -> Vec<String> {
    reader.incompatibilities(writer, &mut Steps::default()).unwrap().iter().map(ToString::to_string).collect()
}

fn serialized(schema: &Schema) -> String {
    schema.formatted_text("serialized").unwrap().unwrap()
}

fn delimited(tag: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![tag];
    encode_varint(bytes.len() as u64, &mut field);
    [&field, bytes].concat()
}

const EVERYTHING: &str = r#"
    syntax = "proto2"; package a.b;
    import public "google/protobuf/any.proto"; import "google/protobuf/descriptor.proto"; import "confluent/meta.proto";
    option optimize_for = SPEED; option java_package = 'it\x27s' "\n";
    service S { rpc Go(stream M) returns (M.N) { option deprecated = true; } rpc Stop(M) returns (M); }
    enum E { reserved 5 to max, "OLD"; option allow_alias = true; B = 0x1; A = 0 [deprecated = true]; }
    extend google.protobuf.FieldOptions { optional N rule = 5000; }
    message N {}
    message M {
        extensions 200 to 200, 100 to 150;
        message N { reserved "x", 9, 2 to 3; optional E e = 1 [json_name = "E", default = B]; }
        optional double d = 2 [default = 1.50, (rule).z.y = 0x10, (rule).a = "b", (other) = { k: [1] k2 { } }];
        map<string, N> by_name = 1 [(confluent.field_meta) = { tags: "PII", params: { key: "scale" value: "2" } }];
        repeated group G = 7 { required int32 n = 1; }
        oneof o { string t = 4 [default = ""]; bytes s = 3 [default = "a b"]; }
    }"#;

#[test]
fn canonical_text_keeps_order_and_spelling() {
    let expected = r#"syntax = "proto2";
package a.b;

import "google/protobuf/descriptor.proto";
import "confluent/meta.proto";
import public "google/protobuf/any.proto";

option optimize_for = SPEED;
option java_package = "it\'s\n";

message N {}
message M {
  optional double d = 2 [
    (rule).z.y = 0x10,
    (rule).a = "b",
    (other) = {
      k: [
        1
      ],
      k2: {
      }
    },
    default = 1.50
  ];
  map<string, N> by_name = 1 [(confluent.field_meta) = {
    tags: "PII",
    params: {
      key: "scale",
      value: "2"
    }
  }];

  oneof o {
    string t = 4 [default = ""];
    bytes s = 3 [default = "a b"];
  }

  repeated group G = 7 {
    required int32 n = 1;
  }

  extensions 200 to 200, 100 to 150;

  message N {
    reserved "x", 9, 2 to 3;
~~
    optional E e = 1 [
      default = B,
      json_name = "E"
    ];
  }
}
enum E {
  reserved 5 to max, "OLD";
  option allow_alias = true;
  B = 1;
  A = 0 [deprecated = true];
}

extend google.protobuf.FieldOptions {
  optional N rule = 5000;
}

service S {
  rpc Go (stream M) returns (M.N) {
    option deprecated = true;
  };
  rpc Stop (M) returns (M);
}
"#
    .replace('~', " ");
    assert_eq!(parse(EVERYTHING).canonical_text(), expected);
    assert_eq!(parse(&format!("\u{feff}{}", expected.replace('\n', "\r\n"))).canonical_text(), expected);
    let bare = parse(EVERYTHING).formatted_text("ignore_extensions").unwrap().unwrap();
    assert!(
        bare.contains("d = 2 [default = 1.50];") && bare.contains("field_meta") && !bare.contains("exten")
    );
}

#[test]
fn normalized_text_is_sorted_qualified_and_merged() {
    let text = parse(EVERYTHING).normalized_text();
    assert_eq!(parse(&text).normalized_text(), text);
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.starts_with(r#"package a.b; import "confluent/meta.proto"; import "google"#));
    for part in [
        "message M { map<string, .a.b.M.N> by_name = 1",
        r#"[ (a.b.rule) = { a: "b", z: { y: 16 } }, default = 1.5, (other) = { k: 1, k2: { } } ];"#,
        "oneof o { bytes s = 3",
        "extensions 100 to 150; extensions 200;",
        r#"reserved 2 to 3; reserved 9; reserved "x"; optional .a.b.E e"#,
        "A = 0 [deprecated = true]; B = 1;",
        "extend .google.protobuf.FieldOptions { optional .a.b.N rule",
        "rpc Go (stream .a.b.M) returns (.a.b.M.N)",
    ] {
        assert!(words.contains(part), "{part} is not in {words}");
    }
}

#[test]
fn a_descriptor_means_what_its_text_does() {
    let mut pool = DescriptorPool::global();
    let whole = serialized(&parse(&EVERYTHING.replace(r#"import "confluent/meta.proto";"#, "")));
    pool.decode_file_descriptor_proto(&*BASE64_STANDARD.decode(whole).unwrap()).unwrap();
    let message = pool.get_message_by_name("a.b.M").unwrap();
    assert!(message.get_field(1).unwrap().is_map() && message.get_field(7).unwrap().is_group());

    let schema = proto3(
        "package p; import 'confluent/meta.proto'; option go_package = 'x'; option java_package = 'y';
         message M {
             reserved 8 to 9; optional int32 a = 1 [json_name = 'A', deprecated = true]; map<int32, E> by_id = 2;
             oneof o { confluent.type.Decimal d = 3 [(confluent.field_meta).params = { key: 'scale', value: '2' }]; }
         }
         enum E { reserved 4; Z = 0; } service S { rpc R(M) returns (stream M); }",
    );
    let again = parse(&serialized(&schema));
    assert_eq!(again.normalized_text(), schema.normalized_text());
    assert_eq!((reasons(&again, &schema), reasons(&schema, &again)), (vec![], vec![]));
    let words = again.canonical_text().split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        r#"option java_package = "y"; option go_package = "x";"#,
        "repeated .p.M.ByIdEntry by_id = 2;",
        "message ByIdEntry { option map_entry = true; int32 key = 1; .p.E value = 2; }",
        r#"params: [ { value: "2", key: "scale" } ]"#,
    ] {
        assert!(words.contains(part), "{part} is not in {words}");
    }
    let json = r#"{"A":0,"byId":{"1":"Z"}}"#;
    assert_eq!(again.decode(&schema.encode(json, None).unwrap()).unwrap(), json);
}

#[test]
fn a_refusal_says_where_and_why() {
    for (text, reason) in [
        ("message {", "line 1, column 9: expected a name, found '{'"),
        ("message M {\n int32 a = 1; }", "line 2, column 2: expected optional, required or repeated"),
        ("syntax = 'proto3'; message M { required int32 a = 1; }", "proto3 has no required fields"),
        ("edition = '2023';", "editions are not supported"),
        ("message M { map<float, M> a = 1; }", "the key of a map"),
        ("message M {} enum M {}", "M is declared twice"),
        ("message M {} /* open", "a comment without an end"),
        ("import 'open", "this string has no end"),
        ("import 'other.proto'; message M { optional Other a = 1; }", "M.a: neither the schema nor its"),
        ("nonsense", "neither a .proto file nor a descriptor"),
    ] {
        let error = refusal(text);
        assert!(matches!(&error, Error::Invalid(said) if said.contains(reason)), "{text}: {error}");
    }
}

#[test]
fn a_reason_names_the_field() {
    for (reader, writer, expected) in [
        (
            "string a = 1;",
            "int64 a = 1;",
            "M.a: the writer writes field 1 as int64, which the reader cannot read as string",
        ),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            "bool a = 1; bool b = 2;",
            "M.o: the writer may set both a and b",
        ),
        (
            "oneof o { bool a = 1; }",
            "oneof o { bool a = 1; bool b = 2; }",
            "M.b: the writer's oneof o has field 2",
        ),
        ("repeated bool a = 1;", "optional bool a = 1;", "M.a: the writer writes field 1 as optional bool"),
        ("", "message N {}", "M.N: the writer has this message"),
    ] {
        let [reader, writer] =
            [reader, writer].map(|fields| proto3(&format!("package p; message M {{ {fields} }}")));
        let found = reasons(&reader, &writer);
        assert!(matches!(&*found, [only] if only.starts_with(expected)), "{found:?}");
    }
    let [reader, writer] = ["string", "int32"].map(|kind| {
        let text = format!("package q; message Part {{ optional Part next = 1; optional {kind} size = 2; }}");
        Schema::parse("message M { optional q.Part part = 1; }", &[Import { name: "q.proto", text: &text }])
            .unwrap()
    });
    assert!(matches!(&*reasons(&reader, &writer), [only] if only.starts_with("Part.size: ")));
}

#[test]
fn records_name_their_message_and_come_back_from_json() {
    let schema = proto3(
        "package p; message First { int32 n = 1; }
         message Order {
             message Item { sint32 n = 1; }
             int64 order_id = 1; google.protobuf.Timestamp at = 2; map<string, Item> items = 3;
             google.type.DayOfWeek day = 4; google.protobuf.Any extra = 5; google.protobuf.Struct free = 6;
         }",
    );
    assert_eq!(schema.encode(r#"{"n":1}"#, None).unwrap(), [0, 8, 1]);
    assert_eq!(schema.encode(r#"{"n":1}"#, Some("Order.Item")).unwrap(), [4, 2, 0, 8, 2]);
    assert_eq!(schema.record_name(&[4, 2, 0]).unwrap(), "p.Order.Item");
    assert_eq!(schema.decode(&[2, 0]).unwrap(), r#"{"n":0}"#);
    for json in [
        r#"{"orderId":"7","at":"2023-11-14T22:13:20Z","items":{"a":{"n":1},"b":{"n":2},"c":{"n":3},"d":{"n":4}},"day":"MONDAY","extra":{"@type":"type.googleapis.com/p.First","n":1},"free":{"k":[null,true]}}"#,
        r#"{"orderId":"0","items":{},"day":"FRIDAY","extra":{"typeUrl":"type.googleapis.com/Unknown","value":"CAE="}}"#,
    ] {
        assert_eq!(schema.decode(&schema.encode(json, Some("p.Order")).unwrap()).unwrap(), json);
    }
    for body in [&[][..], &[1], &[2, 4], &[4, 0, 0], &[0, 8], &[0, 10, 0]] {
        assert!(matches!(schema.validate(body), Err(Error::Invalid(_))), "{body:?}");
    }
    for (json, message) in
        [(r#"{"m":1}"#, None), (r#"{"n":"x"}"#, None), ("{} {}", None), ("{}", Some("Item"))]
    {
        assert!(matches!(schema.encode(json, message), Err(Error::Invalid(_))), "{json}");
    }
}

#[test]
fn records_of_proto2_have_groups_extensions_and_required_fields() {
    let schema = parse(
        "message M { repeated group G = 1 { required int32 n = 1; } extensions 9; } extend M { optional bool is_new = 9; }",
    );
    assert_eq!(schema.decode(&[0, 11, 8, 5, 12, 72, 1]).unwrap(), r#"{"g":[{"n":5}],"[is_new]":true}"#);
    assert_eq!(schema.validate(&[0, 11, 12]).unwrap_err().to_string(), "it lacks the required field M.G.n");
}

#[test]
fn a_wide_type_costs_nothing_to_validate_and_is_not_shown_without_end() {
    let fields: String = (1..=2000).map(|number| format!("int32 f{number} = {number};")).collect();
    let schema =
        proto3(&format!("message M {{ repeated W all = 1; }} message W {{ oneof one {{ {fields} }} }}"));
    let (messages, members) = (delimited(10, &[]).repeat(1000), delimited(10, &[8, 1].repeat(1000)));
    for record in [messages, members] {
        let body = [&[0], &record[..]].concat();
        assert_eq!(schema.validate(&body), Ok(()));
        assert!(matches!(schema.decode(&body), Err(Error::Limit(_))));
    }
}

#[test]
fn an_any_of_the_schemas_own_making_is_a_plain_message() {
    let schema = proto3("package google.protobuf; message Any { string url = 1; repeated int32 value = 2; }");
    let body =
        [vec![0], delimited(10, b"/google.protobuf.Any"), delimited(18, &[10]), delimited(18, &[0])].concat();
    assert_eq!(schema.validate(&body), Ok(()));
    assert_eq!(schema.decode(&body).unwrap(), r#"{"url":"/google.protobuf.Any","value":[10,0]}"#);
}

#[test]
fn validation_takes_the_bytes_that_the_library_takes() {
    // The library overlooks the wire type of a map, so its number is one that no damage produces with another.
    let schema = parse(
        "message M { repeated sint32 a = 1; optional string b = 2; repeated M c = 3; map<int32, M> d = 1000;
         repeated group G = 5 { optional fixed32 e = 1; } repeated fixed32 f = 6; }",
    );
    let kind = schema.pool(super::WellKnown::Special).unwrap().message("M").unwrap();
    let sound = [
        8, 1, 10, 2, 1, 2, 18, 1, b'a', 26, 2, 8, 1, 0xc2, 0x3e, 4, 8, 1, 18, 0, 43, 13, 0, 0, 0, 0, 44, 50,
        4, 0, 0, 0, 0, 59, 60,
    ];
    assert_eq!(schema.validate(&[&[0], &sound[..]].concat()), Ok(()));
    for (at, byte) in (0..sound.len()).flat_map(|at| (0..64).chain([0x80, 0xff]).map(move |byte| (at, byte)))
    {
        let mut bytes = sound;
        bytes[at] = byte;
        for bytes in [&bytes[..], &bytes[..=at]] {
            let theirs = prost_reflect::DynamicMessage::decode(kind.clone(), bytes);
            assert_eq!(schema.validate(&[&[0], bytes].concat()).is_ok(), theirs.is_ok(), "{bytes:?}");
        }
    }
}

#[test]
fn a_text_that_would_be_mostly_indentation_is_refused() {
    let text = format!("option a = {}{}{};", "[".repeat(DEPTH), "1,".repeat(50_000), "]".repeat(DEPTH));
    assert!(matches!(refusal(&text), Error::Limit(reason) if reason.contains("indented")));
}

#[test]
fn what_protoc_refuses_is_decoded_all_the_same() {
    let schema = proto3(
        "import 'missing.proto'; enum A { X = 1; } enum B { X = 0; Y = 0; } enum C {}
         message M { reserved 1; int32 a_b = 1 [(unit) = 'kg']; string again = 1; int32 ab = 2; A a = 3; C c = 0; }",
    );
    assert_eq!(schema.decode(&[0, 8, 1, 16, 2, 24, 1]).unwrap(), r#"{"aB":1,"ab":2,"a":"X"}"#);
}

#[test]
fn decimals_are_built_in_as_each_client_spells_them() {
    for directory in ["type", "types"] {
        let schema = proto3(&format!(
            "import 'confluent/{directory}/decimal.proto'; message M {{ confluent.type.Decimal d = 1; }}"
        ));
        assert_eq!(
            schema.decode(&[0, 10, 2, 24, 2]).unwrap(),
            r#"{"d":{"value":"","precision":0,"scale":2}}"#
        );
    }
    refusal("import 'confluent/type/decimal.proto'; message M { optional Decimal d = 1; }");
}

#[test]
fn a_comment_ends_with_any_kind_of_line() {
    for end in ["\n", "\r\n", "\r"] {
        assert_eq!(parse(&format!("// First{end}package p;")).canonical_text(), "package p;\n");
    }
}

#[test]
fn a_file_that_passes_an_import_on_has_its_records() {
    let schema = proto3("import public 'google/type/date.proto';");
    assert_eq!(schema.record_name(&[0]).unwrap(), "google.type.Date");
}

#[test]
fn nesting_fits_the_stack_up_to_the_limit_and_is_refused_beyond() {
    let messages = |depth| "message M {".repeat(depth) + &"}".repeat(depth);
    let option = |depth| format!("option (o) = {}1{};", "{a:".repeat(depth), "}".repeat(depth));
    for text in [messages(DEPTH), option(DEPTH)] {
        let schema = parse(&text);
        assert_eq!(parse(&schema.normalized_text()).canonical_text(), schema.canonical_text());
        assert!(reasons(&schema, &parse(&serialized(&schema))).is_empty());
    }
    let groups = parse(&format!(
        "message M {{ {}{} }}",
        "oneof o { group G = 1 {".repeat(DEPTH - 1),
        "}}".repeat(DEPTH - 1)
    ));
    assert_eq!(groups.normalized_text(), groups.canonical_text());
    assert!(groups.check_compiles().is_ok() && !serialized(&groups).is_empty());
    let path = format!("option (o){} = 1;", ".a".repeat(DEPTH + 1));
    let spread = format!("message M {{ extensions 1{} [(o) = '{}']; }}", ",1".repeat(2000), "x".repeat(2000));
    for text in
        [messages(DEPTH + 1), option(DEPTH + 1), path, format!("package {};", "p".repeat(513)), spread]
    {
        assert!(matches!(refusal(&text), Error::Limit(_)));
    }
    let descriptor = (0..1000).fold(Vec::new(), |inner, _| delimited(26, &inner));
    refusal(&BASE64_STANDARD.encode(delimited(34, &descriptor)));

    let schema = proto3("message M { M m = 1; google.protobuf.Any any = 2; }");
    let nested = |depth| (1..depth).fold(Vec::new(), |inner, _| delimited(10, &inner));
    let body = [vec![0], nested(DEPTH)].concat();
    assert_eq!(schema.encode(&schema.decode(&body).unwrap(), None).unwrap(), body);
    let pack = |inner: Vec<u8>, _| {
        delimited(18, &[delimited(10, b"type.googleapis.com/M"), delimited(18, &inner)].concat())
    };
    schema.decode(&[vec![0], (1..DEPTH / 2).fold(Vec::new(), pack)].concat()).unwrap();
    for message in [nested(DEPTH + 1), nested(1000), (0..DEPTH).fold(Vec::new(), pack), vec![27; 1000]] {
        assert!(matches!(schema.decode(&[vec![0], message].concat()), Err(Error::Limit(_))));
    }
}

#[test]
fn recorded_evolutions_come_back_from_their_descriptors() {
    let lines = include_str!("../../tests/fixtures/evolutions.jsonl").lines();
    for line in lines.filter(|line| line.contains(r#""PROTOBUF""#)) {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let new = parse(line["new"].as_str().unwrap());
        assert_eq!(parse(&serialized(&new)).normalized_text(), new.normalized_text());
        new.pool(super::WellKnown::Special).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(300) })]

    #[test]
    fn a_damaged_file_is_refused_or_printed_so_that_it_reads_the_same(at in 0..EVERYTHING.len() - 9, cut in 0..9_usize, put in "[ -~]?") {
        if let Ok(schema) = Schema::parse(&[&EVERYTHING[..at], &put, &EVERYTHING[at + cut..]].concat(), &[]) {
            let text = schema.canonical_text();
            prop_assert_eq!(Schema::parse(&text, &[]).unwrap().canonical_text(), text);
            prop_assert!(Schema::parse(&schema.normalized_text(), &[]).is_ok());
            prop_assert!(!serialized(&schema).is_empty());
        }
    }
}
