//! Decodes requests and responses: header, body, and the rest if decoding fails.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::schema::{self, Kind, Schema};

use crate::failure::{Failure, Reason};
use crate::inner::{Budget, expand};
use crate::mask::{mask, may_hold_secrets};
use crate::tree::{Node, Value, decode, find};

/// The direction of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client.
    Request,
    /// From the broker.
    Response,
}

impl Direction {
    /// `request` or `response`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Response => "response",
        }
    }
}

/// The API and version of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    /// Its key.
    pub key: i16,
    /// The version of the request.
    pub version: i16,
}

impl Api {
    /// Kafka's name; `None` for an unknown API.
    #[must_use]
    pub fn name(self) -> Option<&'static str> {
        schema::of_api(Kind::Request, self.key)?.name.strip_suffix("Request")
    }
}

/// A frame with everything that is known about it.
#[derive(Debug)]
pub struct Frame {
    /// Its direction.
    pub direction: Direction,
    /// The number of its connection.
    pub connection: u64,
    /// When the frame was complete, in microseconds since 1970; `None` if unknown.
    pub time_us: Option<i64>,
    /// Its bytes, without the length field.
    pub bytes: Bytes,
    /// Its API; `None` for a response without a request, and for bytes that are not a frame.
    pub api: Option<Api>,
    /// The id that request and response have in common.
    pub correlation_id: Option<i32>,
    /// The client id.
    pub client_id: Option<String>,
    /// Time from the request to this response.
    pub latency_us: Option<u64>,
    /// Fields of the header.
    pub header: Vec<Node>,
    /// Fields of the message.
    pub body: Vec<Node>,
    /// What could not be decoded, or comes after the message.
    pub rest: Range<usize>,
    /// Whether the rest may contain secrets.
    pub is_rest_secret: bool,
    /// Why decoding failed.
    pub failure: Option<Failure>,
    /// A remark for the reader.
    pub note: Option<&'static str>,
}

/// What the bytes of a frame contain.
#[derive(Debug, Default)]
pub(crate) struct DecodedFrame {
    pub api: Option<Api>,
    pub correlation_id: Option<i32>,
    pub client_id: Option<String>,
    pub header: Vec<Node>,
    pub body: Vec<Node>,
    pub rest: Range<usize>,
    pub is_rest_secret: bool,
    pub failure: Option<Failure>,
    pub note: Option<&'static str>,
}

fn header_schema(name: &str) -> &'static Schema {
    schema::find(name).expect("the headers are in the tables")
}

/// The header version of a request.
fn request_header_version(api: Api) -> i16 {
    let flexible = schema::of_api(Kind::Request, api.key).is_some_and(|s| s.is_flexible(api.version));
    if flexible { 2 } else { 1 }
}

/// The header version of a response. ApiVersions always uses header 0 (KIP-511).
pub(crate) fn response_header_version(api: Api) -> i16 {
    let flexible = schema::of_api(Kind::Response, api.key).is_some_and(|s| s.is_flexible(api.version));
    if flexible && api.key != API_VERSIONS { 1 } else { 0 }
}

const API_VERSIONS: i16 = 18;
const UNSUPPORTED_VERSION: i64 = 35;

/// API key and version, the first four bytes of a request.
pub(crate) fn request_api(frame: &[u8]) -> Option<Api> {
    let [a, b, c, d] = *frame.first_chunk()?;
    Some(Api { key: i16::from_be_bytes([a, b]), version: i16::from_be_bytes([c, d]) })
}

/// Whether these bytes begin with the header of a TLS record. No frame does, since its length would be above 300 MB.
pub(crate) fn is_tls_record(bytes: &[u8]) -> bool {
    matches!(bytes, [0x14..=0x17, 3, 0..=4, 0..=0x48, ..])
}

/// Decodes the request from `at` to the end of `frame`.
pub(crate) fn decode_request(frame: &Bytes, at: usize, budget: &mut Budget) -> DecodedFrame {
    let api = request_api(&frame[at..]);
    let mut decoded = DecodedFrame { api, rest: frame.len()..frame.len(), ..DecodedFrame::default() };
    let version = api.map_or(1, request_header_version);
    let header = decode(header_schema("RequestHeader"), version, frame, at, &mut budget.nodes);
    decoded.correlation_id = find(&header.nodes, "CorrelationId").and_then(Node::int).map(|id| id as i32);
    decoded.client_id = find(&header.nodes, "ClientId").and_then(Node::text).map(str::to_owned);
    decoded.header = header.nodes;
    if let Some(failure) = header.failure {
        return decoded.fail(failure.inside("header"), frame);
    }
    let api = api.expect("a header that was read begins with the API");
    match schema::of_api(Kind::Request, api.key) {
        None => decoded.fail(Failure::new(at, Reason::UnknownApi(api.key)), frame),
        Some(schema) => decoded.read_body(schema, api.version, frame, header.end, budget),
    }
}

/// Decodes a response to a known request.
pub(crate) fn decode_response(frame: &Bytes, api: Api, budget: &mut Budget) -> DecodedFrame {
    let mut decoded =
        DecodedFrame { api: Some(api), rest: frame.len()..frame.len(), ..DecodedFrame::default() };
    let version = response_header_version(api);
    let header = decode(header_schema("ResponseHeader"), version, frame, 0, &mut budget.nodes);
    decoded.correlation_id = find(&header.nodes, "CorrelationId").and_then(Node::int).map(|id| id as i32);
    decoded.header = header.nodes;
    if let Some(failure) = header.failure {
        return decoded.fail(failure.inside("header"), frame);
    }
    let Some(schema) = schema::of_api(Kind::Response, api.key) else {
        return decoded.fail(Failure::new(header.end, Reason::UnknownApi(api.key)), frame);
    };
    let code = frame.get(header.end..header.end + 2).map(|b| i64::from(i16::from_be_bytes([b[0], b[1]])));
    let mut version = api.version;
    if api.key == API_VERSIONS && code == Some(UNSUPPORTED_VERSION) {
        version = 0;
        decoded.note = Some("in version 0, for a client that asked too high a version (KIP-511)");
    }
    decoded.read_body(schema, version, frame, header.end, budget)
}

impl DecodedFrame {
    fn read_body(
        mut self,
        schema: &'static Schema,
        version: i16,
        frame: &Bytes,
        at: usize,
        budget: &mut Budget,
    ) -> Self {
        let mut decoded = decode(schema, version, frame, at, &mut budget.nodes);
        self.is_rest_secret = may_hold_secrets(schema);
        let may_be_cut = matches!(schema.name, "FetchResponse" | "ShareFetchResponse");
        let damaged = expand(&mut decoded.nodes, frame, may_be_cut, budget);
        self.body = decoded.nodes;
        if let Some(failure) = decoded.failure {
            return self.fail(failure, frame);
        }
        self.rest = decoded.end..frame.len();
        self.failure = damaged;
        if self.rest.is_empty() {
            return self;
        }
        match schema.kind {
            // Kafka ignores these bytes, and librdkafka (2.16) sends three of them in flexible Metadata requests.
            Kind::Request => self.note = Some("bytes are left behind the message, which brokers ignore"),
            _ => {
                let reason = Reason::TrailingBytes(self.rest.len());
                self.failure = self.failure.or(Some(Failure::new(self.rest.start, reason)));
            }
        }
        self
    }

    fn fail(mut self, failure: Failure, frame: &Bytes) -> Self {
        self.rest = failure.at.min(frame.len())..frame.len();
        self.is_rest_secret |= self.api.is_some_and(may_have_secrets);
        self.failure = Some(failure);
        self
    }

    /// Builds the frame, and masks its secrets unless `show_secrets` is set.
    pub fn into_frame(
        mut self,
        direction: Direction,
        connection: u64,
        bytes: Bytes,
        show_secrets: bool,
    ) -> Frame {
        if !show_secrets {
            mask(&mut self.body);
        }
        Frame {
            direction,
            connection,
            time_us: None,
            bytes,
            api: self.api,
            correlation_id: self.correlation_id,
            client_id: self.client_id,
            latency_us: None,
            header: self.header,
            body: self.body,
            rest: self.rest,
            is_rest_secret: self.is_rest_secret && !show_secrets,
            failure: self.failure,
            note: self.note,
        }
    }
}

/// Whether frames of this API may contain secrets. Unknown APIs may: Kafka's delegation tokens, for example, are
/// passwords.
fn may_have_secrets(api: Api) -> bool {
    schema::of_api(Kind::Request, api.key).is_none_or(may_hold_secrets)
        || schema::of_api(Kind::Response, api.key).is_some_and(may_hold_secrets)
}

/// A frame of only secret, opaque bytes: a SASL token without a header.
pub(crate) fn token(direction: Direction, connection: u64, bytes: Bytes, show_secrets: bool) -> Frame {
    let value = if show_secrets { Value::Bytes(bytes.clone()) } else { Value::Masked(bytes.len()) };
    let body = vec![Node::named("AuthBytes", "bytes", 0..bytes.len(), value)];
    let end = bytes.len();
    DecodedFrame {
        body,
        rest: end..end,
        note: Some("a SASL token without a header"),
        ..DecodedFrame::default()
    }
    .into_frame(direction, connection, bytes, true)
}
