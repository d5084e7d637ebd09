//! Tells whether the runs that have claimed copies are still alive. Only the claims' epochs keep two runs from writing at once, so a wrong
//! answer costs no more than a takeover.
//!
//! A run is known by its holder number, which is positive for a mirror and lower for an older one. It is 0 for a copy that no run has
//! claimed with a number, which any run may take.

use std::collections::BTreeMap;
use std::time::Duration;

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
    looked: Option<Instant>,
}

impl Rivals {
    pub(super) fn observe(&mut self, copies: &Copies, own: i64) {
        let mut latest = BTreeMap::<i64, i64>::new();
        for copy in copies.values().filter(|copy| matches!(copy.stage, Stage::Copying | Stage::Cut)) {
            if !copy.is_ours && copy.holder != own && copy.holder != 0 {
                let sign = latest.entry(copy.holder).or_insert(copy.seen_ms);
                *sign = copy.seen_ms.max(*sign);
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
    }

    /// Whether another run that is alive has claimed it.
    pub(super) fn holds(&self, copy: &Stored) -> bool {
        let limit = if copy.holder < 0 { RUN_SILENCE_MAX } else { MIRROR_SILENCE_MAX };
        !copy.is_ours && self.signs.get(&copy.holder).is_some_and(|(_, silence)| *silence < limit)
    }
}
