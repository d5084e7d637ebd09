//! Avro: what the recorded evolutions do not show. Texts and verdicts are those of Java's Avro 1.12.1, bytes those of the specification.

use ottla_schema::limits::{DEPTH, Steps};
use ottla_schema::{Error, Import, Policy, Schema, SchemaType};

/// JSON is written with single quotes here.
fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse_with(text: &str, imports: &[&str]) -> Result<Schema, Error> {
    let texts: Vec<_> = imports.iter().map(|text| json(text)).collect();
    let imports: Vec<_> = texts.iter().map(|text| Import { name: "other", text }).collect();
    Schema::parse(SchemaType::Avro, &json(text), &imports)
}

fn schema(text: &str) -> Schema {
    parse_with(text, &[]).unwrap()
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

fn reasons(reader: &str, writer: &str) -> Vec<String> {
    let found = schema(reader).incompatibilities(&schema(writer), Policy::Strict, &mut Steps::default());
    found.unwrap().iter().map(ToString::to_string).collect()
}

#[track_caller]
fn assert_limit<T>(outcome: Result<T, Error>) {
    let error = outcome.err();
    assert!(matches!(error, Some(Error::Limit(_))), "{error:?}");
}

/// A union of `R0`, which is empty, and of records that have `width` fields of the one before; and a record of the last.
fn chain(length: usize, width: usize, default: &str) -> (String, String) {
    let fields = |n: usize| -> Vec<_> {
        (0..width).map(|field| format!("{{'name':'f{field}','type':'R{}'{default}}}", n - 1)).collect()
    };
    let records: Vec<_> = (1..=length).map(|n| record(&format!("R{n}"), &fields(n).join(","))).collect();
    (format!("[{},{}]", record("R0", ""), records.join(",")), record("Top", &fields(length + 1).join(",")))
}

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':6,'scale':2}";
const LIST: &str = "{'type':'record','name':'List','fields':[{'name':'next','type':['null','List']}]}";

#[test]
fn texts_are_printed_as_java_prints_them() {
    for (text, canonical) in [
        ("// a\n{'type': /* ' */ 'int', 'url': 'a//b'}", "{'type':'int','url':'a//b'}"),
        ("{'type':'string','doc':'lost','name':'lost'}", "'string'"),
        (
            "{'type':'int','n':[1.50,1e7,0.0001,-0,1e999]}",
            "{'type':'int','n':[1.5,1.0E7,1.0E-4,0,'Infinity']}",
        ),
        (
            "{'aliases':['Old','a.Old','b.Old'],'x':1,'size':2,'name':'a.F','namespace':'b','type':'fixed'}",
            "{'type':'fixed','name':'F','namespace':'a','size':2,'x':1,'aliases':['Old','b.Old']}",
        ),
        (
            "{'type':'error','name':'a.E','fields':[{'name':'f','type':{'type':'fixed','name':'F','namespace':'','size':1}},{'name':'g','type':{'type':'F'},'order':'IGNORE'}]}",
            "{'type':'error','name':'E','namespace':'a','fields':[{'name':'f','type':{'type':'fixed','name':'F','namespace':'','size':1}},{'name':'g','type':'F','order':'ignore'}]}",
        ),
        (
            &record("R", "{'name':'f','type':'F'},{'name':'g','type':{'type':'fixed','name':'F','size':1}}"),
            &record("R", "{'name':'f','type':{'type':'fixed','name':'F','size':1}},{'name':'g','type':'F'}"),
        ),
        (
            &record(
                "R",
                "{'name':'f','type':'float','default':'2'},{'name':'g','type':'double','default':'NaN'}",
            ),
            &record(
                "R",
                "{'name':'f','type':'float','default':2.0},{'name':'g','type':'double','default':'NaN'}",
            ),
        ),
    ] {
        assert_eq!(schema(text).canonical_text(), json(canonical));
        assert_eq!(schema(canonical).canonical_text(), json(canonical));
        schema(text).check_new().unwrap();
    }
}

#[test]
fn normalizing_puts_valid_logical_types_first_and_retypes_defaults() {
    let point = record("P", "{'name':'y','type':'float'},{'name':'x','type':['double','null']}");
    for (text, normalized) in [
        (
            "{'type':'int','b':{'z':1,'y':2},'logicalType':'date'}",
            "{'type':'int','logicalType':'date','b':{'y':2,'z':1}}",
        ),
        ("{'type':'long','logicalType':'date','b':1}", "{'type':'long','b':1,'logicalType':'date'}"),
        (
            "{'type':'bytes','scale':0,'a':1,'precision':4,'logicalType':'decimal'}",
            "{'type':'bytes','logicalType':'decimal','precision':4,'a':1,'scale':0}",
        ),
        ("{'type':'error','name':'E','doc':'','fields':[]}", &record("E", "")),
        (
            &record("R", &format!("{{'name':'p','type':{point},'default':{{'y':0.123456789,'x':1}}}}")),
            &record("R", &format!("{{'name':'p','type':{point},'default':{{'x':1.0,'y':0.12345679}}}}")),
        ),
    ] {
        assert_eq!(schema(text).normalized_text(), json(normalized));
    }
}

#[test]
fn what_is_no_schema_is_refused_with_its_place() {
    for (text, reason) in [
        ("'int' // after", "not JSON"),
        ("'int' /* open", "not JSON"),
        ("7", "7 is no type"),
        ("{'type':{'type':'int'}}", "needs a string as \"type\""),
        ("['int',['long']]", "a union cannot be a branch"),
        ("[{'type':'map','values':'int'},{'type':'map','values':'long'}]", "has map twice"),
        ("{'type':'fixed','name':'F','size':-1}", "needs a number of bytes"),
        ("{'type':'fixed','name':'int','size':1}", "name of a primitive"),
        ("{'type':'enum','name':'E','symbols':['A','A']}", "symbol A twice"),
        (&record("a.R", "{'name':'f','type':'Missing'}"), "a.Missing is defined neither"),
        (&record("R", "{'name':'f','type':'int'},{'name':'f','type':'int'}"), "field f twice"),
        (&record("R", "{'name':'f','type':{'type':'array'}}"), "f: an array needs \"items\""),
        (&record("R", &format!("{{'name':'f','type':{}}}", record("R", ""))), "f: R is defined twice"),
    ] {
        let error = parse_with(text, &[]).unwrap_err();
        assert!(matches!(&error, Error::Invalid(found) if found.contains(reason)), "{text}: {error}");
    }
}

#[test]
fn only_new_schemas_need_strict_names_and_defaults_that_suit() {
    for (text, reason) in [
        (record("Größe", ""), "\"Größe\" is no valid name"),
        (
            record(
                "R",
                &format!("{{'name':'s','type':{}}}", record("a.S", "{'name':'r','type':['null','R']}")),
            ),
            "R has no namespace",
        ),
        ("{'type':'enum','name':'E','symbols':['A'],'default':'B'}".to_owned(), "none of its symbols"),
        (record("R", "{'name':'a-b','type':'int'}"), "\"a-b\" is no valid name"),
        (record("my-db.R", ""), "\"my-db\" is no valid part of a namespace"),
        (record("R", "{'name':'n','type':'int','default':2147483648}"), "R.n: its default, 2147483648,"),
        (record("R", "{'name':'n','type':['int','string'],'default':null}"), "[int, string]"),
    ] {
        let error = schema(&text).check_new().unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
    schema(&record("R", "{'name':'n','type':['null','string'],'default':'second'}")).check_new().unwrap();
}

#[test]
fn imports_are_named_unless_they_are_resolved() {
    let zip = "{'type':'fixed','name':'Zip','size':5}";
    let address = record("crm.Address", &format!("{{'name':'zip','type':{zip}}}"));
    let customer = |home: &str, zip: &str| {
        let fields = format!("{{'name':'home','type':{home}}},{{'name':'zip','type':{zip}}}");
        format!("{{'type':'record','name':'Customer','namespace':'crm','fields':[{fields}]}}")
    };
    for text in [customer("'crm.Address'", "'Zip'"), customer("'Address'", zip)] {
        let parsed = parse_with(&text, &[&address]).unwrap();
        assert_eq!(parsed.canonical_text(), json(&customer("'Address'", zip)));
        let resolved = json(&customer(&address.replace("crm.", ""), "'Zip'"));
        assert_eq!(parsed.formatted_text("resolved"), Ok(Some(resolved)));
        assert_eq!(parsed.record_name(b""), Ok(Some("crm.Customer".to_owned())));
    }
    assert!(parse_with(&customer("'Address'", &zip.replace('5', "6")), &[&address]).is_err());
}

#[test]
fn reasons_name_the_field() {
    let order = |item: &str| {
        let items = format!("{{'type':'array','items':{}}}", record("Item", item));
        record(
            "Order",
            &format!("{{'name':'items','type':['null',{items}]}},{{'name':'next','type':['null','Order']}}"),
        )
    };
    let price = |kind: &str| order(&format!("{{'name':'price','type':{kind}}}"));
    let (int, long) = (price("'int'"), price("'long'"));
    assert_eq!(reasons(&long, &int), [""; 0]);
    assert_eq!(
        reasons(&int, &long),
        ["Order.items.price: the writer may write long, which the reader cannot read as int"]
    );
    assert_eq!(
        reasons(&int, &order("")),
        ["Order.items.price: the writer lacks this field, and the reader has no default for it"]
    );
    let (few, more) =
        ("{'type':'enum','name':'E','symbols':['A']}", "{'type':'enum','name':'E','symbols':['A','B']}");
    assert!(reasons(&price(few), &price(more))[0].starts_with("Order.items.price: the writer may write B,"));
    assert_eq!(reasons(&few.replace('}', ",'default':'A'}"), more), [""; 0]);
}

#[test]
fn aliases_match_full_names_and_only_one_field() {
    let renamed =
        |alias: &str| format!("{{'type':'record','name':'a.New','aliases':['{alias}'],'fields':[]}}");
    assert!(reasons(&renamed("b.Old"), &record("b.Old", "")).is_empty());
    assert!(
        reasons(&renamed("Old"), &record("b.Old", ""))[0].contains("no alias for the writer's name, b.Old")
    );
    let both = record("R", "{'name':'a','type':'int'},{'name':'b','type':'int'}");
    assert_eq!(reasons(&record("R", "{'name':'a','type':'int','aliases':['b']}"), &both).len(), 1);
}

#[test]
fn records_are_decoded_to_what_encodes_them() {
    let fixed_decimal =
        "{'type':'fixed','name':'F','size':3,'logicalType':'decimal','precision':6,'scale':3}";
    let lookalike = format!("['int',{}]", record("R", "{'name':'int','type':'int'}"));
    let cases: [(&str, &str, &[u8]); _] = [
        ("'long'", "-9223372036854775808", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ("'int'", "64", b"\x80\x01"),
        ("'float'", "0.1", b"\xcd\xcc\xcc\x3d"),
        ("'string'", "'ö\\n'", b"\x06\xc3\xb6\n"),
        ("'bytes'", "'a\\u009B\\''", b"a\x9b\""),
        ("['null','bytes']", "'a'", b"\x02\x02a"),
        ("['null','boolean']", "null", b"\0"),
        ("['int','long']", "{'long':1}", b"\x02\x02"),
        ("['string','float']", "{'float':'Infinity'}", b"\x02\0\0\x80\x7f"),
        ("['float','string']", "'NaN'", b"\x02\x06NaN"),
        ("['string',{'type':'enum','name':'a.E','symbols':['A','B']}]", "{'a.E':'B'}", b"\x02\x02"),
        ("['int',{'type':'map','values':'int'}]", "{'a':1}", b"\x02\x02\x02a\x02\0"),
        ("['int',{'type':'map','values':'int'}]", "{'map':{'int':1}}", b"\x02\x02\x06int\x02\0"),
        (&lookalike, "{'R':{'int':1}}", b"\x02\x02"),
        ("{'type':'array','items':'null'}", "[null,null]", b"\x04\0"),
        (LIST, "{'next':{'next':null}}", b"\x02\0"),
        (&format!("[{DECIMAL}]"), "1.28", b"\0\x04\0\x80"),
        (&format!("[{DECIMAL}]"), "'\\u007F\\u0000\\u0000'", b"\0\x06\x7f\0\0"),
        (fixed_decimal, "-0.002", b"\xff\xff\xfe"),
    ];
    for (text, value, body) in cases {
        let schema = schema(text);
        assert_eq!(schema.decode(body), Ok(json(value)), "{text}");
        assert_eq!(schema.encode(&json(value), None).as_deref(), Ok(body), "{text}");
        assert_eq!(schema.validate(body), Ok(()), "{text}");
        assert!(text == "'bytes'" || schema.validate(&body[..body.len() - 1]).is_err(), "{text}");
    }
    assert_eq!(
        schema("{'type':'array','items':'int'}").decode(b"\x03\x04\x02\x04\x02\x06\0").unwrap(),
        "[1,2,3]"
    );
}

#[test]
fn wrapped_and_plain_json_are_the_same_record_and_defaults_fill_it() {
    let (cat, dog) =
        (record("Cat", "{'name':'lives','type':'int'}"), record("Dog", "{'name':'bark','type':'int'}"));
    let fields = format!(
        "{{'name':'id','type':['null','int','long']}},{{'name':'pet','type':[{cat},{dog}]}},{{'name':'fee','type':{DECIMAL}}},{{'name':'note','type':['null','string'],'default':'x'}}"
    );
    let schema = schema(&record("a.R", &fields));
    for value in [
        "{'fee':1e-1,'pet':{'bark':1},'id':4294967296}",
        "{'id':{'long':4294967296},'pet':{'a.Dog':{'bark':1}},'fee':'\\n','note':{'string':'x'}}",
        "{'id':4294967296,'pet':{'Dog':{'bark':1}},'fee':0.1000,'note':'x'}",
    ] {
        assert_eq!(
            schema.encode(&json(value), None).unwrap(),
            b"\x04\x80\x80\x80\x80\x20\x02\x02\x02\n\x02\x02x"
        );
    }
    for (value, reason) in [
        ("{'id':'7'}", "id: \"7\" does not suit the type [null, int, long]"),
        ("{'id':7}", "pet: it is missing, and has no default"),
        ("{'di':7}", "the schema has no field di"),
        ("{'id':7,'pet':{'lives':1.5}}", "pet.lives: 1.5 does not suit the type int"),
        ("{'id':7,'pet':{'bark':1.5}}", "pet.bark: 1.5 does not suit the type int"),
        ("{'id':7,'pet':{'bark':1},'fee':0.001}", "fee: 0.001 has more than 2 digits after the point"),
        ("{'id':7,'pet':{'bark':1},'fee':1e4}", "fee: 1e4 has more than 4 digits before the point"),
        ("{'id':7,'pet':{'bark':1},'fee':'1.50'}", "fee: write the decimal 1.50 without quotes"),
    ] {
        assert_eq!(schema.encode(&json(value), None), Err(Error::Invalid(reason.to_owned())));
    }
}

#[test]
fn bytes_that_are_no_record_are_refused_with_their_field() {
    let schema =
        schema(&record("R", "{'name':'tags','type':{'type':'array','items':['boolean','string','int']}}"));
    let cases: [(&[u8], &str); _] = [
        (b"\x04\0\x01\0\x02\0", "tags[1]: the byte 2 is no boolean"),
        (b"\x02\x06", "tags[0]: the union has no branch with the index 3"),
        (b"\x02\x02\x02\xff\0", "tags[0]: a string is not UTF-8"),
        (b"\x02\x02\x01", "tags[0]: -1 is no length"),
        (b"\x02\x04\x80\x80\x80\x80\x10\0", "tags[0]: 2147483648 is beyond the range of an int"),
        (b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01", "tags[0]: the bytes end too early"),
        (b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", "tags: a number has more than 64 bits"),
        (b"\x01\x06\0\x01\0", "tags: a block of items does not have the size that it states"),
        (b"\0\0\0", "2 bytes are left after its end"),
    ];
    for (body, reason) in cases {
        assert_eq!(schema.validate(body), Err(Error::Invalid(reason.to_owned())));
        assert_eq!(schema.decode(body), Err(Error::Invalid(reason.to_owned())));
    }
}

#[test]
fn the_deepest_that_is_allowed_fits_the_stack() {
    let (list, body) = (schema(LIST), [vec![2; DEPTH - 1], vec![0]].concat());
    assert_eq!(list.encode(&list.decode(&body).unwrap(), None).unwrap(), body);
    assert_limit(list.validate(&[&[2], &body[..]].concat()));
    let arrays = format!("{}'int'{}", "{'type':'array','items':".repeat(DEPTH), "}".repeat(DEPTH));
    assert_eq!(schema(&arrays).normalized_text(), json(&arrays));
    assert!(reasons(&arrays, &arrays).is_empty());
}

#[test]
fn small_inputs_cannot_cause_much_work() {
    assert_limit(
        schema("{'type':'array','items':'null'}").validate(b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0"),
    );
    let huge = "{'type':'fixed','name':'F','size':2000000000,'logicalType':'decimal','precision':1}";
    assert_limit(schema(huge).encode("1", None));
    let endless = schema(&record("R", "{'name':'r','type':'R','default':{}}"));
    assert_limit(endless.check_new());
    assert_limit(endless.validate(b""));
    assert_limit(endless.encode("{}", None));

    let (types, top) = chain(60, 2, "");
    let doubling = parse_with("'Top'", &[&types, &top]).unwrap();
    assert_limit(doubling.decode(b""));
    assert_eq!(doubling.incompatibilities(&doubling, Policy::Strict, &mut Steps::default()), Ok(Vec::new()));

    let (types, top) = chain(2000, 1, "");
    assert_limit(parse_with(&top, &[&types]));
    let long = parse_with("'Top'", &[&types, &top]).unwrap();
    assert_limit(long.formatted_text("resolved"));
    assert_limit(long.incompatibilities(&long, Policy::Strict, &mut Steps::default()));

    let long_name = "n".repeat(50_000);
    let aliases: Vec<_> = (0..1000).map(|n| format!("'A{n}'")).collect();
    let aliases = aliases.join(",");
    assert_limit(parse_with(
        &format!("{{'type':'fixed','name':'{long_name}.F','size':1,'aliases':[{aliases}]}}"),
        &[],
    ));
}

#[test]
fn defaults_cannot_multiply_without_end() {
    // Long names use up the steps sooner.
    let (types, top) = chain(60, 2, ",'default':{}");
    let long_names = |text: &str| text.replace("'name':'f", &format!("'name':'{}", "f".repeat(4000)));
    let doubling = parse_with("'Top'", &[&long_names(&types), &top]).unwrap();
    assert_limit(doubling.check_new());
    assert_limit(doubling.encode("{}", None));
}
