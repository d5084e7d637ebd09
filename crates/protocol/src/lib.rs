//! The wire protocol: messages, frames, record batches, compression, error codes and the schema tables. Everything here is
//! generated from `protocol-spec`, or written by hand beside it, and is independent of sockets, files and clocks.
#![warn(missing_docs)]

pub mod acl;
pub mod copies;
pub mod error_response;
pub mod field_values;
pub mod frame;
pub mod generated;
pub mod history;
pub mod ids;
pub mod phrases;
pub mod records;
pub mod sasl;
pub mod schema;
pub mod settings;
mod spelling;
pub mod text;
pub mod wire;

/// Ends the error message of a response that [changed nothing](wire::Message::changed_nothing). Brokers and clients from before that
/// field have only these words, so they must stay as they are.
pub const CHANGED_NOTHING: &str = "this request has changed nothing";
