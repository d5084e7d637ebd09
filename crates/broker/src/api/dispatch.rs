//! Finds the row of a request's API, and calls its handler. Frequent and cheap requests are handled on the connection's own task; handlers
//! that have to wait return a future.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_protocol::generated::{ApiKey, RequestHeader};
use ottla_protocol::wire::Reader;
use ottla_transport::server::{ConnectionInfo, Reply, Service};

use crate::api::call::Call;
use crate::api::metering;
use crate::api::request::RawRequest;
use crate::api::security::sasl_authenticate;
use crate::api::state::State;
use crate::api::table::{self, Observed, takes_long};
use crate::limits::{DECODED_BYTES_MAX, REQUEST_BYTES_INLINE_MAX};

/// The service behind every client listener.
pub(crate) struct Dispatch {
    state: Arc<State>,
}

impl Dispatch {
    /// Dispatches to the handlers of `state`.
    #[must_use]
    pub(crate) fn new(state: Arc<State>) -> Arc<Self> {
        Arc::new(Self { state })
    }

    fn reply(&self, connection: &Arc<ConnectionInfo>, frame: Bytes, received: Instant) -> Reply {
        self.dispatch(connection, frame, received).unwrap_or_else(|reason| Reply::Close(reason.into()))
    }

    /// Runs a long request on a blocking thread when it is the client's turn, so that this worker's other connections are served meanwhile.
    /// A small request may have a large response, so it also waits while memory is short. A large one holds memory already and must not
    /// wait.
    fn reply_blocking(&self, connection: Arc<ConnectionInfo>, frame: Bytes, received: Instant) -> Reply {
        let (state, client) = (self.state.clone(), connection.client());
        let dispatch = Self { state: self.state.clone() };
        let is_small = frame.len() <= REQUEST_BYTES_INLINE_MAX;
        Reply::hold(async move {
            let is_hindered = || is_small && connection.is_memory_short();
            let permit = state.work_queues.requests.acquire_unless(&client, is_hindered).await;
            permit.run_blocking(move || dispatch.reply(&connection, frame, received)).await
        })
    }

    fn dispatch(
        &self,
        connection: &Arc<ConnectionInfo>,
        frame: Bytes,
        received: Instant,
    ) -> Result<Reply, String> {
        if self.state.authentication.is_bare(connection) {
            return Ok(sasl_authenticate::handle_bare(&self.state, frame, connection));
        }
        let (key, version) = key_and_version(&frame)?;
        if let Some(why) = self.state.authentication.refusal(connection, key) {
            return Err(format!("{} {why}", key.name()));
        }
        let frame_bytes = frame.len();
        let mut reader = Reader::bounded(frame, DECODED_BYTES_MAX);
        let header = RequestHeader::read(&mut reader, key.request_header_version(version));
        reader.check().map_err(|error| format!("invalid request header: {error}"))?;
        let (api, (oldest, newest)) = table::find(key)
            .zip(key.served_versions())
            .ok_or_else(|| format!("{} is not supported", key.name()))?;
        let meter = metering::meter(&self.state, connection, key, api.quota, header.client_id.as_deref());
        let call =
            Call::new(self.state.clone(), key, version, header.correlation_id, received, meter.clone());
        if (0..oldest).contains(&version) {
            let api = key.name();
            let sent = format_args!("{api} version {version}, and the oldest that is served is {oldest}");
            self.state.old_clients.name(connection, header.client_id.as_deref(), sent);
        }
        if version < oldest || version > newest {
            return (api.unsupported)(&call, &mut reader)
                .unwrap_or_else(|| Err(format!("{} version {version} is not supported", key.name())));
        }
        if api.observed != Observed::Nothing {
            let is_producer = api.observed == Observed::AsProducer;
            self.state.observations.request(connection, header.client_id.as_deref(), is_producer);
        }
        let client_id = header.client_id.as_ref();
        let raw = RawRequest { state: &self.state, call, connection, client_id, rights: api.rights, reader };
        match meter {
            None => (api.serve)(raw),
            Some(meter) => metering::serve(meter, api.quota, frame_bytes, || (api.serve)(raw)),
        }
    }
}

impl Service for Dispatch {
    fn opened(&self, connection: &Arc<ConnectionInfo>) {
        self.state.authentication.opened(connection);
    }

    fn identified(&self, connection: &Arc<ConnectionInfo>) -> Result<(), String> {
        self.state.authentication.identified(connection)
    }

    fn closed(&self, connection: &Arc<ConnectionInfo>) {
        self.state.authentication.closed(connection);
        self.state.authorization.closed(connection);
        self.state.share_partitions.closed(connection);
        self.state.observations.closed(connection.id());
    }

    fn call(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        let received = Instant::now();
        // Some messages of a login have no header: their first bytes are no API key.
        let is_long = takes_long(&frame, self.state.partitions.topics.partition_count())
            && !self.state.authentication.is_bare(connection);
        match is_long {
            true => self.reply_blocking(connection.clone(), frame, received),
            false => self.reply(connection, frame, received),
        }
    }
}

fn key_and_version(frame: &Bytes) -> Result<(ApiKey, i16), String> {
    let Some((&[a, b, c, d], _)) = frame.split_first_chunk::<4>() else {
        return Err(format!("a request of {} bytes is too short for a header", frame.len()));
    };
    let (key, version) = (i16::from_be_bytes([a, b]), i16::from_be_bytes([c, d]));
    let key = ApiKey::from_i16(key).ok_or_else(|| format!("unknown API key {key}"))?;
    Ok((key, version))
}
