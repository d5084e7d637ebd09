//! Keys and values as Rust types.
//!
//! | feature | format | types | start with |
//! | --- | --- | --- | --- |
//! | `json` | plain JSON, without a registry | serde | `Json` |
//! | `json-schema` | JSON Schema | serde | `Encoder::json_schema`, `Decoder::json_schema` |
//! | `avro` | Avro | serde, as `apache-avro` maps them | `Encoder::avro`, `Decoder::avro` |
//! | `protobuf` | Protobuf | `prost` 0.14 | `Encoder::protobuf`, `Decoder::protobuf` |
//!
//! The last three use Confluent's wire format and a `SchemaRegistry`: Ottla's own, or any with Confluent's REST API.
//!
//! Encoding gives the bytes for a [`Record`](crate::Record) of either producer; for a tombstone, send a record without a value. Decoding
//! takes a [`ConsumerRecord`](crate::ConsumerRecord) or a [`ShareRecord`](crate::ShareRecord), and a [`DecodeError`] concerns only that
//! record.

mod error;
#[cfg(feature = "registry")]
// Without a format, nothing creates an encoder or a decoder.
#[cfg_attr(not(any(feature = "avro", feature = "json-schema", feature = "protobuf")), allow(dead_code))]
mod framed;
#[cfg(feature = "json")]
mod json;

pub use error::{DecodeError, EncodeError};
#[cfg(feature = "registry")]
pub use framed::{Decoder, Encoder, RegistryOptions, Schema, SchemaRegistry, SubjectName};
#[cfg(feature = "json")]
pub use json::Json;
