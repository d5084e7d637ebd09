//! Decoded values, and their readable text and JSON.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{self, Write as _};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;

use super::{Decimal, RecordType, Timestamp, Unit, parse, time};
use crate::Error;
use crate::json::Quoted;
use crate::number::non_finite_word;

#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// A field of a [`Record`] that is not set in Protobuf, or is missing in JSON.
    Absent,
    Null,
    Bool(bool),
    Int(i64),
    Float(f32),
    Double(f64),
    Decimal(Decimal),
    /// The exact text of a JSON number that is not an `i64`, or of a decimal that does not fit its type.
    Number(Cow<'a, str>),
    String(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// Days since 1970.
    Date(i32),
    /// The time since midnight. MySQL's times may be negative or exceed a day.
    Time(i64, Unit),
    Timestamp(Timestamp),
    List(Vec<Value<'a>>),
    /// A map, or a JSON object without a schema.
    Map(Members<'a>),
    Record(Record<'a>),
    /// `index` refers to the branches of `Type::Union`.
    Union {
        index: usize,
        name: &'a str,
        value: Box<Value<'a>>,
    },
}

/// The keys are unique.
pub type Members<'a> = Vec<(Cow<'a, str>, Value<'a>)>;

#[derive(Clone, Debug, PartialEq)]
pub struct Record<'a> {
    pub kind: &'a RecordType,
    /// One for each field.
    pub values: Vec<Value<'a>>,
    /// The members of a JSON object that its schema does not declare.
    pub undeclared: Members<'a>,
}

impl<'a> Value<'a> {
    /// Parses JSON without a schema. A byte order mark is skipped.
    pub fn parse_json(bytes: &'a [u8]) -> Result<Self, Error> {
        Ok(parse::document(bytes)?)
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null | Self::Absent)
    }

    /// Whether it has nothing but nulls, and lists and maps without other values.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::List(items) => items.iter().all(Self::is_empty),
            Self::Map(members) => members.iter().all(|(_, value)| value.is_empty()),
            value => value.is_null(),
        }
    }

    /// The value without the union around it.
    pub fn inner(&self) -> &Self {
        if let Self::Union { value, .. } = self { value } else { self }
    }

    /// A member of a record or map, also within a union. The name of a union's branch selects its value.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let members = match self {
            Self::Union { name: branch, value, .. } => {
                return if *branch == name { Some(value) } else { value.get(name) };
            }
            Self::Record(record) => {
                let fields = &record.kind.fields;
                let declared = fields.iter().position(|field| field.name == name);
                match declared.or_else(|| fields.iter().position(|field| field.is_named(name))) {
                    Some(index) => return record.values.get(index),
                    None => &record.undeclared,
                }
            }
            Self::Map(members) => members,
            _ => return None,
        };
        members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// The members of a record or map, also within a union. Absent fields are included.
    pub fn members(&self) -> impl Iterator<Item = (&str, &Value<'a>)> {
        let (fields, values, others) = match self.inner() {
            Self::Record(record) => (&record.kind.fields[..], &record.values[..], &record.undeclared[..]),
            Self::Map(members) => (&[][..], &[][..], &members[..]),
            _ => Default::default(),
        };
        let declared = fields.iter().map(|field| field.name.as_str()).zip(values);
        declared.chain(others.iter().map(|(key, value)| (&**key, value)))
    }

    /// The double that is nearest to a number of any kind.
    pub fn as_f64(&self) -> Option<f64> {
        match self.inner() {
            Self::Int(number) => Some(*number as f64),
            Self::Float(number) => Some(f64::from(*number)),
            Self::Double(number) => Some(*number),
            Self::Decimal(_) | Self::Number(_) => self.to_text().parse().ok(),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self.inner() { Some(text) } else { None }
    }

    /// The same as [`Self::to_json`], but a scalar has no quotes or escapes.
    pub fn to_text(&self) -> Cow<'_, str> {
        if let Self::String(text) | Self::Number(text) = self.inner() {
            return Cow::Borrowed(text);
        }
        let mut text = String::new();
        self.write(&mut text, "").expect("a string takes any text");
        text.into()
    }

    /// Compact JSON with exact numbers, times in ISO 8601 and bytes in Base64. Absent fields are omitted.
    pub fn to_json(&self) -> String {
        let mut json = String::new();
        self.write_json(&mut json);
        json
    }

    pub fn write_json(&self, out: &mut String) {
        self.write(out, "\"").expect("a string takes any text");
    }

    /// `quote` surrounds a scalar for which JSON has no type.
    fn write(&self, out: &mut String, quote: &str) -> fmt::Result {
        let mut float = |wide: f64, shortest: &dyn fmt::Debug| match non_finite_word(wide) {
            Some(word) => write!(out, "{quote}{word}{quote}"),
            None => write!(out, "{shortest:?}"),
        };
        match self {
            Self::Absent | Self::Null => out.write_str("null"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Int(number) => write!(out, "{number}"),
            Self::Float(number) => float(f64::from(*number), number),
            Self::Double(number) => float(*number, number),
            Self::Decimal(number) => write!(out, "{number}"),
            Self::Number(text) => out.write_str(text),
            Self::String(text) => write!(out, "{}", Quoted(text)),
            Self::Bytes(bytes) => {
                write!(out, "{quote}{}{quote}", Base64Display::new(bytes, &BASE64_STANDARD))
            }
            Self::Date(days) => write!(out, "{quote}{}{quote}", time::Date((*days).into())),
            Self::Time(count, unit) => {
                write!(out, "{quote}{}{quote}", time::Time(i128::from(*count) * i128::from(unit.nanos())))
            }
            Self::Timestamp(timestamp) => write!(out, "{quote}{timestamp}{quote}"),
            Self::Union { value, .. } => value.write(out, quote),
            Self::List(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    item.write_json(out);
                }
                out.write_char(']')
            }
            Self::Map(_) | Self::Record(_) => {
                out.push('{');
                let present = self.members().filter(|(_, value)| !matches!(value, Self::Absent));
                for (index, (name, value)) in present.enumerate() {
                    write!(out, "{}{}:", if index > 0 { "," } else { "" }, Quoted(name))?;
                    value.write_json(out);
                }
                out.write_char('}')
            }
        }
    }

    pub(crate) fn integer(&self, member: &str) -> Option<i64> {
        if let Self::Int(number) = self.get(member)? { Some(*number) } else { None }
    }

    pub(crate) fn into_key(self) -> Cow<'a, str> {
        if let Self::String(text) = self { text } else { self.to_text().into_owned().into() }
    }
}

/// A repeated key keeps its first position and its last value.
pub(crate) fn unique(members: Members<'_>) -> Members<'_> {
    /// Up to this size, comparing all keys is faster than hashing them.
    const COMPARED_MAX: usize = 48;
    let is_repeated = |index: usize| {
        let key: &str = &members[index].0;
        members[..index].iter().any(|(earlier, _)| earlier == key)
    };
    if members.len() <= COMPARED_MAX && !(1..members.len()).any(is_repeated) {
        return members;
    }
    let (mut kept, mut indexes) =
        (Members::with_capacity(members.len()), HashMap::with_capacity(members.len()));
    for member in members {
        let index = *indexes.entry(member.0.clone()).or_insert(kept.len());
        match kept.get_mut(index) {
            Some(earlier) => *earlier = member,
            None => kept.push(member),
        }
    }
    kept
}
