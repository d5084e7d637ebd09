//! Fetch sessions (KIP-227): which partitions a request names, which ones are read for it, and when it is answered. The sessions of
//! followers, consumers and share consumers all keep their partitions in [`partitions::SessionPartitions`].
//!
//! A follower and its leader use Fetch as Kafka does, with these additions. A request that arrives while the previous one is still parked
//! ends that one's wait immediately. A response contains the bounds of a log only if they are new to the follower. And a follower may have
//! several sessions, and request only the bounds of a log to choose between them ([`lanes`]).

pub mod consumer;
pub mod fetch_wait;
pub mod follower;
pub mod lanes;
pub mod leader;
pub mod partitions;
pub mod throttle;

use ottla_protocol::ids::Uuid;

/// Topic id and index.
pub type Key = (Uuid, i32);

/// The session epoch that follows `epoch`. Epochs wrap around without 0, which begins a session (KIP-227).
#[must_use]
pub fn epoch_after(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
