//! What the controller has committed of tiered partitions. The invariants on it are in `fenced`, `uploaded`, `ending`, `kept`, `removed`,
//! `continued`, `ranged` and `caught_up`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::image::{MetadataImage, PartitionTier};
use ottla_protocol::ids::Offset;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

/// What is known of the bucket. Files have their full names.
#[derive(Debug, Default)]
pub(super) struct Tiers {
    /// Every manifest that was ever committed, with its end.
    pub manifests: BTreeMap<Tp, Vec<(String, Offset)>>,
    /// The files that the present manifest needs.
    pub needed: BTreeMap<Tp, BTreeSet<String>>,
    /// The files that each broker has read or written whole.
    pub seen: BTreeMap<Address, BTreeSet<String>>,
    /// The files that were garbage already when they arrived.
    pub late: BTreeSet<String>,
}

impl History {
    /// The full names of the files that the committed manifests need.
    pub(crate) fn needed_files(&self) -> impl Iterator<Item = &String> {
        self.tiers.needed.values().flatten()
    }

    pub(crate) fn tier(&self, tp: Tp) -> Option<PartitionTier> {
        self.image.topic_by_id(&tp.0)?.tier(tp.1)
    }

    pub(super) fn tiered(&self) -> Vec<(Tp, PartitionTier)> {
        let all = self.image.tiered_topics().flat_map(|topic| {
            topic.partitions().filter_map(|(number, _)| Some(((topic.id, number), topic.tier(number)?)))
        });
        all.collect()
    }

    /// Called when the controller's metadata has changed from `before`.
    pub(super) fn follow_tiers(&mut self, env: &mut Env, before: &MetadataImage) {
        for (tp, now) in self.tiered() {
            let Some(topic) = before.topic_by_id(&tp.0) else { continue };
            let (Some(was), Some(partition)) = (topic.tier(tp.1), topic.partition(tp.1)) else { continue };
            if was != now {
                self.check_fenced(env, tp, partition.leader_epoch, &was, &now);
                self.check_uploaded(env, tp, &was, &now);
            }
        }
    }
}
