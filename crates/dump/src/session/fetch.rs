//! Follows the fetch session of a connection (KIP-227, KIP-932). Its requests name only the partitions that have changed.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::SESSION_PARTITIONS_MAX;
use crate::subjects::{Subjects, Topic, partition_in};
use crate::tree::{Node, find};

#[derive(Debug, Default)]
pub(super) struct FetchSession {
    partitions: BTreeMap<Topic, BTreeSet<i64>>,
    /// Whether `partitions` are all that the session has.
    is_complete: bool,
}

impl FetchSession {
    /// Applies a Fetch or ShareFetch request, and adds the topics of the session to those of the request.
    pub fn follow(&mut self, request: &[Node], subjects: &mut Subjects) {
        let epoch = find(request, "SessionEpoch").or_else(|| find(request, "ShareSessionEpoch"));
        if epoch.and_then(Node::int).is_none_or(|epoch| epoch <= 0) {
            *self = Self { partitions: BTreeMap::new(), is_complete: true };
        }
        for (topic, partitions) in listed(request, "Topics") {
            self.partitions.entry(topic).or_default().extend(partitions);
        }
        for (topic, partitions) in listed(request, "ForgottenTopicsData") {
            if let Some(kept) = self.partitions.get_mut(&topic) {
                partitions.for_each(|partition| _ = kept.remove(&partition));
            }
        }
        self.partitions.retain(|_, partitions| !partitions.is_empty());
        subjects.topics.extend(self.partitions.keys().cloned());
        subjects.has_unknown_session = !self.is_complete;
        if self.partitions.values().map(BTreeSet::len).sum::<usize>() > SESSION_PARTITIONS_MAX {
            *self = Self::default();
        }
    }
}

/// The topics in the array `name`, each with its partitions.
fn listed<'a>(
    request: &'a [Node],
    name: &'a str,
) -> impl Iterator<Item = (Topic, impl Iterator<Item = i64>)> {
    find(request, name).map_or(&[][..], Node::parts).iter().filter_map(|topic| {
        let partitions = find(topic.parts(), "Partitions")?.parts().iter();
        let indexes = partitions.filter_map(|node| node.int().or_else(|| partition_in(node.parts())));
        Some((Topic::of(topic.parts())?, indexes))
    })
}
