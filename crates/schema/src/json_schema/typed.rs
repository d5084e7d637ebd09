//! The types that a JSON Schema gives to the [typed view](crate::typed). It reads the documents, because the
//! model for validation lacks the order of properties and Kafka Connect's annotations.

use std::collections::{HashMap, HashSet};

use super::Schema;
use super::documents::{Documents, Place, address};
use crate::Error;
use crate::json::Json;
use crate::typed::graph::{Graph, Id, Node, Shape};
use crate::typed::{Field, Type, Unit, logical};

/// The subschemas that are combined for one value. References may form a cycle.
const PARTS_MAX: usize = 64;
/// The levels of unions within unions that are searched for text.
const UNION_DEPTH_MAX: usize = 4;
/// After this many keywords and properties, the remaining types are left open.
const STEPS_MAX: usize = 500_000;

impl Schema {
    pub(crate) fn graph(&self) -> Result<Graph, Error> {
        let documents = Documents::new(&self.root, &self.imports)?;
        let mut builder = Builder { documents, found: Vec::new(), ids: HashMap::new(), steps: 0 };
        let (root, mut nodes) = (builder.id(builder.documents.root()), Vec::new());
        while let Some(parts) = builder.found.get_mut(nodes.len()).map(std::mem::take) {
            let shape = builder.shape(&parts).unwrap_or_else(|| Shape::Scalar(builder.open_type(&parts)));
            nodes.push(Node { logical: parts.logical_type(&shape), shape });
        }
        Ok(Graph::new(nodes, root))
    }
}

/// The subschemas that all apply to a value that is not null.
#[derive(Default)]
struct Parts<'a>(Vec<Place<'a>>);

impl<'a> Parts<'a> {
    fn find(&self, keyword: &str) -> Option<(&Place<'a>, &'a Json)> {
        self.0.iter().find_map(|part| Some((part, part.json.get(keyword)?)))
    }

    fn get(&self, keyword: &str) -> Option<&'a Json> {
        self.find(keyword).map(|(_, json)| json)
    }

    fn text(&self, keyword: &str) -> Option<&'a str> {
        self.get(keyword)?.as_str()
    }

    /// The only JSON type other than null that a value may have.
    fn json_type(&self) -> Option<&'a str> {
        let Some(types) = self.get("type") else {
            if self.get("properties").is_some() {
                return Some("object");
            }
            let values = items(self.get("enum").or(self.get("const"))?);
            return values.iter().all(|it| matches!(it, Json::String(_) | Json::Null)).then_some("string");
        };
        let names: Vec<_> = items(types).iter().filter_map(Json::as_str).filter(|it| *it != "null").collect();
        match names[..] {
            [only] => Some(only),
            ["integer", "number"] | ["number", "integer"] => Some("number"),
            _ => None,
        }
    }

    /// Whether `type`, `enum` or `const` names text.
    fn names_text(&self) -> bool {
        match self.get("type") {
            Some(types) => items(types).iter().any(|name| name.as_str() == Some("string")),
            None => {
                let values = self.get("enum").or(self.get("const")).map_or(&[][..], items);
                values.iter().any(|value| matches!(value, Json::String(_)))
            }
        }
    }

    fn logical_type(&self, shape: &Shape) -> Option<Type> {
        // Connect's converter puts the name of a schema into its title. Other titles are free text.
        let name = self.text("title").filter(|title| title.contains('.'));
        let named = name.and_then(|name| logical::named(name, shape, self.get("connect.parameters")));
        if named.is_some() || !matches!(shape, Shape::Scalar(Type::String)) {
            return named;
        }
        match self.text("format") {
            Some("date-time") => Some(Type::Timestamp { unit: Unit::Micros, is_utc: true }),
            Some("date") => Some(Type::Date),
            Some("uuid") => Some(Type::Uuid),
            _ => self.get("enum").map(|_| Type::Enum),
        }
    }
}

struct Builder<'a> {
    documents: Documents<'a>,
    /// By node, including those that are still to be built.
    found: Vec<Parts<'a>>,
    /// By the addresses of the parts that define the node.
    ids: HashMap<Vec<usize>, Id>,
    steps: usize,
}

impl<'a> Builder<'a> {
    fn id(&mut self, place: Place<'a>) -> Id {
        let own = address(place.json);
        let parts = self.parts(place);
        // All references to an object share its node, so that recursion is found where it begins.
        let objects: Vec<_> =
            parts.0.iter().filter_map(|part| part.json.get("properties").map(address)).collect();
        *self.ids.entry(if objects.is_empty() { vec![own] } else { objects }).or_insert_with(|| {
            self.found.push(parts);
            self.found.len() - 1
        })
    }

    /// Follows `$ref`, `allOf`, and a `oneOf` or `anyOf` whose other branch is null.
    fn parts(&mut self, place: Place<'a>) -> Parts<'a> {
        let (mut parts, mut pending) = (Vec::new(), vec![place]);
        while let Some(part) = pending.pop() {
            if self.steps > STEPS_MAX || parts.len() == PARTS_MAX {
                return Parts::default();
            }
            let Json::Object(keywords) = part.json else { continue };
            for (keyword, json) in keywords.iter().rev() {
                self.steps += items(json).len().max(1);
                let branches = items(json).iter().rev().map(|branch| self.documents.enter(&part, branch));
                match (keyword.as_str(), json) {
                    ("$ref", Json::String(target)) => pending.extend(self.documents.resolve(&part, target)),
                    ("allOf", _) => pending.extend(branches),
                    ("oneOf" | "anyOf", _) => {
                        let mut others =
                            branches.filter(|it| it.json.get("type").and_then(Json::as_str) != Some("null"));
                        pending.extend(others.next().filter(|_| others.next().is_none()));
                    }
                    _ => {}
                }
            }
            parts.push(part);
        }
        Parts(parts)
    }

    /// `None` for an open type.
    fn shape(&mut self, parts: &Parts<'a>) -> Option<Shape> {
        Some(match (parts.json_type()?, parts.text("connect.type")) {
            ("string" | "number", Some("bytes")) => Shape::Scalar(Type::Bytes),
            ("string", _) => Shape::Scalar(Type::String),
            ("boolean", _) => Shape::Scalar(Type::Bool),
            ("integer", Some("int8" | "int16" | "int32")) => Shape::Scalar(Type::Int),
            ("integer", _) => Shape::Scalar(Type::Long),
            ("number", _) => Shape::Scalar(Type::Double),
            ("array", _) if parts.get("prefixItems").is_none() => Shape::List(self.child(parts, "items")?),
            ("object", _) if self.steps <= STEPS_MAX => match self.fields(parts) {
                fields if !fields.is_empty() => {
                    Shape::Record(parts.text("title").unwrap_or_default().to_owned(), fields)
                }
                _ if parts.get("patternProperties").is_some() => return None,
                _ => Shape::Map(self.child(parts, "additionalProperties")?),
            },
            _ => return None,
        })
    }

    /// The type of a value that has no single shape.
    fn open_type(&mut self, parts: &Parts<'a>) -> Type {
        if self.allows_text(parts, UNION_DEPTH_MAX) { Type::Mixed } else { Type::Json }
    }

    fn allows_text(&mut self, parts: &Parts<'a>, depth: usize) -> bool {
        let union = parts.find("oneOf").or(parts.find("anyOf")).filter(|_| depth > 0);
        parts.names_text()
            || union.is_some_and(|(part, branches)| {
                items(branches).iter().any(|branch| {
                    let branch = self.parts(self.documents.enter(part, branch));
                    self.allows_text(&branch, depth - 1)
                })
            })
    }

    fn child(&mut self, parts: &Parts<'a>, keyword: &str) -> Option<Id> {
        let (part, json) = parts.find(keyword).filter(|(_, json)| matches!(json, Json::Object(_)))?;
        Some(self.id(self.documents.enter(part, json)))
    }

    fn fields(&mut self, parts: &Parts<'a>) -> Vec<(Field, Id)> {
        let (mut fields, mut names) = (Vec::new(), HashSet::new());
        self.steps += parts.text("title").map_or(0, str::len) / 16;
        for part in &parts.0 {
            let Some(Json::Object(properties)) = part.json.get("properties") else { continue };
            for (name, json) in properties {
                self.steps += 4 + name.len() / 16;
                if names.insert(name) {
                    fields.push((Field::new(name, Type::Json), self.id(self.documents.enter(part, json))));
                }
            }
        }
        fields
    }
}

/// The items of an array, or any other value alone.
fn items(json: &Json) -> &[Json] {
    if let Json::Array(items) = json { items } else { std::slice::from_ref(json) }
}
