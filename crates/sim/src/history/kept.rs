//! Invariant: no file that the committed manifest needs is deleted, and no file of a partition ever changes. Nor is a revision more
//! than one ahead of the committed one, except after a claim: a restore takes the highest.

use bytes::Bytes;
use ottla_tier::{MemoryStore, Stamp, first_revision};

use super::History;
use crate::broker::path_of;
use crate::env::Env;
use crate::message::Address;

impl History {
    /// Called before files are deleted.
    pub(crate) fn check_unneeded(
        &mut self,
        env: &mut Env,
        broker: Address,
        store: &MemoryStore,
        names: &[String],
    ) {
        for name in names.iter().filter(|name| store.get(name).is_some()) {
            env.trace.count("files deleted from the bucket");
            if self.tiers.needed.values().any(|needed| needed.contains(name)) {
                self.violate(env, format!("kept: broker {broker} deletes {name}, which is needed"));
            }
        }
    }

    /// Called before a file is written.
    pub(crate) fn check_written(&mut self, env: &Env, store: &MemoryStore, name: &str, contents: &Bytes) {
        let Some(stamp) = Stamp::of_file(name) else { return };
        if store.get(name).is_some_and(|known| known != *contents) {
            self.violate(env, format!("kept: {name} is replaced"));
        }
        let mut tiered = self.tiered().into_iter();
        let of = tiered.find(|(tp, tier)| name.starts_with(&path_of(*tp, tier).file("")));
        let committed = of.and_then(|(_, tier)| tier.uploaded).map_or(0, |uploaded| uploaded.revision);
        if stamp.revision <= committed {
            self.tiers.late.insert(name.to_owned());
        } else if stamp.revision > (committed + 1).max(first_revision(self.image.bucket_owner().claims)) {
            self.violate(env, format!("kept: {name} is written while revision {committed} is committed"));
        }
    }
}
