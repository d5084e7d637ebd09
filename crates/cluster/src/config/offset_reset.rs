//! The values of `share.auto.offset.reset`.

use super::{Type, Value};

/// Where a group begins in a partition for which it has no state: `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this many ms old.
    ByDuration(i64),
}

impl Value for OffsetReset {
    const TYPES: &[Type] = &[Type::Text];

    fn from_text(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// A duration of ISO 8601 in the form `PnDTnHnMn.nS`, of which any parts but one may be missing.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let mut sum_ms = 0_i64;
    for (mut rest, units) in
        [(date, &[('D', 86_400_000)][..]), (time, &[('H', 3_600_000), ('M', 60_000), ('S', 1000)])]
    {
        for &(unit, unit_ms) in units {
            let Some((number, behind)) = rest.split_once(unit) else { continue };
            let (whole, fraction) =
                number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
            if !is_digits(whole) || !is_digits(fraction) {
                return None;
            }
            let fraction_ms: i64 = format!("{fraction:0<3.3}").parse().ok()?;
            let ms = whole.parse::<i64>().ok()?.checked_mul(unit_ms)?.checked_add(fraction_ms)?;
            (sum_ms, rest) = (sum_ms.checked_add(ms)?, behind);
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some(sum_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_iso_8601() {
        let parse = |text| OffsetReset::from_text(&format!("by_duration:{text}"));
        for (text, ms) in [("PT1H", 3_600_000), ("p2dt3m", 172_980_000), ("PT1.5S", 1500), ("PT0.0019S", 1)] {
            assert_eq!(parse(text), Some(OffsetReset::ByDuration(ms)), "{text}");
        }
        for text in
            ["", "P", "PT", "P1DT", "1H", "P1H", "PT-1H", "PT1M1H", "PT1.5H", "PTS", "P999999999999999D"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
