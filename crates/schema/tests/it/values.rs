//! A value is stored exactly or refused, and what is decoded is encoded as the same bytes.

use proptest::collection::vec;
use proptest::num::{f32 as floats, f64 as doubles};
use proptest::prelude::*;
use prost_reflect::prost::encoding as proto;

use ottla_schema::{Schema, SchemaType};

/// JSON is written with single quotes here.
fn parse(kind: SchemaType, text: &str) -> Schema {
    let schema = Schema::parse(kind, &text.replace('\'', "\""), &[]).unwrap();
    schema.check_new().unwrap();
    schema
}

/// What is shown for the stored value, or why it is refused.
fn stored(schema: &Schema, json: &str) -> String {
    let body = schema.encode(&json.replace('\'', "\""), None);
    body.map_or_else(|error| error.to_string(), |body| schema.decode(&body).unwrap()).replace('"', "'")
}

fn decimal(precision: usize, scale: usize) -> String {
    format!("{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}")
}

#[test]
fn avro_keeps_a_number_or_refuses_it() {
    let (money, wide) = (decimal(12, 2), format!("-{}.{}", "9".repeat(500), "1".repeat(500)));
    let records = "[{'type':'record','name':'A','fields':[{'name':'n','type':'float'}]},{'type':'map','values':'double'}]";
    for (kind, given, expected) in [
        (&*money, "100", "100.00"),
        (&money, "'100'", "write the decimal 100 without quotes"),
        (&money, "'12,50'", "'12,50' is no decimal: write a number, such as 12.5"),
        (&money, "'£5'", "'£5' is no decimal: write a number, such as 12.5"),
        (&money, "''", "'' is no decimal: write a number, such as 12.5"),
        (&money, "'20°'", "'20°' is no decimal: write a number, such as 12.5"),
        (&money, "'ungültig'", "'ungültig' is no decimal: write a number, such as 12.5"),
        (&money, r"{'raw':'ung\u00FCltig'}", r"{'raw':'ung\u00FCltig'}"),
        (&format!("[{money},'string']"), "'Müller'", "{'string':'Müller'}"),
        (&format!("[{money},'string']"), r"'a\nb'", r"{'string':'a\nb'}"),
        (&money, "{'raw':'d'}", "1.00"),
        (&format!("['null',{}]", decimal(2, 0)), "{'bytes':{'raw':'100'}}", "{'bytes':{'raw':'100'}}"),
        (&format!("[{money},'string']"), "'100'", "{'string':'100'}"),
        (&decimal(77, 38), "19.99", &format!("19.99{}", "0".repeat(36))),
        (&decimal(1000, 500), &wide, &wide),
        (
            &decimal(1 << 30, 0),
            "1e99999999",
            "1e99999999 has more than 20000 digits, and must be given as bytes",
        ),
        ("['null','float','double']", "1234567.89", "{'double':1234567.89}"),
        ("['float','double']", "1.5", "{'float':1.5}"),
        ("['float','double']", "0.10000000000000001", "{'double':0.1}"),
        ("['double','long']", "9007199254740993", "{'long':9007199254740993}"),
        (&format!("['double',{}]", decimal(30, 17)), "0.10000000000000001", "{'bytes':0.10000000000000001}"),
        ("['float','int']", "1234567.89", "a float would change 1234567.89 to 1234567.875"),
        (records, "{'n':1234567.89}", "{'map':{'n':1234567.89}}"),
        ("['null','float']", "0.123456789", "0.12345679"),
        ("'float'", "16777217", "a float would change 16777217 to 16777216.0"),
        ("'double'", "1e-400", "a double would change 1e-400 to 0.0"),
    ] {
        assert_eq!(stored(&parse(SchemaType::Avro, kind), given), expected, "{kind}");
    }
}

#[test]
fn protobuf_keeps_a_value_or_names_its_field() {
    for (kind, given, expected) in [
        ("double", "0.9999999999999999", "{'n':0.9999999999999999}"),
        ("double", "-0.0", "{'n':-0.0}"),
        ("double", "'n/a'", "n: 'n/a' does not suit the type double"),
        ("double", "'1e999'", "n: 1e999 does not suit the type double"),
        ("float", "3.4028235e38", "{'n':3.4028235e+38}"),
        ("int64", "9007199254740993.0", "{'n':'9007199254740993'}"),
        ("uint64", "18446744073709551616", "n: 18446744073709551616 does not suit the type uint64"),
        ("int32", "1.00000000000000000001", "n: 1.00000000000000000001 does not suit the type int32"),
        ("repeated M", "[{},{'n':7}]", "n[1].n: it takes an array, not 7"),
        ("map<bool, bytes>", "{'true':'-_8','false':''}", "{'n':{'false':'','true':'+/8='}}"),
        ("map<int32, bool>", "{'1':true,'01':false}", "n.01: this key is given twice"),
        ("google.type.Month", "'MAI'", "n: 'MAI' does not suit the type google.type.Month"),
        (
            "google.type.PhoneNumber",
            "{'e164Number':'','shortCode':{}}",
            "n.shortCode: e164Number of the same oneof is set too",
        ),
        ("optional google.protobuf.NullValue", "null", "{'n':null}"),
        ("google.protobuf.FloatValue", "'-Infinity'", "{'n':'-Infinity'}"),
        ("google.protobuf.Value", "[null,{'a':0},'',[]]", "{'n':[null,{'a':0.0},'',[]]}"),
        (
            "google.protobuf.Struct",
            "{'id':9007199254740993}",
            "n.id: a double would change 9007199254740993 to 9007199254740992.0",
        ),
        (
            "google.protobuf.Duration",
            "'0.0000000001s'",
            "n: '0.0000000001s' is no google.protobuf.Duration: it has digits beyond nanoseconds",
        ),
        ("google.protobuf.Timestamp", "7", "n: 7 does not suit the type google.protobuf.Timestamp"),
        ("google.protobuf.Timestamp", "'1969-01-01T01:00:00.5+01:00'", "{'n':'1969-01-01T00:00:00.500Z'}"),
        (
            "google.protobuf.Any",
            "{'value':'-1.5s','@type':'/google.protobuf.Duration'}",
            "{'n':{'@type':'/google.protobuf.Duration','value':'-1.500s'}}",
        ),
    ] {
        let schema =
            parse(SchemaType::Protobuf, &format!("syntax = 'proto3'; message M {{ {kind} n = 1; }}"));
        assert_eq!(stored(&schema, &format!("{{'n':{given}}}")), expected, "{kind}");
    }
}

#[test]
fn protobuf_fields_that_occur_twice_are_merged() {
    let schema = parse(
        SchemaType::Protobuf,
        "message M { optional M m = 1; repeated int32 r = 2; oneof o { bool a = 3; bool b = 4; } }",
    );
    let body = [0, 10, 4, 16, 1, 24, 1, 10, 8, 18, 2, 2, 3, 32, 1, 32, 0];
    assert_eq!(schema.decode(&body).unwrap(), r#"{"m":{"r":[1,2,3],"b":false},"r":[]}"#);
}

#[test]
fn groups_are_read_also_with_the_schema_that_a_serializer_registers() {
    let text = parse(
        SchemaType::Protobuf,
        "message M { repeated group Line = 1 { oneof o { group Part = 2 { required int32 n = 1; } } } }",
    );
    let (body, json) = ([0, 11, 19, 8, 5, 20, 12], r#"{"line":[{"part":{"n":5}}]}"#);
    assert_eq!(text.encode(json, None).unwrap(), body);
    for form in
        [text.canonical_text(), text.normalized_text(), text.formatted_text("serialized").unwrap().unwrap()]
    {
        let schema = parse(SchemaType::Protobuf, &form);
        assert_eq!(schema.validate(&body), Ok(()));
        assert_eq!(schema.decode(&body).unwrap(), json);
        assert!(schema.validate(&[0, 11, 19, 20, 12]).is_err());
    }
}

fn avro_long(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    proto::encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), &mut bytes);
    bytes
}

fn avro_sized(bytes: &[u8]) -> Vec<u8> {
    [&avro_long(bytes.len() as i64), bytes].concat()
}

/// JSON has only one NaN.
fn any_double() -> impl Strategy<Value = f64> {
    prop_oneof![doubles::ANY, 0.0..1.0, -1e18..1e18]
        .prop_map(|it: f64| if it.is_nan() { f64::NAN } else { it })
}

fn any_float() -> impl Strategy<Value = f32> {
    prop_oneof![floats::ANY, -1e12_f32..1e12].prop_map(|it| if it.is_nan() { f32::NAN } else { it })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::with_cases(200) })]

    #[test]
    fn avro_records_come_back_from_their_json(
        (float, double, long, text) in (any_float(), any_double(), any::<i64>(), any::<String>()),
        (first, rest, fixed) in (1..0xff_u8, vec(any::<u8>(), 0..40), any::<[u8; 2]>()),
        branches in proptest::sample::subsequence((0..7).collect::<Vec<usize>>(), 1..=7).prop_shuffle(),
    ) {
        let values = [
            ("'float'", float.to_le_bytes().to_vec()),
            ("'double'", double.to_le_bytes().to_vec()),
            ("'long'", avro_long(long)),
            ("'string'", avro_sized(text.as_bytes())),
            (&decimal(77, 38), avro_sized(&[&[first], &rest[..]].concat())),
            ("{'type':'fixed','name':'F','size':2,'logicalType':'decimal','precision':4}", fixed.to_vec()),
            ("{'type':'map','values':'null'}", [&[2], &avro_sized(text.as_bytes())[..], &[0]].concat()),
        ];
        let kinds: Vec<_> = branches.iter().map(|branch| values[*branch].0).collect();
        let schema = parse(SchemaType::Avro, &format!("[{}]", kinds.join(",")));
        for (index, branch) in (0..).zip(branches) {
            let body = [&avro_long(index)[..], &values[branch].1].concat();
            prop_assert_eq!(schema.encode(&schema.decode(&body)?, None)?, body);
        }
    }

    #[test]
    fn protobuf_records_come_back_from_their_json(
        (floats, double, long, text, bytes) in (vec(any_float(), 0..9), any_double(), any::<i64>(), any::<String>(), any::<Vec<u8>>()),
        (seconds, nanos) in (-99_000_000_000..299_000_000_000_i64, -99_000_000..1_099_000_000),
    ) {
        static SCHEMA: std::sync::LazyLock<Schema> = std::sync::LazyLock::new(|| parse(
            SchemaType::Protobuf,
            "syntax = 'proto3'; message M {
                repeated float a = 1; optional double b = 2; int64 c = 3; sint64 d = 4; uint64 e = 5; fixed64 f = 6;
                sfixed64 g = 7; int32 h = 8; sint32 i = 9; uint32 j = 10; fixed32 k = 11; sfixed32 l = 12;
                optional string m = 13; optional bytes n = 14; optional google.type.Month o = 15;
                google.protobuf.DoubleValue p = 16; google.protobuf.Timestamp q = 17;
            }",
        ));
        let (mut body, mut wrapper, int) = (vec![0], Vec::new(), long as i32);
        prop_assume!(int != 0);
        proto::float::encode_packed(1, &floats, &mut body);
        proto::double::encode(2, &double, &mut body);
        proto::int64::encode(3, &long, &mut body);
        proto::sint64::encode(4, &long, &mut body);
        proto::uint64::encode(5, &long.cast_unsigned(), &mut body);
        proto::fixed64::encode(6, &long.cast_unsigned(), &mut body);
        proto::sfixed64::encode(7, &long, &mut body);
        proto::int32::encode(8, &int, &mut body);
        proto::sint32::encode(9, &int, &mut body);
        proto::uint32::encode(10, &int.cast_unsigned(), &mut body);
        proto::fixed32::encode(11, &int.cast_unsigned(), &mut body);
        proto::sfixed32::encode(12, &int, &mut body);
        proto::string::encode(13, &text, &mut body);
        proto::bytes::encode(14, &bytes, &mut body);
        proto::int32::encode(15, &(int % 20), &mut body);
        if double.to_bits() != 0 {
            proto::double::encode(1, &double, &mut wrapper);
        }
        proto::bytes::encode(16, &wrapper, &mut body);
        proto::message::encode(17, &prost_reflect::prost_types::Timestamp { seconds, nanos }, &mut body);
        let (json, unsigned, short) = (SCHEMA.decode(&body)?, long.cast_unsigned(), int.cast_unsigned());
        let integers = format!(
            r#""c":"{long}","d":"{long}","e":"{unsigned}","f":"{unsigned}","g":"{long}","h":{int},"i":{int},"j":{short},"k":{short},"l":{int},"#
        );
        prop_assert!(json.contains(&integers), "{}", json);
        prop_assert_eq!(SCHEMA.encode(&json, None)?, body);
    }

    #[test]
    fn json_records_come_back_and_differ_from_the_next_double(
        double in prop_oneof![doubles::NORMAL, 0.0..1.0], digits in "-?[1-9][0-9]{0,40}", text in any::<String>(),
    ) {
        let bounds = format!("{{'exclusiveMinimum':{:e},'exclusiveMaximum':{:e}}}", double.next_down(), double.next_up());
        let schema = parse(SchemaType::Json, &format!("{{'items':[true,true,{bounds}]}}"));
        let record = |number: f64| format!("[{digits},{},{number:?}]", serde_json::Value::from(&*text));
        let body = record(double).into_bytes();
        prop_assert_eq!(schema.encode(&schema.decode(&body)?, None)?, body);
        prop_assert!(schema.encode(&record(double.next_up()), None).is_err());
    }
}

#[test]
fn a_decimal_default_that_reads_as_a_number_is_not_filled_in() {
    let schema = |default: &str| {
        let field = format!("{{'name':'price','type':{},'default':'{default}'}}", decimal(12, 2));
        parse(SchemaType::Avro, &format!("{{'type':'record','name':'R','fields':[{field}]}}"))
    };
    let refusal = stored(&schema("0.00"), "{}");
    assert!(refusal.contains("price") && refusal.contains("needs a value"), "{refusal}");
    assert_eq!(stored(&schema("0.00"), "{'price':1}"), "{'price':1.00}");
    assert_eq!(stored(&schema(r"\u0000"), "{}"), "{'price':0.00}");
}
