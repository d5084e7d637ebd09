//! Reads documents into a [`Model`], and refuses what Confluent's registry refuses. That is less than the drafts' own schemas do: a keyword
//! must have the right type, and before 2019-09 a definition that nothing refers to is not even read.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde_json::Number;

use super::documents::{Documents, Place, address};
use super::format::Format;
use super::model::{
    Additional, ArrayRules, Combinator, Condition, Count, Draft, Model, Node, NodeId, NumberRules,
    ObjectRules, Others, PatternId, StringRules, Type, Types,
};
use super::pattern::{self, Pattern};
use super::{excerpt, record, value};
use crate::Error;
use crate::json::Json;

/// The subschemas of a schema and its imports.
const NODES_MAX: usize = 200_000;

pub(super) fn load(root: &Json, imports: &[(String, Json)]) -> Result<Model, Error> {
    let documents = Documents::new(root, imports)?;
    let mut loader = Loader {
        place: documents.root(),
        documents,
        model: Model::default(),
        current: 0,
        found: Vec::new(),
        ids: HashMap::new(),
        pattern_ids: HashMap::new(),
        pattern_size_left: pattern::SIZE_MAX,
    };
    loader.enqueue(loader.documents.root(), "", None);
    while let Some(found) = loader.found.get(loader.model.nodes.len()) {
        if loader.found.len() > NODES_MAX {
            return Err(Error::Limit(format!("it has more than {NODES_MAX} subschemas")));
        }
        (loader.current, loader.place) = (loader.model.nodes.len(), found.place.clone());
        let node = loader.node()?;
        loader.model.nodes.push(node);
    }
    let branches =
        loader.model.nodes.iter().flat_map(|node| &node.combinations).flat_map(|(_, branches)| branches);
    let mut hashes = HashMap::new();
    for branch in branches.copied().collect::<Vec<_>>() {
        loader.model.nodes[branch].fingerprint = fingerprint(loader.found[branch].place.json, &mut hashes);
    }
    Ok(loader.model)
}

/// It reads one subschema at a time, so no chain of references deepens the stack.
struct Loader<'a> {
    documents: Documents<'a>,
    model: Model,
    current: NodeId,
    place: Place<'a>,
    /// By node, also those that are still to be read.
    found: Vec<Found<'a>>,
    /// By address.
    ids: HashMap<usize, NodeId>,
    pattern_ids: HashMap<&'a str, Option<PatternId>>,
    pattern_size_left: usize,
}

struct Found<'a> {
    place: Place<'a>,
    /// The node that led here, by which keyword, and under which name within that.
    parent: NodeId,
    keyword: &'static str,
    name: Option<&'a str>,
}

impl<'a> Loader<'a> {
    fn node(&mut self) -> Result<Node, Error> {
        let (json, draft) = (self.place.json, self.place.draft);
        let mut node = Node { draft, never: *json == Json::Bool(false), ..Node::default() };
        if !matches!(json, Json::Object(_) | Json::Bool(_)) {
            self.flaw("a schema is an object, true or false");
        }
        self.remarks();
        node.references = self.references()?;
        if !node.references.is_empty() && !draft.is_modern() {
            return Ok(node);
        }
        node.types = self.types();
        node.values = self.list("enum").map(|values| values.iter().map(key).collect());
        node.constant = self.since(Draft::V6, "const").map(key);
        for combinator in [Combinator::All, Combinator::Any, Combinator::One] {
            node.combinations
                .extend(self.schemas(combinator.keyword()).map(|branches| (combinator, branches)));
        }
        node.not = self.schema(Draft::V4, "not");
        let [test, then, otherwise] = ["if", "then", "else"].map(|keyword| self.schema(Draft::V7, keyword));
        if test.is_some() || (!draft.is_modern() && then.or(otherwise).is_some()) {
            node.condition = Some(Condition { test, then, otherwise }.into());
        }
        node.string = self.string().map(Box::new);
        node.number = self.number().map(Box::new);
        node.object = self.object().map(Box::new);
        node.array = self.array().map(Box::new);
        node.has_default =
            json.get("default").is_some_and(|default| !draft.is_modern() || *default != Json::Null);
        node.connect_bytes = json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        Ok(node)
    }

    /// What says nothing about records, but must be well formed.
    fn remarks(&mut self) {
        let draft = self.place.draft;
        self.text("title");
        self.text("description");
        if draft.is_modern() {
            self.flag("deprecated");
            self.schema_map("$defs");
        } else {
            self.text(if draft == Draft::V4 { "id" } else { "$id" });
        }
        if draft >= Draft::V7 {
            self.flag("readOnly");
            self.flag("writeOnly");
        }
    }

    fn references(&mut self) -> Result<Vec<NodeId>, Error> {
        let mut references = Vec::new();
        for (keyword, since) in
            [("$ref", Draft::V4), ("$recursiveRef", Draft::V2019), ("$dynamicRef", Draft::V2019)]
        {
            let Some(reference) = self.since(since, keyword).and_then(|_| self.text(keyword)) else {
                continue;
            };
            let Some(mut target) = self.documents.resolve(&self.place, reference) else {
                return Err(self.invalid(&format!(
                    "the {keyword} \"{}\" leads to nothing in the schema or its references, and nothing is fetched",
                    excerpt(reference)
                )));
            };
            if keyword != "$ref" {
                target = self.documents.overriding(target, reference);
            }
            references.push(self.enqueue(target, keyword, None));
        }
        Ok(references)
    }

    fn types(&mut self) -> Option<Types> {
        let named = |json: &Json| Type::named(json.as_str()?);
        self.typed(
            "type",
            "null, boolean, integer, number, string, array or object, or a list of these",
            |json| match json {
                Json::Array(names) => {
                    let mut kinds = Vec::new();
                    for name in names {
                        kinds.extend(Some(named(name)?).filter(|kind| !kinds.contains(kind)));
                    }
                    Some(Types::List(kinds))
                }
                _ => named(json).map(Types::One),
            },
        )
    }

    fn string(&mut self) -> Option<StringRules> {
        let (draft, format) = (self.place.draft, self.text("format"));
        (self.has_any(&["minLength", "maxLength", "pattern"]) || (format.is_some() && !draft.is_modern()))
            .then(|| StringRules {
                length: self.count("minLength", "maxLength"),
                pattern: self.text("pattern").and_then(|source| self.pattern(source)),
                format: format.and_then(|name| Format::named(name, draft)),
            })
    }

    fn number(&mut self) -> Option<NumberRules> {
        if !self.has_any(&["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]) {
            return None;
        }
        let (minimum, maximum) =
            (self.typed("minimum", "a number", number), self.typed("maximum", "a number", number));
        let [exclusive_minimum, exclusive_maximum] =
            [("exclusiveMinimum", &minimum), ("exclusiveMaximum", &maximum)].map(|(keyword, bound)| {
                if self.place.draft == Draft::V4 {
                    self.flag(keyword).filter(|exclusive| *exclusive).and(bound.clone())
                } else {
                    self.typed(keyword, "a number", number)
                }
            });
        let multiple_of = self.typed("multipleOf", "a number other than 0", |json| {
            number(json).filter(|number| value::float(number) != 0.0)
        });
        Some(NumberRules { minimum, maximum, exclusive_minimum, exclusive_maximum, multiple_of })
    }

    fn object(&mut self) -> Option<ObjectRules> {
        let dependencies: &[&'static str] = if self.place.draft.is_modern() {
            &["dependentRequired", "dependentSchemas"]
        } else {
            &["dependencies"]
        };
        let (names, unevaluated) =
            (self.schema(Draft::V6, "propertyNames"), self.schema(Draft::V2019, "unevaluatedProperties"));
        let keywords = [
            "properties",
            "patternProperties",
            "additionalProperties",
            "required",
            "minProperties",
            "maxProperties",
        ];
        if !self.has_any(&keywords) && !self.has_any(dependencies) && names.or(unevaluated).is_none() {
            return None;
        }
        let mut rules = ObjectRules {
            properties: self
                .schema_map("properties")
                .into_iter()
                .map(|(name, id)| (name.to_owned(), id))
                .collect(),
            patterns: self
                .schema_map("patternProperties")
                .into_iter()
                .filter_map(|(source, id)| Some((self.pattern(source)?, id)))
                .collect(),
            others: Others { additional: self.additional("additionalProperties"), unevaluated },
            required: self.typed("required", "a list of names", names_in).unwrap_or_default(),
            names,
            size: self.count("minProperties", "maxProperties"),
            ..ObjectRules::default()
        };
        for &keyword in dependencies {
            for (name, json) in self.members(keyword) {
                match names_in(json) {
                    Some(names) if keyword != "dependentSchemas" => {
                        rules.dependent_required.extend((!names.is_empty()).then(|| (name.clone(), names)))
                    }
                    None if keyword != "dependentRequired" => drop(
                        rules.dependent_schemas.insert(name.clone(), self.child(json, keyword, Some(name))),
                    ),
                    _ => self.flaw(&format!("\"{keyword}\" has the wrong type for \"{}\"", excerpt(name))),
                }
            }
        }
        Some(rules)
    }

    fn array(&mut self) -> Option<ArrayRules> {
        let modern = self.place.draft.is_modern();
        let (contains, unevaluated) =
            (self.schema(Draft::V6, "contains"), self.schema(Draft::V2019, "unevaluatedItems"));
        let keywords = [
            "items",
            "minItems",
            "maxItems",
            "uniqueItems",
            if modern { "prefixItems" } else { "additionalItems" },
        ];
        if !self.has_any(&keywords) && contains.or(unevaluated).is_none() {
            return None;
        }
        let items = self.place.json.get("items");
        let (items, tuple, additional) = if matches!(items, Some(Json::Array(_))) {
            if modern {
                self.flaw("\"items\" must be a schema; the list of a tuple belongs in \"prefixItems\"");
            }
            (None, self.schemas("items"), self.additional("additionalItems"))
        } else if !modern {
            (self.schema(Draft::V4, "items"), None, self.additional("additionalItems"))
        } else {
            match self.schemas("prefixItems").filter(|tuple| !tuple.is_empty()) {
                None if !matches!(items, Some(Json::Bool(_))) => {
                    (self.schema(Draft::V4, "items"), None, Additional::Unsaid)
                }
                tuple => (None, Some(tuple.unwrap_or_default()), self.additional("items")),
            }
        };
        let mut contained = Count::default();
        if modern && contains.is_some() {
            contained = self.count("minContains", "maxContains");
            contained.min.get_or_insert(1);
        }
        let (unique, size) = (self.flag("uniqueItems").unwrap_or(false), self.count("minItems", "maxItems"));
        Some(ArrayRules {
            items,
            tuple,
            others: Others { additional, unevaluated },
            contains,
            contained,
            unique,
            size,
        })
    }

    fn additional(&mut self, keyword: &'static str) -> Additional {
        match self.place.json.get(keyword) {
            None => Additional::Unsaid,
            Some(Json::Bool(true)) => Additional::Allowed,
            Some(Json::Bool(false)) => Additional::Forbidden,
            Some(json) => Additional::Schema(self.child(json, keyword, None)),
        }
    }

    fn count(&mut self, min: &str, max: &str) -> Count {
        let modern = self.place.draft.is_modern();
        let [min, max] = [min, max].map(|keyword| {
            self.typed(keyword, "an integer of at most 2147483647", |json| match number(json)? {
                number if modern => Some(value::float(&number) as i64),
                number => number.as_i64().filter(|count| i32::try_from(*count).is_ok()),
            })
        });
        Count { min, max }
    }

    fn pattern(&mut self, source: &'a str) -> Option<PatternId> {
        if let Some(id) = self.pattern_ids.get(source) {
            return *id;
        }
        let id = match Pattern::new(source, &mut self.pattern_size_left) {
            Ok(pattern) => {
                if let Err(limit) = pattern.check_size() {
                    self.model.flaw.get_or_insert(limit);
                }
                self.model.patterns.push(pattern);
                Some(self.model.patterns.len() - 1)
            }
            Err(reason) => {
                self.flaw(&format!("the pattern \"{}\" is invalid: {}", excerpt(source), excerpt(&reason)));
                None
            }
        };
        self.pattern_ids.insert(source, id);
        id
    }

    fn schema(&mut self, since: Draft, keyword: &'static str) -> Option<NodeId> {
        self.since(since, keyword).map(|json| self.child(json, keyword, None))
    }

    fn schemas(&mut self, keyword: &'static str) -> Option<Vec<NodeId>> {
        self.list(keyword).map(|list| list.iter().map(|json| self.child(json, keyword, None)).collect())
    }

    fn schema_map(&mut self, keyword: &'static str) -> Vec<(&'a str, NodeId)> {
        // Confluent overlooks an id that has slipped among the properties.
        let id = if self.place.draft == Draft::V4 { "id" } else { "$id" };
        let members =
            self.members(keyword).iter().filter(|(name, json)| name != id || json.as_str().is_none());
        members.map(|(name, json)| (name.as_str(), self.child(json, keyword, Some(name)))).collect()
    }

    fn child(&mut self, json: &'a Json, keyword: &'static str, name: Option<&'a str>) -> NodeId {
        self.enqueue(self.documents.enter(&self.place, json), keyword, name)
    }

    fn enqueue(&mut self, place: Place<'a>, keyword: &'static str, name: Option<&'a str>) -> NodeId {
        *self.ids.entry(address(place.json)).or_insert_with(|| {
            self.found.push(Found { place, parent: self.current, keyword, name });
            self.found.len() - 1
        })
    }

    fn has_any(&self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.place.json.get(keyword).is_some())
    }

    fn since(&self, draft: Draft, keyword: &str) -> Option<&'a Json> {
        self.place.json.get(keyword).filter(|_| self.place.draft >= draft)
    }

    fn text(&mut self, keyword: &str) -> Option<&'a str> {
        self.typed(keyword, "a string", Json::as_str)
    }

    fn flag(&mut self, keyword: &str) -> Option<bool> {
        self.typed(
            keyword,
            "true or false",
            |json| if let Json::Bool(flag) = json { Some(*flag) } else { None },
        )
    }

    fn list(&mut self, keyword: &str) -> Option<&'a [Json]> {
        self.typed(
            keyword,
            "a list",
            |json| if let Json::Array(items) = json { Some(&items[..]) } else { None },
        )
    }

    fn members(&mut self, keyword: &str) -> &'a [(String, Json)] {
        self.typed(keyword, "an object", |json| {
            if let Json::Object(members) = json { Some(&members[..]) } else { None }
        })
        .unwrap_or_default()
    }

    fn typed<T>(
        &mut self,
        keyword: &str,
        expected: &str,
        read: impl FnOnce(&'a Json) -> Option<T>,
    ) -> Option<T> {
        let value = read(self.place.json.get(keyword)?);
        if value.is_none() {
            self.flaw(&format!("\"{keyword}\" must be {expected}"));
        }
        value
    }

    fn flaw(&mut self, reason: &str) {
        if self.model.flaw.is_none() {
            self.model.flaw = Some(self.invalid(reason));
        }
    }

    fn invalid(&self, reason: &str) -> Error {
        const STEPS_SHOWN: usize = 12;
        let way = std::iter::successors(Some(self.current), |id| Some(self.found[*id].parent));
        let way = way.take_while(|id| *id != 0).take(STEPS_SHOWN).map(|id| &self.found[id]);
        let mut steps: Vec<_> =
            way.flat_map(|found| [found.name, Some(found.keyword)]).flatten().map(excerpt).collect();
        steps.reverse();
        Error::Invalid(if steps.is_empty() {
            reason.to_owned()
        } else {
            format!("at {}: {reason}", steps.join("/"))
        })
    }
}

fn number(json: &Json) -> Option<Number> {
    let Json::Number(text) = json else { return None };
    // What is too large for a float is beyond every record too.
    let number = record::parse(text.as_bytes()).ok().and_then(|value| value.as_number().cloned());
    number.or_else(|| Number::from_f64(if text.starts_with('-') { f64::MIN } else { f64::MAX }))
}

fn names_in(json: &Json) -> Option<BTreeSet<String>> {
    let Json::Array(names) = json else { return None };
    names.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}

fn key(json: &Json) -> String {
    let text = json.to_string();
    record::parse(text.as_bytes()).map_or(text, |value| value::key(&value))
}

fn fingerprint(json: &Json, known: &mut HashMap<usize, u64>) -> Option<u64> {
    let only_type = matches!(json, Json::Object(members) if matches!(&members[..], [(key, Json::String(_))] if key == "type"));
    (!only_type).then(|| hash(json, known))
}

/// The order of keys does not count. `known` keeps branches within branches from being read again and again.
fn hash(json: &Json, known: &mut HashMap<usize, u64>) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    if let Some(hash) = known.get(&address(json)) {
        return *hash;
    }
    let hash = match json {
        Json::Array(items) => hasher.hash_one(items.iter().map(|item| hash(item, known)).collect::<Vec<_>>()),
        Json::Object(members) => {
            members.iter().fold(0, |sum, (key, member)| sum ^ hasher.hash_one((key, hash(member, known))))
        }
        _ => return hasher.hash_one(json.to_string()),
    };
    known.insert(address(json), hash);
    hash
}
