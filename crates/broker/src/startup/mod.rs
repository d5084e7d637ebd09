//! Puts the parts together, starts and stops them; the subcommands.
//!
//! # A broker's start and end
//!
//! 1. `run_broker` calls `Broker::start_on`, which binds the listeners. `joining::join` locks the log directories, starts or finds the
//!    coordinators, registers the broker, and follows the metadata up to that registration. `membership/reachable.rs` checks the advertised
//!    addresses. Clients are rejected meanwhile.
//! 2. `Lifecycle` sends heartbeats. The reconciler creates the partitions, their logs are recovered, and the server starts. Then
//!    `Lifecycle::serve` asks to be unfenced. `/readyz` returns 503 until then, and whenever the broker is fenced.
//! 3. A broker that was fenced or stalled continues to run. Until it has applied the decisions made meanwhile, it tells clients nothing about
//!    the ends of its logs (`ControllerClient::check_ends`). A request for offsets beyond an end waits for `Lifecycle::confirm_leadership`.
//!    If its metadata stays behind, `partitions::standing` makes its partitions refuse writes, and
//!    `api::redirects` sends its clients to other brokers.
//! 4. `Broker::stop` serves until others lead and all brokers know that (`Lifecycle::controlled_shutdown`), and then closes connections and
//!    logs. A process that cannot continue calls `Lifecycle::resign` instead.
//! 5. A log directory with many logs is synced as a whole: before recovery (`Log::open_synced`), and at the stop before and after the logs'
//!    side files get their names (`Log::close_staged`). The marker of a clean stop comes last.

mod arrivals;
pub(crate) mod broker;
mod cgroup;
mod child;
pub(crate) mod console;
pub(crate) mod embedded;
pub(crate) mod faults;
pub(crate) mod first_users;
pub(crate) mod joining;
pub(crate) mod mending;
pub(crate) mod metrics_sources;
pub(crate) mod options;
pub(crate) mod process;
pub(crate) mod scrapers;
pub(crate) mod wanted_topics;
