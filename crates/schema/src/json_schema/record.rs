//! Reads a record. serde_json misses the nearest double for one number in ten, unless a feature is on that would hold for every program
//! that links this crate. So each number that is no integer is read again from its text.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

pub(super) fn parse(body: &[u8]) -> serde_json::Result<Value> {
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let value = Reader { rest: body, integers: 0 }.deserialize(&mut deserializer)?;
    deserializer.end().map(|()| value)
}

struct Reader<'a> {
    /// What follows the last number that was read again.
    rest: &'a [u8],
    /// How many the parser has met in `rest`.
    integers: usize,
}

impl<'a> Reader<'a> {
    /// The parser has already found the text up to its end well formed.
    fn next_number(&mut self) -> Option<&'a [u8]> {
        let (mut position, mut is_quoted) = (0, false);
        loop {
            match self.rest.get(position)? {
                b'\\' => position += 1,
                b'"' => is_quoted = !is_quoted,
                b'-' | b'0'..=b'9' if !is_quoted => break,
                _ => {}
            }
            position += 1;
        }
        self.rest = &self.rest[position..];
        let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let size = self.rest.iter().take_while(is_part).count();
        self.rest.split_off(..size)
    }

    fn next_double(&mut self) -> Option<Number> {
        for _ in 0..std::mem::take(&mut self.integers) {
            self.next_number()?;
        }
        Number::from_f64(str::from_utf8(self.next_number()?).ok()?.parse().ok()?)
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        self.integers += 1;
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        self.integers += 1;
        Ok(number.into())
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Value, E> {
        self.next_double().map(Value::Number).ok_or_else(|| E::custom("invalid number"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(&mut *self)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(key) = access.next_key()? {
            members.insert(key, access.next_value_seed(&mut *self)?);
        }
        Ok(Value::Object(members))
    }
}
