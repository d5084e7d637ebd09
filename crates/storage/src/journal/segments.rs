//! The segments that have entries in the journal, and their sync.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use crate::files::{Files, Open};
use crate::meta::PartitionMetadata;
use crate::names::segment_path;

/// By the name of a log's directory: base offsets, each with whether that directory is new.
#[derive(Clone, Debug, Default)]
pub(super) struct Segments(BTreeMap<Arc<str>, Vec<(Offset, bool)>>);

impl Segments {
    pub(super) fn add(&mut self, log: &Arc<str>, base_offset: Offset, is_new: bool) {
        let segments = self.0.entry(Arc::clone(log)).or_insert_with(|| Vec::with_capacity(1));
        match segments.last_mut() {
            Some(last) if last.0 == base_offset => last.1 |= is_new,
            Some(_) | None => segments.push((base_offset, is_new)),
        }
    }

    /// Removes the log's segments that begin below `below`.
    pub(super) fn remove(&mut self, log: &str, below: Offset) {
        let Some(segments) = self.0.get_mut(log) else { return };
        segments.retain(|(base_offset, _)| *base_offset >= below);
        if segments.is_empty() {
            self.0.remove(log);
        }
    }

    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&str) -> bool) {
        self.0.retain(|log, _| is_kept(log));
    }

    pub(super) fn log_count(&self) -> usize {
        self.0.len()
    }

    /// Each log with the base offset of its last segment here.
    pub(super) fn last_of_each(&self) -> impl Iterator<Item = (&str, Offset)> {
        self.0.iter().filter_map(|(log, segments)| Some((&**log, segments.iter().map(|it| it.0).max()?)))
    }

    pub(super) fn of(&self, log: &str) -> impl Iterator<Item = (&Arc<str>, Offset, bool)> {
        let found = self.0.get_key_value(log).into_iter();
        found.flat_map(|(log, segments)| segments.iter().map(move |&(base, is_new)| (log, base, is_new)))
    }

    /// Syncs the whole file system of the log directory `dir`, if there are more than `few` logs and that is possible. False if not.
    pub(super) fn sync_if_many(&self, files: &dyn Files, dir: &Path, few: usize) -> io::Result<bool> {
        if self.0.len() <= few {
            return Ok(false);
        }
        match files.sync_file_system(dir) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
            synced => synced.map(|()| true),
        }
    }

    /// Syncs the segments in the log directory `dir`, and the names and topic ids of new logs.
    pub(super) fn sync_each(&self, files: &dyn Files, dir: &Path) -> io::Result<()> {
        let mut has_new = false;
        for (log, segments) in &self.0 {
            for &(base_offset, is_new) in segments {
                has_new |= is_new;
                match sync_one(files, &dir.join(&**log), base_offset, is_new) {
                    // It was removed meanwhile, after a sync and a void entry.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    synced => synced?,
                }
            }
        }
        if has_new { files.sync_dir(dir) } else { Ok(()) }
    }
}

fn sync_one(files: &dyn Files, log_dir: &Path, base_offset: Offset, is_new: bool) -> io::Result<()> {
    files.open(&segment_path(log_dir, base_offset, "log"), Open::ReadWrite)?.sync_data()?;
    if is_new {
        PartitionMetadata::sync(files, log_dir)?;
        files.sync_dir(log_dir)?;
    }
    Ok(())
}
