//! Finds the cuts from the headers of batches and from markers, in one pass. It knows neither where they come from nor what time it is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_client_sdk::internals::CollectMap as _;
use ottla_protocol::records::{Batch, Batches};

use super::producer::{Marker, rank_max};
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Cut};
use crate::outcomes::is_commit;

/// How many producers, open transactions and markers are remembered, together. Each takes less than 150 bytes.
const ENTRIES_MAX: usize = 500_000;
/// The first markers beyond the cut are the ones that matter. So many are kept of one producer in one partition; fewer when room is short.
const MARKERS_EACH_MAX: usize = 1 << 16;
const MARKERS_EACH_MIN: usize = 2;

pub(crate) struct Planner {
    until_ms: Option<i64>,
    /// The numbers of each topic's logs.
    topics: BTreeMap<String, Range<usize>>,
    logs: Vec<Log>,
    /// Each producer's latest marker that is before the cut, or ends batches that are.
    last: BTreeMap<i64, Marker>,
    /// By producer and log.
    open: BTreeMap<(i64, usize), Begun>,
    /// By producer and log: the markers of batches that are all beyond the cut.
    beyond: BTreeMap<(i64, usize), Markers>,
    beyond_count: usize,
    markers_each_max: usize,
    entries_max: usize,
    is_overrun: bool,
}

struct Log {
    /// Its tail has only the transactions that have begun before the cut in this log.
    cut: Cut,
    /// What a backup has of it.
    stored: Option<Cut>,
    start: i64,
    next: i64,
}

#[derive(Clone, Copy)]
struct Begun {
    offset: i64,
    end: i64,
    epoch: i16,
}

#[derive(Default)]
struct Markers {
    first: Vec<Marker>,
    has_more: bool,
}

/// A transaction's batches in one partition, without a marker so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Undecided {
    pub producer_id: i64,
    pub partition: String,
    pub offset: i64,
}

/// The cuts as far as the batches that were fed tell.
#[derive(Debug)]
pub(super) struct Plan {
    pub cuts: ByPartition<Cut>,
    /// They cross the cut.
    pub undecided: Vec<Undecided>,
    /// Whether others do if their markers come soon.
    pub is_in_doubt: bool,
    /// Whether any transaction was met before the cut. It may have batches beyond it, in any partition.
    pub has_transactions: bool,
}

impl Planner {
    /// Cuts a backup: each partition ends before its first batch with a later timestamp, at the latest at the backup's own cut.
    pub(crate) fn until(cuts: &ByPartition<Cut>, until_ms: i64) -> Self {
        Self::new(cuts, Some(until_ms), |cut| Log {
            cut: Cut { start: cut.start, end: cut.end, tail: BTreeMap::new() },
            stored: Some(cut.clone()),
            start: cut.start,
            next: cut.start,
        })
    }

    /// Cuts at the ends of these bounds.
    pub(super) fn at(bounds: &ByPartition<Bounds>) -> Self {
        Self::new(bounds, None, |bounds| Log {
            cut: Cut { start: bounds.start, end: bounds.end, tail: BTreeMap::new() },
            stored: None,
            start: bounds.start,
            next: bounds.start,
        })
    }

    fn new<T>(partitions: &ByPartition<T>, until_ms: Option<i64>, log_of: impl Fn(&T) -> Log) -> Self {
        let (mut topics, mut logs) = (BTreeMap::new(), Vec::new());
        for (name, partitions) in partitions {
            topics.insert(name.clone(), logs.len()..logs.len() + partitions.len());
            logs.extend(partitions.iter().map(&log_of));
        }
        Self {
            until_ms,
            topics,
            logs,
            last: BTreeMap::new(),
            open: BTreeMap::new(),
            beyond: BTreeMap::new(),
            beyond_count: 0,
            markers_each_max: MARKERS_EACH_MAX,
            entries_max: ENTRIES_MAX,
            is_overrun: false,
        }
    }

    #[cfg(test)]
    pub(super) fn with_entries_max(self, entries_max: usize) -> Self {
        Self { entries_max, ..self }
    }

    /// Takes whole batches: those of a partition in order, partitions in any order. Unknown partitions, and batches that it has seen or
    /// that are not part of the log, are skipped.
    pub(crate) fn feed(&mut self, topic: &str, index: i32, batches: &[u8]) {
        let Some(number) = self.number_of(topic, index) else { return };
        for batch in Batches::new(batches).flatten() {
            if !self.is_overrun {
                self.take(number, &batch);
                self.make_room();
            }
        }
    }

    /// The log starts here by now. The copy must not keep batches that the planner may not have seen.
    pub(crate) fn trim(&mut self, topic: &str, index: i32, start: i64) {
        if let Some(number) = self.number_of(topic, index) {
            let log = &mut self.logs[number];
            log.start = log.start.max(start);
            log.cut.start = log.start.min(log.cut.end);
        }
    }

    /// The producer's open transaction is left out of the copy of this partition.
    pub(crate) fn forget(&mut self, topic: &str, index: i32, producer_id: i64) {
        if let Some(number) = self.number_of(topic, index) {
            self.open.remove(&(producer_id, number));
        }
    }

    fn number_of(&self, topic: &str, index: i32) -> Option<usize> {
        self.topics.get(topic)?.clone().nth(index as usize)
    }

    fn take(&mut self, number: usize, batch: &Batch<'_>) {
        let (header, log) = (batch.header(), &mut self.logs[number]);
        let (offset, producer_id) = (header.base_offset.0, header.producer_id.0);
        if header.next_offset().0 <= log.next || log.stored.as_ref().is_some_and(|cut| !cut.has(header)) {
            return;
        }
        log.next = header.next_offset().0;
        if offset < log.cut.end && self.until_ms.is_some_and(|until_ms| header.max_timestamp > until_ms) {
            (log.cut.start, log.cut.end) = (log.cut.start.min(offset), offset);
        }
        if !header.attributes.is_transactional() {
            return;
        }
        let (key, epoch) = ((producer_id, number), header.producer_epoch);
        if !header.attributes.is_control() {
            self.open.entry(key).or_insert(Begun { offset, end: log.next, epoch }).end = log.next;
            return;
        }
        let Some(is_commit) = is_commit(batch) else { return };
        let begun = self.open.remove(&key);
        let is_bumped = begun.is_some_and(|begun| begun.epoch < epoch);
        let marker =
            Marker { log: number, offset, time_ms: header.max_timestamp, epoch, is_bumped, is_commit };
        if begun.map_or(offset, |begun| begun.offset) < log.cut.end {
            if offset >= log.cut.end {
                log.cut.tail.insert(producer_id, offset);
            }
            let last = self.last.entry(producer_id).or_insert(marker);
            let is_bumped = last.is_bumped && last.epoch == epoch || is_bumped;
            if marker.epoch >= last.epoch {
                *last = Marker { is_bumped, ..if marker.rank() > last.rank() { marker } else { *last } };
            }
        } else if begun.is_some() {
            let markers = self.beyond.entry(key).or_default();
            markers.has_more |= markers.first.len() >= self.markers_each_max;
            if !markers.has_more {
                markers.first.push(marker);
                self.beyond_count += 1;
            }
        }
    }

    fn make_room(&mut self) {
        while self.last.len() + self.open.len() + self.beyond.len() + self.beyond_count > self.entries_max {
            if self.markers_each_max == MARKERS_EACH_MIN {
                self.is_overrun = true;
                return;
            }
            self.markers_each_max /= 2;
            for markers in self.beyond.values_mut() {
                if markers.first.len() > self.markers_each_max {
                    self.beyond_count -= markers.first.len() - self.markers_each_max;
                    markers.first.truncate(self.markers_each_max);
                    markers.first.shrink_to_fit();
                    markers.has_more = true;
                }
            }
        }
    }

    /// The cuts, after all batches were fed.
    pub(crate) fn finish(self) -> Result<ByPartition<Cut>, Error> {
        let plan = self.plan()?;
        let Some(Undecided { producer_id, partition, offset }) = plan.undecided.first() else {
            return Ok(plan.cuts);
        };
        Err(Error::Refused(format!(
            "the transaction of producer {producer_id} at offset {offset} of {partition} has no marker: choose an earlier \
             time, or exclude the topic"
        )))
    }

    pub(super) fn plan(&self) -> Result<Plan, Error> {
        if self.is_overrun {
            return Err(self.too_many());
        }
        let mut cuts: Vec<Cut> = self.logs.iter().map(|log| log.cut.clone()).collect();
        let mut extended = BTreeSet::new();
        for (&producer_id, last) in &self.last {
            let beyond = self.beyond.range((producer_id, 0)..=(producer_id, usize::MAX));
            let rank_max = rank_max(last, beyond.clone().flat_map(|(_, markers)| &markers.first));
            for (&(_, log), markers) in beyond {
                let Some(marker) = markers.first.iter().rfind(|marker| marker.rank() <= rank_max) else {
                    continue;
                };
                if markers.has_more && markers.first.last() == Some(marker) {
                    return Err(self.too_many());
                }
                cuts[log].tail.insert(producer_id, marker.offset);
                extended.insert(producer_id);
            }
        }
        let (mut undecided, mut is_in_doubt) = (Vec::new(), false);
        for (&(producer_id, log), begun) in &self.open {
            // Retention has removed it, maybe with its marker.
            if begun.end <= self.logs[log].start {
                continue;
            }
            let last = self.last.get(&producer_id);
            if begun.offset < cuts[log].end || last.is_some_and(|last| begun.epoch < last.epoch) {
                undecided.push(Undecided { producer_id, partition: self.name_of(log), offset: begun.offset });
            } else if let Some(last) = last.filter(|last| begun.epoch == last.epoch && !last.is_bumped) {
                // In the log of `last` they are of a later transaction, but that may be the one whose markers were taken in other logs:
                // after 1000 in a-0, the marker at 1020 in a-1 passes for its other half, until another one at 1020 arrives in a-0.
                is_in_doubt |= log != last.log || extended.contains(&producer_id);
            }
        }
        let has_transactions = !self.last.is_empty() || !undecided.is_empty();
        let cuts =
            self.topics.iter().map(|(name, logs)| (name.clone(), cuts[logs.clone()].to_vec())).collect_map();
        Ok(Plan { cuts, undecided, is_in_doubt, has_transactions })
    }

    fn name_of(&self, log: usize) -> String {
        let topic = self.topics.iter().find(|(_, logs)| logs.contains(&log));
        let (name, logs) = topic.expect("each log is of a topic");
        format!("{name}-{}", log - logs.start)
    }

    fn too_many(&self) -> Error {
        Error::Refused(format!(
            "more than {} producers and transactions are active near the end of the copy: copy fewer topics at a time",
            self.entries_max
        ))
    }
}
