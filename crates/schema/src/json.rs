//! JSON as it was written: keys in their order, numbers in their spelling. The features of serde_json for that would hold for every
//! program that links this crate.

use std::collections::HashMap;
use std::fmt::{self, Write as _};

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::{Error, limits};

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
                let (mut members, mut places) = (Vec::<(String, Self)>::new(), HashMap::new());
                for (key, raw) in
                    serde_json::Deserializer::from_str(text).deserialize_map(Members).map_err(invalid)?
                {
                    let value = Self::from_raw(raw, depth)?;
                    let place = *places.entry(key.clone()).or_insert(members.len());
                    match members.get_mut(place) {
                        Some(member) => member.1 = value,
                        None => members.push((key, value)),
                    }
                }
                Self::Object(members)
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
        for character in self.0.chars() {
            match character {
                '"' => f.write_str("\\\"")?,
                '\\' => f.write_str("\\\\")?,
                '\u{8}' => f.write_str("\\b")?,
                '\u{c}' => f.write_str("\\f")?,
                '\n' => f.write_str("\\n")?,
                '\r' => f.write_str("\\r")?,
                '\t' => f.write_str("\\t")?,
                ..' ' => write!(f, "\\u{:04X}", u32::from(character))?,
                _ => f.write_char(character)?,
            }
        }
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
