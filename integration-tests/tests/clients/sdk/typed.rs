//! Typed records in both directions with Confluent's serializers for Python. Each side registers schemas of its own.

use std::ffi::CString;
use std::fmt::Debug;

use ottla_client_sdk::typed::{Decoder, Encoder, Schema, SchemaRegistry};
use ottla_client_sdk::{Client, NewTopic, Position, Record};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::sdk::{client, run, take};
use ottla_integration_tests::{Broker, clients};
use serde::{Deserialize, Serialize};
use serde_json::json;

const AVRO_STATE: &str = r#"{"type": "enum", "name": "shop.State", "symbols": ["Open", "Paid"]}"#;
const AVRO: &str = r#"{"type": "record", "name": "shop.Order", "fields": [
    {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}},
    {"name": "state", "type": ["null", "shop.State"]}]}"#;
const PROTO_MONEY: &str = "syntax = 'proto3'; package shop; message Money { int64 cents = 1; }";
const PROTO: &str = "syntax = 'proto3'; package shop; import 'shop/money.proto'; import 'google/protobuf/wrappers.proto';
    message First {} message Order { message Item { Money price = 1; google.protobuf.StringValue note = 2; } }";
const JSON: &str = r#"{"type": "object", "properties": {"id": {"$ref": "id.json"}}}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: String,
    at: i64,
    /// The one type of the standard library that serde takes for bytes.
    price: CString,
    state: Option<State>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Open,
    Paid,
}

#[derive(PartialEq, prost::Message)]
struct Money {
    #[prost(int64, tag = "1")]
    cents: i64,
}

#[derive(PartialEq, prost::Message)]
struct Item {
    #[prost(message, optional, tag = "1")]
    price: Option<Money>,
    #[prost(message, optional, tag = "2")]
    note: Option<String>,
}

/// Writes `value` for Python, and returns the check of the two records that Python writes: with the id first, and with a GUID in headers.
async fn exchange<T: Debug + PartialEq>(
    client: &Client,
    case: &str,
    encoder: Encoder<T>,
    decoder: Decoder<T>,
    value: T,
) -> impl AsyncFnOnce() {
    let (ours, theirs) = (format!("rust-{case}"), format!("python-{case}"));
    for topic in [&ours, &theirs] {
        client.admin().create_topic(&NewTopic::new(topic).partitions(1)).await.expect("created");
    }
    let key = encoder.encode_key(&ours, &value).await.expect(case);
    let bytes = encoder.encode_value(&ours, &value).await.expect(case);
    let producer = client.producer().start().await.expect("a producer");
    producer.send(Record::to(&ours).key(&key).value(&bytes)).await.expect("queued").await.expect("written");
    async move || {
        let mut consumer = client.consumer().start().expect("a consumer");
        consumer.assign_topic(&theirs, Position::Beginning).await.expect("the topic");
        for (record, headers) in take(&mut consumer, 2).await.iter().zip([0, 2]) {
            assert_eq!(record.headers().len(), headers);
            assert_eq!(decoder.decode_key(record).await.expect(case).as_ref(), Some(&value));
            assert_eq!(decoder.decode_value(record).await.expect(case).as_ref(), Some(&value));
        }
    }
}

#[test]
fn confluents_serializers_read_and_write_every_format() {
    let listener = format!("127.0.0.1:{}", free_port());
    let (broker, url) =
        (Broker::start_with(&[("ottla.registry.listener", &listener)]), format!("http://{listener}"));
    run(async {
        let (client, registry) =
            (&client(&broker.bootstrap()).await, &SchemaRegistry::options(&url).build().unwrap());

        let schema = Schema::new(AVRO).import("shop.State", AVRO_STATE);
        let id = "00000000-0000-0000-0000-000000000007".to_owned();
        let order = Order { id, at: 86_400_000, price: c"\x04\xe2".into(), state: Some(State::Paid) };
        let (encoder, decoder) = (Encoder::avro(registry, schema.clone()), Decoder::avro(registry, schema));
        let avro = exchange(client, "avro", encoder, decoder, order).await;

        let (encoder, decoder) =
            (Encoder::avro(registry, r#""bytes""#), Decoder::avro(registry, r#""bytes""#));
        let bytes = exchange(client, "bytes", encoder, decoder, CString::new([b'x'; 100]).unwrap()).await;

        let (schema, name) = (Schema::new(PROTO).import("shop/money.proto", PROTO_MONEY), "shop.Order.Item");
        let item = Item { price: Some(Money { cents: 1250 }), note: Some("tea".to_owned()) };
        let (encoder, decoder) =
            (Encoder::protobuf(registry, schema, name), Decoder::protobuf(registry, name));
        let nested = exchange(client, "nested", encoder, decoder, item).await;

        let (encoder, decoder) =
            (Encoder::protobuf(registry, PROTO_MONEY, "Money"), Decoder::protobuf(registry, "Money"));
        let first = exchange(client, "first", encoder, decoder, Money { cents: 5 }).await;

        let encoder =
            Encoder::json_schema(registry, Schema::new(JSON).import("id.json", r#"{"type": "integer"}"#));
        let json = exchange(client, "json", encoder, Decoder::json_schema(registry), json!({"id": 7})).await;

        clients::python("typed.py", &[&broker.bootstrap(), &url]);
        tokio::join!(avro(), bytes(), nested(), first(), json());
    });
}
