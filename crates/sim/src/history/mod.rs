//! The history of a run as seen by an observer who sees everything, and its invariants, each in a file of its own.

mod acknowledged;
mod answered;
mod atomicity;
mod caught_up;
mod committed;
mod continued;
mod coordinators;
mod copied;
mod counted;
mod damaged;
mod degraded;
mod deleted;
mod directories;
mod ending;
mod fenced;
mod forgotten;
mod groups;
mod isolation;
mod isr;
mod kept;
mod leaders;
mod moved;
mod owners;
mod proposed;
mod ranged;
mod relayed;
mod removed;
mod replaced;
mod replicas;
mod resurrected;
mod shared;
mod stable;
mod stranded;
mod tiers;
mod transactions;
mod unclean;
mod unreplicated;
mod uploaded;
mod watermark;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::replica::Durability;
use ottla_partition::Partition;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchHeader, Batches};
use ottla_protocol::wire::Str;

use crate::broker::{Cleanup, RunConfig};
use crate::env::Env;
use crate::message::{Address, Tp};
use crate::relay::RelayConfig;
use crate::small_map::SmallMap;

pub(crate) use committed::Committed;
use copied::Copying;
pub(crate) use copied::promotion_marker;
use leaders::ProducerBatches;
use shared::SharedRecord;
use stranded::WipedMember;
use tiers::Tiers;
pub(crate) use transactions::TransactionNumber;
use transactions::{Entry, Ledger, Transaction};
use unclean::UncleanElection;

/// The properties of a batch that must be the same on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchSummary {
    pub base: Offset,
    pub next: Offset,
    pub epoch: LeaderEpoch,
    pub crc: u32,
    pub producer: ProducerId,
    pub producer_epoch: i16,
    pub sequence: i32,
    pub is_transactional: bool,
}

impl BatchSummary {
    /// Whether compaction can have turned this batch into the other one, or vice versa.
    fn became(&self, other: &Self) -> bool {
        (self.base, self.next, self.epoch) == (other.base, other.next, other.epoch)
    }

    /// Markers and the offsets of transactions have a producer, but no sequence.
    fn has_sequence(&self) -> bool {
        self.producer != ProducerId::NONE && self.sequence >= 0
    }

    fn last_sequence(&self) -> i32 {
        self.sequence + i32::try_from(self.next.0 - self.base.0).unwrap_or(i32::MAX) - 1
    }
}

impl From<&BatchHeader> for BatchSummary {
    fn from(header: &BatchHeader) -> Self {
        Self {
            base: header.base_offset,
            next: header.next_offset(),
            epoch: header.partition_leader_epoch,
            crc: header.crc,
            producer: header.producer_id,
            producer_epoch: header.producer_epoch,
            sequence: header.base_sequence,
            is_transactional: header.attributes.is_transactional(),
        }
    }
}

/// The last observed state of a replica.
#[derive(Clone, Copy, Debug, Default)]
struct ReplicaView {
    life: u64,
    broker_epoch: i64,
    end: Offset,
    durable: Offset,
    high_watermark: Offset,
    /// The local start: a tiered log has more in the bucket.
    start: Offset,
}

impl ReplicaView {
    fn shows_same(&self, other: &Self) -> bool {
        let shown = |view: &Self| (view.end, view.durable, view.high_watermark, view.start);
        shown(self) == shown(other)
    }
}

/// Everything that is known.
pub(crate) struct History {
    durability: Durability,
    min_insync_replicas: usize,
    committed: SmallMap<Tp, Committed>,
    views: SmallMap<(Address, Tp), ReplicaView>,
    /// The furthest that each replica has ever got.
    highest_ends: SmallMap<(Address, Tp), Offset>,
    /// The producer state according to each replica's log.
    producer_batches: SmallMap<(Address, Tp), ProducerBatches>,
    /// The offset below which a replica, or the last object in the bucket, may not know the batches of producers.
    forgotten: SmallMap<(Address, Tp), Offset>,
    leaders: BTreeMap<(Tp, LeaderEpoch), Address>,
    /// Where the committed batches ended when each of those began to lead.
    inherited: BTreeMap<(Tp, LeaderEpoch), Offset>,
    acknowledged: Vec<(Tp, LeaderEpoch, Offset, u32)>,
    /// When each replaced leader first acknowledged a write. `None` before the lasting fault.
    replaced_since_us: Option<BTreeMap<(Tp, LeaderEpoch), u64>>,
    unreplicated: unreplicated::Leaderships,
    handed_over: BTreeMap<(Tp, LeaderEpoch), unreplicated::HandedOver>,
    /// The leader epochs that have ended while their leaders were stalled.
    replaced_in_stall: BTreeSet<(Tp, LeaderEpoch)>,
    forced_election_us: Option<u64>,
    cleanup: Cleanup,
    compacts: bool,
    /// Offset up to which any replica has been compacted.
    cleaned: SmallMap<Tp, Offset>,
    allows_unclean: bool,
    unclean_elections: SmallMap<Tp, UncleanElection>,
    /// The start offsets of partitions that administrators were told, with the times.
    deleted: SmallMap<Tp, Vec<(u64, Offset)>>,
    /// Position of each partition's consumer.
    consumed: SmallMap<Tp, Offset>,
    /// Brokers whose disks have less than they promised.
    damaged: BTreeSet<Address>,
    /// Since when a leader that nobody reaches has been due to hand over.
    unreachable_since_us: BTreeMap<Tp, u64>,
    wiped_members: BTreeMap<Tp, WipedMember>,
    /// A broker that was restored from a live snapshot, and the time by which no partition may rely on its old logs any more.
    outdated: Option<(Address, u64)>,
    /// The last damaged batch that was sent to each follower: the leader epoch and its offset.
    sent_damaged: SmallMap<(Address, Tp), (Option<LeaderEpoch>, Offset)>,
    image: MetadataImage,
    /// The members that got a partition, by generation of the group and partition.
    assigned: BTreeMap<(i32, i32), String>,
    /// The member of the consumer group that owns each partition, and until when at most.
    owners: BTreeMap<Tp, (Str, u64)>,
    /// The records of the share group's partition, by offset.
    shared: BTreeMap<i64, SharedRecord>,
    /// When a member of the share group last got records.
    pub(crate) delivered_us: u64,
    copying: Copying,
    /// Replicas that have begun to move between log directories.
    moving: BTreeSet<(Address, Tp)>,
    /// The batches in which a bit has flipped, until their replica has cut them off.
    pub(crate) rotten: Vec<(Address, Tp, Offset)>,
    transactions: BTreeMap<TransactionNumber, Transaction>,
    ledgers: SmallMap<Tp, Ledger>,
    tiers: Tiers,
    relay: Option<RelayConfig>,
    /// The epoch of the leader that has last received a batch of each producer.
    receivers: BTreeMap<(Tp, ProducerId), LeaderEpoch>,
    /// Violated invariants.
    pub(crate) violations: Vec<String>,
}

impl History {
    pub(crate) fn new(config: &RunConfig) -> Self {
        Self {
            durability: config.durability,
            min_insync_replicas: config.min_insync_replicas,
            committed: SmallMap::default(),
            views: SmallMap::default(),
            highest_ends: SmallMap::default(),
            producer_batches: SmallMap::default(),
            forgotten: SmallMap::default(),
            leaders: BTreeMap::new(),
            inherited: BTreeMap::new(),
            acknowledged: Vec::new(),
            replaced_since_us: None,
            unreplicated: BTreeMap::new(),
            handed_over: BTreeMap::new(),
            replaced_in_stall: BTreeSet::new(),
            forced_election_us: None,
            cleanup: config.cleanup,
            compacts: config.compacts,
            cleaned: SmallMap::default(),
            allows_unclean: config.allows_unclean,
            unclean_elections: SmallMap::default(),
            deleted: SmallMap::default(),
            consumed: SmallMap::default(),
            damaged: BTreeSet::new(),
            unreachable_since_us: BTreeMap::new(),
            wiped_members: BTreeMap::new(),
            outdated: None,
            sent_damaged: SmallMap::default(),
            image: MetadataImage::default(),
            assigned: BTreeMap::new(),
            owners: BTreeMap::new(),
            shared: BTreeMap::new(),
            delivered_us: 0,
            copying: Copying::default(),
            moving: BTreeSet::new(),
            rotten: Vec::new(),
            transactions: BTreeMap::new(),
            ledgers: SmallMap::default(),
            tiers: Tiers::default(),
            relay: config.relay,
            receivers: BTreeMap::new(),
            violations: Vec::new(),
        }
    }

    pub(crate) fn violate(&mut self, env: &Env, what: String) {
        env.trace.tell(|| format!("VIOLATION: {what}"));
        self.violations.push(what);
    }

    /// Called when the controller's metadata has changed.
    pub(crate) fn decided(&mut self, env: &mut Env, image: &MetadataImage) {
        self.note_eligible(env, image);
        self.note_unclean(env, image);
        self.check_moved(env, image);
        self.check_degraded(env, image);
        self.check_stranded(env, image);
        self.check_unreplicated(env, image);
        self.check_entries(env, image);
        let before = std::mem::replace(&mut self.image, image.clone());
        self.follow_tiers(env, &before);
        self.follow_copy(env);
        for tp in self.committed.keys().copied().collect::<Vec<_>>() {
            self.check_isr(env, tp);
        }
    }

    /// Called when a broker's disk has lost data, and when nothing relies on that data any more.
    pub(crate) fn damage(&mut self, broker: Address, is_damaged: bool) {
        if is_damaged {
            self.damaged.insert(broker);
            self.views.retain(|(address, _)| *address != broker);
            self.moving.retain(|(address, _)| *address != broker);
        } else {
            self.damaged.remove(&broker);
        }
    }

    /// Called when a broker's disk is replaced by a snapshot that the controller cannot recognize.
    pub(crate) fn outdate(&mut self, broker: Address, until_us: u64) {
        self.outdated = Some((broker, until_us));
        self.views.retain(|(address, _)| *address != broker);
    }

    /// Whether the broker may be in an ISR, and lead, without all committed records. It must not serve or commit without them.
    fn is_outdated(&self, env: &Env, broker: Address) -> bool {
        self.outdated.is_some_and(|(outdated, until_us)| outdated == broker && env.now_us < until_us)
    }

    /// Whether the cluster still counts on what another broker has lost.
    pub(crate) fn is_other_damaged(&self, broker: Address) -> bool {
        self.damaged.iter().any(|other| *other != broker)
    }

    /// Called when a broker no longer has a replica.
    pub(crate) fn gone(&mut self, broker: Address, tp: Tp) {
        self.views.remove(&(broker, tp));
        self.moving.remove(&(broker, tp));
    }

    /// Whether it belongs to another topic than the one under test, which is never deleted.
    fn is_internal(&self, tp: Tp) -> bool {
        self.image.topic_by_id(&tp.0).is_none_or(|topic| &*topic.name != crate::TOPIC)
    }

    pub(crate) fn is_compacted(&self, tp: Tp) -> bool {
        self.compacts && self.is_internal(tp)
    }

    /// Called when a replica may have been compacted up to an offset.
    pub(crate) fn note_cleaned(&mut self, tp: Tp, cleaned_to: Offset) {
        let cleaned = self.cleaned.get_or_default(tp);
        *cleaned = cleaned_to.max(*cleaned);
    }

    /// Internal topics are always durable, whatever applies to other topics.
    fn durability_of(&self, tp: Tp) -> Durability {
        if self.is_internal(tp) { Durability::Durable } else { self.durability }
    }

    /// The offset up to which a replica's log counts.
    fn counted(&self, tp: Tp, view: &ReplicaView) -> Offset {
        match self.durability_of(tp) {
            Durability::Durable => view.durable,
            Durability::Replicated => view.end,
        }
    }

    /// Checks a replica after something has happened to it.
    pub(crate) fn look(
        &mut self,
        env: &mut Env,
        broker: Address,
        life: u64,
        broker_epoch: i64,
        (tp, known_epoch): (Tp, LeaderEpoch),
        partition: &Arc<Partition>,
    ) {
        if !self.counts(env, broker, tp, known_epoch, partition) {
            return;
        }
        let seen = partition.observe(|log, high_watermark| {
            let (start, end, durable) = (log.start_offset(), log.end_offset(), log.durable_offset());
            (start, end, durable, log.cleaned_to(), high_watermark)
        });
        let Some((start, end, durable, cleaned_to, high_watermark)) = seen else { return };
        if cleaned_to > Offset(0) && self.is_compacted(tp) {
            self.note_cleaned(tp, cleaned_to);
        }
        let now = ReplicaView { life, broker_epoch, end, durable, high_watermark, start };
        let before = self.views.get(&(broker, tp)).copied().filter(|before| before.life == life);
        if before.is_none() {
            self.check_reopened(env, broker, tp, &now);
        }
        if before.is_none_or(|before| !before.shows_same(&now)) {
            if start > Offset(0) && partition.observe(|log, _| log.segment_count()) == Some(0) {
                // Nothing is left of a moved log. If a full disk has kept its recovery point, the next start takes that for a loss.
                self.moving.remove(&(broker, tp));
            }
            self.rotten.retain(|(of, within, base)| (*of, *within) != (broker, tp) || *base < end);
            self.look_closely(env, (broker, tp), partition, before, now);
        }
    }

    fn look_closely(
        &mut self,
        env: &mut Env,
        (broker, tp): (Address, Tp),
        partition: &Arc<Partition>,
        before: Option<ReplicaView>,
        now: ReplicaView,
    ) {
        let known = before.unwrap_or_default();
        let ReplicaView { end, durable, high_watermark, start, .. } = now;
        let shown = [end.0.cast_unsigned(), durable.0.cast_unsigned(), high_watermark.0.cast_unsigned()];
        env.trace.mix(&[u64::from(broker), shown[0], shown[1], shown[2]]);
        self.views.insert((broker, tp), now);
        let highest_end = self.highest_ends.get_or_default((broker, tp));
        *highest_end = end.max(*highest_end);
        if high_watermark > self.end_of(tp) {
            self.check_second_copy(env, broker, tp, high_watermark);
        }
        if before.is_none_or(|before| (before.end, before.start) != (end, start)) {
            self.follow_producers(env, broker, tp, partition, (before, now));
        }
        let is_heard = !self.may_hold_lost(broker, tp);
        let from = known.high_watermark.max(self.known_from(tp).min(self.end_of(tp)));
        if before.is_some() && is_heard {
            self.check_watermark(env, broker, tp, known.high_watermark, high_watermark);
        }
        if high_watermark > end {
            self.violate(env, format!("broker {broker} commits {high_watermark} of {end} in {}", tp.1));
        }
        if high_watermark > from && is_heard {
            let (committed, is_copy, mut entries) = (self.end_of(tp), self.is_copy(tp), Vec::new());
            let batches = batches_seen(partition, from, high_watermark, |batch| {
                if batch.header().base_offset >= committed && !is_copy {
                    entries.extend(Entry::of(batch));
                }
            });
            if self.commit(env, broker, tp, high_watermark, &batches) {
                self.follow_transactions(env, tp, entries);
                self.check_isr(env, tp);
            }
        }
        if start > known.start {
            self.check_start(env, broker, tp, start);
        }
        self.check_leader_watermark(env, broker, tp, partition);
        if before.is_none() || durable < known.durable || end < known.end {
            self.check_isr(env, tp);
        }
    }
}

/// Reads all batches between two offsets, both of which are beginnings of batches. `None` if they cannot be read.
pub(crate) fn read(partition: &Partition, from: Offset, to: Offset) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    read_each(partition, from, to, &mut bytes, |_| ()).map(|()| bytes)
}

/// Like [`read`], but appends to `bytes`, and passes each batch to `see`.
fn read_each(
    partition: &Partition,
    from: Offset,
    to: Offset,
    bytes: &mut Vec<u8>,
    mut see: impl FnMut(&Batch<'_>),
) -> Option<()> {
    partition.with_open_log(|log| {
        let mut at = from.max(log.start_offset());
        while at < to {
            let slice = log.read(at, to, 1 << 20, true).ok()?;
            if slice.len_bytes() == 0 {
                break;
            }
            let begin = bytes.len();
            bytes.resize(begin + slice.len_bytes(), 0);
            let mut filled = begin;
            while filled < bytes.len() {
                filled += slice.read_at(&mut bytes[filled..], filled - begin).ok()?;
            }
            for batch in Batches::new(&bytes[begin..]) {
                let batch = batch.ok()?;
                see(&batch);
                at = batch.header().next_offset();
            }
        }
        Some(())
    })?
}

thread_local! {
    /// Buffer for batches whose bytes are not kept.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The batches between two offsets.
fn batches_of(partition: &Partition, from: Offset, to: Offset) -> Vec<BatchSummary> {
    batches_seen(partition, from, to, |_| ())
}

/// Like [`batches_of`], but also passes each batch to `see`.
fn batches_seen(
    partition: &Partition,
    from: Offset,
    to: Offset,
    mut see: impl FnMut(&Batch<'_>),
) -> Vec<BatchSummary> {
    let (mut batches, mut bytes) = (Vec::new(), SCRATCH.take());
    bytes.clear();
    let read = read_each(partition, from, to, &mut bytes, |batch| {
        batches.push(BatchSummary::from(batch.header()));
        see(batch);
    });
    SCRATCH.set(bytes);
    if read.is_some() { batches } else { Vec::new() }
}
