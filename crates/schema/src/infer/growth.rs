//! Chooses the types for one sample.
//!
//! Known fields are widened at once. New fields of all levels wait in one queue, from which the most frequent ones
//! get their columns first.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::mem::discriminant;

use super::keys::{self, DataAllowance, Fields, Rank};
use super::numbers::Extent;
use super::sample::{Position, Sample};
use super::{Budget, COLUMNS_MAX, Kind, Node, OMITTED_MAX, is_timestamp, path_text};
use crate::typed::parse::Token;

/// Lists and objects at this depth stay JSON.
const DEPTH_MAX: usize = 16;
/// A nested object counts as data once it has gained so many fields of one type after its first sample.
const LATE_FIELDS_MAX: usize = 50;
/// A field behind so many others would get neither a column nor a mention.
const WAITING_MAX: usize = COLUMNS_MAX + OMITTED_MAX;

/// Each method takes all values that the sample has at one path, in the order of the sample.
pub(super) struct Growth<'a> {
    sample: &'a Sample,
    version: u32,
    budget: &'a mut Budget,
    waiting: BTreeMap<Rank, (Path, Vec<Position>)>,
    added: BTreeMap<Position, Path>,
    omitted: BTreeMap<Rank, String>,
}

#[derive(Clone, Default)]
struct Path {
    /// The fields that lead to a value. Lists and maps on the way have no names, but add to the depth.
    names: Vec<String>,
    depth: usize,
}

/// The kinds of some values, except null.
#[derive(Default)]
struct Found {
    has_booleans: bool,
    numbers: Option<Extent>,
    has_point: bool,
    has_timestamps: bool,
    has_other_texts: bool,
    has_lists: bool,
    has_objects: bool,
}

impl<'a> Growth<'a> {
    pub fn new(sample: &'a Sample, version: u32, budget: &'a mut Budget) -> Self {
        let (waiting, added, omitted) = Default::default();
        Growth { sample, version, budget, waiting, added, omitted }
    }

    pub fn evolve(mut self, root: &mut Option<Node>) {
        let (sample, top) = (self.sample, Path::default());
        let is_object = |value: &Position| matches!(sample.token(*value), Token::Object);
        let was_object = root.as_ref().is_some_and(Node::is_object);
        // Stray scalars must not cost the objects their columns.
        let has_objects =
            was_object || sample.records.iter().any(|it| is_object(it) && !sample.is_empty(*it));
        let values =
            Vec::from_iter(sample.records.iter().copied().filter(|it| !has_objects || is_object(it)));
        match root {
            Some(root) if was_object || !has_objects => self.extend(root, &values, &top),
            _ if values.iter().all(|value| sample.is_empty(*value)) => {}
            _ => {
                if let Some(new) = self.create(&values, &top) {
                    *root = Some(Node { former: root.take().map(Box::new), ..new });
                }
            }
        }
        if let Some(root) = root {
            self.add_waiting(root);
        }
        for path in self.omitted.into_values() {
            if !self.budget.has_noted(&path) {
                self.budget.omitted.push(path);
            }
        }
    }

    fn add_waiting(&mut self, root: &mut Node) {
        while let Some((rank, (path, values))) = self.waiting.pop_first() {
            if let Some(field) = self.create_field(rank, &path, &values) {
                path.siblings(root).push(field);
            }
        }
        // New columns have the order of the records.
        for path in self.added.values() {
            let fields = path.siblings(root);
            let index = fields.iter().position(|(name, _)| name == path.name()).expect("it was added");
            fields[index..].rotate_left(1);
        }
    }

    fn create_field(&mut self, rank: Rank, path: &Path, values: &[Position]) -> Option<(String, Node)> {
        let Some(node) = self.create(values, path) else {
            self.omit(rank, || path_text(path.names.iter().map(String::as_str)));
            return None;
        };
        self.added.insert(rank.first_key, path.clone());
        Some((path.name().to_owned(), node))
    }

    /// Some value must not be empty. `None` if no column is left.
    fn create(&mut self, values: &[Position], path: &Path) -> Option<Node> {
        let found = Found::of(self.sample, values);
        let is_single =
            found.kinds() == 1 && (path.depth < DEPTH_MAX || !(found.has_lists || found.has_objects));
        self.take_columns(usize::from(path.depth > 0 || !(is_single && found.has_objects)))?;
        let kind = match found.numbers {
            _ if !is_single => Kind::Mixed,
            Some(extent) => return Some(self.number(extent, found.has_point)),
            None if found.has_objects => self.object(values, path)?,
            None if found.has_lists => {
                Kind::List(self.create(&self.sample.elements(values), &path.inner())?.into())
            }
            None if found.has_booleans => Kind::Boolean,
            None if found.has_other_texts => Kind::String,
            None => Kind::Timestamp,
        };
        Some(self.node(kind))
    }

    fn extend(&mut self, node: &mut Node, values: &[Position], path: &Path) {
        if node.kind == Kind::Mixed {
            return;
        }
        let found = Found::of(self.sample, values);
        let extent = found.numbers.map(|extent| extent.with(node.extent()));
        let wider = match (&mut node.kind, extent) {
            _ if found.kinds() == 0 => return,
            _ if found.kinds() > 1 => self.node(Kind::Mixed),
            (kind @ (Kind::Long | Kind::Double | Kind::Decimal(..)), Some(extent)) => {
                if extent.fits(kind) {
                    node.extent = Some(extent);
                    return;
                }
                self.number(extent, found.has_point && *kind == Kind::Long)
            }
            (Kind::Boolean, _) if found.has_booleans => return,
            (Kind::Timestamp, _) if found.has_other_texts => self.node(Kind::String),
            (Kind::Timestamp | Kind::String, _) if found.has_timestamps || found.has_other_texts => return,
            (Kind::List(element), _) if found.has_lists => {
                return self.extend(element, &self.sample.elements(values), &path.inner());
            }
            (Kind::Map(entry), _) if found.has_objects => {
                return self.extend(entry, &keys::entries(self.sample, values), &path.inner());
            }
            (Kind::Struct(known), _) if found.has_objects => {
                let fields = Fields::of(self.sample, values);
                if path.depth == 0 || !has_become_data(known, node.since, &fields) {
                    return self.add_fields(known, &fields, path);
                }
                self.node(Kind::Mixed)
            }
            _ => self.node(Kind::Mixed),
        };
        let former = std::mem::replace(node, wider);
        node.former = Some(former.into());
    }

    fn node(&self, kind: Kind) -> Node {
        Node { since: self.version, kind, extent: None, former: None }
    }

    fn number(&self, extent: Extent, has_point: bool) -> Node {
        let kind = extent.kind(has_point);
        Node { extent: (kind != Kind::Mixed).then_some(extent), ..self.node(kind) }
    }

    fn object(&mut self, values: &[Position], path: &Path) -> Option<Kind> {
        let fields = Fields::of(self.sample, values);
        // A struct cannot be empty, so its most frequent field does not wait.
        let mut present = fields.all.iter().filter(|field| !field.is_empty());
        let first = present.find(|field| DataAllowance::of(&[]).take(&fields.name(field)));
        if let Some(first) = first.filter(|_| !fields.are_data(path.depth == 0)) {
            let first_path = path.field(&fields.name(first));
            let known =
                vec![(first_path.name().to_owned(), self.create(&fields.values(first), &first_path)?)];
            self.added.insert(first.rank.first_key, first_path);
            self.queue_new_fields(&known, &fields, path);
            return Some(Kind::Struct(known));
        }
        drop(fields);
        self.take_columns(1)?;
        Some(Kind::Map(self.create(&keys::entries(self.sample, values), &path.inner())?.into()))
    }

    fn add_fields(&mut self, known: &mut [(String, Node)], fields: &Fields<'_>, path: &Path) {
        let mut nodes: HashMap<_, _> = known.iter_mut().map(|(name, node)| (name.as_str(), node)).collect();
        for field in &fields.all {
            let name = fields.name(field);
            if let Some(node) = nodes.get_mut(&*name) {
                self.extend(node, &fields.values(field), &path.field(&name));
            }
        }
        self.queue_new_fields(known, fields, path);
    }

    fn queue_new_fields(&mut self, known: &[(String, Node)], fields: &Fields<'_>, path: &Path) {
        let (mut allowance, mut queued) = (DataAllowance::of(known), 0);
        let names = HashSet::<&str>::from_iter(known.iter().map(|(name, _)| name.as_str()));
        for field in fields.all.iter().filter(|field| !field.is_empty()) {
            let name = fields.name(field);
            if names.contains(&*name) {
                continue;
            }
            if !allowance.take(&name) {
                self.budget.has_omitted_keys = true;
                self.omit(field.rank, || path_text(path.names.iter().map(String::as_str).chain([&*name])));
            } else if queued < WAITING_MAX {
                queued += 1;
                self.waiting.insert(field.rank, (path.field(&name), fields.values(field)));
                if self.waiting.len() > WAITING_MAX {
                    self.waiting.pop_last();
                }
            }
        }
    }

    fn omit(&mut self, rank: Rank, path: impl FnOnce() -> String) {
        if self.omitted.len() < OMITTED_MAX
            || self.omitted.last_key_value().is_some_and(|(last, _)| rank < *last)
        {
            self.omitted.insert(rank, path());
        }
        if self.omitted.len() > OMITTED_MAX {
            self.omitted.pop_last();
        }
    }

    fn take_columns(&mut self, count: usize) -> Option<()> {
        self.budget.is_full |= self.budget.columns + count > COLUMNS_MAX;
        (!self.budget.is_full).then(|| self.budget.columns += count)
    }
}

impl Path {
    fn field(&self, name: &str) -> Path {
        let mut path = self.inner();
        path.names.push(name.to_owned());
        path
    }

    /// The path of a list's elements or a map's values.
    fn inner(&self) -> Path {
        Path { names: self.names.clone(), depth: self.depth + 1 }
    }

    fn name(&self) -> &str {
        self.names.last().expect("it is the path of a field")
    }

    /// The fields of the struct to which this field belongs.
    fn siblings<'n>(&self, root: &'n mut Node) -> &'n mut Vec<(String, Node)> {
        fn fields(node: &mut Node) -> &mut Vec<(String, Node)> {
            match &mut node.kind {
                Kind::Struct(fields) => fields,
                Kind::List(inner) | Kind::Map(inner) => fields(inner),
                _ => unreachable!("a field waits only for a struct that exists"),
            }
        }
        self.names[..self.names.len() - 1].iter().fold(fields(root), |siblings, parent| {
            fields(&mut siblings.iter_mut().find(|(name, _)| name == parent).expect("the parent exists").1)
        })
    }
}

impl Found {
    fn of(sample: &Sample, values: &[Position]) -> Found {
        let mut found = Found::default();
        for value in values {
            match sample.token(*value) {
                Token::Null => {}
                Token::Bool => found.has_booleans = true,
                Token::Number(text) => {
                    found.numbers = Some(found.numbers.unwrap_or_default().with(Extent::of(text)));
                    found.has_point |= text.contains(['.', 'e', 'E']);
                }
                Token::String(text) if !found.has_other_texts && is_timestamp(&text) => {
                    found.has_timestamps = true
                }
                Token::String(_) => found.has_other_texts = true,
                Token::List => found.has_lists = true,
                Token::Object => found.has_objects = true,
            }
        }
        found
    }

    /// The number of JSON types.
    fn kinds(&self) -> usize {
        let has_texts = self.has_timestamps || self.has_other_texts;
        let kinds = [self.has_booleans, self.numbers.is_some(), has_texts, self.has_lists, self.has_objects];
        kinds.into_iter().filter(|is_found| *is_found).count()
    }
}

/// Whether the keys of a nested struct, which has existed since version `since`, turn out to be data.
fn has_become_data(known: &[(String, Node)], since: u32, fields: &Fields<'_>) -> bool {
    let late = || known.iter().filter(|(_, field)| field.since > since).map(|(_, field)| &field.kind);
    let keeps_growing = late().count() >= LATE_FIELDS_MAX
        && late().zip(late().skip(1)).all(|(a, b)| discriminant(a) == discriminant(b));
    let is_new = |name: &str| known.iter().all(|(known, _)| known != name);
    fields.all.iter().any(|field| !field.is_empty() && is_new(&fields.name(field)))
        && (keeps_growing || fields.are_data(false))
}
