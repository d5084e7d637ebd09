//! OffsetForLeaderEpoch: finds where an epoch ends in this log, so that consumers can detect that it was truncated (KIP-320).

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use ottla_protocol::ids::LeaderEpoch;

use crate::api::request::Context;
use crate::clock::now_ms;

/// Answers OffsetForLeaderEpoch.
pub(crate) fn handle(
    Context { state, .. }: &Context,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let image = state.image();
    let now_ms = now_ms();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let current = LeaderEpoch(asked.current_leader_epoch);
            let partition = state.partitions.partition_by_name(&image, &topic.topic, asked.partition);
            let partition = partition.and_then(|found| state.controller.check_ends(&found).map(|()| found));
            let end = partition.and_then(|p| {
                p.end_of_epoch(LeaderEpoch(asked.leader_epoch), current, now_ms).map_err(|e| e.code())
            });
            let (code, leader_epoch, end_offset) = match end {
                Ok(Some((epoch, offset))) => (ErrorCode::None, epoch.0, offset.0),
                Ok(None) => (ErrorCode::None, -1, -1),
                Err(code) => (code, -1, -1),
            };
            let partition = asked.partition;
            let error_code = code.code();
            partitions.push(EpochEndOffset {
                error_code,
                partition,
                leader_epoch,
                end_offset,
                ..Default::default()
            });
        }
        topics.push(OffsetForLeaderTopicResult {
            topic: topic.topic.clone(),
            partitions,
            ..Default::default()
        });
    }
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}
