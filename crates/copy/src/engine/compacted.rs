//! Compares the copy of a compacted log with its source. Both are cleaned, each at its own times, so the copy may lack what a cleaner
//! removes: a record that a later one of its key replaces, one without a key, an aborted one, a tombstone, a marker.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use ottla_protocol::records::{Batch, BatchError, DecompressLimit, Record};

use crate::outcomes::is_commit;

/// Keys that are remembered, in about 50 bytes each. Beyond that, further records that the copy lacks are taken to be replaced.
const KEYS_MAX: usize = 1 << 20;

/// The records of the source that the copy lacks, and that nothing has replaced so far. With the two sides exchanged, it finds
/// keys whose tombstones the copy has missed.
#[derive(Default)]
pub(super) struct Lacking {
    hasher: RandomState,
    /// The hash of each record's key, and its offset.
    records: BTreeSet<(u64, i64)>,
    /// The records of open transactions that are lacking or would replace a lacking one, by producer.
    undecided: HashMap<i64, Vec<(u64, i64)>>,
    undecided_count: usize,
    /// The highest log start that was seen.
    start: i64,
}

impl Lacking {
    /// Whether later batches no longer matter: all lacking records are replaced, and none by a transaction that is still open.
    pub(super) fn is_settled(&self) -> bool {
        self.records.is_empty()
    }

    /// A transaction whose marker has not been seen counts as committed, since the marker may lie beyond the compared offsets.
    pub(super) fn first_offset(&self) -> Option<i64> {
        let undecided: BTreeSet<(u64, i64)> = self.undecided.values().flatten().copied().collect();
        let remains = |key, offset| undecided.range((key, offset + 1)..=(key, i64::MAX)).next().is_none();
        self.records.iter().filter_map(|&(key, offset)| remains(key, offset).then_some(offset)).min()
    }

    /// Forgets the records below a log start. Retention may also have deleted the records that replace them.
    pub(super) fn forget_below(&mut self, start: i64) {
        if start > self.start {
            self.start = start;
            self.records.retain(|&(_, offset)| offset >= start);
        }
    }

    /// Takes the source's next batch, and the copy's at its offset. Returns whether the records that both have are the same.
    pub(super) fn compare(
        &mut self,
        original: &Batch<'_>,
        copy: Option<&Batch<'_>>,
    ) -> Result<bool, BatchError> {
        let header = original.header();
        let is_identical = copy.is_some_and(|copy| copy.header().crc == header.crc);
        if header.attributes.is_control() {
            self.end_transaction(original);
            return Ok(copy.is_none_or(|copy| is_commit(copy) == is_commit(original)));
        }
        if is_identical {
            return self.pass(original).map(|()| true);
        }
        let mut copies = copy.map(|copy| copy.records(DecompressLimit::STORED)).transpose()?;
        // The copy's record that was read last: its offset, and the hash of all else.
        let mut ours: Option<(i32, u64)> = None;
        let mut originals = original.records(DecompressLimit::STORED)?;
        while let Some(theirs) = originals.next_record()? {
            while ours.is_none_or(|(delta, _)| delta < theirs.offset_delta)
                && let (Some(copy), Some(copies)) = (copy, &mut copies)
                && let Some(record) = copies.next_record()?
            {
                ours = Some((record.offset_delta, self.content(copy, &record)));
            }
            let copied = ours.filter(|(delta, _)| *delta == theirs.offset_delta);
            if copied.is_some_and(|(_, content)| content != self.content(original, &theirs)) {
                return Ok(false);
            }
            self.track(original, &theirs, copied.is_none() && theirs.value.is_some());
        }
        copy.map_or(Ok(()), |copy| self.pass(copy)).map(|()| true)
    }

    /// Takes a batch that the copy has.
    pub(super) fn pass(&mut self, batch: &Batch<'_>) -> Result<(), BatchError> {
        if batch.header().attributes.is_control() {
            self.end_transaction(batch);
        } else if !self.records.is_empty() {
            let mut records = batch.records(DecompressLimit::STORED)?;
            while let Some(record) = records.next_record()? {
                self.track(batch, &record, false);
            }
        }
        Ok(())
    }

    fn content(&self, batch: &Batch<'_>, record: &Record<'_>) -> u64 {
        let headers: Vec<_> = record.headers().map(|header| (header.key, header.value)).collect();
        let timestamp = batch.header().timestamp_of_delta(record.timestamp_delta);
        self.hasher.hash_one((record.key, record.value, headers, timestamp))
    }

    /// Remembers a lacking record. Any record replaces the earlier ones of its key, but in a transaction only once that commits.
    fn track(&mut self, batch: &Batch<'_>, record: &Record<'_>, is_lacking: bool) {
        let Some(key) = record.key.map(|key| self.hasher.hash_one(key)) else { return };
        let header = batch.header();
        let offset = header.offset_of_delta(record.offset_delta).0;
        let has_room = self.records.len().max(self.undecided_count) < KEYS_MAX;
        if is_lacking && has_room {
            self.records.insert((key, offset));
        }
        if !header.attributes.is_transactional() || !has_room {
            self.replace(key, offset);
        } else if self.records.range((key, i64::MIN)..=(key, offset)).next().is_some() {
            self.undecided.entry(header.producer_id.0).or_default().push((key, offset));
            self.undecided_count += 1;
        }
    }

    fn replace(&mut self, key: u64, offset: i64) {
        while let Some(&earlier) = self.records.range((key, i64::MIN)..(key, offset)).next() {
            self.records.remove(&earlier);
        }
    }

    fn end_transaction(&mut self, marker: &Batch<'_>) {
        let Some(is_commit) = is_commit(marker) else { return };
        let records = self.undecided.remove(&marker.header().producer_id.0).unwrap_or_default();
        self.undecided_count -= records.len();
        for (key, offset) in records {
            if is_commit {
                self.replace(key, offset);
            } else {
                self.records.remove(&(key, offset));
            }
        }
    }
}
