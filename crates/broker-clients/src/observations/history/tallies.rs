//! What requests have added since the last sweep. A batch costs one lookup of its partition's block, and a request one by its
//! connection's number.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use ottla_groups::{Activity, OffsetMove};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::history::Measure;
use ottla_protocol::ids::{Offset, ProducerId, Uuid};
use ottla_protocol::records::BatchHeader;
use ottla_protocol::wire::Str;
use ottla_transport::server::{ClientKey, ConnectionInfo};
use tokio::sync::Notify;

use super::curves::{Values, place};
use super::store::{Change, Key, Source, UNKNOWN, bounds};
use crate::limits::{HISTORY_CONNECTION_TOPICS_MAX, HISTORY_TALLIES_MAX};
use crate::observations::recent::{Sender, is_id_of_broker, is_id_of_inspector};

/// Counts of partitions, topics and clients: the first of [`Values`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic([i64; place(Measure::ThrottledMs) + 1]);

impl Traffic {
    pub fn of(measure: Measure, count: i64) -> Self {
        Self::default().and(measure, count)
    }

    pub fn written(header: &BatchHeader) -> Self {
        let records = Self::of(Measure::RecordsIn, header.records_count.into());
        records.and(Measure::BytesIn, header.size_bytes() as i64).and(Measure::BatchesIn, 1)
    }

    pub fn read(offsets: i64, bytes: usize) -> Self {
        Self::of(Measure::RecordsOut, offsets.max(0)).and(Measure::BytesOut, bytes as i64)
    }

    pub fn get(self, measure: Measure) -> i64 {
        self.0[place(measure)]
    }

    pub fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|place| self.0[place].saturating_add(other.0[place])))
    }

    fn and(mut self, measure: Measure, count: i64) -> Self {
        self.0[place(measure)] = count;
        self
    }

    pub(super) fn change(self) -> Change {
        let mut counts = Values::default();
        counts[..self.0.len()].copy_from_slice(&self.0);
        Change { counts, ..Change::default() }
    }
}

/// Fibonacci hashing, for numbers that no client chooses.
#[derive(Clone, Default)]
struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}

type ByNumber<T> = DashMap<u64, T, BuildHasherDefault<NumberHasher>>;

/// A topic's neighbouring partitions share a block of tallies. Requests mostly list them in order, so a wide request walks through
/// memory. With a hash table entry for each partition, it would miss the CPU's cache for every batch.
const BLOCK_PARTITIONS: u32 = 64;

/// The topic, and the number of the block in it.
#[derive(Clone, PartialEq, Eq)]
struct BlockKey(Uuid, u32);

impl Hash for BlockKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(u128::from_le_bytes(self.0.0) as u64 ^ u64::from(self.1));
    }
}

struct PartitionTally {
    partition: Arc<Partition>,
    /// Its bounds before the first of the requests.
    before: [i64; 2],
    traffic: Traffic,
}

struct ConnectionTally {
    info: Arc<ConnectionInfo>,
    traffic: Traffic,
    /// The topics that it has written to, each with the last new producer there.
    topics: BTreeMap<Uuid, ProducerId>,
}

#[derive(Default)]
pub(super) struct GroupTally {
    /// Whether what was stored before is of a deleted group.
    pub is_new: bool,
    pub group: Change,
    /// With whether what was stored before is of a deleted offset.
    pub partitions: HashMap<(Uuid, i32), (bool, Change)>,
}

/// How a group's offset has moved.
pub struct Progress {
    pub moved: OffsetMove,
    /// By how many records it has gone forward, or back.
    pub advanced: i64,
}

/// The locks of its maps are leaves.
#[derive(Default)]
pub struct Tallies {
    is_on: bool,
    partitions: DashMap<BlockKey, Vec<Option<PartitionTally>>, BuildHasherDefault<NumberHasher>>,
    /// What is not the sum of a topic's partitions.
    topics: DashMap<Uuid, Traffic>,
    connections: ByNumber<ConnectionTally>,
    groups: DashMap<Str, GroupTally>,
    hasher: RandomState,
    /// How many tallies of connections and groups were begun since the last sweep.
    begun_count: AtomicUsize,
    has_overflowed: AtomicBool,
    /// Asks for an early sweep.
    pub(super) crowded: Notify,
}

impl Tallies {
    pub(super) fn new(is_on: bool) -> Self {
        Self { is_on, ..Self::default() }
    }

    pub fn is_on(&self) -> bool {
        self.is_on
    }

    pub fn opened(&self, info: &Arc<ConnectionInfo>) {
        if self.is_on && self.begin() {
            let traffic = Traffic::of(Measure::Connections, 1);
            self.connections
                .insert(info.id(), ConnectionTally { info: info.clone(), traffic, topics: BTreeMap::new() });
        }
    }

    /// Counts for a connection's client.
    pub fn client(&self, connection_id: u64, traffic: Traffic) {
        if self.is_on
            && traffic != Traffic::default()
            && let Some(mut tally) = self.connections.get_mut(&connection_id)
        {
            tally.traffic = tally.traffic.plus(traffic);
        }
    }

    pub fn throttled(&self, connection_id: u64, time: Duration) {
        let ms = i64::try_from((time.as_micros() + 500) / 1000).unwrap_or(i64::MAX);
        self.client(connection_id, Traffic::of(Measure::ThrottledMs, ms));
    }

    /// Counts for a partition and its topic.
    pub fn partition(&self, partition: &Arc<Partition>, traffic: Traffic) {
        self.count(partition, traffic, || bounds(partition));
    }

    /// Counts a batch that was appended at `base_offset`.
    pub fn appended(&self, partition: &Arc<Partition>, traffic: Traffic, base_offset: Offset) {
        self.count(partition, traffic, || bounds(partition).map(|bound| bound.min(base_offset.0)));
    }

    /// The log's start has moved, which was at `before`.
    pub fn start_moved(&self, partition: &Arc<Partition>, before: Option<[Offset; 2]>) {
        let before = before.filter(|_| partition.led_since_ms().is_some());
        self.count(partition, Traffic::default(), || {
            before.map_or([UNKNOWN; 2], |it| it.map(|offset| offset.0))
        });
    }

    /// [`Tallies::appended`] for a producer's batch. Returns what counts for its client.
    pub fn produced(
        &self,
        connection_id: u64,
        partition: &Arc<Partition>,
        header: &BatchHeader,
        base_offset: Offset,
    ) -> Traffic {
        let traffic = Traffic::written(header);
        // Sequences also begin again with each epoch, which may be with each transaction.
        let is_new =
            header.base_sequence == 0 && header.producer_epoch == 0 && header.producer_id != ProducerId::NONE;
        if is_new {
            self.writes_to(connection_id, partition.key().topic_id, Some(header.producer_id));
        }
        self.appended(partition, traffic.and(Measure::ProducerIds, is_new.into()), base_offset);
        traffic
    }

    /// Notes that a connection writes to a topic, perhaps for a producer that is new to one of its partitions.
    pub fn writes_to(&self, connection_id: u64, topic_id: Uuid, new_producer: Option<ProducerId>) {
        let Some(mut tally) = self.connections.get_mut(&connection_id) else { return };
        let known = tally.topics.get(&topic_id).copied();
        let new_producer = new_producer.filter(|id| known != Some(*id));
        let is_news = if known.is_some() {
            new_producer.is_some()
        } else {
            tally.topics.len() < HISTORY_CONNECTION_TOPICS_MAX
        };
        if is_news {
            tally.topics.insert(topic_id, new_producer.unwrap_or(ProducerId::NONE));
            drop(tally);
            let new = Traffic::of(Measure::Connections, known.is_none().into());
            let mut traffic = self.topics.entry(topic_id).or_default();
            *traffic = traffic.plus(new.and(Measure::ProducerIds, new_producer.is_some().into()));
        }
    }

    /// Notes what the coordinator of a group tells, which is stored in `shard`.
    pub fn group(&self, shard: &Arc<Partition>, activity: &Activity, client: Option<ClientKey>) {
        let Activity { group_id, members: [before, now], joins, moves, is_deleted } = activity;
        let (source, owner) = (Source::of(shard), client.map_or(0, |client| self.owner(client)));
        self.change_group(group_id, &source, |tally| {
            if *is_deleted {
                *tally = GroupTally { is_new: true, ..GroupTally::default() };
                return;
            }
            let group = &mut tally.group;
            group.count(Measure::Joins, *joins as i64);
            group.count(Measure::Leaves, (before + joins).saturating_sub(*now) as i64);
            group.count(Measure::Commits, moves.iter().any(|moved| moved.to.is_some()).into());
            group.move_level(*before as i64, *now as i64);
            (group.source, group.owner) = (Some(source.clone()), group.owner.max(owner));
            for moved in moves.iter().copied() {
                let offsets = moved.from.zip(moved.to).filter(|(from, to)| *from >= 0 && *to >= 0);
                self.progress(
                    tally,
                    &source,
                    Progress { moved, advanced: offsets.map_or(0, |(from, to)| to - from) },
                );
            }
        });
    }

    /// Notes a change of a share partition's state, which is stored in `shard`.
    pub fn share_partition(&self, shard: &Arc<Partition>, group_id: &Str, progress: Progress) {
        let source = Source::of(shard);
        self.change_group(group_id, &source, |tally| {
            tally.group.count(Measure::Commits, progress.moved.to.is_some().into());
            self.progress(tally, &source, progress);
        });
    }

    pub(super) fn owner(&self, client: impl Hash) -> u64 {
        self.hasher.hash_one(client)
    }

    fn count(&self, partition: &Arc<Partition>, traffic: Traffic, before: impl FnOnce() -> [i64; 2]) {
        if self.is_on {
            let new = || PartitionTally {
                partition: partition.clone(),
                before: before(),
                traffic: Traffic::default(),
            };
            let (topic_id, index) = (partition.key().topic_id, partition.key().index.unsigned_abs());
            let mut block = self.partitions.entry(BlockKey(topic_id, index / BLOCK_PARTITIONS)).or_default();
            let slot = (index % BLOCK_PARTITIONS) as usize;
            if block.len() <= slot {
                block.resize_with(slot + 1, || None);
            }
            let tally = block[slot].get_or_insert_with(new);
            // The replica may have left this broker and returned since the last sweep.
            if !Arc::ptr_eq(&tally.partition, partition) {
                tally.partition = partition.clone();
            }
            tally.traffic = tally.traffic.plus(traffic);
        }
    }

    fn change_group(&self, id: &Str, source: &Source, change: impl FnOnce(&mut GroupTally)) {
        if !self.is_on || source.led_since_ms.is_none() {
            return;
        }
        if let Some(mut tally) = self.groups.get_mut(id) {
            return change(&mut tally);
        }
        if self.begin() {
            change(&mut self.groups.entry(id.detached()).or_default());
        }
    }

    fn progress(&self, tally: &mut GroupTally, source: &Source, Progress { moved, advanced }: Progress) {
        let measure = if advanced < 0 { Measure::Rewound } else { Measure::Advanced };
        tally.group.count(measure, advanced.saturating_abs());
        let place = (moved.topic_id, moved.partition);
        if !tally.partitions.contains_key(&place) && !self.begin() {
            return;
        }
        let (is_new, change) = tally.partitions.entry(place).or_default();
        let Some(to) = moved.to else {
            (*is_new, *change) = (true, Change::default());
            return;
        };
        change.count(Measure::Commits, 1);
        change.count(measure, advanced.saturating_abs());
        change.move_level(moved.from.unwrap_or(UNKNOWN), to);
        (change.source, change.owner) = (Some(source.clone()), tally.group.owner);
    }

    /// Whether there is room for another tally.
    fn begin(&self) -> bool {
        let count = self.begun_count.fetch_add(1, Ordering::Relaxed);
        if count == HISTORY_TALLIES_MAX / 4 {
            self.crowded.notify_one();
        } else if count >= HISTORY_TALLIES_MAX {
            self.has_overflowed.store(true, Ordering::Relaxed);
        }
        count < HISTORY_TALLIES_MAX
    }

    /// Begins a sweep. Returns whether something of groups or clients has found no room since the last.
    pub(super) fn take_overflow(&self) -> bool {
        self.begun_count.store(0, Ordering::Relaxed);
        self.has_overflowed.swap(false, Ordering::Relaxed)
    }

    /// Passes on the changes of partitions, and returns the traffic of topics.
    pub(super) fn take_partitions(
        &self,
        mut add: impl FnMut(&PartitionKey, Change),
    ) -> HashMap<Uuid, Traffic> {
        let mut topics: HashMap<Uuid, Traffic> = take(&self.topics).collect();
        let tallies = take(&self.partitions).flat_map(|(_, block)| block).flatten();
        for PartitionTally { partition, before, traffic } in tallies {
            let of_topic = topics.entry(partition.key().topic_id).or_default();
            *of_topic = of_topic.plus(traffic.and(Measure::ProducerIds, 0));
            let (levels, source) = (Some([before, bounds(&partition)]), Some(Source::of(&partition)));
            add(partition.key(), Change { levels, source, ..traffic.change() });
        }
        topics
    }

    pub(super) fn take_groups(&self) -> impl Iterator<Item = (Str, GroupTally)> {
        take(&self.groups)
    }

    pub(super) fn take_clients(&self) -> Vec<(Key, Change)> {
        let mut changes = Vec::new();
        self.connections.retain(|_, ConnectionTally { info, traffic, .. }| {
            let is_open = !info.is_over();
            if *traffic != Traffic::default() {
                let sender = Sender::of(info);
                // It may be yet to say who it is. Probes of the port never do.
                let is_nobody = sender.client_id.is_empty()
                    || is_id_of_broker(sender.client_id)
                    || is_id_of_inspector(sender.client_id);
                if sender.user.is_some()
                    && !(is_nobody && traffic.and(Measure::Connections, 0) == Traffic::default())
                {
                    let change =
                        Change { owner: self.owner(sender.client()), ..std::mem::take(traffic).change() };
                    changes.push((Key::Client(Arc::new(sender.owned())), change));
                }
            }
            is_open
        });
        changes
    }
}

/// Removes the entries one by one, so that no request waits for more than that.
fn take<K: Clone + Eq + Hash, V, S: BuildHasher + Clone>(
    map: &DashMap<K, V, S>,
) -> impl Iterator<Item = (K, V)> {
    let keys: Vec<K> = map.iter().map(|entry| entry.key().clone()).collect();
    if keys.is_empty() {
        map.shrink_to_fit();
    }
    keys.into_iter().filter_map(|key| map.remove(&key))
}
