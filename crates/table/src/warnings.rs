//! Why a query of a table may give a wrong answer, although the writer continues. `status` lists all warnings,
//! and `sync` prints those that a commit has caused.

use ottla_protocol::text::counted;
use ottla_schema::infer::{COLUMNS_MAX, Inferred, OMITTED_MAX};

use crate::columns::Columns;
use crate::commit::State;
use crate::decoding::Findings;
use crate::position::{KeyFields, Position};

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
    let upsert = state.position.as_ref().and_then(|position| position.notes().upsert.as_ref());
    let compares_values = upsert.is_some_and(|notes| !notes.has_plain_keys);
    let mut warnings = of_columns(&state.columns, &state.merge_id());
    warnings.extend(of_inference(&state.decoding.inferred));
    warnings.extend(state.findings.iter().flat_map(|findings| of_findings(findings, compares_values)));
    warnings
        .extend(state.position.iter().flat_map(|position| of_upserts(position, has_rewritten_keys(state))));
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

fn of_findings(findings: &Findings, compares_values: bool) -> Vec<Warning> {
    let rounded = findings.rounded_columns.iter().map(|name| {
        format!(
            "column {name} is a double and has rounded a large whole number, so different numbers may be equal in \
             it; kafka_raw has the exact values"
        )
    });
    let merged = findings.merged_branches.iter().map(|names| {
        format!("equal values of a union now share a column, so new values have moved from {names}")
    });
    let keys = (findings.has_mixed_keys && !compares_values).then(|| {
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

fn of_upserts(position: &Position, has_rewritten_keys: bool) -> Vec<Warning> {
    let Some(notes) = &position.notes().upsert else { return Vec::new() };
    let key_fields = |fields: &Option<KeyFields>| {
        let fields = fields.iter().flatten();
        let names = fields.map(
            |(name, is_text)| if *is_text == Some(true) { format!("{name} (text)") } else { name.clone() },
        );
        Vec::from_iter(names).join(", ")
    };
    let all = [
        (
            "start",
            position.partitions().values().any(|at| at.first_offset > 0),
            "the topic's first records had been deleted before the table was created, so a key without a later \
             record has no row"
                .to_owned(),
        ),
        (
            "returned",
            notes.began_compacted && has_rewritten_keys,
            "the table was created from a compacted topic whose keys have changed their schema or partition, so it \
             may have rows for keys that were deleted before that"
                .to_owned(),
        ),
        (
            "skipped",
            position.notes().skipped_offsets > 0,
            "records were deleted before they were read, so their keys may have outdated rows".to_owned(),
        ),
        (
            "keyless",
            notes.keyless_records > 0,
            format!("skipped {} without a key", counted(notes.keyless_records, "record")),
        ),
        (
            "moved",
            notes.has_moved_keys,
            "some keys occur in several partitions, so the timestamps of their records have decided which is \
             the latest"
                .to_owned(),
        ),
        (
            "tied",
            notes.has_tied_keys,
            "a key had records in several partitions with the same timestamp or out of order, so its row may be \
             from the earlier one"
                .to_owned(),
        ),
        (
            "key fields",
            notes.other_key_fields.is_some(),
            format!(
                "the fields of the keys have changed from {} to {}, so a row of the source may be in the table twice; \
                 if its primary key has changed, write a snapshot to an empty topic and start a new table",
                key_fields(&notes.key_fields),
                key_fields(&notes.other_key_fields)
            ),
        ),
        (
            "errors",
            notes.error_rows > 0,
            format!("values are missing in {} with a kafka_error", counted(notes.error_rows, "row")),
        ),
        (
            "partial",
            notes.has_partial_rows || notes.partial_texts > 0,
            "Debezium has sent placeholders instead of large unchanged values; set REPLICA IDENTITY FULL on the \
             source table, and take an incremental snapshot"
                .to_owned(),
        ),
        (
            "snapshot",
            notes.has_second_snapshot,
            "Debezium has taken another snapshot; rows that were deleted from the source while it was not \
             streaming remain in this table, unless you write a snapshot to an empty topic and start a new table"
                .to_owned(),
        ),
    ];
    let current = all.into_iter().filter(|(_, applies, _)| *applies);
    current.map(|(subject, _, text)| Warning::new(subject, text)).collect()
}
