//! The requests of administrators about the quorum: DescribeQuorum, AddRaftVoter, RemoveRaftVoter. The leader answers them.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_cluster::features::COORDINATOR_FEATURE;
use ottla_cluster::features::needs_migration;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::topic_name::METADATA_TOPIC;
use ottla_process::config::VOTERS_MAX;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_protocol::generated::describe_quorum::{
    BrokenQuorumLink, DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, ReplicaState,
    ResponsePartitionData, ResponseTopicData,
};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use crate::error::RequestError;
use crate::limits::{REQUEST_TIMEOUT_MS, VOTER_REMOVAL_MAX};
use crate::raft::local_node::{LocalNode, QuorumReport};
use crate::raft::progress::FollowerProgress;
use crate::raft::reconciler::VoterRequest;
use crate::raft::{VoterEndpoint, VoterId, VoterNode};

type Refused = (ErrorCode, String);

/// A fenced broker that has been silent for this long is no longer an observer, as in Kafka.
const OBSERVER_SILENT_MAX: Duration = Duration::from_mins(5);

/// DescribeQuorum, including the brokers in `image`. `now_ms` is the wall clock, in milliseconds since 1970.
///
/// # Errors
/// When this node does not lead.
pub(crate) fn describe(
    local_node: &LocalNode,
    image: &MetadataImage,
    request: &DescribeQuorumRequest,
    now_ms: i64,
) -> Result<DescribeQuorumResponse, RequestError> {
    // A leader that waits for the migration decides nothing, so `ottla health` must not count it as a controller.
    let report = local_node.report().filter(|_| !needs_migration(image)).ok_or(RequestError::NotLeader)?;
    let (term, committed) = (report.term, report.committed);
    let mut topics = Vec::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            if topic.topic_name.as_str() != METADATA_TOPIC || index != 0 {
                return ResponsePartitionData {
                    partition_index: index,
                    error_code: ErrorCode::UnknownTopicOrPartition.code(),
                    ..ResponsePartitionData::default()
                };
            }
            let (current_voters, observers) = replica_states(&report, image, now_ms);
            ResponsePartitionData {
                partition_index: index,
                // This is set even without a majority: Kafka's `kafka-metadata-quorum` fails when there is no leader.
                leader_id: local_node.me.id,
                leader_epoch: term,
                high_watermark: committed + 1,
                current_voters,
                observers,
                ..ResponsePartitionData::default()
            }
        });
        let partitions = partitions.collect();
        topics.push(ResponseTopicData {
            topic_name: topic.topic_name.clone(),
            partitions,
            ..ResponseTopicData::default()
        });
    }
    let nodes = report.nodes.iter().map(|node| Node {
        node_id: node.id.id,
        listeners: node.node.endpoints.iter().map(listener).collect(),
        ..Node::default()
    });
    let broken = crate::links::broken(&[&local_node.links]).into_iter().map(|link| BrokenQuorumLink {
        node_id: link.node_id,
        address: link.address.into(),
        fault: link.fault as i8,
        duration_ms: link.duration_ms,
        ..BrokenQuorumLink::default()
    });
    Ok(DescribeQuorumResponse {
        topics,
        nodes: nodes.collect(),
        broken_links: broken.collect(),
        ..DescribeQuorumResponse::default()
    })
}

fn listener(endpoint: &VoterEndpoint) -> Listener {
    Listener {
        name: endpoint.name.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        ..Listener::default()
    }
}

/// The voters and the observers. Observers are learners, and brokers without a coordinator in their process. Such a broker has no
/// metadata log, hence no directory id with which it could become a voter.
fn replica_states(
    report: &QuorumReport,
    image: &MetadataImage,
    now_ms: i64,
) -> (Vec<ReplicaState>, Vec<ReplicaState>) {
    let state = |id: VoterId, progress: FollowerProgress| {
        let ms = |at: Option<Instant>| {
            let ago = at.map(|at| report.at.duration_since(at).as_millis());
            ago.map_or(-1, |ago| now_ms - i64::try_from(ago).unwrap_or(now_ms))
        };
        ReplicaState {
            replica_id: id.id,
            replica_directory_id: id.directory_id,
            log_end_offset: progress.end,
            last_fetch_timestamp: ms(progress.heard_at),
            last_caught_up_timestamp: ms(progress.caught_up_at),
            ..ReplicaState::default()
        }
    };
    let (mut voters, mut observers) = (Vec::new(), Vec::new());
    for node in &report.nodes {
        let states = if node.votes { &mut voters } else { &mut observers };
        states.push(state(node.id, node.progress));
    }
    for broker in image.brokers() {
        let progress = report.brokers.get(&broker.id).copied().unwrap_or(FollowerProgress::UNHEARD);
        // A coordinator in another process may have the same id.
        let is_node = broker.features.contains_key(COORDINATOR_FEATURE)
            && report.nodes.iter().any(|node| node.id.id == broker.id.0);
        let is_silent = progress.heard_at.is_none_or(|at| report.at.duration_since(at) > OBSERVER_SILENT_MAX);
        if is_node || (broker.fenced && is_silent) {
            continue;
        }
        observers.push(state(VoterId { id: broker.id.0, directory_id: Uuid::ZERO }, progress));
    }
    (voters, observers)
}

/// AddRaftVoter: waits until the node votes. If the number of voters would become even, it waits for another request that makes it odd.
/// It answers after three quarters of the request's timeout, so that the client still receives the reason.
///
/// # Errors
/// When this node does not lead.
pub(crate) async fn add(
    local_node: &LocalNode,
    request: &AddRaftVoterRequest,
) -> Result<AddRaftVoterResponse, RequestError> {
    let id = VoterId { id: request.voter_id, directory_id: request.voter_directory_id };
    let endpoints = request.listeners.iter().map(|listener| VoterEndpoint {
        name: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
    });
    let node = VoterNode { endpoints: endpoints.collect() };
    let time_ms = u64::try_from(request.timeout_ms).unwrap_or(0).min(REQUEST_TIMEOUT_MS);
    let wait_max = Duration::from_millis(time_ms * 3 / 4);
    let checked = check_cluster(local_node, request.cluster_id.as_ref())
        .and_then(|()| check_addition(&voters(local_node)?, id, &node));
    let result = match checked {
        Ok(()) => {
            until(local_node, id, VoterRequest::Add(node), wait_max, |voters| voters.contains(&id)).await
        }
        Err(refused) => Err(refused),
    };
    let Some((code, why)) = refusal(result)? else { return Ok(AddRaftVoterResponse::default()) };
    let error_message = Some(why.as_str().into());
    Ok(AddRaftVoterResponse { error_code: code.code(), error_message, ..AddRaftVoterResponse::default() })
}

/// RemoveRaftVoter: waits until the node no longer votes. If the number of voters would become even, it waits for another request that
/// makes it odd.
///
/// # Errors
/// When this node does not lead.
pub(crate) async fn remove(
    local_node: &LocalNode,
    request: &RemoveRaftVoterRequest,
) -> Result<RemoveRaftVoterResponse, RequestError> {
    let id = VoterId { id: request.voter_id, directory_id: request.voter_directory_id };
    let checked = check_cluster(local_node, request.cluster_id.as_ref())
        .and_then(|()| check_removal(&voters(local_node)?, id));
    let result = match checked {
        Ok(()) => {
            until(local_node, id, VoterRequest::Remove, VOTER_REMOVAL_MAX, |voters| !voters.contains(&id))
                .await
        }
        Err(refused) => Err(refused),
    };
    let Some((code, why)) = refusal(result)? else { return Ok(RemoveRaftVoterResponse::default()) };
    let error_message = Some(why.as_str().into());
    Ok(RemoveRaftVoterResponse {
        error_code: code.code(),
        error_message,
        ..RemoveRaftVoterResponse::default()
    })
}

/// `NotController` becomes an error of the whole request, which is answered with the present leader.
fn refusal(result: Result<(), Refused>) -> Result<Option<Refused>, RequestError> {
    match result {
        Ok(()) => Ok(None),
        Err((ErrorCode::NotController, _)) => Err(RequestError::NotLeader),
        Err(refused) => Ok(Some(refused)),
    }
}

fn voters(local_node: &LocalNode) -> Result<BTreeSet<VoterId>, Refused> {
    let view = local_node.view();
    if view.leader != Some(local_node.me) {
        return Err((ErrorCode::NotController, "this node does not lead the quorum".to_owned()));
    }
    Ok(view.members.voter_ids().collect())
}

fn check_cluster(local_node: &LocalNode, cluster_id: Option<&Str>) -> Result<(), Refused> {
    let own = local_node.cluster_id().borrow().clone();
    match cluster_id {
        Some(theirs) if own.as_deref() != Some(theirs.as_str()) => {
            let why = format!("this is cluster {}", own.unwrap_or_default());
            Err((ErrorCode::InconsistentClusterId, why))
        }
        _ => Ok(()),
    }
}

fn check_addition(voters: &BTreeSet<VoterId>, id: VoterId, node: &VoterNode) -> Result<(), Refused> {
    if voters.contains(&id) {
        return Err((ErrorCode::DuplicateVoter, format!("{id} is already a voter")));
    }
    if node.endpoints.is_empty() || id.directory_id.is_zero() {
        let why = "a voter needs a directory id and a listener".to_owned();
        return Err((ErrorCode::InvalidRequest, why));
    }
    let replaces = voters.iter().any(|voter| voter.id == id.id);
    if voters.len() >= VOTERS_MAX && !replaces {
        return Err((
            ErrorCode::InvalidRequest,
            format!("there are already {VOTERS_MAX} voters, which is the maximum"),
        ));
    }
    Ok(())
}

fn check_removal(voters: &BTreeSet<VoterId>, id: VoterId) -> Result<(), Refused> {
    if !voters.contains(&id) {
        return Err((ErrorCode::VoterNotFound, format!("{id} is not a voter")));
    }
    if voters.len() == 1 {
        return Err((ErrorCode::InvalidRequest, "the last voter cannot be removed".to_owned()));
    }
    Ok(())
}

/// Submits a change of the voters, and waits until it is made.
async fn until(
    local_node: &LocalNode,
    id: VoterId,
    request: VoterRequest,
    wait_max: Duration,
    is_so: impl Fn(&BTreeSet<VoterId>) -> bool,
) -> Result<(), Refused> {
    let began = Instant::now();
    let number = local_node.voter_requests.submit(id, request);
    local_node.reconcile.notify_one();
    // The request is also withdrawn when its sender gives up: then its connection ends, and this future is dropped.
    let _withdrawn = Withdrawn { local_node, number };
    loop {
        let changed = local_node.changed();
        // Only committed voters count: a removed node may be switched off as soon as this is answered. The list is empty when this node
        // itself was removed and has ended.
        let now = local_node.committed_voters();
        if !now.is_empty() && is_so(&now) {
            return Ok(());
        }
        voters(local_node)?;
        let left = wait_max.saturating_sub(began.elapsed());
        if left.is_zero() || tokio::time::timeout(left, changed).await.is_err() {
            let why = format!(
                "the change was not made within {wait_max:?}: there are {} voters, and their number has to stay odd. Request two changes \
                 at the same time, and make sure that the nodes are running",
                now.len()
            );
            return Err((ErrorCode::RequestTimedOut, why));
        }
    }
}

struct Withdrawn<'a> {
    local_node: &'a LocalNode,
    /// Number of the request.
    number: u64,
}

impl Drop for Withdrawn<'_> {
    fn drop(&mut self) {
        self.local_node.voter_requests.withdraw(self.number);
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::image::MetadataDelta;
    use ottla_protocol::generated::records::RegisterBrokerRecord;
    use ottla_protocol::generated::records::metadata::BrokerFeature;
    use ottla_protocol::ids::BrokerId;

    use super::*;
    use crate::raft::local_node::NodeReport;

    #[test]
    fn a_voter_that_is_behind_was_level_before_and_brokers_observe() {
        let began = Instant::now();
        let at = began + Duration::from_millis(700);
        let mut behind = FollowerProgress::UNHEARD;
        behind.hear(5, 5, began);
        behind.hear(5, 6, at);
        let node = |id, votes, progress| NodeReport {
            id: VoterId { id, directory_id: Uuid([7; 16]) },
            node: VoterNode::default(),
            votes,
            progress,
        };
        let nodes =
            vec![node(1, true, behind), node(2, true, FollowerProgress::UNHEARD), node(3, false, behind)];
        // Broker 1 is in the process of a voter.
        let brokers = [1, 8].map(|id| (BrokerId(id), behind)).into();
        let report = QuorumReport { at, term: 1, committed: 4, nodes, brokers };
        let mut image = MetadataImage::default();
        let coordinator = BrokerFeature { name: COORDINATOR_FEATURE.into(), ..Default::default() };
        // The last one has been silent for long.
        for (broker_id, features, fenced) in
            [(1, vec![coordinator], false), (8, vec![], true), (9, vec![], false), (10, vec![], true)]
        {
            let registered = RegisterBrokerRecord { broker_id, features, fenced, ..Default::default() };
            image.apply(&registered.into(), &mut MetadataDelta::default()).unwrap();
        }
        let (voters, observers) = replica_states(&report, &image, 1000);
        let told = |states: Vec<ReplicaState>| -> Vec<_> {
            let times = |of: &ReplicaState| [of.last_fetch_timestamp, of.last_caught_up_timestamp];
            let told = states.iter().map(|of| (of.replica_id, of.log_end_offset, times(of)));
            told.collect()
        };
        assert_eq!(observers.iter().filter(|of| of.replica_directory_id.is_zero()).count(), 2);
        assert_eq!(told(voters), [(1, 5, [1000, 300]), (2, -1, [-1, -1])]);
        assert_eq!(told(observers), [(3, 5, [1000, 300]), (8, 5, [1000, 300]), (9, -1, [-1, -1])]);
    }
}
