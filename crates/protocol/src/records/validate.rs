//! Validates what a producer sends for one partition, before any lock is taken, and rewrites it if the topic requires that. The
//! rules are those of Kafka 4.4's broker, except that nothing is stored that a client would misread; the kinds of error are its error codes.

use std::ops::RangeInclusive;

use bytes::Bytes;
use thiserror::Error;

use super::batch::Batch;
use super::compression::{Compression, DecompressLimit, Framing};
use super::header::{BatchError, BatchHeader, CompressionType, HEADER_BYTES, NO_TIMESTAMP, TimestampType};
use super::record::Record;
use super::rewrite::{self, RewriteError};
use super::sketch::Sketch;
use crate::ids::{Offset, ProducerId};

/// Maximum number of records listed in one error; the message has the total.
pub const RECORD_ERRORS_MAX: usize = 100;

/// The requirements of the topic, and of the request's version, for a batch.
#[derive(Clone, Debug)]
pub struct ValidateOptions {
    /// The append time in milliseconds since 1970.
    pub now_ms: i64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`; applies only to CreateTime.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`; applies only to CreateTime.
    pub timestamp_after_max_ms: i64,
    /// `max.message.bytes`: limit of a batch with its header, both as it arrives and as it is appended.
    pub message_bytes_max: usize,
    /// The topic is compacted: records need a key.
    pub key_required: bool,
    /// The request's version allows zstd (Produce 7 and later).
    pub allow_zstd: bool,
    /// The codec and level of `compression.type`, or `None` for `producer`. A batch in that codec is not changed, whatever its level.
    pub compression: Option<Compression>,
    /// Limit of the decompressed size of the records.
    pub decompress_limit: DecompressLimit,
}

impl Default for ValidateOptions {
    /// A topic with Kafka's defaults, at time 0.
    fn default() -> Self {
        Self {
            now_ms: 0,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            message_bytes_max: 1_048_588,
            key_required: false,
            allow_zstd: true,
            compression: None,
            decompress_limit: DecompressLimit::default(),
        }
    }
}

/// A valid batch. It can be appended once its offset and leader epoch are set, which does not change the checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validated {
    /// The final header, except for base offset (0) and leader epoch.
    pub header: BatchHeader,
    /// What follows the header: a slice of the input, unless it was compressed again.
    pub payload: Bytes,
}

/// The Kafka error for a refused batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValidateErrorKind {
    /// INVALID_RECORD.
    InvalidRecord,
    /// CORRUPT_MESSAGE, after which clients retry.
    CorruptMessage,
    /// MESSAGE_TOO_LARGE, after which some clients split the batch.
    MessageTooLarge,
    /// INVALID_TIMESTAMP.
    InvalidTimestamp,
    /// UNSUPPORTED_COMPRESSION_TYPE.
    UnsupportedCompressionType,
}

/// Why a batch is refused.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{message}")]
pub struct ValidateError {
    /// The error code.
    pub kind: ValidateErrorKind,
    /// The response's error message.
    pub message: String,
    /// The invalid records, if the error is about individual ones: index in the batch, and what is wrong (Produce 8 and later).
    pub records: Vec<(i32, String)>,
}

impl ValidateError {
    fn new(kind: ValidateErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), records: Vec::new() }
    }

    fn invalid(message: impl Into<String>) -> Self {
        Self::new(ValidateErrorKind::InvalidRecord, message)
    }
}

impl From<BatchError> for ValidateError {
    fn from(error: BatchError) -> Self {
        use ValidateErrorKind as Kind;
        let kind = match &error {
            BatchError::Truncated { .. } | BatchError::Length(_) | BatchError::Crc { .. } => {
                Kind::CorruptMessage
            }
            BatchError::UnknownCompression(_) => Kind::UnsupportedCompressionType,
            BatchError::DecompressLimit { .. } => Kind::MessageTooLarge,
            BatchError::Magic(_) | BatchError::TrailingBytes(_) | BatchError::Decompress(_) => {
                Kind::InvalidRecord
            }
            BatchError::Record { index, reason } => {
                let message = error.to_string();
                let records = vec![(i32::try_from(*index).unwrap_or(i32::MAX), (*reason).to_owned())];
                return Self { kind: Kind::InvalidRecord, message, records };
            }
        };
        Self::new(kind, error.to_string())
    }
}

/// Validates the bytes of one partition in a produce request: exactly one batch, complete, with the right checksum, and with
/// records that match its header. Then rewrites it if the topic's settings require that. For an uncompressed batch that is not
/// changed, this is one pass for the checksum and one over the records' lengths, without allocations.
///
/// # Errors
/// The kind says which error the client gets.
pub fn validate(bytes: &Bytes, options: &ValidateOptions) -> Result<Validated, ValidateError> {
    SentBatch::read(bytes, options)?.validate(options)
}

/// Says what is wrong with the contents of a record, if anything.
pub type Inspect<'a> = dyn FnMut(&Record<'_>) -> Result<(), String> + 'a;

/// The first half of [`validate`]: a batch with a valid header. Shows how much work the other half is.
#[derive(Clone, Debug)]
pub struct SentBatch {
    header: BatchHeader,
    payload: Bytes,
    codec: CompressionType,
}

impl SentBatch {
    /// Checks that `bytes` are one batch, and its header. The records are read only if the header is invalid, for the checksum.
    ///
    /// # Errors
    /// As [`validate`].
    pub fn read(bytes: &Bytes, options: &ValidateOptions) -> Result<Self, ValidateError> {
        let (header, payload) = only_batch(bytes, options)?;
        let codec = check_header(&header, options);
        if codec.is_err() {
            // The header may be corrupt: then clients should send the batch again, which the checksum decides.
            header.verify_crc(&payload)?;
        }
        Ok(Self { codec: codec?, header, payload })
    }

    /// The codec of the records.
    #[must_use]
    pub fn codec(&self) -> CompressionType {
        self.codec
    }

    /// Validates the records, and rewrites the batch if necessary.
    ///
    /// # Errors
    /// As [`validate`].
    pub fn validate(self, options: &ValidateOptions) -> Result<Validated, ValidateError> {
        self.validate_with(options, None)
    }

    /// [`Self::validate`], in whose one pass `inspect` sees each record. What it objects to makes the record invalid.
    ///
    /// # Errors
    /// As [`validate`].
    pub fn validate_with(
        self,
        options: &ValidateOptions,
        inspect: Option<&mut Inspect<'_>>,
    ) -> Result<Validated, ValidateError> {
        let Self { header, payload, codec } = self;
        header.verify_crc(&payload)?;
        let other_codec = options.compression.filter(|target| target.codec() != codec);
        let checked = check_records(
            &Batch::from_parts(header.clone(), &payload),
            other_codec.is_some(),
            options,
            inspect,
        )?;
        let target = match checked.framing {
            Framing::Usual => other_codec,
            Framing::Unusual => Some(options.compression.unwrap_or(codec.into())),
            Framing::Unreadable(why) => return Err(ValidateError::invalid(why)),
        };
        finish(header, payload, target, &checked, options)
    }
}

/// The header and payload of `bytes`, which must be exactly one batch.
fn only_batch(bytes: &Bytes, options: &ValidateOptions) -> Result<(BatchHeader, Bytes), ValidateError> {
    if bytes.is_empty() {
        return Err(ValidateError::invalid("a produce request must have one record batch per partition"));
    }
    let header = BatchHeader::parse(bytes)?;
    let size = header.size_bytes();
    if size > bytes.len() {
        return Err(BatchError::Truncated { have: bytes.len(), need: size }.into());
    }
    if size > options.message_bytes_max {
        return Err(too_large(size, options));
    }
    let rest = &bytes[size..];
    if !rest.is_empty() {
        return Err(match BatchHeader::parse(rest) {
            Ok(_) | Err(BatchError::Magic(_)) => {
                ValidateError::invalid("a produce request must have exactly one record batch per partition")
            }
            Err(_) => ValidateError::new(
                ValidateErrorKind::CorruptMessage,
                format!("{} bytes follow the record batch", rest.len()),
            ),
        });
    }
    Ok((header, bytes.slice(HEADER_BYTES..)))
}

fn too_large(size: usize, options: &ValidateOptions) -> ValidateError {
    let limit = options.message_bytes_max;
    ValidateError::new(
        ValidateErrorKind::MessageTooLarge,
        format!("the record batch takes {size} bytes, more than the {limit} of max.message.bytes"),
    )
}

/// Checks the header alone.
fn check_header(header: &BatchHeader, options: &ValidateOptions) -> Result<CompressionType, ValidateError> {
    let codec = header.attributes.compression()?;
    if codec == CompressionType::Zstd && !options.allow_zstd {
        return Err(ValidateError::new(
            ValidateErrorKind::UnsupportedCompressionType,
            "zstd needs Produce version 7 or later",
        ));
    }
    if header.base_offset != Offset(0) {
        return Err(ValidateError::invalid(format!("base offset is {}, it must be 0", header.base_offset)));
    }
    if header.records_count <= 0 {
        return Err(ValidateError::invalid(format!("invalid records count {}", header.records_count)));
    }
    if header.last_offset_delta != header.records_count - 1 {
        return Err(ValidateError::invalid(format!(
            "last offset delta {} does not fit {} records",
            header.last_offset_delta, header.records_count
        )));
    }
    if header.attributes.is_control() {
        return Err(ValidateError::invalid("clients may not write control records"));
    }
    if header.producer_id > ProducerId::NONE && header.base_sequence < 0 {
        return Err(ValidateError::invalid(format!(
            "invalid sequence number {} in a batch of producer {}",
            header.base_sequence, header.producer_id
        )));
    }
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime {
        return Err(ValidateError::new(
            ValidateErrorKind::InvalidTimestamp,
            "producers may not set the timestamp type to LogAppendTime",
        ));
    }
    Ok(codec)
}

/// What the walk over valid records has found.
struct CheckedRecords {
    /// The highest timestamp; -1 if no record has one.
    highest: i64,
    /// Whether their offset deltas have to be replaced.
    are_misnumbered: bool,
    framing: Framing,
}

/// Checks the records. As in Kafka, their offset deltas do not matter if the topic `changes_codec`.
fn check_records(
    batch: &Batch<'_>,
    changes_codec: bool,
    options: &ValidateOptions,
    inspect: Option<&mut Inspect<'_>>,
) -> Result<CheckedRecords, ValidateError> {
    let mut walk = RecordWalk {
        changes_codec,
        key_required: options.key_required,
        accepted: accepted_timestamps(options),
        base: batch.header().base_timestamp,
        highest: NO_TIMESTAMP,
        are_misnumbered: false,
    };
    let mut faults = RecordFaults::default();
    let framing = match inspect {
        None => batch.walk(options.decompress_limit, |index, sketch| {
            walk.check(index as i32, sketch, &mut faults);
            true
        }),
        Some(inspect) => batch.walk_contents(options.decompress_limit, |index, record| {
            let Record { timestamp_delta, offset_delta, key, .. } = *record;
            walk.check(
                index as i32,
                Sketch { timestamp_delta, offset_delta, has_key: key.is_some() },
                &mut faults,
            );
            if let Err(text) = inspect(record) {
                faults.add(index as i32, || text);
            }
        }),
    }?;
    faults.into_result()?;
    Ok(CheckedRecords { highest: walk.highest, are_misnumbered: walk.are_misnumbered, framing })
}

/// The rules for each record, and what has been found so far.
struct RecordWalk {
    changes_codec: bool,
    key_required: bool,
    accepted: RangeInclusive<i64>,
    base: i64,
    highest: i64,
    are_misnumbered: bool,
}

impl RecordWalk {
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "called for each record, from two loops")]
    fn check(&mut self, index: i32, sketch: Sketch, faults: &mut RecordFaults) {
        let Sketch { timestamp_delta, offset_delta, has_key } = sketch;
        if offset_delta != index {
            self.are_misnumbered = true;
            if !self.changes_codec {
                faults.add(index, || format!("offset delta is {offset_delta}, it must be {index}"));
            }
        }
        if self.key_required && !has_key {
            faults.add(index, || "a compacted topic takes no record without a key".to_owned());
        }
        let timestamp = self.base.wrapping_add(timestamp_delta);
        if !self.accepted.contains(&timestamp) && timestamp != NO_TIMESTAMP {
            faults.timestamps = true;
            faults.add(index, || out_of_range(timestamp, &self.accepted));
        }
        self.highest = self.highest.max(timestamp);
    }
}

/// Records without a timestamp (-1) are always accepted. With LogAppendTime, clients' timestamps do not matter.
fn accepted_timestamps(options: &ValidateOptions) -> RangeInclusive<i64> {
    let ValidateOptions { now_ms, timestamp_before_max_ms, timestamp_after_max_ms, .. } = *options;
    match options.timestamp_type {
        TimestampType::CreateTime => {
            // The largest value means no limit.
            let from = if timestamp_before_max_ms == i64::MAX {
                i64::MIN
            } else {
                now_ms.saturating_sub(timestamp_before_max_ms)
            };
            let to = if timestamp_after_max_ms == i64::MAX {
                i64::MAX
            } else {
                now_ms.saturating_add(timestamp_after_max_ms)
            };
            from..=to
        }
        TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
    }
}

fn out_of_range(timestamp: i64, accepted: &RangeInclusive<i64>) -> String {
    let (from, to) = (accepted.start().max(&0), accepted.end());
    format!("timestamp {timestamp} is out of range, it must be within [{from}, {to}]")
}

#[derive(Default)]
struct RecordFaults {
    records: Vec<(i32, String)>,
    count: usize,
    timestamps: bool,
}

impl RecordFaults {
    #[cold]
    fn add(&mut self, index: i32, text: impl FnOnce() -> String) {
        self.count += 1;
        if self.records.len() < RECORD_ERRORS_MAX {
            self.records.push((index, text()));
        }
    }

    fn into_result(self) -> Result<(), ValidateError> {
        let Some((index, text)) = self.records.first() else { return Ok(()) };
        let (kind, what) = if self.timestamps {
            (ValidateErrorKind::InvalidTimestamp, "rejected due to invalid timestamps")
        } else {
            (ValidateErrorKind::InvalidRecord, "invalid")
        };
        let message = match self.count {
            1 => format!("record {index} of the batch is {what}: {text}"),
            count => format!("{count} records are {what}, the first is {index}: {text}"),
        };
        Err(ValidateError { kind, message, records: self.records })
    }
}

/// Applies the topic's timestamp type, and compresses the records again if there is a `target`.
fn finish(
    mut header: BatchHeader,
    mut payload: Bytes,
    target: Option<Compression>,
    checked: &CheckedRecords,
    options: &ValidateOptions,
) -> Result<Validated, ValidateError> {
    let highest = match options.timestamp_type {
        TimestampType::CreateTime => checked.highest,
        TimestampType::LogAppendTime => options.now_ms,
    };
    if let Some(target) = target {
        header.attributes = header.attributes.with_timestamp_type(options.timestamp_type);
        header.max_timestamp = highest;
        let limit = options.decompress_limit;
        let copy = if checked.are_misnumbered { rewrite::copy_renumbered } else { rewrite::copy_all };
        (header, payload) =
            rewrite::rewrite(&header, &payload, target, limit, options.message_bytes_max, copy).map_err(
                |error| match error {
                    RewriteError::Batch(error) => error.into(),
                    RewriteError::TooLarge(_) => too_large_rewritten(target, options),
                    RewriteError::Compress(_) => {
                        ValidateError::new(ValidateErrorKind::UnsupportedCompressionType, error.to_string())
                    }
                },
            )?;
    } else {
        rewrite::set_timestamps(&mut header, &payload, options.timestamp_type, highest);
    }
    assert_eq!(header.size_bytes(), HEADER_BYTES + payload.len(), "length and payload of a batch agree");
    Ok(Validated { header, payload })
}

fn too_large_rewritten(target: Compression, options: &ValidateOptions) -> ValidateError {
    let limit = options.message_bytes_max;
    let codec = target.codec().name();
    ValidateError::new(
        ValidateErrorKind::MessageTooLarge,
        format!(
            "the record batch takes more than the {limit} bytes of max.message.bytes with compression {codec}"
        ),
    )
}
