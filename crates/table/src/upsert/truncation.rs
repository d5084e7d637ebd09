//! Finds the rows of one source table, if a topic has the events of several.
//!
//! A row does not name its source table, so its record is read again. That is slow, but truncations are rare.

use std::collections::HashMap;

use ottla_admin::changes::Effect;
use ottla_protocol::text::counted;

use super::consent::{Consent, Incident, Pause, START_AGAIN};
use super::index::Index;
use super::{Change, KeyHash, Place};
use crate::catalog::TableError;
use crate::position::{SourceTables, UpsertNotes};

/// By key, the source table of its row.
#[derive(Default)]
pub(crate) struct Origins(HashMap<KeyHash, u32>);

impl Origins {
    /// Takes the records of each partition in their order.
    pub(super) fn add(&mut self, change: &Change<'_>, index: &Index) {
        let record = &change.record;
        if let (Some(key), Effect::Write | Effect::Snapshot) = (record.stored_key(), change.effect)
            && let key = index.hash(key)
            && index.get(key).is_some_and(|row| row.may_be_of(record.partition, record.offset))
        {
            match change.source_table() {
                Some(table) => self.0.insert(key, table),
                None => self.0.remove(&key),
            };
        }
    }

    /// Returns which keys the truncation of `table` deletes.
    pub(super) fn select(
        &self,
        (table, place): (Option<u32>, Place),
        rows: usize,
        notes: &mut UpsertNotes,
        consent: &Consent,
    ) -> Result<impl Fn(&KeyHash) -> bool + use<'_>, TableError> {
        let has_others =
            notes.source_tables == SourceTables::Several || self.0.values().any(|it| Some(*it) != table);
        let unknown = if table.is_some() { rows - self.0.len() } else { rows };
        if unknown > 0 {
            consent.require(notes, Pause {
                incident: Incident::Truncation,
                subjects: &[""],
                timestamp_ms: Some(place.timestamp_ms),
                problem: format!(
                    "{place} truncates a source table, and the topic does not show whether that includes {}",
                    counted(unknown, "row")
                ),
                remedy: START_AGAIN,
                effect: if has_others { "keep these rows" } else { "delete these rows too" },
            })?;
        }
        Ok(move |key: &KeyHash| self.0.get(key).map_or(!has_others, |origin| Some(*origin) == table))
    }
}
