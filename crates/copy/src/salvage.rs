//! Makes a valid log of one that has lost ranges of offsets to damage.
//!
//! A lost range may have had the marker of any transaction that is open where it begins. Left alone, such a transaction would stay open, or
//! take the outcome of its producer's next one. So it gets a marker within the range, which aborts it unless it is known to have committed.
//! If the range has no offset left for that, its batches are left out.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression};
use ottla_tier::{Aborted, Crossing};

use crate::error::Error;
use crate::late_records::Sieve;
use crate::model::{Cut, Run};

const NO_SEQUENCE: i32 = -1;

/// Of one partition. It is told of batches and lost ranges in their order.
#[derive(Debug, Default)]
pub(crate) struct Salvage {
    open: BTreeMap<ProducerId, Open>,
    /// Each with the reason.
    pub lost: Vec<(Range<i64>, String)>,
    /// Transactions that readers of committed records do not get, although they may have committed.
    pub hidden: Vec<(ProducerId, Range<i64>)>,
    pub markers: BTreeMap<i64, Bytes>,
    pub dropped: Vec<(ProducerId, Range<i64>)>,
    /// For a restore up to a time that has to drop single records.
    pub sieve: Option<Sieve>,
}

#[derive(Debug)]
struct Open {
    first: Offset,
    last: BatchHeader,
    is_aborted: Option<bool>,
}

impl Salvage {
    /// `aborted` has all aborted transactions that overlap the batch, if they are known.
    pub(crate) fn feed(&mut self, header: BatchHeader, aborted: Option<&[Aborted]>) {
        let (id, offset) = (header.producer_id, header.base_offset);
        if header.attributes.is_control() {
            // A marker that compaction has emptied ends nothing.
            if header.records_count > 0 {
                self.open.remove(&id);
            }
        } else if header.attributes.is_transactional() {
            let has_it =
                |it: &Aborted| it.producer_id == id && (it.first_offset..=it.last_offset).contains(&offset);
            let (first, is_aborted) = match self.open.get(&id) {
                Some(open) => (open.first, open.is_aborted),
                None => (offset, aborted.map(|all| all.iter().any(has_it))),
            };
            self.open.insert(id, Open { first, last: header, is_aborted });
        }
    }

    /// Ends all open transactions, also if the range is empty.
    pub(crate) fn lose(&mut self, range: Range<i64>, reason: &str, cut: &Cut) {
        let mut open = Vec::from_iter(std::mem::take(&mut self.open));
        // Committed transactions have the most to lose.
        open.sort_by_key(|(_, open)| open.is_aborted != Some(false));
        let mut at = range.start;
        for (id, Open { first, last, is_aborted }) in open {
            let offsets = first.0..last.next_offset().0;
            let fits = at < range.end && cut.has(&BatchHeader { base_offset: Offset(at), ..last.clone() });
            if fits {
                let crossing = Crossing {
                    producer_id: id,
                    producer_epoch: last.producer_epoch,
                    coordinator_epoch: 0,
                    first_offset: first,
                    is_aborted: is_aborted.unwrap_or(true),
                };
                self.markers.insert(at, marker(&crossing, at, last.max_timestamp));
                at += 1;
            } else {
                self.dropped.push((id, offsets.clone()));
            }
            if is_aborted.is_none_or(|is_aborted| !is_aborted && !fits) {
                self.hidden.push((id, offsets));
            }
        }
        self.lost.extend((!range.is_empty()).then(|| (range, reason.to_owned())));
    }

    /// As `Source::read`. `intact` reads from `from` up to an offset before which nothing is lost.
    pub(crate) async fn read(
        &self,
        Range { start: from, end: until }: Range<i64>,
        log_start: i64,
        intact: impl AsyncFnOnce(i64) -> Result<Run, Error>,
    ) -> Result<Run, Error> {
        let lost = self.lost.get(self.lost.partition_point(|(lost, _)| lost.end <= from));
        if let Some((lost, _)) = lost.filter(|(lost, _)| lost.start <= from) {
            let next = lost.end.min(until);
            let batches = self.markers.range(from..next).flat_map(|(_, marker)| marker.iter().copied());
            return self.sift(Run { batches: batches.collect(), next, log_start });
        }
        let mut run = intact(lost.map_or(until, |(lost, _)| lost.start.min(until))).await?;
        if !self.dropped.is_empty() {
            run.batches = retain(&run.batches, |header| {
                let has_it = |(id, offsets): &(ProducerId, Range<i64>)| {
                    *id == header.producer_id && offsets.contains(&header.base_offset.0)
                };
                !self.dropped.iter().any(has_it)
            });
        }
        self.sift(run)
    }

    fn sift(&self, run: Run) -> Result<Run, Error> {
        let Some(sieve) = &self.sieve else { return Ok(run) };
        Ok(Run { batches: sieve.apply(&run.batches)?, ..run })
    }
}

/// The batches that are wanted.
pub(crate) fn retain(batches: &[u8], is_wanted: impl Fn(&BatchHeader) -> bool) -> Bytes {
    let (mut kept, mut position) = (Vec::new(), 0);
    for batch in Batches::new(batches).flatten() {
        let size = batch.header().size_bytes();
        if is_wanted(batch.header()) {
            kept.extend_from_slice(&batches[position..position + size]);
        }
        position += size;
    }
    kept.into()
}

pub(crate) fn marker(crossing: &Crossing, offset: i64, time_ms: i64) -> Bytes {
    let mut builder = Builder::new(Compression::None)
        .base_offset(Offset(offset))
        .producer(crossing.producer_id, crossing.producer_epoch, NO_SEQUENCE)
        .transactional()
        .control();
    // Both begin with their version.
    let key = u32::from(!crossing.is_aborted).to_be_bytes();
    let value = [&[0; 2][..], &crossing.coordinator_epoch.to_be_bytes()].concat();
    builder.append(time_ms, Some(&key), Some(&value), &[]).expect("one marker fits");
    builder.finish().expect("the batch has a record").into()
}
