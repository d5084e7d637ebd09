//! The records that handlers have sent since the last transaction.

use std::fmt;
use std::ops::Range;

use ottla_protocol::records::RecordHeader;

use crate::record::Record;

/// Collects the results of a [`Processor`](crate::Processor)'s handler, which are written with the next transaction.
///
/// The records of a handler that fails are discarded.
#[derive(Default)]
pub struct Output {
    records: Vec<Stored>,
    topics: String,
    /// Keys, values and headers.
    contents: Vec<u8>,
}

/// A [`Record`] with ranges in place of references.
struct Stored {
    topic: Range<usize>,
    partition: Option<i32>,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    headers: Vec<(Range<usize>, Option<Range<usize>>)>,
    timestamp_ms: Option<i64>,
}

/// The lengths of an output's three buffers.
#[derive(Clone, Copy, Default)]
pub(super) struct Mark([usize; 3]);

impl Output {
    /// Copies a record. A topic that does not exist is created if the brokers allow that.
    pub fn send(&mut self, record: Record<'_>) {
        let Record { topic, partition, key, value, headers, timestamp_ms } = record;
        let mut store = |bytes: &[u8]| {
            self.contents.extend_from_slice(bytes);
            self.contents.len() - bytes.len()..self.contents.len()
        };
        let (key, value) = (key.map(&mut store), value.map(&mut store));
        let headers = headers.into_iter().map(|it| (store(it.key), it.value.map(&mut store))).collect();
        self.topics.push_str(topic);
        let topic = self.topics.len() - topic.len()..self.topics.len();
        self.records.push(Stored { topic, partition, key, value, headers, timestamp_ms });
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let bytes = |range: &Range<usize>| &self.contents[range.clone()];
        let header = move |(key, value): &(_, Option<_>)| RecordHeader {
            key: bytes(key),
            value: value.as_ref().map(bytes),
        };
        self.records.iter().map(move |stored| Record {
            topic: &self.topics[stored.topic.clone()],
            partition: stored.partition,
            key: stored.key.as_ref().map(bytes),
            value: stored.value.as_ref().map(bytes),
            headers: stored.headers.iter().map(header).collect(),
            timestamp_ms: stored.timestamp_ms,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.contents.len() + self.topics.len() + self.records.len() * size_of::<Stored>()
    }

    pub(super) fn mark(&self) -> Mark {
        Mark([self.records.len(), self.topics.len(), self.contents.len()])
    }

    /// Discards the records that were sent after the mark was taken.
    pub(super) fn truncate(&mut self, Mark([records, topics, contents]): Mark) {
        self.records.truncate(records);
        self.topics.truncate(topics);
        self.contents.truncate(contents);
    }
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Output").field("records", &self.records.len()).finish_non_exhaustive()
    }
}
