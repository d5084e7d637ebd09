//! Remembers authenticators for as long as their time is acceptable, and knows which ones it may have forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;
use std::time::Duration;

use crate::{Clock, Principal};

/// The recent authenticators of all listeners of a server.
pub struct ReplayCache {
    capacity: usize,
    /// Clients cannot predict its hashes.
    hasher: RandomState,
    /// Guards nothing else.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The time and the hash of each authenticator, and the hash of its client.
    entries: BTreeSet<(Duration, u64, u16)>,
    /// The latest time that was evicted from a full cache. It is kept per client, so that one that floods the cache does not lock out
    /// others whose clocks are behind its own. The width of the hash limits the size.
    evicted: BTreeMap<u16, Duration>,
}

pub(crate) enum Seen {
    Never,
    Before,
    /// The authenticator is older than the cache, or than an evicted one of the same client.
    Unknown,
}

impl ReplayCache {
    /// A cache for at most `capacity` authenticators.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity, hasher: RandomState::new(), state: Mutex::default() }
    }

    /// Authenticators are told apart by their ciphertext, because two threads of a client can read the same time.
    pub(crate) fn insert(
        &self,
        client: &Principal,
        authenticator: &[u8],
        time: Duration,
        clock: Clock,
        clock_skew: Duration,
    ) -> Seen {
        let (hash, client) = (self.hasher.hash_one(authenticator), self.hasher.hash_one(client) as u16);
        let mut state = self.state.lock().expect("no code panics while it holds the cache");
        // Twice the skew, since another thread may have read the clock earlier, and the clock may be set back.
        let expired = clock.now.saturating_sub(clock_skew.saturating_mul(2));
        while state.entries.first().is_some_and(|(time, ..)| *time < expired) {
            state.entries.pop_first();
        }
        if !state.entries.insert((time, hash, client)) {
            return Seen::Before;
        }
        let is_unknown = time < clock.now.saturating_sub(clock.uptime)
            || state.evicted.get(&client).is_some_and(|evicted| time <= *evicted);
        if state.entries.len() > self.capacity
            && let Some((time, _, client)) = state.entries.pop_first()
        {
            let evicted = state.evicted.entry(client).or_default();
            *evicted = time.max(*evicted);
        }
        if is_unknown { Seen::Unknown } else { Seen::Never }
    }
}
