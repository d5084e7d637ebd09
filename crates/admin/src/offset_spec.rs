//! Positions in a log, given by words, offsets, times or ages.

use ottla_client_sdk::Position;

use crate::times::{likely_time, now_ms, time_at, unsigned};
use crate::units::duration_text;

/// A position in a log, as people write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first record.
    Beginning,
    /// After the last record.
    End,
    /// This offset.
    Offset(i64),
    /// The first record with this timestamp or a later one, in milliseconds since 1970.
    Time(i64),
    /// This many records before the end.
    BeforeEnd(i64),
}

/// The forms that [`parse_offset_spec`] accepts, for error texts and help.
pub const OFFSET_SPEC_FORMS: &str = "beginning, end, an offset, -COUNT (records before the end), a date (2026-01-31, from 00:00 UTC), a time (2026-01-31T12:00:00Z, @MILLISECONDS) or an age (5m)";

/// Parses a position in a log. Ages are relative to `now_ms`.
fn parse_offset_spec_at(text: &str, now_ms: i64) -> Result<OffsetSpec, String> {
    match text {
        "beginning" | "earliest" | "start" => return Ok(OffsetSpec::Beginning),
        "end" | "latest" => return Ok(OffsetSpec::End),
        _ => {}
    }
    if let Some(offset) = unsigned(text) {
        return Ok(OffsetSpec::Offset(offset));
    }
    if let Some(count) = text.strip_prefix('-').and_then(unsigned) {
        return Ok(OffsetSpec::BeforeEnd(count));
    }
    let wrong = || format!("{text:?} is not an offset or a time: use {OFFSET_SPEC_FORMS}");
    time_at(text, now_ms)?.map(OffsetSpec::Time).ok_or_else(wrong)
}

/// Parses a position in a log. Ages are relative to the current time.
///
/// # Errors
/// A text with the likely spelling, or that lists the valid forms.
pub fn parse_offset_spec(text: &str) -> Result<OffsetSpec, String> {
    parse_offset_spec_at(text, now_ms())
}

impl OffsetSpec {
    /// The position to look up; the end for those that are relative to it.
    pub fn position(self) -> Position {
        match self {
            OffsetSpec::Beginning => Position::Beginning,
            OffsetSpec::End | OffsetSpec::BeforeEnd(_) => Position::End,
            OffsetSpec::Offset(offset) => Position::Offset(offset),
            OffsetSpec::Time(ms) => Position::Timestamp(ms),
        }
    }

    /// Says so if this is an offset beyond all of these ends of partitions.
    pub fn beyond(self, ends: impl IntoIterator<Item = i64>) -> Option<String> {
        let OffsetSpec::Offset(offset) = self else { return None };
        let end = ends.into_iter().max().filter(|end| *end < offset)?;
        let advice = likely_time(offset).map(|time| format!("; for a time, use {time}")).unwrap_or_default();
        Some(format!(
            "offset {offset} is beyond the end of every selected partition, which is {end} at most{advice}"
        ))
    }

    /// Reports an offset that is below the log start offset of a partition. 0 commonly means the beginning.
    pub fn deleted(self, beginnings: impl IntoIterator<Item = i64>) -> Option<String> {
        let OffsetSpec::Offset(offset @ 1..) = self else { return None };
        let beginning = beginnings.into_iter().max().filter(|beginning| *beginning > offset)?;
        Some(format!(
            "offset {offset} has been deleted from a selected partition, which now starts at {beginning}"
        ))
    }

    /// Says so if this is a time far ahead, for which no partition has `found` a record's timestamp.
    pub fn ahead(self, found: impl IntoIterator<Item = Option<i64>>) -> Option<String> {
        /// No time zone or wrong clock explains a time that is further ahead.
        const AHEAD_MS_MAX: i64 = 2 * 86_400_000;
        let OffsetSpec::Time(ms) = self else { return None };
        let ahead_ms = ms - now_ms();
        (ahead_ms >= AHEAD_MS_MAX && found.into_iter().all(|timestamp_ms| timestamp_ms.is_none())).then(
            || {
                format!(
                    "this time is {} in the future, and after every record",
                    duration_text(ahead_ms.unsigned_abs())
                )
            },
        )
    }

    /// Whether this place is after the other one, in every log.
    pub fn is_after(self, other: OffsetSpec) -> bool {
        match (self, other) {
            (OffsetSpec::Offset(one), OffsetSpec::Offset(other))
            | (OffsetSpec::Time(one), OffsetSpec::Time(other))
            | (OffsetSpec::BeforeEnd(other), OffsetSpec::BeforeEnd(one)) => one > other,
            _ => false,
        }
    }

    /// The resulting offset, where `found` is the broker's answer for [`OffsetSpec::position`].
    pub fn offset(self, found: i64, beginning: i64) -> i64 {
        match self {
            OffsetSpec::Offset(offset) => offset,
            OffsetSpec::BeforeEnd(count) => (found - count).max(beginning),
            OffsetSpec::Beginning | OffsetSpec::End | OffsetSpec::Time(_) => found,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000_000_000;

    #[test]
    fn places_are_words_numbers_times_and_ages() {
        let cases = [
            ("beginning", OffsetSpec::Beginning),
            ("latest", OffsetSpec::End),
            ("17", OffsetSpec::Offset(17)),
            ("-5", OffsetSpec::BeforeEnd(5)),
            ("@1500", OffsetSpec::Time(1500)),
            ("1970-01-01T00:00:02Z", OffsetSpec::Time(2000)),
            ("1970-01-02", OffsetSpec::Time(86_400_000)),
            ("1900-01-01", OffsetSpec::Time(0)),
            ("20260131", OffsetSpec::Offset(20_260_131)),
            ("1969-12-31T23:59:59.999Z", OffsetSpec::Time(0)),
            ("36500d", OffsetSpec::Time(0)),
            ("@1769860800000", OffsetSpec::Time(1_769_860_800_000)),
            ("2026-01-31T12:00:00.000Z", OffsetSpec::Time(1_769_860_800_000)),
            ("5m", OffsetSpec::Time(NOW - 300_000)),
        ];
        for (text, spec) in cases {
            assert_eq!(parse_offset_spec_at(text, NOW), Ok(spec), "{text}");
        }
        for text in ["", "middle", "@x", "--5", "5 minutes", "2026-02-30", "+5", "99999999999999999999d"] {
            assert!(
                parse_offset_spec_at(text, NOW).unwrap_err().contains("use beginning, end, an offset"),
                "{text}"
            );
        }
    }

    #[test]
    fn an_offset_is_beyond_only_if_no_partition_reaches_it() {
        let beyond = |offset| OffsetSpec::Offset(offset).beyond([3, 7]);
        assert_eq!((beyond(7), OffsetSpec::Time(8).beyond([3])), (None, None));
        assert!(beyond(8).unwrap().ends_with("which is 7 at most"));
        assert!(beyond(20_260_131).unwrap().ends_with("use 2026-01-31"));
        assert!(beyond(1_769_860_800_000).unwrap().contains("use @1769860800000"));
    }

    #[test]
    fn a_count_before_the_end_stops_at_the_beginning() {
        assert_eq!(OffsetSpec::BeforeEnd(5).offset(100, 0), 95);
        assert_eq!(OffsetSpec::BeforeEnd(5).offset(100, 98), 98);
        assert_eq!(OffsetSpec::Offset(7).offset(100, 0), 7);
        assert_eq!(OffsetSpec::Time(1).offset(42, 0), 42);
    }
}
