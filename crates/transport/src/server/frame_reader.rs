//! Splits a connection's bytes into frames, with few system calls and without copying large payloads.
//!
//! Small frames are read many at a time into a look-ahead buffer, and copied out. A frame that does not fit there gets its own
//! buffer; the read for its last bytes reaches a little further, so that the next length needs no call of its own. If nothing
//! followed that frame, the next one is read into a buffer for one of the same size.

use super::ConnectionInfo;
use super::handshake::TLS_HANDSHAKE;
use super::memory::{ClientShare, FrameBuffer, MemoryBudget, Overdraft, Reservation};
use crate::limits::{
    FRAME_BYTES_AT_ONCE_MAX, FRAME_BYTES_EXPECTED_MAX, FRAME_TAIL_BYTES, LENGTH_PREFIX_BYTES,
    LOOK_AHEAD_BYTES, REQUEST_BYTES_PER_TURN, UNADMITTED_READ_BYTES,
};
use bytes::Bytes;
use std::cell::OnceCell;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// The name of TLS in [`FrameError::Foreign`].
pub(crate) const TLS: &str = "TLS";

/// The type of a client's first message in TLS, behind five bytes with its length.
const CLIENT_HELLO: u8 = 1;

/// Why no further frame can be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the client uses {0}, but this listener expects Kafka's protocol without TLS")]
    Foreign(&'static str),
    #[error("frame of {bytes} bytes exceeds socket.request.max.bytes = {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("frame of {bytes} bytes exceeds this connection's current limit of {bytes_max}")]
    NotYet { bytes: usize, bytes_max: usize },
    #[error("frame length {0} is negative")]
    Negative(i32),
    #[error("connection ended in the middle of a frame")]
    Truncated,
    #[error("{0}")]
    Io(#[from] io::Error),
}

#[derive(Debug)]
pub(crate) struct FrameReader {
    client: Arc<ConnectionInfo>,
    memory: Arc<MemoryBudget>,
    /// The client's share of that memory, set once the client's identity is known.
    share: OnceCell<Arc<ClientShare>>,
    /// The share that is charged while the connection has its own frame limit, since its client has not logged in.
    unauthenticated: Arc<ClientShare>,
    bytes_max: usize,
    /// Bytes `start..end` have been read and belong to no frame yet. Empty until the first read.
    ahead: Vec<u8>,
    start: usize,
    end: usize,
    /// The large frame that is being read. The look-ahead is empty meanwhile.
    partial: Option<Partial>,
    /// Length of the last frame if that was large, otherwise 0. The next one is probably large, too, and what the look-ahead
    /// contains of it has to be copied.
    last_large: usize,
    /// Bytes taken from the stream.
    bytes_read: u64,
}

struct Partial {
    buffer: FrameBuffer,
    length: usize,
    /// The unused room, counted once it is known that more of the frame has to come.
    reservation: Option<Reservation>,
    overdraft: Option<Overdraft>,
    /// More of it has arrived than there is memory for, so the client is not the one that delays it.
    is_held_up: bool,
}

impl std::fmt::Debug for Partial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} bytes", self.buffer.filled(), self.length)
    }
}

impl FrameReader {
    pub(crate) fn new(
        client: Arc<ConnectionInfo>,
        memory: Arc<MemoryBudget>,
        unauthenticated: Arc<ClientShare>,
        bytes_max: usize,
    ) -> FrameReader {
        FrameReader {
            client,
            memory,
            share: OnceCell::new(),
            unauthenticated,
            bytes_max,
            ahead: Vec::new(),
            start: 0,
            end: 0,
            partial: None,
            last_large: 0,
            bytes_read: 0,
        }
    }

    /// Bytes taken from the stream so far.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Bytes of a frame whose rest the client has not sent yet.
    pub(crate) fn unfinished_bytes(&self) -> usize {
        let unfinished = self.partial.as_ref().filter(|partial| !partial.is_held_up);
        unfinished.map_or(0, |partial| partial.buffer.filled())
    }

    /// Whether bytes have been read that were not returned as a frame yet.
    pub(crate) fn is_within_frame(&self) -> bool {
        self.partial.is_some() || self.start < self.end
    }

    /// The share that is charged for the connection's memory now.
    pub(crate) fn share(&self) -> &Arc<ClientShare> {
        if self.client.frame_bytes_max() < usize::MAX {
            return &self.unauthenticated;
        }
        self.share.get_or_init(|| self.memory.share_of(self.client.client()))
    }

    /// Whether this connection holds the right to exceed the memory for requests.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.partial.as_ref().is_some_and(|partial| partial.overdraft.is_some())
    }

    /// The next frame; `None` if the peer has ended the stream between two frames.
    pub(crate) fn poll_frame<S: AsyncRead + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<Result<Option<Bytes>, FrameError>> {
        loop {
            if let Some(frame) = self.take_large() {
                return Poll::Ready(Ok(Some(frame)));
            }
            if self.partial.is_some() {
                return self.poll_partial(context, stream).map_ok(Some);
            }
            if !self.share().admits(context.waker()) {
                return Poll::Pending;
            }
            match self.next_length()? {
                Some(length) if self.end - self.start >= LENGTH_PREFIX_BYTES + length => {
                    return Poll::Ready(Ok(Some(self.take_small(length))));
                }
                Some(length) if LENGTH_PREFIX_BYTES + length > LOOK_AHEAD_BYTES => self.begin_partial(length),
                _ => {
                    let read = if self.expects_another() {
                        ready!(self.poll_another(context, stream))?
                    } else {
                        ready!(self.poll_ahead(context, stream))?
                    };
                    if read == 0 {
                        let clean = self.start == self.end;
                        return Poll::Ready(if clean { Ok(None) } else { Err(FrameError::Truncated) });
                    }
                }
            }
        }
    }

    /// Length of the next frame, if its prefix has been read.
    fn next_length(&self) -> Result<Option<usize>, FrameError> {
        let ahead = &self.ahead[self.start..self.end];
        // This is checked even if a frame may be that long. The only request whose API key this could be is a fetch, which never
        // has such a length.
        if let [TLS_HANDSHAKE, 3, _, _, _, CLIENT_HELLO, ..] = ahead {
            return Err(FrameError::Foreign(TLS));
        }
        let prefix = ahead.first_chunk::<LENGTH_PREFIX_BYTES>();
        prefix.map(|prefix| self.length_of(*prefix)).transpose()
    }

    fn length_of(&self, prefix: [u8; LENGTH_PREFIX_BYTES]) -> Result<usize, FrameError> {
        let length = i32::from_be_bytes(prefix);
        let bytes = usize::try_from(length).map_err(|_| FrameError::Negative(length))?;
        if bytes > self.bytes_max {
            if let Some(language) = foreign(prefix) {
                return Err(FrameError::Foreign(language));
            }
            return Err(FrameError::TooLarge { bytes, bytes_max: self.bytes_max });
        }
        let own_bytes_max = self.client.frame_bytes_max();
        if bytes > own_bytes_max {
            return Err(FrameError::NotYet { bytes, bytes_max: own_bytes_max });
        }
        Ok(bytes)
    }

    /// Takes a frame that is completely in the look-ahead.
    fn take_small(&mut self, length: usize) -> Bytes {
        let from = self.start + LENGTH_PREFIX_BYTES;
        let frame = FrameBuffer::copied(self.share(), &self.ahead[from..from + length]);
        self.start = from + length;
        self.last_large = 0;
        frame.into_bytes()
    }

    /// The large frame, once it is complete.
    fn take_large(&mut self) -> Option<Bytes> {
        let whole = self.partial.take_if(|partial| partial.buffer.filled() == partial.length)?;
        Some(whole.buffer.into_bytes())
    }

    /// Begins a frame that is larger than the look-ahead, with the part that was read already.
    fn begin_partial(&mut self, length: usize) {
        let from = self.start + LENGTH_PREFIX_BYTES;
        let at_once = if self.share().is_much_reserved() {
            LOOK_AHEAD_BYTES.max(self.end - from)
        } else {
            length.min(FRAME_BYTES_AT_ONCE_MAX) + FRAME_TAIL_BYTES
        };
        let mut buffer = FrameBuffer::pooled(self.share(), at_once);
        buffer.room()[..self.end - from].copy_from_slice(&self.ahead[from..self.end]);
        buffer.charge(self.end - from);
        (self.start, self.end) = (0, 0);
        self.begin(buffer, length);
    }

    fn begin(&mut self, buffer: FrameBuffer, length: usize) {
        self.last_large = length;
        self.partial =
            Some(Partial { buffer, length, reservation: None, overdraft: None, is_held_up: false });
    }

    /// Whether to read for a frame as large as the last one. Not if memory is short: then its size has to be known first.
    fn expects_another(&self) -> bool {
        let share = self.share();
        self.start == self.end
            && (1..=FRAME_BYTES_EXPECTED_MAX).contains(&self.last_large)
            && !(share.memory.is_scarce() || share.is_much_reserved())
    }

    /// Like `poll_ahead`, but into a new buffer, which the frame keeps if it is large.
    fn poll_another<S: AsyncRead + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<Result<usize, FrameError>> {
        let reach = LENGTH_PREFIX_BYTES + self.last_large + FRAME_TAIL_BYTES;
        let mut buffer = FrameBuffer::pooled(self.share(), reach);
        let read = ready!(poll_read(stream, context, &mut buffer.room()[..reach]))?;
        self.bytes_read += read as u64;
        let prefix = buffer.behind(read).first_chunk::<LENGTH_PREFIX_BYTES>();
        let length = prefix.map_or(Ok(0), |prefix| self.length_of(*prefix))?;
        let end = LENGTH_PREFIX_BYTES + length;
        if end > LOOK_AHEAD_BYTES && read <= end + LOOK_AHEAD_BYTES {
            // What follows it, if anything, fits the look-ahead.
            buffer.skip(LENGTH_PREFIX_BYTES);
            self.begin(buffer, length);
            self.take_in(read - LENGTH_PREFIX_BYTES);
        } else {
            // The frames are smaller than expected.
            self.ahead.resize(read.max(LOOK_AHEAD_BYTES), 0);
            self.ahead[..read].copy_from_slice(buffer.behind(read));
            (self.start, self.end) = (0, read);
        }
        Poll::Ready(Ok(read))
    }

    /// Accounts for bytes that were read into the large frame's buffer. Those behind the frame's end are moved to the look-ahead.
    fn take_in(&mut self, read: usize) {
        let partial = self.partial.as_mut().expect("a frame is being read");
        let missing = partial.length - partial.buffer.filled();
        partial.buffer.charge(read.min(missing));
        let tail = partial.buffer.behind(read.saturating_sub(missing));
        self.ahead[..tail.len()].copy_from_slice(tail);
        (self.start, self.end) = (0, tail.len());
    }

    fn poll_ahead<S: AsyncRead + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<io::Result<usize>> {
        if self.ahead.len() != LOOK_AHEAD_BYTES && self.start == self.end {
            (self.start, self.end) = (0, 0);
            self.ahead = vec![0; LOOK_AHEAD_BYTES];
        }
        if self.start > 0 {
            self.ahead.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        let until = if self.last_large > 0 && self.end < FRAME_TAIL_BYTES {
            FRAME_TAIL_BYTES
        } else {
            LOOK_AHEAD_BYTES
        };
        let read = ready!(poll_read(stream, context, &mut self.ahead[self.end..until]))?;
        self.end += read;
        self.bytes_read += read as u64;
        Poll::Ready(Ok(read))
    }

    fn poll_partial<S: AsyncRead + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<Result<Bytes, FrameError>> {
        let turn_began = self.bytes_read;
        loop {
            if self.bytes_read - turn_began >= REQUEST_BYTES_PER_TURN as u64 {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let partial = self.partial.as_mut().expect("called while a frame is being read");
            let Partial { buffer, length, reservation, overdraft, is_held_up } = partial;
            let is_admitted = buffer.share().admits_rest(overdraft, context.waker());
            if let Some(overdraft) = overdraft {
                overdraft.set_bytes(buffer.filled());
            }
            if is_admitted {
                *is_held_up = false;
            } else if *is_held_up {
                return Poll::Pending;
            }
            if buffer.filled() == buffer.size() {
                *reservation = None;
                let larger = larger_size(buffer, *length);
                if !buffer.grow(larger) {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
            }
            reservation.get_or_insert_with(|| buffer.share().reserve(buffer.size() - buffer.filled()));
            let missing = *length - buffer.filled();
            let room = buffer.room();
            let mut reach = room.len().min(missing + FRAME_TAIL_BYTES);
            if !is_admitted {
                // A small read shows whether it is the client that delays the end of the frame.
                reach = reach.min(UNADMITTED_READ_BYTES);
            }
            let read = ready!(poll_read(stream, context, &mut room[..reach]))?;
            *is_held_up = !is_admitted;
            self.bytes_read += read as u64;
            if read == 0 {
                return Poll::Ready(Err(FrameError::Truncated));
            }
            self.take_in(read);
            if let Some(frame) = self.take_large() {
                return Poll::Ready(Ok(frame));
            }
        }
    }
}

/// The new size of a buffer that is full while its frame is not complete. Each change moves everything that has arrived.
fn larger_size(buffer: &FrameBuffer, length: usize) -> usize {
    let times = if buffer.share().memory.is_much_reserved() { 2 } else { 4 };
    let (larger, whole) = (buffer.size() * times, length + FRAME_TAIL_BYTES);
    // Avoids one more move for the little that would be missing.
    if whole <= larger + larger / 4 { whole } else { larger }
}

/// The protocol that begins with these bytes, which are no request's length.
fn foreign(prefix: [u8; LENGTH_PREFIX_BYTES]) -> Option<&'static str> {
    match &prefix {
        [TLS_HANDSHAKE, 3, ..] => Some(TLS),
        b"GET " | b"POST" | b"HEAD" | b"PUT " | b"OPTI" | b"CONN" => Some("HTTP"),
        _ => None,
    }
}

/// Reads once into `buffer`, which is not empty; 0 bytes mean the end of the stream.
fn poll_read<S: AsyncRead + Unpin>(
    stream: &mut S,
    context: &mut Context<'_>,
    buffer: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(buffer);
    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
    Poll::Ready(Ok(buffer.filled().len()))
}
