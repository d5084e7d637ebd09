//! Finds paths that no record has, with the nearest existing one, and paths that have two meanings.

use std::collections::BTreeSet;

use ottla_protocol::settings::typed::{distance, misspelling};
use ottla_schema::typed::Value;

use super::path::{Path, Root, is_declared};
use super::quoted;
use super::report::Note;
use super::row::{Content, Row};

/// Existing paths are collected from this many records at the start, and then from one in this many.
pub(super) const SAMPLE_RECORDS: i64 = 100;
const KNOWN_PATHS_MAX: usize = 2000;
/// Longer paths are not suggested, which limits memory and the cost of computing edit distances.
const PATH_BYTES_MAX: usize = 200;
/// Maximum number of missing paths of one root for which the nearest path is computed.
const SUGGESTIONS_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Coverage {
    roots: Vec<RootCoverage>,
    ambiguous: Vec<Ambiguous>,
}

/// The paths into keys, into values, or into headers.
struct RootCoverage {
    root: Root,
    /// The number of records in which this root could have had fields.
    examined: i64,
    /// Each with whether it is the right side of a comparison, where it may be text that lacks its quotes.
    missing: Vec<(Path, bool)>,
    known: BTreeSet<Vec<String>>,
}

struct Ambiguous {
    path: Path,
    /// The field of the value that has the same spelling.
    field: Path,
    is_found: bool,
}

impl Coverage {
    pub fn watch(&mut self, path: &Path, is_operand: bool) {
        if path.is_ambiguous && !self.ambiguous.iter().any(|known| known.path == *path) {
            let field = Path::new(Root::Value, [&[path.root.name().to_owned()], &path.steps[..]].concat());
            self.ambiguous.push(Ambiguous { path: path.clone(), field, is_found: false });
        }
        if path.steps.is_empty() {
            return;
        }
        let entry = (path.clone(), is_operand);
        match self.roots.iter_mut().find(|known| known.root == path.root) {
            Some(known)
                if known.missing.iter().any(|it| *it == entry && it.0.is_simple == path.is_simple) => {}
            Some(known) => known.missing.push(entry),
            None => self.roots.push(RootCoverage {
                root: path.root,
                examined: 0,
                missing: vec![entry],
                known: BTreeSet::new(),
            }),
        }
    }

    /// Whether a sample of values must be decoded to find out if a path has two meanings.
    pub fn needs_sample(&self) -> bool {
        self.ambiguous.iter().any(|one| !one.is_found)
    }

    /// Whether the next value is not part of the sample, so that fields without a path may be left out.
    pub fn allows_projection(&self) -> bool {
        self.roots.iter().any(|one| one.root == Root::Value && !is_sampled(one.examined + 1))
    }

    pub fn observe(&mut self, row: &Row<'_>) {
        for one in &mut self.ambiguous {
            one.is_found = one.is_found || row.has(&one.field);
        }
        for root in &mut self.roots {
            root.observe(row);
        }
    }

    /// Changes whenever [`Coverage::notes`] may have a new note.
    pub fn version(&self) -> usize {
        let stages = |root: &RootCoverage| {
            usize::from(root.examined > 0) + usize::from(root.examined >= SAMPLE_RECORDS)
        };
        self.roots.iter().map(stages).sum::<usize>()
            + self.ambiguous.iter().filter(|one| one.is_found).count()
    }

    /// Early in a search, a missing path is only reported if it looks like a mistake.
    pub fn notes(&self, is_early: bool, notes: &mut Vec<Note>) {
        for root in self.roots.iter().filter(|root| root.examined > 0) {
            for (index, (path, is_operand)) in root.missing.iter().enumerate() {
                let note = root.note(path, *is_operand, index < SUGGESTIONS_MAX);
                if note.is_mistake || !is_early || root.examined >= SAMPLE_RECORDS {
                    notes.push(note);
                }
            }
        }
        for Ambiguous { path, field, .. } in self.ambiguous.iter().filter(|one| one.is_found) {
            let (label, root) = (&path.label, path.root.name());
            let text = format!(
                "{label} refers to the record's {root}, but the value also has a field of that name; write value.{} for the field, or {path} for the record's {root}",
                field.label
            );
            notes.push(Note::new(text, false));
        }
    }
}

impl RootCoverage {
    fn observe(&mut self, row: &Row<'_>) {
        let payload = row.payload(self.root);
        let value = match &payload.content {
            _ if self.root == Root::Headers => None,
            Content::Decoded(value) if !value.is_null() => Some(value),
            _ => return,
        };
        self.examined += 1;
        if self.missing.is_empty() {
            return;
        }
        let is_in_schema = |steps: &[String]| {
            let Some(reader) = value.and(payload.reader) else { return false };
            is_declared(reader.root(), steps)
                || reader.is_connect() && steps[0] == "payload" && is_declared(reader.root(), &steps[1..])
        };
        self.missing.retain(|(path, _)| !row.has(path) && !is_in_schema(&path.steps));
        if !is_sampled(self.examined) {
            return;
        }
        match value {
            Some(value) => self.collect(value, &mut Vec::new()),
            None => {
                for (name, _) in &row.headers {
                    self.collect(&Value::Null, &mut vec![String::from_utf8_lossy(name).into_owned()]);
                }
            }
        }
    }

    fn collect(&mut self, value: &Value<'_>, steps: &mut Vec<String>) {
        if self.known.len() >= KNOWN_PATHS_MAX
            || steps.iter().map(String::len).sum::<usize>() > PATH_BYTES_MAX
        {
            return;
        }
        if !steps.is_empty() && !self.known.contains(steps) {
            self.known.insert(steps.clone());
        }
        if let Value::List(elements) = value.inner() {
            elements.iter().for_each(|element| self.collect(element, steps));
        }
        for (name, member) in value.members() {
            steps.push(name.to_owned());
            self.collect(member, steps);
            steps.pop();
        }
    }

    fn note(&self, path: &Path, is_operand: bool, may_suggest: bool) -> Note {
        let name = path.steps.join(".");
        let subject = match self.root {
            Root::Headers => format!("no examined record has the header \"{name}\""),
            root => format!("no examined {} has the field \"{name}\"", root.name()),
        };
        let nearest = if may_suggest && name.len() <= PATH_BYTES_MAX { self.nearest(&name) } else { None };
        let first = path.steps[0].to_lowercase();
        let root = Root::named(&first)
            .or((first == "header").then_some(Root::Headers))
            .filter(|root| self.root == Root::Value && *root != Root::Value);
        let (advice, is_mistake) = match (nearest, root) {
            (nearest, _) if is_operand && self.root == Root::Value => {
                let nearest = nearest
                    .filter(|(_, is_close)| *is_close)
                    .map(|(name, _)| format!("; the nearest is \"{name}\""));
                (
                    format!(
                        "{}; if you mean text, put it in single quotes: {}",
                        nearest.unwrap_or_default(),
                        quoted(&name, '\'')
                    ),
                    true,
                )
            }
            (Some((nearest, true)), _) => (format!("; did you mean \"{nearest}\"?"), true),
            (_, Some(root)) => (
                format!(
                    "; for the record's {0}, use record.{0} in a SQL condition or a list of fields",
                    root.name()
                ),
                false,
            ),
            (Some((nearest, false)), None) => (format!("; the nearest is \"{nearest}\""), false),
            (None, None) => (String::new(), false),
        };
        Note { text: format!("{subject}{advice}"), subject, is_mistake, is_incomplete: is_mistake }
    }

    /// The nearest existing path, and whether it is so close that the missing one is probably a mistake.
    fn nearest(&self, name: &str) -> Option<(String, bool)> {
        let without_indexes = |name| str::split(name, '.').filter(|step| step.parse::<usize>().is_err());
        let written: Vec<&str> = without_indexes(name).collect();
        let known: Vec<String> = self.known.iter().map(|steps| steps.join(".")).collect();
        let ranked = known.iter().map(|known| {
            let steps: Vec<&str> = without_indexes(known).collect();
            let is_same = steps == written;
            (!is_same, is_same || !is_mistake_for(&written, &steps), distance(name, known), known)
        });
        ranked.min().map(|(_, is_far, _, known)| (known.clone(), !is_far))
    }
}

fn is_sampled(number: i64) -> bool {
    number <= SAMPLE_RECORDS || number % SAMPLE_RECORDS == 0
}

fn is_mistake_for(written: &[&str], known: &[&str]) -> bool {
    // `line2` is more likely an optional sibling of `line1` than a misspelling of it.
    let is_typo = |(written, known): (&&str, &&str)| {
        let is_sibling =
            written.trim_end_matches(char::is_numeric) == known.trim_end_matches(char::is_numeric);
        written == known || !is_sibling && misspelling(written, known).is_some()
    };
    match written {
        [] => false,
        ["value" | "payload", rest @ ..] if rest == known => true,
        _ => {
            known.ends_with(written) || written.len() == known.len() && written.iter().zip(known).all(is_typo)
        }
    }
}
