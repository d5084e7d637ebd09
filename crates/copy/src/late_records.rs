//! Finds records that a restore up to a time leaves out because they follow a later timestamp.

use std::collections::BTreeMap;

use ottla_protocol::records::{Batch, BatchHeader, DecompressLimit};
use ottla_protocol::text::counted;

use crate::backup::time;
use crate::model::Cut;
use crate::report::Note;

/// Maximum number of transactional producers tracked per partition.
const PRODUCERS_MAX: usize = 64;

/// The late records of one partition.
#[derive(Default)]
pub(crate) struct LateRecords {
    has_passed_time: bool,
    /// The batch and offset of the last late record, per transactional producer: the cut may still include
    /// such a record in order to keep its transaction whole.
    last: BTreeMap<Option<i64>, (BatchHeader, i64)>,
}

impl LateRecords {
    /// Takes the partition's batches in order.
    pub(crate) fn feed(&mut self, batch: &Batch<'_>, until_ms: i64) {
        let header = batch.header();
        let follows_later = self.has_passed_time;
        self.has_passed_time |= header.max_timestamp > until_ms;
        let producer = header.attributes.is_transactional().then_some(header.producer_id.0);
        // A late record outside of transactions is certain to be left out, so the search ends with it.
        if !self.has_passed_time || header.attributes.is_control() || self.last.contains_key(&None) {
            return;
        }
        if let Some(offset) = first_late(batch, until_ms, follows_later) {
            if self.last.len() >= PRODUCERS_MAX {
                self.last.pop_first();
            }
            self.last.insert(producer, (header.clone(), offset));
        }
    }

    /// The offset of a late record that the cut leaves out.
    fn left_out(&self, cut: &Cut) -> Option<i64> {
        self.last.values().filter(|(header, _)| !cut.has(header)).map(|(_, offset)| *offset).min()
    }
}

/// A batch that cannot be parsed has no readable records to miss.
fn first_late(batch: &Batch<'_>, until_ms: i64, mut follows_later: bool) -> Option<i64> {
    let mut records = batch.records(DecompressLimit::STORED).ok()?;
    while let Some(record) = records.next_record().ok()? {
        let timestamp_ms = batch.header().timestamp_of_delta(record.timestamp_delta);
        if follows_later && (0..=until_ms).contains(&timestamp_ms) {
            return Some(batch.header().offset_of_delta(record.offset_delta).0);
        }
        follows_later |= timestamp_ms > until_ms;
    }
    None
}

pub(crate) fn note(topic: &str, partitions: &[LateRecords], cuts: &[Cut], until_ms: i64) -> Option<Note> {
    let partitions = partitions.iter().zip(cuts).enumerate();
    let mut affected = partitions.filter_map(|(index, (late, cut))| Some((index, late.left_out(cut)?)));
    let (index, offset) = affected.next()?;
    Some(Note::new(
        format!("topic {topic}"),
        format!(
            "timestamps are out of order in {}, so --until leaves out records from before that time, such as \
             offset {offset} of partition {index}",
            counted(1 + affected.count(), "partition")
        ),
        format!(
            "to get them, restore the topic under another name without --until, and read it with `ottla consume \
             NAME --filter \"record.timestamp <= '{}'\"`",
            time(until_ms)
        ),
    ))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{Builder, Compression};

    use super::*;
    use crate::engine::tests::logs::Entry::{self, Commit, Data, Plain};
    use crate::engine::tests::logs::MemoryLog;

    /// For a restore up to the time 100, which cuts the log at offset 2.
    fn left_out(entries: &[(Entry, i64)], tail: &[(i64, i64)]) -> Option<i64> {
        let (mut log, mut late) = (MemoryLog::default(), LateRecords::default());
        for (entry, time_ms) in entries {
            let offset = log.push(*entry, *time_ms);
            late.feed(&Batch::parse(&log.batches[&offset]).unwrap(), 100);
        }
        late.left_out(&Cut { start: 0, end: 2, tail: tail.iter().copied().collect() })
    }

    #[test]
    fn late_batches_are_found_at_any_distance() {
        assert_eq!(left_out(&[(Plain(1), 100), (Plain(1), 102), (Plain(1), 101)], &[]), None);
        assert_eq!(left_out(&[(Plain(1), 1), (Plain(4 << 20), 101), (Plain(1), 100)], &[]), Some(4));
    }

    #[test]
    fn restored_transactions_are_not_reported() {
        let log =
            [(Data(7, 0), 90), (Plain(1), 101), (Data(7, 0), 91), (Commit(7, 0), 102), (Data(7, 0), 92)];
        assert_eq!(left_out(&log[..4], &[(7, 6)]), None);
        assert_eq!(left_out(&log, &[(7, 6)]), Some(7));
    }

    #[test]
    fn disorder_within_a_batch_is_found() {
        for (timestamps, expected) in [([99, 100, 101], None), ([101, 100, 102], Some(1))] {
            let mut builder = Builder::new(Compression::None);
            for timestamp_ms in timestamps {
                builder.append(timestamp_ms, None, None, &[]).unwrap();
            }
            let bytes = builder.finish().unwrap();
            let mut late = LateRecords::default();
            late.feed(&Batch::parse(&bytes).unwrap(), 100);
            assert_eq!(late.last.get(&None).map(|(_, offset)| *offset), expected);
        }
    }
}
