//! Whole brokers in this process, with real sockets and files in memory.
#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(unreachable_pub, reason = "tests share their helpers, and export nothing")]

mod authorization;
mod copies;
mod hardening;
mod replicas;
mod share;
mod sweep;
mod tiering;
pub mod tiering_support;
mod transactions;
mod unconfirmed_clock;
