//! A broker's configuration and its membership in the cluster.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod config;
pub mod limits;
pub mod membership;
