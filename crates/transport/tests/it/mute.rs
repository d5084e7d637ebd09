//! A muted connection: its replies leave, its requests wait, and it ends with its client or the server.

use crate::support::{TestServer, serve, until};
use ottla_test_support::InTime as _;
use ottla_transport::client::RawConnection;
use ottla_transport::server::{Answer, Reply, ServerOptions};
use std::time::{Duration, Instant};
use tokio::time::timeout;

const MOMENT: Duration = Duration::from_millis(300);
const HOUR: Duration = Duration::from_secs(3600);
const DEADLINE: Duration = Duration::from_secs(20);

/// Echoes. Some requests mute their connection.
fn muting(idle_max: Option<Duration>) -> TestServer {
    serve(ServerOptions { idle_max, drain_max: HOUR, ..ServerOptions::default() }, |connection, frame| {
        match &frame[..] {
            b"moment" => connection.mute(MOMENT),
            b"hour" => connection.mute(HOUR),
            b"one way" => {
                connection.mute(MOMENT);
                return Reply::None;
            }
            b"one way later" => {
                connection.mute(MOMENT);
                connection.set_one_way();
                return Reply::later(async { Answer::None });
            }
            _ => {}
        }
        Reply::bytes(frame)
    })
}

/// Sends the requests in one write, and waits for the reply to the first.
async fn pipeline(server: &TestServer, requests: &[&str]) -> RawConnection {
    let mut connection = server.connect().await;
    let frame = |text: &&str| [&u32::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    connection.send_bytes(&requests.iter().flat_map(frame).collect::<Vec<_>>()).await.unwrap();
    assert_eq!(next(&mut connection).await.as_deref(), Some(requests[0]));
    connection
}

async fn next(connection: &mut RawConnection) -> Option<String> {
    let frame = timeout(DEADLINE, connection.receive()).await.in_time("an answer").unwrap();
    frame.map(|frame| String::from_utf8(frame.into()).unwrap())
}

#[tokio::test]
async fn requests_that_have_arrived_wait_until_the_mute_is_over_or_lifted() {
    let (server, began) = (muting(None), Instant::now());
    let mut connection = pipeline(&server, &["moment", "hour", "last"]).await;
    assert_eq!(next(&mut connection).await.unwrap(), "hour");
    assert!(began.elapsed() >= MOMENT);
    server.assert_echoes().await;
    assert_eq!(server.stats.requests_total(), 3);
    server.server.unmute_all();
    assert_eq!(next(&mut connection).await.unwrap(), "last");
}

#[tokio::test]
async fn a_muted_connection_is_not_idle_and_ends_with_its_client_or_the_server() {
    let server = muting(Some(Duration::from_secs(1)));
    let (leaving, mut staying) =
        (pipeline(&server, &["hour", "unread"]).await, pipeline(&server, &["hour"]).await);
    let mut idle = pipeline(&server, &["ping"]).await;
    assert_eq!(next(&mut idle).await, None);
    assert_eq!(server.stats.connections_now(), 2);
    drop(leaving);
    until("the end is noticed", || server.stats.connections_now() == 1).await;
    server.shutdown.cancel();
    assert_eq!(next(&mut staying).await, None);
    timeout(DEADLINE, server.server.join()).await.in_time("an answer");
    assert_eq!(server.stats.requests_total(), 3);
}

#[tokio::test]
async fn requests_without_replies_are_handled_after_their_client_has_gone() {
    for request in ["one way", "one way later"] {
        let server = muting(None);
        drop(pipeline(&server, &["ping", request, request, request]).await);
        until("the end", || server.stats.connections_now() == 0).await;
        assert_eq!(server.stats.requests_total(), 4, "{request}");
    }
}
