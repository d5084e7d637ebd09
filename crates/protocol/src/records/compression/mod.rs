//! The four compression codecs behind one reader and one writer. The records of a batch are one compressed stream.
//!
//! The reader accepts what Kafka's clients write: gzip with one or more members, snappy in xerial's framing (Java) or as one raw
//! block (librdkafka), LZ4 frames with independent or linked blocks, zstd frames. It streams, and fails when its limit is exceeded.
//! Logs may hold streams that some clients cannot read, so it takes those, too, and only notes their [`Framing`].
//! The writer produces what every client can read: one gzip member, xerial-framed snappy, one LZ4 frame with independent blocks of
//! 64 KiB, one zstd frame.

mod gzip;
mod lz4;
mod snappy;
mod zstandard;

use std::io::{self, Read, Write};

use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::header::{BatchError, CompressionType};
use gzip::GzipReader;
use lz4::Lz4Reader;
use snappy::{SnappyReader, SnappyWriter};
use zstandard::ZstdReader;

/// A codec for writing, with its level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Level 1 to 9, or -1 for zlib's default of 6 (`compression.gzip.level`).
    Gzip(i32),
    /// Snappy has no levels.
    Snappy,
    /// LZ4's fast compressor, which has no levels: `compression.lz4.level` is accepted and ignored.
    Lz4,
    /// Level -131072 to 22, 0 for zstd's default of 3 (`compression.zstd.level`).
    Zstd(i32),
}

impl Compression {
    /// The codec without its level.
    #[must_use]
    pub const fn codec(self) -> CompressionType {
        match self {
            Self::None => CompressionType::None,
            Self::Gzip(_) => CompressionType::Gzip,
            Self::Snappy => CompressionType::Snappy,
            Self::Lz4 => CompressionType::Lz4,
            Self::Zstd(_) => CompressionType::Zstd,
        }
    }
}

impl From<CompressionType> for Compression {
    /// The codec with Kafka's default level.
    fn from(codec: CompressionType) -> Self {
        match codec {
            CompressionType::None => Self::None,
            CompressionType::Gzip => Self::Gzip(-1),
            CompressionType::Snappy => Self::Snappy,
            CompressionType::Lz4 => Self::Lz4,
            CompressionType::Zstd => Self::Zstd(3),
        }
    }
}

/// Limits the decompressed size of a batch's records: at most `bytes_max`, and at most `ratio_max` times the compressed size, but
/// `ratio_free_bytes` are always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecompressLimit {
    /// Absolute limit in bytes.
    pub bytes_max: u64,
    /// Limit as a multiple of the compressed bytes.
    pub ratio_max: u64,
    /// Size up to which the ratio does not apply.
    pub ratio_free_bytes: u64,
    /// Limit of each record, without its length: `max.decompressed.message.bytes`.
    pub record_bytes_max: usize,
}

impl DecompressLimit {
    /// No limit, for data that this program has compressed itself.
    pub const NONE: Self = Self {
        bytes_max: u64::MAX,
        ratio_max: u64::MAX,
        ratio_free_bytes: u64::MAX,
        record_bytes_max: usize::MAX,
    };

    /// For batches in a log: 128 MiB, whatever the ratio. That was checked when they arrived, perhaps in another codec and with
    /// more records.
    pub const STORED: Self = Self { bytes_max: 128 << 20, ..Self::NONE };

    /// The limit for `compressed_bytes` of input.
    #[must_use]
    pub fn allowed_bytes(&self, compressed_bytes: usize) -> u64 {
        let by_ratio = (compressed_bytes as u64).saturating_mul(self.ratio_max);
        self.bytes_max.min(by_ratio.max(self.ratio_free_bytes))
    }
}

impl Default for DecompressLimit {
    /// For clients' batches: 128 MiB, which is more than the largest request, and from 8 MiB on a ratio of 16384, which repeated
    /// records reach with zstd.
    fn default() -> Self {
        Self { ratio_max: 16384, ratio_free_bytes: 8 << 20, ..Self::STORED }
    }
}

/// Who else can read a stream that the [`Decoder`] has read to its end; the best comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Framing {
    /// Every client.
    Usual,
    /// Not every client, until it is compressed again: it has several parts, or bytes behind its end.
    Unusual,
    /// Java's consumer would be stuck on it, for this reason.
    Unreadable(&'static str),
}

/// Decompresses records from a slice, up to a limit.
pub(super) struct Decoder<'a> {
    inner: DecoderInner<'a>,
    limit_bytes: u64,
    left_bytes: u64,
    pub record_bytes_max: usize,
}

enum DecoderInner<'a> {
    Plain(&'a [u8]),
    Gzip(Box<GzipReader<'a>>),
    Snappy(SnappyReader<'a>),
    Lz4(Box<Lz4Reader<'a>>),
    Zstd(ZstdReader<'a>),
}

impl<'a> Decoder<'a> {
    /// A decoder of `input`. The limit does not apply to uncompressed bytes.
    pub fn new(codec: CompressionType, input: &'a [u8], limit: DecompressLimit) -> Result<Self, BatchError> {
        let mut limit_bytes = limit.allowed_bytes(input.len());
        let inner = match codec {
            CompressionType::None => {
                limit_bytes = u64::MAX;
                DecoderInner::Plain(input)
            }
            CompressionType::Gzip => DecoderInner::Gzip(Box::new(GzipReader::new(input))),
            CompressionType::Snappy => DecoderInner::Snappy(SnappyReader::new(input)),
            CompressionType::Lz4 => {
                let reader =
                    Lz4Reader::new(input).ok_or_else(|| BatchError::Decompress("no LZ4 frame".into()))?;
                DecoderInner::Lz4(Box::new(reader))
            }
            CompressionType::Zstd => DecoderInner::Zstd(ZstdReader::new(input).map_err(decompress_error)?),
        };
        Ok(Self { inner, limit_bytes, left_bytes: limit_bytes, record_bytes_max: limit.record_bytes_max })
    }

    /// The framing of what has been read.
    pub fn framing(&self) -> Framing {
        match &self.inner {
            // Java and librdkafka read zstd with the same library as we do.
            DecoderInner::Plain(_) | DecoderInner::Zstd(_) => Framing::Usual,
            DecoderInner::Gzip(reader) => reader.framing,
            DecoderInner::Snappy(reader) => reader.framing,
            DecoderInner::Lz4(reader) => reader.framing,
        }
    }

    /// Bytes that may still be decompressed.
    pub fn left_bytes(&self) -> u64 {
        self.left_bytes
    }

    /// The error for a caller that needs more than `left_bytes`.
    pub fn limit_error(&self) -> BatchError {
        BatchError::DecompressLimit { limit_bytes: self.limit_bytes }
    }

    /// Decompresses into `out`, which is not empty. Returns 0 at the end of the stream.
    pub fn read(&mut self, out: &mut [u8]) -> Result<usize, BatchError> {
        let count = match &mut self.inner {
            DecoderInner::Plain(reader) => reader.read(out),
            DecoderInner::Gzip(reader) => reader.read(out),
            DecoderInner::Snappy(reader) => {
                return match reader.read(out, self.left_bytes)? {
                    Some(count) => self.charge(count),
                    None => Err(self.limit_error()),
                };
            }
            DecoderInner::Lz4(reader) => reader.read(out),
            DecoderInner::Zstd(reader) => reader.read(out),
        };
        self.charge(count.map_err(decompress_error)?)
    }

    fn charge(&mut self, count: usize) -> Result<usize, BatchError> {
        match self.left_bytes.checked_sub(count as u64) {
            Some(left) => {
                self.left_bytes = left;
                Ok(count)
            }
            None => Err(self.limit_error()),
        }
    }
}

/// Decompresses `input` as far as possible. Returns the output, and the error if it ended early. For callers that keep the records,
/// and for tools that show damaged batches; everything else streams ([`super::Batch::records`]).
pub fn decompress(
    codec: CompressionType,
    input: &[u8],
    limit: DecompressLimit,
) -> (Vec<u8>, Result<(), BatchError>) {
    const CHUNK_BYTES: usize = 32 << 10;
    const RESERVE_BYTES_MAX: usize = 1 << 20;
    let mut out = Vec::with_capacity((2 * input.len()).min(RESERVE_BYTES_MAX) + CHUNK_BYTES);
    let ended = Decoder::new(codec, input, limit).and_then(|mut decoder| {
        loop {
            let from = out.len();
            out.resize(from + CHUNK_BYTES, 0);
            let read = decoder.read(&mut out[from..]);
            out.truncate(from + read.as_ref().copied().unwrap_or(0));
            if read? == 0 {
                return Ok(());
            }
        }
    });
    (out, ended)
}

fn decompress_error(error: io::Error) -> BatchError {
    BatchError::Decompress(error.to_string())
}

/// Compresses records into memory, up to a size limit.
pub(super) struct Encoder {
    inner: EncoderInner,
}

enum EncoderInner {
    Plain(Bounded),
    Gzip(Box<GzEncoder<Bounded>>),
    Snappy(SnappyWriter<Bounded>),
    Lz4(Box<FrameEncoder<Bounded>>),
    Zstd(Box<zstd::stream::write::Encoder<'static, Bounded>>),
}

impl Encoder {
    /// An encoder that fails with an error of kind `FileTooLarge` if its output exceeds `bytes_max`.
    pub fn new(compression: Compression, bytes_max: usize) -> io::Result<Self> {
        let out = Bounded { bytes: Vec::new(), bytes_max };
        let inner = match compression {
            Compression::None => EncoderInner::Plain(out),
            Compression::Gzip(level) => {
                let level = u32::try_from(level).ok().filter(|level| *level <= 9);
                let level = level.map_or_else(flate2::Compression::default, flate2::Compression::new);
                EncoderInner::Gzip(Box::new(GzEncoder::new(out, level)))
            }
            Compression::Snappy => EncoderInner::Snappy(SnappyWriter::new(out)?),
            Compression::Lz4 => {
                let frame =
                    FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
                EncoderInner::Lz4(Box::new(FrameEncoder::with_frame_info(frame, out)))
            }
            Compression::Zstd(level) => {
                EncoderInner::Zstd(Box::new(zstd::stream::write::Encoder::new(out, level)?))
            }
        };
        Ok(Self { inner })
    }

    /// Compresses all of `bytes`. Since their size is known, zstd can use smaller tables, which are large by default.
    pub fn compress(compression: Compression, bytes_max: usize, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut encoder = Self::new(compression, bytes_max)?;
        if let EncoderInner::Zstd(writer) = &mut encoder.inner {
            writer.set_pledged_src_size(Some(bytes.len() as u64))?;
        }
        encoder.write(bytes)?;
        encoder.finish()
    }

    /// Compresses `bytes`.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.inner {
            EncoderInner::Plain(writer) => writer.write_all(bytes),
            EncoderInner::Gzip(writer) => writer.write_all(bytes),
            EncoderInner::Snappy(writer) => writer.write_all(bytes),
            EncoderInner::Lz4(writer) => writer.write_all(bytes),
            EncoderInner::Zstd(writer) => writer.write_all(bytes),
        }
    }

    /// Ends the stream, and returns the compressed bytes.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        let out = match self.inner {
            EncoderInner::Plain(out) => out,
            EncoderInner::Gzip(writer) => writer.finish()?,
            EncoderInner::Snappy(writer) => writer.finish()?,
            EncoderInner::Lz4(writer) => writer.finish().map_err(io::Error::from)?,
            EncoderInner::Zstd(writer) => writer.finish()?,
        };
        Ok(out.bytes)
    }
}

struct Bounded {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
