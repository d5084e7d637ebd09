//! Decides which of another replica's batches replace a damaged part. Does no I/O.
//!
//! The other replica need not be the leader, nor in sync, so it may have records that this log never had. Its batches are taken only up
//! to an offset below which the two logs are known to agree:
//!
//! * its high watermark, since committed records are the same on all replicas; or
//! * the end of a batch whose leader epoch this log also has at that offset. One leader wrote both, so the logs agree up to there
//!   (KIP-101). This is what helps after a restart, when high watermarks lag.

use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{BatchHeader, Batches};
use ottla_storage::epochs::LeaderEpochs;
use ottla_storage::repair::DamagedPart;

use super::ReplicaBatches;

/// What is still missing of a damaged part.
pub(super) struct Missing<'a> {
    pub(super) part: &'a DamagedPart,
    /// The offset that was requested, and where the part ends.
    pub(super) offsets: Range<Offset>,
    /// A batch may follow a gap if it begins at or below this offset.
    pub(super) gaps_below: Offset,
    /// The log's leader epochs, as far as they are known.
    pub(super) epochs: &'a LeaderEpochs,
}

/// The batches to take from a response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Taken {
    /// How many bytes from its beginning.
    pub(super) size_bytes: usize,
    /// What is missing begins here now. At the end of the part if that is complete.
    pub(super) next: Offset,
}

impl Missing<'_> {
    /// `None` if the response is of no use.
    pub(super) fn take(&self, response: &ReplicaBatches) -> Option<Taken> {
        let Range { start, end: until } = self.offsets;
        let batches = Batches::new(&response.records).verifying().map_while(Result::ok);
        let headers: Vec<BatchHeader> = batches.map(|batch| batch.header().clone()).collect();
        // What the other replica has deleted would look like a gap that compaction has left.
        if response.first_offset > start || headers.iter().any(|header| self.contradicts(header)) {
            return None;
        }
        let agreed = headers.iter().filter_map(|header| self.agreement(header));
        let agreed = agreed.fold(response.high_watermark, Offset::max);
        let mut taken = Taken { size_bytes: 0, next: start };
        for header in &headers {
            let base_offset = header.base_offset.min(until);
            let continues =
                base_offset == taken.next || (taken.next..=self.gaps_below).contains(&base_offset);
            if !continues || header.next_offset().min(until) > agreed {
                break;
            }
            if base_offset == until {
                taken.next = until;
                break;
            }
            taken = Taken { size_bytes: taken.size_bytes + header.size_bytes(), next: header.next_offset() };
            // Only a gap follows. The other replica may be unable to show that, if its next batch is damaged.
            if self.is_whole_part(header) && until <= self.gaps_below {
                taken.next = until;
                break;
            }
        }
        (taken.next > start).then_some(taken)
    }

    /// Whether the damaged part is a single batch with the same offsets. Compaction may have changed the rest of its header.
    fn is_whole_part(&self, header: &BatchHeader) -> bool {
        let DamagedPart { bytes, first, .. } = self.part;
        first.as_ref().is_some_and(|own| {
            (own.base_offset, own.next_offset()) == (header.base_offset, header.next_offset())
                && own.size_bytes() as u64 == bytes.end - bytes.start
        })
    }

    /// Whether this batch shows that the other log is not the same as this one around the damage.
    fn contradicts(&self, header: &BatchHeader) -> bool {
        let DamagedPart { epoch_before, following, .. } = self.part;
        let (epoch, until) = (header.partition_leader_epoch, self.offsets.end);
        if header.base_offset >= until {
            // What was found behind the damage may be a batch inside a record. Compaction changes checksums.
            let is_other = |own: &BatchHeader| own.crc != header.crc && own.next_offset() > self.gaps_below;
            return header.base_offset == until && following.as_ref().is_some_and(is_other);
        }
        header.next_offset() > until
            || epoch < *epoch_before
            || following.as_ref().is_some_and(|own| epoch > own.partition_leader_epoch)
            || (epoch != LeaderEpoch::NONE
                && self.epochs.epoch_at(header.base_offset).is_some_and(|known| known != epoch))
    }

    /// The offset up to which this batch shows the logs to agree, if it does.
    fn agreement(&self, header: &BatchHeader) -> Option<Offset> {
        let DamagedPart { first, following, .. } = self.part;
        let has_epoch = |own: &BatchHeader| own.partition_leader_epoch == header.partition_leader_epoch;
        let is_own = following.as_ref().is_some_and(has_epoch)
            || first.as_ref().is_some_and(|own| has_epoch(own) && own.base_offset == header.base_offset)
            || (header.base_offset < self.offsets.end
                && self.epochs.epoch_at(header.base_offset) == Some(header.partition_leader_epoch));
        is_own.then(|| header.next_offset())
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::replica::CompactionReport;
    use ottla_protocol::records::{Builder, Compression, HEADER_BYTES};

    use super::*;

    /// A batch of two records.
    fn batch((base_offset, epoch): (i64, i32), value: &[u8]) -> (BatchHeader, Vec<u8>) {
        let mut builder = Builder::new(Compression::None).base_offset(Offset(base_offset));
        (0..2).for_each(|_| builder.append(0, None, Some(value), &[]).unwrap());
        let bytes = builder.finish().unwrap();
        let header =
            BatchHeader { partition_leader_epoch: LeaderEpoch(epoch), ..BatchHeader::parse(&bytes).unwrap() };
        (header.clone(), [&header.encode()[..], &bytes[HEADER_BYTES..]].concat())
    }

    fn response(batches: &[(i64, i32)], high_watermark: i64) -> ReplicaBatches {
        let records: Vec<u8> = batches.iter().flat_map(|it| batch(*it, b"v").1).collect();
        ReplicaBatches {
            first_offset: Offset(0),
            high_watermark: Offset(high_watermark),
            end_offset: Offset(20),
            compaction: CompactionReport::default(),
            records: records.into(),
        }
    }

    /// The number of batches that are taken for the offsets 10 to 13, between batches of the epochs 2 and 4, and the next offset.
    fn taken(response: &ReplicaBatches, gaps_below: i64) -> Option<(usize, i64)> {
        let part = DamagedPart {
            bytes: 0..1,
            from: Offset(10),
            until: Some(Offset(14)),
            epoch_before: LeaderEpoch(2),
            first: None,
            following: Some(batch((14, 4), b"v").0),
            why: String::new(),
        };
        let (offsets, epochs) = (Offset(10)..Offset(14), &LeaderEpochs::default());
        let taken =
            Missing { part: &part, offsets, gaps_below: Offset(gaps_below), epochs }.take(response)?;
        Some((taken.size_bytes / batch((0, 0), b"v").1.len(), taken.next.0))
    }

    #[test]
    fn batches_are_taken_as_far_as_the_logs_are_known_to_agree() {
        assert_eq!(taken(&response(&[(10, 3), (12, 3)], 14), 0), Some((2, 14)));
        assert_eq!(taken(&response(&[(10, 3), (12, 3)], 12), 0), Some((1, 12)));
        assert_eq!(taken(&response(&[(10, 3), (12, 3)], 0), 0), None);
        assert_eq!(taken(&response(&[(10, 3), (12, 3), (14, 4)], 0), 0), Some((2, 14)));
        assert_eq!(taken(&response(&[(10, 3), (12, 3), (14, 3)], 0), 0), None);
    }

    #[test]
    fn batches_that_do_not_fit_between_their_neighbours_are_refused() {
        for batches in [[(10, 1), (12, 3)], [(10, 3), (12, 5)], [(9, 3), (11, 3)], [(10, 3), (13, 3)]] {
            assert_eq!(taken(&response(&batches, 20), 0), None, "{batches:?}");
        }
        let mut other = response(&[(10, 3), (12, 3)], 20);
        other.records = [&other.records[..], &batch((14, 4), b"w").1].concat().into();
        assert_eq!(taken(&other, 0), None);
        let mut corrupt = response(&[(10, 3), (12, 3)], 20);
        corrupt.records = [&corrupt.records[..corrupt.records.len() - 1], &[1]].concat().into();
        assert_eq!(taken(&corrupt, 0), Some((1, 12)));
    }

    #[test]
    fn a_single_damaged_batch_before_a_gap_is_replaced_without_the_next_batch() {
        let (first, bytes) = batch((10, 3), b"own");
        let next_missing = |size_bytes: usize, gaps_below| {
            let part = DamagedPart {
                bytes: 0..size_bytes as u64,
                from: Offset(10),
                until: Some(Offset(14)),
                epoch_before: LeaderEpoch(2),
                first: Some(first.clone()),
                following: Some(batch((14, 4), b"v").0),
                why: String::new(),
            };
            let (offsets, epochs) = (Offset(10)..Offset(14), &LeaderEpochs::default());
            let missing = Missing { part: &part, offsets, gaps_below: Offset(gaps_below), epochs };
            missing.take(&response(&[(10, 3)], 20)).map(|taken| taken.next.0)
        };
        assert_eq!(next_missing(bytes.len(), i64::MAX), Some(14));
        assert_eq!(next_missing(2 * bytes.len(), i64::MAX), Some(12), "another batch may be damaged");
        assert_eq!(next_missing(bytes.len(), 0), Some(12), "the log has no gaps");
    }

    #[test]
    fn a_gap_is_accepted_only_where_compaction_can_have_left_it() {
        assert_eq!(taken(&response(&[(12, 3), (14, 4)], 20), 0), None);
        assert_eq!(taken(&response(&[(12, 3), (14, 4)], 20), i64::MAX), Some((1, 14)));
        assert_eq!(taken(&response(&[(18, 4)], 20), i64::MAX), Some((0, 14)));
        let deleted = ReplicaBatches { first_offset: Offset(12), ..response(&[(12, 3), (14, 4)], 20) };
        assert_eq!(taken(&deleted, i64::MAX), None);
    }
}
