//! The schemas that were parsed lately.

use std::collections::HashMap;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_schema::{Error, Schema};

use crate::definition::Definition;

/// Of the texts in each of the two generations. A parsed schema takes about ten times its text.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// What even the shortest schema counts.
const ENTRY_BYTES_MIN: usize = 512;

#[derive(Clone, Debug)]
pub(crate) struct Parsed {
    pub(crate) schema: Result<Arc<Schema>, Error>,
    /// Of its text and of all that it refers to.
    pub(crate) bytes: usize,
}

/// The lock is held for no parsing.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Generations>);

/// By the address of the definition, which the entry keeps from being used again. An id would not do: an import may give it anew.
type Generation = HashMap<usize, (Arc<Definition>, Parsed)>;

/// What is used moves to the young generation. When that is full it becomes the old one, and the old one is dropped.
#[derive(Debug, Default)]
struct Generations {
    young: Generation,
    young_bytes: usize,
    old: Generation,
}

impl Cache {
    pub(crate) fn get_or_parse(
        &self,
        definition: &Arc<Definition>,
        parse: impl FnOnce() -> Parsed,
    ) -> Parsed {
        let address = Arc::as_ptr(definition).addr();
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let generations = lock();
        if let Some((_, parsed)) = generations.young.get(&address) {
            return parsed.clone();
        }
        let old = generations.old.get(&address).map(|(_, parsed)| parsed.clone());
        drop(generations);
        let parsed = old.unwrap_or_else(parse);
        // Freeing them takes a while, so it comes after the lock.
        let _dropped = lock().insert(address, definition, &parsed);
        parsed
    }
}

impl Generations {
    fn insert(&mut self, address: usize, definition: &Arc<Definition>, parsed: &Parsed) -> Generation {
        let bytes = parsed.bytes.max(ENTRY_BYTES_MIN);
        let mut dropped = Generation::new();
        if self.young_bytes + bytes > GENERATION_BYTES_MAX {
            dropped = mem::replace(&mut self.old, mem::take(&mut self.young));
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(address, (Arc::clone(definition), parsed.clone()));
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::Source;

    #[test]
    fn what_is_in_use_stays_and_the_rest_makes_room() {
        let cache = Cache::default();
        let is_parsed = |definition: &Arc<Definition>| {
            let mut is_parsed = false;
            cache.get_or_parse(definition, || {
                is_parsed = true;
                Parsed { schema: Err(Error::Invalid(String::new())), bytes: GENERATION_BYTES_MAX / 4 }
            });
            is_parsed
        };
        let new = || Arc::new(Definition::new(Source::default()));
        let (busy, idle) = (new(), new());
        assert!(is_parsed(&busy) && is_parsed(&idle));
        for _ in 0..10 {
            assert!(is_parsed(&new()) && !is_parsed(&busy));
        }
        assert!(is_parsed(&idle));
    }
}
