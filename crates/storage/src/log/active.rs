//! The file of the active segment: creating it, writing at its end, and the filler and reserved space behind the last batch.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;
use rustix::io::Errno;

use super::LogError;
use super::journaled::{Acknowledged, watched};
use super::store::SegmentStore;
use crate::aborts::AbortIndex;
use crate::files::{File, is_no_space};
use crate::segment::{FILLER, RELATIVE_MAX, Segment};

/// Disk space reserved ahead of a segment's end, since allocating it for each write takes a fifth of what writing costs. What is
/// unused when the segment is closed stays allocated, unless filler is cut off there.
const RESERVED_BYTES: u64 = 1 << 20;

/// Smaller segments reserve nothing, so that many small partitions take no more disk space than their records.
const RESERVED_FROM_BYTES: u64 = 8 * RESERVED_BYTES;

/// A write is padded with filler to the next multiple of this. Batches begin anywhere, and without filler the page cache uses small pages
/// for each. With it the pages are large, and batches of 16 KiB cost the broker a quarter less. Readers know where the log ends, recovery
/// takes filler for the end, and a closed segment has none. Small pages make writes and syncs up to twice as expensive.
pub(super) const FILLER_BLOCK_BYTES: usize = 64 << 10;

static FILLER_BLOCK: [u8; FILLER_BLOCK_BYTES] = [FILLER; FILLER_BLOCK_BYTES];

/// The first and the last 1/128 of a segment get no filler. Many small partitions should take no more space than their records, and
/// a full segment should be closed with nothing to cut: some file systems write all delayed data before they shorten a file.
const PART_WITHOUT_FILLER: u64 = 128;

impl SegmentStore {
    /// Files with unsynced data stay open, so their number is limited. At the limit a log without such files has to wait until
    /// others are synced. The limit is well below that of the process, since a sync needs descriptors, too, for directories.
    pub(super) fn check_descriptors(&self) -> Result<(), LogError> {
        let has_some = self.durability.has_unsynced_data() || self.durability.has_unsynced_segments();
        if has_some || !self.descriptors.is_full() {
            return Ok(());
        }
        Err(LogError::io("no file descriptor is free until other logs are synced", Errno::MFILE.into()))
    }

    /// Writes at the end of the active segment. The last of `parts` is empty: filler may take its place.
    pub(super) fn write(
        &mut self,
        segment_bytes: u64,
        parts: &mut [IoSlice<'_>],
        acknowledged: Acknowledged,
    ) -> Result<(), LogError> {
        assert!(self.fenced.is_none(), "a fenced log is not written to");
        let active = self.segments.back().expect("there is room for the batch");
        let position = active.size_bytes;
        // Before the batch is in the buffer, from which it may be written at once.
        active.log.pin_unopened();
        let buffered = self.journaled.buffer(active, parts, acknowledged);
        if matches!(buffered, Ok(true)) {
            self.durability.pin(active);
        }
        active.log.unpin();
        let is_buffered = buffered.map_err(|error| self.write_error("write failed", error))?;
        let file = if is_buffered { None } else { Some(self.unsynced_file()?) };
        self.is_changed = true;
        if position == 0 {
            // A killed process may have left the segment, or only the directory, without syncing their names.
            self.durability.note_names();
            if self.size_bytes() == 0 {
                self.durability.note_directory();
            }
        }
        let Some(file) = file else { return Ok(()) };
        let end = position + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.reserve(segment_bytes, &*file, position..end);
        parts[parts.len() - 1] =
            IoSlice::new(&FILLER_BLOCK[..self.filler_bytes(segment_bytes, position..end)]);
        match file.write_all_at(parts, position) {
            Ok(()) => {
                self.segments.back().expect("it was written to").log.dirty.add(position..end);
                Ok(())
            }
            Err(error) if is_no_space(&error) => self.cut_behind().and(Err(LogError::NoSpace)),
            Err(error) => Err(self.fence("write failed", &error)),
        }
    }

    /// The active segment's file, with all batches in it. The next ticket will sync it.
    fn unsynced_file(&mut self) -> Result<Arc<dyn File>, LogError> {
        self.write_buffer()?;
        let Some(active) = self.segments.back() else {
            return Err(LogError::InvalidAppend("there is no segment".into()));
        };
        let file = active.log.pin().map_err(|error| LogError::io("cannot open the active segment", error))?;
        self.durability.pin(active);
        active.log.unpin();
        Ok(file)
    }

    /// How much filler has to follow what is written; see [`FILLER_BLOCK_BYTES`].
    fn filler_bytes(&mut self, segment_bytes: u64, written: Range<u64>) -> usize {
        let Some(active) = self.segments.active_mut() else { return 0 };
        let part = segment_bytes / PART_WITHOUT_FILLER;
        // The segment is full when the next batch does not fit, which is most likely as large as this one.
        let full_from = segment_bytes.saturating_sub(part.max(written.end - written.start));
        let to = written.end.next_multiple_of(FILLER_BLOCK_BYTES as u64).min(full_from);
        if written.start < part || written.end <= active.filled_to || to <= written.end {
            return 0;
        }
        active.filled_to = to;
        (to - written.end) as usize
    }

    /// Makes the active segment's file end with its last batch: all other modules expect a file without filler or buffer.
    pub(super) fn cut_filler(&mut self) -> Result<(), LogError> {
        self.write_buffer()?;
        let has_filler = self.segments.back().is_some_and(|active| active.filled_to > active.size_bytes);
        if has_filler { self.cut_behind() } else { Ok(()) }
    }

    /// Cuts off what follows the last batch in the active segment's file. To be synced before another segment counts as durable:
    /// recovery would take filler between them for data loss.
    fn cut_behind(&mut self) -> Result<(), LogError> {
        let file = self.unsynced_file()?;
        let Some(active) = self.segments.active_mut() else { return Ok(()) };
        (active.reserved_bytes, active.filled_to) = (0, 0);
        self.durability.require_direct_sync();
        let cut = file.set_len(active.size_bytes);
        cut.map_err(|error| self.fence("cannot truncate the segment after the last batch", &error))
    }

    /// Reserves disk space for a write to the active segment; see [`RESERVED_BYTES`].
    fn reserve(&mut self, segment_bytes: u64, file: &dyn File, written: Range<u64>) {
        let Some(active) = self.segments.active_mut() else { return };
        if written.start >= RESERVED_FROM_BYTES && written.end > active.reserved_bytes {
            active.reserved_bytes = (written.end + RESERVED_BYTES).min(segment_bytes).max(written.end);
            file.reserve(written.start..active.reserved_bytes);
        }
    }

    /// Syncs the active segment if recovery did not: a power loss would bring back what was cut off in memory only. Needed before
    /// another segment begins and before the log counts as clean. Runs at most once after an unclean opening, and seldom, since the
    /// first ticket with data has the same effect.
    pub(super) fn sync_cut(&mut self) -> Result<(), LogError> {
        if self.durability.is_cut_unsynced()
            && let Some(active) = self.segments.back()
        {
            let file =
                active.log.get().map_err(|error| LogError::io("cannot open the active segment", error))?;
            // The journal may still have entries of this segment from before the restart.
            watched(self.journaled.journal(), &self.dir, || active.log.dirty.sync(|| file.sync_data()))
                .map_err(|error| self.fence("sync failed", &error))?;
            self.durability.set_cut_unsynced(false);
        }
        Ok(())
    }

    /// An empty log begins where its leader's does, not at the first batch that it gets: compaction may have removed the first
    /// records, and once this replica leads, a fetch from the start must not be refused.
    pub(super) fn begin_before_gap(&mut self, header: &BatchHeader) -> Result<(), LogError> {
        if !self.segments.is_empty() {
            return Ok(());
        }
        let does_fit = header.last_offset().0 - self.end_offset().0 <= RELATIVE_MAX;
        self.begin_first_segment(if does_fit { self.end_offset() } else { header.base_offset })
    }

    /// Like [`SegmentStore::begin_first_segment`], but a new log gets its directory only when its buffer is written.
    pub(super) fn defer_first_segment(&mut self, base_offset: Offset) -> Result<(), LogError> {
        let is_new = base_offset == Offset(0) && matches!(self.files().exists(&self.dir), Ok(false));
        let Some(metadata) = self.metadata.filter(|_| is_new) else {
            return self.begin_first_segment(base_offset);
        };
        let mut segment = Segment::new(&self.descriptors, &self.dir, base_offset, true);
        segment.aborts = Some(AbortIndex::empty_from(base_offset));
        segment.log.defer_directory(metadata);
        self.segments.begin(segment);
        self.journaled.note_made_dir();
        self.durability.note_directory();
        Ok(())
    }

    pub(super) fn begin_first_segment(&mut self, base_offset: Offset) -> Result<(), LogError> {
        self.make_dir()?;
        self.add_segment(base_offset)?;
        // The directory may be new.
        self.durability.note_directory();
        if self.end_offset() != base_offset || self.start_offset() > base_offset {
            self.segments.set_start(base_offset);
        }
        Ok(())
    }

    pub(super) fn add_segment(&mut self, base_offset: Offset) -> Result<(), LogError> {
        let mut segment = Segment::new(&self.descriptors, &self.dir, base_offset, true);
        segment.aborts = Some(AbortIndex::empty_from(base_offset));
        if let Err(error) = segment.log.make() {
            return Err(self.creation_error("cannot create a segment in", error));
        }
        self.durability.note_names();
        self.is_changed = true;
        self.segments.begin(segment);
        Ok(())
    }
}
