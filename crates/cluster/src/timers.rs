//! Deadlines of all groups or transactional ids in a shard: an ordered set, so that the next one is found without a scan.

use std::collections::BTreeSet;

use ottla_protocol::wire::Str;

/// Deadlines by the monotonic clock. The caller remembers the time of each, since it is needed to cancel the deadline.
#[derive(Debug)]
pub struct Timers<T>(BTreeSet<(i64, Str, T)>);

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<T: Ord> Timers<T> {
    pub fn set(&mut self, at_ms: i64, id: &Str, timer: T) {
        self.0.insert((at_ms, id.clone(), timer));
    }

    pub fn cancel(&mut self, at_ms: i64, id: &Str, timer: T) {
        self.0.remove(&(at_ms, id.clone(), timer));
    }

    pub fn is_set(&self, at_ms: i64, id: &Str, timer: T) -> bool {
        self.0.contains(&(at_ms, id.clone(), timer))
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn next_ms(&self) -> Option<i64> {
        self.0.first().map(|(at_ms, _, _)| *at_ms)
    }

    /// Removes and returns the first deadline that is due at `now_ms`.
    pub fn pop_due(&mut self, now_ms: i64) -> Option<(Str, T)> {
        if self.next_ms()? > now_ms {
            return None;
        }
        self.0.pop_first().map(|(_, id, timer)| (id, timer))
    }
}
