//! The sources of bytes for a walk over records: a slice, or a stream that is decompressed during the walk.

use super::compression::{Decoder, Framing};
use super::header::BatchError;
use super::spares::{Spare, Spares};

/// Decompressed bytes in memory at a time, unless a record is larger.
pub(super) const WINDOW_BYTES: usize = 32 << 10;

static WINDOWS: Spares<Vec<u8>> = Spares::new(|window| window.len() == WINDOW_BYTES);

/// An error without the index of the record, which the caller adds.
#[derive(Debug)]
pub(super) enum Fault {
    /// The record cannot be parsed.
    Reason(&'static str),
    /// The underlying stream failed.
    Batch(BatchError),
}

impl From<BatchError> for Fault {
    fn from(error: BatchError) -> Self {
        Self::Batch(error)
    }
}

const ENDS_EARLY: Fault = Fault::Reason("the batch ends within it");
const OVERFLOWS: Fault = Fault::Reason("a number overflows");

/// A sequence of bytes. Numbers are zigzag varints of at most 32 or 64 bits; more bits are an error.
pub(super) trait Source {
    /// The next byte.
    fn byte(&mut self) -> Result<u8, Fault>;
    /// Skips `count` bytes.
    fn skip(&mut self, count: usize) -> Result<(), Fault>;
    /// The next bytes, as far as they are in memory, and no more than a record may have.
    fn at_hand(&self) -> &[u8];
    /// The most bytes that a record may have.
    #[inline]
    fn record_bytes_max(&self) -> usize {
        usize::MAX
    }
    /// Fails if fewer than `count` bytes can follow.
    fn expect(&self, count: usize) -> Result<(), Fault>;
    /// Number of bytes read so far.
    fn position(&self) -> u64;
    /// Whether all bytes were read.
    fn is_at_end(&mut self) -> Result<bool, Fault>;

    #[inline]
    fn varint(&mut self) -> Result<i32, Fault> {
        let first = self.byte()?;
        let mut bits = u32::from(first & 0x7f);
        if first >= 0x80 {
            for shift in [7, 14, 21, 28] {
                let byte = self.byte()?;
                if shift == 28 && byte > 0x0f {
                    return Err(OVERFLOWS);
                }
                bits |= u32::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
        }
        Ok((bits >> 1) as i32 ^ -((bits & 1) as i32))
    }

    #[inline]
    fn varlong(&mut self) -> Result<i64, Fault> {
        let first = self.byte()?;
        let mut bits = u64::from(first & 0x7f);
        if first >= 0x80 {
            for shift in [7, 14, 21, 28, 35, 42, 49, 56, 63] {
                let byte = self.byte()?;
                if shift == 63 && byte > 1 {
                    return Err(OVERFLOWS);
                }
                bits |= u64::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
        }
        Ok((bits >> 1) as i64 ^ -((bits & 1) as i64))
    }
}

/// A source whose bytes are all in memory.
pub(super) struct SliceSource<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> SliceSource<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// The next `count` bytes.
    #[inline]
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Fault> {
        let bytes = self.rest().get(..count).ok_or(ENDS_EARLY)?;
        self.at += count;
        Ok(bytes)
    }

    /// The bytes that were not read yet.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.at..]
    }
}

impl Source for SliceSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, Fault> {
        let byte = *self.bytes.get(self.at).ok_or(ENDS_EARLY)?;
        self.at += 1;
        Ok(byte)
    }

    #[inline]
    fn skip(&mut self, count: usize) -> Result<(), Fault> {
        self.expect(count)?;
        self.at += count;
        Ok(())
    }

    #[inline]
    fn at_hand(&self) -> &[u8] {
        self.rest()
    }

    #[inline]
    fn expect(&self, count: usize) -> Result<(), Fault> {
        if count > self.bytes.len() - self.at { Err(ENDS_EARLY) } else { Ok(()) }
    }

    #[inline]
    fn position(&self) -> u64 {
        self.at as u64
    }

    fn is_at_end(&mut self) -> Result<bool, Fault> {
        Ok(self.at == self.bytes.len())
    }
}

/// A source that decompresses its bytes on demand. `buffer[start..end]` has been decompressed and not read yet.
pub(super) struct StreamSource<'a> {
    decoder: Decoder<'a>,
    buffer: Spare<Vec<u8>>,
    start: usize,
    end: usize,
    position: u64,
}

impl<'a> StreamSource<'a> {
    pub fn new(decoder: Decoder<'a>) -> Self {
        let buffer = WINDOWS.take_or(|| vec![0; WINDOW_BYTES]);
        Self { decoder, buffer, start: 0, end: 0, position: 0 }
    }

    /// The framing of what has been read.
    pub fn framing(&self) -> Framing {
        self.decoder.framing()
    }

    /// The next `count` bytes in one piece. The buffer grows as bytes arrive, not by announced lengths.
    pub fn take(&mut self, count: usize) -> Result<&[u8], Fault> {
        self.expect(count)?;
        while self.end - self.start < count {
            self.fill(count)?;
        }
        let from = self.start;
        self.start += count;
        self.position += count as u64;
        Ok(&self.buffer[from..from + count])
    }

    /// What is left in the buffer, or otherwise the next bytes of the stream; empty at its end.
    pub fn chunk(&mut self) -> Result<&[u8], Fault> {
        if !self.is_at_end()? {
            let count = self.end - self.start;
            return self.take(count);
        }
        Ok(&[])
    }

    /// Decompresses more, with room for `want` bytes in one piece.
    #[cold]
    fn fill(&mut self, want: usize) -> Result<(), Fault> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.end == self.buffer.len() {
            let size = (self.buffer.len() * 2).min(want.max(self.buffer.len()));
            let more_bytes = size - self.buffer.len();
            self.buffer.reserve_exact(more_bytes);
            self.buffer.resize(size, 0);
        }
        let count = self.decoder.read(&mut self.buffer[self.end..])?;
        self.end += count;
        if count == 0 { Err(ENDS_EARLY) } else { Ok(()) }
    }
}

impl Source for StreamSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, Fault> {
        if self.start == self.end {
            self.fill(1)?;
        }
        let byte = self.buffer[self.start];
        self.start += 1;
        self.position += 1;
        Ok(byte)
    }

    fn skip(&mut self, count: usize) -> Result<(), Fault> {
        self.expect(count)?;
        let mut left = count;
        while left > self.end - self.start {
            left -= self.end - self.start;
            self.start = self.end;
            self.fill(1)?;
        }
        self.start += left;
        self.position += count as u64;
        Ok(())
    }

    fn at_hand(&self) -> &[u8] {
        &self.buffer[self.start..][..(self.end - self.start).min(self.record_bytes_max())]
    }

    fn record_bytes_max(&self) -> usize {
        self.decoder.record_bytes_max
    }

    fn expect(&self, count: usize) -> Result<(), Fault> {
        let left = self.decoder.left_bytes().saturating_add((self.end - self.start) as u64);
        if count as u64 > left { Err(self.decoder.limit_error().into()) } else { Ok(()) }
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn is_at_end(&mut self) -> Result<bool, Fault> {
        if self.start < self.end {
            return Ok(false);
        }
        match self.fill(1) {
            Ok(()) => Ok(false),
            Err(Fault::Reason(_)) => Ok(true),
            Err(fault) => Err(fault),
        }
    }
}
