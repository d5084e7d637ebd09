//! One transactional id over time: its writes, its markers, its timeout or expiry, and the requests that wait for them.
//!
//! An id has one write at a time, and its requests wait meanwhile. The exception is the record that completes a transaction: it follows
//! from the prepared one, and the next record replaces both. So the next transaction waits for the markers only, and its first write shares
//! a round trip with that record.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::limits::{
    HELD_REQUESTS_MAX, HOLD_INIT_MS, HOLD_MS, ID_BYTES, MARKER_ATTEMPT_TIMEOUT_MS, STORE_BACKOFF_MS,
};
use super::markers::Markers;
use super::record::record;
use super::rules::{Decision, decide, fence};
use super::transaction::Transaction;
use super::{
    Action, AttemptId, Event, Marker, MarkerAttempt, MarkerResult, Partitions, Reply, Request, State,
    TransactionConfig,
};
use crate::machine::{Now, RequestId, StoreError, StoreId};
use crate::planted::{Bug, planted};

const CONCURRENT: Reply = Reply::Refused(ErrorCode::ConcurrentTransactions);

/// What an id uses while it handles an event.
pub(super) struct Context<'a> {
    pub now: Now,
    pub config: &'a TransactionConfig,
    pub coordinator_epoch: i32,
    /// The most that [`Entry::held_bytes`] may grow to.
    pub bytes_max: usize,
    pub writes: &'a mut BTreeMap<StoreId, Write>,
    /// The last number that a write or an attempt was given.
    pub number: &'a mut u64,
    pub actions: &'a mut Vec<Action>,
}

impl Context<'_> {
    fn reply(&mut self, request_id: RequestId, reply: Reply) {
        self.actions.push(Action::Reply { request_id, reply });
    }

    fn tell(&mut self, event: Event) {
        self.actions.push(Action::Tell(event));
    }

    fn next_number(&mut self) -> u64 {
        *self.number += 1;
        *self.number
    }
}

/// A record on its way to the log.
#[derive(Debug)]
pub(super) struct Write {
    pub transactional_id: Str,
    /// `None` for a tombstone.
    transaction: Option<Transaction>,
    pub cause: Cause,
}

#[derive(Debug)]
pub(super) enum Cause {
    /// With their replies for the case that it is stored.
    Requests(Vec<(RequestId, Reply)>),
    /// An InitProducerId, which stays held while the transaction before it is aborted.
    Fence(RequestId),
    Timeout,
    Completion,
    Expiry,
}

#[derive(Debug)]
pub(super) struct Held {
    pub request_id: RequestId,
    request: Request,
    until_ms: i64,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub id: Str,
    /// `None` until the first record is stored, and after the tombstone.
    pub stored: Option<Transaction>,
    /// While requests have to wait for a write: the memory of its partitions.
    storing_bytes: Option<usize>,
    /// As long as `stored` is prepared.
    markers: Option<Box<Markers>>,
    /// When [`Self::step`] is due, by the monotonic clock.
    step_ms: Option<i64>,
    pub held: VecDeque<Held>,
}

impl Entry {
    pub fn new(id: &Str, stored: Option<Transaction>) -> Self {
        Self {
            id: id.detached(),
            stored,
            storing_bytes: None,
            markers: None,
            step_ms: None,
            held: VecDeque::new(),
        }
    }

    /// Continues from a replayed record. The wall clock is consulted only here, and can neither prolong a wait beyond its full length nor
    /// affect it later.
    pub fn resume(&mut self, cx: &mut Context<'_>) {
        let Some(stored) = &self.stored else { return };
        let since_ms = if stored.state == State::Ongoing { stored.start_ms } else { stored.updated_ms };
        let is_forgotten = planted(Bug::PrepareNotResumed) && stored.state.is_prepared();
        self.enter_state(cx, cx.now.wall_ms.saturating_sub(since_ms).max(0));
        if is_forgotten {
            self.step_ms = None;
        }
    }

    /// Queues a request for [`Self::advance`].
    pub fn hold(&mut self, cx: &mut Context<'_>, request_id: RequestId, request: Request) {
        if self.held.len() >= HELD_REQUESTS_MAX {
            return cx.reply(request_id, CONCURRENT);
        }
        let hold_ms = if matches!(request, Request::Init { .. }) { HOLD_INIT_MS } else { HOLD_MS };
        self.held.push_back(Held { request_id, request, until_ms: cx.now.mono_ms + hold_ms });
    }

    /// Does everything that can be done now. Called after each event.
    pub fn advance(&mut self, cx: &mut Context<'_>) {
        let mono_ms = cx.now.mono_ms;
        if self.storing_bytes.is_none() && self.step_ms.take_if(|at_ms| *at_ms <= mono_ms).is_some() {
            self.step(cx);
        }
        while self.storing_bytes.is_none() && self.serve_next(cx) {}
        for held in self.held.iter().filter(|held| held.until_ms <= mono_ms) {
            cx.reply(held.request_id, CONCURRENT);
        }
        self.held.retain(|held| held.until_ms > mono_ms);
        if self.held.is_empty() {
            // Most ids are idle, and keep no buffer.
            self.held = VecDeque::new();
        }
    }

    pub fn markers_written(&mut self, cx: &mut Context<'_>, attempt: AttemptId, results: &[MarkerResult]) {
        let Some(markers) = self.markers.as_mut().filter(|markers| markers.attempt == Some(attempt)) else {
            return;
        };
        markers.note(results);
        let pause_ms = if markers.left.is_empty() { 0 } else { markers.back_off_ms() };
        self.step_ms = Some(cx.now.mono_ms + pause_ms);
        if let Some(event) = markers.overdue(&self.id, results, cx.now.mono_ms) {
            cx.tell(event);
        }
    }

    pub fn write_ended(&mut self, cx: &mut Context<'_>, write: Write, outcome: Result<(), StoreError>) {
        if !matches!(write.cause, Cause::Completion) {
            self.storing_bytes = None;
        }
        match outcome {
            Ok(()) => self.apply(cx, write),
            Err(error) => self.not_stored(cx, write.cause, Reply::Refused(error.code())),
        }
    }

    /// When [`Self::advance`] has to be called.
    pub fn deadline_ms(&self) -> Option<i64> {
        let step_ms = self.step_ms.filter(|_| self.storing_bytes.is_none());
        self.held.iter().map(|held| held.until_ms).chain(step_ms).min()
    }

    /// When its open transaction began, by the wall clock.
    pub fn open_since_ms(&self) -> Option<i64> {
        self.stored.as_ref().filter(|stored| stored.state.is_open()).map(|stored| stored.start_ms)
    }

    pub fn held_bytes(&self) -> usize {
        if self.is_forgettable() {
            return 0;
        }
        let stored_bytes = self.stored.as_ref().map_or(0, Transaction::partitions_bytes);
        self.bytes_with(stored_bytes.max(self.storing_bytes.unwrap_or(0)))
    }

    pub const fn is_forgettable(&self) -> bool {
        self.stored.is_none() && self.storing_bytes.is_none()
    }

    fn bytes_with(&self, partitions_bytes: usize) -> usize {
        ID_BYTES + self.id.len() + partitions_bytes
    }

    /// Plans what follows the stored state, in which the id has been for `elapsed_ms`.
    fn enter_state(&mut self, cx: &Context<'_>, elapsed_ms: i64) {
        let Some(stored) = &self.stored else { return };
        let is_prepared = stored.state.is_prepared();
        self.markers = is_prepared.then(|| Box::new(Markers::new(stored.partitions.clone(), cx.now.mono_ms)));
        let wait_ms = if is_prepared {
            0
        } else if stored.state == State::Ongoing {
            stored.timeout_ms.into()
        } else {
            cx.config.id_expiration_ms
        };
        self.step_ms = Some(cx.now.mono_ms.saturating_add(wait_ms.saturating_sub(elapsed_ms).max(0)));
    }

    /// What the id does by itself in its state: it writes markers, completes, times out or expires.
    fn step(&mut self, cx: &mut Context<'_>) {
        let Some(stored) = &self.stored else { return };
        match &mut self.markers {
            Some(markers) if markers.left.is_empty() => {
                self.store(cx, Some(stored.completed(cx.now.wall_ms)), Cause::Completion);
            }
            Some(markers) => {
                let is_lost = markers.attempt.is_some();
                if is_lost && let Some(event) = markers.overdue(&self.id, &[], cx.now.mono_ms) {
                    cx.tell(event);
                }
                markers.attempt = Some(attempt(cx, &self.id, stored, &markers.left));
                self.step_ms = Some(cx.now.mono_ms + MARKER_ATTEMPT_TIMEOUT_MS);
            }
            None if stored.state != State::Ongoing => self.store(cx, None, Cause::Expiry),
            None if planted(Bug::TimeoutNeverAborts) => {}
            None => {
                self.store(cx, Some(fence(stored, Some(stored.producer), cx.now.wall_ms)), Cause::Timeout)
            }
        }
    }

    /// Handles the first held request, unless there is none or it has to wait for markers.
    fn serve_next(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(&Held { request_id, ref request, .. }) = self.held.front() else { return false };
        let is_add = matches!(request, Request::AddPartitions { .. });
        let prepared = self.stored.as_ref().filter(|stored| stored.state.is_prepared());
        let completed = prepared.map(|prepared| prepared.completed(cx.now.wall_ms));
        let is_marking = self.markers.as_ref().is_some_and(|markers| !markers.left.is_empty());
        match self.decide(cx, completed.as_ref().or(self.stored.as_ref()), request) {
            Decision::Reply(reply) => {
                self.held.pop_front();
                cx.reply(request_id, reply);
            }
            Decision::Store(..) | Decision::AbortFirst(_) if is_marking => return false,
            Decision::Store(mut next, reply) => {
                self.held.pop_front();
                let mut replies = vec![(request_id, reply)];
                if is_add {
                    self.add_more(cx, &mut next, &mut replies);
                }
                self.store(cx, Some(next), Cause::Requests(replies));
            }
            Decision::AbortFirst(abort) => self.store(cx, Some(abort), Cause::Fence(request_id)),
        }
        true
    }

    /// Lets the AddPartitions that are next in line share the write: each leader of a transaction's partitions sends its own.
    fn add_more(&mut self, cx: &Context<'_>, next: &mut Transaction, replies: &mut Vec<(RequestId, Reply)>) {
        while let Some(&Held { request_id, request: ref request @ Request::AddPartitions { .. }, .. }) =
            self.held.front()
        {
            match self.decide(cx, Some(next), request) {
                Decision::Reply(reply) => replies.push((request_id, reply)),
                Decision::Store(more, reply) => {
                    *next = more;
                    replies.push((request_id, reply));
                }
                Decision::AbortFirst(_) => return,
            }
            self.held.pop_front();
        }
    }

    /// By the rules, and within the memory that is left.
    fn decide(&self, cx: &Context<'_>, present: Option<&Transaction>, request: &Request) -> Decision {
        match decide(present, request, cx.now.wall_ms) {
            Decision::Store(next, _) if self.bytes_with(next.partitions_bytes()) > cx.bytes_max => {
                Decision::Reply(Reply::Refused(ErrorCode::CoordinatorNotAvailable))
            }
            decision => decision,
        }
    }

    fn store(&mut self, cx: &mut Context<'_>, transaction: Option<Transaction>, cause: Cause) {
        if !matches!(cause, Cause::Completion) {
            self.storing_bytes = Some(transaction.as_ref().map_or(0, Transaction::partitions_bytes));
        }
        if planted(Bug::MarkersBeforePrepare)
            && let Some(prepared) = transaction.as_ref().filter(|next| next.state.is_prepared())
        {
            attempt(cx, &self.id, prepared, &prepared.partitions);
        }
        let id = StoreId(cx.next_number());
        cx.actions.push(Action::Store { id, records: vec![record(&self.id, transaction.as_ref())] });
        cx.writes.insert(id, Write { transactional_id: self.id.clone(), transaction, cause });
    }

    fn apply(&mut self, cx: &mut Context<'_>, Write { transaction, cause, .. }: Write) {
        let before = std::mem::replace(&mut self.stored, transaction).map(|before| before.state);
        let Some(&Transaction { state, timeout_ms, .. }) = self.stored.as_ref() else { return };
        // More partitions do not move the timeout.
        if (before, state) != (Some(State::Ongoing), State::Ongoing) {
            self.enter_state(cx, 0);
        }
        match cause {
            Cause::Requests(replies) => {
                replies.into_iter().for_each(|(request_id, reply)| cx.reply(request_id, reply));
            }
            Cause::Timeout => cx.tell(Event::TimedOut { transactional_id: self.id.clone(), timeout_ms }),
            Cause::Fence(_) | Cause::Completion | Cause::Expiry => {}
        }
        if state.is_prepared() {
            cx.tell(Event::Ended { is_commit: state == State::PrepareCommit });
        }
    }

    fn not_stored(&mut self, cx: &mut Context<'_>, cause: Cause, refusal: Reply) {
        match cause {
            Cause::Requests(replies) => {
                replies.into_iter().for_each(|(request_id, _)| cx.reply(request_id, refusal.clone()));
            }
            Cause::Fence(request_id) => {
                if self.held.pop_front_if(|held| held.request_id == request_id).is_some() {
                    cx.reply(request_id, refusal);
                }
            }
            Cause::Timeout | Cause::Completion | Cause::Expiry => {
                self.step_ms = Some(cx.now.mono_ms + STORE_BACKOFF_MS);
            }
        }
    }
}

/// Has the marker of a prepared transaction written to these partitions.
fn attempt(cx: &mut Context<'_>, id: &Str, prepared: &Transaction, partitions: &Partitions) -> AttemptId {
    let attempt = AttemptId { began_ms: cx.now.mono_ms, number: cx.next_number() };
    let marker = Marker {
        producer: prepared.producer,
        is_commit: prepared.state == State::PrepareCommit,
        coordinator_epoch: cx.coordinator_epoch,
        version: prepared.version,
    };
    let (transactional_id, partitions) = (id.clone(), partitions.clone());
    cx.tell(Event::WriteMarkers(MarkerAttempt { id: attempt, transactional_id, marker, partitions }));
    attempt
}
