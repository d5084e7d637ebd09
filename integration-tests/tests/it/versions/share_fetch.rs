//! The requests of share consumers to leaders.

use ottla_integration_tests::requests::Topic;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
};
use ottla_protocol::generated::share_fetch::{
    FetchPartition, FetchTopic, ShareFetchRequest, ShareFetchResponse,
};

use super::Fixture;

/// Each version opens a session of its own, and closes it with the acknowledgement of a record that it did not get.
pub(super) fn share_fetch(fixture: &mut Fixture, topic: &Topic) {
    let member_id = |version: i16| Some(format!("member-{version}").into());
    fixture.each(
        |version| ShareFetchRequest {
            group_id: Some("fetchers".into()),
            member_id: member_id(version),
            topics: vec![FetchTopic {
                topic_id: topic.id,
                partitions: vec![FetchPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        },
        |version, reply: ShareFetchResponse| {
            let told = (reply.error_code, reply.acquisition_lock_timeout_ms, reply.responses[0].topic_id);
            assert_eq!(told, (0, 30_000, topic.id), "ShareFetch {version}");
        },
    );
    let batch = AcknowledgementBatch { acknowledge_types: vec![1], ..Default::default() };
    let partitions =
        vec![AcknowledgePartition { acknowledgement_batches: vec![batch], ..Default::default() }];
    fixture.each(
        |version| ShareAcknowledgeRequest {
            group_id: Some("fetchers".into()),
            member_id: member_id(version),
            share_session_epoch: -1,
            topics: vec![AcknowledgeTopic {
                topic_id: topic.id,
                partitions: partitions.clone(),
                ..Default::default()
            }],
            ..Default::default()
        },
        |version, reply: ShareAcknowledgeResponse| {
            let codes = (reply.error_code, reply.responses[0].partitions[0].error_code);
            assert_eq!(codes, (0, ErrorCode::InvalidRecordState.code()), "ShareAcknowledge {version}");
        },
    );
}
