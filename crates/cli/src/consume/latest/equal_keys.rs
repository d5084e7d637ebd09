//! Decodes the keys that may differ in their bytes, but have the same value.

use std::collections::{HashMap, HashSet};

use ottla_admin::changes::key_text;
use ottla_admin::omissions;
use ottla_admin::schemas::{Decoder, Part, RegistryError, View};
use ottla_client_sdk::ConsumerRecord;

use super::{Kept, place};

/// The magic byte and the schema id.
const SCHEMA_PREFIX_BYTES: usize = 5;
/// Keys that seem to have more schema ids are binary numbers, which are not looked up.
const SCHEMA_IDS_MAX: usize = 64;

/// Takes the records of one topic. The registry is only asked if their keys have more than one encoding.
pub(super) async fn decode(records: &mut [Kept], decoder: &Decoder) {
    let encodings: HashSet<_> = records.iter().map(|kept| split(&kept.record).0).collect();
    let uses_registry = (2..=SCHEMA_IDS_MAX).contains(&encodings.len());
    let has_several_schemas = encodings.iter().flatten().count() > 1;
    let (mut undecoded_bodies, mut failure) = (HashMap::new(), None);
    for Kept { record, decoded_key, .. } in records {
        let record = &*record;
        let (id, body) = split(record);
        if !(if id.is_some() { uses_registry } else { body.trim_ascii_start().starts_with(b"{") }) {
            continue;
        }
        let view = decoder.view(record, Part::Key).await;
        match view.value() {
            Ok(key) => *decoded_key = Some(key_text(&key).into()),
            // A big-endian long begins like a schema id.
            Err(_) if id.is_none() || record.key().is_some_and(|key| key.len() == size_of::<i64>()) => {}
            Err(reason) if has_several_schemas && failure.is_none() => {
                // Other binary keys may begin like one, too. So without a registry, only keys that look alike are suspect.
                let has_twin = undecoded_bodies.insert(body, id).is_some_and(|other| other != id);
                let has_failed =
                    matches!(&view, View::Unavailable(error) if !matches!(error, RegistryError::Absent(_)));
                failure = (has_twin || has_failed).then(|| format!("{}: {reason}", place(record)));
            }
            Err(_) => {}
        }
    }
    if let Some(failure) = failure {
        omissions::report(format!(
            "--latest may print outdated or deleted values, because keys with different schema ids cannot be compared ({failure})"
        ));
    }
}

/// The key's schema id, and the rest of the key.
fn split(record: &ConsumerRecord) -> (Option<&[u8]>, &[u8]) {
    let key = record.key().unwrap_or_default();
    match (Part::Key.header_of(record), key.split_at_checked(SCHEMA_PREFIX_BYTES)) {
        _ if !Part::Key.seems_encoded(record) => (None, key),
        (None, Some((id, body))) => (Some(id), body),
        (header, _) => (header, key),
    }
}
