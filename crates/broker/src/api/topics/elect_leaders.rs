//! ElectLeaders: the controller decides. The type of election that exists for faults is not for clients.
//!
//! A preferred leader takes over only when the present one has handed over, so the response waits for that.

use std::time::Duration;

use ottla_broker_records::api::request::Context;
use ottla_cluster::image::{MetadataImage, PartitionImage};
use ottla_cluster::timeouts::HANDOVER_OVERDUE_MS;
use ottla_controller::NEXT_IN_SYNC;
use ottla_coordinator::ErrorResponse as _;
use ottla_protocol::field_values::election_type::PREFERRED;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};

/// A leader that is running has answered by then.
const HANDOVER_MAX: Duration = Duration::from_millis(HANDOVER_OVERDUE_MS.unsigned_abs());

pub(crate) async fn handle(context: Context, request: ElectLeadersRequest) -> ElectLeadersResponse {
    if request.election_type == NEXT_IN_SYNC {
        return request.error_response(ErrorCode::InvalidRequest, None);
    }
    let controller = context.controller();
    let mut response = controller.decide(&request).await;
    if request.election_type != PREFERRED {
        return response;
    }
    let mut images = controller.images();
    let is_over = |image: &MetadataImage| {
        response.replica_election_results.iter().all(|topic| {
            let accepted = topic.partition_result.iter().filter(|it| it.error_code == 0);
            !accepted.filter_map(|it| partition(image, &topic.topic, it.partition_id)).any(awaits_preferred)
        })
    };
    // After a timeout, too, the metadata decides on the result of each partition.
    tokio::time::timeout(HANDOVER_MAX, images.wait_for(|image| is_over(image))).await.ok();
    let image = images.borrow().clone();
    for topic in &mut response.replica_election_results {
        for result in topic.partition_result.iter_mut().filter(|it| it.error_code == 0) {
            let Some(it) = partition(&image, &topic.topic, result.partition_id) else { continue };
            let (code, why) = match (it.replicas.first() == Some(&it.leader), awaits_preferred(it)) {
                (true, _) => continue,
                (false, true) => (ErrorCode::RequestTimedOut, "The leader has not handed over yet."),
                (false, false) => (
                    ErrorCode::PreferredLeaderNotAvailable,
                    "The preferred leader has not caught up, or is not available.",
                ),
            };
            (result.error_code, result.error_message) = (code.code(), Some(why.into()));
        }
    }
    response
}

fn partition<'a>(image: &'a MetadataImage, topic: &str, number: i32) -> Option<&'a PartitionImage> {
    image.topic_by_name(topic)?.partition(number).map(|it| &**it)
}

fn awaits_preferred(partition: &PartitionImage) -> bool {
    partition.handover.successors.first() == partition.replicas.first()
}
