//! Limits what TLS reads from a client that has not proven its identity.

use super::ConnectionInfo;
use crate::limits::{HANDSHAKE_BYTES_MAX, LOGIN_BYTES_MAX};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client's stream below TLS. TLS buffers unfinished input: up to 64 KiB during a handshake, and as much as two records later.
/// This memory is not accounted for, so a client may send only little until it has proven its identity.
#[derive(Debug)]
pub(super) struct LimitedStream<S> {
    stream: S,
    client: Arc<ConnectionInfo>,
    shakes_hands: bool,
    /// Bytes that the client may still send.
    left: usize,
}

impl<S> LimitedStream<S> {
    /// With `is_asked`, the client is asked for its certificates, and has more to send. If these prove its identity, its first
    /// request may follow them directly.
    pub(super) fn new(stream: S, client: Arc<ConnectionInfo>, is_asked: bool) -> LimitedStream<S> {
        let has_to_log_in = client.login_max().is_some() && !is_asked;
        let left = if has_to_log_in { LOGIN_BYTES_MAX } else { HANDSHAKE_BYTES_MAX };
        LimitedStream { stream, client, shakes_hands: true, left }
    }

    pub(super) fn get_ref(&self) -> &S {
        &self.stream
    }

    /// The handshake is complete.
    pub(super) fn end_handshake(&mut self) {
        self.shakes_hands = false;
    }

    fn spend(&mut self, bytes: usize) -> io::Result<()> {
        self.left = match self.left.checked_sub(bytes) {
            Some(left) => left,
            None if !self.shakes_hands && self.client.login_max().is_none() => usize::MAX,
            None => return Err(io::Error::other("it has sent more than a TLS handshake and a login need")),
        };
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LimitedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        Poll::Ready(self.spend(buffer.filled().len() - before))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LimitedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;
    use std::time::Duration;
    use tokio::io::AsyncReadExt as _;

    /// Whether this many more bytes pass.
    async fn passes(stream: &mut LimitedStream<&[u8]>, bytes: usize) -> bool {
        stream.read_exact(&mut vec![0; bytes]).await.is_ok()
    }

    fn client(login_max: Option<Duration>) -> Arc<ConnectionInfo> {
        let address = SocketAddr::from(([10, 0, 0, 1], 1));
        let client = ConnectionInfo::new(1, address, address, "TEST".into());
        client.limit_login(login_max);
        Arc::new(client)
    }

    #[tokio::test]
    async fn a_client_sends_little_until_it_has_logged_in() {
        let (sent, client) = (vec![0_u8; 1 << 20], client(Some(Duration::from_secs(30))));
        let mut stream = LimitedStream::new(&sent[..], client.clone(), false);
        assert!(passes(&mut stream, 1_000).await);
        stream.end_handshake();
        assert!(passes(&mut stream, LOGIN_BYTES_MAX - 1_000).await);
        assert!(!passes(&mut stream, 1).await);
        client.limit_login(None);
        assert!(passes(&mut stream, 500_000).await);
    }

    #[tokio::test]
    async fn who_is_asked_for_certificates_has_room_for_them_and_is_a_stranger_as_long() {
        let (sent, client) = (vec![0_u8; 1 << 20], client(Some(Duration::from_secs(30))));
        let mut stream = LimitedStream::new(&sent[..], client.clone(), true);
        assert!(passes(&mut stream, HANDSHAKE_BYTES_MAX).await);
        stream.end_handshake();
        assert!(!passes(&mut stream, 1).await);
        client.limit_login(None);
        assert!(passes(&mut stream, 500_000).await);
    }

    #[tokio::test]
    async fn where_no_login_is_wanted_the_handshake_alone_is_bounded() {
        let (sent, client) = (vec![0_u8; 1 << 20], client(None));
        let mut stream = LimitedStream::new(&sent[..], client, false);
        assert!(passes(&mut stream, HANDSHAKE_BYTES_MAX).await);
        assert!(!passes(&mut stream, 1).await);
        stream.end_handshake();
        assert!(passes(&mut stream, 500_000).await);
    }
}
