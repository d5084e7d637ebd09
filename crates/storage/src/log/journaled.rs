//! The log's side of the journal: what it may buffer and offer, and leaving the journal before segments are cut, replaced or removed.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::store::SegmentStore;
use super::{Log, LogError};
use crate::directory::RESERVE_BYTES;
use crate::journal::{BufferedSegment, Journal, SPARED_BYTES};
use crate::segment::{Segment, SegmentFile};

/// The disk space that the removal of a log's segments may take for side files and for the journal. A smaller log may free nothing, so it
/// leaves half of the reserve to the others.
const REMOVAL_BYTES: u64 = 32 << 10;

/// When somebody may be told that an append is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledged {
    /// At once, so it has to survive the end of the process: it is written to its segment, with everything before it.
    BeforeSync,
    /// Only after a sync, so it may stay in memory behind the journal.
    AfterSync,
}

/// A log's state with regard to the journal.
#[derive(Debug, Default)]
pub(super) struct Journaled {
    /// The journal, and the log's name in it.
    link: Option<(Arc<Journal>, Arc<str>)>,
    /// This process has made the log's directory.
    has_made_dir: bool,
}

impl Journaled {
    pub(super) fn note_made_dir(&mut self) {
        self.has_made_dir = true;
    }

    pub(super) fn journal(&self) -> Option<&Arc<Journal>> {
        self.link.as_ref().map(|(journal, _)| journal)
    }

    /// The log's name in `journal`. A log may have been moved into another log directory while it waited for that one.
    pub(super) fn name_in(&self, journal: &Journal) -> Option<&Arc<str>> {
        self.link.as_ref().filter(|(own, _)| std::ptr::eq(&**own, journal)).map(|(_, name)| name)
    }

    /// The log leaves its log directory, with an empty buffer. The old journal must not touch the next one.
    pub(super) fn unlink(&mut self) {
        if let Some((journal, name)) = std::mem::take(self).link {
            journal.buffers().forget(&name);
        }
    }

    /// Whether an append of this size may stay in memory.
    pub(super) fn may_buffer(&self, size_bytes: u64, acknowledged: Acknowledged) -> bool {
        acknowledged == Acknowledged::AfterSync
            && self.journal().is_some_and(|it| it.buffers_append(size_bytes))
    }

    /// Keeps an append in the buffer of `active`, if that is allowed. A full buffer is written first, and so is this one if all
    /// together are full. `StorageFull` also if other buffers need the rest of the disk.
    pub(super) fn buffer(
        &self,
        active: &Segment,
        parts: &[IoSlice<'_>],
        acknowledged: Acknowledged,
    ) -> io::Result<bool> {
        let Some((journal, name)) = &self.link else { return Ok(false) };
        let size_bytes = parts.iter().map(|part| part.len() as u64).sum();
        if !journal.buffers().admit(size_bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if !self.may_buffer(size_bytes, acknowledged) {
            return Ok(false);
        }
        let has_room = |buffered: Range<u64>| {
            buffered.end == active.size_bytes
                && buffered.end - buffered.start + size_bytes <= journal.limits().large_bytes()
                && journal.has_memory_for(size_bytes)
        };
        if !active.log.buffered().is_none_or(has_room) {
            active.log.write_out()?;
        }
        if !journal.has_memory_for(size_bytes) {
            return Ok(false);
        }
        journal.buffers().push(name, active.base_offset, &active.log, active.size_bytes, parts);
        Ok(true)
    }
}

/// Writes a segment's buffer, unless that would take the last room of the disk.
pub(super) fn write_out(journal: Option<&Arc<Journal>>, file: &SegmentFile) -> io::Result<()> {
    journal.map_or_else(|| file.write_out(), |journal| journal.buffers().write_sparing(file))
}

/// Runs a sync of segments, see [`Journal::watch`].
pub(super) fn watched(
    journal: Option<&Arc<Journal>>,
    dir: &Path,
    sync: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    match journal {
        Some(journal) => journal.watch(dir, sync),
        None => sync(),
    }
}

impl Log {
    /// Lets the log's tickets be written to the journal of its log directory. It needs [`Log::set_metadata`] for that. A log on
    /// another file system stays out: a start before that is mounted would drop its entries.
    pub fn set_journal(&mut self, journal: Arc<Journal>) {
        let name = journal
            .name_of(&self.store.dir)
            .filter(|_| !self.store.files().is_on_other_file_system(&self.store.dir));
        let name = name.map(Arc::from);
        self.store.journaled.link = name.map(|name| (journal, name));
    }

    /// The bytes of the entry that can stand for the next sync, if nothing is unsynced but a short tail of the active segment.
    #[must_use]
    pub fn tail_bytes(&self) -> Option<u64> {
        self.short_tail().map(|(active, from, _)| active.size_bytes - from)
    }

    /// The active segment, where that tail begins, and whether the log's directory is new.
    pub(super) fn short_tail(&self) -> Option<(&Segment, u64, bool)> {
        let (journal, active) = (self.store.journaled.journal()?, self.store.segments.back()?);
        // Replay makes a new directory with a topic id and a first segment, and nothing else.
        let is_bare = self.store.journaled.has_made_dir
            && active.base_offset == Offset(0)
            && self.store.gaps_below == Offset(0)
            && self.store.truncations == 0;
        let (from, is_new) = self.store.durability.tail(is_bare)?;
        let fits = !self.epochs.is_due()
            && self.store.metadata.is_some()
            && active.size_bytes > from
            && journal.takes(active.size_bytes - from);
        fits.then_some((active, from, is_new))
    }

    /// Whether the log's directory is known to name its topic, since this process makes it.
    #[must_use]
    pub fn names_its_topic(&self) -> bool {
        self.store.journaled.has_made_dir && self.store.metadata.is_some()
    }

    /// Writes the batches that wait in the active segment's buffer, and makes the directory if that has waited, too.
    ///
    /// # Errors
    /// `NoSpace`, and `Io` if too many files are open: they stay in the buffer. `Failed`.
    pub fn write_buffer(&mut self) -> Result<(), LogError> {
        self.store.write_buffer()
    }
}

impl SegmentStore {
    pub(super) fn write_buffer(&mut self) -> Result<(), LogError> {
        let written =
            self.segments.back().map_or(Ok(()), |active| write_out(self.journaled.journal(), &active.log));
        written.map_err(|error| self.write_error("write failed", error))
    }

    /// Like [`Log::write_buffer`], when the segments are about to leave the disk: it may take the last room there, since their removal
    /// gives that back. The files of removed segments are then deleted without the usual delay, because other logs need the room for
    /// their buffers.
    pub(super) fn write_buffer_to_free_space(&mut self) -> Result<(), LogError> {
        match self.write_buffer() {
            Err(LogError::NoSpace) => {}
            written => return written,
        }
        let Some(active) = self.segments.back().filter(|active| active.log.is_made()) else {
            return Err(LogError::NoSpace);
        };
        let buffered_bytes = active.log.buffered().map_or(0, |buffered| buffered.end - buffered.start);
        let spared_bytes = match self.size_bytes().saturating_sub(buffered_bytes) {
            ..=REMOVAL_BYTES => RESERVE_BYTES / 2,
            on_disk if on_disk <= SPARED_BYTES => REMOVAL_BYTES,
            _ => 0,
        };
        let has_room = |free_bytes| free_bytes >= buffered_bytes + spared_bytes;
        if spared_bytes > 0 && !self.files().available_bytes(&self.dir).is_ok_and(has_room) {
            return Err(LogError::NoSpace);
        }
        let written = active.log.write_out();
        written.map_err(|error| self.write_error("write failed", error))?;
        self.deleted.skip_next_delay();
        Ok(())
    }

    /// To be called before a segment that begins below `below` is cut, replaced or removed: no replay writes to it afterwards.
    ///
    /// # Errors
    /// As [`Log::write_buffer`].
    pub(super) fn leave_journal(&mut self, below: Offset) -> Result<(), LogError> {
        self.durability.withdraw_offer();
        let Some((journal, name)) = &self.journaled.link else { return Ok(()) };
        let voided = journal.void(&[name], below);
        voided.map_err(|error| self.write_error("cannot cancel entries of the journal", error))
    }

    /// Gives the last segment that recovery has found, or a log without a directory, the buffer that a replay has left.
    pub(super) fn adopt_buffer(
        &mut self,
        BufferedSegment { base_offset, file }: BufferedSegment,
    ) -> io::Result<()> {
        let size_bytes = file.get()?.size_bytes()?;
        if !file.is_made() {
            self.journaled.note_made_dir();
            self.durability.note_lazy_names();
        }
        let found = self.segments.pop_last();
        let mut last = found.unwrap_or_else(|| Segment::new(&self.descriptors, &self.dir, base_offset, true));
        if last.base_offset != base_offset {
            return Err(io::Error::other("the segments have changed since the journal was replayed"));
        }
        last.log = file;
        self.segments.push(last.existing(size_bytes, base_offset));
        Ok(())
    }
}
