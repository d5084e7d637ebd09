//! The state of a classic group. The files of the requests and `rebalance` contain what changes it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::consumer::{CONSUMER, topic_hash};
use super::context::Context;
use super::group::Core;
use super::limits::PENDING_BYTES;
use super::members::Members;
use super::pending_stores::Write;
use super::timers::Timer;
use super::{StateRecord, StoreId};

/// State of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It has no members, but may have offsets.
    Empty,
    /// It waits for members to join.
    PreparingRebalance,
    /// It waits for the leader's assignment.
    CompletingRebalance,
    /// Each member has its assignment.
    Stable,
    /// It is being deleted: its tombstones are being written.
    Dead,
}

impl State {
    /// The name in DescribeGroups and ListGroups.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// What a rebalance waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinWait {
    /// More members of a new group. The wait is extended while members join, by at most `remaining_ms`.
    Initial { delay_ms: i64, remaining_ms: i64 },
    /// The members of the last generation.
    Members,
}

/// A classic group, without its offsets.
#[derive(Debug)]
pub(super) struct ClassicGroup {
    pub id: Str,
    pub state: State,
    /// True while the first rebalance of an empty group waits.
    pub was_empty: bool,
    pub generation: i32,
    pub protocol_type: Option<Str>,
    pub protocol: Option<Str>,
    pub leader: Option<Str>,
    pub members: Members,
    /// Members that got an id and have not joined yet, with their deadlines (KIP-394).
    pub pending: BTreeMap<Str, i64>,
    /// Members that have not sent SyncGroup in this generation.
    pub pending_sync: BTreeSet<Str>,
    /// Whether a member has joined since the initial delay was last set.
    pub member_added: bool,
    pub join_due: Option<(i64, JoinWait)>,
    pub sync_due: Option<i64>,
    /// Topics that the members subscribe to, by [`topic_hash`]; `None` when they are unknown or too many.
    pub subscribed: Option<BTreeSet<u64>>,
    /// The write of this generation's assignment, while it is in flight.
    pub assignment_store: Option<StoreId>,
    /// Whether the log may have a record of it, so that its removal has to be written.
    pub recorded: bool,
}

impl ClassicGroup {
    pub fn new(id: &Str) -> Box<Self> {
        Box::new(Self {
            id: id.clone(),
            state: State::Empty,
            was_empty: false,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Members::default(),
            pending: BTreeMap::new(),
            pending_sync: BTreeSet::new(),
            member_added: false,
            join_due: None,
            sync_due: None,
            subscribed: None,
            assignment_store: None,
            recorded: false,
        })
    }

    pub fn held_bytes(&self) -> usize {
        self.protocol_type.as_ref().map_or(0, Str::len)
            + self.pending.len() * PENDING_BYTES
            + self.members.held_bytes()
    }

    pub fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader == member_id)
    }

    pub fn is_consumer(&self) -> bool {
        self.protocol_type.as_ref().is_some_and(|kind| kind == CONSUMER)
    }

    pub fn set_state(&mut self, cx: &Context<'_>, core: &mut Core, state: State) {
        self.state = state;
        core.state_since_ms = Some(cx.now.wall_ms);
    }

    pub fn store(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        record: StateRecord,
        write: Write,
    ) -> StoreId {
        self.recorded = true;
        core.store(cx, vec![record], write)
    }

    /// Whether members use a topic's offsets. A consumer group whose subscriptions cannot be decoded counts as subscribed to all topics.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(&topic_hash(topic)),
            None => self.is_consumer(),
        }
    }

    /// Whether a request comes from a member: it has a member id, alone or with the matching instance id (KIP-345). If a static member
    /// was replaced just before the coordinator failed, the log may still contain the old member id. Then the new member gets
    /// UNKNOWN_MEMBER_ID and joins again; FENCED_INSTANCE_ID would end it.
    pub fn validate_member(&self, member_id: &str, instance_id: Option<&Str>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.members.instance(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if holder != member_id => {
                    let is_unheard = self.members.get(holder).is_some_and(|member| member.is_unheard);
                    let code =
                        if is_unheard { ErrorCode::UnknownMemberId } else { ErrorCode::FencedInstanceId };
                    return Err(code);
                }
                Some(_) => {}
            }
        }
        if self.members.contains(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Restarts the member's session.
    pub fn touch_session(&mut self, cx: &mut Context<'_>, member_id: &str) {
        let timeout_ms = self.members.get(member_id).map_or(0, |member| i64::from(member.session_timeout_ms));
        self.set_session(cx, member_id, timeout_ms);
    }

    pub fn set_session(&mut self, cx: &mut Context<'_>, member_id: &str, timeout_ms: i64) {
        let at_ms = cx.now.mono_ms + timeout_ms;
        let Some(member) = self.members.get_mut(member_id) else { return };
        member.is_unheard = false;
        member.pulse.renewed_ms = cx.now.mono_ms;
        cx.set_timer(&self.id, Timer::Session(member.id.clone()), &mut member.deadline_ms, Some(at_ms));
    }

    /// Stops the timer of the member's session until it is touched again.
    pub fn stop_session(&mut self, cx: &mut Context<'_>, member_id: &str) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        cx.set_timer(&self.id, Timer::Session(member.id.clone()), &mut member.deadline_ms, None);
    }

    pub fn set_join_due(&mut self, cx: &mut Context<'_>, due: Option<(i64, JoinWait)>) {
        if let Some((old_ms, _)) = std::mem::replace(&mut self.join_due, due) {
            cx.timers.cancel(old_ms, &self.id, Timer::Join);
        }
        if let Some((at_ms, _)) = due {
            cx.timers.set(at_ms, &self.id, Timer::Join);
        }
    }

    pub fn set_sync_due(&mut self, cx: &mut Context<'_>, due_ms: Option<i64>) {
        cx.set_timer(&self.id, Timer::Sync, &mut self.sync_due, due_ms);
    }

    pub fn remove_pending(&mut self, cx: &mut Context<'_>, member_id: &str) -> bool {
        let Some((id, at_ms)) = self.pending.remove_entry(member_id) else { return false };
        cx.timers.cancel(at_ms, &self.id, Timer::Pending(id));
        true
    }

    pub fn clear_pending(&mut self, cx: &mut Context<'_>) {
        for (id, at_ms) in std::mem::take(&mut self.pending) {
            cx.timers.cancel(at_ms, &self.id, Timer::Pending(id));
        }
    }
}
