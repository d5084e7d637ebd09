//! Log levels that administrators read and change at run time, as Kafka's broker loggers (KIP-412). A change lasts until the process ends.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard};

use ottla_cluster::config::ConfigMap;
use ottla_cluster::config::describe::{BROKER_LOGGER, check_loggers_of};
use ottla_cluster::error_text::error_text;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::ids::BrokerId;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{Registry, reload};

use super::{AUDIT, CONSENSUS, CONSENSUS_REQUESTS};

/// The logger whose level applies to those without one of their own.
const ROOT: &str = "root";
/// The loggers that always exist. Targets in `RUST_LOG` are added to them, but not the audit log, which no client may turn off.
const LOGGERS: [&str; 8] = [
    ROOT,
    CONSENSUS,
    "ottla_broker",
    "ottla_coordinator",
    "ottla_partition",
    "ottla_process",
    "ottla_storage",
    "ottla_transport",
];

/// Kafka's name of a level, and what is logged at it.
type NamedLevel = (&'static str, Level);

/// The most detailed first. The reason why a process ends is logged as an error.
const LEVELS: [NamedLevel; 6] = [
    ("TRACE", Level::TRACE),
    ("DEBUG", Level::DEBUG),
    ("INFO", Level::INFO),
    ("WARN", Level::WARN),
    ("ERROR", Level::ERROR),
    ("FATAL", Level::ERROR),
];

/// Values of `AlterableConfig::config_operation`.
const SET: i8 = 0;
const DELETE: i8 = 1;

type Refusal = (ErrorCode, String);

struct Loggers {
    /// The filter from `RUST_LOG`.
    at_start: Targets,
    /// The levels that were set since.
    set: BTreeMap<String, NamedLevel>,
    /// Replaces the log's filter; `None` before the log is started.
    handle: Option<reload::Handle<Targets, Registry>>,
}

/// The loggers of this process. The lock is held while the filter is replaced, so that the last change wins.
fn loggers() -> MutexGuard<'static, Loggers> {
    static OWN: LazyLock<Mutex<Loggers>> = LazyLock::new(|| Mutex::new(Loggers::new(super::filter("").0)));
    OWN.lock().expect("no code panics while it holds the loggers")
}

/// The log has started with this filter.
pub(super) fn started(at_start: Targets, handle: reload::Handle<Targets, Registry>) {
    *loggers() = Loggers { handle: Some(handle), ..Loggers::new(at_start) };
}

pub(crate) fn is_level(name: &str) -> bool {
    LEVELS.iter().any(|(level, _)| level.eq_ignore_ascii_case(name))
}

/// The level of each logger, by name.
#[must_use]
pub fn levels() -> ConfigMap {
    loggers().levels()
}

/// Takes the resources of loggers out of the request, makes their changes, and returns their responses. `node` is this process.
pub fn alter(
    node: BrokerId,
    request: &mut IncrementalAlterConfigsRequest,
) -> Vec<AlterConfigsResourceResponse> {
    let validate_only = request.validate_only;
    let asked = request.resources.extract_if(.., |resource| resource.resource_type == BROKER_LOGGER);
    let mut is_altered = false;
    let responses = asked.map(|resource| {
        let altered = check_loggers_of(node, &resource.resource_name).and_then(|()| {
            if std::mem::replace(&mut is_altered, true) {
                return Err((
                    ErrorCode::InvalidRequest,
                    "Each resource must appear at most once.".to_owned(),
                ));
            }
            loggers().alter(&resource.configs, validate_only)
        });
        let refusal = altered.err();
        AlterConfigsResourceResponse {
            error_code: refusal.as_ref().map_or(0, |(code, _)| code.code()),
            error_message: refusal.map(|(_, text)| error_text(&text)),
            resource_type: BROKER_LOGGER,
            resource_name: resource.resource_name,
            ..Default::default()
        }
    });
    responses.collect()
}

impl Loggers {
    fn new(mut at_start: Targets) -> Self {
        // Otherwise the audit log would follow the root's level.
        if !at_start.iter().any(|(target, _)| target == AUDIT) {
            at_start = at_start.with_target(AUDIT, Level::INFO);
        }
        Self { at_start, set: BTreeMap::new(), handle: None }
    }

    fn filter(&self) -> Targets {
        self.set.iter().fold(self.at_start.clone(), |filter, (name, (_, level))| match name.as_str() {
            ROOT => filter.with_default(*level),
            _ => filter.with_target(name, *level),
        })
    }

    fn levels(&self) -> ConfigMap {
        let filter = self.filter();
        let level = |name: &str| {
            let effective = || LEVELS.iter().find(|(_, level)| filter.would_enable(name, level));
            self.set.get(name).or_else(effective).map_or("OFF", |(level, _)| level).to_owned()
        };
        // A target also selects those that begin with it.
        let named = self.at_start.iter().map(|(target, _)| target);
        let named = named.filter(|target| !AUDIT.starts_with(target) && *target != CONSENSUS_REQUESTS);
        LOGGERS.into_iter().chain(named).map(|name| (name.to_owned(), level(name))).collect()
    }

    /// Makes all of the changes or none. A logger whose level is deleted has that of `RUST_LOG` again, or else the root's.
    fn alter(&mut self, changes: &[AlterableConfig], validate_only: bool) -> Result<(), Refusal> {
        let (known, mut set) = (self.levels(), self.set.clone());
        for change in changes {
            let name = change.name.as_str();
            if !known.contains_key(name) {
                let known = known.into_keys().collect::<Vec<_>>().join(", ");
                let text = format!("Logger {name} does not exist! The loggers are {known}");
                return Err((ErrorCode::InvalidConfig, text));
            }
            let invalid = |text: &str| Err((ErrorCode::InvalidRequest, text.to_owned()));
            match change.config_operation {
                SET => set.insert(name.to_owned(), level_of(change)?),
                DELETE if name == ROOT => return invalid("The level of the root logger cannot be removed"),
                DELETE => set.remove(name),
                _ => return invalid("The level of a logger can only be set or deleted"),
            };
        }
        if validate_only || set == self.set {
            return Ok(());
        }
        self.set = set;
        if let Some(handle) = &self.handle {
            handle
                .reload(super::with_broker_layers(&self.filter()))
                .expect("the log lasts as long as the process");
        }
        let levels: Vec<_> = self.set.iter().map(|(name, (level, _))| format!("{name}={level}")).collect();
        tracing::info!(target: AUDIT, levels = levels.join(","), "log levels were changed");
        Ok(())
    }
}

fn level_of(change: &AlterableConfig) -> Result<NamedLevel, Refusal> {
    let asked = change.value.as_deref().unwrap_or_default();
    LEVELS.into_iter().find(|(name, _)| *name == asked).ok_or_else(|| {
        let levels = LEVELS.map(|(name, _)| name).join(", ");
        (
            ErrorCode::InvalidConfig,
            format!("{asked:?} is no log level for {}: use one of {levels}", change.name),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, config_operation: i8, value: &str) -> AlterableConfig {
        AlterableConfig {
            name: name.into(),
            config_operation,
            value: Some(value.into()),
            ..Default::default()
        }
    }

    fn started_with(directives: &str) -> Loggers {
        Loggers::new(crate::logging::filter(directives).0)
    }

    #[test]
    fn a_logger_has_its_own_level_or_that_of_the_start_or_the_roots() {
        let mut loggers = started_with("warn,ottla_storage::log=trace");
        let mut after = |changes: &[AlterableConfig]| {
            loggers.alter(changes, false).unwrap();
            assert!(loggers.filter().would_enable(AUDIT, &Level::INFO));
            let levels = loggers.levels();
            [ROOT, "ottla_broker", "ottla_storage::log", CONSENSUS]
                .map(|name| levels[name].as_str())
                .join(" ")
        };
        assert_eq!(after(&[]), "WARN WARN TRACE ERROR");
        assert_eq!(after(&[change(ROOT, SET, "DEBUG")]), "DEBUG DEBUG TRACE ERROR");
        let own = ["ottla_broker", "ottla_storage::log", CONSENSUS];
        assert_eq!(after(&own.map(|name| change(name, SET, "INFO"))), "DEBUG INFO INFO INFO");
        assert_eq!(after(&own.map(|name| change(name, DELETE, ""))), "DEBUG DEBUG TRACE ERROR");
        assert_eq!(after(&[change(ROOT, SET, "FATAL")]), "FATAL ERROR TRACE ERROR");
    }

    #[test]
    fn no_level_of_the_root_silences_the_audit_log() {
        for directives in ["", "x=nonsense", "debug"] {
            let mut loggers = started_with(directives);
            loggers.alter(&[change(ROOT, SET, "ERROR")], false).unwrap();
            assert!(loggers.filter().would_enable(AUDIT, &Level::INFO), "{directives}");
        }
    }

    #[test]
    fn a_refused_or_validated_request_changes_nothing() {
        let (mut loggers, good) = (started_with(""), change("ottla_broker", SET, "TRACE"));
        for (bad, code) in [
            (change("kafka.server.KafkaApis", SET, "WARN"), ErrorCode::InvalidConfig),
            (change(AUDIT, SET, "ERROR"), ErrorCode::InvalidConfig),
            (change(ROOT, SET, "warn"), ErrorCode::InvalidConfig),
            (change(ROOT, SET, "OFF"), ErrorCode::InvalidConfig),
            (change(ROOT, DELETE, ""), ErrorCode::InvalidRequest),
            (change(ROOT, 2, "WARN"), ErrorCode::InvalidRequest),
        ] {
            assert_eq!(loggers.alter(&[good.clone(), bad], false).unwrap_err().0, code);
        }
        loggers.alter(&[good], true).unwrap();
        assert_eq!(loggers.levels(), started_with("").levels());
    }
}
