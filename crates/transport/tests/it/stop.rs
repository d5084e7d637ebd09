//! An orderly stop: nothing new, replies that wait are given, and an end to it.

use crate::support::{echo, serve, until};
use bytes::Bytes;
use ottla_test_support::InTime as _;
use ottla_transport::client::RawConnection;
use ottla_transport::network::Established;
use ottla_transport::server::{
    Answer, ConnectionInfo, Listener, ListenerOptions, Reply, ReplyFrame, Server, ServerOptions, Service,
};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

#[tokio::test]
async fn a_stop_waits_for_replies_and_refuses_what_is_new() {
    let gate = Arc::new(Mutex::new(None));
    let server = serve(ServerOptions { drain_max: Duration::from_secs(60), ..ServerOptions::default() }, {
        let gate = gate.clone();
        move |_connection, frame| {
            if &frame[..] != b"wait" {
                return Reply::bytes(frame);
            }
            let (open, opened) = tokio::sync::oneshot::channel::<()>();
            *gate.lock().unwrap() = Some(open);
            Reply::later(async move {
                opened.await.expect("the test opens it");
                Answer::Frame(ReplyFrame::new(Bytes::from_static(b"given")))
            })
        }
    });
    let (mut waiting, mut idle, mut half) =
        (server.connect().await, server.connect().await, server.connect().await);
    waiting.send_frame(b"wait").await.unwrap();
    waiting.send_frame(b"next").await.unwrap();
    half.send_bytes(b"\0\0\0\x09half").await.unwrap();
    until("both are handled", || server.stats.requests_total() == 2).await;
    server.shutdown.cancel();
    assert_eq!(idle.receive().await.unwrap(), None);
    assert_eq!(half.receive().await.unwrap(), None);
    assert!(RawConnection::connect(server.address).await.is_err(), "the port is closed");
    waiting.send_frame(b"too late").await.unwrap();
    let open = gate.lock().unwrap().take().unwrap();
    open.send(()).unwrap();
    assert_eq!(waiting.receive().await.unwrap().as_deref(), Some(&b"given"[..]));
    assert_eq!(waiting.receive().await.unwrap().as_deref(), Some(&b"next"[..]));
    assert_eq!(waiting.receive().await.unwrap(), None);
    server.server.join().await;
    assert_eq!(server.stats.requests_total(), 2);
    assert_eq!(server.stats.connections_now(), 0);
}

#[tokio::test]
async fn a_stop_does_not_wait_for_news() {
    let options = ServerOptions { drain_max: Duration::from_secs(60), ..ServerOptions::default() };
    let server = serve(options, |_connection, _frame| Reply::long_poll(std::future::pending()));
    let mut connection = server.connect().await;
    connection.send_frame(b"x").await.unwrap();
    until("it is handled", || server.stats.requests_total() == 1).await;
    server.shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(30), server.server.join()).await.in_time("the stop ends");
    assert_eq!(connection.receive().await.unwrap(), None);
}

#[tokio::test]
async fn a_stop_does_not_wait_for_ever() {
    let options = ServerOptions { drain_max: Duration::from_millis(50), ..ServerOptions::default() };
    let server = serve(options, |_connection, _frame| Reply::later(std::future::pending()));
    let mut connection = server.connect().await;
    connection.send_frame(b"x").await.unwrap();
    until("it is handled", || server.stats.requests_total() == 1).await;
    server.shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(10), server.server.join()).await.in_time("the stop ends");
    assert_eq!(connection.receive().await.unwrap(), None);
}

#[tokio::test]
async fn a_stop_ends_a_client_that_does_not_read() {
    let options = ServerOptions { drain_max: Duration::from_millis(50), ..ServerOptions::default() };
    let server = serve(options, |_connection, _frame| Reply::bytes(vec![0; 100_000_000]));
    let mut connection = server.connect().await;
    connection.send_frame(b"x").await.unwrap();
    until("the reply has begun", || server.stats.bytes_out() > 0).await;
    server.shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(10), server.server.join()).await.in_time("the stop ends");
    drop(connection);
}

/// A peer that has said all, and leaves no room for a last word.
struct Deaf;

struct Silent;

impl Service for Silent {
    fn call(&self, _: &Arc<ConnectionInfo>, _: Bytes) -> Reply {
        Reply::None
    }
}

impl AsyncRead for Deaf {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Deaf {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

#[tokio::test]
async fn a_stop_ends_a_client_that_takes_no_last_word() {
    let options = ServerOptions { drain_max: Duration::from_millis(50), ..ServerOptions::default() };
    let (give, given) = tokio::sync::mpsc::channel(1);
    let here = SocketAddr::from(([127, 0, 0, 1], 1));
    let listener = Listener::given("TEST", here, given);
    let shutdown = CancellationToken::new();
    let service = Arc::new(Silent);
    let server = Server::start(options, vec![listener], service, shutdown.clone()).unwrap();
    let stats = server.stats().clone();
    give.send(Established { stream: Box::new(Deaf), peer: here, local: here }).await.unwrap();
    until("it is there", || stats.connections_now() == 1).await;
    shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(10), server.join()).await.in_time("the stop ends");
    assert_eq!(stats.connections_now(), 0);
}

#[tokio::test]
async fn a_port_is_free_after_a_stop() {
    let server = echo(ServerOptions::default());
    server.assert_echoes().await;
    server.shutdown.cancel();
    server.server.join().await;
    Listener::bind(&ListenerOptions::new("AGAIN", server.address)).unwrap();
}

#[tokio::test]
async fn a_listener_is_closed_and_opened_while_others_serve() {
    let options = ServerOptions { drain_max: Duration::from_millis(50), ..ServerOptions::default() };
    let server = serve(options, |_connection, frame| match &frame[..] {
        b"wait" => Reply::later(std::future::pending()),
        _ => Reply::bytes(frame),
    });
    let mut kept = server.connect().await;
    let other = async || RawConnection::connect(server.other).await;
    let (mut idle, mut waiting) = (other().await.unwrap(), other().await.unwrap());
    waiting.send_frame(b"wait").await.unwrap();
    until("all are admitted, and one is handled", || {
        server.stats.connections_now() == 3 && server.stats.requests_total() == 1
    })
    .await;
    server.server.close("OTHER").await;
    assert!(other().await.is_err(), "the port is closed");
    assert_eq!(idle.receive().await.unwrap(), None);
    assert_eq!(waiting.receive().await.unwrap(), None, "not for ever");

    let again = Listener::bind(&ListenerOptions::new("OTHER", server.other)).expect("the port is free");
    server.server.open(again).unwrap();
    for connection in [&mut kept, &mut other().await.unwrap()] {
        connection.send_frame(b"ping").await.unwrap();
        assert_eq!(connection.receive().await.unwrap().as_deref(), Some(&b"ping"[..]));
    }
    server.shutdown.cancel();
    server.server.join().await;
}
