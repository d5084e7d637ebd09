//! Decides how tails reach the disk, from the journal's limits and the pacer's measurements.

use std::sync::atomic::Ordering;

use super::{Journal, lock};
use crate::pacing::DeviceState;

/// Making the journal's file costs about what it saves in so many syncs of lone logs.
const LONE_SYNCS_MIN: u64 = 64;

/// Whether a writer is among those that cause a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterClass {
    /// It is not, or there is no backlog. It has room in the journal that heavy writers cannot take.
    Light,
    /// Its syncs wait for the pacer.
    Heavy,
}

impl Journal {
    /// The size of a tail whose second write costs as much as a sync of its own.
    #[must_use]
    pub fn break_even_bytes(&self) -> u64 {
        self.limits().break_even_bytes(self.pacer.sync_cost_bytes())
    }

    /// Whether a tail of this size may become an entry. One that is somewhat too long still stays with its group.
    pub(crate) fn takes(&self, size_bytes: u64) -> bool {
        size_bytes <= 4 * self.break_even_bytes() && !self.is_suspended.load(Ordering::SeqCst)
    }

    /// Decides whether a group of logs, whose tails have so many bytes together, is to be written to the journal
    /// or synced log by log.
    pub fn chooses(&self, device: DeviceState, class: WriterClass, logs: usize, size_bytes: u64) -> bool {
        let limits = self.limits();
        let pays = if logs > 1 {
            size_bytes <= logs as u64 * self.break_even_bytes()
        } else {
            // The sync of a segment passes through the device's queue three times, a frame only once.
            let is_short =
                size_bytes <= limits.lone_bytes() || size_bytes <= limits.entry_bytes && device.is_saturated;
            is_short
                && (self.has_files() || self.lone_syncs.fetch_add(1, Ordering::Relaxed) >= LONE_SYNCS_MIN)
        };
        pays && !self.is_full(class)
    }

    /// Whether both files are full for this class, so that none of its groups is chosen before
    /// [`Journal::retire`].
    #[must_use]
    pub fn is_full(&self, class: WriterClass) -> bool {
        let fill_max = match class {
            // The last group of heavy writers may end well beyond the limit.
            WriterClass::Light => 1.5,
            WriterClass::Heavy => 1.0,
        };
        self.wants_retiring() && self.current_fill() >= fill_max
    }

    /// The size of the current file, relative to that of a full one.
    pub(super) fn current_fill(&self) -> f64 {
        let full_bytes = self.limits().full_bytes(lock(&self.live).current.log_count());
        self.published.current_bytes.load(Ordering::Relaxed) as f64 / full_bytes as f64
    }
}
