//! Refuses records that the tool which exported them has visibly changed. `--exact` turns these checks off.

use std::ops::Range;

use anyhow::{Result, bail};
use ottla_admin::record_json::ParsedRecord;

use super::ProduceArgs;

/// As seconds, these timestamps are in the years 1973 to 2286. As milliseconds, they are all in early 1970.
const LIKELY_SECONDS: Range<i64> = 100_000_000..10_000_000_000;

/// # Errors
/// The record that was read from this line is damaged.
pub fn check(args: &ProduceArgs, line: &[u8], record: &ParsedRecord) -> Result<()> {
    let headers = record.headers.iter().map(|(_, value)| value);
    let mut parts = [&record.key, &record.value].into_iter().chain(headers).flatten();
    // A line of text, such as one of a log, may contain the character for other reasons.
    let is_damaged =
        |part: &Vec<u8>| has_replacement(part) && (args.json || part.iter().copied().any(is_binary));
    let is_in_seconds =
        args.timestamp.is_none() && record.timestamp_ms.is_some_and(|ms| LIKELY_SECONDS.contains(&ms));
    let problem = if is_in_seconds && !is_own_export(line) {
        "the timestamp looks like seconds, but milliseconds are expected: multiply it by 1000"
    } else if is_utf16(line) {
        "the input looks like UTF-16 without a byte order mark: convert it to UTF-8, for example with `iconv -f UTF-16LE -t UTF-8`"
    } else if parts.any(is_damaged) && !is_own_export(line) {
        "the record contains the replacement character U+FFFD, so the exporting tool has probably damaged binary data: export with `ottla consume --output json`"
    } else if args.key_separator.is_some()
        && !args.encoding.has_value()
        && record.value.as_deref() == Some(b"null")
    {
        "the value is the text \"null\", which is how Kafka's console consumer prints a tombstone: for a tombstone, leave the value empty and use --tombstones"
    } else {
        return Ok(());
    };
    bail!("{problem}; use --exact if the input is correct")
}

/// Control characters, except white space, escapes for colours, and separators of fields.
pub(super) fn is_binary(byte: u8) -> bool {
    matches!(byte, 0..=0x08 | 0x0e..=0x1a)
}

/// Whether zero bytes alternate with bytes of text.
fn is_utf16(line: &[u8]) -> bool {
    let is_character = |pair: &[u8; 2]| pair.contains(&0) && !pair.iter().copied().all(is_binary);
    line.len() >= 4 && line.array_windows().all(is_character)
}

/// Binary data may contain the same three bytes by chance, but is not valid UTF-8.
fn has_replacement(bytes: &[u8]) -> bool {
    bytes.contains(&0xef)
        && std::str::from_utf8(bytes).is_ok_and(|text| text.contains(char::REPLACEMENT_CHARACTER))
}

/// `ottla consume --output json` changes nothing, so the exported record was already like this.
fn is_own_export(line: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(line)
        .is_ok_and(|it| it["timestamp_ms"].is_i64() && it["offset"].is_i64())
}
