//! How pages show what is unknown, rates and times. Amounts are written by `ottla_admin::units`.
//!
//! Only the browser knows the visitor's zone. So times are written and read in UTC here, and `time.js` converts them.

use maud::{Html, html};
use ottla_admin::times::time_text;
use ottla_admin::units::{bytes_text, compact_text};

/// Stands for a value that is not known, which is not the same as 0.
pub(crate) const UNKNOWN: &str = "–";

/// `1.5k/s`.
pub(crate) fn records_rate(per_second: f64) -> Html {
    rate(per_second, &if per_second < 0.1 { "< 0.1".to_owned() } else { compact_text(per_second) })
}

/// `1.5 KiB/s`.
pub(crate) fn bytes_rate(per_second: f64) -> Html {
    rate(per_second, &bytes_text(per_second.ceil() as i64))
}

/// Only a rate that is 0 looks so.
fn rate(per_second: f64, amount: &str) -> Html {
    html! { @if per_second > 0.0 { (amount) "/s" } @else { span.muted { "0" } } }
}

/// `2026-12-26 10:57:17.123 UTC`.
pub(crate) fn time(ms: i64) -> Html {
    written(ms, "full", " UTC")
}

/// A [`time`] without its zone, for a column whose header has the [`zone`].
pub(crate) fn short_time(ms: i64) -> Html {
    written(ms, "short", "")
}

/// `10:57:17 UTC`, for a time in the last hour.
pub(crate) fn time_of_day(ms: i64) -> Html {
    let Some(utc) = utc(ms) else { return html! { (UNKNOWN) } };
    html! { time data-time="clock-zone" datetime=(utc) { (utc.get(11..19).unwrap_or_default()) " UTC" } }
}

/// `10:57:17`, inside a text of an SVG.
pub(crate) fn clock(ms: i64, has_zone: bool) -> Html {
    let Some(utc) = utc(ms) else { return html! { (UNKNOWN) } };
    let (form, zone) = if has_zone { ("clock-zone", " UTC") } else { ("clock", "") };
    html! { tspan data-time=(form) datetime=(utc) { (utc.get(11..19).unwrap_or_default()) (zone) } }
}

/// The name of the zone in which times are shown and typed.
pub(crate) fn zone() -> Html {
    html! { span data-zone { "UTC" } }
}

/// A field in which a time may be typed. What arrives is for `parse_timestamp_in_utc`.
pub(crate) fn time_field(label: &str, name: &str, value: &str, placeholder: &str) -> Html {
    html! {
        label.field {
            span { (label) " (" (zone()) ")" }
            input type="text" name=(name) value=(value) placeholder=(placeholder) data-typed-time;
        }
    }
}

fn written(ms: i64, form: &str, zone: &str) -> Html {
    let Some(utc) = utc(ms) else { return html! { (UNKNOWN) } };
    html! { time data-time=(form) datetime=(utc) title=(utc) { (utc.replace('T', " ").replace('Z', zone)) } }
}

fn utc(ms: i64) -> Option<String> {
    time_text(ms).filter(|_| ms >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_in_utc_until_the_script_converts_them() {
        let markup = time(1500).into_string();
        assert!(markup.contains("datetime=\"1970-01-01T00:00:01.500Z\""), "{markup}");
        assert!(markup.contains(">1970-01-01 00:00:01.500 UTC<"), "{markup}");
        assert_eq!([-1, i64::MAX].map(|ms| time(ms).into_string()), [UNKNOWN, UNKNOWN]);
    }
}
