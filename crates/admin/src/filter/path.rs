//! Names a part of a record, and finds it in a decoded key or value.

use std::fmt::{self, Display, Formatter};

use jiff::SignedDuration;
use jiff::civil::date;
use ottla_schema::typed::{Type, Value};

use super::parser::{Parser, SyntaxError, is_name_character, is_name_start, is_reserved};
use super::quoted;

/// The prefix that marks a name as a part of the record, and not a field of its value.
const RECORD: &str = "record";
const ROOTS: [Root; 7] =
    [Root::Value, Root::Key, Root::Headers, Root::Timestamp, Root::Partition, Root::Offset, Root::Topic];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Root {
    Value,
    Key,
    Headers,
    Timestamp,
    Partition,
    Offset,
    Topic,
}

impl Root {
    pub fn named(name: &str) -> Option<Root> {
        ROOTS.into_iter().find(|root| root.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Root::Value => "value",
            Root::Key => "key",
            Root::Headers => "headers",
            Root::Timestamp => "timestamp",
            Root::Partition => "partition",
            Root::Offset => "offset",
            Root::Topic => "topic",
        }
    }

    pub fn has_fields(self) -> bool {
        matches!(self, Root::Value | Root::Key | Root::Headers)
    }
}

/// A field of the value or key, a header, or another part of a record.
#[derive(Clone, Debug)]
pub struct Path {
    pub(super) root: Root,
    /// Field names and list indexes below the root. A header's name is one step.
    pub(super) steps: Vec<String>,
    pub(super) label: String,
    /// The path starts with a name such as `timestamp`, which a field of the value may also have.
    pub(super) is_ambiguous: bool,
    /// The path comes from `--where`, `--header` or `--key`, whose rules differ from SQL's in a few places.
    pub(super) is_simple: bool,
    /// The operator `~` searches a time in JSON as it was written, not converted to UTC.
    pub(super) keeps_time_text: bool,
}

impl Path {
    /// # Errors
    /// The text is not a path.
    pub fn parse(text: &str) -> Result<Path, SyntaxError> {
        Parser::new(text)?.whole_path()
    }

    /// Parses paths that are separated by commas.
    ///
    /// # Errors
    /// One of them is malformed, or there are too many.
    pub fn parse_list(text: &str) -> Result<Vec<Path>, SyntaxError> {
        Parser::new(text)?.whole_path_list()
    }

    /// The name of its column.
    pub fn label(&self) -> &str {
        &self.label
    }

    pub(super) fn new(root: Root, steps: Vec<String>) -> Path {
        let label = if steps.is_empty() { root.name().to_owned() } else { steps.join(".") };
        Path { root, steps, label, is_ambiguous: false, is_simple: false, keeps_time_text: false }
    }

    pub(super) fn simple(root: Root, steps: Vec<String>) -> Path {
        Path { is_simple: true, ..Path::new(root, steps) }
    }

    /// Resolves names as they were written. If the first one was quoted, it is always a field of the value.
    pub(super) fn resolve(names: Vec<String>, is_quoted: bool) -> Path {
        let is_explicit = names.len() > 1 && names[0] == RECORD;
        let (first, rest) = names[usize::from(is_explicit)..].split_first().expect("a path has a name");
        let root = Root::named(first).filter(|root| !is_quoted && (rest.is_empty() || root.has_fields()));
        let Some(root) = root else { return Path::new(Root::Value, names) };
        let steps =
            if root == Root::Headers && !rest.is_empty() { vec![rest.join(".")] } else { rest.to_vec() };
        Path { is_ambiguous: !is_explicit, label: names.join("."), ..Path::new(root, steps) }
    }

    /// Whether it names an entire key or value.
    pub(super) fn is_whole_payload(&self) -> bool {
        self.steps.is_empty() && matches!(self.root, Root::Key | Root::Value)
    }
}

impl PartialEq for Path {
    fn eq(&self, other: &Path) -> bool {
        self.root == other.root && self.steps == other.steps
    }
}

impl Display for Path {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let has_prefix = self.root != Root::Value || self.steps.is_empty();
        if has_prefix {
            write!(out, "{RECORD}.{}", self.root.name())?;
        }
        for (index, step) in self.steps.iter().enumerate() {
            let mut is_bare = !step.is_empty() && step.chars().all(is_name_character);
            if has_prefix || index > 0 {
                out.write_str(".")?;
            } else {
                let is_special =
                    is_reserved(step) || Root::named(step).is_some() || step == RECORD || step == "$";
                is_bare &= step.starts_with(is_name_start) && !is_special;
            }
            if is_bare { out.write_str(step)? } else { out.write_str(&quoted(step, '"'))? }
        }
        Ok(())
    }
}

/// Receives a value, and whether its path leads through all elements of a list.
pub(super) type Visitor<'v> = dyn FnMut(&Value<'_>, bool) + 'v;

/// Visits the values at `steps`. In a list, a number selects one element, and a name applies to all of them.
pub(super) fn walk(value: &Value<'_>, steps: &[String], is_repeated: bool, visit: &mut Visitor<'_>) {
    let Some((first, rest)) = steps.split_first() else { return visit(value.inner(), is_repeated) };
    let mut member = |name: &str, value: &Value<'_>| {
        if let Some(rest) = strip_name(name, steps) {
            walk(value, rest, is_repeated, visit);
        }
    };
    match value {
        Value::Map(members) => members.iter().for_each(|(name, value)| member(name, value)),
        Value::Record(record) => {
            for (field, value) in record.kind.fields.iter().zip(&record.values) {
                member(field.json_name.as_ref().filter(|name| *name == first).unwrap_or(&field.name), value);
            }
            record.undeclared.iter().for_each(|(name, value)| member(name, value));
        }
        Value::Union { name, value, .. } => {
            walk(value, strip_name(name, steps).unwrap_or(steps), is_repeated, visit)
        }
        Value::List(elements) => match first.parse::<usize>().map(|index| elements.get(index)) {
            Ok(Some(element)) => walk(element, rest, is_repeated, visit),
            Ok(None) => {}
            Err(_) => elements.iter().for_each(|element| walk(element, steps, true, visit)),
        },
        // `--decode` prints Protobuf's messages for decimals, dates and times of day with these fields.
        Value::Decimal(decimal) => {
            member("value", value);
            member("scale", &Value::Int(decimal.scale.into()));
        }
        Value::Date(days) => {
            if let Ok(day) = date(1970, 1, 1).checked_add(SignedDuration::from_hours(i64::from(*days) * 24)) {
                member("year", &Value::Int(day.year().into()));
                member("month", &Value::Int(day.month().into()));
                member("day", &Value::Int(day.day().into()));
            }
        }
        Value::Time(count, unit) => {
            let per_second = 1_000_000_000 / unit.nanos();
            member("hours", &Value::Int(count / per_second / 3600));
            member("minutes", &Value::Int(count / per_second / 60 % 60));
            member("seconds", &Value::Int(count / per_second % 60));
            member("nanos", &Value::Int(count % per_second * unit.nanos()));
        }
        _ => {}
    }
}

/// Whether a schema has a field at `steps`, even if no record has a value there.
pub(super) fn is_declared(kind: &Type, steps: &[String]) -> bool {
    let Some((first, rest)) = steps.split_first() else { return true };
    match kind {
        Type::Record(record) => {
            record.fields.iter().any(|field| field.is_named(first) && is_declared(&field.kind, rest))
        }
        Type::Union(branches) => branches
            .iter()
            .any(|branch| is_declared(&branch.kind, strip_name(&branch.name, steps).unwrap_or(steps))),
        Type::List(element) => {
            is_declared(element, if first.parse::<usize>().is_ok() { rest } else { steps })
        }
        _ => false,
    }
}

/// The steps that remain below a member. A name that contains dots may cover several steps.
fn strip_name<'s>(mut name: &str, steps: &'s [String]) -> Option<&'s [String]> {
    for (index, step) in steps.iter().enumerate() {
        name = name.strip_prefix(step.as_str())?;
        if name.is_empty() {
            return Some(&steps[index + 1..]);
        }
        name = name.strip_prefix('.')?;
    }
    None
}
