//! Topics that are protected from deletion.

use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::generated::ErrorCode::{PolicyViolation, TopicDeletionDisabled};
use ottla_protocol::generated::alter_copies::AlterCopiesResponse;
use ottla_protocol::generated::append_batches::AppendBatchesRequest;
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use ottla_storage::files::faulty::FaultyFiles;

use crate::tests::copies::{TestCopy, plain, send};
use crate::tests::hardening::support::{NONE, TestBroker, batch, code};

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_topic_keeps_its_records_until_that_is_lifted() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[("ottla.deletion.protection", "true")]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    assert_eq!(broker.delete_records("t", -1).await.0, code(PolicyViolation));
    assert_eq!(broker.delete("t").await, code(TopicDeletionDisabled));
    assert_eq!(broker.bounds("t").await, (0, 3));
    broker.configure("t", "ottla.deletion.protection", "false").await;
    assert_eq!(broker.delete_records("t", -1).await, (NONE, 3));
    assert_eq!(broker.delete("t").await, NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_protected_topics_only_the_registrys_gets_no_more_partitions() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    for (name, expected) in [("t", NONE), ("_schemas", code(PolicyViolation))] {
        assert_eq!(broker.create(name, 1, &[("ottla.deletion.protection", "true")]).await, NONE);
        let topic =
            CreatePartitionsTopic { name: name.into(), count: 2, assignments: None, ..Default::default() };
        let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
        let response: CreatePartitionsResponse = broker.client.call(&request, 3).await.unwrap();
        assert_eq!(response.results.iter().map(|it| it.error_code).collect::<Vec<_>>(), [expected]);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_neither_claims_nor_trims_a_protected_topic_with_records_of_its_own() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[("ottla.deletion.protection", "true")]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    let copy = TestCopy { topic_id: broker.topic_id("t").await, epoch: 0 };
    let response: AlterCopiesResponse =
        broker.client.call(&copy.alter_request(CopyAction::Claim, &[]), 0).await.unwrap();
    assert_eq!(response.error_code, code(PolicyViolation));
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 3));

    broker.configure("t", "ottla.deletion.protection", "false").await;
    broker.claim("t").await;
    broker.configure("t", "ottla.deletion.protection", "true").await;
    let copy = broker.claim("t").await;
    let trim = AppendBatchesRequest { log_start_offset: 4, ..copy.request(0, &[]) };
    for request in [trim, copy.request(4, &[plain(4)])] {
        assert_eq!(send(&broker.client, &request).await, Err(PolicyViolation));
    }
    assert_eq!(copy.append(&broker.client, 0, &[]).await, (0, 4, -1));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_fills_resumes_and_trims_a_protected_topic_that_was_empty() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    let copy = broker.create_closed("t", &[("ottla.deletion.protection", "true")]).await;
    copy.append(&broker.client, 0, &[plain(5), plain(6)]).await;
    let copy = broker.claim("t").await;
    let trim = AppendBatchesRequest { log_start_offset: 6, ..copy.request(7, &[plain(7)]) };
    assert_eq!(send(&broker.client, &trim).await, Ok((6, 8, -1)));
    broker.stop().await;
}
