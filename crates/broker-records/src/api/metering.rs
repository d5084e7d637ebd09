//! Decides which requests count towards quotas, and measures the time that they take.
//!
//! 1. A request gets a `Meter` if a quota applies and its client is no broker. Without quotas that costs one atomic load.
//! 2. Produced bytes are charged when the request arrives, fetched ones before the response is encoded, time after each poll, and partitions
//!    around the request to the controller (`topics/mutations.rs`).
//! 3. A client in debt has its connection muted (`ConnectionInfo::mute`), and `Call::spliced` writes what is left of that time into any
//!    response. A consumer's mute is short: in more debt it gets no records, and waits for its turn in a `QuotaLine`. A change of quotas ends
//!    all mutes, and forgives the debts whose rate has changed.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use ottla_broker_clients::admission::quotas::Meter;
use ottla_broker_clients::observations::recent::is_id_of_broker;
use ottla_cluster::quotas::QuotaKind;
use ottla_protocol::generated::ApiKey;
use ottla_transport::server::{ConnectionInfo, Reply};

use crate::api::state::State;

/// The meter of a request; `None` if no quota applies to it.
pub fn meter(
    state: &State,
    connection: &Arc<ConnectionInfo>,
    key: ApiKey,
    kind: QuotaKind,
    client_id: Option<&str>,
) -> Option<Arc<Meter>> {
    let meter = state.quotas.meter(connection, client_id, kind)?;
    // The entry charges a request that it forwards.
    (connection.forwarder().is_none() && !is_from_broker(state, connection, key, client_id)).then_some(meter)
}

/// The right alone is not enough: super users have it, and without logins everybody. Nor is the API, since brokers also produce and list
/// offsets, on connections that a mute would close to their other requests.
pub fn is_from_broker(
    state: &State,
    connection: &ConnectionInfo,
    key: ApiKey,
    client_id: Option<&str>,
) -> bool {
    client_id.is_some_and(is_id_of_broker) && state.authorization.is_broker(connection, key, || state.image())
}

/// Serves a request of `frame_bytes` and charges it. The mute is decided first, so that no request behind it is read while this one waits
/// for a commit. The request's own time is known only when its response is encoded, so the next request pauses for it.
pub fn serve(
    meter: Arc<Meter>,
    kind: QuotaKind,
    frame_bytes: usize,
    serve: impl FnOnce() -> Result<Reply, String>,
) -> Result<Reply, String> {
    if kind == QuotaKind::Produce {
        meter.throttle(QuotaKind::Produce, frame_bytes as f64);
    }
    if !meter.has_quota(QuotaKind::Request) {
        return serve();
    }
    meter.throttle(QuotaKind::Request, 0.0);
    timed(&meter, serve).map(|reply| timed_reply(meter, reply))
}

fn timed<T>(meter: &Meter, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let done = work();
    meter.charge(QuotaKind::Request, began.elapsed().as_secs_f64());
    done
}

/// Counts the polls of a reply that comes later, and not the waits between them.
fn timed_reply(meter: Arc<Meter>, reply: Reply) -> Reply {
    match reply {
        Reply::Later(future) => Reply::later(timed_polls(meter, future)),
        Reply::LongPoll(future) => Reply::long_poll(timed_polls(meter, future)),
        Reply::Acknowledgement(future) => Reply::acknowledgement(timed_polls(meter, future)),
        Reply::Hold(future) => {
            Reply::hold(async move { timed_reply(meter.clone(), timed_polls(meter, future).await) })
        }
        Reply::Ready(_) | Reply::None | Reply::Close(_) => reply,
    }
}

fn timed_polls<T>(
    meter: Arc<Meter>,
    mut future: Pin<Box<dyn Future<Output = T> + Send>>,
) -> impl Future<Output = T> + Send {
    poll_fn(move |context| timed(&meter, || future.as_mut().poll(context)))
}
