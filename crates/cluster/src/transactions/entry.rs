//! One transactional id over time: its writes, its markers, its timeout or expiry, and the requests that wait for them.
//!
//! An id has one write at a time, and its requests wait meanwhile. The exception is the record that completes a transaction: it follows
//! from the prepared one, and the next record replaces both. So the next transaction waits for the markers only, and its first write shares
//! a round trip with that record.

mod invariants;

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::limits::{
    HELD_REQUESTS_MAX, HOLD_INIT_MS, HOLD_MS, ID_BYTES, MARKER_ATTEMPT_TIMEOUT_MS, RECORD_AGE_MS_MAX,
    STORE_BACKOFF_MS,
};
use super::markers::Markers;
use super::memory::{TransactionMemory, Usage};
use super::record::record;
use super::rules::{Decision, decide, fence};
use super::transaction::Transaction;
use super::turns::Lane;
use super::{
    Action, AttemptId, Event, Marker, MarkerAttempt, MarkerResult, Partitions, Reply, Request, State,
    TransactionConfig,
};
use crate::invariants::ARE_CHECKED;
use crate::machine::{Now, RequestId, StoreError, StoreId};
use crate::planted::{Bug, planted};

const CONCURRENT: Reply = Reply::Refused(ErrorCode::ConcurrentTransactions);

/// What an id uses while it handles an event.
pub(super) struct Context<'a> {
    pub now: Now,
    pub config: &'a TransactionConfig,
    pub coordinator_epoch: i32,
    pub memory: &'a TransactionMemory,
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

    fn next_attempt(&mut self) -> AttemptId {
        AttemptId { began_ms: self.now.mono_ms, number: self.next_number() }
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
    EarlyExpiry,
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
    /// That of `stored`, or of the first record while it is written.
    pub owner: Str,
    /// `None` until the first record is stored, and after the tombstone.
    pub stored: Option<Transaction>,
    /// While requests have to wait for a write: its [`Transaction::open_bytes`].
    storing_bytes: Option<usize>,
    /// As long as `stored` is prepared.
    markers: Option<Box<Markers>>,
    /// Whether the markers have to be queued for a turn.
    wants_turn: bool,
    /// When [`Self::step`] is due, by the monotonic clock.
    step_ms: Option<i64>,
    pub held: VecDeque<Held>,
}

impl Entry {
    pub fn new(id: &Str, stored: Option<Transaction>) -> Self {
        Self {
            id: id.detached(),
            owner: stored.as_ref().map(|stored| stored.owner.clone()).unwrap_or_default(),
            stored,
            storing_bytes: None,
            markers: None,
            wants_turn: false,
            step_ms: None,
            held: VecDeque::new(),
        }
    }

    /// An id that was idle, for as long as something happens to it.
    pub fn woken(id: &Str, stored: Transaction, expires_ms: i64) -> Self {
        Self { step_ms: Some(expires_ms), ..Self::new(id, Some(stored)) }
    }

    /// If it only waits for its expiry: its state, and when that is.
    pub fn idle(&self) -> Option<(&Transaction, i64)> {
        let is_waiting = self.storing_bytes.is_some() || !self.held.is_empty();
        self.stored.as_ref().filter(|stored| !stored.state.is_open() && !is_waiting).zip(self.step_ms)
    }

    /// Only for an idle id.
    pub fn expire_early(&mut self, cx: &mut Context<'_>) {
        self.store(cx, None, Cause::EarlyExpiry);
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
        let hold_ms = if matches!(request, Request::Init { .. } | Request::Fence { .. }) {
            HOLD_INIT_MS
        } else {
            HOLD_MS
        };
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

    /// The lane in which it has to wait for [`Self::begin_attempt`]. Returned once for each attempt.
    pub fn take_wanted_turn(&mut self) -> Option<Lane> {
        let wants_turn = std::mem::take(&mut self.wants_turn);
        self.markers.as_ref().filter(|_| wants_turn).map(|markers| markers.lane.clone())
    }

    pub fn begin_attempt(&mut self, cx: &mut Context<'_>) {
        let (Some(stored), Some(markers)) = (&self.stored, &mut self.markers) else { return };
        let attempt = cx.next_attempt();
        write_markers(cx, attempt, &self.id, stored, markers.begin(attempt));
        self.step_ms = Some(cx.now.mono_ms + MARKER_ATTEMPT_TIMEOUT_MS);
    }

    pub fn markers_in_flight(&self) -> Option<(&Lane, usize)> {
        let markers = self.markers.as_ref()?;
        Some((&markers.lane, markers.in_flight()?))
    }

    pub fn markers_written(&mut self, cx: &mut Context<'_>, attempt: AttemptId, results: &[MarkerResult]) {
        let Some(markers) = self.markers.as_mut().filter(|markers| markers.awaits(attempt)) else { return };
        if let Some(event) = markers.end(&self.id, results, cx.now.mono_ms) {
            cx.tell(event);
        }
        self.step_ms = Some(cx.now.mono_ms + markers.pause_ms());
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

    pub fn usage(&self) -> Usage {
        if self.is_forgettable() {
            return Usage::default();
        }
        let stored_bytes = self.stored.as_ref().map_or(0, Transaction::open_bytes);
        self.usage_with(stored_bytes.max(self.storing_bytes.unwrap_or(0)))
    }

    pub const fn is_forgettable(&self) -> bool {
        self.stored.is_none() && self.storing_bytes.is_none()
    }

    fn usage_with(&self, open_bytes: usize) -> Usage {
        Usage { ids_bytes: ID_BYTES + self.id.len(), open_bytes }
    }

    /// Plans what follows the stored state, in which the id has been for `elapsed_ms`.
    fn enter_state(&mut self, cx: &Context<'_>, elapsed_ms: i64) {
        let Some(stored) = &self.stored else { return };
        let is_prepared = stored.state.is_prepared();
        self.markers = is_prepared.then(|| Box::new(Markers::new(stored, cx.now.mono_ms)));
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
            Some(markers) if markers.are_written() => {
                self.store(cx, Some(stored.completed(cx.now.wall_ms)), Cause::Completion);
            }
            Some(markers) => {
                // An attempt that is still awaited is lost.
                if let Some(event) = markers.end(&self.id, &[], cx.now.mono_ms) {
                    cx.tell(event);
                }
                self.wants_turn = true;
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
        let is_marking = self.markers.as_ref().is_some_and(|markers| !markers.are_written());
        match self.decide(cx, completed.as_ref().or(self.stored.as_ref()), request) {
            Decision::Reply(reply) => {
                self.held.pop_front();
                // A repeated commit changes nothing, but shows that the id is still needed.
                if matches!(reply, Reply::Producer(_))
                    && let Some(stored) = self.stored.as_ref().filter(|stored| !stored.state.is_open())
                {
                    if cx.now.wall_ms.saturating_sub(stored.updated_ms) > RECORD_AGE_MS_MAX {
                        let renewed = Transaction { updated_ms: cx.now.wall_ms, ..stored.clone() };
                        self.store(cx, Some(renewed), Cause::Requests(vec![(request_id, reply)]));
                        return true;
                    }
                    self.enter_state(cx, 0);
                }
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
    fn add_more(
        &mut self,
        cx: &mut Context<'_>,
        next: &mut Transaction,
        replies: &mut Vec<(RequestId, Reply)>,
    ) {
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
    fn decide(&self, cx: &mut Context<'_>, present: Option<&Transaction>, request: &Request) -> Decision {
        let decision = decide(present, request, cx.now.wall_ms);
        if let Decision::Store(next, _) = &decision
            && let Err(part) =
                cx.memory.check_growth(&next.owner, self.usage(), self.usage_with(next.open_bytes()))
        {
            cx.tell(Event::NoRoom { transactional_id: self.id.clone(), owner: next.owner.clone(), part });
            return Decision::Reply(Reply::Refused(ErrorCode::CoordinatorNotAvailable));
        }
        decision
    }

    fn store(&mut self, cx: &mut Context<'_>, transaction: Option<Transaction>, cause: Cause) {
        if !matches!(cause, Cause::Completion) {
            self.storing_bytes = Some(transaction.as_ref().map_or(0, Transaction::open_bytes));
        }
        if let (None, Some(first)) = (&self.stored, &transaction) {
            self.owner = first.owner.clone();
        }
        if planted(Bug::MarkersBeforePrepare)
            && let Some(prepared) = transaction.as_ref().filter(|next| next.state.is_prepared())
        {
            let attempt = cx.next_attempt();
            write_markers(cx, attempt, &self.id, prepared, prepared.partitions.clone());
        }
        let id = StoreId(cx.next_number());
        cx.actions.push(Action::Store { id, records: vec![record(&self.id, transaction.as_ref())] });
        cx.writes.insert(id, Write { transactional_id: self.id.clone(), transaction, cause });
    }

    fn apply(&mut self, cx: &mut Context<'_>, Write { transaction, cause, .. }: Write) {
        if ARE_CHECKED {
            self.assert_may_become(transaction.as_ref());
        }
        let before = std::mem::replace(&mut self.stored, transaction).map(|before| before.state);
        if matches!(cause, Cause::EarlyExpiry) {
            cx.tell(Event::ExpiredEarly { transactional_id: self.id.clone(), owner: self.owner.clone() });
        }
        let Some(&Transaction { ref owner, state, timeout_ms, start_ms, .. }) = self.stored.as_ref() else {
            return;
        };
        self.owner = owner.clone();
        // More partitions do not move the timeout.
        if (before, state) != (Some(State::Ongoing), State::Ongoing) {
            self.enter_state(cx, 0);
        }
        match cause {
            Cause::Requests(replies) => {
                replies.into_iter().for_each(|(request_id, reply)| cx.reply(request_id, reply));
            }
            Cause::Timeout => cx.tell(Event::TimedOut { transactional_id: self.id.clone(), timeout_ms }),
            Cause::Fence(_) | Cause::Completion | Cause::Expiry | Cause::EarlyExpiry => {}
        }
        if state.is_prepared() {
            let open_ms = cx.now.wall_ms.saturating_sub(start_ms).max(0);
            cx.tell(Event::Ended {
                transactional_id: self.id.clone(),
                is_commit: state == State::PrepareCommit,
                duration_ms: i32::try_from(open_ms).unwrap_or(i32::MAX).min(timeout_ms),
            });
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
            Cause::EarlyExpiry => {}
        }
    }
}

/// Has the marker of a prepared transaction written to these partitions.
fn write_markers(
    cx: &mut Context<'_>,
    attempt: AttemptId,
    id: &Str,
    prepared: &Transaction,
    partitions: Partitions,
) {
    let marker = Marker {
        producer: prepared.producer,
        is_commit: prepared.state == State::PrepareCommit,
        coordinator_epoch: cx.coordinator_epoch,
        version: prepared.version,
    };
    let transactional_id = id.clone();
    cx.tell(Event::WriteMarkers(MarkerAttempt { id: attempt, transactional_id, marker, partitions }));
}
