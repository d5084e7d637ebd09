//! Writes the entries of a journal back into their segments, before any log is opened. It can be repeated after any crash.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use super::JournalLimits;
use super::format::{self, Redo};
use super::segments::Segments;
use crate::files::{Entry, Files, Open};
use crate::meta::{MetaError, MetaProperties, PartitionMetadata};
use crate::names::segment_path;
use crate::planted::{Bug, planted};

/// Whether a log directory with these entries has a journal: it is in use, or was not shut down cleanly.
#[must_use]
pub fn exists(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| format::number_of(&entry.name).is_some())
}

/// Replays the journal of the log directory `dir`, syncs what it has written, and removes the journal. The caller holds the
/// directory's lock. Returns warnings for an operator.
///
/// # Errors
/// The file system's, and the journal stays. `InvalidData` if it is damaged: nothing was changed then.
pub fn replay(files: &dyn Files, dir: &Path) -> io::Result<Vec<String>> {
    let mut numbers: Vec<u64> =
        files.list(dir)?.iter().filter_map(|entry| format::number_of(&entry.name)).collect();
    numbers.sort_unstable();
    let paths: Vec<PathBuf> = numbers.into_iter().map(|number| format::path(dir, number)).collect();
    let meta = MetaProperties::read(files, dir).map_err(io::Error::other)?;
    let salt = format::salt(meta.map(|meta| meta.directory_id).unwrap_or_default());
    let contents = paths.iter().map(|path| read(files, path)).collect::<io::Result<Vec<_>>>()?;
    let (mut segments, mut warnings) = (Segments::default(), Vec::new());
    for (log, entries) in live_entries(&paths, &contents, salt)? {
        let name = log.into();
        for entries in entries.chunk_by(|a, b| a.base_offset == b.base_offset) {
            segments.add(&name, entries[0].base_offset, entries[0].is_new);
            if let Some(why) = redo(files, &dir.join(log), entries)? {
                warnings
                    .push(format!("records of {log} in the journal of {} are dropped: {why}", dir.display()));
                break;
            }
        }
    }
    let few = JournalLimits::default().few_segments;
    if !planted(Bug::JournalDroppedEarly) {
        if segments.sync_if_many(files, dir, few)? {
            // Such logs get no entries, but may have been moved there since.
            segments.retain(|log| files.is_on_other_file_system(&dir.join(log)));
        }
        segments.sync_each(files, dir)?;
    }
    // The oldest first: a void entry must not go before the entries that it cancels.
    for path in paths {
        files.sync_dir(dir)?;
        files.remove_file(&path)?;
    }
    files.sync_dir(dir)?;
    Ok(warnings)
}

fn read(files: &dyn Files, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open(path, Open::Read)?;
    let mut bytes = vec![0; usize::try_from(file.size_bytes()?).map_err(io::Error::other)?];
    format::read_exact(&*file, &mut bytes, 0)?;
    Ok(bytes)
}

/// The entries of each log that no void entry cancels, in their order.
fn live_entries<'a>(
    paths: &[PathBuf],
    contents: &'a [Vec<u8>],
    salt: [u8; 8],
) -> io::Result<BTreeMap<&'a str, Vec<Redo<'a>>>> {
    let mut live: BTreeMap<&str, Vec<Redo<'_>>> = BTreeMap::new();
    let mut previous: Option<(&PathBuf, u64)> = None;
    for (path, bytes) in paths.iter().zip(contents) {
        let found = format::decode(bytes, salt).map_err(|why| damaged(path, &why))?;
        if let Some((previous, end)) = previous
            && found.previous_end.is_some_and(|expected| end < expected)
        {
            return Err(damaged(previous, &format!("it is damaged from byte {end} on")));
        }
        previous = Some((path, found.end));
        for (log, redo) in found.entries {
            match redo {
                Some(redo) => live.entry(log).or_default().push(redo),
                None if planted(Bug::ReplayIgnoresVoid) => {}
                None => drop(live.remove(log)),
            }
        }
    }
    Ok(live)
}

fn damaged(path: &Path, why: &str) -> io::Error {
    let message = format!(
        "{}: {why}; acknowledged records may be missing from the logs. If other replicas have them, empty the log directory; \
         otherwise accept their loss by removing its files .ottla-journal-*",
        path.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Writes the entries of one segment, even if it seems to have them: after a failed sync they are only in the page cache. Returns
/// why they do not belong there, which no crash causes, only somebody who has changed the files.
fn redo(files: &dyn Files, log_dir: &Path, entries: &[Redo<'_>]) -> io::Result<Option<&'static str>> {
    let first = &entries[0];
    match PartitionMetadata::read(files, log_dir) {
        Ok(Some(found)) if found.topic_id != first.topic_id => {
            return Ok(Some("its directory belongs to another topic"));
        }
        Err(MetaError::Io { source, .. }) => return Err(source),
        Ok(_) | Err(MetaError::Unreadable { .. } | MetaError::Foreign { .. }) => {}
    }
    if first.is_new {
        files.create_dir_all(log_dir)?;
        PartitionMetadata { topic_id: first.topic_id }.begin(files, log_dir)?;
    }
    let open = if first.is_new { Open::Create } else { Open::ReadWrite };
    let file = match files.open(&segment_path(log_dir, first.base_offset, "log"), open) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some("their segment is missing")),
        opened => opened?,
    };
    for run in entries.chunk_by(|a, b| a.position + a.bytes.len() as u64 == b.position) {
        if run[0].position > file.size_bytes()? {
            return Ok(Some("the records before them are missing"));
        }
        let bytes = run.iter().map(|entry| entry.bytes).collect::<Vec<_>>().concat();
        file.write_all_at(&mut [IoSlice::new(&bytes)], run[0].position)?;
    }
    Ok(None)
}
