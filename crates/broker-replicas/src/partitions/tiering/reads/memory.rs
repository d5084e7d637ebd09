//! The memory for ranges. Readers that wait get it in the order of their coming, and reading ahead gets only what they leave.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_broker_clients::metrics::budgets::Level;
use tokio::sync::{Mutex, Notify};

/// How often the first in line looks for ranges that have become old enough to be evicted.
const EVICTION_PERIOD: Duration = Duration::from_millis(20);

pub(super) struct Memory {
    bytes_max: usize,
    used_bytes: AtomicUsize,
    /// Held by whoever adds to `used_bytes`, also while it waits. It is fair.
    line: Mutex<()>,
    freed: Notify,
}

/// Memory that is taken until this is dropped.
pub(super) struct Held {
    memory: Arc<Memory>,
    pub size_bytes: usize,
}

impl Memory {
    pub(super) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, used_bytes: 0.into(), line: Mutex::default(), freed: Notify::new() })
    }

    pub(super) fn level(&self) -> Level {
        Level::of(self.used_bytes() as u64, self.bytes_max as u64)
    }

    /// Up to this much of it, ranges are read ahead.
    pub(super) fn ahead_bytes_max(&self) -> usize {
        self.bytes_max / 4 * 3
    }

    /// A batch that is larger than all of it has room while it is alone.
    pub(super) fn has_room(&self, size_bytes: usize) -> bool {
        let used_bytes = self.used_bytes();
        used_bytes == 0 || used_bytes + size_bytes <= self.bytes_max
    }

    /// For a reader that waits. `evict` is called while there is no room. Cancel-safe.
    pub(super) async fn take(self: &Arc<Self>, size_bytes: usize, mut evict: impl FnMut()) -> Held {
        let _first = self.line.lock().await;
        while !self.has_room(size_bytes) {
            evict();
            if !self.has_room(size_bytes) {
                // Either way it is time to look again.
                tokio::time::timeout(EVICTION_PERIOD, self.freed.notified()).await.ok();
            }
        }
        self.hold(size_bytes)
    }

    /// For reading ahead.
    pub(super) fn take_spare(self: &Arc<Self>, size_bytes: usize) -> Option<Held> {
        let _first = self.line.try_lock().ok()?;
        (self.used_bytes() + size_bytes <= self.ahead_bytes_max()).then(|| self.hold(size_bytes))
    }

    fn hold(self: &Arc<Self>, size_bytes: usize) -> Held {
        self.used_bytes.fetch_add(size_bytes, Ordering::Relaxed);
        Held { memory: self.clone(), size_bytes }
    }

    fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.size_bytes, Ordering::Relaxed);
        self.memory.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nobody_overtakes_a_reader_that_waits_for_a_large_batch() {
        let memory = Memory::new(100);
        let first = memory.take_spare(50).unwrap();
        assert!(memory.take_spare(30).is_none(), "a quarter is left for those who wait");
        let (mut large, mut small) = (pin!(memory.take(150, || ())), pin!(memory.take(1, || ())));
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        assert!(memory.take_spare(1).is_none());
        drop(first);
        let large = large.await;
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        let _small = small.await;
        assert_eq!(memory.level().used, 1);
    }
}
