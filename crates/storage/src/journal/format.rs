//! The journal's files. Each is a sequence of frames, one for each sync. Numbers are big-endian.
//!
//! ```text
//! frame: salt (8), CRC-32C of the rest (4), version (1), position (8), end of the previous file (8), length of the body (8), body
//! body:  in version 1: generation (8), block size (4); then entries
//! entry: kind (1), length of the name (1), name of the log's directory, and by its kind:
//!        0, void: nothing
//!        1, bytes, and 2, a new log's first bytes: topic id (16), base offset (8), position in the segment (8), length (8), bytes
//!        3, void for the segments that begin below an offset: that offset (8)
//! ```
//!
//! In version 1, a frame begins at the next multiple of the block size, and frames of the file's earlier uses follow the last: their
//! generation is not the number in the file's name. Version 0 is only read. There a frame begins where the last one ends, and zeros follow
//! the last.
//!
//! A frame is written only when all before it are on disk. So a bad frame that a whole one follows is damage, not a torn end. The
//! salt, which clients do not know, keeps records from looking like such a frame.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{Offset, Uuid};

use super::Tail;
use crate::files::{DIRECT_BLOCK_BYTES, File, read_into};
use crate::names::{JOURNAL_NAME, TopicPartition};
use crate::planted::{Bug, planted};

const HEADER_BYTES: usize = 37;
/// The checksum covers a frame from here on.
const CHECKED_FROM: usize = 12;
/// Bytes of the generation and the block size.
const RECYCLING_BYTES: usize = 12;
const BLOCK_BYTES_MIN: usize = 512;
/// Bytes of an entry beside the name and the batches, at most.
const ENTRY_HEADER_BYTES: usize = 42;
/// What follows the last frame is searched in pieces of this size.
const SEARCH_BYTES: u64 = 1 << 20;

const KIND_VOID: u8 = 0;
const KIND_BYTES: u8 = 1;
/// The first bytes of a log whose directory is new.
const KIND_NEW_LOG: u8 = 2;
const KIND_VOID_BELOW: u8 = 3;

/// The version of a file's frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum JournalFormat {
    /// Its frames have no generation, so the file cannot be used again.
    #[default]
    Growing = 0,
    /// The file is used again under a new name, and written past the page cache.
    Recycled = 1,
}

pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{JOURNAL_NAME}-{number}"))
}

/// The number of the journal's file with this name.
pub(super) fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix(JOURNAL_NAME)?.strip_prefix('-')?.parse().ok()
}

/// Where a frame is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FramePosition {
    /// The number in the name of its file.
    pub generation: u64,
    pub position: u64,
    /// Where the frames of the file before this one end.
    pub previous_end: u64,
}

/// A frame whose position is not known yet.
pub(super) struct Frame {
    memory: Vec<u8>,
    /// Where it begins in the memory, at an address that direct writes accept, and where its entries end.
    start: usize,
    end: usize,
    has_records: bool,
}

impl Frame {
    fn new(mut memory: Vec<u8>, entries_bytes: usize) -> Self {
        let needed = HEADER_BYTES + RECYCLING_BYTES + entries_bytes + 2 * DIRECT_BLOCK_BYTES;
        if memory.len() < needed {
            memory = vec![0; needed.next_power_of_two()];
        }
        let start = memory.as_ptr().addr().wrapping_neg() % DIRECT_BLOCK_BYTES;
        Self { memory, start, end: start + HEADER_BYTES + RECYCLING_BYTES, has_records: false }
    }

    /// Cancels the entries of these logs for segments that begin below `below`.
    pub(super) fn of_voids(logs: &[&str], below: Offset) -> Self {
        let mut frame = Self::new(Vec::new(), logs.iter().map(|log| ENTRY_HEADER_BYTES + log.len()).sum());
        for log in logs {
            if below == Offset(i64::MAX) {
                frame.begin(KIND_VOID, log);
            } else {
                frame.begin(KIND_VOID_BELOW, log);
                frame.put(&below.0.to_be_bytes());
            }
        }
        frame
    }

    /// Copies the tails from their buffers, or else from their files. Those that cannot be read are taken out of the list.
    pub(super) fn of_tails(memory: Vec<u8>, tails: &mut Vec<&mut Tail>) -> Self {
        let len = |tail: &Tail| (tail.bytes.end - tail.bytes.start) as usize;
        let entries_bytes = tails.iter().map(|tail| ENTRY_HEADER_BYTES + tail.log.len() + len(tail)).sum();
        let mut frame = Self { has_records: true, ..Self::new(memory, entries_bytes) };
        tails.retain(|tail| {
            let before = frame.end;
            frame.begin(if tail.is_new { KIND_NEW_LOG } else { KIND_BYTES }, &tail.log);
            frame.put(&tail.topic_id.0);
            frame.put(&tail.base_offset.0.to_be_bytes());
            frame.put([tail.bytes.start, len(tail) as u64].map(u64::to_be_bytes).as_flattened());
            tail.file
                .read_exact(frame.grow(len(tail)), tail.bytes.start)
                .inspect_err(|_| frame.end = before)
                .is_ok()
        });
        frame
    }

    fn begin(&mut self, kind: u8, log: &str) {
        self.put(&[kind, u8::try_from(log.len()).expect("a file's name has at most 255 bytes")]);
        self.put(log.as_bytes());
    }

    fn put(&mut self, bytes: &[u8]) {
        self.grow(bytes.len()).copy_from_slice(bytes);
    }

    fn grow(&mut self, len: usize) -> &mut [u8] {
        self.end += len;
        &mut self.memory[self.end - len..self.end]
    }

    pub(super) fn has_records(&self) -> bool {
        self.has_records
    }

    /// The bytes to be written at `at`.
    pub(super) fn finish(&mut self, salt: [u8; 8], at: FramePosition, block_bytes: u64) -> &[u8] {
        let (start, len) = (self.start, self.end - self.start);
        let body = &mut self.memory[start + HEADER_BYTES..];
        body[..8].copy_from_slice(&at.generation.to_be_bytes());
        body[8..RECYCLING_BYTES].copy_from_slice(&(block_bytes as u32).to_be_bytes());
        let padded = (at.position + len as u64).next_multiple_of(block_bytes) - at.position;
        let bytes = &mut self.memory[start..start + padded as usize];
        bytes[len..].fill(0);
        let numbers = [at.position, at.previous_end, (len - HEADER_BYTES) as u64].map(u64::to_be_bytes);
        bytes[CHECKED_FROM] = JournalFormat::Recycled as u8;
        bytes[CHECKED_FROM + 1..HEADER_BYTES].copy_from_slice(numbers.as_flattened());
        let crc = crc_fast::crc32_iscsi(&bytes[CHECKED_FROM..len]);
        bytes[..salt.len()].copy_from_slice(&salt);
        bytes[salt.len()..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    pub(super) fn into_memory(self) -> Vec<u8> {
        self.memory
    }
}

/// What an entry writes to a segment.
pub(super) struct Redo {
    pub topic_id: Uuid,
    pub base_offset: Offset,
    pub position: u64,
    /// Where its bytes are in the journal's file, and their length.
    pub at: u64,
    pub len: u32,
    pub is_new: bool,
}

pub(super) enum JournalEntry {
    Redo(Redo),
    /// Cancels the log's earlier entries for segments that begin below this offset.
    Void(Offset),
}

/// A frame of this generation whose checksum is right.
struct WholeFrame<'a> {
    salt: [u8; 8],
    version: u8,
    entries: &'a [u8],
    /// Where the entries end in the file.
    end: u64,
    next: FramePosition,
}

/// Reads the frames of one file, one at a time.
struct FrameReader<'a> {
    file: &'a dyn File,
    size_bytes: u64,
    generation: u64,
    bytes: Vec<u8>,
}

/// Calls `visit` with each entry of a file and its log, up to the file's end or its torn end. Returns where the frames end, with what
/// they say about the previous file. `InvalidData` says what else is wrong.
pub(super) fn scan(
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
    while let Some(mut frame) = reader.frame_at(end.position)? {
        // What follows the last frame of a recycled file may be old records, in which a client has put anything.
        is_foreign = *first_salt.get_or_insert(frame.salt) != frame.salt && format == JournalFormat::Recycled;
        if is_foreign {
            break;
        }
        format = match frame.version {
            0 => JournalFormat::Growing,
            1 => JournalFormat::Recycled,
            version => return Err(invalid(format!("unknown version {version}: this program is too old"))),
        };
        while !frame.entries.is_empty() {
            let found = entry(&mut frame.entries, frame.end);
            let (log, entry) =
                found.ok_or_else(|| invalid(format!("bad entry after byte {}", end.position)))?;
            visit(log, entry);
        }
        end = frame.next;
    }
    let step = if format == JournalFormat::Recycled { BLOCK_BYTES_MIN } else { 1 };
    match reader.find_frame(end.position, step, salt)? {
        // If the frame at the end is whole by now, a running broker has continued the file.
        Some(next) if is_foreign || reader.frame_at(end.position)?.is_none() => {
            Err(invalid(format!("bytes {} to {next} are damaged", end.position)))
        }
        Some(_) | None => Ok((end, format)),
    }
}

impl FrameReader<'_> {
    fn read(&mut self, position: u64, len: u64) -> io::Result<&[u8]> {
        let len = len.min(self.size_bytes.saturating_sub(position)) as usize;
        read_into(self.file, &mut self.bytes, len, position).map(|()| &self.bytes[..])
    }

    fn frame_at(&mut self, position: u64) -> io::Result<Option<WholeFrame<'_>>> {
        let (generation, size_bytes) = (self.generation, self.size_bytes);
        let header = self.read(position, (HEADER_BYTES + RECYCLING_BYTES) as u64)?;
        let Some(header) = FrameHeader::parse(header, generation, position).filter(|it| it.end <= size_bytes)
        else {
            return Ok(None);
        };
        let FrameHeader { salt, crc, version, entries_from, end, next } = header;
        let bytes = self.read(position, end - position)?;
        let entries = bytes.get(entries_from..).unwrap_or_default();
        let is_whole = !entries.is_empty() && crc_fast::crc32_iscsi(&bytes[CHECKED_FROM..]) == crc;
        Ok(is_whole.then_some(WholeFrame { salt, version, entries, end, next }))
    }

    /// The first whole frame with this salt that begins a multiple of `step` after `from`.
    fn find_frame(&mut self, from: u64, step: usize, salt: [u8; 8]) -> io::Result<Option<u64>> {
        for start in (from..self.size_bytes).step_by(SEARCH_BYTES as usize) {
            let bytes = self.read(start, SEARCH_BYTES + salt.len() as u64 - 1)?;
            let has_salt = |at: &usize| bytes[*at] == salt[0] && bytes[*at..].starts_with(&salt);
            let candidates: Vec<usize> = (0..bytes.len()).step_by(step).filter(has_salt).collect();
            for position in candidates.into_iter().map(|at| start + at as u64) {
                if self.frame_at(position)?.is_some() {
                    return Ok(Some(position));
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
    version: u8,
    /// Where the entries begin in the frame, and where they end in the file.
    entries_from: usize,
    end: u64,
    next: FramePosition,
}

impl FrameHeader {
    fn parse(bytes: &[u8], generation: u64, position: u64) -> Option<Self> {
        let rest = &mut &*bytes;
        let (salt, crc, [version]) = (take(rest)?, u32::from_be_bytes(take(rest)?), take(rest)?);
        let (own_position, previous_end, body_bytes) = (number(rest)?, number(rest)?, number(rest)?);
        let (own_generation, block_bytes) = if version == JournalFormat::Recycled as u8 {
            (number(rest)?, u32::from_be_bytes(take(rest)?))
        } else {
            (generation, 1)
        };
        let is_expected =
            own_position == position && (own_generation == generation || planted(Bug::StaleFrameReplayed));
        let end = (position + HEADER_BYTES as u64).checked_add(body_bytes)?;
        let position = end.checked_next_multiple_of(block_bytes.into())?;
        let next = FramePosition { generation, position, previous_end };
        is_expected.then_some(Self { salt, crc, version, entries_from: bytes.len() - rest.len(), end, next })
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

/// The salt of a log directory.
pub(super) fn salt(directory_id: Uuid) -> [u8; 8] {
    std::array::from_fn(|i| directory_id.0[i] ^ directory_id.0[i + 8].rotate_left(4) ^ b"ottla-jl"[i])
}
