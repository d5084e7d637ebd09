//! Examines a damaged log and repairs it, for an operator whose log no other replica has.
//!
//! [`examine`] reads every batch, which opening a log does not, and changes nothing; the log may be in use meanwhile. [`mend`]
//! keeps the whole batches on both sides of a hole, with their offsets: consumers skip the hole, like those that compaction leaves.
//! The damaged bytes are kept in files beside the segment. If another replica has the records after all, the repaired log counts as
//! damaged when it is opened as a follower's, and is fetched again from the leader.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use crate::checksums::{read_checked, write_checked};
use crate::directory::CLEAN_SHUTDOWN_FILE;
use crate::files::{Entry, Files, Open, copy_part, remove_if_there};
use crate::log::{
    CLEANED_SUFFIX, LogError, SIDE_EXTENSIONS, SegmentList, UNSYNCED_MARK, read_gaps_below, write_gaps_below,
};
use crate::names::{
    DAMAGED_EXTENSION, MENDED_FILE, RESUME_FILES, base_offset_of, orphaned_indexes, segment_path,
};
use crate::segment::{BatchScanner, RELATIVE_MAX};
use crate::wrong_epochs::{EpochCheck, PlacedBatch, WrongEpoch};

/// First line of that file. Early files have no such line, only the offset, and are read as well.
const MENDED_VERSION: &str = "0";

/// A place where a log does not continue as it should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    /// The segment's `.log` file.
    pub file: PathBuf,
    /// Its damaged bytes; none if something is only missing.
    pub bytes: Range<u64>,
    /// First offset that is lost.
    pub from: Offset,
    /// Where the log continues.
    pub until: Offset,
    /// What is wrong at its beginning.
    pub why: String,
}

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, bytes, from, until, why } = self;
        match until.0 - from.0 {
            0 => f.write_str("no offset is lost")?,
            1 => write!(f, "offset {from} is lost")?,
            _ => write!(f, "offsets {from} to {} are lost", until.plus(-1))?,
        }
        let size_bytes = bytes.end - bytes.start;
        write!(f, ", {size_bytes} bytes from byte {} of {}: {why}", bytes.start, file.display())
    }
}

/// What [`examine`] has found.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Bytes of whole batches.
    pub whole_bytes: u64,
    /// The holes between them, in the order of the log.
    pub holes: Vec<Hole>,
    /// The whole batches with a damaged leader epoch.
    pub wrong_epochs: Vec<WrongEpoch>,
    /// The segments with damaged bytes.
    damaged: Vec<ExaminedSegment>,
    /// The first segment, which may be missing. It is kept even if it is empty: followers would delete what lies below the next one.
    first_segment: Option<PathBuf>,
    /// Where the log has to begin again, if its end is lost.
    lost_end: Option<Offset>,
}

impl Findings {
    /// The offset of the first damage; `None` if the log is intact.
    #[must_use]
    pub fn first_damage(&self) -> Option<Offset> {
        self.holes.iter().map(|hole| hole.from).chain(self.wrong_epochs.iter().map(WrongEpoch::offset)).min()
    }
}

/// A segment's whole batches, and what follows the last one.
#[derive(Clone, Debug)]
struct ExaminedSegment {
    path: PathBuf,
    size_bytes: u64,
    whole: Vec<Range<u64>>,
    /// Why the bytes after them are no batch.
    torn: Option<String>,
}

impl ExaminedSegment {
    /// Where the last whole batch ends.
    fn end(&self) -> u64 {
        self.whole.last().map_or(0, |last| last.end)
    }

    fn add(&mut self, batch: Range<u64>) {
        match self.whole.last_mut() {
            Some(last) if last.end == batch.start => last.end = batch.end,
            Some(_) | None => self.whole.push(batch),
        }
    }
}

/// Reads the whole log in `dir`, and verifies checksums and offsets. A torn end is no hole, since the next start cuts it off,
/// unless it lies below `recovery_point`. The caller has to read that from its checkpoint first.
///
/// # Errors
/// `Io`: a directory or file that cannot be read.
pub fn examine(files: &dyn Files, dir: &Path, recovery_point: Offset) -> Result<Findings, LogError> {
    let examine = || -> io::Result<Findings> {
        let entries = files.list(dir)?;
        let segments: Vec<Offset> = base_offsets(&entries, "log").collect();
        let unsynced: Vec<Offset> = base_offsets(&entries, UNSYNCED_MARK).collect();
        let Some(&first) = segments.first() else { return Ok(Findings::default()) };
        let gaps_below = read_gaps_below(files, dir)?;
        // The file of leader epochs is written when a segment or the log is closed.
        let is_closed = files.exists(&dir.with_file_name(CLEAN_SHUTDOWN_FILE))?;
        let last_synced = segments.iter().copied().rfind(|base| *base < recovery_point).unwrap_or(first);
        let epochs =
            EpochCheck::new(files, dir, &entries, if is_closed { recovery_point } else { last_synced });
        let mut walk =
            Examination { files, dir, gaps_below, epochs, expected: first, found: Findings::default() };
        let (list, orphans) = (SegmentList::among(&entries), orphaned_indexes(&entries));
        let listed_first =
            list.map(|list| list.first).or(orphans.first().copied()).unwrap_or(first).min(first);
        walk.found.first_segment = Some(segment_path(dir, listed_first, "log"));
        // The holes that only the list shows, or an index without its segment.
        let mut unlisted = Vec::new();
        if listed_first < first {
            unlisted.push(missing_segment(dir, listed_first, first));
        }
        for (index, &base_offset) in segments.iter().enumerate() {
            let next = segments.get(index + 1).copied();
            let segment = match walk.segment(base_offset, next.unwrap_or(Offset(i64::MAX))) {
                // Retention or compaction has removed it meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    walk.expected = next.unwrap_or(recovery_point).max(walk.expected);
                    continue;
                }
                segment => segment?,
            };
            // Nothing from a marked segment on is known to be on disk: the log may end before it, for example where filler was yet
            // to be cut.
            let may_end = next.is_none_or(|next| {
                unsynced.contains(&next) && (next != walk.expected || segment.torn.is_some())
            });
            let is_end = may_end && walk.expected >= recovery_point;
            let until = if is_end { None } else { Some(next.unwrap_or(recovery_point)) };
            if let Some(next) = next.filter(|next| walk.expected < *next && *next <= gaps_below)
                && !is_end
                && segment.torn.is_none()
                && (list.is_some_and(|list| list.unbroken_from < next)
                    || orphans.range(walk.expected..next).next().is_some())
            {
                unlisted.push(missing_segment(dir, walk.expected, next));
            }
            walk.close(segment, until);
            if is_end {
                break;
            }
            walk.found.lost_end = next.is_none().then_some(recovery_point);
        }
        // A log in use may have been compacted meanwhile.
        let gaps_below = read_gaps_below(files, dir)?;
        walk.found.holes.retain(|hole| !hole.bytes.is_empty() || hole.until > gaps_below);
        if let Some(list) = list.filter(|list| segments.last() < Some(&list.last)) {
            let end = walk.expected.max(list.last);
            if walk.found.holes.last().is_none_or(|hole| hole.until < end) {
                unlisted.push(missing_segment(dir, walk.expected.min(list.last), end));
            }
            walk.found.lost_end = Some(end);
        }
        walk.found.holes.extend(unlisted);
        walk.found.holes.sort_by_key(|hole| hole.from);
        Ok(walk.found)
    };
    examine().map_err(|error| LogError::read(format!("cannot read the log in {}", dir.display()), error))
}

fn missing_segment(dir: &Path, from: Offset, until: Offset) -> Hole {
    let why = "the segment is missing, although it was not deleted".to_owned();
    Hole { file: segment_path(dir, from, "log"), bytes: 0..0, from, until, why }
}

fn base_offsets(entries: &[Entry], extension: &'static str) -> impl Iterator<Item = Offset> {
    let files = entries.iter().filter(|entry| !entry.is_dir);
    files.filter_map(move |entry| base_offset_of(&entry.name, extension))
}

struct Examination<'a> {
    files: &'a dyn Files,
    dir: &'a Path,
    gaps_below: Offset,
    epochs: EpochCheck,
    /// The next expected offset.
    expected: Offset,
    found: Findings,
}

impl Examination<'_> {
    /// Reads the segment at `base_offset`, whose batches end at or below `limit`, and records the holes between them.
    fn segment(&mut self, base_offset: Offset, limit: Offset) -> io::Result<ExaminedSegment> {
        let path = segment_path(self.dir, base_offset, "log");
        let file = self.files.open(&path, Open::Read)?;
        let size_bytes = file.size_bytes()?;
        let mut scanner = BatchScanner::new(&*file, size_bytes);
        let mut segment = ExaminedSegment { path, size_bytes, whole: Vec::new(), torn: None };
        let mut position = 0;
        while position < size_bytes {
            let (at, header) = match self.batch(&mut scanner, position, limit)? {
                Ok(header) if header.base_offset <= self.expected.max(self.gaps_below) => (position, header),
                Ok(header) => {
                    let why = wrong_offset(&header, self.expected);
                    self.note(&segment, position..position, header.base_offset, why);
                    (position, header)
                }
                Err(why) => match self.next_whole(&mut scanner, position, limit)? {
                    Some((at, header)) => {
                        self.note(&segment, position..at, header.base_offset, why);
                        (at, header)
                    }
                    None => {
                        segment.torn = Some(why);
                        break;
                    }
                },
            };
            position = at + header.size_bytes() as u64;
            segment.add(at..position);
            self.found.whole_bytes += header.size_bytes() as u64;
            self.expected = header.next_offset();
            let batch = PlacedBatch { segment: base_offset, position: at, header };
            self.found.wrong_epochs.extend(self.epochs.check(batch));
        }
        Ok(segment)
    }

    /// The whole batch at `position`, or why there is none that fits into the log.
    fn batch(
        &self,
        scanner: &mut BatchScanner<'_>,
        position: u64,
        limit: Offset,
    ) -> io::Result<Result<BatchHeader, String>> {
        let header = match scanner.batch_at(position)? {
            Ok(header) => header,
            Err(why) => return Ok(Err(why)),
        };
        // The checksum does not cover the offset. It is wrong if the next batch begins where this one should end.
        let is_wrong = header.base_offset > self.expected && {
            let after = scanner.whole_at(position + header.size_bytes() as u64)?;
            let end = self.expected.plus(i64::from(header.last_offset_delta) + 1);
            after.is_some_and(|after| after.base_offset == end)
        };
        let fits = !is_wrong && self.is_plausible(&header, limit);
        Ok(if fits { Ok(header) } else { Err(wrong_offset(&header, self.expected)) })
    }

    fn is_plausible(&self, header: &BatchHeader, limit: Offset) -> bool {
        header.last_offset_delta >= 0
            && header.base_offset >= self.expected
            && header.base_offset.0 - self.expected.0 <= RELATIVE_MAX
            && header.next_offset() <= limit
    }

    /// The next whole batch behind the damage at `position`. The end of the damaged batch is tried first: its records may contain
    /// batches, as a copy of a log does.
    fn next_whole(
        &self,
        scanner: &mut BatchScanner<'_>,
        position: u64,
        limit: Offset,
    ) -> io::Result<Option<(u64, BatchHeader)>> {
        let behind = scanner.claimed_end(position)?;
        let next = scanner.whole_at(behind)?.filter(|_| behind > position);
        if let Some(header) = next.filter(|header| self.is_plausible(header, limit)) {
            return Ok(Some((behind, header)));
        }
        let found = scanner.find_batch(position + 1, self.expected)?;
        Ok(found.filter(|(_, header)| self.is_plausible(header, limit)))
    }

    /// Finishes a segment that has been read. The log should continue at `until`; `None` if it may end.
    fn close(&mut self, mut segment: ExaminedSegment, until: Option<Offset>) {
        let mut has_holes =
            segment.whole.len() > 1 || segment.whole.first().is_some_and(|first| first.start > 0);
        if let Some(until) = until {
            let torn = segment.torn.take();
            has_holes |= torn.is_some();
            if torn.is_some() || until > self.expected.max(self.gaps_below) {
                let why = torn.unwrap_or_else(|| format!("expected offset {} next", self.expected));
                self.note(&segment, segment.end()..segment.size_bytes, until, why);
            }
            self.expected = until;
        }
        if has_holes {
            self.found.damaged.push(segment);
        }
    }

    fn note(&mut self, segment: &ExaminedSegment, bytes: Range<u64>, until: Offset, why: String) {
        let (file, from) = (segment.path.clone(), self.expected);
        self.found.holes.push(Hole { file, bytes, from, until, why });
    }
}

fn wrong_offset(header: &BatchHeader, expected: Offset) -> String {
    format!("found offset {} instead of {expected}", header.base_offset)
}

/// Removes the damage that [`examine`] has found from the log in `dir`, which must not be open. After a crash in between, the log
/// can be examined and repaired again.
///
/// # Errors
/// `Io`.
pub fn mend(files: &dyn Files, dir: &Path, found: &Findings) -> Result<(), LogError> {
    let mend = || -> io::Result<()> {
        found.wrong_epochs.iter().try_for_each(|wrong| wrong.correct(files, dir))?;
        let Some(last) = found.holes.last() else { return Ok(()) };
        if let Some(first) = &found.first_segment
            && !files.exists(first)?
        {
            begin_segment(files, dir, first)?;
        }
        SegmentList::remove_from(files, dir)?;
        for lost in orphaned_indexes(&files.list(dir)?) {
            remove_indexes(files, &segment_path(dir, lost, "log"))?;
        }
        for name in RESUME_FILES {
            remove_if_there(files, &dir.join(name))?;
        }
        for hole in found.holes.iter().filter(|hole| !hole.bytes.is_empty()) {
            let kept = hole.file.with_extension(format!("{DAMAGED_EXTENSION}{}", hole.bytes.start));
            copy(files, &hole.file, std::slice::from_ref(&hole.bytes), &kept)?;
        }
        // A torn end is no hole, but is removed with them.
        for segment in found.damaged.iter().filter(|segment| segment.torn.is_some()) {
            let kept = segment.path.with_extension(format!("{DAMAGED_EXTENSION}{}", segment.end()));
            let torn = segment.end()..segment.size_bytes;
            copy(files, &segment.path, std::slice::from_ref(&torn), &kept)?;
        }
        let first = found.holes.iter().map(|hole| hole.from).min().unwrap_or(last.from);
        let from = read_mended_from(files, dir)?.map_or(first, |known| known.min(first));
        let text = format!("{MENDED_VERSION}\n{from}\n");
        write_checked(files, dir, MENDED_FILE, text.as_bytes())?;
        // Durable before the first gap is, as in a cleaning.
        let gaps_below = last.until.max(read_gaps_below(files, dir)?);
        write_gaps_below(files, dir, gaps_below)?;
        if let Some(end) = found.lost_end {
            begin_segment(files, dir, &segment_path(dir, end, "log"))?;
        }
        found.damaged.iter().try_for_each(|segment| {
            let is_first = found.first_segment.as_ref() == Some(&segment.path);
            replace(files, dir, segment, is_first || !segment.whole.is_empty())
        })
    };
    mend().map_err(|error| LogError::io(format!("cannot repair the log in {}", dir.display()), error))
}

/// The offset of the first hole that was repaired, if any; 0 if the file is damaged, or its version is unknown: then all records are
/// fetched again, and none is lost.
pub(crate) fn read_mended_from(files: &dyn Files, dir: &Path) -> io::Result<Option<Offset>> {
    let bytes = match read_checked(files, dir, MENDED_FILE) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) => return error.or_default(Some(Offset(0))),
    };
    let text = String::from_utf8_lossy(&bytes);
    let from: Option<i64> = match text.trim().split_once('\n') {
        None => text.trim().parse().ok(),
        Some((MENDED_VERSION, from)) => from.parse().ok(),
        Some(_) => None,
    };
    Ok(Some(from.map_or(Offset(0), Offset)))
}

/// Creates an empty segment, durably, and removes the indexes that a lost one has left.
pub(crate) fn begin_segment(files: &dyn Files, dir: &Path, path: &Path) -> io::Result<()> {
    remove_indexes(files, path)?;
    files.open(path, Open::Create)?.sync_data()?;
    files.sync_dir(dir)
}

/// Opening the log rebuilds them. The old ones would be wrong for a new segment.
fn remove_indexes(files: &dyn Files, segment: &Path) -> io::Result<()> {
    for extension in SIDE_EXTENSIONS.iter().filter(|&&extension| extension.ends_with("index")) {
        remove_if_there(files, &segment.with_extension(extension))?;
    }
    Ok(())
}

/// Replaces a damaged segment by one with only its whole batches if it `is_kept`, and removes it otherwise.
fn replace(files: &dyn Files, dir: &Path, segment: &ExaminedSegment, is_kept: bool) -> io::Result<()> {
    let mut written = segment.path.clone().into_os_string();
    written.push(CLEANED_SUFFIX);
    let written = PathBuf::from(written);
    if is_kept {
        copy(files, &segment.path, &segment.whole, &written)?;
    }
    remove_indexes(files, &segment.path)?;
    files.sync_dir(dir)?;
    if is_kept {
        files.rename(&written, &segment.path)?;
    } else {
        files.remove_file(&segment.path)?;
    }
    files.sync_dir(dir)
}

/// Copies parts of a file into a new one. The contents are durable, the name is not.
fn copy(files: &dyn Files, from: &Path, parts: &[Range<u64>], to: &Path) -> io::Result<()> {
    let source = files.open(from, Open::Read)?;
    let target = files.open(to, Open::Create)?;
    target.set_len(0)?;
    let mut end = 0;
    for part in parts {
        copy_part(&*source, part.clone(), &*target, end)?;
        end += part.end - part.start;
    }
    target.sync_data()
}
