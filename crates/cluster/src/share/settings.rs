//! The settings by which a share group's records are delivered.

use crate::config::Layers;
pub use crate::config::OffsetReset;
use crate::config::keys::group;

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
    /// Whether a record that is given up gets a dead letter.
    pub has_dead_letters: bool,
}

impl ShareSettings {
    /// From the layers of a group.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>) -> Self {
        Self {
            lock_duration_ms: layers.within_bounds(group::SHARE_RECORD_LOCK_DURATION_MS).into(),
            delivery_count_limit: i16::try_from(layers.within_bounds(group::SHARE_DELIVERY_COUNT_LIMIT))
                .unwrap_or(i16::MAX),
            backoff_ms: layers.within_bounds(group::OTTLA_SHARE_RETRY_BACKOFF_MS).into(),
            backoff_ms_max: layers.share_backoff_ms_max().into(),
            locks_max: layers.within_bounds(group::SHARE_PARTITION_MAX_RECORD_LOCKS).into(),
            is_renewal_enabled: layers.get(group::SHARE_RENEW_ACKNOWLEDGE_ENABLE),
            is_read_committed: layers.get(group::SHARE_ISOLATION_LEVEL) == "read_committed",
            offset_reset: layers.get(group::SHARE_AUTO_OFFSET_RESET),
            has_dead_letters: layers.get(group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME).as_deref() != Some(""),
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
        let delays = |own: &[(&str, &str)]| {
            let named = own.iter().map(|&(key, ms)| (format!("ottla.share.retry.{key}"), ms.to_owned()));
            let settings =
                ShareSettings::resolve(&Layers { resource: &named.collect(), ..Layers::default() });
            [1, 2, 3, 4, 7, 64, i16::MAX].map(|count| settings.delay_ms(count))
        };
        assert_eq!(delays(&[]), [1000, 2000, 4000, 5000, 5000, 5000, 5000]);
        assert_eq!(delays(&[("backoff.ms", "1000")]), [1000, 2000, 4000, 8000, 60_000, 60_000, 60_000]);
        assert_eq!(delays(&[("backoff.max.ms", "500")]), [500; 7]);
        assert_eq!(delays(&[("backoff.ms", "0")]), [0; 7]);
    }
}
