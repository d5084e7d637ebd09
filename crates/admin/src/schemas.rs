//! Schemas for the command and the console, with the client crate's client of a registry.
//!
//! [`Registry`] has the requests, [`Decoder`] and [`Encoder`] turn records into JSON and back, and [`layout()`] and [`difference`] are
//! for reading schemas. The decoder also provides the typed [`View`] of a record.

mod decoder;
mod difference;
mod encoder;
mod file;
mod layout;
pub mod rules;
#[cfg(test)]
mod tests;
mod view;

pub use decoder::{Decoded, Decoder, RecentSchema};
pub use difference::{Line, difference};
pub use encoder::Encoder;
pub use file::{FileSource, SchemaFile};
pub use layout::layout;
pub use ottla_client_sdk::registry::references::context;
pub use ottla_client_sdk::registry::{
    Compatibility, LEVELS, Part, Reference, Registered, Registry, RegistryError, Remote, Source, Verdict,
    Version,
};
pub use ottla_schema::wire::{Guid, SchemaId};
pub use ottla_schema::{Import, Schema, SchemaType, typed, without_comments};
pub use view::{Typed, View};
