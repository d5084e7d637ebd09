//! Keys and values that name their schema in a registry. Each format adds its constructors to [`Encoder`] and [`Decoder`].

#[cfg(feature = "avro")]
mod avro;
mod cache;
mod decoder;
mod encoder;
#[cfg(feature = "json-schema")]
mod json_schema;
#[cfg(feature = "protobuf")]
mod protobuf;
mod registry;
mod schema;

use std::fmt::Display;

pub use decoder::Decoder;
pub use encoder::{Encoder, SubjectName};
use ottla_schema::Schema as Parsed;
pub use registry::{RegistryOptions, SchemaRegistry};
pub use schema::Schema;

use super::error::Failure;
use crate::registry::RegistryError;

impl Failure {
    /// A schema or an option is wrong, whatever the record.
    fn unusable(reason: impl Display) -> Failure {
        Failure { is_bad_record: false, ..Failure::bad_record(reason) }
    }

    fn about(self, what: impl Display) -> Failure {
        Failure { reason: format!("{what}: {}", self.reason), ..self }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Failure {
        // Its own text names an option of the command.
        if let RegistryError::Absent(_) = error {
            return Failure::unusable(
                "this cluster runs no schema registry: name one with SchemaRegistry::options, or set ottla.registry.listener on Ottla's brokers",
            );
        }
        Failure { is_retriable: error.is_retriable(), ..Failure::unusable(error) }
    }
}
