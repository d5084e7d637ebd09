//! How records are decoded for the `data` module.
//!
//! A table remembers its [`Method`] in a property (`stored`), and a command's options change it. `resolver` applies
//! the method to records, `sample` reads the records from which a schema is inferred, and `findings` keeps what a
//! writer has noticed about the records.

mod findings;
mod resolver;
mod sample;
mod stored;

use std::sync::Arc;

use ottla_admin::schemas::{Decoder, FileSource};

pub(crate) use self::findings::{FINDINGS_PROPERTY, Findings, KeyWatch};
pub(crate) use self::resolver::{Resolved, Resolver};
pub(crate) use self::sample::Sample;
pub use self::sample::{InferError, Inference, infer_schema};
pub(crate) use self::stored::{DECODING_PROPERTY, Method, TableDecoding};
use self::stored::{StoredFile, ValueSchema};
use crate::catalog::TableError;
use crate::columns::ColumnError;
use crate::commit::State;
use crate::data::{DataError, PlainValues};
use crate::source::checksum;

/// A command's registry, and its options for decoding. What they do not specify is taken from each table.
pub struct Decoding {
    decoder: Decoder,
    /// Without credentials, and empty for the cluster's own registry.
    registry_url: String,
    plain_values: Option<PlainValues>,
    schema: Option<ValueSchema>,
}

impl Decoding {
    pub fn new(decoder: Decoder, registry_url: String) -> Decoding {
        Decoding { decoder, registry_url, plain_values: None, schema: None }
    }

    pub fn with_plain_values(self, plain_values: Option<PlainValues>) -> Decoding {
        Decoding { plain_values, ..self }
    }

    pub fn with_file(self, source: &FileSource) -> Decoding {
        Decoding { schema: Some(ValueSchema::File(StoredFile::new(source))), ..self }
    }

    pub fn with_inference(self) -> Decoding {
        Decoding { plain_values: Some(PlainValues::Text), schema: Some(ValueSchema::Inferred), ..self }
    }

    /// Has the topic's schemas looked up again.
    pub(crate) fn refresh(&self, topic: &str) {
        self.decoder.refresh(topic);
    }

    /// The table's decoding, as the options change it.
    pub(crate) fn applied_to(&self, table: &Arc<TableDecoding>) -> Arc<TableDecoding> {
        let current = &table.current;
        let method = Method {
            is_binary: self.plain_values.map_or(current.is_binary, |it| it == PlainValues::Binary),
            schema: self.schema.clone().or_else(|| current.schema.clone()),
        };
        if method == *current { table.clone() } else { Arc::new(table.changed_to(method)) }
    }

    /// For comparing records with the table's rows.
    pub(crate) fn resolver<'a>(&'a self, topic: &'a str, table: &State) -> Resolver<'a> {
        Resolver::new(self, topic, self.applied_to(&table.decoding), table.is_upsert)
    }

    /// Identifies where schemas come from. Positions store it, so it must stay the same as in 0.1.3.
    pub(crate) fn schema_source(&self, method: &Method) -> u32 {
        checksum(format!("{} {}", self.registry_url, method.has_file()).as_bytes())
    }
}

impl From<ColumnError> for TableError {
    fn from(error: ColumnError) -> TableError {
        DataError::from(error).into()
    }
}

impl From<DataError> for TableError {
    fn from(error: DataError) -> TableError {
        TableError::paused(error, "to start a new table, use --table NAME")
    }
}
