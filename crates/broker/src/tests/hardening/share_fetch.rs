//! Share consumers at one broker: locks, sessions, restarts, transactions, dead letters and rights.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_share_group_state::{
    self as delete, DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
};
use ottla_protocol::generated::explain_clients::{ExplainClientsRequest, ExplainClientsResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::share_fetch::{
    AcknowledgementBatch, FetchTopic, ShareFetchRequest, ShareFetchResponse,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::Compression;
use ottla_protocol::sasl::{SaslLogin, SaslMechanism};
use ottla_protocol::wire::Records;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_transport::client::{Client, ClientOptions};

use crate::tests::hardening::gates::{Gate, GatedFiles};
use crate::tests::hardening::rights::{self, allow, disallow, log_in};
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, batch, batch_of, until};
use crate::tests::hardening::transaction_traffic::init;
use crate::tests::share::{
    ACCEPT, GROUP, REJECT, RELEASE, RENEW, ShareConsumer, acquired, initialize, shown,
};

const SETTINGS: [&str; 4] = [
    "log.dirs=/data",
    "share.coordinator.state.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "group.share.min.record.lock.duration.ms=1000",
];

const NO_BACKOFF: (&str, &str) = ("ottla.share.retry.backoff.ms", "0");
const ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";

/// A broker with the topic `jobs`.
struct Queue {
    broker: TestBroker,
    topic_id: Uuid,
}

impl Queue {
    async fn start(start_offset: i64, settings: &[(&str, &str)]) -> Self {
        Self::on(TestBroker::start_with(&FaultyFiles::new(), &SETTINGS).await, start_offset, settings).await
    }

    async fn on(broker: TestBroker, start_offset: i64, settings: &[(&str, &str)]) -> Self {
        assert_eq!(broker.create("jobs", 1, &[]).await, NONE);
        let topic_id = broker.topic_id("jobs").await;
        for (name, value) in settings {
            broker.configure_resource(32, GROUP, name, value).await;
        }
        initialize(&broker.client, topic_id, 1, start_offset).await;
        Self { broker, topic_id }
    }

    async fn produce(&self, batch: Vec<u8>) {
        assert_eq!(self.broker.produce("jobs", batch, -1).await.0, NONE);
    }

    async fn consumer(&self, id: &str) -> ShareConsumer {
        let client = Client::connect(self.broker.broker.addresses()[0]).await.unwrap();
        ShareConsumer::new(client, id, self.topic_id)
    }

    async fn delete_state(&self) {
        let (client, topic_id) = (&self.broker.client, self.topic_id);
        let partitions = vec![delete::PartitionData::default()];
        let topics = vec![delete::DeleteStateData { topic_id, partitions, ..Default::default() }];
        let request = DeleteShareGroupStateRequest { group_id: GROUP.into(), topics, ..Default::default() };
        let response: DeleteShareGroupStateResponse = client.call(&request, 0).await.unwrap();
        assert_eq!(response.results[0].partitions[0].error_code, NONE);
    }

    /// The broker after a crash.
    async fn crashed(self, survival: Survival) -> Self {
        let files = self.broker.files.crash_image(self.broker.files.operation_count(), survival, 0);
        self.broker.stop().await;
        Self { broker: TestBroker::start_with(&files, &SETTINGS).await, topic_id: self.topic_id }
    }

    async fn dead_letters(&self, topic: &str, count: usize) -> Vec<String> {
        let read = || async { shown(&self.broker.fetch(topic, 0).await.records) };
        until("the dead letters", || async { read().await.len() >= count }).await;
        read().await
    }

    /// The first offset and the number of the records whose dead letters cannot be written, with the topic and the reason.
    async fn blocked(&self) -> String {
        let request = ExplainClientsRequest { group_id: GROUP.into(), ..Default::default() };
        let response: ExplainClientsResponse = self.broker.client.call(&request, 0).await.unwrap();
        let Some(it) = response.blocked_dead_letters.first() else { return String::new() };
        format!("{}+{} {}: {}", it.first_offset, it.count, it.dead_letter_topic, it.reason)
    }

    async fn until_blocked(&self, start: &str) {
        until(start, || async { self.blocked().await.starts_with(start) }).await;
    }
}

fn values(values: &[&str]) -> Vec<u8> {
    batch_of(&values.iter().map(|value| (now_ms(), *value)).collect::<Vec<_>>(), Compression::Lz4)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_different_records_and_only_the_batches_that_hold_them() {
    let queue = Queue::start(0, &[NO_BACKOFF]).await;
    for batch in [["a", "b"], ["c", "d"], ["e", "f"]] {
        queue.produce(values(&batch)).await;
    }
    let (mut first, mut second) = (queue.consumer("first").await, queue.consumer("second").await);
    assert_eq!(first.fetch(1).await, [(0..2, 1)]);
    let strict = ShareFetchRequest { share_acquire_mode: 1, ..second.request(1, 20_000) };
    let data = second.send(&strict).await.unwrap();
    assert_eq!((acquired(&data), shown(&data.records).concat()), (vec![(2..3, 1)], "cd".to_owned()));
    assert_eq!(second.acknowledge(0..1, &[ACCEPT]).await, ErrorCode::InvalidRecordState);

    let mut request = first.request(100, 20_000);
    let batch = AcknowledgementBatch {
        last_offset: 1,
        acknowledge_types: vec![ACCEPT, RELEASE],
        ..Default::default()
    };
    request.topics[0].partitions[0].acknowledgement_batches.push(batch);
    let data = first.send(&request).await.unwrap();
    assert_eq!((data.acknowledge_error_code, acquired(&data)), (NONE, vec![(1..2, 2), (3..6, 1)]));
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_fetch_gets_records_that_arrive_are_released_or_are_left_behind() {
    let queue = Queue::start(0, &[NO_BACKOFF, ("share.record.lock.duration.ms", "60000")]).await;
    let (mut first, mut second) = (queue.consumer("first").await, queue.consumer("second").await);
    first.gets_nothing().await;
    second.gets_nothing().await;
    let started = std::time::Instant::now();
    assert_eq!(tokio::join!(first.fetch(10), queue.produce(batch(3))).0, [(0..3, 1)]);
    assert_eq!(tokio::join!(second.fetch(10), first.acknowledge(0..1, &[RELEASE])).0, [(0..1, 2)]);
    assert_eq!(tokio::join!(second.fetch(10), async { drop(first) }).0, [(1..3, 2)]);
    assert!(started.elapsed().as_secs() < 20, "a fetch has found its records only at its deadline");

    second.epoch = -1;
    assert_eq!(second.acknowledge(0..1, &[ACCEPT]).await, ErrorCode::None);
    assert_eq!(queue.consumer("third").await.fetch(10).await, [(1..3, 3)]);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_until_its_partitions_together_have_min_bytes() {
    let queue = Queue::start(0, &[]).await;
    assert_eq!(queue.broker.create("chores", 1, &[]).await, NONE);
    let topic_id = queue.broker.topic_id("chores").await;
    initialize(&queue.broker.client, topic_id, 1, 0).await;
    let mut consumer = queue.consumer("member").await;
    let mut fetch = async |max_wait_ms| {
        let min_bytes = i32::try_from(batch(2).len() + batch(3).len()).unwrap();
        let mut request = ShareFetchRequest { min_bytes, ..consumer.request(100, max_wait_ms) };
        request.topics.push(FetchTopic { topic_id, ..request.topics[0].clone() });
        let started = std::time::Instant::now();
        let response: ShareFetchResponse = consumer.client.call(&request, 2).await.unwrap();
        let mut got: Vec<_> = response.responses.iter().flat_map(|it| acquired(&it.partitions[0])).collect();
        got.sort_by_key(|(offsets, _)| offsets.end);
        (got, started.elapsed().as_millis())
    };
    queue.produce(batch(2)).await;
    let ((got, waited_ms), _) = tokio::join!(fetch(20_000), queue.broker.produce("chores", batch(3), -1));
    assert_eq!(got, [(0..2, 1), (0..3, 1)]);
    assert!(waited_ms < 20_000, "it has found its records only at its deadline");

    queue.produce(batch(2)).await;
    let (got, waited_ms) = fetch(300).await;
    assert_eq!(got, [(2..4, 1)]);
    assert!(waited_ms >= 300, "too few bytes came after {waited_ms} ms");
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_made_again_with_the_same_epoch_and_start_gets_all_records() {
    let queue = Queue::start(-1, &[("share.auto.offset.reset", "earliest")]).await;
    queue.produce(batch(3)).await;
    let mut before = queue.consumer("before").await;
    assert_eq!(before.fetch(10).await, [(0..3, 1)]);
    assert_eq!(before.acknowledge(0..3, &[RELEASE, ACCEPT, ACCEPT]).await, ErrorCode::None);

    queue.delete_state().await;
    initialize(&queue.broker.client, queue.topic_id, 1, -1).await;
    assert_eq!(queue.consumer("after").await.fetch(10).await, [(0..3, 1)]);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_stays_open_follows_offset_resets() {
    let queue = Queue::start(0, &[("share.auto.offset.reset", "earliest")]).await;
    queue.produce(batch(3)).await;
    let mut consumer = queue.consumer("member").await;
    assert_eq!(consumer.fetch(10).await, [(0..3, 1)]);
    // The first reset moves forwards. The second deletes the offsets, which leaves no start offset.
    for (state_epoch, start_offset, first) in [(2, 2, 2), (3, -1, 0)] {
        consumer.gets_nothing().await;
        if start_offset < 0 {
            queue.delete_state().await;
        }
        initialize(&queue.broker.client, queue.topic_id, state_epoch, start_offset).await;
        assert_eq!(consumer.fetch(10).await, [(first..3, 1)]);
        assert_eq!(consumer.acknowledge(first..3, &[ACCEPT]).await, ErrorCode::None);
    }
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_expire() {
    let queue = Queue::start(0, &[("share.record.lock.duration.ms", "1000")]).await;
    queue.produce(batch(2)).await;
    let (mut slow, mut other) = (queue.consumer("slow").await, queue.consumer("other").await);
    assert_eq!(slow.fetch(10).await, [(0..2, 1)]);
    assert_eq!(other.fetch(10).await, [(0..2, 2)]);
    assert_eq!(slow.acknowledge(0..2, &[RENEW]).await, ErrorCode::InvalidRecordState);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_record_waits_for_the_groups_present_backoff_and_then_wakes_a_fetch() {
    const BACKOFF: &str = "ottla.share.retry.backoff.ms";
    let queue = Queue::start(0, &[("ottla.share.retry.backoff.max.ms", "3600000")]).await;
    let (mut first, mut second) = (queue.consumer("first").await, queue.consumer("second").await);
    queue.produce(batch(1)).await;
    assert_eq!(first.fetch(10).await, [(0..1, 1)]);
    queue.broker.configure_resource(32, GROUP, BACKOFF, "3600000").await;
    assert_eq!(first.acknowledge(0..1, &[RELEASE]).await, ErrorCode::None);
    queue.produce(batch(1)).await;
    assert_eq!(second.fetch(10).await, [(1..2, 1)]);
    assert_eq!(second.acknowledge(1..2, &[ACCEPT]).await, ErrorCode::None);
    queue.broker.configure_resource(32, GROUP, BACKOFF, "50").await;
    assert_eq!(first.fetch(10).await, [(0..1, 2)]);

    // This fetch waits from before the release, and never reaches its deadline.
    let request = second.request(10, i32::MAX);
    let release = async {
        first.gets_nothing().await;
        assert_eq!(first.acknowledge(0..1, &[RELEASE]).await, ErrorCode::None);
    };
    let fetched = tokio::time::timeout(Duration::from_secs(20), second.send(&request));
    let data = tokio::join!(fetched, release).0.expect("the fetch is woken").unwrap();
    assert_eq!(acquired(&data), [(0..1, 3)]);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_must_follow_their_session() {
    let queue = Queue::start(0, &[]).await;
    let mut consumer = queue.consumer("member").await;
    assert_eq!(consumer.acknowledge(0..1, &[ACCEPT]).await, ErrorCode::InvalidShareSessionEpoch);
    assert_eq!(consumer.acknowledge(0..1, &[ACCEPT]).await, ErrorCode::ShareSessionNotFound);
    consumer.epoch = 0;
    queue.produce(batch(1)).await;
    assert_eq!(consumer.fetch(1).await, [(0..1, 1)]);
    consumer.epoch = 7;
    assert_eq!(consumer.acknowledge(0..1, &[ACCEPT]).await, ErrorCode::InvalidShareSessionEpoch);
    consumer.epoch = 0;
    consumer.gets_nothing().await;
    assert_eq!(consumer.acknowledge(0..1, &[RENEW]).await, ErrorCode::None, "a new session keeps the locks");
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_loss_of_power_what_was_acknowledged_stays_away_and_the_rest_comes_again() {
    let queue = Queue::start(-1, &[]).await;
    queue.produce(batch(5)).await;
    let mut consumer = queue.consumer("member").await;
    // The group begins at the latest offset, whenever that is looked up.
    let first = loop {
        queue.produce(batch(4)).await;
        let request = consumer.request(4, 100);
        if let [(offsets, 1)] = &acquired(&consumer.send(&request).await.unwrap())[..] {
            break offsets.start;
        }
        assert!(consumer.epoch < 200, "no records arrive");
    };
    assert!(first >= 9, "{first}");
    // Only such an image can lose power afterwards.
    let queue = queue.crashed(Survival::All).await;
    let mut consumer = queue.consumer("member").await;
    assert_eq!(consumer.fetch(4).await, [(first..first + 4, 1)]);
    assert_eq!(consumer.acknowledge(first + 1..first + 4, &[ACCEPT, RELEASE, REJECT]).await, ErrorCode::None);
    let queue = queue.crashed(Survival::SyncedOnly).await;
    let again = queue.consumer("member").await.fetch(2).await;
    assert_eq!(again, [(first..first + 1, 1), (first + 2..first + 3, 2)]);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_begins_by_duration_follows_a_reset_and_passes_deleted_records() {
    let queue = Queue::start(-1, &[("share.auto.offset.reset", "by_duration:PT1H")]).await;
    queue.produce(batch_of(&[(now_ms() - 7_200_000, "old"), (now_ms(), "new")], Compression::None)).await;
    let mut consumer = queue.consumer("before").await;
    assert_eq!(consumer.fetch(10).await, [(1..2, 1)]);
    assert_eq!(consumer.acknowledge(1..2, &[ACCEPT]).await, ErrorCode::None);
    initialize(&queue.broker.client, queue.topic_id, 2, 0).await;
    assert_eq!(queue.consumer("after").await.fetch(10).await, [(0..2, 1)]);

    queue.produce(batch(3)).await;
    assert_eq!(queue.broker.delete_records("jobs", 3).await, (NONE, 3));
    assert_eq!(consumer.fetch(10).await, [(3..5, 1)]);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_and_aborted_transactions_are_hidden_from_a_share_group_by_default() {
    let queue = Queue::start(0, &[]).await;
    let (client, mut consumer) = (&queue.broker.client, queue.consumer("member").await);
    let producer = init(client).await;
    producer.send(client, client, "jobs", 0, "aborted").await;
    consumer.gets_nothing().await;
    let producer = producer.end(client, false).await;
    producer.send(client, client, "jobs", 0, "committed").await;
    consumer.gets_nothing().await;
    producer.end(client, true).await;
    let request = consumer.request(10, 20_000);
    let data = consumer.send(&request).await.unwrap();
    assert_eq!((acquired(&data), shown(&data.records)), (vec![(2..3, 1)], vec!["committed".to_owned()]));
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_and_exhausted_records_become_dead_letters() {
    let settings = [
        NO_BACKOFF,
        (TOPIC_NAME, "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.delivery.count.limit", "2"),
    ];
    let queue = Queue::start(0, &settings).await;
    let small = [ENABLED, ("max.message.bytes", "400")];
    assert_eq!(queue.broker.create("dlq.jobs", 1, &small).await, NONE);
    queue.produce(values(&["good", "bad", &"long".repeat(100), "hard"])).await;
    let mut consumer = queue.consumer("member").await;
    consumer.fetch(10).await;
    assert_eq!(consumer.acknowledge(0..4, &[ACCEPT, REJECT, REJECT, RELEASE]).await, ErrorCode::None);
    assert_eq!(consumer.fetch(10).await, [(3..4, 2)]);
    assert_eq!(consumer.acknowledge(3..4, &[RELEASE]).await, ErrorCode::None);
    let expected = [
        "bad jobs 0 1 workers 1 Offset rejected by client.",
        "- jobs 0 2 workers 1 Offset rejected by client.",
        "hard jobs 0 3 workers 2 Offset delivery count exceeded the threshold.",
    ];
    assert_eq!(queue.dead_letters("dlq.jobs", 3).await, expected);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_topic_is_created_and_gets_dead_letters_without_a_payload() {
    let settings =
        [&SETTINGS[..], &["auto.create.topics.enable=false", "log.cleanup.policy=compact"]].concat();
    let queue = Queue::on(TestBroker::start_with(&FaultyFiles::new(), &settings).await, 0, &[]).await;
    queue.broker.configure_resource(2, "jobs", "cleanup.policy", "delete").await;
    queue.produce(values(&["secret"])).await;
    let mut consumer = queue.consumer("member").await;
    consumer.fetch(10).await;
    assert_eq!(consumer.acknowledge(0..1, &[REJECT]).await, ErrorCode::None);
    assert_eq!(
        queue.dead_letters("dlq.workers", 1).await,
        ["- jobs 0 0 workers 1 Offset rejected by client."]
    );
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_topic_gets_another_name_if_an_ordinary_or_a_colliding_topic_exists() {
    for taken in ["dlq.workers", "dlq_workers"] {
        let queue = Queue::start(0, &[]).await;
        assert_eq!(queue.broker.create(taken, 1, &[]).await, NONE);
        queue.produce(batch(1)).await;
        let mut consumer = queue.consumer("member").await;
        consumer.fetch(10).await;
        assert_eq!(consumer.acknowledge(0..1, &[REJECT]).await, ErrorCode::None);
        assert_eq!(queue.dead_letters("dlq.workers-cca5c3a9", 1).await.len(), 1);
        assert_eq!(queue.dead_letters(taken, 0).await, [""; 0]);
        queue.broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_waits_for_a_usable_topic_across_a_crash() {
    let queue = Queue::start(0, &[(TOPIC_NAME, "payments")]).await;
    let tiny = [ENABLED, ("max.message.bytes", "100")];
    for (topic, settings) in [
        ("payments", &tiny[..1]),
        ("dlq.plain", &tiny[..0]),
        ("dlq.copied", &tiny[..1]),
        ("dlq.tiny", &tiny[..]),
    ] {
        assert_eq!(queue.broker.create(topic, 1, settings).await, NONE);
    }
    queue.broker.claim("dlq.copied").await;
    queue.produce(batch(3)).await;
    let mut consumer = queue.consumer("member").await;
    consumer.fetch(10).await;
    assert_eq!(consumer.acknowledge(0..3, &[ACCEPT, REJECT, REJECT]).await, ErrorCode::None);
    queue.until_blocked("1+2 payments: the topic's name must begin").await;
    for topic in ["dlq.plain", "dlq.copied", "dlq.tiny"] {
        queue.broker.configure_resource(32, GROUP, TOPIC_NAME, topic).await;
        queue.until_blocked(&format!("1+2 {topic}: ")).await;
    }
    assert!(queue.broker.shell.metrics.share.dead_letters_failed.get() >= 4);

    queue.broker.configure_resource(32, GROUP, TOPIC_NAME, "dlq.missing").await;
    let queue = queue.crashed(Survival::All).await;
    queue.produce(batch(1)).await;
    assert_eq!(queue.consumer("member").await.fetch(10).await, [(3..4, 1)]);
    queue.until_blocked("1+2 dlq.missing: the topic does not exist").await;
    queue.broker.configure("", "errors.deadletterqueue.auto.create.topics.enable", "true").await;
    let expected = [1, 2].map(|offset| format!("- jobs 0 {offset} workers 1 Offset rejected by client."));
    assert_eq!(queue.dead_letters("dlq.missing", 2).await, expected);
    until("the end of the failure", || async { queue.blocked().await.is_empty() }).await;
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_dead_letters_end_with_an_empty_topic_name_or_with_their_group() {
    let queue = Queue::start(0, &[]).await;
    queue.produce(batch(2)).await;
    let mut consumer = queue.consumer("member").await;
    consumer.fetch(10).await;
    for offset in [0, 1] {
        queue.broker.configure_resource(32, GROUP, TOPIC_NAME, "dlq.missing").await;
        assert_eq!(consumer.acknowledge(offset..offset + 1, &[REJECT]).await, ErrorCode::None);
        queue.until_blocked(&format!("{offset}+1 dlq.missing")).await;
        match offset {
            0 => queue.broker.configure_resource(32, GROUP, TOPIC_NAME, "").await,
            _ => queue.delete_state().await,
        }
        until("the end of the failure", || async { queue.blocked().await.is_empty() }).await;
    }
    assert_eq!(queue.broker.shell.metrics.share.dead_letters.get(), 0);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_brokers_write_to_dead_letter_topics_without_an_acl() {
    let broker = rights::started(&[]).await;
    assert_eq!(broker.create("dlq.workers", 1, &[ENABLED]).await, NONE);
    assert_eq!(broker.create("dlq.plain", 1, &[]).await, NONE);
    allow(&broker, "alice", Operation::ClusterAction, ResourceType::Cluster, "kafka-cluster").await;
    for (user, topic, expected) in [
        ("alice", "dlq.workers", ErrorCode::None),
        ("alice", "dlq.plain", ErrorCode::TopicAuthorizationFailed),
        ("eve", "dlq.workers", ErrorCode::TopicAuthorizationFailed),
    ] {
        let login = SaslLogin { mechanism: SaslMechanism::Plain, user: user.into(), password: "x".into() };
        let options = ClientOptions {
            login: Some(login),
            client_id: Some("broker-2-producer".into()),
            ..Default::default()
        };
        let client = Client::connect_with(broker.broker.addresses()[1], options).await.unwrap();
        let data = PartitionProduceData { records: Records::Bytes(batch(1).into()), ..Default::default() };
        let topic = TopicProduceData { name: topic.into(), partition_data: vec![data], ..Default::default() };
        let request =
            ProduceRequest { acks: -1, timeout_ms: 20_000, topic_data: vec![topic], ..Default::default() };
        let response: ProduceResponse = client.call(&request, 12).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, expected.code(), "{user}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_consumers_need_the_rights_to_group_and_topic_for_each_request() {
    let queue = Queue::on(rights::started(&SETTINGS).await, 0, &[]).await;
    let broker = &queue.broker;
    queue.produce(batch(2)).await;
    let mut alice = ShareConsumer::new(log_in(broker, "alice").await, "alice", queue.topic_id);
    allow(broker, "alice", Operation::Read, ResourceType::Group, GROUP).await;
    let request = alice.request(10, 20_000);
    assert_eq!(alice.send(&request).await.err(), Some(ErrorCode::TopicAuthorizationFailed));
    allow(broker, "alice", Operation::Read, ResourceType::Topic, "jobs").await;
    assert_eq!(alice.fetch(10).await, [(0..2, 1)]);

    let request = alice.request(10, 1000);
    let (waited, ()) = tokio::join!(alice.send(&request), async {
        disallow(broker, "alice").await;
        queue.produce(batch(1)).await;
    });
    assert_eq!(acquired(&waited.unwrap_or_default()), [], "the rights were lost while it waited");
    assert_eq!(alice.acknowledge(0..2, &[ACCEPT]).await, ErrorCode::GroupAuthorizationFailed);
    allow(broker, "alice", Operation::Read, ResourceType::Group, GROUP).await;
    alice.epoch = -1;
    assert_eq!(alice.acknowledge(0..2, &[ACCEPT]).await, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(queue.consumer("other").await.fetch(10).await, [(0..2, 2), (2..3, 1)]);
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_that_does_not_wait_has_what_was_acknowledged_before_it() {
    let queue = Queue::start(0, &[]).await;
    let mut consumer = queue.consumer("member").await;
    for offset in 0..20 {
        assert_eq!(queue.broker.produce("jobs", batch(1), 1).await.0, NONE);
        // The first one waits until the group's state is loaded.
        let request = consumer.request(10, if offset == 0 { 20_000 } else { 0 });
        let response: ShareFetchResponse = consumer.client.call(&request, 2).await.unwrap();
        assert_eq!(acquired(&response.responses[0].partitions[0]), [(offset..offset + 1, 1)]);
    }
    queue.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acquired_ranges_end_with_the_batch_that_fills_the_batch_size() {
    let queue = Queue::start(0, &[]).await;
    let mut consumer = queue.consumer("only").await;
    for (share_acquire_mode, batch_size, expected) in [
        (0, 3, vec![(0..4, 1), (4..7, 1), (7..8, 1)]),
        (0, 1, vec![(8..10, 1), (10..12, 1), (12..15, 1), (15..16, 1)]),
        (0, 0, vec![(16..24, 1)]),
        (1, 3, vec![(24..32, 1)]),
    ] {
        for count in [2, 2, 3, 1] {
            queue.produce(batch(count)).await;
        }
        let request = ShareFetchRequest { batch_size, share_acquire_mode, ..consumer.request(100, 20_000) };
        assert_eq!(acquired(&consumer.send(&request).await.unwrap()), expected);
    }
    queue.broker.stop().await;
}

/// The headers of recent records are first read by the share partition, and those of old ones by the partition.
#[tokio::test(flavor = "multi_thread")]
async fn records_are_acknowledged_while_another_member_waits_for_the_pacer() {
    for are_old in [false, true] {
        let files = FaultyFiles::new();
        let gated = GatedFiles::new(files.clone());
        let start = || TestBroker::start_on(&files, Arc::new(gated.clone()), &SETTINGS);
        let mut queue = Queue::on(start().await, 0, &[NO_BACKOFF]).await;
        for _ in 0..2 {
            // Too large for a write buffer.
            queue.produce(batch_of(&[(now_ms(), &"v".repeat(100_000))], Compression::None)).await;
        }
        if are_old {
            queue.broker.stop().await;
            queue.broker = start().await;
        }
        let (mut first, mut second) = (queue.consumer("first").await, queue.consumer("second").await);
        assert_eq!(first.fetch(1).await, [(0..1, 1)]);
        files.set_cold(true);
        gated.close(Gate::Pacer, "jobs-0/");
        let release = async {
            until("the paced read", || async { gated.is_reached() }).await;
            let released = tokio::time::timeout(DEADLINE, first.acknowledge(0..1, &[RELEASE])).await;
            gated.open();
            released
        };
        let (released, fetched) = tokio::join!(release, second.fetch(10));
        assert_eq!(released, Ok(ErrorCode::None));
        assert_eq!(fetched, [(0..1, 2), (1..2, 1)], "the fetch starts again at the released record");
        queue.broker.stop().await;
    }
}
