//! Reads a segment's bytes for an unclean opening: in large pieces, every batch with its checksum, and behind a tear at every byte.

use std::io;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchHeader, HEADER_BYTES, LENGTH_PREFIX_BYTES, verify_crc};

use crate::files::{File, read_into};
use crate::pacing::ReadAhead;
use crate::segment::{FILLER, RELATIVE_MAX};

/// Size of one read; a larger batch is read whole.
const SCAN_BYTES: usize = 1 << 20;
/// The unit that reaches a disk completely or not at all.
const SECTOR_BYTES: u64 = 512;
/// Position in a batch of its magic byte, which is never zero.
const MAGIC_AT: usize = 16;
/// Position in a batch from which on its checksum covers it.
const CRC_FROM: usize = 21;
/// If a sector's part of a batch is nothing but [`FILLER`], the sector was not written. The part has to have this many bytes: fewer
/// may be chance.
const FILLER_BYTES_MIN: usize = 16;

/// A file read in large pieces.
pub(crate) struct BatchScanner<'a> {
    file: &'a dyn File,
    size_bytes: u64,
    buf: Vec<u8>,
    buf_position: u64,
    read_ahead: ReadAhead,
}

impl<'a> BatchScanner<'a> {
    pub(crate) fn new(file: &'a dyn File, size_bytes: u64) -> Self {
        Self { file, size_bytes, buf: Vec::new(), buf_position: 0, read_ahead: ReadAhead::default() }
    }

    /// The bytes from `position` on, at least `len` of them; fewer only at the end of the file.
    fn bytes_at(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.size_bytes - position).unwrap_or(usize::MAX);
        let len = len.min(left);
        let buf_end = self.buf_position + self.buf.len() as u64;
        if position < self.buf_position || position + len as u64 > buf_end {
            self.buf_position = position;
            let len = len.max(SCAN_BYTES.min(left));
            self.read_ahead.before_read(self.file, position..position + len as u64, self.size_bytes);
            read_into(self.file, &mut self.buf, len, position)?;
        }
        Ok(&self.buf[(position - self.buf_position) as usize..])
    }

    /// The header at `position`, if there is one. Its batch is not verified.
    pub(crate) fn header_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        Ok(BatchHeader::parse(self.bytes_at(position, HEADER_BYTES)?).ok())
    }

    /// The header of the whole batch at `position`, or what is wrong there.
    pub(crate) fn batch_at(&mut self, position: u64) -> io::Result<Result<BatchHeader, String>> {
        let header = match BatchHeader::parse(self.bytes_at(position, HEADER_BYTES)?) {
            Ok(header) => header,
            Err(why) => return Ok(Err(why.to_string())),
        };
        if header.size_bytes() as u64 > self.size_bytes - position {
            return Ok(Err("the batch extends beyond the end of the file".into()));
        }
        let bytes = self.bytes_at(position, header.size_bytes())?;
        Ok(verify_crc(bytes).map(|()| header).map_err(|why| why.to_string()))
    }

    /// The header of the whole batch at `position`, unless it only looks whole: the sector with its first bytes may never have
    /// reached the disk, and the checksum does not cover those.
    pub(crate) fn whole_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        let Ok(header) = self.batch_at(position)? else { return Ok(None) };
        let before = (SECTOR_BYTES - position % SECTOR_BYTES) as usize;
        let front = &self.bytes_at(position, HEADER_BYTES)?[..before.min(CRC_FROM)];
        let is_blank = header.base_offset == Offset(0) && front.iter().all(|&b| b == 0);
        let is_front_lost = before < CRC_FROM && (is_blank || front.iter().all(|&b| b == FILLER));
        Ok((!is_front_lost).then_some(header))
    }

    /// Where the batch at `position` ends according to its header, at most the end of the file; `position` if there is no header.
    pub(crate) fn claimed_end(&mut self, position: u64) -> io::Result<u64> {
        let len = self.header_at(position)?.map_or(0, |header| header.size_bytes() as u64);
        Ok((position + len).min(self.size_bytes))
    }

    /// Whether the batch of `offset`, which should be at `position`, or the one behind it never reached the disk completely,
    /// although `next`, at `next_at`, did. Pages that were not written read as zeros or as [`FILLER`], and no header does. Zeros
    /// among the records may be a producer's data.
    pub(crate) fn was_not_written(
        &mut self,
        position: u64,
        offset: Offset,
        (next_at, next): &(u64, BatchHeader),
    ) -> io::Result<bool> {
        let behind = self.claimed_end(position)?;
        // The length may be corrupt, and there is filler behind the log's end, too.
        let until = behind.max(position + HEADER_BYTES as u64).min(*next_at);
        if self.is_blank(position)? || self.has_filler(position, (until - position) as usize)? {
            return Ok(true);
        }
        let Ok(header) = BatchHeader::parse(self.bytes_at(position, HEADER_BYTES)?) else { return Ok(false) };
        let end = offset.plus(i64::from(header.last_offset_delta) + 1);
        // If `next` follows directly, nothing is missing but what this batch held.
        Ok(next.base_offset > end && self.is_blank(behind)?)
    }

    /// Whether a sector that holds some of these bytes was not written, as far as they show.
    fn has_filler(&mut self, position: u64, len: usize) -> io::Result<bool> {
        let before = (SECTOR_BYTES - position % SECTOR_BYTES) as usize;
        let (first, others) = self.bytes_at(position, len)?[..len].split_at(before.min(len));
        let mut parts = std::iter::once(first).chain(others.chunks(SECTOR_BYTES as usize));
        Ok(parts.any(|part| part.len() >= FILLER_BYTES_MIN && part.iter().all(|&b| b == FILLER)))
    }

    /// Whether nothing was written where a header should be. A header may lie in two sectors, and either may be missing. A part
    /// that is all zeros proves a missing sector only if it holds the batch's length or magic byte, since other fields may be zero.
    fn is_blank(&mut self, position: u64) -> io::Result<bool> {
        let before = (SECTOR_BYTES - position % SECTOR_BYTES) as usize;
        let bytes = self.bytes_at(position, HEADER_BYTES)?;
        let Some(header) = bytes.get(..HEADER_BYTES) else { return Ok(false) };
        let (first, second) = header.split_at(before.min(HEADER_BYTES));
        let is_all = |part: &[u8], byte| part.iter().all(|&b| b == byte);
        Ok(is_all(first, FILLER)
            || (before >= LENGTH_PREFIX_BYTES && is_all(first, 0))
            || (before <= MAGIC_AT && is_all(second, 0)))
    }

    /// Where the filler or the zeros at the end of the file begin, at `position` or behind it.
    pub(crate) fn blank_from(&mut self, position: u64) -> io::Result<u64> {
        let (mut blank_from, mut at) = (position, position);
        while at < self.size_bytes {
            let bytes = self.bytes_at(at, 1)?;
            if let Some(last) = bytes.iter().rposition(|&byte| byte != 0 && byte != FILLER) {
                blank_from = at + last as u64 + 1;
            }
            at += bytes.len() as u64;
        }
        Ok(blank_from)
    }

    /// The first whole batch from `position` on, at any byte, that could be in this log at or above `offset`, and its position.
    pub(crate) fn find_batch(
        &mut self,
        mut position: u64,
        offset: Offset,
    ) -> io::Result<Option<(u64, BatchHeader)>> {
        while position + HEADER_BYTES as u64 <= self.size_bytes {
            let bytes = self.bytes_at(position, HEADER_BYTES)?;
            // Looks for the magic byte first, since most of what is searched is no header.
            let magics = &bytes[16..=bytes.len() - HEADER_BYTES + 16];
            let Some(skip) = magics.iter().position(|&byte| byte == 2) else {
                position += magics.len() as u64;
                continue;
            };
            position += skip as u64;
            let header = BatchHeader::parse(&bytes[skip..]);
            let is_plausible = header.is_ok_and(|header| {
                header.base_offset >= offset
                    && header.base_offset.0 - offset.0 <= RELATIVE_MAX
                    && header.last_offset_delta >= 0
                    && header.size_bytes() as u64 <= self.size_bytes - position
            });
            if is_plausible && let Some(header) = self.whole_at(position)? {
                return Ok(Some((position, header)));
            }
            position += 1;
        }
        Ok(None)
    }
}
