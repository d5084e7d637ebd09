//! The relay, which sends records to other zones through a bucket: its decisions, without I/O or a clock.
//!
//! 1. The broker that receives a batch from a client adds it to its open object ([`gatherer`]). A leader does that when it appends the
//!    batch. Another in-sync replica, the client's *entry*, does it instead of appending ([`Partition::admit`]).
//! 2. The broker uploads the object, and has the replicas in other zones download it into their [`cache`]. Then the object is *settled*
//!    ([`RelayObject`]): the brokers that have loaded it get references to its batches, and all others get the bytes.
//! 3. An entry forwards the batch to the leader, which appends it like any other.
//! 4. A follower's fetch waits until the object of the next batch is settled. The follower replaces the references by the batches
//!    before its session sees the response.
//!
//! No object is ever the only copy of a batch, so a failure of the bucket only causes the bytes to be sent directly.
//!
//! An entry forwards the batches of a connection in order, but one of them may be lost with the connection to the leader, or be overtaken
//! by a batch that the client sends elsewhere after a change of its entry. A leader that knows the producer finds that by the sequence
//! numbers. One that does not know it accepts any sequence, so it has to be told ([`Relaying::follows_unconfirmed`]).

pub mod cache;
mod entry;
pub mod gatherer;
mod moving;
mod object;
mod sending;

use ottla_cluster::zones::RelayRoute;
use ottla_protocol::ids::LeaderEpoch;

use crate::partition::Inner;
#[cfg(doc)]
use crate::partition::Partition;
pub use entry::{Admission, Forward};
use moving::EntryChange;
pub use moving::Misdirected;
pub use object::{Location, RelayObject};
pub(crate) use sending::Delivery;
use sending::RelayedBatches;
pub use sending::{Gather, Relaying, Transport};

/// The state of a partition that is relayed, or has been.
#[derive(Debug)]
pub(crate) struct RelayState {
    /// `None` while the topic is not relayed, or this replica is not in sync.
    pub(crate) route: Option<RelayRoute>,
    epoch: LeaderEpoch,
    change: EntryChange,
    batches: RelayedBatches,
}

impl Inner {
    /// Takes the route for the leader epoch that is about to be applied.
    pub(crate) fn set_relay(&mut self, route: Option<RelayRoute>, epoch: LeaderEpoch, now_ms: i64) {
        let Some(relay) = &mut self.relay else {
            let (change, batches) = (EntryChange::at(now_ms), RelayedBatches::default());
            self.relay = route.is_some().then(|| Box::new(RelayState { route, epoch, change, batches }));
            return;
        };
        if relay.epoch != epoch && (route.is_some() || relay.route.is_some()) {
            relay.change = EntryChange::at(now_ms);
        }
        (relay.route, relay.epoch) = (route, epoch);
    }
}
