//! The settings by which a share group's records are delivered.

pub use crate::config::OffsetReset;
use crate::config::{Layers, group_key};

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
}
