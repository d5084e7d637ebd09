//! Offsets and groups that are older than the retention. Unless `offsets.retention.minutes` is set, they are kept for as long as a consumer
//! could continue from them, so the driver has two tasks: it looks up the bounds of their logs, and evicts the oldest groups at a limit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_protocol::wire::Str;

use super::GroupShard;
use super::group::Group;
use super::limits::SURVEYED_BYTES_MAX;

/// The log start offset and the high watermark of partitions, by topic. A partition whose leader has not answered is missing.
pub type LogBounds = BTreeMap<Str, BTreeMap<i32, Range<i64>>>;

/// A group that has had neither members nor commits for the retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdleGroup {
    /// The time of its last use. It is `i64::MIN` for a group that is being deleted, so that no other is evicted in its place.
    pub since_ms: i64,
    pub bytes: usize,
}

/// What [`GroupShard::survey`] has found.
#[derive(Debug, Default)]
pub struct IdleSurvey {
    pub idle_groups: Vec<IdleGroup>,
    /// The partitions whose bounds decide whether offsets expire. They are collected only if this is `Some`.
    pub partitions: Option<BTreeMap<Str, BTreeSet<i32>>>,
}

impl GroupShard {
    /// Adds some of the groups after the id `behind` to a survey. Ages are measured up to `wall_ms`. Returns the id at which to
    /// continue, or `None` after the last group.
    pub fn survey(&self, behind: Option<&str>, wall_ms: i64, survey: &mut IdleSurvey) -> Option<Str> {
        let (retention_ms, mut bytes) = (self.config.offsets_retention_ms, 0);
        for (id, group) in self.groups_behind(behind) {
            let since_ms = if group.kind.is_dead() {
                Some(i64::MIN)
            } else {
                group.idle_since_ms(wall_ms - retention_ms)
            };
            survey
                .idle_groups
                .extend(since_ms.map(|since_ms| IdleGroup { since_ms, bytes: group.held_bytes() }));
            if let Some(partitions) = survey.partitions.as_mut().filter(|_| self.config.keeps_usable_offsets)
            {
                let old = group.old_offsets(wall_ms, retention_ms);
                for (topic, partition, _) in old.filter(|(.., offset)| offset.expire_timestamp_ms.is_none()) {
                    partitions.entry(topic.clone()).or_default().insert(partition);
                }
            }
            bytes += group.held_bytes();
            if bytes >= SURVEYED_BYTES_MAX {
                return Some(id.clone());
            }
        }
        None
    }
}

impl Group {
    /// The time of the group's last use, if it may be evicted and that time is not after `until_ms`. Share groups are never evicted,
    /// and neither are offsets whose commit has set their retention.
    pub(super) fn idle_since_ms(&self, until_ms: i64) -> Option<i64> {
        let mut since_ms = self.core.state_since_ms;
        // A modern group of an earlier release lacks the time until its retention is started.
        let is_unknown = since_ms.is_none() && self.kind.classic().is_none();
        if self.is_in_use() || is_unknown || since_ms > Some(until_ms) {
            return None;
        }
        for (_, _, offset) in self.core.offsets.iter() {
            if offset.commit_timestamp_ms > until_ms || offset.expire_timestamp_ms.is_some() {
                return None;
            }
            since_ms = since_ms.max(Some(offset.commit_timestamp_ms));
        }
        since_ms
    }
}
