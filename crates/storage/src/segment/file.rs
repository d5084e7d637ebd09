//! The one door to a segment's `.log`. The last batches of an active segment may wait in a *write buffer* while the journal makes them
//! durable, and a new log may have neither directory nor file yet. Readers see the file with the buffer laid over it.
//!
//! Locks: `writing`, then `buffer`, which is never held during a call to the file system.

use std::io::{self, IoSlice, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::buffer::{BufferUsage, WriteBuffer};
use super::dirty::DirtyPages;
use crate::descriptors::{Borrower, DescriptorSlot, Descriptors, LentFile};
use crate::files::{File, read_exact_at};
use crate::meta::PartitionMetadata;
use crate::pacing::Pacer;

#[derive(Debug)]
pub(crate) struct SegmentFile {
    slot: DescriptorSlot,
    /// Held while the buffer is written. It has the topic of a directory that has yet to be made.
    writing: Mutex<Option<PartitionMetadata>>,
    is_made: AtomicBool,
    buffer: Mutex<Option<Box<WriteBuffer>>>,
    pub(crate) dirty: DirtyPages,
}

impl SegmentFile {
    pub(crate) fn new(descriptors: &Arc<Descriptors>, path: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            slot: descriptors.segment_slot(path),
            writing: Mutex::default(),
            is_made: AtomicBool::new(true),
            buffer: Mutex::default(),
            dirty: DirtyPages::default(),
        })
    }

    /// The segment with everything that was appended before this call.
    pub(crate) fn get(self: &Arc<Self>) -> io::Result<Arc<dyn File>> {
        let opened = self.is_made().then(|| self.slot.get()).transpose()?;
        Ok(match opened {
            Some(file) if self.buffered().is_none() => file,
            opened => Arc::new(Overlay { segment: Arc::clone(self), opened }),
        })
    }

    /// See [`DescriptorSlot::lend`]. The file lacks what is [`SegmentFile::buffered`].
    pub(crate) fn lend(&self, to: Borrower) -> io::Result<Option<Arc<LentFile>>> {
        self.slot.lend(to)
    }

    /// Makes the file in a directory that exists.
    pub(crate) fn make(&self) -> io::Result<()> {
        self.slot.make().map(drop)
    }

    /// See [`DescriptorSlot::pin`]. The file lacks what is [`SegmentFile::buffered`].
    pub(crate) fn pin(&self) -> io::Result<Arc<dyn File>> {
        self.slot.pin()
    }

    pub(crate) fn pin_unopened(&self) {
        self.slot.pin_unopened();
    }

    pub(crate) fn unpin(&self) {
        self.slot.unpin();
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.slot.is_pinned()
    }

    pub(crate) fn moved_to(&self, path: &Path) {
        self.slot.moved_to(path);
    }

    pub(crate) fn copied_to(&self, path: &Path) {
        assert!(self.buffered().is_none(), "a buffer belongs to the journal of its log directory");
        self.slot.copied_to(path);
    }

    /// Syncs what was written out.
    pub(crate) fn sync_data(&self) -> io::Result<()> {
        self.dirty.sync(|| self.slot.get()?.sync_data())
    }

    /// See [`DescriptorSlot::get_uncached`]. The file lacks what is [`SegmentFile::buffered`].
    pub(crate) fn get_uncached(&self, dir: &Path) -> Option<Arc<dyn File>> {
        self.slot.get_uncached(dir)
    }

    /// Leaves the log's directory, its `partition.metadata` and this file to [`SegmentFile::write_out`].
    pub(crate) fn defer_directory(&self, metadata: PartitionMetadata) {
        *lock(&self.writing) = Some(metadata);
        self.is_made.store(false, Ordering::Release);
    }

    /// Whether the file and its directory exist.
    pub(crate) fn is_made(&self) -> bool {
        self.is_made.load(Ordering::Acquire)
    }

    /// Makes what was deferred, without a sync. It can be repeated after an error.
    fn make_directory(&self) -> io::Result<()> {
        if self.is_made() {
            return Ok(());
        }
        let mut deferred = lock(&self.writing);
        let (path, descriptors) = (self.slot.path(), self.slot.descriptors());
        let (Some(metadata), Some(dir)) = (*deferred, path.parent()) else { return Ok(()) };
        descriptors.with_reclaim(|| {
            descriptors.files().create_dir_all(dir)?;
            metadata.begin(&**descriptors.files(), dir)
        })?;
        let file = self.slot.make()?;
        // A power loss may have left a file of which nothing was synced.
        if file.size_bytes()? > 0 {
            file.set_len(0)?;
        }
        *deferred = None;
        self.is_made.store(true, Ordering::Release);
        Ok(())
    }

    /// The positions that are in the buffer.
    pub(crate) fn buffered(&self) -> Option<Range<u64>> {
        lock(&self.buffer).as_ref().map(|buffer| buffer.range.clone())
    }

    /// Adds whole batches to the buffer. True if it was empty.
    pub(crate) fn push(&self, position: u64, parts: &[IoSlice<'_>], usage: &Arc<BufferUsage>) -> bool {
        let mut buffer = lock(&self.buffer);
        let buffer = buffer.get_or_insert_with(|| Box::new(WriteBuffer::at(position, usage)));
        assert_eq!(buffer.range.end, position, "a buffer has no gap");
        buffer.push(parts);
        buffer.range.start == position
    }

    /// Whether nothing was added to the buffer since the last call.
    pub(crate) fn check_idle(&self) -> bool {
        lock(&self.buffer).as_mut().is_none_or(|buffer| !std::mem::take(&mut buffer.was_appended_to))
    }

    /// Writes the buffer to the file. After an error it is unchanged. Appends and reads go on meanwhile.
    pub(crate) fn write_out(&self) -> io::Result<()> {
        self.make_directory()?;
        let _writing = lock(&self.writing);
        let Some(chunks) = lock(&self.buffer).as_mut().map(|buffer| buffer.seal().to_vec()) else {
            return Ok(());
        };
        let mut parts: Vec<_> = chunks.iter().map(|chunk| IoSlice::new(&chunk.bytes)).collect();
        self.slot.get()?.write_all_at(&mut parts, chunks[0].position)?;
        let last = &chunks[chunks.len() - 1];
        self.dirty.add(chunks[0].position..last.position + last.bytes.len() as u64);
        lock(&self.buffer).take_if(|buffer| {
            buffer.remove_chunks(chunks.len());
            buffer.range.is_empty()
        });
        Ok(())
    }

    /// Forgets what is not written out, since the log is being deleted.
    pub(crate) fn discard(&self) {
        let mut deferred = lock(&self.writing);
        *deferred = None;
        *lock(&self.buffer) = None;
    }

    /// The same file among other descriptors. It takes over what is not written out; nobody may use this one meanwhile.
    pub(crate) fn hand_over(&self, descriptors: &Arc<Descriptors>) -> Arc<Self> {
        let successor = Self::new(descriptors, self.slot.path());
        if let Some(metadata) = lock(&self.writing).take() {
            successor.defer_directory(metadata);
        }
        *lock(&successor.buffer) = lock(&self.buffer).take();
        successor
    }

    /// A part of the segment. The bytes of one large append are shared with the buffer; others are copied.
    pub(crate) fn bytes(self: &Arc<Self>, part: Range<u64>) -> io::Result<Bytes> {
        if let Some(chunk) = lock(&self.buffer).as_ref().and_then(|buffer| buffer.chunk(&part)) {
            return Ok(chunk);
        }
        let mut bytes = vec![0; (part.end - part.start) as usize];
        self.read_exact(&mut bytes, part.start).map(|()| bytes.into())
    }

    /// Fills `buf`. The file is opened only for what is not in the buffer.
    pub(crate) fn read_exact(self: &Arc<Self>, buf: &mut [u8], position: u64) -> io::Result<()> {
        read_exact_at(&Overlay { segment: Arc::clone(self), opened: None }, buf, position)
    }
}

/// A segment's file with its buffer laid over it. Only recovery changes a segment through this, when the journal has all of the buffer.
#[derive(Debug)]
struct Overlay {
    segment: Arc<SegmentFile>,
    /// Kept, since the file may lose its name.
    opened: Option<Arc<dyn File>>,
}

impl Overlay {
    /// Calls `act` with the file, unless there is none yet.
    fn with_file<T: Default>(&self, act: impl FnOnce(&dyn File) -> io::Result<T>) -> io::Result<T> {
        match &self.opened {
            Some(file) => act(&**file),
            None if self.segment.is_made() => act(&*self.segment.slot.get()?),
            None => Ok(T::default()),
        }
    }

    fn read_with(
        &self,
        buf: &mut [u8],
        position: u64,
        read: impl FnOnce(&dyn File, &mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let len = match &*lock(&self.segment.buffer) {
            Some(buffer) if buffer.range.contains(&position) => return buffer.bytes_at(position).read(buf),
            // Where the buffer begins, the file may go on with filler.
            Some(buffer) if position < buffer.range.start => {
                buf.len().min((buffer.range.start - position) as usize)
            }
            Some(_) | None => buf.len(),
        };
        self.with_file(|file| read(file, &mut buf[..len]))
    }
}

impl File for Overlay {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_with(buf, position, |file, buf| file.read_at(buf, position))
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_with(buf, position, |file, buf| file.read_at_nowait(buf, position))
    }

    fn disable_read_ahead(&self) {
        self.opened.iter().for_each(|file| file.disable_read_ahead());
    }

    fn enable_read_ahead(&self) {
        self.opened.iter().for_each(|file| file.enable_read_ahead());
    }

    fn prefetch(&self, range: Range<u64>) {
        if let Some(file) = &self.opened {
            file.prefetch(range);
        }
    }

    fn pacer(&self) -> Option<Arc<Pacer>> {
        self.opened.as_ref()?.pacer()
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.segment.write_out()?;
        self.with_file(|file| file.write_all_at(parts, position))
    }

    /// The buffer is left to the journal.
    fn sync_data(&self) -> io::Result<()> {
        self.with_file(|file| file.sync_data())
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        if self.segment.buffered().is_some_and(|buffered| size_bytes < buffered.end) {
            self.segment.write_out()?;
        }
        self.with_file(|file| file.set_len(size_bytes))
    }

    fn size_bytes(&self) -> io::Result<u64> {
        let buffered_end = self.segment.buffered().map_or(0, |buffered| buffered.end);
        Ok(self.with_file(|file| file.size_bytes())?.max(buffered_end))
    }

    /// The file has yet to be changed.
    fn modified_ms(&self) -> io::Result<i64> {
        Ok(i64::MAX)
    }
}

/// No change under these locks can be left half done, so one that is poisoned by a panic can be used.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
