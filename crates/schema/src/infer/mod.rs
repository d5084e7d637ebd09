//! Derives a JSON Schema from samples of JSON values.
//!
//! A caller passes each value to [`Inferred::covers`]. If that returns false, it calls [`Inferred::evolve`] with a
//! sample that includes the value. Each change is a new version, and all earlier versions can still be printed.

mod growth;
mod keys;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use self::growth::Growth;
use crate::json::Quoted;
use crate::number::Digits;
use crate::typed::Value;

/// The maximum number of columns, including nested ones. A list also needs one for its elements, and a map two.
pub const COLUMNS_MAX: usize = 500;

/// Tables store this, so its serialized form must stay readable.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Inferred {
    version: u32,
    root: Option<Node>,
    budget: Budget,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Budget {
    columns: usize,
    /// Whether a field was left out because of [`COLUMNS_MAX`]. No field is added after that.
    is_full: bool,
    /// Whether a field was left out because its name is data.
    has_omitted_keys: bool,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
struct Node {
    /// The first version that has this type.
    since: u32,
    kind: Kind,
    /// The type in the versions before that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former: Option<Box<Node>>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Boolean,
    Long,
    Double,
    Timestamp,
    String,
    Any,
    List(Box<Node>),
    Map(Box<Node>),
    Struct(Vec<(String, Node)>),
}

impl Inferred {
    /// Version 0 has no schema.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether a field was left out because of [`COLUMNS_MAX`].
    pub fn is_full(&self) -> bool {
        self.budget.is_full
    }

    /// Whether a field was left out because its name is data, in an object that also has ordinary fields.
    pub fn has_omitted_keys(&self) -> bool {
        self.budget.has_omitted_keys
    }

    /// Whether evolving with this value would change nothing. The value may still contradict the schema.
    pub fn covers(&self, value: &Value<'_>) -> bool {
        match &self.root {
            Some(root) if root.is_object() || !is_typed_object(value) => root.covers(value, self.budget),
            _ => self.budget.is_full || !has_type(value),
        }
    }

    /// Adds the sample's new fields, and widens integers that no longer hold its numbers. The values must be
    /// from [`Value::parse_json`].
    pub fn evolve(&mut self, sample: &[Value<'_>]) {
        let mut values = Vec::from_iter(sample);
        // Stray scalars must not cost the objects their columns.
        let has_objects = sample.iter().any(is_typed_object);
        values.retain(|value| !has_objects || matches!(value, Value::Map(_)));
        let before = self.root.clone();
        let mut growth = Growth { version: self.version + 1, budget: &mut self.budget };
        match &mut self.root {
            Some(root) if root.is_object() || !has_objects => growth.extend(root, &values, 0),
            Some(root) => growth.replace(root, &values, 0),
            None => self.root = growth.create(&values, 0),
        }
        self.version += u32::from(self.root != before);
    }

    /// The JSON Schema of a version. `None` if no value had a type by then.
    pub fn json_schema(&self, version: u32) -> Option<String> {
        let mut text = String::new();
        self.root.as_ref()?.at(version)?.write(version, &mut text);
        let separator = if text == "{}" { "" } else { "," };
        Some(format!(r#"{{"$schema":"http://json-schema.org/draft-07/schema#"{separator}{}"#, &text[1..]))
    }
}

impl Node {
    fn is_object(&self) -> bool {
        matches!(self.kind, Kind::Struct(_) | Kind::Map(_))
    }

    fn at(&self, version: u32) -> Option<&Node> {
        if self.since <= version { Some(self) } else { self.former.as_ref()?.at(version) }
    }

    fn covers(&self, value: &Value<'_>, budget: Budget) -> bool {
        match (&self.kind, value) {
            (Kind::Long, _) => !exceeds_long(value),
            (Kind::List(element), Value::List(items)) => items.iter().all(|it| element.covers(it, budget)),
            (Kind::Map(entry), Value::Map(members)) => members.iter().all(|(_, it)| entry.covers(it, budget)),
            (Kind::Struct(fields), Value::Map(members)) => {
                let mut next = 0;
                members.iter().all(|(key, value)| {
                    // Members usually have the order of the fields.
                    match (next..fields.len()).chain(0..next).find(|index| fields[*index].0 == *key) {
                        Some(index) => {
                            next = index + 1;
                            fields[index].1.covers(value, budget)
                        }
                        None => {
                            budget.is_full
                                || !has_type(value)
                                || (budget.has_omitted_keys && !keys::may_be_field(key, fields))
                        }
                    }
                })
            }
            _ => true,
        }
    }

    /// Every type allows null, and no field is required, because a sample cannot prove otherwise.
    fn write(&self, version: u32, out: &mut String) {
        let (name, rest) = match &self.kind {
            Kind::Any => return out.push_str("{}"),
            Kind::Boolean => ("boolean", ""),
            Kind::Long => ("integer", ""),
            Kind::Double => ("number", ""),
            Kind::Timestamp => ("string", r#","format":"date-time""#),
            Kind::String => ("string", ""),
            Kind::List(_) => ("array", r#","items":"#),
            Kind::Map(_) => ("object", r#","additionalProperties":"#),
            Kind::Struct(_) => ("object", r#","properties":{"#),
        };
        write!(out, r#"{{"type":["{name}","null"]{rest}"#).expect("a string takes any text");
        if let Kind::List(child) | Kind::Map(child) = &self.kind {
            child.at(version).unwrap_or(child).write(version, out);
        } else if let Kind::Struct(fields) = &self.kind {
            let present = fields.iter().filter_map(|(name, node)| Some((name, node.at(version)?)));
            for (index, (name, node)) in present.enumerate() {
                let separator = if index > 0 { "," } else { "" };
                write!(out, "{separator}{}:", Quoted(name)).expect("a string takes any text");
                node.write(version, out);
            }
            out.push('}');
        }
        out.push('}');
    }
}

/// Whether there is anything in the value besides nulls, and empty lists and objects.
fn has_type(value: &Value<'_>) -> bool {
    match value {
        Value::List(items) => items.iter().any(has_type),
        Value::Map(members) => members.iter().any(|(_, value)| has_type(value)),
        value => !value.is_null(),
    }
}

fn is_typed_object(value: &Value<'_>) -> bool {
    matches!(value, Value::Map(_)) && has_type(value)
}

/// Whether it is a number that an `integer` cannot hold. `5.0` is an integer.
fn exceeds_long(value: &Value<'_>) -> bool {
    let Value::Number(text) = value else { return false };
    Digits::parse(text).and_then(|digits| digits.integer::<i64>()).is_none()
}
