//! Tracks which part of a segment is only in the page cache, and whether writing it back has failed.

use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::pacing::take_piece;

#[derive(Debug, Default)]
pub(crate) struct DirtyPages {
    /// Covers the writes since the last write-back or sync. It is a hint for pacing: no sync depends on it.
    range: Mutex<Range<u64>>,
    /// The kernel reports a write error only once for each descriptor. This lock is held during a write-back
    /// call, so that a concurrent sync cannot be trusted before the result of that call is known.
    has_failed: Mutex<bool>,
}

impl DirtyPages {
    pub(crate) fn add(&self, written: Range<u64>) {
        let mut range = lock(&self.range);
        let start = if range.is_empty() { written.start } else { range.start.min(written.start) };
        *range = start..written.end;
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        let range = lock(&self.range);
        range.end - range.start
    }

    /// Removes about one piece from the start. The rest stays visible to other threads that are about to sync.
    pub(crate) fn take(&self, piece_bytes: u64) -> Range<u64> {
        take_piece(&mut lock(&self.range), piece_bytes)
    }

    /// Runs a write-back call. If it fails, so does every sync that ends later.
    pub(crate) fn write_back(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut has_failed = lock(&self.has_failed);
        call().inspect_err(|_| *has_failed = true)
    }

    /// Runs a sync of the segment.
    pub(crate) fn sync(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        *lock(&self.range) = 0..0;
        call()?;
        if *lock(&self.has_failed) {
            Err(io::Error::other("a write-back of the segment failed"))
        } else {
            Ok(())
        }
    }
}

/// No change under these locks can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_sync_fails_if_a_concurrent_write_back_gets_the_error() {
        let (dirty, both_run) = (DirtyPages::default(), Barrier::new(2));
        let meet = |result| {
            both_run.wait();
            result
        };
        std::thread::scope(|scope| {
            scope.spawn(|| dirty.write_back(|| meet(Err(io::ErrorKind::Other.into()))));
            dirty.sync(|| meet(Ok(()))).unwrap_err();
        });
    }
}
