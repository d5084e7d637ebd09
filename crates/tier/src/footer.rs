//! An object's index: where its batches are by offset and by time, their checksums, and which of them were aborted.
//!
//! After the format version come the number of blocks (i32), each with its end offset (i64), size (u32), highest timestamp (i64)
//! and CRC32C; then the number of aborted transactions (i32), each with producer id, first offset and the marker's offset (i64).
//! A block has a checksum of its own because that of a batch leaves out its offset and its leader epoch.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use ottla_protocol::ids::{Offset, ProducerId};

use crate::checksum;
use crate::entry::{ObjectEntry, count};
use crate::names::PartitionPath;
use crate::store::{Store, TierError};
use crate::transactions::Aborted;

/// Whole batches that are read and verified together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The end of the block before it, or the object's start.
    pub start: Offset,
    /// Behind its last batch.
    pub end: Offset,
    pub positions: Range<u64>,
    pub max_timestamp: i64,
    pub(crate) checksum: u32,
}

/// Neighbouring blocks. They have every batch of the object that ends behind `start` and not behind `end`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Span {
    pub start: Offset,
    pub end: Offset,
    pub positions: Range<u64>,
    /// Indexes into [`Footer::blocks`].
    pub blocks: Range<usize>,
}

impl Span {
    #[must_use]
    pub fn bytes(&self) -> usize {
        (self.positions.end - self.positions.start) as usize
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footer {
    pub(crate) blocks: Vec<Block>,
    /// By first offset.
    pub(crate) aborted: Vec<Aborted>,
}

impl Footer {
    pub async fn read(
        store: &impl Store,
        path: &PartitionPath,
        entry: &ObjectEntry,
    ) -> Result<Self, TierError> {
        entry.read(store, path, entry.footer_positions(), |section| Self::parse(entry, section)).await
    }

    #[must_use]
    pub fn blocks(&self) -> &[Block] {
        &self.blocks
    }

    /// From the first block with a batch that ends behind `from`: as many as fit into `bytes_max`, and at least one.
    #[must_use]
    pub fn span(&self, from: Offset, bytes_max: usize) -> Option<Span> {
        let first = self.blocks.partition_point(|block| block.end <= from);
        let limit = self.blocks.get(first)?.positions.start.saturating_add(bytes_max as u64);
        let fitting = self.blocks.partition_point(|block| block.positions.end <= limit);
        Some(self.span_of(first..fitting.max(first + 1)))
    }

    /// The first block that ends behind `from` and has so late a time. That time may belong to a record below `from`: then ask
    /// again from the span's end.
    #[must_use]
    pub fn span_by_time(&self, timestamp: i64, from: Offset) -> Option<Span> {
        let first =
            self.blocks.iter().position(|block| block.end > from && block.max_timestamp >= timestamp)?;
        Some(self.span_of(first..first + 1))
    }

    /// The verified batches of one of this footer's spans, with one request.
    pub async fn read_span(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        entry: &ObjectEntry,
        span: &Span,
    ) -> Result<Bytes, TierError> {
        entry
            .read(store, path, span.positions.clone(), |bytes| self.verify(span, &bytes).map(|()| bytes))
            .await
    }

    /// Checks that `bytes` are those of one of this footer's spans.
    pub fn verify(&self, span: &Span, bytes: &[u8]) -> Result<(), String> {
        if bytes.len() != span.bytes() {
            return Err(format!(
                "it has {} bytes in place of {} at offset {}",
                bytes.len(),
                span.bytes(),
                span.start
            ));
        }
        let within = |position: u64| (position - span.positions.start) as usize;
        for Block { start, end, positions, checksum: stored, .. } in &self.blocks[span.blocks.clone()] {
            if checksum(&bytes[within(positions.start)..within(positions.end)]) != *stored {
                return Err(format!("the batches from offset {start} to {end} do not match their checksum"));
            }
        }
        Ok(())
    }

    /// The aborted transactions that overlap `from..until`, by first offset.
    #[must_use]
    pub fn aborted(&self, from: Offset, until: Offset) -> Vec<Aborted> {
        let begun = self.aborted.iter().take_while(|aborted| aborted.first_offset < until);
        begun.filter(|aborted| aborted.last_offset >= from).copied().collect()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.blocks) + size_of_val(&*self.aborted)
    }

    fn span_of(&self, blocks: Range<usize>) -> Span {
        let (first, last) = (&self.blocks[blocks.start], &self.blocks[blocks.end - 1]);
        Span {
            start: first.start,
            end: last.end,
            positions: first.positions.start..last.positions.end,
            blocks,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(count(self.blocks.len()));
        for block in &self.blocks {
            out.put_i64(block.end.0);
            out.put_u32(count((block.positions.end - block.positions.start) as usize));
            out.put_i64(block.max_timestamp);
            out.put_u32(block.checksum);
        }
        out.put_u32(count(self.aborted.len()));
        for aborted in &self.aborted {
            out.put_i64(aborted.producer_id.0);
            out.put_i64(aborted.first_offset.0);
            out.put_i64(aborted.last_offset.0);
        }
    }

    pub(crate) fn parse(entry: &ObjectEntry, section: Bytes) -> Result<Self, String> {
        let (mut offset, mut position) = (entry.start, 0);
        let footer = entry.footer.decode("footer", section, |reader| Self {
            blocks: reader.array(24, |reader| {
                let end = Offset(reader.i64());
                let positions = position..position + u64::from(reader.i32() as u32);
                position = positions.end;
                let start = std::mem::replace(&mut offset, end);
                Block { start, end, positions, max_timestamp: reader.i64(), checksum: reader.i32() as u32 }
            }),
            aborted: reader.array(24, |reader| Aborted {
                producer_id: ProducerId(reader.i64()),
                first_offset: Offset(reader.i64()),
                last_offset: Offset(reader.i64()),
            }),
        })?;
        let is_sound = position == entry.bytes
            && offset <= entry.end
            && footer.blocks.iter().all(|block| block.start < block.end && !block.positions.is_empty())
            && footer.aborted.is_sorted_by_key(|aborted| aborted.first_offset);
        if is_sound { Ok(footer) } else { Err("its footer contradicts itself".to_owned()) }
    }
}
