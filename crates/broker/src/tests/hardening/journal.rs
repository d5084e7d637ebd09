//! Small writes to many partitions, which share the syncs of a journal.

use std::io::ErrorKind;
use std::path::Path;

use ottla_protocol::generated::ErrorCode::KafkaStorageError;
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::wire::Records;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::journal;

use crate::tests::hardening::support::{NONE, TestBroker, batch, code, until};

const PARTITIONS: i32 = 40;

async fn started(files: &FaultyFiles) -> TestBroker {
    TestBroker::start_with(files, &["log.dirs=/data", "metadata.log.dir=/meta"]).await
}

async fn with_topic(files: &FaultyFiles) -> TestBroker {
    let broker = started(files).await;
    assert_eq!(broker.create("t", PARTITIONS, &[]).await, NONE);
    broker
}

/// Writes a record to each partition by one request. Returns the distinct answers: error code and offset.
async fn round(broker: &TestBroker) -> Vec<(i16, i64)> {
    let data = |index| PartitionProduceData {
        index,
        records: Records::Bytes(batch(1).into()),
        ..Default::default()
    };
    let partition_data = (0..PARTITIONS).map(data).collect();
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 20_000, topic_data, ..Default::default() };
    let response: ProduceResponse = broker.client.call(&request, 9).await.unwrap();
    let answers = response.responses[0].partition_responses.iter();
    let mut answers: Vec<_> = answers.map(|answer| (answer.error_code, answer.base_offset)).collect();
    answers.dedup();
    answers
}

fn has_journal(files: &FaultyFiles) -> bool {
    journal::exists(&files.list(Path::new("/data")).unwrap())
}

/// A broker on what a crash at this moment leaves must continue each partition at `offset`.
async fn continues_at(files: &FaultyFiles, offset: i64) {
    for survival in [Survival::SyncedOnly, Survival::AnyPages, Survival::All] {
        let broker = started(&files.crash_image(files.operation_count(), survival, 0)).await;
        until("it leads", || async { broker.partition_metadata("t", 0).await.leader_id == 1 }).await;
        assert_eq!(round(&broker).await, [(NONE, offset)], "{survival:?}");
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_many_partitions_shares_a_sync_and_survives_a_crash() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    let before = files.operation_count();
    for offset in 0..3 {
        assert_eq!(round(&broker).await, [(NONE, offset)]);
    }
    let is_sync = |operation: &&Operation| matches!(operation, Operation::Sync | Operation::SyncDir);
    let syncs = files.history()[before..].iter().filter(is_sync).count();
    assert!(syncs < 20 && has_journal(&files), "{syncs} syncs");
    continues_at(&files, 3).await;
    broker.stop().await;
    assert!(!has_journal(&files));
    continues_at(&files, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_brings_nothing_of_a_deleted_topic_back() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    for offset in 0..3 {
        assert_eq!(round(&broker).await, [(NONE, offset)]);
    }
    assert_eq!(broker.delete("t").await, NONE);
    assert_eq!(broker.create("t", PARTITIONS, &[]).await, NONE);
    continues_at(&files, 0).await;
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    continues_at(&files, 1).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_room_for_the_journal_logs_are_synced_and_deleted_all_the_same() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    files.fail(fault(Operation::Write, ErrorKind::StorageFull));
    assert_eq!(round(&broker).await, [(NONE, 1)]);
    continues_at(&files, 2).await;
    assert_eq!(broker.delete("t").await, NONE);
    assert_eq!(broker.create("t", PARTITIONS, &[]).await, NONE);
    assert!(!has_journal(&files));
    continues_at(&files, 0).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_acknowledged_by_a_failed_sync_of_the_journal() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    files.fail(fault(Operation::Sync, ErrorKind::Other));
    assert!(round(&broker).await.iter().all(|answer| answer.0 == code(KafkaStorageError)));
    broker.stop().await;
    assert!(has_journal(&files), "the next start needs it");
}

fn fault(operation: Operation, error: ErrorKind) -> Fault {
    Fault { operation, path_suffix: ".ottla-journal-0".to_owned(), after: 0, error, written_bytes: 7 }
}
