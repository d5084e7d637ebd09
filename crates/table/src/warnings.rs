//! Why a query of a table may give a wrong answer, although the writer continues. `status` lists all warnings,
//! and `sync` prints those that a commit has caused.

use ottla_protocol::text::counted;

use crate::commit::State;
use crate::position::Position;

#[derive(PartialEq)]
pub(crate) struct Warning {
    /// It stays the same when only a number in the text changes.
    pub subject: String,
    pub text: String,
}

pub(crate) fn of(state: &State) -> Vec<Warning> {
    state.position.as_ref().map(of_upserts).unwrap_or_default()
}

fn of_upserts(position: &Position) -> Vec<Warning> {
    let Some(notes) = &position.notes().upsert else { return Vec::new() };
    let all = [
        (
            "start",
            position.partitions().values().any(|at| at.first_offset > 0),
            "the topic's first records had been deleted before the table was created, so a key without a later \
             record has no row"
                .to_owned(),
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
            "partial",
            notes.partial_rows > 0,
            format!(
                "in {}, Debezium has sent a placeholder instead of a large unchanged value, which the row \
                 therefore lacks; set REPLICA IDENTITY FULL on the source table, and take an incremental snapshot",
                counted(notes.partial_rows, "update")
            ),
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
    current.map(|(subject, _, text)| Warning { subject: subject.to_owned(), text }).collect()
}
