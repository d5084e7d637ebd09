//! A batch in memory: its records, the search for a timestamp, and the walk over consecutive batches.

use super::compression::{Decoder, DecompressLimit, Framing};
use super::header::{
    BatchError, BatchHeader, CompressionType, HEADER_BYTES, TimestampType, check_crc, compute_crc,
};
use super::record::{Record, at_record, record_length, skim};
use super::sketch::Sketch;
use super::source::{Fault, SliceSource, Source, StreamSource};
use crate::ids::Offset;

/// A whole batch: a parsed header, and the bytes of the records, which may be compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch<'a> {
    header: BatchHeader,
    payload: &'a [u8],
}

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp in milliseconds since 1970.
    pub timestamp: i64,
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`, and ignores what follows it. The checksum is not verified.
    ///
    /// # Errors
    /// The errors of `BatchHeader::parse`; `Truncated` if the batch is incomplete.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        let need = header.size_bytes();
        let payload =
            bytes.get(HEADER_BYTES..need).ok_or(BatchError::Truncated { have: bytes.len(), need })?;
        Ok(Self { header, payload })
    }

    /// A batch made of a header and the bytes that follow it.
    #[must_use]
    pub fn from_parts(header: BatchHeader, payload: &'a [u8]) -> Self {
        Self { header, payload }
    }

    /// The batch's header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// What follows the header: the records, compressed or not.
    #[must_use]
    pub fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Verifies the stored checksum.
    ///
    /// # Errors
    /// `Crc`.
    pub fn verify_crc(&self) -> Result<(), BatchError> {
        self.header.verify_crc(self.payload)
    }

    /// An iterator over the records. Nothing is decompressed yet, but the codec's buffers are allocated.
    ///
    /// # Errors
    /// `UnknownCompression`, `Decompress`.
    pub fn records(&self, limit: DecompressLimit) -> Result<Records<'a>, BatchError> {
        let source = match self.header.attributes.compression()? {
            CompressionType::None => AnySource::Slice(SliceSource::new(self.payload)),
            codec => AnySource::Stream(StreamSource::new(Decoder::new(codec, self.payload, limit)?)),
        };
        Ok(Records { source, index: 0, count: self.header.records_count, failed: false })
    }

    /// The first record in the batch whose timestamp is at least `timestamp`, if any.
    ///
    /// # Errors
    /// If the records up to there cannot be parsed or decompressed.
    pub fn first_at_or_after(
        &self,
        timestamp: i64,
        limit: DecompressLimit,
    ) -> Result<Option<TimestampedOffset>, BatchError> {
        if self.header.max_timestamp < timestamp {
            return Ok(None);
        }
        let mut found = None;
        self.walk(limit, |_, sketch| {
            let of_record = self.header.timestamp_of_delta(sketch.timestamp_delta);
            if of_record >= timestamp {
                let offset = self.header.offset_of_delta(sketch.offset_delta);
                found = Some(TimestampedOffset { offset, timestamp: of_record });
            }
            found.is_none()
        })?;
        Ok(found)
    }

    /// Walks over the records in order, without loading their contents, until `visit` returns false. If it never does, the records
    /// must end where the batch ends, and the returned framing is that of the whole payload.
    pub(super) fn walk(
        &self,
        limit: DecompressLimit,
        visit: impl FnMut(u32, Sketch) -> bool,
    ) -> Result<Framing, BatchError> {
        let count = self.header.records_count;
        match self.header.attributes.compression()? {
            CompressionType::None => {
                walk_source(&mut SliceSource::new(self.payload), count, visit).map(|()| Framing::Usual)
            }
            codec => {
                let mut source = StreamSource::new(Decoder::new(codec, self.payload, limit)?);
                walk_source(&mut source, count, visit).map(|()| source.framing())
            }
        }
    }

    /// [`Self::walk`] over all records, with their contents.
    pub(super) fn walk_contents(
        &self,
        limit: DecompressLimit,
        mut visit: impl FnMut(u32, &Record<'_>),
    ) -> Result<Framing, BatchError> {
        let (mut records, mut index) = (self.records(limit)?, 0);
        while let Some(record) = records.next_record()? {
            visit(index, &record);
            index += 1;
        }
        Ok(match records.source {
            AnySource::Slice(_) => Framing::Usual,
            AnySource::Stream(source) => source.framing(),
        })
    }
}

fn walk_source<S: Source>(
    source: &mut S,
    count: i32,
    mut visit: impl FnMut(u32, Sketch) -> bool,
) -> Result<(), BatchError> {
    let records = u32::try_from(count).unwrap_or(0);
    for index in 0..records {
        let sketch = skim(source).map_err(|fault| at_record(fault, index))?;
        if !visit(index, sketch) {
            return Ok(());
        }
    }
    if source.is_at_end().map_err(|fault| at_record(fault, records))? {
        Ok(())
    } else {
        Err(BatchError::TrailingBytes(count))
    }
}

impl BatchHeader {
    /// The offset of a record with this delta.
    #[must_use]
    pub fn offset_of_delta(&self, offset_delta: i32) -> Offset {
        Offset(self.base_offset.0.saturating_add(i64::from(offset_delta)))
    }

    /// The timestamp of a record with this delta; with LogAppendTime, the append time.
    #[must_use]
    pub fn timestamp_of_delta(&self, timestamp_delta: i64) -> i64 {
        match self.attributes.timestamp_type() {
            TimestampType::CreateTime => self.base_timestamp.wrapping_add(timestamp_delta),
            TimestampType::LogAppendTime => self.max_timestamp,
        }
    }
}

/// The records of a batch, one after the other. Of a compressed batch, only 32 KiB or one record are in memory at a time, so a
/// record borrows from the iterator.
pub struct Records<'a> {
    source: AnySource<'a>,
    index: u32,
    count: i32,
    failed: bool,
}

enum AnySource<'a> {
    Slice(SliceSource<'a>),
    Stream(StreamSource<'a>),
}

impl Records<'_> {
    /// The next record, or `None` after the last. After an error there are no more.
    ///
    /// # Errors
    /// `Record` if a record cannot be parsed; `TrailingBytes` after the last; `Decompress`, `DecompressLimit`.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, BatchError> {
        let records = u32::try_from(self.count).unwrap_or(0);
        if self.failed || self.index > records {
            return Ok(None);
        }
        let index = self.index;
        self.index += 1;
        if index == records {
            return match self.source.is_at_end() {
                Ok(true) => Ok(None),
                Ok(false) => Err(BatchError::TrailingBytes(self.count)),
                Err(fault) => Err(at_record(fault, index)),
            };
        }
        let Self { source, failed, .. } = self;
        source.next_record().map(Some).map_err(|fault| {
            *failed = true;
            at_record(fault, index)
        })
    }
}

impl AnySource<'_> {
    fn is_at_end(&mut self) -> Result<bool, Fault> {
        match self {
            Self::Slice(source) => source.is_at_end(),
            Self::Stream(source) => source.is_at_end(),
        }
    }

    #[inline]
    fn next_record(&mut self) -> Result<Record<'_>, Fault> {
        let body = match self {
            Self::Slice(source) => {
                let length = record_length(source)?;
                source.take(length)?
            }
            Self::Stream(source) => {
                let length = record_length(source)?;
                source.take(length)?
            }
        };
        Record::parse(body)
    }
}

/// The batches in a range of bytes, one after the other: of a log, or of a fetch response. A batch that is cut off by the end of the range
/// ends the walk without an error, since a fetch may return half of its last batch. Checksums are verified only on request.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    verify: bool,
    done: bool,
}

impl<'a> Batches<'a> {
    /// A walk from the start of `bytes`.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0, verify: false, done: false }
    }

    /// The same walk, but it also verifies checksums.
    #[must_use]
    pub fn verifying(self) -> Self {
        Self { verify: true, ..self }
    }

    /// Position in bytes behind the last returned batch: where an incomplete or invalid batch begins.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    /// The bytes behind the last returned batch.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position..]
    }

    fn parse_next(&mut self) -> Result<Option<Batch<'a>>, BatchError> {
        let rest = self.rest();
        let batch = match Batch::parse(rest) {
            Ok(batch) => batch,
            Err(BatchError::Truncated { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let size = batch.header.size_bytes();
        if self.verify {
            check_crc(batch.header.crc, compute_crc(&rest[..size])?)?;
        }
        self.position += size;
        Ok(Some(batch))
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let next = self.parse_next().transpose();
        self.done = !matches!(next, Some(Ok(_)));
        next
    }
}
