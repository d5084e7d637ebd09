//! Writes replies. Heads and bodies are copied into one chunk, which is written completely and then filled again.
//!
//! So small replies that are ready together are sent by one system call, a large one is never in memory as a whole, and a chunk is
//! read only after the previous one was written. If a client does not take its chunk, the chunk is released, and its file contents
//! are read again when the client continues: clients that read nothing cost next to nothing. If much of a file comes next and the
//! stream is a plain socket, the file is sent without being read.

use super::memory::{KeptChunk, MemoryBudget};
use super::send_file::{in_memory, poll_send_begin, poll_send_file, socket_of};
use super::tls_packets::corked;
use super::{Body, ReplyFrame};
use crate::limits::{
    CHUNK_KEPT_MAX, LENGTH_PREFIX_BYTES, REPLIES_COMBINED_MAX, REPLY_BYTES_COMBINED_MAX,
    REPLY_CHUNK_BYTES_MAX, REPLY_CHUNK_BYTES_MIN, REPLY_CHUNK_ROOM_BYTES_MIN, SENT_FILE_BYTES_MIN,
    TLS_UNREAD_BYTES_MAX,
};
use std::collections::VecDeque;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// Why a reply could not be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("cannot read a reply's body: {0}")]
    Body(io::Error),
    #[error("reply of {0} bytes exceeds what a frame can hold")]
    TooLarge(u64),
    #[error("{0}")]
    Socket(io::Error),
}

pub(crate) struct ReplyWriter {
    memory: Arc<MemoryBudget>,
    /// How much the stream may buffer of what is written to it.
    stream_bytes_max: usize,
    /// Replies that are not completely written.
    queue: VecDeque<Queued>,
    /// Bytes of the heads in the queue.
    queued_bytes: usize,
    /// Bytes in the queue from `next` on.
    left_bytes: u64,
    /// Where the chunk begins, and what follows it.
    chunk_cursor: Cursor,
    next: Cursor,
    /// Bytes `start..end` wait to be written. If there are none, it is empty and takes no memory.
    chunk: Vec<u8>,
    start: usize,
    end: usize,
    /// Maximum size of the next chunk: small for a client that did not take one.
    chunk_bytes_max: usize,
    /// Since when the chunk has been kept for a client that does not take it.
    kept: Option<(KeptChunk, Instant)>,
    /// Sending directly from a file has failed: files are read.
    reads_files: bool,
    /// A read that waits for the disk; it owns the chunk.
    blocked: Option<JoinHandle<BlockedRead>>,
    /// The stream has all bytes, and may still buffer some.
    is_flushing: bool,
    bytes_written: u64,
}

/// A reply with its length prefix.
struct Queued {
    prefix: [u8; LENGTH_PREFIX_BYTES],
    frame: ReplyFrame,
}

/// A position in the queue: the next byte to be written.
#[derive(Debug, Clone, Copy, Default)]
struct Cursor {
    /// Index of the reply in the queue.
    reply: usize,
    /// Index in its prefix and head.
    at: usize,
    /// Index of the next body, and how much of it was before this position.
    splice: usize,
    body_at: u64,
    /// Some of that body was not in memory: the rest of it is read, on another thread where it has to wait for the disk.
    is_cold: bool,
}

/// What follows at a position, up to where something else begins.
enum Piece<'a> {
    Bytes(&'a [u8]),
    /// A body, and how much of it is left.
    Body(&'a Arc<dyn Body>, u64),
    /// The reply ends here.
    End,
}

struct BlockedRead {
    chunk: Vec<u8>,
    read: io::Result<usize>,
}

/// The result of filling a chunk.
enum FillResult {
    /// There is something to write, or nothing left.
    Done,
    /// The next body is not in memory.
    MustWait,
}

impl Queued {
    fn piece(&self, cursor: &mut Cursor) -> Piece<'_> {
        let ReplyFrame { head, splices } = &self.frame;
        let mut until = LENGTH_PREFIX_BYTES + head.len();
        while let Some(splice) = splices.get(cursor.splice) {
            until = LENGTH_PREFIX_BYTES + splice.position;
            if cursor.at < until {
                break;
            }
            let left = splice.body.len_bytes() - cursor.body_at;
            if left > 0 {
                return Piece::Body(&splice.body, left);
            }
            *cursor = Cursor { splice: cursor.splice + 1, body_at: 0, is_cold: false, ..*cursor };
            until = LENGTH_PREFIX_BYTES + head.len();
        }
        match cursor.at.checked_sub(LENGTH_PREFIX_BYTES) {
            None => Piece::Bytes(&self.prefix[cursor.at..]),
            Some(at) if cursor.at < until => Piece::Bytes(&head[at..until - LENGTH_PREFIX_BYTES]),
            Some(_) => Piece::End,
        }
    }
}

impl ReplyWriter {
    /// `stream_bytes_max` is what the stream may buffer.
    pub(crate) fn new(memory: Arc<MemoryBudget>, stream_bytes_max: usize) -> ReplyWriter {
        ReplyWriter {
            memory,
            stream_bytes_max,
            queue: VecDeque::new(),
            queued_bytes: 0,
            left_bytes: 0,
            chunk_cursor: Cursor::default(),
            next: Cursor::default(),
            chunk: Vec::new(),
            start: 0,
            end: 0,
            chunk_bytes_max: REPLY_CHUNK_BYTES_MAX,
            kept: None,
            reads_files: false,
            blocked: None,
            is_flushing: false,
            bytes_written: 0,
        }
    }

    /// Bytes written to the stream so far.
    pub(crate) fn bytes_written(&self) -> u64 {
        self.bytes_written
    }

    /// Replies that are not completely written.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Whether some replies should be sent before more are added.
    pub(crate) fn is_full(&self) -> bool {
        self.queued() >= REPLIES_COMBINED_MAX || self.queued_bytes >= REPLY_BYTES_COMBINED_MAX
    }

    /// Memory of replies: heads, the chunk that waits for the client, and what the stream may buffer.
    pub(crate) fn held_bytes(&self) -> usize {
        let of_stream = if self.is_idle() { 0 } else { self.stream_bytes_max };
        self.queued_bytes + self.chunk.len() + of_stream
    }

    /// Whether the next bytes are being read from disk.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.blocked.is_some()
    }

    /// Whether everything has been written.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && !self.is_flushing
    }

    pub(crate) fn push(&mut self, frame: ReplyFrame) -> Result<(), WriteError> {
        let bytes = frame.len_bytes();
        let length = i32::try_from(bytes).map_err(|_| WriteError::TooLarge(bytes))?;
        self.queued_bytes += frame.head.len();
        self.left_bytes += LENGTH_PREFIX_BYTES as u64 + bytes;
        self.queue.push_back(Queued { prefix: length.to_be_bytes(), frame });
        Ok(())
    }

    /// Writes all replies in the queue.
    pub(crate) fn poll_write<S: AsyncWrite + Unpin + 'static>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<Result<(), WriteError>> {
        if self.left_bytes + (self.end - self.start) as u64 > TLS_UNREAD_BYTES_MAX as u64 {
            corked(stream, |stream| self.poll_chunks(context, stream))
        } else {
            self.poll_chunks(context, stream)
        }
    }

    fn poll_chunks<S: AsyncWrite + Unpin + 'static>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<Result<(), WriteError>> {
        loop {
            if let Some(blocked) = &mut self.blocked {
                let read =
                    ready!(Pin::new(blocked).poll(context)).map_err(|error| WriteError::Body(error.into()));
                self.blocked = None;
                self.take_blocked(read?)?;
            }
            while self.start < self.end {
                let rest = &self.chunk[self.start..self.end];
                let written = match socket_of(&*stream).filter(|_| self.file_is_next()) {
                    Some(socket) => poll_send_begin(context, socket, rest),
                    None => Pin::new(&mut *stream).poll_write(context, rest),
                };
                let Poll::Ready(written) = written else {
                    self.keep_or_give_back();
                    return Poll::Pending;
                };
                match written.map_err(WriteError::Socket)? {
                    0 => return Poll::Ready(Err(WriteError::Socket(io::ErrorKind::WriteZero.into()))),
                    written => {
                        self.start += written;
                        self.bytes_written += written as u64;
                    }
                }
            }
            self.forget_written();
            if self.queue.is_empty() {
                self.memory.pool.give(std::mem::take(&mut self.chunk));
                // TLS buffers what the socket has not taken yet.
                self.is_flushing = true;
                ready!(Pin::new(&mut *stream).poll_flush(context)).map_err(WriteError::Socket)?;
                self.is_flushing = false;
                return Poll::Ready(Ok(()));
            }
            let socket = socket_of(&*stream).filter(|_| !self.reads_files);
            if let Some(socket) = socket
                && ready!(self.poll_send(context, socket))?
            {
                continue;
            }
            self.renew_chunk();
            if let FillResult::MustWait = self.fill(socket.is_some()).map_err(WriteError::Body)?
                && self.end == 0
            {
                self.begin_blocked();
            }
        }
    }

    /// Whether what follows the chunk will be sent directly from its file, if it is in memory. Not if the chunk contains other
    /// replies: these must not wait for it.
    fn file_is_next(&self) -> bool {
        let mut next = self.next;
        let piece = self.queue.get(next.reply).map(|reply| reply.piece(&mut next));
        !self.reads_files
            && self.chunk_cursor.reply == self.next.reply
            && !next.is_cold
            && matches!(piece, Some(Piece::Body(body, left)) if sendable(&**body, left).is_some())
    }

    /// Sends the next bytes directly from their file, if they are many and in memory. False if not: then they have to be read.
    fn poll_send(&mut self, context: &mut Context<'_>, socket: &TcpStream) -> Poll<Result<bool, WriteError>> {
        let Piece::Body(body, left) = self.queue[self.next.reply].piece(&mut self.next) else {
            return Poll::Ready(Ok(false));
        };
        let Some((file, start)) = sendable(&**body, left).filter(|_| !self.next.is_cold) else {
            return Poll::Ready(Ok(false));
        };
        // The page cache is checked only if the client can take something.
        let mut sent = socket.poll_write_ready(context).map_ok(|()| 0);
        if sent.is_ready() {
            let len = in_memory(&**body, self.next.body_at, left);
            if len < SENT_FILE_BYTES_MIN {
                self.next.is_cold = true;
                return Poll::Ready(Ok(false));
            }
            sent = poll_send_file(context, socket, (file, start + self.next.body_at), len);
        }
        let Poll::Ready(sent) = sent else {
            self.memory.pool.give(std::mem::take(&mut self.chunk));
            return Poll::Pending;
        };
        Poll::Ready(match sent {
            Ok(0) => Err(WriteError::Body(io::ErrorKind::UnexpectedEof.into())),
            Ok(sent) => {
                self.next.body_at += sent as u64;
                self.left_bytes -= sent as u64;
                self.bytes_written += sent as u64;
                Ok(true)
            }
            // If the cause is not this way of sending, reading or writing will report it.
            Err(_) => {
                self.reads_files = true;
                Ok(false)
            }
        })
    }

    /// The client does not take the chunk now. Keeps it for a moment, unless too many are kept.
    fn keep_or_give_back(&mut self) {
        if self.chunk.len() <= REPLY_CHUNK_BYTES_MIN {
            return;
        }
        if self.kept.is_none() {
            self.kept = self.memory.keep_chunk(self.chunk.len()).map(|kept| (kept, Instant::now()));
        }
        if self.kept.as_ref().is_some_and(|(_, since)| since.elapsed() < CHUNK_KEPT_MAX) {
            return;
        }
        self.next = self.cursor_behind(self.chunk_cursor, self.start);
        self.left_bytes += (self.end - self.start) as u64;
        self.memory.pool.give(std::mem::take(&mut self.chunk));
        (self.start, self.end, self.kept) = (0, 0, None);
        self.chunk_bytes_max = REPLY_CHUNK_BYTES_MIN;
    }

    fn cursor_behind(&self, mut cursor: Cursor, mut bytes: usize) -> Cursor {
        while bytes > 0 {
            let step = match self.queue[cursor.reply].piece(&mut cursor) {
                Piece::Bytes(piece) => {
                    let step = piece.len().min(bytes);
                    cursor.at += step;
                    step
                }
                Piece::Body(_, left) => {
                    let step = usize::try_from(left).unwrap_or(usize::MAX).min(bytes);
                    cursor.body_at += step as u64;
                    step
                }
                Piece::End => {
                    cursor = Cursor { reply: cursor.reply + 1, ..Cursor::default() };
                    0
                }
            };
            bytes -= step;
        }
        cursor
    }

    /// The client has taken the whole chunk: the next one may be larger, and replies that ended in it are removed.
    fn forget_written(&mut self) {
        if self.end > 0 {
            self.chunk_bytes_max = (self.chunk_bytes_max * 2).min(REPLY_CHUNK_BYTES_MAX);
        }
        (self.start, self.end, self.kept) = (0, 0, None);
        let written = self.queue.drain(..self.next.reply);
        self.queued_bytes -= written.map(|reply| reply.frame.head.len()).sum::<usize>();
        self.next.reply = 0;
    }

    /// Makes the chunk as large as the remaining bytes need.
    fn renew_chunk(&mut self) {
        let bytes = self.left_bytes.min(self.chunk_bytes_max as u64) as usize;
        if self.chunk.len() < bytes {
            self.memory.pool.give(std::mem::take(&mut self.chunk));
            self.chunk = self.memory.pool.take(bytes);
        }
        self.chunk_cursor = self.next;
    }

    /// Fills the chunk with as much as is available and fits. If files are sent directly, it ends before the next file.
    fn fill(&mut self, sends_files: bool) -> io::Result<FillResult> {
        while let Some(reply) = self.queue.get(self.next.reply) {
            let room = &mut self.chunk[self.end..];
            let put = match reply.piece(&mut self.next) {
                Piece::End => {
                    self.next = Cursor { reply: self.next.reply + 1, ..Cursor::default() };
                    continue;
                }
                _ if room.is_empty() => return Ok(FillResult::Done),
                Piece::Body(body, left)
                    if sends_files
                        && !self.next.is_cold
                        && self.end > 0
                        && sendable(&**body, left).is_some() =>
                {
                    return Ok(FillResult::Done);
                }
                Piece::Bytes(piece) => {
                    let put = piece.len().min(room.len());
                    room[..put].copy_from_slice(&piece[..put]);
                    self.next.at += put;
                    put
                }
                Piece::Body(body, left) => {
                    let want = usize::try_from(left).unwrap_or(usize::MAX).min(room.len());
                    if room.len() < REPLY_CHUNK_ROOM_BYTES_MIN && (want as u64) < left && self.end > 0 {
                        return Ok(FillResult::Done);
                    }
                    let read = match body.read_at_nowait(&mut room[..want], self.next.body_at) {
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                            return Ok(FillResult::MustWait);
                        }
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                        read => checked(read?, want)?,
                    };
                    self.next.body_at += read as u64;
                    read
                }
            };
            self.end += put;
            self.left_bytes -= put as u64;
        }
        Ok(FillResult::Done)
    }

    /// Has the next chunk, which contains nothing but a body, read on a thread for blocking work.
    fn begin_blocked(&mut self) {
        let mut chunk = std::mem::take(&mut self.chunk);
        let at = self.next.body_at;
        let Piece::Body(body, left) = self.queue[self.next.reply].piece(&mut self.next) else {
            unreachable!("a body was not in memory");
        };
        let (body, want) = (body.clone(), usize::try_from(left).unwrap_or(usize::MAX).min(chunk.len()));
        self.blocked = Some(tokio::task::spawn_blocking(move || {
            let read = read_whole(&*body, &mut chunk[..want], at);
            BlockedRead { chunk, read }
        }));
    }

    fn take_blocked(&mut self, done: BlockedRead) -> Result<(), WriteError> {
        self.chunk = done.chunk;
        self.end = done.read.map_err(WriteError::Body)?;
        self.next.body_at += self.end as u64;
        self.left_bytes -= self.end as u64;
        Ok(())
    }
}

/// The body's file and its position there, if the system should send it directly, which is not worth it for a few bytes.
fn sendable(body: &dyn Body, left: u64) -> Option<(BorrowedFd<'_>, u64)> {
    if left < SENT_FILE_BYTES_MIN as u64 { None } else { body.source() }
}

fn read_whole(body: &dyn Body, buffer: &mut [u8], at: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        let room = &mut buffer[filled..];
        let want = room.len();
        match body.read_at(room, at + filled as u64) {
            Ok(read) => filled += checked(read, want)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Checks the result of a read. A body that ends early cannot be completed; one that returns more than was requested is a bug.
fn checked(read: usize, want: usize) -> io::Result<usize> {
    assert!(read <= want, "a body gave {read} bytes where {want} fit");
    if read == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(read) }
}
