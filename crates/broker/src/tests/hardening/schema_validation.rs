//! Topics that validate records against schemas, on a broker without a registry listener: the schemas are written into `_schemas`.

use ottla_broker_clients::clock::now_ms;
use ottla_broker_records::limits::BATCH_SCHEMAS_MAX;
use ottla_protocol::generated::ErrorCode::{InvalidRecord, NotEnoughReplicas, OutOfOrderSequenceNumber};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::{Builder, Compression, RecordHeader};
use ottla_schema::wire::{Guid, SchemaId, VALUE_HEADER};
use ottla_storage::files::faulty::FaultyFiles;
use serde_json::json;

use crate::tests::hardening::support::{NONE, TestBroker, code};

const ORDER: &str =
    r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long"}]}"#;
const MESSAGES: &str = "syntax = \"proto3\";\npackage shop;\n\nmessage A {}\nmessage B {}\n";
const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");

async fn started(settings: &[(&str, &str)]) -> TestBroker {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, settings).await, NONE);
    assert_eq!(broker.create("_schemas", 1, &[("cleanup.policy", "compact")]).await, NONE);
    broker
}

/// The id is also the version.
async fn register(broker: &TestBroker, subject: &str, id: i32, schema: &str) {
    let kind = if schema == MESSAGES { "PROTOBUF" } else { "AVRO" };
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": id, "magic": 1});
    let value = json!({"subject": subject, "version": id, "id": id, "schemaType": kind, "schema": schema, "deleted": false});
    let mut builder = Builder::new(Compression::None);
    builder
        .append(now_ms(), Some(key.to_string().as_bytes()), Some(value.to_string().as_bytes()), &[])
        .unwrap();
    assert_eq!(broker.produce("_schemas", builder.finish().unwrap(), -1).await.0, NONE);
}

fn framed(id: i32, body: &[u8]) -> Vec<u8> {
    SchemaId::Id(id).frame(body)
}

fn batch(mut builder: Builder, values: &[Vec<u8>]) -> Vec<u8> {
    for value in values {
        builder.append(now_ms(), Some(b"plain"), Some(value), &[]).unwrap();
    }
    builder.finish().unwrap()
}

fn plain(values: &[Vec<u8>]) -> Vec<u8> {
    batch(Builder::new(Compression::None), values)
}

/// The index and reason of each refused record.
async fn refusals(broker: &TestBroker, batch: Vec<u8>) -> Vec<String> {
    let answer = broker.try_produce(("t", 0), batch, -1).await.unwrap();
    let reasons = answer.record_errors.iter();
    let reasons: Vec<_> = reasons
        .map(|it| format!("{}: {}", it.batch_index, it.batch_index_error_message.as_ref().unwrap()))
        .collect();
    assert_eq!(answer.error_code, if reasons.is_empty() { NONE } else { code(InvalidRecord) }, "{answer:?}");
    if let Some(first) = reasons.first() {
        let expected = match reasons.len() {
            1 => format!("record {}", first.replacen(": ", " of the batch is invalid: ", 1)),
            count => format!("{count} records are invalid, the first is {first}"),
        };
        assert!(answer.error_message.as_ref().unwrap().ends_with(&expected), "{answer:?}");
    }
    reasons
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_must_be_registered_under_the_topics_subject_whatever_the_codec() {
    let broker = started(&[VALUES]).await;
    register(&broker, "t-value", 1, ORDER).await;
    register(&broker, "other-value", 2, "\"string\"").await;
    let values = [framed(1, b"not decoded"), framed(2, b""), framed(3, b""), b"text".to_vec()];
    for compression in [Compression::None, Compression::Lz4, Compression::Zstd(3)] {
        assert_eq!(
            refusals(&broker, batch(Builder::new(compression), &values)).await,
            [
                "1: the value has the schema 2, which is not registered under the subject t-value",
                "2: the value names the schema 3, which the registry does not have",
                "3: the value names no schema: use a serializer that puts the schema's id into its first bytes, or into the header __value_schema_id",
            ]
        );
        assert_eq!(refusals(&broker, batch(Builder::new(compression), &values[..1])).await, [""; 0]);
    }
    assert_eq!(broker.bounds("t").await, (0, 3));
    assert_eq!(broker.shell.metrics.schema_invalid_records.get(), 9);

    let guid = SchemaId::Guid(Guid::of(ORDER, [], []));
    let mut builder = Builder::new(Compression::None);
    builder.append(now_ms(), Some(b"plain"), None, &[]).unwrap();
    builder.append(now_ms(), None, Some(&guid.frame(b"")), &[]).unwrap();
    for named in [guid.frame(b""), framed(1, b"")] {
        let header = RecordHeader { key: VALUE_HEADER.as_bytes(), value: Some(&named) };
        builder.append(now_ms(), None, Some(b"text"), &[header]).unwrap();
    }
    let accepted = builder.finish().unwrap();
    assert_eq!(refusals(&broker, accepted.clone()).await, [""; 0]);
    broker.configure("t", "confluent.key.schema.validation", "true").await;
    let refused = refusals(&broker, accepted).await;
    assert!(matches!(&refused[..], [one] if one.starts_with("0: the key names no schema")), "{refused:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_with_new_schemas_keep_their_places_among_a_producers_requests() {
    let broker = started(&[VALUES]).await;
    let numbered = |sequence, values: &[Vec<u8>]| {
        batch(Builder::new(Compression::None).producer(ProducerId(7), 0, sequence), values)
    };
    let ids = 1..=BATCH_SCHEMAS_MAX as i32 + 2;
    for id in ids.clone() {
        register(&broker, "t-value", id, &format!(r#"{{"type":"fixed","name":"F","size":{id}}}"#)).await;
    }
    let many: Vec<_> = ids.clone().map(|id| framed(id, b"")).collect();
    let count = *ids.end();
    // The first waits for the registry and for a turn, and the second would wait for nothing.
    let mut tombstone = Builder::new(Compression::None).producer(ProducerId(7), 0, count);
    tombstone.append(now_ms(), Some(b"k"), None, &[]).unwrap();
    let (first, second) =
        (broker.produce("t", numbered(0, &many), -1), broker.produce("t", tombstone.finish().unwrap(), -1));
    assert_eq!(tokio::join!(biased; first, second), ((NONE, 0), (NONE, count.into())));
    assert_eq!(broker.produce("t", numbered(0, &many), -1).await, (NONE, 0), "a duplicate");

    assert_eq!(broker.produce("t", numbered(count + 1, &[framed(99, b"")]), -1).await.0, code(InvalidRecord));
    assert_eq!(broker.produce("t", numbered(count + 2, &many), -1).await.0, code(OutOfOrderSequenceNumber));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subjects_follow_the_name_strategy_and_the_context() {
    let strategy = "confluent.value.subject.name.strategy";
    let broker =
        started(&[VALUES, (strategy, "io.confluent.kafka.serializers.subject.RecordNameStrategy")]).await;
    register(&broker, "shop.Order", 1, ORDER).await;
    register(&broker, "shop.A", 2, MESSAGES).await;
    register(&broker, ":.eu:t-shop.Order", 1, ORDER).await;
    let (order, a, b) = (framed(1, b"\x02"), framed(2, b"\0"), framed(2, b"\x02\x02"));
    assert_eq!(
        refusals(&broker, plain(&[order.clone(), a.clone(), b, a])).await,
        ["2: the value has the schema 2, which is not registered under the subject shop.B"]
    );
    broker.configure("t", strategy, "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy").await;
    let orders = plain(&[order]);
    assert_eq!(
        refusals(&broker, orders.clone()).await,
        ["0: the value has the schema 1, which is not registered under the subject t-shop.Order"]
    );
    broker.configure("t", "confluent.schema.validation.context.name", ".eu").await;
    assert_eq!(refusals(&broker, orders).await, [""; 0]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn decoded_records_must_fit_their_schemas() {
    let broker = started(&[("ottla.schema.validation", "records")]).await;
    register(&broker, "t-value", 1, ORDER).await;
    let values = [framed(1, b"\x02"), framed(1, b""), framed(1, b"\x02more")];
    let refused = refusals(&broker, plain(&values)).await;
    let heads: Vec<_> = refused.iter().filter_map(|text| Some(text.split_once(" 1: ")?.0)).collect();
    assert_eq!(heads, ["1: the value does not fit its schema", "2: the value does not fit its schema"]);
    assert_eq!(refusals(&broker, plain(&values[..1])).await, [""; 0]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_registry_is_unavailable_a_batch_is_to_be_sent_again_before_the_next() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[VALUES]).await, NONE);
    let named = [framed(1, b"")];
    assert_eq!(refusals(&broker, plain(&named)).await.len(), 1, "there is no registry yet");
    // No registry can use that.
    assert_eq!(broker.create("_schemas", 2, &[]).await, NONE);
    let numbered = |sequence| Builder::new(Compression::None).producer(ProducerId(7), 0, sequence);
    let (first, mut second) = (batch(numbered(0), &named), numbered(1));
    second.append(now_ms(), Some(b"k"), None, &[]).unwrap();
    let second = second.finish().unwrap();
    let answer = broker.try_produce(("t", 0), first.clone(), -1).await.unwrap();
    assert_eq!(answer.error_code, code(NotEnoughReplicas));
    assert!(answer.error_message.unwrap().contains("the registry is unavailable"));
    assert_ne!(broker.produce("t", second.clone(), -1).await.0, NONE);

    assert_eq!(broker.delete("_schemas").await, NONE);
    assert_eq!(broker.create("_schemas", 1, &[]).await, NONE);
    register(&broker, "t-value", 1, ORDER).await;
    assert_eq!(broker.produce("t", first, -1).await, (NONE, 0));
    assert_eq!(broker.produce("t", second, -1).await, (NONE, 1));
    broker.stop().await;
}
