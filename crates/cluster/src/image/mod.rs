//! The cluster's metadata after some log entry: brokers, topics, partitions, configuration. Immutable once published; a clone costs a few
//! reference counts, and applying a record copies little more than it changes.

mod access;
mod apply;
mod condition;
mod copy;
mod copy_status;
mod delta;
mod record;
mod replication;
mod snapshot;
mod tier;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::generated::records::BucketOwnerRecord;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::acl::Acls;
use crate::config::{ConfigMap, Layers};
use crate::limits::DEGRADED_ISR_MIN;
use crate::ownership::Owned;
use crate::quotas::ClientQuotas;

pub use access::Users;
pub use access::{HAD_USERS, acl_record, credential_record};
pub use apply::ApplyError;
pub use condition::{ALL_LOG_DIRS, BrokerCondition, Degradation, DegradationCause, LatencyKind, Slowness};
pub use copy::shared_note_record;
pub use copy::{CopyRound, CopyStage, TopicCopy};
pub use copy_status::CopyStatus;
pub use delta::MetadataDelta;
pub use record::{MetadataRecord, RecordError};
pub use replication::{DEFAULT_REPLICAS, MinInsync};
pub use tier::{PartitionTier, Uploaded};
pub use tier::{retired_tier_record, topic_tier_record};
pub use usage::{TopicUsage, Usage, copy_bytes, settings_bytes};

/// Directory of a replica that was lost with an unknown directory (KIP-858), or whose log is damaged.
pub const LOST_DIRECTORY: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
/// Directory of a replica whose disk is full: it may neither be in sync nor lead. One of the ids that no directory has (KIP-858).
pub const FULL_DIRECTORY: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 99]);
/// Reported instead of [`LOST_DIRECTORY`] by a leader that cannot open its log at all. It is never stored as a replica's directory.
pub const OFFLINE_LOG_DIRECTORY: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 98]);

/// Everything the metadata log says up to [`MetadataImage::index`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataImage {
    /// Index of the last applied log entry; -1 before the first.
    index: LogIndex,
    features: Arc<BTreeMap<String, i16>>,
    brokers: Arc<BTreeMap<BrokerId, Arc<BrokerImage>>>,
    topics: RedBlackTreeMapSync<Uuid, Arc<TopicImage>>,
    names: RedBlackTreeMapSync<Arc<str>, Uuid>,
    /// Topics with a dot or underscore in their names, keyed by the name with its dots replaced by underscores.
    spellings: RedBlackTreeMapSync<String, Arc<str>>,
    configs: RedBlackTreeMapSync<Resource, ConfigMap>,
    next_producer_id: i64,
    first_leader_epoch: LeaderEpoch,
    acls: Arc<Acls>,
    users: Arc<Users>,
    client_quotas: Arc<ClientQuotas>,
    usage: Arc<Usage>,
    tiered: RedBlackTreeSetSync<Uuid>,
    retired_tiers: RedBlackTreeSetSync<(Uuid, i32)>,
    bucket_owner: Arc<BucketOwnerRecord>,
    shared_notes: Arc<BTreeMap<String, Bytes>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LogIndex(i64);

impl Default for LogIndex {
    fn default() -> Self {
        Self(-1)
    }
}

/// What a configuration value is set on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A topic, by name.
    Topic(String),
    /// One broker.
    Broker(BrokerId),
    /// All brokers.
    Brokers,
    /// A group, by id.
    Group(String),
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    /// Its id.
    pub id: BrokerId,
    /// Index of the log entry that registered it; each registration of the broker has another one.
    pub epoch: i64,
    /// Chosen at random by each process of the broker.
    pub incarnation_id: Uuid,
    /// The addresses that it advertises.
    pub endpoints: Vec<Endpoint>,
    /// Features with the lowest and highest level that it supports.
    pub features: BTreeMap<String, (i16, i16)>,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it is fenced, and may lead no partition.
    pub fenced: bool,
    /// Whether it is about to stop.
    pub in_controlled_shutdown: bool,
    /// Whether it is cordoned or degraded.
    pub condition: BrokerCondition,
    /// Ids of its log directories.
    pub log_dirs: Vec<Uuid>,
    /// For each log directory, the last broker epoch that it had stored while the broker was unfenced. Includes directories that are
    /// offline at present.
    pub directory_epochs: BTreeMap<Uuid, i64>,
    /// The topics that have changed from `ottla.durability=replicated` to `durable` since it has registered. The controller does not learn
    /// when their earlier records are synced, so an unclean stop may still lose some.
    pub formerly_replicated_topics: BTreeSet<Uuid>,
}

/// An address of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener.
    pub name: String,
    /// Host that clients connect to.
    pub host: String,
    /// Port that clients connect to.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// A topic with its partitions, in order of their numbers from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Its name.
    pub name: Arc<str>,
    /// Its id, never used again after deletion.
    pub id: Uuid,
    /// Whose share of all partitions the topic counts towards: the user who created it, or the client's address without a login. `None`
    /// for topics that brokers create for themselves.
    pub owner: Option<Arc<str>>,
    /// For `__consumer_offsets`: whether groups live in the partitions where Kafka puts them. False if the topic was created below
    /// feature level 3.
    pub hashed_as_kafka: bool,
    /// True if the topic was created with the default replication factor on fewer than [`DEFAULT_REPLICAS`] brokers, and no client has
    /// reduced its replicas since. The controller adds replicas to such a topic as brokers join.
    pub gains_replicas: bool,
    /// `None` unless it has been closed for the copy of another log.
    pub copy: Option<Arc<TopicCopy>>,
    /// How far that copy is complete. Apart from it, since it changes every second and concerns no partition.
    pub round: CopyRound,
    /// Who copies into it, and what problems that process reports.
    pub copy_status: CopyStatus,
    /// `None` unless it is tiered, or has been.
    tier: Option<Arc<tier::TopicTier>>,
    /// Partition n is at index n.
    pub partitions: Vec<Arc<PartitionImage>>,
}

/// The state of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// Brokers that have a replica, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// Id of the log directory on each of these brokers, in the same order; empty when unknown.
    pub directories: Vec<Uuid>,
    /// Replicas in sync.
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas (KIP-966): not in sync, but with all committed records, since the ISR is too small to commit more.
    pub eligible: Vec<BrokerId>,
    /// Replicas that were eligible and may have lost records since.
    pub last_eligible: Vec<BrokerId>,
    /// Replicas that are kept out of the ISR because their brokers are degraded, or the link to a degraded leader is broken.
    pub degraded: Vec<BrokerId>,
    /// Replicas that were kept out, and may rejoin the ISR but have not yet.
    pub returning: Vec<BrokerId>,
    /// Replicas that a reassignment removes.
    pub removing: Vec<BrokerId>,
    /// Replicas that a reassignment adds; cancelling it removes them again. Those that only an earlier target had are in `removing`, too.
    pub adding: Vec<BrokerId>,
    /// The leader; -1 when there is none.
    pub leader: BrokerId,
    /// Rises with every election.
    pub leader_epoch: LeaderEpoch,
    /// Rises with every change of the partition.
    pub partition_epoch: i32,
    /// Whether the leader comes from an unclean election and has not recovered yet.
    pub recovering: bool,
    /// The first leader epoch after the last accepted loss of committed records, such as an unclean election; 0 if there was none.
    /// Followers give up what they have from before it if their leader lacks it.
    pub loss_epoch: LeaderEpoch,
    /// Whether the leader is the only in-sync replica, and cannot open its log. It stays the leader, so that it can continue after a
    /// repair, but an operator may replace it by an unclean election.
    pub is_leader_offline: bool,
    /// The controller's request that the leader hand over.
    pub handover: Handover,
}

/// A request to the leader of a partition to name its successor. The default is no request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// The replicas that it may name, the best one first. They are in sync or eligible.
    pub successors: Vec<BrokerId>,
    /// Whether it has to name one even if that lacks records which were acknowledged with `acks=1`.
    pub is_required: bool,
}

impl PartitionImage {
    /// The intended number of replicas, without those that are being added.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.iter().filter(|id| !self.adding.contains(id)).count()
    }

    /// Whether a replica would be in the ISR if its broker had not been degraded.
    #[must_use]
    pub fn lacks_slow_replica(&self) -> bool {
        !self.degraded.is_empty() || !self.returning.is_empty()
    }

    /// How many replicas have to be in sync to commit records, given the topic's `min.insync.replicas`.
    #[must_use]
    pub fn min_isr(&self, configured: usize) -> usize {
        let floor = if self.lacks_slow_replica() { DEGRADED_ISR_MIN } else { 0 };
        configured.max(floor).min(self.replication_factor())
    }

    /// Whether a replica is missing in the ISR, other than one that is being added.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        self.replicas.iter().any(|id| !self.isr.contains(id) && !self.adding.contains(id))
    }
}

impl MetadataImage {
    /// Index of the last applied log entry; -1 before the first.
    #[must_use]
    pub fn index(&self) -> i64 {
        self.index.0
    }

    /// Records that the entry at `index` has been applied completely.
    pub fn set_index(&mut self, index: i64) {
        self.index = LogIndex(index);
    }

    /// The finalized level of a feature; 0 when it is off.
    #[must_use]
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// All finalized features, by name.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_str(), *level))
    }

    /// A registered broker.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// Whether the broker is registered under `epoch`. An epoch later than the one in this image counts, too: its record may not have
    /// arrived here yet.
    #[must_use]
    pub fn is_registered(&self, id: BrokerId, epoch: i64) -> bool {
        self.broker(id).is_some_and(|broker| epoch >= broker.epoch)
    }

    /// Epoch of a broker that is registered and serves: neither fenced nor about to stop.
    #[must_use]
    pub fn serving_epoch(&self, id: BrokerId) -> Option<i64> {
        let broker = self.broker(id).filter(|broker| !broker.fenced && !broker.in_controlled_shutdown);
        broker.map(|broker| broker.epoch)
    }

    /// All brokers that serve, with their epochs.
    #[must_use]
    pub fn serving_brokers(&self) -> BTreeMap<BrokerId, i64> {
        self.brokers().filter_map(|broker| Some((broker.id, self.serving_epoch(broker.id)?))).collect()
    }

    /// All registered brokers, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    /// The topic of that name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic_by_id(self.names.get(name)?)
    }

    /// The topic with that id.
    #[must_use]
    pub fn topic_by_id(&self, id: &Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(id)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics_from("")
    }

    /// The topics whose names are not less than `name`, by name.
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        use std::ops::Bound::{Included, Unbounded};
        let from = self.names.range::<str, _>((Included(name), Unbounded));
        from.filter_map(|(_, id)| self.topics.get(id))
    }

    /// The topic whose name differs from `name` only in dots and underscores, if there is one.
    #[must_use]
    pub fn colliding_topic(&self, name: &str) -> Option<&Arc<str>> {
        self.spellings.get(&collision_key(name)?)
    }

    /// The configuration layers of a topic as seen by a broker with the static values `fixed`.
    #[must_use]
    pub fn topic_layers<'a>(&'a self, topic: &str, broker: BrokerId, fixed: &'a ConfigMap) -> Layers<'a> {
        self.layers(&Resource::Topic(topic.to_owned()), broker, fixed)
    }

    /// The configuration layers of a topic or group as seen by a broker with the static values `fixed`. For the broker's own values, pass
    /// any `resource` without values.
    #[must_use]
    pub fn layers<'a>(&'a self, resource: &Resource, broker: BrokerId, fixed: &'a ConfigMap) -> Layers<'a> {
        Layers {
            resource: self.config(resource),
            broker: self.config(&Resource::Broker(broker)),
            cluster: self.config(&Resource::Brokers),
            fixed,
            ..Layers::default()
        }
    }

    /// The partitions of all topics.
    #[must_use]
    pub fn owned_partitions(&self) -> Owned {
        self.usage.owned(|usage| usage.partitions)
    }

    /// The bytes of the settings of all topics.
    #[must_use]
    pub fn owned_settings_bytes(&self) -> Owned {
        self.usage.owned(|usage| usage.settings_bytes)
    }

    /// Resources used by topics, and the load of each broker.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// A partition by topic id and number.
    #[must_use]
    pub fn partition(&self, topic: Uuid, partition: i32) -> Option<&Arc<PartitionImage>> {
        self.topic_by_id(&topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// The replicas that cannot serve: their broker is not registered or fenced, or no longer has their log directory.
    pub fn offline_replicas<'a>(
        &'a self,
        partition: &'a PartitionImage,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        let directories = partition.directories.iter().copied().chain(std::iter::repeat(Uuid::ZERO));
        let is_online = |id: BrokerId, directory: Uuid| {
            self.broker(id).is_some_and(|broker| !broker.fenced && broker.has_directory(directory))
        };
        let replicas = partition.replicas.iter().copied().zip(directories);
        replicas.filter(move |(id, directory)| !is_online(*id, *directory)).map(|(id, _)| id)
    }

    /// The values set on a resource; empty when nothing is.
    #[must_use]
    pub fn config(&self, resource: &Resource) -> &ConfigMap {
        self.configs.get(resource).unwrap_or(&crate::config::EMPTY_CONFIG)
    }

    /// Whether a topic is kept from being deleted or purged.
    #[must_use]
    pub fn is_protected(&self, topic: &str) -> bool {
        crate::config::is_protected(self.config(&Resource::Topic(topic.to_owned())))
    }

    /// All resources that have values set, with the values.
    pub fn configs(&self) -> impl Iterator<Item = (&Resource, &ConfigMap)> {
        self.configs.iter()
    }

    /// The access control entries.
    #[must_use]
    pub fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// Whether one image was made from the other without a change of topic names or ACLs. Takes constant time.
    #[must_use]
    pub fn shares_names_and_acls(&self, other: &Self) -> bool {
        self.names.ptr_eq(&other.names) && Arc::ptr_eq(&self.acls, &other.acls)
    }

    /// The users with passwords.
    #[must_use]
    pub fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// The client quotas. An image that is made from this one by applying records shares them, unless one of them changes.
    #[must_use]
    pub fn client_quotas(&self) -> &Arc<ClientQuotas> {
        &self.client_quotas
    }

    /// The lowest producer id that has never been allocated.
    #[must_use]
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// The leader epoch that new partitions begin with: 0, or higher than any epoch of a deleted partition. Some clients remember epochs
    /// by topic name, and ignore metadata with a lower one. librdkafka would not learn the leaders of a topic that was deleted and created
    /// again before it is restarted.
    #[must_use]
    pub fn first_leader_epoch(&self) -> LeaderEpoch {
        self.first_leader_epoch
    }
}

impl PartitionImage {
    /// Whether a broker's replica is lost or damaged: see [`LOST_DIRECTORY`].
    #[must_use]
    pub fn is_lost_on(&self, id: BrokerId) -> bool {
        self.directory_on(id) == LOST_DIRECTORY
    }

    /// Whether a broker has no disk space left for its replica: see [`FULL_DIRECTORY`].
    #[must_use]
    pub fn is_full_on(&self, id: BrokerId) -> bool {
        self.directory_on(id) == FULL_DIRECTORY
    }

    /// The log directory of a broker's replica; all zeros when it is unknown or the broker has no replica.
    #[must_use]
    pub fn directory_on(&self, id: BrokerId) -> Uuid {
        let place = self.replicas.iter().position(|replica| *replica == id);
        place.and_then(|place| self.directories.get(place)).copied().unwrap_or(Uuid::ZERO)
    }
}

impl BrokerImage {
    /// Whether a log directory is online on this broker. An unknown directory counts as online, and so does any directory of a broker
    /// that lists none.
    #[must_use]
    pub fn has_directory(&self, directory: Uuid) -> bool {
        directory.is_zero() || self.log_dirs.is_empty() || self.log_dirs.contains(&directory)
    }

    /// The endpoint that it advertises for the listener of that name.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == listener)
    }
}

impl Endpoint {
    /// `host:port`, with brackets around an IPv6 address.
    #[must_use]
    pub fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl TopicImage {
    /// The partitions with their numbers, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (i32, &Arc<PartitionImage>)> {
        (0i32..).zip(&self.partitions)
    }

    /// The partition of that number.
    #[must_use]
    pub fn partition(&self, number: i32) -> Option<&Arc<PartitionImage>> {
        self.partitions.get(usize::try_from(number).ok()?)
    }
}

impl Resource {
    /// The resource named in a request or record; `None` for a kind that has no configuration here, or a broker name that is not a
    /// number.
    #[must_use]
    pub fn from_wire(kind: i8, name: &str) -> Option<Self> {
        match (kind, name) {
            (TOPIC, _) => Some(Self::Topic(name.to_owned())),
            (BROKER, "") => Some(Self::Brokers),
            (BROKER, _) => name.parse().ok().filter(|id| *id >= 0).map(|id| Self::Broker(BrokerId(id))),
            (GROUP, _) => Some(Self::Group(name.to_owned())),
            _ => None,
        }
    }

    /// Type and name on the wire.
    #[must_use]
    pub fn to_wire(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC, name.clone()),
            Self::Broker(id) => (BROKER, id.to_string()),
            Self::Brokers => (BROKER, String::new()),
            Self::Group(name) => (GROUP, name.clone()),
        }
    }
}

/// Names with the same key collide: Kafka's metrics cannot distinguish `a.b` from `a_b`. `None` for a name that cannot collide.
fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

/// `ConfigResource.Type` of a topic.
const TOPIC: i8 = 2;
/// `ConfigResource.Type` of a broker, or of all brokers when the name is empty.
const BROKER: i8 = 4;
/// `ConfigResource.Type` of a group.
const GROUP: i8 = 32;
