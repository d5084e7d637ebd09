//! The client crate against real brokers.

mod admin;
mod cluster;
mod concurrent;
mod consumer_protocol;
mod partitioners;
mod rebalances;
mod share;
mod spans;
mod statistics;
mod transactions;
mod typed;
