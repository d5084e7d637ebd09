//! Switching tiering on and off, and what leaders commit.

use ottla_cluster::config::TopicConfig;
use ottla_cluster::config::keys::topic::{OTTLA_DELETION_PROTECTION, REMOTE_STORAGE_ENABLE};
use ottla_cluster::features::REMOTE_STORAGE_FEATURE;
use ottla_cluster::image::{PartitionTier, Uploaded, retired_tier_record};
use ottla_cluster::limits::{RETIRED_TIERS_MAX, TIER_CHANGES_PER_REQUEST_MAX};
use ottla_cluster::tiering::{TierChange, TierRequest, TierSettings, alter_tiers_request};
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::*;

const ON: &str = "remote.storage.enable=true";
const OFF: &str = "remote.storage.enable=false remote.log.delete.on.disable=true";

fn pairs(values: &str) -> impl Iterator<Item = (&str, &str)> {
    values.split_whitespace().map(|pair| pair.split_once('=').unwrap())
}

impl Script {
    /// Brokers 1 and 2, each with a bucket.
    fn with_buckets() -> Self {
        let mut script = Self::new(&[]);
        for id in [1, 2] {
            let mut request = registration(id, -1);
            request.features.push(Feature { name: REMOTE_STORAGE_FEATURE.into(), ..Feature::default() });
            script.register_as(&request);
        }
        script.text.clear();
        script
    }

    /// And the tiered topic `a`.
    fn with_tiered_topic() -> Self {
        let mut script = Self::with_buckets();
        script.create_with("a", ON);
        script.check("a NONE");
        script
    }

    /// Two partitions that broker 1 leads.
    fn create_with(&mut self, name: &str, values: &str) {
        let topic = assigned(name, &[(0, &[1, 2]), (1, &[1, 2])]);
        self.create(
            vec![pairs(values).fold(topic, |topic, (key, value)| with(topic, key, Some(value)))],
            false,
        );
    }

    fn set_values(&mut self, topic: &str, values: &str) {
        self.alter(2, topic, &Vec::from_iter(pairs(values).map(|(key, value)| (key, 0, Some(value)))));
    }

    fn tier(&self, partition: i32) -> Option<PartitionTier> {
        self.image.topic_by_name("a").unwrap().tier(partition)
    }

    /// As the leader of `a`-0 would ask.
    fn asking(&self, change: TierChange) -> TierRequest {
        let topic = self.image.topic_by_name("a").unwrap();
        let (generation, leader_epoch) = (topic.tier_generation().unwrap(), topic.partitions[0].leader_epoch);
        TierRequest { topic_id: topic.id, partition: 0, generation, leader_epoch, change }
    }

    /// The names of the codes.
    fn tiers(&mut self, broker: i32, changes: &[TierRequest], emptied: &[(Uuid, i32)]) -> String {
        let epoch = self.image.broker(BrokerId(broker)).map_or(-1, |broker| broker.epoch);
        let request = alter_tiers_request(BrokerId(broker), epoch, changes, emptied);
        let response = self.decide(|controller, _| controller.alter_tiers(&request));
        let whole = Some(response.error_code).filter(|code| *code != 0);
        let codes = whole.into_iter().chain(response.results.iter().map(|result| result.error_code));
        Vec::from_iter(codes.map(|code| ErrorCode::from_code(code).unwrap().name())).join(" ")
    }

    fn change_tier(&mut self, change: TierChange) -> String {
        self.tiers(1, &[self.asking(change)], &[])
    }

    fn retired(&self) -> Vec<(Uuid, i32)> {
        self.image.retired_tiers().collect()
    }
}

/// No two fields are equal, so that none can be taken for another on its way.
fn manifest(revision: i64, start: i64, end: i64) -> Uploaded {
    Uploaded {
        revision,
        epoch: LeaderEpoch(31),
        nonce: -revision,
        start: Offset(start),
        end: Offset(end),
        end_epoch: LeaderEpoch(32),
        bytes: 33,
        max_timestamp: 37,
        oldest_end: Offset(34),
        oldest_ms: 35,
        oldest_bytes: 36,
        has_garbage: true,
    }
}

fn commit(previous: Option<i64>, uploaded: Uploaded) -> TierChange {
    TierChange::Commit { previous: previous.map(|revision| (revision, -revision)), uploaded }
}

#[test]
fn each_manifest_builds_on_the_committed_one() {
    let mut s = Script::with_tiered_topic();
    assert_eq!(s.change_tier(commit(Some(1), manifest(2, 5, 100))), "INVALID_UPDATE_VERSION");
    assert_eq!(s.change_tier(commit(None, manifest(1, 5, 100))), "NONE");
    let first = PartitionTier { generation: 1, log_start: Offset(5), uploaded: Some(manifest(1, 5, 100)) };
    assert_eq!(s.tier(0), Some(first));
    assert_eq!((s.tier(1), s.tier(2)), (Some(PartitionTier { generation: 1, ..Default::default() }), None));
    let rival = Uploaded { nonce: 7, ..manifest(1, 5, 200) };
    for (change, answer) in [
        (commit(None, manifest(1, 5, 100)), "NONE"),
        (commit(None, rival), "INVALID_UPDATE_VERSION"),
        (
            TierChange::Commit { previous: Some((1, 7)), uploaded: manifest(2, 5, 200) },
            "INVALID_UPDATE_VERSION",
        ),
        (commit(Some(1), manifest(2, 5, 99)), "INVALID_REQUEST"),
        (commit(Some(1), manifest(0, 5, 200)), "INVALID_REQUEST"),
        (commit(Some(1), Uploaded { bytes: u64::MAX, ..manifest(2, 5, 200) }), "INVALID_REQUEST"),
        (TierChange::RaiseStart(Offset(4)), "NONE"),
        (TierChange::Swept { revision: 2 }, "NONE"),
    ] {
        let index = s.image.index();
        assert_eq!((s.change_tier(change).as_str(), s.image.index()), (answer, index), "{change:?}");
    }
    // A start that was raised during an upload stays, and a repeated commit does not undo a sweep.
    let next = commit(Some(1), manifest(4, 5, 200));
    let changes = [TierChange::RaiseStart(Offset(50)), next, TierChange::Swept { revision: 4 }, next];
    assert_eq!(s.tiers(1, &changes.map(|change| s.asking(change)), &[]), "NONE NONE NONE NONE");
    let uploaded = Some(Uploaded { has_garbage: false, ..manifest(4, 5, 200) });
    assert_eq!(s.tier(0), Some(PartitionTier { generation: 1, log_start: Offset(50), uploaded }));
}

#[test]
fn only_the_present_leader_changes_the_present_tier() {
    for change in [TierChange::RaiseStart(Offset(5)), commit(None, manifest(1, 0, 9))] {
        let mut s = Script::with_tiered_topic();
        let deposed = s.asking(change);
        s.commit(vec![
            PartitionChangeRecord {
                topic_id: deposed.topic_id,
                leader: 2,
                partition_id: 0,
                ..Default::default()
            }
            .into(),
        ]);
        let (asked, index) = (s.asking(change), s.image.index());
        assert_eq!(s.tiers(1, &[deposed, asked], &[]), "FENCED_LEADER_EPOCH INVALID_REQUEST");
        assert_eq!(s.tiers(3, &[asked], &[]), "BROKER_ID_NOT_REGISTERED");
        assert_eq!(s.tiers(2, &vec![asked; TIER_CHANGES_PER_REQUEST_MAX + 1], &[]), "INVALID_REQUEST");
        let wrong = [
            TierRequest { leader_epoch: LeaderEpoch(9), ..asked },
            TierRequest { generation: 2, ..asked },
            TierRequest { partition: 2, ..asked },
            TierRequest { topic_id: Uuid([9; 16]), ..asked },
        ];
        let refusals = "NOT_CONTROLLER INVALID_UPDATE_VERSION UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID";
        assert_eq!((s.tiers(2, &wrong, &[]).as_str(), s.image.index()), (refusals, index));
        assert_eq!((s.tiers(2, &[asked], &[]).as_str(), s.image.index()), ("NONE", index + 1));
    }
}

#[test]
fn a_tier_that_is_switched_off_or_deleted_is_remembered_until_it_is_empty() {
    let mut s = Script::with_tiered_topic();
    let late = s.asking(commit(None, manifest(1, 5, 100)));
    let id = late.topic_id;
    assert_eq!(s.tiers(1, &[late], &[(id, 1)]), "NONE");
    s.set_values("a", OFF);
    assert_eq!((s.tier(0), s.retired(), s.image.tiered_topics().count()), (None, vec![(id, 1)], 0));
    assert_eq!(s.tiers(1, &[late], &[]), "INVALID_UPDATE_VERSION");
    s.set_values("a", ON);
    s.grow("a", 3, None);
    let blank = Some(PartitionTier { generation: 2, ..Default::default() });
    assert_eq!((s.tier(0), s.tier(2), s.image.tiered_topics().count()), (blank, blank, 1));
    assert_eq!(s.tiers(1, &[late], &[]), "INVALID_UPDATE_VERSION");
    s.delete(&["a"]);
    assert_eq!((s.retired(), s.image.tiered_topics().count()), (vec![(id, 1), (id, 2)], 0));
    s.tiers(2, &[], &[(id, 2), (id, 2), (id, 3)]);
    assert_eq!(s.retired(), [(id, 1)]);
}

#[test]
fn snapshots_and_deltas_have_every_change_of_a_tier() {
    let mut s = Script::with_tiered_topic();
    let id = s.image.topic_by_name("a").unwrap().id;
    let mut step = |expected: &[i32], change: &dyn Fn(&mut Script)| {
        let before = s.image.clone();
        change(&mut s);
        let changed = MetadataDelta::between(&before, &s.image).partitions_changed;
        assert_eq!(changed, expected.iter().map(|partition| (id, *partition)).collect());
        let mut again = MetadataImage::default();
        for record in s.image.to_records() {
            let record = MetadataRecord::decode(record.encode().unwrap()).unwrap();
            again.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        again.set_index(s.image.index());
        assert_eq!(again, s.image);
    };
    step(&[0], &|s| drop(s.change_tier(commit(None, manifest(1, 5, 100)))));
    step(&[0], &|s| drop(s.change_tier(TierChange::RaiseStart(Offset(6)))));
    step(&[0, 1], &|s| s.set_values("a", OFF));
    step(&[0, 1], &|s| s.set_values("a", ON));
    step(&[0, 1], &|s| [OFF, ON].into_iter().for_each(|values| s.set_values("a", values)));
    step(&[], &|s| s.delete(&["a"]));
}

#[test]
fn a_tiered_topic_is_refused_what_kafka_refuses() {
    let mut s = Script::with_tiered_topic();
    for (index, (values, refusal)) in [
        ("cleanup.policy=compact,delete", "only supports topics with cleanup.policy=delete"),
        ("retention.ms=5 local.retention.ms=6", "more than retention.ms property value: 5"),
        ("local.retention.ms=-1", "more than retention.ms property value: 604800000"),
        ("retention.bytes=5 local.retention.bytes=6", "more than retention.bytes property value: 5"),
        ("retention.ms=5 remote.copy.lag.ms=6", "exceed local.retention.ms (effective value: 5)"),
        (
            "local.retention.bytes=5 remote.copy.lag.bytes=6",
            "exceed local.retention.bytes (effective value: 5)",
        ),
        ("remote.log.copy.disable=true local.retention.ms=5", "local.retention.ms (5) must be -2 or equal"),
        (
            "remote.log.copy.disable=true local.retention.bytes=5",
            "local.retention.bytes (5) must be -2 or equal",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        // Earlier releases have stored such values, which mean nothing until tiering is switched on.
        let plain = format!("plain{index}");
        s.create_with(&plain, values);
        s.check(&format!("{plain} NONE"));
        s.set_values(&plain, ON);
        s.create_with("b", &format!("{ON} {values}"));
        s.set_values("a", values);
        let text = std::mem::take(&mut s.text);
        let refusals = text.lines().filter(|line| line.contains("INVALID_CONFIG") && line.contains(refusal));
        assert_eq!(refusals.count(), 3, "{text}");
    }
    s.set_values(
        "a",
        "retention.ms=5 local.retention.ms=5 remote.copy.lag.ms=5 remote.log.copy.disable=true",
    );
    s.create_with(
        "b",
        &format!("{ON} cleanup.policy= retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9"),
    );
    s.check("2 'a' NONE\nb NONE");
}

#[track_caller]
fn check_refused(script: &mut Script, refusal: &str) {
    let text = std::mem::take(&mut script.text);
    assert!(!text.is_empty() && text.lines().all(|line| line.contains(refusal)), "{text}");
}

#[test]
fn records_in_the_bucket_are_not_deleted_by_accident() {
    let mut s = Script::with_tiered_topic();
    s.set_values("a", "remote.storage.enable=false");
    s.alter(2, "a", &[(REMOTE_STORAGE_ENABLE.name, 1, None)]);
    s.replace("a", &[("segment.ms", "5")]);
    check_refused(&mut s, "INVALID_CONFIG: It is invalid to disable remote storage without deleting");
    s.validate_only = true;
    s.set_values("a", OFF);
    s.validate_only = false;
    s.set_values("a", &format!("{OTTLA_DELETION_PROTECTION}=true"));
    s.check("2 'a' NONE\n2 'a' NONE");
    s.set_values("a", OFF);
    check_refused(&mut s, "POLICY_VIOLATION: The topic a is protected");
    assert!(s.tier(0).is_some() && s.retired().is_empty());
}

#[test]
fn tiering_is_switched_on_only_where_every_broker_can_do_it() {
    let mut s = Script::with_tiered_topic();
    s.create_with(OFFSETS_TOPIC, ON);
    check_refused(&mut s, "INVALID_CONFIG: The internal topic __consumer_offsets cannot");
    s.register(3, -1);
    s.create_with("b", "");
    s.set_values("a", "local.retention.ms=5");
    s.check("broker 3 NONE\nb NONE\n2 'a' NONE");
    s.set_values("b", ON);
    s.create_with("c", ON);
    check_refused(&mut s, "INVALID_CONFIG: Tiered Storage functionality is disabled in the broker 3");
}

#[test]
fn retired_tiers_that_nobody_empties_are_limited() {
    let s = Script::with_tiered_topic();
    let mut controller = Controller::new(s.image.clone(), &s.settings);
    let retired = (0..).map(|generation| retired_tier_record(Uuid([9; 16]), generation, false));
    let retired = Vec::from_iter(retired.take(RETIRED_TIERS_MAX));
    let set = ConfigMap::from([(REMOTE_STORAGE_ENABLE.name.to_owned(), "true".to_owned())]);
    controller.apply_records(&retired[1..]);
    assert_eq!(controller.check_new_tier("b", &set), Ok(true));
    controller.apply_records(&retired[..1]);
    assert_eq!(controller.check_new_tier("b", &set).unwrap_err().0, ErrorCode::PolicyViolation);
}

#[test]
fn limits_that_refer_to_others_are_resolved_and_no_default_compacts_a_tiered_topic() {
    let resolve = |topic: &str, brokers: &str| {
        let map = |values| pairs(values).map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        TopicConfig::resolve(&Layers { resource: &map(topic), cluster: &map(brokers), ..Layers::default() })
    };
    let config =
        resolve("retention.ms=9 retention.bytes=8 remote.copy.lag.ms=-1", "log.local.retention.bytes=7");
    assert_eq!((config.local_retention_ms, config.local_retention_bytes), (Some(9), Some(7)));
    let tier = TierSettings {
        retention_ms: 9,
        retention_bytes: 8,
        copy_lag_ms: 9,
        copy_lag_bytes: 7,
        file_delete_delay_ms: 60_000,
        is_copy_disabled: false,
    };
    assert_eq!(config.tier, tier);
    let config = resolve(ON, "log.cleanup.policy=compact");
    assert!(
        !config.cleanup_policy.compact && resolve("", "log.cleanup.policy=compact").cleanup_policy.compact
    );
    let endless =
        TierSettings { retention_ms: -1, retention_bytes: -1, copy_lag_ms: 0, copy_lag_bytes: -1, ..tier };
    assert_eq!((config.tier, config.local_retention_bytes), (endless, None));
}
