//! Reads YAML into a tree that knows the line of each value.
//!
//! Every scalar stays text, so that `no`, `0.50` and `010` mean what they say. Errors never quote the file, which may hold a password by
//! mistake.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use granit_parser::{Event, Parser, ScalarStyle};
use ottla_admin::names::nearest;

/// The most values of all files together. An alias counts as much as what it stands for.
pub(super) const VALUES_MAX: usize = 1_000_000;
const DEPTH_MAX: usize = 32;
/// The key whose mappings are merged into the one that has it.
const MERGE_KEY: &str = "<<";

/// What is wrong in a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub line: usize,
    pub text: String,
}

pub(super) type Parsed<T> = Result<T, Problem>;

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
    Map(Rc<[Field]>),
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
    budget: usize,
    items: Vec<Node>,
}

/// The documents of a file that are not empty. `budget` is what is left of [`VALUES_MAX`].
pub(super) fn parse(text: &str, budget: &mut usize) -> Parsed<Vec<Node>> {
    let (mut documents, mut open) = (Vec::new(), Vec::<Open>::new());
    let mut anchors: HashMap<usize, (Node, usize)> = HashMap::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| syntax_error(error.marker().line(), &error.info()))?;
        let line = span.start.line();
        let problem = |text: String| Problem { line, text };
        if event.tag().is_some_and(|tag| !tag.is_yaml_core_schema()) {
            return Err(problem("YAML tags are not supported: quote a value that begins with !".to_owned()));
        }
        let (node, anchor, weight) = match event {
            Event::Scalar { value, style, anchor_id, .. } => {
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && ["", "~", "null", "Null", "NULL"].contains(&&*value);
                (
                    Node { line, value: if is_null { Value::Null } else { Value::Text(value.into()) } },
                    anchor_id,
                    1,
                )
            }
            Event::Alias { anchor_id, .. } => {
                let (node, weight) = anchors
                    .get(&anchor_id)
                    .cloned()
                    .ok_or_else(|| problem("an alias refers to itself".to_owned()))?;
                (Node { line, ..node }, 0, weight)
            }
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                if open.len() == DEPTH_MAX {
                    return Err(problem(format!("values are nested more than {DEPTH_MAX} levels deep")));
                }
                let is_map = matches!(event, Event::MappingStart { .. });
                open.push(Open { line, is_map, anchor: anchor_id, budget: *budget, items: Vec::new() });
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Open { line, is_map, anchor, budget: before, items } =
                    open.pop().expect("the parser pairs its events");
                let value =
                    if is_map { Value::Map(fields_of(items)?.into()) } else { Value::List(items.into()) };
                // It is charged again below, as a whole.
                let weight = before - std::mem::replace(budget, before) + 1;
                (Node { line, value }, anchor, weight)
            }
            _ => continue,
        };
        *budget = budget
            .checked_sub(weight)
            .ok_or_else(|| problem(format!("the files have more than {VALUES_MAX} values")))?;
        if anchor != 0 {
            anchors.insert(anchor, (node.clone(), weight));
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
fn fields_of(items: Vec<Node>) -> Parsed<Vec<Field>> {
    let (mut fields, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut items = items.into_iter();
    while let (Some(key), Some(value)) = (items.next(), items.next()) {
        let Value::Text(text) = &key.value else {
            return Err(key.problem("a key must be text; is this a template that has not been rendered?"));
        };
        if !keys.insert(text.clone()) {
            return Err(key.problem(format!("the key {text} occurs twice")));
        }
        if &**text == MERGE_KEY {
            for source in value.one_or_more() {
                merged.extend(source.entries(MERGE_KEY)?.iter().cloned());
            }
        } else {
            fields.push(Field { key: text.clone(), line: key.line, value });
        }
    }
    fields.extend(merged.into_iter().filter(|field| keys.insert(field.key.clone())));
    Ok(fields)
}

impl Node {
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
            Value::Text(_) | Value::Map(_) => {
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
            Value::Text(_) | Value::List(_) => {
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
