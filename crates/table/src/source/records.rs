//! The committed records of a fetch. They are decompressed one at a time, so the memory that is needed does
//! not depend on the compression ratio.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use ottla_client_sdk::internals::AbortedFilter;
use ottla_protocol::generated::fetch::AbortedTransaction;
use ottla_protocol::records::{BatchError, Batches, DecompressLimit};

use super::Log;
use crate::catalog::TableError;

pub(crate) struct SourceRecord<'a> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub leader_epoch: Option<i32>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

impl SourceRecord<'_> {
    /// Replaces `out` with the input of [`checksum`]. Tables store checksums, so this format must not change.
    pub fn write_contents(&self, out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(&self.timestamp_ms.to_be_bytes());
        let mut add = |part: Option<&[u8]>| {
            out.extend_from_slice(&part.map_or(u32::MAX, |part| part.len() as u32).to_be_bytes());
            out.extend_from_slice(part.unwrap_or_default());
        };
        add(self.key);
        add(self.value);
        for &(name, value) in &self.headers {
            add(Some(name));
            add(value);
        }
    }

    pub fn checksum(&self) -> u32 {
        let mut contents = Vec::new();
        self.write_contents(&mut contents);
        checksum(&contents)
    }
}

pub(crate) fn checksum(contents: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(contents)
}

/// Whether a visitor wants the record after the one that it has just taken.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flow {
    Continue,
    Stop,
}

pub(crate) trait Visitor: Send {
    /// After an error, the record counts as unread.
    fn record(&mut self, record: &SourceRecord<'_>) -> impl Future<Output = Result<Flow, TableError>> + Send;

    /// These offsets belong to a transaction marker or an aborted transaction.
    fn hidden(&mut self, _offsets: Range<i64>) {}
}

/// Finds the first committed record.
#[derive(Default)]
pub(crate) struct FirstRecord {
    /// Its timestamp and checksum.
    pub found: Option<(i64, u32)>,
    pub has_skipped_hidden: bool,
    /// If this is set, records with other timestamps are ignored.
    pub times_ms: Option<RangeInclusive<i64>>,
}

impl Visitor for FirstRecord {
    async fn record(&mut self, record: &SourceRecord<'_>) -> Result<Flow, TableError> {
        if self.times_ms.as_ref().is_some_and(|times| !times.contains(&record.timestamp_ms)) {
            return Ok(Flow::Continue);
        }
        self.found = Some((record.timestamp_ms, record.checksum()));
        Ok(Flow::Stop)
    }

    fn hidden(&mut self, _offsets: Range<i64>) {
        self.has_skipped_hidden = true;
    }
}

/// The offsets that remain to be read.
pub(crate) struct Cursor {
    pub next: i64,
    pub end: i64,
    /// The leader epoch of the batch that contains the offset before `next`, if that batch was read.
    pub leader_epoch: Option<i32>,
}

impl Cursor {
    pub fn new(offsets: Range<i64>) -> Cursor {
        Cursor { next: offsets.start, end: offsets.end, leader_epoch: None }
    }

    pub fn is_at_end(&self) -> bool {
        self.next >= self.end
    }
}

pub(crate) enum Fetched {
    Batches(Bytes, Vec<AbortedTransaction>),
    /// Compaction has removed everything from the requested offset up to this one.
    NothingBelow(i64),
}

impl Fetched {
    /// Advances `cursor`, or fails. Also after an error, the cursor is past exactly the visited records.
    pub async fn visit(
        self,
        log: Log<'_>,
        cursor: &mut Cursor,
        visitor: &mut impl Visitor,
    ) -> Result<(), TableError> {
        let (bytes, mut transactions) = match self {
            Fetched::Batches(bytes, aborted) => (bytes, AbortedFilter::new(aborted)),
            Fetched::NothingBelow(offset) => {
                *cursor = Cursor::new(offset.min(cursor.end)..cursor.end);
                return Ok(());
            }
        };
        let first = cursor.next;
        for batch in Batches::new(&bytes).verifying() {
            let at = cursor.next;
            let unreadable = |error: BatchError| TableError::Paused {
                problem: format!("{log} is unreadable at offset {at}: {error}"),
                remedy: "elect another leader, or delete the records up to the end of that batch".to_owned(),
            };
            let batch = batch.map_err(unreadable)?;
            let header = batch.header();
            if header.base_offset.0 >= cursor.end {
                *cursor = Cursor::new(cursor.end..cursor.end);
                break;
            }
            let is_committed = transactions.is_visible(&batch).map_err(unreadable)?;
            let end = header.next_offset().0.min(cursor.end);
            let epoch = Some(header.partition_leader_epoch.0).filter(|epoch| *epoch >= 0);
            if end <= cursor.next {
                continue;
            } else if !is_committed {
                visitor.hidden(header.base_offset.0.max(cursor.next)..end);
            } else if header.records_count > 0 {
                let mut records = batch.records(DecompressLimit::STORED).map_err(unreadable)?;
                while let Some(record) = records.next_record().map_err(unreadable)? {
                    let offset = header.offset_of_delta(record.offset_delta).0;
                    if offset < cursor.next || offset >= end {
                        continue;
                    }
                    let record = SourceRecord {
                        partition: log.partition,
                        offset,
                        timestamp_ms: header.timestamp_of_delta(record.timestamp_delta),
                        leader_epoch: epoch,
                        key: record.key,
                        value: record.value,
                        headers: record.headers().map(|header| (header.key, header.value)).collect(),
                    };
                    let flow = visitor.record(&record).await?;
                    (cursor.next, cursor.leader_epoch) = (offset + 1, epoch);
                    if flow == Flow::Stop {
                        return Ok(());
                    }
                }
            }
            (cursor.next, cursor.leader_epoch) = (end, epoch);
            if cursor.is_at_end() {
                break;
            }
        }
        if cursor.next == first {
            return Err(TableError::Retry(format!(
                "the leader of {log} returns no complete batch at offset {first}"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_input_is_stable() {
        let headers = vec![(&b"h"[..], Some(&b""[..]))];
        let record = SourceRecord {
            partition: 3,
            offset: 4,
            timestamp_ms: 5,
            leader_epoch: None,
            key: None,
            value: Some(b"v"),
            headers,
        };
        let mut contents = vec![9];
        record.write_contents(&mut contents);
        assert_eq!(contents, b"\0\0\0\0\0\0\0\x05\xff\xff\xff\xff\0\0\0\x01v\0\0\0\x01h\0\0\0\0");
    }
}
