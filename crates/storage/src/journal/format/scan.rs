//! Reads the frames of one file of the journal, and tells a torn end from damage.

use std::io;

use ottla_protocol::ids::{Offset, Uuid};

use super::{
    CHECKED_FROM, FramePosition, HEADER_BYTES, JournalFormat, KIND_BYTES, KIND_NEW_LOG, KIND_VOID,
    KIND_VOID_BELOW,
};
use crate::files::{File, read_into};
use crate::names::TopicPartition;
use crate::planted::{Bug, planted};

const BLOCK_BYTES_MIN: usize = 512;
/// What follows the last frame is searched in pieces of this size.
const SEARCH_BYTES: u64 = 1 << 20;

/// What an entry writes to a segment.
pub(in crate::journal) struct Redo {
    pub topic_id: Uuid,
    pub base_offset: Offset,
    pub position: u64,
    /// Where its bytes are in the journal's file, and their length.
    pub at: u64,
    pub len: u32,
    pub is_new: bool,
}

pub(in crate::journal) enum JournalEntry {
    Redo(Redo),
    /// Cancels the log's earlier entries for segments that begin below this offset.
    Void(Offset),
}

/// A frame of this generation whose checksum is right.
struct WholeFrame<'a> {
    header: FrameHeader,
    entries: &'a [u8],
}

/// Reads the frames of one file, one at a time.
struct FrameReader<'a> {
    file: &'a dyn File,
    size_bytes: u64,
    generation: u64,
    bytes: Vec<u8>,
}

/// Calls `visit` with each entry of a file and its log, up to the file's end or its torn end. Returns where the file can be continued, with
/// what its frames say about the previous file, and its latest format. `InvalidData` says what else is wrong.
pub(in crate::journal) fn scan(
    file: &dyn File,
    generation: u64,
    salt: [u8; 8],
    mut visit: impl FnMut(&str, JournalEntry),
) -> io::Result<(FramePosition, JournalFormat)> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    let mut reader = FrameReader { file, size_bytes: file.size_bytes()?, generation, bytes: Vec::new() };
    let (mut end, mut format) =
        (FramePosition { generation, ..FramePosition::default() }, JournalFormat::default());
    let mut first_salt = None;
    let mut is_foreign = false;
    while let Some(WholeFrame { header, mut entries }) = reader.next_frame(end)? {
        // What follows the last frame of a recycled file may be old records, in which a client has put anything.
        is_foreign =
            *first_salt.get_or_insert(header.salt) != header.salt && format != JournalFormat::Growing;
        if is_foreign {
            break;
        }
        format = header
            .format
            .map_err(|version| invalid(format!("unknown version {version}: this program is too old")))?;
        while !entries.is_empty() {
            let found = entry(&mut entries, header.end);
            let (log, entry) =
                found.ok_or_else(|| invalid(format!("bad entry after byte {}", end.position)))?;
            visit(log, entry);
        }
        end = header.next;
    }
    let step = if format == JournalFormat::Growing { 1 } else { BLOCK_BYTES_MIN };
    let (mut from, mut continued) = (end.position, end);
    while let Some((position, later)) = reader.find_frame(from, step, salt)? {
        if later.durable_end.is_none_or(|durable_end| durable_end > end.position) {
            // If the frame at the end is whole by now, a running broker has continued the file.
            if is_foreign || reader.next_frame(end)?.is_none() {
                return Err(invalid(format!("bytes {} to {position} are damaged", end.position)));
            }
            break;
        }
        (continued.number, format) = (continued.number.max(later.next.number), JournalFormat::Overlapping);
        from = later.next.position;
    }
    Ok((continued, format))
}

impl FrameReader<'_> {
    fn read(&mut self, position: u64, len: u64) -> io::Result<&[u8]> {
        let len = len.min(self.size_bytes.saturating_sub(position)) as usize;
        read_into(self.file, &mut self.bytes, len, position).map(|()| &self.bytes[..])
    }

    /// The frame that continues the file at `end`.
    fn next_frame(&mut self, end: FramePosition) -> io::Result<Option<WholeFrame<'_>>> {
        let is_abandoned =
            |header: &FrameHeader| header.durable_end.is_some() && header.next.number <= end.number;
        Ok(self.frame_at(end.position)?.filter(|frame| !is_abandoned(&frame.header)))
    }

    fn frame_at(&mut self, position: u64) -> io::Result<Option<WholeFrame<'_>>> {
        let (generation, size_bytes) = (self.generation, self.size_bytes);
        let header = self.read(position, JournalFormat::Overlapping.entries_from() as u64)?;
        let Some(header) = FrameHeader::parse(header, generation, position).filter(|it| it.end <= size_bytes)
        else {
            return Ok(None);
        };
        let bytes = self.read(position, header.end - position)?;
        let entries = bytes.get(header.format.unwrap_or_default().entries_from()..).unwrap_or_default();
        let is_whole = !entries.is_empty() && crc_fast::crc32_iscsi(&bytes[CHECKED_FROM..]) == header.crc;
        Ok(is_whole.then_some(WholeFrame { header, entries }))
    }

    /// The first whole frame with this salt that begins a multiple of `step` after `from`, and its position.
    fn find_frame(
        &mut self,
        from: u64,
        step: usize,
        salt: [u8; 8],
    ) -> io::Result<Option<(u64, FrameHeader)>> {
        for start in (from..self.size_bytes).step_by(SEARCH_BYTES as usize) {
            let bytes = self.read(start, SEARCH_BYTES + salt.len() as u64 - 1)?;
            let has_salt = |at: &usize| bytes[*at] == salt[0] && bytes[*at..].starts_with(&salt);
            let candidates: Vec<usize> = (0..bytes.len()).step_by(step).filter(has_salt).collect();
            for position in candidates.into_iter().map(|at| start + at as u64) {
                if let Some(frame) = self.frame_at(position)? {
                    return Ok(Some((position, frame.header)));
                }
            }
        }
        Ok(None)
    }
}

/// The beginning of a frame that has the expected generation and position. Its checksum is not verified yet.
struct FrameHeader {
    salt: [u8; 8],
    crc: u32,
    /// The error is a version that this program does not know.
    format: Result<JournalFormat, u8>,
    /// `None` before version 2.
    durable_end: Option<u64>,
    /// Where the entries end in the file.
    end: u64,
    next: FramePosition,
}

impl FrameHeader {
    fn parse(bytes: &[u8], generation: u64, position: u64) -> Option<Self> {
        let rest = &mut &*bytes;
        let (salt, crc, [version]) = (take(rest)?, u32::from_be_bytes(take(rest)?), take(rest)?);
        let (own_position, previous_end, body_bytes) = (number(rest)?, number(rest)?, number(rest)?);
        let format = match version {
            0 => Ok(JournalFormat::Growing),
            1 => Ok(JournalFormat::Recycled),
            2 => Ok(JournalFormat::Overlapping),
            _ => Err(version),
        };
        let (own_generation, block_bytes) = match format.unwrap_or_default() {
            JournalFormat::Growing => (generation, 1),
            JournalFormat::Recycled | JournalFormat::Overlapping => {
                (number(rest)?, u32::from_be_bytes(take(rest)?))
            }
        };
        let (next_number, durable_end) = match format.unwrap_or_default() {
            JournalFormat::Growing | JournalFormat::Recycled => (0, None),
            JournalFormat::Overlapping => (number(rest)?.checked_add(1)?, Some(number(rest)?)),
        };
        let is_expected =
            own_position == position && (own_generation == generation || planted(Bug::StaleFrameReplayed));
        let end = (position + HEADER_BYTES as u64).checked_add(body_bytes)?;
        let position = end.checked_next_multiple_of(block_bytes.into())?;
        let next = FramePosition { generation, position, previous_end, number: next_number };
        is_expected.then_some(Self { salt, crc, format, durable_end, end, next })
    }
}

/// Takes the next entry from `rest`, which ends at `end` in the file.
fn entry<'a>(rest: &mut &'a [u8], end: u64) -> Option<(&'a str, JournalEntry)> {
    let [kind, name_bytes] = take(rest)?;
    let log = std::str::from_utf8(rest.split_off(..usize::from(name_bytes))?).ok()?;
    // It becomes part of a path.
    TopicPartition::parse_dir_name(log)?;
    let redo = match kind {
        KIND_VOID => return Some((log, JournalEntry::Void(Offset(i64::MAX)))),
        KIND_VOID_BELOW => return Some((log, JournalEntry::Void(Offset(i64::from_be_bytes(take(rest)?))))),
        KIND_BYTES | KIND_NEW_LOG => {
            let (topic_id, base_offset) = (Uuid(take(rest)?), Offset(i64::from_be_bytes(take(rest)?)));
            let (position, len) = (number(rest)?, u32::try_from(sized(rest)?.len()).ok()?);
            let at = end - rest.len() as u64 - u64::from(len);
            Redo { topic_id, base_offset, position, at, len, is_new: kind == KIND_NEW_LOG }
        }
        _ => return None,
    };
    let is_in_range = redo.base_offset >= Offset(0) && redo.position.checked_add(redo.len.into()).is_some();
    is_in_range.then_some((log, JournalEntry::Redo(redo)))
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn number(rest: &mut &[u8]) -> Option<u64> {
    take(rest).map(u64::from_be_bytes)
}

/// A length, and that many bytes.
fn sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(number(rest)?).ok()?;
    rest.split_off(..length)
}
