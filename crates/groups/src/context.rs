//! What a group uses while it handles an event: the time, the settings, the shard's timers, writes and transactions, and a list of actions.

use std::cell::Cell;
use std::collections::BTreeMap;

use ottla_cluster::image::MetadataImage;
use ottla_protocol::wire::Str;

use super::expiries::ExpiredGroups;
use super::offsets::{OffsetKey, Offsets};
use super::pending_stores::{PendingStores, Write};
use super::timers::{Timer, Timers};
use super::transactions::Transactions;
use super::{Action, Activity, Event, GroupConfig, Now, Refusal, Reply, RequestId, StateRecord, StoreId};

pub(super) struct Context<'a> {
    pub now: Now,
    pub config: &'a GroupConfig,
    pub image: &'a MetadataImage,
    /// Changes whenever the image or the settings do.
    pub metadata_version: u64,
    /// By how many bytes the shard may grow.
    pub room_bytes: usize,
    pub timers: &'a mut Timers,
    pub stores: &'a mut PendingStores,
    pub transactions: &'a mut Transactions,
    pub expired: &'a mut ExpiredGroups,
    pub actions: &'a mut Vec<Action>,
    /// `None` unless the shard is watched.
    pub activity: Option<Activity>,
    /// How many members have entered the group.
    pub joins: Cell<usize>,
}

impl Context<'_> {
    /// A committed offset is about to be replaced, or deleted.
    pub fn note_move(&mut self, offsets: &Offsets, key: &OffsetKey, to: Option<i64>) {
        if let Some(activity) = &mut self.activity {
            activity.moves.extend(offsets.move_to(self.image, key, to));
        }
    }

    pub fn reply(&mut self, request_id: RequestId, reply: Reply) {
        self.actions.push(Action::Reply { request_id, reply });
    }

    pub fn log(&mut self, event: Event) {
        self.actions.push(Action::Tell(event));
    }

    /// Sets, moves or cancels a timer whose deadline is remembered in `due_ms`.
    pub fn set_timer(&mut self, group_id: &Str, timer: Timer, due_ms: &mut Option<i64>, new_ms: Option<i64>) {
        if let Some(old_ms) = std::mem::replace(due_ms, new_ms) {
            self.timers.cancel(old_ms, group_id, timer.clone());
        }
        if let Some(new_ms) = new_ms {
            self.timers.set(new_ms, group_id, timer);
        }
    }

    /// Whether a request may make the shard grow by so many bytes.
    pub fn check_room(&self, growth: usize) -> Result<(), Refusal> {
        if growth <= self.room_bytes {
            return Ok(());
        }
        Err(Refusal::NO_MEMORY)
    }

    pub fn store(&mut self, group_id: &Str, records: Vec<StateRecord>, write: Write) -> StoreId {
        let producer = write.producer();
        let id = self.stores.add(group_id, write);
        self.actions.push(match producer {
            Some(producer) => Action::StoreInTransaction { id, producer, records },
            None => Action::Store { id, records },
        });
        id
    }
}

/// Assignments by member id.
pub(super) type Assignments = BTreeMap<Str, bytes::Bytes>;
