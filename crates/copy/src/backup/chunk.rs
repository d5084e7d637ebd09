//! The files with a partition's batches. They never change, and their names tell all that is needed to go on from them.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use ottla_protocol::records::Batches;
use serde::{Deserialize, Serialize};

use super::place::{Entry, Place};
use crate::error::Error;
use crate::model::{Partition, Run};

/// A chunk is stored once it has this size, so it is at most one batch larger.
pub(super) const CHUNK_BYTES: usize = 4 << 20;
/// No broker takes a batch that is larger.
const CHUNK_BYTES_MAX: u64 = 1 << 31;
/// A run that is read from a chunk is at most one batch larger.
const RUN_BYTES: usize = 1 << 20;
/// Of a topic's name in that of its directory.
const NAME_CHARACTERS_MAX: usize = 60;

/// All batches that a log had from `from` up to `next`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Chunk {
    pub from: i64,
    pub next: i64,
    /// The number of the backup that has written it.
    pub backup: u64,
    /// That of the chunk before it; 0 if it has none. Offsets alone would join the chunks of a log before and after its truncation.
    pub after: u64,
    pub bytes: u64,
    pub checksum: u64,
}

pub(super) fn checksum(bytes: &[u8]) -> u64 {
    crc_fast::checksum(CrcAlgorithm::Crc64Nvme, bytes)
}

/// The directory of a partition's chunks. It lies in the place whatever the topic is called, and is another one for a topic that was
/// made anew, or whose name differs only in case.
pub(super) fn directory(partition: Partition<'_>) -> String {
    let topic = partition.topic;
    let plain = topic.name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' });
    let name: String = plain.take(NAME_CHARACTERS_MAX).collect();
    let identity = checksum(format!("{}/{}", topic.name, topic.origin).as_bytes());
    format!("topics/{name}-{identity:016x}/{}", partition.index)
}

impl Chunk {
    /// Stands for offsets that the cluster could not read. It has no file, so that restores of all versions take it for damage, and the
    /// next backup tries these offsets again.
    pub(super) fn skipped(from: i64, next: i64, backup: u64) -> Self {
        Self { from, next, backup, after: 0, bytes: 0, checksum: u64::MAX }
    }

    pub(super) fn is_skipped(self) -> bool {
        self == Self::skipped(self.from, self.next, self.backup)
    }

    /// Its batches, or a line that names the file and its damage.
    pub(super) async fn load(
        self,
        place: &Place,
        partition: Partition<'_>,
    ) -> Result<Result<Bytes, String>, Error> {
        if self.is_skipped() {
            let (first, last) = (self.from, self.next - 1);
            return Ok(Err(format!(
                "the cluster could not read offsets {first} to {last} of {partition} for this backup"
            )));
        }
        let name = format!("{}/{self}", directory(partition));
        let read = place.read(&name, self.bytes).await?.and_then(|batches| self.check(batches));
        Ok(read.map_err(|flaw| format!("{name} {flaw}")))
    }

    fn check(self, batches: Bytes) -> Result<Bytes, String> {
        if batches.len() as u64 != self.bytes {
            return Err(format!("has {} bytes instead of {}", batches.len(), self.bytes));
        }
        if checksum(&batches) != self.checksum {
            return Err("does not match its checksum".to_owned());
        }
        let mut walk = Batches::new(&batches).verifying();
        if !walk.by_ref().all(|batch| batch.is_ok()) || !walk.rest().is_empty() {
            return Err(format!("has no valid batch at byte {}", walk.position()));
        }
        Ok(batches)
    }

    /// Some of its loaded `batches`, as [`crate::ends::Source::read`] returns them.
    pub(super) fn run(self, batches: &Bytes, from: i64, until: i64, log_start: i64) -> Run {
        let (mut begin, mut end, mut next) = (0, 0, self.next.min(until));
        for batch in Batches::new(batches).flatten() {
            let header = batch.header();
            if header.next_offset().0 <= from {
                begin += header.size_bytes();
            } else if header.base_offset.0 >= until || end - begin >= RUN_BYTES {
                next = next.min(header.base_offset.0);
                break;
            } else {
                next = next.max(header.next_offset().0);
            }
            end += header.size_bytes();
        }
        Run { batches: batches.slice(begin..end), next, log_start }
    }

    fn parse(name: &str) -> Option<Chunk> {
        let mut parts = name.strip_suffix(".log")?.split('-');
        let chunk = Chunk {
            from: parts.next()?.parse().ok()?,
            next: parts.next()?.parse().ok()?,
            backup: parts.next()?.parse().ok()?,
            after: parts.next()?.parse().ok()?,
            bytes: parts.next()?.parse().ok()?,
            checksum: u64::from_str_radix(parts.next()?, 16).ok()?,
        };
        (chunk.from < chunk.next && chunk.bytes <= CHUNK_BYTES_MAX && chunk.to_string() == name)
            .then_some(chunk)
    }
}

/// The name of its file.
impl fmt::Display for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Chunk { from, next, backup, after, bytes, checksum } = self;
        write!(f, "{from}-{next}-{backup}-{after}-{bytes}-{checksum:016x}.log")
    }
}

impl From<Chunk> for String {
    fn from(chunk: Chunk) -> String {
        chunk.to_string()
    }
}

impl TryFrom<String> for Chunk {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Chunk, Self::Error> {
        Chunk::parse(&name).ok_or("not the name of a chunk")
    }
}

/// The chunk of a chain that has this offset, or else the first one behind it.
pub(super) fn find(chain: &[Chunk], offset: i64) -> Option<Chunk> {
    chain.get(chain.partition_point(|chunk| chunk.next <= offset)).copied()
}

/// The newest chain in a partition's directory that has a log from `start` on without a hole, of backups before `number`. Whether these
/// were finished does not matter.
pub(super) fn newest_chain(listing: &[Entry], start: i64, number: u64) -> Vec<Chunk> {
    let whole =
        listing.iter().filter_map(|file| Chunk::parse(&file.name).filter(|chunk| chunk.bytes == file.bytes));
    let mut chunks: Vec<Chunk> = whole.filter(|chunk| chunk.next > start && chunk.backup < number).collect();
    chunks.sort_unstable_by_key(|chunk| (chunk.backup, chunk.next));
    let mut reached = BTreeSet::new();
    chunks.retain(|chunk| {
        (chunk.from <= start || reached.contains(&(chunk.after, chunk.from)))
            && reached.insert((chunk.backup, chunk.next))
    });
    let mut chain: Vec<Chunk> = Vec::new();
    for chunk in chunks.into_iter().rev() {
        if chain.last().is_none_or(|later| (later.after, later.from) == (chunk.backup, chunk.next)) {
            chain.push(chunk);
        }
    }
    chain.reverse();
    chain
}
