//! A broker's log directories and replicas.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod disks;
pub mod limits;
pub mod partitions;
