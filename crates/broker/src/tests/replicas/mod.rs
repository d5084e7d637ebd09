//! Several brokers in one process that replicate over sockets: what producers, consumers and groups see of it.

mod closest_replica;
mod cluster;
mod condition;
mod copies;
mod directory_moves;
mod failover;
mod fault_events;
mod faults;
mod group_types;
mod groups;
mod handlers;
mod history;
mod journal;
mod leaders;
mod lifecycle;
mod registry;
mod replication;
mod request_order;
mod settings;
mod shards;
mod share_fetch;
mod share_groups;
pub mod support;
mod throttles;
mod transaction_coordinator;
mod transactions;
