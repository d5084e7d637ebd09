//! Reads the batch headers of a segment's file one after the other.

use std::io;

use ottla_protocol::records::{BatchError, BatchHeader, HEADER_BYTES};

use super::SegmentError;
use crate::files::{File, read_into};
use crate::pacing::ReadAhead;
use crate::producers::EndMarker;

/// Size of one read when batches are small.
pub(super) const READ_BYTES: usize = 4096;

/// A walk over batch headers. One read covers many small batches; a large one costs a small read each.
pub(crate) struct HeaderReader<'a> {
    file: &'a dyn File,
    /// Where the next batch begins.
    pub(crate) position: u64,
    end: u64,
    buf: Vec<u8>,
    buf_position: u64,
    read_ahead: ReadAhead,
    pub(super) next_read_bytes: usize,
}

impl<'a> HeaderReader<'a> {
    pub(crate) fn new(file: &'a dyn File, position: u64, end: u64) -> Self {
        Self {
            file,
            position,
            end,
            buf: Vec::new(),
            buf_position: 0,
            read_ahead: ReadAhead::default(),
            next_read_bytes: HEADER_BYTES,
        }
    }

    /// The next batch's header; `None` at the end.
    pub(crate) fn next_header(&mut self) -> Result<Option<BatchHeader>, SegmentError> {
        if self.position >= self.end {
            return Ok(None);
        }
        let position = self.position;
        let bad = |why| SegmentError::Bad { position, why };
        let left = self.end - position;
        if left < HEADER_BYTES as u64 {
            return Err(bad(BatchError::Truncated { have: left as usize, need: HEADER_BYTES }));
        }
        let header = BatchHeader::parse(self.header_bytes(left)?).map_err(bad)?;
        let size_bytes = header.size_bytes();
        if size_bytes as u64 > left {
            return Err(bad(BatchError::Truncated { have: left as usize, need: size_bytes }));
        }
        self.position += size_bytes as u64;
        self.next_read_bytes = if size_bytes < READ_BYTES { READ_BYTES } else { HEADER_BYTES };
        Ok(Some(header))
    }

    /// Like [`HeaderReader::next_header`], with the marker that the batch holds. Its checksum is verified, since it decides
    /// whether records are shown.
    pub(crate) fn next_with_marker(
        &mut self,
    ) -> Result<Option<(BatchHeader, Option<EndMarker>)>, SegmentError> {
        let position = self.position;
        let Some(header) = self.next_header()? else { return Ok(None) };
        if !header.attributes.is_control() || !header.attributes.is_transactional() {
            return Ok(Some((header, None)));
        }
        if self.position > self.buf_position + self.buf.len() as u64 {
            self.buf_position = position;
            read_into(self.file, &mut self.buf, header.size_bytes(), position)?;
        }
        let payload = &self.buf[(position - self.buf_position) as usize..][HEADER_BYTES..header.size_bytes()];
        let marker = header.verify_crc(payload).and_then(|()| EndMarker::of(&header, payload));
        Ok(Some((header, marker.map_err(|why| SegmentError::Bad { position, why })?)))
    }

    /// The next batch for which `is_it` is true, and its position.
    pub(crate) fn find(
        &mut self,
        is_it: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, SegmentError> {
        loop {
            let at = self.position;
            match self.next_header()? {
                None => return Ok(None),
                Some(header) if is_it(&header) => return Ok(Some((at, header))),
                Some(_) => {}
            }
        }
    }

    fn header_bytes(&mut self, left: u64) -> io::Result<&[u8]> {
        let is_in_buf = |at: u64, len: usize| at + HEADER_BYTES as u64 <= len as u64;
        let at = self.position.checked_sub(self.buf_position).filter(|&at| is_in_buf(at, self.buf.len()));
        let at = if let Some(at) = at {
            at as usize
        } else {
            let len = self.next_read_bytes.min(usize::try_from(left).unwrap_or(usize::MAX));
            self.buf_position = self.position;
            self.read_ahead.before_read(self.file, self.position..self.position + len as u64, self.end);
            read_into(self.file, &mut self.buf, len, self.position)?;
            0
        };
        Ok(&self.buf[at..at + HEADER_BYTES])
    }
}
