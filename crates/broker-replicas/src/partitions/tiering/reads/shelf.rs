//! Keeps small files that never change. All who want one share its load, and a failure is not kept.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_tier::TierError;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// What a slot takes beside its value.
const SLOT_BYTES: usize = 512;

pub(super) struct Shelf<K, V> {
    bytes_max: usize,
    size_of: fn(&V) -> usize,
    /// A leaf.
    slots: Mutex<Slots<K, V>>,
}

struct Slots<K, V> {
    by_key: HashMap<K, Slot<V>>,
    size_bytes: usize,
}

struct Slot<V> {
    cell: Arc<OnceCell<Result<V, TierError>>>,
    used: Instant,
    /// 0 while it is loaded.
    size_bytes: usize,
    is_claimed: bool,
}

impl<K: Clone + Eq + Hash, V: Clone> Shelf<K, V> {
    pub(super) fn new(bytes_max: usize, size_of: fn(&V) -> usize) -> Self {
        Self { bytes_max, size_of, slots: Mutex::new(Slots { by_key: HashMap::new(), size_bytes: 0 }) }
    }

    /// Whether it is there, or on its way.
    pub(super) fn has(&self, key: &K) -> bool {
        self.lock().by_key.contains_key(key)
    }

    pub(super) fn get(&self, key: &K) -> Option<V> {
        let mut slots = self.lock();
        let slot = slots.by_key.get_mut(key)?;
        slot.used = Instant::now();
        slot.cell.get()?.clone().ok()
    }

    /// True for the first who asks while it is not there. That one has to see [`Self::get_or_load`] through.
    pub(super) fn claim(&self, key: K) -> bool {
        let mut slots = self.lock();
        let slot = slots.used(key);
        !slot.cell.initialized() && !std::mem::replace(&mut slot.is_claimed, true)
    }

    /// Cancel-safe: another caller's `load` takes over.
    pub(super) async fn get_or_load(
        &self,
        key: K,
        load: impl Future<Output = Result<V, TierError>>,
    ) -> Result<V, TierError> {
        let cell = self.lock().used(key.clone()).cell.clone();
        let loaded = cell.get_or_init(|| load).await.clone();
        let slots = &mut *self.lock();
        let is_new = |slot: &&mut Slot<V>| slot.size_bytes == 0 && Arc::ptr_eq(&slot.cell, &cell);
        match (slots.by_key.get_mut(&key).filter(is_new), &loaded) {
            (Some(slot), Ok(value)) => {
                (slot.size_bytes, slot.used) = (SLOT_BYTES + (self.size_of)(value), Instant::now());
                slots.size_bytes += slot.size_bytes;
                if slots.size_bytes > self.bytes_max {
                    slots.shrink_to(self.bytes_max / 4 * 3);
                }
            }
            (Some(_), Err(_)) => drop(slots.by_key.remove(&key)),
            (None, _) => {}
        }
        loaded
    }

    pub(super) fn forget_unused_since(&self, since: Instant) {
        let slots = &mut *self.lock();
        slots.by_key.retain(|_, slot| slot.used >= since || Arc::strong_count(&slot.cell) > 1);
        slots.size_bytes = slots.by_key.values().map(|slot| slot.size_bytes).sum();
    }

    fn lock(&self) -> MutexGuard<'_, Slots<K, V>> {
        self.slots.lock().expect("no code panics while it holds a shelf")
    }
}

impl<K: Clone + Eq + Hash, V> Slots<K, V> {
    /// The slot of `key`, which is made if there is none.
    fn used(&mut self, key: K) -> &mut Slot<V> {
        let used = Instant::now();
        let empty = || Slot { cell: Arc::default(), used, size_bytes: 0, is_claimed: false };
        let slot = self.by_key.entry(key).or_insert_with(empty);
        slot.used = used;
        slot
    }

    /// Forgets those that were used least recently.
    fn shrink_to(&mut self, bytes_max: usize) {
        let loaded = self.by_key.iter().filter(|(_, slot)| slot.size_bytes > 0);
        let mut keys: Vec<_> = loaded.map(|(key, slot)| (slot.used, key.clone())).collect();
        keys.sort_unstable_by_key(|(used, _)| std::cmp::Reverse(*used));
        while self.size_bytes > bytes_max
            && let Some((_, key)) = keys.pop()
        {
            self.size_bytes -= self.by_key.remove(&key).map_or(0, |slot| slot.size_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn loads_are_shared_and_failures_and_old_files_are_forgotten() {
        let shelf = Shelf::<u8, usize>::new(4 * SLOT_BYTES, |_| 0);
        let slow = async |outcome| {
            tokio::time::advance(Duration::from_secs(1)).await;
            outcome
        };
        let down = || Err(TierError::Store("down".into()));
        let both = tokio::join!(shelf.get_or_load(0, slow(down())), shelf.get_or_load(0, slow(Ok(7))));
        assert_eq!(both, (down(), down()));
        for key in 0..5 {
            assert_eq!(shelf.get_or_load(key, slow(Ok(key.into()))).await, Ok(key.into()));
        }
        assert_eq!([0, 1, 2, 3, 4].map(|key| shelf.get(&key)), [None, None, Some(2), Some(3), Some(4)]);
    }
}
