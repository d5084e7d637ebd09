//! The state of one partition, with what is needed to undo the changes of an attempt and of a transaction.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

/// The key under which the changelog holds the offset that its state belongs to.
pub(super) const CHECKPOINT_KEY: &[u8] = b"__ottla.checkpoint";
/// What an entry takes besides its key and value.
const ENTRY_BYTES: usize = 100;

type Key = Arc<[u8]>;
/// `None` if the key is absent.
type Value = Option<Box<[u8]>>;

/// The keys and values of one input partition of a [`Processor`](crate::Processor).
///
/// The changes of a handler that fails are undone.
#[derive(Default)]
pub struct State {
    entries: HashMap<Key, Box<[u8]>>,
    bytes: usize,
    /// The values that the current attempt has replaced, in order.
    replaced: Vec<(Key, Value)>,
    /// The committed values of the keys that earlier attempts of this transaction have changed.
    committed: HashMap<Key, Value>,
}

impl State {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&[u8]> {
        self.entries.get(key.as_ref()).map(|value| &**value)
    }

    /// Sets the value of a key. Both together have to fit into a record of the changelog topic.
    ///
    /// # Panics
    /// If the key is `__ottla.checkpoint`, which the processor uses itself.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        assert!(key.as_ref() != CHECKPOINT_KEY, "the key __ottla.checkpoint is reserved");
        let key = self.shared_key(key.as_ref());
        let old = self.replace(key.clone(), Some(value.as_ref().into()));
        self.replaced.push((key, old));
    }

    /// Removes a key, if it is there.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        let key = self.shared_key(key.as_ref());
        if let Some(old) = self.replace(key.clone(), None) {
            self.replaced.push((key, Some(old)));
        }
    }

    /// All keys and their values, in no particular order.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.entries.iter().map(|(key, value)| (&**key, &**value))
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies a record of the changelog.
    pub(super) fn restore(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.replace(self.shared_key(key), value.map(Into::into));
    }

    /// Makes the changes of the attempt part of the transaction. Returns about how many bytes they add to it.
    pub(super) fn keep_attempt(&mut self) -> usize {
        let mut added_bytes = 0;
        for (key, old) in self.replaced.drain(..) {
            self.committed.entry(key).or_insert_with_key(|key| {
                added_bytes += key.len() + self.entries.get(key).map_or(0, |value| value.len());
                old
            });
        }
        added_bytes
    }

    pub(super) fn undo_attempt(&mut self) {
        while let Some((key, old)) = self.replaced.pop() {
            self.replace(key, old);
        }
    }

    /// The records that the transaction writes to the changelog: one for each changed key.
    pub(super) fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.committed.keys().map(|key| (&**key, self.get(key)))
    }

    pub(super) fn end_transaction(&mut self, is_committed: bool) {
        let committed = std::mem::take(&mut self.committed);
        if !is_committed {
            committed.into_iter().for_each(|(key, old)| drop(self.replace(key, old)));
        }
    }

    fn shared_key(&self, key: &[u8]) -> Key {
        self.entries.get_key_value(key).map_or_else(|| key.into(), |(key, _)| key.clone())
    }

    fn replace(&mut self, key: Key, value: Value) -> Value {
        let fixed_bytes = ENTRY_BYTES + key.len();
        let size = |value: &Value| value.as_ref().map_or(0, |value| fixed_bytes + value.len());
        self.bytes += size(&value);
        let old = match value {
            Some(value) => self.entries.insert(key, value),
            None => self.entries.remove(&key),
        };
        self.bytes -= size(&old);
        old
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("keys", &self.entries.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn contents(state: &State) -> Model {
        state.entries().map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
    }

    proptest! {
        #[test]
        fn undone_changes_leave_no_trace_and_the_changelog_restores_the_committed_state(
            steps in prop::collection::vec((0..8_u8, 0..4_u8, 0..4_usize), 0..200),
        ) {
            let (mut state, mut restored) = (State::default(), State::default());
            let [mut now, mut kept, mut committed] = <[Model; 3]>::default();
            for (step, key, size) in steps {
                match step {
                    0..=2 => {
                        state.put([key], vec![step; size]);
                        now.insert(vec![key], vec![step; size]);
                    }
                    3 => {
                        state.delete([key]);
                        now.remove(&vec![key]);
                    }
                    4 => {
                        state.undo_attempt();
                        now = kept.clone();
                    }
                    _ => {
                        state.keep_attempt();
                        if step == 6 {
                            state.changes().for_each(|(key, value)| restored.restore(key, value));
                            state.end_transaction(true);
                            committed = now.clone();
                        } else if step == 7 {
                            state.end_transaction(false);
                            now = committed.clone();
                        }
                        kept = now.clone();
                    }
                }
                prop_assert_eq!((&contents(&state), &contents(&restored)), (&now, &committed));
                prop_assert_eq!(state.bytes(), now.values().map(|value| ENTRY_BYTES + 1 + value.len()).sum::<usize>());
            }
        }
    }
}
