//! Copies a log that is in use, in rounds. Each is planned under the owner's lock and runs without it, so that what it reads may be cut or
//! replaced meanwhile. The next plan finds that out, and has such a segment copied again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_protocol::ids::Offset;

use super::deleted::DELETED_SUFFIX;
use super::{CLEANED_SUFFIX, Log, SIDE_EXTENSIONS};
use crate::files::{File, Files, Open, copy_part};
use crate::meta::{PARTITION_METADATA_FILE, PartitionMetadata};
use crate::names::{COPY_MARK, DAMAGED_EXTENSION, segment_path};
use crate::pacing::{IoClass, PacedFile};
use crate::planted::{Bug, planted};
use crate::segment::{Segment, SegmentFile};

/// What may be left to copy while the log is locked.
const REST_BYTES_MAX: u64 = 16 << 20;
const REST_SEGMENTS_MAX: usize = 16;

/// The copy of a log. Everything in it is synced when it is written; its names only at the end.
#[derive(Debug)]
pub struct LogCopy {
    files: Arc<dyn Files>,
    source_dir: PathBuf,
    pub(crate) dir: PathBuf,
    /// As of the last plan, in offset order.
    segments: Vec<SegmentCopy>,
    /// The segment at which the round continues; `None` before its first step.
    next: Option<usize>,
    /// Whether the files are there that never change.
    is_begun: bool,
}

#[derive(Debug)]
struct SegmentCopy {
    /// These two tell whether a segment still holds what was read. Weak, so that a deleted file is not kept open.
    source: Weak<SegmentFile>,
    cuts: u32,
    base_offset: Offset,
    next_offset: Offset,
    size_bytes: u64,
    /// It is closed, and its side files are written.
    is_settled: bool,
    /// `None` while it has no file.
    copied_bytes: Option<u64>,
    has_side_files: bool,
    /// Why it could not be copied. That means nothing if it has changed since.
    error: Option<io::Error>,
}

/// Whether a step waits for the pacers of the two devices. The last round does not: it holds the log's lock.
#[derive(Clone, Copy, Debug)]
enum Pacing {
    Paced,
    Unpaced,
}

impl Pacing {
    fn apply(self, file: Arc<dyn File>) -> Arc<dyn File> {
        match self {
            Self::Paced => Arc::new(PacedFile::new(file, IoClass::Move)),
            Self::Unpaced => file,
        }
    }
}

/// How far a copy is, by the last plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// Bytes of segments that are copied.
    pub size_bytes: u64,
    /// Bytes that are not.
    pub rest_bytes: u64,
    /// About where the copied records end.
    pub end_offset: Offset,
}

impl Log {
    /// Begins a copy in `dir`, which [`LogDirectory::make_future`] has made. What an earlier copy has left there is removed.
    ///
    /// [`LogDirectory::make_future`]: crate::directory::LogDirectory::make_future
    #[must_use]
    pub fn begin_copy(&self, dir: PathBuf) -> LogCopy {
        let (files, source_dir) = (Arc::clone(self.store.descriptors.files()), self.store.dir.clone());
        LogCopy { files, source_dir, dir, segments: Vec::new(), next: None, is_begun: false }
    }
}

impl LogCopy {
    /// Where the copy is.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Begins a round, which copies what the log has now. Accesses no file.
    ///
    /// # Errors
    /// What has kept the last round from copying a segment.
    pub fn plan(&mut self, log: &Log) -> io::Result<()> {
        let unsettled_end =
            log.store.durability.rolled().first().map_or(Offset(i64::MAX), |rolled| rolled.end);
        let mut earlier = std::mem::take(&mut self.segments).into_iter().peekable();
        self.next = None;
        for (index, segment) in log.store.segments.iter().enumerate() {
            while earlier.next_if(|copy| copy.base_offset < segment.base_offset).is_some() {}
            let mut copy =
                earlier.next_if(|copy| copy.is_of(segment)).unwrap_or_else(|| SegmentCopy::of(segment));
            if let Some(error) = copy.error {
                return Err(error);
            }
            (copy.next_offset, copy.size_bytes) = (segment.next_offset, segment.size_bytes);
            copy.is_settled =
                log.store.segments.get(index + 1).is_some_and(|next| next.base_offset < unsettled_end);
            self.segments.push(copy);
        }
        Ok(())
    }

    /// Copies up to `bytes_max` of a segment, or its side files. Returns how many bytes that were; `None` at the end of the round.
    /// Waits for the pacer, so the caller must not hold the log's lock.
    pub fn step(&mut self, bytes_max: u64) -> io::Result<Option<u64>> {
        self.step_with(bytes_max, Pacing::Paced)
    }

    fn step_with(&mut self, bytes_max: u64, pacing: Pacing) -> io::Result<Option<u64>> {
        let Some(next) = self.next else {
            self.remove_outdated()?;
            self.next = Some(0);
            return if self.is_begun { Ok(Some(0)) } else { self.begin(pacing).map(Some) };
        };
        let Some(due) = self.segments[next..].iter().position(SegmentCopy::is_due) else { return Ok(None) };
        self.next = Some(next + due);
        let segment = &mut self.segments[next + due];
        let copied = if segment.is_whole() {
            segment.copy_side_files(&*self.files, &self.source_dir, &self.dir, pacing)
        } else {
            segment.copy_records(&*self.files, &self.dir, bytes_max, pacing)
        };
        Ok(Some(copied.unwrap_or_else(|error| {
            self.segments[next + due].error = Some(error);
            self.next = Some(self.segments.len());
            0
        })))
    }

    /// How far it is.
    #[must_use]
    pub fn progress(&self) -> CopyProgress {
        let size_bytes = self.segments.iter().filter_map(|segment| segment.copied_bytes).sum();
        let all_bytes: u64 = self.segments.iter().map(|segment| segment.size_bytes).sum();
        let reached = self.segments.iter().find(|segment| !segment.is_whole()).or(self.segments.last());
        let end_offset = reached.map(SegmentCopy::end_offset).unwrap_or_default();
        CopyProgress { size_bytes, rest_bytes: all_bytes - size_bytes, end_offset }
    }

    /// Whether so little is left, by the last plan, that the log's users can wait for it.
    #[must_use]
    pub fn is_nearly_done(&self) -> bool {
        let unfinished = self.segments.iter().filter(|segment| !segment.has_side_files).count();
        unfinished <= REST_SEGMENTS_MAX && self.progress().rest_bytes <= REST_BYTES_MAX
    }

    /// Makes the copy equal to a log that does not change meanwhile, durably.
    pub(super) fn complete(&mut self, log: &Log) -> io::Result<()> {
        self.plan(log)?;
        while self.step_with(u64::MAX, Pacing::Unpaced)?.is_some() {}
        self.plan(log)?;
        let (wanted, copied) = (self.files.list(&self.source_dir)?, self.files.list(&self.dir)?);
        for entry in copied.iter().filter(|entry| !is_own(&entry.name) && !entry.name.ends_with(".log")) {
            if wanted.binary_search_by_key(&&entry.name, |wanted| &wanted.name).is_err() {
                self.files.remove_file(&self.dir.join(&entry.name))?;
            }
        }
        for entry in wanted.iter().filter(|entry| !entry.is_dir && !is_own(&entry.name)) {
            let is_left_out = [".log", ".tmp", DELETED_SUFFIX, CLEANED_SUFFIX];
            // Only files of settled segments are there. These may still be removed, or written again with more in them.
            if !is_left_out.iter().any(|suffix| entry.name.ends_with(suffix))
                && copied.binary_search(entry).is_err()
            {
                let (from, to) = (self.source_dir.join(&entry.name), self.dir.join(&entry.name));
                copy_file(&*self.files, &from, &to, Pacing::Unpaced)?;
            }
        }
        self.files.sync_dir(&self.dir)
    }

    fn begin(&mut self, pacing: Pacing) -> io::Result<u64> {
        PartitionMetadata::sync(&*self.files, &self.dir)?;
        self.files.open(&self.dir.join(COPY_MARK), Open::Create)?;
        let entries = match self.files.list(&self.source_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        // They may be as large as a segment.
        let damaged = entries.iter().filter(|entry| entry.name.contains(DAMAGED_EXTENSION));
        let copy = |name| copy_file(&*self.files, &self.source_dir.join(name), &self.dir.join(name), pacing);
        let size_bytes = damaged.map(|entry| copy(&entry.name)).sum();
        self.is_begun = true;
        size_bytes
    }

    /// Removes the files of segments that are gone or have to be copied again.
    fn remove_outdated(&self) -> io::Result<()> {
        let is_valid = |name: &str| {
            let (digits, extension) = name.split_once('.')?;
            let base_offset = Offset(digits.parse().ok()?);
            let index =
                self.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset).ok()?;
            let segment = &self.segments[index];
            Some(if extension == "log" { segment.copied_bytes.is_some() } else { segment.has_side_files })
        };
        for entry in self.files.list(&self.dir)? {
            let stays = is_own(&entry.name) || (self.is_begun && entry.name.contains(DAMAGED_EXTENSION));
            if !stays && is_valid(&entry.name) != Some(true) {
                self.files.remove_file(&self.dir.join(&entry.name))?;
            }
        }
        Ok(())
    }
}

impl SegmentCopy {
    fn of(segment: &Segment) -> Self {
        Self {
            source: Arc::downgrade(&segment.log),
            cuts: segment.cuts,
            base_offset: segment.base_offset,
            next_offset: segment.next_offset,
            size_bytes: segment.size_bytes,
            is_settled: false,
            copied_bytes: None,
            has_side_files: false,
            error: None,
        }
    }

    fn is_of(&self, segment: &Segment) -> bool {
        self.source.as_ptr() == Arc::as_ptr(&segment.log) && self.cuts == segment.cuts
    }

    fn is_whole(&self) -> bool {
        self.copied_bytes == Some(self.size_bytes)
    }

    fn is_due(&self) -> bool {
        !self.is_whole() || (self.is_settled && !self.has_side_files)
    }

    /// Assumes that its records have the same size.
    fn end_offset(&self) -> Offset {
        let share = self.copied_bytes.unwrap_or(0) as f64 / self.size_bytes.max(1) as f64;
        self.base_offset.plus(((self.next_offset.0 - self.base_offset.0) as f64 * share) as i64)
    }

    fn copy_records(
        &mut self,
        files: &dyn Files,
        dir: &Path,
        bytes_max: u64,
        pacing: Pacing,
    ) -> io::Result<u64> {
        let source = pacing.apply(self.source.upgrade().ok_or(io::ErrorKind::NotFound)?.get()?);
        let from = self.copied_bytes.unwrap_or(0);
        let to = self.size_bytes.min(from.saturating_add(bytes_max));
        let target = pacing.apply(files.open(&segment_path(dir, self.base_offset, "log"), Open::Create)?);
        copy_part(&*source, from..to, &*target, from)?;
        if !planted(Bug::MovedUnsynced) {
            target.sync_data()?;
        }
        self.copied_bytes = Some(to);
        Ok(to - from)
    }

    fn copy_side_files(
        &mut self,
        files: &dyn Files,
        from: &Path,
        to: &Path,
        pacing: Pacing,
    ) -> io::Result<u64> {
        let path = |dir, extension| segment_path(dir, self.base_offset, extension);
        let copy = |extension| copy_file(files, &path(from, extension), &path(to, extension), pacing);
        let size_bytes = SIDE_EXTENSIONS.into_iter().map(copy).sum::<io::Result<u64>>()?;
        self.has_side_files = true;
        Ok(size_bytes)
    }
}

/// Whether the copy has a file of this name that does not come from the log.
fn is_own(name: &str) -> bool {
    name == COPY_MARK || name.starts_with(PARTITION_METADATA_FILE)
}

/// Copies a file, if it exists, and returns its size. The contents are durable, the name is not.
fn copy_file(files: &dyn Files, from: &Path, to: &Path, pacing: Pacing) -> io::Result<u64> {
    let source = match files.open(from, Open::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        opened => opened?,
    };
    let (size_bytes, target) = (source.size_bytes()?, pacing.apply(files.open(to, Open::Create)?));
    let was_empty = target.size_bytes()? == 0;
    if was_empty && size_bytes == 0 {
        return Ok(0);
    }
    source.disable_read_ahead();
    copy_part(&*pacing.apply(source), 0..size_bytes, &*target, 0)?;
    target.set_len(size_bytes)?;
    target.sync_data().map(|()| size_bytes)
}
