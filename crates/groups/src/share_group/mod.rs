//! Share groups (KIP-932). Members share partitions, so that nothing has to be revoked. A partition is assigned only once a share
//! coordinator has its state.

mod assignor;
mod describe;
mod heartbeat;
mod jobs;
mod records;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;
use ottla_cluster::config::GroupTypeKeys;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::share::state::SHARE_PARTITION_BYTES;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::context::Context;
use super::limits::NAME_BYTES;
use super::modern::{Counts, GroupType, Key, KeyTags, ModernGroup};
use super::{GroupConfig, Refusal, ReplayError, StateRecord, TypeConfig};
pub use jobs::{SHARE_JOB_MS_MAX, ShareJob, ShareTask};

/// A topic's id and a partition's index.
type Partition = (Uuid, i32);

/// Some partitions of some topics, with the topics' names.
type Topics = BTreeMap<Uuid, (Str, BTreeSet<i32>)>;

/// What a share group has besides its members.
#[derive(Debug, Default)]
pub(super) struct Share {
    subscribed: Counts,
    /// Topics that were subscribed before they existed, and have no state yet. They are not stored.
    awaited: BTreeSet<Str>,
    /// Partitions that may or may not have state. A topic's first job lists all that it has.
    initializing: Topics,
    initialized: Topics,
    /// Topics, without partitions, whose state has to be deleted before they are initialized again.
    deleting: Topics,
    /// Whether these three differ from their record.
    is_dirty: bool,
    /// Their approximate size, which is not below that of the record.
    topics_bytes: usize,
    partition_count: usize,
    /// Whether subscribed partitions wait for their state.
    is_behind: bool,
    /// Why there is no room for the state of others.
    refusal: Option<Refusal>,
    /// Whether a share coordinator had no memory for the last job.
    is_state_refused: bool,
    /// When the job that is running is given up, by the monotonic clock.
    job_due_ms: Option<i64>,
}

impl Share {
    /// Whether a share coordinator may have state of the group.
    pub fn has_state(&self) -> bool {
        self.topics_bytes > 0
    }

    fn count_bytes(&mut self) {
        let all =
            [&self.initializing, &self.initialized, &self.deleting].into_iter().flat_map(Topics::values);
        self.partition_count = all.clone().map(|(_, partitions)| partitions.len()).sum();
        self.topics_bytes = all.map(|(name, partitions)| topic_bytes(name, partitions.len())).sum();
    }

    fn mark_changed(&mut self) {
        self.is_dirty = true;
        self.count_bytes();
    }
}

fn topic_bytes(name: &str, partition_count: usize) -> usize {
    NAME_BYTES + name.len() + partition_count * size_of::<i32>()
}

/// What share coordinators hold for so many partitions of a group.
const fn state_bytes(group_id: &str, partition_count: usize) -> usize {
    partition_count * (SHARE_PARTITION_BYTES + group_id.len())
}

/// Sorted partitions, by topic.
fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for (id, index) in partitions {
        topics.entry(*id).or_default().push(*index);
    }
    topics.into_iter()
}

impl GroupType for Share {
    /// Names of topics.
    type Subscription = BTreeSet<Str>;
    type Item = Partition;
    type Resource = Infallible;

    const NAME: &'static str = "share";
    const CONFIG_KEYS: GroupTypeKeys = GroupTypeKeys::SHARE;
    const KEYS: KeyTags = KeyTags {
        member: 10,
        epoch: 11,
        target_epoch: 12,
        target: 13,
        current: 14,
        own: &[records::TOPICS_KEY],
    };
    const HAS_OFFSETS: bool = false;

    fn config(config: &GroupConfig) -> &TypeConfig {
        &config.share
    }

    fn subscription_bytes(names: &BTreeSet<Str>) -> usize {
        names.iter().map(|name| NAME_BYTES + name.len()).sum()
    }

    /// A partition takes about twice as much in a set as in the record.
    fn held_bytes(&self) -> usize {
        2 * self.topics_bytes
    }

    fn remote_bytes(&self, group_id: &str) -> usize {
        state_bytes(group_id, self.partition_count)
    }

    fn member_changed(&mut self, _: &Str, old: Option<&BTreeSet<Str>>, new: Option<&BTreeSet<Str>>) {
        self.subscribed.replace(old.into_iter().flatten(), new.into_iter().flatten());
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        self.subscribed.names()
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed.count(topic) > 0
    }

    /// The former coordinator may still repeat a deletion, which would hit state that is initialized meanwhile.
    fn loaded(&mut self, cx: &Context<'_>) {
        self.job_due_ms = (!self.deleting.is_empty()).then_some(cx.now.mono_ms + SHARE_JOB_MS_MAX);
    }

    fn refresh(group: &mut ModernGroup<Self>, cx: &Context<'_>) {
        group.own.forget_deleted_topics(cx.image);
        group.own.note_awaited_topics(cx.image);
        let (missing, room) = group.own.uninitialized(cx, &group.id, group.startable_topics(cx.image));
        (group.own.is_behind, group.own.refusal) = (!missing.is_empty(), room.err());
    }

    /// The first assignment waits for the state: an empty one would delay the next by the assignment interval.
    fn assign(group: &ModernGroup<Self>, _: &Context<'_>) -> Option<Vec<BTreeSet<Partition>>> {
        if group.own.is_behind && group.own.initialized.is_empty() {
            return None;
        }
        let members: Vec<_> =
            group.members().values().map(|it| (&it.profile.subscription, &it.target)).collect();
        Some(assignor::assign(&members, &group.own.initialized))
    }

    fn wants(&self, _: &MetadataImage, names: &BTreeSet<Str>, (id, index): &Partition) -> bool {
        self.initialized
            .get(id)
            .is_some_and(|(name, indexes)| names.contains(name) && indexes.contains(index))
    }

    fn resource(_: &Partition) -> Option<Infallible> {
        None
    }

    /// As in Kafka, there are no states in between: members do not wait for each other.
    fn state(group: &ModernGroup<Self>) -> &'static str {
        if group.members().is_empty() { "Empty" } else { "Stable" }
    }

    fn encode(group: &ModernGroup<Self>, key: &Key) -> Bytes {
        records::encode(group, key)
    }

    fn replay(group: &mut ModernGroup<Self>, key: &Key, value: &[u8]) -> Result<(), ReplayError> {
        records::replay(group, key, value)
    }

    fn replay_own(&mut self, _: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError> {
        records::replay_topics(self, value)
    }

    fn take_records(&mut self, group_id: &Str) -> Vec<StateRecord> {
        let is_dirty = std::mem::take(&mut self.is_dirty);
        is_dirty.then(|| records::topics(group_id, Some(self))).into_iter().collect()
    }

    fn tombstones(&self, group_id: &Str) -> Vec<StateRecord> {
        vec![records::topics(group_id, None)]
    }
}
