//! Why a query of a table may give a wrong answer, although the writer continues. `status` lists all warnings,
//! and `sync` prints those that a commit has caused.

use ottla_protocol::text::counted;
use ottla_schema::infer::{COLUMNS_MAX, Inferred, OMITTED_MAX};

use crate::columns::Columns;
use crate::commit::State;
use crate::decoding::Findings;
use crate::position::Position;
use crate::upsert::Incident;

/// The number of names that one warning lists.
const NAMES_MAX: usize = 5;

#[derive(PartialEq)]
pub(crate) struct Warning {
    /// It stays the same when only a number in the text changes.
    pub subject: String,
    pub text: String,
}

impl Warning {
    fn new(subject: &str, text: String) -> Warning {
        Warning { subject: subject.to_owned(), text }
    }

    fn constant(text: String) -> Warning {
        Warning { subject: text.clone(), text }
    }
}

pub(crate) fn of(state: &State) -> Vec<Warning> {
    let mut warnings = of_columns(&state.columns, &state.merge_id());
    warnings.extend(of_inference(&state.decoding.inferred));
    warnings.extend(state.findings.iter().flat_map(|findings| of_findings(findings, state)));
    warnings.extend(state.position.iter().flat_map(|position| of_upserts(position, state)));
    warnings.iter_mut().for_each(|warning| warning.text = state.with_options(&warning.text));
    warnings
}

/// Whether an upsert table's keys have changed their bytes or their partitions. Compaction then keeps a key's old
/// record for ever, also after its tombstone has expired.
pub(crate) fn has_rewritten_keys(state: &State) -> bool {
    let notes = state.position.as_ref().and_then(|position| position.notes().upsert.as_ref());
    notes.is_some_and(|notes| notes.has_moved_keys) || state.findings.iter().any(|it| it.has_mixed_keys)
}

/// `merge_id` is the value of `--accept` that merges split fields.
/// Whether Ottla 0.1.4 may have taken one key of an upsert table for two.
pub(crate) fn may_have_doubled_keys(state: &State) -> bool {
    let notes = state.position.as_ref().and_then(|position| position.notes().upsert.as_ref());
    notes.is_some_and(|notes| notes.has_plain_keys) && state.findings.iter().any(|it| it.has_mixed_keys)
}

pub(crate) fn of_columns(columns: &Columns, merge_id: &str) -> Vec<Warning> {
    let mut warnings = Vec::from_iter(columns.splits().into_iter().map(|split| {
        let remedy = match split.merged {
            Some(_) => format!(
                "to rewrite the table with one column, run `ottla table sync` with --accept {merge_id}"
            ),
            None => "these cannot be merged, so query all of them, or start a new table with --table NAME"
                .to_owned(),
        };
        let (field, columns) = (&split.field, split.columns.join(", "));
        Warning::new(
            field,
            format!("the values of field {field} are in several columns: {columns}; {remedy}"),
        )
    }));
    warnings.extend(columns.unconfirmed_renames().into_iter().map(|(column, old, new)| {
        Warning::constant(format!(
            "column {column} has the values of the Protobuf fields {old} and {new}, which have the same number; \
             unless the field was renamed, start a new table with --table NAME"
        ))
    }));
    if let Some((plain, typed)) = columns.plain_and_typed() {
        let text = format!(
            "rows that were written without a schema have their values only in column {plain}, and the others \
             only in {}; to decode all records alike, start a new table with --table NAME",
            listed(&typed)
        );
        warnings.push(Warning::new("plain", text));
    }
    let unstored = Vec::from_iter(columns.unstored_fields());
    if !unstored.is_empty() {
        let names = listed(&unstored);
        let text = format!(
            "the table has reached its limit of columns, so these fields are only in kafka_raw: {names}"
        );
        warnings.push(Warning::new("unstored", text));
    }
    warnings
}

pub(crate) fn of_inference(inferred: &Inferred) -> Option<Warning> {
    let full = format!("the inferred schema has reached its limit of {COLUMNS_MAX} columns");
    let data = "an object has both ordinary fields and many keys that are data, such as numbers or dates";
    let cause = match (inferred.is_full(), inferred.has_omitted_keys()) {
        (false, false) => return None,
        (true, false) => full,
        (false, true) => data.to_owned(),
        (true, true) => format!("{full}, and {data}"),
    };
    let (names, more) = (inferred.omitted().join(", "), inferred.omitted().len() >= OMITTED_MAX);
    Some(Warning::constant(match inferred.omitted() {
        // Ottla 0.1.4 has not stored their names.
        [] => format!("{cause}, so some fields are only in kafka_raw"),
        _ if more => format!("{cause}, so these and possibly other fields are only in kafka_raw: {names}"),
        _ => format!("{cause}, so these fields are only in kafka_raw: {names}"),
    }))
}

fn of_findings(findings: &Findings, state: &State) -> Vec<Warning> {
    let rounded = findings.rounded_columns.iter().map(|name| {
        format!(
            "column {name} is a double and has rounded a large whole number, so different numbers may be equal in \
             it; kafka_raw has the exact values"
        )
    });
    let merged = findings.merged_branches.iter().map(|names| {
        format!("equal values of a union now share a column, so new values have moved from {names}")
    });
    let keys = (findings.has_mixed_keys && !state.is_upsert).then(|| {
        "equal keys may differ in their bytes, because their schema id, Connect schema or JSON format has changed; \
         a query that compares kafka_key_raw or kafka_key can take one key for two"
            .to_owned()
    });
    rounded.chain(merged).chain(keys).map(Warning::constant).collect()
}

fn listed(names: &[&str]) -> String {
    let shown = names[..names.len().min(NAMES_MAX)].join(", ");
    if names.len() > NAMES_MAX { format!("{shown} and {} more", names.len() - NAMES_MAX) } else { shown }
}

fn of_upserts(position: &Position, state: &State) -> Vec<Warning> {
    let Some(notes) = &position.notes().upsert else { return Vec::new() };
    let has = |incident: Incident| incident.has_occurred(notes);
    // The user has accepted each of these, unless an earlier release has continued without asking.
    let incidents = [
        (
            position.partitions().values().any(|at| at.first_offset > 0),
            "the loss of the topic's first records",
        ),
        (position.notes().skipped_offsets > 0, "the loss of unread records"),
        (has(Incident::RewrittenKeys), "a change of the keys of a compacted topic"),
        (has(Incident::KeyFields) || notes.other_key_fields.is_some(), "a change of the keys' fields"),
        (has(Incident::Order) || notes.has_tied_keys, "records of a key in an unknown order"),
        (has(Incident::Truncation), "a truncation of unknown rows"),
        (has(Incident::Snapshot) || notes.has_second_snapshot, "another snapshot of the source"),
        (may_have_doubled_keys(state), "JSON keys in several spellings"),
        (notes.partial_texts > 0, "Debezium's placeholders for unchanged values"),
    ];
    let incidents =
        Vec::from_iter(incidents.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text))
            .join("; ");
    let all = [
        (
            "incidents",
            !incidents.is_empty(),
            format!("the table may differ from its source, because it has continued after {incidents}"),
        ),
        (
            "keyless",
            notes.keyless_records > 0,
            format!("skipped {} without a key", counted(notes.keyless_records, "record")),
        ),
        (
            "errors",
            notes.error_rows > 0,
            format!("values are missing in {} with a kafka_error", counted(notes.error_rows, "row")),
        ),
    ];
    let current = all.into_iter().filter(|(_, applies, _)| *applies);
    current.map(|(subject, _, text)| Warning::new(subject, text)).collect()
}
