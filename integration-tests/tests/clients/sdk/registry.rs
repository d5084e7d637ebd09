//! Typed records, with the registry in a broker. `typed.rs` exchanges them with Confluent's serializers.

use ottla_client_sdk::typed::{
    DecodeError, Decoder, Encoder, Json, RegistryOptions, Schema, SchemaRegistry, SubjectName,
};
use ottla_client_sdk::{Client, ConsumerRecord, NewTopic, Position, Record};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::sdk::{client, run, take};
use ottla_integration_tests::unauthenticated::Tls;
use ottla_integration_tests::{Broker, http};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const OLD: &str = r#"{"type": "record", "name": "shop.Order", "fields": [{"name": "id", "type": "int"}]}"#;
const NEW: &str = r#"{"type": "record", "name": "shop.Order", "fields": [
    {"name": "note", "type": "string", "default": "none"},
    {"name": "number", "aliases": ["id"], "type": "long", "default": 0}]}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: i32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Order")]
struct NewOrder {
    note: String,
    number: i64,
}

const ORDER: Order = Order { id: 7 };

/// The test also gets the registry's port.
fn with_registry(test: impl AsyncFnOnce(&Client, &SchemaRegistry, u16)) {
    let port = free_port();
    let broker = Broker::start_with(&[("ottla.registry.listener", &format!("127.0.0.1:{port}"))]);
    run(async {
        let client = client(&broker.bootstrap()).await;
        test(&client, &SchemaRegistry::of(&client), port).await;
    });
}

/// Records of the new topic `t` with these values, and then a tombstone.
async fn stored(client: &Client, values: &[Vec<u8>]) -> Vec<ConsumerRecord> {
    client.admin().create_topic(&NewTopic::new("t").partitions(1)).await.expect("created");
    let producer = client.producer().start().await.expect("a producer");
    for record in values.iter().map(|value| Record::to("t").value(value)).chain([Record::to("t").key("1")]) {
        let _delivery = producer.send(record).await.expect("queued");
    }
    producer.close().await.expect("written");
    let mut consumer = client.consumer().start().expect("a consumer");
    consumer.assign_topic("t", Position::Beginning).await.expect("the topic");
    take(&mut consumer, values.len() + 1).await
}

/// In a task, which needs a future that is `Send`.
async fn encoded<T: Send + Sync + 'static>(encoder: &Encoder<T>, value: T) -> Vec<u8> {
    let encoder = encoder.clone();
    tokio::spawn(async move { encoder.encode_value("t", &value).await })
        .await
        .expect("no panic")
        .expect("encoded")
}

async fn decoded<T: Send + 'static>(
    decoder: &Decoder<T>,
    record: &ConsumerRecord,
) -> Result<Option<T>, DecodeError> {
    let (decoder, record) = (decoder.clone(), record.clone());
    tokio::spawn(async move { decoder.decode_value(&record).await }).await.expect("no panic")
}

#[test]
fn plain_json_needs_no_registry() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let records = stored(&client, &[Json::encode(&ORDER).unwrap(), b"{}".to_vec()]).await;
        assert_eq!(Json::decode_value(&records[0]).unwrap(), Some(ORDER));
        let error = Json::decode_value::<Order>(&records[1]).unwrap_err();
        assert!(
            error.to_string().starts_with("cannot decode the value at offset 1 of t-0: missing field `id`")
        );
        assert_eq!(Json::decode_value::<Order>(&records[2]).unwrap(), None);
        assert_eq!(Json::decode_key(&records[2]).unwrap(), Some(1));
        let absent = Encoder::avro(&SchemaRegistry::of(&client), OLD).encode_key("t", &ORDER).await;
        assert!(absent.unwrap_err().to_string().contains("runs no schema registry"));
    });
}

#[test]
fn options_choose_the_subject_and_the_version_and_readers_resolve_it() {
    with_registry(async |client, registry, port| {
        let old = Encoder::avro(registry, OLD);
        let unregistered = old.clone().auto_register(false).encode_value("t", &ORDER).await.unwrap_err();
        assert!(unregistered.to_string().contains("subject t-value") && !unregistered.is_bad_record());
        let first = encoded(&old, ORDER).await;
        assert_eq!(encoded(&old.clone().auto_register(false), ORDER).await, first);
        for name in [SubjectName::Record, SubjectName::TopicRecord, SubjectName::Fixed("a/b".to_owned())] {
            encoded(&old.clone().subject(name), ORDER).await;
        }
        old.encode_key("t", &ORDER).await.unwrap();
        assert_eq!(
            http::get(port, "/subjects").unwrap().1,
            r#"["a/b","shop.Order","t-key","t-shop.Order","t-value"]"#
        );

        let new = || NewOrder { note: "none".to_owned(), number: 7 };
        let second = encoded(&Encoder::avro(registry, NEW), new()).await;
        assert_eq!(encoded(&old.use_latest_version(true), ORDER).await, second);
        for uses_latest in [false, true] {
            let other = Encoder::avro(registry, r#""int""#).use_latest_version(uses_latest);
            let error = other.encode_value("t", &1).await.unwrap_err();
            assert!(!error.is_bad_record() && !error.is_retriable(), "{error}");
        }

        let (records, decoder) = (stored(client, &[first, second]).await, Decoder::avro(registry, NEW));
        for (record, expected) in records.iter().zip([Some(new()), Some(new()), None]) {
            assert_eq!(decoded(&decoder, record).await.unwrap(), expected);
        }
        let optional = Schema::new(r#"["null", "shop.Order"]"#).reference("shop.Order", "t-value", 1);
        assert_eq!(
            decoded(&Decoder::avro(registry, optional), &records[0]).await.unwrap(),
            Some(Some(ORDER))
        );
    });
}

#[test]
fn a_bad_record_is_an_error_of_that_record_in_every_format() {
    const NODE: &str = r#"{"type": "record", "name": "N", "fields": [{"name": "n", "type": {"type": "array", "items": "N"}}]}"#;
    const PROTO: &str = "syntax = 'proto3'; message A { string s = 1; } message B { string s = 1; }";
    #[derive(Serialize, Deserialize)]
    struct N {
        n: Vec<N>,
    }
    with_registry(async |client, registry, _| {
        let proto = |message| Encoder::protobuf(registry, PROTO, message).subject(SubjectName::Record);
        let json =
            Encoder::json_schema(registry, r#"{"title": "J", "type": "array"}"#).subject(SubjectName::Record);
        assert!(json.encode_value("t", &json!(1)).await.unwrap_err().is_bad_record());
        let good = [
            encoded(&Encoder::avro(registry, NODE), N { n: Vec::new() }).await,
            encoded(&proto("B"), "b".to_owned()).await,
            encoded(&json, json!([1])).await,
        ];
        let mut values = vec![Vec::new(), b"text".to_vec(), vec![0, 0, 0, 9, 9, 0], vec![1; 20]];
        values.push(encoded(&proto("A"), "a".to_owned()).await);
        for value in &good {
            let (cut, huge) = (&value[5..value.len() - 1], b"\xfe\xff\xff\xff\xff\xff\x7f");
            values
                .extend([cut, huge, &[2; 20_000], &[b'['; 20_000]].map(|body| [&value[..5], body].concat()));
        }
        let first_good = values.len();
        values.extend(good);
        let (avro, proto) = (Decoder::<N>::avro(registry, NODE), Decoder::<String>::protobuf(registry, "B"));
        let json = Decoder::<Value>::json_schema(registry);
        for (index, record) in stored(client, &values).await[..values.len()].iter().enumerate() {
            let errors = [
                decoded(&avro, record).await.err(),
                decoded(&proto, record).await.err(),
                decoded(&json, record).await.err(),
            ];
            for (format, error) in errors.iter().enumerate() {
                let found = error.as_ref().map(|error| (error.is_bad_record(), error.offset()));
                assert_eq!(
                    found,
                    (index != first_good + format).then_some((true, index as i64)),
                    "{error:?}"
                );
            }
        }
    });
}

#[test]
fn a_registry_that_is_down_or_misnamed_makes_no_record_bad() {
    with_registry(async |client, registry, port| {
        let records =
            stored(client, &[encoded(&Encoder::avro(registry, OLD), ORDER).await, vec![1; 20]]).await;
        let at = |urls: &str| Decoder::<Order>::avro(&SchemaRegistry::options(urls).build().unwrap(), OLD);
        let (up, down) =
            (format!("http://127.0.0.1:{port}"), format!("http://me:hush@127.0.0.1:{}", free_port()));
        let error = decoded(&at(&down), &records[0]).await.unwrap_err();
        assert!(error.is_retriable() && !error.is_bad_record(), "{error}");
        assert!(!format!("{error:?} {:?}", SchemaRegistry::options(&down).token("hush")).contains("hush"));
        for record in &records[..2] {
            let error = decoded(&at(&format!("{up}/wrong")), record).await.unwrap_err();
            assert!(!error.is_retriable() && !error.is_bad_record(), "{error}");
        }
        assert_eq!(decoded(&at(&format!("{down}, {up}")), &records[0]).await.unwrap(), Some(ORDER));
    });
}

#[test]
fn a_registry_is_reached_with_tls_and_a_password() {
    let (tls, port) = (Tls::issue(), free_port());
    let _broker =
        tls.options(free_port()).set("ottla.registry.listener", format!("127.0.0.1:{port}")).start();
    let encode = |options: RegistryOptions| {
        run(Encoder::avro(&options.build().unwrap(), OLD).encode_value("t", &ORDER))
    };
    let untrusting = SchemaRegistry::options(&format!("https://localhost:{port}")).password("alice", "x");
    let trusting = untrusting.clone().authorities(tls.store());
    assert_eq!(encode(trusting.clone()).unwrap(), [0, 0, 0, 0, 1, 14]);
    assert!(encode(untrusting).unwrap_err().to_string().contains("certificate"));
    let error = encode(trusting.password("alice", "wrong")).unwrap_err();
    assert!(error.to_string().contains("login") && !error.is_retriable(), "{error}");
}
