//! Keeps the small records of TLS from slowing a connection down. Each is written on its own, at both ends.
//!
//! These socket options only change when packets are sent. Setting one fails only if the socket is broken, which the next read or write
//! reports.

use super::handshake::TlsConnection;
use rustix::net::sockopt::{set_tcp_cork, set_tcp_quickack};
use std::any::Any;
use tokio::net::TcpStream;

/// The socket below the stream, if that has TLS.
pub(super) fn socket_below_tls<S: 'static>(stream: &S) -> Option<&TcpStream> {
    Some((stream as &dyn Any).downcast_ref::<TlsConnection>()?.get_ref().0.get_ref())
}

/// Sends the records that `write` writes in full packets, instead of one packet, and one wake-up of the client, for each.
pub(super) fn corked<S: 'static, T>(stream: &mut S, write: impl FnOnce(&mut S) -> T) -> T {
    let cork = |stream: &S, is_on| socket_below_tls(stream).map(|socket| set_tcp_cork(socket, is_on));
    cork(stream, true);
    let written = write(stream);
    cork(stream, false);
    written
}

/// Acknowledges what has arrived of a request. A client with Nagle's algorithm (librdkafka's default) holds its last record back until
/// then, and the system would wait up to 40 ms for a reply to send the acknowledgement with.
pub(super) fn acknowledge_now<S: 'static>(stream: &S) {
    if let Some(socket) = socket_below_tls(stream) {
        set_tcp_quickack(socket, true).ok();
    }
}
