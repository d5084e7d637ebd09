//! The texts of a schema, byte for byte as Java prints them.

use super::defaults::Normalizer;
use super::java_json;
use super::model::{Field, Id, Kind, Name, Named, Node, primitive};
use crate::Error;
use crate::json::Json;
use crate::limits::deeper;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Canonical,
    Normalized,
}

/// The types in `known` are only named; any other is spelled out where it is first used. Fails if that is too deep to be read again.
pub(super) fn text(nodes: &[Node], root: Id, known: &[Id], form: Form) -> Result<String, Error> {
    let mut printer =
        Printer { nodes, is_known: vec![false; nodes.len()], form, defaults: Normalizer::new(nodes) };
    known.iter().for_each(|id| printer.is_known[*id] = true);
    let json = printer.node(root, "", 0)?;
    check_depth(&json, 0)?;
    Ok(json.to_string())
}

struct Printer<'a> {
    nodes: &'a [Node],
    is_known: Vec<bool>,
    form: Form,
    defaults: Normalizer<'a>,
}

#[derive(Default)]
struct Members(Vec<(String, Json)>);

impl Members {
    fn add(&mut self, key: &str, value: Json) {
        self.0.push((key.to_owned(), value));
    }

    fn add_text(&mut self, key: &str, text: Option<&str>) {
        self.0.extend(text.map(|text| (key.to_owned(), string(text))));
    }

    fn add_aliases<'a>(&mut self, aliases: impl ExactSizeIterator<Item = &'a str>) {
        if aliases.len() > 0 {
            self.add("aliases", Json::Array(aliases.map(string).collect()));
        }
    }
}

impl Printer<'_> {
    fn node(&mut self, id: Id, namespace: &str, depth: usize) -> Result<Json, Error> {
        let node = &self.nodes[id];
        let mut members = Members::default();
        let is_error =
            matches!(node.kind, Kind::Record { is_error: true, .. }) && self.form == Form::Canonical;
        members.add("type", string(if is_error { "error" } else { node.kind.keyword() }));
        if let Some(named) = &node.named {
            if std::mem::replace(&mut self.is_known[id], true) {
                return Ok(string(relative(&named.name, namespace)));
            }
            self.add_name(&mut members, named, namespace);
        }
        let namespace = node.named.as_ref().map_or(namespace, |named| named.name.namespace());
        match &node.kind {
            Kind::Union(branches) => {
                let branches = branches.iter().map(|branch| self.node(*branch, namespace, deeper(depth)?));
                return branches.collect::<Result<_, _>>().map(Json::Array);
            }
            Kind::Array(items) => members.add("items", self.node(*items, namespace, deeper(depth)?)?),
            Kind::Map(values) => members.add("values", self.node(*values, namespace, deeper(depth)?)?),
            Kind::Record { fields, .. } => {
                let fields = fields.iter().map(|field| self.field(field, namespace, deeper(depth)?));
                members.add("fields", Json::Array(fields.collect::<Result<_, _>>()?));
            }
            Kind::Enum { symbols, default } => {
                members.add("symbols", Json::Array(symbols.iter().map(|symbol| string(symbol)).collect()));
                members.add_text("default", default.as_deref());
            }
            Kind::Fixed(size) => members.add("size", Json::Number(size.to_string())),
            primitive if node.properties.is_empty() => return Ok(string(primitive.keyword())),
            _ => {}
        }
        let mut properties = self.properties(&node.properties);
        if self.form == Form::Normalized {
            let first = logical_keys(node);
            properties.sort_by_key(|(key, _)| !first.contains(&key.as_str()));
        }
        members.0.extend(properties);
        if let Some(named) = &node.named {
            let aliases = self.ordered(&named.aliases, Name::full);
            members.add_aliases(aliases.into_iter().map(|alias| relative(alias, namespace)));
        }
        Ok(Json::Object(members.0))
    }

    fn add_name(&self, members: &mut Members, Named { name, doc, .. }: &Named, namespace: &str) {
        members.add("name", string(name.short()));
        members.add_text("namespace", Some(name.namespace()).filter(|own| *own != namespace));
        members.add_text("doc", doc.as_deref().filter(|doc| self.form == Form::Canonical || !doc.is_empty()));
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Result<Json, Error> {
        let mut members = Members::default();
        members.add("name", string(&field.name));
        members.add("type", self.node(field.node, namespace, depth)?);
        members.add_text("doc", field.doc.as_deref());
        match (&field.default, self.form) {
            (None, _) => {}
            (Some(default), Form::Canonical) => members.add("default", default.clone()),
            (Some(default), Form::Normalized) => {
                members.add("default", self.defaults.normalized(field.node, default));
            }
        }
        members.add_text("order", field.order);
        members.add_aliases(self.ordered(&field.aliases, String::as_str).into_iter().map(String::as_str));
        members.0.extend(self.properties(&field.properties));
        Ok(Json::Object(members.0))
    }

    fn properties(&self, properties: &[(String, Json)]) -> Vec<(String, Json)> {
        match self.form {
            Form::Canonical => properties.to_vec(),
            Form::Normalized => java_json::sorted_members(properties),
        }
    }

    fn ordered<'a, T>(&self, aliases: &'a [T], text: fn(&T) -> &str) -> Vec<&'a T> {
        let mut aliases: Vec<_> = aliases.iter().collect();
        if self.form == Form::Normalized {
            aliases.sort_by(|left, right| java_json::order(text(left), text(right)));
        }
        aliases
    }
}

fn relative<'a>(name: &'a Name, namespace: &str) -> &'a str {
    let short = name.short();
    let is_keyword =
        primitive(short).is_some() || ["record", "enum", "array", "map", "union", "fixed"].contains(&short);
    if name.namespace() == namespace && !is_keyword { short } else { name.full() }
}

/// The properties that a normalized text has first: those of a logical type, if Java knows it and it suits the type.
fn logical_keys(node: &Node) -> &'static [&'static str] {
    let logical_type = node.properties.iter().find(|(key, _)| key == "logicalType");
    match (logical_type.and_then(|(_, value)| value.as_str()), &node.kind, node.decimal) {
        (.., Some(decimal)) if decimal.scale > 0 => &["logicalType", "precision", "scale"],
        (.., Some(_)) => &["logicalType", "precision"],
        (Some("date" | "time-millis"), Kind::Int, _)
        | (
            Some("time-micros" | "timestamp-millis" | "timestamp-micros" | "timestamp-nanos"),
            Kind::Long,
            _,
        )
        | (
            Some("local-timestamp-millis" | "local-timestamp-micros" | "local-timestamp-nanos"),
            Kind::Long,
            _,
        )
        | (Some("uuid"), Kind::String | Kind::Fixed(16), _)
        | (Some("duration"), Kind::Fixed(12), _)
        | (Some("big-decimal"), Kind::Bytes, _) => &["logicalType"],
        _ => &[],
    }
}

fn check_depth(json: &Json, depth: usize) -> Result<(), Error> {
    match json {
        Json::Array(items) => {
            deeper(depth).and_then(|depth| items.iter().try_for_each(|item| check_depth(item, depth)))
        }
        Json::Object(members) => deeper(depth)
            .and_then(|depth| members.iter().try_for_each(|(_, value)| check_depth(value, depth))),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => Ok(()),
    }
}

fn string(text: &str) -> Json {
    Json::String(text.to_owned())
}
