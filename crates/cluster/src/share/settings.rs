//! The settings by which a share group's records are delivered.

use crate::config::{Layers, group_key};

/// Where a group begins in a partition for which it has no state: `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this many ms old.
    ByDuration(i64),
}

impl OffsetReset {
    /// `None` if the text is not a value of the setting.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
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

/// The effective settings of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    pub lock_duration_ms: i64,
    pub delivery_count_limit: i16,
    /// The delay of a record that is released after its first delivery; 0 for none.
    pub backoff_ms: i64,
    pub backoff_ms_max: i64,
    /// How far deliveries may be ahead of the first record that is not done with.
    pub locks_max: i64,
    pub is_renewal_enabled: bool,
    pub is_read_committed: bool,
    pub offset_reset: OffsetReset,
    pub dead_letter_topic: Option<String>,
    /// Whether dead letters have the key and value of their record.
    pub copies_records: bool,
}

impl ShareSettings {
    /// From the layers of a group.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>) -> Self {
        let text = |name| {
            let value = layers.value(group_key(name).expect("the key is registered"));
            value.unwrap_or_default().trim().to_owned()
        };
        Self {
            lock_duration_ms: layers.group_number("share.record.lock.duration.ms").into(),
            delivery_count_limit: i16::try_from(layers.group_number("share.delivery.count.limit"))
                .unwrap_or(i16::MAX),
            backoff_ms: layers.group_number("ottla.share.retry.backoff.ms").into(),
            backoff_ms_max: layers.group_number("ottla.share.retry.backoff.max.ms").into(),
            locks_max: layers.group_number("share.partition.max.record.locks").into(),
            is_renewal_enabled: text("share.renew.acknowledge.enable").eq_ignore_ascii_case("true"),
            is_read_committed: text("share.isolation.level") == "read_committed",
            offset_reset: OffsetReset::parse(&text("share.auto.offset.reset")).unwrap_or(OffsetReset::Latest),
            dead_letter_topic: Some(text("errors.deadletterqueue.topic.name"))
                .filter(|name| !name.is_empty()),
            copies_records: text("errors.deadletterqueue.copy.record.enable").eq_ignore_ascii_case("true"),
        }
    }

    /// The delay of a record that is released after this many deliveries.
    pub(super) fn delay_ms(&self, delivery_count: i16) -> i64 {
        let doublings = u32::try_from(delivery_count - 1).unwrap_or(0);
        self.backoff_ms.saturating_mul(2_i64.saturating_pow(doublings)).min(self.backoff_ms_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_their_maximum_without_overflow() {
        let delays = |backoff_ms| {
            let settings = ShareSettings { backoff_ms, ..ShareSettings::resolve(&Layers::default()) };
            [1, 2, 6, 7, 64, i16::MAX].map(|count| settings.delay_ms(count))
        };
        assert_eq!(delays(1000), [1000, 2000, 32_000, 60_000, 60_000, 60_000]);
        assert_eq!(delays(0), [0; 6]);
    }

    #[test]
    fn durations_are_those_of_iso_8601() {
        let parse = |text| OffsetReset::parse(&format!("by_duration:{text}"));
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
