//! JSON that names a JSON Schema.

use std::sync::Arc;

use ottla_schema::SchemaType;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Decoder, Encoder, Failure, Schema, SchemaRegistry};

impl<T: Serialize + 'static> Encoder<T> {
    /// Writes JSON, and validates it against the schema. Needs the feature `json-schema`.
    pub fn json_schema(registry: &SchemaRegistry, schema: impl Into<Schema>) -> Self {
        Encoder::new(registry, SchemaType::Json, schema.into(), None, |own, latest| {
            let schema = latest.unwrap_or(own);
            Ok(Box::new(move |value| {
                let body = serde_json::to_vec(value).map_err(Failure::bad_record)?;
                schema.validate(&body).map_err(Failure::bad_record)?;
                Ok(body)
            }))
        })
    }
}

impl<T: DeserializeOwned + 'static> Decoder<T> {
    /// Reads JSON that names a JSON Schema. It only has to fit `T`, since Java's serializer does not validate by default. Needs the feature
    /// `json-schema`.
    pub fn json_schema(registry: &SchemaRegistry) -> Self {
        let read = |body: &[u8]| serde_json::from_slice(body).map_err(Failure::bad_record);
        Decoder::new(registry, SchemaType::Json, None, Box::new(move |_, _| Ok(Arc::new(read))))
    }
}
