//! What a writer keeps of a table's metadata. Its size does not depend on the number of snapshots.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::planted::Bug;
use crate::catalog::TableError;
use crate::columns::{Columns, MAPPING_PROPERTY, Schema};
use crate::decoding::{DECODING_PROPERTY, FINDINGS_PROPERTY, Findings, TableDecoding};
use crate::iceberg::file_name;
use crate::iceberg::metadata::{DAY_FIELD_ID, MAIN, METADATA_PATH, Metadata, Snapshot};
use crate::position::{POSITION, Position};

/// The table property that names the topic.
pub const TOPIC: &str = "ottla.topic";
/// The table property that is set by the first commit after a rollback.
pub const ROLLED_BACK: &str = "ottla.rolled-back";
/// The table property that is [`UPSERT`] if the table has one row for each key.
pub const MODE: &str = "ottla.mode";
pub const UPSERT: &str = "upsert";
pub const ANOTHER_TABLE: &str = "sync to another table with --table or --namespace";

#[derive(Clone)]
pub struct State {
    pub uuid: String,
    /// `None` until the first commit.
    pub position: Option<Position>,
    pub columns: Columns,
    pub is_upsert: bool,
    pub location: String,
    /// The time and the totals of the current snapshot.
    pub committed_ms: Option<i64>,
    pub rows: Option<u64>,
    pub files: Option<u64>,
    pub bytes: Option<u64>,
    pub snapshots: usize,
    pub(crate) decoding: Arc<TableDecoding>,
    /// `None` until a version that keeps them has written rows.
    pub(crate) findings: Option<Findings>,
    pub(crate) current: Option<Snapshot>,
    pub(crate) last_sequence_number: i64,
    pub(crate) spec_id: i64,
    pub(crate) data_directory: String,
    pub(crate) manifest_directory: String,
    /// Whether the position is from a summary. Otherwise it is from the property, and has to be checked.
    pub(super) has_summary: bool,
    pub(super) was_rolled_back: bool,
    /// All snapshots with this or a higher sequence number are ancestors of the current one, or that itself.
    pub(super) linear_since: i64,
    pub(super) last_updated_ms: i64,
    pub(super) last_column_id: i32,
    pub(super) next_schema_id: i32,
    pub(super) spec_fields: Value,
    pub(super) main: Map<String, Value>,
    mapping: Option<String>,
}

impl State {
    /// `earlier` is a previous state of the same table.
    pub(super) fn new(
        metadata: &Metadata,
        topic: &str,
        earlier: Option<&State>,
    ) -> Result<State, TableError> {
        check_identity(metadata, topic, earlier)?;
        let property = |name: &str| metadata.properties.get(name).map(String::as_str);
        let ancestry = metadata.ancestry(metadata.current_id());
        if ancestry.is_empty() && metadata.current_id().is_some() {
            return Err(TableError::retry("the table's metadata lacks its current snapshot"));
        }
        // A cherry-pick can bring back rows that were rolled back, so the summaries before it prove nothing.
        let mut summaries =
            ancestry.iter().map(|it| it.summary()).take_while(|it| it["source-snapshot-id"].is_null());
        let summary = summaries.find_map(|it| it[POSITION].as_str().map(str::to_owned));
        let position = summary.as_deref().or(property(POSITION)).map(Position::decode).transpose()?;
        if position.is_none() && !ancestry.is_empty() {
            let remedy = format!("restore the property if it was removed, or {ANOTHER_TABLE}");
            return Err(TableError::paused(format!("the table has data, but no {POSITION}"), &remedy));
        }
        if let Some(mode) = property(MODE).filter(|mode| *mode != UPSERT) {
            let remedy = "upgrade Ottla if a newer version wrote it, and otherwise restore the property";
            return Err(TableError::paused(format!("the table has the unknown {MODE} \"{mode}\""), remedy));
        }
        let upsert = position.as_ref().and_then(|position| position.notes().upsert.clone());
        // Once there is a position, a change of the property must not change the mode.
        let is_upsert = if position.is_some() { upsert.is_some() } else { property(MODE).is_some() };
        let mapping = property(MAPPING_PROPERTY);
        let columns = match earlier {
            Some(it)
                if it.column_version() == (metadata.current_schema_id, metadata.last_column_id, mapping) =>
            {
                it.columns.clone()
            }
            _ => open_columns(metadata, mapping)?,
        };
        let spec = metadata.partition_specs.iter().find(|spec| spec["spec-id"] == metadata.default_spec_id);
        let linear = ancestry
            .iter()
            .zip((0..=metadata.last_sequence_number).rev())
            .take_while(|(it, number)| it.sequence_number == *number);
        let schema_ids =
            metadata.schemas.iter().filter_map(|it| i32::try_from(it["schema-id"].as_i64()?).ok());
        let directory = |name: &str, default: &str| match property(name) {
            Some(path) => path.trim_end_matches('/').to_owned(),
            None => format!("{}/{default}", metadata.location.trim_end_matches('/')),
        };
        let totals = ancestry.first().map(|snapshot| snapshot.summary()).unwrap_or_default();
        let total = |key: &str| totals[key].as_str()?.parse().ok();
        Ok(State {
            uuid: metadata.table_uuid.clone(),
            position,
            decoding: Arc::new(TableDecoding::read(property(DECODING_PROPERTY), &columns)?),
            findings: property(FINDINGS_PROPERTY).and_then(|text| serde_json::from_str(text).ok()),
            columns,
            is_upsert,
            location: metadata.location.clone(),
            committed_ms: ancestry.first().map(|snapshot| snapshot.timestamp_ms),
            rows: upsert.map(|notes| notes.rows).or(total("total-records")),
            files: total("total-data-files"),
            bytes: total("total-files-size"),
            snapshots: metadata.snapshots.len(),
            current: ancestry.first().copied().cloned(),
            last_sequence_number: metadata.last_sequence_number,
            spec_id: metadata.default_spec_id,
            data_directory: directory("write.data.path", "data"),
            manifest_directory: directory(METADATA_PATH, "metadata"),
            has_summary: summary.is_some(),
            was_rolled_back: property(ROLLED_BACK).is_some()
                || summary.is_some() && summary.as_deref() != property(POSITION),
            linear_since: metadata.last_sequence_number + 1 - linear.count() as i64,
            last_updated_ms: metadata.last_updated_ms,
            last_column_id: metadata.last_column_id,
            next_schema_id: schema_ids.max().unwrap_or(0) + 1,
            spec_fields: spec.map(|spec| spec["fields"].clone()).unwrap_or_default(),
            main: metadata.refs.get(MAIN).and_then(Value::as_object).cloned().unwrap_or_default(),
            mapping: mapping.map(str::to_owned),
        })
    }

    /// Whether rows that were read from the position of `base`, and encoded with its columns, are still valid.
    pub fn continues(&self, base: &State) -> bool {
        self.uuid == base.uuid
            && self.position == base.position
            && self.has_columns_of(base)
            && self.decoding == base.decoding
            // Deletes refer to the files and the rows of one snapshot.
            && (!self.is_upsert || self.snapshot_id() == base.snapshot_id() || Bug::IgnoredSnapshot.is_planted())
    }

    pub(crate) fn has_columns_of(&self, other: &State) -> bool {
        self.column_version() == other.column_version()
    }

    /// Whether the current snapshot is known to be the one with this sequence number, or a descendant of it.
    pub(crate) fn descends_from(&self, sequence_number: i64) -> bool {
        self.linear_since <= sequence_number
    }

    pub(crate) fn snapshot_id(&self) -> Option<i64> {
        self.current.as_ref().map(|snapshot| snapshot.snapshot_id)
    }

    /// Whether Ottla wrote a file for this table.
    pub(crate) fn owns(&self, path: &str) -> bool {
        file_name(path).strip_prefix("ottla-").is_some_and(|rest| rest.starts_with(&self.uuid))
    }

    /// Adds the options that the table remembers to any advice to start a new table, which would lack them.
    pub(crate) fn with_options(&self, advice: &str) -> String {
        self.decoding.current.with_options(advice, self.is_upsert)
    }

    pub(crate) fn advise(&self, error: TableError) -> TableError {
        match error {
            TableError::Paused { problem, remedy } => {
                TableError::Paused { problem, remedy: self.with_options(&remedy) }
            }
            TableError::Retry(_) => error,
        }
    }

    pub(crate) fn is_partitioned(&self) -> bool {
        self.spec_fields.as_array().is_some_and(|fields| !fields.is_empty())
    }

    pub(super) fn check_partitioning(&self) -> Result<(), TableError> {
        match self.spec_fields.as_array().map(Vec::as_slice) {
            Some([]) if self.spec_id == 0 => Ok(()),
            _ if self.is_upsert => Err(TableError::paused(
                "the table has been partitioned, which an upsert table must not be",
                &format!("remove its partition fields, or {ANOTHER_TABLE}"),
            )),
            Some([field])
                if field["transform"] == "day"
                    && field["source-id"] == self.columns.timestamp_id()
                    && field["field-id"] == DAY_FIELD_ID =>
            {
                Ok(())
            }
            _ => Err(TableError::paused(
                "the table's partitioning has been changed",
                &format!("partition it only by day(kafka_timestamp) again, or {ANOTHER_TABLE}"),
            )),
        }
    }

    fn column_version(&self) -> (i32, i32, Option<&str>) {
        (self.columns.schema().id, self.last_column_id, self.mapping.as_deref())
    }
}

fn check_identity(metadata: &Metadata, topic: &str, earlier: Option<&State>) -> Result<(), TableError> {
    let Metadata { format_version, table_uuid, .. } = metadata;
    if *format_version != 2 {
        let problem = format!(
            "the table has Iceberg format version {format_version}, but Ottla supports only version 2"
        );
        return Err(TableError::paused(problem, ANOTHER_TABLE));
    }
    // It becomes part of file names.
    if table_uuid.is_empty() || !table_uuid.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        return Err(TableError::paused("the table has no valid UUID", ANOTHER_TABLE));
    }
    if earlier.is_some_and(|earlier| earlier.uuid != *table_uuid) {
        let problem = "the table has been replaced by another one with the same name";
        return Err(TableError::paused(problem, "restore it, or restart this command to use the new table"));
    }
    match metadata.properties.get(TOPIC) {
        Some(owner) if owner == topic => Ok(()),
        Some(owner) => Err(TableError::paused(
            format!("the table belongs to topic {owner} (property {TOPIC})"),
            ANOTHER_TABLE,
        )),
        None => Err(TableError::paused(
            format!("the table was not created by Ottla: it has no property {TOPIC}"),
            ANOTHER_TABLE,
        )),
    }
}

fn open_columns(metadata: &Metadata, mapping: Option<&str>) -> Result<Columns, TableError> {
    let schema = metadata.schemas.iter().find(|schema| schema["schema-id"] == metadata.current_schema_id);
    Schema::from_json(schema.unwrap_or(&Value::Null))
        .and_then(|schema| Columns::open(schema, metadata.last_column_id, mapping))
        .map_err(|error| TableError::paused("the table's schema cannot be used", &error.0))
}
