//! Reports of expired offsets. A consumer that returns after an expiry skips or repeats records, so a shard
//! remembers its most recently expired groups for explanations. This memory is not stored in the log.

use std::collections::VecDeque;
use std::fmt;

use ottla_protocol::field_values::group_event;
use ottla_protocol::text::counted;

use super::GroupEvent;
use super::consumer::topic_hash as name_hash;
use super::explain::{NO_GENERATION, about_group};
use super::limits::EXPIRED_GROUPS_MAX;

/// The offsets of one group that have expired together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub(super) timestamp_ms: i64,
    pub(super) offsets_count: usize,
    pub(super) last_commit_ms: i64,
    /// Whether they were the last ones, so that the group was deleted with them.
    pub(super) ends_group: bool,
    /// Whether the group was deleted to make room for others, although its offsets may still have been usable.
    pub(super) is_eviction: bool,
}

impl Expiry {
    #[must_use]
    pub fn is_eviction(&self) -> bool {
        self.is_eviction
    }

    /// The event names no topics, since its reader may not be authorized to describe them.
    pub(super) fn event(&self) -> GroupEvent {
        let kind = if self.ends_group { group_event::EXPIRED } else { group_event::OFFSETS_EXPIRED };
        about_group(self.timestamp_ms, NO_GENERATION, kind, self.to_string())
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = counted(self.offsets_count, "committed offset");
        let minutes = self.timestamp_ms.saturating_sub(self.last_commit_ms) / 60_000;
        let end = match (self.is_eviction, self.ends_group) {
            (true, _) => ", and the group was evicted because its coordinator has reached a limit for groups",
            (false, true) => ", and the group was deleted",
            (false, false) => "",
        };
        write!(f, "{offsets} expired after {minutes} min without a commit{end}")
    }
}

/// The most recently expired groups, oldest first. Ids are hashed, so that each entry has a small fixed size.
#[derive(Debug, Default)]
pub(super) struct ExpiredGroups(VecDeque<(u64, Expiry)>);

impl ExpiredGroups {
    pub fn insert(&mut self, group_id: &str, expiry: Expiry) {
        self.remove(group_id);
        if self.0.len() == EXPIRED_GROUPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((name_hash(group_id), expiry));
    }

    pub fn remove(&mut self, group_id: &str) {
        let wanted = name_hash(group_id);
        self.0.retain(|(hash, _)| *hash != wanted);
    }

    pub fn event(&self, group_id: &str) -> Option<GroupEvent> {
        let wanted = name_hash(group_id);
        self.0.iter().find(|(hash, _)| *hash == wanted).map(|(_, expiry)| expiry.event())
    }
}
