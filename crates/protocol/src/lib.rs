//! The wire protocol: messages, frames, record batches, compression, error codes and the schema tables. Everything here is
//! generated from `protocol-spec`, or written by hand beside it, and is independent of sockets, files and clocks.
#![warn(missing_docs)]

pub mod acl;
pub mod frame;
pub mod generated;
pub mod ids;
pub mod records;
pub mod sasl;
pub mod schema;
pub mod settings;
pub mod text;
pub mod wire;

/// Ends an error message if the request has had no effect, although its error code leaves that open, as REQUEST_TIMED_OUT does.
/// Clients look for it: when they retry, they know that whatever exists already is not from the first attempt.
pub const CHANGED_NOTHING: &str = "this request has changed nothing";
