//! Forwards one connection between a client and a broker.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::{BufMut, Bytes, BytesMut};
use ottla_protocol::frame::{FrameCodec, LENGTH_BYTES};
use ottla_transport::network::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio_util::codec::Decoder;

use super::addresses::{may_name_addresses, rewrite};
use super::handshake::{Streams, establish};
use super::routes::{AdvertisedAddress, Routes};
use super::{Event, Shared, closed_by, lost, now_us};
use crate::closing::{Closing, Party};
use crate::frame::{Api, Direction, is_tls_record, request_api};
use crate::limits::{FRAME_BYTES_MAX, OPEN_REQUESTS_MAX};
use crate::session::RawFrame;

/// Buffer space that is reserved for reading.
const READ_BYTES: usize = 64 << 10;
/// Minimum buffer space for reading. Frames that wait to be shown keep their buffer in memory, so it should be filled
/// with frames.
const READ_BYTES_MIN: usize = 4 << 10;

/// Requests whose responses may contain addresses, in order. Guards the queue; never held across an await.
type PendingRequests = Mutex<VecDeque<(i32, Api)>>;

/// One direction of a connection.
struct Forwarder<'a> {
    id: u64,
    direction: Direction,
    from: ReadHalf<Box<dyn Stream>>,
    to: WriteHalf<Box<dyn Stream>>,
    shared: &'a Arc<Shared>,
    pending_requests: &'a PendingRequests,
    /// The host at which the client is told to find the brokers.
    host: &'a str,
    closing: &'a OnceLock<Closing>,
    /// Whether either direction has found TLS records.
    is_encrypted: &'a AtomicBool,
}

/// Forwards in both directions until both have ended. The first end is stored in `closing`.
pub(super) async fn run(
    id: u64,
    client: TcpStream,
    upstream: &str,
    shared: &Arc<Shared>,
    closing: &OnceLock<Closing>,
) {
    let Streams { client, broker, host } = match Box::pin(establish(client, upstream, shared)).await {
        Ok(streams) => streams,
        Err(failure) => {
            closing.get_or_init(|| failure);
            return;
        }
    };
    let (pending_requests, host) = (&PendingRequests::default(), host.as_str());
    let is_encrypted = &AtomicBool::new(false);
    let (client_from, client_to) = tokio::io::split(client);
    let (broker_from, broker_to) = tokio::io::split(broker);
    let forwarder = |direction, from, to| Forwarder {
        id,
        direction,
        from,
        to,
        shared,
        pending_requests,
        host,
        closing,
        is_encrypted,
    };
    let requests = forwarder(Direction::Request, client_from, broker_to);
    let responses = forwarder(Direction::Response, broker_from, client_to);
    tokio::join!(requests.run(Party::Broker), responses.run(Party::Client));
}

impl Forwarder<'_> {
    /// Forwards until the sender closes its side, then closes that of the receiver.
    async fn run(mut self, receiver: Party) {
        // The system reports a reset only once. The other direction sees any other end of the receiver, and its TLS alert.
        if let Err(error) = self.frames().await
            && error.kind() == io::ErrorKind::ConnectionReset
        {
            self.closing.get_or_init(|| lost(receiver, &error));
        }
        // The receiver may already be gone.
        drop(self.to.shutdown().await);
    }

    /// Reads more bytes; false at the end of the stream.
    async fn read(&mut self, buffer: &mut BytesMut) -> bool {
        let sender = Party::sending(self.direction);
        let closing = match self.from.read_buf(buffer).await {
            Ok(1..) => return true,
            Ok(0) => closed_by(sender),
            Err(error) => lost(sender, &error),
        };
        if let Some(error) = &closing.error {
            tracing::error!("the connection to the {} failed: {error}", sender.name());
        }
        self.closing.get_or_init(|| closing);
        false
    }

    /// Writes and flushes, since TLS buffers what the socket does not take at once.
    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.to.write_all(bytes).await?;
        self.to.flush().await
    }

    async fn frames(&mut self) -> io::Result<()> {
        let mut codec = FrameCodec::new(FRAME_BYTES_MAX);
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let mut passed = 0;
        loop {
            let next = match codec.decode(&mut buffer) {
                Ok(next) => next,
                Err(error) => {
                    let (connection, direction) = (self.id, self.direction);
                    if !is_tls_record(&buffer) {
                        self.shared
                            .tell(Event::Unreadable { connection, direction, why: error.to_string() })
                            .await;
                    } else if !self.is_encrypted.swap(true, Ordering::Relaxed) {
                        self.shared.tell(Event::Encrypted { connection, direction }).await;
                    }
                    return self.raw(buffer.split_off(passed)).await;
                }
            };
            match next {
                Some(frame) => {
                    self.pass(frame, passed).await?;
                    passed = 0;
                }
                None => {
                    // Requests are forwarded as they arrive, since nothing in them is replaced.
                    if self.direction == Direction::Request {
                        self.write(&buffer[passed..]).await?;
                        passed = buffer.len();
                    }
                    // For an incomplete frame the codec has already reserved space.
                    if buffer.len() < LENGTH_BYTES && buffer.capacity() - buffer.len() < READ_BYTES_MIN {
                        buffer.reserve(READ_BYTES);
                    }
                    if !self.read(&mut buffer).await {
                        return self.write(&buffer[passed..]).await;
                    }
                }
            }
        }
    }

    /// Queues a frame to be shown, and forwards the rest of it. `passed` bytes, including the length, have already been
    /// forwarded.
    async fn pass(&mut self, frame: Bytes, passed: usize) -> io::Result<()> {
        let raw = RawFrame {
            direction: self.direction,
            connection: self.id,
            time_us: Some(now_us()),
            bytes: frame.clone(),
        };
        match self.direction {
            Direction::Request => {
                self.watch(&frame);
                // Queued before it is forwarded, so that the response cannot be shown first.
                self.shared.show(raw).await;
                self.send(&frame, passed).await
            }
            Direction::Response => {
                let rewritten = self.watched_api(&frame).and_then(|api| self.rewritten(api, &frame));
                self.send(rewritten.as_ref().unwrap_or(&frame), passed).await?;
                self.shared.show(raw).await;
                Ok(())
            }
        }
    }

    /// Writes a frame with its length, except for the first `passed` bytes.
    async fn send(&mut self, frame: &Bytes, passed: usize) -> io::Result<()> {
        let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
        if frame.len() <= READ_BYTES {
            // A single write, so that a small frame is sent in one packet.
            let mut whole = BytesMut::with_capacity(LENGTH_BYTES + frame.len());
            whole.put_u32(length);
            whole.extend_from_slice(frame);
            return self.write(&whole[passed..]).await;
        }
        if passed < LENGTH_BYTES {
            self.write(&length.to_be_bytes()[passed..]).await?;
        }
        self.write(&frame[passed.saturating_sub(LENGTH_BYTES)..]).await
    }

    /// Stores a request whose response may contain addresses.
    fn watch(&self, frame: &[u8]) {
        let Some(api) = request_api(frame).filter(|api| may_name_addresses(*api)) else { return };
        let Some(id) = frame.get(4..).and_then(<[u8]>::first_chunk) else { return };
        let mut pending_requests = self.pending_requests.lock().unwrap_or_else(PoisonError::into_inner);
        if pending_requests.len() >= OPEN_REQUESTS_MAX {
            pending_requests.pop_front();
        }
        pending_requests.push_back((i32::from_be_bytes(*id), api));
    }

    /// The API of a response whose request was stored. Responses arrive in the order of requests.
    fn watched_api(&self, frame: &[u8]) -> Option<Api> {
        let id = i32::from_be_bytes(*frame.first_chunk()?);
        let mut pending_requests = self.pending_requests.lock().unwrap_or_else(PoisonError::into_inner);
        let index = pending_requests.iter().position(|(pending, _)| *pending == id)?;
        pending_requests.drain(..index);
        pending_requests.pop_front().map(|(_, api)| api)
    }

    fn rewritten(&self, api: Api, frame: &Bytes) -> Option<Bytes> {
        rewrite(api, frame, |address: &AdvertisedAddress| match Routes::port(self.shared, address) {
            Ok(port) => Some((self.host.to_owned(), port)),
            Err(error) => {
                let (name, port) = address;
                tracing::error!(host = name, port, %error, "cannot listen for a broker: clients will bypass the proxy");
                None
            }
        })
    }

    /// Forwards bytes that are not frames.
    async fn raw(&mut self, mut buffer: BytesMut) -> io::Result<()> {
        loop {
            self.write(&buffer).await?;
            buffer.clear();
            buffer.reserve(READ_BYTES);
            if !self.read(&mut buffer).await {
                return Ok(());
            }
        }
    }
}
