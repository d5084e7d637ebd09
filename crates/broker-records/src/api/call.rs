//! Encodes the reply to a request and counts it. The errors of all replies are remembered here.

use std::any::Any;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use ottla_broker_clients::admission::quota_buckets::NO_ROOM_FOR_BUCKET;
use ottla_broker_clients::admission::quotas::Meter;
use ottla_broker_clients::observations::errors::Occurrence;
use ottla_broker_clients::observations::recent::{Sender, cut};
use ottla_broker_clients::security::authorization::Right;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_partition::PartitionKey;
use ottla_process::audit::{Changes, ClientIdentity, PendingChange};
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader, ResponseHeader};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::{Message, ResponseError, Str, Subject, Writer};
use ottla_storage::log::{LogSlice, PacedSlice};
use ottla_transport::limits::RESPONSE_BYTES_MAX;
use ottla_transport::server::{Answer, Body, ConnectionInfo, Reply, ReplyFrame, Splice};

use crate::api::metering::is_from_broker;
use crate::api::reasons::{self, LIMIT_REACHED};
use crate::api::routes::Audited;
use crate::api::state::State;
use crate::limits::RESPONSE_ERRORS_MAX;

/// One request on its way to its reply.
pub struct Call {
    pub key: ApiKey,
    /// Version of the request and of its reply.
    pub version: i16,
    /// The rights in the API's row; none until that is found.
    pub rights: &'static [Right],
    pub audited: Audited,
    correlation_id: i32,
    pub received: Instant,
    pub connection: Arc<ConnectionInfo>,
    /// `None` if it is the connection's. It and the next two are copies, since the request's frame must not stay in memory.
    client_id: Option<Box<str>>,
    group_id: Name,
    transactional_id: Name,
    /// Why partitions have their error codes, if the response has no place for that.
    pub reasons: Vec<(PartitionKey, ErrorCode, String)>,
    /// The client expects a refusal, so that none is remembered.
    pub is_probe: bool,
    /// The broker that answers.
    pub state: Arc<State>,
    /// `None` if no quota applies.
    pub meter: Option<Arc<Meter>>,
    pub injected: Option<Box<InjectedError>>,
}

/// The error that a rule of faults gives to partitions of a Fetch.
pub struct InjectedError {
    /// `None` for all.
    pub topic: Option<Str>,
    pub code: ErrorCode,
    pub message: String,
}

impl InjectedError {
    pub fn hits(&self, topic: &str) -> bool {
        self.topic.as_deref().is_none_or(|own| own == topic)
    }
}

impl Call {
    pub fn new(
        state: Arc<State>,
        connection: Arc<ConnectionInfo>,
        key: ApiKey,
        header: &RequestHeader,
        received: Instant,
    ) -> Self {
        let client_id = cut(header.client_id.as_deref().unwrap_or_default());
        Self {
            key,
            version: header.request_api_version,
            rights: &[],
            audited: Audited::Unaudited,
            correlation_id: header.correlation_id,
            received,
            client_id: (!connection.set_client_id(client_id)).then(|| client_id.into()),
            connection,
            group_id: Name::new(""),
            transactional_id: Name::new(""),
            reasons: Vec::new(),
            is_probe: false,
            state,
            meter: None,
            injected: None,
        }
    }

    /// Notes the group and the transactional id of the request, which few responses repeat.
    pub fn set_subject(&mut self, subject: Subject<'_>) {
        (self.group_id, self.transactional_id) =
            (Name::new(subject.group_id), Name::new(subject.transactional_id));
    }

    pub fn subject(&self) -> Subject<'_> {
        Subject {
            group_id: self.group_id.as_str(),
            transactional_id: self.transactional_id.as_str(),
            ..Subject::default()
        }
    }

    pub fn sender(&self) -> Sender<&str> {
        let sender = Sender::of(&self.connection);
        Sender { client_id: self.client_id.as_deref().unwrap_or(sender.client_id), ..sender }
    }

    /// Begins the audit of the permitted part of the request, as the API's row prescribes.
    pub fn audit(&self, request: &dyn Any) -> Option<PendingChange> {
        let Self { state, connection, key, audited, .. } = self;
        let is_audited = match audited {
            Audited::Unaudited | Audited::ByHandler => false,
            Audited::Each | Audited::Aggregated => true,
            Audited::FromClients => !is_from_broker(state, connection, *key, Some(self.sender().client_id)),
        };
        // The entry audits a request that it forwards.
        let changes = (is_audited && connection.forwarder().is_none())
            .then(|| Changes::of(request, &|| state.image()))??;
        let identity = ClientIdentity {
            client_id: self.sender().client_id.to_owned(),
            ..ClientIdentity::of(connection)
        };
        let change = PendingChange::new(&state.authorization.audit, identity, *key, changes);
        Some(if *audited == Audited::Aggregated { change.aggregated(connection.id()) } else { change })
    }

    /// The same call, to which no quota applies from here on.
    pub(crate) fn unmetered(self) -> Self {
        Self { meter: None, ..self }
    }

    /// Encodes the response and counts the request.
    pub fn frame<T: Message>(&self, response: &T) -> Answer {
        self.spliced(response, Vec::new())
    }

    /// Encodes a response with `slices` of stored records, which go where the message has `Records::Spliced` with a length above 0. Closes
    /// the connection if the response exceeds `RESPONSE_BYTES_MAX` or cannot be encoded, such as an error text beyond 32,767 bytes.
    pub(crate) fn spliced<T: Message>(&self, response: &T, slices: Vec<LogSlice>) -> Answer {
        self.note_errors(response, Delivery::Sent);
        let throttle_time_ms = self.meter.as_deref().map(Meter::throttle_time_ms);
        if let Some((connection, kind)) = self.meter.as_deref().and_then(Meter::muted) {
            self.state.observations.throttled(connection.id(), kind, connection.muted_for());
            if self.meter.as_deref().is_some_and(Meter::lacks_bucket) {
                self.remember(LIMIT_REACHED, NO_ROOM_FOR_BUCKET);
            }
        }
        let mut writer = Writer::with_capacity(256).bounded(RESPONSE_BYTES_MAX).throttled(throttle_time_ms);
        let header = ResponseHeader { correlation_id: self.correlation_id, ..Default::default() };
        header.write(&mut writer, self.key.response_header_version(self.version));
        response.write(&mut writer, self.version);
        self.finish();
        let encoded = match writer.finish() {
            Ok(encoded) => encoded,
            Err(error) => {
                let reason = format!("no reply to {}: {error}", self.key.name());
                self.remember(ErrorCode::UnknownServerError.name(), &reason);
                return Answer::Close(reason.into());
            }
        };
        let places = encoded.splices.iter().filter(|splice| splice.size_bytes > 0);
        let splices = places
            .zip(slices)
            .map(|(place, slice)| Splice { position: place.at, body: Arc::new(LogSliceBody(slice.paced())) })
            .collect();
        Answer::Frame(ReplyFrame::spliced(encoded.head, splices))
    }

    /// The reply, ready now.
    pub fn reply<T: Message>(&self, response: &T) -> Reply {
        self.frame(response).into()
    }

    /// The reply, ready now or when the handler's future is.
    pub fn answer<T: Message + 'static>(self, answered: HandlerResponse<T>) -> Reply {
        match answered {
            HandlerResponse::Now(response) => self.reply(&response),
            HandlerResponse::Later(response) => Reply::later(async move { self.frame(&response.await) }),
            HandlerResponse::Held(response) => Reply::hold(async move { self.frame(&response.await) }),
        }
    }

    /// The request's correlation id.
    #[must_use]
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }

    /// Counts the request as finished, with its duration.
    pub fn finish(&self) {
        let (metrics, took) = (&self.state.metrics, self.received.elapsed());
        metrics.api(self.key.code()).observe(took);
        if self.key == ApiKey::Produce && self.state.partitions.topics.has_relayed() {
            metrics.zones.pipelines.note_answer(self.connection.id(), self.received, took);
        }
        if let Some(meter) = &self.meter {
            self.state.tallies().throttled(self.connection.id(), meter.take_muted());
        }
    }

    /// Counts an error of a reply that has no message type.
    pub fn count_error(&self, code: ErrorCode) {
        self.state.metrics.api(self.key.code()).error(code.code());
    }

    /// Remembers a refusal that no response has.
    pub fn remember(&self, name: &'static str, reason: &str) {
        let occurrence =
            Occurrence { subject: self.subject(), ..Occurrence::new(Some(self.key), name, reason) };
        self.state.errors.note(self.sender(), occurrence);
    }

    /// Counts and remembers the errors that a response carries. Those of one topic's partitions are remembered as one.
    pub(crate) fn note_errors<T: Message>(&self, response: &T, delivery: Delivery) {
        let (mut noted, mut left_out) = (Vec::new(), 0);
        let mut is_not_leader = false;
        response.errors(self.subject(), &mut |error| {
            is_not_leader |= error.code == ErrorCode::NotLeaderOrFollower.code();
            self.state.metrics.api(self.key.code()).error(error.code);
            if noted.len() >= RESPONSE_ERRORS_MAX {
                left_out += u64::from(self.patience_ms(&error, delivery) == Some(0));
            } else if !noted.iter().rev().any(|before| whole(before) == whole(&error)) {
                noted.push(error);
                self.remember_error(error, delivery);
            }
        });
        self.state.errors.lose(left_out);
        if is_not_leader && self.state.controller.is_isolated() {
            self.state.redirects.handle_refusal(self);
        }
    }

    fn patience_ms(&self, error: &ResponseError<'_>, delivery: Delivery) -> Option<i64> {
        match delivery {
            Delivery::Sent if self.is_probe => None,
            Delivery::Sent => {
                reasons::patience_ms(self.key, ErrorCode::from_code(error.code)?, &error.subject)
            }
            Delivery::Dropped => Some(0),
        }
    }

    fn remember_error(&self, error: ResponseError<'_>, delivery: Delivery) {
        let (Some(code), Some(patience_ms)) =
            (ErrorCode::from_code(error.code), self.patience_ms(&error, delivery))
        else {
            return;
        };
        let (image, mut subject) = (self.state.image(), error.subject);
        match image.topic_by_id(&subject.topic_id).filter(|_| subject.topic.is_empty()) {
            Some(topic) => subject.topic = &topic.name,
            None => subject.topic_id = Uuid::ZERO,
        }
        let message = error.message.or_else(|| {
            let is_it =
                |key: &PartitionKey| subject.partition == Some(key.index) && *key.topic == *subject.topic;
            self.reasons.iter().find(|(key, of, _)| *of == code && is_it(key)).map(|(.., text)| &**text)
        });
        let injected = self.injected.as_ref().filter(|it| it.code == code && it.hits(subject.topic));
        let known = injected.map(|it| &*it.message).or_else(|| reasons::lack_of_room(self, code, &subject));
        let known = known.or_else(|| reasons::pending_offsets(self, code, &subject));
        let (reason, patience_ms) = match known {
            Some(reason) => (message.unwrap_or(reason).into(), 0),
            None => (
                reasons::reason(self, code, &ResponseError { subject, message, ..error }),
                if reasons::stays_missing(self, code, &subject) { 0 } else { patience_ms },
            ),
        };
        let counts_returns = reasons::counts_returns(code);
        let occurrence = Occurrence {
            api: Some(self.key),
            name: code.name(),
            subject,
            reason: &reason,
            patience_ms,
            counts_returns,
        };
        self.state.errors.note(self.sender(), occurrence);
    }
}

/// The longest name that is kept without an allocation.
const SHORT_NAME_BYTES_MAX: usize = 62;

/// A copy of what is remembered of a name.
enum Name {
    Short(u8, [u8; SHORT_NAME_BYTES_MAX]),
    Long(Box<str>),
}

impl Name {
    fn new(name: &str) -> Self {
        let mut bytes = [0; SHORT_NAME_BYTES_MAX];
        let (Some(room), Ok(length)) = (bytes.get_mut(..name.len()), name.len().try_into()) else {
            return Self::Long(cut(name).into());
        };
        room.copy_from_slice(name.as_bytes());
        Self::Short(length, bytes)
    }

    fn as_str(&self) -> &str {
        match self {
            Self::Short(0, _) => "",
            Self::Short(length, bytes) => {
                str::from_utf8(&bytes[..usize::from(*length)]).expect("it was text")
            }
            Self::Long(name) => name,
        }
    }
}

/// The error without its partition.
fn whole<'a>(error: &ResponseError<'a>) -> (i16, Subject<'a>) {
    (error.code, Subject { partition: None, ..error.subject })
}

/// Whether the client gets a response.
#[derive(Clone, Copy)]
pub enum Delivery {
    Sent,
    /// With acks=0. The client does not retry, so that no error is part of the normal course.
    Dropped,
}

/// A slice of a log as the body of a reply.
struct LogSliceBody(PacedSlice);

impl Body for LogSliceBody {
    fn len_bytes(&self) -> u64 {
        self.0.slice().len_bytes() as u64
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> std::io::Result<usize> {
        self.0.read_at_nowait(buf, usize::try_from(at).expect("a slice is shorter than memory"))
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> std::io::Result<usize> {
        self.0.read_at(buf, usize::try_from(at).expect("a slice is shorter than memory"))
    }

    fn source(&self) -> Option<(BorrowedFd<'_>, u64)> {
        self.0.slice().source()
    }
}
