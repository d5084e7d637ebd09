//! Explains what happened in a group: keeps recent events, and the present and previous owner of each partition.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::field_values::group_event;
use ottla_protocol::ids::Uuid;
use ottla_protocol::phrases::{MEMBER, REPLACED};
use ottla_protocol::text::{counted, counted_as, printable};
use ottla_protocol::wire::Str;

use super::classic::ClassicGroup;
use super::cleanup::is_deleted;
use super::consumer::Owners;
use super::context::Context;
use super::group::{Core, Group};
use super::kind::match_kind;
use super::limits::{
    EVENT_BYTES, EVENTS_PER_GROUP_MAX, OWNERSHIP_BYTES, PARTITIONS_EXPLAINED_MAX, REASON_BYTES_MAX,
    REASONS_PER_REBALANCE_MAX, SHOWN_BYTES_MAX,
};
use super::modern::{Change, Departure, GroupType, ModernGroup};
use super::offsets::{OffsetKey, Offsets};
use super::{DeletedTopics, Event, StoreError};

/// The reason for the owners of a group that was loaded.
const LOADED: &str = "the coordinator loaded the stored assignment";
/// The generation of a partition that has an offset, but no known owner, and of an expiry.
pub(super) const NO_GENERATION: i32 = -1;

/// The recent history of a group's rebalances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupExplanation {
    /// The group's state, as named in DescribeGroups.
    pub state: &'static str,
    /// The present generation or group epoch, which counts the rebalances.
    pub generation: i32,
    /// Oldest first, at most `limits::EVENTS_PER_GROUP_MAX`.
    pub events: Vec<GroupEvent>,
    /// Sorted by topic and partition; empty unless the members are consumers that have partitions to themselves.
    pub partitions: Vec<PartitionExplanation>,
}

/// An event in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEvent {
    /// Wall clock, milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The group's generation when it happened.
    pub generation: i32,
    /// One of a few words: `joined`, `left`, `timed-out`, `removed`, `replaced`, `changed`, `rebalancing`, `stable`, `idle`,
    /// `empty`, `not-stored`, `loaded`, `assigned`, `converted`, `expired`, `offsets-expired`.
    pub kind: &'static str,
    /// The member concerned; empty when the event concerns the whole group.
    pub member_id: Str,
    /// Client id of that member; empty when the event concerns the whole group.
    pub client_id: Str,
    /// A sentence that describes it.
    pub text: String,
}

impl GroupEvent {
    fn held_bytes(&self) -> usize {
        EVENT_BYTES + self.member_id.len() + self.client_id.len() + self.text.len()
    }
}

/// The owner of a partition, and why it got it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionExplanation {
    /// The topic.
    pub topic: Str,
    /// The partition's number.
    pub partition: i32,
    /// The present owner; `None` when there is none.
    pub member: Option<Str>,
    /// The previous owner; `None` when there was none.
    pub before: Option<Str>,
    /// The generation in which the owner changed; -1 if no owner is known.
    pub generation: i32,
    /// The reason for that generation.
    because: Str,
    /// When its committed offset was committed, wall clock; `None` when there is none.
    pub commit_timestamp_ms: Option<i64>,
}

impl PartitionExplanation {
    /// Describes the last change in a sentence. It is built on request: thousands of sentences take long, and the group must not wait for
    /// them.
    #[must_use]
    pub fn reason(&self) -> String {
        let Self { partition, generation, because, .. } = self;
        let topic = shown(&self.topic);
        let what = match (self.before.as_deref().map(shown), self.member.as_deref().map(shown)) {
            (Some(from), Some(to)) if from == to => format!("came back to {to}"),
            (Some(from), Some(to)) => format!("moved from {from} to {to}"),
            (None, Some(to)) => format!("went to {to}"),
            (Some(from), None) => format!("was taken from {from}"),
            (None, None) if *generation == NO_GENERATION => {
                return format!("no owner of partition {topic}-{partition} is known");
            }
            (None, None) => {
                return format!("nobody has partition {topic}-{partition} since generation {generation}");
            }
        };
        format!("partition {topic}-{partition} {what} at generation {generation} because {because}")
    }
}

/// The cause of a change in a group.
#[derive(Clone, Debug)]
pub(super) enum Cause {
    /// A member joined, with the reason that its client gave (KIP-800).
    Joined(Option<String>),
    /// It left, with the reason that its client gave.
    Left(Option<String>),
    /// Its session expired.
    TimedOut,
    /// It did not join the rebalance in time.
    DidNotRejoin,
    /// It did not send SyncGroup in time.
    DidNotSync,
    /// The group is full.
    TooMany,
    /// It replaced the static member with this id.
    Replaced(Str),
    /// It subscribes to other topics, or offers other protocols.
    Changed,
    /// It joined again without a change, for this reason.
    Asked(String),
    /// The assignment was not stored.
    NotStored(StoreError),
    /// The group was loaded with more members than are allowed.
    LoadedTooMany,
    /// The rebalance timeout of a modern group's member has passed.
    TooSlow,
    /// Topics of a modern group were created, deleted or enlarged.
    TopicsChanged,
    /// A test has asked for a rebalance.
    Demanded,
    /// The group changed from the classic protocol to the consumer protocol.
    Upgraded,
    /// The group changed back.
    Downgraded,
}

impl Cause {
    const fn kind(&self) -> &'static str {
        match self {
            Self::Joined(_) => group_event::JOINED,
            Self::Left(_) => group_event::LEFT,
            Self::TimedOut => group_event::TIMED_OUT,
            Self::DidNotRejoin | Self::DidNotSync | Self::TooMany | Self::TooSlow => group_event::REMOVED,
            Self::Replaced(_) => group_event::REPLACED,
            Self::Changed => group_event::CHANGED,
            Self::Asked(_) | Self::LoadedTooMany | Self::TopicsChanged | Self::Demanded => {
                group_event::REBALANCING
            }
            Self::Upgraded | Self::Downgraded => group_event::CONVERTED,
            Self::NotStored(_) => group_event::NOT_STORED,
        }
    }

    fn text(&self, member: &str) -> String {
        let member = shown(member);
        match self {
            Self::Joined(None) => format!("{MEMBER} {member} joined"),
            Self::Joined(Some(reason)) => format!("{MEMBER} {member} joined ({})", shortened(reason)),
            Self::Left(None) => format!("{MEMBER} {member} left without a reason"),
            Self::Left(Some(reason)) => format!("{MEMBER} {member} left ({})", shortened(reason)),
            Self::TimedOut => format!("{MEMBER} {member} timed out"),
            Self::DidNotRejoin => format!("{MEMBER} {member} did not rejoin in time"),
            Self::DidNotSync => format!("{MEMBER} {member} did not ask for its assignment in time"),
            Self::TooMany => format!("{MEMBER} {member} is one too many"),
            Self::Replaced(old) => format!("{MEMBER} {member} {REPLACED} {}", shown(old)),
            Self::Changed => format!("{MEMBER} {member} changed its subscription"),
            Self::Asked(reason) => format!("{MEMBER} {member} asked to rebalance ({})", shortened(reason)),
            Self::NotStored(error) => format!("the assignment was not stored ({error})"),
            Self::LoadedTooMany => "the group was loaded with more members than are allowed".to_owned(),
            Self::TooSlow => format!("{MEMBER} {member} did not finish rebalancing in time"),
            Self::TopicsChanged => "the group's topics changed".to_owned(),
            Self::Demanded => "a rebalance was asked for as a fault".to_owned(),
            Self::Upgraded => "the group changed to the consumer protocol".to_owned(),
            Self::Downgraded => "the group changed to the classic protocol".to_owned(),
        }
    }
}

/// A client's text, in one line and shortened.
fn shortened(text: &str) -> String {
    let mut end = text.len().min(REASON_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    printable(&text[..end]).into_owned()
}

/// The beginning of an id or a name.
pub(super) fn shown(name: &str) -> &str {
    &name[..name.floor_char_boundary(SHOWN_BYTES_MAX)]
}

/// The owner of a partition.
#[derive(Clone, Debug)]
struct Ownership {
    member: Option<Str>,
    before: Option<Str>,
    generation: i32,
    /// Shared by all partitions that moved in the same generation.
    because: Str,
}

/// The events and ownerships that a group remembers.
#[derive(Debug, Default)]
pub(super) struct History {
    events: VecDeque<GroupEvent>,
    /// The reasons for the next generation.
    reasons: Vec<String>,
    reasons_more: usize,
    /// Boxed, because half of each node stays empty when keys are inserted in order.
    ownerships: BTreeMap<OffsetKey, Box<Ownership>>,
    events_bytes: usize,
    ownerships_bytes: usize,
}

impl History {
    /// Approximate size in bytes.
    pub fn held_bytes(&self) -> usize {
        self.events_bytes + self.ownerships_bytes
    }

    pub fn push(&mut self, event: GroupEvent) {
        if self.events.len() == EVENTS_PER_GROUP_MAX
            && let Some(oldest) = self.events.pop_front()
        {
            self.events_bytes -= oldest.held_bytes();
        }
        self.events_bytes += event.held_bytes();
        self.events.reserve_exact(1);
        self.events.push_back(event);
    }

    fn push_cause(
        &mut self,
        cx: &Context<'_>,
        generation: i32,
        member_id: &str,
        client_id: Option<Str>,
        cause: &Cause,
    ) {
        cx.joins.set(cx.joins.get() + usize::from(matches!(cause, Cause::Joined(_) | Cause::Replaced(_))));
        let event = about_group(cx.now.wall_ms, generation, cause.kind(), cause.text(member_id));
        self.push(GroupEvent {
            member_id: member_id.into(),
            client_id: client_id.unwrap_or_default(),
            ..event
        });
    }

    /// Records an event of the group that causes the next generation.
    pub fn note_group(&mut self, cx: &Context<'_>, generation: i32, cause: &Cause) {
        self.push_cause(cx, generation, "", None, cause);
        self.push_reason(cause.text(""));
    }

    fn push_loaded(&mut self, cx: &Context<'_>, generation: i32, members: usize) {
        self.push(about_group(
            cx.now.wall_ms,
            generation,
            group_event::LOADED,
            format!("loaded with {members}", members = counted(members, "member")),
        ));
    }

    fn client_id(&self, member_id: &str) -> Option<&Str> {
        self.events.iter().rfind(|event| event.member_id == member_id).map(|event| &event.client_id)
    }

    /// Updates the size after ownerships have changed.
    fn count_ownerships(&mut self) {
        let names: usize = self.ownerships.keys().map(|(topic, _)| topic.len()).sum();
        // Partitions that moved in the same generation share the reason.
        let reasons =
            self.ownerships.values().map(|ownership| (ownership.generation, ownership.because.len()));
        let reasons: usize = reasons.collect::<BTreeMap<_, _>>().into_values().sum();
        self.ownerships_bytes = self.ownerships.len() * OWNERSHIP_BYTES + names + reasons;
    }

    fn push_reason(&mut self, reason: String) {
        if self.reasons.len() < REASONS_PER_REBALANCE_MAX {
            self.reasons.push(reason);
        } else {
            self.reasons_more += 1;
        }
    }

    fn take_reasons(&mut self) -> String {
        let mut text = std::mem::take(&mut self.reasons).join("; ");
        let more = std::mem::take(&mut self.reasons_more);
        if text.is_empty() {
            text.push_str("its members asked for it");
        }
        if more > 0 {
            text.push_str(&format!("; and {more} more"));
        }
        text
    }

    /// The group has no members any more. Returns the reasons.
    pub fn emptied(&mut self, timestamp_ms: i64, generation: i32) -> String {
        let reasons = self.take_reasons();
        self.push(about_group(
            timestamp_ms,
            generation,
            group_event::EMPTY,
            format!("no members, because {reasons}"),
        ));
        let because = Str::from(&reasons);
        for ownership in self.ownerships.values_mut() {
            ownership.set_owner(None, generation, &because);
        }
        self.count_ownerships();
        reasons
    }

    /// Topics were deleted. Ownerships contain only topic names: if a new topic has the same name already, its ownerships are forgotten,
    /// too, until the next assignment.
    pub fn forget_topics(&mut self, deleted: &DeletedTopics) {
        let before = self.ownerships.len();
        self.ownerships.retain(|(topic, _), _| !is_deleted(deleted, topic, Uuid::ZERO));
        if self.ownerships.len() < before {
            self.count_ownerships();
        }
    }

    /// A member continues under another id.
    pub fn rename(&mut self, old_id: &str, new_id: &Str) {
        for ownership in self.ownerships.values_mut() {
            for member in [&mut ownership.member, &mut ownership.before].into_iter().flatten() {
                if member == old_id {
                    *member = new_id.clone();
                }
            }
        }
    }

    /// Records the new owners. Returns how many partitions moved from one member to another. If `owners` is incomplete, `last` is its
    /// last partition, and later ones are unknown.
    fn assigned(
        &mut self,
        owners: BTreeMap<OffsetKey, Str>,
        last: Option<&OffsetKey>,
        generation: i32,
        because: &Str,
    ) -> usize {
        let new = owners.keys().filter(|key| !self.ownerships.contains_key(*key)).count();
        let is_full = self.ownerships.len() + new > PARTITIONS_EXPLAINED_MAX;
        self.ownerships.retain(|key, ownership| {
            if owners.contains_key(key) {
                return true;
            }
            if last.is_some_and(|last| key > last) {
                return false;
            }
            // Partitions that had no owner before either are dropped to make room.
            let stays = !is_full || ownership.member.is_some();
            ownership.set_owner(None, generation, because);
            stays
        });
        let mut moved = 0;
        for (key, owner) in owners {
            let Some(ownership) = self.ownerships.get_mut(&key) else {
                if self.ownerships.len() < PARTITIONS_EXPLAINED_MAX {
                    let because = because.clone();
                    self.ownerships.insert(
                        key,
                        Box::new(Ownership { member: Some(owner), before: None, generation, because }),
                    );
                }
                continue;
            };
            if ownership.member.as_ref() == Some(&owner) {
                continue;
            }
            ownership.set_owner(Some(owner), generation, because);
            moved += usize::from(ownership.before.is_some() && ownership.before != ownership.member);
        }
        self.count_ownerships();
        moved
    }

    /// [`Self::assigned`] for a target assignment, which may be incomplete if it has as many partitions as are remembered.
    fn targeted(&mut self, owners: BTreeMap<OffsetKey, Str>, epoch: i32, because: &Str) -> usize {
        let last = owners.keys().next_back().filter(|_| owners.len() == PARTITIONS_EXPLAINED_MAX).cloned();
        self.assigned(owners, last.as_ref(), epoch, because)
    }

    fn explained(&self, offsets: &Offsets) -> Vec<PartitionExplanation> {
        let explanations =
            self.ownerships.iter().map(|((topic, partition), ownership)| PartitionExplanation {
                topic: topic.clone(),
                partition: *partition,
                member: ownership.member.clone(),
                before: ownership.before.clone(),
                generation: ownership.generation,
                because: ownership.because.clone(),
                commit_timestamp_ms: offsets.get(topic, *partition).map(|offset| offset.commit_timestamp_ms),
            });
        // A group that commits without members has no owners, nor has one that was loaded without any.
        let unowned = offsets
            .iter()
            .filter(|(topic, partition, _)| !self.ownerships.contains_key(&((*topic).clone(), *partition)))
            .map(|(topic, partition, offset)| PartitionExplanation {
                topic: topic.clone(),
                partition,
                member: None,
                before: None,
                generation: NO_GENERATION,
                because: Str::default(),
                commit_timestamp_ms: Some(offset.commit_timestamp_ms),
            });
        let mut explained: Vec<_> = explanations.chain(unowned).take(PARTITIONS_EXPLAINED_MAX).collect();
        explained.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        explained
    }
}

impl Ownership {
    /// Sets the owner. `before` keeps the last member that had the partition, since cooperative members give a partition back one
    /// generation before another gets it.
    fn set_owner(&mut self, member: Option<Str>, generation: i32, because: &Str) {
        if self.member == member {
            return;
        }
        if let Some(old) = std::mem::replace(&mut self.member, member) {
            self.before = Some(old);
        }
        self.generation = generation;
        self.because = because.clone();
    }
}

pub(super) fn about_group(
    timestamp_ms: i64,
    generation: i32,
    kind: &'static str,
    mut text: String,
) -> GroupEvent {
    text.shrink_to_fit();
    GroupEvent { timestamp_ms, generation, kind, member_id: Str::default(), client_id: Str::default(), text }
}

impl ClassicGroup {
    /// Records an event of a member that causes the next generation.
    pub(super) fn note_member(&self, cx: &Context<'_>, core: &mut Core, member_id: &str, cause: &Cause) {
        self.note_event(cx, core, member_id, cause);
        core.history.push_reason(cause.text(member_id));
    }

    /// Records an event of a member that does not affect the others.
    pub(super) fn note_event(&self, cx: &Context<'_>, core: &mut Core, member_id: &str, cause: &Cause) {
        let client_id = self.members.get(member_id).map(|member| member.client.id.clone());
        core.history.push_cause(cx, self.generation, member_id, client_id, cause);
    }

    /// The generation has its assignment: logs a line, and records an event and the owners of partitions.
    pub(super) fn tell_stable(&self, cx: &mut Context<'_>, history: &mut History, owners: Option<Owners>) {
        let reasons = history.take_reasons();
        let (moved, idle, partitions) = self.note_owners(history, owners, &Str::from(&reasons));
        let (generation, members, wall_ms) = (self.generation, self.members.len(), cx.now.wall_ms);
        let protocol = self.protocol.clone().unwrap_or_default();
        let by = shown(&protocol);
        let text = format!(
            "{}, assignor {by}, {} moved, because {reasons}",
            counted(members, "member"),
            counted(moved, "partition")
        );
        history.push(about_group(wall_ms, generation, group_event::STABLE, text));
        if idle > 0 {
            let text = format!(
                "{idle} no partition: {partitions} for {members}",
                idle = counted_as(idle, "member has", "members have"),
                partitions = counted(partitions, "partition"),
                members = counted(members, "member")
            );
            history.push(about_group(wall_ms, generation, group_event::IDLE, text));
        }
        let group_id = self.id.clone();
        cx.log(Event::Rebalanced { group_id, generation, members, protocol, moved, idle, reasons });
    }

    /// Records the owners. Returns how many partitions moved, how many members have none, and how many partitions there are.
    fn note_owners(
        &self,
        history: &mut History,
        owners: Option<Owners>,
        because: &Str,
    ) -> (usize, usize, usize) {
        let Some(Owners { mut by_partition, counts }) = owners.filter(|_| self.is_consumer()) else {
            return (0, 0, 0);
        };
        let is_cut = by_partition.len() < counts.values().sum::<usize>();
        let last = by_partition.last_key_value().map(|(key, _)| key.clone()).filter(|_| is_cut);
        // Members that the leader invented are ignored.
        by_partition.retain(|_, member| self.members.contains(member));
        let (mut idle, mut partitions) = (0, 0);
        for member in self.members.in_order() {
            let count = counts.get(&member.id).copied().unwrap_or(0);
            idle += usize::from(count == 0);
            partitions += count;
        }
        let moved = history.assigned(by_partition, last.as_ref(), self.generation, because);
        (moved, idle, partitions)
    }

    /// Records the owners of partitions of a group that was loaded.
    pub(super) fn note_loaded(&self, cx: &Context<'_>, history: &mut History) {
        let owners = Owners::of(self.members.in_order().map(|member| (&member.id, &member.assignment)));
        self.note_owners(history, owners, &Str::from_static(LOADED));
        history.push_loaded(cx, self.generation, self.members.len());
    }
}

impl<T: GroupType> ModernGroup<T> {
    /// Records the owners of partitions of a group that was loaded.
    pub(super) fn note_loaded(&self, cx: &Context<'_>, history: &mut History) {
        history.targeted(self.target_owners(cx.image), self.epoch, &Str::from_static(LOADED));
        history.push_loaded(cx, self.epoch, self.members().len());
    }

    pub(super) fn note_change(&self, cx: &mut Context<'_>, history: &mut History, change: Change) {
        let (id, cause) = match change {
            Change::Joined(id) => (id, Cause::Joined(None)),
            Change::Replaced { old_id, new_id } => {
                history.rename(&old_id, &new_id);
                (new_id, Cause::Replaced(old_id))
            }
            Change::Resubscribed(id) => (id, Cause::Changed),
            Change::Removed(id, Departure::Left) => (id, Cause::Left(None)),
            Change::Removed(id, Departure::SessionExpired) => (id, Cause::TimedOut),
            Change::Removed(id, Departure::TooSlow) => (id, Cause::TooSlow),
            Change::TopicsChanged => return history.note_group(cx, self.epoch, &Cause::TopicsChanged),
            Change::Demanded => return history.note_group(cx, self.epoch, &Cause::Demanded),
            Change::Assigned => return self.tell_assigned(cx, history),
        };
        // A member that was removed is known only from its earlier events.
        let client_id = self.members().get(&id).map(|member| &member.profile.client_id);
        let client_id = client_id.or_else(|| history.client_id(&id)).cloned();
        history.push_cause(cx, self.epoch, &id, client_id, &cause);
        // A static member that returns does not affect the others.
        if !matches!(cause, Cause::Replaced(_)) {
            history.push_reason(cause.text(&id));
        }
    }

    /// It has a new target assignment: logs a line, and records an event and the owners of partitions.
    fn tell_assigned(&self, cx: &mut Context<'_>, history: &mut History) {
        let (epoch, members) = (self.epoch, self.members().len());
        let idle = self.members().values().filter(|member| member.target.is_empty()).count();
        if history.reasons.is_empty() {
            history.push_reason("the group's topics or settings changed".to_owned());
        }
        let reasons = history.take_reasons();
        let moved = history.targeted(self.target_owners(cx.image), epoch, &Str::from(&reasons));
        let text = format!(
            "{members}, {moved}, because {reasons}",
            members = counted(members, "member"),
            moved = counted_as(moved, "partition moves", "partitions move")
        );
        history.push(about_group(cx.now.wall_ms, epoch, group_event::ASSIGNED, text));
        if idle > 0 {
            let text =
                format!("nothing is assigned to {idle} of {members}", members = counted(members, "member"));
            history.push(about_group(cx.now.wall_ms, epoch, group_event::IDLE, text));
        }
        let (group_id, group_type) = (self.id.clone(), T::NAME);
        cx.log(Event::Assigned { group_id, group_type, epoch, members, moved, idle, reasons });
    }
}

impl Group {
    pub(super) fn explain(&self) -> GroupExplanation {
        GroupExplanation {
            state: self.kind.state(),
            generation: match_kind!(&self.kind, classic => classic.generation, modern => modern.epoch),
            events: self.core.history.events.iter().cloned().collect(),
            partitions: self.core.history.explained(&self.core.offsets),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest string of the protocol.
    const STRING_BYTES_MAX: usize = 32_767;

    #[test]
    fn sentences_fit_a_string_however_long_the_names_are() {
        let long = Str::from(&"\u{e9}".repeat(STRING_BYTES_MAX / 2));
        let mut history = History::default();
        for _ in 0..100 {
            history.push_reason(Cause::Replaced(long.clone()).text(&long));
            history.push_reason(Cause::Left(Some(long.to_string())).text(&long));
        }
        let reasons = history.take_reasons();
        assert!(reasons.ends_with("; and 192 more"), "{reasons}");
        for (before, member) in [(None, true), (Some("x"), true), (Some("x"), false)] {
            let explanation = PartitionExplanation {
                topic: long.clone(),
                partition: 0,
                member: member.then(|| long.clone()),
                before: before.map(|_| long.clone()),
                generation: 1,
                because: Str::from(&reasons),
                commit_timestamp_ms: None,
            };
            let text = explanation.reason();
            assert!(text.len() < STRING_BYTES_MAX / 2, "{}", text.len());
        }
    }
}
