//! The one client of a schema registry, for the command and the console: the cluster's own, or any that has Confluent's REST API.
//!
//! [`Registry`] has the requests, [`Decoder`] and [`Encoder`] turn records into JSON and back, and [`Source::layout`] and [`difference`] are
//! for reading schemas.

mod decoder;
mod difference;
mod encoder;
mod error;
mod layout;
mod references;
mod registry;
mod remote;
#[cfg(test)]
mod tests;
mod way;

pub use decoder::{Decoded, Decoder, Part};
pub use difference::{Line, difference};
pub use encoder::Encoder;
pub use error::RegistryError;
pub use ottla_schema::wire::{Guid, SchemaId};
pub use ottla_schema::{SchemaType, without_comments};
pub use references::context;
pub use registry::{Compatibility, LEVELS, Reference, Registered, Registry, Source, Verdict, Version};
pub use remote::Remote;
