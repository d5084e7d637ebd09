//! The time after a change of the entries in which producers are redirected to their new entries.

use std::collections::BTreeMap;

/// For how long producers are redirected.
const MOVING_MS: i64 = 5000;
/// Connections that get their own time to move; they take 32 KiB. Any further ones are redirected only directly after the change.
const CONNECTIONS_MAX: usize = 1000;

/// The connection of a producer whose entry is another broker.
#[derive(Clone, Copy, Debug)]
pub struct Misdirected {
    /// Unique at this broker.
    pub connection_id: u64,
    /// When the connection was opened, by the wall clock.
    pub connected_ms: i64,
}

/// The last change of a partition's entries.
#[derive(Debug)]
pub(super) struct EntryChange {
    /// When the leader epoch began, by the wall clock.
    at_ms: i64,
    /// When each connection from before the change was first redirected.
    redirected_ms: BTreeMap<u64, i64>,
}

impl EntryChange {
    pub(super) fn at(now_ms: i64) -> Self {
        Self { at_ms: now_ms, redirected_ms: BTreeMap::new() }
    }

    /// Whether the producers that were active during the change may still be moving.
    pub(super) fn is_recent(&self, now_ms: i64) -> bool {
        is_within(self.at_ms, now_ms)
    }

    /// Whether a batch is refused, so that its producer looks up its entry.
    ///
    /// For a connection from before the change, the time begins with its first batch, since Sarama keeps a partition's broker until it
    /// gets an error there. Afterwards the producer is served: it may have got this broker from one that sees it in another zone, for
    /// example behind a load balancer, and would be sent back here.
    pub(super) fn redirects(&mut self, client: Misdirected, now_ms: i64) -> bool {
        if client.connected_ms < self.at_ms && self.redirected_ms.len() < CONNECTIONS_MAX {
            self.redirected_ms.entry(client.connection_id).or_insert(now_ms);
        }
        is_within(*self.redirected_ms.get(&client.connection_id).unwrap_or(&self.at_ms), now_ms)
    }
}

fn is_within(since_ms: i64, now_ms: i64) -> bool {
    (now_ms - since_ms).abs() < MOVING_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGED_MS: i64 = 100_000;
    const LATER_MS: i64 = CHANGED_MS + 60_000;

    fn connection(connection_id: u64, connected_ms: i64) -> Misdirected {
        Misdirected { connection_id, connected_ms }
    }

    #[test]
    fn a_producer_that_was_idle_during_the_change_is_redirected_and_is_served_if_it_stays() {
        let mut change = EntryChange::at(CHANGED_MS);
        for (id, first_ms) in [(1, CHANGED_MS), (2, LATER_MS), (3, 2 * LATER_MS)] {
            let delays = [0, MOVING_MS - 1, MOVING_MS, 10 * MOVING_MS];
            let redirects = delays.map(|delay_ms| change.redirects(connection(id, 0), first_ms + delay_ms));
            assert_eq!(redirects, [true, true, false, false], "connection {id}");
        }
    }

    #[test]
    fn a_new_connection_is_redirected_only_directly_after_the_change() {
        let mut change = EntryChange::at(CHANGED_MS);
        assert!(change.redirects(connection(1, CHANGED_MS + 1), CHANGED_MS + MOVING_MS - 1));
        assert!(!change.redirects(connection(1, CHANGED_MS + 1), CHANGED_MS + MOVING_MS));
        assert!(!change.redirects(connection(2, LATER_MS), LATER_MS));
    }

    #[test]
    fn the_number_of_remembered_connections_is_limited() {
        let mut change = EntryChange::at(CHANGED_MS);
        let redirected = (0..2000).filter(|id| change.redirects(connection(*id, 0), LATER_MS));
        assert_eq!(redirected.count(), CONNECTIONS_MAX);
    }
}
