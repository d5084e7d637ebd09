//! One group: what it has whatever its kind is, and the state of its present kind.

use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::context::Context;
use super::explain::History;
use super::kind::Kind;
use super::limits::GROUP_BYTES;
use super::offsets::Offsets;
use super::pending_stores::Write;
use super::write_queue::WriteQueue;
use super::{StateRecord, StoreId};

#[derive(Debug)]
pub(super) struct Group {
    pub core: Core,
    pub kind: Kind,
}

/// What groups of all kinds have, and keep when their kind changes.
#[derive(Debug, Default)]
pub(super) struct Core {
    pub id: Str,
    /// Wall clock of a classic group's last change of state, or of when a modern one became empty; `None` if unknown.
    pub state_since_ms: Option<i64>,
    /// Number of this group's writes in flight.
    pub stores_count: usize,
    pub offsets: Offsets,
    pub history: History,
    /// A classic group uses it only while it is being deleted or has just changed its kind.
    pub queue: WriteQueue,
}

impl Group {
    pub fn new(id: &Str) -> Self {
        let id = id.detached();
        Self { kind: Kind::Classic(ClassicGroup::new(&id)), core: Core { id, ..Core::default() } }
    }

    /// Begins anew as a group of this kind. The timers of the former one must not be running.
    pub fn restart_as(&mut self, kind: Kind) {
        self.kind = kind;
        self.core.state_since_ms = None;
    }

    /// The record of the classic group is removed.
    pub fn reset_classic(&mut self) {
        if self.kind.classic().is_some() {
            self.restart_as(Kind::Classic(ClassicGroup::new(&self.core.id)));
        }
    }

    /// Whether the group can be dropped without losing anything.
    pub fn is_forgettable(&self) -> bool {
        let Kind::Classic(classic) = &self.kind else { return false };
        classic.state == State::Empty
            && !classic.recorded
            && classic.pending.is_empty()
            && self.core.queue.is_empty()
            && self.core.stores_count == 0
            && self.core.offsets.is_empty()
    }

    /// Approximate number of bytes that it holds for clients.
    pub fn held_bytes(&self) -> usize {
        let Core { id, offsets, history, queue, .. } = &self.core;
        GROUP_BYTES
            + id.len()
            + offsets.held_bytes()
            + history.held_bytes()
            + queue.held_bytes()
            + self.kind.held_bytes()
    }
}

impl Core {
    /// Stores records of the group. All of its writes go through here.
    pub fn store(&mut self, cx: &mut Context<'_>, records: Vec<StateRecord>, write: Write) -> StoreId {
        self.stores_count += 1;
        cx.store(&self.id, records, write)
    }
}
