//! Saves the end of a log in another directory before it is truncated. The log itself is not changed, so a crash at any point leaves
//! every record in the log, in the other directory, or in both.
//!
//! Segments that the truncation removes whole get a second name there (a hard link). The segment that is cut has to be copied. One call
//! copies a bounded part of it, and the owner truncates only that far and calls again. This limits both the time under the owner's lock
//! and the additional disk space, since each truncation frees what was copied.

use std::io;
use std::ops::Range;
use std::path::Path;

use ottla_protocol::ids::Offset;

use super::store::SegmentStore;
use super::{Log, LogError};
use crate::files::{Open, ReadMode, copy_part, remove_if_there};
use crate::names::segment_path;
use crate::segment::Segment;

/// About how much one call copies: the most, and on a disk that is nearly full.
const COPY_BYTES_MAX: u64 = 64 << 20;
const COPY_BYTES_MIN: u64 = 64 << 10;
/// The name of a copy until it is complete.
const PARTIAL_FILE: &str = "partial.tmp";

impl Log {
    /// Saves batches from the end of the log down to `from` as segment files in the existing directory `target`, durably. Returns the
    /// offset to which the log may be truncated now: `from`, or a higher one if more remains to be copied. With `empties`, the
    /// owner removes all segments in the first case, so that none is cut.
    pub(crate) fn save_end(
        &mut self,
        from: Offset,
        empties: bool,
        target: &Path,
    ) -> Result<Offset, LogError> {
        self.store.check_usable()?;
        self.write_buffer()?;
        self.store.sync_all_data()?;
        let failed = |error| LogError::io(format!("cannot set records aside in {}", target.display()), error);
        let first = from.max(self.start_offset());
        let mut saved_from = from;
        for segment in self.store.segments.range(self.store.segments.index_of(first)..).rev() {
            // A truncation to a segment's base offset empties its file, so that one cannot be shared either.
            let is_removed_whole = empties || segment.base_offset > first;
            if segment.size_bytes == 0 || (is_removed_whole && self.store.link_into(segment, target).is_ok())
            {
                continue;
            }
            // Linking fails if the log is on another file system, or on one without hard links.
            let room_bytes = self.store.files().available_bytes(target).map_err(failed)?;
            let copy_bytes = (room_bytes / 2).clamp(COPY_BYTES_MIN, COPY_BYTES_MAX);
            let step =
                segment.offset_before(ReadMode::Blocking, segment.size_bytes.saturating_sub(copy_bytes));
            let step = step.filter(|step| *step < segment.next_offset).unwrap_or(segment.base_offset);
            let step = step.max(first);
            let located =
                segment.locate(step).map_err(|error| self.store.segment_error(segment, step, error))?;
            if let Some(batch) = located {
                let path = segment_path(target, batch.base_offset, "log");
                self.store.copy_into(segment, batch.position..segment.size_bytes, &path).map_err(failed)?;
            }
            if step > first {
                saved_from = step;
            }
            break;
        }
        self.store.descriptors.with_reclaim(|| self.store.files().sync_dir(target)).map_err(failed)?;
        Ok(saved_from)
    }
}

impl SegmentStore {
    fn link_into(&self, segment: &Segment, target: &Path) -> io::Result<()> {
        let path = |dir| segment_path(dir, segment.base_offset, "log");
        // An earlier attempt may have got this far.
        remove_if_there(self.files(), &path(target))?;
        self.files().hard_link(&path(&self.dir), &path(target))
    }

    fn copy_into(&self, segment: &Segment, part: Range<u64>, path: &Path) -> io::Result<()> {
        let partial = path.with_file_name(PARTIAL_FILE);
        let copy = || {
            let file = self.descriptors.with_reclaim(|| self.files().open(&partial, Open::Create))?;
            file.set_len(0)?;
            copy_part(&*segment.log.get()?, part, &*file, 0)?;
            file.sync_data()?;
            self.files().rename(&partial, path)
        };
        // The first error is the one to report. A file that stays is overwritten by the next attempt.
        copy().inspect_err(|_| drop(remove_if_there(self.files(), &partial)))
    }
}
