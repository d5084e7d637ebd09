//! A table's metadata. Fields that we do not use are dropped: we only write it for tables with no other writer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

pub const MAIN: &str = "main";
pub const DAY_FIELD_ID: i64 = 1000;
pub const DAY_FIELD_NAME: &str = "kafka_timestamp_day";
/// The table property that names the directory of the manifests.
pub const METADATA_PATH: &str = "write.metadata.path";
/// Number of earlier metadata files that are kept, for readers that are about to open one.
pub const PREVIOUS_VERSIONS_MAX: usize = 20;

pub type Properties = BTreeMap<String, String>;

/// Every field has a default, so that a table of another format version can be reported as such.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Metadata {
    pub format_version: i32,
    pub table_uuid: String,
    pub location: String,
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub current_schema_id: i32,
    pub schemas: Vec<Value>,
    pub default_spec_id: i64,
    pub partition_specs: Vec<Value>,
    pub last_partition_id: i64,
    pub default_sort_order_id: i64,
    pub sort_orders: Vec<Value>,
    pub properties: Properties,
    /// Java writes -1 if there is none.
    pub current_snapshot_id: Option<i64>,
    pub refs: BTreeMap<String, Value>,
    pub snapshots: Vec<Snapshot>,
    pub snapshot_log: Vec<LogEntry>,
    pub metadata_log: Vec<Value>,
    /// The URL of the file in a bucket in which a REST catalog has stored this metadata.
    #[serde(skip)]
    pub bucket_file: Option<String>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    #[serde(default)]
    pub manifest_list: String,
    /// Summaries are most of the metadata, and only the newest are needed, so they stay unparsed.
    pub summary: Option<Box<RawValue>>,
    pub schema_id: Option<i32>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct LogEntry {
    pub snapshot_id: i64,
    pub timestamp_ms: i64,
}

/// What a new table is created from.
pub struct Definition {
    pub schema: Value,
    pub last_column_id: i32,
    /// The column whose day partitions the table, unless the table is not partitioned.
    pub timestamp_id: Option<i32>,
    pub properties: Properties,
}

impl Definition {
    pub fn partition_spec(&self) -> Value {
        let day = |id| json!({"name": DAY_FIELD_NAME, "transform": "day", "source-id": id, "field-id": DAY_FIELD_ID});
        json!({"spec-id": 0, "fields": Vec::from_iter(self.timestamp_id.map(day))})
    }
}

impl Snapshot {
    pub fn summary(&self) -> Value {
        self.summary.as_ref().and_then(|raw| raw.get().parse().ok()).unwrap_or_default()
    }

    /// False if the summary has no totals.
    pub fn has_data_files(&self) -> bool {
        self.summary()["total-data-files"].as_str().is_some_and(|total| total != "0")
    }
}

impl Metadata {
    pub fn new(definition: &Definition, table_uuid: String, location: String, now_ms: i64) -> Metadata {
        Metadata {
            format_version: 2,
            table_uuid,
            location,
            last_updated_ms: now_ms,
            last_column_id: definition.last_column_id,
            schemas: vec![definition.schema.clone()],
            partition_specs: vec![definition.partition_spec()],
            last_partition_id: DAY_FIELD_ID - i64::from(definition.timestamp_id.is_none()),
            sort_orders: vec![json!({"order-id": 0, "fields": []})],
            properties: definition.properties.clone(),
            current_snapshot_id: Some(-1),
            ..Metadata::default()
        }
    }

    pub fn current_id(&self) -> Option<i64> {
        self.current_snapshot_id.filter(|id| *id != -1)
    }

    /// The snapshot of each branch and tag. `main` is always included.
    pub fn heads(&self) -> BTreeMap<String, Option<i64>> {
        let listed = self.refs.iter().map(|(name, head)| (name.clone(), head["snapshot-id"].as_i64()));
        listed.chain([(MAIN.to_owned(), self.current_id())]).collect()
    }

    /// A snapshot and its ancestors, newest first, up to the first that has expired.
    pub fn ancestry(&self, mut id: Option<i64>) -> Vec<&Snapshot> {
        let mut unvisited = BTreeMap::from_iter(self.snapshots.iter().map(|it| (it.snapshot_id, it)));
        let mut ancestry = Vec::new();
        while let Some(snapshot) = id.and_then(|id| unvisited.remove(&id)) {
            ancestry.push(snapshot);
            id = snapshot.parent_snapshot_id;
        }
        ancestry
    }

    /// Owners set `gc.enabled=false` if another table shares the files. Nessie's branches share them whatever
    /// that property says, and the metadata shows only one of them.
    pub fn allows_deletion(&self) -> bool {
        self.properties.get("gc.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"))
            && !self.properties.keys().any(|name| name.starts_with("nessie."))
    }
}
