//! From JSON to the bytes of a message, with its fields in the order of their numbers.

use std::collections::{BTreeMap, HashMap, HashSet};

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};

use super::{Form, is_null_value};
use crate::fault::{Fault, Short, shown};
use crate::json::Json;
use crate::limits::deeper;
use crate::number::{self, Digits, Rounding};
use crate::protobuf::scan::type_of_url;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

type Written = Result<Vec<u8>, Fault>;

pub(super) fn message(kind: &MessageDescriptor, json: &Json, depth: usize) -> Written {
    let (depth, unfit) = (deeper(depth)?, || unfit(&Kind::Message(kind.clone()), json));
    match (Form::of(kind), json) {
        (Form::Object | Form::Empty, Json::Object(members)) => object(kind, members.iter(), depth),
        (Form::Any, Json::Object(members)) => any(kind, json, members, depth),
        (Form::Text, Json::String(text)) => from_text(kind, text).map_err(|error| {
            Fault::invalid(format!(
                "{} is no {}: {}",
                shown(json),
                kind.full_name(),
                Short(&error.to_string())
            ))
        }),
        (Form::Wrapper(only), _) => field(&only, json, depth),
        (Form::Value, _) => {
            let number = match json {
                Json::Null => 1,
                Json::Number(_) => 2,
                Json::String(_) => 3,
                Json::Bool(_) => 4,
                Json::Object(_) => 5,
                Json::Array(_) => 6,
            };
            field(&kind.get_field(number).ok_or_else(unfit)?, json, depth)
        }
        (Form::Object | Form::Empty | Form::Any | Form::Text, _) => Err(unfit()),
    }
}

/// A message of [`Form::Text`].
pub(super) fn from_text(kind: &MessageDescriptor, text: &str) -> serde_json::Result<Vec<u8>> {
    // The library would cut them off.
    let fraction = text.split_once('.').map_or("", |(_, rest)| rest).bytes().take_while(u8::is_ascii_digit);
    if fraction.skip(9).any(|digit| digit != b'0') {
        return Err(serde::de::Error::custom("it has digits beyond nanoseconds"));
    }
    DynamicMessage::deserialize(kind.clone(), serde_json::Value::from(text)).map(|it| it.encode_to_vec())
}

fn object<'a>(
    kind: &MessageDescriptor,
    members: impl Iterator<Item = &'a (String, Json)>,
    depth: usize,
) -> Written {
    let (mut written, mut oneofs) = (BTreeMap::new(), HashMap::new());
    for (key, json) in members {
        let found = kind.get_field_by_json_name(key).or_else(|| kind.get_field_by_name(key));
        let found = found.ok_or_else(|| Fault::invalid(format!("the schema has no field {}", Short(key))))?;
        if *json == Json::Null && !holds_null(&found) {
            continue;
        }
        if let Some(other) = found.containing_oneof().and_then(|it| oneofs.insert(it.name().to_owned(), key))
        {
            return Err(
                Fault::invalid(format!("{} of the same oneof is set too", Short(other))).in_field(key)
            );
        }
        let bytes = field(&found, json, depth).map_err(|fault| fault.in_field(key))?;
        if written.insert(found.number(), bytes).is_some() {
            return Err(Fault::invalid("it is given under both of its names").in_field(key));
        }
    }
    Ok(written.into_values().collect::<Vec<_>>().concat())
}

/// For all other fields, null means that they are not set.
fn holds_null(field: &FieldDescriptor) -> bool {
    let kind = field.kind();
    let is_value = kind.as_message().is_some_and(|kind| matches!(Form::of(kind), Form::Value));
    !field.is_list() && (is_value || is_null_value(&kind))
}

fn any(kind: &MessageDescriptor, json: &Json, members: &[(String, Json)], depth: usize) -> Written {
    let url =
        json.get("@type").and_then(Json::as_str).ok_or_else(|| Fault::invalid("it needs a \"@type\""))?;
    let packed = type_of_url(kind, url).filter(|_| url.contains('/'));
    let packed = packed
        .ok_or_else(|| Fault::invalid(format!("the schema has no type with the URL {}", Short(url))))?;
    let bytes = match (Form::of(&packed), json.get("value")) {
        (Form::Object, _) | (Form::Empty, None) => {
            object(&packed, members.iter().filter(|(key, _)| key != "@type"), depth)?
        }
        (_, Some(value)) if members.len() == 2 => {
            message(&packed, value, depth).map_err(|fault| fault.in_field("value"))?
        }
        _ => return Err(Fault::invalid("it needs a \"value\" beside its \"@type\", and nothing else")),
    };
    let mut out = Vec::new();
    put(1, WireType::LengthDelimited, url.as_bytes(), &mut out);
    if !bytes.is_empty() {
        put(2, WireType::LengthDelimited, &bytes, &mut out);
    }
    Ok(out)
}

fn field(field: &FieldDescriptor, json: &Json, depth: usize) -> Written {
    let (kind, number, mut out) = (field.kind(), field.number(), Vec::new());
    let wire = if field.is_group() { WireType::StartGroup } else { kind.wire_type() };
    match (json, &kind) {
        (Json::Object(members), Kind::Message(entry)) if field.is_map() => {
            return map(number, entry, members, depth);
        }
        (Json::Array(items), _) if field.is_list() => {
            let mut packed = Vec::new();
            for (index, item) in items.iter().enumerate() {
                let bytes = value(&kind, item, depth).map_err(|fault| fault.in_item(index))?;
                if field.is_packed() {
                    packed.extend(bytes);
                } else {
                    put(number, wire, &bytes, &mut out);
                }
            }
            if !packed.is_empty() {
                put(number, WireType::LengthDelimited, &packed, &mut out);
            }
        }
        _ if field.is_map() => {
            return Err(Fault::invalid(format!("it takes an object, not {}", shown(json))));
        }
        _ if field.is_list() => {
            return Err(Fault::invalid(format!("it takes an array, not {}", shown(json))));
        }
        _ => {
            let bytes = value(&kind, json, depth)?;
            let is_default = match &kind {
                Kind::Enum(kind) if kind.default_value().number() != 0 => false,
                _ if wire == WireType::LengthDelimited => bytes.is_empty(),
                _ => bytes.iter().all(|byte| *byte == 0),
            };
            if field.supports_presence() || !is_default {
                put(number, wire, &bytes, &mut out);
            }
        }
    }
    Ok(out)
}

fn map(number: u32, entry: &MessageDescriptor, members: &[(String, Json)], depth: usize) -> Written {
    let (keys, values) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
    let (mut out, mut seen) = (Vec::new(), HashSet::new());
    for (name, json) in members {
        let key = match (&keys, name.parse()) {
            (Kind::Bool, Ok(flag)) => Json::Bool(flag),
            _ => Json::String(name.clone()),
        };
        let (key, mut pair) = (scalar(&keys, &key)?, Vec::new());
        put(1, keys.wire_type(), &key, &mut pair);
        if !seen.insert(key) {
            return Err(Fault::invalid("this key is given twice").in_field(name));
        }
        let bytes = value(&values, json, depth).map_err(|fault| fault.in_field(name))?;
        put(2, values.wire_type(), &bytes, &mut pair);
        put(number, WireType::LengthDelimited, &pair, &mut out);
    }
    Ok(out)
}

/// Without its key and length.
fn value(kind: &Kind, json: &Json, depth: usize) -> Written {
    if let Kind::Message(kind) = kind { message(kind, json, depth) } else { scalar(kind, json) }
}

fn scalar(kind: &Kind, json: &Json) -> Written {
    let bytes = match (kind, json) {
        (Kind::Bool, Json::Bool(flag)) => Some(vec![u8::from(*flag)]),
        (Kind::String, Json::String(text)) => Some(text.clone().into_bytes()),
        (Kind::Bytes, Json::String(text)) => BASE64.decode(text.replace('-', "+").replace('_', "/")).ok(),
        (Kind::Enum(_), Json::Null) if is_null_value(kind) => Some(vec![0]),
        (Kind::Enum(kind), Json::String(name)) => {
            kind.get_value_by_name(name).map(|it| signed(it.number().into()))
        }
        // NaN and the infinities.
        (Kind::Float, Json::String(word)) if Digits::parse(word).is_none() => {
            word.parse().ok().map(|it: f32| it.to_le_bytes().into())
        }
        (Kind::Double, Json::String(word)) if Digits::parse(word).is_none() => {
            word.parse().ok().map(|it: f64| it.to_le_bytes().into())
        }
        (Kind::Float, Json::Number(text) | Json::String(text)) => {
            Some(number::float::<f32>(text, Rounding::Fractions)?.to_le_bytes().into())
        }
        (Kind::Double, Json::Number(text) | Json::String(text)) => {
            Some(number::float::<f64>(text, Rounding::Fractions)?.to_le_bytes().into())
        }
        (_, Json::Number(text) | Json::String(text)) => Digits::parse(text).and_then(|it| integer(kind, &it)),
        _ => None,
    };
    bytes.ok_or_else(|| unfit(kind, json))
}

fn integer(kind: &Kind, digits: &Digits) -> Option<Vec<u8>> {
    let zigzag = |number: i64| signed((number << 1) ^ (number >> 63));
    Some(match kind {
        Kind::Int32 | Kind::Enum(_) => signed(digits.integer::<i32>()?.into()),
        Kind::Int64 => signed(digits.integer()?),
        Kind::Uint32 => signed(digits.integer::<u32>()?.into()),
        Kind::Uint64 => signed(digits.integer::<u64>()?.cast_signed()),
        Kind::Sint32 => zigzag(digits.integer::<i32>()?.into()),
        Kind::Sint64 => zigzag(digits.integer()?),
        Kind::Fixed32 => digits.integer::<u32>()?.to_le_bytes().into(),
        Kind::Fixed64 => digits.integer::<u64>()?.to_le_bytes().into(),
        Kind::Sfixed32 => digits.integer::<i32>()?.to_le_bytes().into(),
        Kind::Sfixed64 => digits.integer::<i64>()?.to_le_bytes().into(),
        _ => return None,
    })
}

/// As a varint.
fn signed(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_varint(number.cast_unsigned(), &mut bytes);
    bytes
}

fn put(number: u32, wire: WireType, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, wire, out);
    if wire == WireType::LengthDelimited {
        encode_varint(bytes.len() as u64, out);
    }
    out.extend(bytes);
    if wire == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, out);
    }
}

fn unfit(kind: &Kind, json: &Json) -> Fault {
    let name = if *kind == Kind::Bytes { "bytes, in base64".to_owned() } else { format!("{kind:?}") };
    Fault::invalid(format!("{} does not suit the type {}", shown(json), name.trim_end_matches(['.', '#'])))
}
