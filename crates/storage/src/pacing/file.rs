//! A file whose device I/O waits for the pacer, one piece at a time.
//!
//! A read first tries the page cache. A non-blocking read that misses still starts I/O for its whole range,
//! so a large one is preceded by a probe of one byte. That probe loads its page, after which the range would
//! look cached; therefore a miss is remembered. Data is loaded in aligned blocks, so that one byte stands for
//! its block.

#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::read_ahead::{BLOCK_BYTES, ReadAhead, prefetch};
use super::{IoClass, Pacer, WriteBack};
use crate::files::File;

/// A non-blocking read up to this size needs no probe: it costs the device no more than the probe would.
const UNPROBED_BYTES_MAX: u64 = 32 << 10;
/// Maximum size of the read that follows a successful probe.
const PROBED_BYTES_MAX: u64 = 2 * BLOCK_BYTES;
/// On a device that is not saturated, read-ahead is this many times as large as the load before it.
const AHEAD_FACTOR: u64 = 2;

/// One task's handle for reading or writing a file in ascending order. Except for [`File::read_at_nowait`],
/// reads, writes and syncs may wait for the pacer: they must not run under a partition's lock or on a thread
/// that serves connections. It ignores [`File::prefetch`], because it reads ahead itself.
#[derive(Debug)]
pub(crate) struct PacedFile {
    file: Arc<dyn File>,
    class: IoClass,
    /// Looked up by the first call that may block.
    pacer: OnceLock<Option<Arc<Pacer>>>,
    ahead_bytes_min: u64,
    /// Never held while waiting.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// From this position on, the file is assumed not to be cached.
    cold_from: Option<u64>,
    read_ahead: ReadAhead,
    /// Covers all bytes that were written but not written back.
    dirty: Option<Range<u64>>,
    /// Set after a failed write-back, which `fdatasync` would not report again.
    failure: Option<io::ErrorKind>,
}

impl PacedFile {
    pub(crate) fn new(file: Arc<dyn File>, class: IoClass) -> Self {
        Self { file, class, pacer: OnceLock::new(), ahead_bytes_min: 0, state: Mutex::default() }
    }

    /// Makes a cache miss load this many bytes, or one piece if that is less, even if reads are not sequential.
    pub(crate) fn reading_ahead(self, ahead_bytes_min: u64) -> Self {
        Self { ahead_bytes_min, ..self }
    }

    fn device_pacer(&self) -> Option<&Arc<Pacer>> {
        self.pacer.get_or_init(|| self.file.pacer()).as_ref()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loads at most one piece into the page cache, beginning with the block of `position`. Returns its end.
    fn load(&self, pacer: &Arc<Pacer>, position: u64, wanted_bytes: u64) -> io::Result<u64> {
        let start = block_start(position);
        let piece_bytes = block_start(pacer.piece_bytes()).max(BLOCK_BYTES);
        let piece_end = self.file.size_bytes()?.min(start + piece_bytes);
        let end = (position + wanted_bytes).next_multiple_of(BLOCK_BYTES).min(piece_end);
        if end <= position {
            return Ok(position);
        }
        let permit = pacer.acquire(self.class, end - start);
        let missed_bytes = self.load_blocks(start..end);
        let has_waited = missed_bytes > 0;
        let loaded_bytes = if has_waited { end - start } else { 0 };
        let is_measured = pacer.with_kernel_read_ahead(|it, now| it.note_read(loaded_bytes, now)).is_some();
        // A device with capacity to spare reads on while the caller uses these bytes. Nobody waits for that
        // part of the piece, so the pacer does not count it, and it would distort the measurement.
        if end < piece_end && !is_measured && !pacer.is_saturated() {
            prefetch(
                &*self.file,
                end..piece_end.min(end + AHEAD_FACTOR * block_start(wanted_bytes + BLOCK_BYTES / 2)),
            );
        }
        permit.end_with(missed_bytes);
        self.state().cold_from = has_waited.then_some(end);
        Ok(end)
    }

    /// Waits until `range` is in the page cache. Returns the size of the blocks that were not cached before.
    fn load_blocks(&self, range: Range<u64>) -> u64 {
        let (mut awaited, mut missed_bytes) = (Vec::new(), 0);
        for start in range.clone().step_by(BLOCK_BYTES as usize) {
            let end = range.end.min(start + BLOCK_BYTES);
            self.file.prefetch(start..end);
            // Two pages are tried, because an earlier probe may have loaded one of them.
            let probes = [end - 1, start.midpoint(end - 1)];
            if let Some(at) = probes.into_iter().find(|at| !is_cached(&*self.file, *at)) {
                awaited.push(at);
                missed_bytes += end - start;
            }
        }
        for at in awaited.into_iter().rev() {
            // The read that needs these bytes reports the error.
            if self.file.read_at(&mut [0], at).is_err() {
                break;
            }
        }
        missed_bytes
    }

    /// Writes the dirty bytes back if there are at least `bytes_min`.
    fn write_back(&self, pacer: &Arc<Pacer>, bytes_min: u64) -> io::Result<()> {
        let mut state = self.state();
        if let Some(kind) = state.failure {
            return Err(io::Error::new(kind, "an earlier write-back of the file failed"));
        }
        let Some(dirty) = state.dirty.take_if(|it| it.end - it.start >= bytes_min) else { return Ok(()) };
        drop(state);
        let mut write_back = WriteBack::new(pacer, self.class);
        let written = write_back.add(&self.file, dirty).and_then(|()| write_back.finish());
        written.map(drop).inspect_err(|error| self.state().failure = Some(error.kind()))
    }
}

impl File for PacedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let Some(pacer) = self.device_pacer() else { return self.file.read_at(buf, position) };
        let len = buf.len() as u64;
        let ahead_bytes = self.state().read_ahead.note(position..position + len);
        if let Ok(count) = self.read_at_nowait(buf, position) {
            return Ok(count);
        }
        if pacer.with_kernel_read_ahead(|it, now| it.is_allowed(now)) == Some(true) {
            self.file.enable_read_ahead();
            self.state().cold_from = None;
            let len = len.min(pacer.piece_bytes());
            let _permit = pacer.acquire(self.class, len);
            return self.file.read_at(&mut buf[..len as usize], position);
        }
        self.file.disable_read_ahead();
        let end = self.load(pacer, position, len.max(ahead_bytes).max(self.ahead_bytes_min))?;
        self.file.read_at(&mut buf[..len.min(end - position) as usize], position)
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.state();
        loop {
            let cached_bytes = state.cold_from.map_or(u64::MAX, |from| from.saturating_sub(position));
            let len = cached_bytes.min(buf.len() as u64).min(PROBED_BYTES_MAX);
            if len == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let last = position + len - 1;
            let missed = if len > UNPROBED_BYTES_MAX && !is_cached(&*self.file, last) {
                last
            } else {
                match self.file.read_at_nowait(&mut buf[..len as usize], position) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => position,
                    // Linux 5.9 and 5.10 also return 0 for data that is not cached.
                    Ok(0) => position,
                    read => return read,
                }
            };
            state.cold_from = Some(block_start(missed));
        }
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let end = position + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.file.write_all_at(parts, position)?;
        let Some(pacer) = self.device_pacer() else { return Ok(()) };
        let mut state = self.state();
        let dirty = state.dirty.get_or_insert(position..end);
        *dirty = dirty.start.min(position)..dirty.end.max(end);
        drop(state);
        self.write_back(pacer, pacer.piece_bytes())
    }

    fn sync_data(&self) -> io::Result<()> {
        if let Some(pacer) = self.device_pacer() {
            self.write_back(pacer, 1)?;
        }
        self.file.sync_data()
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        self.file.set_len(size_bytes)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.file.size_bytes()
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }
}

/// Whether the byte at `position` is in the page cache. If it is not, the kernel may start to load its page.
pub(crate) fn is_cached(file: &dyn File, position: u64) -> bool {
    matches!(file.read_at_nowait(&mut [0], position), Ok(1))
}

fn block_start(position: u64) -> u64 {
    position - position % BLOCK_BYTES
}
