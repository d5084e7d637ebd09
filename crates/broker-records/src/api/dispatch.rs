//! Finds the row of a request's API, and calls its handler. Frequent and cheap requests are handled on the connection's own task; handlers
//! that have to wait return a future.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_clients::observations::errors::Occurrence;
use ottla_broker_clients::observations::recent::{Sender, cut};
use ottla_broker_coordination::limits::REQUEST_BYTES_INLINE_MAX;
use ottla_broker_services::security::stale_metadata;
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader};
use ottla_protocol::wire::Reader;
use ottla_transport::server::{ConnectionInfo, Failure, Reply, Service};

use crate::api::call::{Call, InjectedError};
use crate::api::metering;
use crate::api::relay::links::FORWARDED_APIS;
use crate::api::request::{RawRequest, STALE};
use crate::api::routes::{Observed, Overlaps, Routes};
use crate::api::state::State;
use crate::limits::{DECODED_BYTES_MAX, ERROR_PATIENCE_MS};

/// What is remembered of a request without a valid login. Kafka has no code for that.
const LOGIN_REQUIRED: &str = "LOGIN_REQUIRED";

/// The service behind every client listener.
#[derive(Clone)]
pub struct Dispatch {
    routes: &'static Routes,
    state: Arc<State>,
}

impl Dispatch {
    pub fn new(routes: &'static Routes, state: Arc<State>) -> Self {
        Self { routes, state }
    }

    /// Carries a request out, whatever rules of faults there are.
    pub fn serve(
        &self,
        connection: &Arc<ConnectionInfo>,
        frame: Bytes,
        received: Instant,
        injected: Option<Box<InjectedError>>,
    ) -> Reply {
        // Some messages of a login have no header: their first bytes are no API key.
        let is_long = self.routes.takes_long(&frame, self.state.partitions.topics.partition_count())
            && !self.state.authentication.is_bare(connection);
        match is_long {
            true => self.reply_blocking(connection.clone(), frame, received, injected),
            false => self.reply(connection, frame, received, injected),
        }
    }

    fn reply(
        &self,
        connection: &Arc<ConnectionInfo>,
        frame: Bytes,
        received: Instant,
        injected: Option<Box<InjectedError>>,
    ) -> Reply {
        self.dispatch(connection, frame, received, injected)
            .unwrap_or_else(|reason| Reply::Close(reason.into()))
    }

    /// Runs a long request on a blocking thread when it is the client's turn, so that this worker's other connections are served meanwhile.
    /// A small request may have a large response, so it also waits while memory is short. A large one holds memory already and must not
    /// wait.
    fn reply_blocking(
        &self,
        connection: Arc<ConnectionInfo>,
        frame: Bytes,
        received: Instant,
        injected: Option<Box<InjectedError>>,
    ) -> Reply {
        let (state, client) = (self.state.clone(), connection.client());
        let dispatch = self.clone();
        let is_small = frame.len() <= REQUEST_BYTES_INLINE_MAX;
        Reply::hold(async move {
            let is_hindered = || is_small && connection.is_memory_short();
            let permit = state.work_queues.requests.acquire_unless(&client, is_hindered).await;
            permit.run_blocking(move || dispatch.reply(&connection, frame, received, injected)).await
        })
    }

    fn dispatch(
        &self,
        connection: &Arc<ConnectionInfo>,
        frame: Bytes,
        received: Instant,
        injected: Option<Box<InjectedError>>,
    ) -> Result<Reply, String> {
        if self.state.authentication.is_bare(connection) {
            return Ok((self.routes.bare_sasl)(&self.state, frame, connection));
        }
        let invalid = ErrorCode::InvalidRequest.name();
        let closing = |api, name, reason| self.closing(Sender::of(connection), api, name, reason);
        let audited = |reason: String| {
            if connection.login_max().is_some() {
                self.state.authorization.audit.login_refused(connection, None, "SASL", &reason);
            }
            reason
        };
        let (key, version) =
            key_and_version(&frame).map_err(|reason| closing(None, invalid, audited(reason)))?;
        let frame_bytes = frame.len();
        let mut reader = Reader::bounded(frame, DECODED_BYTES_MAX);
        let mut header = RequestHeader::read(&mut reader, key.request_header_version(version));
        reader
            .check()
            .map_err(|error| closing(Some(key), invalid, format!("invalid request header: {error}")))?;
        // From here on, `connection` is that of the client, also if its entry has forwarded the request on `carrier`.
        let (carrier, connection) = (connection, connection.forwarded().unwrap_or(connection));
        let is_forwarded = connection.forwarder().is_some();
        if is_forwarded {
            header.client_id = Some(connection.client_id().into());
        }
        let mut call = Call::new(self.state.clone(), connection.clone(), key, &header, received);
        // The entry remembers the errors of a forwarded request.
        (call.injected, call.is_probe) = (injected, is_forwarded);
        let closing = |name, reason| {
            let client_id = cut(header.client_id.as_deref().unwrap_or_default());
            self.closing(Sender { client_id, ..Sender::of(connection) }, Some(key), name, reason)
        };
        if let Some(why) = self.state.authentication.refusal(carrier, key) {
            return Err(closing(LOGIN_REQUIRED, audited(format!("{} {why}", key.name()))));
        }
        if self.state.refuses_for_stale_metadata(carrier, key) {
            return Err(closing(ErrorCode::BrokerNotAvailable.name(), stale_metadata::REFUSAL.to_owned()));
        }
        let unsupported = |reason| closing(ErrorCode::UnsupportedVersion.name(), reason);
        let (api, (oldest, newest)) = self
            .routes
            .find(key)
            .filter(|_| !is_forwarded || FORWARDED_APIS.contains(&key))
            .zip(key.served_versions())
            .ok_or_else(|| unsupported(format!("{} is not supported", key.name())))?;
        (call.rights, call.audited) = (api.rights, api.audited);
        let meter = metering::meter(&self.state, connection, key, api.quota, header.client_id.as_deref());
        call.meter.clone_from(&meter);
        if (0..oldest).contains(&version) {
            let api = key.name();
            let sent = format_args!("{api} version {version}, and the oldest that is served is {oldest}");
            self.state.old_clients.name(connection, header.client_id.as_deref(), sent);
        }
        if version < oldest || version > newest {
            let reason =
                || format!("{} version {version} is not supported, only {oldest} to {newest}", key.name());
            return (api.unsupported)(&call, &mut reader)
                .unwrap_or_else(|| Err(reason()))
                .map_err(unsupported);
        }
        if api.observed != Observed::Nothing {
            let is_producer = api.observed == Observed::AsProducer;
            self.state.observations.request(connection, header.client_id.as_deref(), is_producer);
        }
        let client_id = header.client_id.as_ref();
        let raw = RawRequest { state: &self.state, call, connection, client_id, reader };
        let served = match meter {
            None => (api.serve)(raw),
            Some(meter) => metering::serve(meter, api.quota, frame_bytes, || (api.serve)(raw)),
        };
        served.map_err(|reason| {
            if reason == STALE {
                self.state.readmissions.expect_return(connection, std::time::Instant::now());
            }
            closing(if reason == STALE { ErrorCode::BrokerNotAvailable.name() } else { invalid }, reason)
        })
    }

    /// Remembers why a connection is closed instead of a response, and returns that reason.
    fn closing(
        &self,
        sender: Sender<&str>,
        api: Option<ApiKey>,
        name: &'static str,
        reason: String,
    ) -> String {
        self.state.errors.note(sender, Occurrence::new(api, name, &reason));
        reason
    }
}

impl Service for Dispatch {
    fn opened(&self, connection: &Arc<ConnectionInfo>) {
        self.state.authentication.opened(connection);
        self.state.tallies().opened(connection);
    }

    fn identified(&self, connection: &Arc<ConnectionInfo>) -> Result<(), String> {
        self.state.authentication.identified(connection)
    }

    fn failed(&self, connection: &ConnectionInfo, failure: Failure, why: &dyn Display) {
        self.state.authorization.audit.connection_failed(connection, failure, why);
        let mut sender = Sender::of(connection);
        let is_abandoned = failure == Failure::HandshakeAbandoned;
        if is_abandoned || matches!(failure, Failure::Refused | Failure::Handshake | Failure::Certificate) {
            // It may have been about to log in, or to show a certificate.
            (sender.user, sender.is_proven) = (connection.principal(), failure == Failure::Refused);
        }
        let is_login_limit = failure == Failure::FrameTooLarge && connection.login_max().is_some();
        let setting = if is_login_limit { " (sasl.server.max.receive.size, until the login)" } else { "" };
        let reason = format!("{why}{setting}");
        // Unlike a client that has exited, one that rejects the broker's certificate without an alert keeps trying.
        let patience_ms = if is_abandoned { ERROR_PATIENCE_MS } else { 0 };
        let occurrence = Occurrence { patience_ms, ..Occurrence::new(None, failure.name(), &reason) };
        self.state.errors.note(sender, occurrence);
    }

    fn closed(&self, connection: &Arc<ConnectionInfo>) {
        self.state.authentication.closed(connection);
        self.state.relay.links.closed(connection);
        for connection in std::iter::once(connection).chain(connection.forwarded()) {
            self.state.authorization.closed(connection);
            self.state.share_partitions.closed(connection);
            self.state.observations.closed(connection.id());
        }
    }

    fn may_overlap(&self, connection: &ConnectionInfo, key: i16, is_same_api: bool) -> bool {
        let Some(key) = ApiKey::from_i16(key) else { return false };
        let may_client = self.routes.find(key).is_some_and(|api| match api.overlaps {
            Overlaps::Never => false,
            Overlaps::SameApi => is_same_api,
            Overlaps::AnyApi => true,
        });
        may_client || metering::is_from_broker(&self.state, connection, key, Some(connection.client_id()))
    }

    fn call(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        let received = Instant::now();
        if self.state.faults.is_armed()
            && connection.forwarded().is_none()
            && let Some(reply) = (self.routes.inject_fault)(&self.state, connection, &frame, received)
        {
            return reply;
        }
        self.serve(connection, frame, received, None)
    }
}

const SKIPPED_HANDSHAKE: &str = "the client sent a Kerberos token without a SASL handshake, as old versions of \
    Sarama and franz-go do; upgrade the client";

pub fn key_and_version(frame: &Bytes) -> Result<(ApiKey, i16), String> {
    let Some((&[a, b, c, d], _)) = frame.split_first_chunk::<4>() else {
        return Err(format!("a request of {} bytes is too short for a header", frame.len()));
    };
    let (key, version) = (i16::from_be_bytes([a, b]), i16::from_be_bytes([c, d]));
    let key = ApiKey::from_i16(key).ok_or_else(|| match [a, b] {
        // The tag of a GSS-API token, and the start of its length.
        [0x60, 0x81..=0x83] => SKIPPED_HANDSHAKE.to_owned(),
        _ => format!("unknown API key {key}"),
    })?;
    Ok((key, version))
}
