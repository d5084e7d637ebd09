//! Finds out whether any broker responds, long before requests time out.
//!
//! Every response counts. Only after a silence does a task send ApiVersions, over a connection of its own, since the others may
//! be waiting for a slow request. It does so if a request is unanswered, or if the program has ever asked for the client's health. So
//! an idle client that nobody watches sends nothing.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, select_ok};
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_transport::client::ClientError;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::{Connection, ConnectionOptions};
use crate::error::Error;
use crate::health::Health;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The silence after which brokers are probed.
const QUIET_MAX: Duration = Duration::from_secs(1);
/// How long the broker that responded last time has before all others are probed too.
const HEAD_START: Duration = Duration::from_secs(1);
/// After this time without a response to a probe, the brokers count as unreachable.
const PROBE_MAX: Duration = Duration::from_secs(3);

/// What all connections of a client have heard from brokers.
#[derive(Debug, Default)]
pub(crate) struct Contact(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    heard_at: Option<Instant>,
    /// When the first request or connection attempt after the last response began.
    asked_at: Option<Instant>,
    is_watched: bool,
    /// Why no broker is reachable.
    outage: Option<String>,
}

impl Contact {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }

    pub fn note_request(&self) {
        self.state().asked_at.get_or_insert_with(Instant::now);
    }

    pub fn note_response(&self) {
        let mut state = self.state();
        (state.heard_at, state.asked_at) = (Some(Instant::now()), None);
        if state.outage.take().is_some() {
            drop(state);
            tracing::info!("a broker responds again");
        }
    }

    /// Notes the failure of a probe that has begun at `begun`, unless another connection has got a response since.
    fn note_outage(&self, begun: Instant, error: &Error) {
        let mut state = self.state();
        if state.heard_at < Some(begun) && state.outage.replace(error.to_string()).is_none() {
            drop(state);
            tracing::warn!(%error, "the cluster is unreachable; retrying");
        }
    }

    /// Turns on the probes of an idle client. Until the first has ended, only `has_connection` tells whether brokers are there.
    pub fn watch(&self, has_connection: impl FnOnce() -> bool) -> Health {
        let mut state = self.state();
        state.is_watched = true;
        if state.outage.is_some() {
            return Health::failing(state.outage.as_ref());
        }
        let is_recent = state.heard_at.is_some_and(|at| at.elapsed() < 2 * (QUIET_MAX + PROBE_MAX));
        drop(state);
        if is_recent || has_connection() { Health::Ready } else { Health::Starting("connecting".to_owned()) }
    }

    pub fn has_outage(&self) -> bool {
        self.state().outage.is_some()
    }

    fn needs_probe(&self) -> bool {
        let state = self.state();
        match state.is_watched {
            true => state.heard_at.is_none_or(|at| at.elapsed() >= QUIET_MAX),
            false => state.outage.is_none() && state.asked_at.is_some_and(|at| at.elapsed() >= QUIET_MAX),
        }
    }
}

/// Runs until it is aborted. `addresses` returns those of all known brokers.
pub(crate) async fn monitor(options: ConnectionOptions, addresses: impl Fn() -> Vec<String>) {
    let (contact, mut kept) = (&options.contact, None);
    loop {
        if contact.needs_probe() {
            let (begun, addresses) = (Instant::now(), addresses());
            let fail = |last| {
                let error = match last {
                    Error::Login { .. } | Error::Token { .. } => last,
                    _ => Error::Bootstrap { addresses: addresses.join(", "), last: Box::new(last) },
                };
                contact.note_outage(begun, &error);
            };
            let mut probing = pin!(probe(&options, &addresses, kept.take()));
            let probed = match timeout(PROBE_MAX, &mut probing).await {
                Ok(probed) => probed,
                Err(_elapsed) => {
                    let broker = addresses.first().map_or("", String::as_str).into();
                    fail(Error::Connection { broker, source: ClientError::Timeout(PROBE_MAX) });
                    // Connecting may only be slow, and the next probe is faster with a connection.
                    probing.await
                }
            };
            kept = probed.map_err(fail).ok();
        }
        sleep(CHECK_EVERY).await;
    }
}

/// Returns the connection that gets a response first.
async fn probe(
    options: &ConnectionOptions,
    addresses: &[String],
    kept: Option<Arc<Connection>>,
) -> Result<Arc<Connection>, Error> {
    let mut attempts: Vec<BoxFuture<'_, Result<Arc<Connection>, Error>>> = Vec::new();
    if let Some(connection) = kept.filter(|connection| !connection.needs_replacement()) {
        let mut asking = Box::pin(async move {
            let request = ApiVersionsRequest::default();
            connection.call_within::<_, ApiVersionsResponse>(&request, 0, options.connect_max).await?;
            Ok(connection)
        });
        match timeout(HEAD_START, &mut asking).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(_broken)) => {}
            Err(_elapsed) => attempts.push(asking),
        }
    }
    for address in addresses {
        attempts.push(Box::pin(async move { Connection::open(address, options, None).await.map(Arc::new) }));
    }
    if attempts.is_empty() {
        return Err(Error::Closed("client"));
    }
    select_ok(attempts).await.map(|(connection, _others)| connection)
}
