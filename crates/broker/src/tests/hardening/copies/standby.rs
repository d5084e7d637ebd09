//! What a standby stores, and how an old primary becomes one.

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::acl::Operation::{Describe, DescribeConfigs};
use ottla_cluster::acl::{CLUSTER_NAME, ResourceType};
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, WantedNote};
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_registry::TOPIC;
use serde_json::json;

use super::*;
use crate::tests::hardening::registry::{call, foreign, schema};
use crate::tests::hardening::{group_requests, rights};
use crate::tests::transactions::assert_log;

const PROTECTED: [(&str, &str); 1] = [("ottla.deletion.protection", "true")];

impl TestBroker {
    async fn seal(&self, topic: &str) -> TestCopy {
        let topic_id = self.topic_id(topic).await;
        self.alter_copy(TestCopy { topic_id, epoch: 0 }, CopyAction::Seal, &[]).await
    }

    async fn store_round(&self, copy: TestCopy, time_ms: i64, may_lack_tombstones: bool) {
        let mut request = copy.alter_request(CopyAction::Round, &[7]);
        request.topics[0].round_time_ms = time_ms;
        request.topics[0].may_lack_tombstones = may_lack_tombstones;
        let response: AlterCopiesResponse = self.client.call(&request, 0).await.unwrap();
        assert_eq!((response.error_code, response.error_message), (NONE, None));
    }
}

fn with_note(request: AlterCopiesRequest) -> AlterCopiesRequest {
    let note = WantedNote { name: "c/users".into(), value: "[]".into(), ..Default::default() };
    AlterCopiesRequest { shared_notes: vec![note], ..request }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_round_is_never_in_the_future_and_survives_a_power_cut_with_the_shared_notes() {
    let broker = started(&FaultyFiles::new()).await;
    let (copy, before) = (broker.create_closed("t", &[]).await, now_ms());
    broker.store_round(copy, i64::MAX, true).await;
    let stored: AlterCopiesResponse =
        broker.client.call(&with_note(copy.alter_request(CopyAction::Round, &[])), 0).await.unwrap();
    assert_eq!(stored.error_code, NONE);
    let broker = broker.restarted(End::PowerLoss).await;
    let found: AlterCopiesResponse =
        broker.client.call(&with_note(copy.alter_request(CopyAction::Describe, &[])), 0).await.unwrap();
    let topic = &found.topics[0];
    assert!((before..=now_ms()).contains(&topic.round_time_ms), "{topic:?}");
    assert_eq!((&topic.round_offsets[..], topic.may_lack_tombstones), (&[7][..], true));
    assert_eq!(found.shared_notes[0].value, "[]");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_copies_needs_less_than_changing_them() {
    let broker = rights::started(&[]).await;
    let copy = broker.create_closed("t", &[]).await;
    let alice = rights::log_in(&broker, "alice").await;
    let describe = copy.alter_request(CopyAction::Describe, &[]);
    let requests = [describe.clone(), with_note(describe), copy.alter_request(CopyAction::Round, &[])];
    for (right, expected) in [(Describe, [true, false, false]), (DescribeConfigs, [true, true, false])] {
        rights::allow(&broker, "alice", right, ResourceType::Cluster, CLUSTER_NAME).await;
        for (request, is_allowed) in requests.iter().zip(expected) {
            let response: AlterCopiesResponse = alice.call(request, 0).await.unwrap();
            let expected = if is_allowed { NONE } else { code(ErrorCode::ClusterAuthorizationFailed) };
            assert_eq!(response.error_code, expected, "{right:?} {request:?}");
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_topic_refuses_writers_but_ends_their_transactions_and_can_be_released() {
    let broker = started(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let producer = init(&broker).await;
    producer.send(&broker.client, &broker.client, "t", 0, "v").await;
    let sealed = broker.seal("t").await;
    let broker = broker.restarted(End::Kill).await;
    let client = &broker.client;
    assert_eq!(sealed.append(client, 0, &[]).await, (0, 1, 0));
    let response: ProduceResponse = client.call(&producer.request("t", 1, "w"), 12).await.unwrap();
    let answer = &response.responses[0].partition_responses[0];
    assert_eq!(known(answer.error_code), PolicyViolation);
    assert!(answer.error_message.as_deref().unwrap().contains("--failback"), "{answer:?}");
    assert_eq!(broker.produce("t", batch(1), -1).await.0, code(PolicyViolation));
    assert_eq!(broker.delete_records("t", 1).await.0, code(PolicyViolation));
    let trim = AppendBatchesRequest { log_start_offset: 1, ..sealed.request(0, &[]) };
    for request in [trim, sealed.request(1, &[plain(1)])] {
        assert_eq!(send(client, &request).await, Err(PolicyViolation));
    }
    producer.end(client, false).await;
    assert_log(client, "t", &["v", "ABORT"]).await;
    assert_eq!(sealed.append(client, 0, &[]).await, (0, 2, -1));
    broker.alter_copy(sealed, CopyAction::Release, &[]).await;
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 2));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_topic_is_reclaimed_with_its_records_again_and_again() {
    let mut broker = started(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &PROTECTED).await, NONE);
    for (start, end) in [(0, None), (4, Some(End::Kill)), (8, Some(End::PowerLoss))] {
        // The producer 7 is one of this cluster, and of the other one in a later epoch.
        assert_eq!(broker.produce("t", numbered_of(7, 0), -1).await, (NONE, start));
        let sealed = broker.seal("t").await;
        broker.alter_copy(sealed, CopyAction::Reclaim, &[]).await;
        let copy = broker.claim("t").await;
        copy.append(&broker.client, start + 1, &[transactional(start + 1, 7)]).await;
        broker = broker.restarted(End::Stop).await;
        let rest = [marker(start + 2, 7, true), plain(start + 3)];
        assert_eq!(copy.append(&broker.client, start + 2, &rest).await, (0, start + 4, -1));
        broker.alter_copy(copy, CopyAction::Open, &[start + 4]).await;
        if let Some(end) = end {
            broker = broker.restarted(end).await;
        }
        assert_eq!(aborts_of(&read_committed(&broker.client, "t", start + 1).await), [(7, start + 1)]);
    }
    assert_eq!(broker.bounds("t").await, (0, 12));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failback_copied_offsets_replace_those_of_a_group_with_members() {
    let files = FaultyFiles::new();
    let settings = [&SETTINGS[..], &["group.initial.rebalance.delay.ms=0"]].concat();
    let broker = TestBroker::start_with(&files, &settings).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    until("a group", || async { broker.commit("g", "t", 9).await == NONE }).await;
    let joined: JoinGroupResponse =
        broker.client.call(&group_requests::join("g", "", 60_000), 3).await.unwrap();
    assert_eq!(joined.error_code, NONE);
    let sealed = broker.seal("t").await;
    assert_eq!(commit_copied(&broker, "g", 5).await, UnknownTopicOrPartition);
    broker.alter_copy(sealed, CopyAction::Reclaim, &[]).await;
    assert_eq!(commit_copied(&broker, "g", 5).await, ErrorCode::None);
    assert_eq!(broker.committed("g", "t").await, 5);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_topic_loses_its_records_and_offsets_but_not_the_copied_ones() {
    let mut broker = started(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 2, &PROTECTED).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    for group in ["copied", "gone"] {
        until("a group", || async { broker.commit(group, "t", 3).await == NONE }).await;
    }
    let sealed = broker.seal("t").await;
    let copy = broker.alter_copy(sealed, CopyAction::Replace, &[]).await;
    assert_eq!(commit_copied(&broker, "copied", 1).await, ErrorCode::None);
    assert_eq!(sealed.try_append(&broker.client, 0, &[]).await, Err(UnknownTopicId));
    assert_eq!(copy.append(&broker.client, 0, &[plain(0)]).await, (0, 1, -1));
    for _ in 0..2 {
        let offset = async |group| broker.fetch_group(group, "t").await.1.map(|it| it.committed_offset);
        until("the end of the old offsets", || async { offset("gone").await == Some(-1) }).await;
        assert_eq!(offset("copied").await, Some(1));
        assert_eq!(broker.produce("t", batch(1), -1).await.0, code(PolicyViolation));
        assert_eq!(broker.bounds("t").await, (0, 1));
        assert_eq!(broker.delete("t").await, code(ErrorCode::TopicDeletionDisabled));
        broker = broker.restarted(End::Stop).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_follows_its_topic_when_that_is_reclaimed_or_replaced() {
    let settings = ["log.dirs=/data", "ottla.registry.listener=127.0.0.1:0"];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    let client = &broker.client;
    let register = async |subject: &str, kind| {
        call(client, &format!("POST /subjects/{subject}/versions"), &schema(kind)).await
    };
    assert_eq!(register("old", "int").await.1["id"], 1);
    for (action, subject, id, subjects) in [
        (CopyAction::Reclaim, "more", 5, json!(["more", "old"])),
        (CopyAction::Replace, "new", 1, json!(["new"])),
    ] {
        let sealed = broker.seal(TOPIC).await;
        assert_eq!(register("refused", "float").await.0, 422);
        let copy = broker.alter_copy(sealed, action, &[]).await;
        let (_, end, _) = copy.append(client, 0, &[]).await;
        let mut batch = foreign(subject, id, "long");
        batch[..8].copy_from_slice(&end.to_be_bytes());
        copy.append(client, end, &[batch]).await;
        assert_eq!(call(client, "GET /subjects", "").await, (200, subjects));
        assert_eq!(call(client, &format!("GET /schemas/ids/{id}"), "").await.1["schema"], "\"long\"");
        broker.alter_copy(copy, CopyAction::Open, &[end + 1]).await;
        assert_eq!(register("own", "string").await.1["id"], id + 1);
    }
    broker.stop().await;
}
