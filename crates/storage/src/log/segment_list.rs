//! The record of which segments a log has, by which recovery tells a missing or outdated segment from retention and compaction. Like a
//! [checksum](crate::checksums), it is the name of an empty file: `segments.FIRST.UNBROKEN.LAST.XXXXXXXX.crc`. A log with one segment
//! needs none, since its recovery point shows a loss.
//!
//! The file is removed before a segment is, and before a segment begins behind a gap; it is written again afterwards. Changes of names
//! reach the disk in order, so it needs no sync, and whatever a crash leaves of it is true.

use std::io;

use ottla_protocol::ids::Offset;

use super::store::SegmentStore;
use crate::checksums::{CHECKSUM_SUFFIX, are_in_use};
use crate::files::{Entry, Files, Open, remove_if_there};

const PREFIX: &str = "segments.";

/// What the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentList {
    /// The base offset of the first segment.
    pub(crate) first: Offset,
    /// A segment with a higher base offset begins exactly where the last batch of the previous one ends. Compaction keeps that so.
    pub(crate) unbroken_from: Offset,
    /// The base offset of the last segment. Later ones may have been added.
    pub(crate) last: Offset,
    /// Of the segments' base offsets, and the sizes of the closed ones. If it matches, recovery need not read their ends.
    pub(crate) checksum: u32,
}

impl SegmentList {
    /// The list among the entries of a log's directory.
    pub(crate) fn among(entries: &[Entry]) -> Option<Self> {
        entries.iter().find_map(|entry| Self::parse(&entry.name))
    }

    /// Removes the list of a log that is not open, before its segments are changed by other means than the log's.
    pub(crate) fn remove_from(files: &dyn Files, dir: &std::path::Path) -> io::Result<()> {
        let entries = files.list(dir)?;
        let mut lists = entries.iter().filter(|entry| Self::parse(&entry.name).is_some());
        lists.try_for_each(|entry| files.remove_file(&dir.join(&entry.name)))
    }

    /// Whether it lists exactly the segments with these base offsets and sizes, which are in ascending order.
    pub(crate) fn matches(self, segments: &[(Offset, u64)]) -> bool {
        segments.split_last().is_some_and(|((last, _), closed)| {
            *last == self.last && checksum(closed.iter().copied()) == self.checksum
        })
    }

    pub(crate) fn file_name(self) -> String {
        let Self { first, unbroken_from, last, checksum } = self;
        format!("{PREFIX}{first}.{unbroken_from}.{last}.{checksum:08x}{CHECKSUM_SUFFIX}")
    }

    fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix(PREFIX)?.strip_suffix(CHECKSUM_SUFFIX)?.split('.');
        let mut offset = || fields.next()?.parse().ok().map(Offset);
        let (first, unbroken_from, last) = (offset()?, offset()?, offset()?);
        Some(Self { first, unbroken_from, last, checksum: u32::from_str_radix(fields.next()?, 16).ok()? })
    }
}

/// The checksum of the base offsets and sizes of closed segments.
fn checksum(closed: impl Iterator<Item = (Offset, u64)>) -> u32 {
    let numbers = closed.flat_map(|(base_offset, size_bytes)| [base_offset.0, size_bytes.cast_signed()]);
    crc_fast::crc32_iscsi(&Vec::from_iter(numbers.flat_map(i64::to_be_bytes)))
}

/// A log's knowledge of its list.
#[derive(Debug, Default)]
pub(crate) struct ListedSegments {
    /// The list in the log's directory.
    pub(crate) written: Option<SegmentList>,
    /// See [`SegmentList::unbroken_from`].
    pub(crate) unbroken_from: Offset,
}

impl SegmentStore {
    /// The list of the segments as they are now; `None` if the log needs none.
    pub(super) fn segment_list(&self) -> Option<SegmentList> {
        let last = self.segments.back().filter(|_| self.segments.len() > 1)?.base_offset;
        let closed = self.segments.iter().take(self.segments.len() - 1);
        let checksum = checksum(closed.map(|segment| (segment.base_offset, segment.size_bytes)));
        let (first, unbroken_from) = (self.segments.first_base(), self.listed.unbroken_from);
        Some(SegmentList { first, unbroken_from, last, checksum })
    }

    /// Removes the list, before a change that would make it wrong. This needs no disk space.
    pub(super) fn remove_segment_list(&mut self) -> io::Result<()> {
        if let Some(written) = self.listed.written {
            remove_if_there(self.files(), &self.dir.join(written.file_name()))?;
            self.listed.written = None;
        }
        Ok(())
    }

    /// Brings the list up to date. After an error, such as a full disk, the log keeps an older list that is still true, or has none
    /// until its segments change again or it is closed.
    pub(super) fn write_segment_list(&mut self) {
        let Some(list) = self.segment_list().filter(|list| Some(*list) != self.listed.written) else {
            return;
        };
        let path = self.dir.join(list.file_name());
        let written = match self.listed.written {
            Some(old) => self.files().rename(&self.dir.join(old.file_name()), &path),
            None if are_in_use(self.files(), &self.dir) => self.files().open(&path, Open::Create).map(drop),
            None => return,
        };
        match written {
            Ok(()) => self.listed.written = Some(list),
            // An operator has removed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.listed.written = None,
            Err(_) => {}
        }
    }
}
