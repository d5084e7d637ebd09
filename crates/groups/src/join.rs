//! JoinGroup: which members are admitted, under which id, and which rebalance that starts.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember};
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::context::Context;
use super::explain::Cause;
use super::group::{Core, Group};
use super::kind::Kind;
use super::limits::{
    GROUP_ID_BYTES_MAX, ID_BYTES_MAX, MEMBER_PROTOCOLS_BYTES_MAX, NEW_MEMBER_JOIN_TIMEOUT_MS,
    PENDING_MEMBERS_MAX, RETURNING_PROTOCOLS_BYTES_MAX,
};
use super::members::{Member, PendingJoin, Protocol, bytes_of, member_bytes, offered_bytes};
use super::timers::Timer;
use super::{Client, GroupConfig, Reply, RequestId};

/// From this version on a new dynamic member has to join again with the id that it was given (KIP-394).
const ID_REQUIRED_SINCE: i16 = 4;
/// Earlier versions cannot represent a missing protocol.
const NULL_PROTOCOL_SINCE: i16 = 7;

/// A JoinGroup that is being processed.
pub(super) struct Join<'a> {
    pub request_id: RequestId,
    pub version: i16,
    pub client: &'a Client,
    pub request: &'a JoinGroupRequest,
    /// The decoded protocols of the request.
    pub protocols: &'a [Protocol],
    pub new_member_id: &'a Str,
}

impl Join<'_> {
    pub fn joining(&self) -> PendingJoin {
        PendingJoin {
            request_id: self.request_id,
            version: self.version,
            connection: Some(self.client.connection),
        }
    }

    /// Version 0 has one timeout for both purposes.
    pub fn rebalance_timeout_ms(&self) -> i32 {
        if self.version == 0 || self.request.rebalance_timeout_ms < 0 {
            self.request.session_timeout_ms
        } else {
            self.request.rebalance_timeout_ms
        }
    }

    /// Whether it is answered MEMBER_ID_REQUIRED.
    pub fn asks_for_id(&self) -> bool {
        let request = self.request;
        request.member_id.is_empty()
            && request.group_instance_id.is_none()
            && self.version >= ID_REQUIRED_SINCE
    }

    /// Copies the settings of the request to the member.
    pub fn update(&self, group: &mut ClassicGroup, member_id: &str) {
        group.members.set_protocols(member_id, self.protocols.to_vec());
        if let Some(member) = group.members.get_mut(member_id) {
            member.session_timeout_ms = self.request.session_timeout_ms;
            member.rebalance_timeout_ms = self.rebalance_timeout_ms();
        }
    }

    pub fn refuse(&self, cx: &mut Context<'_>, member_id: &Str, code: ErrorCode) {
        cx.reply(self.request_id, Reply::Join(join_error(self.version, member_id, code)));
    }

    /// Whether it contains names that are too long for a record.
    fn has_long_names(&self) -> bool {
        let instance_id = self.request.group_instance_id.as_ref();
        let mut names = self.request.protocols.iter().map(|protocol| &protocol.name);
        instance_id.is_some_and(|id| id.len() > ID_BYTES_MAX)
            || self.request.protocol_type.len() > ID_BYTES_MAX
            || names.any(|name| name.len() > ID_BYTES_MAX)
    }

    /// The existing member that sends the request.
    fn member<'g>(&self, group: &'g ClassicGroup) -> Option<&'g Member> {
        let instance = self.request.group_instance_id.as_ref().and_then(|id| group.members.instance(id));
        group.members.get(instance.unwrap_or(&self.request.member_id))
    }

    /// Whether it is admitted even though the shard has no memory left.
    pub fn needs_no_room(&self, group: &ClassicGroup) -> bool {
        self.member(group).is_some() && bytes_of(self.protocols) <= RETURNING_PROTOCOLS_BYTES_MAX
    }

    /// By how many bytes it would make the group grow.
    pub fn growth(&self, group: Option<&ClassicGroup>) -> usize {
        match group.and_then(|group| self.member(group)) {
            Some(member) => bytes_of(self.protocols).saturating_sub(bytes_of(&member.protocols)),
            None => {
                member_bytes(self.client, self.request.group_instance_id.as_ref()) + bytes_of(self.protocols)
            }
        }
    }
}

/// A response that admits nobody.
pub(super) fn join_error(version: i16, member_id: &Str, code: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code.code(),
        member_id: member_id.clone(),
        protocol_name: (version < NULL_PROTOCOL_SINCE).then(Str::default),
        ..JoinGroupResponse::default()
    }
}

/// The checks that do not need the group.
pub(super) fn check(config: &GroupConfig, join: &Join<'_>) -> Result<(), ErrorCode> {
    let timeouts_ms = config.session_timeout_ms_min..=config.session_timeout_ms_max;
    if join.request.group_id.is_empty() {
        Err(ErrorCode::InvalidGroupId)
    } else if !timeouts_ms.contains(&join.request.session_timeout_ms) {
        Err(ErrorCode::InvalidSessionTimeout)
    } else if join.request.group_id.len() > GROUP_ID_BYTES_MAX {
        Err(ErrorCode::InvalidGroupId)
    } else if offered_bytes(&join.request.protocols) > MEMBER_PROTOCOLS_BYTES_MAX || join.has_long_names() {
        Err(ErrorCode::InvalidRequest)
    } else {
        Ok(())
    }
}

/// The group and its current generation, as a response to one of its members.
pub(super) fn join_response(
    group: &ClassicGroup,
    version: i16,
    member_id: &Str,
    with_members: bool,
) -> JoinGroupResponse {
    JoinGroupResponse {
        generation_id: group.generation,
        protocol_type: group.protocol_type.clone(),
        protocol_name: match &group.protocol {
            None if version < NULL_PROTOCOL_SINCE => Some(Str::default()),
            protocol => protocol.clone(),
        },
        leader: group.leader.clone().unwrap_or_default(),
        member_id: member_id.clone(),
        members: if with_members { subscriptions(group) } else { Vec::new() },
        ..JoinGroupResponse::default()
    }
}

/// The members' metadata, from which the leader computes the assignment.
fn subscriptions(group: &ClassicGroup) -> Vec<JoinGroupResponseMember> {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    group
        .members
        .in_order()
        .map(|member| JoinGroupResponseMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
            ..JoinGroupResponseMember::default()
        })
        .collect()
}

impl Group {
    pub(super) fn join(&mut self, cx: &mut Context<'_>, join: &Join<'_>) {
        let member_id = &join.request.member_id;
        if self.hosts_classic_members() {
            return self.join_consumers(cx, join);
        }
        if self.kind.classic().is_none() {
            if !self.kind.can_change() {
                return join.refuse(cx, member_id, ErrorCode::InconsistentGroupProtocol);
            }
            if !member_id.is_empty() {
                return join.refuse(cx, member_id, ErrorCode::UnknownMemberId);
            }
            // Classic records are not queued, and must not overtake those of the former type.
            if !self.core.queue.is_empty() {
                return join.refuse(cx, member_id, ErrorCode::CoordinatorLoadInProgress);
            }
            self.end_modern(cx);
        }
        if let Kind::Classic(classic) = &mut self.kind {
            classic.join(cx, &mut self.core, join);
        }
    }
}

impl ClassicGroup {
    fn join(&mut self, cx: &mut Context<'_>, core: &mut Core, join: &Join<'_>) {
        let member_id = &join.request.member_id;
        let nobody = Str::default();
        if self.state == State::Dead {
            return join.refuse(cx, member_id, ErrorCode::CoordinatorNotAvailable);
        }
        if self.is_downgrading(core) {
            return join.refuse(cx, member_id, ErrorCode::CoordinatorLoadInProgress);
        }
        if !self.has_room(cx.config, join) {
            // A refused client is no longer a member, and has to start over.
            if self.remove_pending(cx, member_id) {
                self.maybe_complete_join(cx, core);
            }
            if self.members.contains(member_id) {
                self.remove_member(cx, core, member_id, ErrorCode::GroupMaxSizeReached, Cause::TooMany);
            }
            return join.refuse(cx, &nobody, ErrorCode::GroupMaxSizeReached);
        }
        if !self.supports(join.request) {
            return join.refuse(cx, member_id, ErrorCode::InconsistentGroupProtocol);
        }
        if member_id.is_empty() {
            self.join_new(cx, core, join);
        } else {
            self.join_known(cx, core, join);
        }
    }

    /// Whether `group.max.size` admits it. During a rebalance only the members that have joined count, since the others may not come
    /// back.
    fn has_room(&self, config: &GroupConfig, join: &Join<'_>) -> bool {
        let id = join.request.member_id.as_str();
        if self.pending.contains_key(id) {
            // It was counted when it got its id; now only members that have joined count.
            return self.seats_taken() < config.size_max;
        }
        let member = self.members.get(id);
        let returns =
            join.request.group_instance_id.as_ref().is_some_and(|i| self.members.instance(i).is_some());
        let promised = if join.asks_for_id() { self.pending.len() } else { 0 };
        let seated = match self.state {
            State::PreparingRebalance => {
                member.is_some_and(|member| member.joining.is_some() || member.instance_id.is_some())
            }
            State::CompletingRebalance | State::Stable => member.is_some(),
            State::Empty | State::Dead => false,
        };
        seated
            || returns
            || (self.seats_taken() + promised < config.size_max && promised < PENDING_MEMBERS_MAX)
    }

    fn seats_taken(&self) -> usize {
        match self.state {
            State::PreparingRebalance => self.members.staying_count(),
            State::Empty | State::Dead | State::CompletingRebalance | State::Stable => self.members.len(),
        }
    }

    /// Whether the group and the new member would still have a protocol in common.
    fn supports(&self, request: &JoinGroupRequest) -> bool {
        if self.state == State::Empty || self.members.is_empty() {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request.protocols.iter().any(|protocol| self.members.all_support(&protocol.name))
    }

    fn join_new(&mut self, cx: &mut Context<'_>, core: &mut Core, join: &Join<'_>) {
        let new_id = join.new_member_id.detached();
        match &join.request.group_instance_id {
            Some(instance_id) => match self.members.instance(instance_id).cloned() {
                Some(old_id) => self.replace_static(cx, core, join, &old_id, &new_id),
                None => self.add_member(cx, core, join, &new_id),
            },
            None if join.asks_for_id() => {
                let at_ms = cx.now.mono_ms + i64::from(join.request.session_timeout_ms);
                cx.timers.set(at_ms, &self.id, Timer::Pending(new_id.clone()));
                self.pending.insert(new_id.clone(), at_ms);
                join.refuse(cx, &new_id, ErrorCode::MemberIdRequired);
            }
            None => self.add_member(cx, core, join, &new_id),
        }
    }

    fn join_known(&mut self, cx: &mut Context<'_>, core: &mut Core, join: &Join<'_>) {
        let member_id = &join.request.member_id;
        let instance_id = join.request.group_instance_id.as_ref();
        if instance_id.is_none() && self.remove_pending(cx, member_id) {
            return self.add_member(cx, core, join, &member_id.detached());
        }
        if let Err(code) = self.validate_member(member_id, instance_id) {
            return join.refuse(cx, member_id, code);
        }
        let is_leader = self.is_leader(member_id);
        let changed = self.members.get(member_id).is_some_and(|member| !member.matches(join.protocols));
        match self.state {
            State::PreparingRebalance => self.rejoin(cx, core, join, changed),
            // The response to its earlier JoinGroup was lost.
            State::CompletingRebalance if !changed => {
                let response = join_response(self, join.version, member_id, is_leader);
                cx.reply(join.request_id, Reply::Join(response));
            }
            // A leader that joins again wants a rebalance for reasons that its own metadata does not show.
            State::Stable if !changed && !is_leader => {
                let response = join_response(self, join.version, member_id, false);
                cx.reply(join.request_id, Reply::Join(response));
            }
            State::CompletingRebalance | State::Stable => self.rejoin(cx, core, join, changed),
            State::Empty | State::Dead => join.refuse(cx, member_id, ErrorCode::UnknownMemberId),
        }
    }

    fn rejoin(&mut self, cx: &mut Context<'_>, core: &mut Core, join: &Join<'_>, changed: bool) {
        let member_id = &join.request.member_id;
        let wants_other = self.members.get(member_id).is_some_and(|member| member.differs(join.protocols));
        join.update(self, member_id);
        self.wait_for_rebalance(cx, join, member_id);
        let begins = self.state != State::PreparingRebalance;
        let asked =
            || join.request.reason.as_ref().filter(|reason| !reason.is_empty()).map(ToString::to_string);
        // Most members join again because a rebalance has begun. Only one that starts it, or asks for something else, is a cause.
        let cause = if wants_other {
            Some(Cause::Changed)
        } else if begins {
            Some(Cause::Asked(
                asked().unwrap_or_else(|| self.reason_to_rejoin(member_id, changed).to_owned()),
            ))
        } else {
            None
        };
        if let Some(cause) = cause {
            self.note_member(cx, core, member_id, &cause);
        }
        self.rebalance_or_complete(cx, core);
    }

    fn reason_to_rejoin(&self, member_id: &str, changed: bool) -> &'static str {
        match (changed, self.is_leader(member_id)) {
            (true, _) => "its metadata changed",
            (false, true) => "the leader asks for it",
            (false, false) => "no reason given",
        }
    }

    fn wait_for_rebalance(&mut self, cx: &mut Context<'_>, join: &Join<'_>, member_id: &str) {
        if let Some(old) = self.members.set_joining(member_id, join.joining()) {
            let response = join_error(old.version, &member_id.into(), ErrorCode::RebalanceInProgress);
            cx.reply(old.request_id, Reply::Join(response));
        }
    }

    fn add_member(&mut self, cx: &mut Context<'_>, core: &mut Core, join: &Join<'_>, member_id: &Str) {
        let client = join.client.detached();
        let instance_id = join.request.group_instance_id.as_ref().map(Str::detached);
        if self.members.is_empty() {
            self.protocol_type = Some(join.request.protocol_type.detached());
        }
        let mut member = Member::new(member_id.clone(), instance_id, client);
        member.is_new = true;
        self.members.insert(member);
        join.update(self, member_id);
        self.members.set_joining(member_id, join.joining());
        if self.leader.is_none() {
            self.leader = Some(member_id.clone());
        }
        self.member_added |= self.state == State::PreparingRebalance && self.was_empty;
        self.note_member(
            cx,
            core,
            member_id,
            &Cause::Joined(join.request.reason.as_ref().map(ToString::to_string)),
        );
        // While it waits it sends no heartbeats, so that nobody notices when its client is gone. It has to get its answer or join again
        // within this time: otherwise clients that give up and start over would fill the group.
        self.set_session(cx, member_id, NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.rebalance_or_complete(cx, core);
    }
}
