//! How JSON tells the branch of a union. Avro's own encoding wraps each value but null in an object with the branch's name as the key; that
//! is always taken, but written only where the bare value could be mistaken for another branch.

use super::model::{Id, Kind, Node};
use crate::json::Json;

/// A set of JSON's six kinds of values.
#[derive(Clone, Copy)]
pub(super) struct Shapes(u8);

impl Shapes {
    const NULL: u8 = 1;
    const BOOLEAN: u8 = 2;
    const NUMBER: u8 = 4;
    const STRING: u8 = 8;
    const ARRAY: u8 = 16;
    const OBJECT: u8 = 32;

    pub(super) fn of_type(node: &Node) -> Self {
        Self(match node.kind {
            _ if node.decimal.is_some() => Self::NUMBER | Self::STRING,
            Kind::Null => Self::NULL,
            Kind::Boolean => Self::BOOLEAN,
            Kind::Int | Kind::Long | Kind::Float | Kind::Double => Self::NUMBER,
            Kind::Bytes | Kind::String | Kind::Enum { .. } | Kind::Fixed(_) => Self::STRING,
            Kind::Array(_) => Self::ARRAY,
            Kind::Map(_) | Kind::Record { .. } => Self::OBJECT,
            Kind::Union(_) => u8::MAX,
        })
    }

    pub(super) fn of_value(value: &Json) -> Self {
        Self(match value {
            Json::Null => Self::NULL,
            Json::Bool(_) => Self::BOOLEAN,
            Json::Number(_) => Self::NUMBER,
            Json::String(_) => Self::STRING,
            Json::Array(_) => Self::ARRAY,
            Json::Object(_) => Self::OBJECT,
        })
    }

    pub(super) fn overlap(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The index of the branch that a wrapper with this key means. A namespace may be left out.
pub(super) fn named_branch(nodes: &[Node], branches: &[Id], key: &str) -> Option<usize> {
    let has_short_name = |id: &Id| nodes[*id].named.as_ref().is_some_and(|named| named.name.short() == key);
    branches
        .iter()
        .position(|id| nodes[*id].label() == key)
        .or_else(|| branches.iter().position(has_short_name))
}
