//! What a copy carries from a source to a sink.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
pub(crate) use ottla_admin::times::now_ms;
use ottla_client_sdk::{Acl, Quota};
use ottla_protocol::records::BatchHeader;
use serde::{Deserialize, Serialize};

use crate::decisions::Origins;
use crate::report::{Missing, Note};

pub(crate) const TIERING: &str = "remote.storage.enable";

/// Everything of a source but records and positions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    /// The cluster that the records were written to.
    pub cluster_id: String,
    /// Ordered by name.
    pub topics: Vec<Topic>,
    pub acls: Vec<Acl>,
    pub quotas: Vec<Quota>,
    pub standing: SourceFacts,
    /// What could not be read.
    pub notes: Vec<Note>,
    /// As in the summary.
    pub missing: Vec<Missing>,
    pub has_damage: bool,
    /// Partitions, by topic and index, that only seem empty since they are offline.
    pub offline: Vec<(String, i32)>,
    /// Only for a restore: the time of each topic's oldest batch.
    pub oldest_ms: BTreeMap<String, i64>,
    /// Selected topics that the user may not describe.
    pub hidden: Vec<String>,
    /// The selected groups that had committed offsets when those were last read.
    pub groups: BTreeSet<String>,
}

/// What a target is compared with, and what a standby remembers of its source.
/// What was not read is `None`, and not taken for empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceFacts {
    /// The fingerprints of all its ACLs.
    pub acls: Option<BTreeSet<u64>>,
    /// Whether it has an authorizer, but its ACLs could not be read.
    pub hides_acls: bool,
    /// The ACLs that are not copied, as in a restore of selected topics.
    pub omitted_acls: Vec<Acl>,
    /// The former name of each topic that a restore renames, by its new name.
    pub old_names: BTreeMap<String, String>,
    /// Its SCRAM users.
    pub users: Option<Vec<String>>,
    /// Whether the catalog's quotas were read.
    pub has_quotas: bool,
    /// `None` if ACLs are excluded.
    pub security: Option<Security>,
    /// Only a running cluster has these.
    pub origins: Option<Origins>,
    /// The keys and values that are set on each selected group.
    pub group_settings: BTreeMap<String, Vec<(String, String)>>,
}

impl SourceFacts {
    /// The name under which the source's ACLs know a topic of the catalog.
    pub(crate) fn old_name<'a>(&'a self, topic: &'a str) -> &'a str {
        self.old_names.get(topic).map_or(topic, String::as_str)
    }
}

/// How a cluster authorizes its clients. Backups store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Security {
    pub has_authorizer: bool,
    /// `None` if they could not be read.
    pub settings: Option<AccessSettings>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccessSettings {
    /// Whether any broker has `allow.everyone.if.no.acl.found`.
    pub allows_everyone: bool,
    /// The distinct groups claims of the brokers. An empty string stands for a broker without one. The set is
    /// empty for Kafka, which does not have the setting.
    pub groups_claims: BTreeSet<String>,
    pub super_users: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub name: String,
    /// `CLUSTER_ID/TOPIC_ID` where the records were read: tells the topic from an earlier one of its name. Brokers that have no topic
    /// ids give `CLUSTER_ID/NAME`.
    pub origin: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// Whether it has fewer replicas than its cluster gives to new topics. Only then may a copy have fewer
    /// than the target's default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_below_default: bool,
    /// All settings that are in effect.
    pub settings: BTreeMap<String, Setting>,
}

impl Topic {
    pub(crate) fn is_compacted(&self) -> bool {
        let policy = self.settings.get("cleanup.policy");
        policy.is_some_and(|policy| policy.value.split(',').any(|word| word.trim() == "compact"))
    }

    /// `None` if records are not deleted by their age.
    pub(crate) fn retention_ms(&self) -> Option<i64> {
        let deletes = self.settings.get("cleanup.policy").is_none_or(|it| it.value.contains("delete"));
        self.settings.get("retention.ms")?.value.trim().parse().ok().filter(|ms| deletes && *ms >= 0)
    }

    /// Whether `retention.ms` allows the deletion of a record with this timestamp.
    pub(crate) fn has_expired(&self, timestamp_ms: i64) -> bool {
        self.retention_ms().is_some_and(|ms| timestamp_ms < now_ms() - ms)
    }

    pub(crate) fn is_tiered(&self) -> bool {
        self.settings.get(TIERING).is_some_and(|setting| setting.value.trim().eq_ignore_ascii_case("true"))
    }

    /// Only its name and its number of partitions.
    pub(crate) fn outline(&self) -> Topic {
        Topic { name: self.name.clone(), partitions: self.partitions, ..Topic::default() }
    }

    pub(crate) fn each_partition(&self) -> impl Iterator<Item = Partition<'_>> {
        (0..self.partitions).map(|index| Partition { topic: self, index })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Setting {
    pub value: String,
    /// Whether it is set on the topic. Otherwise the broker supplies it.
    pub is_own: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Partition<'a> {
    pub topic: &'a Topic,
    pub index: i32,
}

impl Partition<'_> {
    /// Its value among those of all partitions of its topic.
    pub(crate) fn of<T>(self, values: &ByPartition<T>) -> &T {
        &values[&self.topic.name][self.index as usize]
    }

    pub(crate) fn of_mut<T>(self, values: &mut ByPartition<T>) -> &mut T {
        &mut values.get_mut(&self.topic.name).expect("each topic has values")[self.index as usize]
    }
}

impl std::fmt::Display for Partition<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic.name, self.index)
    }
}

/// A value for each partition, by the name of its topic and its index.
pub(crate) type ByPartition<T> = BTreeMap<String, Vec<T>>;

pub(crate) fn by_partition<T>(topics: &[Topic], value: impl Fn(Partition<'_>) -> T) -> ByPartition<T> {
    topics.iter().map(|topic| (topic.name.clone(), topic.each_partition().map(&value).collect())).collect()
}

/// A round of a mirror that is complete: the sink has all records and positions that the source had at its time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MirrorRound {
    pub time_ms: i64,
    /// A transaction with a marker below these ends is whole in the sink.
    pub ends: ByPartition<i64>,
    /// As they were before the round began.
    pub source_rounds: SourceRounds,
}

/// For each topic that is itself a copy on the source: the time of its last complete round there, if any.
pub(crate) type SourceRounds = BTreeMap<String, Option<i64>>;

impl MirrorRound {
    /// The time until which a topic has all records of the primary. `None` if the source's copy is incomplete.
    pub(crate) fn complete_ms(&self, topic: &str) -> Option<i64> {
        self.source_rounds.get(topic).map_or(Some(self.time_ms), |it| it.map(|ms| ms.min(self.time_ms)))
    }
}

/// A time in which one process has led a partition, so that its log cannot have lost records. The epoch alone does not tell: a cluster that is
/// restored from old disks uses its epochs again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tenure {
    pub leader_epoch: i32,
    /// The number of a connection to the leader that has stayed open.
    pub connection: u64,
}

/// Where a log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
}

/// Whole batches with valid checksums. They are all that the log has from the offset that was asked for up to `next`. The first one may
/// begin before that offset.
#[derive(Clone, Debug, Default)]
pub(crate) struct Run {
    /// Empty if the log has nothing there.
    pub batches: Bytes,
    /// Where to read on.
    pub next: i64,
    /// The start of the log. If it has passed the offset that was asked for, the run begins there.
    pub log_start: i64,
}

/// Where a copy of one partition ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cut {
    pub start: i64,
    /// All batches below belong to the copy.
    pub end: i64,
    /// From `end` on, only the transactions that cross the cut do: of each producer, the transactional batches up to its marker at this
    /// offset.
    pub tail: BTreeMap<i64, i64>,
}

impl Cut {
    /// The offset after the last batch of the copy.
    pub(crate) fn tail_end(&self) -> i64 {
        self.tail.values().map(|marker| marker + 1).fold(self.end, i64::max)
    }

    /// Those of a source that ends with this cut.
    pub(crate) fn bounds(&self) -> Bounds {
        Bounds { start: self.start, stable: self.tail_end(), end: self.tail_end() }
    }

    /// Whether the batch belongs to the copy.
    pub(crate) fn has(&self, header: &BatchHeader) -> bool {
        let offset = header.base_offset.0;
        let marker = self.tail.get(&header.producer_id.0);
        offset < self.end
            || header.attributes.is_transactional() && marker.is_some_and(|marker| offset <= *marker)
    }
}

/// Where a group goes on reading a partition. It has no leader epoch, since the target stamps its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub group: String,
    /// Whether it is the start offset of a share group.
    pub is_share: bool,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}
