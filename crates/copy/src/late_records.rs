//! Makes a restore up to a time exact where records from before that time share a batch with later ones, or follow them.
//!
//! The planner ends a partition before its first batch with a later timestamp. Such late records extend that cut, and a [`Sieve`]
//! drops the others between them, as compaction would. Late records of transactions are only reported: a transaction is restored whole.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::records::{Batch, BatchHeader, Batches, DecompressLimit, Record, Retained};
use ottla_protocol::text::counted;

use crate::backup::time;
use crate::error::Error;
use crate::model::{Cut, Topic};
use crate::outcomes::is_commit;
use crate::report::{Lack, Note};

/// Maximum number of transactional producers tracked per partition.
const PRODUCERS_MAX: usize = 64;

/// The batch and the offset of each producer's last late record.
type ByProducer = BTreeMap<i64, (BatchHeader, i64)>;

/// The late records of one partition.
#[derive(Default)]
pub(crate) struct LateRecords {
    start: i64,
    has_passed_time: bool,
    /// The end of the last batch outside of transactions that has a late record.
    end: i64,
    open: ByProducer,
    /// The cut may still include such a record in order to keep its transaction whole.
    committed: ByProducer,
    /// The end of the last batch that was fed.
    next: i64,
    /// Whether records were removed before the first later timestamp.
    has_gap: bool,
}

impl LateRecords {
    /// Takes the batches of a partition that begins at `start`, in order.
    pub(crate) fn feed(&mut self, batch: &Batch<'_>, start: i64, until_ms: i64) {
        let header = batch.header();
        let (producer_id, next) = (header.producer_id.0, header.next_offset().0);
        if !self.has_passed_time {
            self.has_gap |= header.base_offset.0 > self.next.max(start)
                || header.records_count <= header.last_offset_delta;
        }
        (self.start, self.next) = (start, next);
        self.has_passed_time |= header.max_timestamp > until_ms;
        if !self.has_passed_time {
            return;
        }
        if header.attributes.is_control() {
            if let Some(is_commit) = is_commit(batch)
                && let Some(late) = self.open.remove(&producer_id).filter(|_| is_commit)
            {
                insert(&mut self.committed, producer_id, late);
            }
        } else if let Some(offset) = first_due(batch, until_ms) {
            if header.attributes.is_transactional() {
                insert(&mut self.open, producer_id, (header.clone(), offset));
            } else {
                self.end = next;
            }
        }
    }

    /// Moves the planner's cut behind the late records. Returns the sieve for the batches that it then covers.
    pub(crate) fn extend(&self, cut: &mut Cut, until_ms: i64) -> Option<Sieve> {
        (self.end > cut.end).then(|| {
            let sieve = Sieve { planned: cut.clone(), until_ms };
            // The log may start within the batch at which the planner has cut it.
            (cut.start, cut.end) = (cut.start.max(self.start), self.end);
            cut.tail.retain(|_, marker| *marker >= self.end);
            sieve
        })
    }

    /// The offset of a committed late record that the planner's cut leaves out.
    fn left_out(&self, planned: &Cut) -> Option<i64> {
        self.committed.values().filter(|(header, _)| !planned.has(header)).map(|(_, offset)| *offset).min()
    }
}

/// Beyond the planner's cut, it keeps only the records up to the time that are in no transaction.
#[derive(Debug)]
pub(crate) struct Sieve {
    planned: Cut,
    until_ms: i64,
}

impl Sieve {
    pub(crate) fn planned(&self) -> &Cut {
        &self.planned
    }

    /// The remaining records keep their offsets.
    pub(crate) fn apply(&self, batches: &[u8]) -> Result<Bytes, Error> {
        let mut kept = Vec::new();
        for batch in Batches::new(batches).flatten() {
            let (header, payload) = (batch.header(), batch.payload());
            let mut keep = |header: &BatchHeader, payload: &[u8]| {
                kept.extend_from_slice(&header.encode());
                kept.extend_from_slice(payload);
            };
            if self.planned.has(header) {
                keep(header, payload);
            } else if !header.attributes.is_transactional() && !header.attributes.is_control() {
                let corrupt = |why: String| {
                    Error::Corrupt(format!(
                        "the batch at offset {} cannot be split: {why}",
                        header.base_offset.0
                    ))
                };
                let is_kept = |record: &Record<'_>| is_due(header, record, self.until_ms);
                let retained = Retained::read(header, payload, DecompressLimit::STORED, is_kept)
                    .map_err(|error| corrupt(error.to_string()))?;
                if retained.count() == 0 {
                    continue;
                }
                if retained.is_whole() {
                    keep(header, payload);
                } else {
                    let (header, payload) =
                        retained.encode(None).map_err(|error| corrupt(error.to_string()))?;
                    keep(&header, &payload);
                }
            }
        }
        Ok(kept.into())
    }
}

fn insert(all: &mut ByProducer, producer_id: i64, late: (BatchHeader, i64)) {
    if all.len() >= PRODUCERS_MAX {
        all.pop_first();
    }
    all.insert(producer_id, late);
}

fn is_due(header: &BatchHeader, record: &Record<'_>, until_ms: i64) -> bool {
    (0..=until_ms).contains(&header.timestamp_of_delta(record.timestamp_delta))
}

/// A batch that cannot be parsed has no readable records to miss.
fn first_due(batch: &Batch<'_>, until_ms: i64) -> Option<i64> {
    let mut records = batch.records(DecompressLimit::STORED).ok()?;
    while let Some(record) = records.next_record().ok()? {
        if is_due(batch.header(), &record, until_ms) {
            return Some(batch.header().offset_of_delta(record.offset_delta).0);
        }
    }
    None
}

/// The omission of committed transactions with late records. `planned` are the planner's cuts.
pub(crate) fn note(topic: &str, partitions: &[LateRecords], planned: &[&Cut], until_ms: i64) -> Option<Note> {
    let partitions = partitions.iter().zip(planned).enumerate();
    let mut affected = partitions.filter_map(|(index, (late, cut))| Some((index, late.left_out(cut)?)));
    let (index, offset) = affected.next()?;
    let note = Note::new(
        format!("topic {topic}"),
        format!(
            "in {}, --until leaves out transactions that have records from before that time, such as offset {offset} of \
             partition {index}",
            counted(1 + affected.count(), "partition")
        ),
        format!(
            "to get them, restore the topic under another name without --until, and read it with `ottla consume \
             NAME --filter \"record.timestamp <= '{}'\"`",
            time(until_ms)
        ),
    );
    Some(note.lacking(Lack::Topic(topic.to_owned())))
}

/// The omission of values that compaction may have removed in favour of later ones.
pub(crate) fn note_of_compaction(topic: &Topic, partitions: &[LateRecords]) -> Option<Note> {
    (topic.is_compacted() && partitions.iter().any(|it| it.has_gap && it.has_passed_time)).then(|| {
        Note::new(
            format!("topic {}", topic.name),
            "it has been compacted, and may lack values that were replaced after the requested time",
            "an earlier backup may have them; choose a backup with --backup",
        )
        .lacking(Lack::Topic(topic.name.clone()))
    })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;
    use ottla_protocol::records::{Builder, Compression};

    use super::*;
    use crate::engine::tests::logs::Entry::{self, Abort, Commit, Data, Plain};
    use crate::engine::tests::logs::MemoryLog;

    /// For a restore up to the time 100, which cuts the log at offset 2.
    fn left_out(entries: &[(Entry, i64)], tail: &[(i64, i64)]) -> Option<i64> {
        let (mut log, mut late) = (MemoryLog::default(), LateRecords::default());
        for (entry, time_ms) in entries {
            let offset = log.push(*entry, *time_ms);
            late.feed(&Batch::parse(&log.batches[&offset]).unwrap(), 0, 100);
        }
        late.left_out(&Cut { start: 0, end: 2, tail: tail.iter().copied().collect() })
    }

    #[test]
    fn only_committed_transactions_that_are_left_out_are_reported() {
        let log =
            [(Data(7, 0), 90), (Plain(1), 101), (Data(7, 0), 91), (Commit(7, 0), 102), (Data(7, 0), 92)];
        assert_eq!(left_out(&log[..4], &[(7, 6)]), None);
        assert_eq!(left_out(&[&log[..], &[(Abort(7, 0), 103)]].concat(), &[(7, 6)]), None);
        assert_eq!(left_out(&[&log[..], &[(Commit(7, 0), 103)]].concat(), &[(7, 6)]), Some(7));
    }

    #[test]
    fn late_records_keep_their_offsets_and_later_ones_are_dropped() {
        let (mut log, mut late) = (Vec::new(), LateRecords::default());
        for (offset, timestamps) in
            (0..).step_by(2).zip([[1, 2], [99, 101], [102, 103], [104, 100], [105, 106]])
        {
            let mut builder = Builder::new(Compression::None).base_offset(Offset(offset));
            for timestamp_ms in timestamps {
                builder.append(timestamp_ms, None, None, &[]).unwrap();
            }
            let bytes = builder.finish().unwrap();
            late.feed(&Batch::parse(&bytes).unwrap(), 0, 100);
            log.extend(bytes);
        }
        let mut cut = Cut { end: 2, ..Cut::default() };
        let kept = late.extend(&mut cut, 100).unwrap().apply(&log).unwrap();
        let mut offsets = Vec::new();
        for batch in Batches::new(&kept).verifying().map(Result::unwrap) {
            let mut records = batch.records(DecompressLimit::STORED).unwrap();
            while let Some(record) = records.next_record().unwrap() {
                offsets.push(batch.header().offset_of_delta(record.offset_delta).0);
            }
        }
        assert_eq!((cut.end, offsets), (8, vec![0, 1, 2, 7]));
    }
}
