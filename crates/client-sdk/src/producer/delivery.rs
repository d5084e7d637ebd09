//! The results of records: shared by all records of a batch, awaited one by one.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use ottla_protocol::wire::Str;

use super::batch::Batch;
use crate::error::Error;

/// Where a record was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The topic's name.
    pub topic: Str,
    /// The partition's index.
    pub partition: i32,
    /// The record's offset; `None` where the broker does not report it: with [`Acks::None`](crate::Acks::None), or if
    /// an earlier attempt had already written the record and the broker no longer knows where.
    pub offset: Option<i64>,
    /// The broker's timestamp in milliseconds since 1970, on topics with `message.timestamp.type=LogAppendTime`.
    pub log_append_time_ms: Option<i64>,
}

/// Where a batch was written.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchReceipt {
    pub base_offset: Option<i64>,
    pub log_append_time_ms: Option<i64>,
}

/// The outcome of sending a batch.
pub(super) enum ProduceOutcome {
    Written(BatchReceipt),
    /// Not written as far as is known; to be sent again.
    Retry(Error),
    /// Not written; another broker leads and can be sent the batch immediately.
    NewLeader(i32, Error),
    /// Refused permanently.
    Refused(Error),
    /// Too large and not written; its two halves are to be sent instead.
    Split(Box<[Batch; 2]>),
}

/// The result of a batch, which its records wait for.
#[derive(Debug)]
pub(super) struct BatchCompletion {
    pub topic: Str,
    pub partition: i32,
    state: Mutex<CompletionState>,
}

#[derive(Debug)]
enum CompletionState {
    Pending(Vec<Waker>),
    Done(Result<BatchReceipt, Error>),
    /// The batch was too large and has been split. The parts have the results.
    Split([SplitPart; 2]),
}

/// A part of a batch that was split.
#[derive(Clone, Debug)]
pub(super) struct SplitPart {
    /// Index of its first record in the whole batch.
    pub first: i32,
    pub completion: Arc<BatchCompletion>,
}

/// The state of a batch that is no longer pending.
enum FinalState {
    Done(Result<BatchReceipt, Error>),
    Split([SplitPart; 2]),
}

impl BatchCompletion {
    pub fn new(topic: Str, partition: i32) -> Arc<BatchCompletion> {
        Arc::new(BatchCompletion {
            topic,
            partition,
            state: Mutex::new(CompletionState::Pending(Vec::new())),
        })
    }

    /// Sets the result and wakes the waiting tasks. Only the first result counts.
    pub fn complete(&self, result: Result<BatchReceipt, Error>) {
        self.complete_without_waking(result).into_iter().for_each(Waker::wake);
    }

    /// Like [`BatchCompletion::complete`], but returns the wakers, for callers that have to release a lock first.
    #[must_use]
    pub fn complete_without_waking(&self, result: Result<BatchReceipt, Error>) -> Vec<Waker> {
        let parts = {
            let mut state = self.state.lock().expect("no panic under this lock");
            match &mut *state {
                CompletionState::Done(_) => return Vec::new(),
                CompletionState::Pending(wakers) => {
                    let wakers = std::mem::take(wakers);
                    *state = CompletionState::Done(result);
                    return wakers;
                }
                CompletionState::Split(parts) => parts.clone(),
            }
        };
        parts.iter().flat_map(|part| part.completion.complete_without_waking(result.clone())).collect()
    }

    /// Leaves the result to the parts. If it is already known, it becomes theirs.
    pub fn split(&self, parts: [SplitPart; 2]) {
        let mut state = self.state.lock().expect("no panic under this lock");
        match &mut *state {
            CompletionState::Done(result) => {
                parts.iter().for_each(|part| part.completion.complete(result.clone()))
            }
            CompletionState::Split(_) => panic!("a batch is split once"),
            CompletionState::Pending(wakers) => {
                let wakers = std::mem::take(wakers);
                *state = CompletionState::Split(parts);
                drop(state);
                wakers.into_iter().for_each(Waker::wake);
            }
        }
    }

    /// Why the batch has failed, if it has.
    pub fn error(&self) -> Option<Error> {
        match &*self.state.lock().expect("no panic under this lock") {
            CompletionState::Done(result) => result.as_ref().err().cloned(),
            CompletionState::Pending(_) | CompletionState::Split(_) => None,
        }
    }

    /// Waits until the result is known.
    pub async fn completed(self: Arc<BatchCompletion>) {
        let mut open = vec![self];
        while let Some(completion) = open.pop() {
            if let FinalState::Split(parts) = std::future::poll_fn(|context| completion.poll(context)).await {
                open.extend(parts.map(|part| part.completion));
            }
        }
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<FinalState> {
        let mut state = self.state.lock().expect("no panic under this lock");
        match &mut *state {
            CompletionState::Done(result) => Poll::Ready(FinalState::Done(result.clone())),
            CompletionState::Split(parts) => Poll::Ready(FinalState::Split(parts.clone())),
            CompletionState::Pending(wakers) => {
                // One task often awaits many records of a batch in sequence.
                if !wakers.last().is_some_and(|last| last.will_wake(context.waker())) {
                    wakers.push(context.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}

/// The pending result of a record: a future that returns its [`Receipt`]. Dropping it does not cancel the record.
#[derive(Debug)]
#[must_use = "the record may fail: await it, or drop it on purpose"]
pub struct Delivery {
    pub(super) completion: Arc<BatchCompletion>,
    pub(super) index: i32,
}

impl Future for Delivery {
    type Output = Result<Receipt, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            match ready!(self.completion.poll(context)) {
                FinalState::Done(result) => {
                    return Poll::Ready(result.map(|written| Receipt {
                        topic: self.completion.topic.clone(),
                        partition: self.completion.partition,
                        offset: written.base_offset.map(|base| base + i64::from(self.index)),
                        log_append_time_ms: written.log_append_time_ms,
                    }));
                }
                FinalState::Split([first, second]) => {
                    let part = if self.index < second.first { first } else { second };
                    self.index -= part.first;
                    self.completion = part.completion;
                }
            }
        }
    }
}
