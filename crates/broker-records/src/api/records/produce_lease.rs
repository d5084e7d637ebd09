//! Keeps a leader that was stalled from acknowledging writes with `acks=1` before it knows that it still leads.
//! `ottla_cluster::replica::StandingDetector` describes the protocol.

use std::sync::Arc;
use std::time::Instant;

use ottla_broker_node::membership::lease::Lease;
use ottla_cluster::image::MetadataImage;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::ids::Uuid;

use crate::api::records::produce::{failed, find_topic};
use crate::api::state::State;

const UNCONFIRMED: &str = "this broker was stalled, and another one may have become the leader meanwhile";

/// Whether another broker could lead one of the partitions. Otherwise a request has no reason to wait for a lease.
pub(super) fn has_other_candidates(
    state: &State,
    image: &MetadataImage,
    request: &ProduceRequest,
    version: i16,
) -> bool {
    request.topic_data.iter().any(|topic: &TopicProduceData| {
        let Ok(served) = find_topic(state, image, topic, version) else { return false };
        let mut partitions = topic.partition_data.iter().filter_map(|data| served.partition(data.index).ok());
        partitions.any(|partition| !partition.is_led_alone())
    })
}

/// The response to a request whose lease has ended before all of its batches were appended.
pub struct UnconfirmedWrites {
    pub(super) response: ProduceResponse,
    /// The lease and the metadata from before the first append.
    pub(super) lease: Lease,
    pub(super) image: Arc<MetadataImage>,
}

impl UnconfirmedWrites {
    /// Waits for a new lease, and withdraws the acknowledgements of the partitions that this broker may have lost. A request that was
    /// merely slow keeps all of them.
    pub(super) async fn confirm(self, state: &State) -> ProduceResponse {
        let Self { mut response, lease, image: before } = self;
        let mut doubtful = Vec::new();
        for topic in &mut response.responses {
            for answer in topic.partition_responses.iter_mut().filter(|answer| answer.error_code == 0) {
                if !replica(state, topic.topic_id, answer.index).is_some_and(|it| it.is_led_alone()) {
                    doubtful.push((topic.topic_id, answer));
                }
            }
        }
        if doubtful.is_empty() {
            return response;
        }
        let has_lease = state.controller.await_lease().await;
        if has_lease && !state.controller.leases().has_stalled_since(lease) {
            return response;
        }
        let (image, standing) = (state.image(), state.controller.standing());
        let still_leads = |topic_id, index| {
            let (Some(then), Some(now)) =
                (before.partition(topic_id, index), image.partition(topic_id, index))
            else {
                return false;
            };
            // A relayed partition begins an epoch with each change of its ISR.
            now.leader == then.leader
                && !standing.affects(now.isr.iter().chain(&now.eligible))
                && replica(state, topic_id, index)
                    .is_some_and(|it| it.has_led_since(then.leader_epoch) && !it.is_stale_leader())
        };
        for (topic_id, answer) in doubtful {
            if !(has_lease && still_leads(topic_id, answer.index)) {
                let refusal = failed(ErrorCode::NotLeaderOrFollower, Some(UNCONFIRMED));
                *answer = PartitionProduceResponse { index: answer.index, ..refusal };
            }
        }
        response
    }
}

/// Whether `lease` has ended before `at`.
pub(super) fn has_ended(state: &State, lease: Lease, at: Instant) -> bool {
    state.controller.leases().has_ended(lease, at.into())
}

fn replica(state: &State, topic_id: Uuid, index: i32) -> Option<Arc<Partition>> {
    state.partitions.topics.get(topic_id)?.partition(index).ok().cloned()
}
