//! The fast path of validation, for typical records. This file imports nothing, so that its test can include it.

/// The part of a record that is read without its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sketch {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub has_key: bool,
}

/// Reads a typical record: completely in memory, without headers, and with no number of more than two bytes. Also returns the
/// record's size, including its length. `None` for all others, for invalid records, and near the end of the available bytes.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "called for each record: a call more is a tenth of what checking one costs"
)]
pub(super) fn glance(bytes: &[u8]) -> Option<(Sketch, usize)> {
    // A missing key or value has the length -1.
    let content_bytes = |length: i32| (length >= -1).then_some(length.max(0) as usize);
    let head = bytes.first_chunk()?;
    let (length, at) = short_varint(head, 0)?;
    let end = at + usize::try_from(length).ok()?;
    // Skips the attributes.
    let (timestamp_delta, at) = short_varint(head, at + 1)?;
    let (offset_delta, at) = short_varint(head, at)?;
    let (key_length, mut at) = short_varint(head, at)?;
    let value_length;
    if key_length <= 0 {
        content_bytes(key_length)?;
        (value_length, at) = short_varint(head, at)?;
    } else {
        let behind_key = at + key_length as usize;
        (value_length, at) = short_varint(bytes.get(behind_key..)?.first_chunk()?, 0)?;
        at += behind_key;
    }
    at += content_bytes(value_length)?;
    let ends_without_headers = bytes.get(at) == Some(&0) && at + 1 == end;
    let sketch = Sketch { timestamp_delta: timestamp_delta.into(), offset_delta, has_key: key_length >= 0 };
    ends_without_headers.then_some((sketch, end))
}

/// The number at `at`, and the position behind it; `None` if it takes more than two bytes. Numbers begin within the first eleven bytes.
#[inline]
fn short_varint(head: &[u8; 16], at: usize) -> Option<(i32, usize)> {
    let mut bits = u32::from(head[at & 15]);
    let mut end = at + 1;
    if bits >= 0x80 {
        let second = u32::from(head[end & 15]);
        if second >= 0x80 {
            return None;
        }
        bits = (bits & 0x7f) | (second << 7);
        end += 1;
    }
    Some(((bits >> 1) as i32 ^ -((bits & 1) as i32), end))
}
