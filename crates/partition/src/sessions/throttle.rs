//! Throttled replication (KIP-73), as one end of a session sees it. A partition that catches up is held, and the others go on. The session's
//! owner knows the rate and the time: it takes the session's [`Usage`], and grants it turns, which the held partitions use in order.

use std::collections::BTreeMap;

/// What a throttle does with the records that a follower gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Traffic {
    /// Nothing: the replica is not listed, or there is no rate.
    #[default]
    Free,
    /// They count against the rate, but never wait: the follower is in sync.
    Counted,
    /// They wait for a turn.
    Throttled,
}

/// Which throttles apply to a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttling {
    /// Whether the broker's rate as a leader applies to it.
    pub as_leader: bool,
    /// What the broker's rate as a follower does to it, as far as the metadata tells.
    pub as_follower: Traffic,
    /// Whether other brokers may throttle their replicas of the partition, and then ask for less than a batch.
    pub has_listed_followers: bool,
}

/// A session that waits for turns.
pub trait TakesTurns: Send + Sync {
    /// Its turn has come, and is good for so many bytes. Does not block.
    fn grant(&self, bytes: usize);
}

/// What a session has to tell its throttle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes of followers in sync.
    pub counted_bytes: usize,
    /// Bytes of followers that catch up.
    pub throttled_bytes: usize,
    /// Those of them that no turn has covered, since batches are not split.
    pub overdrawn_bytes: usize,
    /// Whether the session begins to wait for a turn. It does not ask again before it has had one.
    pub wants_turn: bool,
}

/// The held partitions of a session, and what is left of its turn.
#[derive(Debug, Default)]
pub(super) struct Allowance<K> {
    left_bytes: usize,
    awaits_turn: bool,
    usage: Usage,
    /// The held partitions by their tickets, which ascend, and the reverse.
    held: BTreeMap<u64, K>,
    tickets: BTreeMap<K, u64>,
}

impl<K: Copy + Ord> Allowance<K> {
    /// Puts a partition at the end of the line, unless it has a place.
    pub(super) fn hold(&mut self, key: K) {
        let next = self.held.last_key_value().map_or(0, |(last, _)| last + 1);
        self.held.insert(*self.tickets.entry(key).or_insert(next), key);
    }

    pub(super) fn release(&mut self, key: K) {
        if let Some(ticket) = self.tickets.remove(&key) {
            self.held.remove(&ticket);
        }
    }

    /// Whether [`Allowance::next`] has a partition.
    pub(super) fn has_next(&self) -> bool {
        self.left_bytes > 0 && !self.held.is_empty()
    }

    /// Releases the partition whose turn it is, and returns it with the bytes that it may have.
    pub(super) fn next(&mut self) -> Option<(K, usize)> {
        let key = *self.held.values().next().filter(|_| self.left_bytes > 0)?;
        self.release(key);
        Some((key, self.left_bytes))
    }

    pub(super) fn grant(&mut self, bytes: usize) {
        self.left_bytes += bytes;
        self.awaits_turn = false;
    }

    /// Sets bytes of the turn aside for records that are requested. At most what [`Allowance::next`] has allowed.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.left_bytes -= bytes;
    }

    /// Records have been sent or received, for which `reserved_bytes` were set aside.
    pub(super) fn spend(&mut self, traffic: Traffic, bytes: usize, reserved_bytes: usize) {
        match traffic {
            Traffic::Free => {}
            Traffic::Counted => self.usage.counted_bytes += bytes,
            Traffic::Throttled => {
                let covered = self.left_bytes + reserved_bytes;
                self.usage.throttled_bytes += bytes;
                self.usage.overdrawn_bytes += bytes.saturating_sub(covered);
                self.left_bytes = covered.saturating_sub(bytes);
            }
        }
    }

    /// `None` if there is nothing to tell.
    pub(super) fn take_usage(&mut self) -> Option<Usage> {
        let wants_turn = !self.awaits_turn && self.left_bytes == 0 && !self.held.is_empty();
        self.awaits_turn |= wants_turn;
        Some(Usage { wants_turn, ..std::mem::take(&mut self.usage) })
            .filter(|usage| *usage != Usage::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_partitions_share_turns_in_order() {
        let mut allowance = Allowance::default();
        ['c', 'a', 'b', 'c', 'd'].into_iter().for_each(|key| allowance.hold(key));
        allowance.release('a');
        assert_eq!(allowance.next(), None);
        assert_eq!([(); 2].map(|()| allowance.take_usage().is_some()), [true, false]);
        allowance.grant(100);
        assert_eq!(allowance.next(), Some(('c', 100)));
        allowance.reserve(100);
        assert_eq!(allowance.next(), None);
        allowance.spend(Traffic::Throttled, 70, 100);
        allowance.spend(Traffic::Counted, 500, 0);
        allowance.hold('c');
        assert_eq!(allowance.next(), Some(('b', 30)));
        allowance.spend(Traffic::Throttled, 50, 0);
        let usage = Usage { counted_bytes: 500, throttled_bytes: 120, overdrawn_bytes: 20, wants_turn: true };
        assert_eq!(allowance.take_usage(), Some(usage));
        allowance.grant(1);
        assert_eq!([(); 3].map(|()| allowance.next()), [Some(('d', 1)), Some(('c', 1)), None]);
    }
}
