//! Avro's types and binary encoding in the [typed view](crate::typed).

use super::Schema;
use super::decode::Input;
use super::model::{self, Id, Kind};
use crate::fault::Fault;
use crate::limits::{ValueBudget, deeper};
use crate::typed::graph::{Graph, Node, Shape};
use crate::typed::value::unique;
use crate::typed::{Field, Record, Type, Value, logical};

pub(crate) struct Plan {
    /// Its nodes have the same ids as those of the schema.
    pub(crate) graph: Graph,
    /// For each node, the index of its null branch if it is a union that has one.
    null_branches: Vec<Option<usize>>,
}

impl Plan {
    pub(crate) fn new(schema: &Schema) -> Self {
        let all = &schema.nodes;
        let nodes = all.iter().map(|node| {
            let shape = shape(all, node);
            Node { logical: logical_type(node, &shape), shape }
        });
        let null_branches = all.iter().map(|node| match &node.kind {
            Kind::Union(branches) => branches.iter().position(|id| is_null(all, *id)),
            _ => None,
        });
        Self {
            graph: Graph::new(nodes.collect(), without_null(all, schema.root)),
            null_branches: null_branches.collect(),
        }
    }

    pub(crate) fn read<'a>(&'a self, schema: &'a Schema, body: &'a [u8]) -> Result<Value<'a>, Fault> {
        if schema.is_bare_bytes() {
            return Ok(self.graph.interpret(schema.root, Value::Bytes(body.into())));
        }
        let mut reader =
            Reader { plan: self, nodes: &schema.nodes, input: Input(body), budget: ValueBudget::of(body) };
        let value = reader.value(schema.root, 0)?;
        reader.input.end().map(|()| value)
    }
}

fn shape(all: &[model::Node], node: &model::Node) -> Shape {
    match &node.kind {
        Kind::Null => Shape::Scalar(Type::Null),
        Kind::Boolean => Shape::Scalar(Type::Bool),
        Kind::Int => Shape::Scalar(Type::Int),
        Kind::Long => Shape::Scalar(Type::Long),
        Kind::Float => Shape::Scalar(Type::Float),
        Kind::Double => Shape::Scalar(Type::Double),
        Kind::Bytes | Kind::Fixed(_) => Shape::Scalar(Type::Bytes),
        Kind::String => Shape::Scalar(Type::String),
        Kind::Enum { .. } => Shape::Scalar(Type::Enum),
        Kind::Array(items) => Shape::List(without_null(all, *items)),
        Kind::Map(values) => Shape::Map(without_null(all, *values)),
        Kind::Union(branches) => {
            let others = branches.iter().filter(|id| !is_null(all, **id));
            match others.clone().count() {
                // Nothing refers to a union with one such branch.
                0 | 1 => Shape::Scalar(Type::Null),
                _ => Shape::Union(others.map(|id| (Field::new(all[*id].label(), Type::Json), *id)).collect()),
            }
        }
        Kind::Record { fields, .. } => {
            let fields = fields.iter().map(|it| {
                (
                    Field { aliases: it.aliases.clone(), ..Field::new(&it.name, Type::Json) },
                    without_null(all, it.node),
                )
            });
            Shape::Record(node.label().to_owned(), fields.collect())
        }
    }
}

fn logical_type(node: &model::Node, shape: &Shape) -> Option<Type> {
    if let Some(decimal) = node.decimal {
        return Some(Type::Decimal {
            precision: Some(decimal.precision as u32),
            scale: decimal.scale as u32,
        });
    }
    let property = |key: &str| node.properties.iter().find(|(name, _)| name == key).map(|(_, value)| value);
    let names = ["logicalType", "connect.name"].map(|key| property(key)?.as_str());
    if matches!((&node.kind, names[0]), (Kind::Fixed(16), Some("uuid"))) {
        return Some(Type::Uuid);
    }
    names.into_iter().find_map(|name| logical::named(name?, shape, property("connect.parameters")))
}

fn is_null(all: &[model::Node], id: Id) -> bool {
    matches!(all[id].kind, Kind::Null)
}

/// The type `T` for `["null", T]`.
fn without_null(all: &[model::Node], id: Id) -> Id {
    let Kind::Union(branches) = &all[id].kind else { return id };
    let mut others = branches.iter().copied().filter(|id| !is_null(all, *id));
    others.next().filter(|_| others.next().is_none()).unwrap_or(id)
}

struct Reader<'a> {
    plan: &'a Plan,
    nodes: &'a [model::Node],
    input: Input<'a>,
    budget: ValueBudget,
}

impl<'a> Reader<'a> {
    fn value(&mut self, id: Id, depth: usize) -> Result<Value<'a>, Fault> {
        let stored = match &self.nodes[id].kind {
            Kind::Null => Value::Null,
            Kind::Boolean => Value::Bool(self.input.boolean()?),
            Kind::Int => Value::Int(self.input.int()?.into()),
            Kind::Long => Value::Int(self.input.long()?),
            Kind::Float => Value::Float(f32::from_le_bytes(self.input.array()?)),
            Kind::Double => Value::Double(f64::from_le_bytes(self.input.array()?)),
            Kind::String => Value::String(self.input.string()?.into()),
            Kind::Bytes => Value::Bytes(self.input.size().and_then(|size| self.input.take(size))?.into()),
            Kind::Fixed(size) => Value::Bytes(self.input.take(*size)?.into()),
            Kind::Enum { symbols, .. } => {
                let symbol = self.input.choice(symbols, "enum", "symbol")?;
                self.budget.take_named(symbol)?;
                Value::String(symbol.into())
            }
            Kind::Union(branches) => return self.union(id, branches, depth),
            Kind::Record { fields, .. } => self.record(id, fields, deeper(depth)?)?,
            Kind::Array(items) => return self.blocks(*items, false, deeper(depth)?),
            Kind::Map(values) => return self.blocks(*values, true, deeper(depth)?),
        };
        Ok(self.plan.graph.interpret(id, stored))
    }

    fn record(&mut self, id: Id, fields: &[model::Field], depth: usize) -> Result<Value<'a>, Fault> {
        let mut values = Vec::with_capacity(fields.len());
        for field in fields {
            self.budget.take_named(&field.name)?;
            values.push(self.value(field.node, depth).map_err(|fault| fault.in_field(&field.name))?);
        }
        Ok(Value::Record(Record { kind: self.plan.graph.record(id), values, undeclared: Vec::new() }))
    }

    fn union(&mut self, id: Id, branches: &[Id], depth: usize) -> Result<Value<'a>, Fault> {
        let (index, null) =
            (self.input.index(branches.len(), "union", "branch")?, self.plan.null_branches[id]);
        let branch = branches[index];
        if null == Some(index) || !matches!(self.plan.graph.nodes[id].shape, Shape::Union(_)) {
            return self.value(branch, depth);
        }
        self.budget.take(1)?;
        let index = index - usize::from(null.is_some_and(|null| null < index));
        Ok(Value::Union { index, name: self.nodes[branch].label(), value: self.value(branch, depth)?.into() })
    }

    fn blocks(&mut self, id: Id, has_keys: bool, depth: usize) -> Result<Value<'a>, Fault> {
        let (mut items, mut members) = (Vec::new(), Vec::new());
        while let Some((count, size)) = self.input.block()? {
            let start = self.input;
            for _ in 0..count {
                self.budget.take(1)?;
                if has_keys {
                    let key = self.input.string()?;
                    members.push((key.into(), self.value(id, depth).map_err(|fault| fault.in_field(key))?));
                } else {
                    items.push(self.value(id, depth).map_err(|fault| fault.in_item(items.len()))?);
                }
            }
            self.input.end_block(start, size)?;
        }
        Ok(if has_keys { Value::Map(unique(members)) } else { Value::List(items) })
    }
}
