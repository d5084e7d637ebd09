//! OffsetForLeaderEpoch: finds where an epoch ends in this log, so that consumers can detect that it was truncated (KIP-320).

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::request::Context;
use ottla_broker_replicas::partitions::reading::{EpochAnswer, EpochEnd, LogReader};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use ottla_protocol::ids::LeaderEpoch;

/// Answers OffsetForLeaderEpoch: at once, unless only the bucket knows an epoch.
pub(crate) fn handle(
    Context { state, .. }: &Context,
    request: OffsetForLeaderEpochRequest,
) -> HandlerResponse<OffsetForLeaderEpochResponse> {
    let image = state.image();
    let mut topics = Vec::with_capacity(request.topics.len());
    let (mut lookups, mut places) = (Vec::new(), Vec::new());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let (epoch, current) = (LeaderEpoch(asked.leader_epoch), LeaderEpoch(asked.current_leader_epoch));
            let partition = state.partitions.partition_by_name(&image, &topic.topic, asked.partition);
            let partition = partition.and_then(|found| {
                // A consumer that knows no later epoch than this leader's has read nothing from a successor. It has to validate its
                // position before it can continue to read here.
                let is_own_reader = found.is_isolated() && (LeaderEpoch(0)..=current).contains(&epoch);
                if is_own_reader { Ok(found) } else { state.controller.check_ends(&found).map(|()| found) }
            });
            let end =
                partition.and_then(|it| LogReader::end_of_epoch(&it, epoch, current).map_err(|e| e.code()));
            let end = end.map(|end| match end {
                EpochAnswer::Known(end) => end,
                EpochAnswer::InBucket(lookup) => {
                    lookups.push(lookup);
                    places.push((topics.len(), partitions.len()));
                    None
                }
            });
            partitions.push(answer(asked.partition, end));
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions, ..Default::default() });
    }
    let mut response = OffsetForLeaderEpochResponse { topics, ..Default::default() };
    if lookups.is_empty() {
        return HandlerResponse::Now(response);
    }
    let partitions = state.partitions.clone();
    HandlerResponse::Later(Box::pin(async move {
        for (end, (topic, partition)) in partitions.find_epoch_ends(lookups).await.into_iter().zip(places) {
            let place = &mut response.topics[topic].partitions[partition];
            *place = answer(place.partition, end);
        }
        response
    }))
}

fn answer(partition: i32, end: Result<EpochEnd, ErrorCode>) -> EpochEndOffset {
    let (code, leader_epoch, end_offset) = match end {
        Ok(Some((epoch, offset))) => (ErrorCode::None, epoch.0, offset.0),
        Ok(None) => (ErrorCode::None, -1, -1),
        Err(code) => (code, -1, -1),
    };
    EpochEndOffset { error_code: code.code(), partition, leader_epoch, end_offset, ..Default::default() }
}
