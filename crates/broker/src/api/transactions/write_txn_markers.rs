//! Handles WriteTxnMarkers, which coordinators send when a transaction ends, and administrators to abort one that hangs (KIP-664).

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::limits::MARKER_COMMIT_MAX;
use ottla_broker_records::api::request::Context;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_cluster::transactions::{Marker, Producer, TransactionVersion};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::ids::ProducerId;
use tokio::time::Instant;

use crate::api::guard::{Guarded, Verdict, refusal};

/// Appends all markers before it waits for the first, so that they share their syncs, and stay ahead of the connection's next request.
pub(crate) fn handle(
    context: &Context,
    request: &WriteTxnMarkersRequest,
) -> HandlerResponse<WriteTxnMarkersResponse> {
    let (state, deadline) = (&context.state, Instant::now() + MARKER_COMMIT_MAX);
    let image = state.image();
    let mut writes = Vec::new();
    for writable in &request.markers {
        let marker = marker_of(writable);
        for topic in &writable.topics {
            writes.extend(topic.partition_indexes.iter().map(|index| {
                marker.map(|marker| state.markers.write(&image, (&topic.name, *index), marker, deadline))
            }));
        }
    }
    let mut response = response(request, ErrorCode::InvalidRequest);
    HandlerResponse::Later(Box::pin(async move {
        let topics = response.markers.iter_mut().flat_map(|marker| &mut marker.topics);
        let results: Vec<_> = topics.flat_map(|topic| &mut topic.partitions).collect();
        for (result, write) in results.into_iter().zip(writes) {
            if let Some(committed) = write {
                result.error_code = committed.await.err().map_or(ErrorCode::None, as_leader).code();
            }
        }
        response
    }))
}

/// The sender asks a leader, also in `__consumer_offsets`, and knows no codes of a group's coordinator.
fn as_leader(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable => ErrorCode::NotLeaderOrFollower,
        other => other,
    }
}

/// `None` if it names no producer.
fn marker_of(writable: &WritableTxnMarker) -> Option<Marker> {
    (writable.producer_id >= 0 && writable.producer_epoch >= 0).then_some(Marker {
        producer: Producer { id: ProducerId(writable.producer_id), epoch: writable.producer_epoch },
        is_commit: writable.transaction_result,
        coordinator_epoch: writable.coordinator_epoch,
        version: if writable.transaction_version >= 2 {
            TransactionVersion::V2
        } else {
            TransactionVersion::V1
        },
    })
}

/// A response with this code for every partition of the request.
fn response(request: &WriteTxnMarkersRequest, code: ErrorCode) -> WriteTxnMarkersResponse {
    let partition = |index: &i32| WritableTxnMarkerPartitionResult {
        partition_index: *index,
        error_code: code.code(),
        ..Default::default()
    };
    let topic = |topic: &WritableTxnMarkerTopic| WritableTxnMarkerTopicResult {
        name: topic.name.detached(),
        partitions: topic.partition_indexes.iter().map(partition).collect(),
        ..Default::default()
    };
    let marker = |marker: &WritableTxnMarker| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: marker.topics.iter().map(topic).collect(),
        ..Default::default()
    };
    WriteTxnMarkersResponse { markers: request.markers.iter().map(marker).collect(), ..Default::default() }
}

impl Guarded for WriteTxnMarkersRequest {
    type Response = WriteTxnMarkersResponse;

    /// Either right is enough. Only the lack of both is logged.
    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<WriteTxnMarkersResponse> {
        if access.sees_cluster(Operation::Alter) || access.may_cluster() {
            return Verdict::Allowed;
        }
        Verdict::Refused(response(self, refusal(ResourceType::Cluster).0))
    }
}
