//! Invariant: when a manifest is committed, all that it names is in the bucket, and has the committed batches with their epochs and their
//! aborted transactions.

use ottla_cluster::image::{PartitionTier, Uploaded};
use ottla_drivers::tiering::manifest_stamp;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Batches;
use ottla_tier::{Manifest, MemoryStore, PartitionPath, Store, at_once, read_batches};

use super::{BatchSummary, History};
use crate::broker::{committed_read, path_of};
use crate::env::Env;
use crate::message::Tp;

impl History {
    /// Called when a tier has changed.
    pub(super) fn check_uploaded(&mut self, env: &mut Env, tp: Tp, was: &PartitionTier, now: &PartitionTier) {
        let Some(uploaded) = now.uploaded else { return };
        if was.uploaded.as_ref().map(manifest_stamp) == Some(manifest_stamp(&uploaded)) {
            return;
        }
        let from = was.uploaded.map_or(Offset(0), |was| was.end);
        env.trace.count(if uploaded.end > from { "uploads" } else { "manifests without uploads" });
        let name = path_of(tp, now).manifest(manifest_stamp(&uploaded));
        self.tiers.manifests.entry(tp).or_default().push((name, uploaded.end));
        if uploaded.end > from {
            self.upload_forgotten(tp, uploaded.epoch);
        }
        self.check_bucket(env, tp, now, from);
    }

    /// Reads the batches from `from` on.
    pub(super) fn check_bucket(&mut self, env: &mut Env, tp: Tp, tier: &PartitionTier, from: Offset) {
        let (path, Some(uploaded)) = (path_of(tp, tier), tier.uploaded) else { return };
        let store = env.bucket.holder_of(&path.manifest(manifest_stamp(&uploaded))).clone();
        let checked =
            self.check_manifest(tp, (&store, &path), &uploaded, tier.log_start).and_then(|manifest| {
                self.check_objects(env, tp, (&store, &path, &manifest), from.max(tier.log_start))?;
                if uploaded.end > tier.log_start {
                    self.check_ending(env, tp, (&store, &path, &manifest))
                } else {
                    Ok(())
                }
            });
        if let Err(wrong) = checked {
            self.violate(env, format!("uploaded: revision {} of {}: {wrong}", uploaded.revision, tp.1));
        }
    }

    fn check_manifest(
        &mut self,
        tp: Tp,
        (store, path): (&MemoryStore, &PartitionPath),
        uploaded: &Uploaded,
        log_start: Offset,
    ) -> Result<Manifest, String> {
        let manifest = at_once(Manifest::read(store, path, manifest_stamp(uploaded))).map_err(text)?;
        let said = (uploaded.start, uploaded.end, uploaded.bytes);
        if (manifest.log_start, manifest.end(), manifest.bytes()) != said {
            return Err(format!("the controller has {uploaded:?}, the bucket {manifest:?}"));
        }
        let mut batches =
            self.committed.get(&tp).into_iter().flat_map(|committed| committed.batches.iter().rev());
        let last = batches.find(|batch| batch.next == uploaded.end);
        if uploaded.end > log_start && last.is_none_or(|last| last.epoch != uploaded.end_epoch) {
            return Err(format!("{uploaded:?} ends with {last:?}"));
        }
        let needed = at_once(manifest.file_names(store, path)).map_err(text)?;
        let present = at_once(store.files(&path.directory())).map_err(text)?;
        if let Some(missing) = needed.iter().find(|name| !present.contains(name)) {
            return Err(format!("{missing} is missing"));
        }
        self.tiers.needed.insert(tp, needed.iter().map(|name| path.file(name)).collect());
        Ok(manifest)
    }

    fn check_objects(
        &mut self,
        env: &mut Env,
        tp: Tp,
        (store, path, manifest): (&MemoryStore, &PartitionPath, &Manifest),
        mut at: Offset,
    ) -> Result<(), String> {
        while at < manifest.end() {
            let run = at_once(read_batches(store, path, manifest, at, 1 << 20)).map_err(text)?;
            let run =
                run.filter(|run| !run.batches.is_empty()).ok_or_else(|| format!("nothing is at {at}"))?;
            for batch in Batches::new(&run.batches).verifying() {
                let batch = BatchSummary::from(batch.map_err(text)?.header());
                let known = self.committed.get(&tp).and_then(|committed| committed.from(at).first());
                if known != Some(&batch) {
                    return Err(format!("{batch:?} is where {known:?} is committed"));
                }
                if manifest.epoch_at(at) != Some(batch.epoch) {
                    return Err(format!("{batch:?} has another epoch in {:?}", manifest.epochs()));
                }
                at = batch.next;
            }
            self.check_isolation(env, tp, &committed_read(run, manifest.end()));
        }
        Ok(())
    }
}

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}
