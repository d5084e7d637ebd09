//! A broker's listeners and authentication, its schema registry, the audit topic, and fault injection.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod audit_topic;
pub mod faults;
pub mod limits;
pub mod registry;
pub mod security;
mod service_topic;
