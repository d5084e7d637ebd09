//! Removes old snapshots from the metadata. Their files become orphans. Tags and branches are never removed.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::catalog::{Rejection, TableError};
use crate::commit::{ATTEMPTS_MAX, DAY_MS, Table};
use crate::iceberg::metadata::{MAIN, Metadata};
use crate::iceberg::update::{Action, Update};
use crate::position::POSITION;

/// Every commit and query reads all snapshots. Unless the user has set a retention, `main` keeps less than a day
/// of them if they exceed this count or size, as with a short commit interval or very many partitions.
const SNAPSHOTS_MAX: usize = 2000;
/// BigLake accepts 1 MB of metadata. The difference is for the commits until the next pass.
const METADATA_BYTES_MAX: usize = 800_000;
/// The size of a snapshot's numbers and field names, with its entry in the snapshot log.
const SNAPSHOT_OVERHEAD_BYTES: usize = 260;
/// The size limit leaves at least this many, for running queries.
const SNAPSHOTS_MIN: usize = 100;
/// Maximum number of snapshots that one request removes.
const REMOVALS_MAX: usize = 2000;

impl Table {
    /// Expires snapshots if the error is a catalog's rejection of a commit, since maintenance otherwise follows
    /// only a successful one. Returns whether any were removed, so that the commit is worth repeating.
    pub(crate) async fn make_room(&mut self, error: &TableError) -> bool {
        let Some(rejection) = error.rejection() else { return false };
        let now_ms = self.warehouse.host.now_ms();
        let expired = self.expire_snapshots(now_ms, rejection == Rejection::MetadataTooLarge).await;
        // The caller reports the rejection, which says more than a second failure.
        expired.unwrap_or(false)
    }

    /// Returns whether any were removed.
    pub(super) async fn expire_snapshots(&mut self, now_ms: i64, is_full: bool) -> Result<bool, TableError> {
        let _turn = self.turn.clone().lock_owned().await;
        for _ in 0..ATTEMPTS_MAX {
            let metadata = self.metadata().await?;
            let (ids, heads) = (expired(&metadata, now_ms, is_full), metadata.heads());
            self.adopt(metadata).await?;
            if ids.is_empty() {
                return Ok(false);
            }
            let (table_uuid, before) = (self.state.uuid.clone(), self.state.snapshots);
            if self.send(&Update { table_uuid, heads, action: Action::Expire(ids) }).await? {
                return Ok(self.state.snapshots < before);
            }
        }
        Err(TableError::contended())
    }
}

/// If the catalog accepts no more metadata (`is_full`), the older half of `main` is surplus.
fn expired(metadata: &Metadata, now_ms: i64, is_full: bool) -> BTreeSet<i64> {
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
        let (mut replaced_ms, mut bytes) = (now_ms, bytes_without_snapshots(metadata));
        let count_max = if is_full { ancestry.len().div_ceil(2) } else { SNAPSHOTS_MAX };
        for (index, snapshot) in ancestry.into_iter().enumerate() {
            bytes += snapshot.summary.as_ref().map_or(0, |summary| summary.get().len());
            bytes += snapshot.manifest_list.len() + SNAPSHOT_OVERHEAD_BYTES;
            let is_surplus = index >= count_max || index >= SNAPSHOTS_MIN && bytes > METADATA_BYTES_MAX;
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

fn bytes_without_snapshots(metadata: &Metadata) -> usize {
    let parts = (&metadata.schemas, &metadata.properties, &metadata.metadata_log, &metadata.refs);
    serde_json::to_vec(&parts).expect("metadata has only string keys").len()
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
            (6, json!({"properties": {"gc.enabled": "true", "nessie.commit.id": "ab"}}), vec![]),
        ] {
            assert_eq!(
                Vec::from_iter(expired(&history(6, ours, settings.clone()), 6 * DAY_MS + 1, false)),
                ids,
                "{settings}"
            );
        }
    }

    #[test]
    fn the_number_of_recent_snapshots_is_bounded() {
        assert_eq!(expired(&history(2002, 2002, json!({})), 0, false), [1, 2].into());
    }

    #[test]
    fn the_metadata_stays_below_a_megabyte() {
        for (summary_bytes, mapping_bytes) in [(700, 0), (5000, 0), (700, 500_000)] {
            let mut metadata =
                history(1500, 1500, json!({"properties": {"mapping": "m".repeat(mapping_bytes)}}));
            let summary = json!({POSITION: "p".repeat(summary_bytes)});
            for snapshot in &mut metadata.snapshots {
                snapshot.summary = serde_json::value::to_raw_value(&summary).ok();
            }
            let ids = expired(&metadata, 0, false);
            metadata.snapshots.retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
            let bytes = serde_json::to_vec(&metadata).unwrap().len();
            assert!((600_000..900_000).contains(&bytes), "{bytes}");
        }
    }

    #[test]
    fn a_full_table_loses_half_of_its_history_unless_the_user_has_set_a_retention() {
        for (count, properties, ids) in [
            (6, json!({}), vec![1, 2, 3]),
            (1, json!({}), vec![]),
            (6, json!({"history.expire.min-snapshots-to-keep": "5"}), vec![1]),
            (6, json!({"history.expire.max-snapshot-age-ms": "1000"}), vec![]),
            (6, json!({"gc.enabled": "false"}), vec![]),
        ] {
            let metadata = history(count, count, json!({"properties": properties}));
            assert_eq!(Vec::from_iter(expired(&metadata, 0, true)), ids, "{properties}");
        }
    }
}
