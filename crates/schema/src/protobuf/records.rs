//! Messages as bytes and in Protobuf's JSON mapping.

use std::io;

use prost_reflect::prost::{DecodeError, Message as _};
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage as _, SerializeOptions, Value};

use super::pool::Pool;
use crate::Error;
use crate::json::Json;
use crate::limits::{DEPTH, PROTOBUF_JSON_BYTES, deeper};

/// Fields that the type does not have are skipped, as by every reader of Protobuf.
pub(super) fn read(pool: &Pool, name: &str, bytes: &[u8]) -> Result<Record, Error> {
    let kind = pool.message(name)?;
    let message = DynamicMessage::decode(kind.clone(), bytes).map_err(|error| undecodable(&kind, &error))?;
    Record::checked(pool, message)
}

pub(super) fn from_json(pool: &Pool, name: &str, json: &str) -> Result<Vec<u8>, Error> {
    let kind = pool.message(name)?;
    // It bounds the depth.
    Json::parse(json)?;
    let message = DynamicMessage::deserialize(kind.clone(), &mut serde_json::Deserializer::from_str(json))
        .map_err(|error| Error::Invalid(format!("it is no {}: {error}", kind.full_name())))?;
    Ok(Record::checked(pool, message)?.message.encode_to_vec())
}

/// A message that has its required fields and is not too deep.
pub(super) struct Record {
    message: DynamicMessage,
    has_maps: bool,
}

impl Record {
    fn checked(pool: &Pool, message: DynamicMessage) -> Result<Self, Error> {
        let mut has_maps = false;
        check(pool, &message, 0, &mut has_maps)?;
        Ok(Self { message, has_maps })
    }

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

fn undecodable(kind: &MessageDescriptor, error: &DecodeError) -> Error {
    // prost tells the kind of an error in its text alone.
    let text = error.to_string();
    if text.contains("recursion limit") {
        return Error::Limit(format!("it is nested more than {DEPTH} levels deep"));
    }
    let reason = text.trim_start_matches("failed to decode Protobuf message: ");
    Error::Invalid(format!("it is no {}: {reason}", kind.full_name()))
}

fn check(pool: &Pool, message: &DynamicMessage, depth: usize, has_maps: &mut bool) -> Result<(), Error> {
    let (kind, depth) = (message.descriptor(), deeper(depth)?);
    if let Some(field) = pool.required(&kind).iter().find(|field| !message.has_field(field)) {
        return Err(Error::Invalid(format!("it lacks the required field {}", field.full_name())));
    }
    // The library unpacks these when it prints them, and counts their depth anew each time.
    if let Some(packed) = unpack(message)? {
        check(pool, &packed, depth, has_maps)?;
    }
    for (_, value) in message.fields() {
        *has_maps |= value.as_map().is_some_and(|map| map.len() > 1);
        let items = value
            .as_list()
            .into_iter()
            .flatten()
            .chain(value.as_map().into_iter().flat_map(|map| map.values()));
        for inner in items.chain([value]).filter_map(Value::as_message) {
            check(pool, inner, depth, has_maps)?;
        }
    }
    Ok(())
}

/// What is in it, if it is an `Any` of a known type.
fn unpack(message: &DynamicMessage) -> Result<Option<DynamicMessage>, Error> {
    let kind = message.descriptor();
    if kind.full_name() != "google.protobuf.Any" {
        return Ok(None);
    }
    let any: prost_reflect::prost_types::Any =
        message.transcode_to().map_err(|error| undecodable(&kind, &error))?;
    let Some(packed) = type_of_url(&kind, &any.type_url) else { return Ok(None) };
    DynamicMessage::decode(packed.clone(), &*any.value)
        .map(Some)
        .map_err(|error| undecodable(&packed, &error))
}

fn type_of_url(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit('/').next()?)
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
