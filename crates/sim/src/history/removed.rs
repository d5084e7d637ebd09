//! Invariant: a replica deletes or skips a record at or above the log start only if a committed manifest has it, and its broker has itself
//! read or written that manifest.

use ottla_cluster::image::PartitionTier;
use ottla_protocol::ids::Offset;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called when a broker has read or written a whole file.
    pub(crate) fn has_seen(&mut self, broker: Address, name: &str) {
        self.tiers.seen.entry(broker).or_default().insert(name.to_owned());
    }

    pub(super) fn check_removed(
        &mut self,
        env: &Env,
        broker: Address,
        tp: Tp,
        tier: &PartitionTier,
        start: Offset,
    ) {
        let is_seen = |name| self.tiers.seen.get(&broker).is_some_and(|seen| seen.contains(name));
        let mut manifests = self.tiers.manifests.get(&tp).into_iter().flatten().rev();
        let confirmed = manifests.find(|(name, _)| is_seen(name)).map(|(_, end)| *end);
        if start > confirmed.unwrap_or_default().max(tier.log_start) {
            let what = format!(
                "removed: broker {broker} begins at {start} in {}, and has seen uploads up to {confirmed:?} of {tier:?}",
                tp.1
            );
            self.violate(env, what);
        }
    }
}
