//! A topic, its producers, and what happens to it. It remembers every record, also those that are gone.

use std::collections::BTreeSet;
use std::ops::Range;

use super::world::{Contents, START_MS};
use crate::commit::DAY_MS;

pub const TOMBSTONE_RETENTION_MS: i64 = 5 * DAY_MS;
const KEYS: usize = 7;

#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// The next request to a broker fails.
    FailedRequest,
    Election,
    Outage,
    Repair,
    /// Adds a batch to a partition's transaction, and begins one if necessary.
    Transaction,
    Commit,
    Abort,
    Compaction,
    /// It happens once, and moves most keys to another partition.
    AddedPartition,
    Retention,
    /// An unclean election.
    Truncation,
    /// The topic gets a new id, and is either empty or restored from a backup.
    Recreation,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Removal {
    /// Compaction has removed it, because it was aborted or its key has a later record.
    Superseded,
    ExpiredTombstone,
    Retention,
}

#[derive(Clone, Debug)]
pub struct Record {
    pub partition: usize,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: usize,
    pub is_tombstone: bool,
    pub is_committed: bool,
    pub removal: Option<Removal>,
    /// The values of [`Topic::breaks`] during which the record belongs to the topic, even if it is removed.
    pub versions: Range<usize>,
    /// As in Kafka, the first compaction that sees a tombstone sets this.
    delete_horizon_ms: Option<i64>,
}

#[derive(Clone)]
pub struct Batch {
    pub offsets: Range<i64>,
    pub epoch: i32,
    pub is_transactional: bool,
    pub content: BatchContent,
}

#[derive(Clone)]
pub enum BatchContent {
    /// Their serial numbers.
    Records(Range<usize>),
    Marker {
        first_offset: i64,
        is_commit: bool,
    },
}

#[derive(Clone, Default)]
pub struct Partition {
    pub start: i64,
    pub batches: Vec<Batch>,
    /// The end offset of each epoch before the current one.
    pub epoch_ends: Vec<i64>,
    /// The first offset of the open transaction.
    pub open: Option<i64>,
    pub is_offline: bool,
}

#[derive(Clone)]
pub struct Topic {
    pub id: u8,
    pub partitions: Vec<Partition>,
    /// By serial number, which is the order in which they were produced.
    pub records: Vec<Record>,
    /// The number of truncations and recreations.
    pub breaks: usize,
    pub has_retention: bool,
    pub has_compaction: bool,
    pub fails_next_request: bool,
    /// If records have the field `amount`: the serial numbers from which it may be a double, and a string.
    pub type_changes: Option<[usize; 2]>,
}

impl Default for Topic {
    fn default() -> Topic {
        Topic {
            id: 1,
            partitions: vec![Partition::default(); 2],
            records: Vec::new(),
            breaks: 0,
            has_retention: false,
            has_compaction: false,
            fails_next_request: false,
            type_changes: None,
        }
    }
}

/// A few records need a new column each.
pub fn column_name(serial: usize) -> Option<String> {
    matches!(serial, 2 | 7 | 18 | 25).then(|| format!("field_{serial}"))
}

impl Partition {
    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.offsets.end)
    }

    pub fn stable(&self) -> i64 {
        self.open.unwrap_or(self.end())
    }

    pub fn epoch(&self) -> i32 {
        self.epoch_ends.len() as i32
    }

    fn append(&mut self, count: usize, is_transactional: bool, content: BatchContent) {
        let offsets = self.end()..self.end() + count as i64;
        self.batches.push(Batch { offsets, epoch: self.epoch(), is_transactional, content });
    }

    /// Whether an offset is between two batches, and not within a transaction.
    fn can_end_at(&self, offset: i64) -> bool {
        self.batches.iter().all(|batch| {
            let first = match batch.content {
                BatchContent::Records(_) => batch.offsets.start,
                BatchContent::Marker { first_offset, .. } => first_offset,
            };
            offset <= first || batch.offsets.end <= offset
        })
    }
}

impl Record {
    pub fn is_in_log(&self) -> bool {
        self.removal.is_none() && self.versions.end == usize::MAX
    }
}

impl Contents {
    /// Produces a batch with random keys.
    pub fn produce(&mut self, count: usize, is_transactional: bool) {
        let first = self.below(KEYS);
        let partitions = self.topic.partitions.len();
        let keys = Vec::from_iter((first % partitions..KEYS).step_by(partitions));
        let changes = Vec::from_iter((0..count).map(|_| {
            // The first record is a value, so that there is a row to verify.
            let may_delete = self.is_upsert && !self.topic.records.is_empty();
            (keys[self.below(keys.len())], may_delete && self.below(4) == 0)
        }));
        self.produce_keys(&changes, is_transactional);
    }

    /// Produces a batch to the partition of its first key. Each key comes with whether its record is a tombstone.
    pub fn produce_keys(&mut self, changes: &[(usize, bool)], is_transactional: bool) {
        let Topic { partitions, records, breaks, .. } = &mut self.topic;
        let (index, first) = (changes[0].0 % partitions.len(), records.len());
        let partition = &mut partitions[index];
        for (&(key, is_tombstone), offset) in changes.iter().zip(partition.end()..) {
            self.now_ms += 1;
            let timestamp_ms = match records.len() {
                _ if self.is_upsert => self.now_ms,
                4 => -1,
                // Many files share a day, so that they are merged.
                serial => START_MS + serial as i64 * DAY_MS / 1440,
            };
            records.push(Record {
                partition: index,
                offset,
                timestamp_ms,
                key,
                is_tombstone,
                is_committed: !is_transactional,
                removal: None,
                versions: *breaks..usize::MAX,
                delete_horizon_ms: None,
            });
        }
        if is_transactional {
            partition.open = Some(partition.stable());
        }
        partition.append(changes.len(), is_transactional, BatchContent::Records(first..records.len()));
    }

    pub fn happen(&mut self, event: Event) {
        let (index, choice) = (self.below(self.topic.partitions.len()), self.below(1 << 20));
        println!("{event:?} (partition {index})");
        let topic = &mut self.topic;
        match event {
            Event::FailedRequest => topic.fails_next_request = true,
            Event::Election => topic.elect(index),
            Event::Outage => topic.partitions[index].is_offline = true,
            Event::Repair => topic.repair(),
            Event::Transaction => self.produce(1 + choice % 2, true),
            Event::Commit => topic.end_transaction(index, true),
            Event::Abort => topic.end_transaction(index, false),
            Event::Compaction => topic.compact(self.now_ms),
            Event::AddedPartition => {
                // An upsert table cannot order a key's records if the earlier one becomes readable later.
                topic.commit_all();
                topic.partitions.resize(3, Partition::default());
            }
            Event::Retention => topic.expire(topic.records.len().saturating_sub(choice % 6)),
            Event::Truncation => {
                topic.truncate(index, topic.partitions[index].end() - 1 - choice as i64 % 4);
                topic.breaks += 1;
            }
            Event::Recreation => {
                for index in 0..topic.partitions.len() {
                    let is_empty = choice.is_multiple_of(2);
                    if is_empty {
                        topic.partitions[index].start = 0;
                    }
                    let restored_end = topic.partitions[index].end() - choice as i64 % 3;
                    topic.truncate(index, if is_empty { 0 } else { restored_end });
                }
                (topic.id, topic.breaks) = (topic.id + 1, topic.breaks + 1);
            }
        }
    }
}

impl Topic {
    /// The Connect type and the text of a record's `amount`. Some producers keep the first type.
    pub fn amount(&self, serial: usize) -> Option<(&'static str, String)> {
        let [double, string] = self.type_changes?;
        Some(match serial {
            _ if serial < double || serial.is_multiple_of(3) => ("int64", serial.to_string()),
            _ if serial < string => ("double", format!("{serial}.5")),
            _ => ("string", format!("about {serial}")),
        })
    }

    /// Ends all faults, and commits the open transactions.
    pub fn heal(&mut self) {
        self.fails_next_request = false;
        self.repair();
        self.commit_all();
    }

    fn elect(&mut self, index: usize) {
        let partition = &mut self.partitions[index];
        partition.epoch_ends.push(partition.end());
    }

    fn repair(&mut self) {
        for index in 0..self.partitions.len() {
            if std::mem::take(&mut self.partitions[index].is_offline) {
                self.elect(index);
            }
        }
    }

    fn commit_all(&mut self) {
        (0..self.partitions.len()).for_each(|index| self.end_transaction(index, true));
    }

    fn end_transaction(&mut self, index: usize, is_commit: bool) {
        let partition = &mut self.partitions[index];
        let Some(first_offset) = partition.open.take() else { return };
        partition.append(1, true, BatchContent::Marker { first_offset, is_commit });
        for record in self.records.iter_mut().filter(|it| it.is_in_log() && it.partition == index) {
            record.is_committed |= is_commit && record.offset >= first_offset;
        }
    }

    fn compact(&mut self, now_ms: i64) {
        self.has_compaction = true;
        let is_stable = |it: &Record| it.is_in_log() && it.offset < self.partitions[it.partition].stable();
        let mut later = BTreeSet::new();
        for record in self.records.iter_mut().rev().filter(|it| is_stable(it)) {
            if !record.is_committed || !later.insert((record.partition, record.key)) {
                record.removal = Some(Removal::Superseded);
            }
        }
        // A tombstone stays while its key has an earlier record in another partition, which it would revive.
        let mut earlier = BTreeSet::new();
        for record in self.records.iter_mut().filter(|it| is_stable(it)) {
            if earlier.insert(record.key)
                && record.is_tombstone
                && now_ms >= *record.delete_horizon_ms.get_or_insert(now_ms + TOMBSTONE_RETENTION_MS)
            {
                record.removal = Some(Removal::ExpiredTombstone);
            }
        }
    }

    /// Deletes the records before a serial number, but none of an open transaction.
    fn expire(&mut self, serial: usize) {
        self.has_retention = true;
        for record in self.records[..serial].iter_mut().filter(|it| it.versions.end == usize::MAX) {
            let partition = &mut self.partitions[record.partition];
            if record.offset < partition.stable() {
                partition.start = partition.start.max(record.offset + 1);
                record.removal.get_or_insert(Removal::Retention);
            }
        }
    }

    /// Elects a leader whose log ends at about this offset.
    fn truncate(&mut self, index: usize, offset: i64) {
        self.end_transaction(index, false);
        let partition = &mut self.partitions[index];
        let end = (offset.max(partition.start)..).find(|end| partition.can_end_at(*end)).unwrap();
        partition.batches.retain(|batch| batch.offsets.end <= end);
        partition.epoch_ends.iter_mut().for_each(|epoch_end| *epoch_end = end.min(*epoch_end));
        for record in self.records.iter_mut().filter(|it| it.partition == index && it.offset >= end) {
            record.versions.end = record.versions.end.min(self.breaks + 1);
        }
        self.elect(index);
    }
}
