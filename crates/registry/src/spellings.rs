//! Compaction knows a key by its bytes, and other registries spell keys in other ways. A record without a tombstone in its own spelling
//! stays in the topic, and comes back once compaction has dropped whatever deleted it.

use std::collections::BTreeSet;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::record::Key;

#[derive(Clone, Debug, Default)]
pub(crate) struct Spellings {
    /// Those that need a tombstone besides the one that we write anyway.
    seen: RedBlackTreeMapSync<Key, BTreeSet<Vec<u8>>>,
    /// The keys in `seen` that are deleted already.
    leftovers: RedBlackTreeSetSync<Key>,
}

impl Spellings {
    pub(crate) fn written(&mut self, key: &Key, spelling: &[u8]) {
        self.leftovers.remove_mut(key);
        if spelling != key.encode() {
            self.add(key, spelling.to_vec());
        }
    }

    pub(crate) fn removed(&mut self, key: &Key, spelling: &[u8]) {
        let Some(spellings) = self.seen.get_mut(key) else { return };
        spellings.remove(spelling);
        if spellings.is_empty() {
            self.seen.remove_mut(key);
            self.leftovers.remove_mut(key);
        } else {
            self.leftovers.insert_mut(key.clone());
        }
    }

    /// It was deleted without any tombstone.
    pub(crate) fn cleared(&mut self, key: Key) {
        self.add(&key, key.encode());
        self.leftovers.insert_mut(key);
    }

    pub(crate) fn leftovers(&self) -> impl Iterator<Item = &Key> {
        self.leftovers.iter()
    }

    /// The keys of the tombstones that delete it for good.
    pub(crate) fn of(&self, key: &Key) -> BTreeSet<Vec<u8>> {
        self.seen.get(key).into_iter().flatten().cloned().chain([key.encode()]).collect()
    }

    fn add(&mut self, key: &Key, spelling: Vec<u8>) {
        match self.seen.get_mut(key) {
            Some(spellings) => drop(spellings.insert(spelling)),
            None => self.seen.insert_mut(key.clone(), [spelling].into()),
        }
    }
}
