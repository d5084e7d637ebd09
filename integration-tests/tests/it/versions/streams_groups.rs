//! The APIs of streams groups, with one member for each version of the heartbeat.

use ottla_integration_tests::requests::Topic;
use ottla_protocol::generated::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ottla_protocol::generated::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, Topology,
};

use super::Fixture;

/// The group's shard must have been loaded.
pub fn streams_groups(fixture: &mut Fixture, topic: &Topic) {
    let part = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![topic.name.as_str().into()],
        ..Default::default()
    };
    fixture.each(
        |version| StreamsGroupHeartbeatRequest {
            group_id: "streams".into(),
            member_id: format!("m{version}").into(),
            process_id: Some("p".into()),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { subtopologies: vec![part.clone()], ..Default::default() }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        },
        |version, reply: StreamsGroupHeartbeatResponse| {
            assert_eq!((reply.error_code, reply.heartbeat_interval_ms), (0, 5000), "{version}");
            assert_eq!(reply.acceptable_recovery_lag, if version == 0 { -1 } else { 10_000 });
        },
    );
    fixture.each(
        |_| StreamsGroupDescribeRequest { group_ids: vec!["streams".into()], ..Default::default() },
        |version, reply: StreamsGroupDescribeResponse| {
            let group = &reply.groups[0];
            assert_eq!((group.error_code, group.members.len()), (0, 2), "{version}");
            assert_eq!(group.assignor_name.as_deref(), (version > 0).then_some("sticky"));
        },
    );
}
