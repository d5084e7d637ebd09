//! The transactional ids of one partition of `__transaction_state`: passes each event to its id, and keeps what concerns all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::entry::{Cause, Context, Entry, Write};
use super::idle::IdleIds;
use super::limits::{DUE_AT_ONCE_MAX, ID_BYTES_MAX, IDLE_MS_MIN};
use super::memory::{Account, TransactionMemory, Usage};
use super::record::{read_key, read_transaction};
use super::turns::Turns;
use super::{Action, Event, ReplayError, Reply, Request, State, TransactionConfig, TransactionView};
use crate::invariants::ARE_CHECKED;
use crate::machine::{Client, Machine, Now, Replayed, RequestId, StoreError, StoreId};
use crate::planted::{Bug, planted};
use crate::timers::Timers;

/// The transactional ids of one partition of `__transaction_state` while this broker leads it.
#[derive(Debug)]
pub struct TransactionShard {
    config: TransactionConfig,
    coordinator_epoch: i32,
    /// The ids that are not idle.
    pub(super) entries: BTreeMap<Str, Entry>,
    pub(super) idle: IdleIds,
    /// By owner: its ids expire early if they have been idle since this time or longer.
    expiring: BTreeMap<Str, i64>,
    turns: Turns,
    /// Each entry's [`Entry::deadline_ms`].
    timers: Timers<()>,
    /// Each id's [`Entry::open_since_ms`].
    open: BTreeSet<(i64, Str)>,
    writes: BTreeMap<StoreId, Write>,
    /// Counts writes and attempts.
    number: u64,
    account: Account,
    is_time_known: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    pub ids: usize,
    /// Transactions that are ongoing or wait for markers.
    pub open: usize,
    /// When the oldest of them began, by the wall clock.
    pub oldest_open_since_ms: Option<i64>,
}

impl TransactionShard {
    /// A shard without ids. `coordinator_epoch` is the leader epoch of its partition.
    #[must_use]
    pub fn new(config: TransactionConfig, coordinator_epoch: i32) -> Self {
        Self {
            config,
            coordinator_epoch,
            entries: BTreeMap::new(),
            idle: IdleIds::default(),
            expiring: BTreeMap::new(),
            turns: Turns::default(),
            timers: Timers::default(),
            open: BTreeSet::new(),
            writes: BTreeMap::new(),
            number: 0,
            account: Account::new(TransactionMemory::new(usize::MAX)),
            is_time_known: true,
        }
    }

    /// Tells a new shard whether the wall clock can be relied on. If not, the timeouts and expiries of the ids
    /// that it loads start over.
    #[must_use]
    pub fn with_known_time(self, is_time_known: bool) -> Self {
        Self { is_time_known, ..self }
    }

    /// Has a new shard share this memory with others. New ids and partitions beyond it are answered COORDINATOR_NOT_AVAILABLE, and clients
    /// retry them. Transactions can always be ended.
    #[must_use]
    pub fn within(self, memory: Arc<TransactionMemory>) -> Self {
        Self { account: Account::new(memory), ..self }
    }

    #[must_use]
    pub fn describe(&self, transactional_id: &str) -> Option<TransactionView<'_>> {
        self.entries.get(transactional_id).and_then(view).or_else(|| self.idle.describe(transactional_id))
    }

    /// In the order of ids, so that a caller can take some at a time.
    pub fn list<'a>(&'a self, after: Option<&Str>) -> impl Iterator<Item = TransactionView<'a>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, |id| Bound::Excluded(id.as_str()));
        let busy =
            self.entries.range::<str, _>((from, Bound::Unbounded)).filter_map(|(_, entry)| view(entry));
        let (mut busy, mut idle) = (busy.peekable(), self.idle.list(from).peekable());
        std::iter::from_fn(move || {
            let next_idle = idle.peek().map(|view| view.transactional_id.clone());
            busy.next_if(|view| next_idle.is_none_or(|id| view.transactional_id < id)).or_else(|| idle.next())
        })
    }

    /// The time since which `count` ids of the owner have been idle, by the monotonic clock; `None` if it has fewer.
    #[must_use]
    pub fn idle_since_ms(&self, owner: &str, count: usize) -> Option<i64> {
        let (expires_ms, _) = self.idle.nth_to_expire(owner, count.checked_sub(1)?)?;
        Some(expires_ms.saturating_sub(self.config.id_expiration_ms))
    }

    /// Has the next ticks remove the owner's ids that have been idle since then or longer, and for at least [`IDLE_MS_MIN`].
    pub fn expire_early(&mut self, owner: &Str, idle_since_ms: i64) {
        if self.idle_since_ms(owner, 1).is_some_and(|since_ms| since_ms <= idle_since_ms) {
            self.expiring.insert(owner.clone(), idle_since_ms);
        }
    }

    #[must_use]
    pub fn counts(&self) -> TransactionCounts {
        let oldest_open_since_ms = self.open.first().map(|(since_ms, _)| *since_ms);
        TransactionCounts {
            ids: self.entries.len() + self.idle.count(),
            open: self.open.len(),
            oldest_open_since_ms,
        }
    }

    /// What is wrong with a request, whatever the state of its id.
    fn check(&self, request: &Request) -> Result<(), ErrorCode> {
        if !(1..=ID_BYTES_MAX).contains(&request.transactional_id().len()) {
            return Err(ErrorCode::InvalidRequest);
        }
        if let Request::Init { timeout_ms, .. } = request
            && !(1..=self.config.timeout_ms_max).contains(timeout_ms)
        {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        Ok(())
    }

    fn next_to_expire_early(&mut self, now: Now) -> Option<Str> {
        loop {
            let (owner, latest_ms) = self.expiring.first_key_value()?;
            let latest_ms = (now.mono_ms - IDLE_MS_MIN).min(*latest_ms);
            if self.idle_since_ms(owner, 1).is_some_and(|since_ms| since_ms <= latest_ms) {
                return self.idle.nth_to_expire(owner, 0).map(|(_, id)| id.into());
            }
            self.expiring.pop_first();
        }
    }

    /// Changes an id and lets it advance, and then begins the attempts whose turn has come.
    fn with_entry(
        &mut self,
        now: Now,
        id: &Str,
        actions: &mut Vec<Action>,
        change: impl FnOnce(&mut Entry, &mut Context<'_>),
    ) {
        self.change_entry(now, id, actions, change);
        while let Some(id) = self.turns.take_next() {
            self.change_entry(now, &id, actions, Entry::begin_attempt);
        }
    }

    /// An id that is idle or unknown has an entry for the time of the call.
    fn change_entry(
        &mut self,
        now: Now,
        id: &Str,
        actions: &mut Vec<Action>,
        change: impl FnOnce(&mut Entry, &mut Context<'_>),
    ) {
        let mut entry = self.take(id);
        let (owner, mut before) = (entry.owner.clone(), entry.usage());
        let cx = &mut self.context(now, actions);
        change(&mut entry, cx);
        entry.advance(cx);
        if owner != entry.owner {
            self.account.change(&owner, std::mem::take(&mut before), Usage::default());
        }
        self.account.change(&entry.owner, before, entry.usage());
        if ARE_CHECKED {
            entry.assert_invariants(&self.writes);
        }
        self.insert(entry);
        if ARE_CHECKED {
            self.assert_indexes(id);
        }
    }

    fn assert_indexes(&self, id: &Str) {
        let count = self.entries.len();
        assert!(self.timers.count() <= count && self.open.len() <= count, "only busy ids are indexed");
        self.turns.assert_invariants(count);
        let Some(entry) = self.entries.get(id) else { return };
        assert!(self.idle.describe(id).is_none(), "an id is busy or idle: {entry:?}");
    }

    fn context<'a>(&'a mut self, now: Now, actions: &'a mut Vec<Action>) -> Context<'a> {
        Context {
            now,
            config: &self.config,
            coordinator_epoch: self.coordinator_epoch,
            memory: &self.account.memory,
            writes: &mut self.writes,
            number: &mut self.number,
            actions,
        }
    }

    fn insert(&mut self, mut entry: Entry) {
        if entry.is_forgettable() {
            return;
        }
        if let Some((stored, expires_ms)) = entry.idle() {
            return self.idle.insert(&entry.id, stored, expires_ms);
        }
        if let Some(at_ms) = entry.deadline_ms() {
            self.timers.set(at_ms, &entry.id, ());
        }
        if let Some(since_ms) = entry.open_since_ms() {
            self.open.insert((since_ms, entry.id.clone()));
        }
        if let Some((lane, count)) = entry.markers_in_flight() {
            self.turns.add_in_flight(lane, count);
        }
        if let Some(lane) = entry.take_wanted_turn() {
            self.turns.wait(lane, entry.id.clone());
        }
        self.entries.insert(entry.id.clone(), entry);
    }

    /// The reverse of [`Self::insert`].
    fn take(&mut self, id: &Str) -> Entry {
        let Some(entry) = self.entries.remove(id) else {
            return match self.idle.remove(id) {
                Some((stored, expires_ms)) => Entry::woken(id, stored, expires_ms),
                None => Entry::new(id, None),
            };
        };
        if let Some(at_ms) = entry.deadline_ms() {
            self.timers.cancel(at_ms, &entry.id, ());
        }
        if let Some(since_ms) = entry.open_since_ms() {
            self.open.remove(&(since_ms, entry.id.clone()));
        }
        if let Some((lane, count)) = entry.markers_in_flight() {
            self.turns.remove_in_flight(lane, count);
        }
        entry
    }
}

fn view(entry: &Entry) -> Option<TransactionView<'_>> {
    entry.stored.as_ref().map(|stored| stored.view(entry.id.clone()))
}

impl Machine for TransactionShard {
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type ReplayError = ReplayError;

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        _: Option<ProducerId>,
    ) -> Result<Replayed, ReplayError> {
        let Some(id) = read_key(key)? else { return Ok(Replayed::Skipped) };
        let transaction = value.map(read_transaction).transpose()?;
        self.entries.remove(&id);
        self.idle.remove(&id);
        match transaction {
            Some(transaction) if planted(Bug::OngoingForgotten) && transaction.state == State::Ongoing => {}
            Some(transaction) if transaction.state.is_open() => {
                let entry = Entry::new(&id, Some(transaction));
                self.entries.insert(entry.id.clone(), entry);
            }
            // Its expiry is set when the clocks are known.
            Some(transaction) => self.idle.insert(&id, &transaction, i64::MAX),
            None => {}
        }
        Ok(Replayed::Applied)
    }

    /// What is due, such as the markers of prepared transactions, is left to the ticks, which take a limited number of ids at a time.
    fn loaded(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        let idle = std::mem::take(&mut self.idle).into_transactions();
        let idle = idle.map(|(id, stored)| Entry::new(&id, Some(stored)));
        for mut entry in std::mem::take(&mut self.entries).into_values().chain(idle) {
            // No stored timestamp is earlier than 0, so no time counts as elapsed.
            let now = if self.is_time_known { now } else { Now { wall_ms: 0, ..now } };
            entry.resume(&mut self.context(now, &mut actions));
            self.account.change(&entry.owner, Usage::default(), entry.usage());
            self.insert(entry);
        }
        actions
    }

    fn handle(&mut self, now: Now, request_id: RequestId, _: &Client, request: Request) -> Vec<Action> {
        if let Err(code) = self.check(&request) {
            return vec![Action::Reply { request_id, reply: Reply::Refused(code) }];
        }
        let mut actions = Vec::new();
        let id = request.transactional_id().clone();
        if let Request::MarkersWritten { attempt, results, .. } = &request {
            actions.push(Action::Reply { request_id, reply: Reply::Done });
            self.with_entry(now, &id, &mut actions, |entry, cx| entry.markers_written(cx, *attempt, results));
        } else {
            self.with_entry(now, &id, &mut actions, |entry, cx| entry.hold(cx, request_id, request));
        }
        actions
    }

    fn handle_stored(&mut self, now: Now, id: StoreId, outcome: Result<(), StoreError>) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(write) = self.writes.remove(&id) {
            if outcome.is_err() {
                // Otherwise the same ids would be tried again without a pause.
                self.expiring.clear();
            }
            let id = write.transactional_id.clone();
            self.with_entry(now, &id, &mut actions, |entry, cx| entry.write_ended(cx, write, outcome));
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        let expiry_ms = self.idle.next_to_expire().map(|(expires_ms, _)| expires_ms);
        let early_ms = (!self.expiring.is_empty()).then_some(0);
        [self.timers.next_ms(), expiry_ms, early_ms].into_iter().flatten().min()
    }

    fn tick_or_defer(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        for _ in 0..DUE_AT_ONCE_MAX {
            let due = self.timers.pop_due(now.mono_ms).map(|(id, ())| id).or_else(|| {
                let (expires_ms, id) = self.idle.next_to_expire()?;
                (expires_ms <= now.mono_ms).then(|| id.into())
            });
            if let Some(id) = due {
                self.with_entry(now, &id, &mut actions, |_, _| {});
            } else if let Some(id) = self.next_to_expire_early(now) {
                self.with_entry(now, &id, &mut actions, Entry::expire_early);
            } else {
                break;
            }
        }
        actions
    }

    fn resign(&mut self) -> Vec<Action> {
        let empty =
            Self::new(self.config.clone(), self.coordinator_epoch).within(self.account.memory.clone());
        let Self { entries, writes, .. } = std::mem::replace(self, empty);
        let storing = writes.into_values().flat_map(|write| match write.cause {
            Cause::Requests(replies) => replies,
            Cause::Fence(_) | Cause::Timeout | Cause::Completion | Cause::Expiry | Cause::EarlyExpiry => {
                Vec::new()
            }
        });
        let held = entries.into_values().flat_map(|entry| entry.held);
        let waiting = storing.map(|(request_id, _)| request_id).chain(held.map(|held| held.request_id));
        waiting
            .map(|request_id| Action::Reply { request_id, reply: Reply::Refused(ErrorCode::NotCoordinator) })
            .collect()
    }
}
