//! Writes the manifests of a new snapshot, and builds the update that commits it.

use serde_json::Value;

use super::state::ROLLED_BACK;
use super::{StagedFile, Table};
use crate::catalog::TableError;
use crate::columns::{Change, MAPPING_PROPERTY};
use crate::iceberg::manifest::{self, Content, ContentFile, Context, Entry, Status};
use crate::iceberg::manifest_list::{self, Manifest};
use crate::iceberg::metadata::{MAIN, Properties, Snapshot};
use crate::iceberg::update::{Action, Addition, Update};
use crate::position::{POSITION, Position};

/// Maximum number of entries in a manifest that we write. It bounds the cost of rewriting one.
pub const MANIFEST_FILES_MAX: usize = 1000;
/// The summary's keys for what was added, what was removed, and what remains. See [`amounts`] for their order.
const COUNTERS: [[&str; 3]; 6] = [
    ["added-data-files", "deleted-data-files", "total-data-files"],
    ["added-records", "deleted-records", "total-records"],
    ["added-files-size", "removed-files-size", "total-files-size"],
    ["added-delete-files", "removed-delete-files", "total-delete-files"],
    ["added-position-deletes", "removed-position-deletes", "total-position-deletes"],
    ["added-equality-deletes", "removed-equality-deletes", "total-equality-deletes"],
];

/// One attempt at a snapshot on top of the table's state.
pub struct Draft<'a> {
    /// At first, those of the parent.
    pub manifests: Vec<Manifest>,
    pub context: Context,
    table: &'a Table,
    change: Option<&'a Change>,
    new_schema: Option<Value>,
    added: [u64; COUNTERS.len()],
    removed: [u64; COUNTERS.len()],
}

impl<'a> Draft<'a> {
    pub async fn new(table: &'a Table, change: Option<&'a Change>) -> Result<Draft<'a>, TableError> {
        let state = &table.state;
        let changed = change.and_then(|change| change.schema.as_ref());
        let schema_id = if changed.is_some() { state.next_schema_id } else { state.columns.schema().id };
        let mut schema = changed.unwrap_or(state.columns.schema()).to_json();
        schema["schema-id"] = schema_id.into();
        let context = Context {
            snapshot_id: (table.warehouse.host.random() >> 1).max(1) as i64,
            sequence_number: state.last_sequence_number + 1,
            schema_id,
            schema_json: schema.to_string(),
            spec_id: state.spec_id,
            spec_fields_json: state.spec_fields.to_string(),
        };
        let new_schema = changed.map(|_| schema);
        let manifests = table.manifests(state).await?;
        Ok(Draft {
            manifests,
            context,
            table,
            change,
            new_schema,
            added: Default::default(),
            removed: Default::default(),
        })
    }

    pub async fn add(&mut self, files: &[StagedFile]) -> Result<(), TableError> {
        self.write_manifests(files.iter().map(|staged| self.entry(staged)).collect()).await
    }

    pub fn entry(&self, staged: &StagedFile) -> Entry {
        Entry {
            status: Status::Added,
            snapshot_id: self.context.snapshot_id,
            sequence_number: self.context.sequence_number,
            file_sequence_number: Some(self.context.sequence_number),
            file: staged.file.clone(),
        }
    }

    pub async fn write_manifests(&mut self, mut entries: Vec<Entry>) -> Result<(), TableError> {
        // Readers skip manifests by their range of days.
        let is_data = |entry: &Entry| entry.file.content == Content::Data;
        entries.sort_by_key(|entry| (is_data(entry), entry.file.day));
        for Entry { status, file, .. } in &entries {
            let sums = match status {
                Status::Added => &mut self.added,
                Status::Deleted => &mut self.removed,
                Status::Existing => continue,
            };
            sums.iter_mut().zip(amounts(file)).for_each(|(sum, amount)| *sum += amount);
        }
        let (deletes, data) = entries.split_at(entries.partition_point(|entry| !is_data(entry)));
        for entries in deletes.chunks(MANIFEST_FILES_MAX).chain(data.chunks(MANIFEST_FILES_MAX)) {
            let path = self.table.new_path(&self.table.state.manifest_directory, "-manifest.avro");
            let (contents, manifest) = manifest::write(path, entries, &self.context);
            self.table.store.write(&manifest.path, contents).await?;
            self.manifests.insert(0, manifest);
        }
        Ok(())
    }

    pub async fn finish(self, operation: &str, position: &Position) -> Result<Update, TableError> {
        let state = &self.table.state;
        let list_path = self.table.new_path(&state.manifest_directory, "-list.avro");
        let list = manifest_list::write(&self.manifests, state.snapshot_id(), &self.context);
        self.table.store.write(&list_path, list).await?;

        let mut properties = Properties::from([(POSITION.to_owned(), position.encode())]);
        let mut summary = self.counters();
        summary.extend(properties.clone());
        summary.insert("operation".to_owned(), operation.to_owned());
        properties.extend(self.change.map(|change| (MAPPING_PROPERTY.to_owned(), change.mapping.clone())));
        let others = self.change.into_iter().flat_map(|change| &change.properties);
        properties.extend(others.map(|(name, value)| ((*name).to_owned(), value.clone())));
        if state.was_rolled_back {
            properties.insert(ROLLED_BACK.to_owned(), "true".to_owned());
        }
        let mut main = Value::Object(state.main.clone());
        main["type"] = "branch".into();
        main["snapshot-id"] = self.context.snapshot_id.into();
        let addition = Addition {
            required_schema_id: state.columns.schema().id,
            required_last_column_id: state.last_column_id,
            required_spec_id: state.spec_id,
            schema: self.new_schema.zip(self.change.map(|change| change.last_column_id)),
            snapshot: Snapshot {
                snapshot_id: self.context.snapshot_id,
                parent_snapshot_id: state.snapshot_id(),
                sequence_number: self.context.sequence_number,
                timestamp_ms: self.table.now_ms(),
                manifest_list: list_path,
                summary: Some(serde_json::value::to_raw_value(&summary).expect("a summary has only strings")),
                schema_id: Some(self.context.schema_id),
            },
            main,
            properties,
        };
        let heads = [(MAIN.to_owned(), state.snapshot_id())].into();
        Ok(Update { table_uuid: state.uuid.clone(), heads, action: Action::Add(Box::new(addition)) })
    }

    /// Engines answer `count(*)` from the totals, so a total that the parent lacks is left out.
    fn counters(&self) -> Properties {
        let parent = self.table.state.current.as_ref().map(Snapshot::summary);
        let before =
            |key: &str| parent.as_ref().map_or(Some(0_u64), |summary| summary[key].as_str()?.parse().ok());
        let mut counters = Vec::new();
        for (index, [added_key, removed_key, total_key]) in COUNTERS.into_iter().enumerate() {
            let (added, removed) = (self.added[index], self.removed[index]);
            counters.push((added_key, (added > 0).then_some(added)));
            counters.push((removed_key, (removed > 0).then_some(removed)));
            counters.push((
                total_key,
                before(total_key).and_then(|total| total.checked_add(added)?.checked_sub(removed)),
            ));
        }
        counters.into_iter().filter_map(|(key, count)| Some((key.to_owned(), count?.to_string()))).collect()
    }
}

/// What a file contributes to each of the [`COUNTERS`].
fn amounts(file: &ContentFile) -> [u64; COUNTERS.len()] {
    match file.content {
        Content::Data => [1, file.rows, file.bytes, 0, 0, 0],
        Content::PositionDeletes => [0, 0, file.bytes, 1, file.rows, 0],
        Content::EqualityDeletes => [0, 0, file.bytes, 1, 0, file.rows],
    }
}
