//! The memory of all shards of a topic. Clients share it by the rule of the [budget](ottla_broker_clients::admission::budget). It cannot be reserved there:
//! a group belongs to no client and outlives connections and brokers, so what counts is what each client has added
//! lately. Memory that can be freed by evicting idle groups counts as free for that rule.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use ottla_broker_clients::admission::budget::{self, is_beyond_share};
use ottla_broker_clients::metrics::budgets::{Budgets, Level, Limit};
use ottla_cluster::machine::Client;
use ottla_transport::server::ClientKey;

use super::key_of;
use crate::limits::{EVICTION_HEADROOM_SHARE, GROWTH_CLIENTS_MAX, GROWTH_MEMORY};

#[derive(Debug, Default)]
pub(super) struct SharedMemory {
    bytes_max: usize,
    held_bytes: AtomicUsize,
    /// The part of `held_bytes` that could be evicted when that was last determined.
    evictable_bytes: AtomicUsize,
    /// The fields of the next [`Demand`].
    wanted_bytes: AtomicUsize,
    was_refused: AtomicBool,
    growth: MemoryGrowth,
}

/// What requests have needed since the last eviction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// How much memory should be free.
    wanted_bytes: usize,
    pub(super) was_refused: bool,
}

impl SharedMemory {
    pub(super) fn new(all: &Budgets, kind: Limit, bytes_max: usize) -> Arc<Self> {
        let memory = Arc::new(Self { bytes_max, ..Self::default() });
        all.watch_part(kind, &memory, |memory| {
            let largest = memory.growth.largest(Instant::now());
            let level = budget::level(largest, memory.bytes_in_use(), memory.bytes_max);
            Level { used: memory.held_bytes() as u64, ..level }
        });
        memory
    }

    fn bytes_in_use(&self) -> usize {
        self.held_bytes().saturating_sub(self.evictable_bytes.load(Ordering::Relaxed))
    }

    fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.held_bytes())
    }

    pub(super) fn set_evictable(&self, bytes: usize) {
        self.evictable_bytes.store(bytes, Ordering::Relaxed);
    }

    /// A request was refused for lack of memory. If its size is unknown, it needs more than is free.
    pub(super) fn note_refusal(&self, client: Option<&Client>, bytes: Option<usize>) {
        self.was_refused.store(true, Ordering::Relaxed);
        // No eviction helps a client that has used up its share, or a request that needs half of the limit.
        let wanted = bytes.unwrap_or_else(|| self.free_bytes().saturating_add(1));
        if self.limit_for(client) > 0 && wanted <= self.bytes_max / 2 {
            self.wanted_bytes.fetch_max(wanted, Ordering::Relaxed);
        }
    }

    pub(super) fn take_demand(&self) -> Demand {
        Demand {
            wanted_bytes: self.wanted_bytes.swap(0, Ordering::Relaxed),
            was_refused: self.was_refused.swap(false, Ordering::Relaxed),
        }
    }

    /// How much has to be evicted to meet a demand.
    pub(super) fn lacking_bytes(&self, demand: Demand) -> usize {
        match demand.wanted_bytes {
            0 => 0,
            wanted => self.held_bytes().saturating_add(wanted).saturating_sub(self.bytes_max),
        }
    }

    /// The limit for all shards together: 0 for a client that has used up its share.
    fn limit_for(&self, client: Option<&Client>) -> usize {
        let most = self.bytes_max;
        client.map_or(most, |client| self.growth.limit(client, self.bytes_in_use(), most, Instant::now()))
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// How many bytes a machine that holds `own_bytes` may hold after a request. Without a client, nobody's share applies.
    pub(super) fn bytes_max_of(&self, own_bytes: usize, client: Option<&Client>) -> usize {
        self.limit_for(client).saturating_sub(self.held_bytes().saturating_sub(own_bytes))
    }

    /// A machine has grown, or shrunk, perhaps by a request of a client.
    pub(super) fn count(&self, grown_bytes: isize, client: Option<&Client>) {
        // Sums wrap, so that negative differences are added correctly, too.
        self.held_bytes.fetch_add(grown_bytes.cast_unsigned(), Ordering::Relaxed);
        if let Some(client) = client {
            self.growth.add(client, grown_bytes, Instant::now());
            if grown_bytes > 0 {
                self.wanted_bytes.fetch_max(self.bytes_max / EVICTION_HEADROOM_SHARE, Ordering::Relaxed);
            }
        }
    }
}

/// How many bytes each client has added.
#[derive(Debug, Default)]
struct MemoryGrowth(Mutex<HashMap<ClientKey, ClientGrowth>>);

#[derive(Debug)]
struct ClientGrowth {
    bytes: usize,
    since: Instant,
}

impl MemoryGrowth {
    /// How many bytes the shards may hold after a request of the client. They hold `held` now, and `most` is the limit for all clients.
    fn limit(&self, client: &Client, held: usize, most: usize, now: Instant) -> usize {
        let is_refused = |own: usize| is_beyond_share(own.saturating_add(1), held + 1, most);
        // Mostly not even a client that had everything would be refused, and nobody has to be looked up.
        if !is_refused(most) {
            return most;
        }
        let all = self.0.lock().expect("no code panics while it holds the growth");
        let grown = all.get(&key_of(client)).filter(|grown| !grown.is_forgotten(now));
        if grown.is_some_and(|grown| is_refused(grown.bytes)) { 0 } else { most }
    }

    fn largest(&self, now: Instant) -> usize {
        let all = self.0.lock().expect("no code panics while it holds the growth");
        all.values().filter(|grown| !grown.is_forgotten(now)).map(|grown| grown.bytes).max().unwrap_or(0)
    }

    /// Notes that a request of the client made the shards grow, or shrink.
    fn add(&self, client: &Client, bytes: isize, now: Instant) {
        if bytes == 0 {
            return;
        }
        let mut all = self.0.lock().expect("no code panics while it holds the growth");
        let who = key_of(client);
        if all.len() >= GROWTH_CLIENTS_MAX && !all.contains_key(&who) {
            all.retain(|_, grown| !grown.is_forgotten(now));
            if all.len() >= GROWTH_CLIENTS_MAX {
                return;
            }
        }
        let grown = all.entry(who).or_insert(ClientGrowth { bytes: 0, since: now });
        if grown.is_forgotten(now) {
            *grown = ClientGrowth { bytes: 0, since: now };
        }
        grown.bytes = grown.bytes.saturating_add_signed(bytes);
    }
}

impl ClientGrowth {
    fn is_forgotten(&self, now: Instant) -> bool {
        now.duration_since(self.since) >= GROWTH_MEMORY
    }
}

#[cfg(test)]
mod tests {
    use ottla_broker_clients::limits::BUDGET_SHARE;

    use super::*;

    #[test]
    fn who_took_much_gets_no_more_when_half_is_taken() {
        const MOST: usize = 1_000_000;
        let (growth, now) = (MemoryGrowth::default(), Instant::now());
        let client = |principal: &str, host: &str| Client {
            principal: principal.into(),
            host: host.into(),
            ..Client::default()
        };
        let (stranger, alice) = (client("", "/10.0.0.1"), client("User:alice", "/10.0.0.1"));
        growth.add(&stranger, (MOST / BUDGET_SHARE + 1).cast_signed(), now);
        growth.add(&stranger, -1, now);
        assert_eq!(growth.limit(&stranger, MOST / 2 - 1, MOST, now), MOST);
        assert_eq!(growth.limit(&stranger, MOST / 2, MOST, now), 0);
        assert_eq!(growth.limit(&alice, MOST / 2, MOST, now), MOST, "another user from the same address");
        assert_eq!(growth.limit(&client("", "/10.0.0.2"), MOST / 2, MOST, now), MOST);
        assert_eq!(growth.limit(&stranger, MOST / 2, MOST, now + GROWTH_MEMORY), MOST);
        growth.add(&stranger, 1, now + GROWTH_MEMORY);
        assert_eq!(growth.limit(&stranger, MOST / 2, MOST, now + GROWTH_MEMORY), MOST);
    }
}
