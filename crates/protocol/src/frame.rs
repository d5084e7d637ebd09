//! Frames: every request and response is preceded by its length, a signed big-endian int32.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::codec::{Decoder, Encoder};

/// Bytes of the length before a frame.
pub const LENGTH_BYTES: usize = 4;

/// Kafka's default of `socket.request.max.bytes`.
pub const MAX_BYTES_DEFAULT: usize = 100 * 1024 * 1024;

/// At most this much is reserved for a frame before its bytes arrive: announcing a length must not cost memory.
pub const RESERVE_BYTES_MAX: usize = 1024 * 1024;

/// Why no further frame can be read from a stream. The connection has to be closed, since the next frame cannot be found.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The length is negative.
    #[error("frame of negative length {length}")]
    Negative {
        /// The announced length.
        length: i32,
    },
    /// The length exceeds the receiver's limit.
    #[error("frame of {length} bytes, at most {max_bytes} are taken")]
    TooLarge {
        /// The announced length.
        length: usize,
        /// The limit.
        max_bytes: usize,
    },
    /// The stream broke, or ended inside a frame.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Checks the length before a frame.
///
/// # Errors
/// `Negative`, or `TooLarge` when it is above `max_bytes`.
pub fn check_length(prefix: [u8; LENGTH_BYTES], max_bytes: usize) -> Result<usize, FrameError> {
    let said = i32::from_be_bytes(prefix);
    let length = usize::try_from(said).map_err(|_| FrameError::Negative { length: said })?;
    if length > max_bytes { Err(FrameError::TooLarge { length, max_bytes }) } else { Ok(length) }
}

/// Splits a stream into frames (without their lengths), and adds lengths to frames.
#[derive(Clone, Copy, Debug)]
pub struct FrameCodec {
    max_bytes: usize,
}

impl FrameCodec {
    /// Accepts frames of up to `max_bytes`.
    #[must_use]
    pub const fn new(max_bytes: usize) -> Self {
        Self { max_bytes }
    }
}

impl Default for FrameCodec {
    fn default() -> Self {
        Self::new(MAX_BYTES_DEFAULT)
    }
}

impl Decoder for FrameCodec {
    type Item = Bytes;
    type Error = FrameError;

    fn decode(&mut self, from: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let Some(prefix) = from.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = check_length(*prefix, self.max_bytes)?;
        let whole = LENGTH_BYTES + length;
        if from.len() < whole {
            from.reserve((whole - from.len()).min(RESERVE_BYTES_MAX));
            return Ok(None);
        }
        from.advance(LENGTH_BYTES);
        Ok(Some(from.split_to(length).freeze()))
    }
}

impl Encoder<Bytes> for FrameCodec {
    type Error = FrameError;

    fn encode(&mut self, frame: Bytes, to: &mut BytesMut) -> Result<(), FrameError> {
        let length = frame.len();
        let too_large = || FrameError::TooLarge { length, max_bytes: i32::MAX as usize };
        let said = i32::try_from(length).map_err(|_| too_large())?;
        to.reserve(LENGTH_BYTES + length);
        to.put_i32(said);
        to.extend_from_slice(&frame);
        Ok(())
    }
}
