//! Keeps a second between the writes of one key, since Google's and Cloudflare's servers refuse more.
//!
//! The second counts from the end of a try, also of one that has failed or was dropped: the server may have taken it at any time before.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until, timeout};

use super::BucketError;

const GAP: Duration = Duration::from_secs(1);
/// How long a try waits for other writers of its key.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Keys that are being written, or were within the last two gaps.
const KEYS_MAX: usize = 65_536;

/// One for the process, which may open a bucket more than once.
pub(super) static PACE: Pace = Pace::new();

/// The lock guards the map, and is a leaf.
pub(super) struct Pace(Mutex<Keys>);

struct Keys {
    slots: BTreeMap<String, Slot>,
    pruned: Option<Instant>,
}

/// From when on a key may be written. Its writer holds the lock.
type Slot = Arc<tokio::sync::Mutex<Instant>>;

struct Turn {
    free_from: OwnedMutexGuard<Instant>,
    gap: Duration,
}

impl Drop for Turn {
    fn drop(&mut self) {
        *self.free_from = Instant::now() + self.gap;
    }
}

impl Pace {
    const fn new() -> Self {
        Self(Mutex::new(Keys { slots: BTreeMap::new(), pruned: None }))
    }

    /// Begins `write` when it is its turn. Beyond a limit the error is `Busy`, so that it is tried again.
    pub(super) async fn run<T>(
        &self,
        key: String,
        write: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, BucketError> {
        let slot = self.slot(key)?;
        let crowded = |_| BucketError::Busy("earlier writes of the same object have not ended".to_owned());
        let free_from = timeout(WAIT_MAX, slot.lock_owned()).await.map_err(crowded)?;
        if *free_from > Instant::now() {
            sleep_until(*free_from).await;
        }
        let mut turn = Turn { free_from, gap: GAP };
        let outcome = write.await;
        if matches!(outcome, Err(BucketError::Unsent(_))) {
            turn.gap = Duration::ZERO;
        }
        drop(turn);
        outcome
    }

    fn slot(&self, key: String) -> Result<Slot, BucketError> {
        let (mut keys, now) = (self.0.lock().expect("nothing panics under this lock"), Instant::now());
        if keys.pruned.is_none_or(|pruned| now >= pruned + GAP) {
            keys.pruned = Some(now);
            keys.slots.retain(|_, slot| Arc::get_mut(slot).is_none_or(|unused| *unused.get_mut() > now));
        }
        if keys.slots.len() >= KEYS_MAX {
            return Err(BucketError::Busy(format!("this process has just written {KEYS_MAX} other objects")));
        }
        Ok(keys.slots.entry(key).or_insert_with(|| Arc::new(now.into())).clone())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// After how many ms a write begins, which then takes `length_ms`.
    async fn delay_ms(pace: &Pace, key: &str, length_ms: u64) -> Option<u128> {
        let asked = Instant::now();
        let write = async {
            let delay = asked.elapsed();
            sleep(Duration::from_millis(length_ms)).await;
            Ok(delay.as_millis())
        };
        pace.run(key.to_owned(), write).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_begins_a_second_after_the_last_of_its_key_has_ended_or_was_dropped() {
        let pace = Pace::new();
        let delays = join_all(["a", "a", "b", "a"].map(|key| delay_ms(&pace, key, 300))).await;
        assert_eq!(delays, [0, 1300, 0, 2600].map(Some));
        timeout(GAP * 5, delay_ms(&pace, "c", 60_000)).await.unwrap_err();
        assert_eq!(delay_ms(&pace, "c", 0).await, Some(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn waits_and_remembered_keys_are_bounded() {
        let pace = Pace::new();
        assert_eq!(join_all([60_000, 0].map(|ms| delay_ms(&pace, "a", ms))).await, [Some(0), None]);
        assert_eq!((0..KEYS_MAX).filter(|key| pace.slot(key.to_string()).is_err()).count(), 1);
        sleep(GAP).await;
        assert_eq!(delay_ms(&pace, "b", 0).await, Some(0));
        assert_eq!(pace.0.lock().unwrap().slots.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unsent_write_delays_nothing() {
        for (error, delay) in
            [(BucketError::Unsent(String::new()), 0), (BucketError::Unanswered(String::new()), 1000)]
        {
            let pace = Pace::new();
            pace.run("a".to_owned(), async { Err::<(), _>(error) }).await.unwrap_err();
            assert_eq!(delay_ms(&pace, "a", 0).await, Some(delay));
        }
    }
}
