//! Detects connections whose packets are dropped, as after a firewall has lost its state. TCP by itself keeps
//! such a connection for a quarter of an hour.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

/// Silence is counted in this many steps. A stall of this process costs one step, however long it is.
const STEPS: u32 = 8;

/// A stream that sets a flag whenever bytes arrive.
pub(super) struct Watched<'a, S> {
    pub(super) stream: S,
    pub(super) has_read: &'a AtomicBool,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if polled.is_ready() {
            self.has_read.store(true, Ordering::Relaxed);
        }
        polled
    }
}

/// Returns `limit` when a response has been awaited for that long without a byte. Never returns without one.
pub(super) async fn detect(
    limit: Option<Duration>,
    has_read: &AtomicBool,
    is_awaited: impl Fn() -> bool,
) -> Duration {
    let Some(limit) = limit else { return std::future::pending().await };
    let mut silent_steps = 0;
    while silent_steps < STEPS {
        let was_awaited = is_awaited();
        tokio::time::sleep(limit / STEPS).await;
        let is_silent = !has_read.swap(false, Ordering::Relaxed) && was_awaited;
        silent_steps = if is_silent { silent_steps + 1 } else { 0 };
    }
    limit
}

/// Has the kernel close the connection if the other host acknowledges nothing for `limit`.
#[cfg(feature = "server")]
pub(super) fn limit_unacknowledged(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    use rustix::net::sockopt;

    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(1))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(1))?;
    Ok(sockopt::set_tcp_user_timeout(stream, u32::try_from(limit.as_millis()).unwrap_or(0))?)
}

#[cfg(not(feature = "server"))]
pub(super) fn limit_unacknowledged(_: &TcpStream, _: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_a_slow_response_and_a_stall_of_this_process_are_no_silence() {
        let (has_read, is_awaited) = (AtomicBool::new(false), AtomicBool::new(false));
        let mut silent =
            std::pin::pin!(detect(Some(LIMIT), &has_read, || is_awaited.load(Ordering::Relaxed)));
        assert!(tokio::time::timeout(10 * LIMIT, &mut silent).await.is_err());
        is_awaited.store(true, Ordering::Relaxed);
        for _ in 0..10 {
            assert!(tokio::time::timeout(LIMIT / 2, &mut silent).await.is_err());
            has_read.store(true, Ordering::Relaxed);
        }
        tokio::time::advance(10 * LIMIT).await;
        assert!(tokio::time::timeout(LIMIT / 2, &mut silent).await.is_err());
        assert_eq!(tokio::time::timeout(LIMIT, silent).await, Ok(LIMIT));
    }
}
