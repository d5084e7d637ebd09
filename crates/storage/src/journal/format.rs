//! The journal's files. Each is a sequence of frames, one for each sync, and then zeros. Numbers are big-endian.
//!
//! ```text
//! frame: salt (8), CRC-32C of the rest (4), version (1), position (8), end of the previous file (8), length (8), entries
//! entry: kind (1), length of the name (1), name of the log's directory
//!        unless it is void: topic id (16), base offset (8), position in the segment (8), length (8), bytes
//! ```
//!
//! A frame is written only when all before it are on disk. So a bad frame that a whole one follows is damage, not a torn end. The
//! salt, which clients do not know, keeps records from looking like such a frame.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{Offset, Uuid};

use super::Tail;
use crate::names::TopicPartition;

const FILE_PREFIX: &str = ".ottla-journal-";
const VERSION: u8 = 0;
const HEADER_BYTES: usize = 37;
/// The checksum covers a frame from here on.
const CHECKED_FROM: usize = 12;

const KIND_VOID: u8 = 0;
const KIND_BYTES: u8 = 1;
/// The first bytes of a log whose directory is new.
const KIND_NEW_LOG: u8 = 2;

pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{FILE_PREFIX}{number}"))
}

/// The number of the journal's file with this name.
pub(super) fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix(FILE_PREFIX)?.parse().ok()
}

/// Where a frame is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub position: u64,
    /// Where the frames of the file before this one end.
    pub previous_end: u64,
}

pub(super) struct FrameBuilder(Vec<u8>);

impl FrameBuilder {
    pub(super) fn new() -> Self {
        Self(vec![0; HEADER_BYTES])
    }

    fn begin(&mut self, kind: u8, log: &str) {
        self.0.extend([kind, u8::try_from(log.len()).expect("a file's name has at most 255 bytes")]);
        self.0.extend(log.as_bytes());
    }

    pub(super) fn add_void(&mut self, log: &str) {
        self.begin(KIND_VOID, log);
    }

    /// Reads the tail from its segment. After an error nothing is added.
    pub(super) fn add_tail(&mut self, tail: &Tail) -> io::Result<()> {
        let (before, size_bytes) = (self.0.len(), tail.bytes.end - tail.bytes.start);
        self.begin(if tail.is_new { KIND_NEW_LOG } else { KIND_BYTES }, &tail.log);
        self.0.extend(tail.topic_id.0);
        self.0.extend(tail.base_offset.0.to_be_bytes());
        self.0.extend(tail.bytes.start.to_be_bytes());
        self.0.extend(size_bytes.to_be_bytes());
        let start = self.0.len();
        self.0.resize(start + size_bytes as usize, 0);
        read_exact(&*tail.file, &mut self.0[start..], tail.bytes.start)
            .inspect_err(|_| self.0.truncate(before))
    }

    pub(super) fn finish(self, salt: [u8; 8], place: Place) -> Vec<u8> {
        let mut bytes = self.0;
        let length = (bytes.len() - HEADER_BYTES) as u64;
        let numbers = [place.position, place.previous_end, length].map(u64::to_be_bytes);
        bytes[CHECKED_FROM] = VERSION;
        bytes[CHECKED_FROM + 1..HEADER_BYTES].copy_from_slice(numbers.as_flattened());
        let crc = crc_fast::crc32_iscsi(&bytes[CHECKED_FROM..]);
        bytes[..salt.len()].copy_from_slice(&salt);
        bytes[salt.len()..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        bytes
    }
}

pub(super) fn read_exact(file: &dyn crate::files::File, buf: &mut [u8], position: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < buf.len() {
        match file.read_at(&mut buf[filled..], position + filled as u64) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// What an entry writes to a segment.
pub(super) struct Redo<'a> {
    pub topic_id: Uuid,
    pub base_offset: Offset,
    pub position: u64,
    pub bytes: &'a [u8],
    pub is_new: bool,
}

/// What a file holds.
#[derive(Default)]
pub(super) struct Contents<'a> {
    /// Each with its log; `None` is a void entry.
    pub entries: Vec<(&'a str, Option<Redo<'a>>)>,
    /// Where its frames end.
    pub end: u64,
    /// What they say about the previous file.
    pub previous_end: Option<u64>,
}

/// Reads a file up to its end or its torn end. The error says what else is wrong.
pub(super) fn decode(file: &[u8], salt: [u8; 8]) -> Result<Contents<'_>, String> {
    let (mut contents, mut position) = (Contents::default(), 0);
    while let Some((version, place, mut body)) = frame_at(file, position) {
        if version != VERSION {
            return Err(format!("unknown version {version}: this program is too old"));
        }
        let next = position + HEADER_BYTES + body.len();
        while !body.is_empty() {
            contents
                .entries
                .push(entry(&mut body).ok_or_else(|| format!("bad entry after byte {position}"))?);
        }
        (position, contents.previous_end) = (next, Some(place.previous_end));
    }
    let is_frame =
        |at: &usize| file[*at] == salt[0] && file[*at..].starts_with(&salt) && frame_at(file, *at).is_some();
    if let Some(next) = (position..file.len()).find(is_frame) {
        return Err(format!("bytes {position} to {next} are damaged"));
    }
    contents.end = position as u64;
    Ok(contents)
}

/// Version, place and entries of the frame at `position`, if it is whole.
fn frame_at(file: &[u8], position: usize) -> Option<(u8, Place, &[u8])> {
    let mut rest = file.get(position..)?;
    let (_salt, crc, [version]) =
        (take::<8>(&mut rest)?, u32::from_be_bytes(take(&mut rest)?), take(&mut rest)?);
    let place = Place { position: number(&mut rest)?, previous_end: number(&mut rest)? };
    let body = sized(&mut rest)?;
    let checked = &file[position + CHECKED_FROM..position + HEADER_BYTES + body.len()];
    let is_whole =
        place.position == position as u64 && !body.is_empty() && crc_fast::crc32_iscsi(checked) == crc;
    is_whole.then_some((version, place, body))
}

fn entry<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Option<Redo<'a>>)> {
    let [kind, name_bytes] = take(rest)?;
    let log = std::str::from_utf8(rest.split_off(..usize::from(name_bytes))?).ok()?;
    // It becomes part of a path.
    TopicPartition::parse_dir_name(log)?;
    let redo = match kind {
        KIND_VOID => None,
        KIND_BYTES | KIND_NEW_LOG => Some(Redo {
            topic_id: Uuid(take(rest)?),
            base_offset: Offset(i64::from_be_bytes(take(rest)?)),
            position: number(rest)?,
            bytes: sized(rest)?,
            is_new: kind == KIND_NEW_LOG,
        }),
        _ => return None,
    };
    let is_in_range = |redo: &Redo<'_>| {
        redo.base_offset >= Offset(0) && redo.position.checked_add(redo.bytes.len() as u64).is_some()
    };
    redo.iter().all(is_in_range).then_some((log, redo))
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
