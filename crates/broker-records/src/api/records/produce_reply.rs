//! The reply to Produce: waits for what `acks` requires, and for the leaders of forwarded batches.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_broker_replicas::disks::slow::ReadTurn;
use ottla_partition::append::PendingCommit;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::{LeaderIdAndEpoch, NodeEndpoint, ProduceRequest, ProduceResponse};
use ottla_transport::server::{Answer, ConnectionInfo, Reply};

use crate::api::call::{Call, Delivery};
use crate::api::leaders::CurrentLeaders;
use crate::api::records::produce_lease::UnconfirmedWrites;
use crate::api::relay::produce::Forwarded;
use crate::api::state::State;
use crate::api::verdict::ResponseCompletion;

/// First Produce version whose responses name the current leaders (KIP-951).
const LEADERS_SINCE: i16 = 10;
/// Partitions in a response that takes little memory while it waits.
const SMALL_RESPONSE_PARTITIONS_MAX: usize = 16;

/// Error text for a producer with acks=all whose request timed out before the commit.
pub const NOT_IN_TIME: &str =
    "the records were not on disk on every in-sync replica in time; they may still be committed";

/// Outcome of the produce handler.
pub enum ProduceReply {
    /// Answer now.
    Now(ProduceResponse),
    /// Answer when committed.
    Later(AwaitCommit),
    /// acks=1: answer when the broker has a lease again.
    Unconfirmed(UnconfirmedWrites),
    /// acks=0: no response is sent, but an error in it closes the connection.
    NoAnswer(ProduceResponse),
}

/// An appended batch that must be committed before the response is sent.
pub(super) struct AwaitedPartition {
    /// Index of its topic in the response.
    pub(super) topic: usize,
    /// Index of the partition in that topic.
    pub(super) partition: usize,
    pub(super) commit: PendingCommit,
}

/// The first error in the response, which is why the connection of a client with acks=0 is closed.
fn first_error(response: &ProduceResponse) -> Option<String> {
    let mut all = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let failed = all.find(|answer| answer.error_code != 0)?;
    let name = ErrorCode::from_code(failed.error_code).map_or("unknown", ErrorCode::name);
    let why = failed.error_message.as_ref().map(|text| format!(": {text}")).unwrap_or_default();
    Some(format!("a produce with acks=0 failed: {name}{why}"))
}

/// Remembers the client as a writer of the topics to which something was appended.
fn note_writer(call: &Call, response: &ProduceResponse) {
    let writers = &call.state.writers;
    for topic in &response.responses {
        if topic.partition_responses.iter().any(|answer| answer.error_code == 0)
            && writers.is_sample_due(call.connection.id(), topic.topic_id, call.received)
        {
            writers.note(call.sender(), topic.topic_id, call.subject().transactional_id, now_ms());
            call.state.tallies().writes_to(call.connection.id(), topic.topic_id, None);
        }
    }
}

/// Encodes the response. It names the leaders of partitions that other brokers lead, so that the client goes there directly.
fn frame(call: &Call, mut response: ProduceResponse) -> Answer {
    let elsewhere = ErrorCode::NotLeaderOrFollower.code();
    let mut answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    if call.version >= LEADERS_SINCE && answers.any(|answer| answer.error_code == elsewhere) {
        name_leaders(&call.state, &call.connection, &mut response);
    }
    call.frame(&response)
}

fn name_leaders(state: &State, connection: &ConnectionInfo, response: &mut ProduceResponse) {
    let image = state.image();
    let mut leaders = CurrentLeaders::new(state, &image, connection);
    for topic in &mut response.responses {
        let Some(known) = leaders.topic(&topic.name, &topic.topic_id) else { continue };
        for answer in &mut topic.partition_responses {
            if let Some(led) = leaders.find(known, answer.index, answer.error_code) {
                let (leader_id, leader_epoch) = (led.leader.0, led.epoch.0);
                answer.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
            }
        }
    }
    let nodes = leaders.into_nodes().map(|node| NodeEndpoint {
        node_id: node.id.0,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
        ..Default::default()
    });
    response.node_endpoints = nodes.collect();
}

/// Ready when every partition of the request is committed, or the request has timed out.
pub struct AwaitCommit {
    response: ProduceResponse,
    commits: Vec<AwaitedPartition>,
    timeout: Pin<Box<tokio::time::Sleep>>,
    logs: Arc<Logs>,
    turn: ReadTurn,
}

impl AwaitCommit {
    pub(super) fn new(
        state: &State,
        response: ProduceResponse,
        commits: Vec<AwaitedPartition>,
        wait_max: Duration,
    ) -> Self {
        let timeout = Box::pin(tokio::time::sleep(wait_max));
        Self { response, commits, timeout, logs: state.partitions.logs.clone(), turn: ReadTurn::default() }
    }

    /// Whether the response takes little memory while it waits.
    fn is_small(&self) -> bool {
        let partitions = || self.response.responses.iter().flat_map(|topic| &topic.partition_responses);
        partitions().nth(SMALL_RESPONSE_PARTITIONS_MAX).is_none()
            && partitions().all(|partition| partition.record_errors.is_empty())
    }

    fn set_error(&mut self, topic: usize, partition: usize, code: ErrorCode, message: String) {
        let answer = &mut self.response.responses[topic].partition_responses[partition];
        answer.error_code = code.code();
        answer.base_offset = -1;
        answer.error_message = Some(message.into());
    }
}

impl Future for AwaitCommit {
    type Output = ProduceResponse;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<ProduceResponse> {
        let Self { turn, logs, commits, .. } = &mut *self;
        let _turn =
            ready!(turn.poll(context, logs, commits.iter().map(|awaited| awaited.commit.partition())));
        let mut i = 0;
        while i < self.commits.len() {
            match Pin::new(&mut self.commits[i].commit).poll(context) {
                Poll::Pending => i += 1,
                Poll::Ready(result) => {
                    let AwaitedPartition { topic, partition, .. } = self.commits.swap_remove(i);
                    if let Err(error) = result {
                        self.set_error(topic, partition, error.code(), error.to_string());
                    }
                }
            }
        }
        if !self.commits.is_empty() && self.timeout.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        for AwaitedPartition { topic, partition, .. } in std::mem::take(&mut self.commits) {
            self.set_error(topic, partition, ErrorCode::RequestTimedOut, NOT_IN_TIME.to_owned());
        }
        Poll::Ready(std::mem::take(&mut self.response))
    }
}

impl ProduceReply {
    /// The response to a request that is refused as a whole.
    pub fn refused(request: &ProduceRequest, response: ProduceResponse) -> Self {
        if request.acks == 0 { Self::NoAnswer(response) } else { Self::Now(response) }
    }

    /// Adds the results for partitions that were removed from the request because the client has no right to them.
    #[must_use]
    pub(super) fn completed(mut self, rest: Option<ResponseCompletion<ProduceResponse>>) -> Self {
        if let Some(rest) = rest {
            rest(match &mut self {
                Self::Now(response) | Self::NoAnswer(response) => response,
                // The indexes in `commits` stay valid, since this only appends.
                Self::Later(commit) => &mut commit.response,
                Self::Unconfirmed(writes) => &mut writes.response,
            });
        }
        self
    }

    /// Turns the outcome into the connection's reply.
    pub fn answer(self, call: Call) -> Reply {
        let (Self::Now(response)
        | Self::NoAnswer(response)
        | Self::Later(AwaitCommit { response, .. })
        | Self::Unconfirmed(UnconfirmedWrites { response, .. })) = &self;
        note_writer(&call, response);
        match self {
            Self::Now(response) => frame(&call, response).into(),
            Self::Later(commit) => {
                let is_small = commit.is_small();
                let reply = async move { frame(&call, commit.await) };
                if is_small { Reply::acknowledgement(reply) } else { Reply::later(reply) }
            }
            Self::Unconfirmed(writes) => {
                Reply::later(async move { frame(&call, writes.confirm(&call.state).await) })
            }
            Self::NoAnswer(response) => drop_response(&call, &response).into(),
        }
    }

    /// [`ProduceReply::answer`] for a request of which other batches may have been forwarded. The leaders note their writers.
    pub(super) fn answer_with(self, forwarded: Option<Forwarded>, call: Call) -> Reply {
        let Some(forwarded) = forwarded else { return self.answer(call) };
        let is_small = forwarded.batch_count() <= SMALL_RESPONSE_PARTITIONS_MAX
            && !matches!(&self, Self::Later(commit) if !commit.is_small());
        let is_answered = !matches!(self, Self::NoAnswer(_));
        if !is_answered {
            call.connection.set_one_way();
        }
        let reply = async move {
            let mut response = match self {
                Self::Now(response) | Self::NoAnswer(response) => response,
                Self::Later(commit) => commit.await,
                Self::Unconfirmed(writes) => writes.confirm(&call.state).await,
            };
            note_writer(&call, &response);
            forwarded.complete(&mut response).await;
            if is_answered { frame(&call, response) } else { drop_response(&call, &response) }
        };
        if is_small { Reply::acknowledgement(reply) } else { Reply::later(reply) }
    }
}

/// Ends a request with acks=0.
fn drop_response(call: &Call, response: &ProduceResponse) -> Answer {
    call.note_errors(response, Delivery::Dropped);
    call.finish();
    first_error(response).map_or(Answer::None, |reason| Answer::Close(reason.into()))
}
