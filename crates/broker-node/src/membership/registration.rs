//! Registers this broker with the controller.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use ottla_cluster::config::keys::broker::MIN_INSYNC_REPLICAS;
use ottla_cluster::features::{
    ACL_NETWORKS_FEATURE, COORDINATOR_FEATURE, FAULTS_FEATURE, Features, Levels, MIN_INSYNC_ONE_FEATURE,
    RELAY_FEATURE, REMOTE_STORAGE_FEATURE,
};
use ottla_cluster::image::BrokerImage;
use ottla_coordinator::{CoordinatorHandle, RequestError};
use ottla_process::random;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_registration::{
    BrokerRegistrationRequest, Feature, Listener as RegisteredListener,
};
use ottla_protocol::ids::Uuid;
use tokio::time::Instant;

use crate::config::BrokerConfig;
use crate::config::{AdvertisedListener, Listener, SecurityProtocol};
use crate::limits::{DUPLICATE_SESSIONS_MAX, REFUSAL_INTERVAL_MAX, START_RETRY_PAUSE, WAIT_NOTICE_INTERVAL};

/// The endpoints to register for listeners that are bound at the addresses `listening`, by name. An advertised port of 0 means the bound
/// port.
pub fn endpoints(
    advertised: &[AdvertisedListener],
    listeners: &[Listener],
    listening: &[(String, SocketAddr)],
) -> Vec<RegisteredListener> {
    let endpoint = |advertised: &AdvertisedListener| {
        let bound = listening.iter().find(|(name, _)| *name == advertised.name);
        let bound_port = bound.map_or(0, |(_, address)| address.port());
        let protocol = listeners.iter().find(|l| l.name == advertised.name).map(|l| l.protocol);
        RegisteredListener {
            name: advertised.name.as_str().into(),
            host: advertised.host.as_str().into(),
            port: if advertised.port == 0 { bound_port } else { advertised.port },
            security_protocol: protocol.map_or(0, security_protocol_code),
            ..Default::default()
        }
    };
    advertised.iter().map(endpoint).collect()
}

/// Whether a broker is registered with exactly these listeners.
pub fn is_at(broker: &BrokerImage, listeners: &[RegisteredListener]) -> bool {
    let known = broker.endpoints.iter();
    let known = known.map(|it| (it.name.as_str(), it.host.as_str(), it.port, it.security_protocol));
    known.eq(listeners.iter().map(|it| (&*it.name, &*it.host, it.port, it.security_protocol)))
}

/// The request that registers this process, which listens at the addresses `listening`; see [`endpoints`]. `previous_epoch` is the epoch of
/// the previous process, if that stopped in order.
pub fn request(
    config: &BrokerConfig,
    cluster_id: &str,
    directory_ids: &[Uuid],
    previous_epoch: Option<i64>,
    listening: &[(String, SocketAddr)],
) -> BrokerRegistrationRequest {
    let known = Features::known();
    let marks = [
        (ACL_NETWORKS_FEATURE, true),
        (COORDINATOR_FEATURE, config.roles.controller),
        (REMOTE_STORAGE_FEATURE, config.tiering.place().is_some()),
        (RELAY_FEATURE, config.relay_place().is_some()),
        (FAULTS_FEATURE, config.faults_enable),
        (MIN_INSYNC_ONE_FEATURE, MIN_INSYNC_REPLICAS.value_in(&config.fixed) == Some(1)),
    ];
    let marks =
        marks.into_iter().filter_map(|(name, applies)| applies.then_some((name, Levels { min: 1, max: 1 })));
    let features = known.iter().chain(marks).map(|(name, levels)| Feature {
        name: name.into(),
        min_supported_version: levels.min,
        max_supported_version: levels.max,
        ..Default::default()
    });
    BrokerRegistrationRequest {
        broker_id: config.node_id,
        cluster_id: cluster_id.into(),
        incarnation_id: random::id(),
        listeners: endpoints(&config.advertised_listeners, &config.listeners, listening),
        features: features.collect(),
        rack: config.rack.as_deref().map(Into::into),
        log_dirs: directory_ids.to_vec(),
        previous_broker_epoch: previous_epoch.unwrap_or(-1),
        ..Default::default()
    }
}

/// Kafka's code of a security protocol.
fn security_protocol_code(protocol: SecurityProtocol) -> i16 {
    match protocol {
        SecurityProtocol::Plaintext => 0,
        SecurityProtocol::Ssl => 1,
        SecurityProtocol::SaslPlaintext => 2,
        SecurityProtocol::SaslSsl => 3,
    }
}

/// Registers the broker, and returns its epoch. Retries until there is a response: coordinators may still be starting, and a killed process
/// counts as alive for `session`.
///
/// # Errors
/// The controller refused or could not write its log, or another broker with this id is alive.
pub async fn register(
    handle: &CoordinatorHandle,
    request: &BrokerRegistrationRequest,
    session: Duration,
) -> anyhow::Result<i64> {
    let mut retry = RetryDelay::default();
    let mut refusals = Refusals::default();
    loop {
        let why = match handle.register_broker(request.clone()).await {
            Ok(decided) => match ErrorCode::from_code(decided.response.error_code) {
                Some(ErrorCode::None) => return Ok(decided.response.broker_epoch),
                Some(ErrorCode::DuplicateBrokerRegistration) => {
                    if refusals.add(Instant::now()) > session * DUPLICATE_SESSIONS_MAX {
                        anyhow::bail!(
                            "another broker with node.id={} is running; give each broker its own node.id",
                            request.broker_id
                        );
                    }
                    "another process with this node.id is running, or was until a moment ago".to_owned()
                }
                Some(ErrorCode::UnsupportedVersion) => {
                    let levels = Features::known();
                    let levels: Vec<_> =
                        levels.iter().map(|(name, levels)| format!("{name} {levels}")).collect();
                    anyhow::bail!(
                        "this broker is too old or too new for the cluster: it supports {}, but the cluster has finalized another level",
                        levels.join(", ")
                    )
                }
                code => {
                    let code = code.map_or("unknown", ErrorCode::name);
                    anyhow::bail!("the controller refused this broker: {code}")
                }
            },
            Err(error) if is_passing(&error) => {
                // The next leader gives every broker a full session again.
                refusals = Refusals::default();
                let advice = match error == RequestError::TimedOut {
                    true => "; if most coordinators are lost permanently, see docs/repair/lost-quorum.md",
                    false => "",
                };
                format!("{error}{advice}")
            }
            Err(error) => return Err(error).context("registering with the controller"),
        };
        retry.wait("registering with the controller", &why).await;
    }
}

/// An uninterrupted series of refusals because another process has this broker's id.
#[derive(Default)]
struct Refusals {
    first_and_last: Option<(Instant, Instant)>,
}

impl Refusals {
    /// Notes a refusal, and returns how long the series has lasted. A request waits while there is no controller, and the next one gives
    /// the other process a full session again. So a late refusal begins a new series.
    fn add(&mut self, now: Instant) -> Duration {
        let continued = self.first_and_last.filter(|(_, last)| now - *last <= REFUSAL_INTERVAL_MAX);
        let first = continued.map_or(now, |(first, _)| first);
        self.first_and_last = Some((first, now));
        now - first
    }
}

/// Whether the same request may succeed a little later.
pub fn is_passing(error: &RequestError) -> bool {
    match error {
        RequestError::NotLeader | RequestError::LeadershipLost | RequestError::TimedOut => true,
        RequestError::Stopped
        | RequestError::Fenced(_)
        | RequestError::NoSpace
        | RequestError::OtherCluster(_)
        | RequestError::TooLarge(_)
        | RequestError::Unwritable(_) => false,
    }
}

/// Pauses between attempts, and logs them now and then.
#[derive(Default)]
pub struct RetryDelay {
    told: Option<Instant>,
}

impl RetryDelay {
    /// Waits before the next attempt of `what`. Cancel-safe.
    pub async fn wait(&mut self, what: &str, why: &str) {
        if self.told.is_none_or(|told| told.elapsed() >= WAIT_NOTICE_INTERVAL) {
            self.told = Some(Instant::now());
            tracing::info!(why, "{what}: waiting");
        }
        tokio::time::sleep(START_RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use ottla_cluster::features::{OTTLA_FEATURE_LEVEL, OTTLA_FEATURE_LEVEL_MIN};
    use ottla_coordinator::{Coordinator, CoordinatorOptions};
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::config::StaticSettings;

    /// If there is one, the controller considers the broker dead when that coordinator is.
    #[test]
    fn a_broker_says_whether_there_is_a_coordinator_in_its_process() {
        let says_so = |overrides: &[&str]| {
            let overrides: Vec<_> = overrides.iter().map(ToString::to_string).collect();
            let settings = StaticSettings::gather(None, [], &overrides).unwrap();
            let config = BrokerConfig::from_settings(settings).unwrap();
            let features = request(&config, "c", &[], None, &[]).features;
            features.iter().any(|feature| feature.name == COORDINATOR_FEATURE)
        };
        assert!(says_so(&[]));
        assert!(!says_so(&["process.roles=broker", "controller.quorum.bootstrap.servers=a:1"]));
    }

    #[test]
    fn time_without_a_controller_does_not_count_as_refused() {
        let (mut refusals, mut now) = (Refusals::default(), Instant::now());
        let mut after = |interval| {
            now += interval;
            refusals.add(now)
        };
        for outage in [Duration::from_secs(27), Duration::from_secs(1)] {
            assert_eq!(after(outage), Duration::ZERO);
            for count in 1..200 {
                assert_eq!(after(2 * START_RETRY_PAUSE), 2 * START_RETRY_PAUSE * count);
            }
        }
    }

    #[tokio::test]
    async fn a_broker_that_does_not_know_the_level_of_the_cluster_gives_up() {
        let (files, dir) = (FaultyFiles::new().shared(), PathBuf::from("/data"));
        files.create_dir_all(&dir).unwrap();
        let options = CoordinatorOptions::new(files, dir, Some("c".to_owned()), 1, Uuid([5; 16]));
        let (coordinator, handle) = Coordinator::start(options).unwrap();
        let config = BrokerConfig::from_settings(StaticSettings::default()).unwrap();
        let with_levels = |min, max| {
            let mut request = request(&config, "c", &[Uuid([6; 16])], None, &[]);
            request.features[0].min_supported_version = min;
            request.features[0].max_supported_version = max;
            request
        };
        for (min, max) in [
            (OTTLA_FEATURE_LEVEL_MIN - 1, OTTLA_FEATURE_LEVEL - 1),
            (OTTLA_FEATURE_LEVEL + 1, OTTLA_FEATURE_LEVEL + 1),
        ] {
            let refused =
                register(&handle, &with_levels(min, max), Duration::ZERO).await.unwrap_err().to_string();
            assert!(refused.starts_with("this broker is too old or too new for the cluster"), "{refused}");
            assert!(handle.image().brokers().next().is_none(), "it is not registered");
        }
        register(&handle, &with_levels(OTTLA_FEATURE_LEVEL, OTTLA_FEATURE_LEVEL), Duration::ZERO)
            .await
            .unwrap();
        coordinator.stop().unwrap();
    }
}
