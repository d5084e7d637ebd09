//! Keys and values as Rust types.

mod error;
mod json;

pub use error::{DecodeError, EncodeError};
pub use json::Json;
