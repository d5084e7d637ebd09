//! An object as a whole: the batches as the log has them, the footer, the ending if it is the last of an upload, and the trailer.
//! Numbers are big-endian. Every byte is under a checksum, and the manifest has those of the footer and the ending, so that no other
//! file passes for the object.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Batches, NO_TIMESTAMP};

use crate::checksum;
use crate::entry::{BATCHES_BYTES_MAX, ObjectEntry, Section};
use crate::footer::{Block, Footer};
use crate::names::{PartitionPath, Stamp};
use crate::store::{Store, TierError};
use crate::transactions::{Aborted, Ending};

/// Of the batches of an object, unless it has only one. Whoever fills it keeps to that.
pub const OBJECT_BYTES_MAX: usize = 16 << 20;

/// A block ends with the batch that reaches this size.
pub const BLOCK_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct ObjectBuilder {
    start: Offset,
    contents: Vec<u8>,
    /// Their checksums are filled in at the end.
    blocks: Vec<Block>,
    aborted: BTreeMap<(Offset, ProducerId), Aborted>,
    epochs: Vec<(LeaderEpoch, Offset)>,
}

#[derive(Clone, Debug)]
pub struct BuiltObject {
    pub entry: ObjectEntry,
    pub contents: Bytes,
    /// The leader epochs of its batches, each with its first offset in the object.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl ObjectBuilder {
    #[must_use]
    pub fn new(start: Offset) -> Self {
        Self { start, contents: Vec::new(), blocks: Vec::new(), aborted: BTreeMap::new(), epochs: Vec::new() }
    }

    /// Adds whole batches, with the aborted transactions that overlap them. Only the object's first batch may begin below
    /// [`Self::next_offset`]. After an error nothing has been added.
    pub fn push(&mut self, batches: &[u8], aborted: &[Aborted]) -> Result<(), String> {
        let mut next = self.next_offset();
        let mut headers = Vec::new();
        let mut walk = Batches::new(batches).verifying();
        for batch in &mut walk {
            let header = batch
                .map_err(|error| format!("the batch at offset {next} is damaged: {error}"))?
                .header()
                .clone();
            let is_first = self.blocks.is_empty() && headers.is_empty();
            if header.next_offset() <= next.max(header.base_offset)
                || (header.base_offset < next && !is_first)
            {
                return Err(format!("a batch has offset {}, where {next} is next", header.base_offset));
            }
            next = header.next_offset();
            headers.push(header);
        }
        if !walk.rest().is_empty() {
            return Err(format!("the batch at offset {next} is cut off"));
        }
        headers.iter().for_each(|header| self.index(header));
        self.contents.extend_from_slice(batches);
        self.aborted
            .extend(aborted.iter().map(|aborted| ((aborted.first_offset, aborted.producer_id), *aborted)));
        Ok(())
    }

    /// Of the batches so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.contents.len()
    }

    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.blocks.last().map_or(self.start, |block| block.end)
    }

    /// `end` lies beyond the last batch if a gap follows it.
    ///
    /// # Panics
    /// If a batch ends behind `end`.
    #[must_use]
    pub fn finish(self, stamp: Stamp, end: Offset, ending: Option<&Ending>, now_ms: i64) -> BuiltObject {
        assert!(end >= self.next_offset(), "an object does not end before its batches");
        let Self { start, mut contents, mut blocks, aborted, epochs } = self;
        for block in &mut blocks {
            block.checksum =
                checksum(&contents[block.positions.start as usize..block.positions.end as usize]);
        }
        let max_timestamp = blocks.iter().map(|block| block.max_timestamp).fold(NO_TIMESTAMP, i64::max);
        let footer = Footer { blocks, aborted: aborted.into_values().collect() };
        // Apart from the batches, whose room would else be doubled for a few bytes.
        let mut tail = Vec::new();
        let entry = ObjectEntry {
            start,
            end,
            stamp,
            bytes: contents.len() as u64,
            max_timestamp,
            newest_ms: if max_timestamp < 0 { now_ms } else { max_timestamp },
            footer: Section::append(&mut tail, |out| footer.encode(out)),
            ending: ending.map(|ending| Section::append(&mut tail, |out| ending.encode(out))),
        };
        entry.append_trailer(&mut tail);
        contents.reserve_exact(tail.len());
        contents.extend_from_slice(&tail);
        BuiltObject { entry, contents: contents.into(), epochs }
    }

    fn index(&mut self, header: &BatchHeader) {
        let start = self.next_offset();
        let epoch = header.partition_leader_epoch;
        if epoch >= LeaderEpoch(0) && self.epochs.last().is_none_or(|(last, _)| *last != epoch) {
            self.epochs.push((epoch, header.base_offset.max(start)));
        }
        let (end, max_timestamp, bytes) =
            (header.next_offset(), header.max_timestamp, header.size_bytes() as u64);
        match self.blocks.last_mut() {
            Some(block) if block.positions.end - block.positions.start < BLOCK_BYTES as u64 => {
                block.end = end;
                block.positions.end += bytes;
                block.max_timestamp = block.max_timestamp.max(max_timestamp);
            }
            full => {
                let position = full.map_or(0, |block| block.positions.end);
                let positions = position..position + bytes;
                self.blocks.push(Block { start, end, positions, max_timestamp, checksum: 0 });
            }
        }
    }
}

/// An object that was understood from its own bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedObject {
    pub entry: ObjectEntry,
    pub footer: Footer,
    pub ending: Option<Ending>,
    /// Not verified, so that the rest of a damaged object can be shown: see [`Self::verify`].
    pub batches: Bytes,
}

impl ObjectEntry {
    /// Reads the whole object, and verifies all its checksums.
    pub async fn verify(&self, store: &impl Store, path: &PartitionPath) -> Result<(), TierError> {
        let found = ParsedObject::read(store, path, &self.name()).await?;
        self.check_is(&found.entry).map_err(|why| TierError::damaged(&path.object(self), why))
    }
}

impl ParsedObject {
    /// Reads and verifies the object with this bare name.
    pub(crate) async fn read(
        store: &impl Store,
        path: &PartitionPath,
        bare: &str,
    ) -> Result<Self, TierError> {
        let name = path.file(bare);
        let file =
            store.read(&name, BATCHES_BYTES_MAX).await.map_err(|error| TierError::of_store(&name, error))?;
        let verified = Self::parse(&file).and_then(|object| match object.entry.name() {
            own if own == bare => object.verify().map(|()| object),
            own => Err(format!("it is the object {own}")),
        });
        verified.map_err(|why| TierError::damaged(&name, why))
    }

    pub(crate) fn headers(&self) -> impl Iterator<Item = BatchHeader> {
        Batches::new(&self.batches).map_while(Result::ok).map(|batch| batch.header().clone())
    }

    pub fn parse(object: &Bytes) -> Result<Self, String> {
        let entry = ObjectEntry::of_trailer(object)?;
        if entry.file_bytes() != object.len() as u64 {
            return Err(format!("it has {} bytes in place of {}", object.len(), entry.file_bytes()));
        }
        let part = |positions: Range<u64>| object.slice(positions.start as usize..positions.end as usize);
        let footer = Footer::parse(&entry, part(entry.footer_positions()))?;
        let ending =
            entry.ending.map(|_| Ending::parse(&entry, part(entry.ending_positions()))).transpose()?;
        Ok(Self { entry, footer, ending, batches: part(0..entry.bytes) })
    }

    /// Checks the batches against the footer.
    pub fn verify(&self) -> Result<(), String> {
        let all = self.footer.span(self.entry.start, usize::MAX);
        all.map_or(Ok(()), |span| self.footer.verify(&span, &self.batches))
    }
}
