//! Removes old snapshots from the metadata. Their files become orphans. Tags and branches are never removed.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::catalog::TableError;
use crate::commit::{ATTEMPTS_MAX, DAY_MS, Table};
use crate::iceberg::metadata::{MAIN, Metadata};
use crate::iceberg::update::{Action, Update};
use crate::position::POSITION;

/// Every commit and query reads all snapshots. Unless the user has set a retention, `main` keeps less than a day
/// of them if they exceed this count or size, as with a short commit interval or very many partitions.
const SNAPSHOTS_MAX: usize = 2000;
const SUMMARY_BYTES_MAX: usize = 4 << 20;
/// The size limit leaves at least this many, for running queries.
const SNAPSHOTS_MIN: usize = 100;
/// Maximum number of snapshots that one request removes.
const REMOVALS_MAX: usize = 2000;

impl Table {
    pub(super) async fn expire_snapshots(&mut self, now_ms: i64) -> Result<(), TableError> {
        let _turn = self.turn.clone().lock_owned().await;
        for _ in 0..ATTEMPTS_MAX {
            let metadata = self.metadata().await?;
            let (ids, heads) = (expired(&metadata, now_ms), metadata.heads());
            self.adopt(metadata).await?;
            let table_uuid = self.state.uuid.clone();
            if ids.is_empty() || self.send(&Update { table_uuid, heads, action: Action::Expire(ids) }).await?
            {
                return Ok(());
            }
        }
        Err(TableError::contended())
    }
}

fn expired(metadata: &Metadata, now_ms: i64) -> BTreeSet<i64> {
    if !metadata.allows_deletion() {
        return BTreeSet::new();
    }
    let of_table =
        |name: &str| metadata.properties.get(&format!("history.expire.{name}"))?.trim().parse::<i64>().ok();
    let (mut kept, mut in_branches) = (BTreeSet::new(), BTreeSet::new());
    for (name, head) in metadata.heads() {
        let reference = metadata.refs.get(&name).unwrap_or(&Value::Null);
        kept.extend(head);
        if reference["type"] == "tag" {
            continue;
        }
        let setting = |name: &str| reference[name].as_i64().or_else(|| of_table(name));
        let (age_ms_max, count_min) =
            (setting("max-snapshot-age-ms"), setting("min-snapshots-to-keep").unwrap_or(1));
        let ancestry = metadata.ancestry(head);
        in_branches.extend(ancestry.iter().map(|snapshot| snapshot.snapshot_id));
        let newest_position =
            ancestry.iter().position(|it| name == MAIN && it.summary()[POSITION].is_string());
        // The age counts from when a snapshot was replaced, since queries could start on it until then.
        let (mut replaced_ms, mut bytes) = (now_ms, 0);
        for (index, snapshot) in ancestry.into_iter().enumerate() {
            bytes += snapshot.summary.as_ref().map_or(0, |summary| summary.get().len());
            let is_surplus = index >= SNAPSHOTS_MAX || index >= SNAPSHOTS_MIN && bytes > SUMMARY_BYTES_MAX;
            let is_old = now_ms - replaced_ms > age_ms_max.unwrap_or(DAY_MS)
                || is_surplus && name == MAIN && age_ms_max.is_none();
            if is_old && index as i64 >= count_min && Some(index) > newest_position {
                break;
            }
            kept.insert(snapshot.snapshot_id);
            replaced_ms = snapshot.timestamp_ms;
        }
    }
    let age_ms_max = of_table("max-snapshot-age-ms").unwrap_or(DAY_MS);
    let old = metadata
        .snapshots
        .iter()
        .filter(|it| in_branches.contains(&it.snapshot_id) || now_ms - it.timestamp_ms > age_ms_max);
    old.map(|snapshot| snapshot.snapshot_id).filter(|id| !kept.contains(id)).take(REMOVALS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Snapshot N is from day N, and those up to `ours` have a position.
    fn history(count: i64, ours: i64, mut json: Value) -> Metadata {
        json["current-snapshot-id"] = count.into();
        json["snapshots"] = Value::from_iter((1..=count).map(|id| {
            let summary = json!({POSITION: (id <= ours).then_some("{}")});
            json!({"snapshot-id": id, "parent-snapshot-id": id - 1, "timestamp-ms": id * DAY_MS, "summary": summary})
        }));
        serde_json::from_slice(json.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn expiry_respects_references_settings_and_the_position() {
        let branch = json!({"type": "branch", "snapshot-id": 3, "min-snapshots-to-keep": 2});
        for (ours, settings, ids) in [
            (6, json!({}), vec![1, 2, 3, 4]),
            (3, json!({}), vec![1, 2]),
            (6, json!({"refs": {"audit": {"type": "tag", "snapshot-id": 2}}}), vec![1, 3, 4]),
            (6, json!({"refs": {"test": branch}}), vec![1, 4]),
            (6, json!({"properties": {"history.expire.max-snapshot-age-ms": "259200000"}}), vec![1, 2]),
            (6, json!({"properties": {"gc.enabled": "false"}}), vec![]),
        ] {
            assert_eq!(
                Vec::from_iter(expired(&history(6, ours, settings.clone()), 6 * DAY_MS + 1)),
                ids,
                "{settings}"
            );
        }
    }

    #[test]
    fn the_number_of_recent_snapshots_is_bounded() {
        assert_eq!(expired(&history(2002, 2002, json!({})), 0), [1, 2].into());
    }
}
