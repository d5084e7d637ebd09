//! Reads YAML into a tree that knows the line of each value.
//!
//! Every scalar stays text, so that `no`, `0.50` and `010` mean what they say. Errors never quote the file, which may hold a password by
//! mistake. Only a syntax error concerns the whole file: [`Node::check`] reports other flaws, for the documents that are applied.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use granit_parser::{Event, Parser, ScalarStyle};
use ottla_admin::names::nearest;

const VALUES_MAX: usize = 1_000_000;
const TEXT_BYTES_MAX: usize = 64 << 20;
const DEPTH_MAX: usize = 32;
const TOO_DEEP: &str = "values are nested more than 32 levels deep";
/// The key whose mappings are merged into the one that has it.
const MERGE_KEY: &str = "<<";

/// What is wrong in a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub line: usize,
    pub text: String,
}

pub(super) type Parsed<T> = Result<T, Problem>;

/// What all files together stand for. An alias counts as much as its anchor's value.
#[derive(Clone, Copy, Default)]
pub(super) struct Budget {
    values: usize,
    text_bytes: usize,
}

impl Budget {
    /// For text that an entry copies, or reads from another file.
    pub fn charge_text(&mut self, text_bytes: usize, line: usize) -> Parsed<()> {
        self.charge(Budget { values: 0, text_bytes }, line)
    }

    fn charge(&mut self, weight: Budget, line: usize) -> Parsed<()> {
        self.values += weight.values;
        self.text_bytes = self.text_bytes.saturating_add(weight.text_bytes);
        let limit = match self.values > VALUES_MAX {
            _ if !self.is_exhausted() => return Ok(()),
            true => format!("{VALUES_MAX} values"),
            false => format!("{} MiB of text", TEXT_BYTES_MAX >> 20),
        };
        Err(Problem {
            line,
            text: format!("the files have more than {limit}, including what aliases and entries repeat"),
        })
    }

    pub fn is_exhausted(&self) -> bool {
        self.values > VALUES_MAX || self.text_bytes > TEXT_BYTES_MAX
    }
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub line: usize,
    value: Value,
}

#[derive(Clone, Debug)]
enum Value {
    Null,
    Text(Rc<str>),
    List(Rc<[Node]>),
    /// A key may occur twice.
    Map(Rc<[Field]>),
    /// Valid YAML that cannot be read, with the reason.
    Unreadable(&'static str),
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub key: Rc<str>,
    /// That of the key.
    pub line: usize,
    pub value: Node,
}

/// A list or mapping whose end has not been read yet.
struct Open {
    line: usize,
    is_map: bool,
    anchor: usize,
    /// The budget before it began.
    budget: Budget,
    /// Why it cannot be read.
    flaw: Option<&'static str>,
    items: Vec<Node>,
}

/// The documents of a file that are not empty.
pub(super) fn parse(text: &str, budget: &mut Budget) -> Parsed<Vec<Node>> {
    let (mut documents, mut open) = (Vec::new(), Vec::<Open>::new());
    let mut anchors: HashMap<usize, (Node, Budget)> = HashMap::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| syntax_error(error.marker().line(), &error.info()))?;
        let (line, before) = (span.start.line(), *budget);
        let flaw = (event.tag().is_some_and(|tag| !tag.is_yaml_core_schema()))
            .then_some("YAML tags are not supported: quote a value that begins with !");
        let (node, anchor, before) = match event {
            Event::Scalar { value, style, anchor_id, .. } => {
                budget.charge(Budget { values: 1, text_bytes: value.len() }, line)?;
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && ["", "~", "null", "Null", "NULL"].contains(&&*value);
                let value = if is_null { Value::Null } else { Value::Text(value.into()) };
                (Node { line, value: flaw.map_or(value, Value::Unreadable) }, anchor_id, before)
            }
            Event::Alias { anchor_id, .. } => {
                let (node, weight) = anchors
                    .get(&anchor_id)
                    .ok_or_else(|| Problem { line, text: "an alias refers to itself".to_owned() })?;
                budget.charge(*weight, line)?;
                let is_too_deep = open.len() + node.depth() > DEPTH_MAX;
                (
                    Node {
                        line,
                        value: if is_too_deep { Value::Unreadable(TOO_DEEP) } else { node.value.clone() },
                    },
                    0,
                    before,
                )
            }
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                budget.charge(Budget { values: 1, text_bytes: 0 }, line)?;
                let is_map = matches!(event, Event::MappingStart { .. });
                let flaw = flaw.or((open.len() >= DEPTH_MAX).then_some(TOO_DEEP));
                open.push(Open { line, is_map, anchor: anchor_id, budget: before, flaw, items: Vec::new() });
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Open { line, is_map, anchor, budget: before, flaw, items } =
                    open.pop().expect("the parser pairs its events");
                let value = match flaw {
                    Some(flaw) => Value::Unreadable(flaw),
                    None if is_map => Value::Map(fields_of(items).into()),
                    None => Value::List(items.into()),
                };
                (Node { line, value }, anchor, before)
            }
            _ => continue,
        };
        if anchor != 0 {
            let (values, text_bytes) = (budget.values - before.values, budget.text_bytes - before.text_bytes);
            anchors.insert(anchor, (node.clone(), Budget { values, text_bytes }));
        }
        match open.last_mut() {
            Some(parent) => parent.items.push(node),
            None => documents.extend((!node.is_null()).then_some(node)),
        }
    }
    Ok(documents)
}

fn syntax_error(line: usize, info: &str) -> Problem {
    let advice = if info.contains("alias") || info.contains("anchor") {
        "; quote a value that begins with * or &"
    } else {
        ""
    };
    Problem { line, text: format!("invalid YAML: {info}{advice}") }
}

/// `items` are keys and values in turn.
fn fields_of(items: Vec<Node>) -> Vec<Field> {
    let (mut fields, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut items = items.into_iter();
    while let (Some(Node { line, value: key }), Some(value)) = (items.next(), items.next()) {
        let unreadable =
            |flaw| Field { key: "".into(), line, value: Node { line, value: Value::Unreadable(flaw) } };
        let Value::Text(key) = key else {
            fields.push(unreadable("a key must be text; is this a template that has not been rendered?"));
            continue;
        };
        if !keys.insert(key.clone()) && &*key == MERGE_KEY {
            fields.push(unreadable("the key << occurs twice"));
        } else if &*key == MERGE_KEY {
            for source in value.one_or_more() {
                match source.entries(MERGE_KEY) {
                    Ok(entries) if source.check_own_keys().is_ok() => merged.extend(entries.iter().cloned()),
                    _ => fields.push(unreadable("<< must be a mapping, in which no key occurs twice")),
                }
            }
        } else {
            fields.push(Field { key, line, value });
        }
    }
    fields.extend(merged.into_iter().filter(|field| keys.insert(field.key.clone())));
    fields
}

impl Node {
    fn children(&self) -> impl Iterator<Item = &Node> {
        let items = if let Value::List(items) = &self.value { &items[..] } else { &[] };
        let fields = if let Value::Map(fields) = &self.value { &fields[..] } else { &[] };
        items.iter().chain(fields.iter().map(|field| &field.value))
    }

    fn depth(&self) -> usize {
        self.children().map(|child| child.depth() + 1).max().unwrap_or(0)
    }

    /// Fails if any key within this value occurs twice, or any part of it cannot be read.
    pub fn check(&self) -> Parsed<()> {
        if let Value::Unreadable(flaw) = self.value {
            return Err(self.problem(flaw));
        }
        self.children().try_for_each(Node::check)?;
        self.check_own_keys()
    }

    pub fn check_own_keys(&self) -> Parsed<()> {
        let Value::Map(fields) = &self.value else { return Ok(()) };
        let mut keys = BTreeSet::new();
        fields.iter().find(|field| !keys.insert(&field.key)).map_or(Ok(()), |field| Err(field.repeated()))
    }

    /// Kubernetes treats a field as absent if it is null, or a mapping without fields.
    pub fn without_empty_fields(&self) -> Node {
        let value = match &self.value {
            Value::List(items) => Value::List(items.iter().map(Node::without_empty_fields).collect()),
            Value::Map(fields) => {
                let fields =
                    fields.iter().map(|it| Field { value: it.value.without_empty_fields(), ..it.clone() });
                // In `{cleanup.policy: delete,compact}`, a value has become a key, which is reported later.
                let is_kept = |it: &Field| !it.value.is_null() || ["compact", "delete"].contains(&&*it.key);
                let fields: Rc<[Field]> = fields.filter(is_kept).collect();
                if fields.is_empty() { Value::Null } else { Value::Map(fields) }
            }
            other => other.clone(),
        };
        Node { line: self.line, value }
    }

    pub fn problem(&self, text: impl Into<String>) -> Problem {
        Problem { line: self.line, text: text.into() }
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn as_text(&self) -> Option<&str> {
        if let Value::Text(text) = &self.value { Some(text) } else { None }
    }

    /// `what` names the value in an error.
    pub fn text(&self, what: &str) -> Parsed<&str> {
        let lack = if self.is_null() { "has no value" } else { "must be a single value" };
        self.as_text().ok_or_else(|| self.problem(format!("{what} {lack}")))
    }

    pub fn list(&self, what: &str) -> Parsed<&[Node]> {
        match &self.value {
            Value::Null => Ok(&[]),
            Value::List(items) => Ok(items),
            Value::Text(_) | Value::Map(_) | Value::Unreadable(_) => {
                Err(self.problem(format!("{what} must be a list, with a - before each entry")))
            }
        }
    }

    /// The items of a list, or else this value.
    pub fn one_or_more(&self) -> &[Node] {
        if let Value::List(items) = &self.value { items } else { std::slice::from_ref(self) }
    }

    pub fn entries(&self, what: &str) -> Parsed<&[Field]> {
        match &self.value {
            Value::Null => Ok(&[]),
            Value::Map(fields) => Ok(fields),
            Value::Text(_) | Value::List(_) | Value::Unreadable(_) => {
                Err(self.problem(format!("{what} must be a mapping, written as `key: value`")))
            }
        }
    }

    /// The value of a key, if this is a mapping that has it.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entries("").ok()?.iter().find(|field| &*field.key == key).map(|field| &field.value)
    }

    /// Fails unless this is a mapping with no other than the `known` keys.
    pub fn check_keys(&self, what: &str, known: &[&str]) -> Parsed<()> {
        self.entries(what)?.iter().try_for_each(|field| field.check_key(what, known))
    }

    /// The value of a key as `parse` reads it, if the key is there.
    pub fn parsed<T>(&self, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Parsed<Option<T>> {
        self.get(key).map(|node| node.parse(key, parse)).transpose()
    }

    pub fn required<T>(&self, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Parsed<T> {
        self.parsed(key, parse)?.ok_or_else(|| self.problem(format!("the key {key} is missing")))
    }

    pub fn parse<T>(&self, what: &str, parse: impl Fn(&str) -> Result<T, String>) -> Parsed<T> {
        parse(self.text(what)?).map_err(|why| self.problem(format!("{what}: {why}")))
    }

    /// False if the key is missing.
    pub fn flag(&self, key: &str) -> Parsed<bool> {
        let parse =
            |text: &str| text.to_lowercase().parse().map_err(|_error| "expected true or false".to_owned());
        Ok(self.parsed(key, parse)?.unwrap_or(false))
    }
}

impl Field {
    pub fn repeated(&self) -> Problem {
        Problem { line: self.line, text: format!("the key {} occurs twice", self.key) }
    }

    pub fn check_key(&self, what: &str, known: &[&str]) -> Parsed<()> {
        if known.contains(&&*self.key) {
            return Ok(());
        }
        // In `{a:b}` and `{a: x,y}`, a value has become a key.
        let (key, advice) = match (self.key.split_once([':', '=']), nearest(&self.key, known.iter().copied()))
        {
            (Some((key, _)), _) => (key, "write `key: value`, with a space after the colon".to_owned()),
            (None, Some(meant)) => (&*self.key, format!("did you mean {meant}?")),
            (None, None) => (&*self.key, format!("expected {}", known.join(", "))),
        };
        Err(Problem { line: self.line, text: format!("unknown key {key} in {what}: {advice}") })
    }
}
