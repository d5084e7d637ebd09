//! One atomic change of a table's metadata. A REST catalog receives it as JSON; without one, we apply it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::metadata::{LogEntry, MAIN, Metadata, Properties, Snapshot};

#[derive(Clone)]
pub struct Update {
    /// Required UUID.
    pub table_uuid: String,
    /// Required snapshot of each of these branches and tags.
    pub heads: BTreeMap<String, Option<i64>>,
    pub action: Action,
}

#[derive(Clone)]
pub enum Action {
    Add(Box<Addition>),
    Expire(BTreeSet<i64>),
}

/// A new current snapshot.
#[derive(Clone)]
pub struct Addition {
    pub required_schema_id: i32,
    pub required_last_column_id: i32,
    pub required_spec_id: i64,
    /// A new schema, which has the snapshot's schema id, and the new last column id.
    pub schema: Option<(Value, i32)>,
    pub snapshot: Snapshot,
    /// The new reference `main`, with any retention settings of the old one.
    pub main: Value,
    pub properties: Properties,
}

impl Update {
    /// The REST protocol's `CommitTableRequest`.
    pub fn to_json(&self) -> Value {
        let mut requirements = vec![json!({"type": "assert-table-uuid", "uuid": self.table_uuid})];
        for (name, id) in &self.heads {
            requirements.push(json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": id}));
        }
        let mut updates = Vec::new();
        match &self.action {
            // Older Java catalogs accept only one id in each update.
            Action::Expire(ids) => {
                updates
                    .extend(ids.iter().map(|id| json!({"action": "remove-snapshots", "snapshot-ids": [id]})));
            }
            Action::Add(addition) => {
                let mut require = |name: &str, id: i64| {
                    requirements.push(json!({"type": format!("assert-{name}"), name: id}))
                };
                require("current-schema-id", addition.required_schema_id.into());
                require("last-assigned-field-id", addition.required_last_column_id.into());
                require("default-spec-id", addition.required_spec_id);
                if let Some((schema, last_column_id)) = &addition.schema {
                    updates.push(
                        json!({"action": "add-schema", "schema": schema, "last-column-id": last_column_id}),
                    );
                    updates.push(json!({"action": "set-current-schema", "schema-id": -1}));
                }
                let mut main = addition.main.clone();
                main["action"] = "set-snapshot-ref".into();
                main["ref-name"] = MAIN.into();
                updates.push(json!({"action": "add-snapshot", "snapshot": addition.snapshot}));
                updates.push(main);
                updates.push(json!({"action": "set-properties", "updates": addition.properties}));
            }
        }
        json!({"requirements": requirements, "updates": updates})
    }

    /// Returns false, and changes nothing, if a requirement is not met.
    pub fn apply(&self, metadata: &mut Metadata, now_ms: i64) -> bool {
        let heads = metadata.heads();
        if metadata.format_version != 2
            || metadata.table_uuid != self.table_uuid
            || self.heads.iter().any(|(name, id)| heads.get(name).copied().flatten() != *id)
        {
            return false;
        }
        match &self.action {
            Action::Expire(ids) => {
                metadata.snapshots.retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
                // A gap in the log would make time travel choose the wrong snapshot.
                if let Some(last) = metadata.snapshot_log.iter().rposition(|it| ids.contains(&it.snapshot_id))
                {
                    metadata.snapshot_log.drain(..=last);
                }
            }
            Action::Add(addition) => {
                let Snapshot { snapshot_id, sequence_number, timestamp_ms, schema_id, .. } =
                    addition.snapshot;
                if metadata.current_schema_id != addition.required_schema_id
                    || metadata.last_column_id != addition.required_last_column_id
                    || metadata.default_spec_id != addition.required_spec_id
                    || metadata.last_sequence_number >= sequence_number
                {
                    return false;
                }
                if let (Some((schema, last_column_id)), Some(id)) = (&addition.schema, schema_id) {
                    metadata.schemas.push(schema.clone());
                    metadata.current_schema_id = id;
                    metadata.last_column_id = *last_column_id;
                }
                metadata.snapshots.push(addition.snapshot.clone());
                metadata.snapshot_log.push(LogEntry { snapshot_id, timestamp_ms });
                metadata.current_snapshot_id = Some(snapshot_id);
                metadata.last_sequence_number = sequence_number;
                metadata.last_updated_ms = metadata.last_updated_ms.max(timestamp_ms);
                metadata.refs.insert(MAIN.to_owned(), addition.main.clone());
                metadata.properties.extend(addition.properties.clone());
            }
        }
        metadata.last_updated_ms = metadata.last_updated_ms.max(now_ms);
        true
    }
}
