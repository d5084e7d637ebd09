//! The settings of tiered storage that are fixed from start to stop.

use std::time::Duration;

use ottla_bucket::Place;
use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker::{self, OTTLA_REMOTE_STORAGE, REMOTE_LOG_STORAGE_SYSTEM_ENABLE};

use super::{ConfigError, Reader};
use crate::limits::PERIOD_MIN;

const FORMS: &str = "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIR";

#[derive(Clone, Debug)]
pub struct TieringConfig {
    is_enabled: bool,
    pub(super) place: Option<Place>,
    /// `remote.log.manager.task.interval.ms`; never zero.
    pub task_interval: Duration,
}

impl TieringConfig {
    /// The bucket, if this broker has tiered storage.
    pub fn place(&self) -> Option<&Place> {
        self.place.as_ref().filter(|_| self.is_enabled)
    }

    /// What to tell an operator who has set only one of the two settings that tiered storage needs.
    pub fn half_set(&self) -> Option<String> {
        match (self.is_enabled, &self.place) {
            (true, None) => Some(format!(
                "tiered storage is off, although {REMOTE_LOG_STORAGE_SYSTEM_ENABLE} is true: set {OTTLA_REMOTE_STORAGE} to {FORMS}"
            )),
            (false, Some(_)) => Some(format!(
                "tiered storage is off, although {OTTLA_REMOTE_STORAGE} is set: set {REMOTE_LOG_STORAGE_SYSTEM_ENABLE} to true"
            )),
            (true, Some(_)) | (false, None) => None,
        }
    }
}

pub(super) fn read(r: &Reader<'_>) -> Result<TieringConfig, ConfigError> {
    let place = read_place(r, OTTLA_REMOTE_STORAGE)?;
    let task_interval = r.get(broker::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS).max(PERIOD_MIN);
    Ok(TieringConfig { is_enabled: r.get(REMOTE_LOG_STORAGE_SYSTEM_ENABLE), place, task_interval })
}

pub(super) fn read_place(r: &Reader<'_>, key: Key<Option<String>>) -> Result<Option<Place>, ConfigError> {
    let place = r.get(key).filter(|text| !text.is_empty()).map(|text| Place::parse(&text));
    place.transpose().map_err(|why| r.bad(key.name, why, format!("write {FORMS}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{BrokerConfig, StaticSettings};

    fn read(settings: &[&str]) -> Result<TieringConfig, String> {
        let settings: Vec<String> = settings.iter().map(ToString::to_string).collect();
        let config = StaticSettings::gather(None, [], &settings).and_then(BrokerConfig::from_settings);
        config.map(|config| config.tiering).map_err(|error| error.to_string())
    }

    #[test]
    fn tiering_needs_the_switch_and_a_bucket() {
        let (switch, place) = ("remote.log.storage.system.enable=true", "ottla.remote.storage=file:///b");
        for (settings, has_bucket, advice) in [
            (&[][..], false, None),
            (&[switch], false, Some("set ottla.remote.storage to")),
            (&[place], false, Some("set remote.log.storage.system.enable to true")),
            (&[switch, place], true, None),
        ] {
            let config = read(settings).unwrap();
            assert_eq!(config.place().is_some(), has_bucket, "{settings:?}");
            let told = config.half_set().map(|told| told.contains(advice.unwrap()));
            assert_eq!(told, advice.map(|_| true), "{settings:?}");
        }
        let refused = read(&[switch, "ottla.remote.storage=ftp://b"]).unwrap_err();
        assert!(
            refused.contains(OTTLA_REMOTE_STORAGE.name) && refused.contains("s3://BUCKET/PREFIX"),
            "{refused}"
        );
    }
}
