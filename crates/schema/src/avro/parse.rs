//! From text to [`Node`]s. A name may be used before it is defined, and defined again if that changes nothing.

use std::collections::{HashMap, HashSet};

use super::fault::{Fault, Short, shown};
use super::java_json;
use super::model::{Field, Id, Kind, Name, Named, Node, PRIMITIVES, Properties, primitive};
use crate::flaw::FLAWS_MAX;
use crate::json::Json;
use crate::{Error, Flaw, limits};

const TYPE_KEYS: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "symbols", "size"];
const FIELD_KEYS: &[&str] = &["type", "name", "doc", "aliases", "default", "order"];
/// Java's longest array.
const FIXED_BYTES_MAX: usize = i32::MAX as usize - 8;
/// Of all full names together, wherever they are used: each repeats its namespace, which the text need not.
const NAME_BYTES_MAX: usize = limits::TOTAL_BYTES;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Used,
    BeingDefined,
    Defined,
}

pub(super) struct Parser {
    nodes: Vec<Node>,
    names: HashMap<Name, (Id, State)>,
    /// The names that this document has used before their definition.
    early: Vec<Name>,
    name_bytes: usize,
    flaws: Vec<Flaw>,
}

impl Parser {
    pub(super) fn new() -> Self {
        let nodes = PRIMITIVES.iter().map(|kind| Node::new(kind.clone(), None, Vec::new())).collect();
        Self { nodes, names: HashMap::new(), early: Vec::new(), name_bytes: 0, flaws: Vec::new() }
    }

    /// It may use the names of the documents before it.
    pub(super) fn document(&mut self, text: &str) -> Result<Id, Error> {
        let root = self.node(&java_json::parse(text)?, "")?;
        match self.early.drain(..).find(|name| self.names[name].1 == State::Used) {
            Some(name) => Err(Error::Invalid(format!(
                "the type {} is defined neither in it nor in its references",
                Short(name.full())
            ))),
            None => Ok(root),
        }
    }

    pub(super) fn finish(self) -> (Vec<Node>, Vec<Flaw>) {
        (self.nodes, self.flaws)
    }

    fn node(&mut self, json: &Json, namespace: &str) -> Result<Id, Fault> {
        let keyword = match json {
            Json::String(name) => return self.reference(name, namespace),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) => text(json, "type", "a type that is an object")?,
            Json::Null | Json::Bool(_) | Json::Number(_) => {
                return Err(Fault::invalid(format!("{} is no type", shown(json))));
            }
        };
        let kind = match (keyword, primitive(keyword)) {
            (_, Some(id)) => PRIMITIVES[id].clone(),
            ("array", _) => Kind::Array(self.node(member(json, "items", "an array")?, namespace)?),
            ("map", _) => Kind::Map(self.node(member(json, "values", "a map")?, namespace)?),
            ("record" | "error" | "enum" | "fixed", _) => return self.definition(json, keyword, namespace),
            _ => return self.reference(keyword, namespace),
        };
        Ok(self.add(Node::new(kind, None, properties(json, TYPE_KEYS))))
    }

    fn add(&mut self, node: Node) -> Id {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn reference(&mut self, written: &str, namespace: &str) -> Result<Id, Fault> {
        if let Some(id) = primitive(written) {
            return Ok(id);
        }
        let name = self.name(written, namespace)?;
        let known = |name: &Name| self.names.get(name).filter(|(_, state)| *state != State::Used);
        if let Some(&(id, _)) = known(&name) {
            return Ok(id);
        }
        if let Some(&(id, state)) = known(&Name::new(written, "")) {
            // Java's Avro has read this only up to 1.11.
            if state == State::BeingDefined {
                self.note(false, || {
                    format!(
                        "{} has no namespace, so that its parts that have one cannot name it",
                        Short(written)
                    )
                });
            }
            return Ok(id);
        }
        self.early.push(name.clone());
        Ok(self.place(&name).0)
    }

    /// Until the name is defined, its node has nothing else.
    fn place(&mut self, name: &Name) -> &mut (Id, State) {
        self.names.entry(name.clone()).or_insert_with(|| {
            let named = Named { name: name.clone(), doc: None, aliases: Vec::new() };
            self.nodes.push(Node::new(Kind::Null, Some(named), Vec::new()));
            (self.nodes.len() - 1, State::Used)
        })
    }

    fn union(&mut self, written: &[Json], namespace: &str) -> Result<Id, Fault> {
        let branches: Vec<_> =
            written.iter().map(|json| self.node(json, namespace)).collect::<Result<_, _>>()?;
        if written.iter().any(|json| matches!(json, Json::Array(_))) {
            return Err(Fault::invalid("a union cannot be a branch of a union"));
        }
        if let Some(label) = repeated(branches.iter().map(|id| self.nodes[*id].label())) {
            return Err(Fault::invalid(format!("the union has {} twice", Short(label))));
        }
        Ok(self.add(Node::new(Kind::Union(branches), None, Vec::new())))
    }

    fn definition(&mut self, json: &Json, keyword: &str, namespace: &str) -> Result<Id, Fault> {
        let named = self.named(json, keyword, namespace)?;
        let name = named.name.clone();
        let place = self.place(&name);
        let (id, state) = *place;
        if state == State::Used {
            place.1 = State::BeingDefined;
        }
        let what = format!("the {keyword} {}", Short(name.full()));
        let mut properties = properties(json, TYPE_KEYS);
        let kind = match keyword {
            "enum" => {
                let kind = self.enumeration(json, &what)?;
                // One that is no symbol stays the mere property that it was before Avro 1.9.
                let is_property = matches!(kind, Kind::Enum { default: None, .. });
                properties.retain(|(key, value)| key != "default" || is_property && value.as_str().is_some());
                kind
            }
            "fixed" => fixed(json, &what)?,
            _ => Kind::Record { fields: self.fields(json, &what, &name)?, is_error: keyword == "error" },
        };
        let node = Node::new(kind, Some(named), properties);
        if state == State::Used {
            self.nodes[id] = node;
            self.place(&name).1 = State::Defined;
        } else if state == State::BeingDefined || !self.is_same(&self.nodes[id], &node) {
            return Err(Fault::invalid(format!("{} is defined twice, and differently", Short(name.full()))));
        }
        Ok(id)
    }

    fn named(&mut self, json: &Json, keyword: &str, namespace: &str) -> Result<Named, Fault> {
        let namespace = json.get("namespace").and_then(Json::as_str).unwrap_or(namespace);
        let name = self.name(text(json, "name", &format!("each {keyword}"))?, namespace)?;
        self.check_name(name.short(), "name");
        if !name.namespace().is_empty() {
            name.namespace().split('.').for_each(|part| self.note_lax_name(part, "part of a namespace"));
        }
        if primitive(name.full()).is_some() {
            return Err(Fault::invalid(format!("{} is the name of a primitive type", name.full())));
        }
        let (mut full_aliases, mut seen) = (Vec::new(), HashSet::new());
        for alias in aliases(json)? {
            // Java prints `.Old`, which is outside of all namespaces, as `Old`: so that is what a stored schema means by it.
            let alias = alias.strip_prefix('.').filter(|rest| !rest.contains('.')).unwrap_or(&alias);
            let alias = self.name(alias, name.namespace())?;
            self.note_lax_name(alias.short(), "alias");
            if seen.insert(alias.clone()) {
                full_aliases.push(alias);
            }
        }
        Ok(Named { name, doc: doc(json), aliases: full_aliases })
    }

    fn fields(&mut self, json: &Json, what: &str, record: &Name) -> Result<Vec<Field>, Fault> {
        let mut fields = Vec::new();
        for json in list(json, "fields", what)? {
            let name = text(json, "name", &format!("each field of {what}"))?;
            self.check_name(name, "name of a field");
            fields.push(self.field(json, name, record.namespace()).map_err(|fault| fault.in_field(name))?);
        }
        match repeated(fields.iter().map(|field| field.name.as_str())) {
            Some(name) => Err(Fault::invalid(format!("{what} has the field {} twice", Short(name)))),
            None => Ok(fields),
        }
    }

    fn field(&mut self, json: &Json, name: &str, namespace: &str) -> Result<Field, Fault> {
        let node = self.node(member(json, "type", "a field")?, namespace)?;
        let order = json.get("order").map(|order| order.as_str().unwrap_or_default().to_ascii_lowercase());
        let order = match order.as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err(Fault::invalid("\"order\" must be ascending, descending or ignore")),
        };
        let default = match (json.get("default"), &self.nodes[node].kind) {
            (Some(default @ Json::String(text)), Kind::Float | Kind::Double) => {
                let number = java_json::parse_double(text).map(java_json::double);
                if number.is_none() {
                    self.note(true, || {
                        format!("{}: the default {} is no number", Short(name), shown(default))
                    });
                }
                number.or_else(|| Some(default.clone()))
            }
            (default, _) => default.cloned(),
        };
        let (aliases, properties) = (aliases(json)?, properties(json, FIELD_KEYS));
        Ok(Field { name: name.to_owned(), node, doc: doc(json), default, order, aliases, properties })
    }

    fn enumeration(&mut self, json: &Json, what: &str) -> Result<Kind, Fault> {
        let mut symbols = Vec::new();
        for json in list(json, "symbols", what)? {
            let no_string = || Fault::invalid(format!("{what} has {} as a symbol", shown(json)));
            let symbol = json.as_str().ok_or_else(no_string)?;
            self.check_name(symbol, "symbol");
            symbols.push(symbol.to_owned());
        }
        if let Some(symbol) = repeated(symbols.iter().map(String::as_str)) {
            return Err(Fault::invalid(format!("{what} has the symbol {} twice", Short(symbol))));
        }
        match json.get("default").and_then(Json::as_str).map(str::to_owned) {
            Some(default) if !symbols.contains(&default) => {
                self.note(true, || {
                    format!("the default {} of {what} is none of its symbols", Short(&default))
                });
                Ok(Kind::Enum { symbols, default: None })
            }
            default => Ok(Kind::Enum { symbols, default }),
        }
    }

    fn name(&mut self, written: &str, namespace: &str) -> Result<Name, Fault> {
        let name = Name::new(written, namespace);
        self.name_bytes += name.full().len();
        if self.name_bytes > NAME_BYTES_MAX {
            return Err(Fault::limit(format!(
                "its full names have more than {NAME_BYTES_MAX} bytes together"
            )));
        }
        Ok(name)
    }

    fn check_name(&mut self, name: &str, what: &str) {
        if is_identifier(name) {
            self.note_lax_name(name, what);
        } else {
            self.note(true, || bad_name(name, what));
        }
    }

    fn note_lax_name(&mut self, name: &str, what: &str) {
        if !(name.is_ascii() && is_identifier(name)) {
            self.note(false, || bad_name(name, what));
        }
    }

    fn note(&mut self, is_grave: bool, reason: impl FnOnce() -> String) {
        if self.flaws.len() < FLAWS_MAX {
            self.flaws.push(Flaw { reason: reason(), is_grave });
        }
    }

    /// Docs, aliases and the order of properties do not count.
    fn is_same(&self, left: &Node, right: &Node) -> bool {
        let same_type = |left: Id, right: Id| {
            let nodes = [&self.nodes[left], &self.nodes[right]];
            left == right || nodes.iter().all(|node| node.named.is_none()) && self.is_same(nodes[0], nodes[1])
        };
        let same_properties =
            |left, right| java_json::sorted_members(left) == java_json::sorted_members(right);
        let default = |field: &Field| field.default.as_ref().map(java_json::sorted);
        same_properties(&left.properties, &right.properties)
            && match (&left.kind, &right.kind) {
                (Kind::Array(left), Kind::Array(right)) | (Kind::Map(left), Kind::Map(right)) => {
                    same_type(*left, *right)
                }
                (Kind::Union(left), Kind::Union(right)) => {
                    left.len() == right.len()
                        && left.iter().zip(right).all(|(left, right)| same_type(*left, *right))
                }
                (Kind::Record { fields: left, .. }, Kind::Record { fields: right, .. }) => {
                    left.len() == right.len()
                        && left.iter().zip(right).all(|(left, right)| {
                            (&left.name, left.order, default(left))
                                == (&right.name, right.order, default(right))
                                && same_type(left.node, right.node)
                                && same_properties(&left.properties, &right.properties)
                        })
                }
                (Kind::Enum { symbols: left, .. }, Kind::Enum { symbols: right, .. }) => left == right,
                (Kind::Fixed(left), Kind::Fixed(right)) => left == right,
                (left, right) => left.keyword() == right.keyword(),
            }
    }
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
}

fn bad_name(name: &str, what: &str) -> String {
    format!("\"{}\" is no valid {what}: it takes A-Z, a-z, _ and, except at the start, 0-9", Short(name))
}

fn fixed(json: &Json, what: &str) -> Result<Kind, Fault> {
    let size = if let Some(Json::Number(size)) = json.get("size") { size.parse().ok() } else { None };
    let size = size.filter(|size| *size <= FIXED_BYTES_MAX);
    size.map(Kind::Fixed).ok_or_else(|| Fault::invalid(format!("{what} needs a number of bytes as \"size\"")))
}

fn aliases(json: &Json) -> Result<Vec<String>, Fault> {
    let aliases = match json.get("aliases") {
        None => Some(Vec::new()),
        Some(Json::Array(aliases)) => aliases.iter().map(Json::as_str).collect(),
        Some(_) => None,
    };
    let aliases = aliases.ok_or_else(|| Fault::invalid("\"aliases\" must be an array of strings"))?;
    let mut seen = HashSet::new();
    Ok(aliases.into_iter().filter(|alias| seen.insert(*alias)).map(str::to_owned).collect())
}

fn doc(json: &Json) -> Option<String> {
    json.get("doc").and_then(Json::as_str).map(str::to_owned)
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let Json::Object(members) = json else { return Vec::new() };
    members.iter().filter(|(key, _)| !reserved.contains(&key.as_str())).cloned().collect()
}

fn member<'a>(json: &'a Json, key: &str, what: &str) -> Result<&'a Json, Fault> {
    json.get(key).ok_or_else(|| Fault::invalid(format!("{what} needs \"{key}\"")))
}

fn text<'a>(json: &'a Json, key: &str, what: &str) -> Result<&'a str, Fault> {
    json.get(key)
        .and_then(Json::as_str)
        .ok_or_else(|| Fault::invalid(format!("{what} needs a string as \"{key}\"")))
}

fn list<'a>(json: &'a Json, key: &str, what: &str) -> Result<&'a [Json], Fault> {
    match json.get(key) {
        Some(Json::Array(items)) => Ok(items),
        _ => Err(Fault::invalid(format!("{what} needs an array as \"{key}\""))),
    }
}

fn repeated<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = HashSet::new();
    names.find(|name| !seen.insert(*name))
}
