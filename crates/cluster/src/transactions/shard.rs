//! The transactional ids of one partition of `__transaction_state`: passes each event to its id, and keeps what concerns all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::entry::{Cause, Context, Entry, Write};
use super::limits::{DUE_AT_ONCE_MAX, ID_BYTES_MAX};
use super::record::{read_key, read_transaction};
use super::{Action, Event, ReplayError, Reply, Request, State, TransactionConfig, TransactionView};
use crate::machine::{Client, Machine, Now, Replayed, RequestId, StoreError, StoreId};
use crate::planted::{Bug, planted};
use crate::timers::Timers;

/// The transactional ids of one partition of `__transaction_state` while this broker leads it.
#[derive(Debug)]
pub struct TransactionShard {
    config: TransactionConfig,
    coordinator_epoch: i32,
    pub(super) entries: BTreeMap<Str, Entry>,
    /// Each id's [`Entry::deadline_ms`].
    timers: Timers<()>,
    /// Each id's [`Entry::open_since_ms`].
    open: BTreeSet<(i64, Str)>,
    writes: BTreeMap<StoreId, Write>,
    /// Counts writes and attempts.
    number: u64,
    held_bytes: usize,
    bytes_max: usize,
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
            timers: Timers::default(),
            open: BTreeSet::new(),
            writes: BTreeMap::new(),
            number: 0,
            held_bytes: 0,
            bytes_max: usize::MAX,
        }
    }

    /// Limits [`Self::held_bytes`]. New ids and partitions beyond it are answered COORDINATOR_NOT_AVAILABLE, and clients retry them.
    /// Transactions can always be ended.
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    #[must_use]
    pub fn describe(&self, transactional_id: &str) -> Option<TransactionView<'_>> {
        self.entries.get(transactional_id).and_then(view)
    }

    /// In the order of ids, so that a caller can take some at a time.
    pub fn list<'a>(&'a self, after: Option<&Str>) -> impl Iterator<Item = TransactionView<'a>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range::<Str, _>((from, Bound::Unbounded)).filter_map(|(_, entry)| view(entry))
    }

    #[must_use]
    pub fn counts(&self) -> TransactionCounts {
        let oldest_open_since_ms = self.open.first().map(|(since_ms, _)| *since_ms);
        TransactionCounts { ids: self.entries.len(), open: self.open.len(), oldest_open_since_ms }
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

    /// Changes an id and lets it advance. An unknown id has an entry for the time of the call.
    fn with_entry(
        &mut self,
        now: Now,
        id: &Str,
        actions: &mut Vec<Action>,
        change: impl FnOnce(&mut Entry, &mut Context<'_>),
    ) {
        let mut entry = self.entries.remove(id).unwrap_or_else(|| Entry::new(id, None));
        let own_bytes = entry.held_bytes();
        self.uncount(&entry);
        let cx = &mut self.context(now, actions);
        cx.bytes_max = cx.bytes_max.max(own_bytes);
        change(&mut entry, cx);
        entry.advance(cx);
        self.insert(entry);
    }

    /// For an entry that is not counted.
    fn context<'a>(&'a mut self, now: Now, actions: &'a mut Vec<Action>) -> Context<'a> {
        Context {
            now,
            config: &self.config,
            coordinator_epoch: self.coordinator_epoch,
            bytes_max: self.bytes_max.saturating_sub(self.held_bytes),
            writes: &mut self.writes,
            number: &mut self.number,
            actions,
        }
    }

    fn insert(&mut self, entry: Entry) {
        if entry.is_forgettable() {
            return;
        }
        self.held_bytes += entry.held_bytes();
        if let Some(at_ms) = entry.deadline_ms() {
            self.timers.set(at_ms, &entry.id, ());
        }
        if let Some(since_ms) = entry.open_since_ms() {
            self.open.insert((since_ms, entry.id.clone()));
        }
        self.entries.insert(entry.id.clone(), entry);
    }

    fn uncount(&mut self, entry: &Entry) {
        self.held_bytes -= entry.held_bytes();
        if let Some(at_ms) = entry.deadline_ms() {
            self.timers.cancel(at_ms, &entry.id, ());
        }
        if let Some(since_ms) = entry.open_since_ms() {
            self.open.remove(&(since_ms, entry.id.clone()));
        }
    }
}

fn view(entry: &Entry) -> Option<TransactionView<'_>> {
    entry.stored.as_ref().map(|stored| stored.view(&entry.id))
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
        match value.map(read_transaction).transpose()? {
            Some(transaction) if planted(Bug::OngoingForgotten) && transaction.state == State::Ongoing => {
                None
            }
            Some(transaction) => {
                let entry = Entry::new(&id, Some(transaction));
                self.entries.insert(entry.id.clone(), entry)
            }
            None => self.entries.remove(&id),
        };
        Ok(Replayed::Applied)
    }

    /// What is due, such as the markers of prepared transactions, is left to the ticks, which take a limited number of ids at a time.
    fn loaded(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        for mut entry in std::mem::take(&mut self.entries).into_values() {
            entry.resume(&mut self.context(now, &mut actions));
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
            let id = write.transactional_id.clone();
            self.with_entry(now, &id, &mut actions, |entry, cx| entry.write_ended(cx, write, outcome));
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        self.timers.next_ms()
    }

    fn tick_or_defer(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        for _ in 0..DUE_AT_ONCE_MAX {
            let Some((id, ())) = self.timers.pop_due(now.mono_ms) else { break };
            self.with_entry(now, &id, &mut actions, |_, _| {});
        }
        actions
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn resign(&mut self) -> Vec<Action> {
        let Self { entries, writes, .. } =
            std::mem::replace(self, Self::new(self.config.clone(), self.coordinator_epoch));
        let storing = writes.into_values().flat_map(|write| match write.cause {
            Cause::Requests(replies) => replies,
            Cause::Fence(_) | Cause::Timeout | Cause::Completion | Cause::Expiry => Vec::new(),
        });
        let held = entries.into_values().flat_map(|entry| entry.held);
        let waiting = storing.map(|(request_id, _)| request_id).chain(held.map(|held| held.request_id));
        waiting
            .map(|request_id| Action::Reply { request_id, reply: Reply::Refused(ErrorCode::NotCoordinator) })
            .collect()
    }
}
