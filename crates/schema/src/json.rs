//! JSON as it was written: keys in their order, numbers in their spelling. The features of serde_json for that would hold for every
//! program that links this crate.

use std::collections::HashMap;
use std::fmt::{self, Write as _};

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::{Error, limits};

/// Up to this many keys, comparing each with the others is faster than hashing them.
const COMPARED_KEYS_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// A key that is repeated keeps its first place and its last value, as in Java.
    Object(Vec<(String, Json)>),
}

impl Json {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        Self::from_raw(serde_json::from_str(text).map_err(invalid)?, 0)
    }

    fn from_raw(raw: &RawValue, depth: usize) -> Result<Self, Error> {
        let text = raw.get();
        Ok(match text.as_bytes().first() {
            Some(b'{') => {
                let depth = limits::deeper(depth)?;
                let given =
                    serde_json::Deserializer::from_str(text).deserialize_map(Members).map_err(invalid)?;
                let mut members = Vec::with_capacity(given.len());
                for (key, raw) in given {
                    members.push((key, Self::from_raw(raw, depth)?));
                }
                Self::Object(merge_repeated(members))
            }
            Some(b'[') => {
                let depth = limits::deeper(depth)?;
                let items: Vec<&RawValue> = serde_json::from_str(text).map_err(invalid)?;
                Self::Array(
                    items.into_iter().map(|raw| Self::from_raw(raw, depth)).collect::<Result<_, _>>()?,
                )
            }
            Some(b'"') => Self::String(serde_json::from_str(text).map_err(invalid)?),
            Some(b'n') => Self::Null,
            Some(b't') => Self::Bool(true),
            Some(b'f') => Self::Bool(false),
            _ => Self::Number(text.to_owned()),
        })
    }

    /// It takes time in proportion to the object's size.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }
}

fn merge_repeated(given: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let is_first = |index: usize| given[..index].iter().all(|(key, _)| *key != given[index].0);
    if given.len() <= COMPARED_KEYS_MAX && (1..given.len()).all(is_first) {
        return given;
    }
    let (mut members, mut places) = (Vec::<(String, Json)>::new(), HashMap::with_capacity(given.len()));
    for (key, value) in given {
        let place = *places.entry(key.clone()).or_insert(members.len());
        match members.get_mut(place) {
            Some(member) => member.1 = value,
            None => members.push((key, value)),
        }
    }
    members
}

/// Without any space.
impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => write!(f, "{}", Quoted(text)),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if index > 0 { "," } else { "" })?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", if index > 0 { "," } else { "" }, Quoted(key))?;
                }
                f.write_char('}')
            }
        }
    }
}

/// A string with the escapes of Java's Jackson, on which canonical texts and so GUIDs depend.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        let mut rest = self.0;
        while let Some(at) = rest.bytes().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
            f.write_str(&rest[..at])?;
            match rest.as_bytes()[at] {
                b'"' => f.write_str("\\\"")?,
                b'\\' => f.write_str("\\\\")?,
                0x08 => f.write_str("\\b")?,
                0x0c => f.write_str("\\f")?,
                b'\n' => f.write_str("\\n")?,
                b'\r' => f.write_str("\\r")?,
                b'\t' => f.write_str("\\t")?,
                control => write!(f, "\\u{control:04X}")?,
            }
            rest = &rest[at + 1..];
        }
        f.write_str(rest)?;
        f.write_char('"')
    }
}

fn invalid(error: serde_json::Error) -> Error {
    Error::Invalid(format!("it is not JSON: {error}"))
}

struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reprinted(text: &str) -> String {
        Json::parse(text).unwrap().to_string()
    }

    #[test]
    fn keys_keep_their_order_and_numbers_their_spelling() {
        let text = " { \"z\" : [ 1.50, 1e400, -0, null ],\r\n \"a\" : { \"b\" : true } } ";
        assert_eq!(reprinted(text), r#"{"z":[1.50,1e400,-0,null],"a":{"b":true}}"#);
    }

    #[test]
    fn a_repeated_key_has_its_first_place_and_its_last_value() {
        assert_eq!(reprinted(r#"{"a":1,"b":2,"\u0061":3}"#), r#"{"a":3,"b":2}"#);
        let others: String = (0..COMPARED_KEYS_MAX).map(|key| format!(r#","{key}":0"#)).collect();
        assert_eq!(reprinted(&format!(r#"{{"a":1{others},"a":3}}"#)), format!(r#"{{"a":3{others}}}"#));
    }

    #[test]
    fn only_quotes_backslashes_and_control_characters_are_escaped() {
        assert_eq!(reprinted(r#""\"\\\/\u000a\u001f\u00fc\ud83d\ude00""#), r#""\"\\/\n\u001Fü😀""#);
    }

    #[test]
    fn what_is_not_json_or_too_deep_is_refused() {
        for text in ["", "{", "{} {}", "[1,]", "01", "NaN", "'a'", r#""\ud83d""#] {
            assert!(matches!(Json::parse(text), Err(Error::Invalid(_))), "{text}");
        }
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert_eq!(reprinted(&nested(limits::DEPTH)), nested(limits::DEPTH));
        for depth in [limits::DEPTH + 1, 1000] {
            assert!(matches!(Json::parse(&nested(depth)), Err(Error::Limit(_))));
        }
    }
}
