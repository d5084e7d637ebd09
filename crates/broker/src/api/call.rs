//! Encodes the reply to a request, and counts it.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use ottla_protocol::generated::{ApiKey, ErrorCode, ResponseHeader};
use ottla_protocol::wire::{Message, Writer};
use ottla_storage::log::LogSlice;
use ottla_transport::limits::RESPONSE_BYTES_MAX;
use ottla_transport::server::{Answer, Body, Reply, ReplyFrame, Splice};

use crate::admission::quotas::Meter;
use crate::api::state::State;
use crate::handler_response::HandlerResponse;

/// One request on its way to its reply.
pub(crate) struct Call {
    pub key: ApiKey,
    /// Version of the request and of its reply.
    pub version: i16,
    correlation_id: i32,
    received: Instant,
    /// The broker that answers.
    pub state: Arc<State>,
    /// `None` if no quota applies.
    pub meter: Option<Arc<Meter>>,
}

impl Call {
    pub(crate) fn new(
        state: Arc<State>,
        key: ApiKey,
        version: i16,
        correlation_id: i32,
        received: Instant,
        meter: Option<Arc<Meter>>,
    ) -> Self {
        Self { key, version, correlation_id, received, state, meter }
    }

    /// The same call, to which no quota applies from here on.
    pub(crate) fn unmetered(self) -> Self {
        Self { meter: None, ..self }
    }

    /// Encodes the response and counts the request.
    pub(crate) fn frame<T: Message>(&self, response: &T) -> Answer {
        self.spliced(response, Vec::new())
    }

    /// Encodes a response with `slices` of stored records, which go where the message has `Records::Spliced` with a length above 0. Closes
    /// the connection if the response exceeds `RESPONSE_BYTES_MAX` or cannot be encoded, such as an error text beyond 32,767 bytes.
    pub(crate) fn spliced<T: Message>(&self, response: &T, slices: Vec<LogSlice>) -> Answer {
        self.count_errors(response);
        let throttle_time_ms = self.meter.as_deref().map(Meter::throttle_time_ms);
        if let Some((connection, kind)) = self.meter.as_deref().and_then(Meter::muted) {
            self.state.observations.throttled(connection.id(), kind, connection.muted_for());
        }
        let mut writer = Writer::with_capacity(256).bounded(RESPONSE_BYTES_MAX).throttled(throttle_time_ms);
        let header = ResponseHeader { correlation_id: self.correlation_id, ..Default::default() };
        header.write(&mut writer, self.key.response_header_version(self.version));
        response.write(&mut writer, self.version);
        self.finish();
        let encoded = match writer.finish() {
            Ok(encoded) => encoded,
            Err(error) => return Answer::Close(format!("no reply to {}: {error}", self.key.name()).into()),
        };
        let places = encoded.splices.iter().filter(|splice| splice.size_bytes > 0);
        let splices = places
            .zip(slices)
            .map(|(place, slice)| Splice { position: place.at, body: Arc::new(LogSliceBody(slice)) })
            .collect();
        Answer::Frame(ReplyFrame::spliced(encoded.head, splices))
    }

    /// The reply, ready now.
    pub(crate) fn reply<T: Message>(&self, response: &T) -> Reply {
        self.frame(response).into()
    }

    /// The reply, ready now or when the handler's future is.
    pub(crate) fn answer<T: Message + 'static>(self, answered: HandlerResponse<T>) -> Reply {
        match answered {
            HandlerResponse::Now(response) => self.reply(&response),
            HandlerResponse::Later(response) => Reply::later(async move { self.frame(&response.await) }),
            HandlerResponse::Held(response) => Reply::hold(async move { self.frame(&response.await) }),
        }
    }

    /// The request's correlation id.
    #[must_use]
    pub(crate) fn correlation_id(&self) -> i32 {
        self.correlation_id
    }

    /// Counts the request as finished, with its duration.
    pub(crate) fn finish(&self) {
        self.state.metrics.api(self.key.code()).observe(self.received.elapsed());
    }

    /// Counts an error of a reply that has no message type.
    pub(crate) fn count_error(&self, code: ErrorCode) {
        self.state.metrics.api(self.key.code()).error(code.code());
    }

    /// Counts the errors that a reply carries.
    pub(crate) fn count_errors<T: Message>(&self, response: &T) {
        let api = self.state.metrics.api(self.key.code());
        response.error_codes(&mut |code| api.error(code));
    }
}

/// A slice of a log as the body of a reply.
struct LogSliceBody(LogSlice);

impl Body for LogSliceBody {
    fn len_bytes(&self) -> u64 {
        self.0.len_bytes() as u64
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> std::io::Result<usize> {
        self.0.read_at_nowait(buf, usize::try_from(at).expect("a slice is shorter than memory"))
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> std::io::Result<usize> {
        self.0.read_at(buf, usize::try_from(at).expect("a slice is shorter than memory"))
    }

    fn source(&self) -> Option<(BorrowedFd<'_>, u64)> {
        self.0.source()
    }
}
