//! A subschema as Confluent compares it: as one thing, such as a string, an enum or a combination. One that says several things is an
//! `allOf` of them, and a list of types is an `anyOf`.

use std::collections::HashSet;

use crate::json_schema::model::{Combinator, Model, Node, NodeId, Type, Types};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Shape {
    pub(super) node: NodeId,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Anything,
    Nothing,
    Reference(NodeId),
    Type(Type),
    Enum,
    Const,
    Not(NodeId),
    Condition,
    /// All that the node says.
    Parts,
    TypeList,
    Combination(Combinator),
}

impl Shape {
    pub(super) fn of(model: &Model, node: NodeId) -> Self {
        let kind = match parts(&model[node])[..] {
            [] if model[node].never => Kind::Nothing,
            [] => Kind::Anything,
            [kind] => kind,
            _ => Kind::Parts,
        };
        Self { node, kind }
    }

    pub(super) fn combinator(self) -> Option<Combinator> {
        match self.kind {
            Kind::Parts => Some(Combinator::All),
            Kind::TypeList => Some(Combinator::Any),
            Kind::Combination(combinator) => Some(combinator),
            _ => None,
        }
    }

    /// Whether the two are compared by their keywords. Otherwise the type has changed.
    pub(super) fn is_like(self, other: Self) -> bool {
        match (self.kind, other.kind) {
            (Kind::Type(one), Kind::Type(other)) => one.family() == other.family(),
            _ if self.combinator().is_some() => other.combinator().is_some(),
            (one, other) => std::mem::discriminant(&one) == std::mem::discriminant(&other),
        }
    }

    /// What it combines.
    pub(super) fn branches(self, model: &Model) -> Vec<Self> {
        let (node, part) = (&model[self.node], |kind| Self { kind, ..self });
        match self.kind {
            Kind::Parts => parts(node).into_iter().map(part).collect(),
            Kind::TypeList => {
                node.types.iter().flat_map(Types::as_slice).map(|kind| part(Kind::Type(*kind))).collect()
            }
            Kind::Combination(combinator) => {
                let ids = node
                    .combinations
                    .iter()
                    .filter(|(other, _)| *other == combinator)
                    .flat_map(|(_, ids)| ids);
                let mut branches = Vec::new();
                for branch in ids.map(|id| Self::of(model, *id)) {
                    // From 2019-09 on, Confluent takes each part of a branch for a branch.
                    if branch.kind == Kind::Parts && node.draft.is_modern() {
                        branches.extend(branch.branches(model));
                    } else {
                        branches.push(branch);
                    }
                }
                branches
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn in_words(self, model: &Model) -> String {
        const BRANCHES_SHOWN: usize = 7;
        let Some(combinator) = self.combinator() else { return self.name().to_owned() };
        let branches = self.branches(model);
        if branches.is_empty() || branches.len() > BRANCHES_SHOWN {
            return self.name().to_owned();
        }
        let followed = |branch: &Self| {
            if let Kind::Reference(target) = branch.kind { Self::of(model, target) } else { *branch }
        };
        let names: Vec<_> = branches.iter().map(|branch| followed(branch).name()).collect();
        names.join(if combinator == Combinator::All { " that is also " } else { " or " })
    }

    pub(super) fn name(self) -> &'static str {
        match self.kind {
            Kind::Anything => "any value",
            Kind::Nothing => "no value",
            Kind::Reference(_) => "a $ref to a $ref",
            Kind::Type(kind) => kind.in_words(),
            Kind::Enum => "an enum",
            Kind::Const => "a const",
            Kind::Not(_) => "a \"not\"",
            Kind::Condition => "an \"if\"",
            Kind::Parts | Kind::Combination(Combinator::All) => "an allOf",
            Kind::TypeList => "a list of types",
            Kind::Combination(Combinator::Any) => "an anyOf",
            Kind::Combination(Combinator::One) => "a oneOf",
        }
    }
}

/// Without the branches that repeat an earlier one.
pub(super) fn distinct(model: &Model, mut branches: Vec<Shape>) -> Vec<Shape> {
    let mut seen = HashSet::new();
    branches.retain(|branch| {
        let node = &model[branch.node];
        let (fingerprint, kind) = match branch.kind {
            Kind::Type(kind) if node.draft.is_modern() && !has_rules(node, kind) => (None, branch.kind),
            Kind::Not(_) => (node.fingerprint, Kind::Not(0)),
            kind => (node.fingerprint, kind),
        };
        seen.insert((fingerprint, kind))
    });
    branches
}

fn parts(node: &Node) -> Vec<Kind> {
    let mut parts: Vec<_> = node.references.iter().copied().map(Kind::Reference).collect();
    parts.extend(node.types.as_ref().map(|types| match types {
        Types::One(kind) => Kind::Type(*kind),
        Types::List(_) => Kind::TypeList,
    }));
    let named = node.types.as_ref().map_or(&[][..], Types::as_slice);
    for kind in [Type::String, Type::Number, Type::Object, Type::Array] {
        if has_rules(node, kind) && !named.iter().any(|named| named.family() == kind) {
            parts.push(Kind::Type(kind));
        }
    }
    parts.extend(node.values.as_ref().map(|_| Kind::Enum));
    parts.extend(node.constant.as_ref().map(|_| Kind::Const));
    parts.extend(node.combinations.iter().map(|(combinator, _)| Kind::Combination(*combinator)));
    parts.extend(node.not.map(Kind::Not));
    parts.extend(node.condition.as_ref().map(|_| Kind::Condition));
    parts
}

fn has_rules(node: &Node, kind: Type) -> bool {
    match kind {
        Type::Null | Type::Boolean => false,
        Type::Integer | Type::Number => node.number.is_some(),
        Type::String => node.string.is_some(),
        Type::Array => node.array.is_some(),
        Type::Object => node.object.is_some(),
    }
}
