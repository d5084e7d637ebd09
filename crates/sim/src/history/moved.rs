//! Invariant: a reassignment, completed or cancelled, removes a replica that has everything committed only if
//! `min.insync.replicas` others have it.

use std::collections::BTreeSet;

use ottla_cluster::image::MetadataImage;

use super::History;
use crate::env::Env;

impl History {
    pub(super) fn check_moved(&mut self, env: &Env, image: &MetadataImage) {
        let Some(topic) = image.topic_by_name(crate::TOPIC).filter(|_| !self.allows_unclean) else { return };
        for (number, now) in topic.partitions() {
            let Some(before) = self.image.partition(topic.id, number) else { continue };
            // A replica that registers after an unclean stop is no longer eligible, and the same decision may remove it.
            let epochs = |id| [&self.image, image].map(|it| it.broker(id).map(|broker| broker.epoch));
            let has_registered = |id| matches!(epochs(id), [Some(old), Some(new)] if old != new);
            let eligible = before.eligible.iter().filter(|id| !has_registered(**id));
            let gone = before.isr.iter().chain(eligible).find(|id| !now.replicas.contains(id));
            // Several decisions may be seen at once: who was complete at the removal may have crashed since.
            let complete: BTreeSet<_> =
                now.isr.iter().chain(&now.eligible).chain(&now.last_eligible).collect();
            if let Some(gone) =
                gone.filter(|_| complete.len() < self.min_insync_replicas.min(now.replicas.len()))
            {
                self.violate(
                    env,
                    format!("moved: {gone} is removed from {number}, only {complete:?} have everything"),
                );
            }
        }
    }
}
