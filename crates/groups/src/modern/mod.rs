//! What consumer, share and streams groups have in common (KIP-848). Every change of members, subscriptions or topics raises the group's
//! epoch. A target assignment is computed for that epoch, and each member moves towards it with its own heartbeats: it revokes first, then
//! it gets the target's epoch, and its new items as their previous owners release them.
//!
//! A type's heartbeat runs in [`GroupShard::heartbeat`](super::GroupShard::heartbeat), and is either [`ModernGroup::leave`] or
//! [`ModernGroup::check`], [`ModernGroup::admit`], [`ModernGroup::update_target`] and [`ModernGroup::reconcile`].
//!
//! A heartbeat takes these steps:
//!
//! 1. The broker's handler checks the permissions, and matches a regular expression
//!    outside of the shard's lock.
//! 2. `ModernGroup` admits the member, computes the target assignment if the group's epoch has risen, and
//!    moves the member towards it: an exclusive item is assigned only after its owner has revoked it. A
//!    `GroupType` supplies the subscription, the items, the assignor and the records. `crate::conversion`
//!    lets classic members take part.
//! 3. The state changes at once. Its records go through the group's `write_queue`, in order, and the reply
//!    waits for their commit.

mod commits;
mod config;
mod counts;
mod hosting;
mod invariants;
mod member;
mod membership;
mod reconcile;
mod records;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use ottla_cluster::config::GroupTypeKeys;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::classic::ClassicGroup;
use super::context::Context;
use super::limits::{FIRST_MEMBER_BYTES, GROUP_BYTES};
use super::{GroupConfig, ReplayError, StateRecord};
pub(super) use commits::{check_commit, check_fetch};
pub(super) use config::Settings;
pub use config::{Bounded, TypeConfig};
pub(super) use counts::Counts;
pub(super) use hosting::Call;
pub(super) use member::{Current, Member, Profile};
pub(super) use membership::{Heartbeat, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
pub(super) use records::{Key, KeyTags};

/// The epoch of a new group and of its empty target assignment. Members that join before the first assignment get it.
const FIRST_EPOCH: i32 = 1;

/// A type of group. The value is the state that a group of this type has besides the common one.
pub(super) trait GroupType: Debug + Default + Send + Sized + 'static {
    /// What a member's record has besides the rest of [`Profile`].
    type Subscription: Clone + Debug + Default + PartialEq + Send;
    /// What is assigned.
    type Item: Clone + Debug + Ord + Send;
    /// What items compete for.
    type Resource: Debug + Ord + Send;

    /// The type in ListGroups, and its protocol type.
    const NAME: &'static str;
    const CONFIG_KEYS: GroupTypeKeys;
    const KEYS: KeyTags;
    /// Whether its groups commit offsets. Those that do not neither expire nor change their type.
    const HAS_OFFSETS: bool = true;

    fn config(config: &GroupConfig) -> &TypeConfig;

    /// Approximate size in memory, which must not be below that in the record.
    fn subscription_bytes(subscription: &Self::Subscription) -> usize;
    /// Approximate size of the type's own state. Called for every request.
    fn held_bytes(&self) -> usize;
    /// Approximate size of what other coordinators hold for the group. It counts here, since they do not know its clients.
    fn remote_bytes(&self, _group_id: &str) -> usize {
        0
    }
    /// A member was added, changed or removed, also by replay.
    fn member_changed(
        &mut self,
        id: &Str,
        old: Option<&Self::Subscription>,
        new: Option<&Self::Subscription>,
    );
    /// Whether a member's change raises the group's epoch.
    fn needs_new_target(old: &Profile<Self>, new: &Profile<Self>) -> bool {
        old.subscription != new.subscription
    }
    /// The session timeout of a member of the classic protocol; `None` for all others.
    fn classic_session_timeout_ms(_subscription: &Self::Subscription) -> Option<i32> {
        None
    }

    /// The group that a classic one with members would become, for a type that can take them over.
    fn upgraded(_classic: &ClassicGroup, _cx: &Context<'_>) -> Option<Result<ModernGroup<Self>, Refusal>> {
        None
    }

    /// The topics that the group uses, in any order. When one of them is created, deleted or grows, the group's epoch is raised.
    fn topics(&self) -> impl Iterator<Item = &Str>;
    /// Whether that is one of [`Self::topics`].
    fn is_subscribed(&self, topic: &str) -> bool;
    /// This broker has become the coordinator, and has replayed all records.
    fn loaded(&mut self, _cx: &Context<'_>) {}
    /// Metadata, settings or members may have changed. Called by [`ModernGroup::update_target`] before it looks at the topics.
    fn refresh(_group: &mut ModernGroup<Self>, _cx: &Context<'_>) {}
    /// The items of each member in the order of [`ModernGroup::members`]; `None` to be asked again at the next heartbeat.
    fn assign(group: &ModernGroup<Self>, cx: &Context<'_>) -> Option<Vec<BTreeSet<Self::Item>>>;
    /// Removes from a target what one member's record could not hold. Returns how many items that were.
    fn truncate(_target: &mut BTreeSet<Self::Item>) -> usize {
        0
    }
    /// Whether a member still wants an item. Its target may be older than its subscription.
    fn wants(&self, _image: &MetadataImage, _subscription: &Self::Subscription, _item: &Self::Item) -> bool {
        true
    }

    /// `None` for an item that any number of members may have, and that is taken from them without waiting.
    fn resource(item: &Self::Item) -> Option<Self::Resource>;
    /// Whether a member has to wait for an item while a member, maybe itself, holds one with the same resource.
    fn conflicts(
        _wanted: (&Self::Item, &Self::Subscription),
        _held: (&Self::Item, &Self::Subscription),
    ) -> bool {
        true
    }
    /// The item with the same resource that this one can become in a single step. A member whose target has that item keeps this one
    /// until it can get the other.
    fn promoted(_item: &Self::Item) -> Option<Self::Item> {
        None
    }
    /// The item that a member needs to commit an offset of this partition with an earlier epoch (KIP-1251).
    fn item_of(&self, _topic: &str, _topic_id: Uuid, _partition: i32) -> Option<Self::Item> {
        None
    }

    /// The state in ListGroups.
    fn state(group: &ModernGroup<Self>) -> &'static str {
        group.common_state()
    }

    /// The value of a common record, with its version. The member that the key names exists.
    fn encode(group: &ModernGroup<Self>, key: &Key) -> Bytes;
    /// Applies the value of a common record: sets the group's epochs, or calls `set_profile`, `set_target` or `set_current`.
    fn replay(group: &mut ModernGroup<Self>, key: &Key, value: &[u8]) -> Result<(), ReplayError>;
    /// Applies a record of [`KeyTags::own`]; `key` begins with its tag.
    fn replay_own(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError>;
    /// The type's own records that have changed. Called after every event, and stored atomically with the event's other records.
    fn take_records(&mut self, group_id: &Str) -> Vec<StateRecord>;
    /// Tombstones for all of the type's own records.
    fn tombstones(&self, group_id: &Str) -> Vec<StateRecord>;
}

/// A group of type `T`, without its offsets.
#[derive(Debug)]
pub(super) struct ModernGroup<T: GroupType> {
    pub id: Str,
    pub own: T,
    pub epoch: i32,
    /// A hash of [`GroupType::topics`] as they were at this epoch.
    pub topics_hash: i64,
    /// The group's epoch for which the members' targets were computed.
    pub target_epoch: i32,
    /// Wall clock of that computation; 0 if unknown.
    pub target_timestamp_ms: i64,
    pub settings: Settings,
    /// Rises whenever a member's profile or current assignment changes. Not stored.
    pub revision: u64,
    /// What has happened in the present event.
    pub changes: Vec<Change>,
    members: BTreeMap<Str, Member<T>>,
    /// Member ids by instance id.
    instances: BTreeMap<Str, Str>,
    /// The items that members have or are revoking, with the members' ids.
    holders: BTreeMap<T::Resource, Vec<(Str, T::Item)>>,
    members_bytes: usize,
    /// Items in the last target assignment, with those of members that have left since.
    assigned_count: usize,
    /// The epoch whose target assignment had no room, and the bytes that it needs.
    deferred: Option<(i32, usize)>,
    /// The [`Context::metadata_version`] that the group has seen; `None` after a change of its own.
    refreshed: Option<u64>,
    /// The records that the present event has changed.
    dirty: BTreeSet<Key>,
}

/// Something that happened to a group, for its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Joined(Str),
    /// A static member has returned.
    Replaced {
        old_id: Str,
        new_id: Str,
    },
    Resubscribed(Str),
    Removed(Str, Departure),
    TopicsChanged,
    /// A test has asked for a rebalance.
    Demanded,
    /// There is a new target assignment.
    Assigned,
}

/// Why a member was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    Left,
    SessionExpired,
    /// Its rebalance timeout has passed.
    TooSlow,
}

/// Why a request is refused. It has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error code of the response.
    pub code: ErrorCode,
    /// The error message of the response.
    pub message: Option<Str>,
}

impl Refusal {
    pub(super) const NO_MEMORY: Self = Self::no_room(
        "The coordinator's memory for groups (ottla.groups.bytes.max) is full, or this client has its share of it.",
    );
    pub(super) const TOO_MANY_GROUPS: Self =
        Self::no_room("The group's partition of __consumer_offsets has as many groups as it may have.");
    pub(super) const NO_SHARE_STATE: Self =
        Self::no_room("A share coordinator's memory for share partitions is full.");

    const fn no_room(message: &'static str) -> Self {
        Self { code: ErrorCode::CoordinatorNotAvailable, message: Some(Str::from_static(message)) }
    }

    /// What operators are told of a refusal by a limit.
    pub(super) fn event(&self, group_id: &Str) -> super::Event {
        super::Event::Refused { group_id: group_id.detached(), why: self.message.clone().unwrap_or_default() }
    }

    /// A refusal with a message.
    pub fn new(code: ErrorCode, message: impl Into<Str>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl<T: GroupType> ModernGroup<T> {
    pub fn new(id: &Str) -> Self {
        Self {
            id: id.detached(),
            own: T::default(),
            epoch: FIRST_EPOCH,
            topics_hash: 0,
            target_epoch: FIRST_EPOCH,
            target_timestamp_ms: 0,
            settings: Settings::default(),
            revision: 0,
            changes: Vec::new(),
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            holders: BTreeMap::new(),
            members_bytes: 0,
            assigned_count: 0,
            deferred: None,
            refreshed: None,
            dirty: BTreeSet::new(),
        }
    }

    pub fn type_name(&self) -> &'static str {
        T::NAME
    }

    pub fn has_offsets(&self) -> bool {
        T::HAS_OFFSETS
    }

    pub fn state(&self) -> &'static str {
        T::state(self)
    }

    pub fn held_bytes(&self) -> usize {
        GROUP_BYTES
            + if self.members.is_empty() { 0 } else { FIRST_MEMBER_BYTES }
            + self.members_bytes
            + self.own.held_bytes()
            + self.own.remote_bytes(&self.id)
    }

    /// Only members use topics, whatever a type remembers.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.own.is_subscribed(topic)
    }

    /// By id.
    pub fn members(&self) -> &BTreeMap<Str, Member<T>> {
        &self.members
    }

    pub fn static_member(&self, instance_id: &str) -> Option<&Member<T>> {
        self.members.get(self.instances.get(instance_id)?)
    }

    /// Iterates over the members.
    pub fn common_state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.current.is_reconciled_to(self.target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }
}
