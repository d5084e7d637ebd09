//! Which transaction of a shard may have its markers written next. If all began at once, all might miss their deadline, and be written
//! again without end. The wait is here and not in the driver, so that it does not count for an attempt's timeout.
//!
//! Markers are written up to 250 at a time, and count towards their limit until the slowest is answered: up
//! to 8 seconds if a replica is stalled. That can delay other transactions in the same partition of
//! `__transaction_state`.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::wire::Str;

use super::limits::{LANE_MARKERS_MAX, SHARD_MARKERS_MAX};

/// Transactions that wait behind each other. Lanes take turns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    pub owner: Str,
    /// Many applications may be one owner, and the ordinary ones shall not wait behind wide transactions.
    pub is_wide: bool,
}

#[derive(Debug, Default)]
pub(super) struct Turns {
    /// Markers whose outcome is awaited. Lanes without any are not in it.
    in_flight: BTreeMap<Lane, usize>,
    in_flight_sum: usize,
    /// Transactional ids. No queue is empty.
    waiting: BTreeMap<Lane, VecDeque<Str>>,
    /// The keys of `waiting`, the longest unserved first.
    order: VecDeque<Lane>,
}

impl Turns {
    pub fn wait(&mut self, lane: Lane, id: Str) {
        let queue = self.waiting.entry(lane.clone()).or_default();
        if queue.is_empty() {
            self.order.push_back(lane);
        }
        queue.push_back(id);
    }

    /// The id that may begin an attempt now.
    pub fn take_next(&mut self) -> Option<Str> {
        if self.in_flight_sum >= SHARD_MARKERS_MAX {
            return None;
        }
        let has_room = |lane: &Lane| self.in_flight.get(lane).is_none_or(|count| *count < LANE_MARKERS_MAX);
        let index = self.order.iter().position(has_room)?;
        let lane = self.order.remove(index)?;
        let queue = self.waiting.get_mut(&lane)?;
        let id = queue.pop_front();
        if queue.is_empty() {
            self.waiting.remove(&lane);
        } else {
            self.order.push_back(lane);
        }
        id
    }

    /// `ids` is the number of ids that are not idle.
    pub fn assert_invariants(&self, ids: usize) {
        assert_eq!(self.order.len(), self.waiting.len(), "each lane that waits has one turn");
        assert!(self.in_flight.len() <= ids && self.waiting.len() <= ids, "only busy ids have markers");
        assert_eq!(self.in_flight.is_empty(), self.in_flight_sum == 0, "markers in flight are counted");
    }

    pub fn add_in_flight(&mut self, lane: &Lane, count: usize) {
        self.in_flight_sum += count;
        *self.in_flight.entry(lane.clone()).or_default() += count;
    }

    pub fn remove_in_flight(&mut self, lane: &Lane, count: usize) {
        self.in_flight_sum -= count;
        let own = self.in_flight.get_mut(lane).expect("they were added");
        *own -= count;
        if *own == 0 {
            self.in_flight.remove(lane);
        }
    }
}
