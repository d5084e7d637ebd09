//! One sync for many logs: the redo journal of a log directory. Appends do not know it. When logs are synced, their small unsynced
//! tails are copied into it, and only it is synced. The segments are synced later, and then the journal's file is removed.
//!
//! * An entry begins where the bytes of its segment end that are synced or in earlier entries.
//! * Before a segment with entries is cut, replaced or removed, a *void* entry cancels all earlier entries of its log.
//! * Entries are dropped or cancelled only after a sync of their segments, and never once any sync has failed: the next one may
//!   report success without having written anything.
//!
//! There are at most two files: the current one, and an older one that is being retired. No threads, no clock.
//!
//! Locks: `retiring`, `writer`, `live`, in this order. `syncing` is a leaf.

mod format;
mod replay;
mod running;
mod segments;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use ottla_protocol::ids::{Offset, Uuid};

use crate::files::{File, Files, Open, is_no_space, is_out_of_files, is_passing, remove_if_there};
use crate::log::SyncTicket;
use crate::planted::{Bug, planted};

use format::{FrameBuilder, Place};
use running::RunningSyncs;
use segments::Segments;

pub use replay::{exists, replay};

/// A file is extended with zeros to a multiple of this, since a sync that changes no length is faster.
const GROWTH_BYTES: u64 = 256 << 10;
/// A larger frame gets no zeros: the next one is likely to be as large, and not to fit into them.
const PADDED_FRAME_BYTES_MAX: u64 = GROWTH_BYTES / 2;
/// A file may hold [`JournalLimits::file_bytes`] for each so many logs with entries in it. Retiring it costs a write for each of them,
/// however little they have.
const LOGS_PER_FILE_SIZE: usize = 250;
/// But at most this many times, since a replay has both files in memory.
const FILE_SIZES_MAX: usize = 4;

/// How much the journal takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalLimits {
    /// Longer tails are synced directly: writing them twice costs more than a sync of their own.
    pub entry_bytes: u64,
    /// A file of this size is full, unless it has entries of very many logs.
    pub file_bytes: u64,
    /// Up to this many segments are synced one by one, more with their whole file system.
    pub few_segments: usize,
}

impl Default for JournalLimits {
    fn default() -> Self {
        Self { entry_bytes: 64 << 10, file_bytes: 32 << 20, few_segments: 32 }
    }
}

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
    pub file: Arc<dyn File>,
    /// The log withdraws the offer by dropping this.
    pub offer: Weak<()>,
}

/// The journal of one log directory.
#[derive(Debug)]
pub struct Journal {
    files: Arc<dyn Files>,
    dir: PathBuf,
    salt: [u8; 8],
    /// Set once it is enabled.
    limits: OnceLock<JournalLimits>,
    is_suspended: AtomicBool,
    /// Why nothing may be written in the log directory any more.
    fenced: OnceLock<String>,
    /// Held while a file is retired.
    retiring: Mutex<()>,
    /// Held while a frame is written and synced.
    writer: Mutex<Writer>,
    live: Mutex<Live>,
    /// Syncs of segments, until their failure is recorded. Only one of two syncs may be told of a write error.
    syncing: RunningSyncs,
    /// Bytes of frames in the current and in the older file. Changed under `writer`, and under `retiring` when the older one goes.
    current_bytes: AtomicU64,
    older_bytes: AtomicU64,
    syncs: AtomicU64,
}

#[derive(Debug, Default)]
struct Writer {
    /// Number of the current file.
    number: u64,
    /// The current file, once it is made.
    file: Option<Arc<dyn File>>,
    /// Whether its name is on disk.
    is_named: bool,
    /// Its length, with the zeros behind the frames.
    filled_to: u64,
    /// Where the frames of the previous file end.
    previous_end: u64,
}

/// The segments that have entries.
#[derive(Debug, Default)]
struct Live {
    current: Segments,
    /// Those of the older file, and its number.
    older: Option<(Segments, u64)>,
}

impl Journal {
    /// An empty journal that is not enabled. Earlier files must have been replayed.
    pub(crate) fn new(files: Arc<dyn Files>, dir: PathBuf, directory_id: Uuid) -> Self {
        Self {
            files,
            dir,
            salt: format::salt(directory_id),
            limits: OnceLock::new(),
            is_suspended: AtomicBool::new(false),
            fenced: OnceLock::new(),
            retiring: Mutex::default(),
            writer: Mutex::default(),
            live: Mutex::default(),
            syncing: RunningSyncs::default(),
            current_bytes: AtomicU64::new(0),
            older_bytes: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
        }
    }

    /// Lets the journal take entries from now on. The first limits stay.
    pub fn enable(&self, limits: JournalLimits) {
        self.limits.get_or_init(|| limits);
    }

    /// Takes no more entries in this process.
    pub(crate) fn suspend(&self) {
        self.is_suspended.store(true, Ordering::SeqCst);
    }

    /// Whether a tail of this size may become an entry.
    pub(crate) fn takes(&self, size_bytes: u64) -> bool {
        self.limits.get().is_some_and(|limits| size_bytes <= limits.entry_bytes)
            && !self.is_suspended.load(Ordering::SeqCst)
    }

    fn limits(&self) -> JournalLimits {
        self.limits.get().copied().unwrap_or_default()
    }

    /// The size at which the current file is full.
    fn file_bytes(&self) -> u64 {
        let sizes = (lock(&self.live).current.log_count() / LOGS_PER_FILE_SIZE).clamp(1, FILE_SIZES_MAX);
        self.limits().file_bytes.saturating_mul(sizes as u64)
    }

    /// Bytes of entries that a start would replay.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.current_bytes.load(Ordering::Relaxed) + self.older_bytes.load(Ordering::Relaxed)
    }

    /// How often a file of the journal was synced.
    #[must_use]
    pub fn sync_count(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Whether a file waits for [`Journal::retire`].
    #[must_use]
    pub fn wants_retiring(&self) -> bool {
        lock(&self.live).older.is_some()
    }

    /// Whether both files are full, so that no entry is taken before [`Journal::retire`].
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.current_bytes.load(Ordering::Relaxed) >= self.file_bytes() && self.wants_retiring()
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
        if self.limits.get().is_none() {
            return sync();
        }
        let _syncing = self.syncing.begin();
        sync().map_err(
            |error| if is_out_of_files(&error) { error } else { self.fail_in(dir, "sync failed", &error) },
        )
    }

    /// Makes the tails of these tickets durable, by one write and one sync; blocks. Returns how many it has taken. The caller runs
    /// [`SyncTicket::sync`] of each afterwards, which does what is left, and reports a failure.
    pub fn write(&self, tickets: &mut [SyncTicket]) -> usize {
        let mut writer = lock(&self.writer);
        if self.is_full() {
            return 0;
        }
        self.turn_if_full(&mut writer);
        let (mut frame, mut taken) = (FrameBuilder::new(), Vec::new());
        for ticket in tickets {
            let Some(tail) = ticket.tail(self).filter(|tail| self.accept(tail)) else { continue };
            // What cannot be read back is left to a direct sync.
            if frame.add_tail(tail).is_ok() {
                taken.push(ticket);
            }
        }
        if taken.is_empty() {
            return 0;
        }
        let outcome = match self.append(&mut writer, frame) {
            Err(error) if is_passing(&error) => return 0,
            outcome => outcome.map_err(|error| error.to_string()),
        };
        self.turn_if_full(&mut writer);
        taken.iter_mut().for_each(|ticket| ticket.set_journaled(outcome.clone()));
        taken.len()
    }

    /// Counts the tail's segment as one with entries, unless the offer is withdrawn. A log withdraws before it calls
    /// [`Journal::void`], so that either no entry is written, or the void entry follows it.
    fn accept(&self, tail: &Tail) -> bool {
        assert!(!tail.bytes.is_empty(), "an entry has bytes");
        let is_first = tail.base_offset == Offset(0) && tail.bytes.start == 0;
        assert!(is_first || !tail.is_new, "replay makes a new log from its first byte on");
        let mut live = lock(&self.live);
        let is_offered = tail.offer.strong_count() > 0;
        if is_offered {
            live.current.add(&tail.log, tail.base_offset, tail.is_new);
        }
        is_offered
    }

    /// Writes a frame and syncs it. Unless the error is a passing one, the directory is fenced.
    fn append(&self, writer: &mut Writer, frame: FrameBuilder) -> io::Result<()> {
        self.check_usable()?;
        let unless_passing =
            |error| if is_passing(&error) { error } else { self.fail("cannot write the journal", &error) };
        let file = self.current_file(writer).map_err(unless_passing)?;
        let position = self.current_bytes.load(Ordering::Relaxed);
        assert!(writer.is_named, "a file's name is on disk before its first frame");
        assert!(position <= writer.filled_to, "frames follow each other without a hole");
        let mut bytes = frame.finish(self.salt, Place { position, previous_end: writer.previous_end });
        let end = position + bytes.len() as u64;
        if end > writer.filled_to && end - position <= PADDED_FRAME_BYTES_MAX {
            let filled_to = end.next_multiple_of(GROWTH_BYTES).min(self.file_bytes()).max(end);
            bytes.resize((filled_to - position) as usize, 0);
        }
        if let Err(error) = file.write_all_at(&mut [IoSlice::new(&bytes)], position) {
            if is_no_space(&error) {
                // Records in what was written must not be read as frames, behind a shorter one.
                file.set_len(position).map_err(|error| self.fail("cannot truncate the journal", &error))?;
                writer.filled_to = position;
            }
            return Err(unless_passing(error));
        }
        writer.filled_to = writer.filled_to.max(position + bytes.len() as u64);
        if !planted(Bug::AckBeforeJournalSync) {
            file.sync_data().map_err(|error| self.fail("cannot sync the journal", &error))?;
        }
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.current_bytes.store(end, Ordering::Relaxed);
        Ok(())
    }

    /// The current file; makes it, durably, if this is its first frame.
    fn current_file(&self, writer: &mut Writer) -> io::Result<Arc<dyn File>> {
        let file = match writer.file.clone() {
            Some(file) => file,
            None => self.files.open(&format::path(&self.dir, writer.number), Open::Create)?,
        };
        writer.file = Some(Arc::clone(&file));
        if !writer.is_named {
            self.sync_dir()?;
            writer.is_named = true;
        }
        Ok(file)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.watch(&self.dir, || self.files.sync_dir(&self.dir))
    }

    fn turn_if_full(&self, writer: &mut Writer) {
        if self.current_bytes.load(Ordering::Relaxed) >= self.file_bytes() {
            self.turn(writer);
        }
    }

    /// Makes the current file the older one, unless there is one.
    fn turn(&self, writer: &mut Writer) {
        let mut live = lock(&self.live);
        self.assert_files(writer, &live);
        if live.older.is_some() || (writer.file.is_none() && live.current.is_empty()) {
            return;
        }
        live.older = Some((std::mem::take(&mut live.current), writer.number));
        let previous_end = self.current_bytes.swap(0, Ordering::Relaxed);
        self.older_bytes.store(previous_end, Ordering::Relaxed);
        *writer = Writer { number: writer.number + 1, previous_end, ..Writer::default() };
    }

    fn assert_files(&self, writer: &Writer, live: &Live) {
        let has_frames = self.current_bytes.load(Ordering::Relaxed) > 0;
        assert!(
            !has_frames || (writer.file.is_some() && writer.is_named),
            "frames are in a file whose name is on disk"
        );
        let older_bytes = self.older_bytes.load(Ordering::Relaxed);
        if let Some((_, number)) = &live.older {
            assert_eq!(number + 1, writer.number, "the current file follows the older one");
            // 0 at the end of its retirement.
            assert!([0, writer.previous_end].contains(&older_bytes), "nothing is added to the older file");
        } else {
            assert_eq!(older_bytes, 0, "a retired file has no entries");
        }
    }

    /// Syncs the segments that have entries in the oldest file, and removes that; blocks. Entries are taken meanwhile.
    ///
    /// # Errors
    /// No file descriptor was left, and it can be called again; or the directory is fenced.
    pub fn retire(&self) -> io::Result<()> {
        let _retiring = lock(&self.retiring);
        self.turn(&mut lock(&self.writer));
        let Some((segments, number)) = lock(&self.live).older.clone() else { return Ok(()) };
        if !planted(Bug::JournalDroppedEarly) {
            self.sync_segments(&segments)?;
        }
        let removed = remove_if_there(&*self.files, &format::path(&self.dir, number));
        removed.map_err(|error| self.fail("cannot remove a file of the journal", &error))?;
        // Until then its entries may come back, and have to be cancelled.
        self.sync_dir()?;
        self.older_bytes.store(0, Ordering::Relaxed);
        let retired = lock(&self.live).older.take().map(|(_, number)| number);
        assert_eq!(retired, Some(number), "the older file stays the same while it is retired");
        Ok(())
    }

    /// Retires all files that there are now.
    ///
    /// # Errors
    /// As [`Journal::retire`].
    pub fn drain(&self) -> io::Result<()> {
        self.retire()?;
        self.retire()
    }

    /// Succeeds if these segments are on disk, and no other sync has been told of an error in their place.
    fn sync_segments(&self, segments: &Segments) -> io::Result<()> {
        self.check_usable()?;
        // Not watched: it may take long, and hides no error from the sync of a file.
        let at_once = segments.sync_if_many(&*self.files, &self.dir, self.limits().few_segments);
        if !at_once.map_err(|error| self.fail("sync failed", &error))? {
            self.watch(&self.dir, || segments.sync_each(&*self.files, &self.dir))?;
        }
        self.syncing.wait_for_earlier();
        self.check_usable()
    }

    /// Makes these logs independent of the journal, durably, if they have entries for a segment that begins below `below`. They
    /// must not offer a tail meanwhile. Works on a full disk.
    ///
    /// # Errors
    /// As [`Journal::retire`].
    pub(crate) fn void<'a>(&self, logs: impl IntoIterator<Item = &'a str>, below: Offset) -> io::Result<()> {
        let (mut segments, mut voided) = (Segments::default(), Vec::new());
        for log in logs {
            let live = lock(&self.live);
            let all = || live.older.iter().flat_map(|(older, _)| older.of(log)).chain(live.current.of(log));
            if all().any(|(_, base_offset, _)| base_offset < below) {
                all().for_each(|(log, base_offset, is_new)| segments.add(log, base_offset, is_new));
                voided.push(log);
            }
        }
        if voided.is_empty() {
            return Ok(());
        }
        self.sync_segments(&segments)?;
        let mut frame = FrameBuilder::new();
        voided.iter().for_each(|log| frame.add_void(log));
        let appended = self.append(&mut lock(&self.writer), frame);
        match appended {
            Err(error) if is_no_space(&error) => return self.drain(),
            appended => appended?,
        }
        let Live { current, older } = &mut *lock(&self.live);
        for log in voided {
            current.remove(log);
            older.iter_mut().for_each(|(older, _)| older.remove(log));
        }
        Ok(())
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
