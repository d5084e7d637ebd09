use super::*;
use crate::config::resolve::ConfigMap;

const ALL: DescribeOptions = DescribeOptions { documentation: true, synonyms: true };

fn map(pairs: &[(&str, &str)]) -> ConfigMap {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn tables_are_sorted_and_their_defaults_valid() {
    let families = std::iter::once(keys::topic::ALL)
        .chain(std::iter::once(keys::group::ALL))
        .chain(keys::BROKER.iter().copied());
    for family in families {
        for pair in family.windows(2) {
            assert!(pair[0].name < pair[1].name, "{} and {}", pair[0].name, pair[1].name);
        }
        for key in family {
            if let Some(default) = key.default {
                assert_eq!(key.validate(default), Ok(()), "{}", key.name);
            }
            for synonym in key.synonyms {
                assert!(broker_key(synonym.key.name).is_some(), "{} of {}", synonym.key.name, key.name);
            }
        }
    }
}

/// A key with several synonyms states its own default, because theirs may be in another unit.
#[test]
fn topic_and_group_defaults_equal_those_of_the_broker() {
    for key in topic_keys().chain(group_keys()) {
        for synonym in key.synonyms {
            let Some(default) = synonym.key.default else { continue };
            let fixed = map(&[(synonym.key.name, default)]);
            let inherited = Layers { fixed: &fixed, ..Layers::default() }.value(key);
            assert_eq!(inherited.as_deref(), key.default, "{}", key.name);
        }
    }
}

#[test]
fn negative_sizes_and_durations_are_read_as_zero() {
    let fixed = map(&[
        ("offset.metadata.max.bytes", "-5"),
        ("replica.fetch.wait.max.ms", "-5"),
        ("quota.window.num", "-5"),
    ]);
    let layers = Layers { fixed: &fixed, ..Layers::default() };
    assert_eq!(layers.get(keys::broker::OFFSET_METADATA_MAX_BYTES), 0);
    assert_eq!(layers.get(keys::broker::QUOTA_WINDOW_NUM), 0);
    assert!(layers.get(keys::broker::REPLICA_FETCH_WAIT_MAX_MS).is_zero());
}

#[test]
fn every_key_of_kafka_is_there_once() {
    assert_eq!(topic_keys().count(), 46, "37 of Kafka, five of Confluent and four of Ottla");
    assert_eq!(group_keys().count(), 29, "27 of Kafka and two of Ottla");
    let names: std::collections::BTreeSet<_> = broker_keys().iter().map(|key| key.name).collect();
    assert_eq!(names.len(), broker_keys().len());
    assert_eq!(names.len(), BROKER_COUNT);
}

/// Kafka's keys, an internal one, one key from before 4.0, three that can only be set at run time, two of its authorizer, two of its validator of tokens
/// and 47 of Ottla's own.
const BROKER_COUNT: usize = 413;

#[test]
fn values_are_refused_with_kafkas_words() {
    let error = |name: &str, value: &str| {
        let key = topic_key(name).or_else(|| broker_key(name)).expect("the key exists");
        key.validate(value).err().map(|error| error.0)
    };
    assert_eq!(
        error("retention.ms", "abc").unwrap(),
        "Invalid value abc for configuration retention.ms: Not a number of type LONG"
    );
    assert_eq!(
        error("retention.ms", "-2").unwrap(),
        "Invalid value -2 for configuration retention.ms: Value must be at least -1"
    );
    assert_eq!(
        error("cleanup.policy", "shred").unwrap(),
        "Invalid value shred for configuration cleanup.policy: String must be one of: compact, delete"
    );
    assert!(error("preallocate", "yes").unwrap().ends_with("Expected value to be either true or false"));
    assert_eq!(error("preallocate", "TRUE"), None);
    assert_eq!(error("cleanup.policy", "compact, delete"), None);
    assert_eq!(error("compression.gzip.level", "-1"), None);
    assert!(error("compression.gzip.level", "0").is_some());
    assert!(error("compression.zstd.level", "23").is_some());
    assert!(error("segment.bytes", "1048575").is_some());
    assert!(error("num.partitions", "99999999999").is_some());
    assert_eq!(error("follower.replication.throttled.replicas", "0:1,5:2"), None);
    assert!(error("follower.replication.throttled.replicas", "0:1,x").is_some());
    assert!(error("ssl.key.password", "x").is_none());
}

#[test]
fn the_strongest_layer_wins_and_units_are_converted() {
    let topic = map(&[("retention.ms", "5")]);
    let cluster = map(&[("log.retention.ms", "7")]);
    let fixed = map(&[("log.retention.hours", "2"), ("log.retention.minutes", "3")]);
    let none = map(&[]);
    let retention = |resource: &ConfigMap, cluster: &ConfigMap, fixed: &ConfigMap| {
        TopicConfig::resolve(&Layers { resource, cluster, fixed, ..Layers::default() }).retention_ms
    };
    assert_eq!(retention(&topic, &cluster, &fixed), Some(5));
    assert_eq!(retention(&none, &cluster, &fixed), Some(7));
    assert_eq!(retention(&none, &none, &fixed), Some(180_000));
    assert_eq!(retention(&none, &none, &none), Some(604_800_000));
    assert_eq!(retention(&map(&[("retention.ms", "-1")]), &none, &none), None);
    assert_eq!(retention(&none, &none, &map(&[("log.retention.hours", "-1")])), None);

    let layers = Layers { resource: &none, cluster: &cluster, fixed: &fixed, ..Layers::default() };
    let entry = layers.entry(topic_key("retention.ms").unwrap(), ALL);
    assert_eq!((entry.value.as_deref(), entry.source), (Some("7"), Source::DynamicDefaultBroker));
    let seen: Vec<_> =
        entry.synonyms.iter().map(|s| format!("{}={}", s.name, s.value.as_deref().unwrap())).collect();
    assert_eq!(
        seen,
        ["log.retention.ms=7", "log.retention.minutes=3", "log.retention.hours=2", "log.retention.hours=168"]
    );
}

/// The expected texts are those of Kafka 4.4.
#[test]
fn values_of_topics_and_groups_are_described_in_normal_form() {
    for (name, written, described) in [
        ("preallocate", "TRUE", "true"),
        ("retention.ms", "+005", "5"),
        ("retention.ms", "-0", "0"),
        ("min.cleanable.dirty.ratio", ".50", "0.5"),
        ("min.cleanable.dirty.ratio", "1", "1.0"),
        ("min.cleanable.dirty.ratio", "0", "0.0"),
        ("min.cleanable.dirty.ratio", "1e-3", "0.001"),
        ("min.cleanable.dirty.ratio", "0.0001", "1.0E-4"),
        ("min.cleanable.dirty.ratio", "0.00012345", "1.2345E-4"),
        ("cleanup.policy", "delete, compact", "delete,compact"),
        ("cleanup.policy", "", ""),
        ("leader.replication.throttled.replicas", "1:1, 00:1,1:1,", "1:1,00:1,1:1,"),
        ("consumer.session.timeout.ms", "+050000", "50000"),
        ("share.auto.offset.reset", "by_duration:pt60m", "by_duration:pt60m"),
    ] {
        let key = topic_key(name).or_else(|| group_key(name)).unwrap();
        let entry = Layers { resource: &map(&[(name, written)]), ..Layers::default() }.entry(key, ALL);
        assert_eq!([&entry.value, &entry.synonyms[0].value].map(Option::as_deref), [Some(described); 2]);
    }
}

#[test]
fn values_of_brokers_stay_as_written_in_synonyms_and_cluster_defaults() {
    for (name, written, described) in [
        ("log.preallocate", "TRUE", "true"),
        ("log.cleaner.io.max.bytes.per.second", "1e8", "1.0E8"),
        ("log.cleaner.io.max.bytes.per.second", "1000000", "1000000.0"),
        ("leader.replication.throttled.rate", "+01000", "+01000"),
    ] {
        let (cluster, names) = (map(&[(name, written)]), [name.to_owned()]);
        let layers = Layers { cluster: &cluster, ..Layers::default() };
        let entry = layers.describe_broker(Some(&names), ALL).remove(0);
        let default = layers.describe_cluster(Some(&names), ALL).remove(0);
        let values = [&entry.value, &entry.synonyms[0].value, &default.value].map(Option::as_deref);
        assert_eq!(values, [described, written, written].map(Some));
    }
}

#[test]
fn a_stored_value_that_is_not_valid_any_more_counts_as_unset() {
    let resource =
        map(&[("segment.bytes", "14"), ("cleanup.policy", "compact,delete"), ("compression.type", "zstd")]);
    let config = TopicConfig::resolve(&Layers { resource: &resource, ..Layers::default() });
    assert_eq!(config.segment_bytes, 1_073_741_824);
    assert_eq!(config.cleanup_policy, CleanupPolicy { delete: true, compact: true });
    assert_eq!(config.compression, CompressionType::Zstd(3));
    assert_eq!(config.durability, Durability::Durable);
}

#[test]
fn topic_values_are_checked_together() {
    assert_eq!(
        TopicConfig::validate(&map(&[("nonsense", "1")])),
        Err(ConfigError("Unknown topic config name: nonsense".to_owned()))
    );
    let crossed = map(&[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "9")]);
    assert!(TopicConfig::validate(&crossed).is_err());
}

#[test]
fn secrets_are_not_shown() {
    let fixed = map(&[("ssl.key.password", "geheim")]);
    let layers = Layers { fixed: &fixed, ..Layers::default() };
    let entry = layers.entry(broker_key("ssl.key.password").unwrap(), ALL);
    assert_eq!(entry.value, None);
    assert!(entry.synonyms.iter().all(|synonym| synonym.value.is_none()));
    assert!(entry.sensitive);
}

#[test]
fn a_broker_tells_what_is_set_for_one_listener() {
    let mechanisms = "listener.name.out.sasl.enabled.mechanisms";
    let users = "listener.name.out.plain.sasl.jaas.config";
    let fixed = map(&[(mechanisms, "PLAIN"), (users, "geheim"), ("listener.name.out.nonsense", "geheim")]);
    let layers = Layers { fixed: &fixed, ..Layers::default() };
    let all = layers.describe_broker(None, ALL);
    let told: Vec<_> = all.iter().filter(|entry| entry.name.starts_with("listener.name.")).collect();
    let shown: Vec<_> = told.iter().map(|entry| (entry.name.as_str(), entry.value.as_deref())).collect();
    assert_eq!(shown, [(users, None), (mechanisms, Some("PLAIN"))]);
    assert!(told.iter().all(|entry| !entry.read_only && entry.source == Source::StaticBroker));
    assert!(!format!("{all:?}").contains("geheim"));
    assert_eq!(layers.describe_broker(Some(&[mechanisms.to_owned()]), ALL), [told[1].clone()]);
    let broker = map(&[(mechanisms, "SCRAM-SHA-512")]);
    let changed = Layers { broker: &broker, ..layers }.describe_broker(Some(&[mechanisms.to_owned()]), ALL);
    assert_eq!(
        (changed[0].value.as_deref(), changed[0].source),
        (Some("SCRAM-SHA-512"), Source::DynamicBroker)
    );
    let set: Vec<_> = changed[0].synonyms.iter().filter_map(|synonym| synonym.value.as_deref()).collect();
    assert_eq!(set, ["SCRAM-SHA-512", "PLAIN", "GSSAPI"]);
    for entry in layers.describe_broker(None, DescribeOptions::default()) {
        assert!(entry.synonyms.is_empty() && entry.documentation.is_none(), "{entry:?}");
        let whole = all.iter().find(|whole| whole.name == entry.name).unwrap();
        assert_eq!((&entry.value, entry.source), (&whole.value, whole.source));
    }
}

/// This is as in Kafka: Cruise Control waits until a throttle that it has removed is no longer listed.
#[test]
fn a_throttle_of_a_broker_is_told_while_it_is_set() {
    let rate = "leader.replication.throttled.rate";
    let is_told = |broker: &ConfigMap, names: Option<&[String]>| {
        let entries = Layers { broker, ..Layers::default() }.describe_broker(names, ALL);
        entries.iter().any(|entry| entry.name == rate)
    };
    let (set, named) = (map(&[(rate, "1000")]), [rate.to_owned()]);
    for names in [None, Some(&named[..])] {
        assert_eq!([&set, &map(&[])].map(|broker| is_told(broker, names)), [true, false]);
    }
}

#[test]
fn what_kafka_can_change_is_not_read_only() {
    let read_only = |name| broker_key(name).unwrap().is_read_only();
    assert!(read_only("num.partitions"), "Kafka's scope");
    assert!(!read_only("metric.reporters"), "although it has no effect");
    assert!(!read_only("log.retention.ms"));
    assert!(!read_only("leader.replication.throttled.rate"));
    assert!(read_only("ssl.keystore.location"), "for single listeners alone");
    assert!(!read_only("max.connections"));
}

#[test]
fn describe_configs_hides_the_password_in_a_url() {
    use ottla_protocol::generated::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

    let url = "https://ann:geheim@idp/keys";
    let fixed = map(&[
        ("sasl.oauthbearer.token.endpoint.url", url),
        ("listener.name.out.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", url),
    ]);
    let (node, image) = (ottla_protocol::ids::BrokerId(1), crate::image::MetadataImage::default());
    let describer = describe::Describer { node, image: &image, fixed: &fixed, loggers: ConfigMap::new };
    let asked = DescribeConfigsResource { resource_type: 4, resource_name: "1".into(), ..Default::default() };
    let request = DescribeConfigsRequest { include_synonyms: true, ..Default::default() };
    let response = format!("{:?}", describer.describe(&asked, &request));
    assert!(!response.contains("geheim"));
    assert_eq!(response.matches("https://[hidden]@idp/keys").count(), 4, "two values and two synonyms");
}

/// A new key for a class has to be judged, too.
#[test]
fn classes_without_effect_are_missing_protections_unless_they_protect_nothing() {
    let is_found = |key: &KeyDef, value| protections::missing(key.name, value).is_some();
    for key in broker_keys() {
        assert!(!is_found(key, key.default.unwrap_or_default()), "{}", key.name);
        assert!(!(key.is_honoured() && is_found(key, "our.Class")), "{}", key.name);
    }
    let classes = broker_keys().into_iter().filter(|key| key.kind == Type::Class && !key.is_honoured());
    let others: Vec<_> = classes.filter(|key| !is_found(key, "our.Class")).map(|key| key.name).collect();
    let expected = [
        "group.streams.topology.description.plugin.class",
        "sasl.client.callback.handler.class",
        "sasl.login.callback.handler.class",
        "sasl.login.class",
        "sasl.oauthbearer.jwt.retriever.class",
    ];
    assert_eq!(others, expected);
}

#[test]
fn the_page_lists_every_key() {
    let page = docs::render();
    let all = topic_keys().chain(group_keys()).chain(broker_keys());
    for key in all {
        let (Status::Honoured(text) | Status::NotUsed(text)) = key.status;
        let name = format!("`{}`", key.name);
        assert!(page.lines().any(|row| row.contains(&name) && row.contains(text)), "{name}");
    }
    assert!(page.contains("| `log.dir` | list | `./ottla-data` (Kafka: `/tmp/kafka-logs`) | start |"));
}

#[test]
fn what_is_said_of_a_key_ends_as_a_sentence() {
    for key in topic_keys().chain(group_keys()).chain(broker_keys()) {
        let said = docs::sentence(key);
        assert!(said.ends_with('.') && !said.ends_with(".."), "{}: {said}", key.name);
    }
}

/// If a topic key is honoured, so are the broker keys that provide its default: at the start, and at run time where they can be changed
/// then.
#[test]
fn the_brokers_value_is_the_topics_default() {
    let candidates = ["1", "2", "14", "1048576", "compact", "gzip", "LogAppendTime", "replicated", "true"];
    let mut shown = 0;
    for key in topic_keys().filter(|key| key.is_honoured()) {
        // A level only counts if the topic uses its codec.
        let codec = key.name.strip_prefix("compression.").and_then(|rest| rest.strip_suffix(".level"));
        let resource = codec.map_or_else(ConfigMap::new, |codec| map(&[("compression.type", codec)]));
        let before = TopicConfig::resolve(&Layers { resource: &resource, ..Layers::default() });
        for synonym in key.synonyms {
            let broker = synonym.key;
            let valid = candidates.iter().filter(|value| broker.validate(value).is_ok());
            let changes = |layers: &dyn Fn(&ConfigMap) -> TopicConfig| {
                valid.clone().any(|value| layers(&map(&[(synonym.key.name, value)])) != before)
            };
            let at_start = |fixed: &ConfigMap| {
                TopicConfig::resolve(&Layers { resource: &resource, fixed, ..Layers::default() })
            };
            assert!(changes(&at_start), "{} does not change {}", synonym.key.name, key.name);
            let at_run_time = |cluster: &ConfigMap| {
                TopicConfig::resolve(&Layers { resource: &resource, cluster, ..Layers::default() })
            };
            assert!(broker.is_read_only() || changes(&at_run_time), "{} at run time", synonym.key.name);
            shown += 1;
        }
    }
    assert!(shown > 20, "{shown}");
}

#[test]
fn decoding_validates_values_and_a_context_has_several_spellings() {
    let resolve = |set: &[(&str, &str)]| {
        TopicConfig::resolve(&Layers { resource: &map(set), ..Layers::default() }).schema_validation
    };
    let strategy =
        ("confluent.key.subject.name.strategy", "io.confluent.kafka.serializers.subject.RecordNameStrategy");
    let (keys, records) =
        (("confluent.key.schema.validation", "TRUE"), ("ottla.schema.validation", "records"));
    let parts = |set: &[(&str, &str)]| resolve(set).map(|it| (it.key, it.value, it.decodes));
    assert_eq!(parts(&[strategy]), None);
    assert_eq!(parts(&[strategy, keys]), Some((Some(NameStrategy::Record), None, false)));
    assert_eq!(parts(&[strategy, records]), Some((None, Some(NameStrategy::Topic), true)));
    let refused = TopicConfig::validate(&map(&[records, ("errors.deadletterqueue.group.enable", "true")]));
    assert!(refused.unwrap_err().0.contains("cannot validate schemas"));
    for (name, prefix) in [("default", ""), (".", ""), ("eu", ":.eu:"), (".eu", ":.eu:"), (":.eu:", ":.eu:")]
    {
        let resolved = resolve(&[keys, ("confluent.schema.validation.context.name", name)]);
        assert_eq!(resolved.unwrap().context_prefix, prefix);
    }
}
