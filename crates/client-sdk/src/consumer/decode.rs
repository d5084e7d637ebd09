//! Decodes fetched bytes into records, batch by batch. Omits control records, aborted transactions and records before
//! the position.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::generated::fetch::AbortedTransaction;
use ottla_protocol::records::{
    Batch, BatchError, BatchHeader, CompressionType, DecompressLimit, HEADER_BYTES, Record, RecordHeader,
    decompress,
};
use ottla_protocol::wire::Str;

use super::options::Isolation;
use super::record::{BatchContext, ByteRange, ConsumerRecord};
use crate::error::Error;
use crate::reading::aborted::AbortedFilter;

/// The batches of one partition from one fetch.
#[derive(Debug)]
pub(crate) struct FetchedBatches {
    pub topic: Str,
    pub partition: i32,
    /// The partition's version when the fetch was sent. Data from before a seek has an old version, and is not
    /// returned.
    pub version: u64,
    pub bytes: Bytes,
    /// Bytes that count against `prefetch_bytes`.
    pub charged_bytes: usize,
    at: usize,
    check_crcs: bool,
    filter: AbortedFilter,
    /// Stands in for the batches: the offset after a gap that has not been returned yet, and a leader epoch for it.
    gap_end: Option<(i64, i32)>,
    batch_bytes_max: usize,
    /// The last error was that the next batch is larger than that.
    is_oversized: bool,
}

impl FetchedBatches {
    pub fn new(
        (topic, partition): (Str, i32),
        version: u64,
        bytes: Bytes,
        aborted: Option<Vec<AbortedTransaction>>,
        (isolation, check_crcs): (Isolation, bool),
    ) -> FetchedBatches {
        let aborted = aborted.filter(|_| isolation == Isolation::Committed).unwrap_or_default();
        FetchedBatches {
            topic,
            partition,
            version,
            charged_bytes: bytes.len(),
            bytes,
            at: 0,
            check_crcs,
            filter: AbortedFilter::new(aborted),
            gap_end: None,
            batch_bytes_max: usize::MAX,
            is_oversized: false,
        }
    }

    pub fn limited_by(self, client: &crate::Client) -> FetchedBatches {
        FetchedBatches { batch_bytes_max: client.batch_bytes_max(), ..self }
    }

    /// If [`FetchedBatches::next_batch`] has failed because of the batch's size, skips the batch and returns its offsets.
    pub fn skip_oversized(&mut self) -> Option<std::ops::Range<i64>> {
        let header = BatchHeader::parse(&self.bytes[self.at..]).ok().filter(|_| self.is_oversized)?;
        (self.at, self.is_oversized) = (self.at + header.size_bytes(), false);
        Some(header.base_offset.0..header.next_offset().0)
    }

    /// A gap that is returned like a batch without records, with this next offset and leader epoch.
    pub fn of_gap(place: (Str, i32), version: u64, end: (i64, i32)) -> FetchedBatches {
        let empty = FetchedBatches::new(place, version, Bytes::new(), None, (Isolation::Uncommitted, false));
        FetchedBatches { gap_end: Some(end), ..empty }
    }

    /// Whether the first batch has an invalid header, which [`FetchedBatches::next_batch`] reports.
    pub fn begins_with_damage(&self) -> bool {
        !matches!(BatchHeader::parse(&self.bytes), Ok(_) | Err(BatchError::Truncated { .. }))
    }

    /// The offset after the last complete batch, and the leader epoch of that batch; `None` if there is no complete
    /// one.
    pub fn end(&self) -> Option<(i64, i32)> {
        let mut next = self.gap_end;
        let mut rest = &self.bytes[..];
        while let Ok(header) = BatchHeader::parse(rest) {
            let Some(behind) = rest.get(header.size_bytes()..) else { break };
            next = Some((header.next_offset().0, header.partition_leader_epoch.0));
            rest = behind;
        }
        next
    }

    /// Decodes the next batch and appends its visible records from `position` on to `out`. Returns the offset after the
    /// batch and its leader epoch, or `None` when no complete batch is left.
    ///
    /// # Errors
    /// `Corrupt`, also in the next call.
    pub fn next_batch(
        &mut self,
        position: i64,
        out: &mut VecDeque<ConsumerRecord>,
    ) -> Result<Option<(i64, i32)>, Error> {
        if let Some(end) = self.gap_end.take() {
            return Ok(Some(end));
        }
        let rest = self.bytes.slice(self.at..);
        let header = match BatchHeader::parse(&rest) {
            Ok(header) if header.size_bytes() <= rest.len() => header,
            Ok(_) | Err(BatchError::Truncated { .. }) => return Ok(None),
            Err(error) => return Err(self.corrupt(position, error.to_string())),
        };
        let base = header.base_offset.0;
        let next = header.next_offset().0;
        let epoch = header.partition_leader_epoch.0;
        let size = header.size_bytes();
        let payload = rest.slice(HEADER_BYTES..size);
        match self.open(header, payload, position, out) {
            Ok(()) => {
                self.at += size;
                Ok(Some((next, epoch)))
            }
            // From any lower offset this batch would be fetched again.
            Err(error) => {
                self.is_oversized = matches!(error, BatchError::DecompressLimit { .. });
                Err(self.corrupt(base, format!("{error}; the next one begins at offset {next}")))
            }
        }
    }

    /// The last record's offset in the first complete batch that has visible records from `position` on. Only batches from which
    /// compaction has removed records are decoded, since they keep their range of offsets.
    pub fn first_visible_batch(mut self, position: i64) -> Result<Option<i64>, BatchError> {
        loop {
            let rest = self.bytes.slice(self.at..);
            let header = match BatchHeader::parse(&rest) {
                Ok(header) if header.size_bytes() <= rest.len() => header,
                Ok(_) | Err(BatchError::Truncated { .. }) => return Ok(None),
                Err(error) => return Err(error),
            };
            let payload = rest.slice(HEADER_BYTES..header.size_bytes());
            self.at += header.size_bytes();
            if header.records_count == 0 || !self.is_shown(&header, &payload)? {
                continue;
            }
            if i64::from(header.records_count) == header.next_offset().0 - header.base_offset.0 {
                return Ok(Some(header.last_offset().0));
            }
            let mut records = VecDeque::new();
            decode(
                &self.topic,
                self.partition,
                header,
                payload,
                position,
                self.batch_bytes_max,
                &mut records,
            )?;
            if let Some(last) = records.back() {
                return Ok(Some(last.offset()));
            }
        }
    }

    /// Appends the visible records of one batch.
    fn open(
        &mut self,
        header: BatchHeader,
        payload: Bytes,
        position: i64,
        out: &mut VecDeque<ConsumerRecord>,
    ) -> Result<(), BatchError> {
        if self.check_crcs {
            header.verify_crc(&payload)?;
        }
        if self.is_shown(&header, &payload)? && header.next_offset().0 > position {
            decode(&self.topic, self.partition, header, payload, position, self.batch_bytes_max, out)?;
        }
        Ok(())
    }

    fn is_shown(&mut self, header: &BatchHeader, payload: &Bytes) -> Result<bool, BatchError> {
        self.filter.is_visible(&Batch::from_parts(header.clone(), payload))
    }

    fn corrupt(&self, offset: i64, reason: String) -> Error {
        Error::Corrupt {
            topic: self.topic.to_string(),
            partition: self.partition,
            offset,
            source: Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(reason)),
        }
    }
}

/// Appends the records from `position` on. If it fails, some of them may have been appended.
fn decode(
    topic: &Str,
    partition: i32,
    mut header: BatchHeader,
    payload: Bytes,
    position: i64,
    bytes_max: usize,
    out: &mut VecDeque<ConsumerRecord>,
) -> Result<(), BatchError> {
    let overhead = usize::try_from(header.records_count).unwrap_or(0) * size_of::<ConsumerRecord>();
    let Some(left) = bytes_max.checked_sub(overhead).filter(|left| *left >= payload.len()) else {
        return Err(BatchError::DecompressLimit { limit_bytes: bytes_max as u64 });
    };
    let limit = DecompressLimit {
        bytes_max: DecompressLimit::STORED.bytes_max.min(left as u64),
        ..DecompressLimit::STORED
    };
    let bytes = match header.attributes.compression()? {
        CompressionType::None => payload,
        codec => {
            let (mut bytes, ended) = decompress(codec, &payload, limit);
            ended?;
            // Records may be kept for a long time.
            bytes.shrink_to_fit();
            header.attributes = header.attributes.with_compression(CompressionType::None);
            bytes.into()
        }
    };
    let context = Arc::new(BatchContext {
        topic: topic.clone(),
        partition,
        leader_epoch: header.partition_leader_epoch.0,
        timestamp_type: header.attributes.timestamp_type(),
        transaction_producer_id: header.attributes.is_transactional().then_some(header.producer_id.0),
        bytes: bytes.clone(),
    });
    let batch = Batch::from_parts(header.clone(), &bytes);
    let mut records = batch.records(limit)?;
    out.reserve(usize::try_from(header.records_count).unwrap_or(0).min(1 << 16));
    while let Some(record) = records.next_record()? {
        let offset = header.offset_of_delta(record.offset_delta).0;
        if offset < position {
            continue;
        }
        out.push_back(ConsumerRecord {
            context: context.clone(),
            offset,
            timestamp_ms: header.timestamp_of_delta(record.timestamp_delta),
            key: record.key.map(|key| within(&bytes, key)),
            value: record.value.map(|value| within(&bytes, value)),
            headers: headers_within(&bytes, &record),
        });
    }
    Ok(())
}

fn headers_within(bytes: &[u8], record: &Record<'_>) -> Option<Arc<[(ByteRange, ByteRange)]>> {
    let headers = record.headers();
    let place = |header: RecordHeader<'_>| {
        (Some(within(bytes, header.key)), header.value.map(|value| within(bytes, value)))
    };
    (headers.len() > 0).then(|| headers.map(place).collect())
}

/// The position of `piece` in `whole`, which must contain it.
fn within(whole: &[u8], piece: &[u8]) -> (u32, u32) {
    let from = if piece.is_empty() { 0 } else { piece.as_ptr() as usize - whole.as_ptr() as usize };
    span(from, piece.len())
}

/// Appends `piece` to `to` and returns its position.
pub(super) fn copy(to: &mut Vec<u8>, piece: &[u8]) -> (u32, u32) {
    let from = to.len();
    to.extend_from_slice(piece);
    span(from, piece.len())
}

fn span(from: usize, count: usize) -> (u32, u32) {
    let place = |at: usize| u32::try_from(at).expect("a batch's records are bounded well below 4 GiB");
    (place(from), place(from + count))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;
    use ottla_protocol::records::{Builder, Compression};

    use super::*;

    #[test]
    fn a_damaged_batch_tells_where_the_next_one_begins() {
        let mut builder = Builder::new(Compression::None).base_offset(Offset(10));
        for value in [b"a", b"b", b"c"] {
            builder.append(1, None, Some(value), &[]).unwrap();
        }
        let mut bytes = builder.finish().unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        let place = (Str::from_static("t"), 0);
        let mut batches = FetchedBatches::new(place, 1, bytes.into(), None, (Isolation::Uncommitted, true));
        let damaged = batches.next_batch(11, &mut VecDeque::new()).unwrap_err();
        assert!(matches!(damaged, Error::Corrupt { offset: 10, .. }), "{damaged}");
        assert!(damaged.to_string().contains("begins at offset 13"), "{damaged}");
    }

    #[test]
    fn records_that_compaction_has_removed_from_the_end_of_a_batch_are_not_visible() {
        const LAST_OFFSET_DELTA_AT: usize = 23;
        let mut builder = Builder::new(Compression::None);
        builder.append(1, None, Some(b"kept"), &[]).unwrap();
        let mut bytes = builder.finish().unwrap();
        bytes[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&9_i32.to_be_bytes());
        let visible_from = |position| {
            let (place, rules) = ((Str::from_static("t"), 0), (Isolation::Committed, false));
            FetchedBatches::new(place, 1, bytes.clone().into(), None, rules)
                .first_visible_batch(position)
                .unwrap()
        };
        assert_eq!([0, 1].map(visible_from), [Some(0), None]);
    }

    #[test]
    fn a_batch_is_read_however_few_bytes_it_takes() {
        let value = vec![0; 16 << 20];
        let mut builder = Builder::new(Compression::Zstd(3));
        builder.append(1, None, Some(&value), &[]).unwrap();
        let (place, bytes) = ((Str::from_static("t"), 0), builder.finish().unwrap().into());
        let mut batches = FetchedBatches::new(place, 1, bytes, None, (Isolation::Uncommitted, true));
        let mut records = VecDeque::new();
        batches.next_batch(0, &mut records).unwrap();
        assert_eq!(records.len(), 1);
    }
}
