//! A broker's listeners and authentication, its schema registry, and fault injection.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod faults;
pub mod limits;
pub mod registry;
pub mod security;
