//! Invariant: no file that the committed manifest needs is deleted, and no file of a partition ever changes.

use bytes::Bytes;
use ottla_tier::{MemoryStore, Stamp};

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
        let is_passed = self.tiered().iter().any(|(tp, tier)| {
            tier.uploaded.is_some_and(|uploaded| uploaded.revision >= stamp.revision)
                && name.starts_with(&path_of(*tp, tier).file(""))
        });
        if is_passed {
            self.tiers.late.insert(name.to_owned());
        }
    }
}
