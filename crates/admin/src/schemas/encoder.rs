//! Writes JSON as records of one version of a subject.

use ottla_client_sdk::registry::references;
use ottla_schema::Schema;

use super::{Registry, RegistryError, SchemaId, SchemaType};

#[derive(Debug)]
pub struct Encoder {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    schema: Schema,
    message: Option<String>,
}

impl Encoder {
    /// For the latest version without `version`, and for a Protobuf file's first message without `message`.
    pub async fn new(
        registry: &Registry,
        subject: &str,
        version: Option<i32>,
        message: Option<&str>,
    ) -> Result<Encoder, RegistryError> {
        let found = registry.version(subject, version, false).await?;
        if message.is_some() && found.source.kind != SchemaType::Protobuf {
            let kind = found.source.kind.name();
            return Err(RegistryError::Unusable(format!(
                "{subject} is {kind}, and only Protobuf has messages to choose from"
            )));
        }
        let schema = references::parse(registry, &found.source, references::context(&found.subject)).await?;
        let (subject, message) = (subject.to_owned(), message.map(str::to_owned));
        Ok(Encoder { subject, version: found.version, id: found.id, schema, message })
    }

    /// A key or value that begins with the schema's id.
    ///
    /// # Errors
    /// A text that names the field which does not fit.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        let body = self.schema.encode(json, self.message.as_deref()).map_err(|error| error.to_string())?;
        Ok(SchemaId::Id(self.id).frame(&body))
    }
}
