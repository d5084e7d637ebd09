//! From the bytes of a message that was scanned to JSON: with the fields that have their default values, as Confluent's tools print it, and
//! with maps in the order of their keys.

use std::collections::{BTreeMap, HashMap};
use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde::Serialize;

use super::{Form, from_json, is_null_value};
use crate::fault::Fault;
use crate::json::Quoted;
use crate::limits::{PROTOBUF_JSON_BYTES, deeper};
use crate::protobuf::scan::{delimited, type_of_url};

/// The occurrences of a field, without keys and lengths. Of a single scalar the last counts, and those of a single message add up.
type Parts<'a> = [&'a [u8]];

pub(super) fn print(kind: &MessageDescriptor, bytes: &[u8], steps: usize) -> Result<String, Fault> {
    let mut printer = Printer { json: String::new(), steps_left: steps };
    printer.message(kind, &[bytes], 0)?;
    Ok(printer.json)
}

struct Printer {
    json: String,
    /// The scan has not seen the values that a map leaves out, nor an `Any` whose type and value come in different parts.
    steps_left: usize,
}

impl Printer {
    fn message(&mut self, kind: &MessageDescriptor, parts: &Parts<'_>, depth: usize) -> Result<(), Fault> {
        let (depth, fields) = (deeper(depth)?, Fields::read(kind, parts)?);
        match Form::of(kind) {
            Form::Object | Form::Empty => {
                self.put('{')?;
                self.members(kind, &fields, depth)?;
                self.put('}')
            }
            Form::Wrapper(only) => self.field(&only, fields.get(1), depth),
            Form::Value => match fields.0.keys().next().and_then(|number| kind.get_field(*number)) {
                Some(set)
                    if set.kind() == Kind::Double
                        && !f64::from_le_bytes(fixed(last(fields.get(2)))).is_finite() =>
                {
                    Err(Fault::invalid("JSON cannot show NaN or infinity in a google.protobuf.Value"))
                }
                Some(set) => self.field(&set, fields.get(set.number()), depth),
                None => self.put("null"),
            },
            Form::Text => {
                self.put(Quoted(&text(kind, parts).ok_or_else(|| Fault::invalid("it has no form in JSON"))?))
            }
            Form::Any => self.any(kind, &fields, depth),
        }
    }

    fn members(&mut self, kind: &MessageDescriptor, fields: &Fields<'_>, depth: usize) -> Result<(), Fault> {
        let left = self.steps_left.checked_sub(kind.fields().len());
        self.steps_left = left.ok_or_else(|| Fault::limit("showing it as JSON takes too many steps"))?;
        for field in kind.fields() {
            let parts = fields.get(field.number());
            if !parts.is_empty() || !field.supports_presence() {
                self.key(field.json_name())?;
                self.field(&field, parts, depth).map_err(|fault| fault.in_field(field.json_name()))?;
            }
        }
        Ok(())
    }

    fn any(&mut self, kind: &MessageDescriptor, fields: &Fields<'_>, depth: usize) -> Result<(), Fault> {
        let (url, value) = (string(last(fields.get(1)))?, [last(fields.get(2))]);
        let packed = type_of_url(kind, url).filter(|_| url.contains('/'));
        let packed =
            packed.ok_or_else(|| Fault::invalid("the schema lacks the type that is packed in it"))?;
        self.put(format_args!("{{\"@type\":{}", Quoted(url)))?;
        if matches!(Form::of(&packed), Form::Object) {
            self.members(&packed, &Fields::read(&packed, &value)?, depth)?;
        } else {
            self.key("value")?;
            self.message(&packed, &value, depth)?;
        }
        self.put('}')
    }

    fn field(&mut self, field: &FieldDescriptor, parts: &Parts<'_>, depth: usize) -> Result<(), Fault> {
        match &field.kind() {
            Kind::Message(entry) if field.is_map() => self.map(entry, parts, depth),
            kind if field.is_list() => {
                self.put('[')?;
                for (index, part) in parts.iter().enumerate() {
                    self.put(if index > 0 { "," } else { "" })?;
                    self.value(kind, &[part], depth).map_err(|fault| fault.in_item(index))?;
                }
                self.put(']')
            }
            kind => self.value(kind, parts, depth),
        }
    }

    fn map(&mut self, entry: &MessageDescriptor, parts: &Parts<'_>, depth: usize) -> Result<(), Fault> {
        let (keys, values) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
        let mut sorted = BTreeMap::new();
        for part in parts {
            let pair = Fields::read(entry, &[part])?;
            let key = match keys {
                Kind::String => string(last(pair.get(1)))?.to_owned(),
                _ => scalar(&keys, last(pair.get(1)))?.replace('"', ""),
            };
            sorted.insert(key, pair.get(2).to_vec());
        }
        self.put('{')?;
        for (key, parts) in sorted {
            self.key(&key)?;
            self.value(&values, &parts, depth).map_err(|fault| fault.in_field(&key))?;
        }
        self.put('}')
    }

    fn value(&mut self, kind: &Kind, parts: &Parts<'_>, depth: usize) -> Result<(), Fault> {
        match kind {
            Kind::Message(kind) => self.message(kind, parts, depth),
            _ => self.put(scalar(kind, last(parts))?),
        }
    }

    fn key(&mut self, key: &str) -> Result<(), Fault> {
        let comma = if self.json.ends_with('{') { "" } else { "," };
        self.put(format_args!("{comma}{}:", Quoted(key)))
    }

    /// Two bytes of a record can be a message with a thousand default values.
    fn put(&mut self, text: impl Display) -> Result<(), Fault> {
        write!(self.json, "{text}").expect("a string takes all");
        if self.json.len() > PROTOBUF_JSON_BYTES {
            return Err(Fault::limit(format!("as JSON it has more than {PROTOBUF_JSON_BYTES} bytes")));
        }
        Ok(())
    }
}

/// The known fields that a message has, by number.
struct Fields<'a>(BTreeMap<u32, Vec<&'a [u8]>>);

impl<'a> Fields<'a> {
    fn read(kind: &MessageDescriptor, parts: &Parts<'a>) -> Result<Self, Fault> {
        let (mut fields, mut oneofs) = (BTreeMap::<_, Vec<_>>::new(), HashMap::new());
        for mut bytes in parts.iter().copied() {
            while !bytes.is_empty() {
                let (number, wire) = decode_key(&mut bytes).map_err(Fault::invalid)?;
                if wire == WireType::EndGroup {
                    break;
                }
                let mut part = take(number, wire, &mut bytes)?;
                let Some(field) = kind.get_field(number) else { continue };
                let earlier =
                    field.containing_oneof().and_then(|it| oneofs.insert(it.name().to_owned(), number));
                if let Some(other) = earlier.filter(|other| *other != number) {
                    fields.remove(&other);
                }
                let (found, of_item) = (fields.entry(number).or_default(), field.kind().wire_type());
                if wire == WireType::LengthDelimited && of_item != wire {
                    while !part.is_empty() {
                        found.push(take(number, of_item, &mut part)?);
                    }
                } else {
                    found.push(part);
                }
            }
        }
        Ok(Self(fields))
    }

    fn get(&self, number: u32) -> &Parts<'a> {
        self.0.get(&number).map_or(&[], Vec::as_slice)
    }
}

/// A group keeps the key that ends it.
fn take<'a>(number: u32, wire: WireType, bytes: &mut &'a [u8]) -> Result<&'a [u8], Fault> {
    if wire == WireType::LengthDelimited {
        return delimited(bytes).map_err(Fault::invalid);
    }
    let before = *bytes;
    skip_field(wire, number, bytes, DecodeContext::default()).map_err(Fault::invalid)?;
    Ok(&before[..before.len() - bytes.len()])
}

/// A message of [`Form::Text`], if that text means the same message.
fn text(kind: &MessageDescriptor, parts: &Parts<'_>) -> Option<String> {
    let message = DynamicMessage::decode(kind.clone(), &*parts.concat()).ok()?;
    let text = serde_json::to_value(&message).ok()?.as_str()?.to_owned();
    (from_json::from_text(kind, &text).ok()? == message.encode_to_vec()).then_some(text)
}

/// No bytes stand for the default value.
fn scalar(kind: &Kind, bytes: &[u8]) -> Result<String, Fault> {
    let varint = || decode_varint(&mut &*bytes).unwrap_or(0);
    let zigzag = |number: u64| (number >> 1).cast_signed() ^ -(number & 1).cast_signed();
    Ok(match kind {
        Kind::Bool => (varint() != 0).to_string(),
        Kind::Int32 => (varint() as i32).to_string(),
        Kind::Uint32 => (varint() as u32).to_string(),
        Kind::Sint32 => zigzag(u64::from(varint() as u32)).to_string(),
        Kind::Fixed32 => u32::from_le_bytes(fixed(bytes)).to_string(),
        Kind::Sfixed32 => i32::from_le_bytes(fixed(bytes)).to_string(),
        Kind::Int64 => format!("\"{}\"", varint().cast_signed()),
        Kind::Uint64 => format!("\"{}\"", varint()),
        Kind::Sint64 => format!("\"{}\"", zigzag(varint())),
        Kind::Fixed64 => format!("\"{}\"", u64::from_le_bytes(fixed(bytes))),
        Kind::Sfixed64 => format!("\"{}\"", i64::from_le_bytes(fixed(bytes))),
        Kind::Float => float(f32::from_le_bytes(fixed(bytes))),
        Kind::Double => float(f64::from_le_bytes(fixed(bytes))),
        Kind::String => Quoted(string(bytes)?).to_string(),
        Kind::Bytes | Kind::Message(_) => format!("\"{}\"", BASE64_STANDARD.encode(bytes)),
        Kind::Enum(_) if is_null_value(kind) && varint() == 0 => "null".to_owned(),
        Kind::Enum(kind) => {
            let number = if bytes.is_empty() { kind.default_value().number() } else { varint() as i32 };
            kind.get_value(number).map_or_else(|| number.to_string(), |it| Quoted(it.name()).to_string())
        }
    })
}

fn float(number: impl Into<f64> + Serialize + Copy) -> String {
    match crate::number::non_finite_word(number.into()) {
        Some(word) => Quoted(word).to_string(),
        None => serde_json::to_string(&number).expect("a number is JSON"),
    }
}

fn string(bytes: &[u8]) -> Result<&str, Fault> {
    str::from_utf8(bytes).map_err(|_| Fault::invalid("a string is not UTF-8"))
}

fn fixed<const SIZE: usize>(bytes: &[u8]) -> [u8; SIZE] {
    bytes.try_into().unwrap_or([0; SIZE])
}

fn last<'a>(parts: &Parts<'a>) -> &'a [u8] {
    parts.last().copied().unwrap_or_default()
}
