//! Messages as bytes and in Protobuf's JSON mapping.

use std::io;

use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage as _, SerializeOptions};

use super::pool::Pool;
use super::scan::{scan, type_of_url, undecodable};
use crate::Error;
use crate::json::Json;
use crate::limits::{self, PROTOBUF_JSON_BYTES};

/// What a record may take however small it is: enough for a type with all the fields that a schema has room for.
const STEPS_MIN: usize = 100_000;

pub(super) fn validate(pool: &Pool, name: &str, bytes: &[u8]) -> Result<(), Error> {
    scan(pool, &pool.message(name)?, bytes).map(drop)
}

pub(super) fn read(pool: &Pool, name: &str, bytes: &[u8]) -> Result<Record, Error> {
    let kind = pool.message(name)?;
    let (findings, steps) = (scan(pool, &kind, bytes)?, limits::record_steps(STEPS_MIN, bytes));
    if findings.has_false_any {
        return Err(Error::Invalid("its google.protobuf.Any is not Protobuf's".to_owned()));
    }
    if findings.steps > steps {
        return Err(Error::Limit(format!("showing it as JSON takes more than {steps} steps")));
    }
    let message = DynamicMessage::decode(kind.clone(), bytes).map_err(|error| undecodable(&kind, &error))?;
    Ok(Record { message, has_maps: findings.has_maps })
}

pub(super) fn from_json(pool: &Pool, name: &str, json: &str) -> Result<Vec<u8>, Error> {
    let kind = pool.message(name)?;
    // It bounds the depth.
    Json::parse(json)?;
    let message = DynamicMessage::deserialize(kind.clone(), &mut serde_json::Deserializer::from_str(json))
        .map_err(|error| Error::Invalid(format!("it is no {}: {error}", kind.full_name())))?;
    let bytes = message.encode_to_vec();
    scan(pool, &kind, &bytes)?;
    Ok(bytes)
}

/// A message that has its required fields and is not too deep.
pub(super) struct Record {
    message: DynamicMessage,
    has_maps: bool,
}

impl Record {
    /// With the fields that have their default values, as Confluent's tools print it.
    pub(super) fn to_json(&self) -> Result<String, Error> {
        let mut serializer = serde_json::Serializer::new(Bounded(Vec::new()));
        let options = SerializeOptions::new().skip_default_fields(false);
        self.message.serialize_with_options(&mut serializer, &options).map_err(|error| {
            match error.is_io() {
                true => Error::Limit(format!("as JSON it has more than {PROTOBUF_JSON_BYTES} bytes")),
                false => Error::Invalid(format!("it has no form in JSON: {error}")),
            }
        })?;
        let text = String::from_utf8(serializer.into_inner().0).expect("JSON is UTF-8");
        // The library prints maps in an order that changes from one time to the next.
        if self.has_maps
            && let Ok(mut json) = Json::parse(&text)
        {
            sort_maps(&mut json, &self.message.descriptor());
            return Ok(json.to_string());
        }
        Ok(text)
    }
}

fn sort_maps(json: &mut Json, kind: &MessageDescriptor) {
    let packed = json.get("@type").and_then(Json::as_str).and_then(|url| type_of_url(kind, url));
    let kind = packed.as_ref().unwrap_or(kind);
    match json {
        Json::Array(items) => items.iter_mut().for_each(|item| sort_maps(item, kind)),
        Json::Object(members) => {
            if kind.is_map_entry() {
                members.sort_by(|a, b| a.0.cmp(&b.0));
            }
            for (name, value) in members {
                let field =
                    if kind.is_map_entry() { kind.get_field(2) } else { kind.get_field_by_json_name(name) };
                if let Some(inner) =
                    field.map(|field| field.kind()).as_ref().and_then(|kind| kind.as_message())
                {
                    sort_maps(value, inner);
                }
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

/// Two bytes of a record can be a message with a thousand default values.
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > PROTOBUF_JSON_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
