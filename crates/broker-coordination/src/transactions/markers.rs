//! The network and the waiting for [`ottla_drivers::markers`]: takes the markers of this broker's coordinators to the leaders of the
//! partitions, and those of any coordinator to the partitions that this broker leads.

use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::partitions;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::transactions::{Marker, MarkerAttempt, Partitions, TransactionVersion};
use ottla_drivers::markers::{self, Attempt, Write};
use ottla_drivers::outcomes::Outcomes;
use ottla_drivers::transactions::each;
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerResult, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::handler_response::HandlerResponse;
use crate::limits::MARKER_COMMIT_MAX;
use crate::peers::{Item, Peers, Queues};
use crate::shards::groups::Groups;
use crate::shards::transactions::Transactions;

/// Writes markers to the partitions that this broker leads.
pub struct LocalMarkers {
    pub partitions: Arc<partitions::Partitions>,
    pub groups: Arc<Groups>,
}

impl LocalMarkers {
    /// Appends the marker at once, so that markers are in the order of the calls. The answer comes when it is committed, or at `deadline`.
    pub fn write(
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
        let partition = self.partitions.partition_by_name(image, topic, index);
        Ok(match markers::write(partition, &marker, now_ms())? {
            Write::ByGroupShard => self.groups.write_marker(index, marker),
            Write::Appended(partition, appended) => {
                let commit = partition.committed(&appended).or_too_few_replicas();
                HandlerResponse::Later(Box::pin(async move { commit.await.map_err(|error| error.code()) }))
            }
        })
    }
}

/// Carries out the attempts of this broker's coordinators.
struct MarkerSender {
    me: BrokerId,
    local: Arc<LocalMarkers>,
    transactions: Arc<Transactions>,
    controller: ControllerClient,
    peers: Arc<Peers>,
    queues: Queues<WritableTxnMarker>,
}

/// Carries out `attempts` until `peers` is stopped.
pub fn start(
    me: BrokerId,
    local: Arc<LocalMarkers>,
    transactions: Arc<Transactions>,
    controller: ControllerClient,
    peers: &Arc<Peers>,
    mut attempts: mpsc::UnboundedReceiver<MarkerAttempt>,
) {
    let sender = MarkerSender {
        me,
        local,
        transactions,
        controller,
        peers: peers.clone(),
        queues: Queues::new(peers.clone()),
    };
    peers.spawn(async move {
        while let Some(attempt) = attempts.recv().await {
            sender.begin(attempt);
        }
    });
}

impl MarkerSender {
    /// Queues the markers for other brokers, in the order of the calls. The rest is left to a task, since a disk may hang.
    fn begin(&self, attempt: MarkerAttempt) {
        let image = self.local.partitions.image();
        let marker = attempt.marker;
        let (mut attempt, mut by_leader) = Attempt::begin(&image, attempt);
        let own = by_leader.remove(&self.me).unwrap_or_default();
        let ask = |(leader, partitions)| (self.queues.ask(leader, writable(marker, &partitions)), partitions);
        let asked: Vec<_> = by_leader.into_iter().map(ask).collect();
        let (local, transactions) = (self.local.clone(), self.transactions.clone());
        let deadline = Instant::now() + MARKER_COMMIT_MAX;
        let caught_up =
            attempt.has_missing_partitions().then(|| self.controller.clone().confirm_leadership());
        self.peers.spawn(async move {
            let write = |(topic, index): (&Str, i32)| {
                (topic.clone(), index, local.write(&image, (topic, index), marker, deadline))
            };
            let written: Vec<_> = each(&own).map(write).collect();
            if let Some(caught_up) = caught_up {
                let image = timeout_at(deadline, caught_up).await.ok().map(|_| local.partitions.image());
                attempt.handle_caught_up(image.as_deref());
            }
            for (topic, index, committed) in written {
                attempt.handle_written(&topic, index, committed.await);
            }
            for (answer, partitions) in asked {
                let outcomes = answer.await;
                for (topic, index) in each(&partitions) {
                    attempt.handle_written(topic, index, outcomes.of(topic, index));
                }
            }
            // If the shard has gone, its successor writes the markers again.
            transactions.ask(&local.partitions.image(), attempt.finish()).ready().await;
        });
    }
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
