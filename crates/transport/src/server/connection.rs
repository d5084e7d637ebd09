//! One connection: a task that reads frames, passes them to the service, and writes the replies in the order of the requests.
//!
//! There is no second task and no queue between tasks: a produce request is read, appended and answered on one task.

use super::frame_reader::{FrameError, FrameReader, TLS};
use super::handshake::TLS_REFUSAL;
use super::hang_up::has_hung_up;
use super::memory::{MemoryBudgets, Unsent};
use super::registry::{Command, PollReport, Registration};
use super::reply_writer::{ReplyWriter, WriteError};
use super::tls_packets::acknowledge_now;
use super::waiting::WaitingReplies;
use super::{Answer, Failure, Reply, ServerOptions, Service};
use crate::limits::{
    HANG_UP_CHECK_PERIOD, OTHERS_ACTIVE_MAX, REPLY_BYTES_COMBINED_MAX, REQUEST_BYTES_PER_REPLY_WRITE,
    REQUEST_BYTES_PER_TURN, TURN_MAX, YIELD_PAUSE,
};
use bytes::Bytes;
use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Sleep, sleep};
use tracing::{debug, error, info, warn};

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum CloseReason {
    /// The client closed it.
    ByPeer,
    /// The server has closed it: it is stopping, or for another reason that the command names.
    ByServer(Command),
    /// The service has requested it.
    ByService(Cow<'static, str>),
    Frame(FrameError),
    Write(WriteError),
}

impl CloseReason {
    /// `None` if nothing has gone wrong, the client has gone, or the service knows.
    fn failure(&self) -> Option<Failure> {
        match self {
            Self::ByServer(Command::CloseStalled) => Some(Failure::Stalled),
            Self::ByServer(Command::CloseOverdue) => Some(Failure::LoginOverdue),
            Self::ByServer(Command::EvictUnauthenticated | Command::EvictSurplus) => Some(Failure::Refused),
            Self::Frame(FrameError::Foreign(_)) => Some(Failure::WrongProtocol),
            Self::Frame(FrameError::TooLarge { .. } | FrameError::NotYet { .. }) => {
                Some(Failure::FrameTooLarge)
            }
            Self::Frame(FrameError::Negative(_)) => Some(Failure::InvalidFrame),
            Self::ByServer(Command::Run | Command::Drain | Command::CloseIdle | Command::Stop)
            | Self::Frame(FrameError::Truncated | FrameError::Io(_))
            | Self::ByPeer
            | Self::ByService(_)
            | Self::Write(_) => None,
        }
    }
}

/// The task of one connection, over any stream of bytes.
pub(crate) struct Connection<S> {
    stream: S,
    service: Arc<dyn Service>,
    reader: FrameReader,
    waiting: WaitingReplies,
    /// The API key of the requests in `waiting`; `None` if they may have different ones.
    waiting_key: Option<i16>,
    /// A request that was read, but may not overlap those in `waiting` ([`Service::may_overlap`]). Nothing is read behind it.
    deferred: Option<Bytes>,
    /// The client has hung up behind a deferred request. What it has sent is handled without waiting for replies that nobody reads: it
    /// takes a produce request with acks=0 for delivered.
    is_peer_gone: bool,
    writer: ReplyWriter,
    unsent: Unsent,
    yield_policy: YieldPolicy,
    /// The client does not take its replies. As in Kafka, no request is read until it does, so that it cannot use more memory.
    is_stuck: bool,
    /// Wakes the task while the connection is muted, or a request is deferred.
    pause_timer: Option<Pin<Box<Sleep>>>,
    in_flight_max: usize,
    acknowledgements_max: usize,
    /// Set when no more requests are read: the reason with which the connection ends as soon as the replies are sent.
    ending: Option<CloseReason>,
    /// Set while the stream's write half is being shut down: the reason with which the connection then ends.
    shutting_down: Option<CloseReason>,
    /// Last, so that the futures of waiting replies are dropped before the service is notified of the end.
    registration: Registration,
}

/// Why reading has paused.
enum ReadStop {
    /// The stream has no more data; the task is woken when it has.
    Drained,
    /// Requests have to wait for replies, or no more are read.
    Held,
    /// Replies should be sent before more is read.
    TurnOver,
}

/// The work of one poll of the task.
#[derive(Default)]
struct PollWork {
    requests: u64,
    request_bytes: usize,
    /// When its duration was first checked; it is measured from then on.
    asked: Option<Instant>,
}

impl PollWork {
    /// Whether the other connections of the thread should get their turn.
    fn is_much(&mut self) -> bool {
        self.request_bytes >= REQUEST_BYTES_PER_TURN || self.takes_long()
    }

    fn takes_long(&mut self) -> bool {
        self.asked.get_or_insert_with(Instant::now).elapsed() >= TURN_MAX
    }
}

/// Decides when a connection that sends without a pause yields its processor to other threads.
#[derive(Default)]
struct YieldPolicy {
    /// Number of requests of all other connections at the last check.
    others_requests: u64,
    /// When that number was last found to have grown.
    others_active: Option<Instant>,
    yielded: Option<Instant>,
}

impl YieldPolicy {
    fn should_yield(&mut self, requests_of_others: u64, now: Instant) -> bool {
        if requests_of_others != self.others_requests {
            (self.others_requests, self.others_active) = (requests_of_others, Some(now));
        }
        let is_within = |pause: Duration, since: Option<Instant>| {
            since.is_some_and(|since| now.duration_since(since) < pause)
        };
        if !is_within(OTHERS_ACTIVE_MAX, self.others_active) && is_within(YIELD_PAUSE, self.yielded) {
            return false;
        }
        self.yielded = Some(now);
        true
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + 'static> Connection<S> {
    /// `stream` may buffer `stream_bytes_max` of the replies that are written to it.
    pub(crate) fn new(
        stream: S,
        stream_bytes_max: usize,
        service: Arc<dyn Service>,
        memories: &MemoryBudgets,
        options: &ServerOptions,
        registration: Registration,
    ) -> Connection<S> {
        let memory = memories.of(registration.control().class());
        let (client, unauthenticated) = (registration.info().clone(), memories.unauthenticated.clone());
        client.set_memory(memory);
        Connection {
            stream,
            service,
            unsent: Unsent::new(unauthenticated.clone()),
            reader: FrameReader::new(client, memory.clone(), unauthenticated, options.request_bytes_max),
            waiting: WaitingReplies::new(registration.control().task.clone()),
            waiting_key: None,
            deferred: None,
            is_peer_gone: false,
            writer: ReplyWriter::new(memory.clone(), stream_bytes_max),
            yield_policy: YieldPolicy::default(),
            is_stuck: false,
            pause_timer: None,
            in_flight_max: options.in_flight_requests_max.max(1),
            acknowledgements_max: options.in_flight_acknowledgements_max.max(1),
            ending: None,
            shutting_down: None,
            registration,
        }
    }

    fn poll_run(&mut self, context: &mut Context<'_>, work: &mut PollWork) -> Poll<CloseReason> {
        if self.shutting_down.is_some() {
            return self.poll_shut_down(context);
        }
        if let Some(end) = self.apply_command() {
            return Poll::Ready(end);
        }
        loop {
            self.waiting.poll_woken();
            if let Err(error) = self.queue_ready_replies() {
                return Poll::Ready(CloseReason::Write(error));
            }
            let stop = match self.read_requests(context, work) {
                Ok(stop) => stop,
                Err(end) => return Poll::Ready(end),
            };
            if let Err(error) = self.queue_ready_replies() {
                return Poll::Ready(CloseReason::Write(error));
            }
            let written = self.writer.poll_write(context, &mut self.stream);
            self.is_stuck = written.is_pending() && (self.is_stuck || !self.writer.waits_for_disk());
            if let Err(error) = ready!(written) {
                return Poll::Ready(CloseReason::Write(error));
            }
            if self.ending.is_some() && self.waiting.len() == 0 {
                self.shutting_down = self.ending.take();
                self.refuse_tls(context);
                return self.poll_shut_down(context);
            }
            match stop {
                ReadStop::Drained => return Poll::Pending,
                ReadStop::Held if self.is_deferring() => ready!(self.poll_hang_up(context)),
                ReadStop::Held if !self.may_read() => ready!(self.poll_mute(context)),
                ReadStop::Held | ReadStop::TurnOver if work.is_much() => {
                    return self.yield_turn(context);
                }
                ReadStop::Held | ReadStop::TurnOver => {}
            }
        }
    }

    /// Ready when the client may have gone while its request is deferred.
    fn poll_hang_up(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.is_peer_gone = has_hung_up(&self.stream);
        if self.is_peer_gone {
            return Poll::Ready(());
        }
        self.pause_timer.insert(Box::pin(sleep(HANG_UP_CHECK_PERIOD))).as_mut().poll(context)
    }

    /// Ready when the connection's mute may have ended, or its client has gone meanwhile.
    fn poll_mute(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let info = self.registration.info();
        if !info.is_muted() || self.ending.is_some() {
            return Poll::Pending;
        }
        if info.unmute_if_due() {
            self.pause_timer = None;
            return Poll::Ready(());
        }
        // A client that expects no replies takes its requests for delivered, so they are still handled after it has gone.
        let is_one_way = self.waiting.is_one_way() || info.is_one_way();
        if !is_one_way && !self.waiting.is_holding() && has_hung_up(&self.stream) {
            self.end_early(CloseReason::ByPeer);
            return Poll::Ready(());
        }
        let timer = Box::pin(sleep(info.muted_for().min(HANG_UP_CHECK_PERIOD)));
        self.pause_timer.insert(timer).as_mut().poll(context)
    }

    /// Gives the other connections of the thread their turn, and other threads, too: they may be waiting for this processor, and
    /// this task would not stop by itself.
    fn yield_turn(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        if self.yield_policy.should_yield(self.registration.requests_of_others(), Instant::now()) {
            std::thread::yield_now();
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Applies the server's command to this connection.
    fn apply_command(&mut self) -> Option<CloseReason> {
        match self.registration.control().command() {
            Command::Run => None,
            Command::Drain => {
                self.waiting.drop_long_polls();
                self.ending.get_or_insert(CloseReason::ByServer(Command::Drain));
                None
            }
            command @ (Command::CloseIdle
            | Command::CloseStalled
            | Command::CloseOverdue
            | Command::EvictUnauthenticated
            | Command::EvictSurplus
            | Command::Stop) => Some(CloseReason::ByServer(command)),
        }
    }

    fn is_deferring(&self) -> bool {
        self.deferred.is_some() && self.waiting.len() > 0 && !self.is_peer_gone
    }

    /// Whether the request in `frame` may be handled now. If so, its API key is noted for those behind it.
    fn admit(&mut self, frame: &[u8]) -> bool {
        let key = frame.first_chunk().map_or(-1, |key| i16::from_be_bytes(*key));
        if self.waiting.len() == 0 {
            self.waiting_key = Some(key);
            return true;
        }
        self.waiting_key.take_if(|earlier| *earlier != key);
        self.is_peer_gone
            || self.service.may_overlap(self.registration.info(), key, self.waiting_key.is_some())
    }

    fn may_read(&self) -> bool {
        // A client that has yet to log in gets one reply at a time: many of them must not take much memory with replies that they
        // leave unread.
        let is_served = self.registration.info().login_max().is_none()
            || (self.waiting.len() == 0 && self.writer.is_idle());
        is_served
            && !self.is_stuck
            && !self.is_deferring()
            && !self.registration.info().is_muted()
            && self.ending.is_none()
            && !self.waiting.is_holding()
            && self.waiting.len_without_acknowledgements() + self.writer.queued() < self.in_flight_max
            && self.waiting.len() < self.acknowledgements_max
            && self.waiting.ready_bytes() < REPLY_BYTES_COMBINED_MAX
    }

    /// Memory of replies that the client has not taken.
    fn unread_bytes(&self) -> usize {
        self.waiting.ready_bytes() + self.writer.held_bytes()
    }

    /// Reads requests and passes them to the service, until the stream has no more data or replies should be sent first.
    fn read_requests(
        &mut self,
        context: &mut Context<'_>,
        work: &mut PollWork,
    ) -> Result<ReadStop, CloseReason> {
        let mut bytes = 0;
        while self.may_read() {
            let is_much = bytes >= REQUEST_BYTES_PER_REPLY_WRITE || work.requests > 0 && work.takes_long();
            if is_much || self.writer.is_full() {
                return Ok(ReadStop::TurnOver);
            }
            let next = match self.deferred.take() {
                Some(frame) => Poll::Ready(Ok(Some(frame))),
                None => self.reader.poll_frame(context, &mut self.stream),
            };
            match next {
                Poll::Pending => {
                    if self.reader.is_within_frame() {
                        acknowledge_now(&self.stream);
                    }
                    return Ok(ReadStop::Drained);
                }
                Poll::Ready(Ok(Some(frame))) if !self.admit(&frame) => self.deferred = Some(frame),
                Poll::Ready(Ok(Some(frame))) => {
                    work.requests += 1;
                    work.request_bytes += frame.len();
                    bytes += frame.len();
                    self.handle(frame).map_err(CloseReason::Write)?;
                }
                Poll::Ready(Ok(None)) => self.end_early(CloseReason::ByPeer),
                Poll::Ready(Err(error @ FrameError::Io(_))) => return Err(CloseReason::Frame(error)),
                Poll::Ready(Err(error)) => self.end_early(CloseReason::Frame(error)),
            }
        }
        Ok(ReadStop::Held)
    }

    /// Reads no more requests, and drops the replies that are not ready.
    fn end_early(&mut self, end: CloseReason) {
        self.waiting.abandon();
        self.ending = Some(end);
    }

    fn handle(&mut self, frame: Bytes) -> Result<(), WriteError> {
        let is_pipelined = self.waiting.len() > 0 || !self.writer.is_idle() || self.reader.is_within_frame();
        self.registration.info().note_request(is_pipelined);
        match self.service.call(self.registration.info(), frame) {
            Reply::Ready(reply) if self.waiting.len() == 0 => self.writer.push(reply),
            reply => {
                self.waiting.push(reply);
                Ok(())
            }
        }
    }

    /// Passes replies to the writer, up to the first one that is not ready.
    fn queue_ready_replies(&mut self) -> Result<(), WriteError> {
        while let Some(answer) = self.waiting.pop_ready() {
            match answer {
                Answer::Frame(reply) => self.writer.push(reply)?,
                Answer::None => {}
                Answer::Close(reason) => {
                    self.waiting.clear();
                    self.ending = Some(CloseReason::ByService(reason));
                }
            }
        }
        Ok(())
    }

    /// Tells a client that speaks TLS that this listener does not. If its connection just ended, it would reconnect again and again.
    fn refuse_tls(&mut self, context: &mut Context<'_>) {
        if let Some(CloseReason::Frame(FrameError::Foreign(TLS))) = &self.shutting_down {
            // All replies are sent, so there is room for it. If the client is gone, it does not matter.
            let _told = Pin::new(&mut self.stream).poll_write(context, &TLS_REFUSAL);
        }
    }

    fn poll_shut_down(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        // TLS sends a final message, which blocks if the peer does not read: then the server's command ends the connection.
        if self.apply_command().is_none() {
            // The peer may be gone already, and the connection ends in any case.
            let _gone = ready!(Pin::new(&mut self.stream).poll_shutdown(context));
        }
        Poll::Ready(self.shutting_down.take().expect("set before the first call"))
    }

    /// Reports to the server what this poll has transferred.
    fn account(&mut self, read: u64, written: u64, work: &PollWork) {
        let unread_bytes = self.unread_bytes();
        self.unsent.charge_to(self.reader.share(), unread_bytes);
        // A client could keep this memory for as long as it lets its fetch wait.
        let deferred_bytes = self.deferred.as_ref().map_or(0, Bytes::len);
        self.registration.account(&PollReport {
            bytes_in: self.reader.bytes_read() - read,
            bytes_out: self.writer.bytes_written() - written,
            requests: work.requests,
            waits: (self.waiting.len() > 0 || self.registration.info().is_muted()) && self.writer.is_idle(),
            overdrawn: self.reader.is_overdrawn(),
            held_bytes: (unread_bytes + self.reader.unfinished_bytes() + deferred_bytes) as u64,
            is_greedy: self.reader.share().is_greedy(),
        });
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + 'static> Future for Connection<S> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        this.registration.control().task.register(context.waker());
        let (read, written) = (this.reader.bytes_read(), this.writer.bytes_written());
        let mut work = PollWork::default();
        let end = this.poll_run(context, &mut work);
        this.account(read, written, &work);
        // A client that has left again must not cost another one its place.
        if end.is_pending() {
            this.registration.settle();
        }
        end.map(|end| log_end(&this.registration, &end))
    }
}

/// Logs the end of a connection, as a warning if the client or the disk did something wrong. Of many such warnings, only a few are logged.
pub(crate) fn log_end(registration: &Registration, end: &CloseReason) {
    let connection = registration.info();
    let (peer, listener) = (connection.peer(), connection.listener());
    let why: &dyn std::fmt::Display = match end {
        CloseReason::ByPeer | CloseReason::ByServer(Command::Run | Command::Drain) => {
            return debug!(%peer, listener, "connection ended");
        }
        CloseReason::ByServer(Command::CloseIdle) => return debug!(%peer, listener, "idle connection closed"),
        CloseReason::ByServer(Command::Stop) => {
            return info!(%peer, listener, "connection closed before its replies were sent");
        }
        CloseReason::Frame(FrameError::Io(error)) | CloseReason::Write(WriteError::Socket(error)) => {
            return debug!(%peer, listener, %error, "connection lost");
        }
        CloseReason::Write(reason) => return error!(%peer, listener, %reason, "connection closed"),
        CloseReason::ByServer(Command::CloseStalled) => {
            &"it was stalled while others needed its memory (queued.max.request.bytes)"
        }
        CloseReason::ByServer(Command::CloseOverdue) => &"it did not log in in time",
        CloseReason::ByServer(Command::EvictUnauthenticated) => {
            &"its login or TLS handshake was incomplete when the connection limit was reached (max.connections or max.connections.per.ip)"
        }
        CloseReason::ByServer(Command::EvictSurplus) => {
            &"the connection limit is reached, and its client has the most connections or came last (max.connections)"
        }
        CloseReason::ByService(reason) => reason,
        CloseReason::Frame(reason) => reason,
    };
    log_bad_end(registration, end.failure(), why);
}

/// Tells the service of a `failure`, and logs that a connection ended because of an error of the client. Of many such lines, only a few
/// are logged.
pub(crate) fn log_bad_end(
    registration: &Registration,
    failure: Option<Failure>,
    why: &dyn std::fmt::Display,
) {
    if let Some(failure) = failure {
        registration.service().failed(registration.info(), failure, why);
    }
    let (peer, listener) = (registration.info().peer(), registration.info().listener());
    match registration.may_complain() {
        Some(0) => warn!(%peer, listener, reason = %why, "connection closed"),
        Some(held_back) => warn!(%peer, listener, reason = %why, held_back, "connection closed"),
        None => debug!(%peer, listener, reason = %why, "connection closed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processor_is_left_after_each_turn_where_others_may_wait() {
        let (mut yield_policy, start) = (YieldPolicy::default(), Instant::now());
        let mut at = |requests_of_others, us| {
            yield_policy.should_yield(requests_of_others, start + Duration::from_micros(us))
        };
        assert_eq!([0, 100, 900, 1_000, 1_100].map(|us| at(0, us)), [true, false, false, true, false]);
        assert_eq!([1_200, 1_300, 101_100].map(|us| at(5, us)), [true, true, true]);
        assert_eq!([101_300, 102_100].map(|us| at(5, us)), [false, true]);
    }
}
