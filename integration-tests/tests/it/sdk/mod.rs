//! The client crate against real brokers.

mod admin;
mod cluster;
mod concurrent;
mod consumer_protocol;
mod health;
mod partitioners;
mod positions;
mod processor;
mod rebalances;
mod share;
mod statistics;
mod to_end;
mod transactions;
