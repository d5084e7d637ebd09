//! Numbers, sizes and times as people read them.

use jiff::Timestamp;

/// Stands for a value that is not known, which is not the same as 0.
pub(crate) const UNKNOWN: &str = "–";

pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// `1,234`
pub(crate) fn count(count: i64) -> String {
    let mut text = count.to_string();
    let sign = usize::from(count < 0);
    for position in (sign + 1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// `1.5 MiB`
pub(crate) fn bytes(bytes: i64) -> String {
    scaled(bytes as f64, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB"])
}

/// `1.2k`
pub(crate) fn compact(value: f64) -> String {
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

/// `3 min 5 s`: the two largest units.
pub(crate) fn duration(ms: i64) -> String {
    const UNITS: [(i64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    let Some(index) = UNITS.iter().position(|(length, _)| ms >= *length) else {
        return format!("{ms} ms");
    };
    let (length, name) = UNITS[index];
    match UNITS.get(index + 1).filter(|(smaller, _)| ms % length >= *smaller) {
        Some((smaller, smaller_name)) => {
            format!("{} {name} {} {smaller_name}", ms / length, ms % length / smaller)
        }
        None => format!("{} {name}", ms / length),
    }
}

/// `2026-12-26 10:57:17.123`, in UTC.
pub(crate) fn time(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) if ms >= 0 => format!("{time:.3}").replace('T', " ").replace('Z', ""),
        _ => UNKNOWN.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_for_people() {
        assert_eq!(
            [0, 999, 1000, -123, -123_456, 1_234_567].map(count).join(" "),
            "0 999 1,000 -123 -123,456 1,234,567"
        );
        assert_eq!([0, 1023, 1536, 200 << 20].map(bytes), ["0 B", "1023 B", "1.5 KiB", "200 MiB"]);
        assert_eq!([0.5, 999.9, 1234.0].map(compact), ["0.5", "1k", "1.2k"]);
        assert_eq!([5, 60_000, 185_000, 90_000_000].map(duration), ["5 ms", "1 min", "3 min 5 s", "1 d 1 h"]);
        assert_eq!([1500, -1, i64::MAX].map(time), ["1970-01-01 00:00:01.500", UNKNOWN, UNKNOWN]);
    }
}
