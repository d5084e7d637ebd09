//! One run of a filter and a selection of fields over many records.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ottla_client_sdk::ConsumerRecord;
use ottla_protocol::text::escaped;

use super::cell::{Cell, json_string};
use super::compare::Assumption;
use super::coverage::{Coverage, SAMPLE_RECORDS};
use super::evaluate::{Observations, Problem, Truth, evaluate};
use super::expression::Node;
use super::path::{Path, Root};
use super::projection::Projection;
use super::report::{Failures, Note, Report};
use super::row::{Content, Payload, Row, Undecoded};
use super::{Condition, Filter};
use crate::omissions;
use crate::schemas::{Decoder, Part};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Match,
    NoMatch,
    /// The record might match, but could not be decoded or compared. [`Search::report`] gives the reason.
    Undecided,
}

/// Call [`Search::matches`] for each record, [`Search::select`] for those that are shown, and
/// [`Search::report`] at the end. The futures are cancel-safe: a cancelled call counts nothing.
pub struct Search {
    clauses: Vec<Clause>,
    columns: Vec<Path>,
    filter_needs: Needs,
    column_needs: Needs,
    /// Guards all counts, and is never held while waiting for the registry.
    tally: Mutex<Tally>,
}

/// One option of the filter.
struct Clause {
    node: Node,
    /// `None` for an SQL expression.
    condition: Option<Condition>,
}

/// The parts of a record that paths refer to.
#[derive(Default)]
struct Needs {
    key: bool,
    value: bool,
    headers: bool,
    more_than_value: bool,
    projection: Projection,
}

#[derive(Default)]
struct Tally {
    filtered: Stage,
    selected: Stage,
    matched: i64,
    uncompared: Failures,
    /// One entry for each clause.
    observations: Vec<Observations>,
    /// The indexes of the clauses that are counted in `uncompared`.
    failed_clauses: BTreeSet<usize>,
    /// The version at the last call of [`Search::early_notes`], and the subjects that it has returned.
    announced_version: Option<usize>,
    announced: BTreeSet<String>,
}

/// What filtering and selecting each count for themselves.
#[derive(Default)]
struct Stage {
    records: i64,
    undecoded: Failures,
    has_unknown_fields: bool,
    coverage: Coverage,
}

impl Search {
    pub fn new(filter: &Filter, columns: Vec<Path>) -> Search {
        let keys = filter.keys.iter().map(|key| Condition::of_key(key));
        let conditions = filter.headers.iter().cloned().chain(keys).chain(filter.fields.iter().cloned());
        let mut clauses: Vec<_> =
            conditions.map(|one| Clause { node: one.node(), condition: Some(one) }).collect();
        clauses.extend(filter.expressions.iter().map(|one| Clause { node: one.0.clone(), condition: None }));

        let (mut tally, mut filter_needs, mut column_needs) =
            (Tally::default(), Needs::default(), Needs::default());
        tally.observations.resize_with(clauses.len(), Observations::default);
        for predicate in clauses.iter().flat_map(|clause| clause.node.predicates()) {
            filter_needs.add(&predicate.path);
            tally.filtered.coverage.watch(&predicate.path, false);
            if let Some(other) = predicate.other_path() {
                filter_needs.add(other);
                tally.filtered.coverage.watch(other, true);
            }
        }
        for column in &columns {
            column_needs.add(column);
            tally.selected.coverage.watch(column, false);
        }
        Search { clauses, columns, filter_needs, column_needs, tally: Mutex::new(tally) }
    }

    pub async fn matches(&self, decoder: &Decoder, record: &ConsumerRecord) -> bool {
        self.verdict(decoder, record).await == Verdict::Match
    }

    /// Decodes the value only if the rest of the record does not decide.
    pub async fn verdict(&self, decoder: &Decoder, record: &ConsumerRecord) -> Verdict {
        let (key, value);
        let needs = &self.filter_needs;
        let mut row = Row::of(record, needs.headers);
        if needs.key {
            key = decoder.view(record, Part::Key).await;
            row.key = Payload::of(record, Part::Key, &key);
        }
        if (needs.more_than_value || !needs.value)
            && let Some(verdict) = self.decide(&row)
        {
            return verdict;
        }
        value = decoder.view(record, Part::Value).await;
        let may_project = self.tally().filtered.coverage.allows_projection();
        let projected = if may_project { Payload::projected(&value, &needs.projection) } else { None };
        row.value = projected.unwrap_or_else(|| Payload::of(record, Part::Value, &value));
        self.decide(&row).expect("the value is no longer pending")
    }

    /// Evaluates and counts a record. Returns `None` without counting it if its pending value is needed.
    pub(super) fn decide(&self, row: &Row<'_>) -> Option<Verdict> {
        let tally = &mut *self.tally();
        let is_pending = matches!(row.value.content, Content::Pending);
        if is_pending && tally.filtered.needs_sample() {
            return None;
        }
        let (mut verdict, mut worst) = (Verdict::Match, None);
        for (index, clause) in self.clauses.iter().enumerate() {
            let outcome = evaluate(&clause.node, row, &mut tally.observations[index]);
            if outcome.most != Truth::True {
                (verdict, worst) = (Verdict::NoMatch, None);
                break;
            }
            let Some(problem) = outcome.problem else { continue };
            let is_severe = !clause.matches_despite(problem);
            if is_severe {
                verdict = Verdict::Undecided;
            }
            if worst.is_none_or(|(_, _, was_severe): (_, _, bool)| is_severe && !was_severe) {
                worst = Some((index, problem, is_severe));
            }
        }
        match worst {
            None => {}
            Some(_) if is_pending && self.filter_needs.value => return None,
            Some((_, Problem::Undecoded(root), _)) => tally.filtered.add_undecoded(row, root),
            Some((index, Problem::Uncompared { predicate, found }, is_severe)) => {
                tally.failed_clauses.insert(index);
                tally.uncompared.add(row, is_severe, || {
                    let condition = self.clauses[index].condition.as_ref();
                    let condition = condition.map_or_else(|| predicate.to_string(), Condition::text);
                    format!("in {condition}, {} is {found}", predicate.path.label)
                });
            }
        }
        tally.filtered.add(row);
        tally.matched += i64::from(verdict == Verdict::Match);
        Some(verdict)
    }

    /// One cell for each column. A field that cannot be decoded is null, and makes the result incomplete.
    pub async fn select(&self, decoder: &Decoder, record: &ConsumerRecord) -> Vec<Cell> {
        let (key, value);
        let needs_value = self.column_needs.value || self.tally().selected.needs_sample();
        let mut row = Row::of(record, self.column_needs.headers);
        if self.column_needs.key {
            key = decoder.view(record, Part::Key).await;
            row.key = Payload::of(record, Part::Key, &key);
        }
        if needs_value {
            value = decoder.view(record, Part::Value).await;
            row.value = Payload::of(record, Part::Value, &value);
        }
        self.cells(&row)
    }

    pub(super) fn cells(&self, row: &Row<'_>) -> Vec<Cell> {
        let mut undecoded = None;
        let cell = |path: &Path| {
            Cell::at(row, path).unwrap_or_else(|Undecoded| {
                undecoded = Some(path.root);
                Cell::Null
            })
        };
        let cells = self.columns.iter().map(cell).collect();
        let selected = &mut self.tally().selected;
        selected.add(row);
        if let Some(root) = undecoded {
            selected.add_undecoded(row, root);
        }
        cells
    }

    pub fn columns(&self) -> &[Path] {
        &self.columns
    }

    /// A JSON object with a member for each column, without a newline.
    pub fn json_line(&self, cells: &[Cell]) -> String {
        let member = |(path, cell): (&Path, &Cell)| format!("{}:{}", json_string(&path.label), cell.json());
        format!("{{{}}}", Vec::from_iter(self.columns.iter().zip(cells).map(member)).join(","))
    }

    /// The notes that are new since the last call, for an endless search. Cheap if there are none.
    pub fn early_notes(&self) -> Vec<String> {
        let tally = &mut *self.tally();
        let assumptions: usize = tally.observations.iter().map(|seen| seen.assumptions.len()).sum();
        let version =
            tally.filtered.version() + tally.selected.version() + tally.uncompared.version() + assumptions;
        if tally.announced_version.replace(version) == Some(version) {
            return Vec::new();
        }
        let notes = self.notes(tally, true);
        notes
            .iter()
            .filter(|note| tally.announced.insert(note.subject.clone()))
            .map(Note::printable)
            .collect()
    }

    pub fn report(&self) -> Report {
        let tally = self.tally();
        let (notes, mut subjects) = (self.notes(&tally, false), BTreeSet::new());
        Report {
            searched: tally.filtered.records,
            matched: tally.matched,
            notes: notes.iter().filter(|note| subjects.insert(&note.subject)).map(Note::printable).collect(),
            is_incomplete: notes.iter().any(|note| note.is_incomplete),
            has_mistake: notes.iter().any(|note| note.is_mistake),
        }
    }

    /// Reports what makes the result incomplete as omissions, and returns the other notes.
    pub fn report_omissions(&self) -> Vec<String> {
        let (mut notes, mut subjects) = (self.notes(&self.tally(), false), BTreeSet::new());
        for note in notes.iter().filter(|note| note.is_incomplete) {
            subjects.insert(note.subject.clone());
            omissions::report(escaped(&note.text));
        }
        notes.retain(|note| subjects.insert(note.subject.clone()));
        notes.iter().map(Note::printable).collect()
    }

    fn notes(&self, tally: &Tally, is_early: bool) -> Vec<Note> {
        let Tally { filtered, selected, observations, .. } = tally;
        let mut notes = Vec::new();
        for (clause, seen) in self.clauses.iter().zip(observations) {
            notes.extend(clause.condition.as_ref().and_then(|condition| condition.warning(seen.has_passed)));
            for (label, assumption) in &seen.assumptions {
                // These are nearly always intended, so they only help to explain an empty result.
                if !matches!(assumption, Assumption::BigEndian | Assumption::Case)
                    || !(is_early || seen.has_passed)
                {
                    notes.push(Note::of_assumption(label, *assumption));
                }
            }
        }
        filtered.coverage.notes(is_early, &mut notes);
        selected.coverage.notes(is_early, &mut notes);
        if filtered.has_unknown_fields || selected.has_unknown_fields {
            let text = "values have Protobuf fields that are not in their schema; check that it is the right schema and message";
            notes.push(Note::new(text.to_owned(), false));
        }
        let is_futile =
            |index: &usize| self.clauses[*index].is_negated() && !observations[*index].has_compared;
        let matches_all = tally.failed_clauses.iter().any(is_futile);
        let uncompared = tally.uncompared.note(filtered.records, "compared");
        notes.extend(uncompared.map(|note| Note { is_mistake: matches_all, ..note }));
        notes.extend(filtered.undecoded.note(filtered.records, "decoded"));
        notes.extend(selected.undecoded.note(selected.records, "decoded to select fields"));
        notes
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clause {
    /// For `--where` and `--header`, a value of another type is "not equal". It is still reported.
    fn matches_despite(&self, problem: Problem<'_>) -> bool {
        matches!(problem, Problem::Uncompared { .. }) && self.is_negated()
    }

    fn is_negated(&self) -> bool {
        self.condition.as_ref().is_some_and(Condition::is_negated)
    }
}

impl Needs {
    fn add(&mut self, path: &Path) {
        self.key |= path.root == Root::Key;
        self.value |= path.root == Root::Value;
        self.headers |= path.root == Root::Headers;
        self.more_than_value |= path.root != Root::Value;
        if path.root == Root::Value {
            self.projection.add(path);
        }
    }
}

impl Stage {
    fn add(&mut self, row: &Row<'_>) {
        self.records += 1;
        self.has_unknown_fields |= row.value.has_unknown_fields;
        self.coverage.observe(row);
    }

    fn add_undecoded(&mut self, row: &Row<'_>, root: Root) {
        self.undecoded
            .add(row, true, || format!("cannot read the {}: {}", root.name(), row.payload(root).problem()));
    }

    fn needs_sample(&self) -> bool {
        self.records < SAMPLE_RECORDS && self.coverage.needs_sample()
    }

    fn version(&self) -> usize {
        usize::from(self.has_unknown_fields) + self.undecoded.version() + self.coverage.version()
    }
}
