//! One LZ4 frame. The library takes more than Java and librdkafka do, so this looks at the edges of the blocks that it has read.

use std::io::{self, BufRead};

use lz4_flex::frame::FrameDecoder;

use super::Framing;

/// Magic number of a frame, in the byte order of the stream. As in Kafka, legacy and skippable frames are refused.
const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// Flags in the byte behind it.
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CHECKSUM_BYTES: usize = 4;
const END_MARK: [u8; 4] = [0; 4];
/// The header of an uncompressed block without bytes.
const EMPTY_BLOCK: [u8; 4] = [0, 0, 0, 0x80];
/// The format demands that a block ends with so many uncompressed bytes, and the reference decoder relies on it.
const LAST_LITERALS: usize = 5;

pub(super) struct Lz4Reader<'a> {
    frame: FrameDecoder<&'a [u8]>,
    flags: u8,
    pub framing: Framing,
}

impl<'a> Lz4Reader<'a> {
    /// `None` if `input` does not begin with a frame.
    pub fn new(input: &'a [u8]) -> Option<Self> {
        let flags = *input.strip_prefix(&MAGIC)?.first()?;
        let framing = match flags & INDEPENDENT_BLOCKS {
            0 => Framing::Unreadable("LZ4 frame has blocks that depend on earlier ones"),
            _ => Framing::Usual,
        };
        Some(Self { frame: FrameDecoder::new(input), flags, framing })
    }

    /// Decompresses into `out`, which is not empty. Returns 0 at the end mark, at an empty block, and at the end of the input.
    pub fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let before = *self.frame.get_ref();
        let block = match self.frame.fill_buf() {
            // The library refuses these two endings, but logs contain them and Java's consumer reads an empty block as the end.
            Err(_) if before.len() < END_MARK.len() || before.starts_with(&EMPTY_BLOCK) => &[],
            block => block?,
        };
        let count = out.len().min(block.len());
        out[..count].copy_from_slice(&block[..count]);
        let last = block.last_chunk::<LAST_LITERALS>().copied();
        self.frame.consume(count);
        let (taken, rest) = before.split_at(before.len() - self.frame.get_ref().len());
        if count == 0 {
            if taken.len() < END_MARK.len() {
                self.framing = Framing::Unreadable("LZ4 frame has no end mark");
            } else if !taken.starts_with(&END_MARK) || !rest.is_empty() {
                self.framing = self.framing.max(Framing::Unusual);
            }
        } else if let Some(last) = last
            && !taken.is_empty()
        {
            let checksum_bytes = if self.flags & BLOCK_CHECKSUMS == 0 { 0 } else { CHECKSUM_BYTES };
            if !taken[..taken.len() - checksum_bytes].ends_with(&last) {
                self.framing = self.framing.max(Framing::Unusual);
            }
        }
        Ok(count)
    }
}
