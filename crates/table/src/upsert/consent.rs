//! The incidents after which an upsert table may differ from its source. Each pauses the table until the user accepts it.

use crate::catalog::TableError;
use crate::position::UpsertNotes;
use crate::source::checksum;

pub(super) const START_AGAIN: &str =
    "write a snapshot of the source to an empty topic and start a new table with --table NAME";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Incident {
    LateStart,
    RewrittenKeys,
    KeyFields,
    Order,
    MissingValue,
    Truncation,
    Snapshot,
    UnknownOperation,
    /// By accepting one of the last two, the user says that the table is right.
    ForeignEvent,
    Base64,
}

/// The ids that a command accepts for a table.
#[derive(Clone, Default)]
pub(crate) struct Consent {
    pub table_uuid: String,
    pub ids: Vec<String>,
    pub now_ms: i64,
}

/// An incident, and what the user can do about it.
pub(super) struct Pause<'a> {
    pub incident: Incident,
    /// What is accepted, if incidents of one kind are independent. Each one is stored.
    pub subjects: &'a [&'a str],
    /// The timestamp of the record, if consent applies only to the records that exist when it is given.
    pub timestamp_ms: Option<i64>,
    pub problem: String,
    /// How to get an exact table.
    pub remedy: &'a str,
    /// What `--accept` does.
    pub effect: &'a str,
}

impl Incident {
    /// Tables store it.
    fn name(self) -> &'static str {
        match self {
            Incident::LateStart => "start",
            Incident::RewrittenKeys => "rewritten-keys",
            Incident::KeyFields => "key-fields",
            Incident::Order => "order",
            Incident::MissingValue => "missing-value",
            Incident::Truncation => "truncation",
            Incident::Snapshot => "snapshot",
            Incident::UnknownOperation => "operation",
            Incident::ForeignEvent => "foreign-event",
            Incident::Base64 => "base64",
        }
    }

    fn entry(self, subject: &str) -> String {
        format!("{}:{subject}", self.name())
    }

    /// Whether the user has ever accepted an incident of this kind.
    pub fn has_occurred(self, notes: &UpsertNotes) -> bool {
        notes.accepted.keys().any(|entry| entry.starts_with(&self.entry("")))
    }

    pub(super) fn is_accepted(self, subject: &str, timestamp_ms: Option<i64>, notes: &UpsertNotes) -> bool {
        notes.accepted.get(&self.entry(subject)).is_some_and(|until_ms| timestamp_ms <= Some(*until_ms))
    }
}

impl Consent {
    /// Fails unless the user has accepted the incident, either earlier or with this command.
    pub(super) fn require(&self, notes: &mut UpsertNotes, pause: Pause<'_>) -> Result<(), TableError> {
        let Pause { incident, subjects, timestamp_ms, problem, remedy, effect } = pause;
        if subjects.iter().all(|subject| incident.is_accepted(subject, timestamp_ms, notes)) {
            return Ok(());
        }
        let entries = Vec::from_iter(subjects.iter().map(|subject| incident.entry(subject)));
        // Accepting changes the time, so an id works only once.
        let earlier_ms = entries.iter().filter_map(|entry| notes.accepted.get(entry)).max().unwrap_or(&0);
        let id = checksum(format!("{} {} {earlier_ms}", self.table_uuid, entries.join(" ")).as_bytes());
        let id = format!("{id:08x}");
        if !self.ids.contains(&id) {
            let remedy = format!("{remedy}; to {effect}, run `ottla table sync` with --accept {id}");
            return Err(TableError::paused(problem, &remedy));
        }
        let until_ms = timestamp_ms.map_or(i64::MAX, |timestamp_ms| timestamp_ms.max(self.now_ms));
        notes.accepted.extend(entries.into_iter().map(|entry| (entry, until_ms)));
        Ok(())
    }
}
