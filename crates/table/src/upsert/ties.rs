//! Orders the records of different partitions that have the same timestamp.
//!
//! Debezium writes many records in one millisecond. Their order matters for a key that has just moved to another
//! partition, and for a truncation. Its events say in which order it has processed them, so a change that turns
//! out to be earlier than one that was already applied is skipped.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use ottla_admin::changes::Effect;

use super::{Change, KeyHash};
use crate::position::Truncation;

/// A producer may give all records the same timestamp.
const KEYS_MAX: usize = 100_000;
/// Each snapshot stores the truncations.
const TRUNCATIONS_MAX: usize = 16;
/// Clearing a hash table costs as much as its capacity.
const IDLE_CAPACITY_MAX: usize = 256;

/// How a change relates to those that were already applied.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Order {
    Later,
    Earlier,
    Unknown,
}

pub(crate) struct Ties {
    /// The timestamp of the last change, and the latest change of each key among those that have it.
    timestamp_ms: i64,
    keys: HashMap<KeyHash, Latest>,
    /// Whether `keys` covers all changes with that timestamp.
    is_complete: bool,
    /// The highest timestamp of the changes of each partition.
    newest_ms: HashMap<i32, i64>,
    highest_ms: i64,
    pub truncations: Vec<Truncation>,
}

#[derive(Clone, Copy)]
struct Latest {
    partition: i32,
    time_ns: Option<i64>,
    has_row: bool,
    source_table: Option<u32>,
    /// A partition whose change was earlier. So is the tombstone that follows it, which has no time.
    earlier_partition: Option<i32>,
}

impl Ties {
    /// `newest_ms` has the highest timestamp that each partition has had so far.
    pub fn new(newest_ms: HashMap<i32, i64>, truncations: Vec<Truncation>) -> Ties {
        let highest_ms = newest_ms.values().copied().max().unwrap_or(i64::MIN);
        Ties {
            timestamp_ms: i64::MIN,
            keys: HashMap::new(),
            is_complete: false,
            newest_ms,
            highest_ms,
            truncations,
        }
    }

    /// Compares a change with the last truncation of its source table.
    pub fn since_truncation(&self, change: &Change<'_>) -> Order {
        let record = &change.record;
        match self.truncations.iter().rfind(|it| it.applies_to(change.source_table())) {
            Some(last) if last.partition != record.partition && record.timestamp_ms <= last.timestamp_ms => {
                match compare(change.time_ns(), last.time_ns) {
                    // Deleting the row again does no harm: a new one would follow in the same partition.
                    Order::Unknown if change.effect == Effect::Delete => Order::Later,
                    order => order,
                }
            }
            _ => Order::Later,
        }
    }

    /// Whether a partition for which `is_meant` is true has had a change that may be later than this one, apart from
    /// those that [`Ties::add`] has compared it with.
    pub fn is_overtaken(&self, change: &Change<'_>, is_meant: impl Fn(i32) -> bool) -> bool {
        let least_ms = change.record.timestamp_ms.saturating_add(self.is_complete.into());
        self.newest_ms.iter().any(|(index, newest_ms)| *newest_ms >= least_ms && is_meant(*index))
    }

    /// Compares a change with the last one of its key, and notes it.
    pub fn add(&mut self, key: KeyHash, change: &Change<'_>) -> Order {
        self.advance(change);
        let (partition, has_row) = (change.record.partition, change.effect != Effect::Delete);
        let source_table = change.source_table();
        let new =
            Latest { partition, time_ns: change.time_ns(), has_row, source_table, earlier_partition: None };
        let Some(latest) = self.keys.get_mut(&key) else {
            self.is_complete &= self.keys.len() < KEYS_MAX;
            self.keys.extend((self.keys.len() < KEYS_MAX).then_some((key, new)));
            return Order::Later;
        };
        let order = match change.time_ns() {
            _ if latest.partition == partition => Order::Later,
            None if latest.earlier_partition == Some(partition) => Order::Earlier,
            time_ns => match compare(time_ns, latest.time_ns) {
                // The order of two deletions does not matter.
                Order::Unknown if !has_row && !latest.has_row => Order::Later,
                order => order,
            },
        };
        *latest = match order {
            Order::Earlier => Latest { earlier_partition: Some(partition), ..*latest },
            _ if latest.partition == partition => {
                Latest { time_ns: new.time_ns.or(latest.time_ns), has_row, source_table, ..*latest }
            }
            Order::Later | Order::Unknown => new,
        };
        order
    }

    /// Notes a truncation, and returns the keys whose rows are later than it. Returns `None` if that is unknown.
    pub fn truncate(&mut self, change: &Change<'_>) -> Option<HashSet<KeyHash>> {
        self.advance(change);
        let (partition, timestamp_ms, time_ns) =
            (change.record.partition, change.record.timestamp_ms, change.time_ns());
        let others_ms =
            self.newest_ms.iter().filter(|(index, _)| **index != partition).map(|(_, ms)| *ms).max();
        if others_ms > Some(timestamp_ms) || (others_ms == Some(timestamp_ms) && !self.is_complete) {
            return None;
        }
        let truncation = Truncation { partition, timestamp_ms, time_ns, source_table: change.source_table() };
        let is_rival =
            |it: &Latest| it.partition != partition && it.has_row && truncation.applies_to(it.source_table);
        let mut later = HashSet::new();
        for (key, latest) in self.keys.iter().filter(|(_, it)| is_rival(it)) {
            match compare(latest.time_ns, time_ns) {
                Order::Later => _ = later.insert(*key),
                Order::Earlier => {}
                Order::Unknown => return None,
            }
        }
        self.truncations.retain(|it| it.source_table != truncation.source_table);
        self.truncations.push(truncation);
        self.truncations.drain(..self.truncations.len().saturating_sub(TRUNCATIONS_MAX));
        Some(later)
    }

    fn advance(&mut self, Change { record, .. }: &Change<'_>) {
        if record.timestamp_ms != self.timestamp_ms {
            let used = self.keys.len();
            self.keys.clear();
            self.keys.shrink_to(IDLE_CAPACITY_MAX.max(2 * used));
            (self.timestamp_ms, self.is_complete) =
                (record.timestamp_ms, record.timestamp_ms > self.highest_ms);
            self.highest_ms = self.highest_ms.max(record.timestamp_ms);
        }
        let newest_ms = self.newest_ms.entry(record.partition).or_insert(record.timestamp_ms);
        *newest_ms = record.timestamp_ms.max(*newest_ms);
    }
}

fn compare(time_ns: Option<i64>, other_ns: Option<i64>) -> Order {
    match time_ns.zip(other_ns).map(|(time_ns, other_ns)| time_ns.cmp(&other_ns)) {
        Some(Ordering::Greater) => Order::Later,
        Some(Ordering::Less) => Order::Earlier,
        Some(Ordering::Equal) | None => Order::Unknown,
    }
}
