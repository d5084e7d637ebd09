//! Finds the keys whose last record may not be their latest, because they have records in several partitions.

use std::collections::HashMap;

use super::consent::{Consent, Incident, Pause};
use super::earlier::EarlierRows;
use super::index::Entry;
use super::{KeyHash, Place};
use crate::catalog::TableError;
use crate::position::UpsertNotes;

/// For each key, the record, and the row from another partition that it has replaced. Without a row, the record is known
/// to have the timestamp of another one.
#[derive(Default)]
pub(super) struct Doubts(pub HashMap<KeyHash, (Place, Option<Entry>)>);

impl Doubts {
    pub async fn check(
        self,
        earlier: &EarlierRows<'_>,
        notes: &mut UpsertNotes,
        consent: &Consent,
    ) -> Result<(), TableError> {
        let replaced = self.0.values().filter_map(|(_, row)| *row).collect();
        let timestamps = earlier.read(earlier.columns.timestamp_id(), replaced).await?;
        let is_unordered = |(place, row): &(Place, Option<Entry>)| {
            let micros = row.and_then(|row| timestamps.get(&row)?.number());
            micros.is_none_or(|micros| micros / 1000 >= place.timestamp_ms)
        };
        let last = self.0.into_values().filter(is_unordered).map(|(place, _)| place).max();
        let Some(place) = last else { return Ok(()) };
        consent.require(notes, Pause {
            incident: Incident::Order,
            subjects: &[""],
            timestamp_ms: Some(place.timestamp_ms),
            problem: format!(
                "the key of {place} also has a record in another partition, with the same or a later timestamp"
            ),
            remedy: "make the producer send equal keys to one partition, and write these keys again",
            effect: "take the record that is read last for the latest",
        })
    }
}
