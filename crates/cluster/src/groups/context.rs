//! What a group uses while it handles an event: the time, the settings, the shard's timers, writes and transactions, and a list of actions.

use std::collections::BTreeMap;

use ottla_protocol::wire::Str;

use super::pending_stores::{PendingStores, Write};
use super::timers::Timers;
use super::transactions::Transactions;
use super::{Action, Event, GroupConfig, Now, Reply, RequestId, StateRecord, StoreId};

pub(super) struct Context<'a> {
    pub now: Now,
    pub config: &'a GroupConfig,
    pub timers: &'a mut Timers,
    pub stores: &'a mut PendingStores,
    pub transactions: &'a mut Transactions,
    pub actions: &'a mut Vec<Action>,
}

impl Context<'_> {
    pub fn reply(&mut self, request_id: RequestId, reply: Reply) {
        self.actions.push(Action::Reply { request_id, reply });
    }

    pub fn log(&mut self, event: Event) {
        self.actions.push(Action::Tell(event));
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
