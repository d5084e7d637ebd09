//! Connects a client of the proxy with its broker, and makes the TLS handshakes of both sides.

use std::io;
use std::time::Duration;

use ottla_transport::network::Stream;
use tokio::net::TcpStream;

use super::routes::split;
use super::{Shared, closed_by, lost};
use crate::closing::{Closing, Party};

/// The first byte of a TLS handshake. No frame is long enough to begin with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Both sides of a connection, ready for frames.
pub(super) struct Streams {
    pub client: Box<dyn Stream>,
    pub broker: Box<dyn Stream>,
    /// The host at which the client is told to find the brokers.
    pub host: String,
}

pub(super) async fn establish(
    client: TcpStream,
    upstream: &str,
    shared: &Shared,
) -> Result<Streams, Closing> {
    let Shared { tls, timeout, routes, .. } = shared;
    let broker = within(*timeout, TcpStream::connect(upstream)).await;
    let broker =
        broker.map_err(|error| failed(format!("cannot connect to the broker {upstream}: {error}")))?;
    let local = client
        .set_nodelay(true)
        .and_then(|()| client.local_addr())
        .map_err(|error| lost(Party::Client, &error))?;
    broker.set_nodelay(true).map_err(|error| lost(Party::Broker, &error))?;
    // Cancel-safe: peeking consumes nothing. A broker may close the connection before the client has sent anything.
    let has_tls = tokio::select! {
        first = first_byte(&client, Party::Client) => first? == TLS_HANDSHAKE,
        first = first_byte(&broker, Party::Broker) => first.map(|_| false)?,
    };
    // The client is verified first, since the broker's side may authenticate with the proxy's certificate.
    let (client, host): (Box<dyn Stream>, _) = match (has_tls, &tls.clients) {
        (true, Some(acceptor)) => {
            let accepted = within(*timeout, acceptor.accept(client)).await;
            let stream = accepted.map_err(|error| match error.kind() {
                // Clients drop connections that they no longer need. One that rejects the certificate sends an alert.
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                    lost(Party::Client, &error)
                }
                _ => failed(format!("the TLS handshake with the client failed: {error}")),
            })?;
            let host = routes.tls_host(local, stream.get_ref().1.server_name());
            (Box::new(stream), host)
        }
        _ if tls.is_required => {
            return Err(failed("the client does not use TLS, which --listen-ca requires".to_owned()));
        }
        // The client makes its handshake with the broker itself.
        (true, None) => {
            return Ok(Streams {
                client: Box::new(client),
                broker: Box::new(broker),
                host: routes.host(local),
            });
        }
        (false, _) => (Box::new(client), routes.host(local)),
    };
    let Some(connector) = &tls.brokers else { return Ok(Streams { client, broker: Box::new(broker), host }) };
    let (name, _) = split(upstream).unwrap_or_default();
    match within(*timeout, connector.connect(&name, broker)).await {
        Ok(broker) => Ok(Streams { client, broker: Box::new(broker), host }),
        Err(error) => Err(failed(format!("the TLS handshake with the broker {upstream} failed: {error}"))),
    }
}

async fn first_byte(stream: &TcpStream, peer: Party) -> Result<u8, Closing> {
    let mut first = [0];
    match stream.peek(&mut first).await {
        Ok(0) => Err(closed_by(peer)),
        Ok(_) => Ok(first[0]),
        Err(error) => Err(lost(peer, &error)),
    }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

fn failed(why: String) -> Closing {
    // The output may go to a file, and a filter may leave the connection out.
    tracing::error!("{why}");
    Closing { error: Some(why), ..closed_by(Party::Proxy) }
}
