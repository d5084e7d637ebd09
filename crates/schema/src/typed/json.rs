//! Gives JSON values the types of their JSON Schema or Connect schema. It does not validate them.

use std::collections::HashMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::graph::{Graph, Id, Node, Shape};
use super::value::unique;
use super::{Field, Members, Record, Type, Value, parse};
use crate::fault::Fault;
use crate::limits::ValueBudget;
use crate::number::Digits;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) graph: Graph,
    /// For each node, the indexes of its fields by name.
    indexes: Vec<HashMap<String, usize>>,
}

impl Plan {
    pub(super) fn new(graph: Graph) -> Self {
        let indexes = |node: &Node| match &node.shape {
            Shape::Record(_, fields) => fields.iter().map(|(field, _)| field.name.clone()).zip(0..).collect(),
            _ => HashMap::new(),
        };
        Self { indexes: graph.nodes.iter().map(indexes).collect(), graph }
    }

    pub(super) fn read<'a>(&'a self, body: &'a [u8]) -> Result<Value<'a>, Fault> {
        self.typed(self.graph.root, parse::document(body)?, &mut ValueBudget::of(body))
    }

    fn typed<'a>(&'a self, id: Id, value: Value<'a>, budget: &mut ValueBudget) -> Result<Value<'a>, Fault> {
        let stored = match (&self.graph.nodes[id].shape, value) {
            (Shape::Record(_, fields), Value::Map(members)) => self.record(id, fields, members, budget)?,
            (Shape::List(id), Value::List(items)) => Value::List(
                items.into_iter().map(|item| self.typed(*id, item, budget)).collect::<Result<_, _>>()?,
            ),
            (Shape::Map(id), Value::Map(members)) => self.map(*id, members, budget)?,
            // Connect writes a map whose keys are not strings as a list of pairs.
            (Shape::Map(id), Value::List(pairs))
                if pairs.iter().all(|pair| matches!(pair, Value::List(pair) if pair.len() == 2)) =>
            {
                self.map(*id, unique(pairs.into_iter().filter_map(member).collect()), budget)?
            }
            (Shape::Scalar(Type::Bytes), Value::String(text)) => {
                BASE64_STANDARD.decode(&*text).map_or(Value::String(text), |bytes| Value::Bytes(bytes.into()))
            }
            // In JSON Schema, 1.0 is an integer.
            (Shape::Scalar(Type::Int | Type::Long), Value::Number(text)) => Digits::parse(&text)
                .and_then(|digits| digits.integer())
                .map_or(Value::Number(text), Value::Int),
            (_, value) => value,
        };
        Ok(self.graph.interpret(id, stored))
    }

    fn map<'a>(&'a self, id: Id, members: Members<'a>, budget: &mut ValueBudget) -> Result<Value<'a>, Fault> {
        let members = members.into_iter().map(|(key, value)| Ok((key, self.typed(id, value, budget)?)));
        members.collect::<Result<_, _>>().map(Value::Map)
    }

    fn record<'a>(
        &'a self,
        id: Id,
        fields: &[(Field, Id)],
        members: Members<'a>,
        budget: &mut ValueBudget,
    ) -> Result<Value<'a>, Fault> {
        budget.take(fields.len())?;
        let values = fields.iter().map(|_| Value::Absent).collect();
        let (mut record, mut next) =
            (Record { kind: self.graph.record(id), values, undeclared: Vec::new() }, 0);
        for (key, value) in members {
            // Members usually have the order of the schema.
            let is_next = fields.get(next).is_some_and(|(field, _)| field.name == key);
            match is_next.then_some(next).or_else(|| self.indexes[id].get(&*key).copied()) {
                Some(index) => {
                    record.values[index] = self.typed(fields[index].1, value, budget)?;
                    next = index + 1;
                }
                None => record.undeclared.push((key, value)),
            }
        }
        Ok(Value::Record(record))
    }
}

fn member(pair: Value<'_>) -> Option<(std::borrow::Cow<'_, str>, Value<'_>)> {
    let Value::List(mut pair) = pair else { return None };
    let value = pair.pop()?;
    Some((pair.pop()?.into_key(), value))
}
