//! Serves a broker's followers: their connections, on which `ottla_partition::sessions::leader` answers in order, and
//! their reports of what is on disk.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use ottla_cluster::replica::DurableReport;
use ottla_partition::sessions::leader::{Answer, FollowerSessions, ParkedFetch};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Records;

use super::Process;
use super::leading::whole;
use crate::env::Env;
use crate::history::History;
use crate::message::{Address, Message, MessageSequence, Tp};

/// Maximum number of connections that are remembered per follower. Some have been given up but are not closed yet.
const CONNECTIONS_MAX: usize = 4;
/// So many attempts to answer one connection in one event are a busy loop.
const ATTEMPTS_MAX: u32 = 1000;

/// All followers of this broker.
#[derive(Default)]
pub(super) struct Followers {
    sessions: FollowerSessions,
    /// Ordered by id.
    connections: Vec<Connection>,
}

struct Connection {
    id: u64,
    from: Address,
    /// Number of the next expected message.
    next: u64,
    answered: u64,
    waiting: VecDeque<WaitingFetch>,
}

/// A request that has not been answered.
struct WaitingFetch {
    parked: ParkedFetch,
    until_us: u64,
    is_new: bool,
}

impl Followers {
    fn connection(&mut self, id: u64) -> Option<&mut Connection> {
        self.connections.iter_mut().find(|connection| connection.id == id)
    }

    fn connect(&mut self, id: u64, from: Address) {
        let at = self.connections.partition_point(|other| other.id < id);
        let connection = Connection { id, from, next: 0, answered: 0, waiting: VecDeque::new() };
        self.connections.insert(at, connection);
        let mut known = self.connections.iter().enumerate().filter(|(_, other)| other.from == from);
        if let (Some((first, _)), CONNECTIONS_MAX..) = (known.next(), known.count()) {
            self.connections.remove(first);
        }
    }
}

impl Process {
    /// Whether a message is the next one of its connection. If not, a message was lost, and the follower has to
    /// reconnect.
    fn is_next(&mut self, env: &mut Env, from: Address, sequence: MessageSequence) -> bool {
        if sequence.number == 0 {
            self.followers.connect(sequence.connection, from);
        }
        let known = self.followers.connection(sequence.connection);
        if let Some(connection) = known.filter(|connection| connection.next == sequence.number) {
            connection.next += 1;
            return true;
        }
        self.followers.connections.retain(|connection| connection.id != sequence.connection);
        env.send(self.address(), from, Message::Reset(sequence.connection));
        false
    }

    pub(super) fn handle_fetch(
        &mut self,
        env: &mut Env,
        from: Address,
        sequence: MessageSequence,
        request: &FetchRequest,
    ) {
        if !self.is_next(env, from, sequence) {
            return;
        }
        self.detector.handle_contact(BrokerId(from.cast_signed()));
        let find = |topic_id, index| {
            self.image.topic_by_id(&topic_id).ok_or(ErrorCode::UnknownTopicId)?;
            self.partitions.get(&(topic_id, index)).cloned().ok_or(ErrorCode::NotLeaderOrFollower)
        };
        let parked = self.followers.sessions.handle(request, &self.image, find);
        let Some(connection) = self.followers.connection(sequence.connection) else { return };
        match parked {
            Ok(parked) => {
                let until_us = env.now_us + u64::from(request.max_wait_ms.unsigned_abs()) * 1000;
                connection.waiting.push_back(WaitingFetch { parked, until_us, is_new: true });
            }
            Err(code) => {
                env.trace.count("fetches refused");
                // The follower reconnects, and does not wait for other answers.
                let response = FetchResponse { error_code: code.code(), ..FetchResponse::default() };
                let sequence =
                    MessageSequence { connection: sequence.connection, number: connection.answered };
                connection.waiting.clear();
                connection.answered += 1;
                env.send(self.address(), from, Message::ReplicaFetched(sequence, Arc::new(response)));
            }
        }
    }

    /// Sends the answers that are ready, in the order of the requests on each connection.
    pub(super) fn answer_followers(&mut self, env: &mut Env, history: &mut History) {
        let (me, now) = (self.address(), self.times(env));
        for connection in &mut self.followers.connections {
            let mut attempts = 0;
            while let Some(waiting) = connection.waiting.front_mut() {
                attempts += 1;
                assert!(attempts < ATTEMPTS_MAX, "a fetch is woken again and again, and gets nothing");
                let is_over = env.now_us >= waiting.until_us;
                let is_new = std::mem::take(&mut waiting.is_new);
                if !is_new && !waiting.parked.poll_ready(Waker::noop()) && !is_over {
                    break;
                }
                let serving = |id| self.image.serving_epoch(id);
                let answer = waiting.parked.answer(&serving, now, is_over);
                let held = waiting.parked.take_usage().filter(|(usage, _)| usage.wants_turn);
                self.throttles.waiting.extend(held.map(|(_, session)| session));
                let Some(answer) = answer else { continue };
                connection.waiting.pop_front();
                let sequence = MessageSequence { connection: connection.id, number: connection.answered };
                connection.answered += 1;
                let response = on_the_wire(answer);
                history.check_sent(env, (me, connection.from), &response, &self.partitions);
                env.send(me, connection.from, Message::ReplicaFetched(sequence, Arc::new(response)));
            }
        }
    }

    pub(super) fn handle_durable_reports(
        &mut self,
        env: &mut Env,
        history: &mut History,
        from: Address,
        sequence: MessageSequence,
        reports: &[(Tp, DurableReport)],
    ) {
        if !self.is_next(env, from, sequence) {
            return;
        }
        for (tp, report) in reports {
            if !self.image.is_registered(report.id, report.broker_epoch) {
                continue;
            }
            let Some(partition) = self.partitions.get(tp) else { continue };
            let serving = |id| self.image.serving_epoch(id);
            match partition.as_leader().handle_durable_report(report, &serving, self.times(env)) {
                Ok(()) => history.check_counted(env, self.address(), *tp, report, partition),
                Err(_) => env.trace.count("reports refused"),
            }
        }
    }
}

/// The response as the follower receives it, with the records inserted.
fn on_the_wire(answer: Answer) -> FetchResponse {
    let Answer { mut response, slices, .. } = answer;
    let mut slices = slices.iter();
    for data in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let records = match std::mem::take(&mut data.records) {
            Records::Bytes(copy) => copy,
            Records::Null | Records::Spliced(0) => Bytes::new(),
            Records::Spliced(_) => slices.next().map_or_else(Bytes::new, whole),
        };
        data.records = Records::Bytes(records);
    }
    response
}
