//! The JSON of Kafka Connect, which embeds its schema in each record: `{"schema": ..., "payload": ...}`.

use std::sync::Arc;

use serde::de::IgnoredAny;

use super::cache::Cache;
use super::graph::{Graph, Id, Node, Shape};
use super::{Field, Reader, Type, logical};
use crate::json::Json;
use crate::limits::SCHEMA_BYTES;

/// Enough for the schemas of a thousand Debezium topics.
const CACHE_BYTES_MAX: usize = 64 << 20;

/// Opens envelopes. A schema is usually much longer than its payload, so a known one is only compared.
#[derive(Debug, Default)]
pub struct Envelopes(Cache);

impl Envelopes {
    /// The reader for the embedded schema, and the payload. `None` for all other bytes, including an envelope
    /// whose schema is null.
    pub fn open<'a>(&self, bytes: &'a [u8]) -> Option<(Arc<Reader>, &'a [u8])> {
        let (mut rest, mut schema, mut payload, mut known) = (bytes, None, None, None);
        for separator in ["{", ","] {
            rest = after(rest, separator)?;
            if let Some(member) = after(rest, "\"schema\"") {
                rest = after(member, ":")?.trim_ascii_start();
                known = self.0.get(rest);
                schema =
                    rest.split_off(..known.as_ref().map(|(_, size)| *size).or_else(|| value_size(rest))?);
            } else {
                rest = after(after(rest, "\"payload\"")?, ":")?;
                payload = rest.split_off(..value_size(rest)?);
            }
        }
        let (schema, payload) = schema.zip(payload).filter(|_| rest.trim_ascii() == b"}")?;
        let reader = match known {
            Some((reader, _)) => reader,
            None => self.0.insert(schema, Reader::of_connect(graph(schema)?), CACHE_BYTES_MAX),
        };
        Some((reader, payload))
    }
}

fn after<'a>(bytes: &'a [u8], token: &str) -> Option<&'a [u8]> {
    bytes.trim_ascii_start().strip_prefix(token.as_bytes())
}

/// The size of the JSON value with which `bytes` begin.
fn value_size(bytes: &[u8]) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter::<IgnoredAny>();
    values.next()?.ok().map(|_| values.byte_offset())
}

fn graph(schema: &[u8]) -> Option<Graph> {
    let text = str::from_utf8(schema).ok().filter(|text| text.len() <= SCHEMA_BYTES)?;
    let mut nodes = Vec::new();
    let root = add(&Json::parse(text).ok()?, &mut nodes)?;
    Some(Graph::new(nodes, root))
}

fn add(schema: &Json, nodes: &mut Vec<Node>) -> Option<Id> {
    let (name, mut float) = (schema.get("name").and_then(Json::as_str).unwrap_or_default(), None);
    let shape = match schema.get("type")?.as_str()? {
        "boolean" => Shape::Scalar(Type::Bool),
        "int8" | "int16" | "int32" => Shape::Scalar(Type::Int),
        "int64" => Shape::Scalar(Type::Long),
        keyword @ ("float" | "float32" | "double" | "float64") => {
            float = Some(if matches!(keyword, "float" | "float32") { Type::Float } else { Type::Double });
            Shape::Scalar(Type::Number)
        }
        "string" => Shape::Scalar(Type::String),
        "bytes" => Shape::Scalar(Type::Bytes),
        "array" => Shape::List(add(schema.get("items")?, nodes)?),
        "map" => Shape::Map(add(schema.get("values")?, nodes)?),
        "struct" => {
            let Json::Array(fields) = schema.get("fields")? else { return None };
            let field =
                |it: &Json| Some((Field::new(it.get("field")?.as_str()?, Type::Json), add(it, nodes)?));
            Shape::Record(name.to_owned(), fields.iter().map(field).collect::<Option<_>>()?)
        }
        _ => return None,
    };
    nodes.push(Node {
        logical: float.or_else(|| logical::named(name, &shape, schema.get("parameters"))),
        shape,
    });
    Some(nodes.len() - 1)
}
