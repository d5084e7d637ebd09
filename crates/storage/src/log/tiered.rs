//! A log whose older records are in a bucket: what may leave the disk, what an upload has to know, and beginning anew behind one.
//! The owner knows what is uploaded. [`Log::start_offset`] is the local start, [`Log::log_start_offset`] that of both tiers.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};

use super::copy_mark::CopyMark;
use super::epoch_file::EpochFile;
use super::retention::file_ms;
use super::store::SegmentStore;
use super::{Log, LogConfig, LogError, ScanRange, SegmentReader, Unstable};
use crate::checkpoint::write_atomically;
use crate::files::{is_passing, remove_if_there};
use crate::names::segment_path;
use crate::producers::{EndMarker, ProducerStates, snapshot_file_name};
use crate::segment::Segment;

/// A segment with records, or its last part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalSegment {
    /// Its first offset, which may lie inside of a batch.
    pub start: Offset,
    /// Where the next segment begins, or the log ends.
    pub end: Offset,
    /// Size of its batches.
    pub bytes: u64,
    /// The time from which its age counts.
    pub newest_ms: i64,
    /// Whether it has stopped growing.
    pub is_closed: bool,
}

/// The marker with which a producer's transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The epoch in the marker, which may be above that of the transaction's batches.
    pub producer_epoch: i16,
    /// What it says.
    pub marker: EndMarker,
}

/// The first marker of each of these producers within `offsets`. `next_range` returns where to search from an offset on; see
/// [`SegmentReader::scan_range`].
///
/// # Errors
/// Those of `next_range`; `Damaged`, `Io`.
pub fn first_markers<E: From<LogError>>(
    producers: impl Iterator<Item = ProducerId>,
    offsets: Range<Offset>,
    next_range: impl Fn(Offset) -> Result<Option<ScanRange>, E>,
) -> Result<BTreeMap<ProducerId, Option<Outcome>>, E> {
    let mut found: BTreeMap<_, _> = producers.map(|id| (id, None)).collect();
    let (mut missing, mut from) = (found.len(), Some(offsets.start));
    while let Some(at) = from.filter(|at| missing > 0 && *at < offsets.end) {
        let Some(range) = next_range(at)? else { break };
        from = range.walk(|header, marker| {
            if header.base_offset >= offsets.end {
                return false;
            }
            if let (Some(marker), Some(outcome @ None)) = (marker, found.get_mut(&header.producer_id)) {
                *outcome = Some(Outcome { producer_epoch: header.producer_epoch, marker });
                missing -= 1;
            }
            missing > 0
        })?;
    }
    Ok(found)
}

/// The part of a tiered log that is on this disk: what is left to upload, and what is due for removal. Changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct LocalTier<'a> {
    pub(super) store: &'a SegmentStore,
    pub(super) config: &'a LogConfig,
    pub(super) epochs: &'a EpochFile,
}

impl Log {
    /// First offset that clients can read, here or in the bucket.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.config.tiered_start.unwrap_or(self.start_offset())
    }

    /// Empties the log and begins it at `start`, with these producers and then these markers, which get their offsets and `epoch` here.
    /// All of that is durable afterwards. After a crash or an error the log is that, or a first part of what it was before.
    ///
    /// The owner has to lower the checkpointed recovery point to 0 first.
    ///
    /// # Errors
    /// `NoSpace`, `Io`, `Failed`.
    pub fn restart_with(
        &mut self,
        start: Offset,
        producers: ProducerStates,
        outcomes: &[(ProducerId, Outcome)],
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), LogError> {
        let mark = self.config.copy.mark();
        // A running copy brings the markers at their own offsets. Behind the mark, its producers must not be known.
        let room = match start <= mark && mark > Offset(0) {
            true if self.copy_mark().is_being_filled() => 0,
            true => usize::try_from(mark.0 - start.0).unwrap_or(usize::MAX),
            false => usize::MAX,
        };
        let markers = outcomes.iter().take(room).zip(start.0..).map(|((id, outcome), offset)| {
            let mut batch = outcome.marker.to_batch(*id, outcome.producer_epoch, now_ms);
            let header = BatchHeader::parse(&batch).expect("it was just built");
            let header = BatchHeader { base_offset: Offset(offset), partition_leader_epoch: epoch, ..header };
            batch[..HEADER_BYTES].copy_from_slice(&header.encode());
            (header, batch)
        });
        let markers: Vec<_> = markers.collect();
        let producers = if start == mark { ProducerStates::default() } else { producers };
        let before = self.start_offset();
        self.truncate_all_and_start_at(before, now_ms)?;
        let batches: Vec<u8> = markers.iter().flat_map(|(_, batch)| batch).copied().collect();
        self.store.write_beginning(start, &producers, &batches)?;
        self.store.segments.restart_at(start);
        (self.cleaned_to, self.unstable, self.producers) = (start, Unstable::above(start), producers);
        self.snapshots.set_last(Some(start));
        if let Err(error) = self.store.add_segment(start) {
            self.snapshots.set_last(None);
            self.truncate_all_and_start_at(before, now_ms)?;
            self.store.remove_beginning(start)?;
            return Err(error);
        }
        markers.iter().for_each(|(header, batch)| self.note(header, &batch[HEADER_BYTES..], now_ms));
        self.begin_epoch(epoch);
        self.store.durability.reset(start, self.end_offset());
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        Ok(())
    }

    /// What uploads and local retention have to know.
    #[must_use]
    pub fn tier(&self) -> LocalTier<'_> {
        LocalTier { store: &self.store, config: &self.config, epochs: &self.epochs }
    }
}

impl SegmentStore {
    /// Writes the files of a log that has none. The segment's name comes last: without it, recovery removes the snapshot.
    pub(super) fn write_beginning(
        &mut self,
        start: Offset,
        producers: &ProducerStates,
        batches: &[u8],
    ) -> Result<(), LogError> {
        self.make_dir()?;
        self.durability.note_directory();
        let written = self.durability.sync_all_names(&self.descriptors, &self.dir).and_then(|()| {
            self.descriptors.with_reclaim(|| {
                producers.write_snapshot(self.files(), &self.dir, start)?;
                write_atomically(self.files(), &segment_path(&self.dir, start, "log"), batches)
            })
        });
        match written {
            Ok(()) => Ok(()),
            Err(error) if is_passing(&error) => {
                self.remove_beginning(start)?;
                Err(self.creation_error("cannot begin the log anew in", error))
            }
            Err(error) => Err(self.fence("cannot begin the log anew", &error)),
        }
    }

    pub(super) fn remove_beginning(&mut self, start: Offset) -> Result<(), LogError> {
        self.durability.note_names();
        for path in [segment_path(&self.dir, start, "log"), self.dir.join(snapshot_file_name(start))] {
            if let Err(error) = remove_if_there(self.files(), &path) {
                return Err(self.fence("cannot remove the beginning of a log", &error));
            }
        }
        Ok(())
    }
}

impl LocalTier<'_> {
    /// What the segments have from `offset` on, the oldest first.
    ///
    /// # Errors
    /// `Io`.
    pub fn segments_behind(&self, offset: Offset) -> Result<Vec<LocalSegment>, LogError> {
        let offset = offset.max(self.store.start_offset());
        let mut found = Vec::new();
        for (index, segment) in
            self.store.segments.iter().enumerate().skip(self.store.segments.index_of(offset))
        {
            let end = self.store.segments.extent(index).end;
            if segment.size_bytes > 0 && end > offset {
                // Damage must not keep the segment from expiring. An upload reports it.
                let first = (offset > segment.base_offset).then(|| segment.locate(offset).ok().flatten());
                found.push(LocalSegment {
                    start: segment.base_offset.max(offset),
                    end,
                    bytes: segment.size_bytes - first.flatten().map_or(0, |first| first.position),
                    newest_ms: self.reader().aged_from_ms(segment)?,
                    is_closed: index + 1 < self.store.segments.len(),
                });
            }
        }
        Ok(found)
    }

    /// How many segments should leave the disk. What total retention would remove counts, too: the active segment can expire only once
    /// it is closed.
    pub(super) fn due_count(&self, now_ms: i64, high_watermark: Offset) -> Result<usize, LogError> {
        let config = self.config;
        let expires = config.delete_enabled && !self.copy_mark().is_being_filled();
        let limit = |local: i64, total: i64| {
            let limits = [local, if expires { total } else { -1 }];
            limits.into_iter().filter(|limit| *limit >= 0).min().unwrap_or(-1)
        };
        let bytes = limit(config.local_retention_bytes, config.retention_bytes);
        let ms = limit(config.local_retention_ms, config.retention_ms);
        let expired = self
            .reader()
            .expired_count(ms, now_ms, high_watermark, |it| self.locally_aged_from_ms(it, now_ms))?;
        let evicted = self.store.segments.removable(self.store.evicted_below.min(high_watermark)).count();
        Ok(self.store.segments.excess_count(bytes, high_watermark).max(expired).max(evicted))
    }

    /// A segment with a timestamp in the future is as old as its last write: it would keep itself and all later ones on the disk.
    fn locally_aged_from_ms(&self, segment: &Segment, now_ms: i64) -> Result<i64, LogError> {
        match self.reader().aged_from_ms(segment)? {
            newest_ms if newest_ms <= now_ms => Ok(newest_ms),
            _ => file_ms(segment)
                .map_err(|error| self.store.segment_error(segment, segment.base_offset, error)),
        }
    }

    /// Whether the active segment has been written to for `segment.ms`, but begins in the future. Appends count its age from there.
    pub(super) fn is_roll_overdue(&self, now_ms: i64) -> bool {
        let is_old = |begun_ms| now_ms.saturating_sub(begun_ms) > self.config.segment_ms;
        // Damage must not stop retention. An upload reports it.
        let first_ms = || self.store.segments.back()?.read_first_timestamp().ok()?;
        self.store.segments.begun_ms().is_some_and(is_old)
            && first_ms().is_some_and(|first_ms| first_ms > now_ms)
    }

    /// Where the last segment ends that [`LogRetention::apply_local_retention`] would remove, apart from those below the start.
    ///
    /// # Errors
    /// `Io`.
    pub fn local_excess_end(
        &self,
        now_ms: i64,
        high_watermark: Offset,
        uploaded: Offset,
    ) -> Result<Option<Offset>, LogError> {
        let count =
            self.due_count(now_ms, high_watermark)?.min(self.store.segments.removable(uploaded).count());
        Ok(count.checked_sub(1).map(|last| self.store.segments.extent(last).end))
    }

    /// Whether the log reaches `end`, which lies above its start, and its last batch before that has this epoch. Then it agrees up to
    /// there with any other log that does.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn has_epoch_before(&self, epoch: LeaderEpoch, end: Offset) -> Result<bool, LogError> {
        let found = self.epochs.current().end_offset_for(epoch, self.store.end_offset());
        let Some(found) = found.filter(|_| end <= self.store.end_offset()) else { return Ok(false) };
        if self.epochs.current().epoch_at(found.end_offset.min(end).plus(-1)) != Some(epoch) {
            return Ok(false);
        }
        // The next epoch may have begun in a gap of offsets before `end`.
        let next = self.reader().locate(found.end_offset.max(self.store.start_offset()), end)?;
        Ok(next.is_none_or(|(_, batch)| batch.base_offset >= end))
    }

    fn reader(&self) -> SegmentReader<'_> {
        SegmentReader::new(self.store, self.config)
    }

    fn copy_mark(&self) -> CopyMark<'_> {
        CopyMark { store: self.store, config: self.config }
    }
}
