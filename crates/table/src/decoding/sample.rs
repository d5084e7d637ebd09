//! The records from which a schema is inferred: the first and the last unread ones of each partition.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::BoxFuture;
use ottla_admin::changes::is_placeholder;
use ottla_client_sdk::{Client, Error, ErrorCode, Topic};
use ottla_protocol::text::counted;
use ottla_schema::infer;

use super::{Decoding, Resolver};
use crate::catalog::TableError;
use crate::source::{Cursor, Flow, Log, Source, SourceRecord, SourceTopic, Visitor};

/// Further partitions are not sampled.
const PARTITIONS_MAX: usize = 256;
const FETCH_BYTES: usize = 1 << 20;
/// Limits the fetches for one end of a partition, whose offsets may all be aborted.
const FETCHES_MAX: usize = 32;
/// What a record costs besides its JSON.
const RECORD_BYTES: usize = 32;
/// The number of different reasons for unusable values that are reported.
const REASONS_MAX: usize = 8;

pub(crate) struct Sample {
    pub(super) values: infer::Sample,
    bytes: usize,
    /// Why values are not in the sample: the number of values and the first reason, by the reason's kind.
    unusable: BTreeMap<String, (usize, String)>,
    /// Why a partition could not be read.
    error: Option<TableError>,
}

/// The result of [`infer_schema`].
pub struct Inference {
    /// The error says what the sample has instead of JSON with values, such as `no values`.
    pub json_schema: Result<String, String>,
    pub warning: Option<String>,
}

/// The schema with which a new table of the topic would begin. `None` if the topic does not exist.
pub fn infer_schema<'a>(
    client: &'a Client,
    decoding: Decoding,
    topic: &'a str,
    is_upsert: bool,
) -> BoxFuture<'a, Result<Option<Inference>, InferError>> {
    Box::pin(async move {
        let (source, name) = (Source::new(client), topic.to_owned());
        let Some(topic) = source.list(&move |it: &Topic| *it.name == *name).await?.remove(topic) else {
            return Ok(None);
        };
        let mut offsets = Vec::new();
        for (index, bounds) in source.bounds(&topic.metadata).await {
            offsets.push(
                bounds
                    .map(|bounds| (index, bounds.start..bounds.stable))
                    .map_err(InferError::of_partition)?,
            );
        }
        let decoding = decoding.with_inference();
        let table = decoding.applied_to(&Default::default());
        let mut resolver = Resolver::new(&decoding, topic.name(), table, is_upsert);
        let sample = Sample::take(&source, &topic, &mut resolver, None, offsets).await;
        match &sample.error {
            Some(error @ TableError::Retry(_)) => return Err(InferError::Unavailable(error.to_string())),
            Some(error @ TableError::Paused { .. }) => return Err(InferError::Sample(error.to_string())),
            None => {}
        }
        resolver.evolve(&sample);
        let inferred = &resolver.table().inferred;
        Ok(Some(Inference {
            json_schema: inferred.json_schema(inferred.version()).ok_or_else(|| sample.contents()),
            warning: crate::warnings::of_inference(inferred).map(|warning| warning.text),
        }))
    })
}

#[derive(Debug, thiserror::Error)]
pub enum InferError {
    #[error("cannot read the topic")]
    Cluster(#[from] Error),
    /// A partition or the registry is offline, so a later attempt may succeed.
    #[error("cannot read the topic: {0}")]
    Unavailable(String),
    #[error("{0}")]
    Sample(String),
}

impl InferError {
    fn of_partition(error: Error) -> InferError {
        match error.code().is_some_and(ErrorCode::is_retriable) {
            true => InferError::Unavailable(error.to_string()),
            false => InferError::Cluster(error),
        }
    }
}

impl Sample {
    /// The last record of each partition may exceed this.
    pub const BYTES_MAX: usize = 8 << 20;

    pub(super) fn new(is_upsert: bool) -> Sample {
        // Debezium's placeholder says nothing about the type of its field.
        let values = if is_upsert { infer::Sample::ignoring(is_placeholder) } else { Default::default() };
        Sample { values, bytes: 0, unusable: BTreeMap::new(), error: None }
    }

    /// `first` is a value that was already read, and `offsets` has the unread offsets of each partition. One that
    /// fails is left out.
    pub async fn take(
        source: &Source,
        topic: &SourceTopic,
        resolver: &mut Resolver<'_>,
        first: Option<&[u8]>,
        mut offsets: Vec<(i32, Range<i64>)>,
    ) -> Sample {
        offsets.retain(|(_, offsets)| !offsets.is_empty());
        offsets.sort_unstable_by_key(|(index, _)| *index);
        offsets.truncate(PARTITIONS_MAX);
        let quarter = Sample::BYTES_MAX / offsets.len().max(1) / 4;
        let mut reader = SampleReader { sample: resolver.new_sample(), resolver, bytes_max: 0 };
        first.into_iter().for_each(|json| reader.sample.add(json));
        for (index, offsets) in offsets {
            let (log, mut cursor) = (topic.log(index), Cursor::new(offsets.clone()));
            let mut read = reader.read(source, log, &mut cursor, 3 * quarter).await;
            if read.is_ok() {
                // The newest records show the current fields. So many probably fit into the last quarter.
                let count = (cursor.next - offsets.start) / 4 + 1;
                let mut cursor = Cursor::new(cursor.next.max(offsets.end - count)..offsets.end);
                read = reader.read(source, log, &mut cursor, quarter).await;
            }
            reader.sample.error = reader.sample.error.take().or(read.err());
        }
        reader.sample
    }

    pub(super) fn add(&mut self, json: &[u8]) {
        self.bytes += json.len();
        if let Err(error) = self.values.add(json) {
            self.count_unusable(&error.to_string());
        }
    }

    fn count_unusable(&mut self, reason: &str) {
        // The details, such as a position, follow a colon.
        let kind = reason.split(':').next().unwrap_or(reason);
        if self.unusable.len() < REASONS_MAX || self.unusable.contains_key(kind) {
            self.unusable.entry(kind.to_owned()).or_insert_with(|| (0, reason.to_owned())).0 += 1;
        }
    }

    /// Describes a sample from which no schema can be inferred.
    fn contents(&self) -> String {
        let empty = Some((self.values.count(), "it is null or empty")).filter(|(count, _)| *count > 0);
        let all = self.unusable.values().map(|(count, reason)| (*count, reason.as_str())).chain(empty);
        let parts =
            Vec::from_iter(all.map(|(count, reason)| format!("{} ({reason})", counted(count, "value"))));
        if parts.is_empty() { "no values".to_owned() } else { format!("only {}", parts.join(", and ")) }
    }
}

struct SampleReader<'a, 'r> {
    sample: Sample,
    resolver: &'a mut Resolver<'r>,
    /// The size of the sample at which the current read ends.
    bytes_max: usize,
}

impl SampleReader<'_, '_> {
    async fn read(
        &mut self,
        source: &Source,
        log: Log<'_>,
        cursor: &mut Cursor,
        bytes: usize,
    ) -> Result<(), TableError> {
        self.bytes_max = (self.sample.bytes + bytes).min(Sample::BYTES_MAX);
        for _ in 0..FETCHES_MAX {
            if cursor.is_at_end() || self.sample.bytes >= self.bytes_max {
                break;
            }
            source.fetch(log, cursor.next, bytes.min(FETCH_BYTES)).await?.visit(log, cursor, self).await?;
        }
        Ok(())
    }
}

impl Visitor for SampleReader<'_, '_> {
    async fn record(&mut self, record: &SourceRecord<'_>) -> Result<Flow, TableError> {
        let resolved = self.resolver.resolve(record).await?;
        match (resolved.inferred_json(), resolved.defect()) {
            (Some(json), _) => self.sample.add(json),
            (None, Some(reason)) => self.sample.count_unusable(&format!("it is not JSON: {reason}")),
            (None, None) if resolved.has_schema() => self.sample.count_unusable("it already has a schema"),
            (None, None) => {}
        }
        self.sample.bytes += RECORD_BYTES;
        Ok(if self.sample.bytes >= self.bytes_max { Flow::Stop } else { Flow::Continue })
    }
}
