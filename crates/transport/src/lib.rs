//! Both ends of a framed connection: a server with ordered replies and limits, and a client that can have many requests in flight.
//!
//! A frame is a 4-byte big-endian length, followed by that many bytes. This crate owns sockets, buffers and their limits. It does
//! not interpret requests.
//!
//! The server is behind the default feature `server`, and needs Linux. The rest also compiles for macOS and Windows.
#![warn(missing_docs)]

#[cfg(all(feature = "server", not(target_os = "linux")))]
compile_error!(
    "the feature `server` of ottla-transport needs Linux; a client sets `default-features = false`"
);

pub mod client;
pub mod http;
#[cfg(feature = "http-server")]
pub mod http_server;
#[cfg(feature = "jwt")]
pub mod jwt;
pub mod limits;
pub mod network;
pub mod oauth;
#[cfg(feature = "server")]
mod pool;
pub mod proxy;
#[cfg(feature = "server")]
pub mod server;
pub mod tls;
pub mod token_bucket;
