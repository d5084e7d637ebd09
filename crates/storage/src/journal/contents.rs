//! Verifies the files of a journal and indexes their entries. The batches stay in the files, which may be much larger than the memory
//! that the broker needs at work. Nothing is changed here, so a broker may be running meanwhile.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::{Offset, Uuid};

use super::format::{self, FramePosition, JournalEntry, JournalFormat, Redo};
use super::marker::{self, SyncedFrames};
use crate::files::{File, Files, Open, is_passing, read_exact_at};
use crate::meta::MetaProperties;
use crate::names::{current_dir_name, segment_path};
use crate::planted::{Bug, planted};

/// How often [`JournalContents::read_in_use`] reads a journal that keeps changing.
const READS_MAX: usize = 10;

/// The entries of a journal that no void entry cancels.
#[derive(Debug, Default)]
pub struct JournalContents {
    /// The oldest first.
    pub(super) files: Vec<ScannedFile>,
    /// By the name of a log's directory, in the order of the entries.
    pub(super) logs: BTreeMap<Arc<str>, Vec<Run>>,
}

#[derive(Debug)]
pub(super) struct ScannedFile {
    file: Arc<dyn File>,
    /// The bytes of the frames in earlier files.
    start: u64,
    pub(super) end: FramePosition,
    pub(super) format: JournalFormat,
}

/// Entries of one segment without a gap between them.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) topic_id: Uuid,
    pub(super) base_offset: Offset,
    /// The log's directory was new at the first entry.
    pub(super) is_new: bool,
    /// Their positions in the segment.
    pub(super) range: Range<u64>,
    pub(super) entries: Vec<EntryBytes>,
}

/// Where the batches of an entry are, counted through all files. It is packed, since a journal may have millions of entries.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
pub(super) struct EntryBytes {
    at: u64,
    len: u32,
}

impl EntryBytes {
    pub(super) fn size_bytes(self) -> u64 {
        self.len.into()
    }
}

impl JournalContents {
    /// Reads the journal of the log directory `dir`, which a broker may be using. A file that is recycled during the read looks damaged,
    /// so an error counts only if it repeats.
    ///
    /// # Errors
    /// The journal is damaged or missing, or cannot be read.
    pub fn read_in_use(files: &dyn Files, dir: &Path) -> io::Result<Self> {
        let mut read = Self::read(files, dir);
        for _ in 1..READS_MAX {
            let Err(before) = read.as_ref().map_err(ToString::to_string) else { break };
            read = Self::read(files, dir);
            if read.as_ref().is_err_and(|error| error.to_string() == before) {
                break;
            }
        }
        read
    }

    /// Whether the journal has batches of the log whose directory has this name.
    #[must_use]
    pub fn has_log(&self, log: &str) -> bool {
        self.logs.get(log).is_some_and(|runs| !runs.is_empty())
    }

    /// Whether a replay writes the byte at `position` of the file `segment`.
    #[must_use]
    pub fn covers(&self, segment: &Path, position: u64) -> bool {
        let runs = |dir: &Path| self.logs.get(dir.file_name()?.to_str()?);
        segment.parent().is_some_and(|dir| {
            let mut covering = runs(dir).into_iter().flatten().filter(|run| run.range.contains(&position));
            covering.any(|run| segment_path(dir, run.base_offset, "log") == segment)
        })
    }

    pub(super) fn read(files: &dyn Files, dir: &Path) -> io::Result<Self> {
        // The marker is read first, since it claims only what was written before it.
        let synced =
            marker::read(files, dir).map_err(|error| unusable(&dir.join(marker::FILE_NAME), error))?;
        let entries = files.list(dir)?.into_iter().filter(|entry| !entry.is_dir);
        let mut generations: Vec<u64> = entries.filter_map(|entry| format::number_of(&entry.name)).collect();
        generations.sort_unstable();
        let mut contents = Self::default();
        if generations.is_empty() {
            return marker::check_absent(files, dir).map(|()| contents);
        }
        let meta = MetaProperties::read(files, dir).map_err(io::Error::other)?;
        let salt = format::salt(meta.map(|meta| meta.directory_id).unwrap_or_default());
        for generation in generations {
            let path = format::path(dir, generation);
            let added =
                files.open(&path, Open::Read).and_then(|file| contents.add_file(file, generation, salt));
            added.map_err(|error| unusable(&path, error))?;
        }
        contents.find_loss(dir, synced).map_or(Ok(contents), |(path, why)| Err(damaged(&path, &why)))
    }

    fn add_file(&mut self, file: Arc<dyn File>, generation: u64, salt: [u8; 8]) -> io::Result<()> {
        let start = self.size_bytes();
        let (end, format) = format::scan(&*file, generation, salt, |log, entry| {
            let log = current_dir_name(log);
            let runs = match self.logs.get_mut(&*log) {
                Some(runs) => runs,
                None => self.logs.entry(log.into()).or_default(),
            };
            match entry {
                JournalEntry::Redo(redo) => add_entry(runs, &redo, start),
                JournalEntry::Void(_) if planted(Bug::ReplayIgnoresVoid) => {}
                JournalEntry::Void(below) => runs.retain(|run| run.base_offset >= below),
            }
        })?;
        self.files.push(ScannedFile { file, start, end, format });
        Ok(())
    }

    /// A file that lacks frames which the next file or the marker shows to have been synced, and what is wrong with it.
    fn find_loss(&self, dir: &Path, synced: Option<SyncedFrames>) -> Option<(PathBuf, String)> {
        let check_end = |end: FramePosition, synced_end: u64| {
            let why = format!(
                "it is damaged from byte {} on, but was synced up to byte {synced_end}",
                end.position
            );
            (end.position < synced_end).then(|| (format::path(dir, end.generation), why))
        };
        let by_next = self.files.windows(2).find_map(|pair| check_end(pair[0].end, pair[1].end.previous_end));
        by_next.or_else(|| {
            let SyncedFrames { oldest, newest, end } = synced?;
            (oldest..=newest).find_map(|generation| {
                match self.files.iter().find(|file| file.end.generation == generation) {
                    None => Some((format::path(dir, generation), "it is missing".to_owned())),
                    Some(file) => check_end(file.end, if generation == newest { end } else { 0 }),
                }
            })
        })
    }

    /// The bytes of all frames.
    pub(super) fn size_bytes(&self) -> u64 {
        self.files.last().map_or(0, |last| last.start + last.end.position)
    }

    /// Replaces the contents of `bytes` with the batches of these entries.
    pub(super) fn read_entries(&self, entries: &[EntryBytes], bytes: &mut Vec<u8>) -> io::Result<()> {
        let len = entries.iter().map(|entry| entry.len as usize).sum();
        if bytes.len() < len {
            // New memory is zeroed by the system, which is faster than `resize`.
            *bytes = vec![0; len];
        }
        bytes.truncate(len);
        let mut rest = &mut bytes[..];
        for &EntryBytes { at, len } in entries {
            let file = self.files.iter().rfind(|file| file.start <= at).expect("the first file starts at 0");
            let part = rest.split_off_mut(..len as usize).expect("the lengths were summed up");
            read_exact_at(&*file.file, part, at - file.start)?;
        }
        Ok(())
    }
}

fn add_entry(runs: &mut Vec<Run>, redo: &Redo, file_start: u64) {
    let &Redo { topic_id, base_offset, position, at, len, is_new } = redo;
    let (entry, end) = (EntryBytes { at: file_start + at, len }, position + u64::from(len));
    match runs.last_mut().filter(|run| run.base_offset == base_offset && run.range.end == position) {
        Some(run) => {
            run.range.end = end;
            run.entries.push(entry);
        }
        None => runs.push(Run { topic_id, base_offset, is_new, range: position..end, entries: vec![entry] }),
    }
}

fn unusable(path: &Path, error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData => damaged(path, &error.to_string()),
        io::ErrorKind::PermissionDenied => error,
        _ if is_passing(&error) => error,
        _ => damaged(path, &format!("it cannot be read ({error})")),
    }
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
