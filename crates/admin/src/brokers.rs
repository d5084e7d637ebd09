//! The nodes of a cluster: which one is the controller, which brokers are offline, what each carries and runs.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::pinned_to_connected;
use ottla_client_sdk::{
    Admin, Broker, BrokerCondition, ClientOptions, ClusterInfo, Error, ErrorCode, Feature, LogDirectory,
    Quorum, Topic,
};
use tokio::time::timeout;

use crate::lookups::{PATIENCE, briefly, checked};
use crate::times::time_text;

/// Voters contact the leader several times a second. One that has been silent for this long does not follow it.
pub(crate) const VOTER_SILENT_MS_MAX: i64 = 5_000;
/// Kafka's releases, each with the first level of `metadata.version` that it brought.
const KAFKA_RELEASES: [(i16, &str); 13] = [
    (4, "3.3"),
    (8, "3.4"),
    (9, "3.5"),
    (12, "3.6"),
    (15, "3.7"),
    (20, "3.8"),
    (21, "3.9"),
    (22, "4.0"),
    (26, "4.1"),
    (28, "4.2"),
    (30, "4.3"),
    (31, "4.4"),
    (34, "4.5 or later"),
];

/// The leader of the quorum. One that most voters no longer follow may not have noticed yet, but cannot decide
/// anything.
pub fn quorum_leader(quorum: &Quorum) -> Option<i32> {
    let heard = quorum.voters.iter().map(|voter| voter.last_fetch_ms);
    // The leader counts as seen at the time of its answer.
    let now = heard.clone().max()?;
    let followed_by = heard.filter(|heard| now - heard <= VOTER_SILENT_MS_MAX).count();
    quorum.leader.filter(|_id| 2 * followed_by > quorum.voters.len())
}

/// The controller, which is the leader of the metadata quorum. Where there is a quorum, `cluster` may name any broker.
pub fn controller<'a>(
    admin: &'a Admin,
    cluster: &'a ClusterInfo,
    patience: Duration,
) -> BoxFuture<'a, Option<i32>> {
    Box::pin(async move { controller_by(&timeout(patience, admin.describe_quorum()).await.ok()?, cluster) })
}

/// The result of `lookup`, or `None` if it is slow and there is no controller, which could replace the broker that it waits for.
pub async fn unless_quorum_is_lost<T>(admin: &Admin, lookup: impl Future<Output = T>) -> Option<T> {
    let connected = pinned_to_connected(admin);
    let is_lost = async {
        tokio::time::sleep(PATIENCE).await;
        let Ok(cluster) = connected.describe_cluster().await else { return false };
        controller(&connected, &cluster, PATIENCE).await.is_none()
    };
    // Both are cancel-safe: a connection discards the response to a call that was dropped.
    tokio::select! {
        found = lookup => Some(found),
        true = is_lost => None,
    }
}

/// The controller according to the result of DescribeQuorum.
pub(crate) fn controller_by(described: &Result<Quorum, Error>, cluster: &ClusterInfo) -> Option<i32> {
    match described {
        Ok(quorum) => quorum_leader(quorum),
        // Kafka with ZooKeeper has no quorum, and not every user is authorized to see it.
        Err(Error::Unsupported { .. }) => cluster.controller,
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => cluster.controller,
        Err(_) => None,
    }
}

/// The brokers that are registered, but fenced.
///
/// # Errors
/// Errors that the cluster returns.
pub fn offline<'a>(admin: &'a Admin, cluster: &'a ClusterInfo) -> BoxFuture<'a, Result<Vec<Broker>, Error>> {
    Box::pin(async move {
        let mut fenced = match admin.list_fenced_brokers().await {
            // Older Kafka brokers only report those that are online.
            Err(Error::Unsupported { .. }) => Vec::new(),
            fenced => fenced?,
        };
        fenced.retain(|broker| cluster.brokers.iter().all(|online| online.id != broker.id));
        Ok(fenced)
    })
}

/// A sentence for each broker that a check has left out because it is offline.
pub async fn offline_gaps(admin: &Admin) -> Vec<String> {
    match checked("the list of offline brokers", PATIENCE, admin.list_fenced_brokers()).await {
        Ok(fenced) => fenced.iter().map(offline_gap).collect(),
        Err(gap) => vec![gap],
    }
}

fn offline_gap(broker: &Broker) -> String {
    format!("broker {} could not be checked: it is offline", broker.id)
}

/// A sentence for each online broker that is missing from a report.
pub fn silent_gaps(silent: &[i32]) -> Vec<String> {
    silent.iter().map(|id| format!("broker {id} could not be checked: it did not respond")).collect()
}

/// Adds the fenced brokers, which a report has not asked, to those that have not responded to it.
pub(crate) async fn add_fenced(admin: &Admin, silent: &mut Vec<i32>) -> Result<(), Error> {
    match admin.list_fenced_brokers().await {
        Err(Error::Unsupported { .. }) => {}
        fenced => silent.extend(fenced?.iter().map(|broker| broker.id)),
    }
    silent.sort_unstable();
    silent.dedup();
    Ok(())
}

/// The brokers that are cordoned or degraded; none if the cluster does not report them, or not soon.
pub async fn conditions(admin: &Admin) -> Vec<BrokerCondition> {
    briefly(PATIENCE, admin.list_broker_conditions()).await.unwrap_or_default()
}

/// A warning if all online brokers are cordoned.
pub fn cordon_warning(cluster: &ClusterInfo, conditions: &[BrokerCondition]) -> Option<&'static str> {
    let is_cordoned = |id: i32| conditions.iter().any(|it| it.broker == id && it.is_cordoned);
    (!cluster.brokers.is_empty() && cluster.brokers.iter().all(|it| is_cordoned(it.id))).then_some(
        "all online brokers are cordoned, so topics and partitions cannot be created until you run \
         `ottla cluster uncordon BROKER`",
    )
}

/// Names a degraded broker, since when it is, and why.
pub fn degradation_text(condition: &BrokerCondition) -> Option<String> {
    let degradation = condition.degradation.as_ref()?;
    let since = time_text(degradation.since_ms).map(|time| format!(" since {time}")).unwrap_or_default();
    Some(format!("broker {} degraded{since} ({})", condition.broker, degradation.reason))
}

/// What a broker carries.
#[derive(Clone, Copy, Default)]
pub struct Load {
    pub replicas: i64,
    pub leaders: i64,
    pub in_sync: i64,
    /// `None` if none of its directories is known.
    pub bytes: Option<i64>,
}

pub fn loads(topics: &[Topic], directories: &[LogDirectory]) -> BTreeMap<i32, Load> {
    let mut loads: BTreeMap<i32, Load> = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for id in &partition.replicas {
            let load = loads.entry(*id).or_default();
            load.replicas += 1;
            load.in_sync += i64::from(partition.in_sync_replicas.contains(id));
            load.leaders += i64::from(partition.leader == Some(*id));
        }
    }
    for directory in directories {
        let bytes = loads.entry(directory.broker).or_default().bytes.get_or_insert(0);
        *bytes = directory.replicas.iter().fold(*bytes, |sum, (_, bytes)| sum.saturating_add(*bytes));
    }
    loads
}

/// What one broker runs, as far as it tells.
#[derive(Default)]
pub struct Software {
    /// Such as `Ottla 0.2.0` or `Kafka 4.1`.
    pub version: Option<String>,
    /// With the levels that this broker supports.
    pub features: Vec<Feature>,
}

impl Software {
    /// `admin` is that of a client with these options.
    pub fn of<'a>(
        admin: &'a Admin,
        options: &'a ClientOptions,
        broker: &'a Broker,
    ) -> BoxFuture<'a, Software> {
        Box::pin(async move {
            // Through `admin`, any broker might answer.
            let features =
                async { options.probe(&broker.address()).await?.admin().describe_features().await };
            let (release, features) =
                tokio::join!(briefly(PATIENCE, admin.broker_version(broker.id)), briefly(PATIENCE, features));
            let features = features.unwrap_or_default();
            let release = release.filter(|release| !release.is_empty());
            let version = release.map(|release| format!("Ottla {release}")).or_else(|| version_by(&features));
            Software { version, features }
        })
    }
}

/// For brokers that do not tell their release.
fn version_by(features: &[Feature]) -> Option<String> {
    let highest = |name: &str| Some(features.iter().find(|feature| feature.name == name)?.supported.1);
    if let Some(level) = highest("ottla.version") {
        return Some(format!("Ottla, level {level}"));
    }
    let level = highest("metadata.version")?;
    KAFKA_RELEASES.iter().rfind(|(first, _)| *first <= level).map(|(_, release)| format!("Kafka {release}"))
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::QuorumNode;

    use super::*;

    #[test]
    fn features_tell_what_a_broker_runs() {
        for (name, highest, expected) in [
            ("metadata.version", 21, Some("Kafka 3.9")),
            ("metadata.version", 27, Some("Kafka 4.1")),
            ("metadata.version", 99, Some("Kafka 4.5 or later")),
            ("ottla.version", 3, Some("Ottla, level 3")),
            ("kraft.version", 1, None),
        ] {
            let mut feature = Feature::default();
            (feature.name, feature.supported) = (name.to_owned(), (1, highest));
            assert_eq!(version_by(&[feature]).as_deref(), expected);
        }
    }

    #[test]
    fn one_whom_most_voters_have_left_does_not_lead() {
        let now = 1_800_000_000_000;
        let cases = [
            (vec![now], Some(1)),
            (vec![now, now - 300, -1], Some(1)),
            (vec![now, now - 60_000, -1], None),
            // Kafka before 3.3 does not report the times.
            (vec![-1, -1, -1], Some(1)),
        ];
        for (heard, expected) in cases {
            let mut quorum = Quorum::default();
            quorum.leader = Some(1);
            quorum.voters.resize(heard.len(), QuorumNode::default());
            for (voter, heard) in quorum.voters.iter_mut().zip(&heard) {
                voter.last_fetch_ms = *heard;
            }
            assert_eq!(quorum_leader(&quorum), expected, "{heard:?}");
        }
    }
}
