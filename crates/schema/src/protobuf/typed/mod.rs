//! Protobuf's types in the [typed view](crate::typed). Descriptors are slow to query, so a [`Plan`] copies
//! what [`read`] needs from them.

mod read;
mod well_known;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use prost_reflect::prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use self::well_known::Form;
use super::model::Value as Setting;
use super::pool::WellKnown;
use super::records::is_null_value;
use super::scan::may_be_group;
use super::{Schema, indexes};
use crate::Error;
use crate::json::Json;
use crate::typed::graph::{Graph, Id, Node, Shape};
use crate::typed::{Field, Type, logical};

pub(crate) struct Plan {
    pub(crate) graph: Graph,
    /// The first is the root.
    messages: Vec<Message>,
    /// Indexes of `messages` by full name.
    indexes: HashMap<String, usize>,
}

struct Message {
    node: Id,
    form: Form,
    /// In the order of their numbers, like the fields of the node.
    slots: Vec<Slot>,
}

/// How a field is decoded.
struct Slot {
    number: u32,
    item: Item,
    /// The node of a single item.
    node: Id,
    wire: WireType,
    may_be_group: bool,
    cardinality: Cardinality,
    oneof: Option<i32>,
}

enum Item {
    Scalar(Kind),
    Enum {
        symbols: Arc<BTreeMap<i32, String>>,
        default: i32,
    },
    Null,
    /// An index of [`Plan::messages`].
    Message(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cardinality {
    /// A missing field has its default value.
    Implicit,
    Optional,
    Required,
    List,
    Map,
}

impl Plan {
    pub(crate) fn new(schema: &Schema, message: Option<&str>) -> Result<Self, Error> {
        let name = schema.record_name(&indexes::write(&schema.of_records, message)?)?;
        let mut builder = Builder {
            schema,
            nodes: Vec::new(),
            found: Vec::new(),
            indexes: HashMap::new(),
            enums: HashMap::new(),
        };
        let root = builder.enqueue(schema.pool(WellKnown::Special)?.message(&name)?).1;
        let mut messages = Vec::new();
        while let Some((descriptor, node)) = builder.found.get(messages.len()).cloned() {
            messages.push(builder.message(&descriptor, node));
        }
        Ok(Self { graph: Graph::new(builder.nodes, root), messages, indexes: builder.indexes })
    }
}

struct Builder<'a> {
    schema: &'a Schema,
    nodes: Vec<Node>,
    /// The messages with their nodes, including those that are still to be built.
    found: Vec<(MessageDescriptor, Id)>,
    indexes: HashMap<String, usize>,
    enums: HashMap<String, Arc<BTreeMap<i32, String>>>,
}

impl Builder<'_> {
    /// Returns the index of the message, and its node.
    fn enqueue(&mut self, message: MessageDescriptor) -> (usize, Id) {
        let index = *self.indexes.entry(message.full_name().to_owned()).or_insert(self.found.len());
        if index == self.found.len() {
            let node = self.add(Shape::Scalar(Type::Json).into());
            self.found.push((message, node));
        }
        (index, self.found[index].1)
    }

    fn add(&mut self, node: Node) -> Id {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn message(&mut self, message: &MessageDescriptor, node: Id) -> Message {
        let (form, logical) = Form::of(message);
        if form == Form::Any {
            for packed in message.parent_pool().all_messages() {
                self.enqueue(packed);
            }
        }
        let (mut slots, mut fields) = (Vec::new(), Vec::new());
        for field in message.fields() {
            let slot = self.slot(&field);
            let node = match field.kind() {
                Kind::Message(entry) if field.is_map() => {
                    let values = self.item(&entry.map_entry_value_field()).1;
                    self.add(Shape::Map(values).into())
                }
                _ if field.is_list() => self.add(Shape::List(slot.node).into()),
                _ => slot.node,
            };
            let json_name = (field.json_name() != field.name()).then(|| field.json_name().to_owned());
            fields.push((
                Field { number: Some(slot.number), json_name, ..Field::new(field.name(), Type::Json) },
                node,
            ));
            slots.push(slot);
        }
        self.nodes[node] = Node { shape: Shape::Record(message.full_name().to_owned(), fields), logical };
        Message { node, form, slots }
    }

    fn slot(&mut self, field: &FieldDescriptor) -> Slot {
        let cardinality = if field.is_map() {
            Cardinality::Map
        } else if field.is_list() {
            Cardinality::List
        } else if field.is_required() {
            Cardinality::Required
        } else if field.supports_presence() && !field.parent_message().is_map_entry() {
            Cardinality::Optional
        } else {
            Cardinality::Implicit
        };
        let (item, node) = self.item(field);
        Slot {
            number: field.number(),
            item,
            node: self.annotated(field).map_or(node, |annotated| self.add(annotated)),
            wire: if field.is_group() { WireType::StartGroup } else { field.kind().wire_type() },
            may_be_group: may_be_group(field),
            cardinality,
            oneof: field.field_descriptor_proto().oneof_index,
        }
    }

    fn item(&mut self, field: &FieldDescriptor) -> (Item, Id) {
        let item = match field.kind() {
            Kind::Message(message) => {
                let (index, node) = self.enqueue(message);
                return (Item::Message(index), node);
            }
            kind if is_null_value(&kind) => Item::Null,
            Kind::Enum(kind) => {
                let symbols = self.enums.entry(kind.full_name().to_owned()).or_insert_with(|| {
                    // Of several aliases, this selects the one that the JSON mapping prints.
                    let values = kind.values().filter_map(|value| kind.get_value(value.number()));
                    Arc::new(values.map(|value| (value.number(), value.name().to_owned())).collect())
                });
                Item::Enum { symbols: symbols.clone(), default: kind.default_value().number() }
            }
            kind => Item::Scalar(kind),
        };
        (item, self.add(Shape::Scalar(scalar_type(&field.kind())).into()))
    }

    /// The node of a field whose `confluent.field_meta` option gives it a logical type.
    fn annotated(&self, field: &FieldDescriptor) -> Option<Node> {
        let names = &self.schema.names;
        let message =
            names.find_type(self.schema.package, &format!(".{}", field.parent_message().full_name()))?;
        let mut parameters = Vec::new();
        for option in &names[message].message()?.field(field.name())?.options {
            if option.name.trim_start_matches('.') == "confluent.field_meta" {
                parameters.extend(members(&option.value.clone().without_path(), "params").filter_map(
                    |entry| {
                        let [key, value] = ["key", "value"].map(|name| members(entry, name).next()?.as_str());
                        Some((key?.to_owned(), Json::String(value?.to_owned())))
                    },
                ));
            }
        }
        let parameters = Json::Object(parameters);
        let number = |key| parameters.get(key)?.as_str()?.parse().ok();
        let stored = match field.kind() {
            Kind::Message(message) => Form::of(&message).1?,
            kind => scalar_type(&kind),
        };
        let shape = Shape::Scalar(stored);
        let logical = match shape {
            Shape::Scalar(Type::Number) => {
                Type::Decimal { precision: number("precision"), scale: number("scale")? }
            }
            _ => logical::named(parameters.get("connect.name")?.as_str()?, &shape, Some(&parameters))?,
        };
        Some(Node { shape, logical: Some(logical) })
    }
}

/// The values of the field `name` within an option.
fn members<'a>(option: &'a Setting, name: &'a str) -> impl Iterator<Item = &'a Setting> {
    let members = if let Setting::Map(members) = option { &members[..] } else { &[] };
    members.iter().filter(move |(key, _)| key == name).flat_map(|(_, value)| value.items())
}

fn scalar_type(kind: &Kind) -> Type {
    match kind {
        Kind::Bool => Type::Bool,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Type::Int,
        Kind::Uint32 | Kind::Fixed32 | Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Type::Long,
        Kind::Uint64 | Kind::Fixed64 => Type::UnsignedLong,
        Kind::Float => Type::Float,
        Kind::Double => Type::Double,
        Kind::String => Type::String,
        Kind::Bytes => Type::Bytes,
        Kind::Enum(_) => Type::Enum,
        Kind::Message(_) => Type::Json,
    }
}
