//! Invariants: a copy begins with all batches of its source, at their offsets, and has no others before its topic is opened. What the
//! copier is told to be there is committed. A promoted copy has the source's batches up to its fork, and behind that only a marker that
//! aborts each open transaction. However a replica is compacted, it has the values that the source has committed there, and no others.
//! All that holds again for a log that is reclaimed, from its end on. If a leader epoch begins with a gap, an empty batch covers it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_cluster::image::CopyStage;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchHeader, Batches, DecompressLimit, emptied};
use ottla_storage::producers::EndMarker;

use super::{BatchSummary, History};
use crate::env::Env;
use crate::message::{Address, Tp};

/// What is known of the copy.
#[derive(Default)]
pub(super) struct Copying {
    /// The batches of the log that is copied which are not committed yet.
    source: VecDeque<Vec<u8>>,
    /// Those that are, and the markers of a promotion.
    pub(super) committed: Vec<u8>,
    is_reclaimed: bool,
    /// Where a promotion has found the copy to end.
    fork: Option<Offset>,
    /// Where the topic was opened.
    mark: Option<Offset>,
    /// The base offsets of the committed batches that no marker has ended, by producer.
    open: BTreeMap<ProducerId, Vec<Offset>>,
}

/// The marker by which a promotion aborts a transaction. None of the source is equal to it.
pub(crate) fn promotion_marker(id: ProducerId, epoch: i16) -> Vec<u8> {
    EndMarker { coordinator_epoch: 0, is_abort: true }.to_batch(id, epoch, -1)
}

impl History {
    pub(super) fn is_copy(&self, tp: Tp) -> bool {
        self.image.topic_by_id(&tp.0).is_some_and(|topic| &*topic.name == crate::COPY)
    }

    pub(crate) fn extend_source(&mut self, batch: Vec<u8>) {
        self.copying.source.push_back(batch);
    }

    /// Called when the controller's metadata has changed.
    pub(super) fn follow_copy(&mut self, env: &mut Env) {
        let Some(topic) = self.image.topic_by_name(crate::COPY) else { return };
        let Some(copy) = topic.copy.clone() else { return };
        let end = self.end_of((topic.id, 0));
        if copy.stage == CopyStage::Copying && self.copying.mark.is_some() {
            let committed = std::mem::take(&mut self.copying.committed);
            self.copying = Copying { committed, is_reclaimed: true, ..Copying::default() };
        }
        let fork = copy.note.first_chunk().map(|fork| Offset(i64::from_be_bytes(*fork)));
        if let Some(fork) = fork.filter(|fork| self.copying.fork != Some(*fork)) {
            if self.copying.fork.is_some() || fork != end {
                self.violate(env, format!("copied: the fork is set to {fork}, but {end} is committed"));
            }
            self.copying.fork = Some(fork);
        }
        if let Some(mark) = copy.end_offsets.first().filter(|_| self.copying.mark.is_none()) {
            self.copying.mark = Some(Offset(*mark));
            if *mark != end.0 || !self.copying.open.is_empty() {
                let open = &self.copying.open;
                self.violate(
                    env,
                    format!("copied: opened at {mark} of {end} with the transactions {open:?}"),
                );
            }
            if self.copying.fork.is_some() {
                env.trace.count("promotions");
            } else if self.copying.is_reclaimed {
                env.trace.count("failbacks");
            }
        }
    }

    /// Whether the batch is of the producer that wrote before a failback, which is forgotten with the copied ones.
    pub(super) fn is_from_before_failback(&self, tp: Tp, batch: &BatchSummary) -> bool {
        self.copying.is_reclaimed && self.is_copy(tp) && batch.producer == ProducerId(0)
    }

    /// Commits the batches that have to be the source's or a promotion's, and returns the others.
    pub(super) fn commit_copied<'a>(
        &mut self,
        env: &mut Env,
        tp: Tp,
        batches: &'a [BatchSummary],
    ) -> &'a [BatchSummary] {
        let mark = self.copying.mark.unwrap_or(Offset(i64::MAX));
        let (copied, rest) = batches.split_at(batches.partition_point(|batch| batch.base < mark));
        let is_compacted = self.is_compacted(tp);
        for batch in copied {
            let committed = self.committed.get_or_default(tp);
            let expected = if batch.base < committed.end() {
                let known = committed.at(batch.base).copied();
                known.map(|known| if is_compacted && known.became(batch) { *batch } else { known })
            } else {
                self.commit_next_copied(env, tp, batch)
            };
            if expected != Some(*batch) {
                self.violate(env, format!("copied: {batch:?} is committed instead of {expected:?}"));
            }
        }
        rest
    }

    /// Commits a batch at the end of the copy, and returns the one that should be there.
    fn commit_next_copied(&mut self, env: &mut Env, tp: Tp, batch: &BatchSummary) -> Option<BatchSummary> {
        let committed = self.committed.get_or_default(tp);
        let end = committed.end();
        let begins_epoch = committed.batches.last().is_some_and(|last| last.epoch != batch.epoch);
        committed.batches.push(*batch);
        let (bytes, shift) = if self.copying.fork.is_none_or(|fork| end < fork) {
            let BatchHeader { base_offset: next, max_timestamp, .. } =
                BatchHeader::parse(self.copying.source.front()?).ok()?;
            // A leader whose log is empty may cover a gap, too.
            if next > end && (begins_epoch || batch.base == end) {
                env.trace.count("gaps at the start of an epoch");
                let last_offset_delta = i32::try_from(next.0 - end.0 - 1).ok()?;
                let header = BatchHeader {
                    base_offset: end,
                    last_offset_delta,
                    max_timestamp,
                    ..BatchHeader::default()
                };
                (emptied(&header).encode().to_vec(), 0)
            } else {
                env.trace.count("copied batches");
                (self.copying.source.pop_front()?, 0)
            }
        } else {
            env.trace.count("transactions aborted by a promotion");
            let (id, _) = self.copying.open.iter().min_by_key(|(_, bases)| bases[0])?;
            (promotion_marker(*id, 0), end.0)
        };
        self.copying.committed.extend(&bytes);
        let expected = Batch::parse(&bytes).expect("it was built as a batch");
        let summary = BatchSummary::from(expected.header());
        if let Some(marker) = marker_of(&expected) {
            let ended = self.copying.open.remove(&summary.producer).into_iter().flatten();
            self.ledgers.get_or_default(tp).is_committed.extend(ended.map(|base| (base, !marker.is_abort)));
        } else if summary.is_transactional {
            self.copying.open.entry(summary.producer).or_default().push(summary.base);
        }
        let (base, next) = (summary.base.plus(shift), summary.next.plus(shift));
        Some(BatchSummary { base, next, epoch: batch.epoch, ..summary })
    }

    /// Called when the copier is told that the copy reaches `told`, after it has sent the batches up to `sent`.
    pub(crate) fn check_copied(&mut self, env: &Env, tp: Tp, told: Offset, sent: Offset) {
        let committed = self.end_of(tp);
        if told != sent || committed < told {
            self.violate(
                env,
                format!("copied: it is told to reach {told} of {sent}, committed is {committed}"),
            );
        }
    }

    /// Checks the values of a replica whose log has these batches.
    pub(super) fn check_copied_values(&mut self, env: &Env, broker: Address, log: &[u8]) {
        let (found, expected) = (values(log), values(&self.copying.committed));
        let mut keys = found.keys().chain(expected.keys());
        if let Some(key) = keys.find(|key| found.get(*key) != expected.get(*key)) {
            let (found, expected) = (found.get(key), expected.get(key));
            self.violate(env, format!("copied: {key:?} is at {found:?} on {broker}, not at {expected:?}"));
        }
    }
}

fn marker_of(batch: &Batch<'_>) -> Option<EndMarker> {
    EndMarker::of(batch.header(), batch.payload()).expect("its checksum is right")
}

/// The offset of the committed value of each key of the source.
fn values(log: &[u8]) -> BTreeMap<[u8; 4], Offset> {
    let last = last_records(log).into_iter();
    last.filter_map(|(key, (offset, has_value))| has_value.then_some((key, offset))).collect()
}

/// The offset of the last committed record of each key of the source, and whether it has a value. The producers of this cluster have
/// longer keys.
pub(super) fn last_records(log: &[u8]) -> BTreeMap<[u8; 4], (Offset, bool)> {
    let (mut committing, mut last) = (BTreeSet::new(), BTreeMap::new());
    for batch in Batches::new(log).flatten().collect::<Vec<_>>().iter().rev() {
        let header = batch.header();
        if let Some(marker) = marker_of(batch) {
            committing.remove(&header.producer_id);
            committing.extend((!marker.is_abort).then_some(header.producer_id));
        } else if !header.attributes.is_transactional() || committing.contains(&header.producer_id) {
            let mut records = batch.records(DecompressLimit::STORED).expect("its checksum is right");
            while let Some(record) = records.next_record().expect("its checksum is right") {
                let Some(key) = record.key.and_then(|key| key.try_into().ok()) else { continue };
                let found = (header.offset_of_delta(record.offset_delta), record.value.is_some());
                let known = last.entry(key).or_insert(found);
                *known = found.max(*known);
            }
        }
    }
    last
}
