//! Writes the entries of a journal back into their segments, before any log is opened. It can be repeated after any crash.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::{Offset, Uuid};

use super::buffers::SPARED_BYTES;
use super::format::{self, FramePosition, JournalEntry, JournalFormat, Redo};
use super::segments::Segments;
use super::{JournalLimits, marker};
use crate::files::{Entry, File, Files, Open, is_no_space, read_exact_at, read_into};
use crate::meta::{DirectoryTopic, MetaProperties, PartitionMetadata};
use crate::names::{base_offset_of, segment_path};
use crate::planted::{Bug, planted};

/// The threads of a replay, at most. They mostly wait for the file system.
const THREADS_MAX: usize = 8;
/// Fewer logs than this are not worth a thread.
const THREAD_LOGS_MIN: usize = 64;
/// From this many new logs on, their directories are made after the start. Each takes several times as long as a log's recovery.
pub(super) const DEFERRED_LOGS_MIN: usize = 1000;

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

/// The entries of a log that no void entry cancels, in their order.
type LogEntries<'a> = (&'a str, Vec<Redo<'a>>);

/// Whether a log directory with these entries has a journal, or should have one: it is in use, or was not shut down cleanly.
#[must_use]
pub fn exists(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| format::number_of(&entry.name).is_some() || entry.name == marker::FILE_NAME)
}

/// Replays the journal of the log directory `dir`, syncs what it has written, and removes the journal. The caller holds the
/// directory's lock. Returns warnings for an operator.
///
/// # Errors
/// The file system's, and the journal stays. `InvalidData` if it is damaged or missing: nothing was changed then.
pub fn replay(files: &dyn Files, dir: &Path) -> io::Result<Vec<String>> {
    run(files, dir, false).map(|(warnings, _)| warnings)
}

/// Like [`replay`], but the ends of logs may be left for [`super::Journal::resume`].
pub(crate) fn replay_at_start(
    files: &dyn Files,
    dir: &Path,
) -> io::Result<(Vec<String>, Option<Unfinished>)> {
    run(files, dir, true)
}

fn run(files: &dyn Files, dir: &Path, may_resume: bool) -> io::Result<(Vec<String>, Option<Unfinished>)> {
    let mut generations: Vec<u64> =
        files.list(dir)?.iter().filter_map(|entry| format::number_of(&entry.name)).collect();
    generations.sort_unstable();
    if generations.is_empty() {
        marker::check_absent(files, dir)?;
    }
    let meta = MetaProperties::read(files, dir).map_err(io::Error::other)?;
    let salt = format::salt(meta.map(|meta| meta.directory_id).unwrap_or_default());
    let contents =
        generations.iter().map(|generation| Ok((*generation, read(files, &format::path(dir, *generation))?)));
    let contents = contents.collect::<io::Result<Vec<_>>>()?;
    let mut ends = Vec::new();
    let logs = live_entries(dir, &contents, salt, &mut ends)?;
    let may_resume = may_resume && is_resumable(&ends);
    let needed_bytes = ends.iter().map(|(end, _)| end.position).sum::<u64>() + SPARED_BYTES;
    let new_logs =
        logs.iter().filter(|(_, entries)| entries.first().is_some_and(|first| first.is_new)).count();
    let mut deferred = if may_resume && files.available_bytes(dir)? < needed_bytes {
        Deferred::Ends
    } else if may_resume && new_logs >= DEFERRED_LOGS_MIN {
        Deferred::Directories
    } else {
        Deferred::Nothing
    };
    let redone = match redo_all(files, dir, &logs, deferred) {
        Err(error) if is_no_space(&error) && may_resume && deferred != Deferred::Ends => {
            deferred = Deferred::Ends;
            redo_all(files, dir, &logs, deferred)
        }
        redone => redone,
    }?;
    let (mut segments, mut warnings, mut lacking) = (Segments::default(), Vec::new(), Vec::new());
    for ((log, entries), redone) in logs.iter().zip(redone) {
        let name = Arc::from(*log);
        for entries in entries.chunk_by(|a, b| a.base_offset == b.base_offset) {
            segments.add(&name, entries[0].base_offset, entries[0].is_new);
        }
        match redone {
            Redone::Written => {}
            Redone::Dropped(why) => {
                warnings
                    .push(format!("records of {log} in the journal of {} are dropped: {why}", dir.display()));
            }
            Redone::Lacking(end) => lacking.push((name, end)),
        }
    }
    if !planted(Bug::JournalDroppedEarly) {
        sync(files, dir, segments.clone())?;
    }
    let unfinished = (!lacking.is_empty()).then_some(Unfinished { ends, segments, lacking });
    if let Some(Unfinished { ends, lacking, .. }) = &unfinished {
        generations.retain(|generation| ends.iter().all(|(end, _)| end.generation != *generation));
        let (dir, count) = (dir.display(), lacking.len());
        if deferred == Deferred::Ends {
            warnings.push(format!("{dir} is nearly full: its journal keeps the last records of {count} partitions until there is room"));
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
        [(_, JournalFormat::Recycled)] => true,
        [(older, _), (current, JournalFormat::Recycled)] => older.generation + 1 == current.generation,
        _ => false,
    }
}

fn sync(files: &dyn Files, dir: &Path, mut segments: Segments) -> io::Result<()> {
    if segments.sync_if_many(files, dir, JournalLimits::default().few_segments)? {
        // Such logs get no entries, but may have been moved there since.
        segments.retain(|log| files.is_on_other_file_system(&dir.join(log)));
    }
    segments.sync_each(files, dir)
}

fn read(files: &dyn Files, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open(path, Open::Read)?;
    let mut bytes = vec![0; usize::try_from(file.size_bytes()?).map_err(io::Error::other)?];
    read_exact_at(&*file, &mut bytes, 0)?;
    Ok(bytes)
}

/// Decodes the files, which come with their generations. Adds the ends of those that have frames to `ends`.
fn live_entries<'a>(
    dir: &Path,
    contents: &'a [(u64, Vec<u8>)],
    salt: [u8; 8],
    ends: &mut Vec<(FramePosition, JournalFormat)>,
) -> io::Result<Vec<LogEntries<'a>>> {
    let mut live: BTreeMap<&str, Vec<Redo<'_>>> = BTreeMap::new();
    let mut previous: Option<(PathBuf, u64)> = None;
    for (generation, bytes) in contents {
        let path = format::path(dir, *generation);
        let found = format::decode(bytes, *generation, salt).map_err(|why| damaged(&path, &why))?;
        if let Some((previous, end)) = previous.filter(|(_, end)| *end < found.end.previous_end) {
            return Err(damaged(&previous, &format!("it is damaged from byte {end} on")));
        }
        previous = Some((path, found.end.position));
        ends.extend((found.end.position > 0).then_some((found.end, found.format)));
        for (log, entry) in found.entries {
            let entries = live.entry(log).or_default();
            match entry {
                JournalEntry::Redo(redo) => entries.push(redo),
                JournalEntry::Void(_) if planted(Bug::ReplayIgnoresVoid) => {}
                JournalEntry::Void(below) => entries.retain(|redo| redo.base_offset >= below),
            }
        }
    }
    Ok(live.into_iter().collect())
}

fn damaged(path: &Path, why: &str) -> io::Error {
    let message = format!(
        "{}: {why}; acknowledged records may be missing from the logs. If other replicas have them, empty the log directory; \
         otherwise accept their loss by removing its files .ottla-journal-* and {}",
        path.display(),
        marker::FILE_NAME
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Writes the entries of all logs, in parallel if there are many.
fn redo_all(
    files: &dyn Files,
    dir: &Path,
    logs: &[LogEntries<'_>],
    deferred: Deferred,
) -> io::Result<Vec<Redone>> {
    let redo_some = |logs: &[LogEntries<'_>]| -> io::Result<Vec<Redone>> {
        logs.iter().map(|(log, entries)| redo_log(files, &dir.join(log), entries, deferred)).collect()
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

fn redo_log(
    files: &dyn Files,
    log_dir: &Path,
    entries: &[Redo<'_>],
    deferred: Deferred,
) -> io::Result<Redone> {
    let mut segments = entries.chunk_by(|a, b| a.base_offset == b.base_offset).peekable();
    while let Some(entries) = segments.next() {
        let may_lack = segments.peek().is_none()
            && match deferred {
                Deferred::Nothing => false,
                Deferred::Directories => entries[0].is_new && !files.exists(log_dir)?,
                Deferred::Ends => is_last(files, log_dir, entries[0].base_offset)?,
            };
        match redo_segment(files, log_dir, entries, may_lack)? {
            Redone::Written => {}
            other => return Ok(other),
        }
    }
    Ok(Redone::Written)
}

fn is_last(files: &dyn Files, log_dir: &Path, base_offset: Offset) -> io::Result<bool> {
    match files.list(log_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        listed => Ok(listed?.iter().all(|entry| base_offset_of(&entry.name, "log") <= Some(base_offset))),
    }
}

/// Writes the entries of one segment, even if it seems to have them: after a failed sync they are only in the page cache.
fn redo_segment(
    files: &dyn Files,
    log_dir: &Path,
    entries: &[Redo<'_>],
    may_lack: bool,
) -> io::Result<Redone> {
    let (first, path) = (&entries[0], segment_path(log_dir, entries[0].base_offset, "log"));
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
    let runs: Vec<_> = entries.chunk_by(|a, b| a.end() == b.position).collect();
    if first.is_new && may_lack && runs.len() == 1 && !(is_named && files.exists(&path)?) {
        return Ok(lacking(entries, true));
    }
    if first.is_new && !is_named {
        files.create_dir_all(log_dir)?;
        PartitionMetadata { topic_id: first.topic_id }.begin(files, log_dir)?;
    }
    let file = match files.open(&path, if first.is_new { Open::Create } else { Open::ReadWrite }) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(Redone::Dropped("their segment is missing"));
        }
        opened => opened?,
    };
    for (index, run) in runs.iter().enumerate() {
        if run[0].position > 0 && run[0].position > file.size_bytes()? {
            return Ok(Redone::Dropped("the records before them are missing"));
        }
        let count = if may_lack && index + 1 == runs.len() { count_present(&*file, run)? } else { run.len() };
        let mut parts: Vec<_> = run[..count].iter().map(|entry| IoSlice::new(entry.bytes)).collect();
        match file.write_all_at(&mut parts, run[0].position) {
            // Btrfs and ZFS need room even to write what is there.
            Err(error) if is_no_space(&error) && count_present(&*file, run)? >= count => {}
            written => written?,
        }
        if count < run.len() {
            return Ok(lacking(&run[count..], false));
        }
    }
    Ok(Redone::Written)
}

/// How many of these entries, from the first on, the file has.
fn count_present(file: &dyn File, run: &[Redo<'_>]) -> io::Result<usize> {
    let (size_bytes, mut found) = (file.size_bytes()?, Vec::new());
    for (index, entry) in run.iter().enumerate() {
        if entry.end() > size_bytes {
            return Ok(index);
        }
        read_into(file, &mut found, entry.bytes.len(), entry.position)?;
        if found != entry.bytes {
            return Ok(index);
        }
    }
    Ok(run.len())
}

fn lacking(run: &[Redo<'_>], lacks_directory: bool) -> Redone {
    let Redo { topic_id, base_offset, position, .. } = run[0];
    let bytes = run.iter().map(|entry| entry.bytes).collect::<Vec<_>>().concat();
    Redone::Lacking(LackingEnd { topic_id, base_offset, position, bytes, lacks_directory })
}
