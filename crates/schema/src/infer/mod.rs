//! Derives a JSON Schema from samples of JSON values. Each field gets a type that holds all of its values exactly.
//!
//! A caller passes each value to [`Inferred::covers`]. If that returns false, it calls [`Inferred::evolve`] with a
//! sample that includes the value. Each change of a type is a new version, and all earlier versions can still be
//! printed.

mod coverage;
mod growth;
mod keys;
mod numbers;
mod sample;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use self::growth::Growth;
use self::numbers::Extent;
pub use self::sample::Sample;
use crate::fault::Short;
use crate::json::Quoted;
use crate::typed::Timestamp;
use crate::typed::parse::Parser;
use crate::typed::time::SECOND;

/// The maximum number of columns, including nested ones. A list also needs one for its elements, and a map two.
pub const COLUMNS_MAX: usize = 500;
/// The maximum number of fields that [`Inferred::omitted`] names.
pub const OMITTED_MAX: usize = 200;
/// The years 1 to 9999, which SQL supports.
const TIMESTAMP_SECONDS: Range<i128> = -62_135_596_800..253_402_300_800;

/// Tables store this, so its serialized form must stay readable.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Inferred {
    version: u32,
    root: Option<Node>,
    budget: Budget,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Budget {
    columns: usize,
    /// Whether a field was left out because of [`COLUMNS_MAX`]. No field is added after that.
    is_full: bool,
    /// True if a field was omitted because its name looks like an id or a date.
    has_omitted_keys: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    omitted: Vec<String>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
struct Node {
    /// The first version that has this type.
    since: u32,
    kind: Kind,
    /// Only for numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    extent: Option<Extent>,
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
    /// The precision and the scale.
    Decimal(u8, u8),
    Timestamp,
    String,
    /// Any value, which a table stores as text.
    #[serde(alias = "any")]
    Mixed,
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

    /// The paths of the fields that were left out, such as `lines.sku`. Those of one sample are in order of frequency.
    pub fn omitted(&self) -> &[String] {
        &self.budget.omitted
    }

    /// Whether evolving with this value would change nothing. If it is not JSON, the result may be either.
    pub fn covers(&self, json: &[u8]) -> bool {
        Parser::new(json).and_then(|parser| coverage::covers(self, parser)).unwrap_or(true)
    }

    /// Whether evolving with this sample would change nothing.
    pub fn covers_all(&self, sample: &Sample) -> bool {
        sample.records.iter().all(|record| coverage::covers(self, sample.parser(*record)).unwrap_or(true))
    }

    /// Adds the sample's new fields, and widens the types that do not hold its values.
    pub fn evolve(&mut self, sample: &Sample) {
        let next = self.version + 1;
        Growth::new(sample, next, &mut self.budget).evolve(&mut self.root);
        if self.json_schema(next) != self.json_schema(self.version) {
            self.version = next;
        }
    }

    /// The JSON Schema of a version. `None` if no value had a type by then.
    pub fn json_schema(&self, version: u32) -> Option<String> {
        let mut text = String::new();
        self.root.as_ref()?.at(version)?.write(version, &mut text);
        Some(format!(r#"{{"$schema":"http://json-schema.org/draft-07/schema#",{}"#, &text[1..]))
    }
}

impl Budget {
    fn notes_no_more(&self) -> bool {
        self.omitted.len() >= OMITTED_MAX
    }

    /// Whether an omitted field is listed, or would not be.
    fn has_noted(&self, path: &str) -> bool {
        self.notes_no_more() || self.omitted.iter().any(|known| known == path)
    }
}

impl Node {
    fn is_object(&self) -> bool {
        matches!(self.kind, Kind::Struct(_) | Kind::Map(_))
    }

    fn at(&self, version: u32) -> Option<&Node> {
        if self.since <= version { Some(self) } else { self.former.as_ref()?.at(version) }
    }

    fn extent(&self) -> Extent {
        self.extent.unwrap_or_else(|| Extent::of_kind(&self.kind))
    }

    /// Every type allows null, and no field is required, because a sample cannot prove otherwise.
    fn write(&self, version: u32, out: &mut String) {
        let (name, rest) = match &self.kind {
            Kind::Mixed => (r#"string","number","boolean","array","object"#, ""),
            Kind::Boolean => ("boolean", ""),
            Kind::Long => ("integer", ""),
            Kind::Double | Kind::Decimal(..) => ("number", ""),
            Kind::Timestamp => ("string", r#","format":"date-time""#),
            Kind::String => ("string", ""),
            Kind::List(_) => ("array", r#","items":"#),
            Kind::Map(_) => ("object", r#","additionalProperties":"#),
            Kind::Struct(_) => ("object", r#","properties":{"#),
        };
        write!(out, r#"{{"type":["{name}","null"]{rest}"#).expect("a string takes any text");
        if let Kind::Decimal(precision, scale) = self.kind {
            // JSON Schema has no decimals. This is how Kafka Connect's converter declares them.
            out.push_str(r#","title":"org.apache.kafka.connect.data.Decimal","connect.type":"bytes","#);
            write!(
                out,
                r#""connect.parameters":{{"scale":"{scale}","connect.decimal.precision":"{precision}"}}"#
            )
            .expect("a string takes any text");
        } else if let Kind::List(child) | Kind::Map(child) = &self.kind {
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

/// A time without a zone stays text, because its instant is unknown. So does one that a table would round to
/// microseconds.
fn is_timestamp(text: &str) -> bool {
    Timestamp::parse(text).is_some_and(|Timestamp { nanos, is_utc, .. }| {
        // A leap second would become the next one.
        is_utc
            && !text.contains(":60")
            && nanos % 1000 == 0
            && TIMESTAMP_SECONDS.contains(&nanos.div_euclid(SECOND))
    })
}

fn path_text<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.map(|name| Short(name).to_string())).join(".")
}
