//! The last batches of a segment, in memory.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

/// Smaller appends share chunks, since an allocation for each would cost more than all copies of its bytes.
const OWN_CHUNK_BYTES_MIN: usize = 4 << 10;
/// A shared chunk is as large as the buffer before it, up to this size.
const SHARED_CHUNK_BYTES_MAX: usize = 16 << 10;
/// The memory that a chunk takes beside its bytes.
const CHUNK_OVERHEAD_BYTES: u64 = 96;

/// What all write buffers of a log directory hold.
#[derive(Debug, Default)]
pub(crate) struct BufferUsage {
    pub(crate) memory_bytes: AtomicU64,
    pub(crate) buffers: AtomicU64,
}

/// Whole batches without a gap: the sealed chunks, and then the open one.
#[derive(Debug)]
pub(super) struct WriteBuffer {
    /// Their positions in the segment.
    pub(super) range: Range<u64>,
    pub(super) was_appended_to: bool,
    sealed: Vec<Chunk>,
    open: Vec<u8>,
    usage: Arc<BufferUsage>,
}

#[derive(Clone, Debug)]
pub(super) struct Chunk {
    pub(super) position: u64,
    pub(super) bytes: Bytes,
    memory_bytes: u64,
}

impl WriteBuffer {
    pub(super) fn at(position: u64, usage: &Arc<BufferUsage>) -> Self {
        usage.buffers.fetch_add(1, Ordering::Relaxed);
        let (sealed, open, usage) = (Vec::new(), Vec::new(), Arc::clone(usage));
        Self { range: position..position, was_appended_to: false, sealed, open, usage }
    }

    pub(super) fn push(&mut self, parts: &[IoSlice<'_>]) {
        let len = parts.iter().map(|part| part.len()).sum();
        let is_own = len >= OWN_CHUNK_BYTES_MIN;
        if is_own || self.open.len() + len > self.open.capacity() {
            self.seal();
            let before = (self.range.end - self.range.start) as usize;
            self.open =
                Vec::with_capacity(if is_own { len } else { before.clamp(len, SHARED_CHUNK_BYTES_MAX) });
            self.usage.memory_bytes.fetch_add(self.open_memory_bytes(), Ordering::Relaxed);
        }
        parts.iter().for_each(|part| self.open.extend_from_slice(part));
        self.range.end += len as u64;
        self.was_appended_to = true;
        if is_own {
            self.seal();
        }
    }

    fn open_position(&self) -> u64 {
        self.range.end - self.open.len() as u64
    }

    fn open_memory_bytes(&self) -> u64 {
        self.open.capacity() as u64 + CHUNK_OVERHEAD_BYTES
    }

    /// Everything, in chunks that no append changes.
    pub(super) fn seal(&mut self) -> &[Chunk] {
        if !self.open.is_empty() {
            let (position, memory_bytes) = (self.open_position(), self.open_memory_bytes());
            self.sealed.push(Chunk { position, bytes: std::mem::take(&mut self.open).into(), memory_bytes });
        }
        &self.sealed
    }

    /// The chunk that has exactly these positions, if there is one.
    pub(super) fn chunk(&self, part: &Range<u64>) -> Option<Bytes> {
        let found = self.sealed.iter().rfind(|chunk| chunk.position <= part.start)?;
        (*part == (found.position..found.position + found.bytes.len() as u64)).then(|| found.bytes.clone())
    }

    /// The bytes from `position`, which is in the buffer, to the end of their chunk.
    pub(super) fn bytes_at(&self, position: u64) -> &[u8] {
        if let Some(at) = position.checked_sub(self.open_position()) {
            return &self.open[at as usize..];
        }
        // Most reads are near the end.
        let chunk =
            self.sealed.iter().rfind(|chunk| chunk.position <= position).expect("it is in the buffer");
        &chunk.bytes[(position - chunk.position) as usize..]
    }

    pub(super) fn remove_chunks(&mut self, count: usize) {
        for chunk in self.sealed.drain(..count) {
            self.range.start += chunk.bytes.len() as u64;
            self.usage.memory_bytes.fetch_sub(chunk.memory_bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for WriteBuffer {
    fn drop(&mut self) {
        let count = self.seal().len();
        self.remove_chunks(count);
        self.usage.buffers.fetch_sub(1, Ordering::Relaxed);
    }
}
