//! Groups of the consumer protocol (KIP-848): members subscribe to topics by name or by regular expression, and each partition goes to one
//! of them.

mod describe;
mod heartbeat;
mod records;
mod regexes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_cluster::config::GroupTypeKeys;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::records::group::ClassicMemberMetadata;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::assignors::{Assignor, AssignorMember, TopicPartitions};
use super::classic::ClassicGroup;
use super::context::Context;
use super::limits::{NAME_BYTES, PROTOCOL_BYTES};
use super::modern::{Counts, GroupType, Key, KeyTags, Member, ModernGroup, Profile};
use super::{GroupConfig, Refusal, ReplayError, StateRecord, TypeConfig, conversion};
pub use regexes::RegexMatch;
use regexes::Regexes;

pub(super) type ConsumerGroup = ModernGroup<Consumer>;

/// Topic id and index.
pub(super) type Partition = (Uuid, i32);

/// What the members of a consumer group subscribe to.
#[derive(Debug, Default)]
pub(super) struct Consumer {
    names: Counts,
    assignors: Counts,
    regexes: Regexes,
    /// The last ids that were given to classic members that claimed partitions without having an id.
    pub claimants: VecDeque<Str>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Subscription {
    pub names: BTreeSet<Str>,
    /// Never empty.
    pub regex: Option<Str>,
    pub assignor: Option<Str>,
    /// Set for a member of the classic protocol.
    pub classic: Option<ClassicMemberMetadata>,
}

impl GroupType for Consumer {
    type Subscription = Subscription;
    type Item = Partition;
    type Resource = Partition;

    const NAME: &'static str = "consumer";
    const CONFIG_KEYS: GroupTypeKeys = GroupTypeKeys::CONSUMER;
    const KEYS: KeyTags = records::KEYS;

    fn config(config: &GroupConfig) -> &TypeConfig {
        &config.consumer
    }

    fn subscription_bytes(subscription: &Subscription) -> usize {
        let Subscription { names, regex, assignor, classic } = subscription;
        let names = names.iter().chain(regex).chain(assignor).map(|name| NAME_BYTES + name.len());
        let protocols = classic.iter().flat_map(|classic| &classic.supported_protocols);
        names
            .chain(protocols.map(|offered| PROTOCOL_BYTES + offered.name.len() + offered.metadata.len()))
            .sum()
    }

    fn held_bytes(&self) -> usize {
        self.regexes.held_bytes()
    }

    fn member_changed(&mut self, _id: &Str, old: Option<&Subscription>, new: Option<&Subscription>) {
        let none = Subscription::default();
        let (old, new) = (old.unwrap_or(&none), new.unwrap_or(&none));
        self.names.replace(&old.names, &new.names);
        self.assignors.replace(&old.assignor, &new.assignor);
        self.regexes.replace(old.regex.as_ref(), new.regex.as_ref());
    }

    fn needs_new_target(old: &Profile<Self>, new: &Profile<Self>) -> bool {
        let (old, new) = (&old.subscription, &new.subscription);
        (&old.names, &old.regex, &old.assignor) != (&new.names, &new.regex, &new.assignor)
    }

    fn classic_session_timeout_ms(subscription: &Subscription) -> Option<i32> {
        subscription.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }

    fn upgraded(classic: &ClassicGroup, cx: &Context<'_>) -> Option<Result<ConsumerGroup, Refusal>> {
        Some(conversion::upgraded(classic, cx))
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        self.names.names().chain(self.regexes.all_topics().flatten())
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.names.count(topic) > 0
            || self.regexes.lacks_match()
            || self.regexes.all_topics().any(|topics| topics.contains(topic))
    }

    fn assign(group: &ConsumerGroup, cx: &Context<'_>) -> Option<Vec<BTreeSet<Partition>>> {
        if group.own.regexes.lacks_match() {
            return None;
        }
        // Members mostly have the same subscription, which is looked up once.
        let mut topic_ids: BTreeMap<_, BTreeSet<Uuid>> = BTreeMap::new();
        let mut partitions = BTreeMap::new();
        for member in group.members().values() {
            topic_ids.entry(subscribed(member)).or_insert_with(|| {
                let names = group.own.topics_of(&member.profile.subscription);
                let topics = names.filter_map(|name| cx.image.topic_by_name(name));
                let counts: BTreeMap<_, _> = topics
                    .map(|topic| (topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)))
                    .collect();
                partitions.extend(&counts);
                counts.into_keys().collect()
            });
        }
        let targets: Vec<_> = group.members().values().map(|member| by_topic(&member.target)).collect();
        let members = group.members().values().zip(&targets).map(|(member, target)| AssignorMember {
            id: &member.id,
            instance_id: member.profile.instance_id.as_deref(),
            topics: &topic_ids[&subscribed(member)],
            target,
        });
        let targets = group.own.assignor(cx.config).assign(&members.collect::<Vec<_>>(), &partitions);
        let flat = |target: TopicPartitions| {
            target.iter().flat_map(|(id, indexes)| partitions_of(*id, indexes)).collect()
        };
        Some(targets.into_iter().map(flat).collect())
    }

    fn truncate(target: &mut BTreeSet<Partition>) -> usize {
        records::truncate(target)
    }

    fn wants(&self, image: &MetadataImage, subscription: &Subscription, (topic_id, _): &Partition) -> bool {
        image.topic_by_id(topic_id).is_some_and(|topic| {
            let matched = self.regexes.topics_of(subscription.regex.as_ref());
            subscription.names.contains(&*topic.name)
                || matched.map_or(subscription.regex.is_some(), |names| names.contains(&*topic.name))
        })
    }

    fn resource(item: &Partition) -> Option<Partition> {
        Some(*item)
    }

    fn item_of(&self, _topic: &str, topic_id: Uuid, partition: i32) -> Option<Partition> {
        Some((topic_id, partition))
    }

    fn encode(group: &ConsumerGroup, key: &Key) -> Bytes {
        records::encode(group, key)
    }

    fn replay(group: &mut ConsumerGroup, key: &Key, value: &[u8]) -> Result<(), ReplayError> {
        records::replay(group, key, value)
    }

    fn replay_own(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError> {
        self.regexes.replay(key, value)
    }

    fn take_records(&mut self, group_id: &Str) -> Vec<StateRecord> {
        self.regexes.take_records(group_id)
    }

    fn tombstones(&self, group_id: &Str) -> Vec<StateRecord> {
        self.regexes.tombstones(group_id)
    }
}

impl Consumer {
    /// The topics of a subscription, by name and by regular expression. A topic may occur twice.
    pub fn topics_of<'a>(&'a self, subscription: &'a Subscription) -> impl Iterator<Item = &'a Str> {
        subscription
            .names
            .iter()
            .chain(self.regexes.topics_of(subscription.regex.as_ref()).into_iter().flatten())
    }

    /// The one that most members ask for; among equals the first in the settings.
    pub fn assignor(&self, config: &GroupConfig) -> Assignor {
        let offered = config.consumer_assignors.iter().rev().copied();
        offered.max_by_key(|assignor| self.assignors.count(assignor.name())).unwrap_or(Assignor::Uniform)
    }
}

/// What determines a member's topics.
fn subscribed(member: &Member<Consumer>) -> (&BTreeSet<Str>, &Option<Str>) {
    (&member.profile.subscription.names, &member.profile.subscription.regex)
}

pub(super) fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a Partition>) -> TopicPartitions {
    let mut topics = TopicPartitions::new();
    for (topic_id, index) in partitions {
        topics.entry(*topic_id).or_default().insert(*index);
    }
    topics
}

pub(super) fn partitions_of<'a>(
    topic_id: Uuid,
    indexes: impl IntoIterator<Item = &'a i32>,
) -> impl Iterator<Item = Partition> {
    indexes.into_iter().map(move |index| (topic_id, *index))
}
