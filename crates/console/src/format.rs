//! How pages show what is unknown, and times. Amounts are written by `ottla_admin::units`.

use ottla_admin::times::time_text;

/// Stands for a value that is not known, which is not the same as 0.
pub(crate) const UNKNOWN: &str = "–";

/// `2026-12-26 10:57:17.123`, in UTC.
pub(crate) fn time(ms: i64) -> String {
    match time_text(ms) {
        Some(time) if ms >= 0 => time.replace('T', " ").replace('Z', ""),
        _ => UNKNOWN.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_for_people() {
        assert_eq!([1500, -1, i64::MAX].map(time), ["1970-01-01 00:00:01.500", UNKNOWN, UNKNOWN]);
    }
}
