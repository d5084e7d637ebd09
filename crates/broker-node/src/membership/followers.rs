//! Tracks which followers have fetched recently enough to prove that they have not replaced this broker.
//!
//! A broker can be replaced well before its heartbeats reveal that: half a second after its control connection is reset, and about two
//! seconds after it is cut off while it is the controller, which still answers its own heartbeats during that time. Its followers are
//! faster witnesses. Each sends a fetch at least every `replica.fetch.wait.max.ms`, and reports when it follows another leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_cluster::timeouts::LEADER_LIVES;
use ottla_protocol::ids::BrokerId;
use tokio::time::Instant;

/// The time that a follower may take between a response and its next fetch.
const FETCH_SLACK: Duration = Duration::from_millis(100);
/// A fetch that is overdue by this much may have been sent long ago, before a stall of this process or an outage of the network.
const OUTAGE_MIN: Duration = Duration::from_millis(500);
/// Fetches that arrive within this time after an outage prove nothing.
const BACKLOG_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct FollowerContacts(BTreeMap<BrokerId, Contact>);

#[derive(Debug)]
struct Contact {
    /// When the next fetch is due.
    due: Instant,
    /// The same, without the fetches that may have been delayed by an outage.
    confirmed_until: Instant,
    /// Fetches count from this time on.
    counts_from: Instant,
}

impl FollowerContacts {
    /// A fetch has arrived that may wait for records for `wait`.
    pub(super) fn note_fetch(&mut self, id: BrokerId, wait: Duration, now: Instant) {
        let due = now + wait + FETCH_SLACK;
        let contact = self.0.entry(id).or_insert(Contact { due, confirmed_until: due, counts_from: now });
        if now > contact.due + OUTAGE_MIN {
            contact.counts_from = now + BACKLOG_MAX;
        }
        contact.due = contact.due.max(due);
        if now >= contact.counts_from {
            contact.confirmed_until = contact.due;
        }
    }

    /// The followers whose fetch is overdue, unless it had been overdue before `explained_until`.
    pub(super) fn overdue(&self, now: Instant, explained_until: Option<Instant>) -> BTreeSet<BrokerId> {
        let is_overdue = |until: Instant| until < now && explained_until.is_none_or(|known| known < until);
        self.0.iter().filter(|(_, contact)| is_overdue(contact.confirmed_until)).map(|(id, _)| *id).collect()
    }
}

/// The time up to which an answered heartbeat that was sent at `sent` shows that this broker was not cut off. It is earlier than `sent`,
/// since a controller that is cut off together with this broker continues to answer for a while.
pub(super) fn connected_until(sent: Instant) -> Option<Instant> {
    sent.checked_sub(LEADER_LIVES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_millis(500);
    const FOLLOWER: BrokerId = BrokerId(2);

    /// Whether a follower that fetched at these times is overdue at `now_ms`, after a heartbeat from `heartbeat_ms` was answered.
    fn is_overdue(fetches_ms: &[u64], heartbeat_ms: u64, now_ms: u64) -> bool {
        let (start, mut contacts) = (Instant::now(), FollowerContacts::default());
        let at = |ms| start + Duration::from_millis(ms);
        fetches_ms.iter().for_each(|ms| contacts.note_fetch(FOLLOWER, WAIT, at(*ms)));
        contacts.overdue(at(now_ms), connected_until(at(heartbeat_ms))).contains(&FOLLOWER)
    }

    #[test]
    fn an_idle_follower_is_overdue_only_when_it_misses_a_fetch() {
        assert!(!is_overdue(&[0, 510], 0, 1100));
        assert!(is_overdue(&[0, 510], 0, 1200));
        assert!(!is_overdue(&[0, 510, 1200], 0, 1200));
    }

    #[test]
    fn a_heartbeat_explains_a_silent_follower_only_if_no_deposed_controller_can_have_answered_it() {
        assert!(is_overdue(&[0], 2500, 2700));
        assert!(!is_overdue(&[0], 2650, 2700));
    }

    #[test]
    fn fetches_that_were_queued_during_an_outage_prove_nothing() {
        assert!(is_overdue(&[0, 1800, 1801], 1800, 1810));
        assert!(!is_overdue(&[0, 1800, 2300], 1800, 2310));
    }
}
