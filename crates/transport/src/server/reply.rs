//! What a service returns for a request.

use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;
use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;

/// The answer to one request. Replies are sent in the order of their requests, whichever is ready first.
pub enum Reply {
    /// The complete reply.
    Ready(ReplyFrame),
    /// The reply comes later. Meanwhile, further requests of the connection are handled if the service lets them overlap. The future is
    /// polled on the connection's task, immediately and then whenever it was woken. It is dropped when the connection ends.
    Later(LaterReply),
    /// Like [`Reply::Later`], for a client that waits until there is something new (a fetch). A shutdown does not wait for such a
    /// reply, and closes the connection.
    LongPoll(LaterReply),
    /// Like [`Reply::Later`], for a reply that takes hardly any memory while it waits (a produce request that waits for its
    /// commit). More of them may wait.
    Acknowledgement(LaterReply),
    /// The kind of reply is determined later, and no further request of this connection is handled before that. For work that has
    /// to wait and must keep its place in the order (a produce request that waits to be decompressed).
    Hold(HeldReply),
    /// The request has no reply (a produce request with acks=0).
    None,
    /// No more requests are read. Earlier replies are sent, then the connection is closed and the reason logged.
    Close(Cow<'static, str>),
}

/// A reply that is not ready yet.
pub type LaterReply = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// A reply whose kind is not known yet.
pub type HeldReply = Pin<Box<dyn Future<Output = Reply> + Send>>;

/// The result of a reply that came later. The variants mean the same as those of [`Reply`].
pub enum Answer {
    /// The complete reply.
    Frame(ReplyFrame),
    /// No reply.
    None,
    /// Close the connection for this reason.
    Close(Cow<'static, str>),
}

impl Answer {
    /// Memory that it takes, without what is read from files.
    pub(crate) fn head_bytes(&self) -> usize {
        match self {
            Answer::Frame(frame) => frame.head.len(),
            Answer::None | Answer::Close(_) => 0,
        }
    }
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Reply {
        match answer {
            Answer::Frame(frame) => Reply::Ready(frame),
            Answer::None => Reply::None,
            Answer::Close(reason) => Reply::Close(reason),
        }
    }
}

impl Reply {
    /// A reply of these bytes (response header and message, without the length prefix).
    pub fn bytes(head: impl Into<Bytes>) -> Reply {
        Reply::Ready(ReplyFrame::new(head))
    }

    /// A reply that comes later.
    pub fn later(future: impl Future<Output = Answer> + Send + 'static) -> Reply {
        Reply::Later(Box::pin(future))
    }

    /// A reply that comes when there is something new.
    pub fn long_poll(future: impl Future<Output = Answer> + Send + 'static) -> Reply {
        Reply::LongPoll(Box::pin(future))
    }

    /// A reply that comes when records are committed.
    pub fn acknowledgement(future: impl Future<Output = Answer> + Send + 'static) -> Reply {
        Reply::Acknowledgement(Box::pin(future))
    }

    /// A reply whose kind is not known yet. It holds back the connection's next requests.
    pub fn hold<R: Into<Reply>>(future: impl Future<Output = R> + Send + 'static) -> Reply {
        Reply::Hold(Box::pin(async move { future.await.into() }))
    }
}

/// One reply frame: encoded bytes, with bodies spliced in that are read while they are sent.
///
/// On the wire: the length prefix, which the transport writes, then `head`, with the body of each splice inserted before the byte
/// of `head` at its `position`.
#[derive(Default)]
pub struct ReplyFrame {
    pub(crate) head: Bytes,
    pub(crate) splices: Vec<Splice>,
}

/// A body and its place in the head.
pub struct Splice {
    /// Index of the byte of the head before which the body goes; the head's length for a body at the end.
    pub position: usize,
    /// The bytes to insert.
    pub body: Arc<dyn Body>,
}

impl ReplyFrame {
    /// A frame without splices. `head` holds response header and message, without the length prefix.
    pub fn new(head: impl Into<Bytes>) -> ReplyFrame {
        ReplyFrame { head: head.into(), splices: Vec::new() }
    }

    /// A frame with splices, whose positions must ascend and lie within `head`. Panics otherwise: such a frame is a bug of the
    /// caller, and no client could read it.
    pub fn spliced(head: impl Into<Bytes>, splices: Vec<Splice>) -> ReplyFrame {
        let head = head.into();
        let mut floor = 0;
        for splice in &splices {
            assert!(
                floor <= splice.position && splice.position <= head.len(),
                "splice at {} of a head of {} bytes, after one at {floor}",
                splice.position,
                head.len(),
            );
            floor = splice.position;
        }
        ReplyFrame { head, splices }
    }

    /// Response header and message, without the bodies of the splices.
    pub fn head(&self) -> &Bytes {
        &self.head
    }

    /// Bytes on the wire after the length prefix.
    pub fn len_bytes(&self) -> u64 {
        self.head.len() as u64 + self.splices.iter().map(|splice| splice.body.len_bytes()).sum::<u64>()
    }
}

impl fmt::Debug for ReplyFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyFrame")
            .field("head_bytes", &self.head.len())
            .field("splices", &self.splices.len())
            .field("len_bytes", &self.len_bytes())
            .finish()
    }
}

/// Bytes that are read while they are sent, such as a range of a log segment. What a client does not take may be read again. An
/// error ends the connection, since the client has already got the length.
pub trait Body: Send + Sync + 'static {
    /// The number of bytes; never changes.
    fn len_bytes(&self) -> u64;

    /// Reads from position `at` into `buf`, and returns how many bytes, at least one. `buf` is not empty, and `at` plus its length
    /// is at most `len_bytes`. Fails with `WouldBlock` instead of waiting for a disk; available bytes may be returned first.
    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;

    /// Like `read_at_nowait`, but may block. Called on a thread for blocking work.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;

    /// The file that holds the bytes in a row, and the position of the first one, if the system may send them directly from there.
    /// If the file is changed there before the client has them, the client gets the changed bytes.
    fn source(&self) -> Option<(BorrowedFd<'_>, u64)> {
        None
    }
}
