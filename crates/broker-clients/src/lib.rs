//! What a broker keeps about its clients: permissions, quotas, budgets, observations and metrics.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod admission;
pub mod clock;
pub mod limits;
pub mod metrics;
pub mod observations;
pub mod security;
pub mod shell;
