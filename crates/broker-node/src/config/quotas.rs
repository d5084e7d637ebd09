//! The windows of client quotas, which are fixed from start to stop.

use std::time::Duration;

use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker;

use super::Reader;

/// `quota.window.*` and `controller.quota.window.*`.
#[derive(Clone, Debug)]
pub struct QuotasConfig {
    pub window: Duration,
    /// For how long unused bytes and request time are saved up.
    pub burst: Duration,
    /// The same for controller mutations.
    pub mutations_burst: Duration,
    /// About values that Kafka refuses. They do not stop the start.
    pub warnings: Vec<String>,
}

pub(super) fn read(r: &Reader<'_>) -> QuotasConfig {
    let mut warnings = Vec::new();
    let mut positive = |key: Key<u32>| {
        Some(r.get(key)).filter(|value| *value > 0).unwrap_or_else(|| {
            let default = key.default_value();
            warnings.push(format!("{key} has to be at least 1, so {default} is used"));
            default
        })
    };
    let seconds = |count: u32| Duration::from_secs(count.into());
    let window = seconds(positive(broker::QUOTA_WINDOW_SIZE_SECONDS));
    // Kafka's last window is always in progress.
    let burst = window * (positive(broker::QUOTA_WINDOW_NUM) - 1).max(1);
    let mutations_burst = seconds(positive(broker::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS))
        * positive(broker::CONTROLLER_QUOTA_WINDOW_NUM);
    QuotasConfig { window, burst, mutations_burst, warnings }
}

#[cfg(test)]
mod tests {
    use crate::config::{BrokerConfig, StaticSettings};

    #[test]
    fn bursts_follow_the_windows_and_wrong_values_get_a_warning() {
        for (setting, expected) in [
            ("quota.window.num=3", (2, 11, 0)),
            ("quota.window.num=1", (1, 11, 0)),
            ("quota.window.size.seconds=2", (20, 11, 0)),
            ("controller.quota.window.num=3", (10, 3, 0)),
            ("controller.quota.window.size.seconds=2", (10, 22, 0)),
            ("quota.window.num=0", (10, 11, 1)),
            ("controller.quota.window.size.seconds=-1", (10, 11, 1)),
        ] {
            let settings = StaticSettings::gather(None, [], &[setting.to_owned()]).unwrap();
            let quotas = BrokerConfig::from_settings(settings).unwrap().quotas;
            let read = (quotas.burst.as_secs(), quotas.mutations_burst.as_secs(), quotas.warnings.len());
            assert_eq!(read, expected, "{setting}");
        }
    }
}
