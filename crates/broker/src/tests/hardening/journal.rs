//! Small writes to many partitions, which share the syncs of a journal.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode::KafkaStorageError;
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::wire::Records;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::files::{Files as _, Open};
use ottla_storage::journal;

use crate::tests::hardening::gates::GatedFiles;
use crate::tests::hardening::slow_disks::write_slowly;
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

fn syncs_since(files: &FaultyFiles, before: usize) -> usize {
    files.history()[before..].iter().filter(|it| matches!(it, Operation::Sync | Operation::SyncDir)).count()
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
    let syncs = syncs_since(&files, before);
    assert!(syncs < 20 && has_journal(&files), "{syncs} syncs");
    continues_at(&files, 3).await;
    broker.stop().await;
    assert!(!has_journal(&files));
    continues_at(&files, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_request_still_share_a_sync_after_a_slow_write() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let settings = ["log.dirs=/data", "metadata.log.dir=/meta"];
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &settings).await;
    assert_eq!(
        (broker.create("t", PARTITIONS, &[]).await, broker.create("slow", 1, &[]).await),
        (NONE, NONE)
    );
    assert_eq!(broker.produce("slow", batch(1), -1).await, (NONE, 0));
    write_slowly(&broker, &gated, Duration::from_millis(300)).await;
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    let before = files.operation_count();
    for offset in 1..=10 {
        assert_eq!(round(&broker).await, [(NONE, offset)]);
    }
    let syncs = syncs_since(&files, before);
    assert!(syncs < 50, "{syncs} syncs for ten requests");
    broker.stop().await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_may_have_the_name_of_the_journal() {
    const TOPIC: &str = ".ottla-journal";
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(broker.create(TOPIC, 1, &[]).await, NONE);
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    assert_eq!(broker.produce(TOPIC, batch(3), -1).await, (NONE, 0));
    let crashed = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    broker.stop().await;
    // Earlier releases have left the directory under this name.
    files.rename(Path::new("/data/@.ottla-journal-0"), Path::new("/data/.ottla-journal-0")).unwrap();
    for files in [crashed, files] {
        let broker = started(&files).await;
        until("it leads", || async { broker.partition_metadata(TOPIC, 0).await.leader_id == 1 }).await;
        assert_eq!(round(&broker).await, [(NONE, 1)]);
        assert_eq!(broker.produce(TOPIC, batch(1), -1).await, (NONE, 3));
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_journal_is_refused() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    let killed = files.crash_image(files.operation_count(), Survival::All, 0);
    broker.stop().await;
    killed.open(Path::new("/data/.ottla-journal-0"), Open::ReadWrite).unwrap().set_len(0).unwrap();
    let refused = TestBroker::refusal(&killed, &["log.dirs=/data", "metadata.log.dir=/meta"]).await;
    assert!(
        refused.contains("is damaged from byte 0 on") && refused.contains("accept their loss"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_was_moved_away_from_its_journal_is_refused_until_it_is_back() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    assert_eq!(round(&broker).await, [(NONE, 0)]);
    broker.stop().await;
    let broker = started(&files).await;
    for offset in 1..3 {
        assert_eq!(round(&broker).await, [(NONE, offset)]);
    }
    let killed = files.crash_image(files.operation_count(), Survival::All, 0);
    broker.stop().await;
    killed.create_dir_all(Path::new("/more")).unwrap();
    let (old, new) = (Path::new("/data/t-7"), Path::new("/more/t-7"));
    killed.rename(old, new).unwrap();
    let refused = TestBroker::refusal(&killed, &["log.dirs=/data,/more", "metadata.log.dir=/meta"]).await;
    assert!(refused.contains("such as /more/t-7. Move their directories back"), "{refused}");
    killed.rename(new, old).unwrap();
    let broker = started(&killed).await;
    until("it leads", || async { broker.partition_metadata("t", 0).await.leader_id == 1 }).await;
    assert_eq!(round(&broker).await, [(NONE, 3)]);
    broker.stop().await;
}

fn fault(operation: Operation, error: ErrorKind) -> Fault {
    Fault { operation, path_suffix: ".ottla-journal-0".to_owned(), after: 0, error, written_bytes: 7 }
}
