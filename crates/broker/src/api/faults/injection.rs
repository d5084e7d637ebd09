//! What the rules do to a request that they match. Until that is decided and its delays are over, the connection's next requests wait, so
//! that requests are carried out and answered in their order.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_clients::observations::errors::Occurrence;
use ottla_broker_records::api::call::{Call, InjectedError};
use ottla_broker_records::api::dispatch::Dispatch;
use ottla_broker_records::api::records::produce;
use ottla_broker_records::api::state::State;
use ottla_broker_records::limits::RESPONSE_ERRORS_MAX;
use ottla_broker_services::faults::rule::{Action, Rule};
use ottla_protocol::error_response::Request;
use ottla_protocol::generated::produce::ProduceRequest;
use ottla_protocol::generated::{ApiKey, ErrorCode, ResponseHeader};
use ottla_protocol::wire::{Reader, Str, Subject, Writer};
use ottla_transport::limits::RESPONSE_BYTES_MAX;
use ottla_transport::server::{Answer, ConnectionInfo, Reply, ReplyFrame};

use super::matching::Matched;
use super::split::{Failure, Split, split};
use crate::api::table::ROUTES;

/// What is remembered of a connection that a rule has closed. Kafka has no code for that.
const INJECTED_DISCONNECT: &str = "INJECTED_DISCONNECT";

/// Errors of a fetch session as a whole, which no partition has.
const OF_SESSIONS: [ErrorCode; 3] = [
    ErrorCode::FetchSessionIdNotFound,
    ErrorCode::InvalidFetchSessionEpoch,
    ErrorCode::FetchSessionTopicIdError,
];

/// The reply to a request that some rule matches; `None` for all others.
pub(crate) fn intercept(
    state: &Arc<State>,
    connection: &Arc<ConnectionInfo>,
    frame: &Bytes,
    received: Instant,
) -> Option<Reply> {
    let request = Matched::find(state, connection, frame)?;
    let call = Call::new(state.clone(), connection.clone(), request.api, &request.header, received);
    Some(Reply::hold(Injection { call, request }.run()))
}

struct Injection {
    call: Call,
    request: Matched,
}

impl Injection {
    async fn run(mut self) -> Reply {
        let faults = self.call.state.faults.clone();
        let hit = faults.count(std::mem::take(&mut self.request.rule_ids)).await;
        for rule in &hit {
            tracing::debug!(rule = rule.fields.id, api = self.call.key.name(), "a fault hits a request");
            if let Action::Delay(time) = rule.action {
                faults.delay(rule.fields.id, time).await;
            }
        }
        for rule in &hit {
            match rule.action {
                Action::Delay(_) => {}
                Action::Error(code) => return self.fail(rule, code),
                Action::Disconnect => return self.close(rule, "the request was not carried out"),
                Action::LoseResponse => {
                    let reply = self.serve(self.request.frame.clone(), None);
                    self.call.state.peers.until_stop(finished(reply)).await;
                    return self.close(rule, "the request was carried out, and its response is lost");
                }
            }
        }
        self.serve(self.request.frame.clone(), None)
    }

    fn serve(&self, frame: Bytes, error: Option<Box<InjectedError>>) -> Reply {
        Dispatch::new(&ROUTES, self.call.state.clone()).serve(
            &self.call.connection,
            frame,
            self.call.received,
            error,
        )
    }

    fn close(&self, rule: &Rule, what: &str) -> Reply {
        let reason = format!("{}: {what}", injected_by(rule));
        self.remember(rule, INJECTED_DISCONNECT, &reason);
        Reply::Close(reason.into())
    }

    fn fail(&self, rule: &Rule, code: ErrorCode) -> Reply {
        let (call, topic, message) = (&self.call, &rule.fields.topic, injected_by(rule));
        // The handler knows the partitions of a session, and consumers do not show an error of the whole response.
        if call.key == ApiKey::Fetch
            && (topic.is_some() || self.request.is_incremental)
            && !OF_SESSIONS.contains(&code)
        {
            let error = InjectedError { topic: topic.clone(), code, message };
            return self.serve(self.request.frame.clone(), Some(Box::new(error)));
        }
        call.count_error(code);
        self.remember(rule, code.name(), &message);
        let request = Request::read(call.key, call.version, self.request.body()).expect("it was read before");
        // As after any error, a client that expects no response loses its connection.
        let closing = (!request.has_response()).then(|| format!("{}: {message}", code.name()));
        let topic = topic.as_deref();
        let id = topic.and_then(|topic| Some(call.state.image().topic_by_name(topic)?.id));
        let failure = Failure { topic, id, code, message: &message };
        let produced = request.get::<ProduceRequest>().into_iter().flat_map(|produce| &produce.topic_data);
        for refused in produced.filter(|it| failure.hits(&it.name, it.topic_id)) {
            produce::note_injected(&call.state, refused, call.version, code);
        }
        if let Some(Split { rest, complete }) = split(&self.request, &failure) {
            let frame = [&self.request.frame[..self.request.body_at], &rest].concat();
            let reply = self.serve(frame.into(), None);
            if let Some(reason) = closing {
                return Reply::hold(async move {
                    finished(reply).await;
                    Reply::Close(reason.into())
                });
            }
            let header_version = call.key.response_header_version(call.version);
            return Reply::hold(async move { completed(finished(reply).await, header_version, complete) });
        }
        call.finish();
        if let Some(reason) = closing {
            return Reply::Close(reason.into());
        }
        let mut writer = Writer::new().bounded(RESPONSE_BYTES_MAX);
        let header = ResponseHeader { correlation_id: call.correlation_id(), ..Default::default() };
        header.write(&mut writer, call.key.response_header_version(call.version));
        request.write_error_response(&mut writer, code, &message);
        writer
            .finish_bytes()
            .map_or_else(|error| Reply::Close(format!("{message}: {error}").into()), Reply::bytes)
    }

    /// For `ottla errors`: once for each topic that is affected.
    fn remember(&self, rule: &Rule, name: &'static str, reason: &str) {
        fn first<'a>(wanted: &'a Option<Str>, named: &'a [Str]) -> &'a str {
            wanted.as_ref().or(named.first()).map_or("", Str::as_str)
        }
        let (named, fields) = (&self.request.named, &rule.fields);
        let group_id = first(&fields.group, &named.groups);
        let transactional_id = first(&fields.transactional_id, &named.transactional_ids);
        let others = named.topics.iter().skip(1).filter(|_| fields.topic.is_none()).map(Str::as_str);
        for topic in [first(&fields.topic, &named.topics)].into_iter().chain(others).take(RESPONSE_ERRORS_MAX)
        {
            let subject = Subject { topic, group_id, transactional_id, ..Subject::default() };
            let occurrence = Occurrence { subject, ..Occurrence::new(Some(self.call.key), name, reason) };
            self.call.state.errors.note(self.call.sender(), occurrence);
        }
    }
}

fn injected_by(rule: &Rule) -> String {
    format!("injected by fault rule {} (ottla fault list)", rule.fields.id)
}

/// Waits until a request is wholly carried out.
async fn finished(mut reply: Reply) -> Answer {
    loop {
        reply = match reply {
            Reply::Hold(held) => held.await,
            Reply::Later(later) | Reply::LongPoll(later) | Reply::Acknowledgement(later) => {
                return later.await;
            }
            Reply::Ready(frame) => return Answer::Frame(frame),
            Reply::None => return Answer::None,
            Reply::Close(reason) => return Answer::Close(reason),
        };
    }
}

fn completed(answer: Answer, header_version: i16, complete: impl FnOnce(Bytes) -> Option<Bytes>) -> Answer {
    let Answer::Frame(frame) = answer else { return answer };
    let mut reader = Reader::new(frame.head().clone());
    ResponseHeader::read(&mut reader, header_version);
    match complete(frame.head().slice(reader.position()..)) {
        Some(body) => Answer::Frame(ReplyFrame::new([&frame.head()[..reader.position()], &body].concat())),
        None => Answer::Close("the injected error does not fit into the response".into()),
    }
}
