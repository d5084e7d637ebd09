//! Sends a record within a span, which its headers name.

use tracing::Instrument as _;
use tracing::field::{Empty, display};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use super::{Delivery, Producer};
use crate::error::Error;
use crate::record::Record;
use crate::trace_context::{self, TRACEPARENT, TRACESTATE};

pub(super) async fn send(producer: &Producer, record: Record<'_>) -> Result<Delivery, Error> {
    let span = tracing::info_span!(
        "send",
        otel.name = format!("send {}", record.topic),
        otel.kind = "producer",
        otel.status_description = Empty,
        messaging.system = "kafka",
        messaging.operation.name = "send",
        "messaging.operation.type" = "send",
        messaging.destination.name = record.topic,
        messaging.destination.partition.id = Empty,
    );
    if let Some(own) = trace_context::read(record.headers.iter().map(|header| (header.key, header.value))) {
        span.add_link(own);
    }
    let has_own = record.headers.iter().any(|header| header.key == TRACEPARENT);
    let headers = if has_own { None } else { trace_context::headers_of(&span) };
    // Rebound, so that it may borrow from `headers`.
    let mut traced = record;
    if let Some((parent, state)) = &headers {
        // Without its `traceparent`, it would be taken for the state of this trace.
        traced.headers.retain(|header| header.key != TRACESTATE);
        traced = traced.header(TRACEPARENT, Some(parent.as_bytes()));
        if !state.is_empty() {
            traced = traced.header(TRACESTATE, Some(state.as_bytes()));
        }
    }
    let sent = producer.send_untraced(traced).instrument(span.clone()).await;
    match &sent {
        Ok(delivery) => {
            span.record("messaging.destination.partition.id", display(delivery.completion.partition))
        }
        Err(error) => span.record("otel.status_description", display(error)),
    };
    sent
}
