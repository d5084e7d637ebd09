//! Notices that keys have other fields than before, as after a change of the source table's primary key. The same
//! row of the source would then get a new key, and its old row would stay in the table.

use ottla_schema::typed::Value;

use super::Change;
use super::consent::{Consent, Incident, Pause, START_AGAIN};
use crate::catalog::TableError;
use crate::position::{KeyFields, SourceTables, UpsertNotes};

/// Keys with more fields are not checked, because each snapshot stores the names.
const FIELDS_MAX: usize = 32;

/// Keys without a schema may have any fields, unless Debezium writes them. So may those of several source tables.
pub(super) fn check(
    change: &Change<'_>,
    notes: &mut UpsertNotes,
    consent: &Consent,
) -> Result<(), TableError> {
    if notes.source_tables == SourceTables::Several {
        return Ok(());
    }
    let text = change
        .record
        .key
        .filter(|key| change.key.is_none() && change.event.is_some() && key.starts_with(b"{"));
    let parsed = text.and_then(|text| Value::parse_json(text).ok());
    let key = change.key.or(parsed.as_ref());
    let Some(key) = key.filter(|key| (1..=FIELDS_MAX).contains(&key.members().count())) else {
        return Ok(());
    };
    let fields =
        || KeyFields::from_iter(key.members().map(|(name, value)| (name.to_owned(), is_text(value))));
    // An earlier release has continued with the other fields.
    if let Some(known) = notes
        .other_key_fields
        .as_ref()
        .filter(|_| !Incident::KeyFields.has_occurred(notes))
        .or(notes.key_fields.as_ref())
    {
        let is_known = |(name, value): (&str, &Value<'_>)| match known.get(name) {
            Some(was_text) => was_text.zip(is_text(value)).is_none_or(|(was, is)| was == is),
            // It does not change the key.
            None => value.is_null(),
        };
        if key.members().all(is_known) && known.keys().all(|name| key.get(name).is_some()) {
            return Ok(());
        }
        let (old, new) = (describe(known), describe(&fields()));
        consent.require(
            notes,
            Pause {
                incident: Incident::KeyFields,
                subjects: &[&old, &new],
                timestamp_ms: None,
                problem: format!("the fields of the keys change from {old} to {new} at {}", change.place()),
                remedy: &format!("if the source's primary key has changed, {START_AGAIN}"),
                effect: "keep the rows of the old keys beside those of the new ones",
            },
        )?;
    }
    notes.key_fields = Some(fields());
    Ok(())
}

fn is_text(value: &Value<'_>) -> Option<bool> {
    (!value.is_null()).then(|| value.as_str().is_some())
}

fn describe(fields: &KeyFields) -> String {
    let names = fields
        .iter()
        .map(|(name, is_text)| if *is_text == Some(true) { format!("{name} (text)") } else { name.clone() });
    Vec::from_iter(names).join(", ")
}
