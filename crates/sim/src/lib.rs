//! Simulates clusters of brokers. These run the real state machines, drivers and storage (`ottla_cluster`, `ottla_drivers`,
//! `ottla_partition`, `ottla_storage`) on a simulated network, disk, bucket and clock. The seed determines everything: which faults occur and
//! when, and how long everything takes. After every event the invariants are checked (`history`, one file each). At the
//! end all faults are healed, and the cluster must serve. A third of the seeds then add one network fault that
//! is never repaired, and the healthy part of the cluster must keep committing (`liveness`).
//!
//! Two calls of the drivers are left to the broker's tests: `Driver::unload_if_isolated` and `Attempt::handle_caught_up`.
//!
//! Simulated code must not depend on real time, real files, threads or the order of hashes: equal seeds give equal
//! traces.
//!
//! The clusters have groups, transactions, copies with promotions and failbacks, moves, throttles, changed
//! settings, recreated topics, relayed topics with entries, and a failing bucket. Power fails; disks fill up,
//! hang, break and corrupt data; clocks jump; networks lose, duplicate and cut messages; controllers do not know
//! that they are deposed; a copy of all disks starts on the same bucket; nodes are slow, and flap.
//!
//! The simulation is built with overflow checks and assertions. A check that a fault excuses is lifted only
//! for what the fault has hit, and only until its effect ends. Each planted bug has a seed that fails with it
//! and passes without.

mod accidents;
mod broker;
mod bucket;
#[cfg(feature = "planted-bugs")]
mod bugs;
mod client;
mod coverage;
mod disk;
mod env;
mod faults;
mod history;
mod link_faults;
mod live_snapshots;
mod liveness;
mod message;
mod old_copies;
mod operator;
mod parallel;
mod queue;
mod quorum;
mod random;
mod relay;
mod slow_nodes;
mod small_map;
mod trace;
mod workloads;
mod world;
mod wrong_clock;

#[cfg(feature = "planted-bugs")]
pub use bugs::{catch_all, plant};
pub use coverage::missing_events;
pub use parallel::for_each_seed;
pub use workloads::is_relayed;
pub use world::{Report, run};

/// The topic that clients write and read.
const TOPIC: &str = "data";
/// Its partitions.
const PARTITIONS: i32 = 2;
/// The topic that stores the groups.
const OFFSETS: &str = "__consumer_offsets";
/// The topic that stores the transactions. It has one partition.
const TRANSACTIONS: &str = "__transaction_state";
/// The topic that stores the state of share partitions. It has one partition.
const SHARE_STATE: &str = "__share_group_state";
/// The topic into which another log is copied. It has one partition.
const COPY: &str = "copied";
/// The topic that is deleted and created again. It has one partition.
const RECREATED: &str = "recreated";
