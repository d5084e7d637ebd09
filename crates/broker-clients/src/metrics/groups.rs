//! State of the groups for a scrape of the metrics.

use std::collections::BTreeMap;

use ottla_groups::GroupSummary;
use ottla_protocol::wire::Str;

use crate::limits::METRICS_SERIES_MAX;

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedView {
    /// The group's id.
    pub group: Str,
    /// The topic's name.
    pub topic: Str,
    /// The partition's number.
    pub index: i32,
    /// The next offset that the group reads.
    pub offset: i64,
}

/// Counts over all shards that are loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupsView {
    /// Groups by state.
    pub groups: BTreeMap<String, u64>,
    /// Groups by type and state.
    pub by_type: BTreeMap<(&'static str, &'static str), u64>,
    /// Members by group, for at most `METRICS_SERIES_MAX` groups.
    pub members: Vec<(String, u64)>,
    /// Number of committed offsets, one for each group and partition.
    pub offsets: u64,
    /// At most `METRICS_SERIES_MAX` of these offsets.
    pub committed: Vec<CommittedView>,
    /// Shards that are being loaded.
    pub shards_loading: u64,
    /// Shards that could not be loaded.
    pub shards_failed: u64,
}

impl GroupsView {
    pub fn add(&mut self, group: GroupSummary<'_>) {
        *self.groups.entry(group.state().to_owned()).or_default() += 1;
        *self.by_type.entry((group.group_type(), group.state())).or_default() += 1;
        if self.members.len() < METRICS_SERIES_MAX {
            self.members.push((group.id().to_string(), group.members_count() as u64));
        }
        self.offsets += group.offsets_count() as u64;
        let room = METRICS_SERIES_MAX.saturating_sub(self.committed.len());
        self.committed.extend(group.committed().take(room).map(|(topic, index, offset)| CommittedView {
            group: group.id().clone(),
            topic: topic.clone(),
            index,
            offset,
        }));
    }
}
