//! Traces that pass from the client crate's producers to its consumers.

use std::sync::mpsc;

use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanKind, Status, TracerProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use ottla_client_sdk::{ConfigChange, ConsumerRecord, NewTopic, Record, Resource};
use ottla_integration_tests::Broker;
use ottla_integration_tests::sdk::{client, run};
use tracing::Instrument as _;
use tracing_subscriber::layer::SubscriberExt as _;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const ORIGIN: &str = "b7ad6b7169203331";

#[derive(Debug)]
struct Exporter(mpsc::Sender<SpanData>);

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        batch.into_iter().for_each(|span| self.0.send(span).expect("the test listens"));
        Ok(())
    }
}

fn headers(record: &ConsumerRecord) -> Vec<String> {
    let text = String::from_utf8_lossy;
    record
        .headers()
        .map(|(name, value)| format!("{}: {}", text(name), text(value.unwrap_or_default())))
        .collect()
}

#[test]
fn a_trace_passes_through_records_if_the_producer_opts_in() {
    let broker = Broker::start_default();
    let (exporter, ended) = mpsc::channel();
    let provider = SdkTracerProvider::builder().with_simple_exporter(Exporter(exporter)).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    // With only one subscriber, tracing lets the thread that reaches a span first, maybe another test's, disable it for all.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    run(async {
        let client = client(&broker.bootstrap()).await;
        client.admin().create_topic(&NewTopic::new("t").partitions(1)).await.unwrap();
        let earliest = ConfigChange::Set("share.auto.offset.reset".to_owned(), "earliest".to_owned());
        client.admin().alter_configs(&Resource::Group("t".to_owned()), &[earliest]).await.unwrap();
        let mut member = client.consumer().share_group("t").subscribe(["t"]).start().unwrap();
        let producer = client.producer().trace_context(true).start().await.unwrap();
        let naming =
            |span: &str| [format!("traceparent: 00-{TRACE}-{span}-01"), "tracestate: a=b".to_owned()];

        let parent = format!("00-{TRACE}-{ORIGIN}-01");
        let own =
            Record::to("t").header("traceparent", Some(parent.as_bytes())).header("tracestate", Some(b"a=b"));
        producer.send(own).await.unwrap().await.unwrap();
        let first = member.recv().await.unwrap();
        assert_eq!(headers(&first), naming(ORIGIN));
        assert_eq!(ended.try_recv().unwrap().links[0].span_context.span_id().to_string(), ORIGIN);

        producer.send(Record::to("t")).instrument(first.span()).await.unwrap().await.unwrap();
        let (send, process) = (ended.try_recv().unwrap(), ended.try_recv().unwrap());
        assert_eq!((&*send.name, send.span_kind), ("send t", SpanKind::Producer));
        assert_eq!((&*process.name, process.span_kind), ("process t", SpanKind::Consumer));
        assert_eq!(process.parent_span_id.to_string(), ORIGIN);
        assert_eq!(send.parent_span_id, process.span_context.span_id());
        assert!(send.attributes.contains(&KeyValue::new("messaging.destination.partition.id", "0")));
        assert!(process.attributes.contains(&KeyValue::new("messaging.kafka.offset", 0)));
        assert!(process.attributes.contains(&KeyValue::new("messaging.consumer.group.name", "t")));
        let second = member.recv().await.unwrap();
        assert_eq!(headers(&second), naming(&send.span_context.span_id().to_string()));

        let refused = producer.send(Record::to("t").partition(9)).await.unwrap_err();
        assert_eq!(ended.try_recv().unwrap().status, Status::error(refused.to_string()));

        let plain = client.producer().start().await.unwrap();
        plain.send(Record::to("t")).instrument(second.span()).await.unwrap().await.unwrap();
        assert_eq!(member.recv().await.unwrap().headers().len(), 0);
    });
}
