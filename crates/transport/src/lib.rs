//! Both ends of a framed connection: a server with ordered replies and limits, and a client that can have many requests in flight.
//!
//! A frame is a 4-byte big-endian length, followed by that many bytes. This crate owns sockets, buffers and their limits. It does
//! not interpret requests.
#![warn(missing_docs)]

pub mod client;
pub mod limits;
pub mod network;
mod pool;
pub mod server;
pub mod tls;
