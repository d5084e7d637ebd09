//! A broker's request dispatcher, and the APIs that write and read records.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod api;
pub mod limits;
