//! Where a `$ref` leads: into the schema or one of its imports, and nowhere else.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use percent_encoding::percent_decode_str;
use url::Url;

use super::model::Draft;
use crate::Error;
use crate::json::Json;

/// A URL is copied for each `$id` and `$ref` that is relative to it.
const URL_BYTES_MAX: usize = 512;

/// A value in a document, with what its surroundings say.
#[derive(Clone)]
pub(super) struct Place<'a> {
    pub(super) json: &'a Json,
    pub(super) draft: Draft,
    base: Rc<Url>,
    /// The nearest schema with a URL of its own, which `#` means.
    resource: &'a Json,
    document: &'a Json,
}

pub(super) struct Documents<'a> {
    root: Place<'a>,
    /// By URL, and imports also by their bare name.
    resources: HashMap<String, Place<'a>>,
    /// By the address of their resource, and name.
    anchors: HashMap<(usize, &'a str), Place<'a>>,
    /// The addresses of the anchors that are dynamic, with their names. That of a `$recursiveAnchor` is empty.
    dynamic: HashSet<(usize, &'a str)>,
    /// The objects that pointers have led through, by address: a schema may have thousands of definitions.
    members: HashMap<usize, HashMap<&'a str, &'a Json>>,
    /// The schemas with a URL of their own, by address.
    bases: HashMap<usize, Rc<Url>>,
}

impl<'a> Documents<'a> {
    pub(super) fn new(root: &'a Json, imports: &'a [(String, Json)]) -> Result<Self, Error> {
        let base = Url::parse("mem://input/").expect("it is a URL");
        let root = Place {
            json: root,
            draft: draft(root).unwrap_or_default(),
            base: base.into(),
            resource: root,
            document: root,
        };
        let mut documents = Self {
            root: root.clone(),
            resources: HashMap::new(),
            anchors: HashMap::new(),
            dynamic: HashSet::new(),
            members: HashMap::new(),
            bases: HashMap::new(),
        };
        documents.root = documents.index(root, false)?;
        for (name, json) in imports {
            let url = join(&documents.root.base, name).map(Rc::new);
            let (base, draft) = (
                url.clone().unwrap_or_else(|| documents.root.base.clone()),
                draft(json).unwrap_or(documents.root.draft),
            );
            let place =
                documents.index(Place { json, draft, base, resource: json, document: json }, false)?;
            documents.resources.extend(url.map(|url| (url.to_string(), place.clone())));
            documents.resources.insert(bare(name).to_owned(), place);
        }
        Ok(documents)
    }

    pub(super) fn root(&self) -> Place<'a> {
        self.root.clone()
    }

    /// The place of a member or item of `outer`.
    pub(super) fn enter(&self, outer: &Place<'a>, json: &'a Json) -> Place<'a> {
        match self.bases.get(&address(json)) {
            Some(base) => Place { json, base: base.clone(), resource: json, ..outer.clone() },
            None => Place { json, ..outer.clone() },
        }
    }

    pub(super) fn resolve(&mut self, from: &Place<'a>, reference: &str) -> Option<Place<'a>> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        if name.is_empty() {
            // Generators give subschemas an `$id`, and still point from the top of the document.
            return [from.resource, from.document]
                .into_iter()
                .find_map(|start| self.find(self.enter(from, start), fragment));
        }
        let by_url = join(&from.base, name).and_then(|url| self.resources.get(url.as_str()));
        match by_url.or_else(|| self.resources.get(bare(name))) {
            Some(start) => self.find(start.clone(), fragment),
            // The drafts' own schemas need no import. They stand for any value.
            None => draft_at(name).map(|_| Place { json: &Json::Bool(true), ..from.clone() }),
        }
    }

    /// What the outermost schema, which is always the root, puts in the place of a dynamic reference's `target`.
    pub(super) fn overriding(&self, target: Place<'a>, reference: &str) -> Place<'a> {
        let name = reference.split_once('#').map_or("", |(_, name)| name);
        let is_anchor = |place: &Place<'_>| self.dynamic.contains(&(address(place.json), name));
        let outermost = if name.is_empty() {
            Some(&self.root)
        } else {
            self.anchors.get(&(address(self.root.json), name))
        };
        outermost.filter(|outermost| is_anchor(outermost) && is_anchor(&target)).cloned().unwrap_or(target)
    }

    fn find(&mut self, start: Place<'a>, fragment: &str) -> Option<Place<'a>> {
        if let Some(anchor) = self.anchors.get(&(address(start.json), fragment)) {
            return Some(anchor.clone());
        }
        let pointer = percent_decode_str(fragment).decode_utf8().ok()?;
        // Confluent finds `$defs` under `definitions` too.
        self.follow(start.clone(), &pointer)
            .or_else(|| self.follow(start, &format!("/definitions/{}", pointer.strip_prefix("/$defs/")?)))
    }

    fn follow(&mut self, mut place: Place<'a>, pointer: &str) -> Option<Place<'a>> {
        let mut segments = pointer.split('/');
        segments.next().filter(|first| first.is_empty())?;
        for segment in segments {
            let inner = match place.json {
                Json::Array(items) => items.get(segment.parse::<usize>().ok()?)?,
                Json::Object(members) => {
                    let by_name = self.members.entry(address(place.json));
                    let by_name = by_name.or_insert_with(|| {
                        members.iter().map(|(name, json)| (name.as_str(), json)).collect()
                    });
                    *by_name.get(segment.replace("~1", "/").replace("~0", "~").as_str())?
                }
                _ => return None,
            };
            place = self.enter(&place, inner);
        }
        Some(place)
    }

    /// Notes all ids and anchors. The keys of a `map` are users' names, not keywords.
    fn index(&mut self, mut place: Place<'a>, map: bool) -> Result<Place<'a>, Error> {
        match place.json {
            Json::Array(items) => {
                for json in items {
                    self.index(Place { json, ..place.clone() }, false)?;
                }
            }
            Json::Object(members) => {
                if !map {
                    self.identify(&mut place)?;
                }
                for (key, json) in members {
                    let is_map = match key.as_str() {
                        _ if map => false,
                        "enum" | "const" | "default" | "examples" => continue,
                        key => matches!(
                            key,
                            "properties"
                                | "patternProperties"
                                | "definitions"
                                | "$defs"
                                | "dependencies"
                                | "dependentSchemas"
                        ),
                    };
                    self.index(Place { json, ..place.clone() }, is_map)?;
                }
            }
            _ => {}
        }
        Ok(place)
    }

    fn identify(&mut self, place: &mut Place<'a>) -> Result<(), Error> {
        let json = place.json;
        let text = |key| json.get(key).and_then(Json::as_str);
        let id = text(if place.draft == Draft::V4 { "id" } else { "$id" }).unwrap_or("");
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));
        let is_document = address(json) == address(place.document);
        let url = join(&place.base, name).filter(|url| *url != *place.base).map(Rc::new);
        if let Some(base) = url.or_else(|| is_document.then(|| place.base.clone())) {
            if base.as_str().len() > URL_BYTES_MAX {
                return Err(Error::Limit(format!("one of its ids has more than {URL_BYTES_MAX} bytes")));
            }
            (place.base, place.resource) = (base.clone(), json);
            self.resources.entry(base.to_string()).or_insert_with(|| place.clone());
            self.bases.insert(address(json), base);
        }
        let recursive = (json.get("$recursiveAnchor") == Some(&Json::Bool(true))).then_some("");
        self.dynamic.extend(text("$dynamicAnchor").or(recursive).map(|name| (address(json), name)));
        for anchor in [Some(fragment), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten() {
            if !anchor.is_empty() && !anchor.starts_with('/') {
                self.anchors.entry((address(place.resource), anchor)).or_insert_with(|| place.clone());
            }
        }
        Ok(())
    }
}

/// What tells one value of the documents from an equal one elsewhere.
pub(super) fn address(json: &Json) -> usize {
    std::ptr::from_ref(json).addr()
}

fn join(base: &Url, name: &str) -> Option<Url> {
    if name.is_empty() { None } else { base.join(bare(name)).ok() }
}

fn bare(name: &str) -> &str {
    name.trim_start_matches("./").trim_end_matches('#')
}

fn draft(document: &Json) -> Option<Draft> {
    draft_at(document.get("$schema")?.as_str()?)
}

fn draft_at(url: &str) -> Option<Draft> {
    let url = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
    Some(match bare(url).strip_prefix("json-schema.org/")? {
        "draft-04/schema" | "schema" => Draft::V4,
        "draft-06/schema" => Draft::V6,
        "draft-07/schema" => Draft::V7,
        "draft/2019-09/schema" => Draft::V2019,
        "draft/2020-12/schema" => Draft::V2020,
        _ => return None,
    })
}
