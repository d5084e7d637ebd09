//! Settings of groups: each test shows what another value changes.

use ottla_broker_coordination::shards::placement::partition_of;
use ottla_protocol::generated::ErrorCode::{
    GroupMaxSizeReached, InvalidRequest, InvalidSessionTimeout, MemberIdRequired, OffsetMetadataTooLarge,
};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
};
use ottla_protocol::generated::explain_groups::{ExplainGroupsRequest, ExplainGroupsResponse};
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ottla_protocol::records::{BatchHeader, CompressionType};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::tests::hardening::group_requests::{join, new_member};
use crate::tests::hardening::support::{NONE, TestBroker, code, until};

const TOPIC: &str = "__consumer_offsets";

async fn started(overrides: &[&str]) -> TestBroker {
    started_on(&FaultyFiles::new(), overrides).await
}

async fn started_on(files: &FaultyFiles, overrides: &[&str]) -> TestBroker {
    let mut all = vec!["log.dirs=/data"];
    all.extend(overrides);
    let broker = TestBroker::start_with(files, &all).await;
    assert_eq!(broker.find_coordinator("any", 0).await.error_code, NONE);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn session_timeouts_have_bounds() {
    let bounds: [(&[&str], i32, i32); 4] = [
        (&[], 6_000, 1_800_000),
        (&["group.min.session.timeout.ms=10"], 10, 1_800_000),
        (&["group.min.session.timeout.ms=0"], 0, 1_800_000),
        (&["group.max.session.timeout.ms=7000"], 6_000, 7_000),
    ];
    for (overrides, least, most) in bounds {
        let broker = started(overrides).await;
        let asked = [
            (least, MemberIdRequired),
            (most, MemberIdRequired),
            (least - 1, InvalidSessionTimeout),
            (most + 1, InvalidSessionTimeout),
        ];
        for (timeout_ms, wanted) in asked {
            let response: JoinGroupResponse =
                broker.client.call(&join("g", "", timeout_ms), 9).await.unwrap();
            assert_eq!(response.error_code, code(wanted), "{timeout_ms} of {least} to {most}");
        }
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_a_group_can_be_described() {
    const GROUP: i8 = 32;
    let broker = started(&[]).await;
    let described = broker.describe_config(GROUP, "g", "consumer.session.timeout.ms").await;
    assert_eq!(described.error_code, NONE);
    assert_eq!(described.configs[0].value.as_deref(), Some("45000"));
    let nameless = broker.describe_config(GROUP, "", "consumer.session.timeout.ms").await;
    assert_eq!(nameless.error_code, code(InvalidRequest));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_rebalance_is_delayed() {
    for (overrides, is_delayed) in
        [("group.initial.rebalance.delay.ms=0", false), ("group.initial.rebalance.delay.ms=600000", true)]
    {
        let broker = started(&[overrides]).await;
        let request = join("g", &new_member(&broker, "g").await, 10_000);
        let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
        let joined = tokio::spawn(async move { other.call::<_, JoinGroupResponse>(&request, 9).await });
        if is_delayed {
            let waits = || async { broker.group_state("g").await == "PreparingRebalance" };
            until("the member has joined", waits).await;
            assert!(!joined.is_finished());
        } else {
            let response = joined.await.unwrap().unwrap();
            assert_eq!((response.error_code, response.generation_id), (NONE, 1));
        }
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_has_a_largest_size() {
    for (overrides, second) in [(&[][..], MemberIdRequired), (&["group.max.size=1"], GroupMaxSizeReached)] {
        let mut all = vec!["group.initial.rebalance.delay.ms=0"];
        all.extend(overrides);
        let broker = started(&all).await;
        let first = join("g", &new_member(&broker, "g").await, 10_000);
        let response: JoinGroupResponse = broker.client.call(&first, 9).await.unwrap();
        assert_eq!(response.error_code, NONE);
        let response: JoinGroupResponse = broker.client.call(&join("g", "", 10_000), 9).await.unwrap();
        assert_eq!(response.error_code, code(second));
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_brings_large_assignments_leaves_half_of_the_memory_to_others() {
    let broker = started(&["group.initial.rebalance.delay.ms=0", "ottla.groups.bytes.max=4000000"]).await;
    let mut count = 0;
    while count < 30 && broker.form_group(&format!("g{count}"), 100_000).await {
        count += 1;
    }
    assert!((15..25).contains(&count), "{count} groups of 100 kB in 4 MB");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_of_commits_have_a_largest_size() {
    for (overrides, most) in [(&[][..], 4096), (&["offset.metadata.max.bytes=3"], 3)] {
        let broker = started(overrides).await;
        assert_eq!(broker.create("t", 1, &[]).await, NONE);
        assert_eq!(broker.commit_with("g", ("t", 0), 1, &"x".repeat(most)).await, NONE);
        let refused = broker.commit_with("g", ("t", 0), 2, &"x".repeat(most + 1)).await;
        assert_eq!(refused, code(OffsetMetadataTooLarge));
        assert_eq!(broker.committed("g", "t").await, 1);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_is_made_as_configured() {
    let configured: [(&[&str], usize, &str); 2] = [
        (&[], 50, "104857600"),
        (&["offsets.topic.num.partitions=3", "offsets.topic.segment.bytes=2000000"], 3, "2000000"),
    ];
    for (overrides, count, segment_bytes) in configured {
        let broker = started(overrides).await;
        assert_eq!(broker.partition_metadata(TOPIC, count - 1).await.replica_nodes[..], [1], "no more live");
        assert_eq!(broker.partition_count(TOPIC).await, count);
        assert_eq!(broker.config_of(TOPIC, "segment.bytes").await, segment_bytes);
        assert_eq!(broker.config_of(TOPIC, "cleanup.policy").await, "compact");
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_stored_is_compressed_as_configured() {
    let codecs = [
        ("0", CompressionType::None),
        ("1", CompressionType::Gzip),
        ("2", CompressionType::Snappy),
        ("3", CompressionType::Lz4),
        ("4", CompressionType::Zstd),
    ];
    let files = FaultyFiles::new();
    for (offset, (codec, wanted)) in (0..).zip(codecs) {
        let codec = format!("offsets.topic.compression.codec={codec}");
        let broker = started_on(&files, &["offsets.topic.num.partitions=1", &codec]).await;
        if offset == 0 {
            assert_eq!(broker.create("t", 1, &[]).await, NONE);
        }
        let loaded = || async { broker.fetch_group("g", "t").await.0 == NONE };
        until("the groups are loaded", loaded).await;
        assert_eq!(
            broker.committed("g", "t").await,
            offset - 1,
            "what was stored with another codec is read"
        );
        assert_eq!(broker.commit("g", "t", offset).await, NONE);
        let fetched = broker.fetch(TOPIC, offset).await;
        let header = BatchHeader::parse(fetched.records.as_bytes().unwrap()).unwrap();
        assert_eq!(header.attributes.compression(), Ok(wanted));
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_loaded_in_pieces() {
    let files = FaultyFiles::new();
    let broker = started_on(&files, &[]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    for offset in 0..50 {
        assert_eq!(broker.commit("g", "t", offset).await, NONE);
    }
    broker.stop().await;
    let mut reads = Vec::new();
    for overrides in [&[][..], &["offsets.load.buffer.size=1"]] {
        let before = files.read_count();
        let broker = started_on(&files, overrides).await;
        let loaded = || async { broker.fetch_group("g", "t").await.0 == NONE };
        until("the groups are loaded", loaded).await;
        assert_eq!(broker.committed("g", "t").await, 49);
        broker.stop().await;
        reads.push(files.read_count() - before);
    }
    assert!(reads[1] >= reads[0] + 49, "one piece, or one for each batch: {reads:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_offsets_are_looked_for_at_the_interval() {
    let broker = started(&["offsets.retention.check.interval.ms=20"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    assert_eq!(broker.commit_for("h", "t", 1).await, NONE);
    until("what was kept for 1 ms is gone", || async { broker.committed("h", "t").await == -1 }).await;
    assert_eq!(broker.committed("g", "t").await, 1, "kept for offsets.retention.minutes");
    let request = ExplainGroupsRequest { group_ids: vec!["h".into()], ..Default::default() };
    let explained: ExplainGroupsResponse = broker.client.call(&request, 1).await.unwrap();
    assert_eq!(explained.groups[0].events[0].kind, "expired");
    broker.stop().await;
    let broker = started(&[]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.commit_for("h", "t", 1).await, NONE);
    assert_eq!(broker.committed("h", "t").await, 1, "nobody has looked");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_abandons_its_join_is_replaced() {
    let broker = started(&["group.initial.rebalance.delay.ms=0"]).await;
    let ids =
        [new_member(&broker, "g").await, new_member(&broker, "g").await, new_member(&broker, "g").await];
    let send = |member: usize| {
        let client = ottla_groups::Client { connection: member as u64, ..Default::default() };
        let (state, request) = (broker.broker.state(), join("g", &ids[member], 60_000));
        crate::api::groups::join_group::handle(state, &client, request, 9)
    };
    assert_eq!(send(0).ready().await.leader, ids[0]);
    let second = send(1);
    // The rebalance still waits for the third member.
    drop(send(0));
    assert_eq!(send(2).ready().await.leader, ids[1]);
    assert_eq!(second.ready().await.members.len(), 3);
    broker.stop().await;
}

#[test]
fn where_a_group_lives_follows_from_the_number_of_partitions() {
    assert_eq!((partition_of("g", 50), partition_of("g", 3)), (3, 1));
}

impl TestBroker {
    async fn partition_count(&self, topic: &str) -> usize {
        use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
        let topics = vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }];
        let request = MetadataRequest { topics: Some(topics), ..Default::default() };
        let response: MetadataResponse = self.client.call(&request, 12).await.unwrap();
        response.topics[0].partitions.len()
    }

    async fn config_of(&self, topic: &str, name: &str) -> String {
        let result = self.describe_config(2, topic, name).await;
        result.configs[0].value.as_ref().unwrap().to_string()
    }

    pub async fn describe_config(
        &self,
        resource_type: i8,
        resource: &str,
        key: &str,
    ) -> DescribeConfigsResult {
        let resource = DescribeConfigsResource {
            resource_type,
            resource_name: resource.into(),
            configuration_keys: Some(vec![key.into()]),
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut response: DescribeConfigsResponse = self.client.call(&request, 4).await.unwrap();
        response.results.remove(0)
    }

    /// Makes a group of one member, whose assignment takes so many bytes; false when it is refused.
    async fn form_group(&self, group: &str, assignment_bytes: usize) -> bool {
        // The last version in which a member is let in at once.
        let joined: JoinGroupResponse = self.client.call(&join(group, "", 600_000), 3).await.unwrap();
        let assignment = SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            assignment: vec![0; assignment_bytes].into(),
            ..Default::default()
        };
        let request = SyncGroupRequest {
            group_id: group.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            assignments: vec![assignment],
            ..Default::default()
        };
        let synced: SyncGroupResponse = self.client.call(&request, 3).await.unwrap();
        (joined.error_code, synced.error_code) == (NONE, NONE)
    }

    /// Commits with a retention of 1 ms, as old clients may.
    async fn commit_for(&self, group: &str, topic: &str, committed_offset: i64) -> i16 {
        let partition = OffsetCommitRequestPartition { committed_offset, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: group.into(),
            retention_time_ms: 1,
            topics: vec![OffsetCommitRequestTopic {
                name: topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response: OffsetCommitResponse = self.client.call(&request, 4).await.unwrap();
        response.topics[0].partitions[0].error_code
    }
}
