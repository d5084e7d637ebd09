//! A schema in a user's file, and its type.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use ottla_admin::schemas::{
    Reference, Registry, RegistryError, SchemaType, Source, context, without_comments,
};
use ottla_protocol::settings::typed;
use serde_json::Value;

use crate::failure::unreadable;

/// Far more than a registry takes.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The registry's error code.
const INVALID_SCHEMA: i32 = 42201;

#[derive(Debug, Args)]
pub struct FileArgs {
    /// The subject; serializers use TOPIC-value and TOPIC-key
    pub subject: String,
    /// The file with the schema; - is standard input
    file: PathBuf,
    /// The schema type; by default inferred from the file's extension (.avsc, .proto) or content
    #[arg(long = "type", value_name = "TYPE", value_enum, ignore_case = true)]
    kind: Option<TypeArg>,
    /// A schema reference: the name of the type, import or $ref, and its subject and version (the latest by default)
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
    /// Normalizes the schema, so that equivalent definitions are treated as the same schema
    #[arg(long)]
    pub normalize: bool,
    /// Accepts a new subject whose name resembles an existing one
    #[arg(long)]
    pub new: bool,
}

/// [`SchemaType`] on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum TypeArg {
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    #[value(alias = "json-schema")]
    Json,
}

impl From<TypeArg> for SchemaType {
    fn from(kind: TypeArg) -> SchemaType {
        match kind {
            TypeArg::Avro => SchemaType::Avro,
            TypeArg::Protobuf => SchemaType::Protobuf,
            TypeArg::Json => SchemaType::Json,
        }
    }
}

/// The version of a reference that names none.
pub const LATEST: i32 = -1;

fn reference(text: &str) -> Result<Reference, &'static str> {
    let named = text.rsplit_once('=').filter(|(name, place)| !name.is_empty() && !place.is_empty());
    let (name, place) = named.ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    // A subject in a context has colons of its own.
    let (subject, version) = match place.rsplit_once(':') {
        Some((subject, "latest")) => (subject, LATEST),
        Some((subject, number)) if number.parse::<i64>().is_ok() => (subject, super::version(number)?),
        _ => (place, LATEST),
    };
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

impl FileArgs {
    /// # Errors
    /// The file cannot be read, its type is unclear, or a subject that it refers to does not exist.
    pub async fn source(&self, registry: &Registry) -> Result<Source> {
        let (kind, text) = load(&self.file, self.kind.map(SchemaType::from))?;
        let mut references = self.reference.clone();
        // Not every registry takes -1.
        for reference in references.iter_mut().filter(|reference| reference.version == LATEST) {
            let context = if reference.subject.starts_with(":.") { "" } else { context(&self.subject) };
            let latest = registry.version(&format!("{context}{}", reference.subject), None, false).await;
            reference.version = latest.with_context(|| format!("--reference {}", reference.name))?.version;
        }
        Ok(Source { kind, text, references })
    }

    /// Adds the file's name to a registry's error about its text.
    pub fn explain(&self, error: RegistryError) -> anyhow::Error {
        match error {
            RegistryError::Refused { code: INVALID_SCHEMA, .. } => {
                anyhow::Error::new(error).context(name(&self.file))
            }
            error => error.into(),
        }
    }
}

fn name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}

/// The type and the text of the schema in a file.
///
/// # Errors
/// The file cannot be read, or its type is unclear.
pub fn load(path: &Path, kind: Option<SchemaType>) -> Result<(SchemaType, String)> {
    let bytes = read(path).with_context(|| unreadable(name(path)))?;
    text(&bytes).and_then(|text| prepare(path, &text, kind)).with_context(|| name(path))
}

/// Like [`load`], for a schema that is not in a file of its own.
///
/// # Errors
/// Its type is unclear.
pub fn of_text(text: &str, kind: Option<SchemaType>) -> Result<(SchemaType, String)> {
    prepare(Path::new(""), text, kind)
}

fn prepare(path: &Path, text: &str, kind: Option<SchemaType>) -> Result<(SchemaType, String)> {
    let kind = match kind {
        Some(kind) => kind,
        None => {
            type_of(path, text)?.context("cannot infer the schema type: use --type avro, protobuf or json")?
        }
    };
    // Registries store no comments, and differ in where they allow them.
    Ok((
        kind,
        if kind == SchemaType::Protobuf {
            text.to_owned()
        } else {
            without_comments(text).trim_end().to_owned()
        },
    ))
}

pub(super) fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let file: Box<dyn std::io::Read> = match path == Path::new("-") {
        true => Box::new(std::io::stdin()),
        false => Box::new(std::fs::File::open(typed::path(path))?),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The same however it was saved: some registries tell schemas apart by their bytes.
pub(super) fn text(bytes: &[u8]) -> Result<String> {
    if bytes.len() as u64 > FILE_BYTES_MAX {
        bail!("the file exceeds the maximum schema size of {FILE_BYTES_MAX} bytes");
    }
    let text = ottla_protocol::text::decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    if text.trim().is_empty() {
        bail!("the file is empty");
    }
    Ok(text.trim_end().to_owned())
}

/// `None` if the type cannot be inferred.
pub(super) fn type_of(path: &Path, text: &str) -> Result<Option<SchemaType>> {
    let ending = path.extension().map(|ending| ending.to_string_lossy().to_lowercase());
    match ending.as_deref() {
        Some("avsc") => return Ok(Some(SchemaType::Avro)),
        Some("proto") => return Ok(Some(SchemaType::Protobuf)),
        _ => {}
    }
    let text = without_comments(text);
    let seems_json = ending.as_deref() == Some("json") || text.trim_start().starts_with(['{', '[', '"']);
    let kind = match serde_json::from_str(&text) {
        Ok(json) => type_of_json(&json),
        Err(error) if seems_json => bail!("it is not JSON: {error}"),
        Err(_) => {
            let keywords = [
                "syntax", "edition", "package", "import", "option", "message", "enum", "service", "extend",
                ";",
            ];
            keywords.iter().any(|word| text.trim_start().starts_with(word)).then_some(SchemaType::Protobuf)
        }
    };
    Ok(kind)
}

/// `None` for what both have, such as `{"type": "string"}`.
fn type_of_json(schema: &Value) -> Option<SchemaType> {
    let Value::Object(members) = schema else {
        return Some(if schema.is_boolean() { SchemaType::Json } else { SchemaType::Avro });
    };
    let of_json =
        ["properties", "definitions", "oneOf", "anyOf", "allOf", "enum", "const", "required", "title"];
    match schema["type"].as_str() {
        Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes") => {
            Some(SchemaType::Avro)
        }
        Some("object" | "integer" | "number") => Some(SchemaType::Json),
        _ if members.keys().any(|key| key.starts_with('$') || of_json.contains(&key.as_str())) => {
            Some(SchemaType::Json)
        }
        _ if members.contains_key("logicalType") => Some(SchemaType::Avro),
        _ => members.get("items").filter(|items| !items.is_array()).and_then(type_of_json),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_is_told_by_the_ending_or_the_content_and_never_guessed() {
        for (path, text, kind) in [
            ("a.AVSC", r#"{"type":"string"}"#, Some("AVRO")),
            ("a.json", r#"{"type":"string"}"#, None),
            ("a.json", r#"{"type":"record","name":"A","fields":[]}"#, Some("AVRO")),
            ("-", r#"["null","int"]"#, Some("AVRO")),
            ("-", r#"{"type":"array","items":{"type":"object"}}"#, Some("JSON")),
            ("-", r#"{"$schema":"x","type":"string"}"#, Some("JSON")),
            ("-", "// Ours.\nmessage A {}", Some("PROTOBUF")),
            ("-", r#"{"type":"record""#, None),
            ("a.json", "// Ours.\n{}", None),
            ("a.avro", "/* Ours; */ {// Old.\n\"type\":\"long\"} // End.", Some("AVRO")),
            ("a.json", "// Ours.\n{\"$id\":\"http://a/*\"}", Some("JSON")),
            ("-", "# Ours.\n{}", None),
            ("-", "hello", None),
        ] {
            assert_eq!(type_of(Path::new(path), text).ok().flatten().map(SchemaType::name), kind, "{text}");
        }
    }

    #[test]
    fn a_file_is_the_same_however_it_is_saved() {
        let saved = "\u{feff}// ä\r\nmessage A {}\r\n\r\n";
        for bytes in [saved.into(), saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()] {
            assert_eq!(text(&bytes).unwrap(), "// ä\nmessage A {}");
        }
    }

    #[test]
    fn a_reference_may_have_a_context_and_a_version() {
        for (text, subject, version) in [
            ("a=s", "s", -1),
            ("a=s:latest", "s", -1),
            ("a=:.eu:s", ":.eu:s", -1),
            ("a=:.eu:s:2", ":.eu:s", 2),
        ] {
            assert_eq!(
                reference(text),
                Ok(Reference { name: "a".to_owned(), subject: subject.to_owned(), version })
            );
        }
        assert!(["a", "=s", "a=", "a=s:0"].into_iter().all(|text| reference(text).is_err()));
    }
}
