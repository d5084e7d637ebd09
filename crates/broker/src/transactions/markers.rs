//! Writes the markers that end transactions: for this broker's coordinators to the leaders of the partitions, and for any coordinator to
//! the partitions that this broker leads. Each partition is tried once; the coordinator's machine repeats what has failed.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_cluster::controller::{INTERNAL_TOPICS, OFFSETS_TOPIC};
use ottla_cluster::image::MetadataImage;
use ottla_cluster::transactions::{
    Marker, MarkerAttempt, MarkerResult, Partitions, Request, TransactionVersion,
};
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerResult, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::outcomes::Outcomes;
use crate::clock::now_ms;
use crate::handler_response::HandlerResponse;
use crate::limits::MARKER_COMMIT_MAX;
use crate::membership::controller_client::ControllerClient;
use crate::partitions;
use crate::peers::{Item, Peers, Queues};
use crate::shards::groups::Groups;
use crate::shards::transactions::{Transactions, are_served, coordinator_of, exists};

/// Writes markers to the partitions that this broker leads.
pub(crate) struct LocalMarkers {
    pub partitions: Arc<partitions::Partitions>,
    pub groups: Arc<Groups>,
}

impl LocalMarkers {
    /// Appends the marker at once, so that markers are in the order of the calls. The answer comes when it is committed, or at `deadline`.
    pub(crate) fn write(
        &self,
        image: &MetadataImage,
        (topic, index): (&str, i32),
        marker: Marker,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
        // A disk may have held up the caller for so long that the coordinator has had this marker written again, and has gone on. With
        // the old protocol it would then end the next transaction.
        let is_in_time = Instant::now() < deadline;
        let appended = if is_in_time {
            self.append(image, topic, index, marker)
        } else {
            Err(ErrorCode::RequestTimedOut)
        };
        async move { timeout_at(deadline, appended?.ready()).await.unwrap_or(Err(ErrorCode::RequestTimedOut)) }
    }

    fn append(
        &self,
        image: &MetadataImage,
        topic: &str,
        index: i32,
        marker: Marker,
    ) -> Result<HandlerResponse<Result<(), ErrorCode>>, ErrorCode> {
        if !are_served(image) {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let partition = self.partitions.partition_by_name(image, topic, index)?;
        if topic == OFFSETS_TOPIC {
            return Ok(self.groups.write_marker(index, marker));
        }
        if INTERNAL_TOPICS.contains(&topic) {
            return Err(ErrorCode::InvalidTopicException);
        }
        let appended = partition.append_marker(&marker, now_ms()).map_err(|error| error.code())?;
        let commit = partition.committed(&appended).or_too_few_replicas();
        Ok(HandlerResponse::Later(Box::pin(async move { commit.await.map_err(|error| error.code()) })))
    }
}

/// Carries out the attempts of this broker's coordinators.
struct MarkerDriver {
    me: BrokerId,
    local: Arc<LocalMarkers>,
    transactions: Arc<Transactions>,
    controller: ControllerClient,
    peers: Arc<Peers>,
    queues: Queues<WritableTxnMarker>,
}

/// Carries out `attempts` until `peers` is stopped.
pub(crate) fn start(
    me: BrokerId,
    local: Arc<LocalMarkers>,
    transactions: Arc<Transactions>,
    controller: ControllerClient,
    peers: &Arc<Peers>,
    mut attempts: mpsc::UnboundedReceiver<MarkerAttempt>,
) {
    let driver = MarkerDriver {
        me,
        local,
        transactions,
        controller,
        peers: peers.clone(),
        queues: Queues::new(peers.clone()),
    };
    peers.spawn(async move {
        while let Some(attempt) = attempts.recv().await {
            driver.begin(attempt);
        }
    });
}

impl MarkerDriver {
    /// Queues the markers for other brokers, in the order of the calls. The rest is left to a task, since a disk may hang.
    fn begin(&self, attempt: MarkerAttempt) {
        let image = self.local.partitions.image();
        let (mut by_leader, mut results) = route(&image, &attempt);
        let MarkerAttempt { id, transactional_id, marker, .. } = attempt;
        let own = by_leader.remove(&self.me).unwrap_or_default();
        let ask = |(leader, partitions)| (self.queues.ask(leader, writable(marker, &partitions)), partitions);
        let asked: Vec<_> = by_leader.into_iter().map(ask).collect();
        let (local, transactions) = (self.local.clone(), self.transactions.clone());
        let deadline = Instant::now() + MARKER_COMMIT_MAX;
        let is_any_gone = results.iter().any(|result| result.outcome.is_ok());
        let caught_up = is_any_gone.then(|| self.controller.clone().confirm_leadership());
        self.peers.spawn(async move {
            let write = |(topic, index): (&Str, i32)| {
                (topic.clone(), index, local.write(&image, (topic, index), marker, deadline))
            };
            let written: Vec<_> = each(&own).map(write).collect();
            // A topic may have been made anew and written to, while this broker has only applied its deletion.
            if let Some(caught_up) = caught_up {
                let is_known = timeout_at(deadline, caught_up).await.is_ok();
                let image = local.partitions.image();
                for result in &mut results {
                    if !is_known || exists(&image, &result.topic, result.partition) {
                        result.outcome = Err(ErrorCode::LeaderNotAvailable);
                    }
                }
            }
            for (topic, partition, committed) in written {
                results.push(MarkerResult { topic, partition, outcome: committed.await });
            }
            for (answer, partitions) in asked {
                let outcomes = answer.await;
                results.extend(each(&partitions).map(|(topic, partition)| MarkerResult {
                    topic: topic.clone(),
                    partition,
                    outcome: outcomes.of(topic, partition),
                }));
            }
            let request = Request::MarkersWritten { transactional_id, attempt: id, results };
            // If the shard has gone, its successor writes the markers again.
            transactions.ask(&local.partitions.image(), request).ready().await;
        });
    }
}

/// The attempt's partitions by their leaders, and the results of those that have none.
pub(crate) fn route(
    image: &MetadataImage,
    attempt: &MarkerAttempt,
) -> (BTreeMap<BrokerId, Partitions>, Vec<MarkerResult>) {
    // A shard begins before the image that has made it is published. The image before may lack a topic that the last coordinator knew.
    let coordinator = coordinator_of(image, &attempt.transactional_id);
    let is_current = coordinator.is_some_and(|(_, epoch)| epoch.0 >= attempt.marker.coordinator_epoch);
    let (mut by_leader, mut results) = (BTreeMap::<_, Partitions>::new(), Vec::new());
    for (topic, partition) in each(&attempt.partitions) {
        let outcome = match image.topic_by_name(topic).and_then(|known| known.partition(partition)) {
            Some(known) if known.leader.0 >= 0 => {
                by_leader
                    .entry(known.leader)
                    .or_default()
                    .entry(topic.clone())
                    .or_default()
                    .insert(partition);
                continue;
            }
            None if is_current => Ok(()),
            Some(_) | None => Err(ErrorCode::LeaderNotAvailable),
        };
        results.push(MarkerResult { topic: topic.clone(), partition, outcome });
    }
    (by_leader, results)
}

fn each(partitions: &Partitions) -> impl Iterator<Item = (&Str, i32)> {
    partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)))
}

fn writable(marker: Marker, partitions: &Partitions) -> WritableTxnMarker {
    let topics = partitions.iter().map(|(name, indexes)| WritableTxnMarkerTopic {
        name: name.clone(),
        partition_indexes: indexes.iter().copied().collect(),
        ..Default::default()
    });
    WritableTxnMarker {
        producer_id: marker.producer.id.0,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.is_commit,
        topics: topics.collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: match marker.version {
            TransactionVersion::V1 => 1,
            TransactionVersion::V2 => 2,
        },
        ..Default::default()
    }
}

impl Item for WritableTxnMarker {
    type Request = WriteTxnMarkersRequest;
    type Response = WriteTxnMarkersResponse;
    type Outcome = Outcomes;
    const API: ApiKey = ApiKey::WriteTxnMarkers;
    const VERSION: i16 = 2;
    const PURPOSE: &'static str = "markers";

    /// All take the same: with the old protocol, a marker that is overtaken by its repetition may end the next transaction.
    fn connection(&self) -> i64 {
        0
    }

    fn size_bytes(&self) -> usize {
        let topics =
            self.topics.iter().map(|topic| topic.name.len() + size_of_val(&*topic.partition_indexes));
        size_of::<Self>() + topics.sum::<usize>()
    }

    fn request(markers: Vec<Self>) -> WriteTxnMarkersRequest {
        WriteTxnMarkersRequest { markers, ..Default::default() }
    }

    fn unanswered() -> Outcomes {
        Outcomes::unanswered()
    }

    fn outcomes(response: WriteTxnMarkersResponse) -> Result<Vec<Outcomes>, ErrorCode> {
        // Refused for want of a right, no transaction ever ends: as an error of the request, that is logged.
        let mut is_denied = false;
        response.error_codes(&mut |code| is_denied |= code == ErrorCode::ClusterAuthorizationFailed.code());
        if is_denied {
            return Err(ErrorCode::ClusterAuthorizationFailed);
        }
        let of_one = |result: WritableTxnMarkerResult| {
            result.topics.into_iter().fold(Outcomes::unanswered(), |outcomes, topic| {
                outcomes
                    .with(topic.name, topic.partitions.iter().map(|it| (it.partition_index, it.error_code)))
            })
        };
        Ok(response.markers.into_iter().map(of_one).collect())
    }
}
