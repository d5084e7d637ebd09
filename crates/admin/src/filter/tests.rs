//! Filters on single records, and the reports of searches. `integration-tests/clients/filter_oracle.py` also
//! compares random filters with SQLite.

#[path = "../../../../fuzz/bodies/filter.rs"]
mod fuzz_body;
#[path = "../../../../fuzz/replay.rs"]
mod fuzz_replay;

use std::sync::Arc;

use ottla_schema::Schema;
use ottla_schema::typed::{Envelopes, Reader, Value};

use super::row::{Payload, Row};
use super::*;
use crate::schemas::{SchemaType, Typed, View};

/// A key or value. The default is null.
#[derive(Default)]
struct Data(Option<Vec<u8>>, Option<Arc<Reader>>);

impl Data {
    fn view(&self) -> View<'_> {
        match self {
            Data(None, _) => View::Null,
            Data(Some(bytes), None) => View::Plain(bytes),
            Data(Some(body), Some(reader)) => View::Typed(Typed { reader: reader.clone(), body }),
        }
    }
}

fn plain(bytes: impl AsRef<[u8]>) -> Data {
    Data(Some(bytes.as_ref().to_vec()), None)
}

fn typed(kind: SchemaType, schema: &str, json: &str) -> Data {
    let schema = Arc::new(Schema::parse(kind, schema, &[]).unwrap());
    let index_bytes = usize::from(kind == SchemaType::Protobuf);
    let body = schema.encode(json, None).unwrap().split_off(index_bytes);
    Data(Some(body), Some(Arc::new(Reader::new(schema, None).unwrap())))
}

fn avro(fields: &[(&str, &str)], json: &str) -> Data {
    let fields =
        Vec::from_iter(fields.iter().map(|(name, kind)| format!(r#"{{"name":"{name}","type":{kind}}}"#)));
    typed(
        SchemaType::Avro,
        &format!(r#"{{"type":"record","name":"R","fields":[{}]}}"#, fields.join(",")),
        json,
    )
}

/// The record has the data as its key and as its value. Its timestamp is 2026-01-31T12:00:00Z.
fn with_row<T>(data: &Data, work: impl FnOnce(&Row<'_>) -> T) -> T {
    let view = data.view();
    let payload = || Payload::new(data.0.as_deref().unwrap_or_default(), &view);
    let headers: Vec<(&[u8], Option<&[u8]>)> = vec![
        (b"by", Some(b"a")),
        (b"by", Some(b"b")),
        (b"x.try-count", Some(b"10")),
        (b"int", Some(b"\0\0\0\x07")),
        (b"nil", None),
    ];
    work(&Row {
        topic: "t",
        partition: 2,
        offset: 5,
        timestamp_ms: 1_769_860_800_000,
        headers,
        key: payload(),
        value: payload(),
    })
}

fn sql(text: &str) -> Filter {
    Filter { expressions: vec![Expression::parse(text).unwrap()], ..Filter::default() }
}

fn field(text: &str) -> Filter {
    Filter { fields: vec![Condition::of_field(text).unwrap()], ..Filter::default() }
}

fn header(text: &str) -> Filter {
    Filter { headers: vec![Condition::of_header(text).unwrap()], ..Filter::default() }
}

fn key(text: &str) -> Filter {
    Filter { keys: vec![text.to_owned()], ..Filter::default() }
}

/// Each list has conditions that are separated by semicolons.
#[track_caller]
fn check(parse: fn(&str) -> Filter, data: &Data, matching: &str, others: &str, undecided: &str) {
    let mut wrong = Vec::new();
    for (list, expected) in
        [(matching, Verdict::Match), (others, Verdict::NoMatch), (undecided, Verdict::Undecided)]
    {
        for text in list.split_terminator(';') {
            let verdict = with_row(data, |row| Search::new(&parse(text), Vec::new()).decide(row)).unwrap();
            wrong.extend((verdict != expected).then_some((text, verdict)));
        }
    }
    assert_eq!(wrong, []);
}

/// Expects a note that contains `part`, or no notes if that is empty.
#[track_caller]
fn check_report(filter: Filter, records: &[Data], is_incomplete: bool, part: &str) {
    let search = Search::new(&filter, Vec::new());
    for data in records {
        with_row(data, |row| search.decide(row)).unwrap();
    }
    let report = search.report();
    let notes = report.notes.join("\n");
    assert!(notes.contains(part) && notes.is_empty() == part.is_empty(), "{}: {notes}", filter.canonical());
    assert_eq!(report.is_incomplete, is_incomplete, "{}: {notes}", filter.canonical());
}

#[test]
fn strings_are_compared_without_their_escapes() {
    check(
        field,
        &plain(r#" {"a" : {"city": "Troms\u00f8"}, "day": "2026-02-01", "q": "x=<y ", "e": ""}"#),
        r#"a.city=Tromsø;$.a.city == "Tromsø";a.city!=Oslo;a.city~oms;a.city!~x;day>2026-01-31;day>=2026;day<2027;q~<y;q~"=<";q="x=<y ";e="#,
        "a.city=Troms;a.city=tromsø;city=Tromsø;day<2026-01-31;day<2026;a.cit=Tromsø;a.city~T_;a.city~%",
        "a.city>5",
    );
}

#[test]
fn numbers_are_compared_exactly() {
    let data = plain(
        r#"{"n": 9.50, "id": 9007199254740993, "zip": "007", "d": -0.10000000000000000001, "z": -0.0}"#,
    );
    check(
        field,
        &data,
        "n=9.5;n<10;n<=9.5;n>=-1;n!=x;id=9007199254740993;id>9007199254740992;zip=007;zip<10",
        "n<9.5;n>10;id=9007199254740992;zip=7",
        r#"n<x;n="9.50""#,
    );
    check(
        sql,
        &data,
        "id > 9007199254740992.5;id = 9.007199254740993e15;d < -.1;z = 0;z < 1e-999;n < 1e999;zip = 7;n = '9.5';10 > n;n > zip",
        "d = -0.1;zip = '7';id in (9007199254740992, 9007199254740994)",
        "n <> 'x';n = true",
    );
    let floats = avro(&[("f", r#""float""#), ("nan", r#""double""#)], r#"{"f":0.1,"nan":"NaN"}"#);
    check(sql, &floats, "f = 0.1;nan = 'NaN';nan <> 1", "f > 0.1;f = 'NaN'", "nan > 1");
}

#[test]
fn a_missing_field_matches_no_operator() {
    check(
        field,
        &plain(r#"{"a":null,"t":true}"#),
        "a=null;a!=1;t=true;t!=null",
        "b!=1;b=null;b<1;b~;b!~x;a.b!=1;a<1;a~ul",
        "t=True",
    );
    let deep = "[".repeat(10_000) + &"]".repeat(10_000);
    for value in [&b"\xff"[..], b"{\"a\":2", b"a", deep.as_bytes()] {
        check(field, &plain(value), "", "", "a!=1");
    }
    check(field, &Data::default(), "", "a!=1", "");
}

#[test]
fn null_and_undecided_are_different() {
    check(
        sql,
        &plain(r#"{"a":null,"t":true,"s":"x"}"#),
        "a is null;b is null;a = 1 or t;not (a = 1 and not t);a is not true;s > 1 or t;s in (1, 'x')",
        "a <> 1;not a = 1;b not in (1);b not like 'x';b not between 1 and 2;s <> b;s > 1 and a = 1;not (s > 1 or a = 1)",
        "s > 1;not s > 1;s > 1 or a = 1;not (s > 1 and a = 1);s not in (1, 'y')",
    );
    check(sql, &Data::default(), "value is null;key is null;a is null", "value like '%';key <> 'a'", "");
    check(
        sql,
        &plain("some text"),
        "value like '%me t%';value is not null;a = 1 or offset = 5",
        "a = 1 and offset = 6",
        "a is null",
    );
}

#[test]
fn paths_go_through_arrays_and_names_with_dots() {
    let data = plain(
        r#"{"items":[{"sku":"a"},{"sku":"b"}],"tags":["x","y"],"none":[],"o":{},"http.status":200,"a \"b":[1,9]}"#,
    );
    check(
        field,
        &data,
        "items.sku=b;items.0.sku=a;.items[1].sku=b;items[].sku=a;tags=y;tags!=z;none!=x;none=[];o={};http.status=200",
        "items.0.sku=b;items.2.sku!=a;tags!=x;tags=[];items.0={}",
        "o=1",
    );
    check(
        sql,
        &data,
        r#"items[1].sku = 'b';items[*].sku = 'a';tags not in ('z');none is not null;"http.status" = 200;"a ""b" > 8"#,
        r#"tags <> 'x';none > 1;`a "b` between 2 and 8"#,
        "items = 'a'",
    );
}

#[test]
fn paths_use_the_names_of_the_schema() {
    let address =
        r#"["int",{"type":"record","name":"shop.Address","fields":[{"name":"city","type":"string"}]}]"#;
    let unions = r#"{"n":{"long":7},"to":{"shop.Address":{"city":"Oslo"}},"b":"\u00ff"}"#;
    let data = avro(&[("n", r#"["int","long"]"#), ("to", address), ("b", r#""bytes""#)], unions);
    check(
        field,
        &data,
        "n=7;n.long=7;to.city=Oslo;to.shop.Address.city=Oslo;b=ÿ;b=/w==;b=0xff",
        "n!=7;n.int=7;b=x",
        "",
    );
    check(field, &plain(unions), "n.long=7", "", "n=7");
    let data = typed(
        SchemaType::Protobuf,
        "syntax = \"proto3\"; message P { int64 order_id = 1; optional int32 o = 2; }",
        r#"{"orderId":"12"}"#,
    );
    check(field, &data, r#"order_id=12;orderId>9;orderId="12""#, "orderid=12;o!=1;o=null", "");
}

#[test]
fn times_are_compared_as_instants() {
    let texts = [
        r#""2026-01-31T12:00:00.500Z""#,
        r#""2026-02-01T01:00:00.5+13:00[Pacific/Auckland]""#,
        r#""2026-01-31 12:00:00,500""#,
        r#""1769860800500""#,
        "1769860800.5",
        "1769860800500000000",
    ];
    let micros =
        avro(&[("at", r#"{"type":"long","logicalType":"timestamp-micros"}"#)], r#"{"at":1769860800500000}"#);
    check(
        field,
        &micros,
        "at=1769860800500000;at<1769860801000;at>0;at>=2026;at<2026-02",
        "at>1769860801",
        "at>yesterday;at=2026-01",
    );
    for data in texts.map(|text| plain(format!(r#"{{"at":{text}}}"#))).iter().chain([&micros]) {
        check(
            field,
            data,
            "at>2026-01-31T12:00:00Z;at<2026-02-01;at=2026-01-31T04:00:00.5-08:00",
            "at=2026-01-31",
            "",
        );
        check(
            sql,
            data,
            "at between date '2026-01-31' and '2026-01-31 14:00:01 UTC+02:00';at > timestamp",
            "at < '2026-01-31 12:00'",
            "",
        );
    }
    let data =
        plain(r#"{"at":"2026-01-31T12:00:00Z","n":20260131,"us":"01/31/2026","cet":"2026-01-31 12:00 CET"}"#);
    let undecided =
        "at>31.01.2026;at<2026-31-01;n>2026-01-01;us>2026-01-01;us=2026-01-31;cet>2026-01-31T11:00Z";
    check(field, &data, "at>2026-01;at<=2026-02-31;cet>2026-01-31 11:00", "", undecided);
    let fields = [
        ("d", r#"{"type":"int","logicalType":"date"}"#),
        ("t", r#"{"type":"int","logicalType":"time-millis"}"#),
    ];
    let data = avro(&fields, r#"{"d":20484,"t":3600000}"#);
    check(
        field,
        &data,
        "d=2026-01-31;d=20484;d.month=1;t=01:00;t=3600000;t.hours=1",
        "t>01:00:00",
        "d>20260101",
    );
}

#[test]
fn connect_paths_may_start_at_the_envelope() {
    let json = br#"{"schema":{"type":"struct","name":"N","fields":[{"field":"at","type":"string",
        "name":"io.debezium.time.ZonedTimestamp"}]},"payload":{"at":"2026-01-31T00:30:00+01:00"}}"#;
    let (reader, body) = Envelopes::default().open(json).unwrap();
    let view = View::Typed(Typed { reader, body });
    let row = Row { value: Payload::new(json, &view), ..Row::default() };
    for text in ["at<2026-01-31", "payload.at<2026-01-31", "payload.at~01-31T00", "schema.name=N"] {
        assert_eq!(Search::new(&field(text), Vec::new()).decide(&row), Some(Verdict::Match), "{text}");
    }
}

#[test]
fn where_finds_values_as_they_are_printed() {
    let json = br#"{"schema":{"type":"struct","fields":[
        {"field":"d","type":"int32","name":"org.apache.kafka.connect.data.Date"},
        {"field":"t","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}}
    ]},"payload":{"d":20484,"t":"MDk="}}"#;
    let (reader, body) = Envelopes::default().open(json).unwrap();
    let data = Data(Some(body.to_vec()), Some(reader));
    check(field, &data, "d~204;d~2026-01;t=MDk=;t=123.45", "d~999;t=MDo=", "t=PAID");
    check(sql, &data, "", "d like '204%'", "");
    let data =
        avro(&[("at", r#"{"type":"long","logicalType":"timestamp-millis"}"#)], r#"{"at":1769860800000}"#);
    check(field, &data, "at~17698;at~01-31", "at~17699", "");
}

#[test]
fn an_envelope_may_have_no_schema() {
    check(sql, &plain(r#"{"schema":null,"payload":{"id":3}}"#), "id = 3;payload.id = 3", "id = 4", "");
    check(sql, &plain(r#"{"schema":"v1","payload":{"id":3}}"#), "", "id = 3", "");
}

#[test]
fn protobuf_durations_are_compared_as_numbers() {
    let schema = r#"syntax = "proto3"; import "google/protobuf/duration.proto"; message P { google.protobuf.Duration d = 1; }"#;
    let data = typed(SchemaType::Protobuf, schema, r#"{"d":"100.5s"}"#);
    check(sql, &data, "d > '20s';d = '100.50s'", "d < '9s'", "d > '1m';d > 20");
}

#[test]
fn unknown_protobuf_fields_are_reported() {
    let known = typed(SchemaType::Protobuf, "syntax = \"proto3\"; message P { int32 n = 1; }", "{}");
    check_report(sql("n = 1"), &[Data(Some(vec![0x10, 1]), known.1.clone())], false, "not in their schema");
    check_report(sql("n = 1"), &[known], false, "");
}

#[test]
fn like_has_wildcards_and_escapes() {
    check(
        sql,
        &plain(r#"{"s":"Øl_it's 5%"}"#),
        r"s like '_l%';s like '%it''s%';s ilike 'øL%';s like '%!_%!%' escape '!';s like '%\%' escape '\';s like '%_ _%_'",
        "s like 'ø%';s like '__l%';s like 'Øl';s like '%5__';s like 'Øl%l%';s like '%!_' escape '!'",
        "",
    );
}

#[test]
fn record_parts_take_precedence_over_fields() {
    let data = plain(r#"{"timestamp":1,"value":2,"topic":{"id":3}}"#);
    check(
        sql,
        &data,
        r#"timestamp = '2026-01-31 12:00';"timestamp" = 1;value.value = 2;topic.id = 3;topic = 't' and partition = 2;key.value = 2"#,
        "record.timestamp = 1",
        "value = 2",
    );
    let records = [data];
    check_report(sql("timestamp > 1"), &records, false, "write value.timestamp for the field");
    check_report(sql("record.timestamp > 1 and value.timestamp = 1"), &records, false, "");
    check_report(field("timestamp=1"), &records, false, "");
}

#[test]
fn headers_may_be_repeated_null_or_binary() {
    let data = Data::default();
    check(header, &data, "by=b;by!=c;x.try-count>9;int=7;nil=null", "by!=a;other!=a;int>7", "by>1;int=x");
    check(
        sql,
        &data,
        "headers.by = 'a';headers.x.try-count = 10;headers['int'] < 8;headers.nil is null",
        "headers.nil <> 'a'",
        "",
    );
}

#[test]
fn keys_are_found_in_common_encodings() {
    check(key, &plain("k1"), "k1", "k12;k;27441", "");
    check(key, &plain("1234"), "1234", "01234;825373492", "");
    check(key, &plain(""), ";", "k", "");
    check(key, &Data::default(), "", ";null", "");
    check(key, &plain(r#""k1""#), r#"k1;"k1""#, "k", "");
    check(key, &plain((-7_i32).to_be_bytes()), "-7;0xfffffff9", "7;0x00", "k1;1.5");
    check(key, &plain(i64::MAX.to_be_bytes()), "9223372036854775807", "9223372036854775806", "k1");
    check(key, &plain("abcd"), "1633837924", "1", "");
    check(
        key,
        &plain(10_u128.to_be_bytes()),
        "00000000-0000-0000-0000-00000000000A",
        "00000000-0000-0000-0000-00000000000b",
        "10",
    );
    check(key, &typed(SchemaType::Avro, r#""string""#, r#""k1""#), r#"k1;"k1""#, "k", "");
    check(key, &avro(&[("id", r#""int""#)], r#"{"id":7}"#), r#"7;{"id":7}"#, r#"8;{"id":8}"#, "k");
    check(key, &plain(r#"{"a":1,"b":"2"}"#), r#"{"b":"2", "a":1}"#, r#"{"a":1};{"a":1,"b":2}"#, "1");
    check_report(key("k1"), &[plain([0, 1, 2])], true, "key is binary data, not text");
    check_report(key("1"), &[plain(1_i32.to_le_bytes())], false, "big-endian");
    check_report(key("1"), &[2, 1].map(|key: i32| plain(key.to_be_bytes())), false, "");
}

#[test]
fn healthy_searches_have_no_notes() {
    let records = [Data::default(), plain(""), plain(r#"{"n":null}"#), plain(r#"{"n":1,"s":"'a' and b=1"}"#)];
    for filter in [sql("n > 5 and s is null"), field("n>5"), field("n!="), field("s='a' and b=1")] {
        check_report(filter, &records, false, "");
    }
    check_report(sql("n > 5"), &records[..2], false, "");
    let optional = r#"["null",{"type":"record","name":"B","fields":[{"name":"id","type":"int"}]}]"#;
    check_report(sql("before.id = 1"), &[avro(&[("before", optional)], r#"{"before":null}"#)], false, "");
}

#[test]
fn likely_mistakes_are_reported() {
    let records = [plain(
        r#"{"status":"PAID","to":{"city":"Oslo","line1":""},"tags":[1],"ms":1769860800000,"at":"2026-01-31 12:00"}"#,
    )];
    for (filter, is_incomplete, part) in [
        (field("status=PAID and total>100"), true, "looks like an expression"),
        (field("status=War and Peace"), false, "looks like an expression"),
        (field("status!='PAID'"), true, "including its quotes"),
        (field("status=PA*"), false, "looks like a pattern"),
        (field("value.status=PAID"), true, r#"did you mean "status"?"#),
        (field("city=Oslo"), true, r#"did you mean "to.city"?"#),
        (sql("city = 'Oslo'"), true, r#"did you mean "to.city"?"#),
        (sql("header.by = 'a'"), false, "record.headers"),
        (sql("status = 'paid'"), false, "differs only in case"),
        (sql("status in ('paid', 'PAID')"), false, ""),
        (header("int!=x"), false, "could not be compared"),
        (field("key=1"), false, "record.key"),
        (header("X.try_count=1"), true, r#"did you mean "x.try-count"?"#),
        (sql("status = 'PAID' or Satus is null"), true, r#"did you mean "status"?"#),
        (sql("to.line2 is null"), false, r#"the nearest is "to.line1""#),
        (sql("tags[3] = 1"), false, r#"the nearest is "tags""#),
        (sql("status = PAID"), true, "single quotes: 'PAID'"),
        (sql(r#"status <> "PAID""#), true, "single quotes: 'PAID'"),
        (sql("ms > '2026-01-01'"), false, "milliseconds since 1970"),
        (sql("at > '2026-01-01T00:00+01:00'"), false, "read as UTC"),
        (sql("at = '2026-01-31'"), false, "midnight"),
    ] {
        check_report(filter, &records, is_incomplete, part);
    }
}

#[test]
fn undecided_records_are_counted() {
    for (odd, part) in [("\u{8}", "could not be decoded"), (r#"{"n":"x"}"#, "could not be compared")] {
        let records = [plain(odd), plain(odd), plain(r#"{"n":1}"#)];
        check_report(
            sql("n > 0"),
            &records,
            true,
            &format!("2 of 3 records {part} (for example t-2 offset 5"),
        );
        check_report(field("n>0"), &records, true, &format!("2 of 3 records {part}"));
        check_report(sql("n > 0 and offset = 0"), &records, false, "");
    }
    let good = avro(&[("n", r#""int""#)], r#"{"n":1}"#);
    check_report(field("n>0"), &[plain("x"), Data(Some(vec![0xff]), good.1.clone()), good], true, "2 of 3");
}

#[test]
fn early_notes_are_returned_once() {
    let search = Search::new(&sql("n > 0 or coupon = 1"), Vec::new());
    let counts = [r#"{"n":1}"#, "x", "x", r#"{"n":"x"}"#, "x"].map(|value| {
        with_row(&plain(value), |row| search.decide(row));
        search.early_notes().len()
    });
    assert_eq!((counts, search.report().notes.len()), ([0, 1, 0, 1, 0], 3));
}

#[test]
fn values_are_only_decoded_when_needed() {
    let decide = |text| Search::new(&sql(text), Vec::new()).decide(&Row::default());
    assert_eq!(decide("n = 1 and record.offset = 1"), Some(Verdict::NoMatch));
    assert_eq!(decide("n = 1 and record.offset = 0"), None);
    assert!(sql("offset = n").reads_payload() && !sql("headers.a = offset").reads_payload());
}

#[test]
fn selected_fields_keep_their_types() {
    let search = Search::new(
        &Filter::default(),
        Path::parse_list(r#"n, items.sku,"a,b",timestamp,headers.by,no"#).unwrap(),
    );
    let json = r#"{"n":1.50,"items":[{"sku":"a"}],"a,b":{"x":true},"key":null,"":1}"#;
    assert_eq!(
        search.json_line(&with_row(&plain(json), |row| search.cells(row))),
        r#"{"n":1.50,"items.sku":["a"],"a,b":{"x":true},"timestamp":"2026-01-31T12:00:00Z","headers.by":"b","no":null}"#
    );
    assert!(!search.report().is_incomplete);
    with_row(&plain("text"), |row| search.cells(row));
    assert!(search.report().is_incomplete);

    let mut fields = Vec::new();
    cell::collect_fields(&Value::parse_json(json.as_bytes()).unwrap(), &[], &mut fields);
    assert_eq!(
        Vec::from_iter(fields.iter().map(|(path, _)| path.to_string())).join(" "),
        r#"n items "a,b".x "key" """#
    );
}

#[test]
fn malformed_conditions_are_rejected() {
    for text in r#";city;=Oslo;a..b=1;.=1;n<;n=>6;n<>6;c=~N;c~=N;n>1,000;a=[1,2];o={"x":2}"#.split(';') {
        assert!(Condition::of_field(text).is_err(), "{text}");
    }
}

#[test]
fn syntax_errors_have_a_position() {
    for (text, position, part) in [
        ("", 1, "expected a condition"),
        ("ø = 'x", 5, "unclosed quote"),
        ("(a = 1", 7, ")"),
        ("a = 1 && b = 2", 7, "\"and\""),
        ("a = null", 5, "is null"),
        ("a > 2026-01-31", 5, "single quotes"),
        ("a in (\"x\")", 7, "single quotes"),
        ("'a' = 'x'", 1, "field name"),
        ("lower(a) = 'x'", 1, "function"),
        ("timestamp > '2h'", 13, "expected a time"),
        (r"a like '\_'", 12, "escape"),
        (&format!("a like '{}'", "_".repeat(128)), 8, "127"),
        (&"(".repeat(9000), 34, "nesting"),
        (&"not ".repeat(4000), 133, "nesting"),
        (&"€".repeat(6000), 5462, "16384 bytes"),
    ] {
        let error = Expression::parse(text).unwrap_err();
        assert!(error.position == position && error.message.contains(part), "{error}");
    }
    assert_eq!(Expression::parse("ø\n= )").unwrap_err().excerpt, "ø = )\n    ^");
    assert!(Path::parse_list(&["a"; 101].join(",")).is_err());
}

/// Do not update the expected text: replays have stored their progress under it.
#[test]
fn the_canonical_text_never_changes() {
    let text = r#"((Z!=1.0 OR 2<value.b[0] or c<=d) AND NOT(e and "not" IS NOT NULL)) and key NOT IN('it''s',-1)
        and timestamp between date '2026-01-31' and 5 and headers.a.b not ilike 'x' escape '!'
        and value.key is false and (value like '%' or offset>=1 and partition<2)"#;
    let mut filter = sql(text);
    filter.keys = vec!["k".to_owned(); 2];
    filter.headers = header("a !~ b").headers;
    filter.fields = [field("$.a[0] == 1").fields, field(r#"a.0="1""#).fields].concat();
    let expected = r#"filter "key" is false
filter Z <> 1.0 or b.0 > 2 or c <= d
filter not (e = true and "not" is not null)
filter record.headers."a.b" not ilike 'x' escape '!'
filter record.key not in ('it''s', -1)
filter record.timestamp between '2026-01-31' and 5
filter record.value like '%' or record.offset >= 1 and record.partition < 2
header "a" !~ 'b'
key 'k'
where "a.0" = "1"
where "a.0" = '1'"#;
    assert_eq!(filter.canonical(), expected);
    assert_eq!(header(r#"g="a b""#).canonical(), header("g=a b").canonical());
}

#[test]
fn the_fuzz_corpus_is_replayed() {
    fuzz_replay::replay("filter", 4, fuzz_body::filter);
}

#[test]
fn spliced_filters_survive_parsing_and_evaluation() {
    let corpus = Vec::from_iter(fuzz_replay::replay("filter", 4, |_| {}));
    let data = plain(r#"{"a":1,"b":-1e999,"c":true,"e":[[]],"f":"2026-01-31ø","g":["ø",{}],"s":"ø_1"}"#);
    for (first, second) in corpus.iter().flat_map(|first| corpus.iter().map(move |second| (first, second))) {
        for end in (0..first.len()).step_by(5) {
            for start in (end % 11..second.len()).step_by(11) {
                let text = [&first[..end], &second[start..]].concat();
                fuzz_body::filter(&text);
                let expressions = Vec::from_iter(Expression::parse(&String::from_utf8_lossy(&text)));
                let search = Search::new(&Filter { expressions, ..Filter::default() }, Vec::new());
                let is_undecided = with_row(&data, |row| search.decide(row)) == Some(Verdict::Undecided);
                assert!(!is_undecided || search.report().is_incomplete);
            }
        }
    }
}
