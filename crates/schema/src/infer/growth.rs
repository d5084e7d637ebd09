//! Chooses the types for one sample.

use std::mem::discriminant;

use super::keys::{self, Fields};
use super::{Budget, COLUMNS_MAX, Kind, Node, exceeds_long, has_type};
use crate::typed::{Timestamp, Value};

/// Lists and objects at this depth stay JSON.
const DEPTH_MAX: usize = 16;
/// A nested object becomes a map once it has gained so many fields of one type after its first sample.
const LATE_FIELDS_MAX: usize = 50;

/// Each method takes all values that the sample has at one path.
pub(super) struct Growth<'a> {
    pub version: u32,
    pub budget: &'a mut Budget,
}

impl Growth<'_> {
    /// `None` if the values do not reveal a type, or if no column is left.
    pub fn create(&mut self, values: &[&Value<'_>], depth: usize) -> Option<Node> {
        if !values.iter().any(|value| has_type(value)) {
            return None;
        }
        let all = |is: fn(&Value<'_>) -> bool| values.iter().all(|value| value.is_null() || is(value));
        let is_object = depth < DEPTH_MAX && all(|it| matches!(it, Value::Map(_)));
        self.take_columns(usize::from(depth > 0 || !is_object))?;
        let kind = if is_object {
            self.object(&Fields::of(values), depth)?
        } else if depth < DEPTH_MAX && all(|it| matches!(it, Value::List(_))) {
            Kind::List(self.create(&elements(values), depth + 1)?.into())
        } else if all(|it| matches!(it, Value::Bool(_))) {
            Kind::Boolean
        } else if all(|it| matches!(it, Value::Int(_))) {
            Kind::Long
        } else if all(|it| matches!(it, Value::Int(_) | Value::Number(_))) {
            wide_number(values)
        } else if all(is_timestamp) {
            Kind::Timestamp
        } else if all(|it| matches!(it, Value::String(_))) {
            Kind::String
        } else {
            Kind::Any
        };
        Some(Node { since: self.version, kind, former: None })
    }

    /// Values of another kind change nothing: one stray text must not move all numbers to another column.
    pub fn extend(&mut self, node: &mut Node, values: &[&Value<'_>], depth: usize) {
        match &mut node.kind {
            Kind::Long if values.iter().any(|value| exceeds_long(value)) => {
                self.change(node, wide_number(values));
            }
            Kind::List(element) => self.extend(element, &elements(values), depth + 1),
            Kind::Map(entry) => self.extend(entry, &Fields::of(values).values(), depth + 1),
            Kind::Struct(known) => {
                let fields = Fields::of(values);
                let late =
                    || known.iter().filter(|(_, field)| field.since > node.since).map(|(_, it)| &it.kind);
                let keeps_growing = late().count() >= LATE_FIELDS_MAX
                    && late().zip(late().skip(1)).all(|(a, b)| discriminant(a) == discriminant(b));
                let is_new = |name: &str| known.iter().all(|(known, _)| known != name);
                if depth > 0
                    && fields.by_name.iter().any(|(name, _)| is_new(name))
                    && (keeps_growing || fields.are_data(false))
                    && let Some(map) = self.map(&fields, depth)
                {
                    self.change(node, map);
                } else {
                    self.add_fields(known, &fields, depth);
                }
            }
            Kind::Boolean | Kind::Long | Kind::Double | Kind::Timestamp | Kind::String | Kind::Any => {}
        }
    }

    pub fn replace(&mut self, node: &mut Node, values: &[&Value<'_>], depth: usize) {
        if let Some(new) = self.create(values, depth) {
            self.change(node, new.kind);
        }
    }

    fn change(&self, node: &mut Node, kind: Kind) {
        let former = std::mem::replace(node, Node { since: self.version, kind, former: None });
        node.former = Some(former.into());
    }

    fn object(&mut self, fields: &Fields<'_>, depth: usize) -> Option<Kind> {
        let mut known = Vec::new();
        if !fields.are_data(depth == 0) {
            self.add_fields(&mut known, fields, depth);
        }
        if known.is_empty() { self.map(fields, depth) } else { Some(Kind::Struct(known)) }
    }

    fn map(&mut self, fields: &Fields<'_>, depth: usize) -> Option<Kind> {
        self.take_columns(1)?;
        Some(Kind::Map(self.create(&fields.values(), depth + 1)?.into()))
    }

    fn add_fields(&mut self, known: &mut Vec<(String, Node)>, fields: &Fields<'_>, depth: usize) {
        for (name, values) in &fields.by_name {
            if let Some((_, node)) = known.iter_mut().find(|(known, _)| known == name) {
                self.extend(node, values, depth + 1);
            } else if keys::may_be_field(name, known) {
                known.extend(self.create(values, depth + 1).map(|node| ((*name).to_owned(), node)));
            } else {
                self.budget.has_omitted_keys |= values.iter().any(|value| has_type(value));
            }
        }
    }

    fn take_columns(&mut self, count: usize) -> Option<()> {
        self.budget.is_full |= self.budget.columns + count > COLUMNS_MAX;
        (!self.budget.is_full).then(|| self.budget.columns += count)
    }
}

fn elements<'a>(values: &[&'a Value<'a>]) -> Vec<&'a Value<'a>> {
    values.iter().flat_map(|value| if let Value::List(items) = value { &items[..] } else { &[] }).collect()
}

/// An integer beyond 64 bits is usually an identifier, whose digits a double would lose.
fn wide_number(values: &[&Value<'_>]) -> Kind {
    let is_huge =
        |value: &&Value<'_>| matches!(value, Value::Number(text) if !text.contains(['.', 'e', 'E']));
    if values.iter().any(is_huge) { Kind::Any } else { Kind::Double }
}

/// A time without a zone stays text, because its instant is unknown.
fn is_timestamp(value: &Value<'_>) -> bool {
    let text = value.as_str().filter(|text| !text.starts_with("0000"));
    text.and_then(Timestamp::parse).is_some_and(|timestamp| timestamp.is_utc)
}
