//! The Ottla broker: its startup, and the APIs that carry no records. The layers below are the crates `ottla-broker-*`.
#![warn(unreachable_pub)]

mod api;
mod limits;
mod startup;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use startup::embedded::Embedded;
#[doc(hidden)]
pub use startup::faults::FaultControl;
pub use startup::process::main;
