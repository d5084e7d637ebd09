//! Notices that a client has closed its connection, without reading the requests that it has sent before.

use super::send_file::socket_of;
use super::tls_packets::socket_below_tls;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use tokio::io::Interest;

/// Always false for a stream that has no socket. Nothing is woken when the answer changes: with unread bytes, a socket is always ready.
pub(super) fn has_hung_up<S: 'static>(stream: &S) -> bool {
    let Some(socket) = socket_of(stream).or_else(|| socket_below_tls(stream)) else { return false };
    match pin!(socket.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(ready)) => ready.is_read_closed(),
        Poll::Ready(Err(_)) => true,
        Poll::Pending => false,
    }
}
