//! Data directories of the first versions open, and what is written next is still there after another start. They take transactions,
//! quotas, copies and protected topics without any further step.

use std::path::{Path, PathBuf};
use std::process::Command;

use ottla_integration_tests::broker::built;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, reference_data, wait_until};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse, WantedCopy};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::ids::Uuid;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::rd::{TIMEOUT, config_at};

/// The date of each version, which is in the archive's name, and whether it had groups.
const VERSIONS: [(&str, bool); 3] = [("2026-11-22", false), ("2026-12-22", true), (RELEASED, true)];
const RELEASED: &str = "2026-12-23";

/// Runs `ottla`, and returns its output or its errors.
pub fn ottla(bootstrap: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(built("ottla"));
    command.args(["--bootstrap", bootstrap]).args(arguments).env("OTTLA_CONFIG", "/dev/null");
    let output = command.output().expect("it starts");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

pub fn finalize(bootstrap: &str) -> Result<String, String> {
    ottla(bootstrap, &["cluster", "upgrade", "--yes"])
}

pub fn set_quota(bootstrap: &str) -> Result<String, String> {
    ottla(bootstrap, &["quota", "set", "alice", "--produce", "3MiB"])
}

pub fn protect(bootstrap: &str, topic: &str) -> Result<String, String> {
    ottla(bootstrap, &["config", "set", "topic", topic, "ottla.deletion.protection=true"])
}

/// The command says how to lift it.
pub fn assert_is_protected(bootstrap: &str, topic: &str) {
    for verb in ["delete", "purge"] {
        let refusal = ottla(bootstrap, &["topic", verb, topic, "--yes"]).expect_err("it is protected");
        let lift = format!("`ottla config set topic {topic} ottla.deletion.protection=false`");
        assert!(refusal.contains(&lift), "{refusal}");
    }
}

fn assert_has_quota(bootstrap: &str) {
    let listed = ottla(bootstrap, &["quota", "list", "alice"]).expect("a list");
    assert!(listed.contains("3MiB/s"), "{listed}");
}

/// Closes a topic for a copy, or takes it over, and returns the copy's epoch.
fn claim(broker: &Broker, topic_id: Uuid) -> Result<i32, ErrorCode> {
    let topics = vec![WantedCopy { topic_id, origin: "elsewhere".into(), ..Default::default() }];
    let request = AlterCopiesRequest { action: 1, topics, ..Default::default() };
    let reply: AlterCopiesResponse = Connection::open(broker.address()).ask(&request, 0);
    let code = ErrorCode::from_code(reply.error_code).expect("a known code");
    reply.topics.first().map(|copy| copy.copy_epoch).ok_or(code)
}

fn create_topic(broker: &Broker, name: &str) -> Uuid {
    let topic =
        CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let reply: CreateTopicsResponse = Connection::open(broker.address()).ask(&request, 7);
    reply.topics[0].topic_id
}

/// Changes quotas with long names until there is a snapshot of the metadata, which is written after 20 MiB of records.
fn cause_snapshot(broker: &Broker, metadata: &Path) -> PathBuf {
    for value in 1..=12 {
        let entry = |number: usize| {
            let entity = ["user", "client-id"].map(|kind| RequestEntityData {
                entity_type: kind.into(),
                entity_name: Some(format!("{number:01000}").into()),
                ..Default::default()
            });
            let set = OpData { key: "producer_byte_rate".into(), value: value.into(), ..Default::default() };
            RequestEntryData { entity: entity.into(), ops: vec![set], ..Default::default() }
        };
        let request =
            AlterClientQuotasRequest { entries: (0..1000).map(entry).collect(), ..Default::default() };
        let reply: AlterClientQuotasResponse = Connection::open(broker.address()).ask(&request, 1);
        assert!(reply.entries.iter().all(|entry| entry.error_code == 0));
    }
    wait_until(TIMEOUT, "a snapshot", || {
        let mut paths = std::fs::read_dir(metadata).expect("a directory").flatten().map(|entry| entry.path());
        paths.find(|path| path.extension().is_some_and(|extension| extension == "checkpoint"))
    })
}

pub fn transactional_producer(bootstrap: &str) -> KafkaResult<BaseProducer> {
    let producer: BaseProducer = config_at(bootstrap, &[("transactional.id", "upgraded")]).create()?;
    producer.init_transactions(TIMEOUT)?;
    Ok(producer)
}

/// Aborts one transaction and commits another in partition 0 of an empty topic.
pub fn assert_serves_transactions(bootstrap: &str, topic: &str) {
    // Other brokers learn of the level a moment later.
    let producer = wait_until(TIMEOUT, "transactions", || transactional_producer(bootstrap).ok());
    for value in ["aborted", "committed"] {
        producer.begin_transaction().expect("no open transaction");
        producer
            .send(BaseRecord::<str, _>::to(topic).partition(0).payload(value))
            .expect("room in the queue");
        producer.flush(TIMEOUT).expect("written");
        match value {
            "aborted" => producer.abort_transaction(TIMEOUT).expect("aborted"),
            _ => producer.commit_transaction(TIMEOUT).expect("committed"),
        }
    }
    assert_shows_the_committed(bootstrap, topic);
}

fn assert_shows_the_committed(bootstrap: &str, topic: &str) {
    let settings =
        [("group.id", "unused"), ("enable.auto.commit", "false"), ("isolation.level", "read_committed")];
    let consumer: BaseConsumer = config_at(bootstrap, &settings).create().expect("settings");
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, 0, Offset::Beginning).expect("an offset");
    consumer.assign(&assignment).expect("an assignment");
    let first = consumer.poll(TIMEOUT).expect("a record").expect("no error");
    assert_eq!((first.offset(), first.payload()), (2, Some(&b"committed"[..])));
}

fn opens(end: &str) {
    for (day, has_groups) in VERSIONS {
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/directories");
        // The log of a broker that fails shows this name.
        let place =
            tempfile::Builder::new().prefix(day).tempdir_in(ottla_integration_tests::work_directory());
        let place = place.expect("a directory");
        let mut tar = Command::new("tar");
        tar.arg("xzf").arg(archive.join(format!("{day}-{end}.tar.gz"))).arg("-C").arg(place.path());
        assert!(tar.status().expect("tar is there").success());
        let mut broker = BrokerOptions::default().directory(&place.path().join(end)).start();
        reference_data::check(broker.address(), has_groups, 0);
        broker.restart();
        reference_data::check(broker.address(), has_groups, 1);
        create_topic(&broker, "kept");
        protect(&broker.bootstrap(), "kept").expect("protected");
        set_quota(&broker.bootstrap()).expect("a quota");
        assert_serves_transactions(&broker.bootstrap(), "orders");
        finalize(&broker.bootstrap()).expect("finalized");
        broker.kill();
        broker.start();
        reference_data::check(broker.address(), has_groups, 2);
        assert_shows_the_committed(&broker.bootstrap(), "orders");
        assert_has_quota(&broker.bootstrap());
        assert_is_protected(&broker.bootstrap(), "kept");
        let copied = create_topic(&broker, "copied");
        assert_eq!(claim(&broker, copied), Ok(1));
        if (day, end) == (RELEASED, "killed") {
            let snapshot = cause_snapshot(&broker, &place.path().join(end).join("__cluster_metadata-0"));
            let dumped = ottla(&broker.bootstrap(), &["dump", "file", snapshot.to_str().expect("a path")]);
            let dumped = dumped.expect("a snapshot");
            assert!(dumped.contains("ClientQuotaRecord") && dumped.contains("alice"));
            assert!(dumped.contains("TopicCopyRecord") && dumped.contains("elsewhere"));
            broker.restart();
            assert_eq!(claim(&broker, copied), Ok(2));
            assert_has_quota(&broker.bootstrap());
        }
    }
}

#[test]
fn one_that_was_closed_in_order_opens() {
    opens("clean");
}

#[test]
fn one_that_was_left_by_a_kill_opens() {
    opens("killed");
}
