//! Durations and sizes in settings: `7d` and `1GiB` become numbers in the unit of their key, since brokers take only those.

use crate::units::{self, Amount, SIZE_UNITS};

/// The last words of keys that are durations, with their milliseconds.
const DURATION_KEYS: [(&str, u64); 4] =
    [("ms", 1), ("seconds", 1_000), ("minutes", 60_000), ("hours", 3_600_000)];
/// The ends of keys that count bytes without saying so. Other keys that end in `size` count threads or members.
const SIZE_KEYS: [&str; 3] = [".buffer.size", ".receive.size", ".throttled.rate"];

/// The value to set for a key. It is changed only if it is a number with a unit that fits the key.
///
/// # Errors
/// A text that says what is wrong.
pub fn in_unit_of(key: &str, value: &str) -> Result<String, String> {
    let last = key.rsplit('.').next().unwrap_or(key);
    let is_rate = key.ends_with(".rate") || key.ends_with(".per.second");
    let number = if is_rate { units::per_second(value) } else { value };
    let (amount, (own_name, own)) = match DURATION_KEYS.into_iter().find(|(word, _)| *word == last) {
        Some(own) => (units::milliseconds(number), own),
        // Sizes are printed rounded.
        None if is_size(key) => {
            (units::with_unit(number, SIZE_UNITS).map(|size| Amount { is_exact: true, ..size }), ("bytes", 1))
        }
        None => return Ok(value.to_owned()),
    };
    let Some(Amount { whole: amount, is_exact }) = amount else { return Ok(value.to_owned()) };
    let too_large = || format!("{value} is too large: {key} can be at most {} {own_name}", i64::MAX);
    if !is_exact || !amount.is_multiple_of(own.into()) {
        return Err(format!("{key} must be a whole number of {own_name}, but is {value}"));
    }
    i64::try_from(amount / u128::from(own)).map(|number| number.to_string()).map_err(|_error| too_large())
}

/// A duration or size with its unit, such as `7 ms` or `2 days`. `None` for other settings and for special values.
pub fn value_with_unit(key: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    let unit_ms = DURATION_KEYS.into_iter().find(|(word, _)| key.rsplit('.').next() == Some(word));
    if unit_ms.is_none() && !is_size(key) {
        return None;
    }
    if number == i64::MAX || number == -1 && key.trim_start_matches("log.").starts_with("retention.") {
        return Some("no limit".to_owned());
    }
    let number = u64::try_from(number).ok()?;
    let Some((_, unit_ms)) = unit_ms else { return Some(units::bytes_text(number)) };
    let ms = i128::from(number) * i128::from(unit_ms);
    let words = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")];
    Some(match words.into_iter().find(|(size, _)| ms >= *size) {
        Some((size, word)) if ms % size == 0 => {
            format!("{} {word}{}", ms / size, if ms == size { "" } else { "s" })
        }
        _ if ms < 60_000 => format!("{ms} ms"),
        _ => units::duration_text(ms),
    })
}

fn is_size(key: &str) -> bool {
    key.split('.').any(|word| word == "bytes") || SIZE_KEYS.iter().any(|end| key.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Result<String, String> {
        let (key, value) = text.split_once('=').unwrap();
        in_unit_of(key, value)
    }

    #[test]
    fn durations_and_sizes_become_numbers_in_the_unit_of_their_key() {
        for (text, number) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms=1w", "604800000"),
            ("retention.ms=2d12h", "216000000"),
            ("log.retention.hours=7d", "168"),
            ("offsets.retention.minutes=2h", "120"),
            ("quota.window.size.seconds=1m", "60"),
            ("retention.bytes=1GiB", "1073741824"),
            ("log.cleaner.io.max.bytes.per.second=2MiB", "2097152"),
            ("leader.replication.throttled.rate=1KiB", "1024"),
            ("leader.replication.throttled.rate=1.50 KiB/s", "1536"),
        ] {
            assert_eq!(value(text).as_deref(), Ok(number), "{text}");
        }
    }

    #[test]
    fn everything_else_is_passed_on() {
        for text in [
            "retention.ms=-1",
            "retention.ms=5000",
            "retention.ms=",
            "retention.ms=d",
            "retention.ms=1GiB",
            "retention.bytes=1m",
            "retention.bytes=1GB",
            "group.max.size=1KiB",
            "ssl.key.password=7d",
            "sasl.enabled.mechanisms=7d",
        ] {
            assert_eq!(value(text).ok().as_deref(), text.split('=').nth(1));
        }
    }

    #[test]
    fn nothing_is_rounded_or_wraps_around() {
        assert!(value("log.retention.hours=90m").unwrap_err().contains("whole number of hours"));
        assert_eq!(value("retention.bytes=8388607TiB"), Ok((i64::MAX - (1 << 40) + 1).to_string()));
        for text in
            ["retention.bytes=8388608TiB", "retention.ms=999999999999d", "flush.ms=99999999999999999999s"]
        {
            assert!(value(text).unwrap_err().contains("too large"), "{text}");
        }
    }

    #[test]
    fn values_are_shown_with_their_units() {
        for (key, value, shown) in [
            ("retention.ms", "7", Some("7 ms")),
            ("retention.ms", "60000", Some("1 minute")),
            ("log.retention.hours", "168", Some("7 days")),
            ("retention.bytes", "7", Some("7 B")),
            ("retention.bytes", "-1", Some("no limit")),
            ("local.retention.ms", "-2", None),
            ("min.insync.replicas", "2", None),
        ] {
            assert_eq!(value_with_unit(key, value).as_deref(), shown, "{key}={value}");
        }
    }
}
