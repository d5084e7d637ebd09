//! Heartbeat, and expiry of a member's session.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use super::classic::{ClassicGroup, State};
use super::context::Context;
use super::explain::Cause;
use super::group::{Core, Group};
use super::kind::match_kind;
use super::{Reply, RequestId};

pub(super) fn heartbeat_reply(code: ErrorCode) -> Reply {
    Reply::Heartbeat(HeartbeatResponse { error_code: code.code(), ..HeartbeatResponse::default() })
}

impl Group {
    pub(super) fn heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &HeartbeatRequest,
    ) {
        if self.hosts_classic_members() {
            return self.heartbeat_consumers(cx, request_id, request);
        }
        let code = match_kind!(&mut self.kind,
            classic => classic.heartbeat_code(cx, &mut self.core, request),
            _ => ErrorCode::UnknownMemberId,
        );
        cx.reply(request_id, heartbeat_reply(code));
    }
}

impl ClassicGroup {
    fn heartbeat_code(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        if self.state == State::Dead {
            return ErrorCode::CoordinatorNotAvailable;
        }
        if let Err(code) = self.validate_member(&request.member_id, request.group_instance_id.as_ref()) {
            return code;
        }
        if request.generation_id != self.generation {
            return ErrorCode::IllegalGeneration;
        }
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.pulse.note_heartbeat(cx.now.mono_ms);
        }
        self.end_withholding(cx, core, &request.member_id);
        match self.state {
            State::Empty | State::Dead => ErrorCode::UnknownMemberId,
            State::PreparingRebalance => {
                self.touch_session(cx, &request.member_id);
                ErrorCode::RebalanceInProgress
            }
            // A client may start its heartbeats before its SyncGroup is answered.
            State::CompletingRebalance | State::Stable => {
                self.touch_session(cx, &request.member_id);
                ErrorCode::None
            }
        }
    }

    /// A member's session has expired. Members that wait for a response stay.
    pub(super) fn session_is_due(&mut self, cx: &mut Context<'_>, core: &mut Core, member_id: &str) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        member.deadline_ms = None;
        let waits = member.joining.is_some() || member.syncing.is_some();
        // A new member may wait only for a limited time, since its client may have given up.
        if member.is_new || !waits {
            self.remove_member(cx, core, member_id, ErrorCode::UnknownMemberId, Cause::TimedOut);
        }
    }

    /// A member that was given an id has not joined with it in time.
    pub(super) fn pending_is_due(&mut self, cx: &mut Context<'_>, core: &mut Core, member_id: &str) {
        self.pending.remove(member_id);
        self.maybe_complete_join(cx, core);
    }
}
