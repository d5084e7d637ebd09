//! Reads the batches of a segment from first to last, in large pieces, and verifies their checksums.

use std::io;
use std::ops::Range;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Batch, BatchError, BatchHeader, HEADER_BYTES};

use crate::files::read_into;
use crate::log::SourceSegment;
use crate::pacing::{IoClass, PacedFile};
use crate::segment::SegmentError;

pub(super) struct SegmentBatches {
    file: PacedFile,
    /// Where the next batch begins.
    position: u64,
    size_bytes: u64,
    /// The offsets that the remaining batches may have. Their checksums do not cover these.
    offsets: Range<Offset>,
    piece_bytes: usize,
    buf: Vec<u8>,
    buf_position: u64,
    /// Bytes read since [`SegmentBatches::take_read_bytes`] was called.
    read_bytes: u64,
}

/// A batch as it stands in its file.
pub(super) struct StoredBatch<'a> {
    pub(super) header: BatchHeader,
    /// Includes the header.
    pub(super) bytes: &'a [u8],
    /// It is the last one of its segment.
    pub(super) is_last: bool,
}

impl<'a> StoredBatch<'a> {
    pub(super) fn payload(&self) -> &'a [u8] {
        &self.bytes[HEADER_BYTES..]
    }

    pub(super) fn batch(&self) -> Batch<'a> {
        Batch::from_parts(self.header.clone(), self.payload())
    }
}

impl SegmentBatches {
    /// Reads `piece_bytes` at a time, more if a batch is larger.
    pub(super) fn new(source: &SourceSegment, piece_bytes: usize) -> io::Result<Self> {
        Ok(Self {
            file: PacedFile::new(source.log.get()?, IoClass::Compaction),
            position: 0,
            size_bytes: source.size_bytes,
            offsets: source.base_offset..source.next_offset,
            piece_bytes: piece_bytes.max(HEADER_BYTES),
            buf: Vec::new(),
            buf_position: 0,
            read_bytes: 0,
        })
    }

    /// The next batch; `None` after the last.
    pub(super) fn next_batch(&mut self) -> Result<Option<StoredBatch<'_>>, SegmentError> {
        let position = self.position;
        let left = self.size_bytes - position;
        if left == 0 {
            return Ok(None);
        }
        let bad = |why| SegmentError::Bad { position, why };
        if left < HEADER_BYTES as u64 {
            return Err(bad(BatchError::Truncated { have: left as usize, need: HEADER_BYTES }));
        }
        let header = BatchHeader::parse(self.bytes_at(position, HEADER_BYTES)?).map_err(bad)?;
        let len = header.size_bytes();
        if len as u64 > left {
            return Err(bad(BatchError::Truncated { have: left as usize, need: len }));
        }
        if !self.offsets.contains(&header.base_offset) || header.next_offset() > self.offsets.end {
            return Err(SegmentError::out_of_order(position));
        }
        self.offsets.start = header.next_offset();
        self.position += len as u64;
        let is_last = self.position == self.size_bytes;
        let bytes = &self.bytes_at(position, len)?[..len];
        header.verify_crc(&bytes[HEADER_BYTES..]).map_err(bad)?;
        Ok(Some(StoredBatch { header, bytes, is_last }))
    }

    fn bytes_at(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let buf_end = self.buf_position + self.buf.len() as u64;
        if position < self.buf_position || position + len as u64 > buf_end {
            let left = usize::try_from(self.size_bytes - position).unwrap_or(usize::MAX);
            let len = len.max(self.piece_bytes).min(left);
            self.buf_position = position;
            self.read_bytes += len as u64;
            read_into(&self.file, &mut self.buf, len, position)?;
        }
        Ok(&self.buf[(position - self.buf_position) as usize..])
    }

    /// Bytes read since the last call.
    pub(super) fn take_read_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.read_bytes)
    }
}
