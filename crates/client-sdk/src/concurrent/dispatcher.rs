//! The task that moves records from the consumer into the backlog, and from there into the tasks of handlers.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{Abortable, Aborted, BoxFuture};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep_until};
use tracing::Instrument as _;

use super::Work;
use super::backlog::{Attempt, Ticket};
use super::handler::{Handler, Outcome};
use crate::error::Error;
use crate::group::GroupConsumer;

/// Runs until `stop` or a failure, and then closes the consumer.
pub(super) fn run(
    mut consumer: GroupConsumer,
    work: Arc<Work>,
    handler: Handler,
    limit: usize,
    stop: Arc<Notify>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut dispatcher = Dispatcher {
            work,
            handler: Arc::new(handler),
            limit,
            attempts: JoinSet::new(),
            next_retry: Box::pin(sleep_until(Instant::now())),
            failure: None,
        };
        let failed = poll_fn(|context| {
            dispatcher.poll(Some(&mut consumer), context);
            if dispatcher.failure.is_some() { Poll::Ready(()) } else { Poll::Pending }
        });
        // The dispatcher comes last, since it may use up tokio's cooperative budget. It keeps no state in its future.
        tokio::select! {
            biased;
            () = stop.notified() => {}
            () = failed => {}
        }
        if let Some(failure) = &dispatcher.failure {
            consumer.handle().note_stop(failure);
        }
        // The member drains its partitions before its last commit.
        let draining = poll_fn(|context| {
            dispatcher.poll(None, context);
            Poll::Pending
        });
        let closed = tokio::select! {
            biased;
            closed = consumer.close() => closed,
            never = draining => never,
        };
        dispatcher.failure.map_or(closed, Err)
    })
}

struct Dispatcher {
    work: Arc<Work>,
    handler: Arc<Handler>,
    limit: usize,
    attempts: JoinSet<Result<(Ticket, Outcome, Duration), Aborted>>,
    next_retry: Pin<Box<Sleep>>,
    /// The first reason to stop.
    failure: Option<Error>,
}

impl Dispatcher {
    /// Does all that can be done now, and arranges to be woken for more.
    fn poll(&mut self, consumer: Option<&mut GroupConsumer>, context: &mut Context<'_>) {
        self.work.dispatcher.register(context.waker());
        self.end_attempts(context);
        if let Some(consumer) = consumer {
            self.take_records(consumer, context);
        }
        self.start_attempts(context);
    }

    fn end_attempts(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(ended)) = self.attempts.poll_join_next(context) {
            match ended {
                Ok(Ok((ticket, outcome, took))) => {
                    self.work.count(&outcome, took);
                    self.apply(ticket, outcome);
                }
                Ok(Err(Aborted)) => {}
                // The runtime shuts down, or a destructor has panicked. The record stays unfinished.
                Err(_lost) => self.stop(Error::Closed("consumer")),
            }
            self.work.attempt_ended.notify_one();
        }
    }

    fn apply(&mut self, ticket: Ticket, outcome: Outcome) {
        match outcome {
            Outcome::Handled | Outcome::DeadLetter => self.work.backlog().finish(ticket),
            Outcome::RetryAt { until, is_counted } => self.work.backlog().retry_at(ticket, until, is_counted),
            Outcome::Stop(error) => {
                self.work.backlog().give_up(&ticket);
                self.stop(error);
            }
        }
    }

    fn take_records(&mut self, consumer: &mut GroupConsumer, context: &mut Context<'_>) {
        while self.failure.is_none() {
            let mut backlog = self.work.backlog();
            for (place, pauses) in backlog.pauses.drain(..) {
                let reader = consumer.reader();
                // It fails only for a partition that is no longer assigned.
                let _unassigned = if pauses { reader.pause(&place) } else { reader.resume(&place) };
            }
            if !backlog.has_room() {
                return;
            }
            let Poll::Ready(next) = consumer.poll_record(context) else { return };
            let taken = next.map(|record| {
                if !self.handler.dead_letters.as_ref().is_some_and(|it| it.skips(&record)) {
                    backlog.push(&record);
                }
            });
            drop(backlog);
            match taken {
                Ok(()) => {}
                Err(error) if may_pass(&error) => {
                    tracing::warn!(%error, "the concurrent consumer keeps trying");
                }
                Err(error) => self.stop(error),
            }
        }
    }

    fn start_attempts(&mut self, context: &mut Context<'_>) {
        let mut has_more_to_do = false;
        if let Some(until) = self.work.backlog().end_pauses(Instant::now()) {
            self.next_retry.as_mut().reset(until);
            has_more_to_do = self.next_retry.as_mut().poll(context).is_ready();
        }
        while self.attempts.len() < self.limit {
            let Some(Attempt { ticket, record, number, counted, cancel }) = self.work.backlog().start()
            else {
                break;
            };
            let handler = self.handler.clone();
            let attempt = async move {
                let (began, span) = (Instant::now(), record.span_in_group(Some(&handler.group)));
                (ticket, handler.attempt(record, number, counted).instrument(span).await, began.elapsed())
            };
            self.attempts.spawn(Abortable::new(attempt, cancel));
            // The set has to be polled, so that it wakes this task.
            has_more_to_do = true;
        }
        if has_more_to_do {
            context.waker().wake_by_ref();
        }
    }

    /// Logs the error, since the program may not be waiting for it.
    fn stop(&mut self, error: Error) {
        if self.failure.is_none() {
            tracing::error!(%error, "the concurrent consumer stops");
            self.failure = Some(error);
        }
    }
}

/// Whether the member keeps trying after this error. Brokers learn of new credentials at different times, and a rebalance
/// follows when a topic is created again with fewer partitions.
pub(crate) fn may_pass(error: &Error) -> bool {
    error.is_retriable()
        || error.is_unforeseen()
        || matches!(error, Error::Login { .. } | Error::Token { .. } | Error::NoSuchPartition { .. })
}
