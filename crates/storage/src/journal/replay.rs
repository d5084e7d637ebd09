//! Writes the entries of a journal back into their segments, before any log is opened. It can be repeated after any crash.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_protocol::ids::{Offset, Uuid};
use ottla_protocol::text::counted;

use super::buffers::SPARED_BYTES;
use super::contents::{EntryBytes, JournalContents, Run};
use super::format::{self, FramePosition, JournalFormat};
use super::segments::Segments;
use super::{JournalLimits, marker, moved};
use crate::files::{Entry, File, Files, Open, is_no_space, read_into};
use crate::meta::{DirectoryTopic, PartitionMetadata};
use crate::names::{base_offset_of, current_dir_name, segment_path};
use crate::planted::{Bug, planted};

/// Identifies the warning that a replay has dropped records, which the simulation treats as a failure.
pub const DROPPED_RECORDS_PHRASE: &str = "in the journal";

/// The threads of a replay, at most. They mostly wait for the file system.
const THREADS_MAX: usize = 8;
/// Fewer logs than this are not worth a thread.
const THREAD_LOGS_MIN: usize = 64;
/// From this many new logs on, their directories are made after the start. Each takes several times as long as a log's recovery.
pub(super) const DEFERRED_LOGS_MIN: usize = 1000;
/// A thread copies about this much at a time.
const COPY_BYTES: u64 = 1 << 20;

/// What a replay does not write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deferred {
    Nothing,
    /// New logs that have no directory.
    Directories,
    /// Also what the last segments of the others lack.
    Ends,
}

/// What is left of a replay that has not written everything.
#[derive(Debug)]
pub(crate) struct Unfinished {
    /// Where the frames of each file end, the oldest first.
    pub(super) ends: Vec<(FramePosition, JournalFormat)>,
    pub(super) segments: Segments,
    pub(crate) lacking: Vec<(Arc<str>, LackingEnd)>,
}

/// The batches that the last segment of a log lacks.
#[derive(Debug)]
pub(crate) struct LackingEnd {
    pub(super) topic_id: Uuid,
    pub(super) base_offset: Offset,
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
    pub(super) lacks_directory: bool,
}

/// What became of the entries of a segment.
enum Redone {
    Written,
    /// They do not belong there, for this reason. No crash causes that, only somebody who has changed the files.
    Dropped(&'static str),
    Lacking(LackingEnd),
}

/// One attempt to write the entries of all logs.
struct Replay<'a> {
    files: &'a dyn Files,
    dir: &'a Path,
    contents: &'a JournalContents,
    deferred: Deferred,
    /// The bytes that were left in memory.
    kept_bytes: AtomicU64,
}

/// Whether a log directory with these entries has a journal, or should have one: it is in use, or was not shut down cleanly.
#[must_use]
pub fn exists(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| format::number_of(&entry.name).is_some() || entry.name == marker::FILE_NAME)
}

/// Replays the journal of the log directory `dir`, syncs what it has written, and removes the journal. The caller holds the
/// directory's lock. `log_dirs` are all log directories of the broker. Returns warnings for an operator.
///
/// # Errors
/// The file system's, and the journal stays. `InvalidData` if it is damaged or missing, and [`super::MovedPartitions`] inside the error if
/// logs were moved away from it: nothing was replayed then.
pub fn replay(files: &dyn Files, dir: &Path, log_dirs: &[PathBuf]) -> io::Result<Vec<String>> {
    run(files, dir, log_dirs, false).map(|(warnings, _)| warnings)
}

/// Like [`replay`], but the ends of logs may be left for [`super::Journal::resume`].
pub(crate) fn replay_at_start(
    files: &dyn Files,
    dir: &Path,
    log_dirs: &[PathBuf],
) -> io::Result<(Vec<String>, Option<Unfinished>)> {
    run(files, dir, log_dirs, true)
}

fn run(
    files: &dyn Files,
    dir: &Path,
    log_dirs: &[PathBuf],
    may_resume: bool,
) -> io::Result<(Vec<String>, Option<Unfinished>)> {
    let contents = JournalContents::read(files, dir)?;
    rename_colliding(files, dir)?;
    moved::check(files, dir, log_dirs, &contents)?;
    let mut generations: Vec<u64> = contents.files.iter().map(|file| file.end.generation).collect();
    let with_frames = contents.files.iter().filter(|file| file.end.position > 0);
    let ends: Vec<_> = with_frames.map(|file| (file.end, file.format)).collect();
    let may_resume = may_resume && is_resumable(&ends);
    let needed_bytes = contents.size_bytes() + SPARED_BYTES;
    let new_logs =
        contents.logs.values().filter(|runs| runs.first().is_some_and(|first| first.is_new)).count();
    let mut deferred = if may_resume && files.available_bytes(dir)? < needed_bytes {
        Deferred::Ends
    } else if may_resume && new_logs >= DEFERRED_LOGS_MIN {
        Deferred::Directories
    } else {
        Deferred::Nothing
    };
    let redo_all =
        |deferred| Replay { files, dir, contents: &contents, deferred, kept_bytes: 0.into() }.redo_all();
    let redone = match redo_all(deferred) {
        Err(error) if is_no_space(&error) && may_resume && deferred != Deferred::Ends => {
            deferred = Deferred::Ends;
            redo_all(deferred)
        }
        redone => redone,
    }?;
    let (mut segments, mut warnings, mut lacking) = (Segments::default(), Vec::new(), Vec::new());
    for ((log, runs), redone) in contents.logs.iter().zip(redone) {
        for runs in runs.chunk_by(|a, b| a.base_offset == b.base_offset) {
            segments.add(log, runs[0].base_offset, runs[0].is_new);
        }
        match redone {
            Redone::Written => {}
            Redone::Dropped(why) => {
                warnings.push(format!(
                    "records of {log} {DROPPED_RECORDS_PHRASE} of {} are dropped: {why}",
                    dir.display()
                ));
            }
            Redone::Lacking(end) => lacking.push((Arc::clone(log), end)),
        }
    }
    drop(contents);
    if !planted(Bug::JournalDroppedEarly) {
        sync(files, dir, segments.clone())?;
    }
    let unfinished = (!lacking.is_empty()).then_some(Unfinished { ends, segments, lacking });
    if let Some(Unfinished { ends, lacking, .. }) = &unfinished {
        generations.retain(|generation| ends.iter().all(|(end, _)| end.generation != *generation));
        let (dir, count) = (dir.display(), counted(lacking.len(), "partition"));
        if deferred == Deferred::Ends {
            warnings.push(format!(
                "{dir} is nearly full: its journal keeps the last records of {count} until there is room"
            ));
        }
    } else {
        marker::remove(files, dir)?;
    }
    // The oldest first: a void entry must not go before the entries that it cancels.
    for generation in generations {
        files.sync_dir(dir)?;
        files.remove_file(&format::path(dir, generation))?;
    }
    files.sync_dir(dir)?;
    Ok((warnings, unfinished))
}

fn is_resumable(ends: &[(FramePosition, JournalFormat)]) -> bool {
    match ends {
        [(_, format)] => *format != JournalFormat::Growing,
        [(older, _), (current, format)] => {
            *format != JournalFormat::Growing && older.generation + 1 == current.generation
        }
        _ => false,
    }
}

fn sync(files: &dyn Files, dir: &Path, mut segments: Segments) -> io::Result<()> {
    if segments.sync_if_many(files, dir, JournalLimits::default().few_segments)? {
        // Such logs get no entries, but may have been moved there since.
        segments.retain(|log| files.is_on_other_file_system(&dir.join(log)));
    }
    segments.sync_each(files, dir, |sync| sync())
}

/// Renames partition directories that have the names of the journal's files. The replay syncs the new names.
fn rename_colliding(files: &dyn Files, dir: &Path) -> io::Result<()> {
    for entry in files.list(dir)?.iter().filter(|entry| entry.is_dir) {
        let name = current_dir_name(&entry.name);
        if name != entry.name {
            files.rename(&dir.join(&entry.name), &dir.join(&*name))?;
        }
    }
    Ok(())
}

fn is_last(files: &dyn Files, log_dir: &Path, base_offset: Offset) -> io::Result<bool> {
    match files.list(log_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        listed => Ok(listed?.iter().all(|entry| base_offset_of(&entry.name, "log") <= Some(base_offset))),
    }
}

impl Replay<'_> {
    /// Writes the entries of all logs, in parallel if there are many.
    fn redo_all(&self) -> io::Result<Vec<Redone>> {
        let logs: Vec<_> = self.contents.logs.iter().collect();
        let redo_some = |logs: &[(&Arc<str>, &Vec<Run>)]| -> io::Result<Vec<Redone>> {
            logs.iter().map(|(log, runs)| self.redo_log(&self.dir.join(&***log), runs)).collect()
        };
        let mut shares = logs.chunks(logs.len().div_ceil(THREADS_MAX).max(THREAD_LOGS_MIN));
        let own = shares.next().unwrap_or_default();
        std::thread::scope(|scope| {
            let spawn = |share| std::thread::Builder::new().spawn_scoped(scope, move || redo_some(share));
            let threads = shares.map(spawn).collect::<io::Result<Vec<_>>>()?;
            let mut redone = redo_some(own)?;
            for thread in threads {
                redone.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(redone)
        })
    }

    fn redo_log(&self, log_dir: &Path, runs: &[Run]) -> io::Result<Redone> {
        let mut segments = runs.chunk_by(|a, b| a.base_offset == b.base_offset).peekable();
        while let Some(runs) = segments.next() {
            let may_lack = segments.peek().is_none()
                && match self.deferred {
                    Deferred::Nothing => false,
                    Deferred::Directories => runs[0].is_new && !self.files.exists(log_dir)?,
                    Deferred::Ends => is_last(self.files, log_dir, runs[0].base_offset)?,
                };
            match self.redo_segment(log_dir, runs, may_lack)? {
                Redone::Written => {}
                other => return Ok(other),
            }
        }
        Ok(Redone::Written)
    }

    /// Writes the entries of one segment, even if it seems to have them: after a failed sync they are only in the page cache.
    fn redo_segment(&self, log_dir: &Path, runs: &[Run], may_lack: bool) -> io::Result<Redone> {
        let (files, first, path) = (self.files, &runs[0], segment_path(log_dir, runs[0].base_offset, "log"));
        let metadata = PartitionMetadata { topic_id: first.topic_id };
        let is_named = match metadata.judge(files, log_dir)? {
            DirectoryTopic::Other => return Ok(Redone::Dropped("its directory belongs to another topic")),
            DirectoryTopic::OwnButDamaged { is_blank: true } if first.is_new && !may_lack => {
                metadata.begin(files, log_dir).map(|()| true)?
            }
            // Opening the log repairs the file.
            DirectoryTopic::Own | DirectoryTopic::OwnButDamaged { .. } => true,
            DirectoryTopic::Absent | DirectoryTopic::Unnamed { .. } | DirectoryTopic::Unknown(_) => false,
        };
        let lacks_all = first.is_new && may_lack && runs.len() == 1 && !(is_named && files.exists(&path)?);
        if lacks_all && self.may_keep(&first.entries)? {
            return self.lacking(first, 0, true);
        }
        if first.is_new && !is_named {
            files.create_dir_all(log_dir)?;
            metadata.begin(files, log_dir)?;
        }
        let file = match files.open(&path, if first.is_new { Open::Create } else { Open::ReadWrite }) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Redone::Dropped("their segment is missing"));
            }
            opened => opened?,
        };
        for (index, run) in runs.iter().enumerate() {
            if run.range.start > 0 && run.range.start > file.size_bytes()? {
                return Ok(Redone::Dropped("the records before them are missing"));
            }
            let mut count = run.entries.len();
            if may_lack && !lacks_all && index + 1 == runs.len() {
                let present = self.count_present(&*file, run)?;
                if self.may_keep(&run.entries[present..])? {
                    count = present;
                }
            }
            match self.write(&*file, &run.entries[..count], run.range.start) {
                // Btrfs and ZFS need room even to write what is there.
                Err(error) if is_no_space(&error) && self.count_present(&*file, run)? >= count => {}
                written => written?,
            }
            if count < run.entries.len() {
                return self.lacking(run, count, false);
            }
        }
        Ok(Redone::Written)
    }

    /// Whether these entries are to stay in memory. After a power loss the segments may lack more than the write buffers ever held; the
    /// excess stays only if the disk has no room for it.
    fn may_keep(&self, entries: &[EntryBytes]) -> io::Result<bool> {
        let size_bytes = size_bytes(entries);
        let kept_bytes = self.kept_bytes.fetch_add(size_bytes, Ordering::Relaxed) + size_bytes;
        Ok(kept_bytes <= JournalLimits::default().buffer_bytes
            || self.deferred == Deferred::Ends
                && self.files.available_bytes(self.dir)? < size_bytes + THREADS_MAX as u64 * SPARED_BYTES)
    }

    fn write(&self, file: &dyn File, mut entries: &[EntryBytes], mut position: u64) -> io::Result<()> {
        let mut bytes = Vec::new();
        while !entries.is_empty() {
            let mut sum = 0;
            let last = entries.iter().position(|entry| {
                sum += entry.size_bytes();
                sum >= COPY_BYTES
            });
            let (some, rest) = entries.split_at(last.map_or(entries.len(), |last| last + 1));
            self.contents.read_entries(some, &mut bytes)?;
            file.write_all_at(&mut [IoSlice::new(&bytes)], position)?;
            (entries, position) = (rest, position + sum);
        }
        Ok(())
    }

    /// How many entries of a run, from the first on, the file has.
    fn count_present(&self, file: &dyn File, run: &Run) -> io::Result<usize> {
        let (size_bytes, mut position) = (file.size_bytes()?, run.range.start);
        let (mut expected, mut found) = (Vec::new(), Vec::new());
        for (index, entry) in run.entries.iter().enumerate() {
            if position + entry.size_bytes() > size_bytes {
                return Ok(index);
            }
            self.contents.read_entries(&[*entry], &mut expected)?;
            read_into(file, &mut found, expected.len(), position)?;
            if found != expected {
                return Ok(index);
            }
            position += entry.size_bytes();
        }
        Ok(run.entries.len())
    }

    /// Reads the entries of a run but its first `present` into memory.
    fn lacking(&self, run: &Run, present: usize, lacks_directory: bool) -> io::Result<Redone> {
        let (&Run { topic_id, base_offset, .. }, mut bytes) = (run, Vec::new());
        self.contents.read_entries(&run.entries[present..], &mut bytes)?;
        let position = run.range.end - bytes.len() as u64;
        Ok(Redone::Lacking(LackingEnd { topic_id, base_offset, position, bytes, lacks_directory }))
    }
}

fn size_bytes(entries: &[EntryBytes]) -> u64 {
    entries.iter().map(|entry| entry.size_bytes()).sum()
}
