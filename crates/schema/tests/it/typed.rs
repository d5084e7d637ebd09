//! The typed view of records in each format.

use std::sync::Arc;

use ottla_schema::typed::{Decimal, Envelopes, Field, Reader, Readers, Timestamp, Type, Unit, Value};
use ottla_schema::{Error, Schema, SchemaType};

/// JSON is written with single quotes here.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn readers(kind: SchemaType, text: &str) -> Readers {
    Readers::new(Schema::parse(kind, &quoted(text), &[]).unwrap())
}

fn reader(kind: SchemaType, text: &str) -> Arc<Reader> {
    readers(kind, text).select(&[0]).unwrap().0
}

fn outline(kind: &Type) -> String {
    let list = |fields: &[Field]| {
        fields.iter().map(|it| format!("{}:{}", it.name, outline(&it.kind))).collect::<Vec<_>>().join(",")
    };
    match kind {
        Type::Record(record) => format!("{{{}}}", list(&record.fields)),
        Type::Union(branches) => format!("<{}>", list(branches)),
        Type::List(items) => format!("[{}]", outline(items)),
        Type::Map(values) => format!("Map({})", outline(values)),
        Type::Decimal { precision, scale } => format!("Decimal({},{scale})", precision.unwrap_or(0)),
        Type::Timestamp { unit, is_utc } => {
            format!("{}({unit:?})", if *is_utc { "Instant" } else { "Local" })
        }
        other => format!("{other:?}"),
    }
}

/// The type and the readable JSON.
fn shown((reader, body): (Arc<Reader>, &[u8])) -> String {
    format!("{} {}", outline(reader.root()), reader.read(body).unwrap().to_json().replace('"', "'"))
}

/// Each line has a schema, a record as JSON, and what is shown for it.
fn check(cases: &str, show: impl Fn(&str, &str) -> String) {
    for case in cases.trim().lines() {
        let parts: Vec<_> = case.split('|').map(str::trim).collect();
        assert_eq!(show(parts[0], &quoted(parts[1])), parts[2], "{case}");
    }
}

fn encoded(kind: SchemaType, schema: &str, json: &str) -> String {
    let readers = readers(kind, schema);
    shown(readers.select(&readers.schema().encode(json, None).unwrap()).unwrap())
}

/// Every truncation of `sound`, and every replacement of one byte by one of `bytes`.
fn damaged<'a>(sound: &'a [u8], bytes: &'a [u8]) -> impl Iterator<Item = Vec<u8>> + 'a {
    (0..sound.len()).flat_map(move |at| {
        let replaced = bytes.iter().map(move |byte| [&sound[..at], &[*byte], &sound[at + 1..]].concat());
        replaced.chain([sound[..=at].to_vec()])
    })
}

#[test]
fn avro_types() {
    let cases = r"
        ['null','long'] | 9007199254740993 | Long 9007199254740993
        ['int','null','string'] | 'a' | <int:Int,string:String> 'a'
        {'type':'map','values':['float','null']} | {'a':0.1,'b':null} | Map(Float) {'a':0.1,'b':null}
        {'type':'array','items':'double'} | ['NaN',1] | [Double] ['NaN',1.0]
        {'type':'enum','name':'E','symbols':['A','B']} | 'B' | Enum 'B'
        'bytes' | 'abc' | Bytes 'YWJj'
        {'type':'int','logicalType':'date'} | -1 | Date '1969-12-31'
        {'type':'string','logicalType':'date'} | 'x' | String 'x'
        {'type':'int','logicalType':'time-millis'} | 3723004 | Time(Millis) '01:02:03.004'
        {'type':'long','logicalType':'timestamp-micros'} | -1 | Instant(Micros) '1969-12-31T23:59:59.999999Z'
        {'type':'long','logicalType':'local-timestamp-nanos'} | 1 | Local(Nanos) '1970-01-01T00:00:00.000000001'
        {'type':'long','connect.name':'io.debezium.time.Timestamp'} | 1000 | Local(Millis) '1970-01-01T00:00:01'
        {'type':'bytes','logicalType':'decimal','precision':9,'scale':3} | -0.05 | Decimal(9,3) -0.050
        {'type':'fixed','name':'F','size':20,'logicalType':'decimal','precision':45,'scale':1} | -1e40 | Decimal(45,1) -10000000000000000000000000000000000000000.0
        {'type':'fixed','name':'F','size':16,'logicalType':'uuid'} | '0123456789abcdef' | Uuid '30313233-3435-3637-3839-616263646566'
        {'type':'record','name':'R','fields':[{'name':'r','type':['null','R']}]} | {'r':{'r':null}} | {r:Json} {'r':{'r':null}}";
    check(cases, |schema, json| encoded(SchemaType::Avro, schema, json));
}

#[test]
fn protobuf_types() {
    let cases = r"
        sint32 b = 2; string a = 1; optional bool c = 3; | {} | {a:String,b:Int,c:Bool} {'a':'','b':0}
        uint64 a = 1; | {'a':'18446744073709551615'} | {a:UnsignedLong} {'a':18446744073709551615}
        fixed32 a = 1; sint64 b = 2; int32 c = 3; | {'a':4294967295,'b':-2,'c':-3} | {a:Long,b:Long,c:Int} {'a':4294967295,'b':-2,'c':-3}
        repeated google.type.Month a = 1; | {'a':['MAY',77]} | {a:[Enum]} {'a':['MAY','77']}
        map<int32, M> a = 1; | {'a':{'2':{},'0':{}}} | {a:Map(Json)} {'a':{'0':{'a':{}},'2':{'a':{}}}}
        google.protobuf.Int64Value a = 1; | {'a':'0'} | {a:Long} {'a':0}
        google.protobuf.Timestamp a = 1; | {'a':'1969-02-03T04:05:06.700Z'} | {a:Instant(Nanos)} {'a':'1969-02-03T04:05:06.700Z'}
        google.protobuf.Duration a = 1; | {'a':'-1.500s'} | {a:String} {'a':'-1.500s'}
        google.protobuf.FieldMask a = 1; | {'a':'aB,c'} | {a:String} {'a':'aB,c'}
        google.protobuf.Struct a = 1; | {'a':{'b':[null,false,{}]}} | {a:Json} {'a':{'b':[null,false,{}]}}
        google.protobuf.Any a = 1; bool b = 2; | {'a':{'@type':'x/M','b':true}} | {a:Json,b:Bool} {'a':{'b':true,'@type':'x/M'},'b':false}
        google.type.Date a = 1; | {'a':{'year':2024,'month':2,'day':29}} | {a:Date} {'a':'2024-02-29'}
        google.type.Date a = 1; | {'a':{'month':2,'day':1}} | {a:Date} {'a':{'year':0,'month':2,'day':1}}
        google.type.TimeOfDay a = 1; | {'a':{'hours':1,'seconds':2}} | {a:Time(Nanos)} {'a':'01:00:02'}
        confluent.type.Decimal a = 1; | {'a':{'value':'BNI=','scale':-2}} | {a:Number} {'a':1234e2}
        confluent.type.Decimal a = 1 [(confluent.field_meta) = {params: [{key: 'scale', value: '3'}]}]; | {'a':{'value':'BNI=','scale':2}} | {a:Decimal(0,3)} {'a':12.340}
        int32 a = 1 [(confluent.field_meta).params = {key: 'connect.name', value: 'io.debezium.time.Date'}]; | {} | {a:Date} {'a':'1970-01-01'}";
    check(cases, |fields, json| {
        encoded(SchemaType::Protobuf, &format!("syntax = 'proto3'; message M {{ {fields} }}"), json)
    });
}

#[test]
fn json_schema_types() {
    let cases = r"
        {'type':['null','integer']} | 1.0 | Long 1
        {'type':'number'} | 0.10000000000000000001 | Double 0.10000000000000000001
        {'type':'integer','title':'date'} | 'x' | Long 'x'
        {'type':['string','integer']} | 1 | Mixed 1
        {'enum':['a',null]} | 'a' | Enum 'a'
        {'type':'string','format':'date-time'} | '2026-01-01T00:30:00+01:00' | Instant(Micros) '2025-12-31T23:30:00Z'
        {'type':'string','format':'date-time'} | 5 | Instant(Micros) 5
        {'oneOf':[{'type':'null'},{'type':'integer','title':'io.debezium.time.Date'}]} | 1 | Date '1970-01-02'
        {'type':'number','title':'org.apache.kafka.connect.data.Decimal','connect.type':'bytes','connect.parameters':{'scale':'2'}} | 1.5 | Decimal(0,2) 1.50
        {'type':'object'} | {'a':1} | Json {'a':1}
        {'type':'object','additionalProperties':{'type':'boolean'}} | {'a':true} | Map(Bool) {'a':true}
        {'allOf':[{'properties':{'z':{},'y':{}}},{'properties':{'a':{}}}]} | {'x':0,'a':1,'z':2} | {z:Json,y:Json,a:Json} {'z':2,'a':1,'x':0}
        {'properties':{'r':{'type':'array','items':{'$ref':'#'}}}} | {'r':[{}]} | {r:[Json]} {'r':[{}]}
        {'$ref':'#'} | 1 | Json 1";
    check(cases, |schema, json| shown((reader(SchemaType::Json, schema), json.as_bytes())));
}

#[test]
fn connect_types() {
    let cases = r"
        {'type':'array','items':{'type':'float'}} | [1,'NaN',null] | [Float] [1.0,'NaN',null]
        {'type':'map','keys':{'type':'int8'},'values':{'type':'int8'}} | [[1,2]] | Map(Int) {'1':2}
        {'type':'int64','name':'io.debezium.time.MicroTime'} | -90000000000 | Time(Micros) '-25:00:00'
        {'type':'string','name':'io.debezium.time.ZonedTimestamp'} | 'infinity' | Instant(Micros) 'infinity'
        {'type':'bytes','name':'org.apache.kafka.connect.data.Decimal','parameters':{'scale':'2','connect.decimal.precision':'9'}} | '+y4=' | Decimal(9,2) -12.34
        {'type':'bytes','name':'org.apache.kafka.connect.data.Decimal','parameters':{'scale':'2'}} | 1.234 | Decimal(0,2) 1.234
        {'type':'struct','name':'io.debezium.data.VariableScaleDecimal','fields':[{'field':'scale','type':'int32'},{'field':'value','type':'bytes'}]} | {'scale':2000000000,'value':'BNI='} | Number 1234e-2000000000
        {'type':'struct','fields':[{'field':'a','type':'string'}]} | {'a':'}'} | {a:String} {'a':'}'}";
    let envelopes = Envelopes::default();
    check(cases, |schema, json| {
        let usual = quoted(&format!("{{'schema':{schema},'payload':{json}}}"));
        let sorted = quoted(&format!(" {{ 'payload' : {json} , 'schema' : {schema} }}\n"));
        let [first, second] = [&usual, &sorted].map(|text| envelopes.open(text.as_bytes()).unwrap());
        assert_eq!((first.0.id(), first.1), (second.0.id(), second.1.trim_ascii()));
        assert!(
            envelopes.open(quoted(&format!("{{'schema':{schema},'payload':1,'a':1}}")).as_bytes()).is_none()
        );
        shown(second)
    });
    for other in ["{'schema':null,'payload':1}", "{'schema':{'type':'object'},'payload':1}", "{'payload':1}"]
    {
        assert!(envelopes.open(quoted(other).as_bytes()).is_none(), "{other}");
    }
}

#[test]
fn fields_keep_their_aliases_numbers_and_json_names() {
    let text =
        "{'type':'record','name':'p.R','fields':[{'name':'n','aliases':['m'],'type':['int','null','long']}]}";
    let avro = reader(SchemaType::Avro, text);
    assert!(matches!(avro.root(), Type::Record(it) if it.name == "p.R" && it.fields[0].aliases == ["m"]));
    let record = avro.read(&[4, 14]).unwrap();
    assert_eq!(record.get("n"), Some(&Value::Union { index: 1, name: "long", value: Value::Int(7).into() }));
    assert_eq!(record.get("n").unwrap().get("long"), Some(&Value::Int(7)));

    let messages = readers(SchemaType::Protobuf, "message A {} message B { optional int32 order_id = 3; }");
    let [first, second, again] =
        [&[0][..], &[2, 2, 24, 7], &[2, 2]].map(|body| messages.select(body).unwrap());
    assert!(
        first.0.id() != second.0.id() && second.0.id() == again.0.id() && messages.select(&[2, 4]).is_err()
    );
    assert!(matches!(second.0.root(), Type::Record(it) if it.fields[0].number == Some(3)));
    assert_eq!(second.0.read(second.1).unwrap().get("orderId"), Some(&Value::Int(7)));
}

/// These schemas have only types whose readable JSON is the same as that of `Schema::decode`.
#[test]
fn damaged_records_are_read_as_by_the_json_decoder() {
    let avro = "{'type':'record','name':'R','fields':[{'name':'a','type':{'type':'array','items':'int'}},
        {'name':'b','type':{'type':'map','values':'boolean'}},{'name':'c','type':['null','string','R']}]}";
    let protobuf =
        "message M { repeated sint32 a = 1; oneof o { string b = 2; M c = 3; } map<int32, M> d = 4;
        repeated group G = 5 { required fixed32 e = 1; } }";
    let message = b"\0\x08\x01\x0a\x02\x01\x02\x12\x01a\x1a\x02\x08\x01\x1a\x02\x08\x02\x22\x04\x08\x01\x12\0\x2b\x0d\0\0\0\0\x2c\x3b\x3c";
    let bytes: Vec<u8> = (0..100).chain([0x80, 0xff]).collect();
    for (kind, text, sound) in [
        (SchemaType::Avro, avro, &b"\x03\x04\x02\x04\0\x04\x02a\x01\x02b\0\0\x04\0\0\x02\x02x"[..]),
        (SchemaType::Protobuf, protobuf, message),
    ] {
        let readers = readers(kind, text);
        readers.schema().decode(sound).unwrap();
        for body in damaged(sound, &bytes) {
            let typed = readers.select(&body).and_then(|(reader, body)| Ok(reader.read(body)?.to_json()));
            let json = readers
                .schema()
                .decode(&body)
                .map(|json| Value::parse_json(json.as_bytes()).unwrap().to_json());
            assert_eq!(typed.ok(), json.ok(), "{body:?}");
        }
    }
}

#[test]
fn plain_json_is_parsed_as_by_serde() {
    let sound = r#" {"a":[1,-2.50e+1,true,false,null,{}],"b":"Tromsø, a longer text\n\u00e9\"\\ ","c":[]}"#;
    let parse = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).ok();
    for body in damaged(sound.as_bytes(), b"\0\x1f\n !\"#\\/,:[]{}+-.01abeu\x7f\xa2\xff") {
        let ours = Value::parse_json(&body).ok().map(|value| parse(value.to_json().as_bytes()).unwrap());
        assert_eq!(ours, parse(&body), "{}", String::from_utf8_lossy(&body));
    }
    let text = concat!("\u{feff}", r#"{"a":0,"b":"\ud83d\ude00\ud83d","a":[9223372036854775808,1.50]}"#);
    let value = Value::parse_json(text.as_bytes()).unwrap();
    assert_eq!(value.to_json(), "{\"a\":[9223372036854775808,1.50],\"b\":\"😀\u{fffd}\"}");
}

#[test]
fn timestamps_are_parsed_and_printed() {
    for seconds in (-62_135_596_800..253_402_300_799).step_by(61_000_003) {
        let text = prost_reflect::prost_types::Timestamp { seconds, nanos: 0 }.to_string();
        let timestamp = Timestamp::parse(&text).unwrap();
        assert_eq!((timestamp.micros(), timestamp.to_string()), (Some(seconds * 1_000_000), text));
    }
    assert_eq!(Timestamp::new(i64::MAX, Unit::Millis, true).to_string(), "+292278994-08-17T07:12:55.807Z");
    assert_eq!(Timestamp::parse("2026-01-02 03:04-0130").unwrap().to_string(), "2026-01-02T04:34:00Z");
    assert_eq!(Timestamp::parse("2026-01-02").unwrap().to_string(), "2026-01-02T00:00:00");
    for text in ["2100-02-29", "2026-1-2", "2026-01-02T24:00", "2026-01-02T03:04:05.", "2026-01-02T03:04 CET"]
    {
        assert_eq!(Timestamp::parse(text), None, "{text}");
    }
}

#[test]
fn decimals_are_never_rounded() {
    let cents = |text| Some(Decimal::parse(text)?.rescale(2)?.unscaled);
    assert_eq!(
        ["-1.5", "1e2", "0e-99", "1.005", "1e37"].map(cents),
        [Some(-150), Some(10_000), Some(0), None, None]
    );
}

#[test]
fn hostile_records_reach_a_limit() {
    let fields: String = (2..1000).map(|number| format!("optional bool f{number} = {number};")).collect();
    let properties: String = (0..1000).map(|number| format!("'f{number}':{{}},")).collect();
    let objects = format!("{{'type':'array','items':{{'properties':{{{properties}'a':{{}}}}}}}}");
    for (kind, text, body) in [
        (SchemaType::Avro, "{'type':'array','items':'null'}", vec![0xfe, 0xff, 0xff, 0xff, 0x7f, 0]),
        (
            SchemaType::Avro,
            "{'type':'record','name':'R','fields':[{'name':'r','type':['null','R']}]}",
            vec![2; 9999],
        ),
        (SchemaType::Protobuf, &format!("message M {{ repeated M a = 1; {fields} }}"), [10, 0].repeat(999)),
        (SchemaType::Protobuf, "message M { optional M m = 1; }", vec![11; 9999]),
        (SchemaType::Json, &objects, format!("[{}1]", "{},".repeat(999)).into_bytes()),
        (SchemaType::Json, "{}", vec![b'['; 9999]),
    ] {
        assert!(matches!(reader(kind, text).read(&body), Err(Error::Limit(_))), "{text:.60}");
    }
}

#[test]
fn a_type_tree_does_not_grow_exponentially() {
    let message = |n| format!("message M{n} {{ optional M{0} a = 1; optional M{0} b = 2; }}", n + 1);
    let reader = reader(SchemaType::Protobuf, &(0..500).map(message).collect::<String>());
    assert!(outline(reader.root()).matches(':').count() < 11_000);
    assert_eq!(reader.read(&[18, 2, 10, 0]).unwrap().to_json(), r#"{"b":{"a":{}}}"#);
}
