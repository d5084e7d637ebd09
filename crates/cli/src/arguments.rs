//! Parses arguments with a syntax of their own: durations, positions in a log, counts with a unit, settings.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use ottla_client_sdk::Position;

/// The units of durations, with their milliseconds.
pub const DURATION_UNITS: &[(&str, u64)] =
    &[("ms", 1), ("s", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// The digits of a text, and the factor of the unit that follows them.
pub fn with_unit<'a>(text: &'a str, units: &[(&str, u64)]) -> Option<(&'a str, u64)> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).filter(|at| *at > 0)?);
    units.iter().find(|(name, _)| *name == unit).map(|(_, factor)| (digits, *factor))
}

/// A duration: `500ms`, `10s`, `5m`, `2h`, `7d`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration: say for example 500ms, 10s, 5m, 2h or 7d");
    let (number, unit_ms) = with_unit(text, DURATION_UNITS).ok_or_else(wrong)?;
    let number: u64 = number.parse().map_err(|_error| wrong())?;
    number.checked_mul(unit_ms).map(Duration::from_millis).ok_or_else(wrong)
}

/// Milliseconds in the form that [`duration`] reads, rounded down to a unit of which there are at least two.
pub fn duration_text(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (unit_ms, unit) = units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / unit_ms)
}

/// A count, optionally with a unit: `500`, `10k`, `2M` (thousands and millions).
///
/// # Errors
/// A text that lists the valid forms.
pub fn count(text: &str) -> Result<u64, String> {
    let (number, factor) = match text.strip_suffix(['k', 'K']) {
        Some(number) => (number, 1_000),
        None => text.strip_suffix('M').map_or((text, 1), |number| (number, 1_000_000)),
    };
    let count = number.replace('_', "").parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    count.ok_or_else(|| format!("{text:?} is not a count: say for example 500, 10k or 2M"))
}

/// A number of records per second: a count that is not 0.
///
/// # Errors
/// A text that says what is wrong.
pub fn rate(text: &str) -> Result<u64, String> {
    match count(text)? {
        0 => Err("nothing would be sent: say 1 or more".to_owned()),
        rate => Ok(rate),
    }
}

/// A number of bytes: `100`, `16KiB`, `1MiB`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn bytes(text: &str) -> Result<usize, String> {
    let (number, factor) = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("B", 1)]
        .iter()
        .find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)))
        .unwrap_or((text, 1));
    let bytes = number.parse::<usize>().ok().and_then(|number| number.checked_mul(factor));
    bytes.ok_or_else(|| format!("{text:?} is not a number of bytes: say for example 100, 16KiB or 1MiB"))
}

/// A transactional id.
///
/// # Errors
/// A text that says how long it may be.
pub fn transactional_id(text: &str) -> Result<String, String> {
    match i16::try_from(text.len()) {
        Ok(1..) => Ok(text.to_owned()),
        _ => Err(format!("say an id of 1 to {} bytes", i16::MAX)),
    }
}

/// The timeout of a transaction: a duration that the protocol can carry.
///
/// # Errors
/// A text that says what is wrong.
pub fn transaction_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    match i32::try_from(timeout.as_millis()) {
        Ok(1..) => Ok(timeout),
        _ => Err("say a time from 1ms to the brokers' transaction.max.timeout.ms".to_owned()),
    }
}

/// `KEY=VALUE`.
///
/// # Errors
/// A text that shows the valid form.
pub fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("say KEY=VALUE".to_owned()),
    }
}

/// A position in a log, as written on the command line.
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

/// The forms that [`offset_spec`] accepts, for error texts and help.
pub const OFFSET_SPEC_FORMS: &str = "beginning, end, an offset, -COUNT (records before the end), a date (2026-01-31, from 00:00 UTC), a time (2026-01-31T12:00:00Z, @MILLISECONDS) or an age (5m)";

/// Parses a position in a log. Ages are relative to `now_ms`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn offset_spec_at(text: &str, now_ms: i64) -> Result<OffsetSpec, String> {
    let wrong = || format!("{text:?} is not a place in a log: say {OFFSET_SPEC_FORMS}");
    match text {
        "beginning" | "earliest" | "start" => return Ok(OffsetSpec::Beginning),
        "end" | "latest" => return Ok(OffsetSpec::End),
        _ => {}
    }
    if let Some(time) = text.strip_prefix('@') {
        return time.parse().ok().filter(|ms| *ms >= 0).map(OffsetSpec::Time).ok_or_else(wrong);
    }
    if let Some(count) = text.strip_prefix('-') {
        return count.parse().ok().filter(|count| *count >= 0).map(OffsetSpec::BeforeEnd).ok_or_else(wrong);
    }
    if let Ok(offset) = text.parse::<i64>() {
        return Ok(OffsetSpec::Offset(offset));
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(OffsetSpec::Time(time.as_millisecond()));
    }
    // A longer text would parse too, and lose its time of day.
    if let (10, Ok(date)) = (text.len(), text.parse::<Date>()) {
        let midnight = date.to_zoned(TimeZone::UTC).map_err(|_error| wrong())?;
        return Ok(OffsetSpec::Time(midnight.timestamp().as_millisecond().max(0)));
    }
    let age = duration(text).map_err(|_error| wrong())?;
    Ok(OffsetSpec::Time(now_ms - i64::try_from(age.as_millis()).map_err(|_error| wrong())?))
}

/// Parses a position in a log. Ages are relative to the current time.
///
/// # Errors
/// The same as for [`offset_spec_at`].
pub fn offset_spec(text: &str) -> Result<OffsetSpec, String> {
    offset_spec_at(text, Timestamp::now().as_millisecond())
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

    /// The resulting offset, where `found` is the broker's answer for [`OffsetSpec::position`].
    pub fn offset(self, found: i64, beginning: i64) -> i64 {
        match self {
            OffsetSpec::Offset(offset) => offset,
            OffsetSpec::BeforeEnd(count) => (found - count).max(beginning),
            OffsetSpec::Beginning | OffsetSpec::End | OffsetSpec::Time(_) => found,
        }
    }
}

/// Partitions: `3`, `0,2`, `0-4`, or several of them.
///
/// # Errors
/// A text that lists the valid forms.
pub fn partitions(text: &str) -> Result<Partitions, String> {
    let wrong = || format!("{text:?} names no partitions: say for example 3 or 0,2 or 0-4");
    let mut indexes = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (i32, i32) =
            (first.parse().map_err(|_error| wrong())?, last.parse().map_err(|_error| wrong())?);
        if first < 0 || last < first || last - first > 100_000 {
            return Err(wrong());
        }
        indexes.extend(first..=last);
    }
    indexes.sort_unstable();
    indexes.dedup();
    Ok(Partitions(indexes))
}

/// Indexes of partitions, sorted and without duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitions(pub Vec<i32>);

impl fmt::Display for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

/// Replaces escape sequences: `\t`, `\n`, `\r`, `\0` and `\\` have the same meaning as in Rust.
pub fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            plain.push(character);
            continue;
        }
        match rest.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('0') => plain.push('\0'),
            Some('\\') | None => plain.push('\\'),
            Some(other) => plain.extend(['\\', other]),
        }
    }
    plain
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
            ("5m", OffsetSpec::Time(NOW - 300_000)),
        ];
        for (text, spec) in cases {
            assert_eq!(offset_spec_at(text, NOW), Ok(spec), "{text}");
        }
        for text in [
            "",
            "middle",
            "@x",
            "--5",
            "5 minutes",
            "2026-02-30",
            "2026-01-31T12:00",
            "99999999999999999999d",
        ] {
            assert!(
                offset_spec_at(text, NOW).unwrap_err().contains("say beginning, end, an offset"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_count_before_the_end_stops_at_the_beginning() {
        assert_eq!(OffsetSpec::BeforeEnd(5).offset(100, 0), 95);
        assert_eq!(OffsetSpec::BeforeEnd(5).offset(100, 98), 98);
        assert_eq!(OffsetSpec::Offset(7).offset(100, 0), 7);
        assert_eq!(OffsetSpec::Time(1).offset(42, 0), 42);
    }

    #[test]
    fn spans_counts_and_bytes_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2h"), Ok(Duration::from_secs(7200)));
        assert_eq!(
            [0, 1999, 60_000, 900_500, 7_200_000].map(duration_text),
            ["0ms", "1999ms", "60s", "15m", "2h"]
        );
        assert!(duration("5").is_err() && duration("s").is_err() && duration("-1s").is_err());
        assert_eq!((count("10k"), count("2M"), count("1_000")), (Ok(10_000), Ok(2_000_000), Ok(1000)));
        assert!(count("k").is_err() && count("99999999999999999999").is_err());
        assert!(rate("2k") == Ok(2000) && rate("0").is_err() && rate("k").is_err());
        assert_eq!((bytes("100"), bytes("16KiB"), bytes("3B")), (Ok(100), Ok(16384), Ok(3)));
        assert!(bytes("1GB").is_err());
    }

    #[test]
    fn partitions_are_numbers_lists_and_ranges() {
        assert_eq!(partitions("3"), Ok(Partitions(vec![3])));
        assert_eq!(partitions("4,0-2,1"), Ok(Partitions(vec![0, 1, 2, 4])));
        assert!(partitions("2-1").is_err() && partitions("a").is_err() && partitions("").is_err());
        assert!(partitions("0-2147483647").is_err());
    }

    #[test]
    fn escapes_are_those_of_rust() {
        assert_eq!(unescape(r"a\tb\n\\\x"), "a\tb\n\\\\x");
    }
}
