//! Schemas in Avro, Protobuf and JSON Schema, as Confluent's registry understands them. Everything here is pure: no import or `$ref` is ever
//! fetched, and all work is bounded by [`limits`].
//!
//! [`Schema`] is the same for all three formats: its canonical text, what breaks between two of them, and records as JSON. [`wire`] is how
//! a record names its schema, [`typed`] decodes records to typed values, and [`infer`] derives a schema from plain JSON.

mod avro;
mod fault;
mod flaw;
pub mod infer;
mod json;
mod json_schema;
pub mod limits;
mod number;
mod protobuf;
mod schema;
pub mod typed;
pub mod wire;

pub use avro::{AvroDecimal, DecimalForm, without_comments};
pub use flaw::Flaw;
pub use schema::{Error, Import, Incompatibility, Policy, Schema, SchemaType};
