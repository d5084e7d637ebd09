//! What is asked about a target of the coordinators of share groups and their state.

use ottla_protocol::generated::*;

use super::Matrix;

pub(super) async fn ask(matrix: &mut Matrix<'_>) {
    let never = |_| false;
    matrix
        .each(never, |_, target| {
            use initialize_share_group_state::*;
            let topic = InitializeStateData {
                topic_id: target.id,
                partitions: vec![PartitionData::default()],
                ..Default::default()
            };
            InitializeShareGroupStateRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use read_share_group_state::*;
            let topic = ReadStateData {
                topic_id: target.id,
                partitions: vec![PartitionData::default()],
                ..Default::default()
            };
            ReadShareGroupStateRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use write_share_group_state::*;
            let topic = WriteStateData {
                topic_id: target.id,
                partitions: vec![PartitionData::default()],
                ..Default::default()
            };
            WriteShareGroupStateRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use delete_share_group_state::*;
            let topic = DeleteStateData {
                topic_id: target.id,
                partitions: vec![PartitionData::default()],
                ..Default::default()
            };
            DeleteShareGroupStateRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use read_share_group_state_summary::*;
            let topic = ReadStateSummaryData {
                topic_id: target.id,
                partitions: vec![PartitionData::default()],
                ..Default::default()
            };
            ReadShareGroupStateSummaryRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use share_group_heartbeat::*;
            let names = Some(vec![target.name.clone()]);
            ShareGroupHeartbeatRequest {
                group_id: target.name.clone(),
                subscribed_topic_names: names,
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use share_group_describe::*;
            ShareGroupDescribeRequest { group_ids: vec![target.name.clone()], ..Default::default() }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use describe_share_group_offsets::*;
            let topic = DescribeShareGroupOffsetsRequestTopic {
                topic_name: target.name.clone(),
                partitions: vec![0],
                ..Default::default()
            };
            let group = DescribeShareGroupOffsetsRequestGroup {
                group_id: target.name.clone(),
                topics: Some(vec![topic]),
                ..Default::default()
            };
            DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use alter_share_group_offsets::*;
            let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
            let topic = AlterShareGroupOffsetsRequestTopic {
                topic_name: target.name.clone(),
                partitions,
                ..Default::default()
            };
            AlterShareGroupOffsetsRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| {
            use delete_share_group_offsets::*;
            let topic =
                DeleteShareGroupOffsetsRequestTopic { topic_name: target.name.clone(), ..Default::default() };
            DeleteShareGroupOffsetsRequest {
                group_id: target.name.clone(),
                topics: vec![topic],
                ..Default::default()
            }
        })
        .await;
}
