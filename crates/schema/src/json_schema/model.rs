//! A schema with all that it refers to, as a graph in which the drafts' spellings no longer differ.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use serde_json::Number;

use super::format::Format;
use super::pattern::Pattern;
use crate::{Error, limits};

/// How many subschemas a walk may be within. Each level of a record takes a few: a property, a `oneOf`, a `$ref`.
pub(super) const WALK_DEPTH_MAX: usize = 3 * limits::DEPTH + 10;

pub(super) type NodeId = usize;
pub(super) type PatternId = usize;
pub(super) const ROOT: NodeId = 0;

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) nodes: Vec<Node>,
    pub(super) patterns: Vec<Pattern>,
    /// The first reason not to register the schema. Another registry may have stored it: then the keyword at fault counts for nothing.
    pub(super) flaw: Option<Error>,
}

impl Index<NodeId> for Model {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    #[default]
    V7,
    V2019,
    V2020,
}

impl Draft {
    pub(super) fn is_modern(self) -> bool {
        self >= Self::V2019
    }
}

/// One subschema. The rules for a type are there if it has any keyword for that type.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) draft: Draft,
    /// It is the schema `false`.
    pub(super) never: bool,
    pub(super) references: Vec<NodeId>,
    pub(super) types: Option<Types>,
    /// `enum` and `const`, by [`super::value::key`].
    pub(super) values: Option<BTreeSet<String>>,
    pub(super) constant: Option<String>,
    pub(super) combinations: Vec<(Combinator, Vec<NodeId>)>,
    pub(super) not: Option<NodeId>,
    pub(super) condition: Option<Box<Condition>>,
    pub(super) string: Option<Box<StringRules>>,
    pub(super) number: Option<Box<NumberRules>>,
    pub(super) object: Option<Box<ObjectRules>>,
    pub(super) array: Option<Box<ArrayRules>>,
    pub(super) has_default: bool,
    /// Kafka Connect has written its decimals as strings and as numbers, both marked `"connect.type": "bytes"`.
    pub(super) connect_bytes: bool,
    /// A hash of the text of a combination's branch, by which repeated ones are known. None if it only names a type.
    pub(super) fingerprint: Option<u64>,
}

#[derive(Debug)]
pub(super) enum Types {
    One(Type),
    List(Vec<Type>),
}

impl Types {
    pub(super) fn as_slice(&self) -> &[Type] {
        match self {
            Self::One(kind) => std::slice::from_ref(kind),
            Self::List(kinds) => kinds,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Type {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

impl Type {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "integer" => Self::Integer,
            "number" => Self::Number,
            "string" => Self::String,
            "array" => Self::Array,
            "object" => Self::Object,
            _ => return None,
        })
    }

    pub(super) fn in_words(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Integer => "an integer",
            Self::Number => "a number",
            Self::String => "a string",
            Self::Array => "an array",
            Self::Object => "an object",
        }
    }

    /// The type whose keywords hold for this one.
    pub(super) fn family(self) -> Self {
        if self == Self::Integer { Self::Number } else { self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Combinator {
    All,
    Any,
    One,
}

impl Combinator {
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

#[derive(Debug)]
pub(super) struct Condition {
    pub(super) test: Option<NodeId>,
    pub(super) then: Option<NodeId>,
    pub(super) otherwise: Option<NodeId>,
}

/// How many characters, properties or items there may be.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) min: Option<i64>,
    pub(super) max: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct StringRules {
    pub(super) length: Count,
    pub(super) pattern: Option<PatternId>,
    pub(super) format: Option<Format>,
}

#[derive(Debug, Default)]
pub(super) struct NumberRules {
    pub(super) minimum: Option<Number>,
    pub(super) maximum: Option<Number>,
    pub(super) exclusive_minimum: Option<Number>,
    pub(super) exclusive_maximum: Option<Number>,
    pub(super) multiple_of: Option<Number>,
}

/// What holds for the properties or items that have no schema of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Additional {
    #[default]
    Unsaid,
    Allowed,
    Forbidden,
    Schema(NodeId),
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Others {
    pub(super) additional: Additional,
    pub(super) unevaluated: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct ObjectRules {
    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) patterns: Vec<(PatternId, NodeId)>,
    pub(super) others: Others,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,
    pub(super) names: Option<NodeId>,
    pub(super) size: Count,
}

#[derive(Debug, Default)]
pub(super) struct ArrayRules {
    /// The schema of all items, if this is no tuple.
    pub(super) items: Option<NodeId>,
    pub(super) tuple: Option<Vec<NodeId>>,
    pub(super) others: Others,
    pub(super) contains: Option<NodeId>,
    pub(super) contained: Count,
    pub(super) unique: bool,
    pub(super) size: Count,
}
