//! Writes in flight, with what has to be done when they are in the log.

use std::collections::BTreeMap;

use ottla_cluster::transactions::{Marker, Producer};
use ottla_protocol::generated::offset_commit::OffsetCommitResponse;
use ottla_protocol::generated::offset_delete::OffsetDeleteResponse;
use ottla_protocol::wire::Str;

use super::consumer::Owners;
use super::context::Assignments;
use super::members::Member;
use super::offsets::{CommittedOffset, OffsetKey};
use super::{Client, Expiry, RequestId, StoreId};

/// What to do when a write is committed or has failed.
#[derive(Debug)]
pub(super) enum Write {
    /// The leader's assignment of a generation, with the owners of partitions.
    Assignment {
        generation: i32,
        assignments: Assignments,
        owners: Option<Owners>,
    },
    /// A generation without members.
    Empty,
    /// A static member has returned under a new id; `old` is its previous state.
    StaticMember {
        request_id: RequestId,
        generation: i32,
        new_id: Str,
        old: Box<Member>,
        old_leader: Option<Str>,
    },
    Commit(Commit),
    /// The first records of the group's queue.
    Queued,
    /// Tombstones of offsets; `then` is for the last write of a removal.
    Remove {
        keys: Vec<OffsetKey>,
        then: Removal,
    },
}

impl Write {
    /// The producer to whose transaction it belongs.
    pub fn producer(&self) -> Option<Producer> {
        let Self::Commit(commit) = self else { return None };
        commit.transaction.as_ref().map(|(producer, _)| *producer)
    }
}

/// Offsets, with the response for the client.
#[derive(Debug)]
pub(super) struct Commit {
    pub request_id: RequestId,
    pub response: OffsetCommitResponse,
    pub offsets: Vec<(OffsetKey, CommittedOffset)>,
    pub transaction: Option<(Producer, Client)>,
}

/// What is finished by the last tombstones of a removal.
#[derive(Debug)]
pub(super) enum Removal {
    /// Nothing: more tombstones follow, or no client waits.
    Part,
    /// An OffsetDelete.
    Offsets { request_id: RequestId, response: OffsetDeleteResponse },
    /// The removal of the group itself, requested by a client or not.
    Group { request_id: Option<RequestId>, expiry: Option<Expiry> },
    /// The expiry of some of the group's offsets.
    Expired(Expiry),
}

/// Writes in flight, by id.
#[derive(Debug, Default)]
pub(super) struct PendingStores {
    next: u64,
    in_flight: BTreeMap<StoreId, (Str, Write)>,
    /// Markers belong to no group.
    markers: BTreeMap<StoreId, (RequestId, Marker)>,
}

impl PendingStores {
    fn next_id(&mut self) -> StoreId {
        self.next += 1;
        StoreId(self.next)
    }

    pub fn add_marker(&mut self, request_id: RequestId, marker: Marker) -> StoreId {
        let id = self.next_id();
        self.markers.insert(id, (request_id, marker));
        id
    }

    pub fn take_marker(&mut self, id: StoreId) -> Option<(RequestId, Marker)> {
        self.markers.remove(&id)
    }

    pub fn drain_markers(&mut self) -> impl Iterator<Item = (RequestId, Marker)> {
        std::mem::take(&mut self.markers).into_values()
    }

    pub fn add(&mut self, group_id: &Str, write: Write) -> StoreId {
        let id = self.next_id();
        self.in_flight.insert(id, (group_id.clone(), write));
        id
    }

    pub fn take(&mut self, id: StoreId) -> Option<(Str, Write)> {
        self.in_flight.remove(&id)
    }

    pub fn drain(&mut self) -> impl Iterator<Item = (Str, Write)> {
        std::mem::take(&mut self.in_flight).into_values()
    }

    pub fn count(&self) -> usize {
        self.in_flight.len()
    }

    /// All writes of a group.
    pub fn of_group(&mut self, group_id: &Str) -> impl Iterator<Item = &mut Write> {
        let wanted = group_id.clone();
        self.in_flight.values_mut().filter(move |(id, _)| *id == wanted).map(|(_, write)| write)
    }
}
