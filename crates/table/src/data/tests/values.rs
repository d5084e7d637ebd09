//! Unusual keys, headers and values.

use super::*;

#[test]
fn unions_maps_and_empty_or_recursive_records() {
    let kind = avro(&[
        ("u", r#"["null","long","string"]"#),
        ("m", r#"{"type":"map","values":{"type":"array","items":"boolean"}}"#),
        ("e", &avro_record("Empty", &[])),
        ("r", &avro_record("Link", &[("next", r#"["null","Link"]"#)])),
        ("t", r#"{"type":"int","logicalType":"time-millis"}"#),
        ("n", "null"),
    ]);
    let mut table = Table::new();
    table.push(&kind, r#"{"u":{"string":"s"},"m":{"a":[true,false],"b":[]},"e":{},"r":{"next":{"Link":{"next":null}}},"t":1500,"n":null}"#);
    table.push(&kind, r#"{"u":null,"m":{},"e":{},"r":{"next":null},"t":0,"n":null}"#);
    let first =
        "u={long: null, string: s} m={a -> [true, false], b -> []} e={} r={next: {next:null}} t=00:00:01.500";
    assert_eq!(table.rows(), [first, "m={} e={} r={next: null} t=00:00:00"]);
}

#[test]
fn values_that_are_not_records() {
    let union =
        format!("[{},{}]", avro_record("Paid", &[("id", "int")]), avro_record("Sent", &[("id", "int")]));
    let mut table = Table::new();
    table.push(&RecordType::new(SchemaType::Avro, r#""long""#), "7");
    table.push(&RecordType::new(SchemaType::Avro, &union), r#"{"Sent":{"id":1}}"#);
    assert_eq!(table.rows(), ["value=7", "sent={id: 1}"]);
}

#[test]
fn a_value_that_does_not_fit_costs_only_its_cell() {
    let kind = json_schema(r#""a":{"type":"string"},"b":{"type":"array","items":{"type":"integer"}}"#);
    let mut table = Table::new();
    table.push(&kind, r#"{"a":"first","b":[1]}"#);
    let error = table.push(&kind, r#"{"a":"second","b":[2,3,4.5]}"#).unwrap();
    assert_eq!(error, "the value for column b.element does not fit the type long");
    assert!(table.push(&kind, "[]").is_some() && table.push(&kind, "{").is_some());
    table.push(&kind, r#"{"a":"last","b":[5.0]}"#);
    assert_eq!(table.rows(), ["a=first b=[1]", "raw a=second b=[2, 3, null]", "raw", "raw", "a=last b=[5]"]);
    assert_eq!(table.column("kafka_error")[1], error);
}

#[test]
fn nested_values_that_do_not_fit_are_named() {
    let item = r#"{"type":"object","properties":{"n":{"type":"integer"},"s":{"type":"string"}}}"#;
    let kind = json_schema(&format!(r#""l":{{"type":"array","items":{item}}},"o":{item}"#));
    let mut table = Table::new();
    let error = table.push(&kind, r#"{"l":[{"n":"x","s":"a"},7,{"n":"y"},{"n":1}],"o":[]}"#).unwrap();
    let names = Vec::from_iter(error.split("; ").map(|part| part.split(' ').nth(4).unwrap()));
    assert_eq!(names, ["l.element.n", "l.element", "o"]);
    assert_eq!(table.rows(), ["raw l=[{n: null, s: a}, null, {n: null, s: null}, {n: 1, s: null}]"]);
}

#[test]
fn equal_values_give_equal_cells_in_any_branch() {
    let kind = avro(&[(
        "u",
        r#"["int","long","float","double","string",{"type":"enum","name":"E","symbols":["A"]}]"#,
    )]);
    let groups: [&[&str]; 4] = [
        &[r#""int":5"#, r#""long":5"#, r#""float":5.0"#, r#""double":5.0"#],
        &[r#""float":1.5"#, r#""double":1.5"#],
        &[r#""long":4611686018427387904"#, r#""double":4611686018427387904.0"#],
        &[r#""E":"A""#, r#""string":"A""#],
    ];
    for (values, cell) in
        groups.into_iter().zip(["long: 5", "double: 1.5", "long: 4611686018427387904", "string: A"])
    {
        let mut table = Table::new();
        values
            .iter()
            .for_each(|value| assert_eq!(table.push(&kind, &format!(r#"{{"u":{{{value}}}}}"#)), None));
        let rows = table.rows();
        assert!(rows.iter().all(|row| *row == rows[0] && row.contains(cell)), "{rows:?}");
    }
    let (mut table, kind) =
        (Table::new(), json_schema(r#""u":{"anyOf":[{"type":"integer"},{"type":"number"}]}"#));
    ["5", "5.0", "0.5e1"]
        .iter()
        .for_each(|n| assert_eq!(table.push(&kind, &format!(r#"{{"u":{n}}}"#)), None));
    assert_eq!(table.rows(), ["u=5"; 3]);
}

#[test]
fn large_numbers_are_exact_or_errors() {
    let (mut table, kind) = (Table::new(), avro(&[("n", &decimal(4, 2))]));
    assert!(table.push_bytes(&kind, &unscaled(-9999)).is_none());
    assert!(table.push_bytes(&kind, &unscaled(-10000)).unwrap().contains("decimal(4, 2)"));
    let times = avro(&[("at", r#"{"type":"long","logicalType":"timestamp-millis"}"#)]);
    assert!(table.push(&times, r#"{"at":9223372036854775807}"#).is_some());
    table.push(&protobuf("message M { uint64 u = 1; }"), r#"{"u":"18446744073709551615"}"#);
    let rows = table.rows();
    assert_eq!(rows[..3], ["n=-99.99", "raw", "raw"]);
    assert_eq!(rows[3].trim_end_matches('.'), "u=18446744073709551615");
}

#[test]
fn dates_outside_the_range_of_sql_are_errors() {
    let (mut table, kind) = (Table::new(), avro(&[("day", r#"{"type":"int","logicalType":"date"}"#)]));
    for (days, fits) in [(-719_163, false), (-719_162, true), (2_932_896, true), (i32::MAX, false)] {
        assert_eq!(table.push(&kind, &format!(r#"{{"day":{days}}}"#)).is_none(), fits, "{days}");
    }
}

#[test]
fn timestamps_outside_the_range_of_sql_are_errors() {
    let (first, last) = (-62_135_596_800_000_000, 253_402_300_799_999_999);
    for logical in ["timestamp-micros", "local-timestamp-micros"] {
        let kind = avro(&[("at", &format!(r#"{{"type":"long","logicalType":"{logical}"}}"#))]);
        for (at, fits) in
            [(first - 1, false), (first, true), (last, true), (last + 1, false), (i64::MAX, false)]
        {
            assert_eq!(Table::new().push(&kind, &format!(r#"{{"at":{at}}}"#)).is_none(), fits, "{at}");
        }
    }
}

#[test]
fn the_raw_value_is_kept_if_columns_lose_a_part() {
    let kind = json_schema(r#""n":{"type":"number"},"at":{"type":"string","format":"date-time"}"#);
    for (json, is_lossy) in [
        (r#"{"n":9.50}"#, false),
        (r#"{"n":-0.0}"#, false),
        (r#"{"n":0.30000000000000004}"#, false),
        (r#"{"n":0.30000000000000004001}"#, true),
        (r#"{"n":1e-999}"#, true),
        (r#"{"n":9007199254740993}"#, true),
        (r#"{"n":1,"undeclared":2}"#, true),
        (r#"{"at":"1969-01-01T00:00:00.000001Z"}"#, false),
        (r#"{"at":"1969-01-01T00:00:00.000001001Z"}"#, true),
    ] {
        let mut table = Table::new();
        assert_eq!(table.push(&kind, json), None, "{json}");
        let row = table.rows().remove(0);
        assert!(row.contains('=') && row.starts_with("raw") == is_lossy, "{json}: {row}");
    }
}

#[test]
fn unknown_protobuf_fields_stay_in_the_raw_value() {
    let newer = protobuf("message M { int32 a = 1; int32 b = 2; }").encode(r#"{"a":1,"b":2}"#);
    let mut table = Table::new();
    assert_eq!(table.push_bytes(&protobuf("message M { int32 a = 1; }"), &newer), None);
    assert_eq!(table.rows(), ["raw a=1"]);
}

#[test]
fn keys_and_headers_keep_their_bytes() {
    let mut table = Table::new();
    for record in [
        Record { headers: &[(b"h", Some(b"1")), (b"h", None), (b"\xff", Some(b""))], ..PLAIN },
        Record { key: Some("blå".as_bytes()), ..PLAIN },
        Record { key: Some(&[0, 0, 0, 65]), ..PLAIN },
        Record { key: Some(&[255]), ..PLAIN },
        Record { key: Some(b"T"), key_json: Some("42"), ..PLAIN },
    ] {
        assert_eq!(table.writer.push(&record).unwrap(), None);
    }
    assert_eq!(table.column("kafka_key"), ["", "blå", "", "", "42"]);
    assert_eq!(table.column("kafka_key_raw"), ["", "", "[0, 0, 0, 65]", "[255]", "[84]"]);
    let headers = r"[{key: h, value: [49]}, {key: h, value: null}, {key: \xff, value: []}]";
    assert_eq!(table.column("kafka_headers")[..2], [headers, "[]"]);
}

#[test]
fn plain_values_and_tombstones() {
    for (plain, values, raw) in [
        (PlainValues::Text, ["", "a", ""], ["", "", "[255]"]),
        (PlainValues::Binary, ["", "[97]", "[255]"], [""; 3]),
    ] {
        let mut table = Table::new();
        table.writer = Writer::new(table.open().unwrap(), plain);
        for value in [None, Some(&b"a"[..]), Some(&[255][..])] {
            table.writer.push(&Record { value, ..PLAIN }).unwrap();
        }
        assert_eq!(table.column("value"), values);
        assert_eq!(table.column("kafka_raw"), raw);
        assert_eq!(table.column("kafka_tombstone"), ["true", "false", "false"]);
    }
}

#[test]
fn a_plain_value_in_a_typed_table_is_an_error_row() {
    let mut table = Table::new();
    table.push_bytes(&avro(&[("a", "int")]), &[0]);
    assert!(table.writer.push(&PLAIN).unwrap().unwrap().contains("no schema"));
    assert_eq!(table.columns(), "a: int");
    assert_eq!(table.column("kafka_raw"), ["", "[116, 101, 120, 116]"]);
}

#[test]
fn a_record_that_would_expand_too_much_is_an_error_row() {
    let fields: Vec<_> = (1..=100).map(|number| format!(r#""f{number}":{{"type":"integer"}}"#)).collect();
    let element = format!(r#"{{"type":"object","properties":{{{}}}}}"#, fields.join(","));
    let kind = json_schema(&format!(r#""list":{{"type":"array","items":{element}}}"#));
    let mut table = Table::new();
    let error = table.push(&kind, &format!(r#"{{"list":[{}null]}}"#, "null,".repeat(40_000))).unwrap();
    assert!(error.contains("more than 4000000 values") && table.writer.memory() < 1 << 20, "{error}");
}
