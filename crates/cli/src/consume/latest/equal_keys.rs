//! Finds keys that differ in their bytes, but have the same value.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use ottla_admin::changes::key_text;
use ottla_admin::schemas::{Decoder, Part, View};
use ottla_client_sdk::ConsumerRecord;

use super::{Kept, place};

/// The magic byte and the schema id.
const SCHEMA_PREFIX_BYTES: usize = 5;
/// Keys that seem to have more schema ids are binary numbers, which are not looked up.
const SCHEMA_IDS_MAX: usize = 64;

/// The records must have distinct keys.
pub(super) async fn note(records: &[Kept], decoder: &Decoder) -> Option<String> {
    let ids: HashSet<_> = records.iter().filter_map(|kept| schema_id(&kept.record)).collect();
    let mut uses_registry = (2..=SCHEMA_IDS_MAX).contains(&ids.len());
    let (hasher, mut seen) = (RandomState::new(), HashMap::new());
    for kept in records {
        let (record, id) = (&kept.record, schema_id(&kept.record));
        let is_json = record.key().is_some_and(|key| key.trim_ascii_start().starts_with(b"{"));
        if !(if id.is_some() { uses_registry } else { is_json }) {
            continue;
        }
        let view = decoder.view(record, Part::Key).await;
        uses_registry &= !matches!(view, View::Unavailable(_));
        let Ok(key) = view.value() else { continue };
        if let Some(other) = seen.insert(hasher.hash_one((record.topic(), key_text(&key))), kept)
            && !(other.is_deletion && kept.is_deletion)
        {
            let cause = match (id, schema_id(&other.record)) {
                (Some(id), Some(other)) if id != other => "with different schema ids",
                _ => "that are equal but differ in their bytes",
            };
            return Some(format!(
                "--latest may print outdated or deleted values: as in compaction, keys {cause} are different \
                 keys, for example at {} and {}; --changes compares the values of keys that have a schema",
                place(&other.record),
                place(record)
            ));
        }
    }
    None
}

fn schema_id(record: &ConsumerRecord) -> Option<&[u8]> {
    let id = Part::Key.header_of(record).or(record.key()?.get(..SCHEMA_PREFIX_BYTES));
    id.filter(|_| Part::Key.seems_encoded(record))
}
