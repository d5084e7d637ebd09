//! Limits of an HTTP listener: if there are too many connections, the oldest is closed for a new one, and idle connections are closed. So
//! nobody can keep a supervisor's probes out by holding connections.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::Sleep;

/// A TCP listener with both limits.
#[derive(Debug)]
pub(super) struct LimitedListener {
    listener: TcpListener,
    connections: Arc<OpenConnections>,
    last: u64,
    connections_max: usize,
    idle_max: Duration,
}

/// The open connections, oldest first. Dropping a sender closes its connection.
#[derive(Debug, Default)]
struct OpenConnections(Mutex<BTreeMap<u64, oneshot::Sender<()>>>);

impl OpenConnections {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<()>>> {
        self.0.lock().expect("no code panics while it holds the places")
    }
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener, connections_max: usize, idle_max: Duration) -> LimitedListener {
        LimitedListener { listener, connections: Arc::default(), last: 0, connections_max, idle_max }
    }

    /// The next connection. Cancel-safe.
    pub(super) async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        // axum's `accept` logs errors, and pauses briefly if descriptors run out.
        let (stream, mut address) = axum::serve::Listener::accept(&mut self.listener).await;
        // A listener on `[::]` sees 10.0.0.1 as ::ffff:10.0.0.1.
        address.set_ip(address.ip().to_canonical());
        // Responses are written in several parts. Without the option they are only slower.
        stream.set_nodelay(true).ok();
        self.last += 1;
        let (place, evicted) = oneshot::channel();
        let mut connections = self.connections.lock();
        if connections.len() >= self.connections_max {
            connections.pop_first();
        }
        connections.insert(self.last, place);
        drop(connections);
        let idle = Box::pin(tokio::time::sleep(self.idle_max));
        let (number, connections) = (self.last, self.connections.clone());
        (LimitedStream { stream, idle, idle_max: self.idle_max, evicted, number, connections }, address)
    }
}

/// One connection.
#[derive(Debug)]
pub(super) struct LimitedStream {
    stream: TcpStream,
    idle: Pin<Box<Sleep>>,
    idle_max: Duration,
    /// Resolves when the connection has to make room for another.
    evicted: oneshot::Receiver<()>,
    number: u64,
    connections: Arc<OpenConnections>,
}

impl LimitedStream {
    #[cfg(feature = "server")]
    pub(super) fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// Waits for the first byte, without consuming it.
    #[cfg(feature = "server")]
    pub(super) async fn peek(&mut self) -> io::Result<u8> {
        let mut first = [0];
        let count = std::future::poll_fn(|cx| match self.poll_evicted(cx) {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending => self.stream.poll_peek(cx, &mut ReadBuf::new(&mut first)),
        });
        if count.await? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(first[0]) }
    }

    /// Ready with an error when the connection has to be closed.
    fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        // A server may still write after a read has failed, and the receiver must not be polled again.
        if self.evicted.is_terminated() {
            return Poll::Ready(io::ErrorKind::ConnectionAborted.into());
        }
        Pin::new(&mut self.evicted).poll(cx).map(|_| io::ErrorKind::ConnectionAborted.into())
    }
}

impl Drop for LimitedStream {
    fn drop(&mut self) {
        self.connections.lock().remove(&self.number);
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(error) = self.poll_evicted(cx) {
            return Poll::Ready(Err(error));
        }
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if read.is_ready() {
            let deadline = tokio::time::Instant::now() + self.idle_max;
            self.idle.as_mut().reset(deadline);
            return read;
        }
        match self.idle.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if let Poll::Ready(error) = self.poll_evicted(cx) {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(error) = self.poll_evicted(cx) {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn connected(limited: &mut LimitedListener) -> (LimitedStream, TcpStream) {
        let client = TcpStream::connect(limited.listener.local_addr().unwrap()).await.unwrap();
        (limited.accept().await.0, client)
    }

    #[tokio::test]
    async fn a_silent_connection_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut limited = LimitedListener::new(listener, 1, Duration::from_millis(20));
        let (mut stream, _client) = connected(&mut limited).await;
        assert_eq!(stream.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn the_oldest_makes_room_for_a_new_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut limited = LimitedListener::new(listener, 2, Duration::from_secs(60));
        let (mut first, _a) = connected(&mut limited).await;
        let (second, _b) = connected(&mut limited).await;
        drop(second);
        let (_third, _c) = connected(&mut limited).await;
        assert_eq!(limited.connections.lock().len(), 2, "a closed connection takes no place");
        let (_fourth, _d) = connected(&mut limited).await;
        assert_eq!(first.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(first.write_u8(0).await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
