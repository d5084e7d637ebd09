//! Logs in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression, emptied};

use crate::model::{Bounds, Run};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    /// Two records, the first of so many bytes.
    Plain(usize),
    /// One record with this key.
    Keyed(u8),
    /// One record without a key.
    Keyless,
    /// Two records of a producer with an epoch.
    Data(i64, i16),
    Commit(i64, i16),
    Abort(i64, i16),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryLog {
    pub start: i64,
    pub end: i64,
    /// By their base offsets.
    pub batches: BTreeMap<i64, Bytes>,
}

pub(crate) fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

impl MemoryLog {
    /// Returns its offset.
    pub(crate) fn push(&mut self, entry: Entry, time_ms: i64) -> i64 {
        let offset = self.end;
        let builder = Builder::new(Compression::None).base_offset(Offset(offset));
        let of = |id, epoch| builder.clone().producer(ProducerId(id), epoch, 0).transactional();
        let (mut builder, key, value_bytes) = match entry {
            Entry::Plain(bytes) => (builder.clone(), [9; 4], bytes),
            Entry::Keyed(key) => (builder.clone(), [key; 4], 1),
            Entry::Keyless => (builder.clone(), [0; 4], 1),
            Entry::Data(id, epoch) => (of(id, epoch), [9; 4], 1),
            Entry::Commit(id, epoch) => (of(id, epoch).control(), [0, 0, 0, 1], 6),
            Entry::Abort(id, epoch) => (of(id, epoch).control(), [0; 4], 6),
        };
        let key = (!matches!(entry, Entry::Keyless)).then_some(&key[..]);
        builder.append(time_ms, key, Some(&vec![0; value_bytes]), &[]).unwrap();
        if matches!(entry, Entry::Plain(_) | Entry::Data(..)) {
            builder.append(time_ms, None, Some(b"second"), &[]).unwrap();
        }
        self.end += i64::from(builder.records_count());
        self.batches.insert(offset, builder.finish().unwrap().into());
        offset
    }

    pub(crate) fn trim(&mut self, start: i64) {
        self.start = self.start.max(start.min(self.end));
        self.batches.retain(|_, batch| header(batch).next_offset().0 > self.start);
    }

    /// Leaves of a batch only its header, as the cleaner does.
    pub(crate) fn empty(&mut self, offset: i64) {
        if let Some(batch) = self.batches.get_mut(&offset) {
            *batch = Bytes::copy_from_slice(&emptied(&header(batch)).encode());
        }
    }

    pub(crate) fn bounds(&self) -> Bounds {
        let mut open = BTreeMap::new();
        for header in self.batches.values().map(|batch| header(batch)) {
            if !header.attributes.is_control() && header.attributes.is_transactional() {
                open.entry(header.producer_id).or_insert(header.base_offset.0);
            } else if header.records_count > 0 {
                open.remove(&header.producer_id);
            }
        }
        let stable = open.into_values().min().unwrap_or(self.end).max(self.start);
        Bounds { start: self.start, stable, end: self.end }
    }

    pub(crate) fn read(&self, from: i64, until: i64, batches_max: usize) -> Run {
        assert!(from < until && until <= self.end, "{from}..{until} of {}", self.end);
        let mut wanted = (self.batches.range(..until).map(|(_, batch)| batch))
            .filter(|batch| header(batch).next_offset().0 > from);
        let batches: Vec<&[u8]> = wanted.by_ref().take(batches_max).map(|batch| &batch[..]).collect();
        let last_end = batches.last().map_or(until, |last| header(last).next_offset().0);
        let next = if wanted.next().is_some() { last_end } else { last_end.max(until) };
        Run { batches: batches.concat().into(), next, log_start: self.start.min(next) }
    }
}
