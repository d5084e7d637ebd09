//! Parses only those members of a JSON object that a filter refers to. Skipping the others is much faster.

use std::fmt::{self, Formatter};

use ottla_schema::typed::{Members, Value};
use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::path::Path;

/// Maximum number of members that are kept, since finding repeated names among them takes quadratic time.
const MEMBERS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Projection {
    /// The first step of each path. It is only a prefix of a member's name if that name contains dots.
    prefixes: Vec<String>,
}

impl Projection {
    pub fn add(&mut self, path: &Path) {
        self.prefixes.push(path.steps.first().cloned().unwrap_or_default());
    }

    /// `None` if the bytes need the full parser, for example because a name is escaped or repeated.
    pub fn parse<'a>(&self, bytes: &'a [u8]) -> Option<Value<'a>> {
        let mut json = serde_json::Deserializer::from_str(str::from_utf8(bytes).ok()?);
        json.deserialize_map(self).ok().filter(|_| json.end().is_ok())
    }
}

impl<'a> Visitor<'a> for &Projection {
    type Value = Value<'a>;

    fn expecting(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Value<'a>, A::Error> {
        let mut members = Members::new();
        while let Some(name) = map.next_key::<&str>()? {
            if name == "schema" {
                return Err(A::Error::custom("paths may start at the payload of an envelope"));
            } else if !self.prefixes.iter().any(|prefix| name.starts_with(prefix.as_str())) {
                map.next_value::<IgnoredAny>()?;
            } else if members.len() == MEMBERS_MAX || members.iter().any(|(known, _)| known == name) {
                return Err(A::Error::custom("repeated or too many members"));
            } else {
                let text = map.next_value::<&RawValue>()?.get();
                members.push((name.into(), Value::parse_json(text.as_bytes()).map_err(A::Error::custom)?));
            }
        }
        Ok(Value::Map(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_members_are_skipped() {
        let parse = |path, json: &str| {
            let mut projection = Projection::default();
            projection.add(&Path::parse(path).unwrap());
            projection.parse(json.as_bytes()).map(|value| value.to_json())
        };
        let json = r#"{"a":[1.50],"b":{"a":1},"a.b":2}"#;
        assert_eq!(parse("a.b", json).unwrap(), r#"{"a":[1.50],"a.b":2}"#);
        assert_eq!(parse("value", json).unwrap(), json);
        for json in
            [r#"{"a":1,"a":2}"#, r#"{"\u0061":1}"#, r#"{"a":1,"b":NaN}"#, r#"{"schema":null}"#, "{} {}", "[]"]
        {
            assert_eq!(parse("a", json), None, "{json}");
        }
    }
}
