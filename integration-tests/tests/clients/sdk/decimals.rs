//! Avro decimals as `rust_decimal`'s type, compared with fastavro and with `ottla consume`.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_client_sdk::typed::{Decoder, Encoder, SchemaRegistry};
use ottla_client_sdk::{Client, ConsumerRecord, NewTopic, Position, Record};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::sdk::{client, run, take};
use ottla_integration_tests::{Broker, cli, clients};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const INVOICE: &str = r#"{"type": "record", "name": "shop.Invoice", "fields": [
    {"name": "total", "type": MONEY},
    {"name": "rate", "type": {"type": "fixed", "name": "Rate", "size": 5, "logicalType": "decimal", "precision": 9, "scale": 6}},
    {"name": "discount", "type": ["null", MONEY], "default": null},
    {"name": "tax", "type": ["Rate", "null"]},
    {"name": "lines", "type": {"type": "array", "items": {"type": "record", "name": "Line", "fields": [
        {"name": "price", "type": MONEY}, {"name": "note", "type": "string"}]}}},
    {"name": "fees", "type": {"type": "map", "values": {"type": "array", "items": ["null", MONEY]}}},
    {"name": "choices", "type": {"type": "array", "items": ["string", MONEY, "Rate"]}},
    {"name": "wide", "type": {"type": "fixed", "name": "Wide", "size": 16, "logicalType": "decimal", "precision": 38, "scale": 18}}]}"#;

/// Its fields are in another order than the schema's.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Invoice {
    rate: Decimal,
    total: Decimal,
    #[serde(skip_serializing_if = "Option::is_none")]
    discount: Option<Decimal>,
    tax: Option<Decimal>,
    lines: Vec<Line>,
    fees: BTreeMap<String, Vec<Option<Decimal>>>,
    choices: Vec<Choice>,
    wide: Decimal,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Line {
    price: Decimal,
    note: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Choice {
    Text(String),
    Money(Decimal),
    Rate(Decimal),
}

fn number(text: &str) -> Decimal {
    Decimal::from_str_exact(text).expect(text)
}

fn decimal(precision: u32, scale: u32) -> String {
    format!(r#"{{"type": "bytes", "logicalType": "decimal", "precision": {precision}, "scale": {scale}}}"#)
}

struct Trial {
    client: Client,
    registry: SchemaRegistry,
    topics: AtomicU32,
    broker: Broker,
}

impl Trial {
    fn run(test: impl AsyncFnOnce(&Trial)) {
        let broker =
            Broker::start_with(&[("ottla.registry.listener", &format!("127.0.0.1:{}", free_port()))]);
        run(async {
            let client = client(&broker.bootstrap()).await;
            test(&Trial { registry: SchemaRegistry::of(&client), client, topics: 0.into(), broker }).await;
        });
    }

    /// Sends a value to a new topic, and returns its record.
    async fn write<T: Serialize + 'static>(&self, schema: &str, value: T) -> Result<ConsumerRecord, String> {
        let topic = format!("t{}", self.topics.fetch_add(1, Ordering::Relaxed));
        let bytes = Encoder::avro(&self.registry, schema).encode_value(&topic, &value).await;
        let bytes = bytes
            .inspect_err(|error| assert!(error.is_bad_record(), "{error}"))
            .map_err(|error| error.to_string())?;
        self.client.admin().create_topic(&NewTopic::new(&topic).partitions(1)).await.expect("created");
        let producer = self.client.producer().start().await.expect("a producer");
        producer.send(Record::to(&topic).value(&bytes)).await.expect("queued").await.expect("written");
        let mut consumer = self.client.consumer().start().expect("a consumer");
        consumer.assign_topic(&topic, Position::Beginning).await.expect("the topic");
        Ok(take(&mut consumer, 1).await.remove(0))
    }

    async fn read<T: DeserializeOwned + 'static>(
        &self,
        schema: &str,
        record: &ConsumerRecord,
    ) -> Result<T, String> {
        let value = Decoder::avro(&self.registry, schema).decode_value(record).await;
        let value = value.inspect_err(|error| assert!(error.is_bad_record(), "{error}"));
        Ok(value.map_err(|error| error.to_string())?.expect("it has a value"))
    }

    /// The number that a reader gets as a `Decimal`, or the first error.
    async fn pass<T: Serialize + 'static>(
        &self,
        writer: &str,
        value: T,
        reader: &str,
    ) -> Result<String, String> {
        Ok(self.read::<Decimal>(reader, &self.write(writer, value).await?).await?.to_string())
    }
}

#[test]
fn decimals_at_any_depth_have_the_bytes_of_fastavro() {
    let line = |price, note: &str| Line { price: number(price), note: note.to_owned() };
    let invoice = || Invoice {
        total: number("-1234567.89"),
        rate: number("-0.000001"),
        discount: None,
        tax: Some(number("0.19")),
        lines: vec![line("0", "12.50"), line("1.280", "tea"), line("-99999999.99", "")],
        fees: [("bank".to_owned(), vec![Some(number("0.5")), None]), ("card".to_owned(), vec![])].into(),
        choices: vec![
            Choice::Text("7".to_owned()),
            Choice::Money(number("-7.25")),
            Choice::Rate(number("7.000001")),
        ],
        wide: number("123456789012345678.5"),
    };
    let schema = INVOICE.replace("MONEY", &decimal(10, 2));
    Trial::run(async |trial| {
        let record = trial.write(&schema, invoice()).await.expect("it fits");
        let hex: String =
            record.value().expect("a value")[5..].iter().map(|byte| format!("{byte:02x}")).collect();
        clients::python("decimals.py", &[&schema, &hex]);
        assert_eq!(trial.read(&schema, &record).await, Ok(invoice()));
        assert_eq!(trial.read(&INVOICE.replace("MONEY", &decimal(12, 4)), &record).await, Ok(invoice()));
        let shown = cli::said(&trial.broker.bootstrap(), &["consume", record.topic(), "--decode"]);
        let expected = concat!(
            r#"{"total":-1234567.89,"rate":-0.000001,"discount":null,"tax":0.190000,"#,
            r#""lines":[{"price":0.00,"note":"12.50"},{"price":1.28,"note":"tea"},{"price":-99999999.99,"note":""}],"#,
            r#""fees":{"bank":[0.50,null],"card":[]},"choices":[{"string":"7"},{"bytes":-7.25},{"shop.Rate":7.000001}],"#,
            r#""wide":123456789012345678.500000000000000000}"#,
        );
        assert_eq!(shown.trim_end(), expected);
    });
}

#[test]
fn decimals_are_exact_or_refused() {
    let (money, wide, fine) = (&decimal(4, 2), &decimal(38, 18), &decimal(60, 30));
    let largest = &Decimal::MAX.to_string();
    let too_long = "expected a Decimal";
    Trial::run(async |trial| {
        for (writer, value, reader, expected) in [
            (money, "-1.5", money, Ok("-1.50")),
            (money, "-1.28", money, Ok("-1.28")),
            (money, "5E+1", money, Ok("50.00")),
            (money, "1.005", money, Err("more than 2 digits after the point")),
            (money, "100", money, Err("more than 2 digits before the point")),
            (money, "12,50", money, Err("not a decimal number")),
            (wide, "1.25", money, Ok("1.25")),
            (wide, "1.255", money, Err("more than 2 digits after the point")),
            (wide, "125", money, Err("more than 2 digits before the point")),
            (fine, "0", fine, Ok("0.0000000000000000000000000000")),
            (fine, largest, fine, Ok(largest)),
            (fine, "-7.9228162514264337593543950335", fine, Ok("-7.9228162514264337593543950335")),
            // `Decimal` would round each of these if it were given as plain text.
            (fine, "7.9228162514264337593543950336", fine, Err(too_long)),
            (fine, "-1e-30", fine, Err(too_long)),
            (wide, "12345678901234567890.123456789012345678", wide, Err(too_long)),
        ] {
            let outcome = trial.pass(writer, value.to_owned(), reader).await;
            match expected {
                Ok(number) => assert_eq!(outcome.as_deref(), Ok(number)),
                Err(reason) => {
                    assert!(outcome.as_ref().is_err_and(|it| it.contains(reason)), "{value}: {outcome:?}")
                }
            }
        }
        // A type without a limit gets the same number.
        let record = trial.write(fine, "-1e-30").await.expect("it fits");
        assert_eq!(trial.read(fine, &record).await, Ok(format!("-1{}e-59", "0".repeat(29))));

        trial.pass(money, 1.5, money).await.expect_err("a float is not exact");
        trial.pass(money, 150_i64, money).await.expect_err("an integer could be scaled or not");
        let error =
            trial.pass(money, CString::from(c"\x7f\x7f"), money).await.expect_err("327.67 has five digits");
        assert!(error.contains("at most 4 digits"), "{error}");
    });
}

/// serde passes these on in other ways than plain structs.
#[test]
fn decimals_work_in_flattened_structs_tuples_and_bare_unions() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        line: Line,
    }
    let money = decimal(4, 2);
    let schema = &format!(
        r#"{{"type": "record", "name": "Line", "fields": [{{"name": "note", "type": "string"}}, {{"name": "price", "type": {money}}}]}}"#
    );
    Trial::run(async |trial| {
        let flat = || Flat { line: Line { price: number("-3.5"), note: "1".to_owned() } };
        let record = trial.write(schema, flat()).await.expect("it fits");
        assert_eq!(trial.read(schema, &record).await, Ok(flat()));
        let tuple = trial.write(schema, ("1", number("-3.5"))).await.expect("it fits");
        assert_eq!(tuple.value().map(|bytes| &bytes[5..]), record.value().map(|bytes| &bytes[5..]));
        let union = &format!(r#"["null", "long", {money}]"#);
        assert_eq!(trial.pass(union, number("2"), union).await.as_deref(), Ok("2.00"));
    });
}

#[test]
fn a_flattened_string_gets_the_number_even_if_its_bytes_are_valid_text() {
    #[derive(Debug, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        fields: BTreeMap<String, T>,
    }
    let fixed =
        r#"{"type": "fixed", "name": "F", "size": 2, "logicalType": "decimal", "precision": 4, "scale": 2}"#;
    Trial::run(async |trial| {
        for kind in [&decimal(4, 2), fixed] {
            let schema = &format!(
                r#"{{"type": "record", "name": "R", "fields": [{{"name": "amount", "type": {kind}}}]}}"#
            );
            // 8,241 is 0x2031.
            let record =
                trial.write(schema, BTreeMap::from([("amount", number("82.41"))])).await.expect("it fits");
            assert_eq!(trial.read::<Flat<String>>(schema, &record).await.unwrap().fields["amount"], "82.41");
            assert_eq!(
                trial.read::<Flat<CString>>(schema, &record).await.unwrap().fields["amount"].as_bytes(),
                b" 1"
            );
        }
    });
}
