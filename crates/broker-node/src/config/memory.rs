//! Fits the budgets that are not set into a memory limit. They all shrink by the same factor.
//!
//! A budget only refuses growth, so that stored state loads whatever its size. Nothing shrinks that bounds a single request or response.

use ottla_cluster::config::Layers;
use ottla_cluster::config::keys::broker;

use super::{BrokerConfig, QUEUED_REQUEST_BYTES_DEFAULT, Reader};
use crate::limits::{
    BUDGETS_MEMORY_PERCENT, BUDGETS_PERCENT_MIN, CONSOLE_BYTES_MAX, FETCH_SESSIONS_BYTES_MAX,
    OBSERVATIONS_BYTES_MAX, PRODUCER_BYTES, PRODUCERS_BYTES_MAX, REGISTRY_BODIES_BYTES_MAX,
    SHARE_PARTITIONS_BYTES_MAX, SHARE_SESSIONS_BYTES_MAX, SHARE_STATE_BYTES_MAX, TIERED_FILES_BYTES_MAX,
    TIERED_RANGES_BYTES_MAX,
};

impl BrokerConfig {
    /// This configuration with the largest budgets that fit into `limit_bytes`, or else with the smallest. Logs what has changed.
    #[must_use]
    pub fn fitted_to(&self, limit_bytes: u64) -> Self {
        let r = Reader::new(&self.settings).expect("this was made of them");
        let fits = |config: &Self| config.budgets_bytes() <= limit_bytes / 100 * BUDGETS_MEMORY_PERCENT;
        let largest = (BUDGETS_PERCENT_MIN..=100).rev().map(|percent| self.shrunk_to(&r, percent)).find(fits);
        let fitted = largest.unwrap_or_else(|| self.shrunk_to(&r, BUDGETS_PERCENT_MIN));
        let budgets_bytes = fitted.budgets_bytes();
        if budgets_bytes < self.budgets_bytes() {
            tracing::info!(
                limit_bytes,
                budgets_bytes,
                percent = fitted.budgets_percent,
                ottla.groups.bytes.max = fitted.groups.bytes_max,
                ottla.transactions.bytes.max = fitted.transactions.bytes_max,
                ottla.registry.bytes.max = fitted.registry.limits.bytes,
                ottla.history.bytes.max = fitted.history_bytes_max,
                queued.max.request.bytes = fitted.queued_max_request_bytes,
                "the budgets that are not set shrink to fit the cgroup's memory limit"
            );
        }
        if budgets_bytes > limit_bytes {
            tracing::warn!(
                limit_bytes,
                budgets_bytes,
                "clients can make this broker exceed its cgroup's memory limit: raise the limit, or set lower budgets (docs/operate/sizing.md)"
            );
        }
        fitted
    }

    /// A budget without a setting of its own. It shrinks with the others, unless `queued.max.request.bytes` was raised.
    #[must_use]
    pub fn budget(&self, default_bytes: usize) -> usize {
        if self.queued_max_request_bytes > QUEUED_REQUEST_BYTES_DEFAULT {
            self.by_memory(default_bytes)
        } else {
            default_bytes * self.budgets_percent / 100
        }
    }

    /// The budget for the stored state of share partitions.
    pub fn share_state_bytes_max(&self) -> usize {
        self.budget(SHARE_STATE_BYTES_MAX).max(self.groups.bytes_max)
    }

    /// How many states of idempotent producers all partitions keep. Twice as many are kept if they have written recently.
    pub fn producers_max(&self) -> usize {
        self.budget(PRODUCERS_BYTES_MAX) / PRODUCER_BYTES / 2
    }

    /// The limit of the log cleaner's table. Unlike the other budgets, it can be set at run time.
    pub(super) fn cleaner_table_bytes_max(&self, layers: &Layers<'_>) -> u64 {
        let key = broker::LOG_CLEANER_DEDUPE_BUFFER_SIZE;
        let is_set =
            [layers.broker, layers.cluster, layers.fixed].iter().any(|set| set.contains_key(key.name));
        if is_set { layers.get(key) } else { layers.get(key) * self.budgets_percent as u64 / 100 }
    }

    fn shrunk_to(&self, r: &Reader<'_>, percent: usize) -> Self {
        let mut config = Self { budgets_percent: percent, ..self.clone() };
        for (key, bytes) in [
            (broker::OTTLA_GROUPS_BYTES_MAX, &mut config.groups.bytes_max),
            (broker::OTTLA_TRANSACTIONS_BYTES_MAX, &mut config.transactions.bytes_max),
            (broker::OTTLA_REGISTRY_BYTES_MAX, &mut config.registry.limits.bytes),
            (broker::OTTLA_HISTORY_BYTES_MAX, &mut config.history_bytes_max),
        ] {
            if !r.is_set(key.name) {
                *bytes = *bytes * percent / 100;
            }
        }
        if r.get(broker::QUEUED_MAX_REQUEST_BYTES) == 0 {
            let bytes = QUEUED_REQUEST_BYTES_DEFAULT * percent as u64 / 100;
            config.queued_max_request_bytes = bytes.max(self.socket.request_max_bytes.into());
        }
        config
    }

    /// What clients can make the broker hold, if they fill all large budgets at once.
    fn budgets_bytes(&self) -> u64 {
        let tiered =
            self.tiering.place().map(|_| self.by_memory(TIERED_RANGES_BYTES_MAX + TIERED_FILES_BYTES_MAX));
        let budgets = [
            self.groups.bytes_max,
            self.share_state_bytes_max(),
            self.transactions.bytes_max,
            self.registry.limits.bytes,
            self.history_bytes_max,
            self.registry.address.map_or(0, |_| self.budget(REGISTRY_BODIES_BYTES_MAX)),
            // Waiting fetches have as much as the sessions.
            self.budget(2 * FETCH_SESSIONS_BYTES_MAX),
            self.budget(SHARE_SESSIONS_BYTES_MAX + SHARE_PARTITIONS_BYTES_MAX),
            self.budget(PRODUCERS_BYTES_MAX),
            if self.console.enable { self.budget(CONSOLE_BYTES_MAX) } else { 0 },
            self.by_memory(OBSERVATIONS_BYTES_MAX),
            tiered.unwrap_or(0),
            self.relay_place().and(self.rack.as_ref()).map_or(0, |_| self.relay_bytes_max()),
        ];
        // Requests may take half as much again, and brokers with a listener of their own have the same amount.
        let halves = if self.listeners.len() > 1 { 6 } else { 3 };
        let requests = (self.queued_max_request_bytes / 2).saturating_mul(halves);
        let cleaner = self.cleaner_table_bytes_max(&Layers { fixed: &self.fixed, ..Layers::default() });
        budgets.into_iter().map(|bytes| bytes as u64).chain([cleaner]).fold(requests, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::StaticSettings;

    /// In MiB: groups, share state, transactions, schemas, requests, fetch sessions.
    fn fitted(settings: &str, limit_mib: u64) -> [usize; 6] {
        let settings: Vec<String> = settings.split_whitespace().map(str::to_owned).collect();
        let config = StaticSettings::gather(None, [], &settings).and_then(BrokerConfig::from_settings);
        let config = config.unwrap().fitted_to(limit_mib << 20);
        [
            config.groups.bytes_max,
            config.share_state_bytes_max(),
            config.transactions.bytes_max,
            config.registry.limits.bytes,
            config.queued_max_request_bytes.try_into().unwrap(),
            config.budget(FETCH_SESSIONS_BYTES_MAX),
        ]
        .map(|bytes| bytes >> 20)
    }

    #[test]
    fn default_budgets_shrink_to_the_limit_but_not_below_their_floors() {
        assert_eq!(fitted("", u64::MAX >> 21), [1024, 1024, 512, 256, 256, 128]);
        assert_eq!(fitted("", 4096), [645, 645, 322, 161, 161, 80]);
        assert_eq!(fitted("ottla.registry.listener=127.0.0.1:0", 4096), [583, 583, 291, 145, 145, 72]);
        assert_eq!(fitted("queued.max.request.bytes=-1", 64), [133, 133, 66, 33, 100, 16]);
    }

    #[test]
    fn budgets_that_are_set_stay_and_leave_less_for_the_others() {
        assert_eq!(fitted("ottla.groups.bytes.max=1073741824", 4096), [1024, 1024, 179, 89, 100, 44]);
        assert_eq!(fitted("queued.max.request.bytes=536870912", 64), [133, 512, 66, 33, 512, 256]);
        assert_eq!(fitted("ottla.groups.bytes.max=9223372036854775807", 4096)[2], 66);
    }
}
