//! How a shard finds, creates and ends modern groups, and how an empty group changes its type.

use std::any::Any;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::{Change, GroupType, Key, ModernGroup, Refusal};
use crate::groups::context::Context;
use crate::groups::explain::shown;
use crate::groups::group::{Group, State};
use crate::groups::limits::{GROUP_ID_BYTES_MAX, GROUPS_MAX};
use crate::groups::record::group_tombstone;
use crate::groups::{Action, GroupShard, Now, Reply, RequestId};

/// A request to a modern group.
#[derive(Clone, Copy)]
pub(in crate::groups) struct Call<'a> {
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
    pub(in crate::groups) fn modern<T: GroupType>(&self, group_id: &str) -> Result<&ModernGroup<T>, Refusal> {
        let group = self.groups.get(group_id).ok_or_else(|| not_found(group_id))?;
        group.modern().ok_or_else(|| other_type::<T>(group_id))
    }

    /// Passes a heartbeat or another request to a group of type `T`, and replies when all of the group's records are committed. `handle`
    /// must not change anything before it refuses.
    pub(in crate::groups) fn heartbeat<T: GroupType>(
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
            group.reply_when_stored(request_id, reply, move |code| refused(code.into()));
        });
    }
}

impl Group {
    pub fn modern<T: GroupType>(&self) -> Option<&ModernGroup<T>> {
        (self.modern.as_deref()? as &dyn Any).downcast_ref()
    }

    pub fn modern_mut<T: GroupType>(&mut self) -> Option<&mut ModernGroup<T>> {
        (self.modern.as_deref_mut()? as &mut dyn Any).downcast_mut()
    }

    /// Whether a member of another type may take over the group with its offsets.
    pub fn can_change_type(&self) -> bool {
        self.state == State::Empty
            && self.modern.as_ref().is_none_or(|modern| modern.has_offsets() && modern.members_count() == 0)
    }

    /// Makes it a group of type `T`. The records of its former type are removed atomically with the first ones of the new.
    pub fn become_modern<T: GroupType>(&mut self, cx: &mut Context<'_>, mut modern: ModernGroup<T>) {
        self.end_modern(cx);
        for id in self.pending.keys().cloned().collect::<Vec<_>>() {
            self.remove_pending(cx, &id);
        }
        if self.recorded {
            self.queue.add([group_tombstone(&self.id)]);
        }
        self.reset_classic();
        modern.mark_dirty(Key::Epoch);
        self.modern = Some(Box::new(modern));
    }

    /// Makes it an empty classic group, if it is a modern one.
    pub fn end_modern(&mut self, cx: &mut Context<'_>) {
        if let Some(mut modern) = self.modern.take() {
            self.queue.add(modern.end(cx));
        }
    }

    /// Ends an event: stores what it has changed, and sends the replies that need not wait.
    pub fn flush(&mut self, cx: &mut Context<'_>) {
        if let Some(modern) = &mut self.modern {
            let changes = modern.take_changes();
            if modern.members_count() == 0
                && changes.iter().any(|change| matches!(change, Change::Removed(..)))
            {
                self.state_since_ms = Some(cx.now.wall_ms);
            }
            for part in modern.take_records() {
                self.queue.add(part);
                self.queue.end_part();
            }
            if !changes.is_empty() {
                self.note_changes(cx, changes);
                self.maybe_downgrade(cx);
            }
        }
        self.write_queued(cx);
    }

    fn as_modern<T: GroupType>(
        &mut self,
        cx: &mut Context<'_>,
        creates: bool,
        handle: impl FnOnce(&mut ModernGroup<T>, &mut Context<'_>) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        if self.state == State::Dead || self.queue.is_full() {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        if let Some(modern) = self.modern_mut() {
            modern.update_settings(cx);
            return handle(modern, cx);
        }
        if creates
            && self.modern.is_none()
            && !self.can_change_type()
            && let Some(upgraded) = T::upgraded(self, cx)
        {
            let mut modern = upgraded?;
            modern.update_settings(cx);
            let reply = handle(&mut modern, cx)?;
            self.hand_over(cx, &mut modern);
            self.become_modern(cx, modern);
            return Ok(reply);
        }
        let is_unused = self.modern.is_none() && !self.recorded && self.offsets.is_empty();
        if !(creates && self.can_change_type() && (T::HAS_OFFSETS || is_unused)) {
            return Err(other_type::<T>(&self.id));
        }
        let mut modern = ModernGroup::new(&self.id);
        modern.update_settings(cx);
        let reply = handle(&mut modern, cx)?;
        self.become_modern(cx, modern);
        Ok(reply)
    }
}

fn not_found(group_id: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {} not found.", shown(group_id)))
}

fn other_type<T: GroupType>(group_id: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {} is not a {} group.", shown(group_id), T::NAME))
}
