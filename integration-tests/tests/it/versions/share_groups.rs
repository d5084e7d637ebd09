//! The APIs of the coordinators of share groups and their state (KIP-932).

use ottla_integration_tests::requests::Topic;
use ottla_protocol::generated::*;

use super::Fixture;

/// The group's shard must have been loaded.
pub fn share_groups(fixture: &mut Fixture, topic: &Topic) {
    offsets_are_set(fixture, topic);
    state(fixture, topic);
    offsets_are_described_and_deleted(fixture, topic);
    members(fixture, topic);
}

fn offsets_are_set(fixture: &mut Fixture, topic: &Topic) {
    use alter_share_group_offsets::*;
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { start_offset: 1, ..Default::default() }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: topic.name.as_str().into(),
        partitions,
        ..Default::default()
    }];
    fixture.each(
        |_| AlterShareGroupOffsetsRequest {
            group_id: "workers".into(),
            topics: topics.clone(),
            ..Default::default()
        },
        |_, reply: AlterShareGroupOffsetsResponse| assert_eq!(reply.responses[0].partitions[0].error_code, 0),
    );
}

/// Asks about partition 0, whose share coordinator has just answered.
fn state(fixture: &mut Fixture, topic: &Topic) {
    macro_rules! each {
        ($module:ident::{$request:ident, $topic:ident, $response:ident}, {$($field:ident: $value:expr),*}) => {
            let partitions = vec![$module::PartitionData { $($field: $value,)* ..Default::default() }];
            let topics = vec![$module::$topic { topic_id: topic.id, partitions, ..Default::default() }];
            fixture.each(
                |_| $module::$request { group_id: "workers".into(), topics: topics.clone(), ..Default::default() },
                |version, reply: $module::$response| {
                    assert_eq!(reply.results[0].partitions[0].error_code, 0, "{} {version}", stringify!($request));
                },
            );
        };
    }
    each!(delete_share_group_state::{DeleteShareGroupStateRequest, DeleteStateData, DeleteShareGroupStateResponse}, {});
    each!(
        initialize_share_group_state::{InitializeShareGroupStateRequest, InitializeStateData, InitializeShareGroupStateResponse},
        { state_epoch: 9 }
    );
    each!(read_share_group_state::{ReadShareGroupStateRequest, ReadStateData, ReadShareGroupStateResponse}, {});
    each!(
        write_share_group_state::{WriteShareGroupStateRequest, WriteStateData, WriteShareGroupStateResponse},
        { state_epoch: 9, start_offset: 3 }
    );
    each!(
        read_share_group_state_summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData, ReadShareGroupStateSummaryResponse},
        {}
    );
}

fn offsets_are_described_and_deleted(fixture: &mut Fixture, topic: &Topic) {
    use delete_share_group_offsets::*;
    use describe_share_group_offsets::*;
    let groups = vec![DescribeShareGroupOffsetsRequestGroup {
        group_id: "workers".into(),
        topics: None,
        ..Default::default()
    }];
    fixture.each(
        |_| DescribeShareGroupOffsetsRequest { groups: groups.clone(), ..Default::default() },
        |version, reply: DescribeShareGroupOffsetsResponse| {
            assert_eq!(reply.groups[0].topics[0].partitions[0].start_offset, 3, "{version}");
        },
    );
    let topics = vec![DeleteShareGroupOffsetsRequestTopic {
        topic_name: topic.name.as_str().into(),
        ..Default::default()
    }];
    fixture.each(
        |_| DeleteShareGroupOffsetsRequest {
            group_id: "workers".into(),
            topics: topics.clone(),
            ..Default::default()
        },
        |_, reply: DeleteShareGroupOffsetsResponse| assert_eq!(reply.responses[0].error_code, 0),
    );
}

fn members(fixture: &mut Fixture, topic: &Topic) {
    use share_group_describe::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
    use share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
    fixture.each(
        |_| ShareGroupHeartbeatRequest {
            group_id: "workers".into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec![topic.name.as_str().into()]),
            ..Default::default()
        },
        |_, reply: ShareGroupHeartbeatResponse| {
            assert_eq!((reply.error_code, reply.heartbeat_interval_ms), (0, 5000))
        },
    );
    fixture.each(
        |_| ShareGroupDescribeRequest { group_ids: vec!["workers".into()], ..Default::default() },
        |_, reply: ShareGroupDescribeResponse| {
            assert_eq!((&*reply.groups[0].group_state, reply.groups[0].members.len()), ("Stable", 1))
        },
    );
}
