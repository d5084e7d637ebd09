//! What the journal has room for.

use std::sync::atomic::Ordering;

use super::{Journal, lock};
use crate::pacing::WriterClass;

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

    /// Whether both files are full for this class, so that it should write no frame before [`Journal::retire`].
    #[must_use]
    pub fn is_full(&self, class: WriterClass) -> bool {
        let fill_max = match class {
            // The last frame of heavy writers may end well beyond the limit.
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
