//! Verified batches of an object, in memory, and the part of them that one read gets.

use bytes::Bytes;
use ottla_partition::read::ReadLimits;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Batch, BatchError, BatchHeader};
use ottla_storage::aborts::AbortedTransaction;
use ottla_tier::Aborted;

/// A search walks at most the headers in this many bytes.
const MARK_INTERVAL_BYTES: usize = 8 * 1024;

pub(super) struct Batches {
    bytes: Bytes,
    /// Base offset and position of some batches.
    marks: Vec<(Offset, usize)>,
    /// No other batch begins below it.
    end: Offset,
    aborted: Vec<Aborted>,
}

/// Batches for one response.
pub struct Served {
    pub batches: Bytes,
    /// Where the next batch begins, at the earliest.
    pub next: Offset,
    pub aborted: Vec<AbortedTransaction>,
}

pub(super) enum Cut {
    Served(Served),
    /// The first batch exceeds the limit.
    TooLarge,
    /// The reader may not see the first batch yet.
    Hidden,
    /// No batch with records follows here. With the last empty one that does.
    NoRecords(Option<Served>),
}

impl Batches {
    pub(super) fn new(bytes: Bytes, end: Offset, aborted: Vec<Aborted>) -> Result<Self, BatchError> {
        let (mut marks, mut position, mut next_mark) = (Vec::new(), 0, 0);
        while position < bytes.len() {
            let batch = Batch::parse(&bytes[position..])?;
            let header = batch.header();
            if position >= next_mark {
                marks.push((header.base_offset, position));
                next_mark = position + MARK_INTERVAL_BYTES;
            }
            position += header.size_bytes();
        }
        Ok(Self { bytes, marks, end, aborted })
    }

    /// Whole batches that end at `until` or below, from the first with records that ends behind `from`.
    pub(super) fn cut(&self, from: Offset, until: Offset, limits: ReadLimits) -> Cut {
        let mut last_empty = None;
        let mut rest = self.headers(|base, _| base <= from).filter(|(_, header)| header.next_offset() > from);
        let (start, first) = loop {
            match rest.next() {
                Some((position, header)) if header.records_count > 0 => break (position, header),
                Some(empty) => last_empty = Some(empty),
                None => return Cut::NoRecords(last_empty.map(|(position, it)| self.copied(position, &it))),
            }
        };
        if first.next_offset() > until {
            return Cut::Hidden;
        }
        if first.size_bytes() > limits.max_bytes && !limits.at_least_one_batch {
            return Cut::TooLarge;
        }
        let limit = start.saturating_add(limits.max_bytes.max(first.size_bytes()));
        let (end, next) = self
            .headers(|base, position| base <= until && position <= limit)
            .find(|(position, header)| position + header.size_bytes() > limit || header.next_offset() > until)
            .map_or((self.bytes.len(), self.end), |(position, header)| (position, header.base_offset));
        // One whose marker is not among these batches or behind them would hide its producer's later transactions.
        let overlaps = |it: &&Aborted| it.last_offset >= first.base_offset && it.first_offset < next;
        let aborted = self.aborted.iter().filter(overlaps).map(|it| AbortedTransaction {
            producer_id: it.producer_id,
            first_offset: it.first_offset,
            last_offset: it.last_offset,
            // It only ends searches in local indexes.
            last_stable_offset: it.first_offset,
        });
        Cut::Served(Served { batches: self.bytes.slice(start..end), next, aborted: aborted.collect() })
    }

    /// One batch, which does not keep the others in memory.
    fn copied(&self, position: usize, header: &BatchHeader) -> Served {
        let batches = Bytes::copy_from_slice(&self.bytes[position..position + header.size_bytes()]);
        Served { batches, next: header.next_offset(), aborted: Vec::new() }
    }

    /// The headers with their positions, from the last mark on whose base offset and position `is_reached`.
    fn headers(
        &self,
        is_reached: impl Fn(Offset, usize) -> bool,
    ) -> impl Iterator<Item = (usize, BatchHeader)> {
        let reached = self.marks.partition_point(|(base, position)| is_reached(*base, *position));
        let at = |position: usize| Some((position, BatchHeader::parse(&self.bytes[position..]).ok()?));
        let first = at(reached.checked_sub(1).map_or(0, |index| self.marks[index].1));
        std::iter::successors(first, move |(position, header)| at(position + header.size_bytes()))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use ottla_protocol::ids::ProducerId;
    use ottla_protocol::records::{Builder, Compression, HEADER_BYTES};

    use super::*;

    /// One record of 3,000 bytes, so that there is a mark at every third.
    pub(in crate::partitions::tiering::reads) fn batch(offset: i64) -> Vec<u8> {
        let mut builder = Builder::new(Compression::None).base_offset(Offset(offset));
        builder.append(0, None, Some(&[7; 3000]), &[]).unwrap();
        builder.finish().unwrap()
    }

    pub(in crate::partitions::tiering::reads) fn empty(offset: i64) -> Vec<u8> {
        let mut bytes = batch(offset)[..HEADER_BYTES].to_vec();
        bytes[8..12].copy_from_slice(&49_i32.to_be_bytes());
        bytes[57..].fill(0);
        bytes
    }

    #[test]
    fn a_read_gets_the_whole_batches_that_fit_and_are_visible() {
        let offsets = [2, 3, 4, 5, 9, 10, 11, 12, 13, 20];
        let batches = Batches::new(offsets.map(batch).concat().into(), Offset(25), Vec::new()).unwrap();
        let size = batch(0).len();
        for (from, until, count) in
            (0..22).flat_map(|from| (0..22).map(move |until| (from, until, until % 7)))
        {
            let visible = offsets.into_iter().filter(|offset| (from..until).contains(offset));
            let expected: Vec<u8> = visible.take((count as usize).max(1)).flat_map(batch).collect();
            let limits = ReadLimits { max_bytes: count as usize * size + 5, at_least_one_batch: true };
            match batches.cut(Offset(from), Offset(until), limits) {
                Cut::Served(served) => assert!(served.batches == expected, "{from}..{until}"),
                Cut::Hidden => assert!(expected.is_empty() && from <= 20, "{from}..{until}"),
                Cut::NoRecords(last) => assert!(from > 20 && last.is_none()),
                Cut::TooLarge => panic!("one batch was asked for"),
            }
        }
        let limits = ReadLimits { max_bytes: size - 1, at_least_one_batch: false };
        assert!(matches!(batches.cut(Offset(0), Offset(25), limits), Cut::TooLarge));
    }

    #[test]
    fn only_transactions_that_reach_into_the_batches_are_listed() {
        let aborted = [(0, 1), (0, 2), (3, 40), (4, 5)].map(|(first, last)| Aborted {
            producer_id: ProducerId(last),
            first_offset: Offset(first),
            last_offset: Offset(last),
        });
        let bytes = [batch(0), empty(1), batch(2), batch(3), batch(4)].concat();
        let batches = Batches::new(bytes.into(), Offset(5), aborted.to_vec()).unwrap();
        let limits = ReadLimits { max_bytes: usize::MAX, at_least_one_batch: true };
        let Cut::Served(served) = batches.cut(Offset(1), Offset(4), limits) else { panic!("no batches") };
        assert!(served.batches == [batch(2), batch(3)].concat());
        assert_eq!(served.aborted.iter().map(|it| it.producer_id.0).collect::<Vec<_>>(), [2, 40]);
    }
}
