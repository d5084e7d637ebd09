//! Reads a slice that may not be in the page cache, as bulk I/O of its device.

use std::io;
use std::sync::Arc;

use super::LogSlice;
use crate::files::File as _;
use crate::pacing::{IoClass, PacedFile, Pacer, is_cached};

/// Distance of the probed byte from the end of a slice. A probe loads its page, so it avoids the last one, by
/// which a [`PacedSlice`] decides later whether the slice is cached.
const PROBE_DISTANCE_BYTES: usize = 8 << 10;

/// A slice whose cache misses wait for the pacer. They also read ahead beyond the end of the slice, so that
/// the next fetch finds its first batch header in the cache while it holds the partition's lock.
#[derive(Debug)]
pub struct PacedSlice {
    slice: LogSlice,
    /// `None` if the batches are in memory.
    file: Option<PacedFile>,
}

impl LogSlice {
    /// Paces the slice for the consumer or follower for which it was read.
    #[must_use]
    pub fn paced(self) -> PacedSlice {
        let class = self.io_class();
        self.paced_as(class)
    }

    /// Like [`LogSlice::paced`], for another kind of work.
    #[must_use]
    pub fn paced_as(self, class: IoClass) -> PacedSlice {
        let file = self.file.as_ref().map(|lent| PacedFile::new(Arc::clone(&lent.file), class));
        PacedSlice { file: file.map(|file| file.reading_ahead(self.len_bytes as u64)), slice: self }
    }

    /// The class to which the device reads for this slice are charged.
    #[must_use]
    pub fn io_class(&self) -> IoClass {
        if self.is_for_follower { IoClass::CatchUp } else { IoClass::Reads }
    }

    /// The pacer of the slice's device, if a probe of one byte misses the page cache. Does not block.
    #[must_use]
    pub fn pacer_if_cold(&self) -> Option<Arc<Pacer>> {
        let file = &self.file.as_ref()?.file;
        let at = self.len_bytes.saturating_sub(PROBE_DISTANCE_BYTES);
        file.pacer().filter(|_| !is_cached(&**file, self.position + at as u64))
    }
}

impl PacedSlice {
    /// The slice itself, whose reads are not paced.
    #[must_use]
    pub fn slice(&self) -> &LogSlice {
        &self.slice
    }

    /// Like [`LogSlice::read_at`], but may wait for the pacer. It must not be called under a partition's lock
    /// or on a thread that serves connections.
    ///
    /// # Errors
    /// As [`LogSlice::read_at`].
    pub fn read_at(&self, buf: &mut [u8], at: usize) -> io::Result<usize> {
        let Some(file) = &self.file else { return self.slice.read_at(buf, at) };
        self.slice.read_with(buf, at, |_, buf, position| file.read_at(buf, position))
    }

    /// Reads only from the page cache. After a miss, the caller continues with [`PacedSlice::read_at`].
    ///
    /// # Errors
    /// `WouldBlock`; the file system's errors.
    pub fn read_at_nowait(&self, buf: &mut [u8], at: usize) -> io::Result<usize> {
        let Some(file) = &self.file else { return self.slice.read_at(buf, at) };
        self.slice.read_with(buf, at, |_, buf, position| file.read_at_nowait(buf, position))
    }
}
