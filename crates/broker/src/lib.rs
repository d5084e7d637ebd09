//! The Ottla broker. Its modules stand in layers, here from the top: each imports only from those below it (`cargo xtask tidy`).
#![warn(unreachable_pub)]

mod startup;

mod api;

mod faults;

mod registry;

mod share;

mod transactions;

mod peers;

mod shards;

mod partitions;

mod security;

mod disks;

mod membership;

mod observations;

mod admission;

mod shell;

mod metrics;

mod config;

mod clock;
mod handler_response;
mod limits;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use startup::embedded::Embedded;
#[doc(hidden)]
pub use startup::faults::{FaultCall, FaultControl};
pub use startup::process::main;
