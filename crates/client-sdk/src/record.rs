//! A record to send.

use ottla_protocol::records::RecordHeader;

/// A record to send. It borrows its contents, which are copied once, into the batch.
///
/// Without a partition, the key selects one: the same partition that Java's client selects for it. Without either,
/// records are distributed over the partitions as [`Spread`](crate::Spread) says. A producer may have another
/// [`Partitioner`](crate::Partitioner).
#[derive(Clone, Debug)]
#[must_use]
pub struct Record<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Vec<RecordHeader<'a>>,
    pub(crate) timestamp_ms: Option<i64>,
}

impl<'a> Record<'a> {
    /// A record for this topic, without key and value.
    pub fn to(topic: &'a str) -> Record<'a> {
        Record { topic, partition: None, key: None, value: None, headers: Vec::new(), timestamp_ms: None }
    }

    /// Sets the partition.
    pub fn partition(mut self, index: i32) -> Self {
        self.partition = Some(index);
        self
    }

    /// Sets the key. An empty key is not the same as none.
    pub fn key(mut self, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.key = Some(key.as_ref());
        self
    }

    /// Sets the value. On a compacted topic, a record without a value deletes its key.
    pub fn value(mut self, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.value = Some(value.as_ref());
        self
    }

    /// Adds a header. A name may occur more than once. Other clients expect names to be text.
    pub fn header(mut self, name: &'a (impl AsRef<[u8]> + ?Sized), value: Option<&'a [u8]>) -> Self {
        self.headers.push(RecordHeader { key: name.as_ref(), value });
        self
    }

    /// Sets the timestamp in milliseconds since 1970; the time of `send` by default.
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// An upper bound for the record's size in a batch, including lengths, deltas and attributes.
    pub(crate) fn bytes_max(&self) -> usize {
        const NUMBERS: usize = 5 + 1 + 10 + 5 + 5 + 5 + 5;
        let headers: usize = self
            .headers
            .iter()
            .map(|header| 10 + header.key.len() + header.value.map_or(0, <[u8]>::len))
            .sum();
        NUMBERS + self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + headers
    }
}
