//! The write buffers of a log directory: which logs have one, and how much memory and disk space they may take.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use ottla_protocol::ids::Offset;

use super::lock;
use crate::files::Files;
use crate::segment::{BufferUsage, SegmentFile};

/// The disk space that a buffer may need beside its bytes: a block each for a new directory, its name, its topic id and its end.
const BUFFER_DISK_BYTES: u64 = 16 << 10;
/// Nothing more is buffered unless the disk has this much room beside twice what the buffers need.
const MARGIN_BYTES: u64 = 16 << 20;
/// Buffers that can wait leave this much of the disk to deletions, which get it when the directory releases its reserve.
pub(crate) const SPARED_BYTES: u64 = 2 << 20;
/// The free space is determined again when this much was appended.
const SAMPLE_BYTES: u64 = 1 << 20;

/// Its base offset and its file.
type ActiveSegment = (Offset, Arc<SegmentFile>);

#[derive(Debug)]
pub(crate) struct WriteBuffers {
    files: Arc<dyn Files>,
    dir: PathBuf,
    usage: Arc<BufferUsage>,
    /// By the name of the log: its active segment, which is the only one that can have a buffer. Taken before a segment's `buffer`.
    segments: Mutex<BTreeMap<Arc<str>, ActiveSegment>>,
    free_bytes: AtomicU64,
    /// Bytes that were appended since `free_bytes` was determined.
    appended_bytes: AtomicU64,
}

impl WriteBuffers {
    pub(super) fn new(files: Arc<dyn Files>, dir: PathBuf) -> Self {
        let (free_bytes, appended_bytes) = (AtomicU64::new(0), AtomicU64::new(SAMPLE_BYTES));
        Self { files, dir, usage: Arc::default(), segments: Mutex::default(), free_bytes, appended_bytes }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.usage.memory_bytes.load(Ordering::Relaxed)
    }

    /// The disk space that the buffers will need, at most.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.memory_bytes() + self.usage.buffers.load(Ordering::Relaxed) * BUFFER_DISK_BYTES
    }

    /// Determines the free space. If that fails, nothing is refused because of it: the writes report what is wrong.
    pub(crate) fn sample(&self) -> u64 {
        let free_bytes = self.files.available_bytes(&self.dir).unwrap_or(u64::MAX);
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.appended_bytes.store(0, Ordering::Relaxed);
        free_bytes
    }

    fn is_low(&self, free_bytes: u64) -> bool {
        free_bytes < 2 * self.disk_bytes() + MARGIN_BYTES
    }

    pub(super) fn is_disk_low_now(&self) -> bool {
        self.is_low(self.sample())
    }

    pub(super) fn is_disk_low(&self) -> bool {
        let is_recent = self.appended_bytes.load(Ordering::Relaxed) < SAMPLE_BYTES;
        self.is_low(if is_recent { self.free_bytes.load(Ordering::Relaxed) } else { self.sample() })
    }

    /// Counts an append to any log of the directory. False if it would take the room that the buffers need.
    pub(crate) fn admit(&self, size_bytes: u64) -> bool {
        self.appended_bytes.fetch_add(size_bytes, Ordering::Relaxed);
        self.disk_bytes() == 0
            || !self.is_disk_low()
            || self.sample() >= self.disk_bytes() + SPARED_BYTES + size_bytes
    }

    /// Adds batches to the buffer of a log's active segment.
    pub(crate) fn push(
        &self,
        log: &Arc<str>,
        base_offset: Offset,
        file: &Arc<SegmentFile>,
        position: u64,
        parts: &[IoSlice<'_>],
    ) {
        if file.push(position, parts, &self.usage) {
            self.insert(log, base_offset, file);
        }
    }

    pub(super) fn insert(&self, log: &Arc<str>, base_offset: Offset, file: &Arc<SegmentFile>) {
        let before = lock(&self.segments).insert(Arc::clone(log), (base_offset, Arc::clone(file)));
        let is_lost =
            before.is_some_and(|(_, other)| !Arc::ptr_eq(&other, file) && other.buffered().is_some());
        assert!(!is_lost, "{log} has one buffer at a time");
    }

    /// The log's segment that may have a buffer.
    pub(super) fn of(&self, log: &str) -> Option<ActiveSegment> {
        lock(&self.segments).get(log).cloned()
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.segments).is_empty()
    }

    /// Writes the buffer of a log, if it is that of a segment which begins below `below`.
    pub(super) fn write_out(&self, log: &str, below: Offset) -> io::Result<()> {
        let Some((_, file)) = self.of(log).filter(|(base_offset, _)| *base_offset < below) else {
            return Ok(());
        };
        self.write_sparing(&file)?;
        let mut segments = lock(&self.segments);
        if segments.get(log).is_some_and(|(_, file)| file.buffered().is_none()) {
            segments.remove(log);
        }
        Ok(())
    }

    /// Writes a buffer, unless that would take the last room of the disk.
    pub(crate) fn write_sparing(&self, file: &SegmentFile) -> io::Result<()> {
        if let Some(buffered) = file.buffered()
            && self.is_disk_low()
            && self.sample() < buffered.end - buffered.start + SPARED_BYTES
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_out()
    }

    /// Writes the buffers that were not appended to since the last call, or all if the disk is nearly full.
    pub(super) fn write_idle(&self) -> io::Result<()> {
        let is_low = self.is_disk_low_now();
        let due: Vec<Arc<str>> = {
            let segments = lock(&self.segments);
            let due = segments.iter().filter(|(_, (_, file))| is_low || file.check_idle());
            due.map(|(log, _)| Arc::clone(log)).collect()
        };
        due.iter().try_for_each(|log| self.write_out(log, Offset(i64::MAX)))
    }

    /// Drops the buffer of a log that is being deleted.
    pub(crate) fn discard(&self, log: &str) {
        self.forget(log).inspect(|file| file.discard());
    }

    pub(crate) fn forget(&self, log: &str) -> Option<Arc<SegmentFile>> {
        lock(&self.segments).remove(log).map(|(_, file)| file)
    }
}
