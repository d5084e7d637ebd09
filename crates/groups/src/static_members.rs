//! Static members (KIP-345): a client that joins with a known instance id replaces the member that had it, without a rebalance if nothing
//! changes for the others.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::context::Context;
use super::explain::Cause;
use super::group::Core;
use super::join::{Join, join_error, join_response};
use super::members::Member;
use super::pending_stores::Write;
use super::record::group_metadata;
use super::sync::sync_error;
use super::{Reply, RequestId, StoreError};

/// From this version on the response can tell the leader that the assignment remains valid (KIP-814).
const SKIP_ASSIGNMENT_SINCE: i16 = 9;

impl ClassicGroup {
    /// A static member has joined again without its member id.
    pub(super) fn replace_static(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        join: &Join<'_>,
        old_id: &Str,
        new_id: &Str,
    ) {
        self.fence(cx, old_id);
        let Some(old) = self.members.get(old_id).cloned() else { return };
        let old_leader = self.leader.clone();
        self.rename_member(cx, core, old_id, new_id);
        self.members.set_client(new_id, join.client.detached());
        join.update(self, new_id);
        self.members.set_joining(new_id, join.joining());
        // It is not new, since it replaces a member: as in Kafka it may wait for the whole rebalance. That holds even if the old member
        // had only just joined.
        if let Some(member) = self.members.get_mut(new_id) {
            member.is_new = false;
        }
        self.touch_session(cx, new_id);
        let cause = Cause::Replaced(old_id.clone());
        if self.state == State::Stable && !self.changes_assignment(&old, new_id) {
            self.note_event(cx, core, new_id, &cause);
            self.store_static(cx, core, join.request_id, old, new_id, old_leader);
        } else {
            // The leader may be about to assign partitions to the old id, which no client would ever request.
            self.note_member(cx, core, new_id, &cause);
            self.rebalance_or_complete(cx, core);
        }
    }

    /// Answers the waiting requests of the old member with FENCED_INSTANCE_ID.
    fn fence(&mut self, cx: &mut Context<'_>, old_id: &Str) {
        if let Some(old) = self.members.take_joining(old_id) {
            cx.reply(
                old.request_id,
                Reply::Join(join_error(old.version, old_id, ErrorCode::FencedInstanceId)),
            );
        }
        if let Some(request_id) = self.members.get_mut(old_id).and_then(|member| member.syncing.take()) {
            cx.reply(request_id, Reply::Sync(sync_error(ErrorCode::FencedInstanceId)));
        }
    }

    fn rename_member(&mut self, cx: &mut Context<'_>, core: &mut Core, old_id: &Str, new_id: &Str) {
        self.stop_session(cx, old_id);
        self.members.rename(old_id, new_id);
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
        if self.pending_sync.remove(old_id) {
            self.pending_sync.insert(new_id.clone());
        }
        core.history.rename(old_id, new_id);
    }

    /// Whether the group would vote for another protocol, or the member subscribes to other topics than before. The partitions that it
    /// owned do not count: a restarted client does not know them.
    fn changes_assignment(&self, old: &Member, new_id: &str) -> bool {
        let Some(member) = self.members.get(new_id) else { return false };
        if self.members.vote() != self.protocol {
            return true;
        }
        let protocol = self.protocol.as_deref().unwrap_or_default();
        old.topics(protocol) != member.topics(protocol)
    }

    fn store_static(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        request_id: RequestId,
        old: Member,
        new_id: &Str,
        old_leader: Option<Str>,
    ) {
        let record = group_metadata(self, core, None);
        let write = Write::StaticMember {
            request_id,
            generation: self.generation,
            new_id: new_id.clone(),
            old: Box::new(old),
            old_leader,
        };
        self.store(cx, core, record, write);
    }

    /// The new id is in the log: the member gets the assignment of the old one.
    pub(super) fn static_stored(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        generation: i32,
        new_id: &Str,
        old_leader: Option<Str>,
    ) {
        if self.state != State::Stable || self.generation != generation {
            // A rebalance has begun, and the member has joined it.
            return;
        }
        let Some(joining) = self.members.get(new_id).and_then(|member| member.joining) else { return };
        if joining.request_id != request_id {
            return;
        }
        self.members.take_joining(new_id);
        self.touch_session(cx, new_id);
        let is_leader = self.is_leader(new_id);
        let skips = joining.version >= SKIP_ASSIGNMENT_SINCE;
        let mut response = join_response(self, joining.version, new_id, is_leader && skips);
        response.skip_assignment = is_leader && skips;
        if !skips {
            // An old client that sees itself as leader would send a new assignment, which would be ignored.
            response.leader = old_leader.unwrap_or_default();
        }
        cx.reply(joining.request_id, Reply::Join(response));
    }

    /// The new id could not be stored: the old one remains valid.
    pub(super) fn static_not_stored(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        request_id: RequestId,
        new_id: &Str,
        old: Member,
        error: StoreError,
    ) {
        if self.state != State::Stable {
            return;
        }
        if !self.members.contains(new_id) {
            // This member was replaced in turn. If that is undone, too, the same old member returns.
            for write in cx.stores.of_group(&self.id) {
                if let Write::StaticMember { old: next, .. } = write
                    && next.id == *new_id
                {
                    **next = old.clone();
                }
            }
            return;
        }
        let waits = self.members.get(new_id).and_then(|member| member.joining);
        if let Some(joining) = waits.filter(|joining| joining.request_id == request_id) {
            self.members.take_joining(new_id);
            let mut response = join_error(joining.version, &Str::default(), error.code());
            response.generation_id = self.generation;
            cx.reply(joining.request_id, Reply::Join(response));
        }
        let old_id = old.id.clone();
        self.rename_member(cx, core, new_id, &old_id);
        self.members.set_client(&old_id, old.client);
        self.members.set_protocols(&old_id, old.protocols);
        if let Some(member) = self.members.get_mut(&old_id) {
            member.session_timeout_ms = old.session_timeout_ms;
            member.rebalance_timeout_ms = old.rebalance_timeout_ms;
        }
        self.touch_session(cx, &old_id);
    }
}
