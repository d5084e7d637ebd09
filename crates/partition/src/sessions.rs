//! Fetch sessions between a follower and a leader: which partitions a request names, and which ones an answer contains. Both ends use
//! Fetch as Kafka does (sessions of KIP-227, topics by id), with two additions. A request that arrives while the previous one is still
//! parked ends that one's wait immediately. And an answer contains the bounds of a log only if they are new to the follower.

pub mod follower;
pub mod leader;
pub mod throttle;

use ottla_protocol::ids::Uuid;

/// Topic id and index.
type Key = (Uuid, i32);

/// The session epoch that follows `epoch`. Epochs wrap around without 0, which begins a session (KIP-227).
#[must_use]
pub fn epoch_after(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
