//! Removes records from a batch in a log: this is how compaction rewrites it. Offsets, sequences and the range of the batch do not
//! change; it may end up without records. The format is Kafka's, including delete horizons (KIP-534).

use super::batch::Batch;
use super::builder::{PAYLOAD_BYTES_MAX, seal};
use super::compression::{Compression, DecompressLimit, Encoder};
use super::header::{BatchError, BatchHeader, CompressionType, TimestampType};
use super::record::{Record, RecordHeader, write_record};
use super::rewrite::RewriteError;

/// The records of a batch that are kept.
#[derive(Debug)]
pub struct Retained {
    header: BatchHeader,
    /// The kept records, uncompressed, with timestamps relative to the header's base timestamp.
    records: Vec<u8>,
    count: i32,
    highest: i64,
}

impl Retained {
    /// Reads the records of a batch, and keeps those for which `keep` returns true. `payload` is what follows the header.
    ///
    /// # Errors
    /// If the records cannot be parsed or decompressed.
    pub fn read(
        header: &BatchHeader,
        payload: &[u8],
        limit: DecompressLimit,
        mut keep: impl FnMut(&Record<'_>) -> bool,
    ) -> Result<Self, BatchError> {
        let batch = Batch::from_parts(header.clone(), payload);
        let mut retained = Self { header: header.clone(), records: Vec::new(), count: 0, highest: i64::MIN };
        let mut records = batch.records(limit)?;
        while let Some(record) = records.next_record()? {
            if keep(&record) {
                retained.push(&record, record.timestamp_delta);
            }
        }
        Ok(retained)
    }

    fn push(&mut self, record: &Record<'_>, timestamp_delta: i64) {
        let headers: Vec<RecordHeader<'_>> = record.headers().collect();
        let deltas = (timestamp_delta, record.offset_delta);
        write_record(&mut self.records, deltas, record.key, record.value, &headers);
        self.count += 1;
        self.highest = self.highest.max(self.header.base_timestamp.wrapping_add(timestamp_delta));
    }

    /// Number of kept records.
    #[must_use]
    pub fn count(&self) -> i32 {
        self.count
    }

    /// Whether all records are kept.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.count == self.header.records_count
    }

    /// Encodes the batch with the kept records, in its original codec. `delete_horizon_ms` is the time from which on its tombstones
    /// (or its marker) may be removed. It becomes the base timestamp, and an attribute marks it.
    ///
    /// # Errors
    /// `TooLarge`, `Compress`.
    pub fn encode(mut self, delete_horizon_ms: Option<i64>) -> Result<(BatchHeader, Vec<u8>), RewriteError> {
        if let Some(horizon_ms) = delete_horizon_ms {
            self = self.dated_from(horizon_ms)?;
        }
        let mut header = self.header;
        header.records_count = self.count;
        if header.attributes.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = self.highest;
        }
        let codec = header.attributes.compression()?;
        let payload = if codec == CompressionType::None {
            if self.records.len() > PAYLOAD_BYTES_MAX {
                return Err(RewriteError::TooLarge(PAYLOAD_BYTES_MAX));
            }
            self.records
        } else {
            let compression = Compression::from(codec);
            Encoder::compress(compression, PAYLOAD_BYTES_MAX, &self.records)
                .map_err(RewriteError::Compress)?
        };
        seal(&mut header, &payload);
        Ok((header, payload))
    }

    fn dated_from(self, base_timestamp: i64) -> Result<Self, BatchError> {
        let attributes = self.header.attributes.with_delete_horizon(true);
        let mut dated = Self {
            header: BatchHeader { base_timestamp, attributes, ..self.header.clone() },
            records: Vec::with_capacity(self.records.len() + 8 * self.count.unsigned_abs() as usize),
            count: 0,
            highest: i64::MIN,
        };
        let plain = self.header.attributes.with_compression(CompressionType::None);
        let header = BatchHeader { attributes: plain, records_count: self.count, ..self.header };
        let batch = Batch::from_parts(header.clone(), &self.records);
        let mut records = batch.records(DecompressLimit::NONE)?;
        while let Some(record) = records.next_record()? {
            let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
            dated.push(&record, timestamp.wrapping_sub(base_timestamp));
        }
        Ok(dated)
    }
}

/// The batch without records, as Kafka writes it: it still shows which offsets and sequences there were.
#[must_use]
pub fn emptied(header: &BatchHeader) -> BatchHeader {
    let attributes = header.attributes.with_compression(CompressionType::None).with_delete_horizon(false);
    let mut header =
        BatchHeader { attributes, base_timestamp: header.max_timestamp, records_count: 0, ..header.clone() };
    seal(&mut header, &[]);
    header
}
