//! The lowest and the highest value of every numeric key. Overflows panic in tests.

use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_broker_node::config::effective::{self, DynamicConfig};
use ottla_broker_node::config::{BrokerConfig, StaticSettings};
use ottla_broker_node::limits::PERIOD_MIN;
use ottla_cluster::config::{Check, KeyDef, Type, broker_keys, topic_keys};
use ottla_cluster::image::MetadataImage;
use ottla_controller::Settings;
use ottla_protocol::generated::ErrorCode::InvalidReplicationFactor;
use ottla_protocol::generated::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::tests::hardening::consumer_groups::joining;
use crate::tests::hardening::support::{NONE, TestBroker, batch, code, numbered, until};
use crate::tests::share::{ShareConsumer, initialize};

/// Kafka has no lower bound for these, whatever the registry says.
const UNBOUNDED: &[&str] = &[
    "broker.heartbeat.interval.ms",
    "broker.session.timeout.ms",
    "default.replication.factor",
    "group.initial.rebalance.delay.ms",
    "group.min.session.timeout.ms",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "replica.fetch.min.bytes",
    "replica.fetch.wait.max.ms",
    "replica.lag.time.max.ms",
    "replica.socket.timeout.ms",
    "sasl.server.max.receive.size",
];

/// Parts of the names of keys whose lowest, and whose highest value is meant to refuse what the tests ask for.
const REFUSING: [&[&str]; 2] = [
    &[
        "max.connection",
        "message.bytes",
        "message.max.bytes",
        "message.timestamp.",
        "offsets.commit.timeout.ms",
        "ottla.",
        "socket.request.max.bytes",
    ],
    &["num.partitions"],
];

fn extremes(key: &KeyDef) -> Option<[String; 2]> {
    let (lowest, highest) = match key.kind {
        Type::Short => (i16::MIN.into(), i16::MAX.into()),
        Type::Int => (i32::MIN.into(), i32::MAX.into()),
        Type::Long => (i64::MIN, i64::MAX),
        Type::Double if key.check == Check::Fraction => (0, 1),
        Type::Double => return Some([f64::MIN, f64::MAX].map(|value| format!("{value:e}"))),
        Type::Boolean | Type::Text | Type::List | Type::Class | Type::Password => return None,
    };
    let both = match key.check {
        Check::AtLeast(low) if !UNBOUNDED.contains(&key.name) => [low, highest],
        Check::Between(low, high) => [low, high],
        Check::GzipLevel => [-1, 9],
        _ => [lowest, highest],
    };
    Some(both.map(|value| value.to_string()))
}

/// The keys with their lowest (`end` is 0) or highest values, except those that would refuse.
fn serving(keys: impl IntoIterator<Item = &'static KeyDef>, end: usize) -> Vec<(&'static str, String)> {
    let keys = keys.into_iter().filter(|key| !REFUSING[end].iter().any(|part| key.name.contains(part)));
    keys.filter_map(|key| Some((key.name, extremes(key)?[end].clone()))).collect()
}

fn config(name: &str, value: &str) -> BrokerConfig {
    let settings = StaticSettings::gather(None, [], &[format!("{name}={value}")]);
    settings.and_then(BrokerConfig::from_settings).unwrap()
}

#[test]
fn each_is_accepted() {
    let image = MetadataImage::default();
    for key in broker_keys() {
        for value in extremes(key).into_iter().flatten() {
            let config = config(key.name, &value).fitted_to(u64::MAX);
            let _resolved = (DynamicConfig::resolve(&config, &image), effective::topic(&config, &image, "t"));
            let controller = Settings::new(String::new(), (*config.fixed).clone());
            assert!(
                controller.broker_session_ms > 0 && controller.leader_rebalance_ms > Some(0),
                "{}",
                key.name
            );
            let periods = [
                config.heartbeat_interval,
                config.replication.fetch_wait_max,
                config.replication.backoff_max,
                config.tiering.task_interval,
            ];
            assert!(periods.iter().all(|period| *period >= PERIOD_MIN), "{}", key.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_negative_retention_keeps_records() {
    for name in ["log.retention.hours", "log.retention.minutes", "log.retention.ms"] {
        assert_eq!(effective::topic(&config(name, "-7"), &MetadataImage::default(), "t").retention_ms, None);
    }
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    broker.configure("", "log.retention.ms", "-7").await;
    let stored = broker.describe_config(4, "", "log.retention.ms").await;
    assert_eq!(stored.configs[0].value.as_deref(), Some("-7"));
    broker.stop().await;
}

#[test]
fn a_broker_serves_with_all_at_once() {
    // A panic in the background would only end its task.
    const THREADS: &str = "extreme-values";
    static PANICS: AtomicUsize = AtomicUsize::new(0);
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(usize::from(std::thread::current().name() == Some(THREADS)), Ordering::Relaxed);
        report(panic);
    }));
    let runtime =
        tokio::runtime::Builder::new_multi_thread().thread_name(THREADS).enable_all().build().unwrap();
    for end in [0, 1] {
        runtime.block_on(serve(end));
    }
    assert_eq!(PANICS.load(Ordering::Relaxed), 0);
}

async fn serve(end: usize) {
    let settings: Vec<_> =
        serving(broker_keys(), end).iter().map(|(name, value)| format!("{name}={value}")).collect();
    let settings: Vec<_> = settings.iter().map(String::as_str).chain(["log.dirs=/data"]).collect();
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    assert_eq!(broker.create_replicated("u", -1).await, code(InvalidReplicationFactor));
    let own = serving(topic_keys(), end);
    let own: Vec<_> = own.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let compacted = [&own[..], &[("cleanup.policy", "compact,delete")]].concat();
    for (topic, configs) in [("t", &[][..]), ("own", &own), ("compacted", &compacted)] {
        assert_eq!(broker.create(topic, 1, configs).await, NONE);
        assert_eq!(broker.produce(topic, numbered(0), -1).await, (NONE, 0));
        assert_eq!(broker.produce(topic, batch(3), -1).await, (NONE, 1));
        assert_eq!(broker.delete_records(topic, 1).await.0, NONE);
    }
    broker.broker.expire_producers();

    assert_eq!(broker.bounds("t").await, (1, 4));
    assert_eq!(broker.fetch("t", 1).await.error_code, NONE);

    assert_eq!(broker.find_coordinator("g", 0).await.error_code, NONE);
    until("an offset is committed", async || broker.commit("g", "t", 1).await == NONE).await;
    let joined: ConsumerGroupHeartbeatResponse =
        broker.client.call(&joining("a", &["t"], None), 1).await.unwrap();
    assert_eq!(joined.error_code, NONE);
    let topic_id = broker.topic_id("t").await;
    initialize(&broker.client, topic_id, 1, 1).await;
    let client = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    assert_eq!(ShareConsumer::new(client, "a", topic_id).fetch(10).await, [(1..4, 1)]);

    let files = broker.files.clone();
    broker.stop().await;
    let broker = TestBroker::start_with(&files, &settings).await;
    assert_eq!(broker.bounds("t").await, (1, 4));
    until("the groups are loaded", async || broker.commit("h", "t", 2).await == NONE).await;
    broker.stop().await;
}
