//! Notices that keys have other fields than at first, as after a change of the source table's primary key. The same
//! row of the source then has a new key, and its old row stays in the table.

use ottla_schema::typed::Value;

use super::Change;
use crate::position::UpsertNotes;

/// Keys with more fields are not checked, because each snapshot stores the names.
const FIELDS_MAX: usize = 32;

pub(super) fn observe(change: &Change<'_>, notes: &mut UpsertNotes) {
    if notes.other_key_fields.is_some() {
        return;
    }
    let text = change.record.key.filter(|key| change.key.is_none() && key.starts_with(b"{"));
    let parsed = text.and_then(|text| Value::parse_json(text).ok());
    let Some(key) = change.key.or(parsed.as_ref()) else { return };
    let fields = || key.members().map(|(name, value)| (name.to_owned(), is_text(value))).collect();
    match &notes.key_fields {
        _ if !(1..=FIELDS_MAX).contains(&key.members().count()) => {}
        None => notes.key_fields = Some(fields()),
        Some(first) => {
            let is_known = |(name, value): (&str, &Value<'_>)| match first.get(name) {
                Some(was_text) => was_text.zip(is_text(value)).is_none_or(|(was, is)| was == is),
                // It does not change the key.
                None => value.is_null(),
            };
            if !key.members().all(is_known) || first.keys().any(|name| key.get(name).is_none()) {
                notes.other_key_fields = Some(fields());
            }
        }
    }
}

fn is_text(value: &Value<'_>) -> Option<bool> {
    (!value.is_null()).then(|| value.as_str().is_some())
}
