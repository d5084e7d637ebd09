//! A schema that the user provides for values without a schema id.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::typed::Reader;
use super::{Decoded, Import, Schema, SchemaType};

/// Everything that is needed to load a [`SchemaFile`] again without its files. Tables store it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FileSource {
    /// The name of its [`SchemaType`].
    pub format: String,
    pub text: String,
    /// Their names and texts.
    pub imports: Vec<(String, String)>,
    pub message: Option<String>,
}

impl FileSource {
    /// # Errors
    /// The schema is invalid, or has no such message.
    pub fn open(&self) -> Result<SchemaFile, String> {
        let kind = SchemaType::from_name(&self.format).ok_or("the schema has an unknown format")?;
        let imports = Vec::from_iter(self.imports.iter().map(|(name, text)| Import { name, text }));
        let schema = Schema::parse(kind, &self.text, &imports).map_err(|error| error.to_string())?;
        SchemaFile::new(schema, self.message.as_deref())
    }
}

#[derive(Clone, Debug)]
pub struct SchemaFile {
    schema: Arc<Schema>,
    reader: Arc<Reader>,
    /// The indexes of the Protobuf message, which such values lack.
    indexes: Vec<u8>,
}

impl SchemaFile {
    /// `message` names a Protobuf message; the default is the first.
    ///
    /// # Errors
    /// The schema has no such message.
    pub fn new(schema: Schema, message: Option<&str>) -> Result<SchemaFile, String> {
        let indexes = match message {
            Some(message) => schema.message_indexes(message).map_err(|error| error.to_string())?,
            None if schema.kind() == SchemaType::Protobuf => vec![0],
            None => Vec::new(),
        };
        let schema = Arc::new(schema);
        let reader = Reader::new(schema.clone(), message).map_err(|error| error.to_string())?.into();
        Ok(SchemaFile { schema, reader, indexes })
    }

    pub fn reader(&self) -> &Arc<Reader> {
        &self.reader
    }

    pub(super) fn decode(&self, payload: &[u8]) -> Decoded {
        match self.schema.decode(&[&self.indexes, payload].concat()) {
            Ok(json) => Decoded::File { kind: self.schema.kind(), json },
            Err(error) => Decoded::UnfitForFile { reason: error.to_string() },
        }
    }
}
