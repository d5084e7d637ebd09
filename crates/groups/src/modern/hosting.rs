//! How a shard finds, creates and ends modern groups, and how an empty group changes its type.

use ottla_cluster::invariants::ARE_CHECKED;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::phrases::IS_NOT_A;
use ottla_protocol::wire::Str;

use super::{Change, GroupType, Key, ModernGroup, Refusal};
use crate::classic::{ClassicGroup, State};
use crate::context::Context;
use crate::explain::shown;
use crate::group::{Core, Group};
use crate::kind::{Kind, Variant, match_kind};
use crate::limits::{GROUP_ID_BYTES_MAX, GROUPS_MAX};
use crate::record::group_tombstone;
use crate::{Action, Event, GroupShard, Now, Reply, RequestId, StateRecord};

/// A request to a modern group.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub now: Now,
    pub request_id: RequestId,
    pub group_id: &'a Str,
    /// Whether it creates the group, or takes over an empty one.
    pub creates: bool,
    /// Builds the reply if it is refused, or if its records cannot be stored.
    pub refused: fn(Refusal) -> Reply,
}

impl GroupShard {
    /// The group, if it is of type `T`.
    pub(crate) fn modern<T: Variant>(&self, group_id: &str) -> Result<&ModernGroup<T>, Refusal> {
        let group = self.groups.get(group_id).ok_or_else(|| not_found(group_id))?;
        T::of(&group.kind).ok_or_else(|| other_type::<T>(group_id))
    }

    /// Passes a heartbeat or another request to a group of type `T`, and replies when all of the group's records are committed. `handle`
    /// must not change anything before it refuses.
    pub(crate) fn heartbeat<T: Variant>(
        &mut self,
        call: Call<'_>,
        out: &mut Vec<Action>,
        handle: impl FnOnce(&mut ModernGroup<T>, &mut Context<'_>) -> Result<Reply, Refusal>,
    ) {
        let Call { now, request_id, group_id, creates, refused } = call;
        if !self.groups.contains_key(group_id) {
            let refusal = if !creates {
                Some(not_found(group_id))
            } else if group_id.is_empty() || group_id.len() > GROUP_ID_BYTES_MAX {
                let text = format!("A group id must have 1 to {GROUP_ID_BYTES_MAX} bytes.");
                Some(Refusal::new(ErrorCode::InvalidGroupId, text))
            } else if self.groups.len() >= GROUPS_MAX {
                out.push(Action::Tell(Refusal::TOO_MANY_GROUPS.event(group_id)));
                Some(Refusal::TOO_MANY_GROUPS)
            } else {
                None
            };
            if let Some(refusal) = refusal {
                return out.push(Action::Reply { request_id, reply: refused(refusal) });
            }
            self.create_group(group_id);
        }
        self.with_group(now, group_id, out, |group, cx| {
            // A refusal waits as well: it may reveal that a member was removed.
            let reply = group.as_modern(cx, creates, handle).unwrap_or_else(|refusal| {
                if refusal == Refusal::NO_MEMORY || refusal.code == ErrorCode::GroupMaxSizeReached {
                    cx.log(refusal.event(group_id));
                }
                refused(refusal)
            });
            group.core.reply_when_stored(request_id, reply, move |code| refused(code.into()));
        });
    }
}

impl Group {
    /// Makes it a group of type `T`. The records of its former type are removed atomically with the first ones of the new.
    pub fn become_modern<T: Variant>(&mut self, cx: &mut Context<'_>, mut modern: ModernGroup<T>) {
        match_kind!(&mut self.kind,
            classic => {
                classic.clear_pending(cx);
                self.core.queue.add(classic.recorded.then(|| group_tombstone(&classic.id)));
            },
            former => self.core.queue.add(former.end(cx)),
        );
        modern.mark_dirty(Key::Epoch);
        self.restart_as(T::kind(modern));
    }

    /// Makes it an empty classic group, if it is a modern one.
    pub fn end_modern(&mut self, cx: &mut Context<'_>) {
        let tombstones = match_kind!(&mut self.kind, _ => return, modern => modern.end(cx));
        self.core.queue.add(tombstones);
        self.kind = Kind::Classic(ClassicGroup::new(&self.core.id));
    }

    /// Ends an event: stores what it has changed, and sends the replies that need not wait.
    pub fn flush(&mut self, cx: &mut Context<'_>) {
        let has_changed = match_kind!(&mut self.kind, _ => false, modern => modern.flush(cx, &mut self.core));
        if has_changed {
            self.maybe_downgrade(cx);
        }
        self.core.write_queued(cx);
        if ARE_CHECKED {
            self.assert_invariants(cx);
        }
    }

    fn as_modern<T: Variant>(
        &mut self,
        cx: &mut Context<'_>,
        creates: bool,
        handle: impl FnOnce(&mut ModernGroup<T>, &mut Context<'_>) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        if self.kind.is_dead() || self.core.queue.is_full() {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        if let Some(modern) = T::of_mut(&mut self.kind) {
            modern.update_settings(cx);
            return handle(modern, cx);
        }
        if creates
            && let Kind::Classic(classic) = &mut self.kind
            && classic.state != State::Empty
            && let Some(upgraded) = T::upgraded(classic, cx)
        {
            let mut modern = upgraded?;
            modern.update_settings(cx);
            let reply = handle(&mut modern, cx)?;
            classic.hand_over(cx, &mut self.core.history, &mut modern);
            self.become_modern(cx, modern);
            return Ok(reply);
        }
        let is_unused =
            self.kind.classic().is_some_and(|classic| !classic.recorded) && self.core.offsets.is_empty();
        if !(creates && self.kind.can_change() && (T::HAS_OFFSETS || is_unused)) {
            return Err(other_type::<T>(&self.core.id));
        }
        let mut modern = ModernGroup::new(&self.core.id);
        modern.update_settings(cx);
        let reply = handle(&mut modern, cx)?;
        self.become_modern(cx, modern);
        Ok(reply)
    }
}

impl<T: GroupType> ModernGroup<T> {
    /// The group has been loaded: its members get whole timeouts.
    pub fn begin(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        core.state_since_ms = self.empty_since_ms();
        self.own.loaded(cx);
        self.update_settings(cx);
        self.assigned_count = self.members.values().map(|member| member.target.len()).sum();
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.touch_session(cx, &id);
            self.time_revocation(cx, &id);
        }
        // The log ends within a target assignment that a member has already followed. The next one may differ, so it needs a new epoch.
        if self.members.values().any(|member| member.current.epoch > self.target_epoch) {
            self.bump_epoch();
        }
        if !self.members.is_empty() {
            self.note_loaded(cx, &mut core.history);
        }
    }

    /// Queues the records of the present event, and notes its changes. Returns whether there were any changes.
    fn flush(&mut self, cx: &mut Context<'_>, core: &mut Core) -> bool {
        for part in self.take_parts() {
            core.queue.add(part);
            core.queue.end_part();
        }
        let changes = std::mem::take(&mut self.changes);
        let has_changed = !changes.is_empty();
        let is_emptied =
            self.members.is_empty() && changes.iter().any(|change| matches!(change, Change::Removed(..)));
        for change in changes {
            self.note_change(cx, &mut core.history, change);
        }
        if is_emptied {
            core.state_since_ms = Some(cx.now.wall_ms);
            let reasons = core.history.emptied(cx.now.wall_ms, self.epoch);
            cx.log(Event::Emptied { group_id: core.id.clone(), generation: self.epoch, reasons });
        }
        has_changed
    }

    /// Stops the timers, and returns the tombstones of all records.
    fn end(&mut self, cx: &mut Context<'_>) -> Vec<StateRecord> {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.stop_timers(cx, &id);
        }
        self.all_tombstones()
    }
}

fn not_found(group_id: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {} not found.", shown(group_id)))
}

fn other_type<T: GroupType>(group_id: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {}{IS_NOT_A}{} group.", shown(group_id), T::NAME))
}
