//! Reading committed records: a slice, and the aborted transactions that have records in it.
//!
//! Both are taken under the owner's lock at once, since compaction removes aborted records and then their entries. What the lookup
//! lacks is read without the lock, and it is tried again.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::abort_indexes::{IndexSource, Indexing};
use super::segments::Segments;
use super::{Log, LogError, LogSlice, read_error};
use crate::aborts::AbortedTransaction;
use crate::descriptors::Borrower;
use crate::files::{File, ReadMode};
use crate::names::segment_path;
use crate::segment::{BatchLocation, HeaderReader};

/// Aborted transactions that begin in one slice, which ends before any further one. Those that were open at its beginning are added.
pub const READ_ABORTS_MAX: usize = 1000;

/// One read of committed records. Call [`CommittedRead::attempt`] under the owner's lock and, while that returns nothing,
/// [`CommittedRead::prepare`] without it.
#[derive(Debug)]
pub struct CommittedRead {
    from: Offset,
    max_bytes: usize,
    at_least_one_batch: bool,
    indexing: Option<Indexing>,
    probe: Option<Probe>,
}

/// Finds out by the headers how many of the batches to be read need no index. So a log without transactions never has one rebuilt,
/// although its segments have no seal if an earlier release wrote them.
#[derive(Debug)]
struct Probe {
    file: Arc<dyn File>,
    path: PathBuf,
    /// Where the batches begin.
    positions: Range<u64>,
    size_bytes: u64,
    truncations: u64,
    /// No batch below is transactional; `None` before it has run.
    plain_to: Option<Offset>,
}

impl Probe {
    fn run(&mut self, from: Offset) -> Result<(), LogError> {
        let mut headers = HeaderReader::new(&*self.file, self.positions.start, self.size_bytes);
        let mut plain_to = from;
        while headers.position < self.positions.end {
            match headers.next_header() {
                Ok(Some(header)) if !header.attributes.is_transactional() => plain_to = header.next_offset(),
                Err(error) if plain_to == from => return Err(read_error(&self.path, from, error)),
                // The reader gets what lies before the damage.
                Ok(_) | Err(_) => break,
            }
        }
        self.plain_to = Some(plain_to);
        Ok(())
    }
}

impl CommittedRead {
    /// The arguments are those of [`Log::read`].
    #[must_use]
    pub fn new(from: Offset, max_bytes: usize, at_least_one_batch: bool) -> Self {
        Self { from, max_bytes, at_least_one_batch, indexing: None, probe: None }
    }

    /// The batches below `upper`, which is at most the last stable offset, and the aborted transactions among them by first offset.
    /// `None` if something has to be prepared first.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn attempt(
        &mut self,
        log: &mut Log,
        upper: Offset,
    ) -> Result<Option<(LogSlice, Vec<AbortedTransaction>)>, LogError> {
        self.attempt_in(ReadMode::Blocking, log, upper)
    }

    /// Like [`CommittedRead::attempt`], but looks up offsets in this mode.
    ///
    /// # Errors
    /// As [`Log::read`]; see also [`LogError::cache_miss`].
    pub fn attempt_in(
        &mut self,
        mode: ReadMode,
        log: &mut Log,
        upper: Offset,
    ) -> Result<Option<(LogSlice, Vec<AbortedTransaction>)>, LogError> {
        if let Some(indexing) = self.indexing.take() {
            log.store.indexing_end(indexing)?;
        }
        let upper = upper.min(log.end_offset());
        let reader = log.reader().in_mode(mode);
        let Some((index, first)) = reader.locate(self.from, upper)? else {
            return Ok(Some(Default::default()));
        };
        let slice_to = |end: Offset| {
            let (segment, at_least_one) = (&log.store.segments[index], self.at_least_one_batch);
            let slice =
                reader.slice(Borrower::Consumer, segment, &first, end, self.max_bytes, at_least_one)?;
            Ok::<_, LogError>(if end < upper { slice.with_more() } else { slice })
        };
        if first.next_offset() > upper
            || !(self.at_least_one_batch || first.size_bytes <= self.max_bytes as u64)
        {
            return Ok(Some((slice_to(upper)?, Vec::new())));
        }
        let probe = self.probe.as_ref().filter(|probe| probe.truncations == log.store.truncations);
        let plain_to = probe.and_then(|probe| probe.plain_to);
        if let Some(plain_to) = plain_to.filter(|plain_to| *plain_to >= first.next_offset()) {
            return Ok(Some((slice_to(plain_to.min(upper))?, Vec::new())));
        }
        let last_position = first.position.saturating_add(self.max_bytes.max(1) as u64);
        match log.store.segments.aborted(index, &first, last_position, upper) {
            Ok((end, aborted)) => return Ok(Some((slice_to(end)?, aborted))),
            Err((_, IndexSource::Batches)) if plain_to.is_none() => {
                let segment = &log.store.segments[index];
                self.probe = Some(Probe {
                    file: segment
                        .log
                        .get()
                        .map_err(|error| LogError::read("cannot read a segment", error))?,
                    path: segment_path(&log.store.dir, segment.base_offset, "log"),
                    positions: first.position..last_position,
                    size_bytes: segment.size_bytes,
                    truncations: log.store.truncations,
                    plain_to: None,
                });
            }
            Err((lacking, source)) => self.indexing = Some(log.reader().indexing_begin(lacking, source)),
        }
        Ok(None)
    }

    /// Whether [`CommittedRead::prepare`] has to rebuild an index, from the headers of a whole segment. Otherwise it reads little.
    #[must_use]
    pub fn needs_rebuild(&self) -> bool {
        self.indexing.as_ref().is_some_and(|indexing| indexing.source == IndexSource::Batches)
    }

    /// Reads what the last attempt lacked.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn prepare(&mut self) -> Result<(), LogError> {
        match (&mut self.indexing, &mut self.probe) {
            (Some(indexing), _) => indexing.run(),
            (None, Some(probe)) => probe.run(self.from)?,
            (None, None) => {}
        }
        Ok(())
    }
}

impl Segments {
    /// Where a slice has to end that begins with `first`, in the segment at `index`, and its aborted transactions. The slice reaches
    /// neither `last_position` nor `upper`. The error is the segment whose index is lacking, and where to look for it.
    fn aborted(
        &self,
        index: usize,
        first: &BatchLocation,
        last_position: u64,
        upper: Offset,
    ) -> Result<(Offset, Vec<AbortedTransaction>), (usize, IndexSource)> {
        let known_from = |index: usize, from: Offset| match &self[index].aborts {
            None => Err((index, IndexSource::Files)),
            Some(aborts) if aborts.complete_from > from => Err((index, IndexSource::Batches)),
            Some(aborts) => Ok(aborts),
        };
        let own = known_from(index, first.base_offset)?;
        if !own.has_transactions {
            return Ok((upper, Vec::new()));
        }
        if own.is_shrunk {
            return Err((index, IndexSource::Files));
        }
        let near = if own.entries.is_empty() { None } else { self[index].offset_behind(last_position) };
        let mut end = near.unwrap_or(upper).min(self.extent(index).end).clamp(first.next_offset(), upper);
        let mut aborted = Vec::new();
        let mut aborts = own;
        let mut entries =
            &own.entries[own.entries.partition_point(|entry| entry.last_offset < first.base_offset)..];
        for next in index + 1.. {
            // Nothing that began below the end was open behind this entry.
            let last = entries.iter().position(|entry| entry.last_stable_offset >= end);
            let candidates = last.map_or(entries, |last| &entries[..=last]);
            aborted.extend(candidates.iter().filter(|entry| entry.first_offset < end));
            if last.is_some() || next == self.len() || aborts.open_from >= end {
                break;
            }
            aborts = known_from(next, self[next].base_offset)?;
            entries = &aborts.entries;
        }
        aborted.sort_unstable_by_key(|entry: &AbortedTransaction| entry.first_offset);
        let count_max =
            aborted.partition_point(|entry| entry.first_offset <= first.last_offset) + READ_ABORTS_MAX;
        if let Some(further) = aborted.get(count_max) {
            end = further.first_offset;
            aborted.truncate(count_max);
        }
        Ok((end, aborted))
    }
}
