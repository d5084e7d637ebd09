//! State of the groups for a scrape of the metrics.

use std::collections::BTreeMap;

use ottla_groups::{GroupSummary, Liveness};
use ottla_protocol::wire::Str;

use super::selection::Selection;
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
    pub members_omitted: u64,
    /// Number of committed offsets, one for each group and partition.
    pub offsets: u64,
    /// At most `METRICS_SERIES_MAX` of these offsets.
    pub committed: Vec<CommittedView>,
    pub committed_omitted: u64,
    /// Shards that are being loaded.
    pub shards_loading: u64,
    /// Shards that could not be loaded.
    pub shards_failed: u64,
}

/// Builds a [`GroupsView`], in which abandoned groups do not displace those that are in use. Groups that have been idle for the
/// retention of offsets are counted, but get no series: their lag would grow for as long as they are kept.
pub struct GroupsScrape {
    pub view: GroupsView,
    now_ms: i64,
    retention_ms: i64,
    members: Selection<Liveness, (String, u64)>,
    committed: Selection<Liveness, CommittedView>,
}

impl GroupsScrape {
    pub fn new(now_ms: i64, retention_ms: i64) -> Self {
        Self {
            view: GroupsView::default(),
            now_ms,
            retention_ms,
            members: Selection::new(METRICS_SERIES_MAX),
            committed: Selection::new(METRICS_SERIES_MAX),
        }
    }

    pub fn add(&mut self, group: GroupSummary<'_>) {
        *self.view.groups.entry(group.state().to_owned()).or_default() += 1;
        *self.view.by_type.entry((group.group_type(), group.state())).or_default() += 1;
        self.view.offsets += group.offsets_count() as u64;
        if group.is_unused_after(self.now_ms - self.retention_ms) {
            return;
        }
        let liveness = group.liveness(self.now_ms);
        self.members.offer(liveness, 1, [(group.id().to_string(), group.members_count() as u64)]);
        let committed = group.committed().map(|(topic, index, offset)| CommittedView {
            group: group.id().clone(),
            topic: topic.clone(),
            index,
            offset,
        });
        self.committed.offer(liveness, group.offsets_count(), committed);
    }

    pub fn finish(self) -> GroupsView {
        let (members, members_omitted) = self.members.finish();
        let (committed, committed_omitted) = self.committed.finish();
        GroupsView { members, members_omitted, committed, committed_omitted, ..self.view }
    }
}
