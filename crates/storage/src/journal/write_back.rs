//! Writes segments to the device in paced pieces, so that the syncs that follow do not delay light writers.
//!
//! A write-back makes nothing durable. Its failure is a failed sync, and fences the log directory.

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::{Journal, lock};
use crate::files::File;
use crate::pacing::{IoClass, WriteBack, WriteBackTarget};
use crate::segment::SegmentFile;

/// Maximum number of further passes over segments that are appended to during their write-back.
const PASSES_MAX: usize = 8;

/// Returns a guard that lives during one call to the disk, but never during a wait for the pacer.
pub type DiskWatch<'a> = &'a dyn Fn() -> Box<dyn Any>;

/// What a write-back has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct WrittenBack {
    /// The bytes that it has written.
    pub size_bytes: u64,
    /// How long it has waited for the pacer.
    pub waited: Duration,
}

#[derive(Clone)]
struct Target<'a> {
    journal: &'a Journal,
    segment: Arc<SegmentFile>,
    file: Arc<dyn File>,
    watch: DiskWatch<'a>,
}

impl Target<'_> {
    fn run(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _watched = (self.watch)();
        self.journal.watch(&self.journal.dir, || self.segment.dirty.write_back(call))
    }
}

impl WriteBackTarget for Target<'_> {
    fn start(&self, range: Range<u64>) -> io::Result<()> {
        self.run(|| self.file.start_write_back(range))
    }

    fn finish(&self, range: Range<u64>) -> io::Result<()> {
        self.run(|| self.file.finish_write_back(range))
    }
}

impl Journal {
    /// Writes back the segments behind the current file that have gathered enough for an efficient write;
    /// blocks. Otherwise the kernel would write all of them at once, after half a minute.
    ///
    /// # Errors
    /// The directory is fenced.
    pub fn write_back_current(&self) -> io::Result<()> {
        if !self.pacer.device().is_contended {
            return Ok(());
        }
        self.check_usable()?;
        let segments = lock(&self.live).current.clone();
        let files_of = |(log, _)| Ok(segments.dirty_files(log, self.limits().entry_bytes));
        self.write_back(segments.last_of_each().map(files_of), IoClass::WriteBack, &|| Box::new(())).map(drop)
    }

    /// Writes back the dirty pages of some segments of each log; blocks. The caller holds no lock. `logs` is
    /// consumed at the pace of the device, so that it can write the buffers without a burst of CPU time.
    pub(crate) fn write_back(
        &self,
        logs: impl Iterator<Item = io::Result<Vec<Arc<SegmentFile>>>>,
        class: IoClass,
        watch: DiskWatch<'_>,
    ) -> io::Result<WrittenBack> {
        let (mut pieces, mut segments, mut size_bytes) = (WriteBack::new(&self.pacer, class), Vec::new(), 0);
        for log in logs {
            for segment in log? {
                size_bytes += self.add_pieces(&mut pieces, &segment, watch)?;
                segments.push(segment);
            }
        }
        // A sync would also write what was appended meanwhile, and all at once.
        for _ in 0..if self.pacer.device().avoids_bursts() { PASSES_MAX } else { 0 } {
            let (rest_bytes_max, before) = (2 * self.pacer.piece_bytes(), size_bytes);
            for segment in segments.iter().filter(|segment| segment.dirty.size_bytes() > rest_bytes_max) {
                size_bytes += self.add_pieces(&mut pieces, segment, watch)?;
            }
            if size_bytes == before {
                break;
            }
        }
        Ok(WrittenBack { size_bytes, waited: pieces.finish()? })
    }

    /// Starts the write-back of what is dirty now, and returns its bytes.
    fn add_pieces<'a>(
        &'a self,
        pieces: &mut WriteBack<Target<'a>>,
        segment: &Arc<SegmentFile>,
        watch: DiskWatch<'a>,
    ) -> io::Result<u64> {
        // The segment may have been removed. Any other error is left to the sync that follows.
        let Some(file) = segment.get_uncached(&self.dir) else { return Ok(0) };
        let target = Target { journal: self, segment: Arc::clone(segment), file, watch };
        let (dirty_bytes, mut size_bytes) = (segment.dirty.size_bytes(), 0);
        while size_bytes < dirty_bytes && segment.dirty.size_bytes() > 0 {
            let piece = segment.dirty.take(self.pacer.piece_bytes());
            size_bytes += piece.end - piece.start;
            pieces.add(&target, piece)?;
        }
        Ok(size_bytes)
    }
}
