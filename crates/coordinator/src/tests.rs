//! Tests of the whole coordinator, on files in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_cluster::image::{MetadataDelta, MetadataImage, MetadataRecord};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, Feature};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::generated::delete_topics::DeleteTopicsRequest;
use ottla_protocol::generated::records::FeatureLevelRecord;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation};
use ottla_storage::names::METADATA_DIR;
use ottla_test_support::InTime as _;

use super::*;

mod crashes;
mod directory_checks;
mod older_versions;
mod simulation;
mod snapshots;
mod sockets;
mod support;

/// Longer than anything here takes.
const DEADLINE: Duration = Duration::from_secs(30);

fn options(files: &FaultyFiles) -> CoordinatorOptions {
    let (time, draws) = (AtomicI64::new(1000), AtomicU64::new(1));
    let entropy = move || draws.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (dir, cluster) = (PathBuf::from("/data"), Some("c".to_owned()));
    CoordinatorOptions {
        clock: Arc::new(move || time.fetch_add(1, Ordering::Relaxed)),
        entropy: Box::new(entropy),
        ..CoordinatorOptions::new(files.shared(), dir, cluster, 1, Uuid([5; 16]))
    }
}

/// Creates the data directory durably. That is the caller's task, and without it a power failure would leave nothing at all.
fn make_data_dir(files: &FaultyFiles) {
    files.shared().create_dir_all(Path::new("/data")).unwrap();
    files.shared().sync_dir(Path::new("/")).unwrap();
}

fn start(files: &FaultyFiles) -> (Coordinator, CoordinatorHandle) {
    make_data_dir(files);
    Coordinator::start(options(files)).unwrap()
}

fn registration() -> BrokerRegistrationRequest {
    let feature = Feature {
        name: OTTLA_FEATURE.into(),
        min_supported_version: 1,
        max_supported_version: OTTLA_FEATURE_LEVEL,
        ..Feature::default()
    };
    BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: "c".into(),
        features: vec![feature],
        ..BrokerRegistrationRequest::default()
    }
}

/// The registration of another process of the broker.
fn registration_of(process: u8) -> BrokerRegistrationRequest {
    BrokerRegistrationRequest { incarnation_id: Uuid([process; 16]), ..registration() }
}

/// A heartbeat of the broker registered with that epoch, which has read its registration.
fn heartbeat(broker_epoch: i64) -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch,
        current_metadata_offset: broker_epoch,
        ..BrokerHeartbeatRequest::default()
    }
}

fn creation(name: &str, num_partitions: i32) -> CreateTopicsRequest {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() }
}

/// Creates topics `from` up to `to` whose settings take 60 KB each.
fn heavy_creation(from: usize, to: usize) -> CreateTopicsRequest {
    let config = |name: &str| CreatableTopicConfig {
        name: name.into(),
        value: Some(format!("{}:1", "0".repeat(29_990)).into()),
        ..CreatableTopicConfig::default()
    };
    let topics = (from..to).map(|n| CreatableTopic {
        configs: vec![
            config("leader.replication.throttled.replicas"),
            config("follower.replication.throttled.replicas"),
        ],
        ..creation(&format!("t{n}"), 1).topics.remove(0)
    });
    CreateTopicsRequest { topics: topics.collect(), ..CreateTopicsRequest::default() }
}

fn deletion(name: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest { topic_names: vec![name.into()], ..DeleteTopicsRequest::default() }
}

async fn create(handle: &CoordinatorHandle, name: &str) -> i64 {
    let committed = handle.create_topics(creation(name, 1)).await.unwrap();
    assert_eq!(committed.response.topics[0].error_code, 0, "{:?}", committed.response);
    committed.index
}

#[tokio::test]
async fn what_was_decided_is_there_after_a_restart() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    assert_eq!(handle.image().index(), 1, "the voters and the features");
    assert_eq!(handle.image().feature(OTTLA_FEATURE), OTTLA_FEATURE_LEVEL);
    let registered = handle.register_broker(registration()).await.unwrap();
    assert_eq!((registered.index, registered.response.broker_epoch), (2, 2));
    for name in ["a", "b", "c"] {
        create(&handle, name).await;
    }
    handle.ask(&deletion("b")).await.unwrap();
    let image = handle.image();
    coordinator.stop().unwrap();
    assert_eq!(handle.create_topics(creation("d", 1)).await, Err(RequestError::Stopped));

    let (coordinator, handle) = start(&files);
    assert_eq!(handle.image(), image);
    create(&handle, "b").await;
    coordinator.stop().unwrap();
}

#[tokio::test]
async fn a_refused_request_writes_nothing() {
    let files = FaultyFiles::new();
    let (_coordinator, handle) = start(&files);
    let refused = handle.create_topics(creation("a", 1)).await.unwrap();
    assert_eq!(refused.response.topics[0].error_code, ErrorCode::InvalidReplicationFactor.code());
    assert_eq!((refused.index, handle.image().index()), (1, 1));
}

#[tokio::test]
async fn what_waits_is_decided_together() {
    let files = FaultyFiles::new();
    let (_coordinator, handle) = start(&files);
    handle.register_broker(registration()).await.unwrap();
    let asked: Vec<_> = (0..1000)
        .map(|n| {
            let handle = handle.clone();
            // A third of the names are requested twice.
            tokio::spawn(
                async move { handle.create_topics(creation(&format!("t{}", n % 750), 1)).await.unwrap() },
            )
        })
        .collect();
    let mut existed = 0;
    for task in asked {
        let committed = task.await.unwrap();
        existed +=
            usize::from(committed.response.topics[0].error_code == ErrorCode::TopicAlreadyExists.code());
    }
    assert_eq!((handle.image().topic_count(), existed), (750, 250));
    assert!(handle.image().index() < 500, "1000 requests took {} entries", handle.image().index());
}

/// A coordinator with this monotonic clock.
fn start_by(monotonic: impl Fn() -> i64 + Send + Sync + 'static) -> (Coordinator, CoordinatorHandle) {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let options = CoordinatorOptions { monotonic: Arc::new(monotonic), ..options(&files) };
    Coordinator::start(options).unwrap()
}

/// A clock that makes each request a group of its own.
fn slow_clock() -> impl Fn() -> i64 + Send + Sync + 'static {
    let time = AtomicI64::new(0);
    move || time.fetch_add(limits::GROUP_MS_MAX, Ordering::Relaxed)
}

/// Blocks the coordinator until the result is dropped, so that requests wait.
async fn hold_up(coordinator: &Coordinator) -> std::sync::mpsc::Sender<()> {
    let (begun, is_held_up) = tokio::sync::oneshot::channel();
    let (go_on, waiting) = std::sync::mpsc::channel::<()>();
    coordinator.runtime().spawn(async move {
        begun.send(()).unwrap();
        waiting.recv().unwrap_err();
    });
    is_held_up.await.unwrap();
    go_on
}

/// The number of entries for requests that are all queued when the first one is decided.
async fn entries_of(
    monotonic: impl Fn() -> i64 + Send + Sync + 'static,
    requests: impl Iterator<Item = CreateTopicsRequest>,
) -> i64 {
    let (coordinator, handle) = start_by(monotonic);
    let before = handle.register_broker(registration()).await.unwrap().index;
    let go_on = hold_up(&coordinator).await;
    let asked = join_all(requests.map(|request| handle.create_topics(request)));
    let (decided, ()) = tokio::join!(asked, async { drop(go_on) });
    for topic in decided.into_iter().flat_map(|decided| decided.unwrap().response.topics) {
        assert_eq!(topic.error_code, 0, "{:?}", topic.error_message);
    }
    let entries = handle.image().index() - before;
    coordinator.stop().unwrap();
    entries
}

#[tokio::test]
async fn a_group_ends_after_a_while_or_so_many_bytes() {
    let small = || (0..20).map(|n| creation(&format!("t{n}"), 1));
    assert_eq!(entries_of(|| 0, small()).await, 1);
    assert_eq!(entries_of(slow_clock(), small()).await, 20);
    let large = (0..3).map(|n| heavy_creation(20 * n, 20 * n + 20));
    assert_eq!(entries_of(|| 0, large).await, 3);
}

/// A client with many requests must not cause brokers to be fenced.
#[tokio::test]
async fn a_heartbeat_does_not_wait_behind_other_requests() {
    let (coordinator, handle) = start_by(slow_clock());
    let epoch = handle.register_broker(registration()).await.unwrap().response.broker_epoch;
    let go_on = hold_up(&coordinator).await;
    let asked = join_all((0..20).map(|n| handle.create_topics(creation(&format!("t{n}"), 1))));
    let heard = handle.broker_heartbeat(heartbeat(epoch));
    let (_, heard, ()) = tokio::join!(asked, heard, async { drop(go_on) });
    assert_eq!(heard.unwrap().index, epoch, "nothing was decided before the heartbeat");
    coordinator.stop().unwrap();
}

#[tokio::test]
async fn every_registration_has_an_epoch_of_its_own() {
    let files = FaultyFiles::new();
    let (_coordinator, handle) = start(&files);
    let asked: Vec<_> = (0..20)
        .map(|process| {
            let handle = handle.clone();
            tokio::spawn(async move { handle.register_broker(registration_of(process)).await.unwrap() })
        })
        .collect();
    let mut epochs = Vec::new();
    for task in asked {
        let committed = task.await.unwrap();
        assert_eq!(committed.response.broker_epoch, committed.index);
        epochs.push(committed.index);
    }
    epochs.sort_unstable();
    epochs.dedup();
    assert_eq!(epochs.len(), 20);
}

#[tokio::test]
async fn a_coordinator_that_stands_still_is_noticed() {
    let (coordinator, _handle) = start(&FaultyFiles::new());
    let health = ottla_process::health::Health::default();
    health.set_workers(coordinator.runtime().clone());
    assert!(health.works_within(DEADLINE).await);
    let (go_on, waiting) = std::sync::mpsc::channel::<()>();
    let stuck = coordinator.runtime().spawn(async move { waiting.recv() });
    assert!(!health.works_within(Duration::from_millis(50)).await);
    drop(go_on);
    assert!(stuck.await.unwrap().is_err());
    assert!(health.works_within(DEADLINE).await);
    coordinator.stop().unwrap();
}

async fn follow(feed: &mut MetadataFeed, replica: &mut ImageReplica, to: i64) {
    while replica.next_index() <= to {
        let entries = tokio::time::timeout(DEADLINE, feed.next()).await.in_time("an answer").unwrap();
        assert_eq!(entries[0].index, replica.next_index(), "without gaps");
        replica.apply(&entries).unwrap();
    }
}

#[tokio::test]
async fn a_feed_gives_everything_in_order_from_memory_or_from_the_log() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    let (mut feed, mut replica) = (handle.feed(0), ImageReplica::default());
    handle.register_broker(registration()).await.unwrap();
    for n in 0..limits::FEED_ENTRIES_MAX + 50 {
        create(&handle, &format!("t{n}")).await;
    }
    // This entry has so many records that the earlier ones are only in the log.
    handle.create_topics(creation("large", 9000)).await.unwrap();
    let image = handle.image();
    follow(&mut feed, &mut replica, image.index()).await;
    assert_eq!(replica.image(), &image);

    // A replica that starts from an image receives what comes after it.
    let mut replica = ImageReplica::new(image.clone());
    let mut feed = handle.feed(replica.next_index());
    let waiting = tokio::spawn(async move {
        let entries = feed.next().await.unwrap();
        (replica.apply(&entries).unwrap(), feed)
    });
    let index = create(&handle, "last").await;
    let ((after, delta), mut feed) =
        tokio::time::timeout(DEADLINE, waiting).await.in_time("an answer").unwrap();
    assert_eq!((after.index(), &after), (index, &handle.image()));
    let id = after.topic_by_name("last").unwrap().id;
    let expected = MetadataDelta {
        topics_created: [id].into(),
        partitions_changed: [(id, 0)].into(),
        ..MetadataDelta::default()
    };
    assert_eq!(delta, expected);

    coordinator.stop().unwrap();
    let ended = tokio::time::timeout(DEADLINE, feed.next()).await.in_time("an answer");
    assert_eq!(ended, Err(FeedError::Stopped));
}

#[tokio::test]
async fn nothing_is_read_for_who_has_gone() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    handle.register_broker(registration()).await.unwrap();
    create(&handle, "first").await;
    let go_on = hold_up(&coordinator).await;
    let reads = files.read_count();
    let asked = tokio::time::timeout(Duration::ZERO, handle.feed(0).next()).await;
    assert!(asked.is_err(), "there is no answer: {asked:?}");
    drop(go_on);
    // This is decided after the read command was processed.
    create(&handle, "last").await;
    assert_eq!(files.read_count(), reads);
    coordinator.stop().unwrap();
}

#[tokio::test]
async fn a_failed_sync_is_not_tried_again_and_ends_the_coordinator() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    handle.register_broker(registration()).await.unwrap();
    create(&handle, "a").await;
    let before = handle.image();
    files.fail(Fault {
        operation: Operation::Sync,
        path_suffix: ".log".to_owned(),
        after: 0,
        error: std::io::ErrorKind::Other,
        written_bytes: 0,
    });
    let error = handle.create_topics(creation("b", 1)).await.unwrap_err();
    assert!(matches!(error, RequestError::Fenced(_)), "{error}");
    assert_eq!(error.error_code(), ErrorCode::KafkaStorageError);
    files.heal();
    let operations = files.operation_count();
    let ended =
        tokio::time::timeout(DEADLINE, handle.feed(before.index() + 1).next()).await.in_time("an answer");
    assert!(matches!(ended, Err(FeedError::Failed(_))), "{ended:?}");
    assert_eq!(handle.create_topics(creation("c", 1)).await, Err(RequestError::Stopped));
    assert_eq!(files.operation_count(), operations, "nothing is written after the failure");
    assert_eq!(handle.image(), before);
    assert!(coordinator.stop().is_err());

    let (_coordinator, handle) = start(&files);
    assert!(handle.image().topic_by_name("a").is_some());
    assert!(handle.image().topic_by_name("c").is_none());
}

#[tokio::test]
async fn a_full_disk_refuses_until_there_is_room() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    handle.register_broker(registration()).await.unwrap();
    create(&handle, "a").await;
    let reserve = Path::new("/data/.ottla-metadata-reserve");
    assert!(files.shared().exists(reserve).unwrap());
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: ".log".to_owned(),
        after: 0,
        error: std::io::ErrorKind::StorageFull,
        written_bytes: 17,
    });
    assert_eq!(handle.create_topics(creation("b", 1)).await, Err(RequestError::NoSpace));
    assert!(files.shared().exists(reserve).unwrap());
    assert_eq!(handle.ask(&deletion("a")).await, Err(RequestError::NoSpace));
    assert!(!files.shared().exists(reserve).unwrap(), "a deletion uses the reserve");
    files.heal();
    handle.ask(&deletion("a")).await.unwrap();
    create(&handle, "b").await;
    assert!(files.shared().exists(reserve).unwrap(), "the space is reserved again");
    let image = handle.image();
    coordinator.stop().unwrap();
    let (_coordinator, handle) = start(&files);
    assert_eq!(handle.image(), image);
}

#[tokio::test]
async fn the_reserve_covers_new_partitions_before_another_entry_is_written() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    let epoch = handle.register_broker(registration()).await.unwrap().response.broker_epoch;
    handle.broker_heartbeat(heartbeat(epoch)).await.unwrap();
    handle.create_topics(creation("a", 1024)).await.unwrap();
    let entries = files.shared().list(Path::new("/data")).unwrap();
    let reserve = entries.iter().find(|entry| entry.name == ".ottla-metadata-reserve").unwrap();
    assert_eq!(reserve.size_bytes, (256 + 1024) << 10);
    coordinator.stop().unwrap();
}

/// Heartbeats arrive all the time, and the reserve is for deletions.
#[tokio::test]
async fn a_heartbeat_has_nothing_to_do_with_what_a_full_disk_refuses() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    let epoch = handle.register_broker(registration()).await.unwrap().response.broker_epoch;
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: ".log".to_owned(),
        after: 0,
        error: std::io::ErrorKind::StorageFull,
        written_bytes: 17,
    });
    let go_on = hold_up(&coordinator).await;
    let (asked, heard) = (handle.create_topics(creation("a", 1)), handle.broker_heartbeat(heartbeat(epoch)));
    let (refused, heard, ()) = tokio::join!(asked, heard, async { drop(go_on) });
    assert_eq!(refused, Err(RequestError::NoSpace));
    assert_eq!(heard.unwrap().index, epoch);
    assert!(files.shared().exists(Path::new("/data/.ottla-metadata-reserve")).unwrap());
    files.heal();
    coordinator.stop().unwrap();
}

#[tokio::test]
async fn another_nodes_directory_is_refused() {
    let files = FaultyFiles::new();
    let (coordinator, _) = start(&files);
    coordinator.stop().unwrap();
    for other in [
        CoordinatorOptions { node_id: 2, ..options(&files) },
        CoordinatorOptions { cluster_id: Some("d".to_owned()), ..options(&files) },
    ] {
        let error = Coordinator::start(other).map(|_| ()).unwrap_err();
        assert!(matches!(error, OpenError::OtherNode { .. }), "{error}");
    }
}

/// The node's log may have been moved to another disk, or another log directory may have been replaced.
#[tokio::test]
async fn a_member_goes_by_the_id_under_which_it_made_promises() {
    let files = FaultyFiles::new();
    let (coordinator, _) = start(&files);
    let me = coordinator.local_node.me;
    coordinator.stop().unwrap();
    for _ in 0..2 {
        let elsewhere = CoordinatorOptions { directory_id: Uuid([6; 16]), ..options(&files) };
        let (coordinator, handle) = Coordinator::start(elsewhere).unwrap();
        assert_eq!(coordinator.local_node.me, me);
        handle.register_broker(registration()).await.unwrap();
        coordinator.stop().unwrap();
    }
}

#[tokio::test]
async fn lost_or_damaged_state_is_noticed() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    handle.register_broker(registration()).await.unwrap();
    coordinator.stop().unwrap();
    let dir = Path::new("/data").join(METADATA_DIR);
    let open = |files: &FaultyFiles| Coordinator::start(options(files)).map(|_| ()).unwrap_err();
    let copy = || files.crash_image(files.operation_count(), ottla_storage::files::faulty::Survival::All, 0);

    let damaged = copy();
    damaged.flip(&dir.join("quorum-state"), 20, 1).unwrap();
    assert!(matches!(open(&damaged), OpenError::HardState(HardStateError::Damaged { .. })));

    let foreign = copy();
    let of_kafka = br#"{"leaderId":1,"leaderEpoch":4,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
    ottla_storage::checkpoint::write_atomically(&foreign, &dir.join("quorum-state"), of_kafka).unwrap();
    assert!(matches!(open(&foreign), OpenError::HardState(HardStateError::Foreign { .. })));

    let without = copy();
    without.shared().remove_file(&dir.join("quorum-state")).unwrap();
    assert!(matches!(open(&without), OpenError::StateMissing(_)));

    let flipped = copy();
    flipped.flip(&dir.join("00000000000000000000.log"), 70, 1).unwrap();
    let error = open(&flipped);
    assert!(matches!(error, OpenError::Log(_) | OpenError::Entry { .. }), "{error}");

    let short = copy();
    short.shared().remove_file(&dir.join("00000000000000000000.log")).unwrap();
    let error = open(&short);
    assert!(matches!(error, OpenError::LogTooShort { .. } | OpenError::Log(_)), "{error}");
}

/// Appends an entry without the coordinator.
fn append(files: &FaultyFiles, record: bytes::Bytes) {
    let dir = Path::new("/data").join(METADATA_DIR);
    let state = hard_state::HardState::read(&files.shared(), &dir).unwrap().unwrap();
    let mut log = metadata_log::MetadataLog::open(&files.shared(), dir, &state, 0).unwrap();
    let kind = EntryKind::Records(vec![record]);
    let (header, payload) = LogEntry { index: log.end(), term: 1, node_id: 1, kind }.encode(0).unwrap();
    log.append(&header, &payload, 0).unwrap();
    log.sync().unwrap();
    log.close().unwrap();
}

#[tokio::test]
async fn what_a_newer_node_wrote_stops_the_start() {
    let level = FeatureLevelRecord {
        name: OTTLA_FEATURE.into(),
        feature_level: OTTLA_FEATURE_LEVEL + 1,
        ..Default::default()
    };
    let finalized = MetadataRecord::from(level).encode().unwrap();
    for (record, expected) in [
        (finalized, &*format!("finalized ottla.version at level {}", OTTLA_FEATURE_LEVEL + 1)),
        (bytes::Bytes::from_static(&[1, 99, 0, 0]), "a record of type 99"),
    ] {
        let files = FaultyFiles::new();
        let (coordinator, _) = start(&files);
        coordinator.stop().unwrap();
        append(&files, record);
        let error = Coordinator::start(options(&files)).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains("too old"), "{error}");
    }
}

#[test]
fn entries_round_trip() {
    for kind in [
        EntryKind::Blank,
        EntryKind::Records(vec![bytes::Bytes::from_static(b"a"), bytes::Bytes::new()]),
        EntryKind::Membership(vec![bytes::Bytes::from_static(b"m"), bytes::Bytes::from_static(b"l")]),
    ] {
        let entry = LogEntry { index: 7, term: 3, node_id: 1, kind };
        let (header, payload) = entry.encode(9).unwrap();
        assert_eq!((header.base_offset.0, header.partition_leader_epoch.0, header.records_count), (7, 3, 1));
        let batch = [&header.encode()[..], &payload].concat();
        assert_eq!(LogEntry::decode(&batch).unwrap(), entry);
    }
}

/// Names of all topics.
fn names(image: &MetadataImage) -> Vec<String> {
    image.topics().map(|topic| topic.name.to_string()).collect()
}

/// Brokers by id.
fn is_registered(image: &MetadataImage) -> bool {
    image.broker(BrokerId(1)).is_some()
}
