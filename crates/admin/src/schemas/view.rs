//! A key or value as a typed value, or the reason why it has none.

use std::sync::Arc;

use super::RegistryError;
use super::typed::{Reader, Value};

#[derive(Clone, Debug)]
pub enum View<'r> {
    /// A tombstone, or a missing key.
    Null,
    /// JSON, text or bytes without a schema.
    Plain(&'r [u8]),
    /// Its schema is in the registry, in a schema file, or in Kafka Connect's envelope.
    Typed(Typed<'r>),
    /// Its schema is unknown or invalid, so that a retry will not help. A binary key may only look as if it
    /// had a schema id.
    Undecodable(String),
    /// The registry is missing, is unreachable or refuses the request. A later attempt may succeed.
    Unavailable(RegistryError),
}

#[derive(Clone, Debug)]
pub struct Typed<'r> {
    pub reader: Arc<Reader>,
    pub body: &'r [u8],
}

impl Typed<'_> {
    /// Decodes the body on each call.
    ///
    /// # Errors
    /// The bytes do not match the schema.
    pub fn value(&self) -> Result<Value<'_>, String> {
        self.reader.read(self.body).map_err(|error| format!("it does not match its schema: {error}"))
    }
}

impl View<'_> {
    /// Bytes without a schema are parsed as JSON.
    ///
    /// # Errors
    /// The reason why it cannot be decoded.
    pub fn value(&self) -> Result<Value<'_>, String> {
        match self {
            View::Null => Ok(Value::Null),
            View::Plain(bytes) => Value::parse_json(bytes).map_err(|error| error.to_string()),
            View::Typed(typed) => typed.value(),
            View::Undecodable(reason) => Err(reason.clone()),
            View::Unavailable(error) => Err(error.to_string()),
        }
    }

    /// Whether the value is the `payload` of Kafka Connect's JSON envelope.
    pub fn is_connect(&self) -> bool {
        matches!(self, View::Typed(typed) if typed.reader.is_connect())
    }
}
