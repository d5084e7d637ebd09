//! Tells whether the runs that have claimed copies are still alive. Only the claims' epochs keep two runs from writing at once, so a wrong
//! answer costs no more than a takeover.
//!
//! A run is known by its holder number, which is positive for a mirror and lower for an older one. It is 0 for programs and clusters before
//! `ottla.version` 11, where rounds are the only sign of life.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client_sdk::Uuid;
use tokio::time::Instant;

use super::ends::{Copies, Stage, Stored};
use crate::model::now_ms;

/// Heartbeats come every second.
const MIRROR_SILENCE_MAX: Duration = Duration::from_secs(3);
/// A run that ends would fail if it lost its topics.
const RUN_SILENCE_MAX: Duration = Duration::from_secs(10);
/// While the standby does not answer this mirror, it may not take heartbeats either.
const COUNTED_GAP_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Rivals {
    /// By holder: its last sign of life, and for how long that has not changed.
    signs: BTreeMap<i64, (i64, Duration)>,
    /// The epoch of each copy when it was first seen, or last had a known holder.
    epochs: BTreeMap<Uuid, i32>,
    looked: Option<Instant>,
}

impl Rivals {
    /// `is_wanted` tells the copies that this mirror would continue.
    pub(super) fn observe(&mut self, copies: &Copies, own: i64, is_wanted: impl Fn(&str, &Stored) -> bool) {
        let (mut latest, mut epochs) = (BTreeMap::<i64, i64>::new(), BTreeMap::new());
        for (name, copy) in
            copies.iter().filter(|(_, copy)| matches!(copy.stage, Stage::Copying | Stage::Cut))
        {
            let known = self.epochs.get(&copy.id).filter(|_| copy.holder == 0 && !copy.is_ours);
            epochs.insert(copy.id, known.copied().unwrap_or(copy.epoch));
            let sign = match copy.holder {
                _ if copy.is_ours || copy.holder == own => None,
                0 => copy.round_ms.filter(|_| is_wanted(name, copy) && !self.is_ceded(copy)),
                _ => Some(copy.seen_ms),
            };
            if let Some(sign) = sign {
                latest.entry(copy.holder).and_modify(|known| *known = sign.max(*known)).or_insert(sign);
            }
        }
        let gap = self.looked.replace(Instant::now()).map(|then| then.elapsed().min(COUNTED_GAP_MAX));
        let before = std::mem::take(&mut self.signs);
        for (holder, sign) in latest {
            let silence = match (gap, before.get(&holder)) {
                // Clocks are only compared at the start, so that a restart does not wait for a run that is long gone.
                (None, _) => Duration::from_millis(now_ms().saturating_sub(sign).max(0).unsigned_abs()),
                (Some(gap), Some((known, silence))) if *known == sign => *silence + gap,
                (Some(_), _) => Duration::ZERO,
            };
            self.signs.insert(holder, (sign, silence));
        }
        self.epochs = epochs;
    }

    /// Comes before and after this mirror's own claim, which must not be taken for that of an unknown run.
    pub(super) fn note_claim(&mut self, copy: &Stored) {
        if copy.is_ours {
            self.epochs.insert(copy.id, copy.epoch);
        } else {
            self.epochs.remove(&copy.id);
        }
    }

    /// Whether an unknown run has claimed it while this one was watching. That may be a `--finish`, so it is never taken back.
    pub(super) fn is_ceded(&self, copy: &Stored) -> bool {
        !copy.is_ours
            && copy.holder == 0
            && self.epochs.get(&copy.id).is_some_and(|epoch| *epoch != copy.epoch)
    }

    /// Whether another run that is alive has claimed it.
    pub(super) fn holds(&self, copy: &Stored) -> bool {
        let limit = if copy.holder < 0 { RUN_SILENCE_MAX } else { MIRROR_SILENCE_MAX };
        !copy.is_ours && self.signs.get(&copy.holder).is_some_and(|(_, silence)| *silence < limit)
    }
}
