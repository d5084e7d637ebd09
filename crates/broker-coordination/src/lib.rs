//! A broker's part in groups, transactions and share groups.
//!
//! This crate is a layer of `ottla-broker`, and has no stable interface.
#![warn(unreachable_pub)]

pub mod handler_response;
pub mod limits;
pub mod peers;
pub mod shards;
pub mod share;
pub mod topic_writer;
pub mod transactions;
