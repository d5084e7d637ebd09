//! The commit log of a log directory: one write and one sync of the journal make the small unsynced tails of many logs durable. Their
//! segments follow later: they are written from their buffers in large pieces and synced, and then the journal's file is recycled.
//!
//! * An entry begins where the bytes of its segment end that are synced or in earlier entries.
//! * Before a segment with entries is cut, replaced or removed, a *void* entry cancels them.
//! * Entries are dropped or cancelled only after their segments were written and synced, and never once any sync has failed: the next
//!   one may report success without having written anything.
//! * A frame counts as durable only when all before it are on disk, and shares no block with them. Only the current file has frames in flight.
//! * Only an active segment has a buffer, and only with batches that are not acknowledged before a sync.
//!
//! There are at most two files: the current one, and one that is being retired or waits for its next use. No threads, no clock.
//!
//! Locks: `retiring`, `next_writer`, `writer`, `live`, in this order. The others are leaves. Logs wait for them
//! under their partitions' locks, so none is held during a wait for the pacer.
//!
//! # What goes through the journal
//!
//! Each byte in the journal is written twice, so it pays only for short tails. The committer's plan (`ottla_partition::commit`) decides
//! that from the measured cost of a sync. A batch above 256 KiB is always synced in its segment.
//!
//! # Files
//!
//! The segments of a file are synced after a minute, or when the file is full: at 32 MiB for each 250
//! partitions in it, up to 128 MiB. They are written back in paced pieces first, with a priority that grows as
//! the next file fills. While both files are full, heavy writers wait for up to four seconds; light writers
//! may extend the current file by half.
//!
//! The files are reused, and written with `O_DIRECT` where the file system allows it. They are removed by a clean stop, and when they
//! are empty and the disk is nearly full.
//!
//! # Write buffers
//!
//! A batch of up to 64 KiB with `acks=all` is acknowledged when it is in the journal. It
//! waits in memory, where followers and consumers read it, until its partition has gathered 256 KiB or has
//! been idle for two to four seconds, or the journal's file is recycled. A new partition gets its directory
//! at the same time. A batch that is acknowledged before a sync is written to its segment at once, so that it
//! survives `kill -9`.
//!
//! Buffered batches count against the free space, and none are buffered on a disk that is nearly full. If
//! another program fills the disk, the journal keeps them until there is room. To delete an active segment
//! then, the broker first writes the buffered batches into its reserve, and frees the segment without waiting
//! for `file.delete.delay.ms`.
//!
//! # After a crash
//!
//! A start verifies the journal and copies its batches to their segments, before any log is recovered. If a
//! thousand or more partitions are new, their directories are created after the start.
//!
//! `journal-in-use` records how far the journal was synced, and a journal that ends before
//! that is refused. This record is not synced itself: it is exact after `kill -9`, but after a power failure
//! it may not cover the last half minute.

mod buffers;
mod contents;
mod file;
mod format;
mod frames;
mod limits;
mod marker;
mod memory;
mod moved;
mod replay;
mod resume;
mod retirement;
mod room;
mod running;
mod segments;
#[cfg(test)]
mod tests;
mod write_back;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ottla_protocol::ids::{Offset, Uuid};

use crate::files::{File, Files, Open, is_out_of_files};
use crate::pacing::Pacer;
use crate::segment::SegmentFile;

use buffers::WriteBuffers;
use file::JournalFile;
use format::{FramePosition, JournalFormat};
use frames::FrameInFlight;
use marker::{Marker, SyncedFrames};
use memory::FrameMemory;
use running::RunningSyncs;
use segments::Segments;

pub(crate) use buffers::SPARED_BYTES;
pub use contents::JournalContents;
pub(crate) use frames::{Offer, PlacedFrame};
pub use limits::JournalLimits;
pub use moved::MovedPartitions;
pub(crate) use replay::replay_at_start;
pub use replay::{DROPPED_RECORDS_PHRASE, exists, replay};
pub(crate) use resume::BufferedSegment;
pub use write_back::{DiskWatch, WrittenBack};

/// The unsynced end of a log's active segment, which a ticket offers to the journal.
#[derive(Debug)]
pub(crate) struct Tail {
    /// Name of the log's directory.
    pub log: Arc<str>,
    pub topic_id: Uuid,
    pub base_offset: Offset,
    pub bytes: Range<u64>,
    /// The log's directory is new: it may not be on disk, nor anything in it.
    pub is_new: bool,
    pub file: Arc<SegmentFile>,
    pub offer: Arc<Offer>,
    /// Whether it is in a frame.
    pub is_taken: bool,
}

/// The journal of one log directory.
#[derive(Debug)]
pub struct Journal {
    files: Arc<dyn Files>,
    pacer: Arc<Pacer>,
    dir: PathBuf,
    salt: [u8; 8],
    limits: OnceLock<JournalLimits>,
    is_suspended: AtomicBool,
    /// See [`Journal::allow_overlapping_frames`].
    may_overlap: AtomicBool,
    /// Why nothing may be written in the log directory any more.
    fenced: OnceLock<String>,
    /// Held while buffers are written, and while a retired file is recycled or removed.
    retiring: Mutex<()>,
    /// Held while a frame waits for its turn, so that a later frame cannot overtake it.
    next_writer: Mutex<()>,
    /// Held while a frame gets its position, and while all frames in flight are awaited.
    writer: Mutex<Writer>,
    live: Mutex<Live>,
    buffers: WriteBuffers,
    /// The logs, with their topics, whose buffers a replay has left, and which were not opened since.
    unopened: Mutex<BTreeMap<Arc<str>, Uuid>>,
    frame_memory: FrameMemory,
    /// Syncs of segments, until their failure is recorded. Only one of two syncs may be told of a write error.
    syncing: RunningSyncs,
    published: Published,
    syncs: AtomicU64,
}

#[derive(Debug, Default)]
struct Writer {
    current: Option<JournalFile>,
    /// The last frames of the current file, in their order.
    in_flight: VecDeque<Arc<FrameInFlight>>,
    /// The file before the current one, until it is retired.
    older: Option<JournalFile>,
    /// A retired file, which has the name of the next one.
    spare: Option<JournalFile>,
    /// The generation of the next file while there is no current one.
    next_generation: u64,
    /// The marker, once it was created for these files.
    marker: Option<Marker>,
    /// The marker claims no file below this generation.
    released_below: u64,
}

impl Writer {
    /// Tells the marker that all frames before those in flight are on disk. `has_records` is about those that are new to it.
    fn record_synced(&mut self, has_records: bool) {
        let (Some(marker), Some(current)) = (&mut self.marker, &self.current) else { return };
        // Opening a directory may write void entries before the broker has joined its cluster. That must not change the format of a
        // directory whose marker is empty, since the release that wrote it may have to continue with it.
        if !has_records && !marker.has_claimed() {
            return;
        }
        let oldest = self.older.as_ref().filter(|older| older.next.position > 0).unwrap_or(current);
        let oldest = oldest.next.generation.max(self.released_below);
        let FramePosition { generation: newest, position: end, .. } =
            self.in_flight.front().map_or(current.next, |first| first.at);
        // The frames are durable in any case. A marker that cannot be written only claims less.
        drop(marker.record(SyncedFrames { oldest, newest, end }));
    }

    /// See [`Marker::release`].
    fn release(&mut self, generation: u64) -> Option<io::Result<Arc<dyn File>>> {
        self.released_below = generation + 1;
        self.marker.as_mut().map(|marker| marker.release(generation))
    }
}

/// Facts of the [`Writer`], for those who must not wait for a sync.
#[derive(Debug, Default)]
struct Published {
    /// Bytes of frames in the current and in the older file.
    current_bytes: AtomicU64,
    older_bytes: AtomicU64,
    has_files: AtomicBool,
    has_older: AtomicBool,
    /// The current file is written past the page cache, so that each write reports its own errors.
    is_direct: AtomicBool,
    /// The current file has taken the last frame.
    is_ready: AtomicBool,
}

/// The segments that have entries in the current and in the older file.
#[derive(Clone, Debug, Default)]
struct Live {
    current: Segments,
    older: Option<Segments>,
}

impl Live {
    fn of<'a>(&'a self, log: &'a str) -> impl Iterator<Item = (&'a Arc<str>, Offset, bool)> {
        self.older.iter().chain([&self.current]).flat_map(move |segments| segments.of(log))
    }
}

impl Journal {
    /// An empty journal, which has no file before its first entry. Earlier files must have been replayed.
    pub(crate) fn new(files: Arc<dyn Files>, dir: PathBuf, directory_id: Uuid) -> Self {
        Self {
            buffers: WriteBuffers::new(Arc::clone(&files), dir.clone()),
            pacer: files.pacer(&dir),
            files,
            dir,
            salt: format::salt(directory_id),
            limits: OnceLock::new(),
            is_suspended: AtomicBool::new(false),
            may_overlap: AtomicBool::new(false),
            fenced: OnceLock::new(),
            retiring: Mutex::default(),
            next_writer: Mutex::default(),
            writer: Mutex::default(),
            live: Mutex::default(),
            unopened: Mutex::default(),
            frame_memory: FrameMemory::default(),
            syncing: RunningSyncs::default(),
            published: Published::default(),
            syncs: AtomicU64::new(0),
        }
    }

    /// Replaces the default limits. Later calls have no effect.
    pub fn set_limits(&self, limits: JournalLimits) {
        self.limits.get_or_init(|| limits);
    }

    /// From now on, writes frames in the format that allows several in flight. Programs below feature level 14 cannot read it.
    pub fn allow_overlapping_frames(&self) {
        self.may_overlap.store(true, Ordering::SeqCst);
    }

    fn format(&self) -> JournalFormat {
        if self.may_overlap.load(Ordering::SeqCst) {
            JournalFormat::Overlapping
        } else {
            JournalFormat::Recycled
        }
    }

    /// Whether a frame can be written while others are in flight. Through the page cache it cannot, since the sync of one frame might
    /// be told of another's write error.
    #[must_use]
    pub fn overlaps_frames(&self) -> bool {
        self.may_overlap.load(Ordering::SeqCst) && self.published.is_direct.load(Ordering::Relaxed)
    }

    /// Takes no more entries in this process.
    pub(crate) fn suspend(&self) {
        self.is_suspended.store(true, Ordering::SeqCst);
    }

    /// The pacer of the device.
    #[must_use]
    pub fn pacer(&self) -> &Arc<Pacer> {
        &self.pacer
    }

    /// The limits that were set, or the default ones.
    #[must_use]
    pub fn limits(&self) -> JournalLimits {
        self.limits.get().copied().unwrap_or_default()
    }

    /// Whether an append of this size may stay in a buffer, if there is memory for it.
    pub(crate) fn buffers_append(&self, size_bytes: u64) -> bool {
        size_bytes <= self.limits().entry_bytes
            && self.published.is_ready.load(Ordering::Relaxed)
            && self.takes(size_bytes)
            && !self.buffers.is_disk_low()
    }

    pub(crate) fn has_memory_for(&self, size_bytes: u64) -> bool {
        self.buffered_bytes() + size_bytes <= self.limits().buffer_bytes
    }

    pub(crate) fn buffers(&self) -> &WriteBuffers {
        &self.buffers
    }

    /// The memory of the batches that are not in their segments yet.
    #[must_use]
    pub fn buffered_bytes(&self) -> u64 {
        self.buffers.memory_bytes()
    }

    /// Whether the disk is too full for these batches.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        self.buffered_bytes() > 0 && self.buffers.sample() < self.buffered_bytes() + SPARED_BYTES
    }

    /// Whether [`Journal::write_idle_buffers`] or [`Journal::retire`] may have something to do.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.size_bytes() > 0
            || !self.buffers.is_empty()
            || self.has_files() && self.buffers.is_disk_low_now()
    }

    /// Whether a frame can be written without creating a file first.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.published.has_files.load(Ordering::Relaxed)
    }

    /// Bytes of frames that a start would replay.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let Published { current_bytes, older_bytes, .. } = &self.published;
        current_bytes.load(Ordering::Relaxed) + older_bytes.load(Ordering::Relaxed)
    }

    /// How often a file of the journal was synced.
    #[must_use]
    pub fn sync_count(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Whether a file waits for [`Journal::retire`].
    #[must_use]
    pub fn wants_retiring(&self) -> bool {
        self.published.has_older.load(Ordering::Relaxed)
    }

    pub(crate) fn fence(&self, why: &str) -> bool {
        self.fenced.set(why.to_owned()).is_ok()
    }

    /// Why nothing may be written in the log directory any more.
    #[must_use]
    pub fn fenced(&self) -> Option<&str> {
        self.fenced.get().map(String::as_str)
    }

    fn check_usable(&self) -> io::Result<()> {
        self.fenced()
            .map_or(Ok(()), |why| Err(io::Error::other(format!("the log directory is offline: {why}"))))
    }

    fn fail(&self, what: &str, error: &io::Error) -> io::Error {
        self.fail_in(&self.dir, what, error)
    }

    fn fail_in(&self, dir: &Path, what: &str, error: &io::Error) -> io::Error {
        let why = format!("{what} in {}: {error}", dir.display());
        self.fence(&why);
        // Without the kind: a sync that lacked space must not be tried again.
        io::Error::other(why)
    }

    /// Runs a sync of segments in `dir` that may have entries. If it fails, these are never dropped.
    pub(crate) fn watch(&self, dir: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _syncing = self.syncing.begin();
        sync().map_err(
            |error| if is_out_of_files(&error) { error } else { self.fail_in(dir, "sync failed", &error) },
        )
    }

    /// Makes a file whose name is on disk. Unless the error is a passing one, the directory is fenced.
    fn make_file(&self, generation: u64) -> io::Result<JournalFile> {
        self.check_usable()?;
        let next = FramePosition { generation, ..FramePosition::default() };
        let made = self.files.open(&format::path(&self.dir, generation), Open::Direct).and_then(|file| {
            let mut made = JournalFile::new(file, JournalFormat::Recycled, next, 0);
            made.keep_room(0, &self.limits())?;
            self.sync_dir().map(|()| made)
        });
        made.or_else(|error| {
            let error = self.fail_unless_passing("cannot write the journal", error);
            self.remove_file(generation).and(Err(error))
        })
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.watch(&self.dir, || self.files.sync_dir(&self.dir))
    }

    fn turn_if_due(&self, writer: &mut Writer) {
        if self.current_fill() >= 1.0 {
            self.turn(writer);
        }
    }

    /// Makes the current file the older one, unless there is one, or the next file cannot be made.
    fn turn(&self, writer: &mut Writer) {
        if writer.older.is_some() {
            return;
        }
        // The frames of the next file state that this one is on disk.
        self.await_all(writer);
        let Some(JournalFile { next: end, .. }) = &writer.current else { return };
        let Ok(mut file) = writer.spare.take().map_or_else(|| self.make_file(end.generation + 1), Ok) else {
            return;
        };
        file.next.previous_end = end.position;
        writer.older = writer.current.replace(file);
        let mut live = lock(&self.live);
        live.older = Some(std::mem::take(&mut live.current));
        self.publish(writer);
    }

    fn publish(&self, writer: &Writer) {
        let [older, current, spare] =
            [&writer.older, &writer.current, &writer.spare].map(|file| file.as_ref().map(|file| file.next));
        let follows = |later: Option<FramePosition>, earlier: FramePosition| {
            later.is_some_and(|later| later.generation == earlier.generation + 1)
        };
        assert!(older.is_none_or(|older| follows(current, older)), "the current file follows the older one");
        assert!(
            spare.is_none() || older.is_none() && current.is_some_and(|current| follows(spare, current)),
            "a spare file is the only one beside the current one, and follows it"
        );
        let Published { current_bytes, older_bytes, has_files, has_older, is_direct, is_ready } =
            &self.published;
        has_older.store(older.is_some(), Ordering::Relaxed);
        is_direct.store(writer.current.as_ref().is_some_and(|file| file.is_direct), Ordering::Relaxed);
        current_bytes.store(current.map_or(0, |end| end.position), Ordering::Relaxed);
        older_bytes.store(older.map_or(0, |end| end.position), Ordering::Relaxed);
        has_files.store(current.is_some(), Ordering::Relaxed);
        is_ready.store(current.is_some(), Ordering::Relaxed);
    }

    /// The name by which entries refer to the log in `dir`; `None` if that is not in this log directory.
    pub(crate) fn name_of<'a>(&self, dir: &'a Path) -> Option<&'a str> {
        dir.file_name()?.to_str().filter(|_| dir.parent() == Some(&self.dir))
    }
}

/// Nothing that may panic happens in the middle of a change under these locks.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
