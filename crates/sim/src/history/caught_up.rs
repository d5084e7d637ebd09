//! Invariants after healing: closed segments are uploaded and leave the disks, the bucket has the whole log, and its garbage goes.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_cluster::image::PartitionTier;
use ottla_partition::Partition;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::HEADER_BYTES;
use ottla_tier::{Stamp, Store, at_once, claim_of};

use super::History;
use crate::broker::{TierConfig, path_of};
use crate::env::Env;
use crate::message::{Address, Tp};

/// What is left to do in a tiered partition when the clients stop.
pub(crate) struct Backlog {
    stable_end: Offset,
    uploaded_end: Offset,
    garbage: Vec<String>,
}

impl History {
    /// `leader` finds the leading replica of a partition.
    pub(crate) fn backlogs(
        &self,
        env: &Env,
        leader: impl Fn(Tp) -> Option<Arc<Partition>>,
    ) -> BTreeMap<Tp, Backlog> {
        let of = |(tp, tier)| {
            let stable = leader(tp).and_then(|it| it.observe(|log, upper| log.last_stable_offset(upper)));
            let (stable_end, uploaded_end) = (stable.unwrap_or_default(), covered(&tier));
            (tp, Backlog { stable_end, uploaded_end, garbage: self.garbage(env, tp) })
        };
        self.tiered().into_iter().map(of).collect()
    }

    /// Files that no manifest can ever name again. A sweep cannot know of those that arrived after their revision was committed, and
    /// leaves those from before a claim.
    fn garbage(&self, env: &Env, tp: Tp) -> Vec<String> {
        let Some(tier) = self.tier(tp) else { return Vec::new() };
        let (path, revision) = (path_of(tp, &tier), tier.uploaded.map(|uploaded| uploaded.revision));
        let names = at_once(env.bucket.shared.files(&path.directory())).expect("it is in memory");
        let is_passed = |name: &String| {
            Stamp::of_file(name).is_some_and(|stamp| {
                Some(stamp.revision) <= revision && Some(claim_of(stamp.revision)) == revision.map(claim_of)
            })
        };
        let is_needed =
            |name: &String| self.tiers.needed.get(&tp).is_some_and(|needed| needed.contains(name));
        // A later leadership looks for a replaced manifest only after its own first commit.
        let leader_epoch = self.image.partition(tp.0, tp.1).map(|it| it.leader_epoch);
        let is_inherited = tier.uploaded.is_some_and(|it| !it.has_garbage && Some(it.epoch) < leader_epoch);
        let waits = |name: &String| is_inherited && name.ends_with(".manifest");
        let passed =
            names.into_iter().filter(|name| is_passed(name) && !waits(name)).map(|name| path.file(&name));
        passed.filter(|name| !is_needed(name) && !self.tiers.late.contains(name)).collect()
    }

    /// Called some seconds later.
    pub(crate) fn check_caught_up(
        &mut self,
        env: &mut Env,
        tp: Tp,
        config: &TierConfig,
        backlog: &Backlog,
        replicas: &[(Address, Arc<Partition>)],
    ) {
        let Backlog { stable_end, uploaded_end, .. } = *backlog;
        let tier = self.tier(tp).expect("it stays tiered");
        self.check_bucket(env, tp, &tier, Offset(0));
        if self.bytes_min(tp, covered(&tier), stable_end) > config.segment_bytes {
            self.violate(env, format!("caught up: {} is stable up to {stable_end}, but has {tier:?}", tp.1));
        }
        let local_bytes = config.local_retention_bytes.unsigned_abs() + config.segment_bytes;
        for (broker, replica) in replicas {
            let start = replica.with_open_log(|log| log.start_offset()).unwrap_or_default();
            if self.bytes_min(tp, start, uploaded_end) > local_bytes {
                let what = format!(
                    "caught up: broker {broker} keeps {start} of {}, uploaded is {uploaded_end}",
                    tp.1
                );
                self.violate(env, what);
            }
        }
        if let Some(name) = self.garbage(env, tp).iter().find(|name| backlog.garbage.contains(name)) {
            self.violate(env, format!("caught up: {name} stays in the bucket, with {tier:?}"));
        }
    }

    /// The committed batches between two offsets have at least this size.
    fn bytes_min(&self, tp: Tp, from: Offset, until: Offset) -> u64 {
        let batches = self.committed.get(&tp).map_or(&[][..], |committed| committed.from(from));
        (batches.partition_point(|batch| batch.next <= until) * HEADER_BYTES) as u64
    }
}

/// The first offset that is neither uploaded nor deleted.
fn covered(tier: &PartitionTier) -> Offset {
    tier.uploaded.map_or(tier.log_start, |uploaded| uploaded.end.max(tier.log_start))
}
