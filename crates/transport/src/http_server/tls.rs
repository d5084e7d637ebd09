//! TLS on an HTTP listener.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, header};
use tokio::time::timeout;

use super::limits::LimitedStream;
use super::{HttpConnection, HttpLimits, HttpService, converse};
use crate::server::Failure;
use crate::tls::{ActiveListener, ServerTls, explain, is_certificate_rejection};

const HANDSHAKE_MAX: Duration = Duration::from_secs(30);

/// The TLS settings of an HTTP listener. Its certificate is reloaded, and its expiry is reported, as for other listeners.
pub struct HttpTls {
    tls: Arc<ServerTls>,
    allows_local_plaintext: bool,
    _active: Arc<ActiveListener>,
}

impl std::fmt::Debug for HttpTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.tls.fmt(f)
    }
}

impl HttpTls {
    /// Requires TLS of all clients.
    #[must_use]
    pub fn new(tls: Arc<ServerTls>) -> HttpTls {
        HttpTls { _active: tls.serve(), tls, allows_local_plaintext: false }
    }

    /// Lets clients on the same machine use plain HTTP, so that a health check needs no trust store.
    #[must_use]
    pub fn allow_local_plaintext(self) -> HttpTls {
        HttpTls { allows_local_plaintext: true, ..self }
    }

    pub(super) async fn converse<S: HttpService>(
        &self,
        service: &S,
        limits: HttpLimits,
        mut stream: LimitedStream,
        mut connection: HttpConnection,
    ) {
        // A client that sends nothing only probes the port.
        let Ok(first) =
            timeout(HANDSHAKE_MAX, stream.peek()).await.unwrap_or(Err(ErrorKind::TimedOut.into()))
        else {
            return;
        };
        let info = &connection.info;
        // HTTP begins with the name of a method, and TLS with a control character.
        if first.is_ascii_uppercase() {
            let peer = info.peer().ip();
            if self.allows_local_plaintext && (peer.is_loopback() || peer == info.local().ip().to_canonical())
            {
                return converse(service, limits, stream, &connection).await;
            }
            service.handshake_failed(info, Failure::Handshake, "the client has sent plain HTTP");
            let refusal = (
                StatusCode::BAD_REQUEST,
                [(header::CONNECTION, "close")],
                "this port requires TLS: use https://\n",
            );
            return converse(&Router::new().fallback(refusal), limits, stream, &connection).await;
        }
        let (failure, why) = match timeout(HANDSHAKE_MAX, self.tls.accept(stream, info)).await {
            Ok(Ok(stream)) => match service.check_certificate(info) {
                Ok(()) => {
                    connection.is_encrypted = true;
                    return converse(service, limits, stream, &connection).await;
                }
                Err(why) => (Failure::Certificate, why),
            },
            Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => return,
            Ok(Err(error)) if is_certificate_rejection(&error) => (Failure::Certificate, explain(&error)),
            Ok(Err(error)) => (Failure::Handshake, error.to_string()),
            Err(_) => (Failure::Handshake, "it took too long".to_owned()),
        };
        service.handshake_failed(info, failure, &why);
    }
}
