//! Makes segments independent of the journal: those of a whole file, which is then recycled, or those of some logs.

use std::io;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::format::{self, FramePosition, JournalFormat};
use super::segments::Segments;
use super::{Journal, JournalFile, JournalLimits, Live, Writer, lock, marker};
use crate::files::{File, is_no_space, is_passing, remove_if_there};
use crate::pacing::IoClass;
use crate::planted::{Bug, planted};

/// After a write-back, this many times more segments may be synced one by one, since most of these syncs find
/// nothing to do. A sync of the file system would also write all indexes and unsynced tails in one burst.
const WRITTEN_BACK_FACTOR: usize = 64;

impl Journal {
    /// Writes the buffers of logs that have been idle since the last call, or all if the disk is nearly full; blocks.
    ///
    /// # Errors
    /// As [`Journal::retire`].
    pub fn write_idle_buffers(&self) -> io::Result<()> {
        let _retiring = lock(&self.retiring);
        self.check_usable()?;
        self.buffers.write_idle().map_err(|error| self.fail_unless_passing("write failed", error))
    }

    /// Writes and syncs the segments that have entries in the oldest file, and recycles that; blocks. Entries are taken meanwhile. A
    /// journal that has no entries gives its disk space back if the disk is nearly full.
    ///
    /// # Errors
    /// There was no room or no file descriptor, and it can be called again; or the directory is fenced.
    pub fn retire(&self) -> io::Result<()> {
        let retiring = lock(&self.retiring);
        let mut writer = lock(&self.writer);
        if self.size_bytes() > 0 {
            self.turn(&mut writer);
        }
        let Some(older) = &writer.older else {
            // With entries, it has found no room for a second file.
            let is_kept = self.size_bytes() == 0 && !self.buffers.is_disk_low_now();
            return if is_kept { Ok(()) } else { self.remove_files(&mut writer) };
        };
        let (generation, format) = (older.next.generation, older.format);
        drop(writer);
        let segments = lock(&self.live).older.clone().unwrap_or_default();
        drop(retiring);
        let JournalLimits { entry_bytes, few_segments, .. } = self.limits();
        let bytes_min = if self.pacer.device().avoids_bursts() { 1 } else { entry_bytes };
        let write_buffer = |(log, last)| {
            let _retiring = lock(&self.retiring);
            self.check_usable()?;
            if !planted(Bug::JournalRecycledEarly) {
                self.write_buffers([(log, last)].into_iter())?;
            }
            Ok(segments.dirty_files(log, bytes_min))
        };
        self.write_back(segments.last_of_each().map(write_buffer), IoClass::WriteBack, &|| Box::new(()))?;
        let _retiring = lock(&self.retiring);
        if lock(&self.writer).older.as_ref().is_none_or(|older| older.next.generation != generation) {
            // The journal was drained meanwhile.
            return Ok(());
        }
        let are_cheap = self.pacer.device().avoids_bursts() && segments.new_log_count() <= few_segments;
        if !planted(Bug::JournalDroppedEarly) {
            self.sync_segments(&segments, few_segments * if are_cheap { WRITTEN_BACK_FACTOR } else { 1 })?;
        }
        self.pacer.set_write_back_pressure(0.0);
        let released = lock(&self.writer).release(generation);
        self.sync_marker(released)?;
        // The generation is the number in the file's name, so a new name makes all frames stale at once, even on a full disk.
        let (old_name, new_name) =
            (format::path(&self.dir, generation), format::path(&self.dir, generation + 2));
        let is_recycled = format != JournalFormat::Growing
            && (self.files.rename(&old_name, &new_name).is_ok() || self.files.exists(&new_name)?);
        if !is_recycled {
            self.remove_file(generation)?;
        }
        // Until then its entries may come back, and have to be cancelled.
        self.sync_dir()?;
        let mut writer = lock(&self.writer);
        let next = FramePosition { generation: generation + 2, ..FramePosition::default() };
        writer.spare = writer.older.take().filter(|_| is_recycled).map(|older| JournalFile { next, ..older });
        lock(&self.live).older = None;
        self.publish(&writer);
        if self.size_bytes() == 0 {
            self.frame_memory.release();
        }
        Ok(())
    }

    /// Brings everything into its segments, durably, and removes all files.
    ///
    /// # Errors
    /// As [`Journal::retire`].
    pub fn drain(&self) -> io::Result<()> {
        let _retiring = lock(&self.retiring);
        self.remove_files(&mut lock(&self.writer))
    }

    fn remove_files(&self, writer: &mut Writer) -> io::Result<()> {
        self.await_all(writer);
        let Some(current) = writer.current.as_ref().map(|file| file.next.generation) else { return Ok(()) };
        let Live { current: newer, older } = lock(&self.live).clone();
        for segments in older.iter().chain([&newer]) {
            self.write_buffers(segments.last_of_each())?;
            self.sync_segments(segments, self.limits().few_segments)?;
        }
        // The older file goes first: a void entry must not go before the entries that it cancels.
        if writer.older.is_some() {
            self.sync_marker(writer.release(current - 1))?;
            self.remove_file(current - 1)?;
        }
        writer.spare = None;
        self.remove_file(current + 1)?;
        writer.marker = None;
        let unmarked = marker::remove(&*self.files, &self.dir);
        unmarked.map_err(|error| self.fail("cannot remove a file of the journal", &error))?;
        self.sync_dir()?;
        self.remove_file(current)?;
        // The entries stay known until they cannot come back. A new file is made only with a sync of the directory.
        *writer = Writer { next_generation: current + 2, ..Writer::default() };
        self.publish(writer);
        self.frame_memory.release();
        lock(&self.live).older = None;
        self.sync_dir()?;
        *lock(&self.live) = Live::default();
        Ok(())
    }

    /// Completes a [`Writer::release`]: after a power loss, the marker must not claim a file that was retired.
    fn sync_marker(&self, released: Option<io::Result<Arc<dyn File>>>) -> io::Result<()> {
        let Some(released) = released else { return Ok(()) };
        let file = released.map_err(|error| self.fail_unless_passing("cannot write the journal", error))?;
        file.sync_data().map_err(|error| self.fail("cannot sync the journal", &error))
    }

    pub(super) fn remove_file(&self, generation: u64) -> io::Result<()> {
        let removed = remove_if_there(&*self.files, &format::path(&self.dir, generation));
        removed.map(drop).map_err(|error| self.fail("cannot remove a file of the journal", &error))
    }

    /// Writes the buffers of these logs, each if its segment begins at or below the offset.
    fn write_buffers<'a>(&self, mut logs: impl Iterator<Item = (&'a str, Offset)>) -> io::Result<()> {
        let written = logs.try_for_each(|(log, last)| self.buffers.write_out(log, last.plus(1)));
        written.map_err(|error| self.fail_unless_passing("write failed", error))
    }

    /// Succeeds if what was written to these segments is on disk, and no other sync has been told of an error in their place.
    /// More than `few` logs are synced with their file system.
    fn sync_segments(&self, segments: &Segments, few: usize) -> io::Result<()> {
        self.check_usable()?;
        // Not watched: it may take long, and hides no error from the sync of a file.
        let at_once = segments.sync_if_many(&*self.files, &self.dir, few);
        if !at_once.map_err(|error| self.fail("sync failed", &error))? {
            segments.sync_each(&*self.files, &self.dir, |sync| self.watch(&self.dir, sync))?;
        }
        self.syncing.wait_for_earlier();
        self.check_usable()
    }

    /// Makes the segments of these logs that begin below `below` independent of the journal, durably. The logs must not offer a tail
    /// meanwhile. Works on a full disk, unless one of these segments has a buffer.
    ///
    /// # Errors
    /// As [`Journal::retire`].
    pub(crate) fn void(&self, logs: &[&str], below: Offset) -> io::Result<()> {
        self.write_buffers(logs.iter().map(|log| (*log, below.plus(-1))))?;
        let has_entries =
            |log: &&str| lock(&self.live).of(log).any(|(_, base_offset, _)| base_offset < below);
        let voided: Vec<&str> = logs.iter().copied().filter(has_entries).collect();
        if voided.is_empty() {
            return Ok(());
        }
        let mut segments = Segments::default();
        for log in &voided {
            for (log, base_offset, is_new) in lock(&self.live).of(log).filter(|it| it.1 < below) {
                segments.add(log, base_offset, is_new);
            }
        }
        self.sync_segments(&segments, self.limits().few_segments)?;
        match self.append_voids(&voided, below) {
            Err(error) if is_no_space(&error) => return self.drain(),
            appended => appended?,
        }
        let Live { current, older } = &mut *lock(&self.live);
        for segments in older.iter_mut().chain([current]) {
            voided.iter().for_each(|log| segments.remove(log, below));
        }
        Ok(())
    }

    pub(super) fn fail_unless_passing(&self, what: &str, error: io::Error) -> io::Error {
        if is_passing(&error) { error } else { self.fail(what, &error) }
    }
}
