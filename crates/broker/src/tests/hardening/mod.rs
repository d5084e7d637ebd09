//! A broker whose disk fails, fills up or loses power, and whose topics are changed and deleted under load: in memory files
//! that do so on demand, a real socket, our own client.

mod administration;
mod bounds;
mod budgets;
mod compaction;
mod configs;
pub mod consumer_groups;
mod copies;
mod deletion;
mod directories;
pub mod directory_moves;
mod disks;
mod errors;
mod fetch_sessions;
mod gates;
mod group_keys;
mod group_requests;
mod groups;
mod journal;
mod logins;
mod observations;
mod protection;
mod registry;
mod rights;
mod rights_matrix;
mod schema_validation;
mod share_fetch;
mod slow_disks;
mod static_keys;
pub mod streams_groups;
pub mod support;
mod throttling;
mod tokens;
mod transaction_coordinator;
mod transaction_traffic;
mod transactional_offsets;
mod transport_keys;
