//! The journal's files. Each is a sequence of frames, one for each sync. Numbers are big-endian.
//!
//! ```text
//! frame: salt (8), CRC-32C of the rest (4), version (1), position (8), end of the previous file (8), length of the body (8), body
//! body:  from version 1: generation (8), block size (4); from version 2: number (8), durable end (8); then entries
//! entry: kind (1), length of the name (1), name of the log's directory, and by its kind:
//!        0, void: nothing
//!        1, bytes, and 2, a new log's first bytes: topic id (16), base offset (8), position in the segment (8), length (8), bytes
//!        3, void for the segments that begin below an offset: that offset (8)
//! ```
//!
//! From version 1 on, a frame begins at the next multiple of the block size, and frames of the file's earlier uses follow the last: their
//! generation is not the number in the file's name. Version 0 is only read. There a frame begins where the last one ends, and zeros follow
//! the last.
//!
//! In version 2, several frames are written concurrently, and reach the disk in any order. Each states up to where the file was on disk
//! when it got its position: its *durable end*. A bad frame below the durable end of a whole one is damage, and any other is a torn end.
//! Before version 2, a frame is written only when all before it are on disk, so any whole frame behind a bad one shows damage. The
//! salt, which clients do not know, keeps records from looking like such a frame.
//!
//! A file may be continued at a torn end, or at a frame for which there was no room, while whole frames remain behind that position. They
//! were never acknowledged, and must not become part of the file again. So the *numbers* of a file's frames rise, and no number is reused.

use std::path::{Path, PathBuf};

use ottla_protocol::ids::{Offset, Uuid};

use super::Tail;
use super::memory::FrameMemory;
use crate::files::DIRECT_BLOCK_BYTES;
use crate::names::JOURNAL_NAME;
use crate::planted::{Bug, planted};

mod scan;

pub(super) use scan::{JournalEntry, Redo, scan};

const HEADER_BYTES: usize = 37;
/// The checksum covers a frame from here on.
const CHECKED_FROM: usize = 12;
/// Bytes of the generation and the block size.
const RECYCLING_BYTES: usize = 12;
/// Bytes of the number and the durable end.
const OVERLAP_BYTES: usize = 16;
/// Bytes of an entry beside the name and the batches, at most.
const ENTRY_HEADER_BYTES: usize = 42;

const KIND_VOID: u8 = 0;
const KIND_BYTES: u8 = 1;
/// The first bytes of a log whose directory is new.
const KIND_NEW_LOG: u8 = 2;
const KIND_VOID_BELOW: u8 = 3;

/// The version of a file's frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JournalFormat {
    /// Its frames have no generation, so the file cannot be used again.
    #[default]
    Growing = 0,
    /// The file is used again under a new name, and written past the page cache.
    Recycled = 1,
    /// Like [`JournalFormat::Recycled`], with several frames in flight.
    Overlapping = 2,
}

impl JournalFormat {
    /// Where the entries begin in a frame.
    fn entries_from(self) -> usize {
        match self {
            Self::Growing => HEADER_BYTES,
            Self::Recycled => HEADER_BYTES + RECYCLING_BYTES,
            Self::Overlapping => HEADER_BYTES + RECYCLING_BYTES + OVERLAP_BYTES,
        }
    }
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
    /// The lowest number that a frame of version 2 may have here.
    pub number: u64,
}

/// A frame whose position is not known yet.
#[derive(Debug)]
pub(super) struct Frame {
    memory: Vec<u8>,
    /// Where it begins in the memory, at an address that direct writes accept, and where its entries end.
    start: usize,
    end: usize,
    pub(super) format: JournalFormat,
    has_records: bool,
}

impl Frame {
    fn new(format: JournalFormat, memory: &FrameMemory, entries_bytes: usize) -> Self {
        let memory = memory.take(format.entries_from() + entries_bytes + 2 * DIRECT_BLOCK_BYTES);
        let start = memory.as_ptr().addr().wrapping_neg() % DIRECT_BLOCK_BYTES;
        Self { memory, start, end: start + format.entries_from(), format, has_records: false }
    }

    /// Cancels the entries of these logs for segments that begin below `below`.
    pub(super) fn of_voids(
        format: JournalFormat,
        memory: &FrameMemory,
        logs: &[&str],
        below: Offset,
    ) -> Self {
        let mut frame =
            Self::new(format, memory, logs.iter().map(|log| ENTRY_HEADER_BYTES + log.len()).sum());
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
    pub(super) fn of_tails(format: JournalFormat, memory: &FrameMemory, tails: &mut Vec<&mut Tail>) -> Self {
        let len = |tail: &Tail| (tail.bytes.end - tail.bytes.start) as usize;
        let entries_bytes = tails.iter().map(|tail| ENTRY_HEADER_BYTES + tail.log.len() + len(tail)).sum();
        let mut frame = Self { has_records: true, ..Self::new(format, memory, entries_bytes) };
        tails.retain(|tail| {
            let before = frame.end;
            frame.begin(if tail.is_new { KIND_NEW_LOG } else { KIND_BYTES }, &tail.log);
            frame.put(&tail.topic_id.0);
            frame.put(&tail.base_offset.0.to_be_bytes());
            let gap = u64::from(planted(Bug::JournalLeavesGap) && tail.bytes.start > 0);
            frame.put([tail.bytes.start + gap, len(tail) as u64].map(u64::to_be_bytes).as_flattened());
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

    /// Its size in the file.
    pub(super) fn padded_bytes(&self, at: FramePosition, block_bytes: u64) -> u64 {
        ((self.end - self.start) as u64).next_multiple_of(at.block_bytes(block_bytes))
    }

    /// The bytes to be written at `at`.
    pub(super) fn finish(
        &mut self,
        salt: [u8; 8],
        at: FramePosition,
        durable_end: u64,
        block_bytes: u64,
    ) -> &[u8] {
        let (len, padded) = (self.end - self.start, self.padded_bytes(at, block_bytes) as usize);
        let bytes = &mut self.memory[self.start..self.start + padded];
        bytes[len..].fill(0);
        let mut header = &mut bytes[CHECKED_FROM..];
        let mut put = |field: &[u8]| {
            header
                .split_off_mut(..field.len())
                .expect("the entries follow the header")
                .copy_from_slice(field);
        };
        put(&[self.format as u8]);
        put([at.position, at.previous_end, (len - HEADER_BYTES) as u64].map(u64::to_be_bytes).as_flattened());
        put(&at.generation.to_be_bytes());
        put(&(at.block_bytes(block_bytes) as u32).to_be_bytes());
        if self.format == JournalFormat::Overlapping {
            put([at.number, durable_end].map(u64::to_be_bytes).as_flattened());
        }
        let crc = crc_fast::crc32_iscsi(&bytes[CHECKED_FROM..len]);
        bytes[..salt.len()].copy_from_slice(&salt);
        bytes[salt.len()..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    pub(super) fn into_memory(self) -> Vec<u8> {
        self.memory
    }
}

impl FramePosition {
    /// The block size of a frame here. It is less than `wanted_bytes` in a resumed file that was written with smaller blocks.
    fn block_bytes(self, wanted_bytes: u64) -> u64 {
        1 << (self.position | wanted_bytes).trailing_zeros()
    }
}

/// The salt of a log directory.
pub(super) fn salt(directory_id: Uuid) -> [u8; 8] {
    std::array::from_fn(|i| directory_id.0[i] ^ directory_id.0[i + 8].rotate_left(4) ^ b"ottla-jl"[i])
}
