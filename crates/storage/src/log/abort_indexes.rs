//! Keeps the segments' indexes of aborted transactions. That of the active segment is in memory, and is written when the segment or
//! the log is closed. The others are read when a reader needs them, and rebuilt from the batches if they cannot be believed; both
//! happen without the owner's lock.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::producer_history::{each_header, newest_snapshot, snapshot_offsets};
use super::segments::Segments;
use super::store::SegmentStore;
use super::{Log, LogError, SegmentReader, read_error};
use crate::aborts::{
    AbortIndex, Extent, INDEX_EXTENSION, SEAL_EXTENSION, SEGMENT_ABORTS_MAX, SealedIndex, remove_index,
};
use crate::descriptors::Descriptors;
use crate::files::Entry;
use crate::names::{base_offset_of, segment_path};
use crate::planted::{Bug, planted};
use crate::producers::{ProducerStates, Replay};
use crate::resume_point::ResumePoint;
use crate::segment::{HeaderReader, SegmentError, SegmentFile};

/// Entries of closed segments that a log keeps in memory, 2 MiB, besides those of transactions that span segments.
const LOADED_MAX: usize = 4 * SEGMENT_ABORTS_MAX;

/// Where an index comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexSource {
    Files,
    Batches,
}

/// The reading of one segment's index. Made under the owner's lock, run without it, and handed to [`SegmentStore::indexing_end`].
#[derive(Debug)]
pub(crate) struct Indexing {
    descriptors: Arc<Descriptors>,
    dir: PathBuf,
    pub(super) source: IndexSource,
    /// The segments that may have to be read. The index is that of the last one.
    segments: Vec<(Extent, Arc<SegmentFile>)>,
    /// See [`CopyMark::copied`].
    copied: Range<Offset>,
    truncations: u64,
    done: Option<Result<AbortIndex, LogError>>,
}

impl Indexing {
    /// Blocks, for as long as it takes to read the headers of a segment.
    pub(crate) fn run(&mut self) {
        let Some(&(extent, _)) = self.segments.last() else { return };
        self.done = Some(match self.source {
            IndexSource::Files => {
                let read = || AbortIndex::read(&**self.descriptors.files(), &self.dir, extent);
                let read = self.descriptors.with_reclaim(read);
                read.map_err(|error| LogError::read("cannot read an index of aborted transactions", error))
            }
            IndexSource::Batches => self.rebuild(extent),
        });
    }

    /// Replays the batches from the last producer snapshot before the segment, which says where open transactions began.
    fn rebuild(&mut self, extent: Extent) -> Result<AbortIndex, LogError> {
        let files = &**self.descriptors.files();
        let has_directory = self.segments[0].1.is_made();
        let listed = if has_directory {
            self.descriptors.with_reclaim(|| files.list(&self.dir))
        } else {
            Ok(Vec::new())
        };
        let listed =
            listed.map_err(|error| LogError::io(format!("cannot list {}", self.dir.display()), error))?;
        let first = self.segments[0].0.base_offset;
        let (producers, found) =
            newest_snapshot(files, &self.dir, &mut snapshot_offsets(&listed), first..=extent.base_offset, 0)?;
        let from = found.unwrap_or(first);
        let mut replay = Replay::new(producers, from, &self.copied);
        self.segments.drain(..self.segments.partition_point(|(other, _)| other.base_offset <= from) - 1);
        let mut index = AbortIndex::empty_from(extent.base_offset);
        for (Extent { base_offset, size_bytes, .. }, slot) in &self.segments {
            let mut walk = || -> Result<(), SegmentError> {
                let file = slot.get()?;
                let mut headers = HeaderReader::new(&*file, 0, *size_bytes);
                while let Some((header, marker)) = headers.next_with_marker()? {
                    if header.base_offset >= from && header.attributes.is_transactional() {
                        let ended = replay.take(&header, marker, 0);
                        if *base_offset == extent.base_offset {
                            index.note(ended);
                        }
                    }
                }
                Ok(())
            };
            let path = segment_path(&self.dir, *base_offset, "log");
            walk().map_err(|error| read_error(&path, *base_offset, error))?;
        }
        index.open_from = replay.finish(extent.end).first_open_offset().unwrap_or(extent.end);
        Ok(index)
    }
}

impl Segments {
    /// Limits the memory of closed segments' indexes. That of the segment at `kept` stays whole.
    fn shrink_abort_indexes(&mut self, kept: usize) {
        let closed = self.len() - 1;
        let loaded = self.iter().take(closed).filter_map(|segment| segment.aborts.as_ref());
        if loaded.map(|aborts| aborts.entries.len()).sum::<usize>() <= LOADED_MAX {
            return;
        }
        for (_, segment) in self.iter_mut().enumerate().take(closed).filter(|(i, _)| *i != kept) {
            if let Some(aborts) = &mut segment.aborts {
                aborts.shrink(segment.base_offset);
            }
        }
    }

    /// Cuts the index of the last segment, which is the active one now, to the log's end.
    pub(super) fn cut_abort_index(&mut self) {
        let end = self.end();
        let Some(active) = self.active_mut() else { return };
        let whole = active.aborts.take().filter(|aborts| !aborts.is_shrunk);
        let mut aborts = whole.unwrap_or_else(|| AbortIndex::empty_from(end));
        aborts.entries.retain(|entry| entry.last_offset < end && !planted(Bug::AbortForgotten));
        aborts.complete_from = aborts.complete_from.min(end);
        active.aborts = Some(aborts);
    }
}

impl Log {
    /// Sets the indexes of the active segment and of those that recovery has scanned. `entries` is what the directory held, and
    /// `resumed` where the scan began.
    pub(crate) fn recover_abort_indexes(
        &mut self,
        entries: &[Entry],
        resumed: Option<&ResumePoint>,
    ) -> Result<(), LogError> {
        let of = |extension| entries.iter().filter_map(move |entry| base_offset_of(&entry.name, extension));
        let mut is_removed = false;
        let failed = |error| LogError::io("cannot remove an index of aborted transactions", error);
        // The seal of a clean stop at the resume point is still true, and removing it would take a sync for each log.
        let kept = resumed.map(|point| point.scan.extent).filter(|&extent| {
            of(SEAL_EXTENSION).any(|sealed| sealed == extent.base_offset)
                && AbortIndex::read(self.store.files(), &self.store.dir, extent)
                    .is_ok_and(|read| read.complete_from < extent.end)
        });
        let may_be_stale = |base_offset: &Offset| kept.is_none_or(|kept| kept.base_offset != *base_offset);
        for base_offset in of(SEAL_EXTENSION).chain(of(INDEX_EXTENSION)).filter(may_be_stale) {
            let segment = self.store.segments.holding(base_offset);
            if segment.is_some_and(|segment| segment.base_offset == base_offset && segment.was_scanned()) {
                is_removed |=
                    remove_index(self.store.files(), &self.store.dir, base_offset).map_err(failed)?;
            }
        }
        if is_removed {
            self.store.files().sync_dir(&self.store.dir).map_err(failed)?;
        }
        for index in 0..self.store.segments.len() {
            let Extent { base_offset, end, .. } = self.store.segments.extent(index);
            let is_active = index + 1 == self.store.segments.len();
            let segment = self.store.segments.at_mut(index);
            if segment.was_scanned() && (!segment.has_transactions || planted(Bug::AbortForgotten)) {
                segment.aborts = Some(AbortIndex::empty_from(base_offset));
                self.store.keep_abort_index(index);
            } else if let Some(point) = resumed.filter(|point| point.scan.extent.base_offset == base_offset) {
                self.resume_abort_index(index, point)?;
            } else if segment.was_scanned() {
                segment.aborts = Some(AbortIndex::empty_from(end));
                self.index_now(index, IndexSource::Batches)?;
            } else if is_active && of(SEAL_EXTENSION).any(|sealed| sealed == base_offset) {
                self.index_now(index, IndexSource::Files)?;
            } else if is_active {
                segment.aborts = Some(AbortIndex::empty_from(end));
            }
        }
        Ok(())
    }

    /// Sets the index of the segment at `index` from its resume point and the batches after that.
    fn resume_abort_index(&mut self, index: usize, point: &ResumePoint) -> Result<(), LogError> {
        let (mut aborts, end) = (point.aborts.clone(), self.store.segments.extent(index).end);
        let mut replay = Replay::new(point.producers.clone(), point.end(), &self.copy_mark().copied());
        each_header(self.reader(), point.end(), end, |header, marker| {
            if header.attributes.is_transactional() {
                aborts.note(replay.take(header, marker, 0));
            }
        })?;
        aborts.open_from = replay.finish(end).first_open_offset().unwrap_or(end);
        self.store.segments.at_mut(index).aborts = Some(aborts);
        self.store.keep_abort_index(index);
        Ok(())
    }

    fn index_now(&mut self, index: usize, source: IndexSource) -> Result<(), LogError> {
        let mut indexing = self.reader().indexing_begin(index, source);
        indexing.run();
        match self.store.indexing_end(indexing) {
            // It lies in an earlier segment, and matters only to readers that need this index.
            Err(LogError::Damaged(_)) => Ok(()),
            ended => ended,
        }
    }
}

impl SegmentStore {
    /// The contents of the index files of the segment at `index`; `None` if it needs none.
    pub(super) fn sealed_index(&self, index: usize) -> Option<SealedIndex> {
        self.segments[index].aborts.as_ref()?.sealed(&self.dir, self.segments.extent(index))
    }

    /// Completes the index of the segment at `index`, which ends where the log does, and returns what is to be written.
    pub(super) fn close_abort_index(
        &mut self,
        producers: &ProducerStates,
        index: usize,
    ) -> Option<SealedIndex> {
        let open_from = producers.first_open_offset().unwrap_or(self.end_offset());
        let aborts = self.segments.at_mut(index).aborts.as_mut()?;
        aborts.open_from = open_from;
        if !aborts.entries.is_empty() {
            self.segments.shrink_abort_indexes(index);
        }
        self.sealed_index(index)
    }

    /// Writes an index that was rebuilt, or has that done when the log is closed. Without a sync, since others wait for the lock.
    pub(super) fn keep_abort_index(&mut self, index: usize) {
        if index + 1 == self.segments.len() {
            self.is_changed = true;
        } else if let Some(sealed) = self.sealed_index(index).filter(|_| self.fenced.is_none()) {
            // If it cannot be written, it is rebuilt once more.
            drop(sealed.write(self.files(), false));
        }
    }

    /// Takes the index that was read, unless truncation, retention or compaction has changed its segments meanwhile.
    ///
    /// # Errors
    /// `Io`, `Damaged`: it could not be read.
    pub(super) fn indexing_end(&mut self, indexing: Indexing) -> Result<(), LogError> {
        let Indexing { source, segments, truncations, done, .. } = indexing;
        let is_there = |(extent, slot): &(Extent, Arc<SegmentFile>)| {
            let segment = self.segments.holding(extent.base_offset);
            segment.is_some_and(|segment| Arc::ptr_eq(&segment.log, slot))
        };
        let is_valid = truncations == self.truncations && segments.iter().all(is_there);
        let (Some(done), Some((extent, _)), true) = (done, segments.last(), is_valid) else { return Ok(()) };
        let mut read = done?;
        let index = self.segments.index_of(extent.base_offset);
        let segment = self.segments.at_mut(index);
        match &segment.aborts {
            // Another reader was quicker, and may have rebuilt it.
            Some(known) if source == IndexSource::Files && !known.is_shrunk => return Ok(()),
            _ if segment.size_bytes == extent.size_bytes => {}
            Some(known) if !known.is_shrunk && known.complete_from <= extent.end => {
                read.entries.extend(known.entries.iter().filter(|entry| entry.last_offset >= extent.end));
                read.has_transactions |= known.has_transactions;
                read.open_from = known.open_from;
            }
            Some(_) | None => return Ok(()),
        }
        segment.aborts = Some(read);
        self.segments.shrink_abort_indexes(index);
        if source == IndexSource::Batches {
            self.keep_abort_index(index);
        }
        Ok(())
    }
}

impl SegmentReader<'_> {
    pub(super) fn indexing_begin(&self, index: usize, source: IndexSource) -> Indexing {
        let first = if source == IndexSource::Files { index } else { 0 };
        Indexing {
            descriptors: Arc::clone(&self.store.descriptors),
            dir: self.store.dir.clone(),
            source,
            segments: (first..=index)
                .map(|i| (self.store.segments.extent(i), Arc::clone(&self.store.segments[i].log)))
                .collect(),
            copied: self.copy_mark().copied(),
            truncations: self.store.truncations,
            done: None,
        }
    }
}
