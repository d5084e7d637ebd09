//! The nodes of a cluster: which one is the controller, which brokers are offline, and what each carries.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client_sdk::{Admin, Broker, ClusterInfo, Error, ErrorCode, LogDirectory, Quorum, Topic};
use tokio::time::timeout;

/// Voters contact the leader several times a second. One that has been silent for this long does not follow it.
const VOTER_SILENT_MS_MAX: i64 = 5_000;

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
pub async fn controller(admin: &Admin, cluster: &ClusterInfo, patience: Duration) -> Option<i32> {
    match timeout(patience, admin.describe_quorum()).await {
        Ok(Ok(quorum)) => quorum_leader(&quorum),
        // Kafka with ZooKeeper has no quorum, and not every user is authorized to see it.
        Ok(Err(Error::Unsupported { .. })) => cluster.controller,
        Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => cluster.controller,
        Ok(Err(_)) | Err(_) => None,
    }
}

/// The brokers that are registered, but fenced.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn offline(admin: &Admin, cluster: &ClusterInfo) -> Result<Vec<Broker>, Error> {
    let mut fenced = match admin.list_fenced_brokers().await {
        // Older brokers only report those that are online.
        Err(Error::Unsupported { .. }) => Vec::new(),
        fenced => fenced?,
    };
    fenced.retain(|broker| cluster.brokers.iter().all(|online| online.id != broker.id));
    Ok(fenced)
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

#[cfg(test)]
mod tests {
    use ottla_client_sdk::QuorumNode;

    use super::*;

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
