//! How durations, sizes and counts are read and written. Durations and sizes that are written can be read again.

use std::time::Duration;

/// The units of durations, with their milliseconds.
const DURATION_UNITS: &[(&str, u64)] = &[
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("hour", 3_600_000),
    ("hours", 3_600_000),
    ("d", DAY_MS),
    ("day", DAY_MS),
    ("days", DAY_MS),
    ("w", 7 * DAY_MS),
    ("week", 7 * DAY_MS),
    ("weeks", 7 * DAY_MS),
];
/// The units of sizes, with their bytes.
pub(crate) const SIZE_UNITS: &[(&str, u64)] =
    &[("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];
const DAY_MS: u64 = 86_400_000;

/// A number with a unit, such as `7d` or `1.50 MiB`, in the smallest unit. It saturates far beyond 64 bits.
#[derive(Clone, Copy)]
pub(crate) struct Amount {
    /// Rounded to the nearest.
    pub whole: u128,
    pub is_exact: bool,
}

/// `None` if the text is no number with one of these units.
pub(crate) fn with_unit(text: &str, units: &[(&str, u64)]) -> Option<Amount> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let (_, factor) = units.iter().find(|(name, _)| *name == unit.trim_start())?;
    let (before, behind) = number.split_once('.').unwrap_or((number, ""));
    // Sizes are printed with up to two decimals. With three, the point may separate thousands.
    if before.is_empty() || behind.len() > 2 || behind.contains('.') {
        return None;
    }
    let hundredths: u128 = format!("{before}{behind:0<2}").parse().unwrap_or(u128::MAX);
    let hundredths = hundredths.saturating_mul((*factor).into());
    Some(Amount { whole: hundredths.saturating_add(50) / 100, is_exact: hundredths.is_multiple_of(100) })
}

/// A duration: `500ms`, `10s`, `5m`, `2h`, `7d`, `1w`, or two of them, the larger unit first: `3m20s`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let ms = milliseconds(text).filter(|ms| ms.is_exact).and_then(|ms| ms.whole.try_into().ok());
    ms.map(Duration::from_millis)
        .ok_or_else(|| format!("{text:?} is not a duration: use a value such as 500ms, 10s, 5m, 2h or 7d"))
}

/// `None` if the text is no duration.
pub(crate) fn milliseconds(text: &str) -> Option<Amount> {
    let unit = text.find(char::is_alphabetic)?;
    let Some(second) = text[unit..].find(|c: char| c.is_ascii_digit()) else {
        return with_unit(text, DURATION_UNITS);
    };
    let (first, second) = text.split_at(unit + second);
    let (first, second) = (with_unit(first, DURATION_UNITS)?, with_unit(second, DURATION_UNITS)?);
    let whole = first.whole.saturating_add(second.whole);
    (first.whole > second.whole).then_some(Amount { whole, is_exact: first.is_exact && second.is_exact })
}

/// The units in which durations are written.
const WRITTEN_UNITS: [(i128, &str); 4] =
    [(DAY_MS as i128, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];

/// Milliseconds, rounded down to two units at most: `90s`, `3m20s`, `7d`.
pub fn duration_text(ms: impl Into<i128>) -> String {
    let ms = ms.into();
    // The largest unit of which there are at least two, and the smaller ones.
    let mut units = WRITTEN_UNITS.into_iter().filter(|(unit_ms, _)| ms >= 2 * unit_ms);
    let Some((unit_ms, unit)) = units.next() else { return format!("{ms}ms") };
    match units.next().filter(|(next_ms, _)| ms % unit_ms >= *next_ms) {
        Some((next_ms, next)) => format!("{}{unit}{}{next}", ms / unit_ms, ms % unit_ms / next_ms),
        None => format!("{}{unit}", ms / unit_ms),
    }
}

/// A count, optionally with a unit: `500`, `10k`, `2M` (thousands and millions).
///
/// # Errors
/// A text that lists the valid forms.
pub fn parse_count(text: &str) -> Result<u64, String> {
    let (number, factor) = match text.strip_suffix(['k', 'K']) {
        Some(number) => (number, 1_000),
        None => text.strip_suffix('M').map_or((text, 1), |number| (number, 1_000_000)),
    };
    let count = number.replace('_', "").parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    count.ok_or_else(|| format!("{text:?} is not a count: use a value such as 500, 10k or 2M"))
}

/// A rate without the `/s` that it is printed with.
pub fn per_second(text: &str) -> &str {
    text.strip_suffix("/s").unwrap_or(text)
}

/// A number of records per second: a count that is not 0.
///
/// # Errors
/// A text that says what is wrong.
pub fn parse_rate(text: &str) -> Result<u64, String> {
    match parse_count(per_second(text))? {
        0 => Err("nothing would be sent: the value must be at least 1".to_owned()),
        rate => Ok(rate),
    }
}

/// A number of bytes: `100`, `16KiB`, `1.50 MiB`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn parse_bytes(text: &str) -> Result<usize, String> {
    let bytes =
        with_unit(text, SIZE_UNITS).map_or_else(|| text.parse().ok(), |bytes| bytes.whole.try_into().ok());
    bytes.ok_or_else(|| {
        let advice = likely_size(text).unwrap_or_else(|| "for example 100, 16KiB or 1MiB".to_owned());
        format!("{text:?} is not a number of bytes: use {advice}")
    })
}

/// `10MiB` for `10MB`, `10m` and the like.
pub(crate) fn likely_size(text: &str) -> Option<String> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let (name, _) = SIZE_UNITS.iter().find(|(name, _)| unit.to_uppercase().starts_with(&name[..1]))?;
    Some(format!("{number}{name}")).filter(|likely| likely != text && with_unit(likely, SIZE_UNITS).is_some())
}

/// `1,234`
pub fn count_text(count: i64) -> String {
    let mut text = count.to_string();
    let sign = usize::from(count < 0);
    for position in (sign + 1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// `1.5 MiB`
pub fn bytes_text(bytes: impl Into<i128>) -> String {
    scaled(bytes.into() as f64, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB"])
}

/// For limits, which are not rounded: `10MiB`. `None` if it is no whole number of KiB.
pub fn exact_bytes_text(bytes: f64) -> Option<String> {
    let (name, size) = SIZE_UNITS[1..=3].iter().rfind(|(_, size)| bytes % *size as f64 == 0.0)?;
    Some(format!("{}{name}", bytes / *size as f64))
}

/// `1.2k`
pub fn compact_text(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "G", "T", "P"])
}

fn scaled(mut value: f64, step: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value.abs().round() >= step && unit + 1 < units.len() {
        (value, unit) = (value / step, unit + 1);
    }
    let text = format!("{value:.*}", usize::from(value.abs() < 100.0));
    format!("{}{}", text.strip_suffix(".0").unwrap_or(&text), units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_is_taken() {
        for size in [0_u64, 512, 1536, 10 << 20, 3 << 40] {
            assert_eq!(parse_bytes(&bytes_text(size)), Ok(size as usize));
        }
        for ms in [0, 1999, 60_000, 200_000, 216_000_000] {
            assert_eq!(parse_duration(&duration_text(ms)), Ok(Duration::from_millis(ms)));
        }
        for text in ["20s3m", "1h2m3s", "3m20", "3m0.5ms", "3ä20s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert_eq!((parse_bytes("1.23 KiB"), parse_rate("5k/s")), (Ok(1260), Ok(5000)));
        let seconds =
            ["90 s", "15 min", "1.5h", "3 days"].map(|text| parse_duration(text).unwrap().as_secs());
        assert_eq!(seconds, [90, 900, 5400, 259_200]);
        assert!(
            parse_duration("0.5ms").is_err()
                && parse_duration("1.000s").is_err()
                && parse_bytes("1..KiB").is_err()
        );
        assert!(parse_bytes("10mb").unwrap_err().ends_with("use 10MiB"));
    }

    #[test]
    fn spans_counts_and_bytes_have_units() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("2h"), Ok(Duration::from_secs(7200)));
        assert!(
            parse_duration("5").is_err() && parse_duration("s").is_err() && parse_duration("-1s").is_err()
        );
        assert_eq!(
            (parse_count("10k"), parse_count("2M"), parse_count("1_000")),
            (Ok(10_000), Ok(2_000_000), Ok(1000))
        );
        assert!(parse_count("k").is_err() && parse_count("99999999999999999999").is_err());
        assert!(parse_rate("2k") == Ok(2000) && parse_rate("0").is_err() && parse_rate("k").is_err());
        assert_eq!(
            (parse_bytes("100"), parse_bytes("16KiB"), parse_bytes("3B")),
            (Ok(100), Ok(16384), Ok(3))
        );
        assert!(parse_bytes("1GB").is_err());
    }

    #[test]
    fn values_are_written_for_people() {
        let counts = [0, 999, 1000, -123, -123_456, 1_234_567].map(count_text);
        assert_eq!(counts.join(" "), "0 999 1,000 -123 -123,456 1,234,567");
        assert_eq!([0, 1023, 1536, 200 << 20].map(bytes_text), ["0 B", "1023 B", "1.5 KiB", "200 MiB"]);
        let limits = [1536.0, 1_572_864.0, 10_485_760.0].map(exact_bytes_text);
        assert_eq!(limits.each_ref().map(Option::as_deref), [None, Some("1536KiB"), Some("10MiB")]);
        assert_eq!([0.5, 999.9, 1234.0].map(compact_text), ["0.5", "1k", "1.2k"]);
        let durations = [0, 1999, 60_000, 185_000, 900_500, 7_200_000, 216_000_000].map(duration_text);
        assert_eq!(durations.join(" "), "0ms 1999ms 60s 3m5s 15m 2h 2d12h");
    }
}
