//! The changes that a broker may make to a batch before it appends it: new timestamps, without touching the records, and another codec.

use std::io;

use bytes::Bytes;
use thiserror::Error;

use super::builder::{PAYLOAD_BYTES_MAX, seal};
use super::compression::{Compression, Decoder, DecompressLimit, Encoder};
use super::header::{BatchError, BatchHeader, HEADER_BYTES, TimestampType};
use super::record::{put_varint, varint_bytes};
use super::source::{Fault, Source, StreamSource, WINDOW_BYTES};

/// Why a batch cannot be compressed again.
#[derive(Debug, Error)]
pub enum RewriteError {
    /// The existing batch cannot be read.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The new batch would exceed this many bytes.
    #[error("the rewritten record batch is larger than {0} bytes")]
    TooLarge(usize),
    /// The codec failed, for example because it does not have that level.
    #[error("cannot compress records: {0}")]
    Compress(#[source] io::Error),
}

/// Sets timestamp type and max timestamp in the header, and a new checksum if that changes anything. `payload` is what follows the
/// header; it does not change.
pub fn set_timestamps(
    header: &mut BatchHeader,
    payload: &[u8],
    timestamp_type: TimestampType,
    max_timestamp: i64,
) {
    let attributes = header.attributes.with_timestamp_type(timestamp_type);
    if header.attributes == attributes && header.max_timestamp == max_timestamp {
        return;
    }
    header.attributes = attributes;
    header.max_timestamp = max_timestamp;
    header.crc = header.crc_with(payload);
}

/// Changes the codec: the records are decompressed and compressed again as a stream, without parsing them or holding all of them in
/// memory. Sets length, checksum and codec in the header; all other fields stay.
///
/// # Errors
/// `Batch` if the payload cannot be decompressed within `limit`, `TooLarge` as soon as the batch exceeds `bytes_max` (including its
/// header), `Compress`.
pub fn recompress(
    header: &BatchHeader,
    payload: &[u8],
    target: Compression,
    limit: DecompressLimit,
    bytes_max: usize,
) -> Result<(BatchHeader, Bytes), RewriteError> {
    rewrite(header, payload, target, limit, bytes_max, copy_all)
}

/// Passes decompressed bytes to the encoder.
type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), RewriteError>;

/// A way to bring the given number of records from one stream into another.
pub(super) type CopyRecords = fn(&mut StreamSource<'_>, i32, Sink<'_>) -> Result<(), RewriteError>;

/// [`recompress`], where `copy` may change the records.
pub(super) fn rewrite(
    header: &BatchHeader,
    payload: &[u8],
    target: Compression,
    limit: DecompressLimit,
    bytes_max: usize,
    copy: CopyRecords,
) -> Result<(BatchHeader, Bytes), RewriteError> {
    let payload_max = bytes_max.saturating_sub(HEADER_BYTES).min(PAYLOAD_BYTES_MAX);
    let encode_error = |error: io::Error| match error.kind() {
        io::ErrorKind::FileTooLarge => RewriteError::TooLarge(bytes_max),
        _ => RewriteError::Compress(error),
    };
    let decoder = Decoder::new(header.attributes.compression()?, payload, limit)?;
    let mut source = StreamSource::new(decoder);
    let mut encoder = Encoder::new(target, payload_max).map_err(encode_error)?;
    copy(&mut source, header.records_count, &mut |bytes| encoder.write(bytes).map_err(encode_error))?;
    let payload = encoder.finish().map_err(encode_error)?;
    let mut header = header.clone();
    header.attributes = header.attributes.with_compression(target.codec());
    seal(&mut header, &payload);
    Ok((header, payload.into()))
}

/// Copies the records without parsing them.
pub(super) fn copy_all(
    source: &mut StreamSource<'_>,
    _count: i32,
    write: Sink<'_>,
) -> Result<(), RewriteError> {
    loop {
        match source.chunk().map_err(unreadable)? {
            [] => return Ok(()),
            chunk => write(chunk)?,
        }
    }
}

/// Copies records whose layout has been checked, and gives them the offset deltas 0, 1, 2 and so on.
pub(super) fn copy_renumbered(
    source: &mut StreamSource<'_>,
    count: i32,
    write: Sink<'_>,
) -> Result<(), RewriteError> {
    let mut pending = Vec::new();
    for index in 0..count {
        let mut left = renumber(source, index.into(), &mut pending).map_err(unreadable)?;
        while left > 0 {
            let part = source.take(left.min(WINDOW_BYTES)).map_err(unreadable)?;
            left -= part.len();
            pending.extend_from_slice(part);
            if pending.len() >= WINDOW_BYTES {
                write(&pending)?;
                pending.clear();
            }
        }
    }
    write(&pending)
}

/// Copies a record up to its key, with another offset delta. Returns how many of its bytes are left.
fn renumber(source: &mut StreamSource<'_>, offset_delta: i64, out: &mut Vec<u8>) -> Result<usize, Fault> {
    let length = source.varint()? as usize;
    let start = source.position();
    let (attributes, timestamp_delta, _) = (source.byte()?, source.varlong()?, source.varint()?);
    let left = length - (source.position() - start) as usize;
    put_varint(out, (1 + varint_bytes(timestamp_delta) + varint_bytes(offset_delta) + left) as i64);
    out.push(attributes);
    put_varint(out, timestamp_delta);
    put_varint(out, offset_delta);
    Ok(left)
}

fn unreadable(fault: Fault) -> BatchError {
    match fault {
        Fault::Batch(error) => error,
        Fault::Reason(reason) => BatchError::Decompress(reason.into()),
    }
}
