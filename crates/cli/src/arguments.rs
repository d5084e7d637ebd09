//! Parses arguments with a syntax of their own: durations, positions in a log, counts with a unit, settings.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use ottla_client_sdk::{Error, Position, Topic};

/// The units of durations, with their milliseconds.
pub const DURATION_UNITS: &[(&str, u64)] = &[
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", DAY_MS),
    ("day", DAY_MS),
    ("days", DAY_MS),
];
/// The units of sizes, with their bytes.
pub const SIZE_UNITS: &[(&str, u64)] =
    &[("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];
const DAY_MS: u64 = 86_400_000;

/// A number with a unit, such as `7d` or `1.50 MiB`, in the smallest unit. It saturates far beyond 64 bits.
#[derive(Clone, Copy)]
pub struct Amount {
    /// Rounded to the nearest.
    pub whole: u128,
    pub is_exact: bool,
}

/// `None` if the text is no number with one of these units.
pub fn with_unit(text: &str, units: &[(&str, u64)]) -> Option<Amount> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let (_, factor) = units.iter().find(|(name, _)| *name == unit.trim_start())?;
    let (before, behind) = number.split_once('.').unwrap_or((number, ""));
    // Sizes are printed with two decimals. With three, the point may separate thousands.
    if before.is_empty() || behind.len() > 2 || behind.contains('.') {
        return None;
    }
    let hundredths: u128 = format!("{before}{behind:0<2}").parse().unwrap_or(u128::MAX);
    let hundredths = hundredths.saturating_mul((*factor).into());
    Some(Amount { whole: hundredths.saturating_add(50) / 100, is_exact: hundredths.is_multiple_of(100) })
}

/// A duration: `500ms`, `10s`, `5m`, `2h`, `7d`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn duration(text: &str) -> Result<Duration, String> {
    let ms = with_unit(text, DURATION_UNITS).filter(|ms| ms.is_exact).and_then(|ms| ms.whole.try_into().ok());
    ms.map(Duration::from_millis)
        .ok_or_else(|| format!("{text:?} is not a duration: say for example 500ms, 10s, 5m, 2h or 7d"))
}

/// Milliseconds in the form that [`duration`] reads, rounded down to a unit of which there are at least two.
pub fn duration_text(ms: u64) -> String {
    let units = [(DAY_MS, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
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

/// A rate without the `/s` that it is printed with.
pub fn per_second(text: &str) -> &str {
    text.strip_suffix("/s").unwrap_or(text)
}

/// A number of records per second: a count that is not 0.
///
/// # Errors
/// A text that says what is wrong.
pub fn rate(text: &str) -> Result<u64, String> {
    match count(per_second(text))? {
        0 => Err("nothing would be sent: say 1 or more".to_owned()),
        rate => Ok(rate),
    }
}

/// A number of bytes: `100`, `16KiB`, `1.50 MiB`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn bytes(text: &str) -> Result<usize, String> {
    let bytes =
        with_unit(text, SIZE_UNITS).map_or_else(|| text.parse().ok(), |bytes| bytes.whole.try_into().ok());
    bytes.ok_or_else(|| {
        let advice = likely_size(text).unwrap_or_else(|| "for example 100, 16KiB or 1MiB".to_owned());
        format!("{text:?} is not a number of bytes: say {advice}")
    })
}

/// `10MiB` for `10MB`, `10m` and the like.
pub fn likely_size(text: &str) -> Option<String> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let (name, _) = SIZE_UNITS.iter().find(|(name, _)| unit.to_uppercase().starts_with(&name[..1]))?;
    Some(format!("{number}{name}")).filter(|likely| likely != text && with_unit(likely, SIZE_UNITS).is_some())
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
/// A text with the likely spelling, or that lists the valid forms.
pub fn offset_spec_at(text: &str, now_ms: i64) -> Result<OffsetSpec, String> {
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
    let wrong = || format!("{text:?} is not a place in a log: say {OFFSET_SPEC_FORMS}");
    time_at(text, now_ms)?.map(OffsetSpec::Time).ok_or_else(wrong)
}

/// A date, a time or an age, in milliseconds since 1970.
///
/// # Errors
/// A text with the likely spelling, or that lists the valid forms.
pub fn time(text: &str) -> Result<i64, String> {
    time_at(text, Timestamp::now().as_millisecond())?.ok_or_else(|| {
        let advice = unsigned(text).and_then(likely_time).unwrap_or_else(|| {
            "for example 2026-01-31, 2026-01-31T12:00:00Z, @MILLISECONDS or an age such as 5m".to_owned()
        });
        format!("{text:?} is not a time: say {advice}")
    })
}

/// A [`time`], where a number cannot be an offset and so needs no `@`.
///
/// # Errors
/// The same as for [`time`].
pub fn timestamp(text: &str) -> Result<i64, String> {
    text.parse().map_or_else(|_error| time(text), |number| milliseconds(number, ""))
}

/// `None` if the text does not resemble a time. It is never before 1970: on the wire, -1 means the end of a log.
fn time_at(text: &str, now_ms: i64) -> Result<Option<i64>, String> {
    let ms = if let Some(number) = text.strip_prefix('@') {
        unsigned(number).map(|number| milliseconds(number, "@")).transpose()?
    } else if let Ok(time) = text.parse::<Timestamp>() {
        Some(time.as_millisecond())
    } else if let (10, Ok(date)) = (text.len(), text.parse::<Date>()) {
        // A longer text would parse too, and lose its time of day.
        date.to_zoned(TimeZone::UTC).ok().map(|midnight| midnight.timestamp().as_millisecond())
    } else if let (11.., Ok(time)) = (text.len(), text.parse::<DateTime>()) {
        return Err(format!("{text:?} has no time zone: say {time}Z for UTC, or for example {time}+01:00"));
    } else if let Some(age) = text.strip_prefix('-').filter(|age| duration(age).is_ok()) {
        return Err(format!("an age has no minus: say {age}"));
    } else {
        duration(text).ok().and_then(|age| i64::try_from(age.as_millis()).ok()).map(|age| now_ms - age)
    };
    Ok(ms.map(|ms| ms.max(0)))
}

/// Digits only: `+5` is hardly meant as offset 5.
fn unsigned(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The unit in which a number is a time of our age, as its length shows, and that time in milliseconds.
fn since_1970(number: i64) -> Option<(&'static str, i64)> {
    match number.checked_ilog10()? + 1 {
        10 => Some(("seconds", number * 1_000)),
        13 => Some(("milliseconds", number)),
        16 => Some(("microseconds", number / 1_000)),
        19 => Some(("nanoseconds", number / 1_000_000)),
        _ => None,
    }
}

/// Refuses a time in another unit, which would be in January 1970 or centuries ahead. `sign` is written before the number.
fn milliseconds(number: i64, sign: &str) -> Result<i64, String> {
    match since_1970(number) {
        Some((unit, ms)) if ms != number => Err(format!(
            "{number} looks like {unit} since 1970, but these are milliseconds: say {sign}{ms}{}",
            in_brackets(ms)
        )),
        None if number >= 10_i64.pow(13) => Err(format!(
            "{number} milliseconds since 1970 are centuries ahead: say 13 digits, or for example 2026-01-31T12:00:00Z"
        )),
        None => likely_time(number)
            .map_or(Ok(number), |date| Err(format!("{number} looks like a date: say {date}"))),
        Some(_) => Ok(number),
    }
}

fn in_brackets(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map(|time| format!(" ({time})")).unwrap_or_default()
}

/// How to write the time or the date that this number looks like.
pub fn likely_time(number: i64) -> Option<String> {
    let date =
        || number.to_string().parse::<Date>().ok().filter(|_| (20_000_000..21_000_000).contains(&number));
    let time = since_1970(number).map(|(_, ms)| format!("@{ms}{}", in_brackets(ms)));
    time.or_else(|| Some(date()?.to_string()))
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

    /// Says so if this is an offset beyond all of these ends of partitions.
    pub fn beyond(self, ends: impl IntoIterator<Item = i64>) -> Option<String> {
        let OffsetSpec::Offset(offset) = self else { return None };
        let end = ends.into_iter().max().filter(|end| *end < offset)?;
        let advice = likely_time(offset).map(|time| format!("; for a time, say {time}")).unwrap_or_default();
        Some(format!(
            "offset {offset} is beyond the end of every selected partition, which is {end} at most{advice}"
        ))
    }

    /// Says so if this is a time far ahead, for which no partition has `found` a record's timestamp.
    pub fn ahead(self, found: impl IntoIterator<Item = Option<i64>>) -> Option<String> {
        /// No time zone or wrong clock explains a time that is further ahead.
        const AHEAD_MS_MAX: i64 = 2 * 86_400_000;
        let OffsetSpec::Time(ms) = self else { return None };
        let ahead_ms = ms - Timestamp::now().as_millisecond();
        (ahead_ms >= AHEAD_MS_MAX && found.into_iter().all(|timestamp_ms| timestamp_ms.is_none())).then(
            || {
                format!(
                    "this time is {} ahead, and after every record",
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

/// Partitions: `3`, `0,2`, `0-4`, or several of them.
///
/// # Errors
/// A text that lists the valid forms.
pub fn partitions(text: &str) -> Result<Partitions, String> {
    let wrong = || format!("{text:?} names no partitions: say for example 3 or 0,2 or 0-4");
    let mut indexes = Vec::new();
    for part in text.split(',').map(str::trim) {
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

impl Partitions {
    /// The indexes that are `named`, or all of the topic.
    ///
    /// # Errors
    /// One that the topic does not have.
    pub fn of(named: Option<&Partitions>, topic: &Topic) -> Result<Vec<i32>, Error> {
        let count = topic.partitions_count();
        let Some(Partitions(indexes)) = named else { return Ok((0..count).collect()) };
        match indexes.iter().find(|index| **index >= count) {
            Some(&partition) => {
                Err(Error::NoSuchPartition { topic: topic.name.to_string(), partition, count })
            }
            None => Ok(indexes.clone()),
        }
    }
}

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
            ("1969-12-31T23:59:59.999Z", OffsetSpec::Time(0)),
            ("36500d", OffsetSpec::Time(0)),
            ("@1769860800000", OffsetSpec::Time(1_769_860_800_000)),
            ("2026-01-31T12:00:00.000Z", OffsetSpec::Time(1_769_860_800_000)),
            ("5m", OffsetSpec::Time(NOW - 300_000)),
        ];
        for (text, spec) in cases {
            assert_eq!(offset_spec_at(text, NOW), Ok(spec), "{text}");
        }
        for text in ["", "middle", "@x", "--5", "5 minutes", "2026-02-30", "+5", "99999999999999999999d"] {
            assert!(
                offset_spec_at(text, NOW).unwrap_err().contains("say beginning, end, an offset"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_time_that_can_hardly_be_meant_is_refused_with_its_likely_spelling() {
        let noon = "say @1769860800000 (2026-01-31T12:00:00Z)";
        for (text, likely) in [
            ("@1769860800", noon),
            ("@1769860800000000", noon),
            ("@1769860800000000000", noon),
            ("2026-01-31 12:00", "say 2026-01-31T12:00:00Z"),
            ("-5m", "say 5m"),
            ("@20260131", "say 2026-01-31"),
            ("@20260131120000", "centuries ahead"),
        ] {
            for error in
                [offset_spec(text).unwrap_err(), time(text).unwrap_err(), timestamp(text).unwrap_err()]
            {
                assert!(error.contains(likely), "{text}: {error}");
            }
        }
        assert!(time("1769860800").unwrap_err().contains(noon));
        assert!(timestamp("1769860800").unwrap_err().contains("say 1769860800000 "));
        assert_eq!(
            ["1769860800000", "2026-01-31T12:00:00Z"].map(timestamp),
            [const { Ok(1_769_860_800_000) }; 2]
        );
    }

    #[test]
    fn an_offset_is_beyond_only_if_no_partition_reaches_it() {
        let beyond = |offset| OffsetSpec::Offset(offset).beyond([3, 7]);
        assert_eq!((beyond(7), OffsetSpec::Time(8).beyond([3])), (None, None));
        assert!(beyond(8).unwrap().ends_with("which is 7 at most"));
        assert!(beyond(20_260_131).unwrap().ends_with("say 2026-01-31"));
        assert!(beyond(1_769_860_800_000).unwrap().contains("say @1769860800000"));
    }

    #[test]
    fn what_is_printed_is_taken() {
        for size in [0, 512, 1536, 10 << 20, 3 << 40] {
            assert_eq!(bytes(&indicatif::HumanBytes(size).to_string()), Ok(size as usize));
        }
        assert_eq!((bytes("1.23 KiB"), rate("5k/s")), (Ok(1260), Ok(5000)));
        let seconds = ["90 s", "15 min", "1.5h", "3 days"].map(|text| duration(text).unwrap().as_secs());
        assert_eq!(seconds, [90, 900, 5400, 259_200]);
        assert!(duration("0.5ms").is_err() && duration("1.000s").is_err() && bytes("1..KiB").is_err());
        assert!(bytes("10mb").unwrap_err().ends_with("say 10MiB"));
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
