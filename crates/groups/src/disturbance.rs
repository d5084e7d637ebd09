//! What a user's test may do to a group on demand: a rebalance, and the end of a member's session.
//!
//! An ordinary rebalance takes partitions only from eager members: the others keep what stays theirs, which is everything if nothing has
//! changed. So each member is marked, and is assigned nothing until it owns nothing. Less than was computed is always safe to assign. The
//! marks are not stored: under the next coordinator the rebalance ends as an ordinary one.

use bytes::Bytes;
use ottla_cluster::state_record::with_version;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::consumer::consumer_message;
use super::context::{Assignments, Context};
use super::explain::{Cause, shown};
use super::group::{Core, Group};
use super::kind::match_kind;
use super::modern::{Change, Departure, GroupType, Member, ModernGroup, STATIC_LEAVE_EPOCH};
use super::{Action, GroupShard, Now, Refusal, Reply, RequestId};

/// The assignor of Kafka Streams. Its clients fail if their partitions do not fit the tasks in the assignment's user data.
const STREAMS_PROTOCOL: &str = "stream";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// Every member loses its partitions, and gets some again.
    Rebalance,
    /// The session of the member with this member id or instance id ends; without an id, that of any.
    ExpireMember(Option<Str>),
}

impl GroupShard {
    pub(super) fn disturb(
        &mut self,
        now: Now,
        request_id: RequestId,
        group_id: &Str,
        disturbance: &Disturbance,
        out: &mut Vec<Action>,
    ) {
        if !self.groups.contains_key(group_id) {
            let text = format!("group {} does not exist", shown(group_id));
            let reply = Reply::Disturbed(Err(Refusal::new(ErrorCode::GroupIdNotFound, text)));
            return out.push(Action::Reply { request_id, reply });
        }
        self.with_group(now, group_id, out, |group, cx| {
            let reply = Reply::Disturbed(group.disturb(cx, disturbance));
            group.core.reply_when_stored(request_id, reply, |code| Reply::Disturbed(Err(code.into())));
        });
    }
}

impl Group {
    fn disturb(&mut self, cx: &mut Context<'_>, disturbance: &Disturbance) -> Result<String, Refusal> {
        let Self { core, kind } = self;
        let (group, count) = (shown(&core.id).to_owned(), kind.members_count());
        if count == 0 {
            return Err(Refusal::new(ErrorCode::UnknownMemberId, format!("group {group} has no members")));
        }
        if core.queue.is_full() {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        match disturbance {
            Disturbance::Rebalance => {
                match_kind!(kind, classic => classic.reassign_all(cx, core), modern => modern.reassign_all());
                let members = if count == 1 { "member" } else { "members" };
                let note =
                    if kind.has_offsets() { "" } else { "; those of a share group keep their partitions" };
                Ok(format!("group {group} rebalances with {count} {members}{note}"))
            }
            Disturbance::ExpireMember(named) => {
                let named = named.as_deref();
                let expired = match_kind!(kind,
                    classic => classic.expire(cx, core, named),
                    modern => modern.expire(cx, named),
                );
                let id = expired.ok_or_else(|| {
                    let text = format!("group {group} has no member {}", shown(named.unwrap_or_default()));
                    Refusal::new(ErrorCode::UnknownMemberId, text)
                })?;
                Ok(format!("member {id} of group {group} has expired"))
            }
        }
    }
}

impl ClassicGroup {
    fn reassign_all(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        core.history.note_group(cx, self.generation, &Cause::Demanded);
        if self.protocol.as_deref() == Some(STREAMS_PROTOCOL) {
            // Its members get ILLEGAL_GENERATION instead, at which they give up their tasks as lost.
            self.generation = self.generation.wrapping_add(1).max(0);
        } else if self.is_consumer() {
            for id in self.members.ids_in_order() {
                self.members.get_mut(&id).expect("it has just been listed").must_release = true;
            }
        }
        self.rebalance_or_complete(cx, core);
    }

    /// Without a name, the oldest member expires.
    fn expire(&mut self, cx: &mut Context<'_>, core: &mut Core, named: Option<&str>) -> Option<Str> {
        let id = match named {
            Some(name) => self.members.get(name).map(|member| &member.id).or(self.members.instance(name)),
            None => self.members.in_order().next().map(|member| &member.id),
        };
        let id = id?.clone();
        self.remove_member(cx, core, &id, ErrorCode::UnknownMemberId, Cause::TimedOut);
        Some(id)
    }

    /// Takes the partitions out of the assignments of marked members that have joined as owners. Returns whether there are any.
    pub(super) fn withhold(&mut self, assignments: &mut Assignments) -> bool {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut is_withheld = false;
        for (id, assignment) in assignments {
            let Some(member) = self.members.get_mut(id).filter(|member| member.must_release) else {
                continue;
            };
            member.must_release = owns_partitions(&member.metadata(protocol));
            if member.must_release {
                *assignment = with_version(0, 0, &ConsumerProtocolAssignment::default());
                is_withheld = true;
            }
        }
        is_withheld
    }

    /// Begins the next rebalance at the heartbeat of a member that has been given nothing. A cooperative client would join by itself, but
    /// an eager one that names its former partitions would wait for ever.
    pub(super) fn end_withholding(&mut self, cx: &mut Context<'_>, core: &mut Core, member_id: &str) {
        if self.state == State::Stable
            && !self.pending_sync.contains(member_id)
            && self.members.get_mut(member_id).is_some_and(|member| std::mem::take(&mut member.must_release))
        {
            core.history.note_group(cx, self.generation, &Cause::Demanded);
            self.prepare_rebalance(cx, core);
        }
    }
}

fn owns_partitions(metadata: &Bytes) -> bool {
    // Version 1 is the first with owned partitions, and later ones begin with its fields.
    let subscription: Option<ConsumerProtocolSubscription> = consumer_message(metadata, 1);
    subscription.is_some_and(|said| said.owned_partitions.iter().any(|topic| !topic.partitions.is_empty()))
}

impl<T: GroupType> ModernGroup<T> {
    fn reassign_all(&mut self) {
        self.release_all();
        self.changes.push(Change::Demanded);
        self.bump_epoch();
    }

    /// Without a name, a member expires that is at work, if there is one.
    fn expire(&mut self, cx: &mut Context<'_>, named: Option<&str>) -> Option<Str> {
        let rank = |member: &&Member<T>| {
            (member.current.epoch == STATIC_LEAVE_EPOCH, member.current.assigned.is_empty())
        };
        let member = match named {
            Some(name) => self.members().get(name).or(self.static_member(name)),
            None => self.members().values().min_by_key(rank),
        };
        let id = member?.id.clone();
        self.remove_member(cx, &id, Departure::SessionExpired);
        Some(id)
    }
}
