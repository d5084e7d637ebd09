//! What leaders of partitions and coordinators of groups do for share groups.
//!
//! A record is delivered in these steps:
//!
//! 1. A heartbeat has the state of new partitions initialized (`share/jobs.rs`) before they are assigned.
//! 2. ShareFetch goes to the partition's leader. `share/deliveries.rs` reads the stored state, which fences
//!    earlier leaders, and `cluster::share::partition` decides which records the member acquires.
//! 3. Acknowledgements change that machine. `share/deliveries/storing.rs` has one write in flight for each
//!    share partition, which `share/persister.rs` takes to its shard of `__share_group_state`. The response
//!    waits for the commit.
//! 4. With a backoff, a released record is delayed in the leader's memory, and stored as available. A waiting
//!    ShareFetch sleeps at most until `SharePartition::next_due_ms`.
//! 5. A record that is rejected, or has no deliveries left, is finished only when `share/deliveries/archiving.rs`
//!    has had its dead letter written.

pub mod batches;
pub mod cache;
mod dead_letters;
pub mod deliveries;
pub mod high_watermarks;
pub mod jobs;
pub mod persister;
pub mod sessions;
pub mod state_messages;
