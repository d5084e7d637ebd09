//! Remembers what was made of the registry's answers, and lets concurrent records share one lookup.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::Failure;

const ENTRIES_MAX: usize = 1000;
/// Of a failure that is not retriable. One that is goes only to those who have waited for it.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5);

type Entry<V> = Arc<OnceCell<Result<V, (Failure, Instant)>>>;

pub(super) struct Cache<K, V>(Mutex<HashMap<K, Entry<V>>>);

impl<K: Clone + Eq + Hash, V: Clone> Cache<K, V> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Cache(Mutex::default()))
    }

    /// If the caller that runs `look_up` is cancelled, the next one that waits runs its own.
    pub(super) async fn get<F>(&self, key: K, look_up: impl FnOnce() -> F) -> Result<V, Failure>
    where
        F: Future<Output = Result<V, Failure>>,
    {
        let entry = self.entry(key);
        // Boxed, so that the future of each record does not have the size of the rare lookup.
        let look_up = || async { Box::pin(look_up()).await.map_err(|failure| (failure, Instant::now())) };
        entry.get_or_init(look_up).await.clone().map_err(|(failure, _)| failure)
    }

    fn entry(&self, key: K) -> Entry<V> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get_mut(&key) {
            if let Some(Err((failure, at))) = entry.get()
                && (failure.is_retriable || at.elapsed() >= FAILURE_AGE_MAX)
            {
                *entry = Entry::default();
            }
            return entry.clone();
        }
        if entries.len() >= ENTRIES_MAX {
            // Failures go first, so that records with random ids do not displace schemas.
            let victim = entries.iter().min_by_key(|(_, entry)| !matches!(entry.get(), Some(Err(_))));
            let victim = victim.expect("it is full").0.clone();
            entries.remove(&victim);
        }
        entries.entry(key).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    async fn ask(cache: &Cache<usize, u8>, key: usize, answer: Result<u8, Failure>) -> Option<u8> {
        let look_up = || async {
            tokio::task::yield_now().await;
            answer
        };
        cache.get(key, look_up).await.ok()
    }

    #[tokio::test]
    async fn concurrent_records_share_a_lookup_and_an_outage_is_not_remembered() {
        let (cache, outage) = (Cache::new(), Failure { is_retriable: true, ..Failure::unusable("down") });
        assert_eq!(join_all([Err(outage), Ok(1)].map(|answer| ask(&cache, 0, answer))).await, [None; 2]);
        assert_eq!(join_all([Ok(2), Ok(3)].map(|answer| ask(&cache, 0, answer))).await, [Some(2); 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_ids_are_remembered_briefly_and_displace_no_schema() {
        let (cache, last) = (Cache::new(), 2 * ENTRIES_MAX);
        for key in 0..=last {
            ask(&cache, key, if key < 100 { Ok(1) } else { Err(Failure::bad_record("unknown")) }).await;
        }
        assert_eq!(cache.0.lock().unwrap().len(), ENTRIES_MAX);
        assert_eq!(ask(&cache, last, Ok(2)).await, None);
        tokio::time::advance(FAILURE_AGE_MAX).await;
        assert_eq!(ask(&cache, last, Ok(2)).await, Some(2));
        assert_eq!(join_all((0..100).map(|key| ask(&cache, key, Ok(2)))).await, [Some(1); 100]);
    }
}
