//! Matches requests with their responses, per connection, and decides what is shown of them.

mod fetch;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use ottla_protocol::schema::{self, Kind};

use crate::closing::Closing;
use crate::contents::Contents;
use crate::exchange::Exchange;
use crate::failure::{Failure, Reason};
use crate::filter::{Doubt, Filter, Verdict};
use crate::frame::{self, Api, DecodedFrame, Direction, Frame, decode_request, decode_response};
use crate::inner::Budget;
use crate::limits::{CONNECTIONS_MAX, DOUBTS_MAX, OPEN_REQUESTS_MAX};
use crate::printer::Printer;
use crate::subjects::{Subjects, TopicNames};
use crate::tree::{Node, find};

use fetch::FetchSession;

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const SASL_HANDSHAKE: i16 = 17;
const SHARE_FETCH: i16 = 78;

/// An undecoded frame.
#[derive(Clone, Debug)]
pub struct RawFrame {
    /// Its direction.
    pub direction: Direction,
    /// The number of its connection, chosen by the caller.
    pub connection: u64,
    /// When the frame was complete, in microseconds since 1970; `None` if unknown.
    pub time_us: Option<i64>,
    /// Its bytes, without the length field.
    pub bytes: Bytes,
}

/// All current sessions.
#[derive(Debug, Default)]
pub struct Sessions {
    filter: Filter,
    show_secrets: bool,
    connections: HashMap<u64, Connection>,
    topic_names: TopicNames,
    frames: u64,
    /// The reasons that have been reported for leaving frames out.
    doubts: BTreeSet<Doubt>,
}

#[derive(Debug, Default)]
struct Connection {
    open: VecDeque<OpenRequest>,
    /// After SaslHandshake 0, tokens have no header (KIP-43), until the next request.
    has_raw_tokens: bool,
    last_frame: u64,
    /// The addresses of client and broker, until they are shown before the first line of the connection.
    addresses: Option<(SocketAddr, String)>,
    client_id: Option<String>,
    /// Whether the filter has selected any of its frames, apart from the condition on errors.
    is_selected: bool,
    fetch_session: FetchSession,
}

#[derive(Debug)]
struct OpenRequest {
    correlation_id: i32,
    api: Api,
    client_id: Option<String>,
    time_us: Option<i64>,
    verdict: Verdict,
    /// Whether the request was selected by itself, including the condition on errors.
    is_shown: bool,
    exchange: Option<Box<Exchange>>,
}

/// What a frame has brought.
#[derive(Default)]
struct Step {
    /// Whether lines are wanted instead of frames.
    is_brief: bool,
    /// The frame, if it is selected.
    frame: Option<Frame>,
    /// The selected exchange that it completes.
    exchange: Option<Exchange>,
    /// Earlier requests that will get no response.
    abandoned: Vec<OpenRequest>,
    doubt: Option<Doubt>,
}

impl Sessions {
    /// Decodes sessions, of which `filter` selects what is shown. Secrets are masked unless `show_secrets` is set.
    #[must_use]
    pub fn new(filter: Filter, show_secrets: bool) -> Self {
        Self { filter, show_secrets, ..Self::default() }
    }

    /// Decodes a frame; `None` if it is not selected. Frames of a connection must be passed in order, and responses
    /// after their requests.
    pub fn decode(&mut self, raw: RawFrame) -> Option<Frame> {
        self.step(raw, false).frame
    }

    /// Decodes a frame and shows it, or the exchange that it completes. Returns false if it is selected and damaged.
    ///
    /// # Errors
    /// Errors of the output.
    pub fn show(&mut self, raw: RawFrame, printer: &mut Printer) -> io::Result<bool> {
        let number = raw.connection;
        let Step { is_brief, frame, exchange, abandoned, doubt } = self.step(raw, printer.is_brief());
        if let Some(doubt) =
            doubt.filter(|doubt| self.doubts.len() < DOUBTS_MAX && self.doubts.insert(*doubt))
        {
            printer.omission(&doubt.to_string());
        }
        self.show_unanswered(abandoned, true, printer)?;
        if let Some(exchange) = &exchange {
            self.introduce(number, printer)?;
            printer.exchange(exchange)?;
        }
        if let Some(frame) = frame.as_ref().filter(|_| !is_brief) {
            self.introduce(number, printer)?;
            printer.frame(frame)?;
        }
        if self.connections.len() > CONNECTIONS_MAX
            && let Some((&oldest, _)) = self.connections.iter().min_by_key(|(_, it)| it.last_frame)
        {
            self.close(oldest, None, printer)?;
        }
        Ok(frame.is_none_or(|frame| frame.failure.is_none()))
    }

    /// Whether these bytes can be the beginning of a frame of the connection. Used to find the next frame after missing
    /// bytes.
    #[must_use]
    pub fn is_plausible(&self, direction: Direction, connection: u64, bytes: &[u8]) -> bool {
        let connection = self.connections.get(&connection);
        match direction {
            Direction::Request => is_plausible(bytes) || connection.is_some_and(|c| c.has_raw_tokens),
            Direction::Response => connection.is_some_and(|connection| {
                let id = bytes.first_chunk().map(|id| i32::from_be_bytes(*id));
                connection.has_raw_tokens
                    || connection.open.iter().any(|open| Some(open.correlation_id) == id)
            }),
        }
    }

    /// Adds a connection whose addresses are known.
    pub(crate) fn open(&mut self, number: u64, client: SocketAddr, broker: String) {
        let connection = Connection {
            addresses: Some((client, broker)),
            last_frame: self.frames,
            ..Connection::default()
        };
        self.connections.insert(number, connection);
    }

    /// Shows that bytes of a connection cannot be decoded. Returns false if the filter excludes the connection.
    pub(crate) fn unreadable(
        &mut self,
        number: u64,
        direction: Direction,
        why: &str,
        printer: &mut Printer,
    ) -> io::Result<bool> {
        if !self.filter.allows_connection(number) {
            return Ok(false);
        }
        self.introduce(number, printer)?;
        printer.unreadable(number, direction, why).map(|()| true)
    }

    /// Removes a connection. Shows its unanswered requests, and how it has ended if that is known.
    pub(crate) fn close(
        &mut self,
        number: u64,
        closing: Option<&Closing>,
        printer: &mut Printer,
    ) -> io::Result<()> {
        let connection = self.connections.entry(number).or_default();
        let (open, client_id) = (std::mem::take(&mut connection.open), connection.client_id.take());
        let is_selected = connection.is_selected || self.filter.selects_connection(number);
        let (is_abnormal, unanswered) = (closing.is_some_and(Closing::is_abnormal), open.len());
        self.show_unanswered(open, is_abnormal, printer)?;
        if let Some(closing) = closing.filter(|_| is_selected && self.filter.selects_ending(is_abnormal)) {
            self.introduce(number, printer)?;
            printer.closing(number, client_id.as_deref(), closing, unanswered)?;
        }
        self.connections.remove(&number);
        Ok(())
    }

    /// Shows the requests that are unanswered at the end of the input.
    pub(crate) fn finish(&mut self, printer: &mut Printer) -> io::Result<()> {
        let numbers = BTreeSet::from_iter(self.connections.keys().copied());
        numbers.into_iter().try_for_each(|number| self.close(number, None, printer))
    }

    fn introduce(&mut self, number: u64, printer: &mut Printer) -> io::Result<()> {
        match self.connections.get_mut(&number).and_then(|connection| connection.addresses.take()) {
            Some((client, broker)) => printer.title(&format!("# c{number} is from {client} to {broker}")),
            None => Ok(()),
        }
    }

    fn show_unanswered(
        &mut self,
        requests: impl IntoIterator<Item = OpenRequest>,
        is_abnormal: bool,
        printer: &mut Printer,
    ) -> io::Result<()> {
        for OpenRequest { verdict, is_shown, exchange, .. } in requests {
            let is_selected =
                is_shown || verdict == Verdict::Selected && self.filter.selects_ending(is_abnormal);
            if let Some(mut exchange) = exchange.filter(|_| is_selected) {
                exchange.remark = Some("no response");
                self.introduce(exchange.connection, printer)?;
                printer.exchange(&exchange)?;
            }
        }
        Ok(())
    }

    fn step(&mut self, raw: RawFrame, is_brief: bool) -> Step {
        self.frames += 1;
        let connection = self.connections.entry(raw.connection).or_default();
        connection.last_frame = self.frames;
        let is_token = connection.has_raw_tokens
            && match raw.direction {
                Direction::Request => !is_plausible(&raw.bytes),
                Direction::Response => connection.open.is_empty(),
            };
        let mut step = Step { is_brief, ..Step::default() };
        match raw.direction {
            _ if is_token => self.token(raw, &mut step),
            Direction::Request => self.request(raw, &mut step),
            Direction::Response => self.response(raw, &mut step),
        }
        step
    }

    fn token(&mut self, raw: RawFrame, step: &mut Step) {
        let token = frame::token(raw.direction, raw.connection, raw.bytes, self.show_secrets);
        let client_id = self.connections.get(&raw.connection).and_then(|it| it.client_id.clone());
        let (frame, subjects) = (Frame { time_us: raw.time_us, client_id, ..token }, Subjects::default());
        let verdict = self.filter.judge(&frame, &subjects, &self.topic_names);
        if step.is_shown(&self.filter, &frame, verdict) {
            step.exchange = step.is_brief.then(|| Exchange::new(&frame, &subjects, &self.topic_names));
            step.exchange.iter_mut().for_each(|exchange| exchange.remark = frame.note);
            step.frame = Some(frame);
        }
    }

    fn request(&mut self, raw: RawFrame, step: &mut Step) {
        let connection = self.connections.entry(raw.connection).or_default();
        connection.has_raw_tokens = false;
        let decoded = decode_request(&raw.bytes, 0, &mut Budget::new());
        let header = decoded.api.zip(decoded.correlation_id);
        let awaited = header.filter(|(api, _)| is_answered(*api, &decoded));
        let mut frame = decoded.into_frame(raw.direction, raw.connection, raw.bytes, self.show_secrets);
        frame.time_us = raw.time_us;
        if frame.client_id.is_some() {
            connection.client_id.clone_from(&frame.client_id);
        }
        let mut subjects = Subjects::default();
        if step.is_brief || self.filter.needs_subjects() {
            subjects = Subjects::of(&frame);
            if matches!(frame.api, Some(Api { key: FETCH | SHARE_FETCH, .. })) {
                connection.fetch_session.follow(&frame.body, &mut subjects);
            }
        }
        let verdict = self.filter.judge(&frame, &subjects, &self.topic_names);
        connection.is_selected |= verdict == Verdict::Selected;
        let is_shown = step.is_shown(&self.filter, &frame, verdict);
        let exchange = step.is_brief.then(|| Exchange::new(&frame, &subjects, &self.topic_names));
        if let Some((api, correlation_id)) = awaited {
            if connection.open.len() >= OPEN_REQUESTS_MAX {
                step.abandoned.extend(connection.open.pop_front());
            }
            let (client_id, time_us, exchange) =
                (frame.client_id.clone(), raw.time_us, exchange.map(Box::new));
            connection.open.push_back(OpenRequest {
                correlation_id,
                api,
                client_id,
                time_us,
                verdict,
                is_shown,
                exchange,
            });
        } else if is_shown {
            step.exchange = exchange;
            step.exchange.iter_mut().for_each(|exchange| exchange.remark = header.map(|_| "acks=0"));
        }
        step.frame = is_shown.then_some(frame);
    }

    fn response(&mut self, raw: RawFrame, step: &mut Step) {
        let connection = self.connections.entry(raw.connection).or_default();
        let request = connection.take(&raw.bytes, &mut step.abandoned);
        let mut decoded = match &request {
            Some(request) => decode_response(&raw.bytes, request.api, &mut Budget::new()),
            None => unmatched(&raw.bytes),
        };
        if decoded.api == Some(Api { key: SASL_HANDSHAKE, version: 0 }) {
            connection.has_raw_tokens = true;
        }
        // The most frequent responses never have both the name and the id.
        if !matches!(decoded.api, Some(Api { key: PRODUCE | FETCH | SHARE_FETCH, .. })) {
            self.topic_names.learn(&decoded.body);
        }
        let names = &self.topic_names;
        Contents::Data.assign(&mut decoded.body, names);
        let mut frame = decoded.into_frame(raw.direction, raw.connection, raw.bytes, self.show_secrets);
        frame.time_us = raw.time_us;
        let (mut verdict, mut is_request_shown, mut exchange) = (Verdict::Rejected, false, None);
        if let Some(request) = request {
            let elapsed = raw.time_us.zip(request.time_us).map(|(end, start)| end - start);
            frame.latency_us = elapsed.map(|us| u64::try_from(us).unwrap_or(0));
            frame.client_id = request.client_id;
            (verdict, is_request_shown, exchange) = (request.verdict, request.is_shown, request.exchange);
        }
        let needs_subjects = step.is_brief || self.filter.needs_subjects();
        let subjects = if needs_subjects { Subjects::of(&frame) } else { Subjects::default() };
        let verdict = verdict.with_response(self.filter.judge(&frame, &subjects, names));
        connection.is_selected |= verdict == Verdict::Selected;
        let is_shown = step.is_shown(&self.filter, &frame, verdict);
        if step.is_brief && (is_shown || is_request_shown) {
            step.exchange = Some(match exchange {
                Some(mut exchange) => {
                    exchange.add(&frame, &subjects, names);
                    *exchange
                }
                None => Exchange::new(&frame, &subjects, names),
            });
        }
        step.frame = is_shown.then_some(frame);
    }
}

impl Step {
    /// Applies the condition on errors. Stores the reason if only a doubt keeps the frame from being shown.
    fn is_shown(&mut self, filter: &Filter, frame: &Frame, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Selected => filter.selects_errors(frame),
            Verdict::Rejected => false,
            Verdict::Unknown(doubt) => {
                self.doubt = filter.selects_errors(frame).then_some(doubt);
                false
            }
        }
    }
}

impl Connection {
    /// The request of a response. Since responses arrive in order, older requests will not be answered any more.
    fn take(&mut self, response: &[u8], abandoned: &mut Vec<OpenRequest>) -> Option<OpenRequest> {
        let correlation_id = i32::from_be_bytes(*response.first_chunk()?);
        let index = self.open.iter().position(|open| open.correlation_id == correlation_id)?;
        abandoned.extend(self.open.drain(..index));
        self.open.pop_front()
    }
}

/// Whether the request has a response. Produce with acks=0 has none.
fn is_answered(api: Api, decoded: &DecodedFrame) -> bool {
    api.key != PRODUCE || find(&decoded.body, "Acks").and_then(Node::int) != Some(0)
}

/// Whether the bytes begin like a request of a known API and version.
fn is_plausible(bytes: &[u8]) -> bool {
    frame::request_api(bytes).is_some_and(|api| {
        schema::of_api(Kind::Request, api.key).is_some_and(|schema| schema.versions.has(api.version))
    })
}

fn unmatched(bytes: &Bytes) -> DecodedFrame {
    let correlation_id = bytes.first_chunk().map(|bytes| i32::from_be_bytes(*bytes));
    let reason = match correlation_id {
        Some(id) => Reason::NoRequest(id),
        None => Reason::Truncated { needed: 4 - bytes.len() },
    };
    DecodedFrame {
        correlation_id,
        rest: 0..bytes.len(),
        failure: Some(Failure::new(0, reason)),
        // It may be a response to a SASL request, or contain credentials.
        is_rest_secret: true,
        ..DecodedFrame::default()
    }
}
