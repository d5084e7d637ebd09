//! Groups over a disk that fails, fills up, stalls or loses power.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_coordination::limits::SUMMARIES_AT_ONCE_MAX;
use ottla_broker_coordination::shards::placement::partition_of;
use ottla_process::shutdown::Reason;
use ottla_protocol::generated::ErrorCode::{
    CoordinatorLoadInProgress, CoordinatorNotAvailable, GroupIdNotFound, InvalidRequest,
    InvalidTopicException, NotCoordinator, RebalanceInProgress, UnknownTopicOrPartition,
};
use ottla_protocol::generated::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::generated::explain_groups::{ExplainGroupsRequest, ExplainGroupsResponse};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_protocol::generated::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::wire::Str;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_test_support::{InTime as _, TimedOut};
use ottla_transport::client::Client;

use crate::tests::hardening::gates::{Gate, GatedFiles};
use crate::tests::hardening::group_requests::{join, new_member};
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, batch, code, list_offsets, until};

const TOPIC: &str = "__consumer_offsets";
/// The log of the partition in which group `g` lives, of the 50.
const LOG_OF_G: &str = "__consumer_offsets-3/00000000000000000000.log";

#[test]
fn g_lives_in_partition_3() {
    assert_eq!(partition_of("g", 50), 3);
}

async fn with_topic(files: &FaultyFiles) -> TestBroker {
    let broker = TestBroker::start(files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_group_makes_the_topic_and_clients_leave_it_alone() {
    let broker = with_topic(&FaultyFiles::new()).await;
    let request = MetadataRequest { topics: None, ..Default::default() };
    let before: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    assert_eq!(before.topics.len(), 1, "nobody has asked for a group");
    let found = broker.find_coordinator("g", 0).await;
    let port = i32::from(broker.broker.addresses()[0].port());
    assert_eq!((found.error_code, found.node_id, found.port), (NONE, 1, port));
    let after: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    let topics: Vec<_> =
        after.topics.iter().map(|t| (t.name.as_deref(), t.is_internal, t.partitions.len())).collect();
    assert_eq!(topics, [(Some(TOPIC), true, 50), (Some("t"), false, 1)]);
    assert_eq!(broker.produce(TOPIC, batch(1), -1).await.0, code(InvalidTopicException));
    assert_eq!(broker.delete(TOPIC).await, code(InvalidRequest));
    // A coordinator that there is not: a code with which clients give up.
    assert_eq!(broker.find_coordinator("x", 2).await.error_code, code(InvalidRequest));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_are_answered_when_they_are_on_disk() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    for group in ["a", "b", "g"] {
        assert_eq!(broker.committed(group, "t").await, -1);
        for offset in 0..5 {
            assert_eq!(broker.commit(group, "t", offset).await, NONE);
            assert_eq!(broker.committed(group, "t").await, offset);
        }
        assert_eq!(broker.commit_with(group, ("t", 0), 7, "a word").await, NONE);
    }
    assert_eq!(broker.commit("g", "unknown", 1).await, code(UnknownTopicOrPartition));
    assert_eq!(broker.commit_with("g", ("t", 1), 1, "").await, code(UnknownTopicOrPartition));
    let at = files.operation_count();
    broker.stop().await;
    for survival in [Survival::SyncedOnly, Survival::All, Survival::AnyPages] {
        let broker = TestBroker::start(&files.crash_image(at, survival, 1)).await;
        for group in ["a", "b", "g"] {
            until("the groups are loaded", || async { broker.fetch_group(group, "t").await.0 == NONE }).await;
            let partition = broker.fetch_group(group, "t").await.1.unwrap();
            let kept = (partition.committed_offset, partition.metadata.as_deref());
            assert_eq!(kept, (7, Some("a word")), "{survival:?} {group}");
        }
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_commits_and_takes_them_again() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    files.set_available_bytes(0);
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: LOG_OF_G.to_owned(),
        after: 0,
        error: ErrorKind::StorageFull,
        written_bytes: 7,
    });
    assert_eq!(broker.commit("g", "t", 2).await, code(CoordinatorNotAvailable));
    assert_eq!(broker.committed("g", "t").await, 1, "what was committed is told");
    files.heal();
    files.set_available_bytes(64 << 20);
    until("commits are taken again", || async { broker.commit("g", "t", 3).await == NONE }).await;
    assert_eq!(broker.committed("g", "t").await, 3);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_cannot_be_synced_is_not_acknowledged() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    files.fail(Fault {
        operation: Operation::Sync,
        path_suffix: LOG_OF_G.to_owned(),
        after: 0,
        error: ErrorKind::Other,
        written_bytes: 0,
    });
    assert_eq!(broker.commit("g", "t", 2).await, code(NotCoordinator));
    let reason = tokio::time::timeout(DEADLINE, broker.shell.shutdown.requested()).await;
    assert!(matches!(reason, Ok(Reason::Fatal(_))), "{reason:?}");
    broker.stop().await;
    files.heal();
    let broker = TestBroker::start(&files).await;
    until("the groups are loaded", || async { broker.fetch_group("g", "t").await.0 == NONE }).await;
    assert!([1, 2].contains(&broker.committed("g", "t").await));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_told_before_all_is_loaded() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(broker.commit("g", "t", 5).await, NONE);
    broker.stop().await;
    let gated = GatedFiles::new(files.clone());
    gated.close(Gate::Read, LOG_OF_G);
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    assert_eq!(broker.fetch_group("g", "t").await, (code(CoordinatorLoadInProgress), None));
    assert_eq!(broker.commit("g", "t", 6).await, code(CoordinatorLoadInProgress));
    let heartbeat = HeartbeatRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() };
    let lives: HeartbeatResponse = broker.client.call(&heartbeat, 4).await.unwrap();
    assert_eq!(lives.error_code, NONE, "whoever was a member may still be one");
    let sync = SyncGroupRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() };
    let synced: SyncGroupResponse = broker.client.call(&sync, 5).await.unwrap();
    assert_eq!(synced.error_code, code(RebalanceInProgress), "Java's client knows no other code for it");
    // Groups elsewhere do not wait.
    assert_eq!(broker.commit("h", "t", 6).await, NONE);
    gated.open();
    until("the groups are loaded", || async { broker.fetch_group("g", "t").await.0 == NONE }).await;
    assert_eq!(broker.committed("g", "t").await, 5);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn waiting_for_a_log_that_is_being_opened_delays_no_other_client() {
    let files = FaultyFiles::new();
    let settings = ["log.dirs=/data", "offsets.topic.num.partitions=1"];
    let broker = TestBroker::start_with(&files, &settings).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.commit("g", "t", 5).await, NONE);
    broker.stop().await;
    let gated = GatedFiles::new(files.clone());
    gated.close(Gate::Read, "__consumer_offsets-0/00000000000000000000.log");
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &settings).await;
    until("the opening of the log", || async { gated.is_reached() }).await;
    let waiting = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let others = async {
        for offset in 0..10 {
            assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, offset));
        }
        assert_eq!(broker.fetch_group("g", "t").await, (code(CoordinatorLoadInProgress), None));
        gated.open();
    };
    let (end, ()) = tokio::join!(list_offsets(&waiting, TOPIC, -1), others);
    assert_eq!((end.error_code, end.offset), (NONE, 1));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_takes_its_groups_away_and_no_others() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    for offset in 0..3 {
        assert_eq!(broker.commit("g", "t", offset).await, NONE);
        assert_eq!(broker.commit("h", "t", offset).await, NONE);
    }
    let at = files.operation_count();
    broker.stop().await;
    let crashed = files.crash_image(at, Survival::All, 0);
    crashed.flip(&Path::new("/data").join(LOG_OF_G), 70, 0xff).unwrap();
    let broker = TestBroker::start(&crashed).await;
    let failed = || async { broker.commit("g", "t", 3).await == code(CoordinatorNotAvailable) };
    until("the damage is met", failed).await;
    let fetched = broker.fetch_group("g", "t").await.0;
    assert_eq!(fetched, code(CoordinatorLoadInProgress), "every consumer asks again");
    assert_eq!(broker.find_coordinator("g", 0).await.error_code, code(CoordinatorNotAvailable));
    until("the others are loaded", || async { broker.fetch_group("h", "t").await.0 == NONE }).await;
    assert_eq!(broker.committed("h", "t").await, 2);
    let listed = async || {
        let request = ListGroupsRequest::default();
        let response: ListGroupsResponse = broker.client.call(&request, 5).await.unwrap();
        response.groups.iter().map(|group| group.group_id.to_string()).collect::<Vec<_>>()
    };
    until("the others are listed", || async { listed().await == ["h"] }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_waits_no_longer_than_its_timeout() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let overrides = ["log.dirs=/data", "offsets.commit.timeout.ms=50"];
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &overrides).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    gated.close(Gate::Sync, LOG_OF_G);
    assert_eq!(broker.commit("g", "t", 2).await, code(CoordinatorNotAvailable));
    assert_eq!(broker.committed("g", "t").await, 1, "it is not on disk");
    gated.open();
    until("it takes effect after all", || async { broker.committed("g", "t").await == 2 }).await;
    broker.stop().await;
}

/// Its hash is negative.
#[tokio::test(flavor = "multi_thread")]
async fn my_group_lives_in_partition_12() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let overrides = ["log.dirs=/data", "offsets.commit.timeout.ms=50"];
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &overrides).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    until("a commit is on disk", || async { broker.commit("my-group", "t", 1).await == NONE }).await;
    gated.close(Gate::Sync, "__consumer_offsets-12/00000000000000000000.log");
    assert_eq!(broker.commit("my-group", "t", 2).await, code(CoordinatorNotAvailable));
    gated.open();
    until("the other one is", || async { broker.committed("my-group", "t").await == 2 }).await;
    broker.stop().await;
}

/// As Java's consumer does that commits without waiting, and then asks for what is committed.
#[tokio::test(flavor = "multi_thread")]
async fn who_asks_behind_a_commit_is_told_of_it() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let all = OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
    let of_all = OffsetFetchRequest { groups: vec![all], ..Default::default() };
    gated.close(Gate::Sync, LOG_OF_G);
    let told_to_others = async {
        until("the commit's sync", || async { gated.is_reached() }).await;
        let fetched: OffsetFetchResponse = other.call(&of_all, 8).await.unwrap();
        gated.open();
        fetched.groups[0].topics[0].partitions[0].committed_offset
    };
    let (committed, fetched, told) = tokio::join!(
        biased;
        broker.commit("g", "t", 2),
        broker.committed("g", "t"),
        told_to_others,
    );
    assert_eq!((committed, fetched), (NONE, 2));
    assert_eq!(told, 1, "who comes on another connection does not wait");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_topics_take_their_offsets_along() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(broker.create("u", 1, &[]).await, NONE);
    for topic in ["t", "u"] {
        assert_eq!(broker.commit("g", topic, 4).await, NONE);
    }
    assert_eq!(broker.delete("t").await, NONE);
    until("the offset is gone", || async { broker.committed("g", "t").await == -1 }).await;
    assert_eq!(broker.committed("g", "u").await, 4);
    broker.stop().await;
    let broker = TestBroker::start(&files).await;
    until("the groups are loaded", || async { broker.fetch_group("g", "t").await.0 == NONE }).await;
    assert_eq!(broker.committed("g", "t").await, -1);
    assert_eq!(broker.committed("g", "u").await, 4);
    broker.stop().await;
}

/// The power goes after a topic is deleted and before its offsets are; or they cannot be written.
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_the_name_of_a_deleted_one_begins_without_offsets() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(broker.commit("g", "t", 4).await, NONE);
    files.set_available_bytes(0);
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: LOG_OF_G.to_owned(),
        after: 0,
        error: ErrorKind::StorageFull,
        written_bytes: 0,
    });
    assert_eq!(broker.delete("t").await, NONE);
    let all = OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![all], ..Default::default() };
    let fetched: OffsetFetchResponse = broker.client.call(&request, 8).await.unwrap();
    assert!(fetched.groups[0].topics.is_empty(), "{fetched:?}");
    files.heal();
    files.set_available_bytes(64 << 20);
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.committed("g", "t").await, -1);
    let fetched: OffsetFetchResponse = broker.client.call(&request, 8).await.unwrap();
    assert!(fetched.groups[0].topics.is_empty(), "{fetched:?}");
    broker.stop().await;
    let broker = TestBroker::start(&files).await;
    until("the groups are loaded", || async { broker.fetch_group("g", "t").await.0 == NONE }).await;
    assert_eq!(broker.committed("g", "t").await, -1);
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    assert_eq!(broker.committed("g", "t").await, 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_asked_twice_is_answered_once() {
    let broker = with_topic(&FaultyFiles::new()).await;
    assert_eq!(broker.commit("g", "t", 4).await, NONE);
    let groups = vec!["g".into(), "h".into(), "g".into()];
    let request = DescribeGroupsRequest { groups: groups.clone(), ..Default::default() };
    let described: DescribeGroupsResponse = broker.client.call(&request, 5).await.unwrap();
    let ids: Vec<_> = described.groups.iter().map(|group| &*group.group_id).collect();
    assert_eq!(ids, ["g", "h"]);
    let request = ExplainGroupsRequest { group_ids: groups.clone(), ..Default::default() };
    let explained: ExplainGroupsResponse = broker.client.call(&request, 0).await.unwrap();
    assert_eq!(explained.groups.len(), 2);
    let request = FindCoordinatorRequest { coordinator_keys: groups, ..Default::default() };
    let found: FindCoordinatorResponse = broker.client.call(&request, 4).await.unwrap();
    assert_eq!(found.coordinators.len(), 2);
    let topic =
        OffsetFetchRequestTopics { name: "t".into(), partition_indexes: vec![0, 1, 0], ..Default::default() };
    let topics = Some(vec![topic.clone(), topic]);
    let group = OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group.clone(), group], ..Default::default() };
    let fetched: OffsetFetchResponse = broker.client.call(&request, 8).await.unwrap();
    assert_eq!(fetched.groups.len(), 1);
    let partitions = fetched.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    let offsets: Vec<_> = partitions.map(|p| (p.partition_index, p.committed_offset)).collect();
    assert_eq!(offsets, [(0, 4), (1, -1)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_listed_once_however_many_there_are() {
    let overrides = ["log.dirs=/data", "offsets.topic.num.partitions=1"];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &overrides).await;
    let named = |number: usize| Str::from(format!("g{number:04}"));
    let groups: Vec<Str> = (0..=SUMMARIES_AT_ONCE_MAX).map(named).collect();
    for group in &groups {
        new_member(&broker, group).await;
    }
    let response: ListGroupsResponse = broker.client.call(&ListGroupsRequest::default(), 5).await.unwrap();
    assert!(response.groups.iter().map(|group| &group.group_id).eq(&groups));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_ids_are_answered() {
    let broker = with_topic(&FaultyFiles::new()).await;
    let longest = "g".repeat(32_767);
    let groups = vec![longest.as_str().into()];
    let request = DescribeGroupsRequest { groups: groups.clone(), ..Default::default() };
    let described: DescribeGroupsResponse = broker.client.call(&request, 6).await.unwrap();
    assert_eq!(described.groups[0].error_code, code(GroupIdNotFound));
    let request = ExplainGroupsRequest { group_ids: groups, ..Default::default() };
    let explained: ExplainGroupsResponse = broker.client.call(&request, 0).await.unwrap();
    assert_eq!(explained.groups[0].error_code, code(GroupIdNotFound));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_sends_away_who_waits_and_finishes_what_is_written() {
    let overrides = ["log.dirs=/data", "group.initial.rebalance.delay.ms=600000"];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &overrides).await;
    let member = new_member(&broker, "waits").await;
    let request = join("waits", &member, 10_000);
    // On a connection of its own: replies leave in the order of the requests.
    let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let waits = tokio::spawn(async move { other.call::<_, JoinGroupResponse>(&request, 9).await });
    let joined = || async { broker.group_state("waits").await == "PreparingRebalance" };
    until("the member has joined", joined).await;
    let started = Instant::now();
    broker.stop().await;
    TimedOut::check(started + Duration::from_secs(4), "a stop that waits for nobody");
    let reply = tokio::time::timeout(DEADLINE, waits).await.in_time("an answer").unwrap().unwrap();
    assert_eq!(reply.error_code, code(NotCoordinator));
}

/// Java's client asks for such groups again, without those that it has.
#[tokio::test(flavor = "multi_thread")]
async fn groups_for_which_a_reply_has_no_room_are_answered_as_if_they_were_loaded() {
    const GROUPS: usize = 1_200;
    let broker = with_topic(&FaultyFiles::new()).await;
    let long = |number: usize| Str::from(format!("{number:_<30000}"));
    let answered = |codes: Vec<i16>, expected: i16| {
        let answered = codes.partition_point(|code| *code == expected);
        let rest = &codes[answered..];
        assert!(rest.iter().all(|refused| *refused == code(CoordinatorLoadInProgress)), "{codes:?}");
        answered
    };
    let request = DescribeGroupsRequest { groups: (0..GROUPS).map(long).collect(), ..Default::default() };
    let response: DescribeGroupsResponse = broker.client.call(&request, 6).await.unwrap();
    let codes = response.groups.iter().map(|group| group.error_code).collect();
    assert!((1_000..GROUPS).contains(&answered(codes, code(GroupIdNotFound))));
    let named =
        |number| OffsetFetchRequestGroup { group_id: long(number), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: (0..GROUPS).map(named).collect(), ..Default::default() };
    let response: OffsetFetchResponse = broker.client.call(&request, 8).await.unwrap();
    let codes = response.groups.iter().map(|group| group.error_code).collect();
    assert!((1_000..GROUPS).contains(&answered(codes, NONE)));
    broker.stop().await;
}
