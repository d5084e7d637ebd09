//! Tasks for all groups of a shard. A shard may have a hundred thousand groups, so that only some are handled at a time while requests
//! wait.

use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::context::Context;
use super::explain::History;
use super::group::Group;
use super::limits::{ACTIONS_AT_ONCE_MAX, CLEANUP_BYTES_MAX, HISTORY_KEPT_MS};
use super::{Action, DeletedTopics, GroupShard, LogBounds, Now};

/// Whether something with this topic name and id belongs to a deleted topic. An id of zeros matches every deleted topic of that name.
pub(super) fn is_deleted(deleted: &DeletedTopics, topic: &Str, topic_id: Uuid) -> bool {
    let mut namesakes = deleted.range((topic.clone(), Uuid::ZERO)..).take_while(|(name, _)| name == topic);
    namesakes.any(|(_, id)| topic_id.is_zero() || *id == topic_id)
}

/// The tasks for each group.
#[derive(Debug, Default)]
struct CleanupTasks {
    deleted: DeletedTopics,
    /// The arguments of [`GroupShard::expire_offsets`], if offsets are to expire.
    expiry: Option<(i64, Arc<LogBounds>)>,
    /// Groups that have been idle since this time are evicted.
    evicts_until_ms: Option<i64>,
    forgets: bool,
}

impl CleanupTasks {
    fn is_empty(&self) -> bool {
        self.deleted.is_empty() && self.expiry.is_none() && self.evicts_until_ms.is_none() && !self.forgets
    }

    fn apply(&self, group: &mut Group, cx: &mut Context<'_>) {
        if !self.deleted.is_empty() {
            group.core.delete_topics(cx, &self.deleted);
        }
        if let Some(until_ms) = self.evicts_until_ms {
            group.evict_if_idle(cx, until_ms);
        }
        if let Some((delay_ms, bounds)) = &self.expiry {
            group.expire_offsets(cx, *delay_ms, bounds);
        }
        let is_unchanged = group.core.state_since_ms.is_none_or(|ms| cx.now.wall_ms - ms >= HISTORY_KEPT_MS);
        if self.forgets && is_unchanged && group.kind.members_count() == 0 {
            group.core.history = History::default();
        }
    }
}

/// Applies tasks to all groups in the order of their ids.
#[derive(Debug, Default)]
pub(super) struct Cleanup {
    /// The tasks in progress, and the last group that they were applied to.
    under_way: Option<(CleanupTasks, Option<Str>)>,
    /// Tasks that were added meanwhile; they begin when the present ones are finished.
    next: CleanupTasks,
}

impl Cleanup {
    pub fn has_more(&self) -> bool {
        self.under_way.is_some() || !self.next.is_empty()
    }

    fn take(&mut self) -> Option<(CleanupTasks, Option<Str>)> {
        if self.under_way.is_none() && !self.next.is_empty() {
            return Some((std::mem::take(&mut self.next), None));
        }
        self.under_way.take()
    }
}

impl GroupShard {
    /// Lets [`Self::tick`] remove expired offsets, and groups without members and offsets. Offsets are kept `delay_ms` longer than usual.
    /// `bounds` has what is known about the partitions that [`Self::survey`] has listed.
    pub fn expire_offsets(&mut self, delay_ms: i64, bounds: Arc<LogBounds>) {
        self.cleanup.next.expiry = Some((delay_ms, bounds));
    }

    /// Lets [`Self::tick`] delete the groups that have not been used after `until_ms`, a time that [`Self::survey`] has returned.
    pub fn evict_idle(&mut self, until_ms: i64) {
        self.cleanup.next.evicts_until_ms = Some(until_ms);
    }

    /// Lets [`Self::tick`] drop the events and owners of groups that have long been without members. Consumers with random group ids leave
    /// many such groups, of which this is the larger half.
    pub fn forget_histories(&mut self) {
        self.cleanup.next.forgets = true;
    }

    /// Lets [`Self::tick`] remove the offsets of deleted topics.
    pub fn delete_topics(&mut self, deleted: DeletedTopics) {
        self.cleanup.next.deleted.extend(deleted);
    }

    /// The deleted topics whose offsets [`Self::tick`] has not completely removed yet.
    #[must_use]
    pub fn deleted_topics(&self) -> DeletedTopics {
        let under_way = self.cleanup.under_way.iter().flat_map(|(tasks, _)| &tasks.deleted);
        under_way.chain(&self.cleanup.next.deleted).cloned().collect()
    }

    /// Continues the cleanup, or begins one.
    pub(super) fn continue_cleanup(&mut self, now: Now, actions: &mut Vec<Action>) {
        let Some((tasks, mut last)) = self.cleanup.take() else { return };
        let mut bytes = 0;
        loop {
            let next = self.groups_behind(last.as_deref()).next();
            let Some((id, group)) = next else { return };
            if bytes >= CLEANUP_BYTES_MAX || actions.len() >= ACTIONS_AT_ONCE_MAX {
                self.cleanup.under_way = Some((tasks, last));
                return;
            }
            bytes += group.held_bytes();
            let id = id.clone();
            self.with_group(now, &id, actions, |group, cx| tasks.apply(group, cx));
            last = Some(id);
        }
    }

    /// The groups after an id, sorted by id.
    pub(super) fn groups_behind(&self, id: Option<&str>) -> impl Iterator<Item = (&Str, &Group)> {
        self.groups.range::<str, _>((id.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }
}
