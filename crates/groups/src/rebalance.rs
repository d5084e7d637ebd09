//! Rebalances, from one generation to the next: which members are waited for, when a rebalance is complete, and who leads.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, JoinWait, State};
use super::context::Context;
use super::explain::Cause;
use super::group::Core;
use super::join::{join_error, join_response};
use super::limits::SUBSCRIBED_TOPICS_MAX;
use super::pending_stores::Write;
use super::record::group_metadata;
use super::sync::sync_error;
use super::{Event, Reply};

impl ClassicGroup {
    /// After a change, starts a rebalance, or completes the one in progress if possible.
    pub(super) fn rebalance_or_complete(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        match self.state {
            State::Empty | State::CompletingRebalance | State::Stable => self.prepare_rebalance(cx, core),
            State::PreparingRebalance => self.maybe_complete_join(cx, core),
            State::Dead => {}
        }
    }

    pub(super) fn prepare_rebalance(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        if self.state == State::CompletingRebalance {
            self.refuse_assignment(cx, ErrorCode::RebalanceInProgress);
        }
        self.set_sync_due(cx, None);
        self.assignment_store = None;
        self.was_empty = self.state == State::Empty;
        self.set_state(cx, core, State::PreparingRebalance);
        if self.was_empty {
            let delay_ms = i64::from(cx.config.initial_rebalance_delay_ms.max(0));
            let remaining_ms = (self.members.rebalance_timeout_ms() - delay_ms).max(0);
            self.member_added = false;
            if delay_ms == 0 {
                return self.complete_join(cx, core);
            }
            let wait = JoinWait::Initial { delay_ms, remaining_ms };
            self.set_join_due(cx, Some((cx.now.mono_ms + delay_ms, wait)));
        } else if self.has_all_joined() {
            self.complete_join(cx, core);
        } else {
            self.wait_for_members(cx);
        }
    }

    fn wait_for_members(&mut self, cx: &mut Context<'_>) {
        let at_ms = cx.now.mono_ms + self.members.rebalance_timeout_ms();
        self.set_join_due(cx, Some((at_ms, JoinWait::Members)));
    }

    fn has_all_joined(&self) -> bool {
        self.members.joining_count() == self.members.len() && self.pending.is_empty()
    }

    /// Completes the rebalance if all members have joined. The first rebalance of an empty group always waits for its delay.
    pub(super) fn maybe_complete_join(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        if self.state == State::PreparingRebalance && !self.was_empty && self.has_all_joined() {
            self.complete_join(cx, core);
        }
    }

    /// The rebalance has waited long enough.
    pub(super) fn join_is_due(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        match self.join_due.take().map(|(_, wait)| wait) {
            Some(JoinWait::Initial { delay_ms, remaining_ms }) if self.member_added && remaining_ms != 0 => {
                self.member_added = false;
                let next_ms = i64::from(cx.config.initial_rebalance_delay_ms.max(0)).min(remaining_ms);
                let wait =
                    JoinWait::Initial { delay_ms: next_ms, remaining_ms: (remaining_ms - delay_ms).max(0) };
                self.set_join_due(cx, Some((cx.now.mono_ms + next_ms, wait)));
            }
            Some(JoinWait::Initial { .. } | JoinWait::Members) => self.complete_join(cx, core),
            None => {}
        }
    }

    /// Begins the next generation with the members that have joined. Static members that have not are kept until their sessions end.
    fn complete_join(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        self.set_join_due(cx, None);
        let absent: Vec<Str> = self
            .members
            .in_order()
            .filter(|member| member.joining.is_none() && member.instance_id.is_none())
            .map(|member| member.id.clone())
            .collect();
        for id in absent {
            self.note_member(cx, core, &id, &Cause::DidNotRejoin);
            self.drop_member(cx, &id, ErrorCode::UnknownMemberId);
        }
        if self.members.is_empty() {
            return self.become_empty(cx, core);
        }
        if !self.elect_joined_leader() {
            // Only static members are left, and none has joined. They are waited for until their sessions end.
            return self.wait_for_members(cx);
        }
        self.generation = self.generation.wrapping_add(1).max(0);
        self.protocol = self.members.vote();
        self.subscribed = self.computed_subscription();
        self.set_state(cx, core, State::CompletingRebalance);
        self.was_empty = false;
        self.pending_sync.clear();
        self.send_join_responses(cx);
        let at_ms = cx.now.mono_ms + self.members.rebalance_timeout_ms();
        self.set_sync_due(cx, Some(at_ms));
    }

    fn send_join_responses(&mut self, cx: &mut Context<'_>) {
        for id in self.members.ids_in_order() {
            if let Some(joining) = self.members.take_joining(&id) {
                let response = join_response(self, joining.version, &id, self.is_leader(&id));
                cx.reply(joining.request_id, Reply::Join(response));
                self.touch_session(cx, &id);
            }
            if let Some(member) = self.members.get_mut(&id) {
                member.is_new = false;
            }
            self.pending_sync.insert(id);
        }
    }

    fn become_empty(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        self.generation = self.generation.wrapping_add(1).max(0);
        self.protocol = None;
        self.leader = None;
        self.subscribed = self.computed_subscription();
        self.was_empty = false;
        self.pending_sync.clear();
        if self.pending.is_empty() {
            // Frees the last node of the map.
            self.pending.clear();
        }
        self.set_state(cx, core, State::Empty);
        let record = group_metadata(self, core, None);
        self.store(cx, core, record, Write::Empty);
        let reasons = core.history.emptied(cx.now.wall_ms, self.generation);
        cx.log(Event::Emptied { group_id: self.id.clone(), generation: self.generation, reasons });
    }

    /// Ensures that the leader is a member that has joined. Returns false when there is none.
    /// A disconnected member is the last choice: the group would wait a whole session for its assignment.
    fn elect_joined_leader(&mut self) -> bool {
        let present = self.leader.as_ref().and_then(|id| self.members.get(id));
        let candidates = present.into_iter().chain(self.members.in_order());
        let joined = candidates.filter_map(|member| Some((&member.id, member.joining?)));
        let Some((id, _)) = joined.min_by_key(|(_, joining)| joining.connection.is_none()) else {
            return false;
        };
        self.leader = Some(id.clone());
        true
    }

    /// Topics of all members; empty without members, `None` where the metadata cannot be decoded or contains too many.
    pub(super) fn computed_subscription(&self) -> Option<BTreeSet<u64>> {
        self.protocol_type.as_ref()?;
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol.as_deref().filter(|_| self.is_consumer())?;
        // Most members subscribe to the same topics.
        let mut distinct = BTreeMap::new();
        for member in self.members.in_order() {
            let topics = member.topics(protocol)?;
            distinct.insert(topics.hash, &*topics.each);
        }
        let count: usize = distinct.values().map(|topics| topics.len()).sum();
        (count <= SUBSCRIBED_TOPICS_MAX).then(|| distinct.into_values().flatten().copied().collect())
    }

    /// Removes the members that have not sent SyncGroup in time.
    pub(super) fn sync_is_due(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        self.sync_due = None;
        if !matches!(self.state, State::CompletingRebalance | State::Stable) || self.pending_sync.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.pending_sync) {
            self.note_member(cx, core, &id, &Cause::DidNotSync);
            self.drop_member(cx, &id, ErrorCode::UnknownMemberId);
        }
        self.prepare_rebalance(cx, core);
    }

    /// Removes a member, and answers its waiting requests with `code`. The caller has to start a rebalance if one is needed.
    pub(super) fn drop_member(&mut self, cx: &mut Context<'_>, member_id: &str, code: ErrorCode) {
        self.stop_session(cx, member_id);
        let Some(member) = self.members.remove(member_id) else { return };
        if let Some(joining) = member.joining {
            let response = join_error(joining.version, &Str::default(), code);
            cx.reply(joining.request_id, Reply::Join(response));
        }
        if let Some(request_id) = member.syncing {
            cx.reply(request_id, Reply::Sync(sync_error(code)));
        }
        self.pending_sync.remove(member_id);
        if self.is_leader(member_id) {
            self.leader = self.members.in_order().next().map(|member| member.id.clone());
        }
    }

    /// Removes a member, and starts or completes a rebalance.
    pub(super) fn remove_member(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        member_id: &str,
        code: ErrorCode,
        cause: Cause,
    ) {
        self.note_member(cx, core, member_id, &cause);
        self.drop_member(cx, member_id, code);
        self.rebalance_or_complete(cx, core);
    }
}
