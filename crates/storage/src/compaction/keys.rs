//! A hash table that holds the offset of each key's last record. It grows with the keys, up to a limit.

use std::hash::{BuildHasher, Hasher, RandomState};

use ottla_protocol::ids::Offset;

/// A hash of 128 bits with secret keys: two runs of the standard library's SipHash. A client that chooses keys cannot make two of
/// them collide, and by chance it does not happen: among 2^40 keys with a probability of 2^-49.
#[derive(Clone, Debug)]
pub struct KeyHash {
    low: RandomState,
    high: RandomState,
}

impl KeyHash {
    /// With new secret keys from the system's random numbers.
    #[must_use]
    pub fn random() -> Self {
        Self { low: RandomState::new(), high: RandomState::new() }
    }

    fn of(&self, key: &[u8]) -> [u64; 2] {
        let half = |state: &RandomState| {
            let mut hasher = state.build_hasher();
            hasher.write(key);
            hasher.finish()
        };
        [half(&self.low), half(&self.high)]
    }
}

/// Bytes of an entry, as many as in Kafka.
pub const ENTRY_BYTES: usize = 24;
/// The minimum number of slots.
pub const SLOTS_MIN: usize = 64;

/// The hash, and the offset plus one: 0 is an empty slot.
type Entry = [u64; 3];
const _: () = assert!(size_of::<Entry>() == ENTRY_BYTES);

/// The table, with open addressing. Address space for the largest size is reserved at once, but only the
/// slots in use take memory. It grows in place, because a copy would exceed the limit.
#[derive(Debug)]
pub(crate) struct OffsetMap {
    hash: KeyHash,
    slots: Vec<Entry>,
    slots_max: usize,
    used: usize,
    used_max: usize,
}

impl OffsetMap {
    /// A table of at most `bytes`, filled up to the share `load_factor`, for at most `keys` entries.
    pub(crate) fn new(hash: KeyHash, bytes: u64, load_factor: f64, keys: u64) -> Self {
        let load_factor = if load_factor.is_finite() { load_factor.clamp(0.1, 0.95) } else { 0.9 };
        let affordable = usize::try_from(bytes).unwrap_or(usize::MAX) / ENTRY_BYTES;
        let wanted = (keys as f64 / load_factor).ceil() + 1.0;
        let slots_max = affordable.min(wanted as usize).max(SLOTS_MIN);
        // At least one slot has to stay empty, or a search for a missing key would never end.
        let used_max = ((slots_max as f64 * load_factor) as usize).clamp(1, slots_max - 1);
        let mut slots = Vec::with_capacity(slots_max);
        slots.resize(SLOTS_MIN, Entry::default());
        Self { hash, slots, slots_max, used: 0, used_max }
    }

    /// Doubles the number of slots, or takes all if few would be left, and moves each entry to its new slot.
    fn grow(&mut self) {
        let before = self.slots.len();
        let len = if 3 * before > self.slots_max { self.slots_max } else { 2 * before };
        self.slots.resize(len, Entry::default());
        // Most entries move to a higher slot, among those that have moved already. The few others are put
        // aside until the end, so that no search passes over a slot that is emptied later.
        let mut postponed = Vec::new();
        for index in (0..before).rev() {
            let entry = std::mem::take(&mut self.slots[index]);
            if entry[2] == 0 {
                continue;
            }
            let first = self.first_slot(entry[0]);
            match self.slots[first..].iter_mut().find(|slot| slot[2] == 0) {
                Some(slot) if first >= index => *slot = entry,
                Some(_) | None => postponed.push(entry),
            }
        }
        for entry in postponed {
            let slot = self.slot([entry[0], entry[1]]);
            self.slots[slot] = entry;
        }
    }

    /// Index of the slot at which the search for a hash begins.
    fn first_slot(&self, low: u64) -> usize {
        // The upper half of the product spreads hashes evenly over any number of slots.
        ((u128::from(low) * self.slots.len() as u128) >> 64) as usize
    }

    /// Index of the slot that holds the hash, or would hold it.
    fn slot(&self, [low, high]: [u64; 2]) -> usize {
        let len = self.slots.len();
        let mut index = self.first_slot(low);
        loop {
            let entry = self.slots[index];
            if entry[2] == 0 || entry[0] == low && entry[1] == high {
                return index;
            }
            index = if index + 1 == len { 0 } else { index + 1 };
        }
    }

    /// Records that `key` is at `offset`, which is above all recorded ones. False if the table is full: nothing is recorded then.
    pub(crate) fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        if self.used >= self.slots.len() / 2 && self.slots.len() < self.slots_max {
            self.grow();
        }
        let hash = self.hash.of(key);
        let slot = self.slot(hash);
        if self.slots[slot][2] == 0 {
            if self.used == self.used_max {
                return false;
            }
            self.used += 1;
        }
        self.slots[slot] = [hash[0], hash[1], offset.0.unsigned_abs() + 1];
        true
    }

    /// The highest offset recorded for `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let slot = self.slot(self.hash.of(key));
        self.slots[slot][2].checked_sub(1).map(|offset| Offset(offset.cast_signed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_offset_of_each_key_is_found_until_the_table_is_full() {
        for (bytes, load_factor, fits) in
            [(24_000, 0.9, 900), (24_000, 0.5, 500), (0, 0.9, 57), (24_000, f64::NAN, 900)]
        {
            let mut map = OffsetMap::new(KeyHash::random(), bytes, load_factor, 1 << 40);
            let key = |i: i64| format!("key {i}").into_bytes();
            let count = (0..2000).take_while(|&i| map.put(&key(i), Offset(i))).count() as i64;
            assert_eq!(count, fits);
            assert!(map.put(&key(3), Offset(5000)), "it is there already");
            assert_eq!(map.get(&key(3)), Some(Offset(5000)));
            assert!((0..count).filter(|&i| i != 3).all(|i| map.get(&key(i)) == Some(Offset(i))));
            assert!((count..3000).all(|i| map.get(&key(i)).is_none()));
        }
    }

    #[test]
    fn the_table_grows_with_the_keys_and_not_with_the_records() {
        let mut map = OffsetMap::new(KeyHash::random(), 128 << 20, 0.9, 5_000_000);
        assert!((0..10_000_i64).all(|i| map.put(&(i % 1000).to_be_bytes(), Offset(i))));
        assert_eq!(map.slots.len(), 2048);
    }

    #[test]
    fn growing_keeps_every_key_and_stops_at_the_size_for_all_records() {
        for keys in 60..300_i64 {
            let mut map = OffsetMap::new(KeyHash::random(), 128 << 20, 0.5, keys.unsigned_abs());
            assert!((0..keys).all(|i| map.put(&i.to_be_bytes(), Offset(i))));
            assert!((0..keys).all(|i| map.get(&i.to_be_bytes()) == Some(Offset(i))));
            assert_eq!(map.slots.capacity() as i64, 2 * keys + 1);
        }
    }
}
