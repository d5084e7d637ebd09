//! A record returned by a consumer.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::records::TimestampType;
use ottla_protocol::wire::Str;

use super::decode::copy;

/// Position of a key, value or header in the bytes of its batch; `None` for null.
pub(super) type ByteRange = Option<(u32, u32)>;

/// What all records of a batch have in common.
#[derive(Debug)]
pub(super) struct BatchContext {
    pub topic: Str,
    pub partition: i32,
    pub leader_epoch: i32,
    pub timestamp_type: TimestampType,
    pub transaction_producer_id: Option<i64>,
    /// Keys, values and headers, decompressed.
    pub bytes: Bytes,
}

/// A record returned by a consumer. Clones are cheap, since they share the memory of the record's batch, or of the
/// whole fetch if that batch was not compressed. To keep records for long without that memory, use
/// [`detached`](ConsumerRecord::detached).
#[derive(Clone, Debug)]
pub struct ConsumerRecord {
    pub(super) context: Arc<BatchContext>,
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) key: ByteRange,
    pub(super) value: ByteRange,
    pub(super) headers: Option<Arc<[(ByteRange, ByteRange)]>>,
}

impl ConsumerRecord {
    /// The topic's name.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.context.topic
    }

    /// The topic's name as a reference-counted string, for example for maps.
    #[must_use]
    pub fn topic_name(&self) -> &Str {
        &self.context.topic
    }

    /// The partition's index.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.context.partition
    }

    /// The record's offset.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// The leader epoch in which the record was written; -1 if unknown.
    #[must_use]
    pub fn leader_epoch(&self) -> i32 {
        self.context.leader_epoch
    }

    /// The timestamp in milliseconds since 1970; -1 if there is none.
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        self.timestamp_ms
    }

    /// Whether the producer or the broker set the timestamp.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        self.context.timestamp_type
    }

    /// The id of the producer in whose transaction the record was written; `None` outside of transactions.
    #[must_use]
    pub fn transaction_producer_id(&self) -> Option<i64> {
        self.context.transaction_producer_id
    }

    /// The key, if there is one.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        self.slice(self.key)
    }

    /// The value. On a compacted topic, a record without one is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<&[u8]> {
        self.slice(self.value)
    }

    /// The key as a buffer that is not copied. It keeps the same memory in use as the record.
    #[must_use]
    pub fn key_bytes(&self) -> Option<Bytes> {
        self.key.map(|(from, to)| self.context.bytes.slice(from as usize..to as usize))
    }

    /// The value as a buffer that is not copied. It keeps the same memory in use as the record.
    #[must_use]
    pub fn value_bytes(&self) -> Option<Bytes> {
        self.value.map(|(from, to)| self.context.bytes.slice(from as usize..to as usize))
    }

    /// Names (UTF-8 by convention) and values of the headers, in order. A name may occur more than once.
    pub fn headers(&self) -> impl ExactSizeIterator<Item = (&[u8], Option<&[u8]>)> {
        let headers = self.headers.as_deref().unwrap_or_default();
        headers.iter().map(|(name, value)| (self.slice(*name).unwrap_or_default(), self.slice(*value)))
    }

    /// A new span in which to process the record. It has the level `INFO` and OpenTelemetry's attributes for messaging,
    /// without key and value. With the feature `opentelemetry` it continues the trace that the W3C headers
    /// `traceparent` and `tracestate` name. If they are missing or malformed, its parent is the current span.
    ///
    /// ```no_run
    /// # async fn example(record: ottla_client_sdk::ConsumerRecord) {
    /// use tracing::Instrument as _;
    ///
    /// async { tracing::info!("an order has arrived") }.instrument(record.span()).await;
    /// # }
    /// ```
    #[must_use]
    pub fn span(&self) -> tracing::Span {
        self.span_in_group(None)
    }

    pub(crate) fn span_in_group(&self, group: Option<&str>) -> tracing::Span {
        let span = tracing::info_span!(
            "process",
            otel.name = format!("process {}", self.topic()),
            otel.kind = "consumer",
            messaging.system = "kafka",
            messaging.operation.name = "process",
            "messaging.operation.type" = "process",
            messaging.destination.name = self.topic(),
            messaging.destination.partition.id = %self.partition(),
            messaging.kafka.offset = self.offset,
            messaging.consumer.group.name = group,
        );
        #[cfg(feature = "opentelemetry")]
        crate::trace_context::continue_trace(&span, self);
        span
    }

    /// A copy with memory of its own, which does not keep that of the batch in use.
    #[must_use]
    pub fn detached(&self) -> ConsumerRecord {
        let mut bytes = Vec::with_capacity(self.content_bytes());
        let mut own = |range: ByteRange| self.slice(range).map(|part| copy(&mut bytes, part));
        let (key, value) = (own(self.key), own(self.value));
        let headers = self.headers.as_deref();
        let headers =
            headers.map(|headers| headers.iter().map(|(name, value)| (own(*name), own(*value))).collect());
        let context =
            BatchContext { topic: self.context.topic.detached(), bytes: bytes.into(), ..*self.context };
        ConsumerRecord { context: Arc::new(context), key, value, headers, ..*self }
    }

    pub(crate) fn with_payload_of(&self, other: &ConsumerRecord) -> ConsumerRecord {
        let mut bytes = Vec::new();
        let mut own = |part: Option<&[u8]>| part.map(|part| copy(&mut bytes, part));
        let (key, value) = (own(other.key()), own(other.value()));
        let names: HashSet<&[u8]> = self.headers().map(|(name, _)| name).collect();
        let headers = other.headers().filter(|(name, _)| !names.contains(name)).chain(self.headers());
        let headers = Some(headers.map(|(name, value)| (own(Some(name)), own(value))).collect());
        let context =
            BatchContext { topic: self.context.topic.detached(), bytes: bytes.into(), ..*self.context };
        ConsumerRecord { context: Arc::new(context), key, value, headers, ..*self }
    }

    /// The size of key, value and headers.
    pub(crate) fn content_bytes(&self) -> usize {
        let headers = self.headers().flat_map(|(name, value)| [Some(name), value]);
        headers.chain([self.key(), self.value()]).flatten().map(<[u8]>::len).sum()
    }

    /// A record without contents.
    #[cfg(test)]
    pub(crate) fn at(topic: &str, partition: i32, offset: i64) -> ConsumerRecord {
        let (topic, timestamp_type) = (Str::from(topic), TimestampType::CreateTime);
        let context = BatchContext {
            topic,
            partition,
            leader_epoch: -1,
            timestamp_type,
            transaction_producer_id: None,
            bytes: Bytes::new(),
        };
        let (key, value, headers) = (None, None, None);
        ConsumerRecord { context: Arc::new(context), offset, timestamp_ms: -1, key, value, headers }
    }

    fn slice(&self, range: ByteRange) -> Option<&[u8]> {
        range.map(|(from, to)| &self.context.bytes[from as usize..to as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detached_record_is_the_same_in_bytes_of_its_own() {
        let context = BatchContext {
            topic: Str::from("t"),
            partition: 3,
            leader_epoch: 4,
            timestamp_type: TimestampType::CreateTime,
            transaction_producer_id: Some(5),
            bytes: Bytes::from(b"..key..value..name....".to_vec()),
        };
        let record = ConsumerRecord {
            context: Arc::new(context),
            offset: 9,
            timestamp_ms: 8,
            key: Some((2, 5)),
            value: Some((7, 12)),
            headers: Some([(Some((14, 18)), None)].into()),
        };
        let detached = record.detached();
        assert_eq!(detached.context.bytes, &b"keyvaluename"[..]);
        let seen = |record: &ConsumerRecord| {
            let headers: Vec<_> =
                record.headers().map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec))).collect();
            let place =
                (record.topic().to_owned(), record.partition(), record.offset(), record.timestamp_ms());
            (place, record.transaction_producer_id(), record.key_bytes(), record.value_bytes(), headers)
        };
        assert_eq!(seen(&detached), seen(&record));
        assert_eq!(Vec::from(Arc::into_inner(detached.context).unwrap().bytes).capacity(), 12);
    }
}
