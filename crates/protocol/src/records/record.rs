//! One record: its layout in a batch, how it is read and written, and a fast walk over it without its contents.

use super::header::BatchError;
use super::sketch::{Sketch, glance};
use super::source::{Fault, SliceSource, Source};

/// A record with its contents, which borrow from the batch or from the iterator's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// Bits without a meaning yet.
    pub attributes: i8,
    /// Timestamp, as milliseconds after the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Offset, as a distance from the batch's base offset.
    pub offset_delta: i32,
    /// The key, if there is one; it may be empty.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone on a compacted topic.
    pub value: Option<&'a [u8]>,
    headers: Headers<'a>,
}

/// A record header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// The name; UTF-8 by convention, not checked.
    pub key: &'a [u8],
    /// The value, if there is one.
    pub value: Option<&'a [u8]>,
}

/// Iterator over the headers of a record, whose layout was checked when the record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headers<'a> {
    bytes: &'a [u8],
    left: u32,
}

impl<'a> Record<'a> {
    /// The record's headers in order; a name may occur more than once.
    #[must_use]
    pub fn headers(&self) -> Headers<'a> {
        self.headers
    }

    /// Parses a record from exactly its bytes, without its length.
    #[inline]
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Fault> {
        let mut source = SliceSource::new(body);
        let end = source.position() + body.len() as u64;
        let attributes = source.byte()? as i8;
        let timestamp_delta = source.varlong()?;
        let offset_delta = source.varint()?;
        let key = nullable(&mut source, end)?;
        let value = nullable(&mut source, end)?;
        let left = header_count(&mut source, end)?;
        let bytes = source.rest();
        for _ in 0..left {
            skip_header(&mut source, end)?;
        }
        expect_end(&source, end)?;
        Ok(Self { attributes, timestamp_delta, offset_delta, key, value, headers: Headers { bytes, left } })
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = RecordHeader<'a>;

    fn next(&mut self) -> Option<RecordHeader<'a>> {
        self.left = self.left.checked_sub(1)?;
        let mut source = SliceSource::new(self.bytes);
        let end = self.bytes.len() as u64;
        let header = nullable(&mut source, end)
            .and_then(|key| {
                Ok(RecordHeader { key: key.unwrap_or_default(), value: nullable(&mut source, end)? })
            })
            .expect("the headers were walked when the record was read");
        self.bytes = source.rest();
        Some(header)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

impl ExactSizeIterator for Headers<'_> {}

/// Walks over one record, including its length. Lengths must not exceed the rest of the record, and the record's own length not the
/// rest of the source.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "called for each record: a result that is handed over in memory costs as much as all else"
)]
pub(super) fn skim<S: Source>(source: &mut S) -> Result<Sketch, Fault> {
    // If the result was returned directly, the sketch of each record would go through memory, which is slow to read back.
    let (sketch, left) = match glance(source.at_hand()) {
        Some(found) => found,
        None => (walk_over(source)?, 0),
    };
    source.skip(left)?;
    Ok(sketch)
}

/// [`skim`] for any record. Not inlined, so that the loop around it stays small.
#[inline(never)]
fn walk_over<S: Source>(source: &mut S) -> Result<Sketch, Fault> {
    let length = record_length(source)?;
    let end = source.position() + length as u64;
    source.byte()?;
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let key_length = length_within(source, end, -1)?;
    source.skip(key_length.unwrap_or(0))?;
    let value_length = length_within(source, end, -1)?;
    source.skip(value_length.unwrap_or(0))?;
    for _ in 0..header_count(source, end)? {
        skip_header(source, end)?;
    }
    expect_end(source, end)?;
    Ok(Sketch { timestamp_delta, offset_delta, has_key: key_length.is_some() })
}

/// Reads a record's length, and checks that the source can still hold that much.
#[inline]
pub(super) fn record_length<S: Source>(source: &mut S) -> Result<usize, Fault> {
    let length = source.varint()?;
    let length = usize::try_from(length).map_err(|_| Fault::Reason("length is negative"))?;
    if length > source.record_bytes_max() {
        return Err(Fault::Reason("decompressed, it is larger than max.decompressed.message.bytes"));
    }
    source.expect(length)?;
    Ok(length)
}

#[inline]
fn length_within<S: Source>(source: &mut S, end: u64, least: i32) -> Result<Option<usize>, Fault> {
    let length = source.varint()?;
    if length < least {
        return Err(Fault::Reason("a length is negative"));
    }
    let Ok(length) = usize::try_from(length) else { return Ok(None) };
    if source.position().saturating_add(length as u64) > end {
        return Err(Fault::Reason("a length goes beyond the record"));
    }
    Ok(Some(length))
}

#[inline]
fn header_count<S: Source>(source: &mut S, end: u64) -> Result<u32, Fault> {
    let count = source.varint()?;
    let count = u32::try_from(count).map_err(|_| Fault::Reason("number of headers is negative"))?;
    // A header takes at least two bytes.
    if u64::from(count) * 2 > end.saturating_sub(source.position()) {
        return Err(Fault::Reason("number of headers goes beyond the record"));
    }
    Ok(count)
}

fn skip_header<S: Source>(source: &mut S, end: u64) -> Result<(), Fault> {
    let key = length_within(source, end, 0)?;
    source.skip(key.unwrap_or(0))?;
    let value = length_within(source, end, -1)?;
    source.skip(value.unwrap_or(0))
}

#[inline]
fn expect_end<S: Source>(source: &S, end: u64) -> Result<(), Fault> {
    if source.position() == end { Ok(()) } else { Err(Fault::Reason("contents differ from the length")) }
}

#[inline]
fn nullable<'a>(source: &mut SliceSource<'a>, end: u64) -> Result<Option<&'a [u8]>, Fault> {
    match length_within(source, end, -1)? {
        None => Ok(None),
        Some(length) => source.take(length).map(Some),
    }
}

/// Appends a record, including its length, to `out`.
pub(super) fn write_record(
    out: &mut Vec<u8>,
    (timestamp_delta, offset_delta): (i64, i32),
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader<'_>],
) {
    let optional = |bytes: Option<&[u8]>| match bytes {
        None => 1,
        Some(bytes) => varint_bytes(bytes.len() as i64) + bytes.len(),
    };
    let mut length = 1 + varint_bytes(timestamp_delta) + varint_bytes(i64::from(offset_delta));
    length += optional(key) + optional(value) + varint_bytes(headers.len() as i64);
    length += headers.iter().map(|h| optional(Some(h.key)) + optional(h.value)).sum::<usize>();
    put_varint(out, length as i64);
    out.push(0);
    put_varint(out, timestamp_delta);
    put_varint(out, i64::from(offset_delta));
    put_nullable(out, key);
    put_nullable(out, value);
    put_varint(out, headers.len() as i64);
    for header in headers {
        put_nullable(out, Some(header.key));
        put_nullable(out, header.value);
    }
}

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}

pub(super) fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut bits = zigzag(value);
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

pub(super) fn varint_bytes(value: i64) -> usize {
    let bits = 64 - zigzag(value).leading_zeros() as usize;
    bits.div_ceil(7).max(1)
}

/// Maps numbers of small magnitude, positive or negative, to small numbers.
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The error for a fault in the record with this index.
pub(super) fn at_record(fault: Fault, index: u32) -> BatchError {
    match fault {
        Fault::Reason(reason) => BatchError::Record { index, reason },
        Fault::Batch(error) => error,
    }
}
