//! Finds the acquired records in fetched batches, which may also hold records of other members.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_protocol::generated::share_fetch::AcquiredRecords;
use ottla_protocol::records::BatchHeader;

use super::acknowledgements::Acknowledgement;
use crate::consumer::{ConsumerRecord, FetchedBatches, Isolation};
use crate::error::Error;
use crate::offsets::TopicPartition;

/// What a fetch has acquired in one partition.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    /// Each with its delivery count.
    pub records: Vec<(ConsumerRecord, i16)>,
    /// Offsets that the program does not get: gaps, and what is released because it cannot be read.
    pub others: Vec<(RangeInclusive<i64>, Acknowledgement)>,
    pub error: Option<Error>,
}

pub(super) fn decode(
    place: &TopicPartition,
    mut bytes: Bytes,
    acquired: &[AcquiredRecords],
    check_crcs: bool,
) -> Decoded {
    let mut decoded = Decoded::default();
    let mut records = VecDeque::new();
    // All acquired offsets below this one are accounted for.
    let mut next = 0;
    let mut skip_to = |end: i64, what, decoded: &mut Decoded, step: i64| {
        let ranges = acquired[acquired.partition_point(|range| range.last_offset < next)..].iter();
        let ranges = ranges.take_while(|range| range.first_offset < end);
        let ranges = ranges.map(|range| range.first_offset.max(next)..=range.last_offset.min(end - 1));
        decoded.others.extend(ranges.filter(|range| !range.is_empty()).map(|range| (range, what)));
        next = next.max(end.saturating_add(step));
    };
    // One by one, so that a corrupt batch does not use up the deliveries of those behind it.
    while let Some(header) =
        BatchHeader::parse(&bytes).ok().filter(|header| header.size_bytes() <= bytes.len())
    {
        let batch = bytes.split_to(header.size_bytes());
        // The broker acquires no records of aborted transactions if the group is not to see them.
        let reading = (Isolation::Uncommitted, check_crcs);
        let mut batch = FetchedBatches::new((place.topic.clone(), place.partition), 0, batch, None, reading);
        if let Err(error) = batch.next_batch(0, &mut records) {
            records.clear();
            decoded.error = Some(error);
            skip_to(header.base_offset.0, Acknowledgement::Gap, &mut decoded, 0);
            skip_to(header.next_offset().0, Acknowledgement::Release, &mut decoded, 0);
        }
        for record in records.drain(..) {
            let offset = record.offset();
            let range = acquired.get(acquired.partition_point(|range| range.last_offset < offset));
            if let Some(range) = range.filter(|range| range.first_offset <= offset) {
                skip_to(offset, Acknowledgement::Gap, &mut decoded, 1);
                decoded.records.push((record, range.delivery_count));
            }
        }
        skip_to(header.next_offset().0, Acknowledgement::Gap, &mut decoded, 0);
    }
    // There may be records that have not arrived, and a gap would discard them.
    skip_to(i64::MAX, Acknowledgement::Release, &mut decoded, 0);
    decoded
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;
    use ottla_protocol::records::{Builder, Compression};

    use super::*;

    fn batch(base: i64) -> Vec<u8> {
        let mut builder = Builder::new(Compression::None).base_offset(Offset(base));
        for value in [b"a", b"b", b"c"] {
            builder.append(1, None, Some(value), &[]).unwrap();
        }
        builder.finish().unwrap()
    }

    #[test]
    fn every_acquired_offset_is_a_record_or_a_gap_or_released() {
        let mut corrupt = batch(10);
        *corrupt.last_mut().unwrap() ^= 1;
        let bytes = [batch(0), corrupt, batch(13), batch(16)[..30].to_vec()].concat();
        let acquired =
            [(1, 1, 2), (5, 13, 1), (15, 18, 3)].map(|(first_offset, last_offset, delivery_count)| {
                AcquiredRecords { first_offset, last_offset, delivery_count, ..Default::default() }
            });
        let decoded = decode(&TopicPartition::new("t", 0), bytes.into(), &acquired, true);
        let records: Vec<_> =
            decoded.records.iter().map(|(record, count)| (record.offset(), *count)).collect();
        assert_eq!(records, [(1, 2), (13, 1), (15, 3)]);
        let (gap, release) = (Acknowledgement::Gap, Acknowledgement::Release);
        assert_eq!(decoded.others, [(5..=9, gap), (10..=12, release), (16..=18, release)]);
        assert!(matches!(decoded.error, Some(Error::Corrupt { offset: 10, .. })));
    }
}
