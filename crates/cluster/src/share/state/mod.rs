//! The share coordinator: the state of the share partitions in one partition of `__share_group_state`.
//!
//! Every change is written as a snapshot, which is small since a leader's window of records is. So compaction alone bounds the topic, and
//! a write that has failed is made up for by the next. A change takes effect in memory at once, and is answered when it is committed.

mod invariants;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{ProducerId, Uuid};

use super::{SharePartitionKey, ShareState, StateBatch};
use crate::invariants::ARE_CHECKED;
use crate::machine::{Action, Actions, Client, Machine, Now, Replayed, RequestId, StoreError, StoreId};
use crate::planted::{Bug, planted};
use crate::state_record::ReplayError;

/// Batches of one share partition. A snapshot with so many still fits into a record batch of the default size.
pub const STATE_BATCHES_MAX: usize = 40_000;
/// Approximate size of a share partition without its group's id and its batches.
pub const SHARE_PARTITION_BYTES: usize = 2 * size_of::<(SharePartitionKey, Entry)>();
/// The answer to a new share partition without memory. Unlike after COORDINATOR_NOT_AVAILABLE, brokers do not repeat the request.
pub const NO_ROOM: ErrorCode = ErrorCode::GroupMaxSizeReached;
/// The longest string that a record's key can hold.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;
/// Share partitions that one tick looks at, to see whether their topic is deleted.
const SWEPT_AT_ONCE_MAX: usize = 1000;
/// The state epoch with which [`Operation::Initialize`] keeps a state that exists. No reset has it, since groups' epochs are higher.
pub const KEEPING_EPOCH: i32 = 0;
/// The leader epoch of a state that no leader has read.
const UNREAD: i32 = -1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Begins anew at the start offset. With -1, which leaves the choice to the leader, or with [`KEEPING_EPOCH`], a state that exists is kept.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    /// Returns the state, and fences earlier leaders.
    Read {
        leader_epoch: i32,
    },
    Write {
        leader_epoch: i32,
        changed: ShareState,
    },
    Delete,
    /// Returns the state without its batches; that of an unknown share partition has no start offset.
    Summarize,
}

/// The answer to [`Operation::Read`] and [`Operation::Summarize`]; the default for the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub leader_epoch: i32,
    pub state: ShareState,
}

pub type Reply = Result<Found, ErrorCode>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    /// Updates, which Kafka writes, belong to the snapshot with the same number.
    snapshot_epoch: i32,
    leader_epoch: i32,
    created_ms: i64,
    state: ShareState,
}

impl Entry {
    fn held_bytes(&self, key: &SharePartitionKey) -> usize {
        SHARE_PARTITION_BYTES + key.group_id.len() + self.state.batches.len() * size_of::<StateBatch>()
    }
}

/// The share partitions of one partition of `__share_group_state` while this broker leads it.
#[derive(Debug)]
pub struct ShareStateShard {
    entries: BTreeMap<SharePartitionKey, Entry>,
    /// The replies that wait for writes.
    writes: BTreeMap<StoreId, (RequestId, Found)>,
    next_store_id: u64,
    /// Topics whose share partitions the next ticks remove, and the last share partition that was looked at.
    deleted_topics: BTreeSet<Uuid>,
    swept: Option<SharePartitionKey>,
    held_bytes: usize,
    bytes_max: usize,
}

impl Default for ShareStateShard {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            writes: BTreeMap::new(),
            next_store_id: 0,
            deleted_topics: BTreeSet::new(),
            swept: None,
            held_bytes: 0,
            bytes_max: usize::MAX,
        }
    }
}

impl ShareStateShard {
    /// Limits [`Machine::held_bytes`]: beyond it, new share partitions are answered [`NO_ROOM`].
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    /// The number of share partitions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn topic_ids(&self) -> BTreeSet<Uuid> {
        self.entries.keys().map(|key| key.topic_id).collect()
    }

    /// The states of the share partitions from `first` on, in the order of their keys. It includes writes that are not committed yet.
    pub fn states_from(
        &self,
        first: &SharePartitionKey,
    ) -> impl Iterator<Item = (&SharePartitionKey, &ShareState)> + use<'_> {
        self.entries.range(first..).map(|(key, entry)| (key, &entry.state))
    }

    /// Has the next ticks remove the share partitions of these topics.
    pub fn delete_topics(&mut self, ids: impl IntoIterator<Item = Uuid>) {
        for id in ids {
            self.deleted_topics.insert(id);
            self.swept = None;
        }
    }

    /// What the share partition is after an operation that writes.
    fn decide(
        &self,
        now: Now,
        key: &SharePartitionKey,
        operation: &Operation,
    ) -> Result<Option<Entry>, ErrorCode> {
        let known = self.entries.get(key);
        let entry = match operation {
            Operation::Initialize { state_epoch, start_offset } => {
                self.initialized(now, key, *state_epoch, *start_offset)?
            }
            Operation::Read { leader_epoch } => {
                let known = known.filter(|_| *leader_epoch >= 0).ok_or(ErrorCode::InvalidRequest)?;
                if *leader_epoch < known.leader_epoch {
                    return Err(ErrorCode::FencedLeaderEpoch);
                }
                Entry { leader_epoch: *leader_epoch, ..known.clone() }
            }
            Operation::Write { leader_epoch, changed } => {
                // Whoever writes to a state that nobody has read has read one that was deleted since, perhaps with the same epoch.
                let known = known
                    .filter(|known| {
                        known.leader_epoch != UNREAD && known.state.state_epoch == changed.state_epoch
                    })
                    .ok_or(ErrorCode::FencedStateEpoch)?;
                if *leader_epoch < known.leader_epoch && !planted(Bug::ShareLeaderNotFenced) {
                    return Err(ErrorCode::FencedLeaderEpoch);
                }
                let state = known.state.merged(changed);
                if state.batches.len() > STATE_BATCHES_MAX {
                    return Err(ErrorCode::InvalidRequest);
                }
                Entry { leader_epoch: *leader_epoch, state, ..*known }
            }
            Operation::Delete => return Ok(None),
            Operation::Summarize => unreachable!("it writes nothing"),
        };
        let snapshot_epoch = known.map_or(0, |known| known.snapshot_epoch.wrapping_add(1));
        Ok(Some(Entry { snapshot_epoch, ..entry }))
    }

    fn initialized(
        &self,
        now: Now,
        key: &SharePartitionKey,
        state_epoch: i32,
        start_offset: i64,
    ) -> Result<Entry, ErrorCode> {
        if state_epoch < 0 || start_offset < -1 {
            return Err(ErrorCode::InvalidRequest);
        }
        match self.entries.get(key) {
            Some(known) if start_offset == -1 || state_epoch == KEEPING_EPOCH => return Ok(known.clone()),
            Some(known) if state_epoch < known.state.state_epoch => return Err(ErrorCode::FencedStateEpoch),
            // A repetition that comes late must not undo what has been acknowledged since.
            Some(known) if state_epoch == known.state.state_epoch && known.leader_epoch != UNREAD => {
                return Ok(known.clone());
            }
            None if self.held_bytes >= self.bytes_max => return Err(NO_ROOM),
            Some(_) | None => {}
        }
        let delivery_complete_count = if start_offset == -1 { -1 } else { 0 };
        let state = ShareState { state_epoch, start_offset, delivery_complete_count, batches: Vec::new() };
        Ok(Entry { snapshot_epoch: 0, leader_epoch: UNREAD, created_ms: now.wall_ms, state })
    }

    fn summary(&self, key: &SharePartitionKey) -> Found {
        self.entries.get(key).map_or_else(Found::default, |entry| Found {
            leader_epoch: entry.leader_epoch.max(0),
            state: ShareState { batches: Vec::new(), ..entry.state },
        })
    }

    fn set(&mut self, key: &SharePartitionKey, entry: Option<Entry>) {
        let bytes = |entry: &Entry| entry.held_bytes(key);
        self.held_bytes += entry.as_ref().map_or(0, bytes);
        let before = match (entry, self.entries.get_mut(key)) {
            (Some(entry), Some(known)) => Some(std::mem::replace(known, entry)),
            (Some(entry), None) => {
                self.entries.insert(SharePartitionKey { group_id: key.group_id.detached(), ..*key }, entry)
            }
            (None, _) => self.entries.remove(key),
        };
        self.held_bytes -= before.as_ref().map_or(0, bytes);
        if ARE_CHECKED {
            self.assert_held_bytes();
        }
    }

    fn store_id(&mut self) -> StoreId {
        self.next_store_id += 1;
        StoreId(self.next_store_id)
    }
}

impl Machine for ShareStateShard {
    type Request = (SharePartitionKey, Operation);
    type Reply = Reply;
    type Event = Infallible;
    type ReplayError = ReplayError;

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        _: Option<ProducerId>,
    ) -> Result<Replayed, ReplayError> {
        match (record::read_key(key)?, value) {
            (None, _) => return Ok(Replayed::Skipped),
            (Some((record::Kind::Snapshot, key)), _) => {
                self.set(&key, value.map(record::read_snapshot).transpose()?);
            }
            (Some((record::Kind::Update, key)), Some(value)) => {
                let update = record::read_update(value)?;
                if let Some(known) =
                    self.entries.get(&key).filter(|it| it.snapshot_epoch == update.snapshot_epoch)
                {
                    let leader_epoch = known.leader_epoch.max(update.leader_epoch);
                    let entry = Entry { leader_epoch, state: known.state.merged(&update.state), ..*known };
                    self.set(&key, Some(entry));
                }
            }
            (Some((record::Kind::Update, _)), None) => {}
        }
        Ok(Replayed::Applied)
    }

    fn handle(
        &mut self,
        now: Now,
        request_id: RequestId,
        _: &Client,
        (key, operation): Self::Request,
    ) -> Actions<Self> {
        let reply = |reply| vec![Action::Reply { request_id, reply }];
        if !(1..=GROUP_ID_BYTES_MAX).contains(&key.group_id.len()) || key.partition < 0 {
            return reply(Err(ErrorCode::InvalidRequest));
        }
        if operation == Operation::Summarize {
            return reply(Ok(self.summary(&key)));
        }
        // It writes even if nothing changes, since the write that made the state what it is may have failed.
        let entry = match self.decide(now, &key, &operation) {
            Ok(entry) => entry,
            Err(code) => return reply(Err(code)),
        };
        let read = entry.as_ref().filter(|_| matches!(operation, Operation::Read { .. }));
        let found = read.map(|entry| Found { leader_epoch: entry.leader_epoch, state: entry.state.clone() });
        let (id, records) = (self.store_id(), vec![record::snapshot(&key, entry.as_ref(), now.wall_ms)]);
        if ARE_CHECKED {
            self.assert_may_become(&key, &operation, entry.as_ref());
        }
        self.set(&key, entry);
        self.writes.insert(id, (request_id, found.unwrap_or_default()));
        vec![Action::Store { id, records }]
    }

    fn handle_stored(&mut self, _: Now, id: StoreId, outcome: Result<(), StoreError>) -> Actions<Self> {
        let Some((request_id, found)) = self.writes.remove(&id) else { return Vec::new() };
        vec![Action::Reply { request_id, reply: outcome.map(|()| found).map_err(StoreError::code) }]
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        (!self.deleted_topics.is_empty()).then_some(0)
    }

    /// If a tombstone is not written, the next coordinator finds the share partition, and removes it again.
    fn tick_or_defer(&mut self, now: Now) -> Actions<Self> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = self.swept.take().map_or(Unbounded, Excluded);
        let some: Vec<_> =
            self.entries.range((from, Unbounded)).take(SWEPT_AT_ONCE_MAX).map(|it| it.0.clone()).collect();
        let mut actions = Vec::new();
        for key in &some {
            if self.deleted_topics.contains(&key.topic_id) {
                self.set(key, None);
                let records = vec![record::snapshot(key, None, now.wall_ms)];
                actions.push(Action::Store { id: self.store_id(), records });
            }
        }
        self.swept = some.get(SWEPT_AT_ONCE_MAX - 1).cloned();
        if self.swept.is_none() {
            self.deleted_topics.clear();
        }
        actions
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }
}
