//! The segments that have entries in the journal, and their sync.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use ottla_protocol::ids::Offset;

use super::Tail;
use crate::files::{Files, Open};
use crate::meta::PartitionMetadata;
use crate::names::segment_path;
use crate::segment::SegmentFile;

/// By the name of a log's directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Segments(BTreeMap<Arc<str>, Vec<JournaledSegment>>);

#[derive(Clone, Debug)]
struct JournaledSegment {
    base_offset: Offset,
    /// Whether the log's directory is new.
    is_new: bool,
    /// Empty for entries that an earlier process has written.
    file: Weak<SegmentFile>,
}

impl Segments {
    pub(super) fn add(&mut self, log: &Arc<str>, base_offset: Offset, is_new: bool) {
        self.insert(log, JournaledSegment { base_offset, is_new, file: Weak::new() });
    }

    pub(super) fn add_tail(&mut self, tail: &Tail) {
        let Tail { base_offset, is_new, .. } = *tail;
        self.insert(&tail.log, JournaledSegment { base_offset, is_new, file: Arc::downgrade(&tail.file) });
    }

    fn insert(&mut self, log: &Arc<str>, mut segment: JournaledSegment) {
        let segments = self.0.entry(Arc::clone(log)).or_insert_with(|| Vec::with_capacity(1));
        let known = segments.pop_if(|last| last.base_offset == segment.base_offset);
        segment.is_new |= known.is_some_and(|known| known.is_new);
        segments.push(segment);
    }

    /// The log's segments in which this process has left at least `bytes_min` dirty.
    pub(super) fn dirty_files(&self, log: &str, bytes_min: u64) -> Vec<Arc<SegmentFile>> {
        let files = self.0.get(log).into_iter().flatten().filter_map(|segment| segment.file.upgrade());
        files.filter(|file| file.dirty.size_bytes() >= bytes_min).collect()
    }

    pub(super) fn new_log_count(&self) -> usize {
        self.0.values().flatten().filter(|segment| segment.is_new).count()
    }

    /// Removes the log's segments that begin below `below`.
    pub(super) fn remove(&mut self, log: &str, below: Offset) {
        let Some(segments) = self.0.get_mut(log) else { return };
        segments.retain(|segment| segment.base_offset >= below);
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
        self.0
            .iter()
            .filter_map(|(log, segments)| Some((&**log, segments.iter().map(|it| it.base_offset).max()?)))
    }

    pub(super) fn of(&self, log: &str) -> impl Iterator<Item = (&Arc<str>, Offset, bool)> {
        let found = self.0.get_key_value(log).into_iter();
        found.flat_map(|(log, segments)| segments.iter().map(move |it| (log, it.base_offset, it.is_new)))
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
    /// `run` is called with each sync.
    pub(super) fn sync_each(
        &self,
        files: &dyn Files,
        dir: &Path,
        run: impl Fn(&dyn Fn() -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<()> {
        for (log, segments) in &self.0 {
            for segment in segments {
                run(&|| match sync_one(files, &dir.join(&**log), segment.base_offset, segment.is_new) {
                    // It was removed meanwhile, after a sync and a void entry.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    synced => synced,
                })?;
            }
        }
        if self.new_log_count() > 0 { run(&|| files.sync_dir(dir)) } else { Ok(()) }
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
