//! What a table remembers about the decoding of its values.
//!
//! Like the mapping of columns, it is a property, which a rollback does not undo. Nothing here refers to offsets
//! or snapshots, so a row is compared with what its record gives under each method that the table has had.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ottla_admin::schemas::{FileSource, SchemaFile};
use ottla_schema::infer::Inferred;
use serde::{Deserialize, Serialize};

use crate::catalog::TableError;
use crate::columns::Columns;
use crate::data::PlainValues;
use crate::source::checksum;

pub(crate) const DECODING_PROPERTY: &str = "ottla.decoding";
/// The size of all stored schema files. Some catalogs limit the whole metadata to 1 MB.
const FILES_BYTES_MAX: usize = 192 << 10;
const EARLIER_METHODS_MAX: usize = 16;
/// Twice the limit of a schema with its imports, since JSON escapes some characters.
const SOURCE_BYTES_MAX: usize = 2 * ottla_schema::limits::TOTAL_BYTES;

/// Unknown fields are rejected, because this version would decode values differently.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TableDecoding {
    pub current: Method,
    /// The latest is first.
    pub earlier: Vec<Method>,
    pub inferred: Inferred,
}

/// How values without a schema id are decoded.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Method {
    pub is_binary: bool,
    pub schema: Option<ValueSchema>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ValueSchema {
    File(StoredFile),
    Inferred,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredFile {
    checksum: u32,
    /// The JSON of its [`FileSource`], compressed with zstd, in Base64. A table lacks it if it is too large.
    #[serde(default, skip_serializing_if = "is_not_stored")]
    contents: Option<String>,
}

/// Another version of zstd may compress the same file differently.
impl PartialEq for StoredFile {
    fn eq(&self, other: &StoredFile) -> bool {
        self.checksum == other.checksum
    }
}

impl TableDecoding {
    /// Without the property, only the type of the `value` column shows how the table was written.
    pub fn read(property: Option<&str>, columns: &Columns) -> Result<TableDecoding, TableError> {
        let Some(property) = property else {
            let current = Method { is_binary: columns.has_binary_values(), schema: None };
            return Ok(TableDecoding { current, ..TableDecoding::default() });
        };
        serde_json::from_str(property).map_err(|error| {
            TableError::paused(
                format!("the table's {DECODING_PROPERTY} cannot be read ({error})"),
                "upgrade Ottla if a newer version wrote it, and otherwise restore the property",
            )
        })
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("it has no maps")
    }

    /// Forgets the oldest methods if there is no room for them.
    pub(super) fn changed_to(&self, method: Method) -> TableDecoding {
        let mut bytes = method.stored_bytes();
        let others = [&self.current].into_iter().chain(&self.earlier).filter(|other| **other != method);
        let earlier = others.take(EARLIER_METHODS_MAX).filter(|other| {
            let fits = bytes + other.stored_bytes() <= FILES_BYTES_MAX;
            bytes += if fits { other.stored_bytes() } else { 0 };
            fits
        });
        TableDecoding {
            earlier: earlier.cloned().collect(),
            current: method,
            inferred: self.inferred.clone(),
        }
    }
}

impl Method {
    /// The options that select it, each after a space.
    pub fn options(&self) -> String {
        let options = [
            (self.infers(), " --infer-schema"),
            (self.has_file(), " --schema-file FILE"),
            (self.is_binary, " --value-type binary"),
        ];
        options.into_iter().filter(|(is_set, _)| *is_set).map(|(_, text)| text).collect()
    }

    /// Adds them to any advice to start a new table.
    pub fn with_options(&self, advice: &str, is_upsert: bool) -> String {
        let upsert = if is_upsert { " --upsert" } else { "" };
        advice.replace("--table NAME", &format!("--table NAME{upsert}{}", self.options()))
    }

    pub fn has_file(&self) -> bool {
        matches!(self.schema, Some(ValueSchema::File(_)))
    }

    pub fn infers(&self) -> bool {
        self.schema == Some(ValueSchema::Inferred)
    }

    pub fn plain_values(&self) -> PlainValues {
        if self.is_binary { PlainValues::Binary } else { PlainValues::Text }
    }

    fn stored_bytes(&self) -> usize {
        match &self.schema {
            Some(ValueSchema::File(file)) if !is_not_stored(&file.contents) => {
                file.contents.as_ref().map_or(0, String::len)
            }
            _ => 0,
        }
    }
}

/// The options that select it.
impl fmt::Display for Method {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.schema, self.is_binary) {
            (None, false) => return out.write_str("--value-type text"),
            (None, true) => return out.write_str("--value-type binary"),
            (Some(ValueSchema::Inferred), _) => out.write_str("--infer-schema")?,
            (Some(ValueSchema::File(file)), _) => {
                write!(out, "--schema-file (checksum {:08x})", file.checksum)?
            }
        }
        out.write_str(if self.is_binary { " and --value-type binary" } else { "" })
    }
}

impl StoredFile {
    pub(super) fn new(source: &FileSource) -> StoredFile {
        let json = serde_json::to_vec(source).expect("it has no maps");
        let compressed = zstd::bulk::compress(&json, 9).expect("any bytes can be compressed");
        StoredFile { checksum: checksum(&json), contents: Some(BASE64_STANDARD.encode(compressed)) }
    }

    /// `given` is the command's own file.
    pub(super) fn open(&self, given: Option<&StoredFile>) -> Result<SchemaFile, TableError> {
        let contents = given.filter(|given| *given == self).unwrap_or(self).contents.as_ref();
        let contents = contents.ok_or_else(|| {
            TableError::paused(
                "the table was written with a schema file that is too large to be stored in it",
                "specify it with --schema-file",
            )
        })?;
        let source = || {
            let json = zstd::bulk::decompress(&BASE64_STANDARD.decode(contents).ok()?, SOURCE_BYTES_MAX);
            serde_json::from_slice::<FileSource>(&json.ok()?).ok()
        };
        source().ok_or("it is damaged".to_owned()).and_then(|source| source.open()).map_err(|reason| {
            let problem =
                format!("the schema file in the table's {DECODING_PROPERTY} cannot be used ({reason})");
            TableError::paused(problem, "specify it with --schema-file")
        })
    }
}

fn is_not_stored(contents: &Option<String>) -> bool {
    contents.as_ref().is_none_or(|contents| contents.len() > FILES_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An Avro schema whose documentation has about so many bytes that cannot be compressed.
    fn file(seed: u32, bytes: u32) -> StoredFile {
        let words =
            (0..bytes / 4).map(|n| format!("{:08x}", checksum(format!("{seed} {n}").repeat(9).as_bytes())));
        let text =
            format!(r#"{{"type":"enum","name":"E","symbols":["A"],"doc":"{}"}}"#, String::from_iter(words));
        StoredFile::new(&FileSource { format: "AVRO".to_owned(), text, imports: Vec::new(), message: None })
    }

    fn after(files: &[StoredFile]) -> TableDecoding {
        let methods =
            files.iter().map(|it| Method { is_binary: false, schema: Some(ValueSchema::File(it.clone())) });
        let property = methods.fold(TableDecoding::default(), |it, method| it.changed_to(method)).encode();
        assert!(property.len() < FILES_BYTES_MAX + 2000);
        serde_json::from_str(&property).unwrap()
    }

    #[test]
    fn the_oldest_files_are_forgotten_first() {
        let files = Vec::from_iter((0..5).map(|seed| file(seed, 50_000)));
        let schemas = Vec::from_iter(after(&files).earlier.into_iter().map(|method| method.schema));
        assert_eq!(schemas, [Some(ValueSchema::File(files[3].clone())), None]);
    }

    #[test]
    fn only_a_file_that_is_too_large_must_be_given_again() {
        for (bytes, is_stored) in [(1000, true), (300_000, false)] {
            let given = file(0, bytes);
            let Some(ValueSchema::File(stored)) = after(std::slice::from_ref(&given)).current.schema else {
                panic!()
            };
            assert_eq!((stored.open(None).is_ok(), stored.open(Some(&given)).is_ok()), (is_stored, true));
        }
    }
}
