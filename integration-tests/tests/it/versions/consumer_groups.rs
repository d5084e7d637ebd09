//! The APIs of consumer groups (KIP-848), with one member for each version of the heartbeat.

use ottla_integration_tests::requests::Topic;
use ottla_protocol::generated::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use super::Fixture;

/// The group's shard must have been loaded.
pub fn consumer_groups(fixture: &mut Fixture, topic: &Topic) {
    fixture.each(
        |version| ConsumerGroupHeartbeatRequest {
            group_id: "consumers".into(),
            member_id: format!("m{version}").into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec![topic.name.as_str().into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        },
        |version, reply: ConsumerGroupHeartbeatResponse| {
            assert_eq!((reply.error_code, reply.heartbeat_interval_ms), (0, 5000), "{version}");
        },
    );
    fixture.each(
        |_| ConsumerGroupDescribeRequest { group_ids: vec!["consumers".into()], ..Default::default() },
        |version, reply: ConsumerGroupDescribeResponse| {
            let group = &reply.groups[0];
            assert_eq!((group.error_code, group.members.len()), (0, 2), "{version}");
            assert_eq!(group.members[0].member_type, if version == 0 { -1 } else { 1 });
        },
    );
}
