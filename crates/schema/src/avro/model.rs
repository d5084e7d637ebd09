//! The types of a schema and of its imports, in one list. A named type is there once, so that its [`Id`] stands for its name.

use std::fmt;

use super::decimal::AvroDecimal;
use super::fault::Short;
use crate::json::Json;

/// The index of a [`Node`].
pub(super) type Id = usize;
/// The keys that Avro does not define itself, as `logicalType`, in the order in which they were written.
pub(super) type Properties = Vec<(String, Json)>;

/// Without properties, these have their index here as their id.
pub(super) const PRIMITIVES: &[Kind] =
    &[Kind::Null, Kind::Boolean, Kind::Int, Kind::Long, Kind::Float, Kind::Double, Kind::Bytes, Kind::String];

#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    /// Of records, enums and fixed.
    pub(super) named: Option<Box<Named>>,
    pub(super) properties: Properties,
    pub(super) decimal: Option<AvroDecimal>,
}

#[derive(Clone, Debug)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Record { fields: Vec<Field>, is_error: bool },
    Enum { symbols: Vec<String>, default: Option<String> },
    Fixed(usize),
}

#[derive(Debug)]
pub(super) struct Named {
    pub(super) name: Name,
    pub(super) doc: Option<String>,
    pub(super) aliases: Vec<Name>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) node: Id,
    pub(super) doc: Option<String>,
    pub(super) default: Option<Json>,
    /// Unless it is ascending.
    pub(super) order: Option<&'static str>,
    pub(super) aliases: Vec<String>,
    pub(super) properties: Properties,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Name {
    full: String,
    short_start: usize,
}

impl Name {
    /// `namespace` counts only if `name` has no dot. An empty one is none.
    pub(super) fn new(name: &str, namespace: &str) -> Self {
        let (namespace, short) = name.rsplit_once('.').unwrap_or((namespace, name));
        let full = if namespace.is_empty() { short.to_owned() } else { format!("{namespace}.{short}") };
        Self { short_start: full.len() - short.len(), full }
    }

    pub(super) fn full(&self) -> &str {
        &self.full
    }

    pub(super) fn short(&self) -> &str {
        &self.full[self.short_start..]
    }

    pub(super) fn namespace(&self) -> &str {
        &self.full[..self.short_start.saturating_sub(1)]
    }
}

impl Named {
    /// Whether a reader's type of this name is meant for the writer's. Namespaces count only in aliases.
    pub(super) fn reads(&self, writer: &Self) -> bool {
        self.name.short() == writer.name.short() || self.aliases.contains(&writer.name)
    }
}

impl Kind {
    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record { .. } => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed(_) => "fixed",
        }
    }
}

pub(super) fn primitive(keyword: &str) -> Option<Id> {
    PRIMITIVES.iter().position(|kind| kind.keyword() == keyword)
}

impl Node {
    pub(super) fn new(kind: Kind, named: Option<Named>, properties: Properties) -> Self {
        Self { decimal: AvroDecimal::of(&kind, &properties), kind, named: named.map(Box::new), properties }
    }

    /// What tells it from the other branches of a union.
    pub(super) fn label(&self) -> &str {
        self.named.as_ref().map_or(self.kind.keyword(), |named| named.name.full())
    }
}

/// A type as messages name it.
pub(super) struct Described<'a>(pub(super) &'a [Node], pub(super) Id);

impl fmt::Display for Described<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(nodes, id) = *self;
        let label = |id: &Id| nodes[*id].label();
        match &nodes[id].kind {
            kind @ (Kind::Array(inner) | Kind::Map(inner)) => {
                write!(f, "{} of {}", kind.keyword(), Short(label(inner)))
            }
            Kind::Union(branches) => write!(f, "[{}]", super::fault::listed(branches.iter().map(label))),
            kind if nodes[id].named.is_some() => write!(f, "{} {}", kind.keyword(), Short(label(&id))),
            kind => f.write_str(kind.keyword()),
        }
    }
}
