//! LeaveGroup: removes one or several members, by member id or by instance id.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse,
};
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::context::Context;
use super::explain::Cause;
use super::group::{Core, Group};
use super::kind::Kind;
use super::{Reply, RequestId};

/// The first version with a list of members.
const BATCHED_SINCE: i16 = 3;

/// The members named in a request of any version.
fn identities(request: &LeaveGroupRequest, version: i16) -> Vec<MemberIdentity> {
    if version >= BATCHED_SINCE {
        return request.members.clone();
    }
    vec![MemberIdentity { member_id: request.member_id.clone(), ..MemberIdentity::default() }]
}

/// The response in the format of the version: old versions have no list of members.
fn response(version: i16, code: ErrorCode, members: Vec<MemberResponse>) -> LeaveGroupResponse {
    let mut out = LeaveGroupResponse { error_code: code.code(), ..LeaveGroupResponse::default() };
    if version >= BATCHED_SINCE {
        out.members = members;
    } else if code == ErrorCode::None {
        out.error_code = members.first().map_or(0, |member| member.error_code);
    }
    out
}

/// The response with the code that `leave` returns for each member of the request.
pub(super) fn each(
    request: &LeaveGroupRequest,
    version: i16,
    mut leave: impl FnMut(&MemberIdentity) -> ErrorCode,
) -> LeaveGroupResponse {
    let members = identities(request, version).into_iter().map(|member| {
        let code = leave(&member);
        answer(member, code)
    });
    response(version, ErrorCode::None, members.collect())
}

/// A response with an error for the whole request.
pub(super) fn refused(version: i16, code: ErrorCode) -> LeaveGroupResponse {
    response(version, code, Vec::new())
}

fn answer(member: MemberIdentity, code: ErrorCode) -> MemberResponse {
    MemberResponse {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code: code.code(),
        ..MemberResponse::default()
    }
}

impl Group {
    pub(super) fn leave(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &LeaveGroupRequest,
        version: i16,
    ) {
        if self.kind.is_dead() {
            let refused = refused(version, ErrorCode::CoordinatorNotAvailable);
            return cx.reply(request_id, Reply::Leave(refused));
        }
        if self.hosts_classic_members() {
            return self.leave_consumers(cx, request_id, request, version);
        }
        let Self { core, kind: Kind::Classic(classic) } = self else {
            return cx
                .reply(request_id, Reply::Leave(each(request, version, |_| ErrorCode::UnknownMemberId)));
        };
        let mut left = false;
        let response = each(request, version, |member| classic.leave_one(cx, core, member, &mut left));
        cx.reply(request_id, Reply::Leave(response));
        if left {
            classic.rebalance_or_complete(cx, core);
        }
    }
}

impl ClassicGroup {
    /// Sets `left` when the group has to react.
    fn leave_one(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        member: &MemberIdentity,
        left: &mut bool,
    ) -> ErrorCode {
        let id: Str = if member.member_id.is_empty() {
            // An administrator removes a static member.
            let instance_id = member.group_instance_id.as_deref().unwrap_or_default();
            match self.members.instance(instance_id) {
                Some(id) => id.clone(),
                None => return ErrorCode::UnknownMemberId,
            }
        } else if self.remove_pending(cx, &member.member_id) {
            *left |= self.state == State::PreparingRebalance;
            return ErrorCode::None;
        } else {
            if let Err(code) = self.validate_member(&member.member_id, member.group_instance_id.as_ref()) {
                return code;
            }
            member.member_id.clone()
        };
        self.note_member(cx, core, &id, &Cause::Left(member.reason.as_ref().map(ToString::to_string)));
        self.drop_member(cx, &id, ErrorCode::UnknownMemberId);
        *left = true;
        ErrorCode::None
    }
}
