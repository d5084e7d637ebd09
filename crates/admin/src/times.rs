//! How points in time are read and written. They are in milliseconds since 1970.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use ottla_protocol::text::span;

use crate::units::parse_duration;

pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// `3 min ago`
pub fn ago(timestamp_ms: i64) -> String {
    format!("{} ago", span(now_ms().saturating_sub(timestamp_ms)))
}

/// `2026-01-31T12:00:00.123Z`; `None` beyond the calendar.
pub fn time_text(ms: i64) -> Option<String> {
    Timestamp::from_millisecond(ms).ok().map(|time| format!("{time:.3}"))
}

/// A date, a time or an age, in milliseconds since 1970.
///
/// # Errors
/// A text with the likely spelling, or that lists the valid forms.
pub fn parse_time(text: &str) -> Result<i64, String> {
    time_at(text, now_ms())?.ok_or_else(|| {
        let advice = unsigned(text).and_then(likely_time).unwrap_or_else(|| {
            "for example 2026-01-31, 2026-01-31T12:00:00Z, @MILLISECONDS or an age such as 5m".to_owned()
        });
        format!("{text:?} is not a time: use {advice}")
    })
}

/// A [`parse_time`], where a number cannot be an offset and so needs no `@`.
///
/// # Errors
/// The same as for [`parse_time`].
pub fn parse_timestamp(text: &str) -> Result<i64, String> {
    text.parse().map_or_else(|_error| parse_time(text), |number| milliseconds(number, ""))
}

/// A [`parse_timestamp`] for a form which says that times are in UTC, so that they need no zone. It is never before 1970.
///
/// # Errors
/// The same as for [`parse_time`] and [`refuse_short_number`].
pub fn parse_timestamp_in_utc(text: &str) -> Result<i64, String> {
    // Pages show `12:00 UTC` and `14:00 UTC+02:00`.
    let text = &text.trim().replacen(" UTC", "", 1);
    refuse_short_number(text)?;
    let without_zone = || {
        let time: DateTime = text.parse().ok().filter(|_| unsigned(text).is_none())?;
        Some(TimeZone::UTC.to_timestamp(time).ok()?.as_millisecond())
    };
    parse_timestamp(text).or_else(|wrong| without_zone().ok_or(wrong)).map(|ms| ms.max(0))
}

/// Refuses a number such as `1200` or `@2026`. As milliseconds it is in 1970, and it is more likely an offset, a year or a time of day.
///
/// # Errors
/// A text with the valid forms.
pub fn refuse_short_number(text: &str) -> Result<(), String> {
    match text.strip_prefix('@').unwrap_or(text).parse::<i64>() {
        Ok(ms @ ..1_000_000_000) if ms != 0 && likely_time(ms).is_none() => Err(format!(
            "{text} would be read as milliseconds since 1970: use a time such as 2026-01-31T12:00:00Z, or an age such as 2h"
        )),
        _ => Ok(()),
    }
}

/// `None` if the text does not resemble a time. It is never before 1970: on the wire, -1 means the end of a log.
pub(crate) fn time_at(text: &str, now_ms: i64) -> Result<Option<i64>, String> {
    let ms = if let Some(number) = text.strip_prefix('@') {
        unsigned(number).map(|number| milliseconds(number, "@")).transpose()?
    } else if let Ok(time) = text.parse::<Timestamp>() {
        Some(time.as_millisecond())
    } else if let (10, Ok(date)) = (text.len(), text.parse::<Date>()) {
        // A longer text would parse too, and lose its time of day.
        date.to_zoned_datetime(TimeZone::UTC).ok().map(|midnight| midnight.timestamp().as_millisecond())
    } else if let (11.., Ok(time)) = (text.len(), text.parse::<DateTime>()) {
        return Err(format!("{text:?} has no time zone: use {time}Z for UTC, or for example {time}+01:00"));
    } else if let Some(age) = text.strip_prefix('-').filter(|age| parse_duration(age).is_ok()) {
        return Err(format!("an age cannot be negative: use {age}"));
    } else {
        parse_duration(text).ok().and_then(|age| i64::try_from(age.as_millis()).ok()).map(|age| now_ms - age)
    };
    Ok(ms.map(|ms| ms.max(0)))
}

/// Digits only: `+5` is hardly meant as offset 5.
pub(crate) fn unsigned(text: &str) -> Option<i64> {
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
            "{number} looks like {unit} since 1970, but milliseconds are expected: use {sign}{ms}{}",
            in_brackets(ms)
        )),
        None if number >= 10_i64.pow(13) => Err(format!(
            "{number} milliseconds since 1970 is centuries in the future: use 13 digits, or for example 2026-01-31T12:00:00Z"
        )),
        None => likely_time(number)
            .map_or(Ok(number), |date| Err(format!("{number} looks like a date: use {date}"))),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offset_spec::parse_offset_spec;

    #[test]
    fn a_time_that_can_hardly_be_meant_is_refused_with_its_likely_spelling() {
        let noon = "use @1769860800000 (2026-01-31T12:00:00Z)";
        for (text, likely) in [
            ("@1769860800", noon),
            ("@1769860800000000", noon),
            ("@1769860800000000000", noon),
            ("2026-01-31 12:00", "use 2026-01-31T12:00:00Z"),
            ("-5m", "use 5m"),
            ("@20260131", "use 2026-01-31"),
            ("@20260131120000", "centuries in the future"),
        ] {
            for error in [
                parse_offset_spec(text).unwrap_err(),
                parse_time(text).unwrap_err(),
                parse_timestamp(text).unwrap_err(),
            ] {
                assert!(error.contains(likely), "{text}: {error}");
            }
        }
        assert!(parse_time("1769860800").unwrap_err().contains(noon));
        assert!(parse_timestamp("1769860800").unwrap_err().contains("use 1769860800000 "));
        assert_eq!(
            ["1769860800000", "2026-01-31T12:00:00Z"].map(parse_timestamp),
            [const { Ok(1_769_860_800_000) }; 2]
        );
    }

    #[test]
    fn times_in_forms_are_in_utc_unless_they_say_otherwise() {
        for text in ["1970-01-02", " 1970-01-02 00:00", "1970-01-02T01:00:00+01:00"] {
            assert_eq!(parse_timestamp_in_utc(text), Ok(86_400_000), "{text}");
        }
        assert_eq!(parse_timestamp_in_utc("0"), Ok(0));
        assert_eq!(parse_timestamp_in_utc(&time_text(1_769_860_800_123).unwrap()), Ok(1_769_860_800_123));
        for text in ["", "1970-13-01", "1769860800", "1769860800000000", "20260131", "1200", "@1200", "-2"] {
            assert!(parse_timestamp_in_utc(text).is_err(), "{text}");
        }
    }
}
